//! Challenge 3b on the trait `Node`. It receives a batch of known values without allocating.
//!
//! Each batch is sent only once, so this node loses values in a partition.

use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::Duration;

use gossip_gloomers::node::{Node, NodeContext, ReplyTo};
use gossip_gloomers::outbox::Outbox;
use gossip_gloomers::{Json, requests};

const PERIOD: Duration = Duration::from_millis(100);

requests! {
    /// Requests from clients and peers.
    enum Request<'a> {
        "topology" => Topology {},
        "broadcast" => Broadcast { message: i64 },
        "read" => Read {},
        "gossip" => Gossip { batch: Json<'a> },
    }
}

#[derive(Debug, Default)]
struct Broadcast {
    seen: BTreeSet<i64>,
    /// The values that clients have sent since the last tick.
    unsent: Vec<i64>,
}

#[derive(Debug, Clone, Copy)]
struct Tick;

impl Node for Broadcast {
    type Request<'a> = Request<'a>;
    type Timer = Tick;
    type Call = !;
    type Options = ();

    fn start(_: &NodeContext<'_, ()>, out: &mut Outbox<Self>) -> Self {
        out.arm(PERIOD, Tick);
        Self::default()
    }

    fn on_request(&mut self, from: ReplyTo, request: Request<'_>, out: &mut Outbox<Self>) {
        match request {
            Request::Topology {} => out.reply(from, "topology_ok").end(),
            Request::Broadcast { message } => {
                self.seen.insert(message);
                self.unsent.push(message);
                out.reply(from, "broadcast_ok").end();
            }
            Request::Read {} => out.reply(from, "read_ok").field("messages", &self.seen).end(),
            Request::Gossip { batch } => {
                let values = batch.items().into_iter().flatten();
                self.seen.extend(values.filter_map(Json::as_i64));
            }
        }
    }

    fn on_timer(&mut self, _: Tick, out: &mut Outbox<Self>) {
        if !self.unsent.is_empty() {
            for peer in out.others() {
                out.send(peer, "gossip").field("batch", &self.unsent).end();
            }
            self.unsent.clear();
        }
        out.arm(PERIOD, Tick);
    }
}

fn main() -> ExitCode {
    gossip_gloomers::event_loop::main::<Broadcast>()
}
