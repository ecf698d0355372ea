//! Workloads define the clients' operations and the requests that perform them. Each workload has its own module
//! (protocol §2.4, §2.6, §10).

mod add_and_read;
mod bank;
mod broadcast;
pub mod client;
mod convergence_probe;
mod counter;
mod custom;
mod descriptor;
mod echo;
mod g_set;
mod kafka;
mod lin_kv;
mod micro_ops;
mod mutex;
mod queue;
pub mod roles;
pub mod shape;
pub mod topology;
mod turns;
mod txn;
mod unique_ids;

use chacha20::ChaCha8Rng;
use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::history::Op;
use gossip_gloomers_runtime::time::{Duration, Time};
use topology::Topology;

use crate::generator::Threads;
use crate::workload::client::{ErrorPolicy, Request};

pub use convergence_probe::ConvergenceProbe;
pub use descriptor::{Agreement, Data, Descriptor, LossOnKill, SwarmRules, UnknownWorkload, WorkloadKind};
pub use turns::Turns;

/// An operation for a client thread to perform.
#[derive(Debug, Clone, PartialEq)]
pub struct Invocation {
    /// The operation's name, such as `broadcast` or `read`.
    pub f: &'static str,
    /// The operation's value, as it is recorded in the history.
    pub value: Value,
    /// Extra fields for the operation's entries in the history, such as `:final? true`.
    pub marks: Vec<(Value, Value)>,
}

impl Invocation {
    fn new(f: &'static str, value: Value) -> Self {
        Self { f, value, marks: Vec::new() }
    }

    fn marked(mut self, key: &'static str, value: Value) -> Self {
        self.marks.push((Value::keyword(key), value));
        self
    }
}

/// The next action of a client that is performing an operation.
#[derive(Debug, Clone)]
pub enum ClientAction {
    /// Send a request to the client's node.
    Send(Request),
    /// Complete the operation successfully with this value.
    Complete(Value),
    /// Crash the client. Its thread continues with a new client.
    Crash,
}

/// The next step of the final phase.
#[derive(Debug, Clone, PartialEq)]
pub enum FinalStep {
    /// Invoke an operation on this free thread.
    Begin(usize, Invocation),
    /// Wait until the phase has lasted this long or an operation completes.
    Wait(Option<Duration>),
    /// The phase is over.
    Over,
}

/// The reason why a workload cannot run with the requested numbers of nodes and client threads.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum SizeError {
    #[error("lin-kv supports at most {max} nodes, not {nodes}")]
    TooManyNodes { nodes: usize, max: usize },
    #[error("lin-kv needs {per_key} clients per key, but has {threads} in total; use --concurrency 2n, 4n, 6n, ...")]
    Concurrency { threads: usize, per_key: usize },
}

/// A workload: its operations, their requests, and the meaning of replies.
pub trait Workload {
    /// Returns the next operation of the main phase and the free thread that performs it, or `None` if no free thread
    /// can perform one. The caller must invoke the operation immediately.
    fn next(&mut self, threads: &Threads, now: Time, rng: &mut ChaCha8Rng) -> Option<(usize, Invocation)>;

    /// Returns the client's first action for an operation.
    fn begin(&mut self, thread: usize, invocation: &Invocation) -> ClientAction;

    /// Returns the client's next action after a reply that matches the expected schema. `reply` holds the body's
    /// fields.
    fn on_reply(&mut self, thread: usize, invocation: &Invocation, reply: Vec<(Box<str>, Value)>) -> ClientAction;

    /// Returns extra fields for the completion that is about to be recorded for this thread.
    fn completion_marks(&mut self, _thread: usize) -> Vec<(Value, Value)> {
        Vec::new()
    }

    /// Returns the rules by which the clients map errors to outcomes.
    fn error_policy(&self) -> ErrorPolicy;

    /// Returns whether this error code is a normal result of the operation `f`, and therefore shows that the node
    /// works.
    fn is_regular_error(&self, _f: &str, _code: i64) -> bool {
        false
    }

    /// Tells the workload the numbers of nodes and client threads, which it may reject. Called before any other method.
    fn fits(&mut self, _nodes: usize, _threads: usize) -> Result<(), SizeError> {
        Ok(())
    }

    /// Returns the request, if any, that every node must reply to before the first operation.
    fn set_up(&self, _nodes: &[String]) -> Option<Request> {
        None
    }

    /// Called when a thread gets a new client, which must not inherit the old client's state.
    fn on_client(&mut self, _thread: usize) {}

    /// Called when a thread's operation completes. `op` is the completion in the history.
    fn on_completion(&mut self, _thread: usize, _op: &Op) {}

    /// Returns whether the workload has a final phase, which starts 10 s after all faults are healed.
    fn has_final_phase(&self) -> bool {
        false
    }

    /// Returns the probes that read every node's state after the test. All replicas must give the same replies.
    fn convergence_probes(&self, _history: &[Op]) -> Vec<Box<dyn ConvergenceProbe>> {
        Vec::new()
    }

    /// Returns the next step of the final phase, which started `elapsed` ago.
    fn next_final(&mut self, _threads: &Threads, _elapsed: Duration, _rng: &mut ChaCha8Rng) -> FinalStep {
        FinalStep::Over
    }
}

/// The test options that affect workloads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WorkloadOptions {
    /// The topology that the broadcast workload suggests to the nodes.
    pub topology: Topology,
    /// The mean latency between servers.
    pub latency: Duration,
    /// The number of active keys in the transaction and kafka workloads.
    pub key_count: u64,
    /// The maximum number of micro-operations in a transaction.
    pub max_txn_length: u64,
    /// The number of writes after which a key is retired.
    pub max_writes_per_key: u64,
}

/// Extracts a field from a validated reply. JSON's `null` becomes nil.
fn field(reply: Vec<(Box<str>, Value)>, name: &str) -> Value {
    reply.into_iter().find(|(key, _)| &**key == name).map_or(Value::Nil, |(_, value)| value)
}
