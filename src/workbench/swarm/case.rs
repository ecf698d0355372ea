//! Runs a single test of a swarm, extracts the figures for the report, and shrinks the test if it fails.

use std::cell::RefCell;
use std::io::Write as _;
use std::sync::atomic::{AtomicU64, Ordering};

use gossip_gloomers_checker::check::{SearchBudget, Verdict};
use gossip_gloomers_checker::history::OpKind;
use gossip_gloomers_checker::quote::one_line;
use gossip_gloomers_checker::terminal;
use gossip_gloomers_diagnosis::diagnose::{FinishedTest, diagnose, may_have_story};
use gossip_gloomers_diagnosis::explain::Explanation;
use gossip_gloomers_diagnosis::limits::{Limits, MAX_RUNS};
use gossip_gloomers_diagnosis::real_time::default_jobs;
use gossip_gloomers_diagnosis::regression::{self, Regression};
use gossip_gloomers_diagnosis::shrink::{MAX_GUESSES, Settings, ShrinkStart, Shrunk, finding_of_kind, shrink};
use gossip_gloomers_diagnosis::trials::{JudgedRun, run_and_judge, run_users_test};
use gossip_gloomers_diagnosis::workers::{IsCanceled, parallel_map};
use gossip_gloomers_runtime::time::Duration;
use gossip_gloomers_simulator::cluster::assertions::Assertions;
use gossip_gloomers_simulator::judge::{Failure, FailureKind, Judgement, KnownKinds, Premise, failures_by_kind};
use gossip_gloomers_simulator::plan::{FinishedRun, Messages};
use gossip_gloomers_simulator::regression::{Need, RegressionTest, RunVerdict};
use gossip_gloomers_simulator::runner::{Outcome, Remark, TestConfig};

use super::exposure::Exposure;
use super::failed::{FailedCase, KindFinding};
use super::replay::Replay;
use super::takeovers::LeaderCounts;
use super::unknown::UnknownCase;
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
    /// The details of each of the failure's kinds, in the order of its findings.
    pub(super) kinds: Vec<KindDetails>,
    /// The reason why the verdict is unknown, if it is.
    pub unknown_case: Option<UnknownCase>,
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

/// The data about one kind of failure that is kept after the run's journal is dropped.
#[derive(Debug, Clone)]
pub(super) struct KindDetails {
    /// The needs of a regression test for the kind.
    pub(super) needs: Vec<Need>,
    /// The start of a search in real time, if the run can be shrunk.
    pub(super) shrink_start: Option<Box<ShrinkStart>>,
    /// The finding of a run in real time.
    pub(super) finding: Option<Explanation>,
}

impl KindDetails {
    /// Returns the details for each of a run's `findings`.
    fn of_findings(findings: &[KindFinding], config: &TestConfig, run: JudgedRun) -> Vec<Self> {
        let mut kinds: Vec<_> = findings
            .iter()
            .map(|finding| Self {
                needs: Need::of(config, &run.outcome, &finding.kind),
                shrink_start: None,
                finding: None,
            })
            .collect();

        // A run in real time cannot be repeated, so its searches and findings must start from this outcome.
        if !config.virtual_time {
            let test = FinishedTest::new(config, run.outcome);
            for (details, finding) in kinds.iter_mut().zip(findings) {
                details.shrink_start = ShrinkStart::of(&test, &run.judgement, Some(&finding.kind)).map(Box::new);
                details.finding = finding_of_kind(&test, &run.judgement, &finding.kind);
            }
        }
        kinds
    }
}

