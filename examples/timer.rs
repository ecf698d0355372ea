//! A node that uses a timer to reply to each `echo` request after 50 ms.
//!
//! ```console
//! $ cargo build --release --no-default-features --example timer
//! $ cargo run --release -- test -w echo --bin target/release/examples/timer --node-count 1 --time-limit 5
//! ```

use std::process::ExitCode;
use std::time::Duration;

use gossip_gloomers::node::{Node, NodeContext, ReplyTo};
use gossip_gloomers::outbox::Outbox;
use gossip_gloomers::requests;

requests! {
    /// Requests from clients.
    enum Request<'a> {
        /// Returns the given text.
        "echo" => Echo { echo: &'a str },
    }
}

/// The node's state: the requests that are waiting for a reply, oldest first.
#[derive(Debug)]
struct DelayedEcho(Vec<(ReplyTo, String)>);

/// The timer for one request. All timers have the same delay, so the one that fires belongs to the oldest request.
#[derive(Debug, Clone, Copy)]
struct Due;

impl Node for DelayedEcho {
    type Request<'a> = Request<'a>;
    type Timer = Due;
    type Call = !;
    type Options = ();

    fn start(_: &NodeContext<'_, ()>, _: &mut Outbox<Self>) -> Self {
        Self(Vec::new())
    }

    fn on_request(&mut self, from: ReplyTo, request: Request<'_>, out: &mut Outbox<Self>) {
        let Request::Echo { echo } = request;
        self.0.push((from, echo.to_owned()));
        out.arm(Duration::from_millis(50), Due);
    }

    fn on_timer(&mut self, _: Due, out: &mut Outbox<Self>) {
        let (from, echo) = self.0.remove(0);
        out.reply(from, "echo_ok").field("echo", echo).end();
    }
}

fn main() -> ExitCode {
    gossip_gloomers::event_loop::main::<DelayedEcho>()
}

#[cfg(test)]
mod tests {
    use gossip_gloomers::simulation::{OpKind, Simulation, Workload};

    use super::*;

    #[test]
    fn every_reply_takes_exactly_50_ms() {
        let simulation = Simulation::of::<DelayedEcho>().rate(50.0).time_limit(Duration::from_secs(5));
        let report = simulation.run(Workload::Echo).expect("the options are valid");
        assert!(report.is_valid(), "{report:?}");
        for (invocation, completion) in report.history().pairs() {
            let completion = completion.expect("every operation completes");
            assert_eq!((completion.kind, completion.time - invocation.time), (OpKind::Ok, 50_000_000));
        }
    }
}
