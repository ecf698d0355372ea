//! Finds the regression tests in a file, a corpus or a folder.

use std::path::{Path, PathBuf};
use std::{fs, io};

use gossip_gloomers_checker::text_file;

use super::corpus::{self, CorpusEntry};
use super::saved::{RegressionTest, SavedTest};
use crate::runner::TestConfig;

/// A saved test and the place that it was read from.
#[derive(Debug)]
pub struct NamedTest {
    pub name: String,
    pub test: SavedTest,
}

impl NamedTest {
    /// Like [`SavedTest::bind`], with the test's name in the error.
    pub fn bind(&self, programs: &TestConfig) -> Result<RegressionTest, String> {
        self.test.bind(programs).map_err(|reason| format!("{}: {reason}", self.name))
    }
}

/// Reads the tests in a file, or in the `.toml` files of a folder and its subfolders, in the order of their paths.
/// Hidden files, such as those of editors, are skipped. Any other such file that is not a test is an error, so that no
/// test is left out silently.
pub fn read_all(path: &Path) -> Result<Vec<NamedTest>, String> {
    let mut tests = Vec::new();
    read_into(path, &mut Vec::new(), &mut tests)?;
    Ok(tests)
}

/// Adds the tests in a file or a folder to `tests`. Skips the `visited` folders, because links may form a cycle.
fn read_into(path: &Path, visited: &mut Vec<PathBuf>, tests: &mut Vec<NamedTest>) -> Result<(), String> {
    let unreadable = |error: io::Error| format!("Cannot read {}: {error}", path.display());
    if !path.is_dir() {
        let content = text_file::read(path).map_err(unreadable)?;
        tests.extend(parse(path, content)?);
        return Ok(());
    }

    let folder = path.canonicalize().map_err(unreadable)?;
    if visited.contains(&folder) {
        return Ok(());
    }
    visited.push(folder);
    for child in children_to_read(path).map_err(unreadable)? {
        read_into(&child, visited, tests)?;
    }
    Ok(())
}

/// Returns the visible subfolders and `.toml` files of a folder, sorted by name.
fn children_to_read(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let mut children = Vec::new();
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        if entry.file_name().as_encoded_bytes().starts_with(b".") {
            continue;
        }
        let path = entry.path();
        let is_toml = path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("toml"));
        if is_toml || path.is_dir() {
            children.push(path);
        }
    }
    children.sort();
    Ok(children)
}

/// Parses a file that is either a corpus or a single test.
fn parse(path: &Path, content: String) -> Result<Vec<NamedTest>, String> {
    // A corpus that was written by hand may lack the header, and is recognized by its valid entries instead.
    let has_corpus_header = content.starts_with(corpus::HEADER);
    match corpus::parse(path, &content) {
        Ok(entries) if has_corpus_header || !entries.is_empty() => entries.into_iter().map(test_of_entry).collect(),
        Err(error) if has_corpus_header => Err(error),
        Ok(_) | Err(_) => {
            let name = path.display().to_string();
            let test = SavedTest::parse(content).map_err(|reason| format!("{name}: {reason}"))?;
            Ok(vec![NamedTest { name, test }])
        }
    }
}

fn test_of_entry(CorpusEntry { place, test, .. }: CorpusEntry) -> Result<NamedTest, String> {
    match test {
        Some(test) => Ok(NamedTest { name: place, test }),
        None => Err(format!("{place}: a seed without a plan runs only in `gloomers swarm --corpus`")),
    }
}
