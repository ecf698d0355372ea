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
        } else {
            let sentence = || "no assertion was evaluated, and the test has no other checker".to_owned();
            (self.is_only_checker && !self.assertions.has_evaluations).then(|| violation("none-evaluated", sentence()))
        }
    }
}

impl CheckReport for AssertionsReport {
    fn verdict(&self) -> Verdict {
        match (self.assertions.violations.is_empty(), self.doubt()) {
            (false, _) => Verdict::False,
            (true, Some(_)) => Verdict::Unknown,
            (true, None) => Verdict::True,
        }
    }

    fn violations(&self) -> Vec<Violation> {
        if self.assertions.violations.is_empty() {
            return self.doubt().into_iter().collect();
        }
        let named = self.assertions.violations.iter().take(MAX_NAMED);
        named.map(|it| violation(anomaly_name(&it.assertion.message), it.to_string())).collect()
    }

    fn to_edn(&self) -> Value {
        let Assertions { known, violations, .. } = &self.assertions;
        let violation = |assertions::Violation { assertion, host, time_us, details, location, other_hosts }: &_| {
            let own = [
                ("host", Value::str(host.as_str())),
                ("time", Value::Int(time_us * 1_000)),
                ("other-hosts", Value::lines(other_hosts.clone())),
            ];
            let details = details.as_deref().map(|details| ("details", Value::str(details)));
            Value::record(entries(assertion, location.as_ref()).chain(own).chain(details))
        };
        let unreached = known.iter().filter(|(assertion, usage)| assertion.kind.must_be_reached() && !usage.is_reached);
        let unreached = unreached.map(|(assertion, usage)| Value::record(entries(assertion, usage.location.as_ref())));
        let error = self.doubt().filter(|_| violations.is_empty()).map(|it| ("error", Value::str(it.sentence)));
        let entries = [
            ("valid?", self.verdict().to_value()),
            ("count", Value::count(known.len())),
            ("violations", Value::Vector(violations.iter().map(violation).collect())),
            ("unreached", Value::Vector(unreached.collect())),
        ];
        Value::record(entries.into_iter().chain(error))
    }
}

/// Returns the entries that identify an assertion in the results.
fn entries(assertion: &Assertion, location: Option<&Location>) -> impl Iterator<Item = (&'static str, Value)> + use<> {
    let location = location.map(|it| [("file", Value::str(it.file.as_str())), ("line", Value::Int(it.line.into()))]);
    let name = [("kind", Value::keyword(assertion.kind.name())), ("message", Value::str(assertion.message.as_str()))];
    name.into_iter().chain(location.into_iter().flatten())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::assertions::Kind;
    use crate::cluster::assertions::testing::reported;

    #[test]
    fn a_violation_fails_and_a_test_that_may_have_missed_one_is_undecided() {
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
