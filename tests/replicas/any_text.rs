//! Tests operations that are not encoded as valid JSON. All nodes must see the same text and send only valid lines.

use std::time::Duration;

use gossip_gloomers::application::{Application, Replica};
use gossip_gloomers::gossip::{Origin, Replicated, View};
use gossip_gloomers::node::ReplyTo;
use gossip_gloomers::outbox::Outbox;
use gossip_gloomers::requests;
use gossip_gloomers::wire::Raw;
use serde_json::json;
use test_support::host::{Host, init, line};

requests! {
    /// Requests to the node.
    pub(crate) enum Request<'a> {
        /// Appends the text to the log.
        "say" => Say { text: String },
    }
}

/// All texts, in arrival order.
#[derive(Debug, Default)]
struct Texts(Vec<Vec<u8>>);

impl View for Texts {
    type Op<'a> = Raw<'a>;

    fn apply(&mut self, _: Origin, _: u32, text: Raw<'_>) -> bool {
        self.0.push(text.0.to_vec());
        true
    }
}

impl Application for Texts {
    type Log = Replicated<Self>;
    type Request<'a> = Request<'a>;

    const KIND: &'static str = "texts";

    fn on_request(log: &mut Self::Log, from: ReplyTo, request: Request<'_>, out: &mut Outbox<Replica<Self>>) {
        match request {
            Request::Say { text } => {
                log.append(Raw(text.as_bytes()), out).expect("the text is short");
                out.reply(from, "say_ok").end();
            }
        }
    }
}

#[test]
fn an_operation_that_is_not_json_becomes_a_string_at_every_node() {
    let texts = ["7", "", "hello", "[1,", "a\nb", "{}{}", "[1,\n2]"];
    let expected = ["7", r#""""#, r#""hello""#, r#""[1,""#, r#""a\nb""#, r#""{}{}""#, "[1,2]"];
    let mut nodes = ["n0", "n1"].map(|me| {
        let mut host = Host::<Replica<Texts>>::new();
        host.deliver(&init("c0", me, &["n0", "n1"]));
        host
    });
    let mut sent = Vec::new();
    for text in texts {
        let body = json!({"type": "say", "text": text, "msg_id": 2}).to_string();
        sent.extend(nodes[1].deliver(&line("c1", "n1", &body)));
    }
    for _ in 0..300 {
        for message in std::mem::take(&mut sent).into_iter().filter(|message| message.dest.starts_with('n')) {
            let body = serde_json::to_string(&message.body).expect("the value is valid JSON");
            let to = usize::from(message.dest == "n1");
            sent.extend(nodes[to].deliver(&line(&message.src, &message.dest, &body)));
        }
        for node in &mut nodes {
            sent.extend(node.advance(Duration::from_millis(10)));
        }
    }
    for node in &nodes {
        let texts = node.engine.node().expect("the node is initialized").log().view().0.iter();
        // This test reserializes each message, which removes whitespace between elements, so ignore whitespace.
        let texts: Vec<_> = texts.map(|text| String::from_utf8_lossy(text).replace([' ', '\t'], "")).collect();
        assert_eq!(texts, expected);
    }
}
