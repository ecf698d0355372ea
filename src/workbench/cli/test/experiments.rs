//! Shrinks a failed test with a progress bar, and stores the minimal test. Ctrl-C skips the remaining experiments.

use std::sync::Once;

use gossip_gloomers_diagnosis::diagnose::{FinishedTest, ReplayPolicy, diagnose};
use gossip_gloomers_diagnosis::findings::Findings;
use gossip_gloomers_diagnosis::limits::Limits;
use gossip_gloomers_diagnosis::regression;
use gossip_gloomers_diagnosis::shrink::{Settings, Shrunk, can_shrink, shrink};
use gossip_gloomers_diagnosis::workers::default_threads;
use gossip_gloomers_simulator::cluster::processes::interrupts;
use gossip_gloomers_simulator::cluster::traced::block_sigchld;
use gossip_gloomers_simulator::judge::{Judgement, execute_until};
use gossip_gloomers_simulator::runner::activity::Activity;
use gossip_gloomers_simulator::runner::{HostResources, Outcome, TestConfig, TestError, Watch};
use indicatif::ProgressBar;

use crate::cli::notes::{self, warn};
use crate::cli::options::TestOptions;
use crate::cli::output::stderr_screen;
use crate::cli::phases;
use crate::report::options::ReportOptions;
use crate::report::print::wrap_lines;
use crate::report::run_report::{FoundCause, MinimalDiagnosis, RunReport, StoredDiagnosis};
use crate::report::store::{MINIMAL_TEST, RunFolder};

/// The number of steps in the progress bar.
const BAR_LENGTH: u64 = 1_000_000;

/// The maximum number of lines of the finding that is shown during a long search.
const MAX_PREVIEW_LINES: usize = 8;

/// Ends a run after Ctrl-C.
struct UntilInterrupted;

impl Watch for UntilInterrupted {
    fn is_interrupted(&self) -> bool {
        interrupts::is_raised()
    }
}

/// Searches for the minimal plan of a failure, stores the minimal test, and derives a regression test from it.
///
/// Returns `None` if the search is skipped, if it finds no plan, or if the minimal test does not fail again.
pub(super) fn find_cause(
    options: &TestOptions,
    test: &FinishedTest<'_>,
    judgement: &Judgement,
    findings: &Findings,
    store: &mut RunFolder,
) -> Option<FoundCause> {
    if options.experiments == 0 || !can_shrink(test) || interrupts::is_raised() {
        return None;
    }

    let limits = search_limits(options, &test.outcome);
    let shrunk = search(options, test, judgement, findings, limits)?;

    let is_smaller_test = shrunk.is_reduced && shrunk.minimal.config != options.config;
    let minimal = if is_smaller_test {
        let diagnosis = diagnose_minimal_test(&shrunk.minimal.config, &options.report, store)?;
        Some(diagnosis)
    } else {
        None
    };

    let _activity = Activity::begin("trying the plan with other seeds");
    let regression =
        regression::make(test.config, test.outcome.work, &shrunk, None, options.experiments, &interrupts::is_raised);
    Some(FoundCause { shrunk, regression, doubled_runs: limits.doubled_runs(), minimal })
}

fn search_limits(options: &TestOptions, outcome: &Outcome) -> Limits {
    if outcome.has_confirmed_flood() {
        Limits::for_flood(options.experiments, default_threads())
    } else {
        Limits::for_cause(options.experiments, default_threads(), outcome.work)
    }
}

/// Runs and diagnoses the minimal test, and stores it in a subfolder of the run's folder. If the test does not fail
/// again, removes that subfolder and returns `None`.
///
/// After Ctrl-C, returns an empty diagnosis instead of `None`. The report then still shows the minimal plan, but no
/// trace.
fn diagnose_minimal_test(
    config: &TestConfig,
    options: &ReportOptions,
    store: &mut RunFolder,
) -> Option<MinimalDiagnosis> {
    if interrupts::is_raised() {
        return Some(MinimalDiagnosis::default());
    }

    let minimal_options = ReportOptions { check_timeout: options.check_timeout, ..ReportOptions::default() };
    let mut folder = store.nested(MINIMAL_TEST);
    let Some(diagnosis) = run_and_explain(config, &minimal_options, &mut folder) else {
        remove_minimal_test(folder, store);
        return if interrupts::is_raised() { Some(MinimalDiagnosis::default()) } else { None };
    };

    for error in folder.write_errors() {
        store.record_error(error.clone());
    }
    Some(diagnosis)
}

