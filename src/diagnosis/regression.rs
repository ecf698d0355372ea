//! Makes a regression test of a shrunk failure, and measures how often that test must be repeated.
//!
//! The minimal plan replays one run of one build. Any edit of the program can have the effect of another seed, so a
//! test is offered only if it also fails with seeds that the shrinker has not chosen.

mod candidates;
mod sampling;

use gossip_gloomers_checker::check::Verdict;
use gossip_gloomers_simulator::judge::{Assessment, Check, Failure, Signature};
use gossip_gloomers_simulator::regression::{Need, RegressionTest, RunVerdict};
use gossip_gloomers_simulator::runner::TestConfig;

use crate::diagnose::FinishedTest;
use crate::limits::{Cost, MAX_RUNS};
use crate::trials::{JudgedRun, run_and_judge};
use crate::workers::IsCanceled;
pub use sampling::SeedTally;
use sampling::{Contender, sample};

/// The distance between the seeds of the shrinker and those of each candidate.
const SEED_STRIDE: u64 = 10_000;

/// The result of trying to make a regression test.
#[derive(Debug, Clone, PartialEq)]
pub enum Regression {
    /// A test that is unlikely to miss the bug, and the runs that show it.
    Reliable(Box<RegressionTest>, SeedTally),
    /// No candidate failed often enough. Holds the runs of all candidates.
    Unreliable(SeedTally),
    /// The caller canceled the attempt.
    Unchecked,
}

/// Makes a regression test for the failure of `original`, which has been shrunk to `minimal`. If the
/// shrinker was allowed more than [`MAX_RUNS`] `runs`, the limits of the trials grow too.
pub fn make(
    original: &FinishedTest<'_>,
    minimal: &TestConfig,
    runs: usize,
    is_canceled: &IsCanceled<'_>,
) -> Regression {
    let run = |config: &TestConfig| if is_canceled() { None } else { run_and_judge(config, None, is_canceled).ok() };
    try_to_make(original, minimal, runs.div_ceil(MAX_RUNS).max(1) as u64, run).unwrap_or(Regression::Unchecked)
}

/// Returns `None` if `run` was canceled.
fn try_to_make(
    original: &FinishedTest<'_>,
    minimal: &TestConfig,
    effort: u64,
    run: impl Fn(&TestConfig) -> Option<JudgedRun>,
) -> Option<Regression> {
    let JudgedRun { outcome, judgement } = run(minimal)?;
    let checks = judgement.assessment().into_iter().flat_map(Assessment::strict_findings);
    let symptoms: Vec<_> = checks.filter(|it| it.verdict() == Verdict::False).map(Failure::of_check).collect();
    let verdict = RunVerdict::of(&outcome, &judgement, &[]);
    let Some(failure) = verdict.failure().or(symptoms.first()) else {
        return Some(Regression::Unreliable(SeedTally::default()));
    };
    let is_known = |found: &Failure, config: &TestConfig| {
        symptoms.iter().chain([failure]).any(|known| is_same_bug(&known.signature, &found.signature, config))
    };

    let plans = candidates::of_plan(minimal).into_iter().map(|config| (config, outcome.work));
    let (mut configs, mut contenders) = (Vec::new(), Vec::new());
    for (mut config, work) in plans.chain(candidates::of_whole_test(original.config, original.outcome.work)) {
        // The verdict of the minimal test may be unknown, with a finding that only the strict rules count.
        config.rules.is_strict |= verdict.failure().is_none();
        if !configs.contains(&config) && config.problems().is_empty() {
            contenders.push(Contender::new(work, candidates::has_drawback(&config)));
            configs.push(config);
        }
    }
    let winner = sample(&mut contenders, effort, |index, number| {
        let seed = minimal.seed.wrapping_add((index as u64 + 1) * SEED_STRIDE + u64::from(number));
        let JudgedRun { outcome, judgement } = run(&TestConfig { seed, ..configs[index].clone() })?;
        let is_hit =
            RunVerdict::of(&outcome, &judgement, &[]).failure().is_some_and(|it| is_known(it, &configs[index]));
        Some((is_hit, Cost { work: outcome.work, startup_work: outcome.startup_work }))
    });
    let Some(index) = winner.ok()? else { return Some(Regression::Unreliable(SeedTally::total(&contenders))) };
    let (tally, needs) = (contenders[index].tally, Need::of(minimal, &outcome));
    let repetitions = tally.repetitions().expect("the winner has failed often enough");
    let test = RegressionTest { config: configs.swap_remove(index), finding: failure.to_string(), repetitions, needs };
    Some(Regression::Reliable(Box::new(test), tally))
}

/// Returns whether a failure of `test` is evidence for the bug that has the `known` symptom. In a plan, the seed may
/// decide which anomaly the workload's checker sees. A whole test has enough operations to find other bugs too.
fn is_same_bug(known: &Signature, found: &Signature, test: &TestConfig) -> bool {
    let is_of_workload = |it: &Signature| it.is_of(Check::Workload) || it.is_of(Check::Gloomers);
    known.matches(found) || test.scenario.plan().is_some() && is_of_workload(known) && is_of_workload(found)
}
