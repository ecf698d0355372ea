//! `TestNode`, with which users test one node.

use gossip_gloomers::nodes::{Broadcast, Echo};
use gossip_gloomers::prelude::*;
use gossip_gloomers::testing::TestNode;
use serde_json::{Value, json};

/// A required option: the key from which the node loads its state.
struct Key(String);

impl Options for Key {
    fn parse(arguments: &mut dyn Iterator<Item = String>) -> Result<Self, String> {
        arguments.next().map(Self).ok_or_else(|| "the key is missing".to_owned())
    }
}

#[derive(Default)]
struct Loader(String);

impl AsyncNode<Key> for Loader {
    type Request = Value;

    fn start(node: &Context<Self>, init: &NodeContext<'_, Key>) -> Result {
        node.state(|state| state.0.clone_from(&init.options.0));
        Ok(())
    }

    async fn init(node: &Context<Self>) -> Result {
        let text = node.read_state(|state| node.read(LIN_KV, &state.0)).await?.unwrap_or_default();
        node.state(|state| state.0 = text);
        Ok(())
    }

    async fn handle(node: &Context<Self>, _: Value) -> Result {
        node.sleep(Duration::from_secs(1)).await;
        node.reply(json!({"type": "done", "at": node.now().as_nanos()}))
    }
}

#[test]
fn a_test_answers_calls_reads_the_state_and_moves_the_clock() {
    let mut node = TestNode::<Async<Loader, Key>>::with_options("b", &["a", "b"], Key("k".to_owned()));
    let read = node.sent().remove(0);
    assert_eq!(json!([read["src"], read["dest"], read["body"]["key"]]), json!(["b", "lin-kv", "k"]));
    assert_eq!(node.reply(&read, json!({"type": "read_ok", "value": "text"})).state().0, "text");
    node.request("c1", json!({"type": "wait"})).request("a", json!({"type": "wait"}));
    assert!(node.advance(Duration::from_millis(999)).sent().is_empty());
    let body = |id| json!({"type": "done", "in_reply_to": id, "at": 1_000_000_000});
    let expected =
        [json!({"src": "b", "dest": "c1", "body": body(1)}), json!({"src": "b", "dest": "a", "body": body(2)})];
    assert_eq!(node.advance(Duration::from_secs(1)).sent(), expected);
}

#[test]
fn a_node_with_callbacks_can_be_tested_too() {
    let mut node = TestNode::<Broadcast>::new("n0", &["n0"]);
    let sent =
        node.request("c1", json!({"type": "broadcast", "message": 7})).request("c1", json!({"type": "read"})).sent();
    assert_eq!(sent[1]["body"]["messages"], json!([7]));
}

#[test]
fn a_peer_in_a_body_has_the_id_of_the_receivers_cluster() {
    #[derive(Serialize)]
    #[serde(tag = "type", rename = "echo")]
    struct Request {
        echo: Peer,
    }

    let [mut first, _] = [["n0", "n1"], ["a", "b"]].map(|ids| TestNode::<Echo>::new(ids[0], &ids));
    assert_eq!(first.request("c1", Request { echo: Peer::at(1) }).sent()[0]["body"]["echo"], "n1");
}

#[test]
#[should_panic(expected = "the node needs options, so use `with_options`: the key is missing")]
fn a_missing_option_is_explained() {
    drop(TestNode::<Async<Loader, Key>>::new("n0", &["n0"]));
}

#[test]
#[should_panic(expected = r#"the node did not start: "n7" must be one of ["n0"]"#)]
fn a_node_outside_its_cluster_is_explained() {
    drop(TestNode::<Broadcast>::new("n7", &["n0"]));
}

/// A node that stores the `number` of each request, and draws a number when it starts.
#[derive(Default)]
struct Journal {
    recovered: Vec<u64>,
    drawn: u64,
}

impl AsyncNode for Journal {
    type Request = Value;

    const STORES: bool = true;

    fn start(node: &Context<Self>, init: &NodeContext<'_, ()>) -> Result {
        let recovered = init.stored.replay_json()?;
        node.state(|state| *state = Self { recovered, drawn: node.random(0..u64::MAX) });
        Ok(())
    }

    async fn handle(node: &Context<Self>, request: Value) -> Result {
        if request["type"] == "snapshot" {
            node.persist_snapshot_json(&request["number"]);
        } else {
            node.persist_json(&request["number"]);
        }
        node.reply(json!({"type": "done"}))
    }
}

#[test]
fn a_restarted_node_recovers_its_snapshot_and_records_only_with_storage() {
    let mut volatile = TestNode::<Async<Journal>>::new("n0", &["n0"]);
    let mut durable = TestNode::<Async<Journal>>::new("n0", &["n0"]).with_storage();
    for (kind, number, expected) in
        [("record", 1, &[1][..]), ("record", 2, &[1, 2]), ("snapshot", 3, &[3]), ("record", 4, &[3, 4])]
    {
        let request = json!({"type": kind, "number": number});
        assert_eq!(durable.request("c1", &request).restart().state().recovered, expected);
        assert!(volatile.request("c1", &request).restart().state().recovered.is_empty());
    }
}

#[test]
fn a_node_on_the_replicated_log_recovers_too() {
    let mut node = TestNode::<Broadcast>::new("n0", &["n0"]).with_storage();
    for message in [7, 8] {
        node.request("c1", json!({"type": "broadcast", "message": message})).restart();
    }
    assert_eq!(node.request("c1", json!({"type": "read"})).sent()[2]["body"]["messages"], json!([7, 8]));
}

#[test]
fn a_restarted_node_keeps_its_options_and_ignores_the_replies_to_its_old_calls() {
    let mut node = TestNode::<Async<Loader, Key>>::with_options("a", &["a"], Key("k".to_owned()));
    let reads = node.restart().sent();
    assert_eq!(node.reply(&reads[0], json!({"type": "read_ok", "value": "old"})).state().0, "k");
    assert_eq!(node.reply(&reads[1], json!({"type": "read_ok", "value": "new"})).state().0, "new");
}

#[test]
fn random_numbers_repeat_in_each_test_and_differ_after_a_restart() {
    let [mut first, second] = [(); 2].map(|()| TestNode::<Async<Journal>>::new("n0", &["n0"]));
    assert_eq!(first.state().drawn, second.state().drawn);
    assert_ne!(first.restart().state().drawn, second.state().drawn);
}

#[test]
#[should_panic(expected = "its `STORES` is false")]
fn storage_for_a_node_that_stores_nothing_is_explained() {
    drop(TestNode::<Echo>::new("n0", &["n0"]).with_storage());
}
