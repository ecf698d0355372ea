//! Tests operations that are not encoded as valid JSON. All nodes must see the same text and send only valid lines.

use std::time::Duration;

use gossip_gloomers::application::{Application, Replica};
use gossip_gloomers::gossip::{Origin, Replicated, View};
use gossip_gloomers::node::ReplyTo;
use gossip_gloomers::outbox::Outbox;
use gossip_gloomers::requests;
use gossip_gloomers::wire::Raw;
use serde_json::json;
use test_support::cluster::NodeCluster;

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
    let mut cluster = NodeCluster::<Replica<Texts>>::under_maelstrom(2);
    for text in texts {
        cluster.send(1, json!({"type": "say", "text": text}));
    }
    cluster.advance(Duration::from_secs(3));
    for node in cluster.nodes() {
        // A line break between elements becomes other whitespace.
        let texts = node.log().view().0.iter();
        let texts: Vec<_> = texts.map(|text| String::from_utf8_lossy(text).replace([' ', '\t'], "")).collect();
        assert_eq!(texts, expected);
    }
}
