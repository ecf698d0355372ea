//! The phases of a test that has a run folder. Each phase stores its result at once, so that Ctrl-C in a later phase
//! does not lose it.

use gossip_gloomers_diagnosis::diagnose::{Diagnosis, FinishedTest, ReplayPolicy};
use gossip_gloomers_diagnosis::{explain, locate};
use gossip_gloomers_simulator::cluster::processes::SignalHandlers;
use gossip_gloomers_simulator::cluster::shutdown;
use gossip_gloomers_simulator::judge::{self, Failure, FailureKind, Judgement};
use gossip_gloomers_simulator::runner::activity::Activity;
use gossip_gloomers_simulator::runner::{HostResources, Outcome, Remark, TestConfig, TestError};

use super::Output;
use super::notes::warn;
use super::options::TestOptions;
use super::progress::TestProgress;
use crate::report::options::ReportOptions;
use crate::report::store::RunFolder;
use crate::report::stored_test;
use crate::time_limit::time_limit;

/// Creates the run folder, and warns immediately if that fails.
pub(super) fn create_store(output: &Output<'_>, options: &TestOptions) -> RunFolder {
    let mut store = RunFolder::create(output.store, options.config.workload.name());
    store.note_start(&options.config, options.report.challenge.as_deref());
    for why in store.write_errors() {
        warn(why);
    }
    store
}

/// Runs a test and shows its progress. The nodes' logs and data go into the run folder, as do any actions that
/// the user enters at the prompt.
pub(super) fn run(options: &TestOptions, store: &RunFolder, interrupts: &SignalHandlers) -> Result<Outcome, TestError> {
    let host = host_resources(options, store, interrupts);
    shutdown::set_log_folder(store.node_logs());
    let mut progress = TestProgress::new(options).until(interrupts.catch());
    if options.config.virtual_time {
        progress = progress.in_virtual_time();
    }

    let on_failure = failure_handler(options, progress.announcer());
    let outcome = judge::execute_until(&options.config, &host, &mut progress, &on_failure);

    progress.note_slow_start(&options.config);
    save_scenario(&progress, store);
    outcome
}

/// Returns the callback for a failure that is detected while the test runs. The callback returns whether to end the
/// test now, and announces the failure if the test goes on.
fn failure_handler(options: &TestOptions, announce: impl Fn(&Failure)) -> impl Fn(&FailureKind, &Failure) -> bool {
    let is_plan = options.config.scenario.plan().is_some();
    move |kind, failure| {
        // With `--until`, the test must reach the time that the user wants to inspect.
        let ends_test = options.config.ends_at(kind) && options.until.is_none();
        // A plan is so short that its report comes soon enough.
        if !ends_test && !is_plan {
            announce(failure);
        }
        ends_test
    }
}

/// Directs the nodes' logs and data into the run folder.
fn host_resources<'a>(options: &TestOptions, store: &RunFolder, interrupts: &'a SignalHandlers) -> HostResources<'a> {
    HostResources {
        logs: Some(store.node_logs()),
        data: Some(store.path("data")),
        files: Some(store.path("files")),
        log_stderr: options.log_stderr,
        call_logs: if options.log_syscalls { Some(store.path("syscalls")) } else { None },
        interrupts: Some(interrupts),
        probe: None,
    }
}

/// Saves the actions entered at the prompt as a scenario file in the run folder.
fn save_scenario(progress: &TestProgress<'_>, store: &RunFolder) {
    let Some(scenario) = progress.scenario() else { return };
    let path = store.path(stored_test::SCENARIO);
    match std::fs::write(&path, scenario.to_toml()) {
        Ok(()) => warn(format_args!("Saved this session to {}. Replay it with --scenario FILE.", path.display())),
        Err(error) => warn(format_args!("Cannot save this session to {}: {error}", path.display())),
    }
}

/// Stores the history, the message journal and the options of a test that has run. A remark on how the history was
/// stored is added to the outcome.
pub(super) fn record<'a>(config: &'a TestConfig, mut outcome: Outcome, store: &mut RunFolder) -> FinishedTest<'a> {
    let _activity = Activity::begin("writing the history");
    let remark = store.write_history(&outcome.history);
    outcome.extended.remarks.extend(remark.map(Remark::Reported));
    if let Some(history) = &outcome.whole_history {
        store.write_whole_history(history);
    }

    let test = FinishedTest::new(config, outcome);
    store.write_journal(explain::file::serialize(&test.setting, &test.outcome.journal));
    stored_test::write(config, store);
    test
}

/// Checks a test. If a node crashed, the history is not checked. If the test was cut short, the partial history is.
pub(super) fn judge(test: &FinishedTest<'_>, options: &ReportOptions) -> Judgement {
    let _activity = Activity::begin("checking the history");
    judge::judge(&test.outcome, test.config, time_limit(options.check_timeout))
}

/// Adds source lines to a diagnosis, and stores them.
pub(super) fn locate(test: &FinishedTest<'_>, diagnosis: &mut Diagnosis, replay: ReplayPolicy, store: &mut RunFolder) {
    let locations = diagnosis.locate(test, replay);
    if !locations.is_empty() {
        store.write(locate::FILE_NAME, |file| Ok(serde_json::to_writer(file, &locations)?));
    }
}
