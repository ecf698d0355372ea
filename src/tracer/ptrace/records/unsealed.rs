//! Collects the notes about the ways in which a run was not sealed off from the host.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// The maximum number of files that one note names. A server may write thousands to a folder of the host.
const MAX_NAMED_FILES: usize = 20;

/// A way in which a run is not sealed off from the host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Gap {
    Leak,
    Borrowing,
    Inheritance,
    Ipc,
}

impl Gap {
    /// Describes how a node has used this gap on a file, and the consequence.
    fn describe(self, node: &str, path: &Path) -> String {
        let path = path.display();
        match self {
            Self::Leak => format!(
                "{node} changed {path} or opened it for writing. That path is not private to this test, so one \
                 test can affect the next"
            ),
            Self::Borrowing => format!(
                "{node} moved {path} into the test's own files. That path is not private to this test, so the \
                 original is put back when the test ends, with the suffix .kept-N if its name has been taken"
            ),
            Self::Inheritance => format!(
                "{node} changed its copy of {path} or opened it for writing. That file existed before this test, \
                 so its old contents can affect the result"
            ),
            Self::Ipc => format!(
                "{node} used System V IPC. Namespaces are unavailable here, so all nodes and tests share those \
                 objects, and they outlive the test; `ipcs` lists them"
            ),
        }
    }
}

/// The uses of one gap.
#[derive(Debug, Clone)]
struct GapUses {
    first_node: String,
    /// The first files that were affected, up to `MAX_NAMED_FILES`.
    paths: Vec<PathBuf>,
    has_more_paths: bool,
}

/// The gaps that a run has used.
#[derive(Debug, Clone, Default)]
pub(crate) struct Unsealed(BTreeMap<Gap, GapUses>);

impl Unsealed {
    /// Records that a node has changed a file of the host.
    pub(crate) fn leaked(&mut self, node: &str, path: &Path) {
        self.record(Gap::Leak, node, path);
    }

    /// Records that a node has moved a file of the host into the run's files.
    pub(crate) fn borrowed(&mut self, node: &str, path: &Path) {
        self.record(Gap::Borrowing, node, path);
    }

    /// Records that a node has changed its copy of a file that it found in the host's `/tmp`.
    pub(crate) fn inherited(&mut self, node: &str, path: &Path) {
        self.record(Gap::Inheritance, node, path);
    }

    /// Records that a node has used the host's System V IPC.
    pub(crate) fn shares_ipc(&mut self, node: &str) {
        self.record(Gap::Ipc, node, "".as_ref());
    }

    /// Records that a node has used a gap on a file. Only the first node and the first files are kept for the note.
    fn record(&mut self, gap: Gap, node: &str, path: &Path) {
        let first_use = || GapUses { first_node: node.to_owned(), paths: Vec::new(), has_more_paths: false };
        let uses = self.0.entry(gap).or_insert_with(first_use);
        if uses.has_more_paths || uses.paths.iter().any(|known| known == path) {
            return;
        }
        if uses.paths.len() < MAX_NAMED_FILES {
            uses.paths.push(path.to_owned());
        } else {
            uses.has_more_paths = true;
        }
    }

    /// Returns one note for each gap. It describes the first file, and lists the others.
    pub(crate) fn notes(&self) -> impl Iterator<Item = String> {
        self.0.iter().map(|(gap, uses)| {
            let (first, others) = uses.paths.split_first().expect("a gap is recorded with a path");
            let note = gap.describe(&uses.first_node, first);
            if others.is_empty() {
                return note;
            }

            let other_paths: Vec<_> = others.iter().map(|path| path.to_string_lossy()).collect();
            let more = if uses.has_more_paths { " and more" } else { "" };
            format!("{note}. The same applies to {}{more}", other_paths.join(", "))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_note_names_each_file_once_up_to_the_limit() {
        for (files, end) in [(1, "the next"), (2, "applies to /2"), (20, "/19, /20"), (99, "/19, /20 and more")] {
            let mut unsealed = Unsealed::default();
            for file in (1..=files).chain(1..=files) {
                unsealed.leaked("n0", format!("/{file}").as_ref());
            }
            let notes: Vec<_> = unsealed.notes().collect();
            assert!(notes.len() == 1 && notes[0].ends_with(end), "{notes:?}");
        }
    }
}
