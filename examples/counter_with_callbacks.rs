//! The algorithm of `counter_on_seq_kv` as a `Node`, with a callback for each step. The benchmarks compare the two.

use gossip_gloomers::kv::{self, CallError, IfMissing, SEQ_KV, Swap};
use gossip_gloomers::node::{Node, NodeContext, Peer, ReplyTo, Response};
use gossip_gloomers::outbox::Outbox;
use gossip_gloomers::requests;
use gossip_gloomers::wire::ErrorCode;

requests! {
    enum Request {
        "add" => Add { delta: i64 },
        "read" => Read {},
    }
}

/// The call that a request is waiting for.
#[derive(Debug, Clone, Copy)]
enum Step {
    ReadOld { delta: i64 },
    Swap { delta: i64 },
    CatchUp,
    ReadTotal,
}

#[derive(Debug)]
struct Counter {
    me: Peer,
}

impl Node for Counter {
    type Request<'a> = Request;
    type Timer = !;
    type Call = (ReplyTo, Step);
    type Options = ();

    fn start(init: &NodeContext<'_, ()>, _: &mut Outbox<Self>) -> Self {
        Self { me: init.me }
    }

    fn on_request(&mut self, from: ReplyTo, request: Request, out: &mut Outbox<Self>) {
        match request {
            Request::Add { delta } => SEQ_KV.read("total", (from, Step::ReadOld { delta }), out),
            Request::Read {} => SEQ_KV.write(self.me, out.now().as_nanos(), (from, Step::CatchUp), out),
        }
    }

    fn on_response(&mut self, (from, step): (ReplyTo, Step), response: Response<'_>, out: &mut Outbox<Self>) {
        if let Err(error) = advance(from, step, response, out) {
            out.reply_error(from, ErrorCode::CRASH, &error.to_string());
        }
    }
}

fn advance(from: ReplyTo, step: Step, response: Response<'_>, out: &mut Outbox<Counter>) -> Result<(), CallError> {
    match step {
        Step::ReadOld { delta } => {
            let old: i64 = kv::found(response)?.unwrap_or(0);
            SEQ_KV.cas("total", (old, old + delta), IfMissing::Create, (from, Step::Swap { delta }), out);
        }
        Step::Swap { .. } if kv::swapped(response)? == Swap::Done => out.reply(from, "add_ok").end(),
        Step::Swap { delta } => SEQ_KV.read("total", (from, Step::ReadOld { delta }), out),
        Step::CatchUp => {
            kv::written(response)?;
            SEQ_KV.read("total", (from, Step::ReadTotal), out);
        }
        Step::ReadTotal => {
            let total: i64 = kv::found(response)?.unwrap_or(0);
            out.reply(from, "read_ok").field("value", total).end();
        }
    }
    Ok(())
}

fn main() -> std::process::ExitCode {
    gossip_gloomers::event_loop::main::<Counter>()
}
