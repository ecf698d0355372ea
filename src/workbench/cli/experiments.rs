//! Runs the experiments on a failed test with a progress bar. Ctrl-C skips the remaining experiments.

use std::io::{self, IsTerminal as _};
use std::thread;

use gossip_gloomers_diagnosis::experiments::{Cause, MAX_WORK, Trace, find};
use gossip_gloomers_diagnosis::trials::{Limits, OriginalFailure};
use gossip_gloomers_simulator::cluster::processes::{SignalHandlers, interrupts};
use gossip_gloomers_simulator::cluster::traced::block_sigchld;
use gossip_gloomers_simulator::runner::TestConfig;
use gossip_gloomers_simulator::runner::activity::Activity;
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

use super::TestOptions;
use crate::report::finish::FailedTest;

/// Finds the cause of a failure, if the test is reproducible and experiments are enabled.
pub(super) fn cause(options: &TestOptions, handlers: &SignalHandlers, failed: &FailedTest<'_>) -> Option<Cause> {
    if options.experiments == 0 || !failed.outcome.extended.is_reproducible {
        return None;
    }
    let _caught = handlers.catch();
    block_sigchld();
    let bar = bar(options);
    let _activity = bar.is_hidden().then(|| Activity::begin("searching for the cause"));
    let original = OriginalFailure { config: &options.config, signature: failed.signature };
    let try_variant = |variant: &TestConfig, max_work| {
        let keep = |outcome: &_, _| Trace::of(outcome, variant);
        let (trial, work) = original.try_variant(variant, max_work, &interrupts::is_raised, keep)?;
        // The search is limited in both work and runs, so advance the bar by the larger fraction that this run used.
        bar.inc(work.max(MAX_WORK / options.experiments as u64));
        Ok((trial, work))
    };
    let threads = thread::available_parallelism().map_or(1, usize::from);
    let limits = Limits { runs: options.experiments, work: Some(MAX_WORK), threads };
    let cause = find(&options.config, failed.outcome, &failed.suspects, &try_variant, limits);
    bar.finish_and_clear();
    cause
}

/// Creates the progress bar, which is hidden unless stderr is a terminal.
fn bar(options: &TestOptions) -> ProgressBar {
    let is_shown = !options.quiet && io::stderr().is_terminal();
    let target = if is_shown { ProgressDrawTarget::stderr() } else { ProgressDrawTarget::hidden() };
    let style = ProgressStyle::with_template("{bar:30} {percent:>3}% searching for the cause (Ctrl-C to skip)");
    let bar = ProgressBar::with_draw_target(Some(MAX_WORK), target).with_style(style.expect("a valid template"));
    bar.tick();
    bar
}
