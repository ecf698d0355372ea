//! Judges the assertions that the programs of a test have made.

use gossip_gloomers_checker::check::{CheckReport, Verdict, Violation};
use gossip_gloomers_checker::edn::Value;

use super::anomaly_name;
use super::check_outcome::violation;
use crate::cluster::assertions::{self, Assertion, Assertions, Location};
use crate::runner::{Outcome, TestConfig};
use crate::workload::WorkloadKind;

/// The maximum number of violations that the check's one-line reason names. The explanations cover all of them.
const MAX_NAMED: usize = 3;

/// The results have times in nanoseconds, like the history.
const NANOS_PER_MICRO: i64 = 1_000;

/// The report of [`Check::Assertions`](super::Check::Assertions).
#[derive(Debug)]
pub struct AssertionsReport {
    assertions: Assertions,
    /// Whether the test has no other checker, so that it checks nothing unless an assertion is evaluated.
    is_only_checker: bool,
}

impl AssertionsReport {
    /// Returns the report of a test, or `None` if the test did not collect assertions.
    pub fn of(outcome: &Outcome, config: &TestConfig) -> Option<Self> {
        let is_only_checker =
            config.workload == WorkloadKind::Custom && config.checker.is_none() && outcome.extended.facts.is_none();
        outcome.extended.assertions.clone().map(|assertions| Self { assertions, is_only_checker })
    }

    /// Returns whether a line could not be read that may have reported a violation.
    pub const fn is_incomplete(&self) -> bool {
        self.assertions.has_unreadable_assertion
    }

    /// Returns the reason why the verdict is unknown if no assertion is violated.
    fn doubt(&self) -> Option<Violation> {
        if self.is_incomplete() {
            Some(violation("unreadable", "an assertion could not be read, and may have been violated".to_owned()))
        } else if self.is_only_checker && !self.assertions.has_evaluations {
            let sentence = "no assertion was evaluated, and the test has no other checker";
            Some(violation("none-evaluated", sentence.to_owned()))
        } else {
            None
        }
    }
}

impl CheckReport for AssertionsReport {
    fn verdict(&self) -> Verdict {
        if !self.assertions.violations.is_empty() {
            Verdict::False
        } else if self.doubt().is_some() {
            Verdict::Unknown
        } else {
            Verdict::True
        }
    }

    fn violations(&self) -> Vec<Violation> {
        if self.assertions.violations.is_empty() {
            return self.doubt().into_iter().collect();
        }
        all_violations(&self.assertions).take(MAX_NAMED).collect()
    }

    fn to_edn(&self) -> Value {
        let Assertions { known, violations, .. } = &self.assertions;
        let unreached = known
            .iter()
            .filter(|(assertion, usage)| assertion.kind.must_be_reached() && !usage.is_reached)
            .map(|(assertion, usage)| Value::record(identifying_entries(assertion, usage.location.as_ref())));

        let mut entries = vec![
            ("valid?", self.verdict().to_value()),
            ("count", Value::count(known.len())),
            ("violations", Value::Vector(violations.iter().map(violation_to_edn).collect())),
            ("unreached", Value::Vector(unreached.collect())),
        ];
        if violations.is_empty()
            && let Some(doubt) = self.doubt()
        {
            entries.push(("error", Value::str(doubt.sentence)));
        }
        Value::record(entries)
    }
}

/// Describes each violated assertion. The assertion's message serves as the name of the anomaly.
pub(super) fn all_violations(assertions: &Assertions) -> impl Iterator<Item = Violation> {
    assertions.violations.iter().map(|it| violation(anomaly_name(&it.assertion.message), it.to_string()))
}

/// Returns an element of `:violations` in the results.
fn violation_to_edn(violation: &assertions::Violation) -> Value {
    let mut entries = identifying_entries(&violation.assertion, violation.location.as_ref());
    entries.extend([
        ("host", Value::str(violation.host.as_str())),
        ("time", Value::Int(violation.time_us * NANOS_PER_MICRO)),
        ("other-hosts", Value::lines(violation.other_hosts.clone())),
    ]);
    if let Some(details) = violation.details.as_deref() {
        entries.push(("details", Value::str(details)));
    }
    Value::record(entries)
}

/// Returns the entries that identify an assertion in the results.
fn identifying_entries(assertion: &Assertion, location: Option<&Location>) -> Vec<(&'static str, Value)> {
    let mut entries =
        vec![("kind", Value::keyword(assertion.kind.name())), ("message", Value::str(assertion.message.as_str()))];
    if let Some(location) = location {
        entries.push(("file", Value::str(location.file.as_str())));
        entries.push(("line", Value::Int(location.line.into())));
    }
    entries
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::assertions::Kind;
    use crate::cluster::assertions::testing::reported;

    #[test]
    fn a_violation_fails_and_a_test_that_may_have_missed_one_is_unknown() {
        let verdict = |condition, is_only_checker, has_unreadable_assertion| {
            let mut assertions = reported(&[(Kind::Always, "m", condition)]);
            assertions.has_unreadable_assertion = has_unreadable_assertion;
            let report = AssertionsReport { assertions, is_only_checker };
            assert_eq!(report.violations().is_empty(), report.verdict() == Verdict::True);
            report.verdict()
        };
        assert_eq!([verdict(None, false, false), verdict(Some(true), true, false)], [Verdict::True; 2]);
        assert_eq!([verdict(None, true, false), verdict(Some(true), false, true)], [Verdict::Unknown; 2]);
        assert_eq!(verdict(Some(false), true, true), Verdict::False);
    }

    #[test]
    fn the_first_violations_make_up_the_signature() {
        let assertions = reported(&["d", "c", "b", "a"].map(|message| (Kind::Always, message, Some(false))));
        let named = AssertionsReport { assertions, is_only_checker: false }.violations();
        assert_eq!(named.iter().map(|it| it.anomaly.name()).collect::<Vec<_>>(), ["d", "c", "b"]);
    }
}
