//! A swarm's corpus: a text file of previously failing seeds, which later swarms run first.
//!
//! Each line holds a workload and a seed, and `#` starts a comment. A comment on the first line gives the format
//! version.

use std::fmt::Write as _;
use std::io;
use std::path::{Path, PathBuf};

use gossip_gloomers_checker::format::{NewerVersion, Version};
use gossip_gloomers_checker::quote::one_line;
use gossip_gloomers_checker::text_file;
use gossip_gloomers_simulator::workload::WorkloadKind;

use crate::swarm::SwarmReport;

/// The first line of a new corpus, up to the version number.
const HEADER: &str = "# gloomers corpus, version ";
const VERSION: u64 = 1;

/// The reason why a corpus cannot be loaded.
#[derive(Debug, thiserror::Error)]
pub(super) enum CorpusError {
    #[error("Cannot read {}: {source}", .path.display())]
    Unreadable { path: PathBuf, source: io::Error },
    #[error("Cannot read {}: {source}", .path.display())]
    NewerVersion { path: PathBuf, source: NewerVersion },
    #[error("{}, line {number}: expected a workload and a seed, but found \"{line}\"", .path.display())]
    InvalidLine { path: PathBuf, number: usize, line: String },
}

/// Returns a workload's seeds in file order, without duplicates. A missing file is an empty corpus.
pub(super) fn read(path: &Path, workload: WorkloadKind) -> Result<Vec<u64>, CorpusError> {
    let text = match text_file::read(path) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(source) => return Err(CorpusError::Unreadable { path: path.to_owned(), source }),
    };
    if let Some(version) = text.lines().next().and_then(|line| line.strip_prefix(HEADER)?.trim().parse().ok()) {
        Version::<VERSION>::check(version)
            .map_err(|source| CorpusError::NewerVersion { path: path.to_owned(), source })?;
    }
    let mut seeds = Vec::new();
    for (number, line) in (1..).zip(text.lines()) {
        let words: Vec<_> = line.split('#').next().unwrap_or_default().split_whitespace().collect();
        let entry = match *words {
            [] => continue,
            [name, seed] => WorkloadKind::named(name).ok().zip(seed.parse().ok()),
            _ => None,
        };
        let Some((kind, seed)) = entry else {
            return Err(CorpusError::InvalidLine { path: path.to_owned(), number, line: line.to_owned() });
        };
        if kind == workload && !seeds.contains(&seed) {
            seeds.push(seed);
        }
    }
    Ok(seeds)
}

/// Appends the failing seeds that are not already in `known`.
pub(super) fn add(path: &Path, known: &[u64], report: &SwarmReport) -> io::Result<()> {
    let new = report.failures.iter().filter(|failed| !known.contains(&failed.case.seed));
    let mut lines = String::new();
    for failed in new {
        let (seed, failure) = (failed.case.seed, one_line(&failed.failure));
        writeln!(lines, "{} {seed} # {failure}", report.workload).expect("writing to a String cannot fail");
    }
    if lines.is_empty() {
        return Ok(());
    }
    text_file::append(path, &format!("{HEADER}{VERSION}\n"), &lines)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_text(text: &str) -> Result<Vec<u64>, CorpusError> {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let path = folder.path().join("corpus");
        std::fs::write(&path, text).expect("a file");
        read(&path, WorkloadKind::Broadcast)
    }

    #[test]
    fn a_corpus_can_hold_seeds_for_several_workloads() {
        let text = "# found in November\nbroadcast 12 # lost: 4\n\nkafka 3\nbroadcast 7\nbroadcast 12\n";
        assert_eq!(read_text(text).ok(), Some(vec![12, 7]));
        assert_eq!(read("no such file".as_ref(), WorkloadKind::Echo).ok(), Some(Vec::new()));
    }

    #[test]
    fn a_corpus_in_a_newer_format_is_rejected() {
        assert_eq!(read_text(&format!("{HEADER}1\nbroadcast 12\n")).ok(), Some(vec![12]));
        let why = read_text(&format!("{HEADER}2\nbroadcast 12 n3\n")).expect_err("the format is newer").to_string();
        assert!(why.contains("written by a later version of gloomers"), "{why}");
    }

    #[test]
    fn the_error_for_an_invalid_line_quotes_the_line() {
        for line in ["broadcast", "broadcats 3", "broadcast -1", "broadcast 1 2"] {
            let why = read_text(&format!("broadcast 1\n{line}\n")).expect_err("the line is invalid").to_string();
            assert!(why.contains("line 2") && why.contains(line), "{why}");
        }
    }
}
