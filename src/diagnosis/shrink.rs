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
pub use goal::finding_of_kind;
pub use guesses::MAX_GUESSES;
pub use latency::LatencyThreshold;
use reproduction::PlanSource;
pub use reproduction::Reproduction;
use search::{Search, SearchRules, Searched};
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
    /// The latency above which that test fails, if it passes below.
    pub latency_threshold: Option<LatencyThreshold>,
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

impl Shrunk {
    /// Returns the result of a finished search that began with `operations_before` operations.
    fn from_search(search: Search<'_>, operations_before: usize, latency_threshold: Option<LatencyThreshold>) -> Self {
        let is_halved = search.operations() <= operations_before / 2;
        let is_reduced = is_halved || search.operations() <= edits::SMALL_PLAN_OPERATIONS;
        let Search { best, alternatives, trials, .. } = search;
        Self {
            minimal: best,
            latency_threshold,
            early_stop: trials.early_stop,
            runs: trials.runs,
            is_reduced,
            alternatives,
        }
    }
}

/// Returns whether a test can be replayed exactly, or may be once it has only one processor.
pub fn can_shrink(FinishedTest { config, outcome, .. }: &FinishedTest<'_>) -> bool {
    let may_become_exact = config.processors > 1 && !outcome.extended.is_exact;
    let was_stopped = outcome.aborted_by.as_ref().is_some_and(is_requested);
    outcome.extended.is_reproducible || (may_become_exact && !was_stopped)
}

/// Shrinks a test that did not pass. Returns `None` if the test shows no misbehavior that a plan reproduces.
pub fn shrink(test: &FinishedTest<'_>, judgement: &Judgement, settings: Settings<'_>) -> Option<Shrunk> {
    if !can_shrink(test) {
        return None;
    }
    ShrinkStart::of(test, judgement, settings.kind)?.shrink(settings)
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
        let (goal, finding) = ShrinkGoal::from_run(test, judgement, kind)?;
        let original = Reproduction::from_run(test, &finding, judgement.failure(), PlanSource::Recording);

        // A correct node may decline operations too, so such variants are compared with the built-in node.
        let only_lacks_successes = goal.is_statistical() && !original.has_unexpected_errors;
        let is_declined = finding.topic == Topic::Refused || only_lacks_successes;
        let rules = SearchRules {
            // `Self::shrink` takes these two from its settings.
            min_nodes: 1,
            narrows_partitions: false,
            is_statistical: goal.is_statistical(),
            has_reference: is_declined && test.config.guarantees().obeys_generator,
            is_flood: goal.is_flood(),
            expects_flood: test.outcome.has_costly_flood(),
            allows_late_violation: is_late_violation(&finding, test) || original.is_late_crash,
        };
        let is_reproducible = test.outcome.extended.is_reproducible;
        Some(Self { config: test.config.clone(), goal, original, rules, is_reproducible })
    }

    /// Runs the search. Returns `None` if no plan reproduces the failure.
    pub fn shrink(self, settings: Settings<'_>) -> Option<Shrunk> {
        let Self { config, goal, original, mut rules, is_reproducible } = self;
        rules.min_nodes = settings.min_nodes;
        rules.narrows_partitions = settings.narrows_partitions;
        let tester = VariantTester { goal: &goal, rules, settings };
        let try_variant = |variant: &TestConfig, max_work| tester.try_variant(variant, max_work);
        let mut search = Search::new(Trials::new(&try_variant, settings.limits), rules, original);

        // The search must start from a run that can be replayed. With a single processor, the test may yield one.
        if config.virtual_time && !is_reproducible {
            let still_fails = search.restart_on_one_processor(&config).ok()?;
            if !still_fails {
                return None;
            }
        }

        let operations_before = search.operations();
        let latency_threshold = run_search(&mut search, &config).ok()?;
        search.settle_idle_steps();

        // A recording repeats the events of its run, but may still pass, because a plan is judged more leniently.
        if search.best.source == PlanSource::Recording && !tester.fails_as_plan(&search.best.config) {
            return None;
        }
        Some(Shrunk::from_search(search, operations_before, latency_threshold))
    }
}

