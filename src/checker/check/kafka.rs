//! Checks the logs of the kafka workload (protocol §13.6).
//!
//! The offsets in completed sends and polls determine the order of each log, and all polls and sends are checked
//! against that order. [`commits`] checks the committed offsets, which Maelstrom ignores.

mod anomaly;
pub mod commits;
mod cycles;
mod lag;
mod orders;
mod record;
mod sequences;

use std::collections::{BTreeMap, HashSet};

use super::{AnomalyKind, CheckError, CheckReport, Paragraph, Verdict, Violation, in_words};
use crate::edn::Value;
use crate::history::{History, OpKind};
use commits::{CommitAnomaly, WrongOffset};
use orders::LogOrders;
use record::LogHistory;

pub use anomaly::{LogAnomaly, LogCase, MessagePair, UnseenMessages};
pub use lag::Lag;

/// The maximum number of errors per anomaly that get an explanation.
const MAX_EXPLAINED: usize = 3;

const COMMIT_ANOMALIES: [CommitAnomaly; 2] = [CommitAnomaly::Forgotten, CommitAnomaly::Invented];

/// The result of checking a kafka history.
#[derive(Debug, Clone, PartialEq)]
pub struct KafkaReport {
    /// The worst lag of any poll, or `None` if there was no poll.
    pub worst_lag: Option<Lag>,
    /// The errors found, grouped by anomaly.
    pub errors: BTreeMap<LogAnomaly, LogErrors>,
    /// The distinct `:error` values of indeterminate operations.
    pub info_causes: Vec<Value>,
    /// The wrong committed offsets, which Maelstrom does not report.
    pub wrong_offsets: Vec<WrongOffset>,
}

/// The occurrences of one anomaly.
#[derive(Debug, Clone, PartialEq)]
pub struct LogErrors {
    /// The total number of occurrences, which may exceed the length of `cases`.
    pub count: usize,
    /// The occurrences selected for the results.
    pub cases: Vec<LogCase>,
}

/// Every error found so far, grouped by anomaly.
type CasesByAnomaly = BTreeMap<LogAnomaly, Vec<LogCase>>;

/// Checks a kafka history, which is invalid if it has any anomaly that Jepsen does not allow.
///
/// # Errors
/// Fails if a poll returned a message that was never sent, or if an offset is not a non-negative integer.
pub fn check(history: &History) -> Result<KafkaReport, CheckError> {
    let record = LogHistory::of(history)?;
    let orders = LogOrders::of(&record);
    let mut errors = CasesByAnomaly::new();
    record.aborted_reads(&mut errors);
    record.precommitted_reads(&mut errors);
    cycles::find(&record, history, &mut errors);
    orders.inconsistent_offsets(&record, &mut errors)?;
    orders.duplicates(&record, &mut errors);
    orders.lost_writes(&record, &mut errors);
    if let Some(unseen) = record.unseen()? {
        errors.insert(LogAnomaly::Unseen, vec![LogCase::Unseen(unseen)]);
    }
    let errors = errors.into_iter().map(|(anomaly, cases)| (anomaly, summarize(anomaly, cases)));
    Ok(KafkaReport {
        worst_lag: lag::worst(&record, history),
        errors: errors.chain(sequences::check(&record, &orders)).collect(),
        info_causes: causes(history),
        wrong_offsets: commits::check(history),
    })
}

/// Counts the cases of an anomaly and selects the ones to show in the results.
fn summarize(anomaly: LogAnomaly, mut cases: Vec<LogCase>) -> LogErrors {
    let count = cases.iter().map(LogCase::count).sum();
    select_shown(anomaly, &mut cases, LogCase::rank);
    LogErrors { count, cases }
}

/// Keeps only the cases that the results show, in the order in which they are shown.
fn select_shown<T>(anomaly: LogAnomaly, cases: &mut Vec<T>, rank: impl FnMut(&T) -> i64) {
    if let Some(shown) = anomaly.shown() {
        cases.sort_by_key(rank);
        if anomaly.is_skip() {
            drop(cases.drain(..cases.len().saturating_sub(shown)));
        }
        cases.truncate(shown);
    }
}

/// Returns the distinct `:error` values of indeterminate operations.
fn causes(history: &History) -> Vec<Value> {
    let ops = history.ops().iter().filter(|op| op.kind == OpKind::Info && matches!(&*op.f, "txn" | "send" | "poll"));
    let mut seen = HashSet::new();
    ops.map(|op| op.error.clone().unwrap_or_default()).filter(|cause| seen.insert(cause.identity())).collect()
}

impl KafkaReport {
    /// Removes the wrong offsets that a request outside the history may explain. Any map in `sent` is treated as a
    /// possible commit for each of its keys.
    #[must_use]
    pub fn without_outside_commits(mut self, sent: &[Value]) -> Self {
        self.wrong_offsets.retain(|wrong| sent.iter().all(|offsets| offsets.entry(&wrong.key).is_none()));
        self
    }

