//! Records the history of a test (protocol §2.5).

use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::history::{History, Op, OpKind, Process};
use gossip_gloomers_runtime::time::{Duration, Time};

use super::{OperationErrors, Test};
use crate::nemesis::NemesisAction;

/// Records the history, with times relative to `zero`.
#[derive(Debug, Default)]
pub(super) struct Recorder {
    pub(super) zero: Time,
    pub(super) history: History,
    pub(super) errors: OperationErrors,
    /// The nemesis operations, with their times.
    pub(super) faults: Vec<(Duration, NemesisAction)>,
    /// Whether the history is complete, after which nothing more is recorded.
    pub(super) closed: bool,
}

/// Builds an operation whose index and time are filled in when it is recorded.
pub(super) fn op(kind: OpKind, process: Process, f: &'static str, value: Value, extra: Vec<(Value, Value)>) -> Op {
    Op { index: 0, time: 0, kind, process, f: f.into(), value, error: None, extra }
}

impl Test<'_> {
    /// Records a nemesis operation.
    pub(super) fn record_nemesis(&mut self, f: &'static str, value: Value) {
        self.record_nemesis_with(f, value, Vec::new());
    }

    /// Records a nemesis operation with additional fields.
    pub(super) fn record_nemesis_with(&mut self, f: &'static str, value: Value, extra: Vec<(Value, Value)>) {
        self.record(op(OpKind::Info, Process::Nemesis, f, value, extra));
    }

    /// Appends an operation to the history, setting its index and time.
    pub(super) fn record(&mut self, op: Op) {
        let Recorder { zero, history, closed, .. } = &mut self.recorder;
        if !*closed {
            let time = self.router.cluster.now().since(*zero).as_nanos();
            let time = i64::try_from(time).unwrap_or(i64::MAX);
            assert!(history.ops().last().is_none_or(|last| last.time <= time), "time went backwards in the history");
            self.router.watch.on_op(history.push(Op { time, ..op }));
        }
    }
}