/// Shrinks `search.best`: with all passes in virtual time, or with only a few guesses in real time. Returns the latency
/// below which the test passes, if one was found. Fails only if the guesses were aborted.
fn run_search(search: &mut Search<'_>, original: &TestConfig) -> Searched<Option<LatencyThreshold>> {
    if !original.virtual_time {
        // A guess has too few operations to show a statistical failure.
        if !search.rules.is_statistical {
            try_guesses(search)?;
        }
        search.trials.early_stop = Some(EarlyStop::RealTime);
        return Ok(None);
    }

    search.quiet = noise::quiet_tests(original, search.rules.min_nodes);
    // Reaching a limit is not an error here, because `search.best` still holds the smallest failing run.
    let latency_threshold = search.shrink().unwrap_or(None);
    search.profile.print_if_requested();
    Ok(latency_threshold)
}

/// Performs the whole search in real time. The guesses run side by side, so each counts as a run.
fn try_guesses(search: &mut Search<'_>) -> Searched {
    let guesses = guesses::smaller_tests(&search.best);
    let runs = guesses.len();
    search.restart_from(guesses)?;
    search.trials.runs = runs;
    Ok(())
}

/// Decides whether variants of a test have the failure that a search preserves.
struct VariantTester<'a> {
    goal: &'a ShrinkGoal,
    rules: SearchRules,
    settings: Settings<'a>,
}

