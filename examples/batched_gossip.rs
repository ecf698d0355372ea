//! Challenges 3b to 3e: broadcast in batches, with the first node as a hub.
//!
//! Once per tick, each node sends its new values to its neighbors. The hub is the only neighbor of every other node, so
//! a value reaches all nodes in two hops. A batch is sent again until it is acknowledged, so it outlasts a partition.

use std::collections::{BTreeMap, BTreeSet};

use gossip_gloomers::prelude::*;

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Request {
    Topology,
    Broadcast { message: i64 },
    Gossip { batch: Vec<i64> },
    Read,
}

#[derive(Serialize)]
#[serde(rename_all = "snake_case")]
#[expect(clippy::enum_variant_names, reason = "the protocol names the replies")]
enum Reply<'a> {
    TopologyOk,
    BroadcastOk,
    GossipOk,
    ReadOk { messages: &'a BTreeSet<i64> },
}

#[derive(Default)]
struct Gossip {
    seen: BTreeSet<i64>,
    /// The next batch for each neighbor.
    unsent: BTreeMap<Peer, Vec<i64>>,
}

impl AsyncNode<Tick> for Gossip {
    type Request = Request;

    fn start(node: &Context<Self>, init: &NodeContext<'_, Tick>) -> Result {
        let hub = node.nodes()[0];
        for peer in node.others() {
            if node.me() == hub || peer == hub {
                node.state(|gossip| gossip.unsent.insert(peer, Vec::new()));
            }
        }
        node.every(init.options.period, send_batches)
    }

    async fn handle(node: &Context<Self>, request: Request) -> Result {
        match request {
            // Maelstrom suggests a grid, in which a value would need up to eight hops among 25 nodes.
            Request::Topology => node.reply(Reply::TopologyOk),
            Request::Broadcast { message } => {
                learn(node, message);
                node.reply(Reply::BroadcastOk)
            }
            Request::Gossip { batch } => {
                for value in batch {
                    learn(node, value);
                }
                node.reply(Reply::GossipOk)
            }
            Request::Read => node.read_state(|gossip| node.reply(Reply::ReadOk { messages: &gossip.seen })),
        }
    }
}

/// Adds a value to the set, and to the next batch of each neighbor that may lack it.
fn learn(node: &Context<Gossip>, value: i64) {
    node.state(|gossip| {
        // A batch arrives twice if its acknowledgment is lost.
        let is_new = gossip.seen.insert(value);
        if !is_new {
            return;
        }
        for (&peer, batch) in &mut gossip.unsent {
            // The sender has the value already.
            if node.sender() != Some(peer) {
                batch.push(value);
            }
        }
    });
}

async fn send_batches(node: &Context<Gossip>) -> Result {
    node.state(|gossip| {
        for (&peer, batch) in &mut gossip.unsent {
            if !batch.is_empty() {
                // If too many messages are unacknowledged, `?` leaves the batch for the next tick.
                node.send_with_retry(peer, Request::Gossip { batch: batch.clone() })?;
                batch.clear();
            }
        }
        Ok(())
    })
}

/// The option `--tick-ms`. A longer tick saves messages and adds latency.
#[derive(Clone)]
struct Tick {
    period: Duration,
}

impl Options for Tick {
    const HELP: Option<&str> = Some("--tick-ms N\n    Send a batch every N ms. The default is 100.");

    fn parse(arguments: &mut dyn Iterator<Item = String>) -> Result<Self, String> {
        let mut period = Duration::from_millis(100);
        while let Some(name) = arguments.next() {
            let value = arguments.next().unwrap_or_default();
            match (name.as_str(), value.parse()) {
                ("--tick-ms", Ok(ms)) if ms > 0 => period = Duration::from_millis(ms),
                _ => return Err("expected --tick-ms and a positive number".to_owned()),
            }
        }
        Ok(Self { period })
    }
}

fn main() -> ExitCode {
    Gossip::main()
}

#[cfg(test)]
mod tests {
    use gossip_gloomers::simulation::{Simulation, Workload};
    use gossip_gloomers::testing::TestNode;
    use serde_json::json;

    use super::*;

    #[test]
    fn the_values_of_a_tick_go_to_the_hub_in_one_message() {
        let mut node = TestNode::<Async<Gossip, Tick>>::new("n1", &["n0", "n1", "n2"]);
        for message in [7, 8] {
            let sent = node.request("c1", Request::Broadcast { message }).sent();
            assert_eq!(sent[0]["body"]["type"], "broadcast_ok");
        }
        assert_eq!(node.state().seen.len(), 2);

        let sent = node.advance(Duration::from_millis(100)).sent();
        assert_eq!(sent.len(), 1);
        assert_eq!(sent[0]["dest"], "n0");
        assert_eq!(sent[0]["body"]["batch"], json!([7, 8]));

        node.reply(&sent[0], Reply::GossipOk);
        assert!(node.advance(Duration::from_secs(10)).sent().is_empty());
    }

    #[test]
    fn a_value_does_not_go_back_to_the_hub() {
        let mut node = TestNode::<Async<Gossip, Tick>>::new("n1", &["n0", "n1", "n2"]);
        let sent = node.request("n0", Request::Gossip { batch: vec![7] }).sent();
        assert_eq!(sent[0]["body"]["type"], "gossip_ok");
        assert!(node.advance(Duration::from_secs(10)).sent().is_empty());
    }

    #[test]
    fn a_longer_tick_needs_fewer_messages() {
        let [short, long] = ["100", "500"].map(|ms| {
            let simulation = Simulation::of::<Async<Gossip, Tick>>().arguments(["--tick-ms", ms]).rate(100.0);
            let report = simulation.time_limit(Duration::from_secs(5)).run(Workload::Broadcast).expect("valid options");
            assert!(report.is_valid(), "{report:?}");
            report.messages_per_op()
        });
        assert!(long < short / 2.0, "{long} and {short}");
    }
}
