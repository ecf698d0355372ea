//! Runs a single test of a swarm, extracts the figures for the report, and shrinks the test if it fails.

use std::cell::RefCell;
use std::io::Write as _;
use std::sync::atomic::{AtomicU64, Ordering};

use gossip_gloomers_checker::check::{SearchBudget, Verdict};
use gossip_gloomers_checker::history::OpKind;
use gossip_gloomers_checker::quote::one_line;
use gossip_gloomers_checker::terminal;
use gossip_gloomers_diagnosis::diagnose::{FinishedTest, diagnose, may_have_story};
use gossip_gloomers_diagnosis::limits::{Limits, MAX_RUNS};
use gossip_gloomers_diagnosis::real_time::default_jobs;
use gossip_gloomers_diagnosis::regression::{self, Regression};
use gossip_gloomers_diagnosis::shrink::{MAX_GUESSES, Settings, ShrinkStart, Shrunk, shrink};
use gossip_gloomers_diagnosis::trials::{JudgedRun, run_and_judge, run_and_judge_within};
use gossip_gloomers_diagnosis::workers::{IsCanceled, parallel_map};
use gossip_gloomers_runtime::time::Duration;
use gossip_gloomers_simulator::cluster::assertions::Assertions;
use gossip_gloomers_simulator::judge::{Failure, FailureKind, Judgement, KnownKinds, Premise, failures_by_kind};
use gossip_gloomers_simulator::plan::{FinishedRun, Messages};
use gossip_gloomers_simulator::regression::{Need, RegressionTest, RunVerdict};
use gossip_gloomers_simulator::runner::{Outcome, TestConfig};

use super::exposure::Exposure;
use super::failed::FailedCase;
use super::replay::Replay;
use super::takeovers::LeaderCounts;
use super::undecided::UndecidedCase;
use crate::time_limit::time_limit;

/// A search can end in a local minimum, so a plan with more operations than this is a reason to shrink another test.
const FEW_OPERATIONS: usize = 8;
/// The maximum number of runs in one search. A swarm's tests have more faults and options to remove than most tests
/// that users write. The budget of work stays the same, so only a cheap search gets longer.
const MAX_RUNS_OF_SEARCH: usize = 2 * MAX_RUNS;
/// The maximum number of tests that are shrunk for one kind.
const MAX_SEARCHES: usize = 8;
/// The same limit in real time, where a search takes at least ten seconds.
const MAX_REAL_TIME_SEARCHES: usize = 2;
/// No further search begins once those of a kind have cost this much work, which is about five seconds of CPU time.
const MAX_WORK_OF_SEARCHES: u64 = 5_000_000;

/// The work of a test in real time, for the limits of a search. It leaves them at their minimum.
const REAL_TIME_WORK: u64 = 0;

/// The quantile that is the maximum.
const MAX_QUANTILE: f64 = 1.0;

/// The outcome of one test.
#[derive(Debug, Clone)]
pub struct CaseOutcome {
    /// The seed of the run that decided the outcome. Only a test of the corpus has several runs.
    pub seed: u64,
    /// The failure, if any.
    pub failure: Option<FailedCase>,
    /// The plan that replays the test, if it failed. For a missed challenge, it is the test itself.
    pub plan: Option<Box<TestConfig>>,
    /// The needs of a regression test for each of the failure's kinds, in their order.
    pub needs: Vec<Vec<Need>>,
    /// In real time, the start of a search for each of the failure's kinds, in their order.
    pub shrink_starts: Vec<Option<ShrinkStart>>,
    /// The reason why the verdict is unknown, if it is.
    pub undecided_case: Option<UndecidedCase>,
    /// The faults that the run has met.
    pub exposure: Exposure,
    pub leaders: LeaderCounts,
    /// Whether the run depended on the real clock, so that the same seed may produce a different run.
    pub is_inexact: bool,
    /// The number of operations that clients invoked.
    pub operations: usize,
    /// The number of operations that succeeded.
    pub succeeded: usize,
    /// The maximum stable latency, if the test was valid and the workload measures it.
    pub staleness_ms: Option<i64>,
    /// The number of server-to-server messages per operation, if the test was valid.
    pub messages: Option<f64>,
    /// The programs' assertions, if the test collected them.
    pub assertions: Option<Assertions>,
}

