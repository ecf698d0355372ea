//! Records the history of a test (protocol §2.5).

use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::history::{History, Op, OpKind, Process};
use gossip_gloomers_runtime::time::Time;

use super::operation_errors::OperationErrors;
use super::recording::Recording;

/// Records the history, with times relative to `zero`.
#[derive(Debug, Default)]
pub(crate) struct Recorder {
    pub(crate) zero: Time,
    pub(crate) history: History,
    pub(crate) errors: OperationErrors,
    pub(crate) recording: Recording,
    /// Whether the history is complete. Further operations go into `later_ops`.
    pub(crate) closed: bool,
    /// The operations of the checks that follow the history.
    pub(crate) later_ops: Vec<Op>,
    /// The number of operations so far, including `later_ops`.
    pub(crate) count: u64,
}

/// Builds an operation whose index and time are filled in when it is recorded.
pub(crate) fn op(kind: OpKind, process: Process, f: &'static str, value: Value, extra: Vec<(Value, Value)>) -> Op {
    Op { index: 0, time: 0, kind, process, f: f.into(), value, error: None, extra }
}
