//! Turns the outcome of a test into a verdict and, if the test failed, its kinds of failure.
//!
//! `gloomers test`, the experiments, the swarm and the challenges call [`judge`]. The test kit calls [`assess`], which
//! checks the history even after a crash, and `gloomers check` calls [`judge_stored`]. No other code decides what
//! counts as a failure, so a configuration gets the same verdict whichever command runs it.

mod added;
mod assertions;
mod assessment;
mod catalog;
mod challenge;
#[cfg(feature = "command")]
mod checker;
mod checks;
mod conclusion;
mod discount;
mod evidence;
mod excuses;
pub mod exit_status;
mod facts;
mod failure;
mod final_reads;
mod kind;
mod kinds;
mod majority;
pub mod metrics;
mod muting;
mod need;
mod outcomes;
mod progress;
mod results;
mod stored;
mod sums;
pub mod testing;

use std::borrow::Cow;

use gossip_gloomers_checker::check::{CheckerOptions, SearchBudget, Verdict, sent_values};

use crate::runner::{Outcome, TestConfig, TestError};
use excuses::Excuses;

pub use added::{AddedFindings, AddedReport, anomaly_name};
pub use assertions::AssertionsReport;
pub use assessment::{Assessment, EarlyEnd, Standard};
pub use catalog::Check;
pub use checks::{CheckOutcome, CheckResult, Excuse};
pub use conclusion::{Conclusion, RunVerdict};
pub use discount::Layout;
pub use evidence::had_fault_while_serving;
pub use excuses::check_after_kills;
pub use facts::FactsReport;
pub use failure::{Failure, Signature};
pub use kind::{FailureKind, KindSource, KnownKinds};
pub use kinds::failures_by_kind;
pub use need::Need;
pub use results::Results;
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

/// Checks the history after a crash if the test has a swarm's rules, so that a common crash cannot hide a lost write.
fn invalid_history(outcome: &Outcome, config: &TestConfig, budget: SearchBudget) -> Option<Box<Assessment>> {
    // The crashed node may have had the last copy of the data that killed nodes are allowed to lose.
    let may_lose_data = config.excuses_kills() && discount::has_kills(&outcome.history);
    let is_checked = config.rules.excuses_faults && config.workload.descriptor().data.is_checkable_after_crash();
    let assessment = (is_checked && !may_lose_data).then(|| assess(outcome, config, budget))?;
    let is_invalid =
        assessment.not_passed().any(|it| Check::OF_HISTORY.contains(&it.check) && it.result == CheckResult::Failed);
    is_invalid.then(|| Box::new(assessment))
}

/// Checks the history of a test even if nodes crashed. The test kit needs this because its report always includes
/// results.
pub fn assess(outcome: &Outcome, config: &TestConfig, budget: SearchBudget) -> Assessment {
    let sent = sent_values(outcome.extended.sent.iter().map(String::as_str));
    let consistency_models = config.consistency_models.clone();
    let options = CheckerOptions {
        availability: config.availability,
        consistency_models,
        budget,
        sent,
        ..CheckerOptions::default()
    };
    let (history, layout) = (&outcome.history, Layout::of(config));
    let checked = check_after_kills(config.workload, history, &options, config.excuses_kills().then_some(layout));
    let mut extended = outcome.extended.clone();
    extended.remarks.extend(evidence::missing_overlap(outcome, config));
    extended.remarks.extend(evidence::unchecked(&*checked.report, config));
    let mut added = Vec::new();
    added.extend(results::checker_report(config.checker.as_deref(), history, &options.budget));
    let results = Results {
        added,
        assertions: AssertionsReport::of(outcome, config),
        facts: FactsReport::of(outcome),
        extended: Some(extended),
        strict_workload: checked.strict_report,
        is_discounted: matches!(&checked.history, Cow::Owned(discounted) if discounted != history),
        ..Results::with_report(checked.report, history, &options, Some(&outcome.counts))
    };
    let is_plan = config.scenario.plan().is_some();
    let standard = match (config.rules.is_strict, is_plan) {
        (false, true) => Standard::Plan,
        (false, false) if config.has_challenge_rules => Standard::Challenge,
        (is_strict, _) => Standard::of(is_strict),
    };
    let mut checks = outcomes::of_results(&results);
    if let Some(counter) = results.workload_as() {
        let workload = checks.iter_mut().find(|it| it.check == Check::Workload).expect("every test has this check");
        workload.refined = sums::kinds(counter, &outcome.extended.stale_readers, layout);
    }
    let progress = progress::check(&outcome.requests, config);
    let excuses = Excuses::of(outcome, config, &results, &progress);
    let evidence = evidence::check(outcome, config, &results, progress.result == CheckResult::Failed);
    let may_lack_majority = progress.result == CheckResult::Passed && excuses.lost_quorum().is_none();
    let mut of_run = [evidence::completion(outcome), evidence, progress];
    // Check the final reads only if these checks passed: a failure of any of them would already explain missing reads.
    let has_final_reads = of_run.iter().all(|check| check.result == CheckResult::Passed);
    if let Some(unserved) = evidence::main_phase(outcome, config).filter(|_| of_run[1].result == CheckResult::Passed) {
        of_run[1] = unserved;
    }
    checks.extend(of_run);
    checks.extend(majority::check(outcome, config));
    checks.extend(challenge::checks(outcome, config, &results));
    checks.extend(evidence::joined_messages(outcome, config));
    if has_final_reads {
        checks.extend(final_reads::check(&checked.history, config, &results));
    }
    // A client that chooses its own operations may never perform those that give the checker something to check.
    if !config.guarantees().obeys_generator && results.verdict() == Verdict::True && outcome.aborted_by.is_none() {
        checks.extend(stored::coverage(config.workload.descriptor().data, history, &options, &results));
    } else if standard != Standard::Maelstrom {
        checks.extend(stored::model_coverage(&options, &results));
    }
    checks.extend(evidence::plan_steps(outcome, config).filter(|_| is_plan));
    let checks = checks.into_iter().map(|check| excuses.review(check)).collect();
    let mut assessment = Assessment::new(results, checks, standard, outcome.aborted_by.as_ref().map(EarlyEnd::of));
    if let (Verdict::True, Some(extended)) = (assessment.verdict, &mut assessment.results.extended) {
        extended.remarks.extend(evidence::missing_preemption(outcome, config));
    }
    if let Some(extended) = assessment.results.extended.as_mut().filter(|_| may_lack_majority) {
        extended.remarks.extend(majority::remark(outcome, config));
    }
    assessment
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
