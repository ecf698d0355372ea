//! Forwarded requests, and the IDs of their clients.

use std::collections::BTreeMap;

use gossip_gloomers::prelude::*;
use serde_json::json;
use test_support::host::line;

use super::{AsyncHost as _, Message, NEXT_SCRIPT, SECOND, TestNode, done, n1, reply, run, success, value};

#[test]
fn a_reply_or_an_error_is_passed_on_unchanged() {
    for body in [
        json!({"type": "read_ok", "value": [1, {"msg_id": "a\"b"}], "k\ney": 0.1}),
        json!({"type": "a \"strange\" type"}),
        json!({"type": "error", "code": 22, "text": "expected \"4\""}),
        json!({"type": "error", "code": 13, "text": "disk full"}),
        json!({"type": "error", "code": 1001, "text": ""}),
    ] {
        let (mut host, sent) = run(async |node| node.forward(node.read_state(|_| n1()), SECOND, Message::Ping).await);
        let (mut response, mut expected) = (body.clone(), body);
        (response["msg_id"], expected["in_reply_to"]) = (json!(99), json!(7));
        assert_eq!(json!(reply(&host.respond(&sent[0], response)).body), expected);
        assert!(host.is_idle());
    }
}

#[test]
fn a_definite_error_is_not_passed_on_after_another_effect() {
    let (mut host, sent) = run(async |node| node.forward(node.state(|_| n1()), SECOND, Message::Ping).await);
    let sent = host.respond(&sent[0], json!({"type": "error", "code": 11, "text": "busy"}));
    assert_eq!((reply(&sent).code(), &reply(&sent).body["text"]), (Some(13), &json!("busy")));
}

#[test]
fn an_effect_between_the_response_and_the_await_counts_too() {
    let (mut host, sent) = run(async |node| {
        let forwarded = node.forward(n1(), SECOND, Message::Ping);
        node.sleep(SECOND / 2).await;
        node.state(|state| state.0.push(1));
        forwarded.await
    });
    assert_eq!(host.respond(&sent[0], json!({"type": "error", "code": 11})), []);
    assert_eq!(reply(&host.advance(SECOND)).code(), Some(13));
}

#[test]
fn after_a_timeout_the_request_can_go_elsewhere_but_cannot_be_refused() {
    let (mut host, first) = run(async |node| {
        node.forward(n1(), SECOND, Message::Ping).await.ok();
        node.forward(Service::LinKv, SECOND, Message::Ping).await
    });
    let second = host.advance(SECOND);
    assert_eq!(host.respond(&first[0], success(1)), []);
    assert_eq!(reply(&host.respond(&second[0], json!({"type": "error", "code": 20}))).code(), Some(13));

    let (mut host, _) = run(async |node| node.forward(n1(), SECOND, Message::Ping).await);
    assert_eq!(reply(&host.advance(SECOND)).code(), Some(0));
}

#[test]
fn only_the_first_of_two_forwarded_requests_becomes_the_reply() {
    let (mut host, calls) = run(async |node| {
        let [first, second] = [1, 2].map(|index| node.forward(Peer::at(index), SECOND, Message::Ping));
        assert!(second.await.is_ok() && first.await.is_err());
        Ok(())
    });
    assert_eq!(value(&host.respond(&calls[1], success(2))), 2);
    assert!(host.respond(&calls[0], success(1)).is_empty() && host.is_idle());
}

#[test]
fn a_handler_knows_its_client_and_can_store_the_id() {
    for (escaped, expected) in [("c12", json!("c12")), (r#"c\"\n"#, json!("c\"\n")), ("n1", json!(null))] {
        NEXT_SCRIPT.set(Some(Box::new(|node| {
            let sessions: BTreeMap<_, _> =
                node.client().map(|client| (client, client.to_string())).into_iter().collect();
            assert_eq!(serde_json::from_value(json!(sessions)).ok(), Some(sessions));
            Box::pin(async { node.reply(done(node.client())) })
        })));
        let sent = TestNode::started().deliver(&line(escaped, "n0", r#"{"type":"run","msg_id":7}"#));
        assert_eq!(sent[0].body["value"], expected);
    }
    assert!(serde_json::from_value::<ClientId>(json!("c".repeat(31))).is_err());
}
