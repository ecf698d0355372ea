//! The replies that `?` causes.

use gossip_gloomers::kv::{CallError, IfMissing, LIN_KV};
use gossip_gloomers::node::NodeContext;
use gossip_gloomers::tasks::{Async, AsyncNode, Context, Error, Result};
use gossip_gloomers::wire::ErrorCode;
use serde_json::json;
use test_support::host::Host;

use super::{
    AsyncHost as _, Message, SECOND, Scripted, Scripts as _, done, failure, logged, n1, reply, run, success, value,
};

const CONFLICT: CallError = CallError::Definite(ErrorCode::TXN_CONFLICT);

#[test]
fn a_failed_call_becomes_an_error_reply_with_the_right_code() {
    let unexpected = json!({"type": "unheard_of"});
    for (response, code) in [(Some(failure(22)), 22), (Some(failure(13)), 0), (None, 0), (Some(unexpected), 13)] {
        let (mut host, sent) = run(async |node| node.reply(node.call::<Message>(n1(), SECOND, Message::Ping).await?));
        let sent = if let Some(body) = &response { host.respond(&sent[0], body) } else { host.advance(SECOND) };
        assert_eq!(reply(&sent).code(), Some(code), "{response:?}");
    }
}

#[test]
fn a_definite_error_is_not_passed_on_after_a_possible_effect() {
    let code_after = |action: fn(&Context<Scripted>)| {
        let (_, sent) = run(async move |node| {
            action(node);
            Err(CONFLICT)?
        });
        reply(&sent).code()
    };
    assert_eq!(code_after(|node| drop((node.read::<u32>(LIN_KV, 1), node.sleep(SECOND)))), Some(30));
    assert_eq!(code_after(|node| node.read_state(|_| ())), Some(30));
    assert_eq!(code_after(|node| node.state(|state| state.0.push(1))), Some(13));
    assert_eq!(code_after(|node| node.persist_json(1)), Some(13));
    assert_eq!(code_after(|node| drop(node.forward(n1(), SECOND, Message::Ping))), Some(13));
    assert_eq!(code_after(|node| node.send(n1(), Message::Ping)), Some(13));
    assert_eq!(code_after(|node| drop(node.send_with_retry(n1(), Message::Ping))), Some(13));
    assert_eq!(code_after(|node| node.persist(b"1")), Some(13));
    assert_eq!(code_after(|node| node.persist_snapshot(b"1")), Some(13));
    assert_eq!(code_after(|node| drop(node.spawn(async |_| Ok(())))), Some(13));
    assert_eq!(code_after(|node| drop(node.write(LIN_KV, 1, 2))), Some(13));
    assert_eq!(code_after(|node| drop(node.call::<()>(n1(), SECOND, Message::Ping))), Some(13));
}

#[test]
fn an_earlier_call_is_an_effect_unless_it_failed_definitely() {
    for (response, code) in [(failure(22), 30), (json!({"type": "cas_ok"}), 13), (failure(0), 13), (success(1), 13)] {
        let (mut host, sent) = run(async |node| {
            node.cas(LIN_KV, "k", 1, 2, IfMissing::Create).await.ok();
            Err(CONFLICT)?
        });
        assert_eq!(reply(&host.respond(&sent[0], &response)).code(), Some(code), "{response}");
        assert_eq!(reply(&host.run(async |_| Err(CONFLICT)?)).code(), Some(30), "the next request starts afresh");
    }
}

#[test]
fn an_explicit_error_keeps_its_code() {
    let (_, sent) = run(async |node| node.state(|_| node.reply_error(ErrorCode::KEY_DOES_NOT_EXIST, "no \"key\"")));
    assert_eq!((reply(&sent).code(), &reply(&sent).body["text"]), (Some(20), &json!("no \"key\"")));
}

#[test]
fn a_chosen_code_is_sent_unless_it_would_deny_a_possible_effect() {
    let missing = ErrorCode::KEY_DOES_NOT_EXIST;
    for (has_effect, error, code, text, warnings) in [
        (false, Error::new(missing, "no key"), 20, "no key", 0),
        (true, Error::new(missing, "no key"), 13, "no key", 1),
        (true, Error::new(ErrorCode(1001), format!("no key {}", 7)), 1001, "no key 7", 0),
        (false, missing.into(), 20, "key-does-not-exist", 0),
        (true, missing.into(), 13, "key-does-not-exist", 1),
        (true, Error::refusal(missing, "no key"), 20, "no key", 0),
    ] {
        let log = logged(|| {
            let (_, sent) = run(async move |node| {
                has_effect.then(|| node.state(|_| ()));
                Err(error)
            });
            assert_eq!((reply(&sent).code(), &reply(&sent).body["text"]), (Some(code), &json!(text)));
        });
        assert!(log.len() == warnings && log.iter().all(|line| line.contains("`Error::refusal`")), "{log:?}");
    }
}

#[test]
fn any_error_or_string_becomes_an_indefinite_error_and_knows_its_line() {
    let (_, sent) = run(async |node| node.reply(done("x".parse::<u32>()?)));
    assert_eq!((reply(&sent).code(), &reply(&sent).body["text"]), (Some(13), &json!("invalid digit found in string")));
    let (error, line) = ((|| Ok::<(), Error>(None.ok_or("no leader")?))(), line!());
    assert!(format!("{error:?}").starts_with(&format!("Err(\"no leader\" at {}:{line}:", file!())), "{error:?}");
    assert_eq!(Box::<dyn std::error::Error>::from(CONFLICT).to_string(), "a call was refused with error 30");
}

#[test]
fn a_reply_that_cannot_be_serialized_becomes_an_error() {
    assert_eq!(reply(&run(async |node| node.reply(7)).1).code(), Some(13));
}

#[test]
fn the_error_of_a_spawned_task_is_the_reply_only_if_no_other_task_can_reply() {
    assert_eq!(reply(&run(async |node| node.spawn(async |_| Err(CONFLICT)?)).1).code(), Some(13));
    let (mut host, sent) = run(async |node| {
        node.spawn(async |_| Err(CONFLICT)?)?;
        node.sleep(SECOND).await;
        node.reply(done(1))
    });
    assert_eq!((sent, value(&host.advance(SECOND))), (vec![], json!(1)));
}

#[test]
#[should_panic(expected = "`state` was called within the closure of `state`")]
fn nested_access_to_the_state_is_explained() {
    run(async |node| node.state(|_| node.state(|_| Ok(()))));
}

#[test]
#[should_panic(expected = "`state` was called within the closure of `read_state`")]
fn changing_the_state_while_it_is_read_is_explained() {
    run(async |node| node.read_state(|_| node.read_state(|_| node.state(|_| Ok(())))));
}

#[test]
#[should_panic(expected = "the node could not start: \"this task has no request to reply to\" at tests/runtime")]
fn a_node_whose_start_fails_serves_nothing() {
    #[derive(Default)]
    struct Hasty;

    impl AsyncNode for Hasty {
        type Request = ();

        fn start(node: &Context<Self>, _: &NodeContext<'_, ()>) -> Result {
            node.reply(Message::Ping)
        }

        async fn handle(_: &Context<Self>, (): ()) -> Result {
            Ok(())
        }
    }

    Host::<Async<Hasty>>::started();
}
