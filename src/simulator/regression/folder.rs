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
    read_into(path, &mut Vec::new(), &mut tests).map(|()| tests)
}

/// `folders` are those that have been entered, because links may form a cycle.
fn read_into(path: &Path, folders: &mut Vec<PathBuf>, tests: &mut Vec<NamedTest>) -> Result<(), String> {
    let unreadable = |error: io::Error| format!("Cannot read {}: {error}", path.display());
    if !path.is_dir() {
        tests.extend(parse(path, text_file::read(path).map_err(unreadable)?)?);
        return Ok(());
    }
    let folder = path.canonicalize().map_err(unreadable)?;
    if folders.contains(&folder) {
        return Ok(());
    }
    folders.push(folder);
    let mut entries: Vec<_> = fs::read_dir(path).and_then(Iterator::collect).map_err(unreadable)?;
    entries.sort_by_key(fs::DirEntry::file_name);
    let visible = entries.iter().filter(|entry| !entry.file_name().as_encoded_bytes().starts_with(b"."));
    let is_read = |path: &PathBuf| path.is_dir() || path.extension().is_some_and(|it| it.eq_ignore_ascii_case("toml"));
    visible.map(fs::DirEntry::path).filter(is_read).try_for_each(|path| read_into(&path, folders, tests))
}

fn parse(path: &Path, content: String) -> Result<Vec<NamedTest>, String> {
    let entries = corpus::parse(path, &content);
    // A corpus that a user has started has no header.
    if !content.starts_with(corpus::HEADER) && !entries.as_ref().is_ok_and(|entries| !entries.is_empty()) {
        let name = path.display().to_string();
        let test = SavedTest::parse(content).map_err(|reason| format!("{name}: {reason}"))?;
        return Ok(vec![NamedTest { name, test }]);
    }
    let named = |CorpusEntry { place, test, .. }| match test {
        Some(test) => Ok(NamedTest { name: place, test }),
        None => Err(format!("{place}: a seed without a plan runs only in `gloomers swarm --corpus`")),
    };
    entries?.into_iter().map(named).collect()
}