impl CaseOutcome {
    /// Collects the figures of a run. The caller adds the failure, if there is one.
    fn measure(
        config: &TestConfig,
        outcome: &Outcome,
        judgement: &Judgement,
        undecided_case: Option<UndecidedCase>,
    ) -> Self {
        let valid_results = if judgement.verdict() == Verdict::True { judgement.results() } else { None };
        Self {
            seed: config.seed,
            failure: None,
            plan: None,
            needs: Vec::new(),
            shrink_starts: Vec::new(),
            undecided_case,
            exposure: Exposure::of(config, outcome, judgement),
            leaders: LeaderCounts::of(config, outcome),
            is_inexact: is_inexact(config, outcome),
            operations: outcome.history.invocation_count(),
            succeeded: outcome.history.client_ops().filter(|(_, op)| op.kind == OpKind::Ok).count(),
            staleness_ms: valid_results.and_then(|results| results.workload.stable_latencies()?.at(MAX_QUANTILE)),
            messages: valid_results.and_then(|results| results.net.as_ref()?.servers_per_op()),
            assertions: outcome.extended.assertions.clone(),
        }
    }

    /// Records the failure of a run and the plan that replays it. Also fills `needs` and, in real time,
    /// `shrink_starts`. Both get one element for each kind of failure, in the order of the findings.
    fn record_failure(
        &mut self,
        config: &TestConfig,
        JudgedRun { outcome, judgement }: JudgedRun,
        first_failure: &Failure,
        replay: &Replay,
    ) {
        let run = FinishedRun { config, outcome: &outcome };
        let recorded_plan = run.to_plan(Messages::Seeded);
        let failed = FailedCase::of(run, &recorded_plan, &judgement, first_failure, replay);
        let findings = failed.findings();
        self.failure = Some(FailedCase { is_unchecked: self.undecided_case.is_some(), ..failed });

        // Some failures show only in a test of full length. For those, keep the original test instead of the plan.
        let needs_whole_run = findings.iter().any(|it| it.kind.needs(Premise::WholeRun));
        self.plan = Some(Box::new(if needs_whole_run { config.clone() } else { recorded_plan }));
        self.needs = findings.iter().map(|it| Need::of(config, &outcome, &it.kind)).collect();

        // A run in real time cannot be repeated, so its searches must start from this outcome.
        if !config.virtual_time {
            let test = FinishedTest::new(config, outcome);
            self.shrink_starts = findings.iter().map(|it| ShrinkStart::of(&test, &judgement, Some(&it.kind))).collect();
        }
    }
}

/// Returns whether a run depended on the real clock. A run that ended before it recorded anything does not count.
fn is_inexact(config: &TestConfig, outcome: &Outcome) -> bool {
    if config.virtual_time {
        outcome.extended.virtual_time && !outcome.extended.is_exact
    } else {
        !outcome.history.ops().is_empty()
    }
}

/// The smallest plan that was found for one kind of failure.
pub(super) struct ShrunkKind {
    /// The index of the test that was shrunk, among those that were offered to the search.
    pub(super) candidate_index: usize,
    pub(super) shrunk: Shrunk,
    pub(super) regression: Regression,
}

thread_local! {
    /// The command line of the test that this thread is running.
    static COMMAND_ON_PANIC: RefCell<String> = const { RefCell::new(String::new()) };
}

/// Installs a panic hook that prints the command for the current test before the usual panic message.
pub(crate) fn print_command_on_panic() {
    let default_hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        COMMAND_ON_PANIC.with_borrow(|command| {
            let message = format!("A node panicked. To reproduce the panic, run:\n    {}\n", one_line(command));
            terminal::Stderr::default().write_all(message.as_bytes()).ok();
        });
        default_hook(panic);
    }));
}

