//! Describes a test's failure.

use std::collections::BTreeSet;
use std::fmt;

use gossip_gloomers_checker::check::{CheckReport, Verdict};
use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::quote::truncate_chars;
use serde::{Deserialize, Serialize};

use super::kind::{FailureKind, KindSource};
use super::{Check, CheckOutcome};
use crate::cluster::OutputTail;
use crate::cluster::crash_output::{CrashIdentity, cause};
use crate::runner::{Crash, TestError};

/// The maximum number of characters of a finding or of a node's output that a description quotes.
const MAX_QUOTE: usize = 160;

/// The failure of one check, or the crashes of a test.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// The kinds of failure, of which there is at least one.
    pub kinds: Vec<FailureKind>,
    /// The name that release `e22a2617` gave the first kind, if it was another. Only `--known` reads it.
    pub former_name: Option<FailureKind>,
    pub signature: Signature,
    /// A one-line description.
    pub description: String,
}

/// The form in which results and reports store a failure. To compare failures, use their [kinds](FailureKind).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Signature {
    /// The [name](KindSource::name) of the part of the judge that found the failure.
    check: String,
    /// The names of the anomalies, or the identities of the crashes.
    anomalies: BTreeSet<String>,
}

impl Signature {
    pub fn new<S: Into<String>>(check: &str, anomalies: impl IntoIterator<Item = S>) -> Self {
        Self { check: check.to_owned(), anomalies: anomalies.into_iter().map(Into::into).collect() }
    }

    /// Returns the kinds of a failure in the report of an earlier release, which stored only its signature.
    pub fn stored_kinds(&self) -> Vec<FailureKind> {
        let anomalies: Vec<_> = self.anomalies.iter().map(String::as_str).collect();
        FailureKind::of_anomalies(KindSource::named(&self.check), &anomalies)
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
        let (check, anomalies) = (outcome.check, &outcome.anomalies);
        let is_renamed = outcome.refined.iter().any(|kind| kind.is_of(&[check]));
        Self {
            kinds: outcome.kinds(),
            former_name: is_renamed.then(|| FailureKind::of_check(check, anomalies).swap_remove(0)),
            signature: Signature::new(check.name(), anomalies.iter().copied()),
            description: format!("{prefix}{}", truncate_chars(&outcome.why, MAX_QUOTE)),
        }
    }

    /// Returns the failure of a test with these crashes, or `None` if there were none.
    pub fn of_crashes(crashes: &[Crash]) -> Option<Self> {
        let Crash { node, status, after, output_tail } = crashes.first()?;
        let identities = crashes.iter().map(|crash| CrashIdentity::of(&crash.output_tail.stderr, &crash.status));
        let seconds = after.as_secs_f64();
        let description = format!("{node} crashed after {seconds:.1} s ({status}){}", stderr(output_tail));
        let former_name = cause(&output_tail.stderr).unwrap_or_default().replace(|it: char| it.is_ascii_digit(), "");
        let former_name = Some(FailureKind::new(KindSource::Crash, &former_name));
        Some(Self { former_name, ..Self::of_identities(&identities.collect::<Vec<_>>(), description) })
    }

    /// Returns the failure of at least one crash.
    pub fn of_identities(crashes: &[CrashIdentity], description: String) -> Self {
        let signature = Signature::new(KindSource::Crash.name(), crashes.iter().map(ToString::to_string));
        Self { kinds: crashes.iter().map(FailureKind::of_crash).collect(), former_name: None, signature, description }
    }

    /// Returns the failure of a test that has this crash and this report on its assertions or its facts. A violation
    /// is the more specific symptom, so it determines the kind.
    pub(super) fn with_violations(self, check: Check, report: Option<impl CheckReport>) -> Self {
        let Some(report) = report.filter(|report| report.verdict() == Verdict::False) else { return self };
        let violated = Self::of_check(&CheckOutcome::of(check, &report.violations(), &[]));
        Self { description: format!("{violated}; {self}"), ..violated }
    }

    /// Returns the failure of a test that ended with `error`.
    pub fn of_error(error: &TestError) -> Self {
        let (anomaly, description) = describe(error);
        let signature = Signature::new(KindSource::Start.name(), [anomaly]);
        let (general, crash) =
            (FailureKind::new(KindSource::Start, anomaly), FailureKind::of_unready(KindSource::Start, error));
        let former_name = crash.is_some().then(|| general.clone());
        Self { kinds: vec![crash.unwrap_or(general)], former_name, signature, description }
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
    fn a_kind_ignores_values() {
        let lost = |sentence| failure(Check::Workload, &["lost"], sentence);
        assert_eq!(lost("values lost (2): 1, 2").kinds, lost("values lost (1): 7").kinds);
        assert_eq!(lost("values lost (2): 1, 2").to_string(), "invalid: values lost (2): 1, 2");
    }

    #[test]
    fn a_crash_during_the_start_is_known_by_its_place_and_by_its_former_name() {
        let stderr = ["  File \"/a.py\", line 1, in load", "KeyError: 1"].map(str::to_owned).into();
        let output_tail = OutputTail { stderr, ..OutputTail::default() };
        let failure = Failure::of_error(&TestError::Unready { node: "n0".into(), what: String::new(), output_tail });
        assert_eq!(failure.kinds[0].to_string(), "start:KeyError@a.py:load");
        assert_eq!(failure.former_name.map(String::from).as_deref(), Some("start:not-ready"));
    }

    #[test]
    fn a_long_description_is_truncated() {
        let description = failure(Check::Workload, &["lost"], &"1, ".repeat(1000)).to_string();
        assert!(description.ends_with('…') && description.len() < 2 * MAX_QUOTE, "{description}");
    }
}
