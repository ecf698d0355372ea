//! Challenges 3b to 3e. The first node is a hub. Once per tick, each other node sends its new values to the hub, and
//! the hub sends its new values to all of them. A batch is sent again until it is acknowledged.

use std::collections::BTreeSet;

use gossip_gloomers::prelude::*;
use serde_json::json;

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Request {
    Broadcast { message: i64 },
    Gossip { batch: Vec<i64> },
    Read,
    Topology,
}

#[derive(Clone)]
struct Tick(Duration);

impl Options for Tick {
    const HELP: Option<&str> = Some("--tick-ms N\n    Send a batch every N ms. The default is 100.");

    fn parse(arguments: &mut dyn Iterator<Item = String>) -> Result<Self, String> {
        match (arguments.next().as_deref(), arguments.next().map(|ms| ms.parse()), arguments.next()) {
            (None, ..) => Ok(Self(Duration::from_millis(100))),
            (Some("--tick-ms"), Some(Ok(ms @ 1..)), None) => Ok(Self(Duration::from_millis(ms))),
            _ => Err("expected --tick-ms and a positive number".to_owned()),
        }
    }
}

#[derive(Default)]
struct Gossip {
    seen: BTreeSet<i64>,
    unsent: Vec<i64>,
}

impl AsyncNode<Tick> for Gossip {
    type Request = Request;

    fn start(node: &Context<Self>, init: &NodeContext<'_, Tick>) -> Result {
        let &Tick(tick) = init.options;
        node.spawn(async move |node| send_batches(node, tick).await)
    }

    async fn handle(node: &Context<Self>, request: Request) -> Result {
        let (values, reply) = match request {
            Request::Broadcast { message } => (vec![message], json!({"type": "broadcast_ok"})),
            Request::Gossip { batch } => (batch, json!({"type": "gossip_ok"})),
            Request::Read => (vec![], node.read_state(|state| json!({"type": "read_ok", "messages": state.seen}))),
            Request::Topology => (vec![], json!({"type": "topology_ok"})),
        };
        node.state(|Self { seen, unsent }| unsent.extend(values.into_iter().filter(|&value| seen.insert(value))));
        node.reply(reply)
    }
}

async fn send_batches(node: &Context<Gossip>, tick: Duration) -> Result {
    let neighbors: Vec<_> = node.others().filter(|&peer| [peer, node.me()].contains(&node.nodes()[0])).collect();
    loop {
        node.sleep(tick).await;
        let batch = node.read_state(|state| state.unsent.clone());
        let call = |&peer| node.call_with_retry::<()>(peer, Policy::FOREVER, Request::Gossip { batch: batch.clone() });
        let mut tasks = neighbors.iter().map(call).map(|call| node.spawn(async |_| Ok(call.await?)));
        // If the node has too many tasks, the batch stays for the next tick.
        if !batch.is_empty() && tasks.all(|spawned| spawned.is_ok()) {
            node.state(|state| state.unsent.clear());
        }
    }
}

fn main() -> ExitCode {
    event_loop::main::<Async<Gossip, Tick>>()
}

#[cfg(test)]
mod tests {
    use gossip_gloomers::testing::TestNode;

    use super::*;

    #[test]
    fn the_values_of_a_tick_go_to_the_hub_in_one_message() {
        let mut node = TestNode::<Async<Gossip, Tick>>::new("n1", &["n0", "n1", "n2"]);
        for message in [7, 8] {
            let sent = node.request("c1", Request::Broadcast { message }).sent();
            assert_eq!(sent[0]["body"]["type"], "broadcast_ok");
        }
        assert_eq!(node.state().unsent, [7, 8]);
        let sent = node.advance(Duration::from_millis(100)).sent();
        assert_eq!((sent.len(), &sent[0]["dest"], &sent[0]["body"]["batch"]), (1, &json!("n0"), &json!([7, 8])));
        node.reply(&sent[0], json!({"type": "gossip_ok"}));
        assert!(node.advance(Duration::from_secs(10)).sent().is_empty());
    }

    #[cfg(feature = "simulation")]
    #[test]
    fn a_longer_tick_needs_fewer_messages() {
        use gossip_gloomers::simulation::{Simulation, Workload};

        let [short, long] = ["100", "500"].map(|ms| {
            let simulation = Simulation::of::<Async<Gossip, Tick>>().arguments(["--tick-ms", ms]).rate(100.0);
            let report = simulation.time_limit(Duration::from_secs(5)).run(Workload::Broadcast).expect("valid options");
            assert!(report.is_valid(), "{report:?}");
            report.messages_per_op()
        });
        assert!(long < short / 2.0, "{long} and {short}");
    }
}
