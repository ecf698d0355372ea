//! Adds and replaces entries in a file that several tests share, such as a job summary.
//!
//! The file is the user's, and may be mounted or open elsewhere, so it is edited in place. A lock keeps other
//! `gloomers` processes out, and Ctrl-C waits for the end of the edit.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::path::Path;

use gossip_gloomers_simulator::cluster::shutdown;

/// The number of symbolic links after which Linux gives up on a path.
const MAX_LINKS: usize = 40;

/// Returns whether text that is written to `path` can be replaced later. That excludes pipes, devices, and links to
/// an open file descriptor, such as `/dev/stdout`.
pub(super) fn is_rewritable(path: &Path) -> bool {
    let mut path = path.to_owned();
    for _ in 0..MAX_LINKS {
        let Ok(target) = fs::read_link(&path) else {
            return path.metadata().ok().is_none_or(|file| file.is_file());
        };
        if path.starts_with("/dev") || path.starts_with("/proc") {
            return false;
        }
        // A relative target starts in the link's folder.
        path.pop();
        path.push(target);
    }
    false
}

/// Runs `write`, and lets Ctrl-C wait for it unless a write to `path` could block.
pub(super) fn write_whole(path: &Path, write: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
    if is_rewritable(path) { shutdown::postponed(write) } else { write() }
}

/// Runs `write` if the user has requested a `file`. Returns an error message on failure.
pub(super) fn write_requested(file: Option<&Path>, write: impl FnOnce(&Path) -> io::Result<()>) -> Option<String> {
    let path = file?;
    match write(path) {
        Ok(()) => None,
        Err(error) => Some(format!("cannot write {}: {error}", path.display())),
    }
}

/// Waits for an exclusive lock, which lasts until `file` is closed.
pub(super) fn lock_if_supported(file: &File) {
    // A file system without locks is still safe for one process at a time.
    while file.lock().is_err_and(|error| error.kind() == io::ErrorKind::Interrupted) {}
}

/// Writes an entry in place of the caller's earlier `draft`, or at the end if `draft` is empty or not in the file. The
/// entry becomes the new `draft`. `make_entry` gets the size of the file's other entries in bytes.
pub(super) fn put(path: &Path, draft: &mut String, make_entry: impl FnOnce(u64) -> String) -> io::Result<()> {
    let mut file = OpenOptions::new().create(true).append(true).open(path)?;
    // Another process may be replacing its own draft, which moves all later entries.
    if is_rewritable(path) {
        lock_if_supported(&file);
    }

    if let Some(position) = find_draft(path, draft)? {
        *draft = make_entry(position.size_of_other_entries());
        write_whole(path, || position.overwrite(&mut file, draft))
    } else {
        *draft = make_entry(file.metadata()?.len());
        write_whole(path, || file.write_all(draft.as_bytes()))
    }
}

/// The place of a draft in its file.
struct DraftPosition {
    /// The offset of the draft in bytes.
    start: u64,
    /// The contents of the file after the draft.
    later_entries: Vec<u8>,
}

impl DraftPosition {
    const fn size_of_other_entries(&self) -> u64 {
        self.start + self.later_entries.len() as u64
    }

    /// Replaces the draft with `entry`. `file` must be in append mode, so that writing continues where it is truncated.
    fn overwrite(&self, file: &mut File, entry: &str) -> io::Result<()> {
        let tail = [entry.as_bytes(), &self.later_entries].concat();
        file.set_len(self.start)?;
        file.write_all(&tail)
    }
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
