//! Shrinks a failed test with a progress bar, and stores the minimal test. Ctrl-C skips the remaining experiments.

use std::io::{self, IsTerminal as _};
use std::thread;

use gossip_gloomers_diagnosis::diagnose::FinishedTest;
use gossip_gloomers_diagnosis::explain::ReportLine;
use gossip_gloomers_diagnosis::findings::Findings;
use gossip_gloomers_diagnosis::limits::Limits;
use gossip_gloomers_diagnosis::shrink::{Settings, Shrunk, shrink};
use gossip_gloomers_simulator::cluster::processes::{SignalHandlers, interrupts};
use gossip_gloomers_simulator::cluster::traced::block_sigchld;
use gossip_gloomers_simulator::judge::Judgement;
use gossip_gloomers_simulator::runner::activity::Activity;
use gossip_gloomers_simulator::runner::{HostResources, TestConfig, Unwatched, execute};
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

use crate::cli::options::TestOptions;
use crate::cli::phases;
use crate::report::options::ReportOptions;
use crate::report::run_report::{FoundCause, RunReport};
use crate::report::store::{MINIMAL_TEST, RunFolder};

/// The number of steps in the progress bar.
const BAR_LENGTH: u64 = 1_000_000;

/// Finds the minimal plan of a failure, if the test is reproducible and experiments are enabled.
pub(super) fn find_cause(
    options: &TestOptions,
    handlers: &SignalHandlers,
    test: &FinishedTest<'_>,
    judgement: &Judgement,
    store: &mut RunFolder,
) -> Option<FoundCause> {
    if options.experiments == 0 || !test.outcome.extended.is_reproducible {
        return None;
    }
    let threads = thread::available_parallelism().map_or(1, usize::from);
    let limits = Limits::for_cause(options.experiments, threads, test.outcome.work);
    let shrunk = search(options, handlers, test, judgement, limits)?;
    let config = &shrunk.minimal.config;
    let minimal = if interrupts::is_raised() {
        // The trace of the full test does not belong under the plan.
        Some((Findings::default(), Vec::new()))
    } else if *config == options.config {
        None
    } else {
        Some(run_minimal_test(config, &options.report, store)?)
    };
    Some(FoundCause { shrunk, doubled_runs: limits.doubled_runs(), minimal })
}

/// Runs the minimal test and stores it within the run's folder. Returns its findings and its trace, if it fails again.
fn run_minimal_test(
    config: &TestConfig,
    options: &ReportOptions,
    store: &mut RunFolder,
) -> Option<(Findings, Vec<ReportLine>)> {
    let options = ReportOptions { check_timeout: options.check_timeout, ..ReportOptions::default() };
    let mut folder = store.nested(MINIMAL_TEST);
    let activity = Activity::begin("running the minimal test");
    let host = HostResources { logs: Some(folder.node_logs()), ..HostResources::default() };
    let outcome = execute(config, &host, &mut Unwatched).ok();
    drop(activity);
    let explained = outcome.and_then(|outcome| {
        let test = phases::record(config, outcome, &mut folder);
        let judgement = phases::judge(&test, &options);
        let diagnosis = Some(phases::diagnose(&test, &judgement, &mut folder)).filter(|it| it.has_failed)?;
        let trace = diagnosis.trace.clone();
        let report = RunReport::new(&test, judgement, diagnosis, None, &options, &mut folder);
        report.write_files(&options, &mut folder);
        Some((report.findings, trace))
    });
    if explained.is_some() {
        folder.write_errors().iter().for_each(|error| store.record_error(error.clone()));
    } else {
        // Dropping the folder waits for the thread that writes its journal.
        drop(folder);
        std::fs::remove_dir_all(store.path(MINIMAL_TEST)).ok();
    }
    explained
}

fn search(
    options: &TestOptions,
    handlers: &SignalHandlers,
    test: &FinishedTest<'_>,
    judgement: &Judgement,
    limits: Limits,
) -> Option<Shrunk> {
    let _caught = handlers.catch();
    block_sigchld();
    let bar = bar(options);
    let _activity = bar.is_hidden().then(|| Activity::begin("searching for the cause"));
    let settings = Settings {
        limits,
        min_nodes: 1,
        narrows_partitions: true,
        is_canceled: &interrupts::is_raised,
        before_run: &|_| {},
        after_run: &|cost| bar.inc(limits.share(cost, BAR_LENGTH)),
    };
    let shrunk = shrink(test, judgement, settings);
    bar.finish_and_clear();
    shrunk
}

/// Creates the progress bar, which is hidden unless stderr is a terminal.
fn bar(options: &TestOptions) -> ProgressBar {
    let is_shown = !options.quiet && io::stderr().is_terminal();
    let target = if is_shown { ProgressDrawTarget::stderr() } else { ProgressDrawTarget::hidden() };
    let style = ProgressStyle::with_template("{bar:30} {percent:>3}% searching for the cause (Ctrl-C to skip)");
    let bar = ProgressBar::with_draw_target(Some(BAR_LENGTH), target).with_style(style.expect("a valid template"));
    bar.tick();
    bar
}