/// Runs a test and checks it, within `check_timeout` if there is one. Returns `None` if the test was canceled.
///
/// A test with several runs goes on after a `known` failure, which must not hide the bug that the test guards against.
/// The outcome is that of the deciding run, or, if the test passes, that of its first run with a known failure.
#[must_use]
pub fn run_case(
    test: &RegressionTest,
    replay: &Replay,
    known: &KnownKinds,
    check_timeout: Option<Duration>,
    is_canceled: &IsCanceled<'_>,
) -> Option<CaseOutcome> {
    let runs = lazy_runs(test, is_canceled, |config| {
        run_once(&config, &test.needs, &replay.of_run(test, &config), known, check_timeout, is_canceled)
    });
    outcome_to_report(test, runs)
}

/// Consumes `runs` until the test is decided, and returns the outcome of the deciding run. Returns `None` if the runs
/// end before that.
///
/// If the test passes but some run had a `--known` failure, returns the first such run instead, so that the report
/// counts the failure.
fn outcome_to_report(
    test: &RegressionTest,
    runs: impl Iterator<Item = (RunVerdict, CaseOutcome)>,
) -> Option<CaseOutcome> {
    // `decide` drops all runs but one, so the first known failure is copied on the way in.
    let mut first_known_failure = None;
    let remember_known_failure = |(verdict, outcome): &(RunVerdict, CaseOutcome)| {
        let has_only_known_failures = verdict.is_pass() && outcome.failure.is_some();
        if has_only_known_failures && first_known_failure.is_none() {
            first_known_failure = Some(outcome.clone());
        }
    };
    let decision = test.decide(runs.inspect(remember_known_failure))?;

    if first_known_failure.is_some() && decision.verdict() == Verdict::True {
        first_known_failure
    } else {
        Some(decision.data)
    }
}

/// Returns a lazy iterator that calls `run_repetition` for each repetition of `test`. In real time, the repetitions run
/// in parallel batches. In virtual time, they run one at a time.
///
/// `run_repetition` returns `None` if it is canceled. The iterator ends at the first batch that has no result.
fn lazy_runs<R: Send>(
    test: &RegressionTest,
    is_canceled: &IsCanceled<'_>,
    run_repetition: impl Fn(TestConfig) -> Option<R> + Sync,
) -> impl Iterator<Item = R> {
    let is_parallel = !test.config.virtual_time && test.repetitions != 1;
    let mut configs = test.runs();
    let run_next_batch = move || {
        if is_parallel {
            let jobs = default_jobs();
            let results = parallel_map(jobs, configs.by_ref().take(jobs), is_canceled, &run_repetition);
            if results.is_empty() { None } else { Some(results) }
        } else {
            let config = configs.next()?;
            Some(vec![run_repetition(config)?])
        }
    };
    std::iter::from_fn(run_next_batch).flatten()
}

/// Runs and judges one repetition of a test. Returns `None` if the run was canceled.
fn run_once(
    config: &TestConfig,
    needs: &[Need],
    replay: &Replay,
    known: &KnownKinds,
    check_timeout: Option<Duration>,
    is_canceled: &IsCanceled<'_>,
) -> Option<(RunVerdict, CaseOutcome)> {
    // If a built-in node panics, the panic hook prints this command, so that the user can reproduce the panic.
    COMMAND_ON_PANIC.set(replay.command(config));
    let budget = || check_timeout.map_or(SearchBudget::Steps, time_limit);
    let is_new = |kind: &FailureKind, failure: &Failure| !known.contains(kind, &failure.aliases);
    let run = run_and_judge_within(config, None, budget, &is_new, is_canceled).ok()?;

    let verdict = RunVerdict::of(config, &run.outcome, &run.judgement, needs, known);
    let undecided_case = UndecidedCase::of(config, replay, &verdict);
    let mut case = CaseOutcome::measure(config, &run.outcome, &run.judgement, undecided_case);

    // `verdict` ignores the `--known` kinds of failure. The report lists them too, so decide again without that filter.
    let unfiltered_verdict = RunVerdict::of(config, &run.outcome, &run.judgement, needs, &KnownKinds::default());
    if let Some(first_failure) = unfiltered_verdict.failure() {
        case.record_failure(config, run, first_failure, replay);
    }
    Some((verdict, case))
}

