//! An echo node on our runtime with the bug that its argument names. A comment with that name ends the faulty line.

use std::process::ExitCode;
use std::time::Duration;

use gossip_gloomers::kv::CallError;
use gossip_gloomers::node::{Node, NodeContext, ReplyTo};
use gossip_gloomers::outbox::Outbox;
use gossip_gloomers::tasks::{Async, AsyncNode, Context, Result};
use gossip_gloomers::wire::ErrorCode;
use gossip_gloomers::{event_loop, requests};
use serde_json::json;

requests! { enum Request { "echo" => Echo { echo: String }, "note" => Note {} } }

fn has(bug: &str) -> bool {
    std::env::args().any(|argument| argument == bug)
}

#[derive(Debug, Default)]
struct Echo;

impl AsyncNode for Echo {
    type Request = Request;

    fn start(node: &Context<Self>, _: &NodeContext<'_, ()>) -> Result {
        if !has("stops") {
            return Ok(());
        }
        // This short task times out first, which is no bug.
        node.spawn(async |_| Err(CallError::Indefinite)?)?;
        node.spawn(async |node| {
            node.sleep(Duration::from_millis(100)).await;
            Err(CallError::Indefinite)? // stops
        })
    }

    async fn handle(node: &Context<Self>, request: Request) -> Result {
        let Request::Echo { echo } = request else { return Ok(()) };
        if has("refuses") {
            return node.reply_error(ErrorCode::ABORT, "no echo"); // refuses
        }
        node.sleep(Duration::from_millis(1)).await;
        // This message is in the same write as the reply.
        node.send(node.me(), json!({"type": "note"}));
        assert!(!has("crashes"), "no echo"); // crashes
        if has("nests") {
            node.state(|_| node.state(|_| ())); // nests
        }
        if has("fails") {
            echo.parse::<u32>()?; // fails
        }
        if has("hangs") {
            node.state(|_| std::future::pending::<()>()).await; // hangs
        }
        if has("forgets") {
            return node.state(|_| Ok(())); // forgets
        }
        if has("lies") {
            return node.reply(json!({"type": "echo_ok", "echo": "?"})); // lies
        }
        node.reply(json!({"type": "echo_ok", "echo": echo}))
    }
}

impl Node for Echo {
    type Request<'a> = Request;
    type Timer = !;
    type Call = !;
    type Options = ();

    fn start(_: &NodeContext<'_, ()>, _: &mut Outbox<Self>) -> Self {
        Self
    }

    fn on_request(&mut self, from: ReplyTo, _: Request, out: &mut Outbox<Self>) {
        out.reply(from, "echo_ok").field("echo", "?").end(); // callback
    }
}

fn main() -> ExitCode {
    let main = if has("callback") { event_loop::main_with::<Echo> } else { event_loop::main_with::<Async<Echo>> };
    main(&mut std::iter::empty())
}
