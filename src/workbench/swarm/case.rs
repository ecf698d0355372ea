//! Runs a single test of a swarm, extracts the figures for the report, and shrinks the test if it fails.

use std::cell::RefCell;
use std::io::Write as _;
use std::sync::atomic::{AtomicU64, Ordering};

use gossip_gloomers_checker::check::{SearchBudget, Verdict};
use gossip_gloomers_checker::history::OpKind;
use gossip_gloomers_checker::quote::one_line;
use gossip_gloomers_checker::terminal;
use gossip_gloomers_diagnosis::diagnose::{FinishedTest, diagnose};
use gossip_gloomers_diagnosis::limits::{Limits, MAX_RUNS};
use gossip_gloomers_diagnosis::real_time::default_jobs;
use gossip_gloomers_diagnosis::regression::{self, Regression};
use gossip_gloomers_diagnosis::shrink::{MAX_GUESSES, Settings, ShrinkStart, Shrunk, shrink};
use gossip_gloomers_diagnosis::trials::{JudgedRun, run_and_judge, run_and_judge_within};
use gossip_gloomers_diagnosis::workers::{IsCanceled, parallel_map};
use gossip_gloomers_runtime::time::Duration;
use gossip_gloomers_simulator::cluster::assertions::Assertions;
use gossip_gloomers_simulator::judge::{
    Check, Failure, FailureKind, KindSource, KnownKinds, Premise, failures_by_kind,
};
use gossip_gloomers_simulator::plan::{FinishedRun, Messages};
use gossip_gloomers_simulator::regression::{Need, RegressionTest, RunVerdict};
use gossip_gloomers_simulator::runner::TestConfig;
use gossip_gloomers_simulator::workload::Data;

use super::exposure::Exposure;
use super::failed::{FailedCase, KindFinding};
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

thread_local! {
    /// The command line of the test that this thread is running.
    static COMMAND: RefCell<String> = const { RefCell::new(String::new()) };
}

/// Installs a panic hook that prints the command for the current test before the usual panic message.
pub(crate) fn print_command_on_panic() {
    let default_hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        COMMAND.with_borrow(|command| {
            let message = format!("A node panicked. To reproduce the panic, run:\n    {}\n", one_line(command));
            terminal::Stderr::default().write_all(message.as_bytes()).ok();
        });
        default_hook(panic);
    }));
}

/// Runs a test and checks it, within `check_timeout` if there is one. Returns `None` if the test was canceled.
///
/// A test with several runs goes on after a `known` failure, which must not hide the bug that the test guards against.
#[must_use]
pub fn run_case(
    test: &RegressionTest,
    replay: &Replay,
    known: &KnownKinds,
    check_timeout: Option<Duration>,
    is_canceled: &IsCanceled<'_>,
) -> Option<CaseOutcome> {
    let run = |config: TestConfig| {
        run_once(&config, &test.needs, &replay.of_run(test, &config), known, check_timeout, is_canceled)
    };
    let mut configs = test.runs();
    let batch = || {
        if test.config.virtual_time || test.repetitions == 1 {
            return Vec::from_iter(configs.next().and_then(run));
        }
        parallel_map(default_jobs(), configs.by_ref().take(default_jobs()), is_canceled, run)
    };
    let runs = std::iter::repeat_with(batch).take_while(|runs| !runs.is_empty()).flatten();
    let mut first_known = None;
    let result = test.decide(runs.inspect(|(verdict, outcome)| {
        if verdict.is_pass() && outcome.failure.is_some() {
            first_known.get_or_insert_with(|| outcome.clone());
        }
    }))?;
    Some(first_known.filter(|_| result.verdict() == Verdict::True).unwrap_or(result.data))
}

