//! Derives what counts as a pass, and everything that a report says about a verdict, so that the commands and the
//! formats cannot disagree.

use gossip_gloomers_checker::check::{CheckError, Verdict};
use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_runtime::time::Duration;

use super::assessment::{Assessment, EarlyEnd};
use super::check_outcome::{CheckOutcome, CheckResult};
use super::check_table::Check;
use super::distinct_failures::failures_by_kind;
use super::evidence_checks::first_success;
use super::exit_status::{status_of, status_of_early_end};
use super::{AssertionsReport, FactsReport, Failure, Judgement, KnownKinds, Mode, Need, RequiredBy, Standard};
use crate::nemesis::{Fault, FaultSpans, SpanKind};
use crate::runner::{Outcome, TestConfig};

/// The verdict on one run of a swarm or a regression test. Unlike in a plain test, a [caveat](Assessment::caveat) fails
/// the run, and a pass needs evidence.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RunVerdict {
    Passed {
        /// Whether the run is that of a plan whose partitions dropped nothing.
        has_idle_partition: bool,
    },
    Failed(Failure),
    Undecided {
        reason: String,
        /// Whether the user's checker gave no usable answer, an assertion or a fact could not be read, or a failure in
        /// real time did not recur. That may hide the very failure that shows a bug, so other runs cannot make up for
        /// it.
        is_broken: bool,
    },
}

impl RunVerdict {
    /// Judges a run of a test with these `needs`, and sets the `known` kinds of failure aside.
    pub fn of(
        config: &TestConfig,
        outcome: &Outcome,
        judgement: &Judgement,
        needs: &[Need],
        known: &KnownKinds,
    ) -> Self {
        if let Some((reason, is_broken)) = outcome.extended.no_verdict.clone() {
            return Self::Undecided { reason, is_broken };
        }
        let failures = failures_by_kind(outcome, judgement).into_iter();
        let (set_aside, mut new): (Vec<_>, Vec<_>) =
            failures.partition(|(kind, failure)| known.contains(kind, &failure.aliases));
        let mode = Mode::of(config);
        if !new.is_empty() {
            // Nodes that refuse the writes of a plan have kept it from its bug, and have not shown another one.
            if mode.is_plan
                && new.iter().all(|(kind, _)| kind.is_lack_of_success())
                && needs.contains(&Need::Write)
                && let Some(reason) = Need::Write.missing(config, mode, outcome)
            {
                return Self::Undecided { reason, is_broken: false };
            }
            return match judgement.failure() {
                Some(failure) if set_aside.is_empty() => Self::Failed(failure),
                Some(_) | None => Self::Failed(new.swap_remove(0).1),
            };
        }

        let hidden_by = |kind| format!("the known failure {kind} kept the run from being checked; fix that one first");
        let Some(assessment) = judgement.assessment() else {
            return Self::Undecided { reason: hidden_by(&set_aside[0].0), is_broken: false };
        };
        let is_broken = assessment.has_broken_check();
        let undecided = |reason| Self::Undecided { reason, is_broken };
        for (kind, _) in &set_aside {
            if outcome.aborted_by.is_some() || kind.row().is_some_and(|row| row.hides_failures) {
                return undecided(hidden_by(kind));
            }
        }
        let unknown = assessment.not_passed().filter(|it| it.verdict() == Verdict::Unknown);
        if let Some(check) = unknown.min_by_key(|it| it.check.row().required_by != RequiredBy::User) {
            return undecided(check.reason());
        }
        if let Some(facts) = &outcome.extended.facts
            && let Some(reason) = facts.describe_malformed()
        {
            return undecided(reason);
        }
        if is_broken {
            return undecided("an assertion could not be read".to_owned());
        }
        if mode.is_plan
            && let Some(reason) = untested_plan(outcome)
        {
            return undecided(reason.to_owned());
        }
        if let Some(reason) = needs.iter().find_map(|need| need.missing(config, mode, outcome)) {
            return undecided(reason);
        }
        Self::Passed { has_idle_partition: mode.is_plan && !idle_partitions(outcome).is_empty() }
    }

