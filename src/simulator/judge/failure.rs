//! Describes a test's failure, and derives the signature by which the shrinker and the experiments recognize the same
//! failure in another run.

use std::collections::BTreeSet;
use std::fmt;

use gossip_gloomers_checker::check::{CheckReport, Verdict};
use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::quote::truncate_chars;
use serde::{Deserialize, Serialize};

use super::{Check, CheckOutcome};
use crate::cluster::OutputTail;
use crate::cluster::crash_output::{cause, cause_signature};
use crate::runner::{Crash, TestError};

/// The maximum number of characters of a finding or of a node's output that a description quotes.
const MAX_QUOTE: usize = 160;

/// The check in the signature of a crash.
const CRASHED: &str = "crashed";

/// The failure of a test.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// The kind of failure.
    pub signature: Signature,
    /// A one-line description.
    pub description: String,
}

/// Identifies a kind of failure, independently of the nodes, values and times involved.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Signature {
    /// The name of the failed check, or `crashed`, or `start` if the test could not start.
    pub(super) check: String,
    /// The names of the anomalies. For a crash, the nodes' last error messages with numbers removed.
    pub(super) anomalies: BTreeSet<String>,
}

impl Signature {
    pub fn new<S: Into<String>>(check: &str, anomalies: impl IntoIterator<Item = S>) -> Self {
        Self { check: check.to_owned(), anomalies: anomalies.into_iter().map(Into::into).collect() }
    }

    /// Returns whether two tests fail in the same way: the same check failed, with at least one anomaly in common. A
    /// smaller test often shows only some of a larger test's anomalies.
    pub fn matches(&self, other: &Self) -> bool {
        self == other || self.check == other.check && !self.anomalies.is_disjoint(&other.anomalies)
    }

    /// Returns whether `check` is the check that failed.
    pub fn is_of(&self, check: Check) -> bool {
        self.check == check.name()
    }

    pub fn is_crash(&self) -> bool {
        self.check == CRASHED
    }

    pub fn anomalies(&self) -> impl Iterator<Item = &str> {
        self.anomalies.iter().map(String::as_str)
    }

    /// Returns the `:signature` entry of the results map.
    pub fn to_edn(&self) -> Value {
        let anomalies = Value::lines(self.anomalies.iter().cloned().collect());
        Value::record([("check", self.check.as_str().into()), ("anomalies", anomalies)])
    }
}

impl Failure {
    /// Returns the failure that a failed check describes.
    pub fn of_check(outcome: &CheckOutcome) -> Self {
        let prefix = if outcome.check.is_strict() { "" } else { "invalid: " };
        Self {
            signature: Signature::new(outcome.check.name(), outcome.anomalies.iter().copied()),
            description: format!("{prefix}{}", truncate_chars(&outcome.why, MAX_QUOTE)),
        }
    }

    /// Returns the failure of a test with these crashes, or `None` if there were none.
    pub fn of_crashes(crashes: &[Crash]) -> Option<Self> {
        let Crash { node, status, after, output_tail } = crashes.first()?;
        let kinds = crashes.iter().map(|crash| cause_signature(&crash.output_tail.stderr));
        let seconds = after.as_secs_f64();
        let description = format!("{node} crashed after {seconds:.1} s ({status}){}", stderr(output_tail));
        Some(Self { signature: Signature::new(CRASHED, kinds), description })
    }

    /// Returns the failure of a test that has this crash and this report on its assertions or its facts. A violation
    /// is the more specific symptom, so it determines the signature.
    pub(super) fn with_violations(self, check: Check, report: Option<impl CheckReport>) -> Self {
        let Some(report) = report.filter(|report| report.verdict() == Verdict::False) else { return self };
        let Self { signature, description } = Self::of_check(&CheckOutcome::of(check, &report.violations(), &[]));
        Self { signature, description: format!("{description}; {self}") }
    }

    /// Returns the failure of a test that ended with `error`.
    pub fn of_error(error: &TestError) -> Self {
        let (anomaly, description) = describe(error);
        Self { signature: Signature::new("start", [anomaly]), description }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.description)
    }
}

/// Returns the anomaly name for an error that ended a test, and a description that includes the node's crash output.
pub(super) fn describe(error: &TestError) -> (&'static str, String) {
    match error {
        TestError::Unready { output_tail, .. } => ("not-ready", format!("{error}{}", stderr(output_tail))),
        TestError::Client(_, output_tail) => ("client-failed", format!("{error}{}", stderr(output_tail))),
        TestError::Start { .. } => ("not-started", error.to_string()),
        TestError::Deserted | TestError::InvalidConfig(_) | TestError::Halt(_) => ("aborted", error.to_string()),
    }
}

/// Returns a clause that quotes the error in a node's stderr, or an empty string if there is none.
fn stderr(output_tail: &OutputTail) -> String {
    cause(&output_tail.stderr)
        .map_or_else(String::new, |cause| format!("; it wrote to stderr: {}", truncate_chars(&cause, MAX_QUOTE)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::judge::checks::violation;

    fn failure(check: Check, anomalies: &[&'static str], sentence: &str) -> Failure {
        let violations: Vec<_> = anomalies.iter().map(|anomaly| violation(anomaly, sentence.to_owned())).collect();
        Failure::of_check(&CheckOutcome::of(check, &violations, &[]))
    }

    #[test]
    fn a_signature_ignores_values() {
        let lost = |sentence| failure(Check::Workload, &["lost"], sentence);
        assert_eq!(lost("values lost (2): 1, 2").signature, lost("values lost (1): 7").signature);
        assert_eq!(lost("values lost (2): 1, 2").to_string(), "invalid: values lost (2): 1, 2");
    }

    #[test]
    fn signatures_match_if_the_same_check_found_a_common_anomaly() {
        let signature = |check, anomalies: &[&'static str]| failure(check, anomalies, "").signature;
        let unseen = signature(Check::Workload, &["unseen"]);
        assert!(unseen.matches(&signature(Check::Workload, &["lost-write", "unseen"])));
        assert!(!unseen.matches(&signature(Check::Workload, &["lost-write"])));
        assert!(!unseen.matches(&signature(Check::Gloomers, &["unseen"])));
    }

    #[test]
    fn a_long_description_is_truncated() {
        let description = failure(Check::Workload, &["lost"], &"1, ".repeat(1000)).to_string();
        assert!(description.ends_with('…') && description.len() < 2 * MAX_QUOTE, "{description}");
    }
}
