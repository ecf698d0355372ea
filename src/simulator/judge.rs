//! Turns the outcome of a test into a verdict and, if the test failed, a failure signature.
//!
//! `gloomers test`, the experiments, the swarm and the challenges call [`judge`]. The test kit calls [`assess`], which
//! checks the history even after a crash, and `gloomers check` calls [`judge_stored`]. No other code decides what
//! counts as a failure, so a configuration gets the same verdict whichever command runs it.

mod added;
mod assertions;
#[cfg(feature = "command")]
mod checker;
mod checks;
mod discount;
mod evidence;
mod excuses;
mod facts;
mod failure;
mod final_reads;
pub mod metrics;
mod muting;
mod outcomes;
mod plans;
mod progress;
mod results;
mod stored;
#[cfg(any(test, feature = "testing"))]
pub mod testing;

use gossip_gloomers_checker::check::{CheckerOptions, SearchBudget, Verdict, sent_values};
use gossip_gloomers_checker::edn::Value;

use crate::runner::{Outcome, TestConfig, TestError, is_requested};

pub use added::{AddedFindings, AddedReport, anomaly_name};
pub use assertions::AssertionsReport;
pub use checks::{Check, CheckOutcome};
pub use discount::Layout;
pub use excuses::check_after_kills;
pub use facts::FactsReport;
pub use failure::{Failure, Signature};
pub use results::Results;
pub use stored::{Note, RunFinding, StoredJudgement, StoredRules, judge_stored};

/// The result of judging a test.
#[derive(Debug)]
pub enum Judgement {
    /// The history was checked.
    Checked(Box<Assessment>),
    /// The history was not checked, because a node crashed or the test could not start.
    Broken(Failure),
}

/// The outcomes of all checks on one history, and the verdict that follows from them.
#[derive(Debug)]
pub struct Assessment {
    /// The checkers' reports.
    pub results: Results,
    /// The checks that determine the verdict, in the order of the results map.
    pub checks: Vec<CheckOutcome>,
    /// The strict checks that failed but do not affect the verdict, because `--strict` is off.
    pub warnings: Vec<CheckOutcome>,
    /// The verdict. It equals Maelstrom's unless the test has [added checks](Check::ADDED) or additional
    /// [rules](crate::runner::Rules).
    pub verdict: Verdict,
}

/// Judges a test by the rules in its configuration. `budget` limits the checkers' searches.
pub fn judge(outcome: &Outcome, config: &TestConfig, budget: SearchBudget) -> Judgement {
    match Failure::of_crashes(&outcome.crashes) {
        Some(crash) => Judgement::Broken(
            crash
                .with_violations(Check::Facts, FactsReport::of(outcome))
                .with_violations(Check::Assertions, AssertionsReport::of(outcome, config)),
        ),
        None => Judgement::Checked(Box::new(assess(outcome, config, budget))),
    }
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
    let excused = check_after_kills(config.workload, history, &options, config.excuses_kills().then_some(layout));
    let mut extended = outcome.extended.clone();
    extended.remarks.extend(evidence::missing_overlap(outcome, config));
    extended.remarks.extend(evidence::unchecked(&*excused.report, config));
    let mut added = Vec::new();
    added.extend(results::checker_report(config.checker.as_deref(), history, &options.budget));
    let results = Results {
        added,
        assertions: AssertionsReport::of(outcome, config),
        facts: FactsReport::of(outcome),
        extended: Some(extended),
        strict_workload: excused.strict_report,
        ..Results::with_report(excused.report, history, &options, Some(&outcome.counts))
    };
    let mut checks = outcomes::of_results(&results);
    let progress = progress::check(&outcome.requests, config);
    let evidence = evidence::check(outcome, config, &results, progress.verdict == Verdict::False);
    let of_run = [evidence::completion(outcome), evidence, progress];
    // Check the final reads only if these checks passed: a failure of any of them would already explain missing reads.
    let has_final_reads = of_run.iter().all(|check| check.verdict == Verdict::True);
    checks.extend(of_run);
    checks.extend(evidence::joined_messages(outcome, config));
    if has_final_reads {
        checks.extend(final_reads::check(&excused.history, config, &results));
    }
    // A client that chooses its own operations may never perform those that give the checker something to check.
    if !config.guarantees().obeys_generator && results.verdict() == Verdict::True && outcome.aborted_by.is_none() {
        checks.extend(stored::coverage(config.workload.descriptor().data, history, &options, &results));
    }
    if config.rules.excuses_faults {
        excuses::apply(&mut checks, outcome, config, &results);
    }
    if config.scenario.plan().is_some() {
        plans::apply(&mut checks, outcome, config, &results);
    }
    let mut assessment = Assessment::new(results, checks, config.rules.is_strict);
    if config.rules.is_strict && outcome.aborted_by.as_ref().is_some_and(is_requested) {
        // Faults were not healed and operations are missing, so a value that appears lost may only be delayed.
        assessment.verdict = Verdict::Unknown;
    }
    if let (Verdict::True, Some(extended)) = (assessment.verdict, &mut assessment.results.extended) {
        extended.remarks.extend(evidence::missing_preemption(outcome, config));
    }
    assessment
}

