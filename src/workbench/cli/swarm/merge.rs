//! `gloomers swarm merge`: the reports of shards as one.

use std::io;
use std::path::PathBuf;

use clap::Args;

use super::{ReportFiles, finish};
use crate::cli::options::Rejection;
use crate::cli::{Output, reject};
use crate::format;
use crate::swarm::SwarmReport;
use crate::terminal;
use crate::text_file;

/// Prints the reports of the shards of a swarm as one
#[derive(Debug, Args)]
pub(super) struct MergeArguments {
    /// What the shards wrote with --json
    #[arg(value_name = "FILES", required = true)]
    files: Vec<PathBuf>,
    #[command(flatten)]
    report: ReportFiles,
}

/// Prints the merged report; a shard that is incomplete is said, and makes the exit status that of an undecided test.
pub(super) fn merge(arguments: &MergeArguments, output: &mut Output<'_>) -> io::Result<u8> {
    match read(&arguments.files) {
        Ok(report) => finish(&report, &arguments.report, output),
        Err(why) => reject(&Rejection::Errors(vec![why]), output),
    }
}

fn read(files: &[PathBuf]) -> Result<SwarmReport, String> {
    let mut merged: Option<SwarmReport> = None;
    for file in files {
        let named = |why: String| format!("{} cannot be merged: {why}", file.display());
        let text = text_file::read(file).map_err(|error| named(error.to_string()))?;
        let unreadable = |error| named(format!("it cannot be read as a report of `gloomers swarm --json`: {error}"));
        let report: SwarmReport = serde_json::from_str(&text).map_err(unreadable)?;
        if let Some(ignored) = format::ignored(&serde_json::from_str(&text).map_err(unreadable)?, &report) {
            terminal::note(format_args!("{}: {ignored}", file.display()));
        }
        match &mut merged {
            None => merged = Some(report),
            Some(merged) => merged.merge(report).map_err(named)?,
        }
    }
    let mut merged = merged.ok_or("There is nothing to merge")?;
    merged.is_merged = true;
    Ok(merged)
}
