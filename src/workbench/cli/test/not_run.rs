//! Reports a test that ended before its first operation.

use std::io::{self, Write as _};

use gossip_gloomers_checker::quote::one_line;
use gossip_gloomers_checker::terminal::write_line;
use gossip_gloomers_diagnosis::locate::Locations;
use gossip_gloomers_simulator::cluster::Halt;
use gossip_gloomers_simulator::cluster::crash_output::excerpt_with_context;
use gossip_gloomers_simulator::judge::Failure;
use gossip_gloomers_simulator::runner::activity::Activity;
use gossip_gloomers_simulator::runner::{TestConfig, TestError, culprit};

use crate::cli::Output;
use crate::cli::options::TestOptions;
use crate::exit_status::{BROKEN, INTERRUPTED};
use crate::report::no_verdict::AbortedTest;
use crate::report::store::{ERROR, RunFolder, has_nonempty_file};

/// Stores and reports the error that kept a test from running. Returns the exit status.
pub(in crate::cli) fn report_error(
    options: &TestOptions,
    error: &TestError,
    store: &mut RunFolder,
    output: &mut Output<'_>,
) -> io::Result<u8> {
    if matches!(error, TestError::Halt(Halt::Interrupted)) {
        report_aborted(options, "Interrupted. All nodes have been stopped.", output)?;
        return Ok(INTERRUPTED);
    }

    let TestOptions { config, report, .. } = options;
    store.write(ERROR, |file| writeln!(file, "{error}"));
    store.add_error_to_index(config, report.challenge.as_deref());
    let places = find_source_places(config, error);

    let details = details(error, &places);
    let signature = Failure::of_error(error).signature();
    let aborted = AbortedTest { config, reason: &error.to_string(), signature: Some(&signature), details: &details };
    aborted.write_files(report);
    if report.json {
        writeln!(output.writer, "{}", aborted.to_json())?;
    } else {
        print_error(error, &places, store, output)?;
    }
    Ok(BROKEN)
}

/// Replays a test, and describes the places in the program's source code that relate to the `error`.
fn find_source_places(config: &TestConfig, error: &TestError) -> Vec<String> {
    let _activity = Activity::begin("replaying the test to find source lines");
    Locations::of_failed_start(config, error).lines().collect()
}

/// Returns the lines for the report files: the stderr output of the node at fault, and the `places` in its source code.
fn details(error: &TestError, places: &[String]) -> Vec<String> {
    let mut lines = Vec::new();
    if let Some((node, output_tail)) = culprit(error)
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

/// Prints why a test could not be run, followed by the stderr output of the node that caused the error and the
/// `places` in its source code.
fn print_error(error: &TestError, places: &[String], store: &RunFolder, output: &mut Output<'_>) -> io::Result<()> {
    output.print(format_args!("The test could not be run: {error}"))?;
    if let Some((node, output_tail)) = culprit(error) {
        print_stderr_excerpt(node, &output_tail.stderr, output)?;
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

/// Prints an excerpt of a node's stderr output under a heading, unless the excerpt is empty.
fn print_stderr_excerpt(node: &str, stderr: &[String], output: &mut Output<'_>) -> io::Result<()> {
    let lines = excerpt_with_context(stderr);
    if !lines.is_empty() {
        output.print(format_args!("{node} wrote to stderr:"))?;
    }
    for line in lines {
        write_line(output.writer, format_args!("    {line}"))?;
    }
    Ok(())
}
