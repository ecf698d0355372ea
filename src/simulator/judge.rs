//! Turns the outcome of a test into a verdict and, if the test failed, its kinds of failure.
//!
//! `gloomers test`, the experiments, the swarm and the challenges call [`judge`]. The test kit calls [`assess`], which
//! checks the history even after a crash, and `gloomers check` calls [`judge_stored`]. No other code decides what
//! counts as a failure, so a configuration gets the same verdict whichever command runs it.

mod added_reports;
mod advice;
mod anomaly_table;
mod assertions;
mod assessment;
mod challenge;
mod check_outcome;
mod check_row;
mod check_table;
#[cfg(feature = "command")]
mod checker_program;
mod conclusion;
mod counter_failures;
mod discount;
mod distinct_failures;
mod evidence_checks;
mod excuses;
pub mod exit_status;
mod facts;
mod failure;
mod failure_kind;
mod final_reads;
mod finality;
mod majority;
pub mod metrics;
mod mode;
mod muting;
mod need;
mod partial_history;
mod progress;
mod result_checks;
mod result_keys;
mod results;
mod standing;
mod stored;
pub mod testing;

use std::borrow::Cow;

use gossip_gloomers_checker::check::{CheckerOptions, SearchBudget, Verdict, sent_values};
use gossip_gloomers_checker::history::History;

use crate::runner::{Outcome, TestConfig, TestError};
use excuses::Excuses;
use mode::Mode;

pub use added_reports::{AddedFindings, AddedReport, anomaly_name};
pub use anomaly_table::{AnomalyRow, Disturbance};
pub use assertions::AssertionsReport;
pub use assessment::{Assessment, EarlyEnd};
pub use check_outcome::{CheckOutcome, CheckResult, Excuse};
pub use check_row::{Premise, RequiredBy, Subject};
pub use check_table::Check;
pub use conclusion::{Conclusion, RunVerdict};
pub use discount::Layout;
pub use distinct_failures::failures_by_kind;
pub use evidence_checks::had_fault_while_serving;
pub use excuses::check_with_trials;
pub use facts::FactsReport;
pub use failure::{Failure, Signature};
pub use failure_kind::{Aliases, FailureKind, KindSource, KnownKinds};
pub use finality::{EndsRun, execute_until};
pub use mode::Standard;
pub use need::Need;
pub use results::Results;
pub use standing::RunStanding;
pub use stored::{Note, RunFinding, StoredJudgement, StoredRules, judge_stored};

/// The result of judging a test.
#[derive(Debug)]
pub enum Judgement {
    /// The history was checked.
    Checked(Box<Assessment>),
    /// The test has no verdict, because a node crashed or the test could not start.
    Broken {
        failure: Failure,
        /// The assessment, if the history has an anomaly that the crash cannot have caused.
        invalid_history: Option<Box<Assessment>>,
    },
}

/// Judges a test by the rules in its configuration. `budget` limits the checkers' searches.
pub fn judge(outcome: &Outcome, config: &TestConfig, budget: SearchBudget) -> Judgement {
    match Failure::of_crashes(&outcome.crashes) {
        Some(crash) => Judgement::Broken {
            failure: crash
                .with_violations(Check::Facts, FactsReport::of(outcome))
                .with_violations(Check::Assertions, AssertionsReport::of(outcome, config)),
            invalid_history: invalid_history(outcome, config, budget),
        },
        None => Judgement::Checked(Box::new(assess(outcome, config, budget))),
    }
}

/// Returns whether the history is checked despite a crash. Under a swarm's rules, a crash must not hide a lost write.
fn judges_history_after_crash(config: &TestConfig) -> bool {
    config.rules.excuses_faults && config.workload.descriptor().data.is_checkable_after_crash()
}

/// Returns the assessment of a test with a crash, if its history has an anomaly that the crash cannot have caused.
fn invalid_history(outcome: &Outcome, config: &TestConfig, budget: SearchBudget) -> Option<Box<Assessment>> {
    if !judges_history_after_crash(config) && !outcome.has_late_crash() {
        return None;
    }
    // The crashed node may have had the last copy of the data that killed nodes are allowed to lose.
    if config.excuses_kills() && discount::has_kills(&outcome.history) {
        return None;
    }
    let assessment = assess(outcome, config, budget);
    let is_anomaly = |it: &CheckOutcome| it.check.row().subject == Subject::History && it.result == CheckResult::Failed;
    if assessment.not_passed().any(is_anomaly) { Some(Box::new(assessment)) } else { None }
}

