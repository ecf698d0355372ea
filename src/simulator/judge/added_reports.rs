//! The checks that options add to a test, such as `--checker`.
//!
//! The report of an added check counts for the verdict, and has its own key in the results. Its paragraphs are stored
//! there as `:findings`, because `gloomers explain` cannot compute them again from the history.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

use gossip_gloomers_checker::check::{CheckReport, Paragraph};
use gossip_gloomers_checker::edn::Value;
use serde::Deserialize;
use serde_json::Value as Json;

use super::{Check, Subject};

/// The report of a check that an option has added.
#[derive(Debug)]
pub struct AddedReport {
    pub check: Check,
    /// The report. Its map in the results must not have the keys `:findings` and `:omitted`.
    pub report: Box<dyn CheckReport>,
}

/// The findings of added checks.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct AddedFindings {
    pub paragraphs: Vec<Paragraph>,
    /// The number of further cases, which the reports counted but did not describe.
    pub omitted: usize,
}

/// An element of `:findings`.
#[derive(Deserialize)]
struct StoredFinding {
    anomaly: String,
    message: String,
    details: Vec<String>,
    ops: Vec<u64>,
}

impl AddedReport {
    /// Returns the report's map in the results.
    pub(super) fn to_edn(&self) -> Value {
        assert!(self.check.row().subject == Subject::Requested, "`gloomers explain` would not read {:?}", self.check);
        let AddedFindings { paragraphs, omitted } = AddedFindings::of(std::slice::from_ref(self));
        let finding = |Paragraph { anomaly, title, details, ops, .. }| {
            let ops = ops.into_iter().map(|index| Value::Int(i64::try_from(index).unwrap_or(i64::MAX)));
            Value::record([
                ("anomaly", Value::str(anomaly)),
                ("message", Value::str(title)),
                ("details", Value::lines(details)),
                ("ops", Value::Vector(ops.collect())),
            ])
        };
        let mut entries = self.report.to_edn().entries().expect("a report is a map").to_vec();
        entries.push((Value::keyword("findings"), Value::Vector(paragraphs.into_iter().map(finding).collect())));
        entries.push((Value::keyword("omitted"), Value::count(omitted)));
        Value::Map(entries)
    }
}

impl AddedFindings {
    /// Collects the findings of the reports.
    pub fn of(reports: &[AddedReport]) -> Self {
        let mut all = Self::default();
        for AddedReport { report, .. } in reports {
            let (paragraphs, cases) = (report.paragraphs(), report.violations().iter().map(|it| it.count).sum());
            all.omitted += usize::saturating_sub(cases, paragraphs.len());
            all.paragraphs.extend(paragraphs);
        }
        all
    }

    /// Reads the findings from the contents of a run's `results.json`. Malformed findings are skipped.
    pub fn stored(results: &Json) -> Self {
        let mut all = Self::default();
        for check in Check::ALL.iter().filter(|check| check.row().subject == Subject::Requested) {
            let report = &results[check.name()];
            let findings = report["findings"].as_array().into_iter().flatten();
            let findings = findings.filter_map(|finding| StoredFinding::deserialize(finding).ok());
            all.paragraphs.extend(findings.map(|StoredFinding { anomaly, message, details, ops }| Paragraph {
                anomaly: anomaly_name(&anomaly),
                label: None,
                title: message,
                details,
                ops,
            }));
            all.omitted += u32::deserialize(&report["omitted"]).map_or(0, |count| count as usize);
        }
        all
    }
}

/// Interns the name of an anomaly that a user's program chose, so that it can be used like the built-in names.
///
/// Each distinct name is kept until the process exits. The caller must limit the names' length and their number per
/// test. They then take no more memory than the signatures that a swarm keeps of its failures.
pub fn anomaly_name(name: &str) -> &'static str {
    static NAMES: Mutex<BTreeSet<&'static str>> = Mutex::new(BTreeSet::new());
    let mut names = NAMES.lock().unwrap_or_else(PoisonError::into_inner);
    names.get(name).copied().unwrap_or_else(|| {
        let name = &*Box::leak(Box::from(name));
        names.insert(name);
        name
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_stored_only_once() {
        let [first, second, other] = ["overdrawn", "overdrawn", "other"].map(|name| anomaly_name(&String::from(name)));
        assert!(std::ptr::eq(first, second));
        assert_eq!([first, other], ["overdrawn", "other"]);
    }
}
