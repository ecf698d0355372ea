//! Splits the failure of a test into kinds, by which a swarm groups its tests.
//!
//! A signature names only the first check that failed. A test has a kind for each anomaly of each failed check, except
//! for the checks that merely follow from another one.

use std::collections::BTreeSet;
use std::fmt;

use gossip_gloomers_checker::check::set_full::SetAnomaly;
use gossip_gloomers_checker::check::{CheckReport, Violation};
use serde::{Deserialize, Serialize};

use super::checks::violation;
use super::progress::NO_PROGRESS;
use super::{Assessment, Check, CheckOutcome, CheckResult, Failure, Judgement, Signature, anomaly_name};
use crate::runner::{Outcome, is_flood};

/// The maximum number of characters of an anomaly in the name of a kind. A hash stands for the rest.
const MAX_ANOMALY_CHARS: usize = 60;

/// The anomaly of a set in which no value became stable. It says nothing new if values were lost.
const NONE_STABLE: &str = "none-stable";

/// The anomalies of values that may only be delayed, if the test was cut short.
const NEED_RECOVERY: [&str; 3] = ["lost", NONE_STABLE, "unseen"];

/// The name of a kind of failure, such as `facts:agree-leader`. Users keep these names in their configuration files.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct FailureKind(String);

impl FailureKind {
    pub fn new(check: &str, anomaly: &str) -> Self {
        // A missing value counts as lost only if its node happens to be read last, which the seed decides.
        if check == Check::Gloomers.name() && anomaly == SetAnomaly::Missing.name() {
            return Self::new(Check::Workload.name(), "lost");
        }
        // Two assertions may differ only in their comparison.
        let words = anomaly.split(|letter: char| !letter.is_alphanumeric() && !"_<=>!".contains(letter));
        let mut name = words.filter(|word| !word.is_empty()).collect::<Vec<_>>().join("-");
        if let Some((end, _)) = name.char_indices().nth(MAX_ANOMALY_CHARS) {
            let hash = name.bytes().fold(0_u32, |hash, byte| hash.wrapping_mul(31).wrapping_add(byte.into()));
            name = format!("{}-{hash:08x}", &name[..end]);
        }
        let is_plain = name.is_empty() || name == check || check == Check::Flood.name();
        Self(if is_plain { check.to_owned() } else { format!("{check}:{name}") })
    }

    /// Returns the kind of a cluster in which no node serves some type of request.
    pub fn of_cluster_stall() -> Self {
        Self::new(Check::Progress.name(), NO_PROGRESS)
    }

    /// Returns a kind for each anomaly of a signature, and at least one.
    pub fn of_signature(Signature { check, anomalies }: &Signature) -> Vec<Self> {
        let is_lost = anomalies.contains("lost");
        let names = anomalies.iter().map(String::as_str).filter(|name| !is_lost || *name != NONE_STABLE);
        names.chain(anomalies.is_empty().then_some("")).map(|anomaly| Self::new(check, anomaly)).collect()
    }

    /// Returns the kinds of one failure of a run, of which there is at least one.
    pub fn of_failure(Failure { signature, .. }: &Failure, outcome: &Outcome) -> Vec<Self> {
        // A flood that cuts a long test short may let a small one run to its end.
        let floods = signature.is_of(Check::Completed) && outcome.aborted_by.as_ref().is_some_and(is_flood);
        if floods { vec![Self::new(Check::Flood.name(), "")] } else { Self::of_signature(signature) }
    }

    /// Returns the name of the check, as a signature has it.
    pub fn check(&self) -> &str {
        self.0.split_once(':').map_or(&self.0, |(check, _)| check)
    }

    /// Returns whether the workload's checker found this kind in the history.
    pub fn is_of_history(&self) -> bool {
        Check::OF_HISTORY.map(Check::name).contains(&self.check())
    }

    /// Returns whether `pattern` is this name, or its start followed by `*`.
    pub fn matches(&self, pattern: &str) -> bool {
        pattern.strip_suffix('*').map_or(self.0 == pattern, |start| self.0.starts_with(start))
    }

    /// Returns the failure of this kind, if a test has one.
    pub fn find(&self, outcome: &Outcome, judgement: &Judgement) -> Option<Failure> {
        failures_by_kind(outcome, judgement).into_iter().find_map(|(kind, failure)| (kind == *self).then_some(failure))
    }
}

impl fmt::Display for FailureKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The values of `--known`, each of which is a [pattern](FailureKind::matches).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownKinds(pub BTreeSet<String>);

impl KnownKinds {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn contains(&self, kind: &FailureKind) -> bool {
        self.0.iter().any(|pattern| kind.matches(pattern))
    }
}