/// Removes the `folder` of the minimal test from the run's `store`, as far as possible.
fn remove_minimal_test(folder: RunFolder, store: &RunFolder) {
    // Dropping the folder waits for the thread that writes the journal, which must end before the files are removed.
    drop(folder);
    std::fs::remove_dir_all(store.path(MINIMAL_TEST)).ok();
}

/// Takes the minimal test through its phases in `folder`. Returns its findings and its trace, or `None` if it cannot
/// run, passes or is interrupted.
fn run_and_explain(config: &TestConfig, options: &ReportOptions, folder: &mut RunFolder) -> Option<MinimalDiagnosis> {
    let outcome = run_minimal_test(config, folder).ok()?;
    let test = phases::record(config, outcome, folder);
    let judgement = phases::judge(&test, options);
    let mut diagnosis = diagnose(&test, &judgement);
    if !diagnosis.has_failed || interrupts::is_raised() {
        return None;
    }

    phases::locate(&test, &mut diagnosis, ReplayPolicy::IfNeeded, folder);
    let trace = diagnosis.trace.clone();
    let stored = StoredDiagnosis::without_cause(&test, judgement.verdict(), diagnosis, folder);
    let report = RunReport::new(&test, &judgement, stored, options, folder);
    report.write_files(folder);
    Some(MinimalDiagnosis { findings: report.findings, trace })
}

/// Runs the minimal test, with the nodes' logs in `folder`.
fn run_minimal_test(config: &TestConfig, folder: &RunFolder) -> Result<Outcome, TestError> {
    let _activity = Activity::begin("running the minimal test");
    let host = HostResources { logs: Some(folder.node_logs()), ..HostResources::default() };
    execute_until(config, &host, &mut UntilInterrupted, &|kind, _| config.ends_at(kind))
}

/// Shrinks a failed test within `limits`, and shows the progress. Returns `None` if no plan reproduces the failure.
fn search(
    options: &TestOptions,
    test: &FinishedTest<'_>,
    judgement: &Judgement,
    findings: &Findings,
    limits: Limits,
) -> Option<Shrunk> {
    // The tracer relies on every thread blocking SIGCHLD.
    block_sigchld();
    let bar = create_bar(options);
    let _activity = Activity::shown_by("searching for the cause", status_printer(!bar.is_hidden(), findings));

    let settings = Settings {
        limits,
        kind: None,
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

/// Returns the callback that receives the status lines of a long search. It prints them only if `bar` is hidden.
///
/// Its first call also prints a preview of the first finding, which the user can read while the search goes on.
fn status_printer(has_bar: bool, findings: &Findings) -> impl Fn(&str) + Send + use<> {
    let preview = findings.first().map_or_default(|it| it.lines(MAX_PREVIEW_LINES));
    let preview_shown = Once::new();
    move |line| {
        preview_shown.call_once(|| notes::print_lines(&wrap_lines(stderr_screen(), &preview)));
        if !has_bar {
            warn(line);
        }
    }
}

/// Creates the progress bar, which is hidden unless progress is wanted and stderr can show a bar.
fn create_bar(options: &TestOptions) -> ProgressBar {
    if options.quiet {
        return ProgressBar::hidden();
    }
    let template = "{bar:30} {percent:>3}% searching for the cause (Ctrl-C to skip)";
    let bar = notes::create_bar(Some(BAR_LENGTH), template).unwrap_or_else(ProgressBar::hidden);
    bar.tick();
    bar
}
