//! Shrinks a failed test to a minimal plan that has the same finding. Both `gloomers test` and the swarm use it.
//!
//! The failed run is recorded as a plan. The shrinker then edits that plan in passes, and keeps every simpler variant
//! whose report starts with the same finding, until no pass gains anything. It removes the end of the test, faults,
//! operations, choices, nodes, clients, parts of requests and idle time.

mod chance;
mod ddmin;
mod edits;
mod goal;
mod guesses;
mod hosts;
mod idle;
mod latency;
mod noise;
mod order;
mod passes;
mod profile;
mod reproduction;
mod requests;
mod schedule;
mod search;
mod summaries;
mod target;
mod times;

use gossip_gloomers_simulator::judge::{Assessment, Check, Failure, FailureKind, Judgement, KindSource};
use gossip_gloomers_simulator::runner::{NodeSource, TestConfig, is_requested};

use crate::diagnose::FinishedTest;
use crate::explain::{Explanation, Topic};
use crate::limits::{Cost, CostedTest, EarlyStop, Limits};
use crate::trials::{JudgedRun, Trial, Trials, Unfinished, run_and_judge};
use crate::workers::IsCanceled;
use goal::ShrinkGoal;
pub use guesses::MAX_GUESSES;
pub use reproduction::Reproduction;
use search::{Search, SearchRules};
pub(crate) use target::RegressionTarget;

/// The settings of a search.
#[derive(Clone, Copy)]
pub struct Settings<'a> {
    pub limits: Limits,
    /// The kind of failure to preserve, even if a report starts with another finding.
    pub kind: Option<&'a FailureKind>,
    /// The smallest cluster to try.
    pub min_nodes: usize,
    /// Whether a few lost messages may take the place of a partition.
    pub narrows_partitions: bool,
    pub is_canceled: &'a IsCanceled<'a>,
    /// Called before each run, on the thread that performs it.
    pub before_run: &'a (dyn Fn(&TestConfig) + Sync),
    /// Called with the cost of each run.
    pub after_run: &'a (dyn Fn(Cost) + Sync),
}

impl std::fmt::Debug for Settings<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Settings").field("limits", &self.limits).finish_non_exhaustive()
    }
}

/// The result of a search.
#[derive(Debug, Clone)]
pub struct Shrunk {
    /// The smallest run that has the finding. Its test has a plan.
    pub minimal: Reproduction,
    /// A latency with which that test passes and a slightly higher one with which it fails, in milliseconds.
    pub latency_threshold: Option<[u64; 2]>,
    /// The reason why the search ended before it had finished, if it did.
    pub early_stop: Option<EarlyStop>,
    /// The number of runs.
    pub runs: usize,
    /// Whether the plan has only a few operations, or at most half of those of the failed test. If not, a report
    /// must not call it minimal.
    pub is_reduced: bool,
    /// Larger tests that had the finding too and may depend less on their seed, each with its work.
    pub alternatives: Vec<CostedTest>,
}

/// Returns whether a test can be replayed exactly, or may be once it has only one processor.
pub fn can_shrink(FinishedTest { config, outcome, .. }: &FinishedTest<'_>) -> bool {
    let may_become_exact = config.processors > 1 && !outcome.extended.is_exact;
    outcome.extended.is_reproducible || may_become_exact && !outcome.aborted_by.as_ref().is_some_and(is_requested)
}

/// Shrinks a test that did not pass. Returns `None` if the test shows no misbehavior that a plan reproduces.
pub fn shrink(test: &FinishedTest<'_>, judgement: &Judgement, settings: Settings<'_>) -> Option<Shrunk> {
    ShrinkStart::of(test, judgement, settings.kind).filter(|_| can_shrink(test))?.shrink(settings)
}

/// The part of a failed run from which a search starts. A run in real time cannot be repeated, so a swarm keeps this.
#[derive(Debug, Clone)]
pub struct ShrinkStart {
    config: TestConfig,
    goal: ShrinkGoal,
    original: Reproduction,
    rules: SearchRules,
    is_reproducible: bool,
}

impl ShrinkStart {
    /// Returns the start of a search for this `kind` of failure, or by default for the first finding.
    pub fn of(test: &FinishedTest<'_>, judgement: &Judgement, kind: Option<&FailureKind>) -> Option<Self> {
        let (goal, first) = ShrinkGoal::from_run(test, judgement, kind)?;
        let original = Reproduction::from_run(test, &first, judgement.failure(), false);
        let is_declined = first.topic == Topic::Refused || goal.is_statistical() && !original.has_unexpected_errors;
        let rules = SearchRules {
            min_nodes: 1,
            narrows_partitions: false,
            is_statistical: goal.is_statistical(),
            has_reference: is_declined && test.config.guarantees().obeys_generator,
            is_flood: goal.is_flood(),
            expects_flood: test.outcome.has_costly_flood(),
            allows_late_violation: is_late_violation(&first, test) || original.is_late_crash,
        };
        let is_reproducible = test.outcome.extended.is_reproducible;
        Some(Self { config: test.config.clone(), goal, original, rules, is_reproducible })
    }

