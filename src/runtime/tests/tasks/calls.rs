//! Calls, quorums, storage and facts.

use gossip_gloomers::engine::{Engine, EngineConfig, StateMachine as _};
use gossip_gloomers::kv::{CallError, LIN_KV};
use gossip_gloomers::storage::{MemoryLog, Stored};
use gossip_gloomers::tasks::quorum;
use serde_json::json;

use super::{Message, SECOND, TestNode, done, failure, n1, reply, run, success, value};
use crate::host::init;

#[derive(serde::Deserialize)]
struct Number {
    value: u32,
}

#[test]
fn a_handler_goes_on_with_the_answer_while_other_requests_are_served() {
    let (mut host, sent) = run(async |node| {
        let Number { value } = node.call(n1(), SECOND, Message::Ping).await?;
        node.reply(done(value + 1))
    });
    assert_eq!((&*sent[0].dest, sent[0].kind()), ("n1", "ping"));
    assert_eq!(value(&host.ping()), json!([]));
    let answered = host.respond(&sent[0], success(4));
    assert_eq!((value(&answered), answered[0].integer("in_reply_to")), (json!(5), Some(7)));
    assert!(host.is_idle());
}

#[test]
fn a_missing_key_and_a_lost_race_are_results_rather_than_errors() {
    let (mut host, sent) = run(async |node| {
        let (read, swap) = (node.read::<u32>(LIN_KV, "k"), node.cas(LIN_KV, ("k", 1), 2, [3]));
        node.reply(done((read.await?, swap.await?)))
    });
    let fields = ["key", "from", "to", "create_if_not_exists"].map(|key| &sent[1].body[key]);
    assert_eq!(json!(fields), json!([["k", 1], 2, [3], true]));
    assert_eq!(host.respond(&sent[1], failure(22)), []);
    assert_eq!(value(&host.respond(&sent[0], failure(20))), json!([null, false]));
}

#[test]
fn a_read_is_retransmitted_until_it_is_dropped_and_a_write_never() {
    let (mut host, _) = run(async |node| {
        let (_kept, dropped) = (node.read::<u32>(LIN_KV, "kept"), node.read::<u32>(LIN_KV, "dropped later"));
        drop(node.read::<u32>(LIN_KV, "dropped at once"));
        node.sleep(SECOND / 10).await;
        drop(dropped);
        Ok(node.write(LIN_KV, "written", 1).await?)
    });
    let keys: Vec<_> = host.advance(SECOND * 3 / 2).iter().map(|message| message.body["key"].clone()).collect();
    assert_eq!(keys, ["written", "kept"]);
}

#[test]
fn a_quorum_ends_as_soon_as_its_outcome_is_known() {
    for (count, responses, expected) in [
        (0, vec![], "Ok([])"),
        (1, vec![(0, failure(11)), (2, success(2))], "Ok([2])"),
        (2, vec![(2, success(2)), (0, success(0))], "Ok([0, 2])"),
        (3, vec![(2, success(2)), (0, success(0)), (1, success(1))], "Ok([0, 1, 2])"),
        (2, vec![(0, failure(22)), (1, failure(22))], "Err(Indefinite)"),
        (2, vec![(0, success(0)), (1, failure(22)), (2, failure(22))], "Err(Indefinite)"),
        (1, vec![(0, failure(22)), (1, failure(22)), (2, failure(22))], "Err(Definite(ErrorCode(22)))"),
        (3, vec![(0, success("no number"))], "Err(Unexpected)"),
        (4, vec![], "Err(Indefinite)"),
    ] {
        let (mut host, calls) = run(async move |node| {
            let replies = quorum(count, node.nodes().iter().map(|peer| node.call(*peer, SECOND, Message::Ping))).await;
            let values = replies.map(|replies| replies.map(|Number { value }| value).collect::<Vec<_>>());
            node.reply(done(format!("{values:?}")))
        });
        let last = responses.iter().fold(calls.clone(), |_, (call, body)| host.respond(&calls[*call], body));
        assert_eq!(value(&last), expected, "{count} of {responses:?}");
        assert!(host.is_idle());
    }
}

#[test]
fn a_quorum_may_have_more_calls_than_it_stores_inline() {
    let (mut host, calls) = run(async |node| {
        let replies = quorum(33, (0..33).map(|_| node.call::<()>(n1(), SECOND, Message::Ping))).await?;
        node.reply(done(replies.count()))
    });
    assert_eq!(value(&calls.iter().flat_map(|call| host.respond(call, success(0))).collect::<Vec<_>>()), 33);
}

#[test]
fn a_call_without_a_type_is_not_sent_and_fails_definitely() {
    let (mut host, sent) = run(async |node| {
        let result = node.call::<()>(n1(), SECOND, json!({"value": 1})).await;
        node.reply(done(matches!(result, Err(CallError::Definite(_)))))
    });
    assert_eq!((sent, value(&host.advance(SECOND / 1000))), (vec![], json!(true)));
}

#[test]
fn records_and_facts_are_in_the_same_batch_as_the_reply() {
    let mut host = TestNode::new();
    host.engine = Engine::durable(EngineConfig { incarnation: 1, seed: 1, options: () }, Stored::default());
    host.deliver(&init("c0", "n0", &["n0", "n1"]));
    let sent = host.run(async |node| {
        node.reply(done(1))?;
        node.persist(b"replaced");
        node.persist_snapshot(b"snapshot");
        node.persist(b"record");
        node.fact(format_args!("agree leader = {}", n1()));
        Ok(())
    });
    let fact = format!("@fact at {}:{} agree leader = n1\n", file!(), line!() - 3);
    assert_eq!((reply(&sent).kind(), host.engine.facts()), ("done", Some(&mut fact.into_bytes())));
    let mut disk = MemoryLog::default();
    disk.commit(host.engine.unsaved().expect("the node has storage"));
    let stored = disk.stored();
    assert_eq!(
        stored.snapshot.iter().map(Vec::as_slice).chain(stored.records()).collect::<Vec<_>>().concat(),
        b"snapshotrecord"
    );
}