fn run_once(
    config: &TestConfig,
    needs: &[Need],
    replay: &Replay,
    known: &KnownKinds,
    check_timeout: Option<Duration>,
    is_canceled: &IsCanceled<'_>,
) -> Option<(RunVerdict, CaseOutcome)> {
    COMMAND.replace(replay.command(config));
    let budget = || check_timeout.map_or(SearchBudget::Steps, time_limit);
    let is_new = |kind: &FailureKind, failure: &Failure| !known.contains(kind, &failure.aliases);
    let JudgedRun { outcome, judgement } = run_and_judge_within(config, None, budget, &is_new, is_canceled).ok()?;
    let measured = judgement.results().filter(|_| judgement.verdict() == Verdict::True);
    let verdict = RunVerdict::of(config, &outcome, &judgement, needs, known);
    let undecided_case = UndecidedCase::of(config, replay, &verdict);
    let first = RunVerdict::of(config, &outcome, &judgement, needs, &KnownKinds::default()).failure().cloned();
    let run = FinishedRun { config, outcome: &outcome };
    let plan = first.as_ref().map(|_| Box::new(run.to_plan(Messages::Seeded)));
    let failure = first.zip(plan.as_ref()).map(|(first, plan)| FailedCase::of(run, plan, &judgement, &first, replay));
    let failure = failure.map(|failed| FailedCase { is_unchecked: undecided_case.is_some(), ..failed });
    let needs_whole_run = failure.iter().flat_map(FailedCase::findings).any(|it| it.kind.needs(Premise::WholeRun));
    let plan = if needs_whole_run { Some(Box::new(config.clone())) } else { plan };
    let findings = failure.iter().flat_map(FailedCase::findings);
    let needs = findings.map(|it| Need::of(config, &outcome, &it.kind)).collect();
    let mut case = CaseOutcome {
        seed: config.seed,
        failure,
        plan,
        needs,
        shrink_starts: Vec::new(),
        undecided_case,
        exposure: Exposure::of(config, &outcome, &judgement),
        leaders: LeaderCounts::of(config, &outcome),
        is_inexact: if config.virtual_time {
            outcome.extended.virtual_time && !outcome.extended.is_exact
        } else {
            !outcome.history.ops().is_empty()
        },
        operations: outcome.history.invocation_count(),
        succeeded: outcome.history.client_ops().filter(|(_, op)| op.kind == OpKind::Ok).count(),
        staleness_ms: measured.and_then(|results| results.workload.stable_latencies()?.at(1.0)),
        messages: measured.and_then(|results| results.net.as_ref()?.servers_per_op()),
        assertions: outcome.extended.assertions.clone(),
    };
    if let Some(failed) = case.failure.as_ref().filter(|_| !config.virtual_time) {
        let test = FinishedTest::new(config, outcome);
        let start = |it: &KindFinding| ShrinkStart::of(&test, &judgement, Some(&it.kind));
        case.shrink_starts = failed.findings().iter().map(start).collect();
    }
    Some((verdict, case))
}

/// Shrinks the first of the `tests` that have a `kind` of failure, and further ones while that is cheap and the plan is
/// long. Keeps at least `min_nodes` nodes. Returns the index of the test with the smallest plan, that plan and its
/// regression test, or `None` if no test fails again. If canceled, returns the smallest plan found so far.
pub(super) fn shrink_kind(
    tests: impl IntoIterator<Item = (TestConfig, Replay)>,
    kind: &FailureKind,
    min_nodes: usize,
    is_canceled: &IsCanceled<'_>,
) -> Option<(usize, (Shrunk, Regression))> {
    let tests: Vec<_> = tests.into_iter().take(MAX_SEARCHES).collect();
    let size = |shrunk: &Shrunk| shrunk.minimal.config.scenario.operations();
    let (work, mut results) = (AtomicU64::new(0), Vec::new());
    for (index, (config, replay)) in tests.iter().enumerate() {
        let command = replay.command(config);
        COMMAND.replace(command.clone());
        let Ok(JudgedRun { outcome, judgement }) = run_and_judge(config, None, &|found, _| found == kind, is_canceled)
        else {
            break;
        };
        work.fetch_add(outcome.work, Ordering::Relaxed);
        let settings = Settings {
            // Use one thread, because the swarm already shrinks several failures in parallel.
            limits: Limits { runs: MAX_RUNS_OF_SEARCH, ..Limits::for_cause(MAX_RUNS, 1, outcome.work) },
            kind: Some(kind),
            min_nodes,
            // The report names the plan's kinds of fault, and a lost message would hide that a partition is enough.
            narrows_partitions: false,
            is_canceled,
            // `gloomers test` tries the same variants.
            before_run: &|_| drop(COMMAND.replace(command.clone())),
            after_run: &|cost| _ = work.fetch_add(cost.work, Ordering::Relaxed),
        };
        let test = FinishedTest::new(config, outcome);
        let shrunk = shrink(&test, &judgement, settings).filter(|shrunk| shrunk.minimal.failure.is_some());
        let is_done = shrunk.as_ref().is_some_and(|it| size(it) <= FEW_OPERATIONS)
            || work.load(Ordering::Relaxed) >= MAX_WORK_OF_SEARCHES;
        results.extend(shrunk.map(|shrunk| (index, test, shrunk)));
        if is_done || is_canceled() {
            break;
        }
    }
    let (index, test, shrunk) = results.into_iter().min_by_key(|(.., shrunk)| size(shrunk))?;
    COMMAND.replace(tests[index].1.command(test.config));
    let regression = regression::make((test.config, test.outcome.work), &shrunk, Some(kind), MAX_RUNS, is_canceled);
    Some((index, (shrunk, regression)))
}

