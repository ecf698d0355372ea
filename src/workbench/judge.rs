//! The judge: turns the outcome of a test into a verdict and, if the test failed, the signature of its failure.
//!
//! `gloomers test`, the experiments, the swarm, the challenges and the test kit all call [`judge`], and `gloomers
//! check` calls [`judge_stored`]. Nothing else decides what counts as a failure, so a configuration gets the same
//! verdict whichever command runs it.

mod checks;
mod discount;
mod evidence;
mod excuses;
mod failure;
mod final_reads;
mod progress;
mod results;
mod stored;

#[cfg(test)]
use crate::check::net::Counts;
use crate::check::{Budget, Options, Verdict, sent_values};
use crate::edn::Value;
#[cfg(test)]
use crate::history::History;
use crate::runner::{Outcome, TestConfig, TestError};
#[cfg(test)]
use crate::workload::WorkloadKind;

pub use checks::{Check, CheckOutcome};
pub use discount::Layout;
pub use excuses::check_after_kills;
pub use failure::{Failure, Signature};
pub use results::Results;
pub use stored::{Note, StoredJudgement, StoredRules, judge_stored};

/// The judgement of a test.
#[derive(Debug)]
pub enum Judgement {
    /// The history was checked.
    Checked(Box<Assessment>),
    /// The history was not checked, because a node crashed or the test could not begin.
    Broken(Failure),
}

/// The outcomes of all checks on one history, and the verdict that follows from them.
#[derive(Debug)]
pub struct Assessment {
    /// The reports of the checkers.
    pub results: Results,
    /// The checks that count for the verdict, in the order of the results.
    pub checks: Vec<CheckOutcome>,
    /// The strict checks that failed but do not count, because the test is not strict.
    pub warnings: Vec<CheckOutcome>,
    /// The verdict. It is Maelstrom's unless the test has [rules](crate::runner::Rules) of its own.
    pub verdict: Verdict,
}

/// Judges a test by the rules in its configuration. `budget` limits the searches of the checkers.
pub fn judge(outcome: &Outcome, config: &TestConfig, budget: Budget) -> Judgement {
    match Failure::of_crashes(&outcome.crashes) {
        Some(failure) => Judgement::Broken(failure),
        None => Judgement::Checked(Box::new(assess(outcome, config, budget))),
    }
}

/// Checks the history of a test even if nodes crashed, for the test kit, whose report always has results.
pub fn assess(outcome: &Outcome, config: &TestConfig, budget: Budget) -> Assessment {
    let sent = sent_values(outcome.extended.sent.iter().map(String::as_str));
    let consistency_models = config.consistency_models.clone();
    let options = Options { availability: config.availability, consistency_models, budget, sent, ..Options::default() };
    let (history, layout) = (&outcome.history, Layout::of(config));
    let excused = check_after_kills(config.workload, history, &options, config.excuses_kills().then_some(layout));
    let mut extended = outcome.extended.clone();
    extended.remarks.extend(evidence::missing_overlap(outcome, config));
    extended.remarks.extend(evidence::unchecked(&*excused.report, config));
    let results = Results {
        extended: Some(extended),
        strict_workload: excused.strict_report,
        ..Results::with_report(excused.report, history, &options, Some(&outcome.counts))
    };
    let mut checks = checks::of_results(&results);
    let progress = progress::check(&outcome.requests, config);
    let evidence = evidence::check(outcome, config, &results, progress.verdict == Verdict::False);
    let of_run = [evidence::completion(outcome), evidence, progress];
    // Each of these findings would already explain final reads that are missing.
    let has_final_reads = of_run.iter().all(|check| check.verdict == Verdict::True);
    checks.extend(of_run);
    if has_final_reads {
        checks.extend(final_reads::check(&excused.history, config, &results));
    }
    if config.rules.excuses_faults {
        excuses::apply(&mut checks, outcome, config, &results);
    }
    let mut assessment = Assessment::new(results, checks, config.rules.is_strict);
    if config.rules.is_strict && outcome.cut_short.as_ref().is_some_and(TestError::is_requested) {
        // Faults were not healed and operations are missing, so a value that looks lost may only be late.
        assessment.verdict = Verdict::Unknown;
    }
    assessment
}

