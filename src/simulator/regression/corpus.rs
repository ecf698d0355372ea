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
    if let Some(version) = content.lines().next().and_then(|line| line.strip_prefix(HEADER)?.trim().parse().ok()) {
        Version::<VERSION>::check(version).map_err(|error| format!("Cannot read {}: {error}", path.display()))?;
    }
    let mut entries = Vec::new();
    for (number, line) in (1_usize..).zip(content.lines()) {
        let place = format!("{}, line {number}", path.display());
        let (head, rest) = line.split_at(line.find(['#', '{']).unwrap_or(line.len()));
        let entry = match *head.split_whitespace().collect::<Vec<_>>() {
            [] if !rest.starts_with('{') => continue,
            [name, seed] => WorkloadKind::named(name).ok().zip(seed.parse::<u64>().ok()),
            _ => None,
        };
        let Some((workload, seed)) = entry else {
            return Err(format!("{place}: expected a workload and a seed, but found \"{}\"", abridge(line)));
        };
        let json = if rest.starts_with('{') { rest } else { "" };
        let test = serde_json::Deserializer::from_str(json).into_iter::<SavedTest>().next().transpose();
        let mut test = test.map_err(|error| format!("{place}: {}", abridge(&error.to_string())))?;
        if let Some(test) = &mut test {
            test.options.insert("workload".to_owned(), vec![workload.name().to_owned()]);
        }
        entries.push(CorpusEntry { place, workload, seed, test });
    }
    Ok(entries)
}

/// Appends a test to a corpus, which is created if it does not exist. `seed` is the one with which a swarm found it.
pub fn append(path: &Path, seed: u64, test: &RegressionTest) -> io::Result<()> {
    let json = Filter::default().apply(&serde_json::to_string(&test.to_saved())?);
    text_file::append(
        path,
        &format!("{HEADER}{VERSION}\n"),
        &format!("{} {seed} {json}\n", test.config.workload.name()),
    )
}
