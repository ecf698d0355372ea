//! Prints the report of a swarm, and writes it as JSON, Markdown and `JUnit` XML.

use std::path::Path;
use std::time::Duration;
use std::{fs, io};

use crate::cli::Output;
use crate::cli::notes::warn;
use crate::cli::options::ReportFiles;
use crate::cli::supervisor::unprinted_report;
use crate::exit_status::{BROKEN, status_of};
use crate::report::screen::Screen;
use crate::report::{junit, markdown, store};
use crate::swarm::SwarmReport;

#[derive(Clone, Copy)]
enum SwarmFileFormat {
    Json,
    Markdown,
    Junit,
}

/// Keeps the report from before the shrinking, so that a forced exit prints it and leaves it in the JSON file.
pub(super) fn keep_draft(draft: &SwarmReport, files: &ReportFiles, store_root: &Path, screen: Screen) {
    *unprinted_report() = draft.to_text(screen, None).into_bytes();
    share_replay_files(draft, store_root);
    // An error shows again when the final report is written.
    replace_old_report(draft, files).ok();
}

/// Prints a report, writes it to the requested files, and returns the exit status. `took` is the swarm's duration.
pub(super) fn deliver(
    report: &SwarmReport,
    took: Option<Duration>,
    files: &ReportFiles,
    output: &mut Output<'_>,
) -> io::Result<u8> {
    share_replay_files(report, output.store);
    let text = report.to_text(output.screen, took);
    let mut unprinted = unprinted_report();
    output.writer.write_all(text.as_bytes())?;
    output.writer.flush()?;
    unprinted.clear();
    drop(unprinted);

    let mut status = status_of(report.verdict());
    for format in [SwarmFileFormat::Json, SwarmFileFormat::Markdown, SwarmFileFormat::Junit] {
        let write_error = write_file(report, format, files)?;
        if let Some(message) = write_error {
            output.print(message)?;
            status = BROKEN;
        }
    }
    Ok(status)
}

/// Stores the files that the report's commands refer to.
fn share_replay_files(report: &SwarmReport, store_root: &Path) {
    for (name, text) in report.files() {
        store::share(store_root, name, text).unwrap_or_else(warn);
    }
}

/// Replaces the JSON report of an earlier swarm, which `swarm merge` would take for this one's. Returns a message if
/// the file cannot be written.
pub(super) fn replace_old_report(report: &SwarmReport, files: &ReportFiles) -> serde_json::Result<Option<String>> {
    let Some(path) = &files.json.json_file else { return Ok(None) };
    // A pipe or a device keeps no report.
    let is_stream = path.exists() && !path.is_file() && !path.is_dir();
    if is_stream { Ok(None) } else { write_file(report, SwarmFileFormat::Json, files) }
}

/// Writes a report in one format, if `files` asks for that format. Returns a message if the file cannot be written.
fn write_file(
    report: &SwarmReport,
    format: SwarmFileFormat,
    files: &ReportFiles,
) -> serde_json::Result<Option<String>> {
    match format {
        SwarmFileFormat::Json => {
            let Some(path) = &files.json.json_file else { return Ok(None) };
            let json = serde_json::to_vec_pretty(report)?;
            let written = fs::write(path, json);
            Ok(written.err().map(|error| cannot_write(path, &error)))
        }
        SwarmFileFormat::Markdown => {
            let Some(path) = &files.markdown_file else { return Ok(None) };
            let written = markdown::append(path, &report.to_markdown());
            Ok(written.err().map(|error| cannot_write(path, &error)))
        }
        SwarmFileFormat::Junit => Ok(junit::write(&[report.to_suite()], files.junit.as_deref())),
    }
}

pub(super) fn cannot_write(path: &Path, error: &io::Error) -> String {
    format!("Cannot write {}: {error}", path.display())
}