impl VariantTester<'_> {
    /// Runs a variant within `max_work`, and returns its result and its cost.
    fn try_variant(&self, config: &TestConfig, max_work: u64) -> Result<(Trial<Reproduction>, Cost), Unfinished> {
        let variant = TestConfig { skips_post_checks: self.may_skip_post_checks(config), ..config.clone() };
        let (run, cost) = self.run(&variant, Some(max_work))?;

        let trial = if self.has_usable_failure(config, &run) {
            self.confirm_failure(config, run)?
        } else if passes_all_checks(&variant, &run.judgement) {
            Trial::Valid
        } else {
            Trial::Other
        };
        Ok((trial, cost))
    }

    /// Runs a recorded plan without a limit on work, and returns whether it has the wanted kind of failure. Returns
    /// `false` if the run is canceled, or if the plan is for real time, where a whole test would take too long.
    fn fails_as_plan(&self, plan: &TestConfig) -> bool {
        if !plan.virtual_time {
            return false;
        }
        let Ok((run, _)) = self.run(plan, None) else { return false };
        self.has_usable_failure(plan, &run)
    }

    /// Runs and judges a test, and reports the run to the caller of the search.
    fn run(&self, config: &TestConfig, max_work: Option<u64>) -> Result<(JudgedRun, Cost), Unfinished> {
        (self.settings.before_run)(config);

        let test = TestConfig { expects_flood: self.rules.expects_flood, ..config.clone() };
        let ends_run = |kind: &FailureKind, _: &Failure| self.ends_run(config, kind);
        let run = run_and_judge(&test, max_work, &ends_run, self.settings.is_canceled)?;

        let cost = Cost { work: run.outcome.work, startup_work: run.outcome.startup_work };
        (self.settings.after_run)(cost);
        Ok((run, cost))
    }

    /// Returns whether a run has the wanted kind of failure. In virtual time, only a run that can be replayed counts.
    fn has_usable_failure(&self, config: &TestConfig, run: &JudgedRun) -> bool {
        let is_usable = !config.virtual_time || run.outcome.extended.is_reproducible;
        is_usable && self.goal.fits(&run.outcome, &run.judgement)
    }

    /// Decides whether a run with the wanted kind of failure shows the original bug. May run the built-in nodes.
    fn confirm_failure(&self, config: &TestConfig, run: JudgedRun) -> Result<Trial<Reproduction>, Unfinished> {
        // A variant that the correct built-in nodes fail too shows no bug.
        if self.rules.has_reference {
            let ends_run = |kind: &FailureKind, _: &Failure| self.ends_run(config, kind);
            let reference = run_and_judge(&with_built_in_nodes(config), None, &ends_run, self.settings.is_canceled)?;
            if self.goal.fits(&reference.outcome, &reference.judgement) {
                return Ok(Trial::Other);
            }
        }

        let reproduction = self.reproduction(&FinishedTest::new(config, run.outcome), &run.judgement);
        Ok(reproduction.map_or(Trial::Other, Trial::Fails))
    }

    /// Returns whether a final failure ends a variant's run: a crash that disqualifies it, or usually the wanted kind.
    fn ends_run(&self, config: &TestConfig, kind: &FailureKind) -> bool {
        if kind.source() == KindSource::Crash && !self.goal.has_crash {
            return true;
        }
        // A run that the user can replay from the report must end where the printed command ends it.
        let must_match_command = config.virtual_time && is_quoted_in_report(config);
        *kind == self.goal.kind && (!must_match_command || config.ends_at(&self.goal.kind))
    }

    /// Returns whether neither the wanted failure nor the report needs the checks that follow a variant's history.
    fn may_skip_post_checks(&self, config: &TestConfig) -> bool {
        if self.rules.allows_late_violation || is_quoted_in_report(config) {
            return false;
        }
        let kind = &self.goal.kind;
        kind.precedes_post_checks(config) || kind.is_of(&[Check::Facts, Check::Assertions])
    }

    /// Extracts the data of a run that has the wanted kind of failure, unless its explanation shows another bug.
    fn reproduction(&self, test: &FinishedTest<'_>, judgement: &Judgement) -> Option<Reproduction> {
        let finding = self.goal.explain(test, judgement)?;
        if !self.shows_original_bug(test, &finding) {
            return None;
        }

        let source = if test.config.scenario.plan().is_some() { PlanSource::Variant } else { PlanSource::Recording };
        let mut reproduction = Reproduction::from_run(test, &finding, judgement.failure(), source);
        if !test.config.virtual_time {
            // Runs in real time are slow, so the regression test takes its target from this run and not from a new one.
            reproduction.target = RegressionTarget::from_run(test, judgement, Some(&self.goal.kind));
        }
        Some(reproduction)
    }

    /// Returns whether the `finding` of a variant counts as the bug of the original run.
    fn shows_original_bug(&self, test: &FinishedTest<'_>, finding: &Explanation) -> bool {
        // The same hang is explained differently depending on how many requests follow it. A search in real time has
        // too few runs to find a variant with the original explanation, so it accepts any hang.
        let is_real_time_hang = !test.config.virtual_time && self.goal.kind.is_of(&[Check::Progress]);
        let matches_goal = is_real_time_hang || self.goal.is_shown_by(finding);

        // A violation during the checks after the test counts only if the original one was that late too.
        let is_in_time = self.rules.allows_late_violation || !is_late_violation(finding, test);
        matches_goal && is_in_time
    }
}

/// Returns whether the test is a plan so small that the report quotes its run. That run must be the one that the
/// printed command gives, so it takes no shortcuts.
fn is_quoted_in_report(config: &TestConfig) -> bool {
    config.scenario.plan().is_some() && config.scenario.operations() <= edits::SMALL_PLAN_OPERATIONS
}

/// Returns whether a variant is known to be valid. One that skipped the checks after its history might fail them.
fn passes_all_checks(variant: &TestConfig, judgement: &Judgement) -> bool {
    !variant.skips_post_checks && judgement.assessment().is_some_and(Assessment::is_valid)
}

/// Returns whether a node crashed, or violated a fact or an assertion, only during the checks that follow a test. The
/// plan does not have the operations of that time.
fn is_late_violation(finding: &Explanation, test: &FinishedTest<'_>) -> bool {
    if finding.topic == Topic::Crashed {
        return test.outcome.has_late_crash();
    }
    if !matches!(finding.topic, Topic::Fact | Topic::Assertion) {
        return false;
    }
    let closed_at_us = test.outcome.recording.closed_at.as_micros().cast_signed();
    finding.steps.iter().filter_map(|step| step.time_us).any(|time_us| i128::from(time_us) > closed_at_us)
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
