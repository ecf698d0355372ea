//! Tests that a serde value arrives as it was sent. `serde_json` decides which texts fit a type, and what they mean.

mod data_model;
mod differential;
mod limits;
mod mutation;
mod reserved;
mod unusual_types;

use std::cell::RefCell;
use std::fmt::Debug;
use std::rc::Rc;
use std::time::Duration;

use futures::future::LocalBoxFuture;
use gossip_gloomers::kv::LIN_KV;
use gossip_gloomers::logging::listener;
use gossip_gloomers::node::Peer;
use gossip_gloomers::tasks::{Async, AsyncNode, Context, Result};
use gossip_gloomers::wire::{DecodeOwned, Message, PADDING, Reader};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use test_support::host::{Host, line};

/// The `msg_id` of the request that a [`Sender`] handles.
const REQUEST_ID: u64 = 41;

const SECOND: Duration = Duration::from_secs(1);

/// A type that the tests can send, receive and compare. They compare `Debug` texts, which tell `-0.0` from `0.0`.
trait Data: Serialize + DeserializeOwned + Debug + Clone + 'static {}

impl<T: Serialize + DeserializeOwned + Debug + Clone + 'static> Data for T {}

type Script = Box<dyn for<'a> FnOnce(&'a Context<Scripted>) -> LocalBoxFuture<'a, Result>>;

thread_local! {
    static NEXT_SCRIPT: RefCell<Option<Script>> = const { RefCell::new(None) };
    static LOG: RefCell<String> = const { RefCell::new(String::new()) };
}

/// A node that handles each request with the next script.
#[derive(Default)]
struct Scripted;

impl AsyncNode for Scripted {
    type Request = ();

    async fn handle(node: &Context<Self>, (): ()) -> Result {
        NEXT_SCRIPT.take().expect("the test has set a script")(node).await
    }
}

/// The ways in which a body leaves for a peer.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Path {
    Send,
    Call,
    Reply,
}

const PATHS: [Path; 3] = [Path::Send, Path::Call, Path::Reply];

/// A node whose output is returned as text, because some lines are beyond the limits of `serde_json`.
struct Sender(Host<Async<Scripted>>);

impl Sender {
    fn new() -> Self {
        Self(Host::started())
    }

    /// Delivers a line, and returns the lines that the node writes.
    fn deliver(&mut self, line: &str) -> String {
        self.0.feed(line.as_bytes());
        String::from_utf8(std::mem::take(self.0.output())).expect("messages are text")
    }

    /// Runs a script as the handler of a request from `src`.
    fn run(&mut self, src: &str, script: impl AsyncFnOnce(&Context<Scripted>) -> Result + 'static) -> String {
        NEXT_SCRIPT.set(Some(Box::new(|node| Box::pin(script(node)))));
        self.deliver(&line(src, "n0", &format!(r#"{{"type":"run","msg_id":{REQUEST_ID}}}"#)))
    }

    /// Sends a body to `n1`.
    fn post(&mut self, path: Path, body: impl Serialize + 'static) -> String {
        self.run("n1", async move |node| {
            match path {
                Path::Send => node.send(Peer::at(1), &body),
                Path::Call => drop(node.call::<()>(Peer::at(1), SECOND, &body)),
                Path::Reply => node.reply(&body)?,
            }
            Ok(())
        })
    }

    /// Writes a value to a store, and reads it back.
    fn store<T: Data>(&mut self, value: T) -> Option<T> {
        #[derive(serde::Deserialize)]
        struct Call<'a> {
            msg_id: u64,
            #[serde(borrow, default, deserialize_with = "raw")]
            value: &'a str,
        }
        #[derive(serde::Deserialize)]
        struct Envelope<'a> {
            #[serde(borrow)]
            body: Call<'a>,
        }
        fn raw<'a, D: serde::Deserializer<'a>>(deserializer: D) -> Result<&'a str, D::Error> {
            serde::Deserialize::deserialize(deserializer).map(RawValue::get)
        }

        let result = Rc::new(RefCell::new(None));
        let slot = Rc::clone(&result);
        let write = self.run("c1", async move |node| {
            node.write(LIN_KV, "key", value).await?;
            slot.replace(node.read(LIN_KV, "key").await?);
            Ok(())
        });
        let Call { msg_id, value } = serde_json::from_str::<Envelope<'_>>(&write).expect("a call").body;
        let read = self.deliver(&line("lin-kv", "n0", &format!(r#"{{"type":"write_ok","in_reply_to":{msg_id}}}"#)));
        let msg_id = serde_json::from_str::<Envelope<'_>>(&read).expect("a call").body.msg_id;
        self.deliver(&line("lin-kv", "n0", &format!(r#"{{"type":"read_ok","in_reply_to":{msg_id},"value":{value}}}"#)));
        result.take()
    }
}

/// Parses a line, and passes its message to `handle`.
fn read<R>(line: &str, handle: impl FnOnce(&Message<'_>) -> Result<R, String>) -> Result<R, String> {
    let line = line.trim_end();
    let mut buffer = [line.as_bytes(), &[0; PADDING]].concat();
    Reader::default().read(&mut buffer, line.len(), |message| handle(message.map_err(|why| why.to_string())?))
}

/// Decodes the body of a line, as a node decodes a request or the reply to a call.
fn receive<T: DecodeOwned>(line: &str) -> Result<T, String> {
    read(line, |message| T::decode_owned(message.kind, message.body).map_err(|why| format!("{why:?}")))
}

/// Decodes a JSON text as a body.
fn body<T: DecodeOwned>(text: &str) -> Result<T, String> {
    receive(&line("n1", "n0", text))
}

/// Decodes a JSON text as the value of a field.
fn field<T: DeserializeOwned>(text: &str) -> Result<T, String> {
    read(&line("n1", "n0", &format!(r#"{{"value":{text}}}"#)), |message| {
        message.body.get("value").expect("the body has the field").to().map_err(|why| why.to_string())
    })
}

/// Returns the result of `run`, and the text that the runtime has logged meanwhile.
pub(crate) fn logged<R>(run: impl FnOnce() -> R) -> (R, String) {
    let previous = listener::replace(Some(|_, text| LOG.with_borrow_mut(|log| log.extend([&text.to_string(), "\n"]))));
    let result = run();
    assert!(listener::replace(previous).is_some());
    (result, LOG.take())
}

/// A body that carries a value in a field.
#[derive(Debug, Clone, PartialEq, Serialize, serde::Deserialize)]
enum Carrier<T> {
    Carry { value: T },
}