/// Finds the smallest plan for a `kind` of failure, starting from `tests` that have it, and makes its regression test.
/// Keeps at least `min_nodes` nodes. Returns `None` if no test fails again. If canceled, uses the best plan so far.
pub(super) fn shrink_kind(
    tests: impl IntoIterator<Item = (TestConfig, Replay)>,
    kind: &FailureKind,
    min_nodes: usize,
    is_canceled: &IsCanceled<'_>,
) -> Option<ShrunkKind> {
    let candidates: Vec<_> = tests.into_iter().take(MAX_SEARCHES).collect();
    let plans = shrink_until_short(&candidates, kind, min_nodes, is_canceled);
    let shortest = plans.into_iter().min_by_key(|plan| plan_length(&plan.shrunk))?;

    let CandidatePlan { candidate_index, original_work, shrunk } = shortest;
    let (config, replay) = &candidates[candidate_index];
    // Making the regression test runs the nodes again, so the panic hook must name the chosen test.
    COMMAND_ON_PANIC.set(replay.command(config));
    let regression = regression::make(config, original_work, &shrunk, Some(kind), MAX_RUNS, is_canceled);
    Some(ShrunkKind { candidate_index, shrunk, regression })
}

/// The result of shrinking one of several tests.
struct CandidatePlan {
    candidate_index: usize,
    /// The work of one run of the test before it was shrunk.
    original_work: u64,
    shrunk: Shrunk,
}

/// Shrinks one candidate after another, because a search can end in a local minimum. Stops once a plan is short, the
/// budget of work is used up, or the search is canceled. Returns the plans of the candidates that failed again.
fn shrink_until_short(
    candidates: &[(TestConfig, Replay)],
    kind: &FailureKind,
    min_nodes: usize,
    is_canceled: &IsCanceled<'_>,
) -> Vec<CandidatePlan> {
    let total_work = AtomicU64::new(0);
    let mut plans = Vec::new();
    for (candidate_index, (config, replay)) in candidates.iter().enumerate() {
        // The swarm keeps no journals, so the test runs again. That fails only if it is canceled.
        COMMAND_ON_PANIC.set(replay.command(config));
        let Ok(run) = run_and_judge(config, None, &|found, _| found == kind, is_canceled) else { break };
        let original_work = run.outcome.work;
        total_work.fetch_add(original_work, Ordering::Relaxed);

        let test = FinishedTest::new(config, run.outcome);
        if let Some(shrunk) = shrink_test(&test, &run.judgement, kind, min_nodes, &total_work, is_canceled) {
            plans.push(CandidatePlan { candidate_index, original_work, shrunk });
        }

        let has_short_plan = plans.iter().any(|plan| plan_length(&plan.shrunk) <= FEW_OPERATIONS);
        let is_over_budget = total_work.load(Ordering::Relaxed) >= MAX_WORK_OF_SEARCHES;
        if has_short_plan || is_over_budget || is_canceled() {
            break;
        }
    }
    plans
}

/// Returns the number of operations in the minimal plan.
fn plan_length(shrunk: &Shrunk) -> usize {
    shrunk.minimal.config.scenario.operations()
}

/// Searches for a minimal plan that fails with this `kind`, and adds the work of the search to `total_work`. Returns
/// `None` if no plan reproduces the failure.
///
/// The caller must have set the thread-local `COMMAND_ON_PANIC` to the command of `test`.
fn shrink_test(
    test: &FinishedTest<'_>,
    judgement: &Judgement,
    kind: &FailureKind,
    min_nodes: usize,
    total_work: &AtomicU64,
    is_canceled: &IsCanceled<'_>,
) -> Option<Shrunk> {
    let command = COMMAND_ON_PANIC.with_borrow(String::clone);
    let settings = Settings {
        // Use one thread, because the swarm already shrinks several failures in parallel.
        limits: Limits { runs: MAX_RUNS_OF_SEARCH, ..Limits::for_cause(MAX_RUNS, 1, test.outcome.work) },
        kind: Some(kind),
        min_nodes,
        // Do not replace partitions with single lost messages. The report names the faults that the plan needs, and
        // would then blame message loss although a partition is enough.
        narrows_partitions: false,
        is_canceled,
        // The test's command also reproduces a panic in a variant, because `gloomers test` tries the same variants.
        before_run: &|_| COMMAND_ON_PANIC.set(command.clone()),
        after_run: &|cost| {
            total_work.fetch_add(cost.work, Ordering::Relaxed);
        },
    };
    shrink(test, judgement, settings).filter(|shrunk| shrunk.minimal.failure.is_some())
}