impl Judgement {
    /// Returns the judgement for a test that could not start.
    pub fn of_error(error: &TestError) -> Self {
        Self::Broken(Failure::of_error(error))
    }

    /// Returns the assessment, if the history was checked.
    pub fn assessment(&self) -> Option<&Assessment> {
        match self {
            Self::Checked(assessment) => Some(assessment),
            Self::Broken(_) => None,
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
            Self::Broken(failure) => Some(failure.clone()),
        }
    }
}

impl Assessment {
    fn new(results: Results, all: Vec<CheckOutcome>, is_strict: bool) -> Self {
        let (checks, mut warnings): (Vec<_>, Vec<_>) =
            all.into_iter().partition(|it| is_strict || !it.check.is_strict());
        // If no operation succeeded, Maelstrom's stats check has usually reported that already.
        let fails_stats = checks.iter().any(|it| it.check == Check::Stats && it.verdict == Verdict::False);
        warnings.retain(|it| it.verdict == Verdict::False && !(fails_stats && it.anomalies == [evidence::NO_SUCCESS]));
        let verdict = checks.iter().map(|check| check.verdict).fold(Verdict::True, Verdict::merge);
        Self { results, checks, warnings, verdict }
    }

    /// Returns the checks that affect the verdict and did not pass.
    pub fn not_passed(&self) -> impl Iterator<Item = &CheckOutcome> {
        self.checks.iter().filter(|check| check.verdict != Verdict::True)
    }

    /// Returns the verdict that the test would have with `--strict`.
    pub fn strict_verdict(&self) -> Verdict {
        if self.warnings.is_empty() { self.verdict } else { Verdict::False }
    }

    /// Returns the checks that would not pass with `--strict`. Failed checks precede undecided ones, and a cause
    /// precedes its effects.
    pub fn strict_findings(&self) -> Vec<&CheckOutcome> {
        let mut findings: Vec<_> = self.not_passed().chain(&self.warnings).collect();
        findings.sort_by_key(|it| (it.verdict != Verdict::False, it.check.rank()));
        findings
    }

    /// Returns the finding that undermines a valid verdict, if any: the run was incomplete, exercised nothing,
    /// flooded the network or stalled permanently.
    pub fn caveat(&self) -> Option<&CheckOutcome> {
        let caveats = self.warnings.iter().filter(|warning| warning.check.is_caveat());
        caveats.min_by_key(|caveat| caveat.check.rank()).filter(|_| self.verdict == Verdict::True)
    }

    /// Returns the verdict as one word for users. A pass with a [caveat](Self::caveat) is not called valid.
    pub fn word(&self) -> &'static str {
        self.caveat().map_or(self.verdict.word(), |caveat| caveat.check.caveat_word())
    }

    /// If the verdict is invalid, returns the failed check that most likely caused the other failures.
    pub fn failure(&self) -> Option<Failure> {
        let failed = self.checks.iter().filter(|check| check.verdict == Verdict::False);
        failed
            .min_by_key(|failed| failed.check.rank())
            .filter(|_| self.verdict == Verdict::False)
            .map(Failure::of_check)
    }

    /// Returns the full results map, as written to `results.edn` and `results.json`.
    pub fn to_edn(&self) -> Value {
        let strict = self.not_passed().filter(|outcome| outcome.check.is_strict()).chain(&self.warnings);
        let mut judged = vec![
            ("maelstrom-valid?", self.results.verdict().to_value()),
            ("strict-findings", Value::Vector(strict.map(CheckOutcome::to_edn).collect())),
        ];
        judged.extend(self.failure().map(|failure| ("signature", failure.signature.to_edn())));
        self.results.to_edn(judged, self.verdict)
    }
}

#[cfg(test)]
mod tests;
