//! `gloomers regress`: runs saved regression tests against a program.

mod results;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::{io, iter};

use clap::Args;
use gossip_gloomers_checker::check::SearchBudget;
use gossip_gloomers_checker::quote::one_line;
use gossip_gloomers_diagnosis::real_time::default_jobs;
use gossip_gloomers_diagnosis::trials::{JudgedRun, run_and_judge_within};
use gossip_gloomers_diagnosis::workers::{default_threads, parallel_map};
use gossip_gloomers_runtime::time::Duration;
use gossip_gloomers_simulator::cluster::processes::{SignalHandlers, interrupts};
use gossip_gloomers_simulator::cluster::traced::block_sigchld;
use gossip_gloomers_simulator::config::options::{Command, Group, TestCommand};
use gossip_gloomers_simulator::judge::{Failure, FailureKind, KnownKinds, failures_by_kind};
use gossip_gloomers_simulator::regression::{RegressionResult, RegressionTest, RunVerdict, read_all};
use gossip_gloomers_simulator::runner::activity::Activity;
use gossip_gloomers_simulator::runner::{TestConfig, virtual_time_obstacle};

use super::options::{
    CheckTimeout, CommonArguments, ConfigFile, KnownArgument, OptionReader, Rejection, ReportFiles, TableArguments,
    change, is_real_time, node_errors, with_default_in_steps,
};
use super::output::warn;
use super::{Output, print_tested, reject};
use crate::exit_status::BROKEN;
use crate::report::{cause, store};
use crate::time_limit::time_limit;
use results::TestLine;

const AFTER_HELP: &str = "A failed test in virtual time saves its regression test as regression.toml. The file has \
    the workload, the options and the plan, and says with how many seeds to run it.\n\n\
    Exit status: 0 if every test passed, 1 if a test failed, 2 if a test was undecided, 254 for invalid arguments or \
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
    let mut reader = OptionReader::of(&arguments.config);
    let base = TestConfig { arguments: arguments.arguments.clone(), virtual_time: true, ..TestConfig::default() };
    let mut given = reader.table(&arguments.table, base);
    let jobs = reader.count("jobs", arguments.jobs.as_ref(), u16::MAX);
    let known = arguments.known.read(&mut reader);
    let check_timeout = reader.check_timeout(&arguments.check_timeout);
    reader.check()?;
    given.test.virtual_time = !is_real_time(&given, given.test.has_programs());
    let jobs = jobs.map_or_else(if given.test.virtual_time { default_threads } else { default_jobs }, usize::from);
    let mut tests = Vec::new();
    for path in &arguments.paths {
        let saved = read_all(path).map_err(Rejection::error)?;
        if saved.is_empty() {
            return Err(Rejection::error(format_args!("There are no regression tests in {}", path.display())));
        }
        for saved in saved {
            let mut test = saved.bind(&given.test).map_err(Rejection::error)?;
            if given.has("seed") {
                test.config.seed = given.test.seed;
            }
            reader.errors.extend(node_errors(&test.config, test.config.durable));
            reader.check()?;
            tests.push((saved.name, test));
        }
    }
    Ok(RegressOptions { tests, known, jobs, check_timeout })
}

/// Runs the tests, prints a line for each, and returns the exit status.
pub(super) fn regress(arguments: &RegressArguments, output: &mut Output<'_>) -> io::Result<u8> {
    let options = match read(arguments) {
        Ok(options) => options,
        Err(rejection) => return reject(&rejection, output),
    };
    let first = &options.tests[0].1.config;
    if let Err(error) = first.resolved() {
        output.print(error)?;
        return Ok(BROKEN);
    }
    if let Some(why) = (first.virtual_time && first.has_programs()).then(virtual_time_obstacle).flatten() {
        output.print(format_args!("The tests cannot run in virtual time: {why}"))?;
        return Ok(BROKEN);
    }
    let handlers = SignalHandlers::new()?;
    let _caught = handlers.catch();
    if first.virtual_time {
        block_sigchld();
    }
    let tested = if first.has_programs() { first.describe_nodes() } else { "the built-in nodes".to_owned() };
    print_tested(&one_line(&tested), output.writer)?;
    let mut lines = Vec::new();
    for (name, test) in &options.tests {
        let (result, known) = run(test, &options);
        let can_run = test.config.problems().is_empty();
        let replay = result.as_ref().filter(|it| !it.run_verdict.is_pass() && can_run).map(|result| {
            let command = replay_command(&test.run(result.seed), output);
            command.with_store(arguments.common.store().as_deref()).to_string()
        });
        let line = TestLine::new(name, test, result.as_ref(), replay, known);
        line.print(output)?;
        lines.push(line);
    }
    results::finish(&lines, &arguments.files, output)
}

/// Runs a test until its result is known. The result is `None` after Ctrl-C. Also returns the `--known` kinds that
/// occurred.
fn run(test: &RegressionTest, options: &RegressOptions) -> (Option<RegressionResult<()>>, BTreeSet<FailureKind>) {
    let _activity = Activity::begin("running a regression test");
    let judge = |config: TestConfig| {
        let budget = || options.check_timeout.map_or(SearchBudget::Steps, time_limit);
        let is_new = |kind: &FailureKind, failure: &Failure| !options.known.contains(kind, &failure.aliases);
        let JudgedRun { outcome, judgement } =
            run_and_judge_within(&config, None, budget, &is_new, &interrupts::is_raised).ok()?;
        let verdict = RunVerdict::of(&config, &outcome, &judgement, &test.needs, &options.known);
        Some((verdict, failures_by_kind(&outcome, &judgement)))
    };
    let mut runs = test.runs();
    let batch = || parallel_map(options.jobs, runs.by_ref().take(options.jobs), &interrupts::is_raised, judge);
    let mut shown = BTreeSet::new();
    let judged = iter::repeat_with(batch).take_while(|verdicts| !verdicts.is_empty()).flatten();
    let result = test.decide(judged.map(|(verdict, failures)| {
        let known = failures.into_iter().filter(|(kind, it)| options.known.contains(kind, &it.aliases));
        shown.extend(known.map(|(kind, _)| kind));
        (verdict, ())
    }));
    (result, shown)
}

/// Returns the `gloomers test` command for one run, and stores the steps that the command reads.
fn replay_command(config: &TestConfig, output: &Output<'_>) -> TestCommand {
    let file = (!config.scenario.is_empty()).then(|| {
        let steps = config.scenario.to_toml();
        store::share(output.store, cause::PLAN, &steps).unwrap_or_else(warn);
        store::shared_path(output.store, cause::PLAN, &steps)
    });
    config.command(file.as_deref())
}