/// Like [`shrink_kind`], for tests in real time. It tries a further test only if no guess has reproduced the failure.
pub(super) fn shrink_in_real_time(
    starts: impl Iterator<Item = Option<ShrinkStart>>,
    kind: &FailureKind,
    is_canceled: &IsCanceled<'_>,
) -> Option<(usize, (Shrunk, Regression))> {
    let settings = Settings {
        limits: Limits::for_cause(MAX_RUNS, MAX_GUESSES, 0),
        kind: Some(kind),
        min_nodes: 1,
        narrows_partitions: false,
        is_canceled,
        before_run: &|_| {},
        after_run: &|_| {},
    };
    let mut starts = starts.enumerate().filter_map(|(index, start)| Some((index, start?))).take(MAX_REAL_TIME_SEARCHES);
    let (index, shrunk) = starts.find_map(|(index, start)| Some((index, start.shrink(settings)?)))?;
    let regression = regression::make((&shrunk.minimal.config, 0), &shrunk, Some(kind), MAX_RUNS, is_canceled);
    Some((index, (shrunk, regression)))
}

/// Returns the title and the rows of the story, if the report on this test starts with the `kind` and has a story. The
/// swarm keeps no journals, so the test runs again.
pub(super) fn story(config: &TestConfig, kind: &FailureKind, is_canceled: &IsCanceled<'_>) -> Vec<String> {
    let may_have_story = kind.source() == KindSource::Crash
        || kind.is_of(&[Check::Facts, Check::Assertions, Check::Progress])
        || matches!(config.workload.descriptor().data, Data::Registers | Data::Lists);
    if !config.virtual_time || !may_have_story || is_canceled() {
        return Vec::new();
    }
    let Ok(JudgedRun { outcome, judgement }) = run_and_judge(config, None, &|found, _| found == kind, is_canceled)
    else {
        return Vec::new();
    };
    let failures = failures_by_kind(&outcome, &judgement);
    let is_first = if outcome.crashes.is_empty() {
        failures.first().is_some_and(|(first, _)| first == kind)
    } else {
        failures.len() == 1
    };
    if !is_first {
        return Vec::new();
    }
    let Some(story) = diagnose(&FinishedTest::new(config, outcome), &judgement).findings.story else {
        return Vec::new();
    };
    std::iter::once(format!("story: {}:", story.title())).chain(story.lines()).collect()
}

/// Returns the best test that a corpus can keep of a failed run, for its kind of failure at this `position`.
pub(super) fn corpus_entry(
    outcome: &CaseOutcome,
    position: usize,
    shrunk: Option<&(Shrunk, Regression)>,
) -> RegressionTest {
    let (failed, whole) = outcome.failure.as_ref().zip(outcome.plan.as_deref()).expect("a failed test has its plan");
    let mut finding = failed.findings().swap_remove(position).failure;
    let config = match shrunk {
        Some((_, Regression::Reliable(test, _))) => return (**test).clone(),
        // With several processors, a shrunk plan may have addresses, which no other build could pass.
        Some((Shrunk { minimal, .. }, _)) if minimal.config.processors == 1 => {
            // With several kinds, the first failure of the minimal test may be of another one.
            if let (Some(failure), [_]) = (&minimal.failure, &failed.kinds[..]) {
                finding = failure.to_string();
            }
            &minimal.config
        }
        Some(_) | None => whole,
    };
    RegressionTest { finding, needs: outcome.needs[position].clone(), ..RegressionTest::single(config.clone()) }
}