    pub const fn is_pass(&self) -> bool {
        matches!(self, Self::Passed { .. })
    }

    pub const fn failure(&self) -> Option<&Failure> {
        if let Self::Failed(failure) = self { Some(failure) } else { None }
    }
}

/// Describes why the run of a plan has tested nothing, if that is so.
fn untested_plan(outcome: &Outcome) -> Option<&'static str> {
    // A plan's own operations may all be declined, but the fault-free period then follows.
    if !outcome.requests.has_success() {
        return Some("no operation succeeded, not even after the plan");
    }
    // A partition may drop nothing, because a correct node may send nothing. But then it must have met a working node.
    let healed = idle_partitions(outcome).into_iter().collect::<Option<Vec<_>>>()?.into_iter().max()?;
    if first_success(outcome)? <= healed {
        return None;
    }
    Some(
        "the plan's partition was over before the nodes began to serve, and it dropped nothing; if they start \
         more slowly now, save a new test with a swarm",
    )
}

/// Returns when each partition of a plan healed, if it did, unless one of them dropped a message.
fn idle_partitions(outcome: &Outcome) -> Vec<Option<Duration>> {
    let has_dropped = outcome.extended.effective_faults.iter().any(|it| Fault::named(it.name).is_some_and(Fault::cuts));
    if has_dropped {
        return Vec::new();
    }
    let spans = FaultSpans::of(&outcome.history);
    let cuts = spans.all().iter().filter(|span| matches!(span.kind, SpanKind::Injected(fault) if fault.cuts()));
    cuts.map(|span| span.over().map(|over| over.at)).collect()
}

/// The verdict on a checked history, in the form that each output needs.
#[derive(Debug)]
pub struct Conclusion<'a> {
    /// The verdict as one word. A pass with a [caveat](Assessment::caveat) is not called valid.
    pub word: &'static str,
    /// The text that follows the word, with a leading space. It may be empty.
    pub qualifier: String,
    /// The last line of the report.
    pub closing_line: String,
    pub exit_status: u8,
    /// The field `valid` of the results. It is true exactly if the exit status is 0.
    pub valid: Verdict,
    /// The test cases for `JUnit`: each check with its verdict, or with `None` if it was set aside.
    pub cases: Vec<(&'a CheckOutcome, Option<Verdict>)>,
}

