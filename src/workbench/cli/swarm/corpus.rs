//! A swarm's corpus: a text file of tests that have failed, which later swarms run first.
//!
//! Each line holds a workload, a seed and a [`StoredTest`] as JSON, and `#` starts a comment. A line without the JSON
//! stands for the test that the classic generator derives from the seed. A comment on the first line gives the format
//! version.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::io;
use std::path::{Path, PathBuf};

use gossip_gloomers_checker::format::{NewerVersion, Version};
use gossip_gloomers_checker::quote::{abridge, one_line};
use gossip_gloomers_checker::text_file;
use gossip_gloomers_simulator::workload::WorkloadKind;

use crate::swarm::{StoredTest, Swarm, SwarmReport};

/// The first line of a new corpus, up to the version number.
const HEADER: &str = "# gloomers corpus, version ";
const VERSION: u64 = 2;

/// The reason why a corpus cannot be loaded.
#[derive(Debug, thiserror::Error)]
pub(super) enum CorpusError {
    #[error("Cannot read {}: {source}", .path.display())]
    Unreadable { path: PathBuf, source: io::Error },
    #[error("Cannot read {}: {source}", .path.display())]
    NewerVersion { path: PathBuf, source: NewerVersion },
    #[error("{}, line {number}: expected a workload and a seed, but found \"{line}\"", .path.display())]
    InvalidLine { path: PathBuf, number: usize, line: String },
    #[error("{}, line {number}: {reason}", .path.display())]
    InvalidTest { path: PathBuf, number: usize, reason: String },
}

/// Adds the tests of the swarm's workload to the swarm, without duplicates. A missing file is an empty corpus.
pub(super) fn read(path: &Path, swarm: &mut Swarm) -> Result<(), CorpusError> {
    let text = match text_file::read(path) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(source) => return Err(CorpusError::Unreadable { path: path.to_owned(), source }),
    };
    if let Some(version) = text.lines().next().and_then(|line| line.strip_prefix(HEADER)?.trim().parse().ok()) {
        Version::<VERSION>::check(version)
            .map_err(|source| CorpusError::NewerVersion { path: path.to_owned(), source })?;
    }
    let mut entries = BTreeSet::new();
    for (number, line) in (1..).zip(text.lines()) {
        let invalid =
            |reason: String| CorpusError::InvalidTest { path: path.to_owned(), number, reason: abridge(&reason) };
        let (head, rest) = line.split_at(line.find(['#', '{']).unwrap_or(line.len()));
        let entry = match *head.split_whitespace().collect::<Vec<_>>() {
            [] if !rest.starts_with('{') => continue,
            [name, seed] => WorkloadKind::named(name).ok().zip(seed.parse::<u64>().ok()),
            _ => None,
        };
        let Some((kind, seed)) = entry else {
            return Err(CorpusError::InvalidLine { path: path.to_owned(), number, line: abridge(line) });
        };
        let json = if rest.starts_with('{') { rest } else { "" };
        let stored = serde_json::Deserializer::from_str(json).into_iter::<StoredTest>().next().transpose();
        let entry = (seed, stored.map_err(|error| invalid(error.to_string()))?);
        if kind != swarm.workload || entries.contains(&entry) {
            continue;
        }
        match &entry.1 {
            Some(stored) => swarm.stored.push(stored.config(swarm).map_err(invalid)?),
            None => swarm.add_classic_seed(seed),
        }
        entries.insert(entry);
    }
    Ok(())
}

/// Appends the plans of the failures, except those that `swarm` has already read from the corpus.
pub(super) fn add(path: &Path, swarm: &Swarm, report: &SwarmReport) -> io::Result<()> {
    let mut lines = String::new();
    for failed in &report.failures {
        let Some(entry) = &failed.entry else { continue };
        if entry.config(swarm).is_ok_and(|test| swarm.stored.contains(&test)) {
            continue;
        }
        let (seed, json, failure) = (failed.case.seed, serde_json::to_string(entry)?, one_line(&failed.failure));
        writeln!(lines, "{} {seed} {json} # {failure}", report.workload).expect("writing to a String cannot fail");
    }
    if lines.is_empty() {
        return Ok(());
    }
    text_file::append(path, &format!("{HEADER}{VERSION}\n"), &lines)
}
