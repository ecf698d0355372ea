//! Adds and replaces entries in a file that several tests share, such as a job summary.
//!
//! The file is the user's, and may be mounted or open elsewhere, so it is edited in place. A lock keeps other
//! `gloomers` processes out, and Ctrl-C waits for the end of the edit.

use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::path::Path;

use gossip_gloomers_simulator::cluster::shutdown;
use rustix::fs::{FlockOperation, flock};
use rustix::io::retry_on_intr;

/// Returns whether text that is written to `path` can be replaced later. That excludes pipes, devices, and links such
/// as `/dev/stdout`.
pub(super) fn is_rewritable(path: &Path) -> bool {
    path.symlink_metadata().ok().is_none_or(|file| file.is_file())
}

/// Runs `write`, and lets Ctrl-C wait for it unless a write to `path` could block.
pub(super) fn write_whole(path: &Path, write: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
    if is_rewritable(path) { shutdown::postponed(write) } else { write() }
}

/// Writes an entry in place of `draft`, or at the end if `draft` is empty or not in the file. `make_entry` gets the
/// size of the file without the draft. The new entry is stored in `draft`, so that the next call replaces it.
pub(super) fn put(path: &Path, draft: &mut String, make_entry: impl FnOnce(u64) -> String) -> io::Result<()> {
    let mut file = OpenOptions::new().create(true).append(true).open(path)?;
    if is_rewritable(path) {
        // A file system without locks is still safe for one process at a time.
        retry_on_intr(|| flock(&file, FlockOperation::LockExclusive)).ok();
    }

    if !draft.is_empty() {
        let contents = fs::read(path)?;
        if let Some(draft_start) = memchr::memmem::rfind(&contents, draft.as_bytes()) {
            let later_entries = &contents[draft_start + draft.len()..];
            let size_without_draft = contents.len() - draft.len();
            *draft = make_entry(size_without_draft as u64);
            let tail = [draft.as_bytes(), later_entries].concat();
            return write_whole(path, || {
                // The file is in append mode, so the write continues where the file was truncated.
                file.set_len(draft_start as u64)?;
                file.write_all(&tail)
            });
        }
    }

    *draft = make_entry(file.metadata()?.len());
    write_whole(path, || file.write_all(draft.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_writer_replaces_only_its_own_draft() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        fs::write(&file, "earlier\n").expect("written");
        let mut drafts = [String::new(), String::new()];
        for (writer, text) in [(0, "a draft\n"), (1, "a long draft\n"), (0, "a, completed\n"), (1, "b\n")] {
            put(file.path(), &mut drafts[writer], |_| text.to_owned()).expect("written");
        }
        assert_eq!(fs::read_to_string(&file).expect("a file"), "earlier\na, completed\nb\n");
    }
}