impl Assessment {
    /// Returns what the reports say about the verdict.
    pub fn conclusion(&self) -> Conclusion<'_> {
        let counted = self.checks.iter().filter(|it| it.result == CheckResult::Passed || it.verdict() != Verdict::True);
        let (exit_status, valid) = match self.early_end {
            Some(end) => (status_of_early_end(end), self.verdict.merge(Verdict::Unknown)),
            None => (status_of(self.verdict), self.verdict),
        };
        Conclusion {
            word: self.word(),
            qualifier: self.qualifier(),
            closing_line: self.closing_line(),
            exit_status,
            valid,
            cases: counted.map(|it| (it, Some(it.verdict()))).chain(self.set_aside().map(|it| (it, None))).collect(),
        }
    }

    fn word(&self) -> &'static str {
        if self.early_end == Some(EarlyEnd::Interrupted) {
            return "none";
        }
        match self.caveat() {
            Some(outcome) => outcome.check.caveat().word,
            None => self.verdict.word(),
        }
    }

    fn qualifier(&self) -> String {
        if self.early_end.is_some() {
            return " (the test was cut short)".to_owned();
        }
        // If Maelstrom cannot run the test, its rules do not apply and the strict checks are always on.
        if !self.results.clients().speaks_maelstrom {
            return String::new();
        }
        let maelstrom = self.results.maelstrom_verdict();
        if self.caveat().is_some() {
            let but = if maelstrom == Some(Verdict::True) { "valid under Maelstrom's rules, but " } else { "" };
            return format!(" ({but}--strict would fail the test)");
        }
        if self.verdict == Verdict::True || !self.not_passed().all(|it| it.check.exceeds_maelstrom()) {
            return String::new();
        }
        let misses_challenge = self.not_passed().any(|it| it.check.row().required_by == RequiredBy::Challenge);
        let standard = if misses_challenge || self.standard == Standard::Challenge {
            "by the rules of the challenge"
        } else if self.standard == Standard::Plan {
            "as a plan"
        } else {
            "with --strict"
        };
        match maelstrom {
            Some(verdict) => format!(" {standard} ({} under Maelstrom's rules)", verdict.word()),
            None if self.not_passed().all(|it| it.check == Check::Gloomers) => {
                format!(" {standard} (Maelstrom does not look for this anomaly)")
            }
            None if self.not_passed().all(|it| it.check == Check::Replies) => {
                format!(" {standard} (Maelstrom records the operation as indeterminate, and goes on)")
            }
            None => format!(" {standard}"),
        }
    }

    fn closing_line(&self) -> String {
        match self.early_end {
            Some(EarlyEnd::Interrupted) => return "Interrupted. All nodes have been stopped.".into(),
            Some(EarlyEnd::Stopped) => return "The test was stopped as requested.".into(),
            Some(EarlyEnd::Aborted) => return "The test did not run to completion.".into(),
            None => {}
        }
        if let Some(outcome) = self.caveat() {
            let clause = outcome.check.caveat().clause;
            return match self.results.maelstrom_verdict() {
                Some(Verdict::True) => format!("Maelstrom's rules pass this run, but {clause}."),
                Some(_) | None => format!("This run passes once its faults are excused, but {clause}."),
            };
        }
        // Scripts rely on Maelstrom's three closing lines (protocol §14.4).
        let line = match self.verdict {
            Verdict::True => "Everything looks good! ヽ(‘ー`)ノ",
            Verdict::False => "Analysis invalid! (ﾉಥ益ಥ）ﾉ ┻━┻",
            Verdict::Unknown if self.has_anomaly() => "Errors occurred during analysis; see the findings above. ಠ~ಠ",
            Verdict::Unknown => "Errors occurred during analysis, but no anomalies found. ಠ~ಠ",
        };
        line.to_owned()
    }

    /// Returns whether the user's checker gave no usable answer, or an assertion or a fact could not be read.
    fn has_broken_check(&self) -> bool {
        self.results.has_broken_checker()
            || self.results.assertions.as_ref().is_some_and(AssertionsReport::is_incomplete)
            || self.results.facts.as_ref().is_some_and(FactsReport::is_incomplete)
    }

    /// Returns whether the report shows that a node did something wrong, whatever the verdict is.
    fn has_anomaly(&self) -> bool {
        // Only a failure ends a run early.
        self.results.is_partial
            || self.results.check_error().is_some_and(CheckError::is_contradiction)
            || self.strict_findings.iter().any(|warning| warning.check != Check::Evidence)
    }

    /// Returns the full results map, as written to `results.edn` and `results.json`.
    pub fn to_edn(&self) -> Value {
        let is_listed = |check: Check| check.exceeds_maelstrom() || check.row().required_by == RequiredBy::Availability;
        let strict = self.not_passed().filter(|outcome| is_listed(outcome.check)).chain(&self.strict_findings);
        let mut judged = vec![
            ("maelstrom-valid?", self.results.maelstrom_verdict().unwrap_or(Verdict::Unknown).to_value()),
            ("strict-findings", Value::Vector(strict.map(CheckOutcome::to_edn).collect())),
        ];
        let set_aside: Vec<_> = self.set_aside().map(CheckOutcome::to_edn).collect();
        if !set_aside.is_empty() {
            judged.push(("set-aside", Value::Vector(set_aside)));
        }
        if !self.advice.is_empty() {
            judged.push(("warnings", Value::Vector(self.advice.iter().map(CheckOutcome::to_edn).collect())));
        }
        judged.extend(self.failure().map(|failure| ("signature", failure.signature.to_edn())));
        self.results.to_edn(judged, self.conclusion().valid)
    }
}
