//! Tests that no write pays for all the data that came before it. The tests count work instead of time: a table that
//! moves all its entries at once needs a new block of memory that is as large as those entries.

use std::time::Duration;

use gossip_gloomers::engine::{Engine, EngineConfig, SETTLE, StateMachine as _};
use gossip_gloomers::gossip::Settings;
use gossip_gloomers::node::Node;
use gossip_gloomers::nodes::{Broadcast, GSet, Kafka, PnCounter, Txn};
use gossip_gloomers::storage::MemoryLog;
use serde_json::{Value, json};
use test_support::allocations::new_bytes;
use test_support::bare_node::{BareNode, EPOCH, init};

/// The number of writes. Their entries would fill several times [`MAX_NEW_BYTES`] in any table.
const WRITES: u32 = 20_000;

/// The most memory that one write may allocate: two segments of a hash table, and a few small blocks.
const MAX_NEW_BYTES: usize = 68 << 10;

/// Starts a node that is alone in its cluster.
fn start_alone<N: Node<Options: Default>>() -> BareNode<N> {
    let mut node = BareNode::<N>::with_options(N::Options::default());
    node.feed(init(0, 1).as_bytes());
    node.advance(SETTLE, |_| ());
    confirm_registration(&mut node);
    node
}

/// Answers the request with which a kafka node registers with lin-kv before it accepts messages.
fn confirm_registration<N: Node>(node: &mut BareNode<N>) {
    let output = String::from_utf8_lossy(node.output()).into_owned();
    if let Some((_, rest)) = output.split_once(r#""type":"cas","msg_id":"#) {
        let id = rest.split(',').next().unwrap_or_default();
        node.feed(
            format!(r#"{{"src":"lin-kv","dest":"n0","body":{{"type":"cas_ok","in_reply_to":{id}}}}}"#).as_bytes(),
        );
    }
}

/// Asserts that no request allocates more than [`MAX_NEW_BYTES`]. `fields` returns a request's fields from its number.
#[track_caller]
fn assert_writes_are_small<N: Node<Options: Default>>(fields: fn(u32) -> String) {
    let mut node = start_alone::<N>();
    for number in 0..WRITES {
        let line = format!(r#"{{"src":"c1","dest":"n0","body":{{{},"msg_id":{number}}}}}"#, fields(number));
        node.output().clear();
        let bytes = new_bytes(|| node.feed(line.as_bytes()));
        assert!(bytes <= MAX_NEW_BYTES, "{bytes} bytes for {line}");
        assert!(String::from_utf8_lossy(node.output()).contains(r#"_ok""#), "no reply to {line}");
    }
}

#[test]
fn no_new_value_rebuilds_a_set() {
    assert_writes_are_small::<Broadcast>(|number| format!(r#""type":"broadcast","message":{}"#, number * 1_000));
    assert_writes_are_small::<Broadcast>(|number| format!(r#""type":"broadcast","message":-{number}.5"#));
    assert_writes_are_small::<GSet>(|number| format!(r#""type":"add","element":"element {number}""#));
}

#[test]
fn no_new_key_rebuilds_a_table() {
    assert_writes_are_small::<Txn>(|number| format!(r#""type":"txn","txn":[["w",{number},1]]"#));
    assert_writes_are_small::<Kafka>(|number| format!(r#""type":"send","key":"{number}","msg":1"#));
}

#[test]
fn no_operation_rebuilds_the_log() {
    assert_writes_are_small::<PnCounter>(|_| r#""type":"add","delta":1000000"#.to_owned());
}

fn save(node: &mut BareNode<Kafka>, disk: &mut MemoryLog) {
    if let Some(unsaved) = node.engine.unsaved() {
        disk.commit(unsaved);
    }
}

fn start_from(disk: &mut MemoryLog) -> BareNode<Kafka> {
    let config = EngineConfig { incarnation: EPOCH, seed: 7, options: Settings::default() };
    let mut node = BareNode::of(Engine::durable(config, disk.stored()));
    node.feed(init(0, 1).as_bytes());
    save(&mut node, disk);
    node
}

/// Returns a single kafka node that has just restored its messages from a disk, so that all became stable at once.
fn kafka_with_backlog(messages: usize, keys: usize) -> BareNode<Kafka> {
    let mut disk = MemoryLog::default();
    let mut node = start_from(&mut disk);
    node.advance(SETTLE, |node| save(node, &mut disk));
    confirm_registration(&mut node);

    for number in 0..messages {
        let body = json!({"type": "send", "msg_id": 1, "key": (number % keys).to_string(), "msg": number});
        node.feed(json!({"src": "c1", "dest": "n0", "body": body}).to_string().as_bytes());
        save(&mut node, &mut disk);
    }
    start_from(&mut disk)
}

fn request(node: &mut BareNode<Kafka>, body: &Value) -> Value {
    save(node, &mut MemoryLog::default());
    node.output().clear();
    node.feed(json!({"src": "c1", "dest": "n0", "body": body}).to_string().as_bytes());
    save(node, &mut MemoryLog::default());
    serde_json::from_slice::<Value>(node.output()).expect("one reply")["body"].take()
}

#[test]
fn kafka_publishes_a_backlog_over_several_wake_ups() {
    const MESSAGES: usize = 2_000;
    const MAX_PER_WAKE_UP: usize = 512;
    for keys in [10, MESSAGES] {
        let mut node = kafka_with_backlog(MESSAGES, keys);
        let offsets: Value = (0..keys).map(|key| (key.to_string(), json!(0))).collect();
        let poll = json!({"type": "poll", "msg_id": 1, "offsets": offsets});
        let mut visible = 0;
        let mut check_batch = |node: &mut BareNode<Kafka>| {
            let reply = request(node, &poll);
            let logs = reply["msgs"].as_object().expect("a poll returns logs");
            let count: usize = logs.values().filter_map(Value::as_array).map(Vec::len).sum();
            assert!(count <= visible + MAX_PER_WAKE_UP, "{count} messages are visible after {visible}");
            visible = count;
        };
        check_batch(&mut node);
        node.advance(Duration::from_secs(1), check_batch);
        assert_eq!(visible, MESSAGES);
    }
}

#[test]
fn kafka_publishes_at_least_as_fast_as_messages_arrive() {
    const KEYS: usize = 1_500;
    let send_to_each_key = |node: &mut BareNode<Kafka>| {
        for key in 0..KEYS {
            request(node, &json!({"type": "send", "msg_id": 1, "key": key.to_string(), "msg": 1}));
        }
    };
    let is_visible = |node: &mut BareNode<Kafka>, key: usize| {
        let reply = request(node, &json!({"type": "poll", "msg_id": 1, "offsets": {key.to_string(): 0}}));
        reply["msgs"] != json!({})
    };
    let wake_up = |node: &mut BareNode<Kafka>| node.jump_to(node.engine.next_deadline().expect("a timer is set"));
    let mut node = kafka_with_backlog(KEYS, KEYS);
    let first_hidden = (0..KEYS / 2).find(|key| !is_visible(&mut node, *key)).expect("most of the backlog is left");
    send_to_each_key(&mut node);
    while !is_visible(&mut node, first_hidden) {
        wake_up(&mut node);
    }
    assert!(is_visible(&mut node, KEYS - 1), "the second batch has grown with the new messages");
}
