//! Tests of serde types as requests and as outgoing bodies, and of the forms of `requests!`.

use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::time::Duration;

use gossip_gloomers::node::{Node, NodeContext, Peer, ReplyTo, Response};
use gossip_gloomers::outbox::Outbox;
use gossip_gloomers::requests;
use gossip_gloomers::tasks::{Async, AsyncNode, Context, Result};
use gossip_gloomers::wire::{DecodeOwned, Serde};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use test_support::host::{Host, init, line};

/// A node that replies with the request.
struct Mirror<T>(PhantomData<T>);

impl<T> Default for Mirror<T> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<T: DecodeOwned + Serialize> AsyncNode for Mirror<T> {
    type Request = T;

    async fn handle(node: &Context<Self>, request: T) -> Result {
        node.reply(request)
    }
}

/// Returns the reply to a body, without its `in_reply_to`.
fn ask<N: Node>(host: &mut Host<N>, mut body: Value) -> Value {
    body["msg_id"] = json!(5);
    let mut reply = host.deliver(&line("c1", "n0", &body.to_string())).remove(0).body;
    assert_eq!(reply.remove("in_reply_to"), Some(json!(5)));
    json!(reply)
}

fn mirror<T: DecodeOwned + Serialize>(body: Value) -> Value {
    ask(&mut Host::<Async<Mirror<T>>>::started(), body)
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Color {
    Red,
}

#[derive(Serialize, Deserialize)]
struct Paint {
    color: Color,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
enum Plain {
    Read,
    Paint { color: Color },
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Wrapping {
    Read {
        #[serde(skip_serializing)]
        msg_id: u64,
    },
    Paint(Paint),
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
enum Tagged {
    Read,
    Paint(Paint),
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
enum TaggedWithIds {
    Read {
        #[serde(skip_serializing)]
        msg_id: u64,
        in_reply_to: Option<u64>,
    },
    Paint {
        #[serde(skip_serializing)]
        msg_id: u64,
        color: Color,
    },
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case", deny_unknown_fields)]
enum TaggedStrictly {
    Read {},
    Paint { color: Color },
}

#[derive(Serialize, Deserialize)]
#[expect(dead_code, reason = "the IDs are only decoded")]
struct Flattened {
    #[serde(skip_serializing)]
    msg_id: u64,
    in_reply_to: Option<u64>,
    #[serde(flatten)]
    payload: Tagged,
}

requests! {
    /// The names differ from those on the wire.
    #[derive(serde::Serialize)]
    enum Declared {
        "read" => Look {},
        "paint" => Dye { "color" as hue: Color },
    }
}

#[test]
fn every_usual_shape_of_a_message_type_is_read_and_written() {
    let shapes = [
        mirror::<Plain>,
        mirror::<Wrapping>,
        mirror::<Tagged>,
        mirror::<TaggedWithIds>,
        mirror::<TaggedStrictly>,
        mirror::<Flattened>,
        mirror::<Declared>,
    ];
    for (shape, mirror) in shapes.iter().enumerate() {
        for body in [json!({"type": "read"}), json!({"type": "paint", "color": "red"})] {
            assert_eq!(mirror(body.clone()), body, "shape {shape}");
        }
        assert_eq!(mirror(json!({"type": "init"})), json!({"type": "init_ok"}), "shape {shape}");
        assert_eq!(mirror(json!({"type": "erase"}))["code"], 10, "shape {shape}");
        assert_eq!(mirror(json!({"type": "paint"}))["code"], 12, "shape {shape}");
        assert_eq!(mirror(json!({"type": "paint", "color": "blue"}))["code"], 12, "shape {shape}");
    }
}

#[test]
fn a_map_is_a_body_if_it_has_a_plain_type() {
    let body = json!({"a\"\n": [1], "type": "é", "z": {"type": 1, "msg_id": 2}});
    assert_eq!(mirror::<Value>(body.clone()), body);
    for body in [json!({"a": 1}), json!({"type": 1}), json!({"type": "a\"b"})] {
        assert_eq!(mirror::<Value>(body)["code"], 13);
    }
}

#[test]
fn peers_are_read_and_written_as_the_ids_of_their_own_cluster() {
    #[derive(Serialize, Deserialize)]
    enum Request {
        Topology { topology: BTreeMap<Peer, Vec<Peer>> },
    }

    let (mut usual, mut odd) = (Host::<Async<Mirror<Request>>>::started(), Host::<Async<Mirror<Request>>>::new());
    odd.deliver(&init("c0", "n0", &["a\\\"b", "n0"]));
    let topology = |id| json!({"type": "Topology", "topology": {"n0": [id]}});
    assert_eq!(ask(&mut usual, topology("n2")), topology("n2"));
    assert_eq!(ask(&mut odd, topology("a\"b")), topology("a\"b"));
    assert_eq!(ask(&mut odd, topology("n2"))["code"], 12);
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Borrowed<'a> {
    Relay { via: &'a str },
    Relayed { is_ok: bool },
}

/// A `Node` that sends a request to all peers and calls one of them. For an unknown peer, it makes an invalid call.
#[derive(Debug)]
struct Relay;

impl Node for Relay {
    type Request<'a> = Serde<Borrowed<'a>>;
    type Timer = !;
    type Call = ReplyTo;
    type Options = ();

    fn start(_: &NodeContext<'_, ()>, _: &mut Outbox<Self>) -> Self {
        Self
    }

    fn on_request(&mut self, from: ReplyTo, Serde(request): Serde<Borrowed<'_>>, out: &mut Outbox<Self>) {
        let Borrowed::Relay { via } = request else { return out.reply_with(from, [1]) };
        out.others().for_each(|peer| out.send_with(peer, &request));
        match out.peer(via) {
            Some(peer) => out.call_with(peer, Duration::from_secs(1), from, &request),
            None => out.call_with(Peer::at(1), Duration::from_secs(1), from, via),
        }
    }

    fn on_response(&mut self, from: ReplyTo, response: Response<'_>, out: &mut Outbox<Self>) {
        out.reply_with(from, Borrowed::Relayed { is_ok: matches!(response, Response::Reply { .. }) });
    }
}

#[test]
fn a_node_with_callbacks_can_use_serde_types_too() {
    let mut host = Host::<Relay>::started();
    let relay = |via| line("c1", "n0", &json!({"type": "relay", "via": via, "msg_id": 1}).to_string());
    let sent = host.deliver(&relay("n2"));
    assert_eq!(sent.iter().map(|message| &*message.dest).collect::<Vec<_>>(), ["n1", "n2", "n2"]);
    assert!(sent.iter().all(|message| message.kind() == "relay" && message.body["via"] == "n2"));
    let response = json!({"type": "ok", "in_reply_to": sent[2].body["msg_id"]});
    assert_eq!(host.deliver(&line("n2", "n0", &response.to_string()))[0].body["is_ok"], true);
    assert_eq!(host.deliver(&relay("n9")).len(), 2);
    assert_eq!(host.advance(Duration::ZERO)[0].body["is_ok"], false);
    assert_eq!(ask(&mut host, json!({"type": "relayed", "is_ok": true}))["code"], 13);
}

#[test]
fn declared_requests_can_be_serialized_and_matched_by_reference() {
    requests! { #[derive(Serialize)] enum Unused<'a> { "add" => Add { delta: i64 } } }
    requests! { enum Owned { "add" => Add { delta: i64 } } }
    requests! { #![exhaustive] enum Borrowing<'a> { "echo" => Echo { echo: &'a str } } }

    let (Owned::Add { delta }, Borrowing::Echo { echo }) = (&Owned::Add { delta: 1 }, &Borrowing::Echo { echo: "a" });
    assert_eq!(json!([Unused::Add { delta: *delta }, echo]), json!([{"add": {"delta": 1}}, "a"]));
}
