//! Makes a regression test of a shrunk failure, and measures how often that test must be repeated.
//!
//! The minimal plan replays one run of one build. Any edit of the program can have the effect of another seed, so a
//! test is offered only if it also fails with seeds that the shrinker has not chosen.

mod candidates;
mod sampling;

use gossip_gloomers_simulator::judge::{EndsRun, Failure, FailureKind, KnownKinds, RunVerdict};
use gossip_gloomers_simulator::regression::RegressionTest;
use gossip_gloomers_simulator::runner::TestConfig;

use crate::diagnose::FinishedTest;
use crate::limits::{Cost, CostedTest, MAX_RUNS};
use crate::shrink::{RegressionTarget, Shrunk};
use crate::trials::{JudgedRun, SearchAborted, run_and_judge};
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

/// Builds a regression test for a failure that has been `shrunk`, by trying candidate tests with new seeds.
///
/// `original` is the test that failed, and `original_work` is the cost of its run. `kind` is the failure to reproduce;
/// it defaults to the one that the shrinker preserves. `runs` is the shrinker's run limit. If it exceeds [`MAX_RUNS`],
/// the budget for the candidates grows in proportion.
pub fn make(
    original: &TestConfig,
    original_work: u64,
    shrunk: &Shrunk,
    kind: Option<&FailureKind>,
    runs: usize,
    is_canceled: &IsCanceled<'_>,
) -> Regression {
    let maker = RegressionMaker { shrunk, is_canceled };
    let target = match maker.target(kind) {
        Ok(Some(target)) => target,
        Ok(None) => return Regression::Unreliable(SeedTally::default()),
        Err(SearchAborted) => return Regression::Unchecked,
    };

    let candidates = maker.candidates(&target, original, original_work);
    let effort = runs.div_ceil(MAX_RUNS).max(1) as u64;
    maker.choose(target, &candidates, effort).unwrap_or(Regression::Unchecked)
}

/// Performs the runs from which a regression test is made.
struct RegressionMaker<'a> {
    shrunk: &'a Shrunk,
    is_canceled: &'a IsCanceled<'a>,
}

impl RegressionMaker<'_> {
    /// Runs and judges a test. Returns `None` if the caller has canceled.
    fn run(&self, config: &TestConfig, ends_run: EndsRun<'_>) -> Option<JudgedRun> {
        if (self.is_canceled)() {
            return None;
        }
        run_and_judge(config, None, ends_run, self.is_canceled).ok()
    }

    /// Returns the failure of the minimal plan, if it has one. Runs the plan unless the shrinker has kept that failure.
    fn target(&self, kind: Option<&FailureKind>) -> Result<Option<RegressionTarget>, SearchAborted> {
        if let Some(target) = &self.shrunk.minimal.target {
            return Ok(Some(target.clone()));
        }

        let minimal = &self.shrunk.minimal.config;
        // The run ends early only where `gloomers test` would end it, and only at the wanted kind if one is given.
        let is_wanted = |found: &FailureKind| kind.is_none_or(|wanted| wanted == found);
        let ends_run = |found: &FailureKind, _: &Failure| minimal.ends_at(found) && is_wanted(found);
        let JudgedRun { outcome, judgement } = self.run(minimal, &ends_run).ok_or(SearchAborted)?;
        Ok(RegressionTarget::from_run(&FinishedTest::new(minimal, outcome), &judgement, kind))
    }

    /// Returns the distinct valid candidates, preferred ones first. Whole tests are tried only in virtual time.
    fn candidates(&self, target: &RegressionTarget, original: &TestConfig, original_work: u64) -> Vec<CostedTest> {
        let minimal = &self.shrunk.minimal.config;
        let mut tests: Vec<_> =
            candidates::of_plan(minimal).into_iter().map(|config| CostedTest { config, work: target.work }).collect();
        if minimal.virtual_time {
            for alternative in &self.shrunk.alternatives {
                tests.extend(candidates::of_whole_test(&alternative.config, alternative.work));
            }
            tests.extend(candidates::of_whole_test(original, original_work));
        }

        for test in &mut tests {
            test.config.rules.is_strict |= target.needs_strict;
        }
        distinct_valid_tests(tests)
    }

    /// Runs the `tests` with new seeds, and chooses one that fails often enough. `effort` multiplies the limits.
    fn choose(&self, target: RegressionTarget, tests: &[CostedTest], effort: u64) -> Result<Regression, SearchAborted> {
        let minimal = &self.shrunk.minimal.config;
        let mut contenders: Vec<_> =
            tests.iter().map(|test| Contender::new(test.work, candidates::has_drawback(&test.config))).collect();
        let trial = |index: usize, earlier_runs: u32| {
            self.try_seed(&target, &tests[index].config, candidate_seed(minimal.seed, index, earlier_runs))
        };

        let winner = if minimal.virtual_time {
            sample(&mut contenders, effort, trial)?
        } else {
            sample_at_once(&mut contenders, trial)?
        };
        let Some(index) = winner else { return Ok(Regression::Unreliable(SeedTally::total(&contenders))) };

        let tally = contenders[index].tally;
        let test = RegressionTest {
            config: tests[index].config.clone(),
            finding: target.failure.to_string(),
            repetitions: tally.repetitions().expect("the winner has failed often enough"),
            needs: target.needs,
        };
        Ok(Regression::Reliable(Box::new(test), tally))
    }

    /// Runs a candidate with one seed. Returns `None` if the caller has canceled.
    fn try_seed(&self, target: &RegressionTarget, candidate: &TestConfig, seed: u64) -> Option<SampledRun> {
        // A late crash may occur only during the checks that follow the history, so those must run for it.
        let skips_post_checks = target.kind.precedes_post_checks(candidate) && !self.shrunk.minimal.is_late_crash;
        let config = TestConfig { seed, expects_flood: target.expects_flood, skips_post_checks, ..candidate.clone() };

        // Stop at the target failure, unless the test has required steps for single messages. Only a complete run shows
        // whether each of those steps matches a message.
        let ends_run = |found: &FailureKind, _: &Failure| *found == target.kind && !candidates::needs_message(&config);
        let run = self.run(&config, &ends_run)?;
        let cost = Cost { work: run.outcome.work, startup_work: run.outcome.startup_work };
        Some(SampledRun { is_hit: is_hit(target, &config, run), cost })
    }
}

