//! Derives what counts as a pass, and everything that a report says about a verdict, so that the commands and the
//! formats cannot disagree.

use gossip_gloomers_checker::check::{CheckError, Verdict};
use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_runtime::time::Duration;

use super::assessment::{Assessment, EarlyEnd, Standard};
use super::checks::{Check, CheckOutcome, CheckResult};
use super::evidence::first_success;
use super::exit_status::{status_of, status_of_early_end};
use super::kinds::failures_by_kind;
use super::{AssertionsReport, FactsReport, Failure, Judgement, KnownKinds, Need};
use crate::nemesis::{Fault, FaultSpans, SpanKind};
use crate::runner::{Outcome, TestConfig};

/// The checks whose failure may keep a run from showing any other failure.
const HIDING: [Check; 4] = [Check::Completed, Check::Muted, Check::Progress, Check::Evidence];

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
            failures.partition(|(kind, failure)| known.contains(kind, failure.former_name.as_ref()));
        // Nodes that refuse the writes of a plan have kept it from its bug, and have not shown another one.
        let is_refused = config.scenario.plan().is_some() && new.iter().all(|(kind, _)| kind.is_lack_of_success());
        let unserved = needs.iter().find(|need| is_refused && **need == Need::Write);
        if let Some(reason) = unserved.and_then(|need| need.missing(config, outcome)).filter(|_| !new.is_empty()) {
            return Self::Undecided { reason, is_broken: false };
        }
        if !new.is_empty() {
            let own = judgement.failure().filter(|_| set_aside.is_empty());
            return Self::Failed(own.unwrap_or_else(|| new.swap_remove(0).1));
        }
        let hidden_by = |kind| format!("the known failure {kind} kept the run from being checked; fix that one first");
        let Some(assessment) = judgement.assessment() else {
            return Self::Undecided { reason: hidden_by(&set_aside[0].0), is_broken: false };
        };
        let is_users =
            |it: &&CheckOutcome| matches!(it.check, Check::Checker | Check::Assertions | Check::Facts | Check::Plan);
        let undecided = assessment.not_passed().filter(|it| it.verdict() == Verdict::Unknown);
        let is_broken = assessment.has_broken_check();
        let hiding = set_aside.iter().find(|(kind, _)| kind.is_of(&HIDING) || outcome.aborted_by.is_some());
        let idle = idle_partitions(config, outcome);
        let has_idle_partition = !idle.is_empty();
        hiding
            .map(|(kind, _)| hidden_by(kind))
            .or_else(|| undecided.min_by_key(|it| !is_users(it)).map(CheckOutcome::reason))
            .or_else(|| outcome.extended.facts.as_ref()?.describe_malformed())
            .or_else(|| is_broken.then(|| "an assertion could not be read".to_owned()))
            .or_else(|| untested_plan(config, outcome, idle).map(str::to_owned))
            .or_else(|| needs.iter().find_map(|need| need.missing(config, outcome)))
            .map_or(Self::Passed { has_idle_partition }, |reason| Self::Undecided { reason, is_broken })
    }

    pub const fn is_pass(&self) -> bool {
        matches!(self, Self::Passed { .. })
    }

    pub const fn failure(&self) -> Option<&Failure> {
        if let Self::Failed(failure) = self { Some(failure) } else { None }
    }
}

/// Describes why the run of a plan has tested nothing, if that is so. `idle` has its [`idle_partitions`].
fn untested_plan(config: &TestConfig, outcome: &Outcome, idle: Vec<Option<Duration>>) -> Option<&'static str> {
    config.scenario.plan()?;
    // A plan's own operations may all be declined, but the fault-free period then follows.
    if !outcome.requests.has_success() {
        return Some("no operation succeeded, not even after the plan");
    }
    // A partition may drop nothing, because a correct node may send nothing. But then it must have met a working node.
    let healed = idle.into_iter().collect::<Option<Vec<_>>>()?.into_iter().max()?;
    (first_success(outcome)? > healed).then_some(
        "the plan's partition was over before the nodes began to serve, and it dropped nothing; if they start \
         more slowly now, save a new test with a swarm",
    )
}

