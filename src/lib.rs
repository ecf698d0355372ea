//! Nodes for [Maelstrom](https://github.com/jepsen-io/maelstrom), the runtime they are built on, and a workbench that
//! tests them. This is a whole node, which sends back what it gets:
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
//! [`requests!`] declares the requests that a node handles: each variant under its `type`, each field of any type that
//! serde can deserialize, borrowed from the line where possible. A request of any other shape is answered with an
//! error and never reaches the node. [`serve`] runs the program, and shows a node with state that sends messages to
//! others; its [`Handle`] is all there is to learn.
//!
//! # Timers, calls, storage and a command line
//!
//! They need a [`Node`](node::Node): a state machine with a handler for each event, which sends everything through an
//! [`Outbox`](outbox::Outbox). The same echo node, grown up, replies 50 ms later. A [`ReplyTo`](node::ReplyTo) is the
//! address of one reply: copy it, store it, reply whenever you are ready. A timer is a value of the node's own type,
//! passed back to it when the timer fires.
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
//! /// The requests without an answer, the oldest first.
//! #[derive(Debug)]
//! struct LateEcho(Vec<(ReplyTo, String)>);
//!
//! /// The timer of the oldest request.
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
//! A node has no clock, no thread and no file descriptor; time is an argument. An [`Engine`](engine::Engine) translates
//! between lines of JSON and a node's handlers, and a host drives the engine: the [`event_loop`] as a process on stdin
//! and stdout, or a `Simulation` in virtual time. The code that is tested is therefore exactly the code that runs.
//!
//! # Calls and services
//!
//! [`Outbox::call`](outbox::Outbox::call) sends a request to a [`Peer`](node::Peer) or to one of Maelstrom's services
//! ([`Service`](node::Service)), with a deadline and a value of the node's own type that identifies the call. Each
//! call gets exactly one [`Response`](node::Response): a reply, an error, or the notice that the deadline has passed.
//! Nothing blocks, and there are no callbacks. [`kv`] is a typed client of the services: it retries what may safely be
//! retried, and distinguishes definite failures from indefinite ones.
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
//!     /// The request that the call was made for.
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
//! Most nodes need one service of their peers: that every operation made at one node eventually reaches all of them.
//! [`gossip`] provides it across partitions, message loss and restarts, for about one message per operation with 25
//! nodes, and far less at higher rates. [`raft`] orders them, for what must not be answered from a stale state. A state
//! on one of these logs becomes a node by one `impl`: [`Application`](application::Application) shows a whole counter.
//!
//! # Testing a node
//!
//! With the feature `simulation`, on by default, `simulation::Simulation` runs any node in virtual time, under the
//! workloads, networks, faults and checkers of `gloomers test`. A simulated minute takes a fraction of a second, a run
//! is reproducible from its seed, and the report prints the builder calls that reproduce it.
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
//!     let report = counters.clone().seed(seed).run(Workload::PnCounter).expect("these options make sense");
//!     assert!(report.is_valid() && report.messages_per_op() < 1.5, "{report:?}");
//! }
//! ```
//!
//! The folder `examples` has complete programs with their tests: `broadcast`, the node of [`serve`]; `my_gossip`, the
//! same with timers and calls, so that no value is lost; `counter_on_seq_kv`; and `removable_set`, a CRDT on the
//! replicated log. Read the [`nodes`] of this crate next. `ARCHITECTURE.md` is the map of the repository; where
//! comments cite `protocol §8.3`, they mean that section of `docs/protocol.md`, which has the facts about Maelstrom.

#[doc(inline)]
pub use gossip_gloomers_runtime::{
    Handle, Json, application, engine, event_loop, gossip, kv, node, nodes, outbox, raft, requests, serve, serve_with,
    storage, time, wheel, wire,
};

#[doc(inline)]
#[expect(deprecated, reason = "programs that were written for an earlier release use it")]
pub use gossip_gloomers_runtime::shell;

#[cfg(feature = "simulation")]
#[doc(inline)]
pub use gossip_gloomers_workbench::simulation;

#[cfg(feature = "workbench")]
pub mod cli {
    //! The command `gloomers`.

    pub use gossip_gloomers_workbench::main;
}
