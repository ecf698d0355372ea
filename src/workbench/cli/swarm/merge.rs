//! `gloomers swarm merge`: combines shard reports into one report.

use std::io;
use std::path::{Path, PathBuf};

use clap::Args;
use gossip_gloomers_checker::format;
use gossip_gloomers_checker::text_file;

use super::{finish, with_json_alias};
use crate::cli::options::{OUTPUT, Rejection, ReportFiles, change};
use crate::cli::output::warn;
use crate::cli::{Output, reject, supervisor};
use crate::swarm::{MergeError, SwarmReport};

/// Combine the reports from the shards of a swarm into one report
#[derive(Debug, Args)]
#[command(mut_args = change("json_file", with_json_alias))]
pub(super) struct MergeArguments {
    /// The shard reports, as written by --json
    #[arg(value_name = "FILES", required = true)]
    files: Vec<PathBuf>,
    #[command(flatten)]
    report: ReportFiles,
    /// Do not show progress
    #[arg(long, help_heading = OUTPUT)]
    quiet: bool,
}

/// The reason why a file cannot be merged.
#[derive(Debug, thiserror::Error)]
enum ShardFileError {
    #[error(transparent)]
    Unreadable(#[from] io::Error),
    #[error("it is not a readable report from `gloomers swarm --json`: {0}")]
    Malformed(#[from] serde_json::Error),
    #[error(transparent)]
    Conflict(#[from] MergeError),
}

/// Prints the merged report. If a shard is missing or was interrupted, the report says so and cannot be valid.
pub(super) fn merge(arguments: &MergeArguments, output: &mut Output<'_>) -> io::Result<u8> {
    if arguments.quiet {
        supervisor::be_quiet();
    }
    match merge_files(&arguments.files) {
        Ok(report) => finish(&report, &arguments.report, output),
        Err(rejection) => reject(&rejection, output),
    }
}

/// Reads and merges the reports in `files`, of which there must be at least one.
fn merge_files(files: &[PathBuf]) -> Result<SwarmReport, Rejection> {
    let mut merged = None;
    // A report need not have the checksum of a build. The first one that does sets the build for all later ones.
    let mut file_with_build: Option<&Path> = None;
    for file in files {
        add(&mut merged, file).map_err(|error| refusal(file, &error, file_with_build))?;
        if merged.as_ref().is_some_and(|report| report.build.is_some()) {
            file_with_build.get_or_insert(file);
        }
    }

    let merged = merged.expect("clap requires at least one file");
    Ok(SwarmReport { is_merged: true, ..merged })
}

/// Says why `file` cannot be merged. A conflict between builds also names the earlier `file_with_build`.
fn refusal(file: &Path, error: &ShardFileError, file_with_build: Option<&Path>) -> Rejection {
    let reason = match (error, file_with_build) {
        (ShardFileError::Conflict(MergeError::DifferentBuild), Some(earlier)) => {
            format!("{error} than {}; remove old reports, and give every shard one build", earlier.display())
        }
        _ => error.to_string(),
    };
    Rejection::error(format_args!("{} cannot be merged: {reason}", file.display()))
}

/// Reads the shard report in `file` and adds it to `merged`. Warns about keys that this release does not know.
fn add(merged: &mut Option<SwarmReport>, file: &Path) -> Result<(), ShardFileError> {
    let text = text_file::read(file)?;
    let report: SwarmReport = serde_json::from_str(&text)?;
    if let Some(ignored) = format::unknown_keys_note(&serde_json::from_str(&text)?, &report) {
        warn(format_args!("{}: {ignored}", file.display()));
    }
    match merged {
        None => *merged = Some(report),
        Some(merged) => merged.merge(report)?,
    }
    Ok(())
}