/// Returns when each partition of a plan healed, if it did, unless one of them dropped a message.
fn idle_partitions(config: &TestConfig, outcome: &Outcome) -> Vec<Option<Duration>> {
    let has_dropped = outcome.extended.effective_faults.iter().any(|it| Fault::named(it.name).is_some_and(Fault::cuts));
    if has_dropped || config.scenario.plan().is_none() {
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
        let caveat = self.caveat().map(|caveat| caveat.check);
        let maelstrom = self.results.maelstrom_verdict();
        let under_maelstrom = maelstrom.map(|verdict| format!("{} under Maelstrom's rules", verdict.word()));
        let is_ours = |it: &CheckOutcome| it.check.is_strict() || it.check.is_of_challenge();
        let is_due_to_standard = self.verdict != Verdict::True && self.not_passed().all(is_ours);
        let qualifier = match (caveat, under_maelstrom) {
            _ if self.early_end.is_some() => " (the test was cut short)".to_owned(),
            // If Maelstrom cannot run the test, its rules do not apply and the strict checks are always on.
            _ if !self.results.clients().speaks_maelstrom => String::new(),
            (Some(_), Some(rules)) if maelstrom == Some(Verdict::True) => {
                format!(" ({rules}, but --strict would fail the test)")
            }
            (Some(_), _) => " (--strict would fail the test)".to_owned(),
            (None, rules) if is_due_to_standard => {
                let standard = match self.standard {
                    _ if self.not_passed().any(|it| it.check.is_of_challenge()) => "by the rules of the challenge",
                    Standard::Plan => "as a plan",
                    Standard::Challenge => "by the rules of the challenge",
                    Standard::Maelstrom | Standard::Strict => "with --strict",
                };
                format!(" {standard}{}", rules.map(|rules| format!(" ({rules})")).unwrap_or_default())
            }
            (None, _) => String::new(),
        };
        let but = |what: &str| match maelstrom {
            Some(Verdict::True) => format!("Maelstrom's rules pass this run, but {what}."),
            Some(_) | None => format!("This run passes once its faults are excused, but {what}."),
        };
        // Scripts rely on Maelstrom's three closing lines (protocol §14.4).
        let closing_line = match (self.early_end, caveat, self.verdict) {
            (Some(EarlyEnd::Interrupted), ..) => "Interrupted. All nodes have been stopped.".into(),
            (Some(EarlyEnd::Stopped), ..) => "The test was stopped as requested.".into(),
            (Some(EarlyEnd::Aborted), ..) => "The test did not run to completion.".into(),
            (None, Some(Check::Progress), _) => but("it stalled"),
            (None, Some(Check::Flood), _) => but("the nodes flooded the network"),
            (None, Some(_), _) => but("it is inconclusive"),
            (None, None, Verdict::True) => "Everything looks good! ヽ(‘ー`)ノ".into(),
            (None, None, Verdict::False) => "Analysis invalid! (ﾉಥ益ಥ）ﾉ ┻━┻".into(),
            (None, None, Verdict::Unknown) if self.has_anomaly() => {
                "Errors occurred during analysis; see the findings above. ಠ~ಠ".into()
            }
            (None, None, Verdict::Unknown) => "Errors occurred during analysis, but no anomalies found. ಠ~ಠ".into(),
        };
        let counted = self.checks.iter().filter(|it| it.result == CheckResult::Passed || it.verdict() != Verdict::True);
        Conclusion {
            word: caveat.map_or(self.verdict.word(), Check::caveat_word),
            qualifier,
            closing_line,
            exit_status: self.early_end.map_or(status_of(self.verdict), status_of_early_end),
            valid: self.early_end.map_or(self.verdict, |_| self.verdict.merge(Verdict::Unknown)),
            cases: counted.map(|it| (it, Some(it.verdict()))).chain(self.set_aside().map(|it| (it, None))).collect(),
        }
    }

    /// Returns whether the user's checker gave no usable answer, or an assertion or a fact could not be read.
    fn has_broken_check(&self) -> bool {
        self.results.has_broken_checker()
            || self.results.assertions.as_ref().is_some_and(AssertionsReport::is_incomplete)
            || self.results.facts.as_ref().is_some_and(FactsReport::is_incomplete)
    }

    /// Returns whether the report shows that a node did something wrong, whatever the verdict is.
    fn has_anomaly(&self) -> bool {
        self.results.check_error().is_some_and(CheckError::is_contradiction)
            || self.warnings.iter().any(|warning| warning.check != Check::Evidence)
    }

    /// Returns the full results map, as written to `results.edn` and `results.json`.
    pub fn to_edn(&self) -> Value {
        let is_ours = |check: Check| check.is_strict() || check.is_of_challenge() || check == Check::Majority;
        let strict = self.not_passed().filter(|outcome| is_ours(outcome.check)).chain(&self.warnings);
        let mut judged = vec![
            ("maelstrom-valid?", self.results.maelstrom_verdict().unwrap_or(Verdict::Unknown).to_value()),
            ("strict-findings", Value::Vector(strict.map(CheckOutcome::to_edn).collect())),
        ];
        let set_aside: Vec<_> = self.set_aside().map(CheckOutcome::to_edn).collect();
        judged.extend((!set_aside.is_empty()).then_some(("set-aside", Value::Vector(set_aside))));
        judged.extend(self.failure().map(|failure| ("signature", failure.signature.to_edn())));
        self.results.to_edn(judged, self.conclusion().valid)
    }
}
