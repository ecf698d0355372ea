//! Runs a single test of a swarm, extracts the figures for the report, and shrinks the test if it fails.

use std::cell::RefCell;
use std::io::Write as _;

use gossip_gloomers_checker::check::{SearchBudget, Verdict};
use gossip_gloomers_checker::history::OpKind;
use gossip_gloomers_checker::quote::one_line;
use gossip_gloomers_checker::terminal;
use gossip_gloomers_diagnosis::diagnose::FinishedTest;
use gossip_gloomers_diagnosis::limits::{Limits, MAX_RUNS};
use gossip_gloomers_diagnosis::regression::{self, Regression};
use gossip_gloomers_diagnosis::shrink::{Settings, Shrunk, shrink};
use gossip_gloomers_diagnosis::trials::{JudgedRun, run_and_judge, run_and_judge_within};
use gossip_gloomers_diagnosis::workers::IsCanceled;
use gossip_gloomers_runtime::time::Duration;
use gossip_gloomers_simulator::cluster::assertions::Assertions;
use gossip_gloomers_simulator::judge::{Failure, FailureKind, failures_by_kind};
use gossip_gloomers_simulator::plan::{FinishedRun, Messages};
use gossip_gloomers_simulator::regression::{Need, RegressionTest, RunVerdict};
use gossip_gloomers_simulator::runner::TestConfig;

use super::failed::{FailedCase, KindFinding, KnownKinds};
use super::replay::Replay;
use super::undecided::UndecidedCase;
use crate::time_limit::time_limit;

/// The outcome of one test.
#[derive(Debug, Clone, PartialEq)]
pub struct CaseOutcome {
    /// The seed of the run that decided the outcome. Only a test of the corpus has several runs.
    pub seed: u64,
    /// The failure, if any.
    pub failure: Option<FailedCase>,
    /// The plan that replays the test, if it failed.
    pub plan: Option<Box<RegressionTest>>,
    /// The reason why the verdict is unknown, if it is.
    pub undecided_case: Option<UndecidedCase>,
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
    let runs =
        test.runs().map_while(|config| run_once(&config, &test.needs, replay, known, check_timeout, is_canceled));
    let mut first_known = None;
    let result = test.decide(runs.map(|(verdict, outcome)| {
        if outcome.failure.as_ref().is_some_and(|failed| known.covers(failed)) {
            first_known.get_or_insert_with(|| outcome.clone());
            return (RunVerdict::Passed, outcome);
        }
        (verdict, outcome)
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
    let JudgedRun { outcome, judgement } = run_and_judge_within(config, None, budget, is_canceled).ok()?;
    let results = judgement.assessment().map(|assessment| &assessment.results);
    let measured = results.filter(|_| judgement.verdict() == Verdict::True);
    let mut verdict = RunVerdict::of(config, &outcome, &judgement, needs);
    let plan = |failure: &Failure| RegressionTest {
        finding: failure.to_string(),
        needs: Need::of(config, &outcome),
        ..RegressionTest::single(FinishedRun { config, outcome: &outcome }.to_plan(Messages::Seeded))
    };
    let failed = |failure: &Failure| {
        let kinds = failures_by_kind(&outcome, &judgement).into_iter();
        let kinds = kinds.map(|(kind, failure)| KindFinding { kind, failure: failure.description });
        FailedCase::of(config, replay, failure, kinds.collect())
    };
    let mut failure = verdict.failure().map(failed);
    // A known failure must not let a test pass whose other checks are broken.
    if failure.as_ref().is_some_and(|failed| known.covers(failed))
        && let Some(broken) = RunVerdict::of_broken_check(&outcome, &judgement)
    {
        (verdict, failure) = (broken, None);
    }
    let case = CaseOutcome {
        seed: config.seed,
        failure,
        plan: verdict.failure().map(plan).map(Box::new),
        undecided_case: UndecidedCase::of(config, replay, &verdict),
        is_inexact: outcome.extended.virtual_time && !outcome.extended.is_exact,
        operations: outcome.history.invocation_count(),
        succeeded: outcome.history.client_ops().filter(|(_, op)| op.kind == OpKind::Ok).count(),
        staleness_ms: measured.and_then(|results| results.workload.stable_latencies()?.at(1.0)),
        messages: measured.and_then(|results| results.net.as_ref()?.servers_per_op()),
        assertions: outcome.extended.assertions,
    };
    Some((verdict, case))
}

/// Shrinks a failing test, keeping its `kind` of failure and at least `min_nodes` nodes. If canceled, returns the
/// smallest plan found so far. Also tries to make a regression test. Returns `None` if the test does not fail again.
pub(super) fn shrink_case(
    config: &TestConfig,
    replay: &Replay,
    kind: &FailureKind,
    min_nodes: usize,
    is_canceled: &IsCanceled<'_>,
) -> Option<(Shrunk, Regression)> {
    let command = replay.command(config);
    COMMAND.replace(command.clone());
    let JudgedRun { outcome, judgement } = run_and_judge(config, None, is_canceled).ok()?;
    let settings = Settings {
        // Use one thread, because the swarm already shrinks several failures in parallel.
        limits: Limits::for_cause(MAX_RUNS, 1, outcome.work),
        kind: Some(kind),
        min_nodes,
        // The report says which kinds of fault the plan has, and a lost message would hide that a partition is enough.
        narrows_partitions: false,
        is_canceled,
        // `gloomers test` tries the same variants.
        before_run: &|_| drop(COMMAND.replace(command.clone())),
        after_run: &|_| {},
    };
    let test = FinishedTest::new(config, outcome);
    let shrunk = shrink(&test, &judgement, settings).filter(|shrunk| shrunk.minimal.failure.is_some())?;
    let regression = regression::make(&test, &shrunk.minimal.config, Some(kind), MAX_RUNS, is_canceled);
    Some((shrunk, regression))
}

/// Returns the best test that a corpus can keep of a failure. `whole` replays the failed run.
pub(super) fn corpus_entry(whole: &RegressionTest, shrunk: Option<&(Shrunk, Regression)>) -> RegressionTest {
    match shrunk {
        Some((_, Regression::Reliable(test, _))) => (**test).clone(),
        // With several processors, a shrunk plan may have addresses, which no other build could pass.
        Some((Shrunk { minimal, .. }, _)) if minimal.config.processors == 1 => {
            RegressionTest { config: minimal.config.clone(), ..whole.clone() }
        }
        Some(_) | None => whole.clone(),
    }
}
