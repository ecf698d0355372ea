//! One test of a swarm: the figures that the report keeps of it, and the shrinking of its failure.

use std::cell::RefCell;

use crate::check::Verdict;
use crate::history::OpKind;
use crate::judge::Failure;
use crate::runner::TestConfig;
use crate::shrink::{FaultKind, Scope, shrink};
use crate::terminal;
use crate::trials::{Judged, Limits, Original, Trials, run_and_judge};
use crate::workers::IsCancelled;

/// The maximum number of tests that are run to shrink a failure of built-in nodes.
pub const MAX_TRIES: usize = 300;

/// The maximum for a program, whose start alone takes as long as a whole test of built-in nodes.
pub const MAX_TRIES_OF_PROGRAMS: usize = 100;

/// The tries that are kept back to show that the smallest test needs each of its faults: three seeds for eight faults.
const TRIES_FOR_FAULTS: usize = 24;

/// The outcome of one test.
#[derive(Debug, Clone, PartialEq)]
pub struct CaseOutcome {
    /// The failure, if any.
    pub failure: Option<Failure>,
    /// Whether the judge could not decide.
    pub is_undecided: bool,
    /// Whether the real clock decided something, so that the same seed may give another test.
    pub is_inexact: bool,
    /// The number of operations that clients invoked.
    pub operations: usize,
    /// The number of operations that succeeded.
    pub succeeded: usize,
    /// The maximum stable latency of a valid test, for workloads that measure it.
    pub staleness_ms: Option<i64>,
    /// Messages between servers per operation of a valid test.
    pub messages: Option<f64>,
}

/// A smaller test that fails in the same way as a test of the swarm.
#[derive(Debug, Clone, PartialEq)]
pub struct ShrunkFailure {
    /// The smallest one found.
    pub config: TestConfig,
    /// Its failure.
    pub failure: Failure,
    /// The faults that the shrinker tried to leave out and could not; empty if it did not get to try all of them.
    pub needs: Vec<FaultKind>,
    /// The number of tests that were run.
    pub tries: usize,
}

thread_local! {
    /// The command line of the test that this thread is running.
    static COMMAND: RefCell<String> = const { RefCell::new(String::new()) };
}

/// Installs a panic hook that first prints the command line of the test.
pub(crate) fn print_command_on_panic() {
    let default_hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        COMMAND.with_borrow(|command| terminal::note(format_args!("A node panics; to replay: {command}")));
        default_hook(panic);
    }));
}

/// Runs a test and has it judged; `None` if it was cancelled.
#[must_use]
pub fn run_case(config: &TestConfig, is_cancelled: &IsCancelled<'_>) -> Option<CaseOutcome> {
    COMMAND.replace(config.command(None));
    let Judged { outcome, judgement } = run_and_judge(config, None, is_cancelled).ok()?;
    let results = judgement.assessment().map(|assessment| &assessment.results);
    let measured = results.filter(|_| judgement.verdict() == Verdict::True);
    Some(CaseOutcome {
        failure: judgement.failure(),
        is_undecided: judgement.verdict() == Verdict::Unknown,
        is_inexact: outcome.extended.virtual_time && !outcome.extended.is_exact,
        operations: outcome.history.invocation_count(),
        succeeded: outcome.history.client_ops().filter(|(_, op)| op.kind == OpKind::Ok).count(),
        staleness_ms: measured.and_then(|results| results.workload.stable_latencies()?.at(1.0)),
        messages: measured.and_then(|results| results.net.as_ref()?.servers_per_op()),
    })
}

/// Shrinks a failing test to no fewer than `min_nodes` nodes. Ends with what it has once it is cancelled.
pub(super) fn shrink_case(
    config: &TestConfig,
    failure: &Failure,
    min_nodes: usize,
    is_cancelled: &IsCancelled<'_>,
) -> ShrunkFailure {
    let original = Original { config, signature: &failure.signature };
    let try_variant = |variant: &TestConfig, max_work| {
        COMMAND.replace(variant.command(None));
        original.try_variant(variant, max_work, is_cancelled, |_, failure| failure)
    };
    let max_tries = if config.subject.program().is_some() { MAX_TRIES_OF_PROGRAMS } else { MAX_TRIES };
    // The swarm shrinks several failures at once, each on one thread.
    let mut trials = Trials::new(&try_variant, Limits { runs: max_tries - TRIES_FOR_FAULTS, work: None, threads: 1 });
    // The faults come first, so that the report can name those that matter even if the time runs out later.
    let fewest_faults = shrink(config.clone(), Scope::Faults, &mut trials);
    let smaller = shrink(fewest_faults.config, Scope::All { min_nodes }, &mut trials);
    trials.limits.runs = max_tries;
    let smallest = shrink(smaller.config, Scope::Faults, &mut trials);
    ShrunkFailure {
        failure: trials.failure_of(&smallest.config).unwrap_or(failure).clone(),
        needs: if fewest_faults.is_minimal || smallest.is_minimal {
            FaultKind::all_of(&smallest.config)
        } else {
            Vec::new()
        },
        config: smallest.config,
        tries: trials.runs,
    }
}
