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

impl StoredFinding {
    fn into_paragraph(self) -> Paragraph {
        let Self { anomaly, message, details, ops } = self;
        Paragraph { anomaly: anomaly_name(&anomaly), label: None, title: message, details, ops }
    }
}

impl AddedReport {
    /// Returns the report's map in the results.
    pub(super) fn to_edn(&self) -> Value {
        assert!(self.check.row().subject == Subject::Requested, "`gloomers explain` would not read {:?}", self.check);
        let AddedFindings { paragraphs, omitted } = AddedFindings::of(std::slice::from_ref(self));
        let findings = paragraphs.into_iter().map(finding_to_edn).collect();

        let mut entries = self.report.to_edn().entries().expect("a report is a map").to_vec();
        entries.push((Value::keyword("findings"), Value::Vector(findings)));
        entries.push((Value::keyword("omitted"), Value::count(omitted)));
        Value::Map(entries)
    }
}

/// Returns the form of a finding that [`StoredFinding`] reads back.
fn finding_to_edn(finding: Paragraph) -> Value {
    let ops = finding.ops.into_iter().map(|index| Value::Int(i64::try_from(index).unwrap_or(i64::MAX)));
    Value::record([
        ("anomaly", Value::str(finding.anomaly)),
        ("message", Value::str(finding.title)),
        ("details", Value::lines(finding.details)),
        ("ops", Value::Vector(ops.collect())),
    ])
}

impl AddedFindings {
    /// Collects the findings of the reports. A report may describe only some of its cases, with one paragraph each. The
    /// other cases are counted in `omitted`.
    pub fn of(reports: &[AddedReport]) -> Self {
        let mut findings = Self::default();
        for AddedReport { report, .. } in reports {
            let paragraphs = report.paragraphs();
            let case_count: usize = report.violations().iter().map(|it| it.count).sum();
            findings.omitted += case_count.saturating_sub(paragraphs.len());
            findings.paragraphs.extend(paragraphs);
        }
        findings
    }

    /// Reads the findings from the contents of a run's `results.json`. Malformed findings are skipped.
    pub fn stored(results: &Json) -> Self {
        let mut findings = Self::default();
        for check in Check::ALL.iter().filter(|check| check.row().subject == Subject::Requested) {
            let report = &results[check.name()];
            if let Some(entries) = report["findings"].as_array() {
                let well_formed = entries.iter().filter_map(|entry| StoredFinding::deserialize(entry).ok());
                findings.paragraphs.extend(well_formed.map(StoredFinding::into_paragraph));
            }
            if let Ok(omitted) = u32::deserialize(&report["omitted"]) {
                findings.omitted += omitted as usize;
            }
        }
        findings
    }
}

/// Interns the name of an anomaly that a user's program chose, so that it can be used like the built-in names.
///
/// Each distinct name is kept until the process exits. The caller must limit the names' length and their number per
/// test. They then take no more memory than the signatures that a swarm keeps of its failures.
pub fn anomaly_name(name: &str) -> &'static str {
    static NAMES: Mutex<BTreeSet<&'static str>> = Mutex::new(BTreeSet::new());
    let mut names = NAMES.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(interned) = names.get(name) {
        return interned;
    }
    let interned: &'static str = Box::leak(Box::from(name));
    names.insert(interned);
    interned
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
