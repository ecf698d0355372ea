//! Tests that merging is commutative, associative and idempotent, so a replica's state depends only on the set of
//! messages that it has received.

use std::collections::BTreeMap;
use std::time::Duration;

use gossip_gloomers::gossip::Settings;
use gossip_gloomers::nodes::Broadcast;
use gossip_gloomers::time::Time;
use serde_json::{Value, json};
use test_support::bare_node::{BareNode, EPOCH, init};
use test_support::cluster::NodeCluster;
use test_support::gossip_meta::{Label, Meta};
use test_support::host::line;
use test_support::rng::Rng;

use crate::fault_plan::{self, FaultPlan};
use crate::network::Packet;
use crate::recording_node::{OpId, RecordingNode};
use crate::seeds::each_seed;

/// Runs a cluster and returns its size and the delivered messages from nodes other than `me`. Only messages from each
/// sender's last incarnation are kept, because a replica ignores earlier incarnations once it knows of a later one.
fn messages(seed: u64, me: usize) -> (usize, Vec<Packet>) {
    let duration = Duration::from_secs(4);
    let mut cluster = fault_plan::cluster(seed, FaultPlan::ALL.random_subset(&mut Rng::new(!seed)), duration);
    cluster.arrived = Some(Vec::new());
    cluster.advance(duration * 2);
    let mut all = cluster.arrived.take().expect("deliveries were recorded");
    let mut last = BTreeMap::new();
    for packet in &all {
        let incarnation: &mut u64 = last.entry(packet.from).or_default();
        *incarnation = packet.message.incarnation.max(*incarnation);
    }
    all.retain(|packet| packet.from != me && packet.message.incarnation == last[&packet.from]);
    (cluster.running().count(), all)
}

/// Feeds the batches of messages to a new replica and returns the operations that it then holds.
fn merge<'a>(me: usize, nodes: usize, batches: impl Iterator<Item = Vec<&'a Packet>>) -> BTreeMap<OpId, Box<[u8]>> {
    let mut node = BareNode::<RecordingNode>::incarnation(2 * EPOCH, 7, Settings::default());
    node.now = Time::from_millis(1);
    node.feed(init(me, nodes).as_bytes());
    for batch in batches {
        node.jump_to(node.now + Duration::from_millis(7));
        node.feed(&batch.iter().flat_map(|packet| &packet.line).copied().collect::<Vec<_>>());
    }
    node.node().entries().clone()
}

/// Shuffles the messages, duplicates some of them, and splits them into batches of random size.
fn shuffled_batches<'a>(all: &'a [Packet], rng: &mut Rng) -> Vec<Vec<&'a Packet>> {
    let mut pile: Vec<&Packet> = all.iter().flat_map(|packet| vec![packet; 1 + rng.index(3)]).collect();
    rng.shuffle(&mut pile);
    let mut batches = Vec::new();
    while !pile.is_empty() {
        let size = (1 + rng.index(10)).min(pile.len());
        batches.push(pile.split_off(pile.len() - size));
    }
    batches
}

#[test]
fn merging_is_unaffected_by_reordering_batching_and_duplication() {
    each_seed("merging_is_unaffected_by_reordering_batching_and_duplication", 300, |seed| {
        let (nodes, all) = messages(seed, 0);
        let mut rng = Rng::new(seed);
        let plain = merge(0, nodes, all.iter().map(|packet| vec![packet]));
        let received = all.iter().flat_map(|packet| packet.message.operations_with_ids());
        let union = received.map(|(id, operation)| (id, operation.to_string().into_bytes().into())).collect();
        assert_eq!(plain, union, "a replica must hold the union of all received operations");
        for _ in 0..3 {
            assert_eq!(merge(0, nodes, shuffled_batches(&all, &mut rng).into_iter()), plain);
        }
    });
}

#[test]
fn a_value_added_at_several_nodes_is_read_once() {
    let mut cluster = NodeCluster::<Broadcast>::of(3, Duration::from_millis(10), Rng::new(1));
    for value in ["5", "\"a long string\"", "[5]", "6"]
        .map(|text| serde_json::from_str::<Value>(text).expect("the value is valid JSON"))
    {
        for node in 0..3 {
            cluster.send(node, json!({"type": "broadcast", "message": value}));
        }
    }
    cluster.request(1, json!({"type": "broadcast", "message": 7}));
    cluster.advance(Duration::from_secs(2));
    for node in 0..3 {
        let read = cluster.request(node, json!({"type": "read"}));
        let mut texts: Vec<_> =
            read["messages"].as_array().expect("the reply contains a list").iter().map(Value::to_string).collect();
        texts.sort();
        assert_eq!(texts, ["\"a long string\"", "5", "6", "7", "[5]"], "n{node}");
    }
}

/// The number of nodes that take turns in creating values, so that each value is a run of its own.
const CREATORS: u64 = 12;

/// Returns a message to `n24` with the given values. Each value is also its position in the order of creation.
fn gossip_with(sender: &str, values: &[u64]) -> String {
    const AGE: u64 = 1_000;
    let label = |value| Label { node: 1 + value % CREATORS, incarnation: 0, first: 1 + value / CREATORS, count: 1 };
    let labels = values.iter().copied().map(label).collect();
    let meta = Meta { age: AGE, log: Some([0, values.len() as u64]), labels, ..Meta::default() };
    let ops = json!(values).to_string();
    let body = json!({"type": "gossip", "ops": ops, "at": EPOCH + AGE, "meta": meta.to_string(), "follows": 0});
    line(sender, "n24", &body.to_string())
}

#[test]
fn a_node_sends_its_parent_none_of_the_values_that_the_parent_has_repeated() {
    // A partition of ten minutes leaves this many values on each side.
    let all: Vec<u64> = (0..15_000).collect();
    let mut rng = Rng::new(1);
    let (mut repeated, unknown_to_parent): (Vec<u64>, Vec<u64>) = all.iter().partition(|_| rng.percent(99));
    // The parent has received its values in another order, and has some that the node lacks.
    repeated.extend(15_000..15_100);
    rng.shuffle(&mut repeated);

    let mut node = BareNode::<Broadcast>::with_options(Settings::default());
    node.feed(init(24, 25).as_bytes());
    node.feed(gossip_with("n13", &all).as_bytes());
    node.feed(gossip_with("n0", &repeated).as_bytes());
    // A digest asks for everything that its sender is not known to hold.
    let request = json!({"type": "gossip", "have": [], "at": EPOCH, "meta": Meta::default().to_string()});
    node.feed(line("n0", "n24", &request.to_string()).as_bytes());
    node.advance(Duration::from_secs(1), |_| ());

    let messages = serde_json::Deserializer::from_slice(node.output()).into_iter::<Value>().flatten();
    let to_parent: Vec<_> = messages.filter(|message| message["dest"] == "n0").collect();
    let list = to_parent.iter().find_map(|message| message["body"]["ops"].as_str()).expect("the parent gets values");
    assert_eq!(list, json!(unknown_to_parent).to_string());

    node.output().clear();
    node.feed(line("c1", "n24", r#"{"type":"read","msg_id":2}"#).as_bytes());
    let reply: Value = serde_json::from_slice(node.output()).expect("one reply");
    let mut held: Vec<u64> = serde_json::from_value(reply["body"]["messages"].clone()).expect("a list of integers");
    held.sort_unstable();
    assert!(held.into_iter().eq(0..15_100), "the new values between the repeated ones are merged");
}