    /// Runs the search. Returns `None` if no plan reproduces the failure.
    pub fn shrink(self, settings @ Settings { min_nodes, narrows_partitions, .. }: Settings<'_>) -> Option<Shrunk> {
        let Self { config, goal, original, rules, is_reproducible } = self;
        let rules = SearchRules { min_nodes, narrows_partitions, ..rules };
        let try_variant = |variant: &TestConfig, max_work| try_variant(variant, max_work, &goal, rules, settings);
        let mut search = Search::new(Trials::new(&try_variant, settings.limits), rules, original);
        if config.virtual_time && !is_reproducible && search.restart_on_one_processor(&config) != Ok(true) {
            return None;
        }
        let (operations_before, gains_before) = (search.operations(), search.gains);
        let mut latency_threshold = None;
        if config.virtual_time {
            search.quiet = noise::quiet_tests(&config, min_nodes);
            latency_threshold = search.shrink().ok().flatten();
            search.profile.print_if_requested();
        } else if !rules.is_statistical {
            let guesses = guesses::smaller_tests(&search.best);
            search.restart_from(guesses.clone()).ok()?;
            (search.trials.runs, search.trials.early_stop) = (guesses.len(), Some(EarlyStop::RealTime));
        }
        // The recorded plan repeats a run in virtual time, but a plan is judged more leniently if it has very few
        // operations of a type.
        if (rules.is_statistical || !config.virtual_time) && search.gains == gains_before {
            return None;
        }
        search.settle_idle_steps();
        let is_reduced = search.operations() <= edits::SMALL || 2 * search.operations() <= operations_before;
        let Search { best: minimal, alternatives, trials: Trials { early_stop, runs, .. }, .. } = search;
        Some(Shrunk { minimal, latency_threshold, early_stop, runs, is_reduced, alternatives })
    }
}

fn try_variant(
    config: &TestConfig,
    max_work: u64,
    goal: &ShrinkGoal,
    rules: SearchRules,
    settings: Settings<'_>,
) -> Result<(Trial<Reproduction>, Cost), Unfinished> {
    (settings.before_run)(config);
    // The report quotes the run of a small plan, so that run must be the one that the printed command gives.
    let is_small = config.scenario.plan().is_some() && config.scenario.operations() <= edits::SMALL;
    let may_end_early = !is_small || config.ends_at(&goal.kind) || !config.virtual_time;
    let ends_run = |kind: &FailureKind, _: &Failure| {
        let is_disqualified = kind.source() == KindSource::Crash && !goal.has_crash;
        is_disqualified || may_end_early && *kind == goal.kind
    };
    let can_be_early = goal.kind.precedes_post_checks(config) || goal.kind.is_of(&[Check::Facts, Check::Assertions]);
    let skips_post_checks = !is_small && can_be_early && !rules.allows_late_violation;
    let variant = TestConfig { expects_flood: rules.expects_flood, skips_post_checks, ..config.clone() };
    let JudgedRun { outcome, judgement } = run_and_judge(&variant, Some(max_work), &ends_run, settings.is_canceled)?;
    let cost = Cost { work: outcome.work, startup_work: outcome.startup_work };
    (settings.after_run)(cost);
    if !goal.fits(&outcome, &judgement) || config.virtual_time && !outcome.extended.is_reproducible {
        let is_valid = judgement.assessment().is_some_and(Assessment::is_valid) && !skips_post_checks;
        return Ok((if is_valid { Trial::Valid } else { Trial::Other }, cost));
    }
    if rules.has_reference {
        let reference = run_and_judge(&with_built_in_nodes(config), None, &ends_run, settings.is_canceled)?;
        if goal.fits(&reference.outcome, &reference.judgement) {
            return Ok((Trial::Other, cost));
        }
    }
    let test = FinishedTest::new(config, outcome);
    // The explanation of a hang depends on how many requests follow it, and real time has no runs to spare on that.
    let is_any_hang = !config.virtual_time && goal.kind.is_of(&[Check::Progress]);
    let first = goal.explain(&test, &judgement).filter(|first| is_any_hang || goal.is_shown_by(first));
    let first = first.filter(|first| rules.allows_late_violation || !is_late_violation(first, &test));
    let keep = |first| Reproduction {
        target: (!config.virtual_time)
            .then(|| RegressionTarget::from_run(&test, &judgement, Some(&goal.kind)))
            .flatten(),
        ..Reproduction::from_run(&test, first, judgement.failure(), config.scenario.plan().is_some())
    };
    Ok((first.as_ref().map(keep).map_or(Trial::Other, Trial::Fails), cost))
}

/// Returns whether a node crashed, or violated a fact or an assertion, only during the checks that follow a test. The
/// plan does not have the operations of that time.
fn is_late_violation(finding: &Explanation, test: &FinishedTest<'_>) -> bool {
    if finding.topic == Topic::Crashed {
        return test.outcome.has_late_crash();
    }
    let mut times = finding.steps.iter().filter_map(|step| u128::try_from(step.time_us?).ok());
    matches!(finding.topic, Topic::Fact | Topic::Assertion)
        && times.any(|time| time > test.outcome.recording.closed_at.as_micros())
}

fn with_built_in_nodes(test: &TestConfig) -> TestConfig {
    TestConfig {
        subject: NodeSource::Builtin,
        arguments: Vec::new(),
        checker: None,
        assertions: false,
        durable: test.durable && test.workload.has_durable_node(),
        ..chance::with_one_processor(test)
    }
}

#[cfg(test)]
mod tests;
