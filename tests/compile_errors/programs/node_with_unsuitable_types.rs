//! A `Node` has a bare serde type as its request, and keeps a `String` in a call.

use gossip_gloomers::node::{Node, NodeContext, ReplyTo};
use gossip_gloomers::outbox::Outbox;

#[derive(serde::Deserialize)]
enum Request {}

#[derive(Debug)]
struct Kafka;

impl Node for Kafka {
    type Request<'a> = Request;
    type Timer = !;
    type Call = (ReplyTo, String);
    type Options = ();

    fn start(_: &NodeContext<'_, ()>, _: &mut Outbox<Self>) -> Self {
        Self
    }

    fn on_request(&mut self, _: ReplyTo, _: Request, _: &mut Outbox<Self>) {}
}

fn main() {}
