//! Tracks the files that matter if the process has to exit in the middle of its work.

use std::fs;
use std::io::Write as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use gossip_gloomers_checker::terminal;
use gossip_gloomers_tracer::folders;

/// The state of the current test's history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HistoryState {
    /// There is no history yet, or its seed can reproduce it.
    Absent,
    /// The history of a test in real time exists only in memory.
    Unsaved,
    /// The history is in this folder.
    Saved(PathBuf),
}

static HISTORY: Mutex<HistoryState> = Mutex::new(HistoryState::Absent);

/// The folder with the nodes' logs of the latest test that has one.
static LOG_FOLDER: Mutex<Option<PathBuf>> = Mutex::new(None);

/// The files that are being written, and the temporary folders that are in use.
static LEFTOVERS: Mutex<Vec<PathBuf>> = Mutex::new(Vec::new());

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns the state of the current test's history.
pub fn history() -> HistoryState {
    lock(&HISTORY).clone()
}

/// Records the state of the current test's history.
pub fn set_history(state: HistoryState) {
    *lock(&HISTORY) = state;
}

/// Records where the current test writes its nodes' logs.
pub fn set_log_folder(folder: PathBuf) {
    *lock(&LOG_FOLDER) = Some(folder);
}

/// Returns the folder that was [set](set_log_folder) last. Only the first caller gets it.
pub fn take_log_folder() -> Option<PathBuf> {
    lock(&LOG_FOLDER).take()
}

/// Marks a file or folder for removal if the process exits before [`unmark`] is called.
pub fn mark(path: &Path) {
    lock(&LEFTOVERS).push(path.to_owned());
}

/// Reverts [`mark`].
pub fn unmark(path: &Path) {
    lock(&LEFTOVERS).retain(|marked| marked != path);
}

/// Runs a short `action` that an exit must not cut in half. It must not call [`mark`] or [`unmark`].
pub fn postponed<T>(action: impl FnOnce() -> T) -> T {
    let _leftovers = lock(&LEFTOVERS);
    action()
}

/// Removes the marked files and folders. The caller must then exit, because [`mark`] and [`unmark`] block from now on,
/// which keeps other threads from starting on the next file.
pub fn remove_marked() {
    let leftovers = lock(&LEFTOVERS);
    for path in leftovers.iter() {
        return_borrowed(path);
        remove_tree(path);
    }
    std::mem::forget(leftovers);
}

/// Puts back the user's files that nodes have moved into the temporary folder of a test, or warns that it cannot.
pub(super) fn return_borrowed(folder: &Path) {
    if let Err(error) = folders::return_borrowed(folder) {
        // A forced exit calls this too, and would never print a note that is being held back.
        terminal::Stderr::default().write_all(format!("{error}\n").as_bytes()).ok();
    }
}

/// Removes a file or a folder as far as possible, including subfolders whose permissions would prevent that.
pub fn remove_tree(path: &Path) {
    if fs::remove_file(path).is_ok() || fs::remove_dir_all(path).is_ok() {
        return;
    }
    if !fs::symlink_metadata(path).is_ok_and(|metadata| metadata.is_dir()) {
        return;
    }

    // Give the owner full access, and try again entry by entry.
    fs::set_permissions(path, fs::Permissions::from_mode(0o700)).ok();
    if let Ok(entries) = fs::read_dir(path) {
        for entry in entries.flatten() {
            remove_tree(&entry.path());
        }
    }
    fs::remove_dir(path).ok();
}
