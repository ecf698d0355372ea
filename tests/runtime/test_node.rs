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