/// Checks the history of a test even if nodes crashed. The test kit needs this because its report always includes
/// results.
pub fn assess(outcome: &Outcome, config: &TestConfig, budget: SearchBudget) -> Assessment {
    let mode = Mode::of(config);
    let sent = sent_values(outcome.extended.sent.iter().map(String::as_str));
    let consistency_models = config.consistency_models.clone();
    let options = CheckerOptions {
        availability: config.availability,
        consistency_models,
        budget,
        sent,
        is_partial: outcome.extended.settled_at.is_some(),
        has_one_node: config.nodes.len() == 1,
        ..CheckerOptions::default()
    };
    let (history, layout) = (&outcome.history, Layout::of(config));
    let excused_kills = if config.excuses_kills() { Some(layout) } else { None };
    let with_trials = if config.needs_majority { outcome.whole_history.as_ref() } else { None };
    let checked = check_with_trials(config.workload, history, with_trials, &options, excused_kills);
    let mut extended = outcome.extended.clone();
    let mut added = Vec::new();
    if !options.is_partial {
        extended.remarks.extend(evidence_checks::missing_overlap(outcome, config, mode));
        extended.remarks.extend(evidence_checks::unchecked(&*checked.report, config));
        added.extend(results::checker_report(config.checker.as_deref(), history, &options.budget));
    }
    let results = Results {
        added,
        assertions: AssertionsReport::of(outcome, config),
        facts: FactsReport::of(outcome),
        extended: Some(extended),
        strict_workload: checked.strict_report,
        has_other_history: match &checked.history {
            Cow::Owned(discounted) => discounted != history,
            Cow::Borrowed(whole) => whole.ops().len() > history.ops().len(),
        },
        ..Results::with_report(config.workload, checked.report, history, &options, Some(&outcome.counts))
    };

    let mut checks = result_checks::of_results(&results, mode.standard);
    if options.is_partial {
        checks.extend(evidence_checks::joined_messages(outcome, config));
        if mode.standard != Standard::Maelstrom {
            checks.push(CheckOutcome::of(
                Check::Evidence,
                evidence_checks::contradiction(&results).as_slice(),
                &["history.txt"],
            ));
        }
        checks.retain(|it| !finality::may_be_excused(it.check, outcome, config, mode));
        finality::keep_final(&mut checks, mode.standard);
        return Assessment::new(results, checks, mode.standard, None);
    }
    if let Some(counter) = results.workload_as() {
        let workload = checks.iter_mut().find(|it| it.check == Check::Workload).expect("every test has this check");
        workload.refined = counter_failures::kinds(counter, &outcome.extended.stale_readers, layout);
    }
    let progress = progress::check(&outcome.requests, config);
    let excuses = Excuses::of(outcome, config, mode, &results, &progress);
    let may_lack_majority = progress.result == CheckResult::Passed && excuses.lost_quorum().is_none();
    checks.extend(check_run(outcome, config, mode, &results, &checked.history, progress));
    // A client that chooses its own operations may never perform those that give the checker something to check.
    if !config.guarantees().obeys_generator && results.verdict() == Verdict::True && outcome.aborted_by.is_none() {
        checks.extend(stored::coverage(config.workload.descriptor().data, history, &options, &results));
    } else if mode.standard != Standard::Maelstrom {
        checks.extend(stored::model_coverage(&options, &results));
    }
    if mode.is_plan {
        checks.extend(evidence_checks::plan_steps(outcome, config));
    }

    let checks = checks.into_iter().map(|check| excuses.review(check)).collect();
    let mut assessment = Assessment::new(results, checks, mode.standard, outcome.aborted_by.as_ref().map(EarlyEnd::of));
    let remarks = &mut assessment.results.extended.as_mut().expect("a run has extended results").remarks;
    if assessment.verdict == Verdict::True {
        remarks.extend(evidence_checks::missing_preemption(outcome, config));
    }
    if may_lack_majority {
        remarks.extend(majority::remark(outcome, config));
    }
    assessment
}

/// Returns the checks that need the run's records, including `progress`. `history` is the one that the checker got.
fn check_run(
    outcome: &Outcome,
    config: &TestConfig,
    mode: Mode,
    results: &Results,
    history: &History,
    progress: CheckOutcome,
) -> Vec<CheckOutcome> {
    let completion = evidence_checks::completion(outcome);
    let mut evidence = evidence_checks::check(outcome, config, results, progress.result == CheckResult::Failed);
    // A failure of any of these checks would already explain missing final reads.
    let has_final_reads = [&completion, &evidence, &progress].iter().all(|check| check.result == CheckResult::Passed);
    if evidence.result == CheckResult::Passed
        && let Some(unserved) = evidence_checks::main_phase(outcome, mode)
    {
        evidence = unserved;
    }

    let mut checks = vec![completion, evidence, progress];
    checks.extend(majority::check(outcome, config));
    checks.extend(challenge::checks(outcome, config, mode, results));
    checks.extend(evidence_checks::joined_messages(outcome, config));
    if has_final_reads {
        checks.extend(final_reads::check(history, config, results));
    }
    checks.extend(advice::timeouts(outcome, config, mode));
    checks.extend(advice::init_replies(outcome));
    checks
}

impl Judgement {
    /// Returns the judgement for a test that could not start.
    pub fn of_error(error: &TestError) -> Self {
        Self::Broken { failure: Failure::of_error(error), invalid_history: None }
    }

    /// Returns the checkers' reports, unless a crash has made them meaningless.
    pub fn results(&self) -> Option<&Results> {
        match self {
            Self::Checked(assessment) => Some(&assessment.results),
            Self::Broken { invalid_history, .. } => invalid_history.as_ref().map(|it| &it.results),
        }
    }

    /// Returns the assessment, if the test has a verdict.
    pub fn assessment(&self) -> Option<&Assessment> {
        match self {
            Self::Checked(assessment) => Some(assessment),
            Self::Broken { .. } => None,
        }
    }

    /// Returns the verdict. A test that crashed or could not start counts as invalid.
    pub fn verdict(&self) -> Verdict {
        self.assessment().map_or(Verdict::False, |assessment| assessment.verdict)
    }

    /// Returns the failure, if the verdict is invalid.
    pub fn failure(&self) -> Option<Failure> {
        match self {
            Self::Checked(assessment) => assessment.failure(),
            Self::Broken { failure, .. } => Some(failure.clone()),
        }
    }
}

#[cfg(test)]
mod tests;
