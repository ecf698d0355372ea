//! Reports a test that ended before its first operation.

use std::io::{self, Write as _};
use std::path::Path;

use gossip_gloomers_checker::quote::one_line;
use gossip_gloomers_checker::terminal::write_line;
use gossip_gloomers_diagnosis::locate::Locations;
use gossip_gloomers_simulator::cluster::Halt;
use gossip_gloomers_simulator::cluster::crash_output::excerpt;
use gossip_gloomers_simulator::judge::Judgement;
use gossip_gloomers_simulator::runner::activity::Activity;
use gossip_gloomers_simulator::runner::{TestError, culprit};

use crate::cli::Output;
use crate::cli::options::TestOptions;
use crate::exit_status::{BROKEN, INTERRUPTED};
use crate::report::no_verdict::AbortedTest;
use crate::report::store::{ERROR, RunFolder};

/// Stores and reports the error that kept a test from running. Returns the exit status.
pub(super) fn report_error(
    options: &TestOptions,
    failure: &TestError,
    store: &mut RunFolder,
    output: &mut Output<'_>,
) -> io::Result<u8> {
    if matches!(failure, TestError::Halt(Halt::Interrupted)) {
        report_aborted(options, "Interrupted. All nodes have been stopped.", output)?;
        return Ok(INTERRUPTED);
    }

    let TestOptions { config, report, .. } = options;
    store.write(ERROR, |file| writeln!(file, "{failure}"));
    let activity = Activity::begin("replaying the test to find source lines");
    let places: Vec<_> = Locations::of_error(config, failure).lines().collect();
    drop(activity);

    let details = details(failure, &places);
    let signature = Judgement::of_error(failure).failure().map(|it| it.signature);
    let aborted =
        AbortedTest { config, reason: &failure.to_string(), signature: signature.as_ref(), details: &details };
    aborted.write_files(report);
    if report.json {
        writeln!(output.writer, "{}", aborted.to_json())?;
    } else {
        print_failure(failure, &places, store, output)?;
    }
    Ok(BROKEN)
}

/// Returns the lines for the report files: the stderr output of the node at fault, and the `places` in its source code.
fn details(failure: &TestError, places: &[String]) -> Vec<String> {
    let mut lines = Vec::new();
    if let Some((node, output_tail)) = culprit(failure)
        && !output_tail.stderr.is_empty()
    {
        lines.push(format!("{} wrote to stderr:", one_line(node)));
        lines.extend(output_tail.stderr.iter().map(|line| format!("    {line}")));
    }
    lines.extend(places.iter().map(|place| one_line(place).into_owned()));
    lines
}

/// Reports, in every requested format, why a test ended without a verdict.
pub(super) fn report_aborted(options: &TestOptions, reason: &str, output: &mut Output<'_>) -> io::Result<()> {
    let aborted = AbortedTest { config: &options.config, reason, signature: None, details: &[] };
    aborted.write_files(&options.report);
    if options.report.json { writeln!(output.writer, "{}", aborted.to_json()) } else { output.print(reason) }
}

/// Prints why a test could not be run, followed by the stderr output of the node that caused the failure and the
/// `places` in its source code.
fn print_failure(failure: &TestError, places: &[String], store: &RunFolder, output: &mut Output<'_>) -> io::Result<()> {
    output.print(format_args!("The test could not be run: {failure}"))?;
    if let Some((node, output_tail)) = culprit(failure) {
        let lines = excerpt(&output_tail.stderr);
        if !lines.is_empty() {
            output.print(format_args!("{node} wrote to stderr:"))?;
        }
        for line in lines {
            write_line(output.writer, format_args!("    {line}"))?;
        }
    }
    for place in places {
        write_line(output.writer, one_line(place))?;
    }

    let logs = store.node_logs();
    if has_nonempty_file(&logs) {
        output.print(format_args!("The nodes' full stderr output is in {}", logs.display()))?;
    }
    Ok(())
}

fn has_nonempty_file(folder: &Path) -> bool {
    let Ok(entries) = folder.read_dir() else { return false };
    entries.flatten().any(|entry| entry.metadata().is_ok_and(|metadata| metadata.len() > 0))
}
