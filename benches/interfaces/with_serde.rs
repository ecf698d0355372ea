//! A node with callbacks, whose serde types borrow their strings.

mod serde_bodies;
mod state;

use std::process::ExitCode;

use gossip_gloomers::event_loop;
use gossip_gloomers::node::{Node, NodeContext, ReplyTo};
use gossip_gloomers::outbox::Outbox;
use gossip_gloomers::wire::Serde;

use state::State;

serde_bodies::declare!();

impl Node for State {
    type Request<'a> = Serde<Request<&'a str>>;
    type Timer = !;
    type Call = !;
    type Options = ();

    fn start(_: &NodeContext<'_, ()>, _: &mut Outbox<Self>) -> Self {
        Self::default()
    }

    fn on_request(&mut self, client: ReplyTo, Serde(request): Self::Request<'_>, out: &mut Outbox<Self>) {
        out.reply_with(client, serde_bodies::answer(self, request));
    }
}

fn main() -> ExitCode {
    event_loop::main::<State>()
}
