//! Tests of async nodes. Most of them run a closure as the handler of one request.

mod background;
mod calls;
mod errors;
mod forwarding;
mod records;
mod resources;
mod schedules;
mod scheduling;
mod startup;
mod wake_ups;
mod warnings;

use std::cell::RefCell;
use std::time::Duration;

use futures::future::LocalBoxFuture;
use gossip_gloomers::logging::listener;
use gossip_gloomers::node::Peer;
use gossip_gloomers::tasks::{Async, AsyncNode, Context, MAX_TASKS, Result};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use test_support::host::{Host, line};
use test_support::protocol::SentMessage;

const SECOND: Duration = Duration::from_secs(1);

/// The number of tasks at which a handler that keeps spawning gets an error.
const BACKGROUND_LIMIT: usize = MAX_TASKS - 1024;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Message {
    Run,
    Ping,
    Done { value: Value },
}

fn done(value: impl Serialize) -> Message {
    Message::Done { value: json!(value) }
}

fn n1() -> Peer {
    Peer::at(1)
}

type Script = Box<dyn for<'a> FnOnce(&'a Context<Scripted>) -> LocalBoxFuture<'a, Result>>;

thread_local! {
    static NEXT_SCRIPT: RefCell<Option<Script>> = const { RefCell::new(None) };
}

/// A node that handles `run` with the next script, and answers other requests with its state.
#[derive(Default)]
struct Scripted(Vec<u32>);

impl AsyncNode for Scripted {
    type Request = Message;

    async fn handle(node: &Context<Self>, request: Message) -> Result {
        if request == Message::Run {
            NEXT_SCRIPT.take().expect("the test has set a script")(node).await
        } else {
            node.state(|state| node.reply(done(&state.0)))
        }
    }
}

type TestNode = Host<Async<Scripted>>;

/// The requests of a [`TestNode`].
trait Scripts {
    fn run(&mut self, script: impl AsyncFnOnce(&Context<Scripted>) -> Result + 'static) -> Vec<SentMessage>;
    fn ping(&mut self) -> Vec<SentMessage>;
}

impl Scripts for TestNode {
    fn run(&mut self, script: impl AsyncFnOnce(&Context<Scripted>) -> Result + 'static) -> Vec<SentMessage> {
        NEXT_SCRIPT.set(Some(Box::new(|node| Box::pin(async move { script(node).await }))));
        self.deliver(&line("c1", "n0", r#"{"type":"run","msg_id":7}"#))
    }

    fn ping(&mut self) -> Vec<SentMessage> {
        self.deliver(&line("c2", "n0", r#"{"type":"ping","msg_id":8}"#))
    }
}

/// Answers the calls of any async node, and tells whether its tasks have ended.
trait AsyncHost {
    fn respond(&mut self, call: &SentMessage, body: impl Serialize) -> Vec<SentMessage>;
    fn is_idle(&self) -> bool;
}

impl<A: AsyncNode> AsyncHost for Host<Async<A>> {
    fn respond(&mut self, call: &SentMessage, body: impl Serialize) -> Vec<SentMessage> {
        let mut body = json!(body);
        body["in_reply_to"] = call.body["msg_id"].clone();
        self.deliver(&line(&call.dest, "n0", &body.to_string()))
    }

    fn is_idle(&self) -> bool {
        format!("{:?}", self.node()) == "Async { tasks: 0, pending: 0, .. }"
    }
}

/// Runs a script on a new node, and returns the node and its messages.
fn run(script: impl AsyncFnOnce(&Context<Scripted>) -> Result + 'static) -> (TestNode, Vec<SentMessage>) {
    let mut host = TestNode::started();
    let sent = host.run(script);
    (host, sent)
}

/// Returns the warnings and errors that the runtime logs while `action` runs.
fn logged(action: impl FnOnce()) -> Vec<String> {
    thread_local!(static LOG: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) });
    let previous = listener::replace(Some(|level, text| {
        if level <= log::Level::Warn {
            LOG.with_borrow_mut(|log| log.push(text.to_string()));
        }
    }));
    action();
    assert!(listener::replace(previous).is_some());
    LOG.take()
}

fn success(value: impl Serialize) -> Value {
    json!({"type": "done", "value": value})
}

fn failure(code: i64) -> Value {
    json!({"type": "error", "code": code})
}

/// Returns the only message to a client.
#[track_caller]
fn reply(sent: &[SentMessage]) -> &SentMessage {
    let replies: Vec<_> = sent.iter().filter(|message| message.dest.starts_with('c')).collect();
    assert_eq!(replies.len(), 1, "{sent:?}");
    replies[0]
}

#[track_caller]
fn value(sent: &[SentMessage]) -> Value {
    assert_eq!(reply(sent).kind(), "done", "{sent:?}");
    reply(sent).body["value"].clone()
}
