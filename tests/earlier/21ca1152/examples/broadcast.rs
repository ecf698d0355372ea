//! A minimal broadcast node that keeps state and sends messages to its peers, with a test. It never retransmits; see
//! the `my_gossip` example for a version that does.
//!
//! ```console
//! $ cargo build --release --example broadcast
//! $ cargo run --release -- test -w broadcast --bin target/release/examples/broadcast --time-limit 10
//! ```

use std::collections::BTreeSet;
use std::process::ExitCode;

use gossip_gloomers::{Handle, Json, requests, serve};

requests! {
    enum Request<'a> {
        "broadcast" => Broadcast { message: i64 },
        "read" => Read {},
        "topology" => Topology { topology: Json<'a> },
    }
}

/// Returns a handler that forwards each value from a client to all other nodes, once.
fn broadcast() -> impl FnMut(Request, &mut Handle) + Clone {
    let mut messages = BTreeSet::new();
    move |request, node| match request {
        Request::Broadcast { message } => {
            messages.insert(message);
            // Only the node that the client contacted forwards the value. For a client's request, `sender` is `None`.
            if node.sender().is_none() {
                for peer in node.others() {
                    node.send(peer, "broadcast").field("message", message).end();
                }
            }
            node.reply("broadcast_ok").end();
        }
        Request::Read {} => node.reply("read_ok").field("messages", &messages).end(),
        Request::Topology { .. } => node.reply("topology_ok").end(),
    }
}

fn main() -> ExitCode {
    serve::<Request>(broadcast())
}

#[cfg(all(test, feature = "workbench"))]
mod tests {
    use std::time::Duration;

    use gossip_gloomers::simulation::{Simulation, Workload};

    use super::*;

    #[test]
    fn every_value_reaches_all_nodes_unless_there_is_a_partition() {
        let simulation = Simulation::of_handler::<Request>(broadcast()).nodes(5).rate(20.0);
        let simulation = simulation.time_limit(Duration::from_secs(10)).latency(Duration::from_millis(100));
        let report = simulation.run(Workload::Broadcast).expect("the options are valid");
        assert!(report.is_valid(), "{report:?}");
        // The node never retransmits, so a value that is dropped during a partition never reaches the other side.
        let partitioned = simulation.partition(Duration::from_secs(2));
        let report = partitioned.run(Workload::Broadcast).expect("the options are valid");
        assert!(!report.is_valid(), "{report:?}");
    }
}
