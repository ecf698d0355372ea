//! The time between `init` and `init_ok`.

use gossip_gloomers::engine::{SETTLE, StateMachine as _};
use gossip_gloomers::prelude::*;
use gossip_gloomers::tasks::MAX_TASKS;
use serde_json::json;
use test_support::host::{Host, init, line};
use test_support::protocol::SentMessage;

use super::{AsyncHost as _, Message, SECOND, done, logged, reply, value};

const PING: &str = r#"{"type":"ping","msg_id":2}"#;

/// A node that reads its number from lin-kv when it starts, and pings a peer from a periodic task.
#[derive(Default)]
struct Recovering(u32);

impl AsyncNode for Recovering {
    type Request = Message;

    async fn init(node: &Context<Self>) -> Result {
        node.spawn(async |node| {
            node.sleep(SECOND / 10).await;
            node.send(Peer::at(2), Message::Ping);
            Ok(())
        })?;
        let store = LIN_KV.with_policy(Policy { pause: 60 * SECOND, longest_pause: 60 * SECOND, ..Policy::FOREVER });
        let number = node.read(store, "number").await?.ok_or("the number is missing")?;
        node.state(|state| state.0 = number);
        Ok(())
    }

    async fn handle(node: &Context<Self>, _: Message) -> Result {
        node.read_state(|state| node.reply(done(state.0)))
    }
}

/// Returns a node whose `init` waits for the returned call.
fn recovering() -> (Host<Async<Recovering>>, SentMessage) {
    let mut host = Host::new();
    assert_eq!(host.deliver(&init("c0", "n0", &["n0", "n1", "n2"])), []);
    assert_eq!(
        host.advance(SETTLE.saturating_sub(SECOND / 1000)),
        [],
        "the other nodes and the services may not exist yet"
    );
    let call = host.advance(SECOND / 1000).pop().expect("a call");
    assert_eq!(host.advance(SECOND / 5).len(), 1, "the spawned task runs");
    (host, call)
}

#[test]
fn init_ok_and_all_requests_wait_for_init() {
    let (mut host, call) = recovering();
    assert_eq!(host.deliver(&(line("c1", "n0", PING) + &line("n1", "n0", PING))), []);
    let sent = host.respond(&call, json!({"type": "read_ok", "value": 7}));
    let sent: Vec<_> = sent.iter().map(|message| (&*message.dest, message.kind(), message.integer("value"))).collect();
    assert_eq!(sent, [("c0", "init_ok", None), ("n1", "done", Some(7)), ("c1", "done", Some(7))]);
    assert_eq!(value(&host.deliver(&line("c1", "n0", PING))), 7);
    assert!(host.is_idle() && !host.engine.owes_replies());
}

#[test]
fn two_nodes_can_call_each_other_in_init_with_a_timeout_below_the_settling_time() {
    #[derive(Default)]
    struct Greeter;

    impl AsyncNode for Greeter {
        type Request = Message;

        async fn init(node: &Context<Self>) -> Result {
            quorum(1, node.others().map(|peer| node.call::<()>(peer, SETTLE / 2, Message::Ping))).await?;
            Ok(())
        }

        async fn handle(node: &Context<Self>, _: Message) -> Result {
            node.reply(done(0))
        }
    }

    let mut hosts = ["n0", "n1"].map(|id| {
        let mut host = Host::<Async<Greeter>>::new();
        host.deliver(&init("c0", id, &["n0", "n1"]));
        host
    });
    let deliver = |host: &mut Host<_>, from, message: &SentMessage| {
        host.deliver(&line(from, &message.dest, &json!(message.body).to_string()))
    };
    // The first call arrives before the `init` of n1 has begun.
    let first = hosts[0].advance(SETTLE);
    assert_eq!(deliver(&mut hosts[1], "n0", &first[0]), []);
    let [second, answer] = &hosts[1].advance(SETTLE)[..] else { panic!("expected a call and a reply") };
    assert_eq!(hosts[0].deliver(&line("c1", "n0", PING)), [], "clients still wait");
    let second_answer = deliver(&mut hosts[0], "n1", second);
    assert_eq!(deliver(&mut hosts[0], "n1", answer)[0].kind(), "init_ok");
    assert_eq!(deliver(&mut hosts[1], "n0", &second_answer[0])[0].kind(), "init_ok");
}

#[test]
fn a_slow_init_says_once_and_in_time_where_it_waits() {
    let (mut host, _) = recovering();
    host.deliver(&line("n1", "n0", PING));
    assert_eq!(logged(|| drop(host.advance(7 * SECOND))), [""; 0]);
    let log = logged(|| drop(host.advance(SECOND)));
    let read = include_str!("startup.rs").lines().position(|line| line.contains("node.read(")).expect("a read") + 1;
    for part in ["Maelstrom waits 10s", &format!("{}:{read}:", file!()), "requests from peers are waiting"] {
        assert!(log.len() == 1 && log[0].contains(part), "{log:?}");
    }
    assert_eq!(logged(|| drop(host.advance(10 * SECOND))), [""; 0]);
}

#[test]
fn a_slow_init_is_reported_after_exactly_eight_seconds() {
    let mut host = Host::<Async<Recovering>>::new();
    host.deliver(&init("c0", "n0", &["n0", "n1", "n2"]));
    let instant = Duration::from_nanos(1);
    assert_eq!(logged(|| drop(host.advance((8 * SECOND).saturating_sub(instant)))), [""; 0]);
    assert_eq!(logged(|| drop(host.advance(instant))).len(), 1);
}

#[test]
#[should_panic(expected = "the node could not start: \"the number is missing\" at tests/runtime/tasks/startup.rs")]
fn an_init_that_fails_says_why() {
    let (mut host, call) = recovering();
    host.respond(&call, json!({"type": "error", "code": 20}));
}

#[test]
fn a_second_init_is_not_acknowledged_before_the_first() {
    let (mut host, _) = recovering();
    assert_eq!(reply(&host.deliver(&init("c9", "n0", &["n0", "n1", "n2"]))).code(), Some(11));
    assert!(host.engine.owes_replies(), "the process waits for its init at the end of the input");
}

#[test]
fn the_requests_that_wait_for_init_are_bounded() {
    let (mut host, _) = recovering();
    assert_eq!(host.deliver(&line("c1", "n0", PING).repeat(MAX_TASKS)), []);
    assert_eq!(reply(&host.deliver(&line("c1", "n0", PING))).code(), Some(11));
    assert_eq!(host.deliver(&line("n1", "n0", PING)), [], "clients cannot lock out a peer");
}
