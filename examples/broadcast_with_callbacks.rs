//! Challenges 3b and 3c on the trait `Node`. It receives a batch of known values without allocating.
//!
//! A node keeps a log of its clients' values, and sends each peer the part that the peer has not acknowledged.

use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;
use std::time::Duration;

use gossip_gloomers::node::{Node, NodeContext, Peer, ReplyTo};
use gossip_gloomers::outbox::Outbox;
use gossip_gloomers::{Json, requests};

const PERIOD: Duration = Duration::from_millis(100);

requests! {
    /// Requests from clients and peers.
    enum Request<'a> {
        "topology" => Topology {},
        "broadcast" => Broadcast { message: i64 },
        "read" => Read {},
        "gossip" => Gossip { batch: Json<'a>, log_length: usize },
        "received" => Received { log_length: usize },
    }
}

#[derive(Debug)]
struct Broadcast {
    seen: BTreeSet<i64>,
    /// The values that clients have sent to this node.
    log: Vec<i64>,
    /// How many values of the log each peer has acknowledged.
    acknowledged: BTreeMap<Peer, usize>,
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
        let acknowledged = out.others().map(|peer| (peer, 0)).collect();
        Self { seen: BTreeSet::new(), log: Vec::new(), acknowledged }
    }

    fn on_request(&mut self, from: ReplyTo, request: Request<'_>, out: &mut Outbox<Self>) {
        match request {
            Request::Topology {} => out.reply(from, "topology_ok").end(),
            Request::Broadcast { message } => {
                self.seen.insert(message);
                self.log.push(message);
                out.reply(from, "broadcast_ok").end();
            }
            Request::Read {} => out.reply(from, "read_ok").field("messages", &self.seen).end(),
            Request::Gossip { batch, log_length } => {
                let values = batch.items().into_iter().flatten();
                self.seen.extend(values.filter_map(Json::as_i64));
                if let Some(peer) = from.peer() {
                    out.send(peer, "received").field("log_length", log_length).end();
                }
            }
            Request::Received { log_length } => {
                if let Some(count) = from.peer().and_then(|peer| self.acknowledged.get_mut(&peer)) {
                    *count = log_length.max(*count);
                }
            }
        }
    }

    fn on_timer(&mut self, _: Tick, out: &mut Outbox<Self>) {
        for (&peer, &count) in &self.acknowledged {
            if count < self.log.len() {
                out.send(peer, "gossip").field("batch", &self.log[count..]).field("log_length", self.log.len()).end();
            }
        }
        out.arm(PERIOD, Tick);
    }
}

fn main() -> ExitCode {
    gossip_gloomers::event_loop::main::<Broadcast>()
}
