//! Checks each key of a history separately, as Jepsen's `independent` checker does.

use std::collections::HashMap;

use super::{Caveat, CheckError, CheckReport, Paragraph, Verdict, Violation, quoted};
use crate::edn::Value;
use crate::history::{History, Op};

/// One report per key.
#[derive(Debug)]
struct Keyed(Vec<(Value, Box<dyn CheckReport>)>);

/// The history of each key, in the order in which the keys first appear.
pub type Split = Vec<(Value, History)>;

/// Splits a history by key. `keyed` maps an operation to its key and to the operation to record in that key's history.
/// Returns `None` if any operation has no key.
pub(super) fn split(history: &History, keyed: impl Fn(&Op) -> Option<(Value, Op)>) -> Option<Split> {
    let (mut keys, mut indices) = (Vec::new(), HashMap::new());
    for (_, op) in history.client_ops() {
        let (key, op) = keyed(op)?;
        let index = *indices.entry(key.identity()).or_insert(keys.len());
        if index == keys.len() {
            keys.push((key, Vec::new()));
        }
        keys[index].1.push(op);
    }
    (!keys.is_empty()).then(|| keys.into_iter().map(|(key, ops)| (key, ops.into_iter().collect())).collect())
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
    let boxed = |history: &History| checker(history).map(|report| Box::new(report) as Box<dyn CheckReport>);
    let Some(keys) = keys else { return boxed(history) };
    let reports = keys.into_iter().map(|(key, history)| boxed(&history).map(|report| (key, report)));
    Ok(Box::new(Keyed(reports.collect::<Result<_, _>>()?)))
}

impl Keyed {
    /// Collects the violations of all keys, prefixing each sentence with its key.
    fn all(&self, of: fn(&dyn CheckReport) -> Vec<Violation>) -> Vec<Violation> {
        let named = |(key, report): &(Value, Box<dyn CheckReport>)| {
            let name = quoted(key);
            of(&**report).into_iter().map(move |violation| {
                let sentence = format!("key {name}: {}", violation.sentence);
                Violation { sentence, ..violation }
            })
        };
        self.0.iter().flat_map(named).collect()
    }
}

impl CheckReport for Keyed {
    fn verdict(&self) -> Verdict {
        self.0.iter().map(|(_, report)| report.verdict()).fold(Verdict::True, Verdict::merge)
    }

    fn to_edn(&self) -> Value {
        let results = self.0.iter().map(|(key, report)| (key.clone(), report.to_edn()));
        let failed = self.0.iter().filter(|(_, report)| report.verdict() == Verdict::False);
        Value::record([
            ("valid?", self.verdict().to_value()),
            ("results", Value::Map(results.collect())),
            ("failures", Value::Vector(failed.map(|(key, _)| key.clone()).collect())),
        ])
    }

    fn violations(&self) -> Vec<Violation> {
        self.all(CheckReport::violations)
    }

    fn extended_verdict(&self) -> Option<Verdict> {
        self.0.iter().filter_map(|(_, report)| report.extended_verdict()).max()
    }

    fn extended_violations(&self) -> Vec<Violation> {
        self.all(CheckReport::extended_violations)
    }

    fn requested_violations(&self) -> Vec<Violation> {
        self.all(CheckReport::requested_violations)
    }

    fn caveats(&self) -> Vec<Caveat> {
        let mut caveats: Vec<_> = self.0.iter().flat_map(|(_, report)| report.caveats()).collect();
        caveats.dedup();
        caveats
    }

    fn paragraphs(&self) -> Vec<Paragraph> {
        self.0.iter().flat_map(|(_, report)| report.paragraphs()).collect()
    }
}
