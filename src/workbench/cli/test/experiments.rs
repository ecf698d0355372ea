//! Searches for the cause of a failed test with a progress bar, and stores the minimal test. Ctrl-C skips the remaining
//! experiments.

use std::io::{self, IsTerminal as _};
use std::thread;

use gossip_gloomers_diagnosis::diagnose::{Diagnosis, FinishedTest};
use gossip_gloomers_diagnosis::experiments::{Cause, Trace, find};
use gossip_gloomers_diagnosis::findings::Findings;
use gossip_gloomers_diagnosis::limits::Limits;
use gossip_gloomers_diagnosis::trials::OriginalFailure;
use gossip_gloomers_simulator::cluster::processes::{SignalHandlers, interrupts};
use gossip_gloomers_simulator::cluster::traced::block_sigchld;
use gossip_gloomers_simulator::judge::{Judgement, Signature};
use gossip_gloomers_simulator::runner::activity::Activity;
use gossip_gloomers_simulator::runner::{HostResources, Outcome, TestConfig, Unwatched, execute};
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

use crate::cli::options::TestOptions;
use crate::cli::phases;
use crate::report::options::ReportOptions;
use crate::report::run_report::{FoundCause, RunReport};
use crate::report::store::{MINIMAL_TEST, RunFolder};

/// The number of steps in the progress bar.
const BAR_LENGTH: u64 = 1_000_000;

/// Finds the cause of a failure, if the test ran to its end, is reproducible, and experiments are enabled.
pub(super) fn find_cause(
    options: &TestOptions,
    handlers: &SignalHandlers,
    test: &FinishedTest<'_>,
    judgement: &Judgement,
    diagnosis: &Diagnosis,
    store: &mut RunFolder,
) -> Option<FoundCause> {
    let outcome = &test.outcome;
    if options.experiments == 0 || outcome.aborted_by.is_some() || !outcome.extended.is_reproducible {
        return None;
    }
    let signature = judgement.failure()?.signature;
    let cause = search(options, handlers, outcome, &signature, &diagnosis.findings.suspects())?;
    let is_other_test = cause.is_known() && cause.config != options.config && !interrupts::is_raised();
    let minimal = is_other_test.then(|| run_minimal_test(&cause.config, &signature, &options.report, store)).flatten();
    Some(FoundCause { cause, minimal })
}

/// Runs the minimal test and stores it within the run's folder. Returns its findings if it fails as expected.
fn run_minimal_test(
    config: &TestConfig,
    expected: &Signature,
    options: &ReportOptions,
    store: &mut RunFolder,
) -> Option<Findings> {
    let options = ReportOptions { check_timeout: options.check_timeout, ..ReportOptions::default() };
    let mut folder = store.nested(MINIMAL_TEST);
    let activity = Activity::begin("running the minimal test");
    let host = HostResources { logs: Some(folder.node_logs()), ..HostResources::default() };
    let outcome = execute(config, &host, &mut Unwatched).ok();
    drop(activity);
    let findings = outcome.and_then(|outcome| {
        let test = phases::record(config, outcome, &mut folder);
        let judgement = phases::judge(&test, &options);
        judgement.failure().filter(|failure| failure.signature.matches(expected))?;
        let diagnosis = phases::diagnose(&test, &judgement, &mut folder);
        let report = RunReport::new(&test, judgement, diagnosis, None, &options, &mut folder);
        report.write_files(&options, &mut folder);
        Some(report.findings)
    });
    if findings.is_some() {
        folder.write_errors().iter().for_each(|error| store.record_error(error.clone()));
    } else {
        // Dropping the folder waits for the thread that writes its journal.
        drop(folder);
        std::fs::remove_dir_all(store.path(MINIMAL_TEST)).ok();
    }
    findings
}

/// Runs the experiments. `suspects` are the IDs of messages that may be involved in the failure.
fn search(
    options: &TestOptions,
    handlers: &SignalHandlers,
    outcome: &Outcome,
    signature: &Signature,
    suspects: &[u64],
) -> Option<Cause> {
    let _caught = handlers.catch();
    block_sigchld();
    let bar = bar(options);
    let _activity = bar.is_hidden().then(|| Activity::begin("searching for the cause"));
    let original = OriginalFailure { config: &options.config, signature };
    let limits = Limits::for_cause(options.experiments, thread::available_parallelism().map_or(1, usize::from));
    let try_variant = |variant: &TestConfig, max_work| {
        let keep = |outcome: &_, _| Trace::of(outcome, variant);
        let (trial, cost) = original.try_variant(variant, max_work, &interrupts::is_raised, keep)?;
        bar.inc(limits.share(cost, BAR_LENGTH));
        Ok((trial, cost))
    };
    let cause = find(&options.config, outcome, suspects, &try_variant, limits);
    bar.finish_and_clear();
    cause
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
