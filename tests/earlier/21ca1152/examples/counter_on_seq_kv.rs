//! A grow-only counter on top of the seq-kv service. Each node stores the total of its own adds under its own key, and
//! the counter's value is the sum over all keys.
//!
//! Each key has a single writer, so no compare-and-set is needed, and all waiting adds are stored in one write. A node
//! replies to reads immediately, from its cached totals, and refreshes that cache twice a second. seq-kv may return
//! stale values, but never a state older than the caller's own latest write, so each refresh starts with a write.
//!
//! This example does not survive kills: a restarted node would first have to read its own key.
//!
//! ```console
//! $ cargo build --release --example counter_on_seq_kv
//! $ cargo run --release -- test -w g-counter --bin target/release/examples/counter_on_seq_kv --nemesis partition
//! ```

use std::process::ExitCode;

use gossip_gloomers::kv::{self, SEQ_KV};
use gossip_gloomers::node::{Node, NodeContext, ReplyTo, Response};
use gossip_gloomers::outbox::Outbox;
use gossip_gloomers::requests;
use gossip_gloomers::time::Duration;
use gossip_gloomers::wire::ErrorCode;

/// How often a node refreshes its cache of the other nodes' totals.
const PERIOD: Duration = Duration::from_millis(500);

requests! {
    /// Requests from clients.
    #[derive(Debug)]
    enum Request<'a> {
        /// Adds `delta` to the counter.
        "add" => Add { delta: i64 },
        /// Returns the value of the counter.
        "read" => Read {},
    }
}

/// The timer that starts a refresh.
#[derive(Debug, Clone, Copy)]
struct Refresh;

/// The purpose of a call to seq-kv. The runtime passes it to `on_response` along with the response.
#[derive(Debug, Clone, Copy)]
enum Call {
    /// Stores this node's total.
    Store,
    /// Writes a new value, so that the reads that follow are not stale.
    Barrier,
    /// Reads the total of the node with this index.
    Read(usize),
}

#[derive(Debug)]
struct Counter {
    /// The IDs of all nodes, which are also their keys in seq-kv.
    node_ids: Vec<Box<str>>,
    /// This node's index in `node_ids`.
    me: usize,
    /// The latest known total of each node. Only this node's own total is always current.
    totals: Vec<i64>,
    /// Adds that are included in the write in flight. They are acknowledged when it succeeds.
    storing: Vec<ReplyTo>,
    /// Adds that are waiting for the next write.
    waiting: Vec<ReplyTo>,
    /// The number of refreshes so far, which gives each refresh a new value to write.
    refreshes: u64,
}

impl Counter {
    /// Writes this node's total to seq-kv if any adds are waiting and no write is in flight.
    fn store(&mut self, out: &mut Outbox<Self>) {
        if self.storing.is_empty() && !self.waiting.is_empty() {
            std::mem::swap(&mut self.storing, &mut self.waiting);
            SEQ_KV.write(&self.node_ids[self.me], self.totals[self.me], Call::Store, out);
        }
    }
}

impl Node for Counter {
    type Request<'a> = Request<'a>;
    type Timer = Refresh;
    type Call = Call;
    type Options = ();

    fn start(context: &NodeContext<'_, ()>, _: &mut Outbox<Self>) -> Self {
        Self {
            node_ids: context.nodes.to_vec(),
            me: context.me.index(),
            totals: vec![0; context.nodes.len()],
            storing: Vec::new(),
            waiting: Vec::new(),
            refreshes: 0,
        }
    }

    fn on_settled(&mut self, out: &mut Outbox<Self>) {
        out.arm(PERIOD, Refresh);
    }

    fn on_request(&mut self, from: ReplyTo, request: Request<'_>, out: &mut Outbox<Self>) {
        match request {
            Request::Add { delta } => {
                self.totals[self.me] += delta;
                self.waiting.push(from);
                self.store(out);
            }
            Request::Read {} => out.reply(from, "read_ok").field("value", self.totals.iter().sum::<i64>()).end(),
        }
    }

    fn on_timer(&mut self, _: Refresh, out: &mut Outbox<Self>) {
        self.refreshes += 1;
        let key = format!("refreshes of {}", self.node_ids[self.me]);
        SEQ_KV.write(key, self.refreshes, Call::Barrier, out);
        out.arm(PERIOD, Refresh);
    }

    fn on_response(&mut self, call: Call, response: Response<'_>, out: &mut Outbox<Self>) {
        match call {
            Call::Store => {
                let stored = kv::written(response);
                for from in self.storing.drain(..) {
                    match stored {
                        Ok(()) => out.reply(from, "add_ok").end(),
                        // The next write will include this add, so the error must be indefinite.
                        Err(_) => out.reply_error(from, ErrorCode::TIMEOUT, "seq-kv did not respond"),
                    }
                }
                self.store(out);
            }
            Call::Barrier if kv::written(response).is_ok() => {
                for other in (0..self.node_ids.len()).filter(|other| *other != self.me) {
                    SEQ_KV.read(&self.node_ids[other], Call::Read(other), out);
                }
            }
            Call::Read(other) => {
                if let Ok(Some(total)) = kv::found::<i64>(response) {
                    self.totals[other] = self.totals[other].max(total);
                }
            }
            // The write failed, so skip this refresh. The timer will start another.
            Call::Barrier => {}
        }
    }
}

fn main() -> ExitCode {
    gossip_gloomers::event_loop::main::<Counter>()
}

#[cfg(all(test, feature = "workbench"))]
mod tests {
    use gossip_gloomers::simulation::{Simulation, Workload};

    use super::*;

    #[test]
    fn every_node_eventually_reads_the_sum_of_all_adds() {
        let base = Simulation::of::<Counter>().nodes(3).rate(100.0).time_limit(Duration::from_secs(20));
        for seed in 0..5 {
            let partitioned = base.clone().partition(Duration::from_secs(4)).seed(seed);
            let report = partitioned.run(Workload::GCounter).expect("the options are valid");
            assert!(report.is_valid() && report.messages_per_op() < 2.0, "{report:?}");
        }
    }
}
