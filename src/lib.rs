//! Nodes for [Maelstrom](https://github.com/jepsen-io/maelstrom), the runtime they are built on, and a workbench that
//! tests them. Here is a complete echo node:
//!
//! ```no_run
//! use gossip_gloomers::tasks::{self, AsyncNode, Context, Result};
//!
//! #[derive(serde::Deserialize)]
//! #[serde(rename_all = "snake_case")]
//! enum Request {
//!     Echo { echo: String },
//! }
//!
//! #[derive(serde::Serialize)]
//! #[serde(rename_all = "snake_case")]
//! enum Reply {
//!     EchoOk { echo: String },
//! }
//!
//! #[derive(Default)]
//! struct Echo;
//!
//! impl AsyncNode for Echo {
//!     type Request = Request;
//!
//!     async fn handle(node: &Context<Self>, request: Request) -> Result {
//!         match request {
//!             Request::Echo { echo } => node.reply(Reply::EchoOk { echo }),
//!         }
//!     }
//! }
//!
//! fn main() -> std::process::ExitCode {
//!     tasks::main::<Echo>()
//! }
//! ```
//!
//! The handler can keep state, call other nodes and services, sleep, and start further tasks. Read [`tasks`] next, or
//! the guide in `docs/runtime.md`.
//!
//! # Full control
//!
//! Tasks are built on [`Node`](node::Node): a state machine that has a handler for each kind of event and sends all
//! messages through an [`Outbox`](outbox::Outbox). [`requests!`] declares requests that borrow from the input line, and
//! [`serve`] makes a node from one closure:
//!
//! ```no_run
//! use std::process::ExitCode;
//!
//! use gossip_gloomers::{Json, requests, serve};
//!
//! requests! { enum Request<'a> { "echo" => Echo { echo: Json<'a> } } }
//!
//! fn main() -> ExitCode {
//!     serve::<Request>(|request, node| match request {
//!         Request::Echo { echo } => node.reply("echo_ok").field("echo", echo).end(),
//!     })
//! }
//! ```
//!
//! The echo node below implements `Node` itself, and replies after 50 ms. A [`ReplyTo`](node::ReplyTo) is the address
//! for a reply, which you can copy and store until you are ready to reply. A timer is a value of a type you define, and
//! is passed back to the node when it fires.
//!
//! ```no_run
//! use std::convert::Infallible;
//! use std::process::ExitCode;
//! use std::time::Duration;
//!
//! use gossip_gloomers::node::{Node, NodeContext, ReplyTo};
//! use gossip_gloomers::outbox::Outbox;
//! use gossip_gloomers::requests;
//!
//! requests! {
//!     /// Requests to the node.
//!     enum Request<'a> {
//!         /// Send this text back.
//!         "echo" => Echo { echo: &'a str },
//!     }
//! }
//!
//! /// The requests that are waiting for a reply, oldest first.
//! #[derive(Debug)]
//! struct LateEcho(Vec<(ReplyTo, String)>);
//!
//! /// Fires when it is time to reply to the oldest request.
//! #[derive(Debug, Clone, Copy)]
//! struct Due;
//!
//! impl Node for LateEcho {
//!     type Request<'a> = Request<'a>;
//!     type Timer = Due;
//!     type Call = Infallible;
//!     type Options = ();
//!
//!     fn start(_: &NodeContext<'_, ()>, _: &mut Outbox<Self>) -> Self {
//!         Self(Vec::new())
//!     }
//!
//!     fn on_request(&mut self, from: ReplyTo, request: Request<'_>, out: &mut Outbox<Self>) {
//!         let Request::Echo { echo } = request;
//!         self.0.push((from, echo.to_owned()));
//!         out.arm(Duration::from_millis(50), Due);
//!     }
//!
//!     fn on_timer(&mut self, _: Due, out: &mut Outbox<Self>) {
//!         let (from, echo) = self.0.remove(0);
//!         out.reply(from, "echo_ok").field("echo", echo).end();
//!     }
//! }
//!
//! fn main() -> ExitCode {
//!     gossip_gloomers::event_loop::main::<LateEcho>()
//! }
//! ```
//!
//! A node uses no clock, thread or file descriptor; it receives the time as an input. An [`Engine`](engine::Engine)
//! translates between JSON lines and the node's handlers. A host drives the engine: either the [`event_loop`], as a
//! process on stdin and stdout, or a `Simulation`, in virtual time. The code you test is therefore exactly the code you
//! run.
//!
//! # Calls and services
//!
//! [`Outbox::call`](outbox::Outbox::call) sends a request to a [`Peer`](node::Peer) or to a Maelstrom
//! [`Service`](node::Service). It takes a timeout and a value of a type you define, which identifies the call. Each
//! call gets exactly one [`Response`](node::Response): a reply, an error or a timeout. Nothing blocks. [`kv`] provides
//! typed clients for the services. They retry requests when it is safe to do so, and distinguish definite errors from
//! indefinite ones.
//!
//! ```
//! use std::convert::Infallible;
//!
//! use gossip_gloomers::kv::{self, CallError, LIN_KV};
//! use gossip_gloomers::node::{Node, NodeContext, ReplyTo, Response};
//! use gossip_gloomers::outbox::Outbox;
//! use gossip_gloomers::requests;
//! use gossip_gloomers::wire::{ErrorCode, Json};
//!
//! requests! {
//!     /// Requests to a proxy.
//!     pub enum Request<'a> {
//!         /// Read the value of this key in lin-kv.
//!         "look_up" => LookUp { key: &'a str },
//!     }
//! }
//!
//! /// Forwards reads to the service lin-kv.
//! #[derive(Debug)]
//! pub struct Proxy;
//!
//! impl Node for Proxy {
//!     type Request<'a> = Request<'a>;
//!     type Timer = Infallible;
//!     /// The client request that is waiting for this call.
//!     type Call = ReplyTo;
//!     type Options = ();
//!
//!     fn start(_: &NodeContext<'_, ()>, _: &mut Outbox<Self>) -> Self {
//!         Self
//!     }
//!
//!     fn on_request(&mut self, from: ReplyTo, request: Request<'_>, out: &mut Outbox<Self>) {
//!         let Request::LookUp { key } = request;
//!         LIN_KV.read(key, from, out);
//!     }
//!
//!     fn on_response(&mut self, from: ReplyTo, response: Response<'_>, out: &mut Outbox<Self>) {
//!         match kv::found::<Json<'_>>(response) {
//!             Ok(Some(value)) => out.reply(from, "look_up_ok").field("value", value).end(),
//!             Ok(None) => out.reply_error(from, ErrorCode::KEY_DOES_NOT_EXIST, "no such key"),
//!             Err(CallError::Definite(code)) => out.reply_error(from, code, "lin-kv failed"),
//!             Err(_) => out.reply_error(from, ErrorCode::TIMEOUT, "lin-kv did not respond"),
//!         }
//!     }
//! }
//! ```
//!
//! # The replicated log
//!
//! Most nodes need every operation accepted by one node to eventually reach all the others. [`gossip`] guarantees this
//! despite partitions, message loss and restarts. With 25 nodes it costs about one message per operation, and far fewer
//! at higher rates. [`raft`] also orders the operations, for requests that must not see stale state. A single `impl`
//! turns a state on either log into a node; see [`Application`](application::Application) for a complete counter.
//!
//! # Testing a node
//!
//! With the `simulation` feature, which is on by default, `simulation::Simulation` runs any node in virtual time, using
//! the workloads, networks, faults and checkers of `gloomers test`. A simulated minute takes a fraction of a second.
//! The report prints the seed and the builder calls. They reproduce the run if the node is deterministic, which a node
//! that iterates over a `HashMap` or `HashSet` is not.
//!
#![cfg_attr(feature = "simulation", doc = "```")]
#![cfg_attr(not(feature = "simulation"), doc = "```ignore")]
//! # use gossip_gloomers::nodes::PnCounter as Counter;
//! use std::time::Duration;
//!
//! use gossip_gloomers::simulation::{Simulation, Workload};
//!
//! let counters = Simulation::of::<Counter>().nodes(5).rate(100.0).time_limit(Duration::from_secs(20));
//! let counters = counters.latency(Duration::from_millis(100)).partition(Duration::from_secs(5));
//! for seed in 0..3 {
//!     let report = counters.clone().seed(seed).run(Workload::PnCounter).expect("the options are valid");
//!     assert!(report.is_valid() && report.messages_per_op() < 1.5, "{report:?}");
//! }
//! ```
//!
//! The `examples` folder contains complete programs: `reliable_broadcast`, `counter_on_seq_kv` and `kafka_on_lin_kv`
//! solve challenges with tasks, `counter_with_callbacks` is a `Node`, and `removable_set` is a CRDT on the replicated
//! log. After those, read the built-in [`nodes`]. `ARCHITECTURE.md` gives an overview of the repository. Citations such
//! as `protocol §8.3` refer to sections of `docs/protocol.md`, which documents Maelstrom's behavior.

#[doc(inline)]
pub use gossip_gloomers_runtime::{
    Handle, Json, application, engine, event_loop, gossip, kv, node, nodes, outbox, raft, requests, serve, serve_with,
    storage, tasks, time, wheel, wire,
};

#[doc(inline)]
#[expect(deprecated, reason = "re-exported for programs written against an earlier release")]
pub use gossip_gloomers_runtime::shell;

#[cfg(feature = "simulation")]
#[doc(inline)]
pub use gossip_gloomers_workbench::simulation;

#[cfg(feature = "workbench")]
pub mod cli {
    //! The `gloomers` command.

    pub use gossip_gloomers_workbench::main;
}
