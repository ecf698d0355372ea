//! Tests that errors in replies quote only the start of a rejected input, and state its full length.

use gossip_gloomers::kv::LIN_KV;
use gossip_gloomers::node::{Node, NodeContext, ReplyTo, Response};
use gossip_gloomers::nodes::{Kafka, PnCounter, Txn};
use gossip_gloomers::outbox::Outbox;
use gossip_gloomers::requests;
use gossip_gloomers::wire::ErrorCode;
use test_support::corpus::{GIANT, MAX_OUTPUT, giant};
use test_support::host::{Host, line};
use test_support::protocol::SentMessage;

/// Sends each body to a new node as a request, and returns the error replies.
fn errors<N: Node<Options: Default>>(bodies: &[String]) -> Vec<SentMessage> {
    let mut host = Host::<N>::started();
    bodies.iter().flat_map(|body| host.deliver(&line("c1", "n0", body))).filter(|sent| sent.kind() == "error").collect()
}

#[test]
fn an_error_text_keeps_what_follows_a_truncated_quote() {
    let giant = giant();
    let text = |sent: Vec<SentMessage>| sent[0].body["text"].as_str().expect("the error has a text").to_owned();
    let counter = text(errors::<PnCounter>(&[format!(r#"{{"type":"add","delta":"{giant}","msg_id":1}}"#)]));
    assert!(counter.ends_with(&format!("… ({GIANT} bytes), expected i64")), "{counter}");
    let kafka = text(errors::<Kafka>(&[format!(r#"{{"type":"poll","offsets":"{giant}","msg_id":1}}"#)]));
    assert!(kafka.contains("offsets"), "{kafka}");
    let txn = text(errors::<Txn>(&[format!(r#"{{"type":"txn","txn":"{giant}","msg_id":1}}"#)]));
    assert!(txn.contains("a list of"), "{txn}");
}

requests! {
    /// Requests to [`Proxy`].
    #[derive(Debug)]
    enum Request<'a> {
        /// Reads a key from lin-kv.
        "read" => Read { key: u64 },
    }
}

/// A node that relays errors from lin-kv to its clients.
#[derive(Debug)]
struct Proxy;

impl Node for Proxy {
    type Request<'a> = Request<'a>;
    type Timer = !;
    type Call = ReplyTo;
    type Options = ();

    fn start(_: &NodeContext<'_, ()>, _: &mut Outbox<Self>) -> Self {
        Self
    }

    fn on_request(&mut self, from: ReplyTo, request: Request<'_>, out: &mut Outbox<Self>) {
        let Request::Read { key } = request;
        LIN_KV.read(key, from, out);
    }

    fn on_response(&mut self, from: ReplyTo, response: Response<'_>, out: &mut Outbox<Self>) {
        match response {
            Response::Error { code, text } => out.reply_error(from, code, text),
            Response::Reply { .. } | Response::Expired => out.reply_error(from, ErrorCode::CRASH, "no error"),
        }
    }
}

#[test]
fn a_long_error_text_from_a_service_is_truncated_in_the_reply() {
    let mut host = Host::<Proxy>::started();
    let calls = host.deliver(&line("c1", "n0", r#"{"type":"read","key":1,"msg_id":1}"#));
    let number = calls[0].integer("msg_id").expect("a call has a msg_id");
    let giant = giant();
    let error = format!(r#"{{"type":"error","code":12,"text":"{giant}","in_reply_to":{number}}}"#);
    let sent = host.deliver(&line("lin-kv", "n0", &error));
    let text = sent[0].body["text"].as_str().expect("the error has a text");
    assert!(
        sent[0].code() == Some(12) && text.ends_with(&format!("… ({GIANT} bytes)")) && text.len() < MAX_OUTPUT,
        "{text}"
    );
}