/// Returns the tests in their order, without duplicates and without those whose options are invalid.
fn distinct_valid_tests(tests: Vec<CostedTest>) -> Vec<CostedTest> {
    let mut distinct: Vec<CostedTest> = Vec::new();
    for test in tests {
        let is_new = distinct.iter().all(|other| other.config != test.config);
        if is_new && test.config.problems().is_empty() {
            distinct.push(test);
        }
    }
    distinct
}

/// Returns the next seed of the candidate at `index`. Each candidate has its own range of seeds, after the range that
/// the shrinker has used.
fn candidate_seed(shrinker_seed: u64, index: usize, earlier_runs: u32) -> u64 {
    let range_start = (index as u64 + 1) * SEED_STRIDE;
    shrinker_seed.wrapping_add(range_start + u64::from(earlier_runs))
}

/// Returns whether a run has the target's failure, and not another bug of the same kind.
fn is_hit(target: &RegressionTarget, config: &TestConfig, JudgedRun { outcome, judgement }: JudgedRun) -> bool {
    // Reject a complete run in which a required step had no effect. Once the bug is fixed, such a run would be
    // unknown instead of passing.
    let has_missed_step = outcome.extended.missed_step.is_some() && outcome.extended.settled_at.is_none();
    if has_missed_step || target.kind.find(&outcome, &judgement).is_none() {
        return false;
    }

    // `gloomers regress` may leave a run unknown despite its failure, for example if the nodes refused every write.
    let verdict = RunVerdict::of(config, &outcome, &judgement, &target.needs, &KnownKinds::default());
    if verdict.failure().is_none() {
        return false;
    }

    let Some(goal) = &target.goal else { return true };
    let explanation = goal.explain(&FinishedTest::new(config, outcome), &judgement);
    explanation.is_none_or(|it| !goal.hints_at_other_bug(&it))
}

#[cfg(test)]
mod tests {
    use gossip_gloomers_checker::check::Availability;
    use gossip_gloomers_simulator::judge::Need;
    use gossip_gloomers_simulator::scenario::Scenario;
    use gossip_gloomers_simulator::workload::WorkloadKind;

    use super::*;

    /// Without its only peer, n0 has no majority and refuses the write.
    const REFUSED_WRITE: &str = r#"
        version = 2
        [plan]
        [[step]]
        at = "0s"
        do = "kill n1"
        [[step]]
        at = "5s"
        do = 'invoke n0 {"type":"write","key":0,"value":1}'
        [[step]]
        at = "10s"
        do = "start"
    "#;

    #[test]
    fn a_trial_that_regress_would_leave_unknown_does_not_count_as_failed() {
        let nodes = TestConfig::numbered_nodes(2);
        let scenario = Scenario::parse(REFUSED_WRITE, &nodes).expect("a valid plan").scenario;
        let config = TestConfig {
            workload: WorkloadKind::LinKv,
            virtual_time: true,
            concurrency: 4,
            availability: Some(Availability::Total),
            nodes,
            scenario,
            ..TestConfig::default()
        };
        let run = || run_and_judge(&config, None, &|_, _| false, &|| false).expect("nothing cancels the run");

        let JudgedRun { outcome, judgement } = run();
        let test = FinishedTest::new(&config, outcome);
        let mut target = RegressionTarget::from_run(&test, &judgement, None).expect("the run fails");
        assert!(is_hit(&target, &config, run()));

        target.needs.push(Need::Write);
        assert!(!is_hit(&target, &config, run()));
    }
}
