//! Counts completions by outcome and by function (protocol §12.2).

use std::collections::BTreeMap;

use super::{AnomalyKind, CheckReport, Verdict, Violation};
use crate::edn::Value;
use crate::history::{History, OpKind};

/// Functions (`:f`) that are not required to succeed.
const EXEMPT: [&str; 2] = ["crash", "debug-topic-partitions"];

/// Operation counts by outcome.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct OutcomeCounts {
    /// The number of successful operations.
    pub ok: usize,
    /// The number of failed operations.
    pub fail: usize,
    /// The number of indeterminate operations.
    pub info: usize,
}

impl OutcomeCounts {
    const fn count(&mut self, kind: OpKind) {
        match kind {
            OpKind::Invoke => {}
            OpKind::Ok => self.ok += 1,
            OpKind::Fail => self.fail += 1,
            OpKind::Info => self.info += 1,
        }
    }

    /// Returns the total number of completed operations.
    #[must_use]
    pub const fn all(self) -> usize {
        self.ok + self.fail + self.info
    }

    fn to_entries(self, verdict: Verdict) -> [(&'static str, Value); 5] {
        [
            ("valid?", verdict.to_value()),
            ("count", Value::count(self.all())),
            ("ok-count", Value::count(self.ok)),
            ("fail-count", Value::count(self.fail)),
            ("info-count", Value::count(self.info)),
        ]
    }
}

/// The outcome counts for a run.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct StatsReport {
    /// The counts over all operations.
    pub total: OutcomeCounts,
    /// The counts for each function (`:f`).
    pub by_f: BTreeMap<Box<str>, OutcomeCounts>,
}

/// Counts operations. The history is invalid if some function never succeeded.
#[must_use]
pub fn check(history: &History) -> StatsReport {
    let mut report = StatsReport::default();
    for (_, op) in history.client_ops().filter(|(_, op)| op.kind != OpKind::Invoke) {
        report.total.count(op.kind);
        report.by_f.entry((*op.f).into()).or_default().count(op.kind);
    }
    report
}

impl StatsReport {
    /// Returns the functions that were expected to succeed but never did.
    pub fn never_succeeded(&self) -> impl Iterator<Item = (&str, OutcomeCounts)> {
        self.expected_to_succeed().filter(|(_, outcomes)| outcomes.ok == 0)
    }

    /// Returns the functions that must succeed at least once.
    pub fn expected_to_succeed(&self) -> impl Iterator<Item = (&str, OutcomeCounts)> {
        self.by_f.iter().map(|(f, outcomes)| (&**f, *outcomes)).filter(|(f, _)| !EXEMPT.contains(f))
    }
}

impl CheckReport for StatsReport {
    fn verdict(&self) -> Verdict {
        Verdict::from(self.never_succeeded().next().is_none())
    }

    fn to_edn(&self) -> Value {
        let by_f = self.by_f.iter().map(|(f, outcomes)| {
            let counts = Value::record(outcomes.to_entries(Verdict::from(outcomes.ok > 0)));
            (Value::Keyword(f.to_string().into()), counts)
        });
        let mut entries = Vec::from(self.total.to_entries(self.verdict()));
        entries.push(("by-f", Value::Map(by_f.collect())));
        Value::record(entries)
    }

    fn violations(&self) -> Vec<Violation> {
        let violation = |(f, outcomes): (&str, OutcomeCounts)| {
            let count = outcomes.all();
            let sentence = if count == 1 {
                format!("the only {f} operation did not succeed")
            } else {
                format!("none of the {count} {f} operations succeeded")
            };
            Violation { anomaly: AnomalyKind::Other("no-success"), count, sentence }
        };
        self.never_succeeded().map(violation).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::run;
    use super::*;

    #[test]
    fn completions_are_counted_by_outcome_and_operation() {
        let reads = ["0 ok read [1]", ":nemesis info start-partition nil", "0 fail read nil"];
        let others = ["1 ok broadcast 1", "1 info broadcast 2", "0 invoke read nil"];
        let result = check(&run(&[reads, others].concat()));
        let expected = "{:valid? true, :count 4, :ok-count 2, :fail-count 1, :info-count 1, :by-f \
            {:broadcast {:valid? true, :count 2, :ok-count 1, :fail-count 0, :info-count 1}, \
            :read {:valid? true, :count 2, :ok-count 1, :fail-count 1, :info-count 0}}}";
        assert_eq!(result.to_edn().to_string(), expected);
    }

    #[test]
    fn a_function_that_never_succeeds_is_invalid() {
        let result = check(&run(&["0 fail cas [1 2]", "0 ok read 1"]));
        assert_eq!(result.verdict(), Verdict::False);
    }

    #[test]
    fn crash_operations_need_not_succeed() {
        let result = check(&run(&["0 info crash nil"]));
        assert_eq!(result.verdict(), Verdict::True);
        let crash = result.to_edn().get("by-f").and_then(|by_f| by_f.get("crash")).map(Verdict::of);
        assert_eq!(crash, Some(Verdict::False));
    }

    #[test]
    fn an_empty_history_is_valid() {
        assert_eq!(check(&History::default()).verdict(), Verdict::True);
    }
}
