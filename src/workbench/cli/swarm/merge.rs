//! `gloomers swarm merge`: combines shard reports into one report.

use std::fmt::Display;
use std::io;
use std::path::{Path, PathBuf};

use clap::Args;
use gossip_gloomers_checker::format;
use gossip_gloomers_checker::text_file;

use super::{export, with_help_on_merging};
use crate::cli::notes::warn;
use crate::cli::options::{OUTPUT, Rejection, ReportFiles, change};
use crate::cli::{Output, reject, supervisor};
use crate::swarm::{MergeError, SwarmReport};

/// Combine the reports from the shards of a swarm into one report
#[derive(Debug, Args)]
#[command(mut_args = change("json_file", with_help_on_merging))]
pub(super) struct MergeArguments {
    /// The shard reports, as written by --json-file
    #[arg(value_name = "FILES", required = true)]
    files: Vec<PathBuf>,
    #[command(flatten)]
    report: ReportFiles,
    /// Do not show progress
    #[arg(long, help_heading = OUTPUT)]
    quiet: bool,
}

/// The reason why a shard report cannot be read.
#[derive(Debug, thiserror::Error)]
enum ShardFileError {
    #[error(transparent)]
    Unreadable(#[from] io::Error),
    #[error("it is not a readable report from `gloomers swarm --json-file`: {0}")]
    Malformed(#[from] serde_json::Error),
}

/// Prints the merged report. If a shard is missing or was interrupted, the report says so and cannot be valid.
pub(super) fn merge(arguments: &MergeArguments, output: &mut Output<'_>) -> io::Result<u8> {
    if arguments.quiet {
        supervisor::be_quiet();
    }
    let merged = merge_files(&arguments.files).and_then(|merged| {
        arguments.report.refuse_inputs("the report of a shard", |file| would_be_lost(file, &merged))?;
        Ok(merged)
    });
    match merged {
        Ok(report) => export::deliver(&report, None, &arguments.report, output),
        Err(rejection) => reject(&rejection, output),
    }
}

/// Returns whether `file` holds the report of a shard, or a merged report of the shards that `merged` lacks.
fn would_be_lost(file: &Path, merged: &SwarmReport) -> bool {
    read_shard(file).is_ok_and(|report| !report.is_merged || merged.clone().merge(report).is_ok())
}

/// Reads and merges the reports in `files`, of which there must be at least one.
fn merge_files(files: &[PathBuf]) -> Result<SwarmReport, Rejection> {
    let read = |file: &Path| read_shard(file).map_err(|error| refusal(file, error));
    let (first_file, later_files) = files.split_first().expect("clap requires at least one file");
    let mut merged = read(first_file)?;

    // A conflict of builds names the file that supplied the merged build, which is the first file that has one.
    let mut build_source = first_file;
    for file in later_files {
        let shard = read(file)?;
        if merged.build.is_none() {
            build_source = file;
        }
        merged.merge(shard).map_err(|error| refusal(file, describe_conflict(&error, build_source)))?;
    }
    Ok(SwarmReport { is_merged: true, ..merged })
}

/// Says why `file` cannot be merged.
fn refusal(file: &Path, reason: impl Display) -> Rejection {
    Rejection::error(format_args!("{} cannot be merged: {reason}", file.display()))
}

/// Describes a conflict with the earlier reports, whose build comes from the file `build_source`.
fn describe_conflict(error: &MergeError, build_source: &Path) -> String {
    if matches!(error, MergeError::DifferentBuild) {
        format!("{error} than {}; remove old reports, and give every shard one build", build_source.display())
    } else {
        error.to_string()
    }
}

/// Reads the shard report in `file`. Warns about keys that this release does not know.
fn read_shard(file: &Path) -> Result<SwarmReport, ShardFileError> {
    let text = text_file::read(file)?;
    let report: SwarmReport = serde_json::from_str(&text)?;
    let with_all_keys: serde_json::Value = serde_json::from_str(&text)?;
    if let Some(ignored) = format::unknown_keys_note(&with_all_keys, &report) {
        warn(format_args!("{}: {ignored}", file.display()));
    }
    Ok(report)
}
