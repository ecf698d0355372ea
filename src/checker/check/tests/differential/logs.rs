//! Differential test for kafka. The oracle compares every pair of messages.

mod operations;
mod oracle;
mod service;

use std::collections::BTreeMap;

use super::generate::{Rng, one_of};
use super::{Agreement, CheckReport as _, Verdict, run_differential};
use crate::check::kafka::{self, KafkaReport, LogAnomaly, LogCase, MessagePair};
use crate::edn::Value;
use crate::history::History;
use operations::{KEYS, completed_ops};
use oracle::{ObservedLog, OracleErrors};
use service::Logs;

/// The results on which the checker and the oracle must agree: the count of each anomaly, the individual errors if all
/// are listed, the worst lag in nanoseconds, and the causes of indeterminate operations.
#[derive(Debug, PartialEq)]
struct Comparable {
    counts: BTreeMap<LogAnomaly, usize>,
    details: Vec<(LogAnomaly, String)>,
    worst_lag: i64,
    causes: Vec<Value>,
}

/// The checker lists all errors of one kind as long as there are at most this many.
const MAX_SHOWN: usize = 8;

impl Comparable {
    /// Normalizes the results. Ordering anomalies are dropped if an offset holds several messages, because the log
    /// order is then undefined. Details are kept only for anomalies that are rare enough for the checker to list all.
    fn new(
        mut counts: BTreeMap<LogAnomaly, usize>,
        mut details: OracleErrors,
        worst_lag: i64,
        causes: Vec<Value>,
    ) -> Self {
        if counts.contains_key(&LogAnomaly::InconsistentOffsets) {
            counts.retain(|anomaly, _| !ORDER_ANOMALIES.contains(anomaly));
        }
        details.retain(|(anomaly, _)| counts.get(anomaly).is_some_and(|count| *count <= MAX_SHOWN));
        details.sort();
        Self { counts, details, worst_lag, causes }
    }

    fn from_report(report: KafkaReport) -> Self {
        let mut counts = BTreeMap::new();
        let mut details = OracleErrors::new();
        for (anomaly, errors) in &report.errors {
            counts.insert(*anomaly, errors.count);
            for description in errors.cases.iter().flat_map(describe) {
                details.push((*anomaly, description));
            }
        }

        let worst_lag = report.worst_lag.map_or(0, |lag| lag.behind_ns);
        Self::new(counts, details, worst_lag, report.info_causes)
    }
}

/// Anomalies that depend on the order of a log.
const ORDER_ANOMALIES: [LogAnomaly; 5] = [
    LogAnomaly::IntPollSkip,
    LogAnomaly::IntNonmonotonicPoll,
    LogAnomaly::PollSkip,
    LogAnomaly::NonmonotonicPoll,
    LogAnomaly::NonmonotonicSend,
];

fn key_name(key: &Value) -> &str {
    key.as_str().expect("a key")
}

/// Converts one of the checker's cases to the oracle's format, with one string per error, so that they can be compared.
///
/// A string holds the key and the numbers that identify the error. Errors in the dependency graph are compared only by
/// count, so their string is empty.
fn describe(case: &LogCase) -> Vec<String> {
    match case {
        LogCase::InconsistentOffsets { key, offset, values, .. } => {
            vec![format!("{} {offset} {}", key_name(key), values.len())]
        }
        LogCase::Duplicate { key, value, .. }
        | LogCase::LostWrite { key, value, .. }
        | LogCase::AbortedRead { key, value, .. }
        | LogCase::PrecommittedRead { key, value, .. } => vec![format!("{} {value}", key_name(key))],
        LogCase::Sequence(MessagePair { key, delta, .. }) => vec![format!("{} {delta}", key_name(key))],
        LogCase::RealtimeCycle { .. } | LogCase::CycleExists { .. } | LogCase::EmptyGraph => vec![String::new()],
        LogCase::Unseen(unseen) => {
            let mut descriptions = Vec::new();
            for log in &unseen.by_key {
                let key = key_name(&log.key);
                descriptions.extend(log.first_messages.iter().map(|message| format!("{key} {message}")));
            }
            descriptions
        }
    }
}

/// Returns the oracle's results, or `None` if the checker should refuse the history.
fn expected_results(history: &History) -> Option<Comparable> {
    let ops = completed_ops(history);
    let mut errors = OracleErrors::new();
    for key in KEYS {
        let log = ObservedLog::new(&ops, key);
        if log.has_unsent_message() {
            return None;
        }
        log.find_errors(&mut errors);
    }
    if history.invocation_count() > 0 {
        oracle::find_graph_errors(&ops, &mut errors);
    }

    let mut counts = BTreeMap::new();
    for (anomaly, _) in &errors {
        *counts.entry(*anomaly).or_default() += 1;
    }
    Some(Comparable::new(counts, errors, oracle::worst_lag(&ops), oracle::info_causes(&ops)))
}

/// Compares the checker's verdict and results with the oracle's.
fn judge(history: &History) -> Agreement {
    let (report, expected) = match (kafka::check(history), expected_results(history)) {
        (Ok(report), Some(expected)) => (report, expected),
        (Err(_), None) => return Ok(vec!["error"]),
        (found, expected) => return Err(format!("found {found:?}, expected {expected:?}")),
    };

    let verdict = report.verdict();
    let found = Comparable::from_report(report);
    // The generator cannot produce the one anomaly that Jepsen allows, so any anomaly makes the history invalid.
    let expected_verdict = Verdict::from(expected.counts.is_empty());
    if found != expected || verdict != expected_verdict {
        return Err(format!("found {verdict:?} {found:?}, expected {expected_verdict:?} {expected:?}"));
    }

    let mut labels: Vec<_> = expected.counts.keys().map(|anomaly| anomaly.name()).collect();
    labels.push(verdict.word());
    Ok(labels)
}

#[test]
fn the_kafka_checker_agrees_with_the_oracle() {
    // These anomalies need a transaction with several micro-operations.
    let never_generated = ["int-nonmonotonic-send", "int-send-skip", "precommitted-read"];
    let mut labels = vec!["valid", "invalid", "error"];
    labels.extend(LogAnomaly::ALL.iter().map(|anomaly| anomaly.name()).filter(|name| !never_generated.contains(name)));

    let service = |rng: &mut Rng| Logs::new(one_of(rng, &[0.0, 0.05, 0.3]));
    run_differential(20, service, judge, &labels);
}
