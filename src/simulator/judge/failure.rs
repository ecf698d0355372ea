//! Describes a test's failure.

use std::collections::BTreeSet;
use std::fmt;

use gossip_gloomers_checker::check::{CheckReport, Verdict};
use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::quote::truncate_chars;
use serde::{Deserialize, Serialize};

use super::failure_kind::{Aliases, FailureKind, KindSource};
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
    /// The other names of the first kind.
    pub aliases: Aliases,
    /// The part of the judge that found the failure.
    source: KindSource,
    /// The names of the anomalies or the crashes as they were found. A kind may shorten, merge or refine them.
    anomalies: Vec<String>,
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
    /// Returns the form in which a file stores the failure.
    pub fn signature(&self) -> Signature {
        Signature::new(self.source.name(), &self.anomalies)
    }

    /// Converts the outcome of a failed check into a failure.
    pub fn of_check(outcome: &CheckOutcome) -> Self {
        let check = outcome.check;
        let anomalies = outcome.anomaly_names();

        // A refined kind, such as `sum-too-low`, replaces the name of the check's first anomaly, which an earlier
        // release used. Keep that name as an alias, so that `--known` still accepts it.
        let mut aliases = Aliases::default();
        if outcome.refined_kinds.iter().any(|kind| kind.is_of(&[check])) {
            aliases.former_name = FailureKind::of_check(check, &anomalies).into_iter().next();
        }

        let prefix = if check.is_strict() { "" } else { "invalid: " };
        Self {
            kinds: outcome.kinds(),
            aliases,
            source: KindSource::Check(check),
            anomalies: anomalies.into_iter().map(str::to_owned).collect(),
            description: format!("{prefix}{}", truncate_chars(&outcome.why, MAX_QUOTE)),
        }
    }

    /// Returns the failure of a test with these crashes, or `None` if there were none. Each crash has a kind, but the
    /// description and the aliases are those of the first.
    pub fn of_crashes(crashes: &[Crash]) -> Option<Self> {
        let Crash { node, status, after, output_tail } = crashes.first()?;
        let seconds = after.as_secs_f64();
        let description = format!("{node} crashed after {seconds:.1} s ({status}){}", stderr_clause(output_tail));
        let identities: Vec<_> =
            crashes.iter().map(|crash| CrashIdentity::of(&crash.output_tail.stderr, &crash.status)).collect();
        let mut failure = Self::of_identities(&identities, description);

        // An earlier release named a crash after its message, without the digits.
        let message = cause(&output_tail.stderr).unwrap_or_default().replace(|it: char| it.is_ascii_digit(), "");
        failure.aliases = Aliases {
            former_name: Some(FailureKind::new(KindSource::Crash, &message)),
            caller_name: failure.kinds[0].in_own_code(&output_tail.stderr, status),
        };
        Some(failure)
    }

    /// Returns the failure of at least one crash.
    pub fn of_identities(crashes: &[CrashIdentity], description: String) -> Self {
        Self {
            kinds: crashes.iter().map(FailureKind::of_crash).collect(),
            aliases: Aliases::default(),
            source: KindSource::Crash,
            anomalies: crashes.iter().map(ToString::to_string).collect(),
            description,
        }
    }

    /// Combines this crash with the `report` on the test's assertions or facts. Returns the crash unchanged unless the
    /// report has a violation.
    ///
    /// A violation is more specific than a crash, so the result has the violation's kind. Its description mentions
    /// both.
    pub(super) fn with_violations(self, check: Check, report: Option<impl CheckReport>) -> Self {
        let Some(report) = report.filter(|report| report.verdict() == Verdict::False) else { return self };
        let violated = Self::of_check(&CheckOutcome::of(check, &report.violations(), &[]));
        Self { description: format!("{violated}; {self}"), ..violated }
    }

    /// Returns the failure of a test that ended with `error`.
    pub fn of_error(error: &TestError) -> Self {
        let (anomaly, description) = describe_error(error);
        let source = KindSource::Start;
        let general = FailureKind::new(source, anomaly);
        // A stack trace gives a more specific kind, and `--known` still accepts the general one.
        let (kind, former_name) = match FailureKind::of_unready(source, error) {
            Some(crash) => (crash, Some(general)),
            None => (general, None),
        };
        let aliases = Aliases { former_name, caller_name: None };
        Self { kinds: vec![kind], aliases, source, anomalies: vec![anomaly.to_owned()], description }
            .with_caller_name(error)
    }

    /// Adds the alias of a node that crashed in an installed package before it was ready, if `error` describes one.
    pub(super) fn with_caller_name(mut self, error: &TestError) -> Self {
        if let TestError::Unready { output_tail, .. } = error {
            self.aliases.caller_name = self.kinds[0].in_own_code(&output_tail.stderr, "");
        }
        self
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.description)
    }
}

/// Returns the anomaly name for an error that ended a test, and a description that includes the node's crash output.
pub(super) fn describe_error(error: &TestError) -> (&'static str, String) {
    match error {
        TestError::Unready { output_tail, .. } => ("not-ready", format!("{error}{}", stderr_clause(output_tail))),
        TestError::Client(_, output_tail) => ("client-failed", format!("{error}{}", stderr_clause(output_tail))),
        TestError::Start { .. } => ("not-started", error.to_string()),
        TestError::Deserted | TestError::Settled | TestError::InvalidConfig(_) | TestError::Halt(_) => {
            ("aborted", error.to_string())
        }
    }
}

/// Returns a clause that quotes the error in a node's stderr, or an empty string if there is none.
fn stderr_clause(output_tail: &OutputTail) -> String {
    let Some(cause) = cause(&output_tail.stderr) else { return String::new() };
    let words: Vec<_> = cause.split(' ').map(without_registry).collect();
    format!("; it wrote to stderr: {}", truncate_chars(&words.join(" "), MAX_QUOTE))
}

/// Shortens a path in cargo's registry to the part that starts with the crate, which leaves room for the message.
fn without_registry(word: &str) -> &str {
    if word.starts_with('/')
        && let Some((_, in_sources)) = word.split_once("/registry/src/")
        && let Some((_registry, from_crate)) = in_sources.split_once('/')
    {
        return from_crate;
    }
    word
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::judge::check_outcome::violation;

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
        let failure = Failure::of_error(&TestError::Unready {
            node: "n0".into(),
            what: String::new(),
            output_tail,
            is_silent: false,
        });
        assert_eq!(failure.kinds[0].to_string(), "start:KeyError@a.py:load");
        assert_eq!(failure.aliases.former_name.map(String::from).as_deref(), Some("start:not-ready"));
    }

    #[test]
    fn a_long_description_is_truncated() {
        let description = failure(Check::Workload, &["lost"], &"1, ".repeat(1000)).to_string();
        assert!(description.ends_with('…') && description.len() < 2 * MAX_QUOTE, "{description}");
    }
}
