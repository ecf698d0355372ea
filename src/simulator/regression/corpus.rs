//! The format of a corpus file, which holds many regression tests.
//!
//! Each line has a workload, a seed and a [`SavedTest`] as JSON, and `#` starts a comment. A comment on the first line
//! gives the format version. Version 2 added the JSON, version 3 its repetitions, finding and needs, and version 4 the
//! needs `write`, `fault` and `limits`.

use std::io;
use std::path::Path;

use gossip_gloomers_checker::format::Version;
use gossip_gloomers_checker::quote::abridge;
use gossip_gloomers_checker::terminal::Filter;
use gossip_gloomers_checker::text_file;
use serde::Deserialize as _;

use super::saved::{RegressionTest, SavedTest};
use crate::workload::WorkloadKind;

/// The first line of a new corpus, up to the version number.
pub(super) const HEADER: &str = "# gloomers corpus, version ";
const VERSION: u64 = 4;

/// One line of a corpus.
#[derive(Debug)]
pub struct CorpusEntry {
    /// The file and the line, for messages.
    pub place: String,
    pub workload: WorkloadKind,
    pub seed: u64,
    /// The test. A line without one stands for the test that a swarm's classic generator derives from the seed.
    pub test: Option<SavedTest>,
}

/// Parses the text of the corpus at `path`.
pub fn parse(path: &Path, content: &str) -> Result<Vec<CorpusEntry>, String> {
    if let Some(version) = stated_version(content) {
        Version::<VERSION>::check(version).map_err(|error| format!("Cannot read {}: {error}", path.display()))?;
    }

    let mut entries = Vec::new();
    for (number, line) in (1_usize..).zip(content.lines()) {
        let text = line.trim_start();
        if text.is_empty() || text.starts_with('#') {
            continue;
        }
        let place = format!("{}, line {number}", path.display());
        entries.push(parse_entry(line, place)?);
    }
    Ok(entries)
}

fn stated_version(content: &str) -> Option<u64> {
    let first_line = content.lines().next()?;
    first_line.strip_prefix(HEADER)?.trim().parse().ok()
}

/// Parses a line of the form `WORKLOAD SEED [JSON] [# comment]`. An error starts with `place`.
fn parse_entry(line: &str, place: String) -> Result<CorpusEntry, String> {
    let (head, rest) = line.split_at(line.find(['#', '{']).unwrap_or(line.len()));
    let Some((workload, seed)) = workload_and_seed(head) else {
        return Err(format!("{place}: expected a workload and a seed, but found \"{}\"", abridge(line)));
    };
    if !rest.starts_with('{') {
        return Ok(CorpusEntry { place, workload, seed, test: None });
    }

    // Unlike `serde_json::from_str`, this allows text after the JSON.
    let mut json = serde_json::Deserializer::from_str(rest);
    let mut test =
        SavedTest::deserialize(&mut json).map_err(|error| format!("{place}: {}", abridge(&error.to_string())))?;
    test.options.insert("workload".to_owned(), vec![workload.name().to_owned()]);
    Ok(CorpusEntry { place, workload, seed, test: Some(test) })
}

fn workload_and_seed(text: &str) -> Option<(WorkloadKind, u64)> {
    let words: Vec<_> = text.split_whitespace().collect();
    let [name, seed] = words[..] else { return None };
    Some((WorkloadKind::named(name).ok()?, seed.parse().ok()?))
}

/// Appends a test to a corpus, which is created if it does not exist. `seed` is the one with which a swarm found it.
pub fn append(path: &Path, seed: u64, test: &RegressionTest) -> io::Result<()> {
    let json = Filter::default().apply(&serde_json::to_string(&test.to_saved())?);
    let header = format!("{HEADER}{VERSION}\n");
    let line = format!("{} {seed} {json}\n", test.config.workload.name());
    text_file::append(path, &header, &line)
}