/// Judges a history by the reports of the checkers alone; `counts` are the message counts of its run, if known.
#[cfg(test)]
pub fn judge_history(
    workload: WorkloadKind,
    history: &History,
    options: &Options,
    counts: Option<&Counts>,
    is_strict: bool,
) -> Assessment {
    let results = Results::with_report(results::report(workload, history, options), history, options, counts);
    Assessment::of(results, is_strict)
}

impl Judgement {
    /// The judgement of a test that could not begin.
    pub fn of_error(error: &TestError) -> Self {
        Self::Broken(Failure::of_error(error))
    }

    /// The checks, if the history was checked.
    pub fn assessment(&self) -> Option<&Assessment> {
        match self {
            Self::Checked(assessment) => Some(assessment),
            Self::Broken(_) => None,
        }
    }

    /// The verdict, in which a broken test counts as invalid.
    pub fn verdict(&self) -> Verdict {
        self.assessment().map_or(Verdict::False, |assessment| assessment.verdict)
    }

    /// The failure, if the verdict is invalid.
    pub fn failure(&self) -> Option<Failure> {
        match self {
            Self::Checked(assessment) => assessment.failure(),
            Self::Broken(failure) => Some(failure.clone()),
        }
    }
}

impl Assessment {
    /// Assesses results by the checks that need nothing else of the run.
    #[cfg(test)]
    pub fn of(results: Results, is_strict: bool) -> Self {
        let checks = checks::of_results(&results);
        Self::new(results, checks, is_strict)
    }

    fn new(results: Results, all: Vec<CheckOutcome>, is_strict: bool) -> Self {
        let (checks, mut warnings): (Vec<_>, Vec<_>) =
            all.into_iter().partition(|it| is_strict || !it.check.is_strict());
        // If no operation succeeded, Maelstrom's statistics rule has usually counted that already.
        let fails_stats = checks.iter().any(|it| it.check == Check::Stats && it.verdict == Verdict::False);
        warnings.retain(|it| it.verdict == Verdict::False && !(fails_stats && it.anomalies == [evidence::NO_SUCCESS]));
        let verdict = checks.iter().map(|check| check.verdict).fold(Verdict::True, Verdict::merge);
        Self { results, checks, warnings, verdict }
    }

    /// The checks that count and did not pass.
    pub fn not_passed(&self) -> impl Iterator<Item = &CheckOutcome> {
        self.checks.iter().filter(|check| check.verdict != Verdict::True)
    }

    /// The verdict that `--strict` gives.
    pub fn strict_verdict(&self) -> Verdict {
        if self.warnings.is_empty() { self.verdict } else { Verdict::False }
    }

    /// The reason why a valid verdict means little: the run showed nothing, or the cluster stopped for good.
    pub fn caveat(&self) -> Option<&CheckOutcome> {
        let caveats = self.warnings.iter().filter(|warning| warning.check.undermines_a_pass());
        caveats.min_by_key(|caveat| caveat.check.rank()).filter(|_| self.verdict == Verdict::True)
    }

    /// The verdict in one word for people. A pass with a [caveat](Self::caveat) is not called valid.
    pub fn word(&self) -> &'static str {
        match self.caveat() {
            None => self.verdict.word(),
            Some(caveat) if caveat.check == Check::Progress => "stalled",
            Some(_) => "inconclusive",
        }
    }

    /// The failure, if the verdict is invalid: the failed check that is most likely the cause of the others.
    pub fn failure(&self) -> Option<Failure> {
        let failed = self.checks.iter().filter(|check| check.verdict == Verdict::False);
        failed
            .min_by_key(|failed| failed.check.rank())
            .filter(|_| self.verdict == Verdict::False)
            .map(Failure::of_check)
    }

    /// The whole map of results, as in `results.edn` and `results.json`.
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