/// Returns the first failure of each kind that a test has. A likely cause precedes its effects.
pub fn failures_by_kind(outcome: &Outcome, judgement: &Judgement) -> Vec<(FailureKind, Failure)> {
    let failures: Vec<Failure> = match judgement {
        Judgement::Checked(assessment) => of_checks(outcome, assessment),
        Judgement::Broken { failure, .. } if outcome.crashes.is_empty() => vec![failure.clone()],
        Judgement::Broken { invalid_history, .. } => {
            let reported = [Check::Assertions, Check::Facts].map(|check| each(check, &reported(check, outcome)));
            let crashes = outcome.crashes.chunks(1).filter_map(Failure::of_crashes);
            let checked = invalid_history.iter().flat_map(|assessment| of_checks(outcome, assessment));
            let anomalies = checked.filter(|it| Check::OF_HISTORY.iter().any(|check| it.signature.is_of(*check)));
            reported.into_iter().flatten().chain(crashes).chain(anomalies).collect()
        }
    };
    let (mut all, mut skipped) = (Vec::new(), BTreeSet::new());
    if outcome.requests.final_phase.is_empty() && failures.iter().any(|it| it.signature.is_of(Check::Completed)) {
        skipped.extend(NEED_RECOVERY.map(|anomaly| FailureKind::new(Check::Workload.name(), anomaly)));
    }
    for failure in failures {
        let kinds = FailureKind::of_failure(&failure, outcome);
        all.extend(kinds.into_iter().filter(|kind| skipped.insert(kind.clone())).map(|kind| (kind, failure.clone())));
    }
    all
}

fn of_checks(outcome: &Outcome, assessment: &Assessment) -> Vec<Failure> {
    let Assessment { results, checks, warnings, .. } = assessment;
    // A caveat fails a regression test even without `--strict`.
    let all = checks.iter().chain(warnings.iter().filter(|it| it.check.is_caveat()));
    let mut failed: Vec<_> = all.filter(|it| it.result == CheckResult::Failed).collect();
    failed.sort_by_key(|it| it.check.rank());
    let split = |it: &&CheckOutcome| {
        let added = results.added.iter().find(|added| added.check == it.check).map(|added| &*added.report);
        let report = added.or_else(|| (it.check == Check::Workload).then_some(&*results.workload));
        let mut violations = report.map_or_else(|| reported(it.check, outcome), CheckReport::violations);
        // An excuse may have removed some anomalies from the outcome.
        violations.retain(|violation| report.is_none() || it.anomalies.contains(&violation.anomaly));
        violations.retain(|violation| violation.anomaly != NONE_STABLE || !it.anomalies.contains(&"lost"));
        if violations.len() > 1 { each(it.check, &violations) } else { vec![Failure::of_check(it)] }
    };
    failed.iter().filter(|it| !failed.iter().any(|cause| follows_from(it.check, cause.check))).flat_map(split).collect()
}

/// Returns all violated assertions or facts, whereas the outcome of their check names only the first few.
fn reported(check: Check, Outcome { extended, .. }: &Outcome) -> Vec<Violation> {
    let assertions = extended.assertions.iter().filter(|_| check == Check::Assertions).flat_map(|it| &it.violations);
    let facts = extended.facts.iter().filter(|_| check == Check::Facts).flat_map(|it| &it.violations);
    let assertions = assertions.map(|it| violation(anomaly_name(&it.assertion.message), it.to_string()));
    assertions.chain(facts.map(|it| violation(anomaly_name(&it.kind()), it.to_string()))).collect()
}

/// Returns a failure for each violation.
fn each(check: Check, violations: &[Violation]) -> Vec<Failure> {
    violations.chunks(1).map(|one| Failure::of_check(&CheckOutcome::of(check, one, &[]))).collect()
}

/// Returns whether `effect` is expected to fail once `cause` has failed. No failure explains an anomaly in the history,
/// and a violated fact or assertion explains nothing, because it may be harmless.
fn follows_from(effect: Check, cause: Check) -> bool {
    use Check::{Availability, Completed, Converged, Evidence, FinalReads, Flood, Gloomers, Muted, Progress, Stats};
    let stops_nodes = matches!(cause, Completed | Muted | Flood);
    let stops_service = stops_nodes || matches!(cause, Progress | Evidence | Stats);
    let spoils_data = matches!(cause, Check::Workload | Gloomers | Converged);
    let is_explained = stops_service && matches!(effect, Converged | FinalReads | Evidence | Stats | Availability)
        || spoils_data && matches!(effect, Converged | FinalReads)
        || (effect, cause) == (Check::Unread, Check::Threads);
    is_explained && cause.rank() < effect.rank() || stops_nodes && effect == Progress
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(check: &str, anomaly: &str) -> String {
        FailureKind::new(check, anomaly).to_string()
    }

    #[test]
    fn a_name_is_one_word_without_commas() {
        assert_eq!(name("facts", "agree leader"), "facts:agree-leader");
        assert_eq!(name("crashed", "KeyError: ('a', )\n"), "crashed:KeyError-a");
        assert_eq!([name("crashed", ""), name("muted", "muted")], ["crashed", "muted"]);
        assert_eq!(name("gloomers", "missing"), name("workload", "lost"));
        assert_ne!(name("assertions", "a < b"), name("assertions", "a > b"));
    }

    #[test]
    fn long_names_are_cut_but_stay_distinct() {
        let start = "é".repeat(MAX_ANOMALY_CHARS);
        let [whole, first, second] = ["", "a", &"b".repeat(99)].map(|end| name("crashed", &format!("{start}{end}")));
        assert_eq!(whole, format!("crashed:{start}"));
        assert!(first != second && first.len() == second.len(), "{first} {second}");
    }

    #[test]
    fn a_stall_explains_failed_reads_but_not_a_lost_write() {
        assert!(follows_from(Check::FinalReads, Check::Progress) && follows_from(Check::Converged, Check::Workload));
        assert!(!follows_from(Check::Workload, Check::Progress) && !follows_from(Check::Gloomers, Check::Progress));
        assert!(!follows_from(Check::Progress, Check::Workload) && !follows_from(Check::Converged, Check::Facts));
    }
}
