//! `gloomers regress`: runs saved regression tests against a program.

mod results;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{io, iter};

use clap::Args;
use gossip_gloomers_checker::check::SearchBudget;
use gossip_gloomers_checker::quote::one_line;
use gossip_gloomers_diagnosis::real_time::default_jobs;
use gossip_gloomers_diagnosis::trials::{JudgedRun, run_users_test};
use gossip_gloomers_diagnosis::workers::{default_threads, parallel_map};
use gossip_gloomers_runtime::time::Duration;
use gossip_gloomers_simulator::cluster::processes::{SignalHandlers, interrupts};
use gossip_gloomers_simulator::cluster::traced::block_sigchld;
use gossip_gloomers_simulator::config::options::{Command, Group, Overrides};
use gossip_gloomers_simulator::judge::{Failure, FailureKind, KnownKinds, failures_by_kind};
use gossip_gloomers_simulator::regression::{NamedTest, RegressionResult, RegressionTest, RunVerdict, read_all};
use gossip_gloomers_simulator::runner::activity::Activity;
use gossip_gloomers_simulator::runner::{TestConfig, virtual_time_obstacle};

use super::notes::warn;
use super::options::{
    CheckTimeout, CommonArguments, ConfigFile, KnownArgument, OptionReader, Rejection, ReportFiles, TableArguments,
    change, node_errors, resolve_real_time, with_default_in_steps,
};
use super::{Output, print_tested, reject};
use crate::exit_status::BROKEN;
use crate::report::{cause, store};
use crate::time_limit::time_limit;
use results::{RegressionOutcome, TestLine};

const AFTER_HELP: &str = "A failed test in virtual time saves its regression test as regression.toml. The file has \
    the workload, the options and the plan, and says with how many seeds to run it.\n\n\
    Exit status: 0 if every test passed, 1 if a test failed, 2 if a test was unknown, 254 for invalid arguments or \
    files, 255 if a program is missing or a report cannot be written, 130 after Ctrl-C.";

/// Run saved regression tests against a program
#[derive(Debug, Args)]
#[command(after_long_help = AFTER_HELP, mut_args = change("check_timeout", with_default_in_steps))]
pub(super) struct RegressArguments {
    /// Regression tests, folders of them, or corpora
    #[arg(value_name = "FILE", required = true)]
    paths: Vec<PathBuf>,
    /// Arguments for the nodes
    #[arg(value_name = "ARGUMENTS", last = true)]
    arguments: Vec<String>,
    #[command(flatten)]
    known: KnownArgument,
    #[command(flatten)]
    table: TableArguments<{ Command::Regress as u8 }>,
    #[command(flatten)]
    pub(super) config: ConfigFile,
    /// Number of runs to perform in parallel [default: one for each CPU core, and more in real time]
    #[arg(long, value_name = "N", help_heading = Group::Seeds.heading())]
    jobs: Option<String>,
    #[command(flatten)]
    check_timeout: CheckTimeout,
    #[command(flatten)]
    pub(super) common: CommonArguments,
    #[command(flatten)]
    files: ReportFiles,
}

/// A validated command line.
struct RegressOptions {
    /// At least one test, each with its name.
    tests: Vec<(String, RegressionTest)>,
    known: KnownKinds,
    jobs: usize,
    check_timeout: Option<Duration>,
}

/// Validates the arguments, and reads all tests before any of them runs.
fn read(arguments: &RegressArguments) -> Result<RegressOptions, Rejection> {
    let mut reader = OptionReader::for_file(&arguments.config);
    let base = TestConfig { arguments: arguments.arguments.clone(), virtual_time: true, ..TestConfig::default() };
    let mut given = reader.table(&arguments.table, base);
    let given_jobs = reader.count("jobs", arguments.jobs.as_ref(), u16::MAX);
    let known = arguments.known.read(&mut reader);
    let check_timeout = reader.check_timeout(&arguments.check_timeout);
    reader.check()?;

    // The choice of the clock depends on the other options, so it comes after they have been read.
    given.test.virtual_time = !resolve_real_time(&given, given.test.has_programs());
    let jobs = match given_jobs {
        Some(jobs) => usize::from(jobs),
        None if given.test.virtual_time => default_threads(),
        None => default_jobs(),
    };
    arguments.files.refuse_inputs("a regression test", has_tests)?;
    let tests = read_tests(&arguments.paths, &given, &mut reader)?;
    Ok(RegressOptions { tests, known, jobs, check_timeout })
}

/// Returns whether `file` is a regression test or a corpus.
pub(super) fn has_tests(file: &Path) -> bool {
    read_all(file).is_ok_and(|tests| !tests.is_empty())
}

/// Reads the tests in `paths` with their names, and applies the `given` options. Fails at the first unusable test.
fn read_tests(
    paths: &[PathBuf],
    given: &Overrides,
    reader: &mut OptionReader,
) -> Result<Vec<(String, RegressionTest)>, Rejection> {
    let mut tests = Vec::new();
    for path in paths {
        let saved_tests = read_all(path).map_err(Rejection::error)?;
        if saved_tests.is_empty() {
            return Err(Rejection::error(format_args!("There are no regression tests in {}", path.display())));
        }

        for saved in saved_tests {
            let test = apply_options(&saved, given, reader)?;
            tests.push((saved.name, test));
        }
    }
    Ok(tests)
}

/// Applies the `given` programs and seed to a saved test, and checks that its nodes can run.
fn apply_options(saved: &NamedTest, given: &Overrides, reader: &mut OptionReader) -> Result<RegressionTest, Rejection> {
    let mut test = saved.bind(&given.test).map_err(Rejection::error)?;
    if given.has("seed") {
        test.config.seed = given.test.seed;
    }
    reader.add_errors(node_errors(&test.config, test.config.durable));
    reader.check()?;
    Ok(test)
}

