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

    let Some(DraftPosition { start, later_entries }) = find_draft(path, draft)? else {
        *draft = make_entry(file.metadata()?.len());
        return write_whole(path, || file.write_all(draft.as_bytes()));
    };

    let size_without_draft = start + later_entries.len() as u64;
    *draft = make_entry(size_without_draft);
    let tail = [draft.as_bytes(), &later_entries].concat();
    write_whole(path, || {
        // The file is in append mode, so the write continues where the file was truncated.
        file.set_len(start)?;
        file.write_all(&tail)
    })
}

/// The place of a draft in its file.
struct DraftPosition {
    /// The offset of the draft in bytes.
    start: u64,
    /// The contents of the file after the draft.
    later_entries: Vec<u8>,
}

/// Finds the last occurrence of `draft` in a file. An empty draft is never found.
fn find_draft(path: &Path, draft: &str) -> io::Result<Option<DraftPosition>> {
    if draft.is_empty() {
        return Ok(None);
    }
    let contents = fs::read(path)?;
    let Some(start) = memchr::memmem::rfind(&contents, draft.as_bytes()) else { return Ok(None) };
    let end = start + draft.len();
    Ok(Some(DraftPosition { start: start as u64, later_entries: contents[end..].to_vec() }))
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