impl CaseOutcome {
    /// Collects the figures of a run. The caller adds the failure, if there is one.
    fn measure(
        config: &TestConfig,
        outcome: &Outcome,
        judgement: &Judgement,
        unknown_case: Option<UnknownCase>,
    ) -> Self {
        let valid_results = if judgement.verdict() == Verdict::True { judgement.results() } else { None };
        Self {
            seed: config.seed,
            failure: None,
            plan: None,
            kinds: Vec::new(),
            unknown_case,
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

    /// Records the failure of a run, the plan that replays it, and the details of its kinds.
    fn record_failure(&mut self, config: &TestConfig, run: JudgedRun, first_failure: &Failure, replay: &Replay) {
        let finished = FinishedRun { config, outcome: &run.outcome };
        let recorded_plan = finished.to_plan(Messages::Seeded);
        let failed = FailedCase::of(finished, &recorded_plan, &run.judgement, first_failure, replay);
        let findings = failed.findings();

        // Some failures show only in a test of full length. For those, keep the original test instead of the plan.
        let needs_whole_run = findings.iter().any(|it| it.kind.needs(Premise::WholeRun));
        let plan = if needs_whole_run { config.clone() } else { recorded_plan };

        self.failure = Some(FailedCase { is_unchecked: self.unknown_case.is_some(), ..failed });
        self.plan = Some(Box::new(plan));
        self.kinds = KindDetails::of_findings(&findings, config, run);
    }

    /// Returns the failure of a test that is known to have failed.
    pub(super) const fn failure_mut(&mut self) -> &mut FailedCase {
        self.failure.as_mut().expect("the test has failed")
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
            // A panic inside the hook would abort the process, so a failed write is ignored.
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

    match first_known_failure {
        Some(outcome) if decision.verdict() == Verdict::True => Some(outcome),
        _ => Some(decision.data),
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
    // A run in real time mostly waits, so several can share the machine.
    let is_parallel = !test.config.virtual_time && test.repetitions != 1;
    let mut configs = test.runs();
    let run_next_batch = move || {
        let results = if is_parallel {
            let jobs = default_jobs();
            parallel_map(jobs, configs.by_ref().take(jobs), is_canceled, &run_repetition)
        } else {
            let config = configs.next()?;
            vec![run_repetition(config)?]
        };
        if results.is_empty() { None } else { Some(results) }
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
    let run = run_users_test(config, budget, &is_new, is_canceled).ok()?;

    let verdict_ignoring = |kinds: &KnownKinds| RunVerdict::of(config, &run.outcome, &run.judgement, needs, kinds);
    let verdict = verdict_ignoring(known);
    let unknown_case = UnknownCase::of(config, replay, &verdict);
    let mut outcome = CaseOutcome::measure(config, &run.outcome, &run.judgement, unknown_case);

    // A known failure does not fail the test, but the report still lists it.
    let unfiltered_verdict = verdict_ignoring(&KnownKinds::default());
    if let Some(first_failure) = unfiltered_verdict.failure() {
        outcome.record_failure(config, run, first_failure, replay);
    }
    Some((verdict, outcome))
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
    let search = KindSearch { kind, min_nodes, total_work: AtomicU64::new(0), is_canceled };
    let plans = search.shrink_until_short(&candidates);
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

/// The search for a short plan of one kind of failure, in virtual time.
struct KindSearch<'a> {
    kind: &'a FailureKind,
    min_nodes: usize,
    /// The work of all runs so far, over all candidates.
    total_work: AtomicU64,
    is_canceled: &'a IsCanceled<'a>,
}

impl KindSearch<'_> {
    /// Shrinks one candidate after another, because shrinking can end in a local minimum. Returns the plans of the
    /// candidates that failed again.
    fn shrink_until_short(&self, candidates: &[(TestConfig, Replay)]) -> Vec<CandidatePlan> {
        let mut plans = Vec::new();
        for (candidate_index, (config, replay)) in candidates.iter().enumerate() {
            let command = replay.command(config);
            let Some(run) = self.rerun_unless_canceled(config, &command) else { break };
            let original_work = run.outcome.work;
            if let Some(shrunk) = self.shrink_run(config, run, &command) {
                plans.push(CandidatePlan { candidate_index, original_work, shrunk });
            }
            if self.should_stop(&plans) {
                break;
            }
        }
        plans
    }

    fn should_stop(&self, plans: &[CandidatePlan]) -> bool {
        let has_short_plan = plans.iter().any(|plan| plan_length(&plan.shrunk) <= FEW_OPERATIONS);
        let is_over_budget = self.total_work.load(Ordering::Relaxed) >= MAX_WORK_OF_SEARCHES;
        has_short_plan || is_over_budget || (self.is_canceled)()
    }

    /// Runs a candidate again, because the swarm keeps no journals. `command` is printed if a node panics.
    fn rerun_unless_canceled(&self, config: &TestConfig, command: &str) -> Option<JudgedRun> {
        COMMAND_ON_PANIC.set(command.to_owned());
        let run = run_until_kind(config, self.kind, self.is_canceled)?;
        self.add_work(run.outcome.work);
        Some(run)
    }

    /// Returns the minimal plan of a run, if a plan reproduces its failure. `command` is printed if a node panics.
    fn shrink_run(&self, config: &TestConfig, run: JudgedRun, command: &str) -> Option<Shrunk> {
        let test = FinishedTest::new(config, run.outcome);
        // The swarm already shrinks several failures in parallel.
        let threads = 1;
        let settings = Settings {
            limits: Limits { runs: MAX_RUNS_OF_SEARCH, ..Limits::for_cause(MAX_RUNS, threads, test.outcome.work) },
            kind: Some(self.kind),
            min_nodes: self.min_nodes,
            // Do not replace partitions with single lost messages. The report names the faults that the plan needs, and
            // would then blame message loss although a partition is enough.
            narrows_partitions: false,
            is_canceled: self.is_canceled,
            // The command also reproduces a panic in a variant, because `gloomers test` tries the same variants.
            before_run: &|_| COMMAND_ON_PANIC.set(command.to_owned()),
            after_run: &|cost| self.add_work(cost.work),
        };
        shrink(&test, &run.judgement, settings).filter(|shrunk| shrunk.minimal.failure.is_some())
    }

    fn add_work(&self, work: u64) {
        self.total_work.fetch_add(work, Ordering::Relaxed);
    }
}

/// Runs and judges a test, which ends early at a failure of this `kind`. Returns `None` if the run is canceled.
fn run_until_kind(config: &TestConfig, kind: &FailureKind, is_canceled: &IsCanceled<'_>) -> Option<JudgedRun> {
    run_and_judge(config, None, &|found, _| found == kind, is_canceled).ok()
}

/// Returns the number of operations in the minimal plan.
fn plan_length(shrunk: &Shrunk) -> usize {
    shrunk.minimal.config.scenario.operations()
}

/// Like [`shrink_kind`], for tests in real time. Searches are slow there, so the first plan that is found wins.
/// `starts` has one item per candidate, which is `None` if that test cannot be shrunk.
pub(super) fn shrink_in_real_time(
    starts: impl Iterator<Item = Option<Box<ShrinkStart>>>,
    kind: &FailureKind,
    is_canceled: &IsCanceled<'_>,
) -> Option<ShrunkKind> {
    // A search in real time only tries a few guesses, all at once.
    let threads = MAX_GUESSES;
    let settings = Settings {
        limits: Limits::for_cause(MAX_RUNS, threads, REAL_TIME_WORK),
        kind: Some(kind),
        // The next two settings affect only searches in virtual time.
        min_nodes: 1,
        narrows_partitions: false,
        is_canceled,
        before_run: &|_| {},
        after_run: &|_| {},
    };

    let usable_starts = starts.enumerate().filter_map(|(index, start)| Some((index, start?)));
    for (candidate_index, start) in usable_starts.take(MAX_REAL_TIME_SEARCHES) {
        let Some(shrunk) = start.shrink(settings) else { continue };
        // In real time, `make` does not try the original test, so the plan can stand in for it.
        let plan = &shrunk.minimal.config;
        let regression = regression::make(plan, REAL_TIME_WORK, &shrunk, Some(kind), MAX_RUNS, is_canceled);
        return Some(ShrunkKind { candidate_index, shrunk, regression });
    }
    None
}

/// Returns whether the report on a run that has this `kind` of failure is certain to start with it.
fn is_reported_first(kind: &FailureKind, JudgedRun { outcome, judgement }: &JudgedRun) -> bool {
    let failures = failures_by_kind(outcome, judgement);
    if !outcome.crashes.is_empty() {
        // The judge combines all crashes and violations into one failure, so only a sole kind is certain to be first.
        return failures.len() == 1;
    }
    failures.first().is_some_and(|(first_kind, _)| first_kind == kind)
}

/// Like [`rerun_to_explain`], for a caller that needs no story.
pub(super) fn rerun_for_finding(
    config: &TestConfig,
    kind: &FailureKind,
    is_canceled: &IsCanceled<'_>,
) -> Option<Explanation> {
    if is_canceled() {
        return None;
    }
    let run = run_until_kind(config, kind, is_canceled)?;
    finding_of_kind(&FinishedTest::new(config, run.outcome), &run.judgement, kind)
}

/// The explanation of one kind of failure in a test.
#[derive(Default)]
pub(super) struct KindExplanation {
    pub(super) finding: Option<Explanation>,
    /// The title and the rows of the events that led to the failure, if the test's report starts with this kind.
    pub(super) story: Vec<String>,
}

/// Runs a test in virtual time again to explain one kind of failure, because the swarm keeps no journals. The result is
/// empty if the run is canceled, or if the kind has no explanation.
pub(super) fn rerun_to_explain(
    config: &TestConfig,
    kind: &FailureKind,
    is_canceled: &IsCanceled<'_>,
) -> KindExplanation {
    let mut explained = KindExplanation::default();
    if kind.needs(Premise::WholeRun) || is_canceled() {
        return explained;
    }
    let Some(run) = run_until_kind(config, kind, is_canceled) else { return explained };
    let wants_story = may_have_story(config, kind) && is_reported_first(kind, &run);

    let test = FinishedTest::new(config, run.outcome);
    explained.finding = finding_of_kind(&test, &run.judgement, kind);
    if wants_story {
        let mut findings = diagnose(&test, &run.judgement).findings;
        findings.show_stall(&test.evidence());
        if let Some(story) = findings.story {
            explained.story.push(format!("story: {}:", story.title()));
            explained.story.extend(story.lines());
        }
    }

    if test.outcome.journal.has_replays() {
        let note = format!("Note: {}.", Remark::Replays);
        if !explained.story.is_empty() {
            explained.story.push(note);
        } else if let Some(finding) = &mut explained.finding {
            finding.listing.push(note);
        }
    }
    explained
}
