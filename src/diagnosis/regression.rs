//! Makes a regression test of a shrunk failure, and measures how often that test must be repeated.
//!
//! The minimal plan replays one run of one build. Any edit of the program can have the effect of another seed, so a
//! test is offered only if it also fails with seeds that the shrinker has not chosen.

mod candidates;
mod sampling;

use gossip_gloomers_simulator::judge::{EndsRun, FailureKind};
use gossip_gloomers_simulator::regression::RegressionTest;
use gossip_gloomers_simulator::runner::TestConfig;

use crate::diagnose::FinishedTest;
use crate::limits::{Cost, CostedTest, MAX_RUNS};
use crate::shrink::{RegressionTarget, Shrunk};
use crate::trials::{JudgedRun, run_and_judge};
use crate::workers::IsCanceled;
pub use sampling::SeedTally;
use sampling::{Contender, SampledRun, sample, sample_at_once};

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

/// Makes a regression test for a failure that has been `shrunk`. `original` is the test that failed, with its work. If
/// the shrinker was allowed more than [`MAX_RUNS`] `runs`, the limits of the trials grow too.
/// A trial counts only if it has this `kind` of failure, or by default the kind that the shrinker preserves.
pub fn make(
    original: (&TestConfig, u64),
    shrunk: &Shrunk,
    kind: Option<&FailureKind>,
    runs: usize,
    is_canceled: &IsCanceled<'_>,
) -> Regression {
    let run = |config: &TestConfig, ends_run: EndsRun<'_>| {
        if is_canceled() { None } else { run_and_judge(config, None, ends_run, is_canceled).ok() }
    };
    try_to_make(original, shrunk, kind, runs.div_ceil(MAX_RUNS).max(1) as u64, run).unwrap_or(Regression::Unchecked)
}

/// Returns `None` if `run` was canceled.
fn try_to_make(
    original: (&TestConfig, u64),
    shrunk: &Shrunk,
    kind: Option<&FailureKind>,
    effort: u64,
    run: impl Fn(&TestConfig, EndsRun<'_>) -> Option<JudgedRun> + Sync,
) -> Option<Regression> {
    let minimal = &shrunk.minimal.config;
    let mut target = shrunk.minimal.target.clone();
    if target.is_none() {
        let JudgedRun { outcome, judgement } =
            run(minimal, &|found, _| minimal.ends_at(found) && kind.is_none_or(|kind| kind == found))?;
        target = RegressionTarget::from_run(&FinishedTest::new(minimal, outcome), &judgement, kind);
    }
    let Some(RegressionTarget { goal, kind, failure, needs, needs_strict, expects_flood, work }) = target else {
        return Some(Regression::Unreliable(SeedTally::default()));
    };
    let is_hit = |config: &TestConfig, JudgedRun { outcome, judgement }| {
        // After the fix, a run that misses a step would be undecided.
        let has_missed_step = outcome.extended.missed_step.is_some() && outcome.extended.settled_at.is_none();
        if has_missed_step || kind.find(&outcome, &judgement).is_none() {
            return false;
        }
        let test = FinishedTest::new(config, outcome);
        !goal.iter().any(|goal| goal.explain(&test, &judgement).is_some_and(|it| goal.has_rival(&it)))
    };

    let plans = candidates::of_plan(minimal).into_iter().map(|config| CostedTest { config, work });
    let (mut configs, mut contenders) = (Vec::new(), Vec::new());
    let alternatives = shrunk.alternatives.iter().map(|it| (&it.config, it.work));
    let larger = alternatives.chain([original]).flat_map(|(config, work)| candidates::of_whole_test(config, work));
    for CostedTest { mut config, work } in plans.chain(larger.filter(|_| minimal.virtual_time)) {
        config.rules.is_strict |= needs_strict;
        if !configs.contains(&config) && config.problems().is_empty() {
            contenders.push(Contender::new(work, candidates::has_drawback(&config)));
            configs.push(config);
        }
    }
    let trial = |index: usize, number: u32| {
        let seed = minimal.seed.wrapping_add((index as u64 + 1) * SEED_STRIDE + u64::from(number));
        let config = TestConfig {
            seed,
            expects_flood,
            skips_post_checks: kind.precedes_post_checks(&configs[index]) && !shrunk.minimal.is_late_crash,
            ..configs[index].clone()
        };
        // Only a whole run shows whether each step finds its message.
        let judged = run(&config, &|found, _| *found == kind && !candidates::needs_message(&config))?;
        let cost = Cost { work: judged.outcome.work, startup_work: judged.outcome.startup_work };
        Some(SampledRun { is_hit: is_hit(&config, judged), cost })
    };
    let winner = if minimal.virtual_time {
        sample(&mut contenders, effort, trial)
    } else {
        sample_at_once(&mut contenders, trial)
    };
    let Some(index) = winner.ok()? else { return Some(Regression::Unreliable(SeedTally::total(&contenders))) };
    let tally = contenders[index].tally;
    let repetitions = tally.repetitions().expect("the winner has failed often enough");
    let test = RegressionTest { config: configs.swap_remove(index), finding: failure.to_string(), repetitions, needs };
    Some(Regression::Reliable(Box::new(test), tally))
}
