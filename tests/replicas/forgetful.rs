//! Tests a node that forgets to forward [`Node::on_settled`] to its replicated log.

use std::time::Duration;

use gossip_gloomers::gossip::{Message, Origin, Replicated, Settings, Tick, View};
use gossip_gloomers::node::{Node, NodeContext, ReplyTo};
use gossip_gloomers::outbox::Outbox;
use gossip_gloomers::requests;
use serde_json::json;
use test_support::cluster::NodeCluster;

requests! {
    /// Requests to the node.
    enum Request<'a> {
        /// Adds `delta` to the total.
        "add" => Add { delta: i64 },
        /// A message from another replica.
        "gossip" => Gossip(Message<'a>),
    }
}

#[derive(Debug)]
struct Total(i64);

impl View for Total {
    type Op<'a> = i64;

    fn apply(&mut self, _: Origin, _: u32, delta: i64) -> bool {
        self.0 += delta;
        true
    }
}

#[derive(Debug)]
struct Forgetful(Replicated<Total>);

impl Node for Forgetful {
    type Request<'a> = Request<'a>;
    type Timer = Tick;
    type Call = !;
    type Options = Settings;

    fn start(context: &NodeContext<'_, Settings>, _: &mut Outbox<Self>) -> Self {
        Self(Replicated::new(context, context.options, Total(0)))
    }

    fn on_request(&mut self, from: ReplyTo, request: Request<'_>, out: &mut Outbox<Self>) {
        match request {
            Request::Add { delta } => {
                self.0.append(delta, out).expect("an integer fits in an operation");
                out.reply(from, "add_ok").end();
            }
            Request::Gossip(message) => self.0.on_message(from, &message, out),
        }
    }

    fn on_timer(&mut self, _: Tick, out: &mut Outbox<Self>) {
        self.0.on_tick(out);
    }
}

#[test]
fn replication_works_even_if_the_node_does_not_forward_on_settled() {
    let mut cluster = NodeCluster::<Forgetful>::under_maelstrom(2);
    cluster.send(1, json!({"type": "add", "delta": 7}));
    cluster.advance(Duration::from_secs(3));
    let totals: Vec<_> = cluster.nodes().map(|node| node.0.view().0).collect();
    assert_eq!(totals, [7, 7]);
}
