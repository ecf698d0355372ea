//! Checks each key of a history separately, as Jepsen's `independent` checker does.

use std::collections::HashMap;

use super::{Caveat, CheckError, CheckReport, Paragraph, Verdict, Violation, quoted};
use crate::edn::Value;
use crate::history::{History, Op};

/// One report per key.
#[derive(Debug)]
struct Keyed {
    reports: Vec<(Value, Box<dyn CheckReport>)>,
}

/// The history of each key, in the order in which the keys first appear.
pub type Split = Vec<(Value, History)>;

/// Splits a history by key. `keyed` maps an operation to its key and to the operation to record in that key's history.
/// Returns `None` if any operation has no key, or if there are no operations.
pub(super) fn split(history: &History, keyed: impl Fn(&Op) -> Option<(Value, Op)>) -> Option<Split> {
    let mut groups: Vec<(Value, Vec<Op>)> = Vec::new();
    let mut group_indices: HashMap<_, usize> = HashMap::new();
    for (_, op) in history.client_ops() {
        let (key, recorded_op) = keyed(op)?;
        let identity = key.identity();
        if let Some(&index) = group_indices.get(&identity) {
            let (_, ops) = &mut groups[index];
            ops.push(recorded_op);
        } else {
            group_indices.insert(identity, groups.len());
            groups.push((key, vec![recorded_op]));
        }
    }

    if groups.is_empty() {
        return None;
    }
    Some(groups.into_iter().map(|(key, ops)| (key, History::from_iter(ops))).collect())
}

/// Splits a history by the `:key` field of its operations. Returns `None` if any operation lacks that field.
#[must_use]
pub fn by_field(history: &History) -> Option<Split> {
    split(history, |op| Some((op.extra("key")?.clone(), op.clone())))
}

/// Runs a checker on the history of each key, or on the whole history if it has no keys.
///
/// # Errors
/// Returns the first error from `checker`.
pub fn check<R: CheckReport>(
    history: &History,
    keys: Option<Split>,
    checker: impl Fn(&History) -> Result<R, CheckError>,
) -> Result<Box<dyn CheckReport>, CheckError> {
    let Some(keys) = keys else { return Ok(Box::new(checker(history)?)) };
    let mut reports = Vec::new();
    for (key, key_history) in keys {
        let report: Box<dyn CheckReport> = Box::new(checker(&key_history)?);
        reports.push((key, report));
    }
    Ok(Box::new(Keyed { reports }))
}

impl Keyed {
    /// Collects the violations of all keys, prefixing each sentence with its key.
    fn collect_violations(&self, select: fn(&dyn CheckReport) -> Vec<Violation>) -> Vec<Violation> {
        let mut violations = Vec::new();
        for (key, report) in &self.reports {
            for violation in select(report.as_ref()) {
                let sentence = format!("key {}: {}", quoted(key), violation.sentence);
                violations.push(Violation { sentence, ..violation });
            }
        }
        violations
    }
}

impl CheckReport for Keyed {
    fn verdict(&self) -> Verdict {
        self.reports.iter().map(|(_, report)| report.verdict()).fold(Verdict::True, Verdict::merge)
    }

    fn to_edn(&self) -> Value {
        let results = self.reports.iter().map(|(key, report)| (key.clone(), report.to_edn()));
        let failed = self.reports.iter().filter(|(_, report)| report.verdict() == Verdict::False);
        Value::record([
            ("valid?", self.verdict().to_value()),
            ("results", Value::Map(results.collect())),
            ("failures", Value::Vector(failed.map(|(key, _)| key.clone()).collect())),
        ])
    }

    fn violations(&self) -> Vec<Violation> {
        self.collect_violations(CheckReport::violations)
    }

    fn extended_verdict(&self) -> Option<Verdict> {
        self.reports.iter().filter_map(|(_, report)| report.extended_verdict()).max()
    }

    fn extended_violations(&self) -> Vec<Violation> {
        self.collect_violations(CheckReport::extended_violations)
    }

    fn requested_violations(&self) -> Vec<Violation> {
        self.collect_violations(CheckReport::requested_violations)
    }

    fn caveats(&self) -> Vec<Caveat> {
        let mut caveats: Vec<_> = self.reports.iter().flat_map(|(_, report)| report.caveats()).collect();
        caveats.dedup();
        caveats
    }

    fn paragraphs(&self) -> Vec<Paragraph> {
        self.reports.iter().flat_map(|(_, report)| report.paragraphs()).collect()
    }
}