/// Like [`shrink_kind`], for tests in real time. Searches are slow there, so the first plan that is found wins.
/// `starts` has one item per candidate, which is `None` if that test cannot be shrunk.
pub(super) fn shrink_in_real_time(
    starts: impl Iterator<Item = Option<ShrinkStart>>,
    kind: &FailureKind,
    is_canceled: &IsCanceled<'_>,
) -> Option<ShrunkKind> {
    let settings = Settings {
        limits: Limits::for_cause(MAX_RUNS, MAX_GUESSES, REAL_TIME_WORK),
        kind: Some(kind),
        min_nodes: 1,
        narrows_partitions: false,
        is_canceled,
        before_run: &|_| {},
        after_run: &|_| {},
    };

    let usable_starts = starts.enumerate().filter_map(|(index, start)| Some((index, start?)));
    for (candidate_index, start) in usable_starts.take(MAX_REAL_TIME_SEARCHES) {
        if let Some(shrunk) = start.shrink(settings) {
            let regression =
                regression::make(&shrunk.minimal.config, REAL_TIME_WORK, &shrunk, Some(kind), MAX_RUNS, is_canceled);
            return Some(ShrunkKind { candidate_index, shrunk, regression });
        }
    }
    None
}

/// Returns whether the report on a run that has this `kind` of failure is certain to start with it. After a crash, that
/// is assumed only if the run has no other kind.
fn is_reported_first(kind: &FailureKind, JudgedRun { outcome, judgement }: &JudgedRun) -> bool {
    let failures = failures_by_kind(outcome, judgement);
    if outcome.crashes.is_empty() {
        failures.first().is_some_and(|(first, _)| first == kind)
    } else {
        failures.len() == 1
    }
}

/// Runs a test again to get the story of its failure, which is a timeline of the events that led to it. The second run
/// is needed because the swarm keeps no journals.
///
/// Returns the title followed by the rows. Returns no lines if there is no story, if the run is canceled, or if the
/// test's report starts with a failure other than `kind`.
pub(super) fn story(config: &TestConfig, kind: &FailureKind, is_canceled: &IsCanceled<'_>) -> Vec<String> {
    if !config.virtual_time || !may_have_story(config, kind) || is_canceled() {
        return Vec::new();
    }

    let Ok(run) = run_and_judge(config, None, &|found, _| found == kind, is_canceled) else { return Vec::new() };
    if !is_reported_first(kind, &run) {
        return Vec::new();
    }

    let diagnosis = diagnose(&FinishedTest::new(config, run.outcome), &run.judgement);
    let Some(story) = diagnosis.findings.story else { return Vec::new() };
    std::iter::once(format!("story: {}:", story.title())).chain(story.lines()).collect()
}

/// Returns the best test that a corpus can keep for the kind at `kind_index` of a failed run: a reliable regression
/// test, or else the minimal plan, or else the whole plan.
pub(super) fn corpus_entry(outcome: &CaseOutcome, kind_index: usize, result: Option<&ShrunkKind>) -> RegressionTest {
    if let Some(ShrunkKind { regression: Regression::Reliable(test, _), .. }) = result {
        return (**test).clone();
    }

    let failed = outcome.failure.as_ref().expect("the test has failed");
    let mut plan = outcome.plan.as_deref().expect("a failed test has its plan");
    let mut finding = failed.findings().swap_remove(kind_index).failure;

    // A plan shrunk for several processors is not kept: it may name instruction addresses, which change with the build.
    if let Some(ShrunkKind { shrunk, .. }) = result
        && shrunk.minimal.config.processors == 1
    {
        plan = &shrunk.minimal.config;
        // If the run has several kinds, the minimal test's failure may describe the wrong one.
        if failed.kinds.len() == 1
            && let Some(failure) = &shrunk.minimal.failure
        {
            finding = failure.to_string();
        }
    }
    RegressionTest { finding, needs: outcome.needs[kind_index].clone(), ..RegressionTest::single(plan.clone()) }
}