    fn wrong_offsets(&self, anomaly: CommitAnomaly) -> impl Iterator<Item = &WrongOffset> {
        self.wrong_offsets.iter().filter(move |wrong| wrong.anomaly() == anomaly)
    }

    /// Returns the anomalies that were found, sorted by name.
    pub fn anomalies(&self) -> impl Iterator<Item = LogAnomaly> + '_ {
        self.errors.keys().copied()
    }

    fn bad(&self) -> impl Iterator<Item = LogAnomaly> + '_ {
        self.anomalies().filter(|anomaly| !anomaly.is_allowed())
    }

    /// Returns the cases of an anomaly that are worth describing. Jepsen gives each message one position in its log. If
    /// a message appears at several offsets, it therefore finds skips and reversals that no poll made.
    pub fn meaningful_cases(&self, anomaly: LogAnomaly) -> impl Iterator<Item = &LogCase> {
        let has_duplicates = self.errors.contains_key(&LogAnomaly::Duplicate);
        let cases = self.errors.get(&anomaly).into_iter().flat_map(|errors| &errors.cases);
        cases.filter(move |case| !(has_duplicates && matches!(case, LogCase::Sequence(_))))
    }

    /// Describes the first few cases of an anomaly, one sentence each.
    fn sentences(&self, anomaly: LogAnomaly) -> Vec<String> {
        self.meaningful_cases(anomaly).flat_map(|case| case.sentences(anomaly)).take(MAX_EXPLAINED).collect()
    }
}

impl CheckReport for KafkaReport {
    fn verdict(&self) -> Verdict {
        Verdict::from(self.bad().next().is_none())
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "all other anomalies have the same format")]
    fn to_edn(&self) -> Value {
        let names = |anomalies: &mut dyn Iterator<Item = LogAnomaly>| {
            Value::List(anomalies.map(|anomaly| Value::keyword(anomaly.name())).collect())
        };
        let lag = self.worst_lag.as_ref().map_or_else(Lag::none_to_edn, Lag::to_edn);
        let mut entries = vec![
            ("valid?", self.verdict().to_value()),
            ("worst-realtime-lag", lag),
            ("bad-error-types", names(&mut self.bad())),
            ("error-types", names(&mut self.anomalies())),
            ("info-txn-causes", Value::List(self.info_causes.clone())),
        ];
        for (anomaly, LogErrors { count, cases }) in &self.errors {
            let mut cases = cases.iter().map(|case| case.to_edn(*anomaly));
            let counted = |count, errors| Value::record([("count", Value::count(count)), ("errs", errors)]);
            let shown = match anomaly {
                LogAnomaly::EmptyGraph => Some(counted(*count, true.into())),
                LogAnomaly::Unseen => cases.next(),
                _ => Some(counted(*count, Value::List(cases.collect()))),
            };
            entries.extend(shown.map(|shown| (anomaly.name(), shown)));
        }
        if !self.wrong_offsets.is_empty() {
            let counts = self.extended_violations().into_iter().map(|it| (it.anomaly.name(), Value::count(it.count)));
            let extended = [("valid?", false.into()), ("counts", Value::record(counts)), in_words(&self.paragraphs())];
            entries.push(("gloomers", Value::record(extended)));
        } else if self.anomalies().next().is_some() {
            entries.push(("gloomers", Value::record([in_words(&self.paragraphs())])));
        }
        Value::record(entries)
    }

    fn violations(&self) -> Vec<Violation> {
        let violation = |anomaly: LogAnomaly| {
            let count = self.errors[&anomaly].count;
            let (name, first) = (anomaly.name(), self.sentences(anomaly).into_iter().next());
            let first = first.map_or_else(|| name.to_owned(), |first| format!("{name} (first case: {first})"));
            Violation { anomaly: AnomalyKind::Log(anomaly), count, sentence: format!("{count} × {first}") }
        };
        self.bad().map(violation).collect()
    }

    fn extended_verdict(&self) -> Option<Verdict> {
        (!self.wrong_offsets.is_empty()).then_some(Verdict::False)
    }

    fn extended_violations(&self) -> Vec<Violation> {
        let violation = |kind: CommitAnomaly| {
            let anomaly = AnomalyKind::Commit(kind);
            let count = self.wrong_offsets(kind).count();
            let first = self.wrong_offsets(kind).next()?.sentence();
            Some(Violation { anomaly, count, sentence: format!("{count} × {anomaly} (first case: {first})") })
        };
        COMMIT_ANOMALIES.into_iter().filter_map(violation).collect()
    }

    fn paragraphs(&self) -> Vec<Paragraph> {
        let of = |anomaly| {
            self.sentences(anomaly).into_iter().map(move |line| Paragraph::labeled(LogAnomaly::name(anomaly), line))
        };
        let of_commits = |kind: CommitAnomaly| {
            let first = self.wrong_offsets(kind).take(MAX_EXPLAINED);
            first.map(move |wrong| Paragraph::labeled(kind.name(), wrong.sentence()))
        };
        self.anomalies().flat_map(of).chain(COMMIT_ANOMALIES.into_iter().flat_map(of_commits)).collect()
    }
}

#[cfg(test)]
mod tests;
