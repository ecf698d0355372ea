//! A proxy for the lin-kv service. It forwards each request to the service and relays the response to the client, which
//! costs two extra messages per request.
//!
//! ```console
//! $ cargo build --release --example registers_on_lin_kv
//! $ cargo run --release -- test -w lin-kv --bin target/release/examples/registers_on_lin_kv
//! ```

use std::convert::Infallible;
use std::process::ExitCode;

use gossip_gloomers::kv::{IfMissing, LIN_KV};
use gossip_gloomers::node::{Node, NodeContext, ReplyTo, Response};
use gossip_gloomers::outbox::Outbox;
use gossip_gloomers::requests;
use gossip_gloomers::wire::{ErrorCode, Json};

requests! {
    /// Requests from clients.
    #[derive(Debug)]
    enum Request<'a> {
        /// Returns the value of a key.
        "read" => Read { key: Json<'a> },
        /// Sets the value of a key.
        "write" => Write { key: Json<'a>, value: Json<'a> },
        /// Sets a key to `to` if its current value is `from`.
        "cas" => Cas { key: Json<'a>, from: Json<'a>, to: Json<'a> },
    }
}

/// The node has no state of its own: all data is stored in lin-kv.
#[derive(Debug)]
struct Registers;

impl Node for Registers {
    type Request<'a> = Request<'a>;
    type Timer = Infallible;
    /// Each call remembers the client request that is waiting for its response.
    type Call = ReplyTo;
    type Options = ();

    fn start(_: &NodeContext<'_, ()>, _: &mut Outbox<Self>) -> Self {
        Self
    }

    fn on_request(&mut self, from: ReplyTo, request: Request<'_>, out: &mut Outbox<Self>) {
        match request {
            Request::Read { key } => LIN_KV.read(key, from, out),
            Request::Write { key, value } => LIN_KV.write(key, value, from, out),
            Request::Cas { key, from: old, to: new } => LIN_KV.cas(key, (old, new), IfMissing::Fail, from, out),
        }
    }

    fn on_response(&mut self, from: ReplyTo, response: Response<'_>, out: &mut Outbox<Self>) {
        match response {
            Response::Reply { kind: "write_ok", .. } => out.reply(from, "write_ok").end(),
            Response::Reply { kind: "cas_ok", .. } => out.reply(from, "cas_ok").end(),
            Response::Reply { body, .. } => match body.get("value") {
                Some(value) => out.reply(from, "read_ok").field("value", value).end(),
                None => out.reply_error(from, ErrorCode::CRASH, "lin-kv sent an invalid reply"),
            },
            Response::Error { code, text } => out.reply_error(from, code, text),
            Response::Expired => out.reply_error(from, ErrorCode::TIMEOUT, "lin-kv did not answer"),
        }
    }
}

fn main() -> ExitCode {
    gossip_gloomers::event_loop::main::<Registers>()
}

#[cfg(all(test, feature = "workbench"))]
mod tests {
    use std::time::Duration;

    use gossip_gloomers::simulation::{Fault, Simulation, Workload};

    use super::*;

    #[test]
    fn registers_are_linearizable_under_partitions_and_kills() {
        let base = Simulation::of::<Registers>().nodes(3).concurrency(6).rate(50.0).time_limit(Duration::from_secs(10));
        for seed in 0..5 {
            let faulty = base.clone().faults(&[Fault::Partition, Fault::Kill], Duration::from_secs(2)).seed(seed);
            let report = faulty.run(Workload::LinKv).expect("the options are valid");
            assert!(report.is_valid(), "{report:?}");
        }
    }
}