/// Runs the tests, prints a line for each, and returns the exit status.
pub(super) fn regress(arguments: &RegressArguments, output: &mut Output<'_>) -> io::Result<u8> {
    let options = match read(arguments) {
        Ok(options) => options,
        Err(rejection) => return reject(&rejection, output),
    };
    // All tests have the same programs and the same clock, so the first one stands for all.
    let (_, RegressionTest { config, .. }) = options.tests.first().expect("there is at least one test");
    if let Some(reason) = why_unrunnable(config) {
        output.print(reason)?;
        return Ok(BROKEN);
    }

    let handlers = SignalHandlers::new()?;
    let _signal_guard = handlers.catch();
    if config.virtual_time {
        // The tracer relies on every thread blocking SIGCHLD.
        block_sigchld();
    }

    let tested = if config.has_programs() { config.describe_nodes() } else { "the built-in nodes".to_owned() };
    print_tested(&one_line(&tested), output.writer)?;
    let lines = run_all(&options, &arguments.common, output)?;
    results::finish(&lines, &arguments.files, output)
}

/// Runs the tests in turn, and prints the line of each as soon as its result is known.
fn run_all<'a>(
    options: &'a RegressOptions,
    common: &CommonArguments,
    output: &mut Output<'_>,
) -> io::Result<Vec<TestLine<'a>>> {
    let mut lines = Vec::new();
    for (name, test) in &options.tests {
        let outcome = run(test, options);
        let replay_command = match &outcome.result {
            Some(result) => prepare_replay(test, result, common, output),
            None => None,
        };
        let line = TestLine::new(name, test, outcome, replay_command);
        line.print(output)?;
        lines.push(line);
    }
    Ok(lines)
}

/// Returns the reason why a test's programs cannot run on this machine, if there is one.
fn why_unrunnable(config: &TestConfig) -> Option<String> {
    if let Err(error) = config.resolved() {
        return Some(error.to_string());
    }
    if config.virtual_time
        && config.has_programs()
        && let Some(obstacle) = virtual_time_obstacle()
    {
        return Some(format!("The tests cannot run in virtual time: {obstacle}"));
    }
    None
}

/// Runs a test until its result is decided or Ctrl-C is pressed.
fn run(test: &RegressionTest, options: &RegressOptions) -> RegressionOutcome {
    let _activity = Activity::begin("running a regression test");

    // `decide` stops consuming this iterator once it has a result. Further runs may have finished in parallel, but
    // their known failures are not collected, so `known` does not depend on `--jobs`.
    let mut known = BTreeSet::new();
    let verdicts = run_lazily(test, options).map(|repetition| {
        known.extend(repetition.known);
        (repetition.verdict, ())
    });
    let result = test.decide(verdicts);
    RegressionOutcome { result, known }
}

/// Performs the runs of a test in parallel batches. A batch starts only when its first result is needed.
fn run_lazily(test: &RegressionTest, options: &RegressOptions) -> impl Iterator<Item = JudgedRepetition> {
    let mut remaining = test.runs();
    let run_next_batch = move || {
        let configs = remaining.by_ref().take(options.jobs);
        parallel_map(options.jobs, configs, &interrupts::is_raised, |config| run_once(test, &config, options))
    };
    iter::repeat_with(run_next_batch).take_while(|batch| !batch.is_empty()).flatten()
}

/// The result of one run of a regression test.
struct JudgedRepetition {
    verdict: RunVerdict,
    /// The `--known` kinds of failure that occurred.
    known: Vec<FailureKind>,
}

/// Performs one of the runs of a test. A known failure does not end the run. Returns `None` after Ctrl-C.
fn run_once(test: &RegressionTest, config: &TestConfig, options: &RegressOptions) -> Option<JudgedRepetition> {
    let budget = || options.check_timeout.map_or(SearchBudget::Steps, time_limit);
    let is_known = |kind: &FailureKind, failure: &Failure| options.known.contains(kind, &failure.aliases);
    let ends_run = |kind: &FailureKind, failure: &Failure| !is_known(kind, failure);

    // Without a limit on its work, a run stays unfinished only if it is interrupted.
    let JudgedRun { outcome, judgement } = run_users_test(config, budget, &ends_run, &interrupts::is_raised).ok()?;

    let verdict = RunVerdict::of(config, &outcome, &judgement, &test.needs, &options.known);
    let failures = failures_by_kind(&outcome, &judgement);
    let known = failures.into_iter().filter(|(kind, failure)| is_known(kind, failure)).map(|(kind, _)| kind).collect();
    Some(JudgedRepetition { verdict, known })
}

/// Returns the `gloomers test` command for the run that decided a test, and stores the steps that the command reads.
/// Returns `None` if that run passed, or if `gloomers test` would refuse the test's options.
fn prepare_replay(
    test: &RegressionTest,
    result: &RegressionResult<()>,
    common: &CommonArguments,
    output: &Output<'_>,
) -> Option<String> {
    if result.run_verdict.is_pass() || !test.config.problems().is_empty() {
        return None;
    }

    let config = test.run(result.seed);
    let scenario_file = share_scenario(&config, output.store);
    let command = config.command(scenario_file.as_deref()).with_store(common.store().as_deref());
    Some(command.to_string())
}

/// Writes a test's scenario to the store, and returns its path, or `None` if the scenario is empty. A failed write
/// causes only a warning.
fn share_scenario(config: &TestConfig, store_root: &Path) -> Option<PathBuf> {
    if config.scenario.is_empty() {
        return None;
    }
    let steps = config.scenario.to_toml();
    store::share(store_root, cause::PLAN, &steps).unwrap_or_else(warn);
    Some(store::shared_path(store_root, cause::PLAN, &steps))
}
