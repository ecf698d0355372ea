//! Judges the facts that the programs of a test have reported.

use gossip_gloomers_checker::check::{CheckReport, Verdict, Violation};
use gossip_gloomers_checker::edn::Value;

use super::anomaly_name;
use super::check_outcome::violation;
use crate::cluster::facts::{FactReport, FactViolation, Facts};
use crate::runner::Outcome;

/// The maximum number of violations that the check's one-line reason names. The explanations cover all of them.
const MAX_NAMED: usize = 3;

/// The results have times in nanoseconds, like the history.
const NANOS_PER_MICRO: i64 = 1_000;

/// The report of [`Check::Facts`](super::Check::Facts).
#[derive(Debug)]
pub struct FactsReport {
    facts: Facts,
}

impl FactsReport {
    /// Returns the report of a test, or `None` if its programs reported no facts other than roles.
    pub fn of(outcome: &Outcome) -> Option<Self> {
        outcome.extended.facts.clone().map(|facts| Self { facts })
    }

    /// Returns whether a fact could not be read that may have broken a rule.
    pub const fn is_incomplete(&self) -> bool {
        self.facts.malformed.is_some()
    }
}

impl CheckReport for FactsReport {
    fn verdict(&self) -> Verdict {
        if !self.facts.violations.is_empty() {
            Verdict::False
        } else if self.is_incomplete() {
            Verdict::Unknown
        } else {
            Verdict::True
        }
    }

    fn violations(&self) -> Vec<Violation> {
        if self.facts.violations.is_empty()
            && let Some(why) = self.facts.describe_malformed()
        {
            return vec![violation("malformed", why)];
        }
        all_violations(&self.facts).take(MAX_NAMED).collect()
    }

    fn to_edn(&self) -> Value {
        let mut entries = vec![
            ("valid?", self.verdict().to_value()),
            ("count", Value::count(self.facts.count)),
            ("violations", Value::Vector(self.facts.violations.iter().map(violation_to_edn).collect())),
        ];
        if let Some(why) = self.facts.describe_malformed() {
            entries.push(("error", Value::str(why)));
        }
        Value::record(entries)
    }
}

/// Describes each fact that breaks its rule.
pub(super) fn all_violations(facts: &Facts) -> impl Iterator<Item = Violation> {
    facts.violations.iter().map(|it| violation(anomaly_name(&it.kind()), it.to_string()))
}

/// Returns an element of `:violations` in the results.
fn violation_to_edn(violation: &FactViolation) -> Value {
    let mut entries = vec![
        ("rule", Value::keyword(violation.rule.name())),
        ("key", Value::str(violation.key.as_str())),
        ("reports", Value::Vector(violation.distinct_reports().iter().map(report_to_edn).collect())),
    ];
    if let Some(node) = violation.silent.as_deref() {
        entries.push(("silent", Value::str(node)));
    }
    Value::record(entries)
}

/// Returns an element of a violation's `:reports`.
fn report_to_edn(report: &FactReport) -> Value {
    let mut entries = vec![
        ("host", Value::str(report.host.as_str())),
        ("time", Value::Int(report.time_us * NANOS_PER_MICRO)),
        ("value", Value::str(report.value.as_str())),
    ];
    if let Some(node) = report.about.as_deref() {
        entries.push(("for", Value::str(node)));
    }
    Value::record(entries)
}
