//! Judges the facts that the programs of a test have reported.

use gossip_gloomers_checker::check::{CheckReport, Verdict, Violation};
use gossip_gloomers_checker::edn::Value;

use super::anomaly_name;
use super::check_outcome::violation;
use crate::cluster::facts::{FactReport, FactViolation, Facts};
use crate::runner::Outcome;

/// The maximum number of violations that the check's one-line reason names. The explanations cover all of them.
const MAX_NAMED: usize = 3;

/// The report of [`Check::Facts`](super::Check::Facts).
#[derive(Debug)]
pub struct FactsReport(Facts);

impl FactsReport {
    /// Returns the report of a test, or `None` if its programs reported no facts other than roles.
    pub fn of(outcome: &Outcome) -> Option<Self> {
        outcome.extended.facts.clone().map(Self)
    }

    /// Returns whether a fact could not be read that may have broken a rule.
    pub const fn is_incomplete(&self) -> bool {
        self.0.malformed.is_some()
    }
}

impl CheckReport for FactsReport {
    fn verdict(&self) -> Verdict {
        match (self.0.violations.is_empty(), self.is_incomplete()) {
            (false, _) => Verdict::False,
            (true, true) => Verdict::Unknown,
            (true, false) => Verdict::True,
        }
    }

    fn violations(&self) -> Vec<Violation> {
        if self.0.violations.is_empty() {
            return self.0.describe_malformed().map(|why| violation("malformed", why)).into_iter().collect();
        }
        self.0.violations.iter().take(MAX_NAMED).map(|it| violation(anomaly_name(&it.kind()), it.to_string())).collect()
    }

    fn to_edn(&self) -> Value {
        let report = |FactReport { host, about, time_us, value, .. }: &_| {
            let entries = [
                ("host", Value::str(host.as_str())),
                ("time", Value::Int(time_us * 1_000)),
                ("value", Value::str(value.as_str())),
            ];
            Value::record(entries.into_iter().chain(about.as_deref().map(|node| ("for", Value::str(node)))))
        };
        let violation = |it @ FactViolation { rule, key, silent, .. }: &FactViolation| {
            let entries = [
                ("rule", Value::keyword(rule.name())),
                ("key", Value::str(key.as_str())),
                ("reports", Value::Vector(it.distinct_reports().iter().map(report).collect())),
            ];
            Value::record(entries.into_iter().chain(silent.as_deref().map(|node| ("silent", Value::str(node)))))
        };
        let entries = [
            ("valid?", self.verdict().to_value()),
            ("count", Value::count(self.0.count)),
            ("violations", Value::Vector(self.0.violations.iter().map(violation).collect())),
        ];
        Value::record(entries.into_iter().chain(self.0.describe_malformed().map(|why| ("error", Value::str(why)))))
    }
}
