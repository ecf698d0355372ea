//! Calls, quorums, storage and facts.

use gossip_gloomers::engine::{Engine, EngineConfig, StateMachine as _};
use gossip_gloomers::kv::{CallError, IfMissing, LIN_KV, Policy, Swap};
use gossip_gloomers::storage::{MemoryLog, Stored};
use gossip_gloomers::tasks::{quorum, quorum_where};
use serde_json::json;
use test_support::host::init;

use super::{AsyncHost as _, Message, SECOND, Scripts as _, TestNode, done, failure, n1, reply, run, success, value};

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
        let (read, swap) = (node.read::<u32>(LIN_KV, "k"), node.cas(LIN_KV, ("k", 1), 2, [3], IfMissing::Create));
        node.reply(done((read.await?, swap.await? == Swap::Done)))
    });
    let fields = ["key", "from", "to", "create_if_not_exists"].map(|key| &sent[1].body[key]);
    assert_eq!(json!(fields), json!([["k", 1], 2, [3], true]));
    assert_eq!(host.respond(&sent[1], failure(22)), []);
    assert_eq!(value(&host.respond(&sent[0], failure(20))), json!([null, false]));
}

#[test]
fn a_cas_can_fail_on_a_missing_key() {
    for (response, expected) in [(failure(20), "Absent"), (failure(22), "Differs"), (json!({"type": "cas_ok"}), "Done")]
    {
        let (mut host, sent) =
            run(async |node| node.reply(done(format!("{:?}", node.cas(LIN_KV, "k", 1, 2, IfMissing::Fail).await?))));
        assert_eq!((sent[0].integer("to"), sent[0].body.get("create_if_not_exists")), (Some(2), None));
        assert_eq!(value(&host.respond(&sent[0], response)), expected);
    }
}

#[test]
fn a_call_with_retry_backs_off_and_accepts_a_late_reply_to_its_first_attempt() {
    let (mut host, sent) = run(async |node| {
        node.reply(done(0))?;
        let Number { value } = node.call_with_retry(n1(), Policy::FOREVER, Message::Ping).await?;
        node.state(|state| state.0.push(value));
        Ok(())
    });
    let attempts = host.advance(600 * SECOND);
    assert!((100..=302).contains(&attempts.len()), "{} attempts, with pauses of 2 to 6 s", attempts.len());
    assert!(attempts.iter().all(|attempt| *attempt == sent[1]));
    host.respond(&sent[1], success(4));
    assert_eq!((host.advance(60 * SECOND), value(&host.ping())), (vec![], json!([4])));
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
fn a_quorum_counts_only_accepted_replies_and_names_their_senders() {
    for (responses, seen, expected) in [
        ([(2, success(8)), (1, success(7)), (0, success(6))], [8, 7, 6], r#"Ok(["n0=6", "n2=8"])"#),
        ([(0, success(6)), (2, success(9)), (1, success(7))], [6, 9, 7], "Err(Indefinite)"),
    ] {
        let (mut host, calls) = run(async |node| {
            let calls = node.nodes().iter().map(|&peer| (peer, node.call(peer, SECOND, Message::Ping)));
            let replies = quorum_where(2, calls, |_, Number { value }| {
                node.state(|state| state.0.push(*value));
                value % 2 == 0
            });
            let named = replies.await.map(|replies| replies.map(|(peer, reply)| format!("{peer}={}", reply.value)));
            node.reply(done(format!("{:?}", named.map(Vec::from_iter))))
        });
        let sent: Vec<_> = responses.iter().flat_map(|(call, body)| host.respond(&calls[*call], body)).collect();
        assert_eq!((value(&sent), value(&host.ping())), (json!(expected), json!(seen)));
    }
}

#[test]
fn a_quorum_counts_earlier_replies_and_none_of_a_dropped_quorum() {
    let (mut host, calls) = run(async |node| {
        let [early, dropped, late] = [0; 3].map(|_| node.call::<Number>(n1(), SECOND, Message::Ping));
        let abandoned = quorum(1, [dropped]);
        node.sleep(SECOND / 10).await;
        drop(abandoned);
        node.reply(done(quorum(2, [late, early]).await?.map(|reply| reply.value).collect::<Vec<_>>()))
    });
    host.respond(&calls[0], success(0));
    host.respond(&calls[1], success(1));
    assert_eq!(host.advance(SECOND / 10), []);
    assert_eq!(value(&host.respond(&calls[2], success(2))), json!([2, 0]));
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
