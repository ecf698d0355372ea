//! A node with callbacks, whose requests come from `requests!` and whose replies are written field by field.

mod state;

use std::collections::BTreeMap;
use std::process::ExitCode;

use gossip_gloomers::node::{Node, NodeContext, ReplyTo};
use gossip_gloomers::outbox::Outbox;
use gossip_gloomers::{Json, event_loop, requests};

use state::{State, polled};

requests! {
    enum Request<'a> {
        "echo" => Echo { echo: &'a str },
        "broadcast" => Broadcast { message: u64 },
        "read" => Read { key: Option<u64> },
        "generate" => Generate {},
        "add" => Add { delta: i64 },
        "send" => Send { key: &'a str, msg: u64 },
        "poll" => Poll { offsets: BTreeMap<&'a str, u64> },
        "commit_offsets" => CommitOffsets { offsets: BTreeMap<&'a str, u64> },
        "txn" => Txn { txn: Vec<(char, u64, Option<u64>)> },
        "write" => Write { key: u64, value: u64 },
        "cas" => Cas { key: u64, from: u64, to: u64 },
        "topology" => Topology { topology: BTreeMap<&'a str, Vec<&'a str>> },
        "gossip" => Gossip { batch: Vec<i64> },
        "store" => Store { value: Json<'a> },
    }
}

impl Node for State {
    type Request<'a> = Request<'a>;
    type Timer = !;
    type Call = !;
    type Options = ();

    fn start(_: &NodeContext<'_, ()>, _: &mut Outbox<Self>) -> Self {
        Self::default()
    }

    fn on_request(&mut self, client: ReplyTo, request: Request<'_>, out: &mut Outbox<Self>) {
        match request {
            Request::Echo { echo } => out.reply(client, "echo_ok").field("echo", echo).end(),
            Request::Broadcast { message } => {
                self.insert(message);
                out.reply(client, "broadcast_ok").end();
            }
            Request::Read { key: None } => out.reply(client, "read_ok").field("messages", &self.messages).end(),
            Request::Read { key: Some(key) } => out.reply(client, "read_ok").field("value", key).end(),
            Request::Generate {} => out.reply(client, "generate_ok").field("id", self.next_id()).end(),
            Request::Add { delta } => {
                self.add(delta);
                out.reply(client, "add_ok").end();
            }
            Request::Send { key, msg } => out.reply(client, "send_ok").field("offset", msg + key.len() as u64).end(),
            Request::Poll { offsets } => {
                let msgs: BTreeMap<_, _> = offsets.into_iter().map(|(key, offset)| (key, polled(offset))).collect();
                out.reply(client, "poll_ok").field("msgs", msgs).end();
            }
            Request::CommitOffsets { offsets } => {
                self.count += offsets.len() as u64;
                out.reply(client, "commit_offsets_ok").end();
            }
            Request::Txn { txn } => out.reply(client, "txn_ok").field("txn", txn).end(),
            Request::Write { key, value } => {
                self.count += key + value;
                out.reply(client, "write_ok").end();
            }
            Request::Cas { key, from, to } => {
                self.count += key + from + to;
                out.reply(client, "cas_ok").end();
            }
            Request::Topology { topology } => {
                self.count += topology.len() as u64;
                out.reply(client, "topology_ok").end();
            }
            Request::Gossip { batch } => {
                self.add(batch.iter().sum());
                out.reply(client, "gossip_ok").end();
            }
            Request::Store { value } => out.reply(client, "store_ok").field("value", value).end(),
        }
    }
}

fn main() -> ExitCode {
    event_loop::main::<State>()
}
