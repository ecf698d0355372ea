//! The layout of the files that are private to a run. It is the same in every run.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// The folder in which programs see the run's files.
pub const TMP: &str = "/tmp";
/// The subfolder of the tracer's folder that holds what the run has written to [`TMP`].
pub const TREE: &str = "tmp";

/// The working directory of all nodes, relative to [`TMP`].
pub const WORK: &str = ".gloomers/work";
/// The parent of the nodes' folders, relative to [`TMP`].
pub const NODES: &str = ".gloomers/nodes";
/// The parent of the folders that the nodes see as `/dev/shm`, relative to [`TMP`].
pub const MEMORY: &str = ".gloomers/shm";
/// The folder of the tracer's own files, relative to [`TMP`].
pub const SYSTEM: &str = ".gloomers/system";
/// The folder of the files whose writes the tracer captures, relative to [`TMP`].
pub const CAPTURED: &str = ".gloomers/system/captured";

/// Converts a node ID to a file name.
#[must_use]
pub fn file_name(node: &str) -> String {
    if matches!(node, "." | "..") { node.replace('.', "_") } else { node.replace(['/', '\0'], "_") }
}

/// Returns the folder that holds the user's files that nodes have moved into the run whose files are in `folder`. It
/// lies beside `folder`, so that removing that one never removes a file of the user.
pub(crate) fn borrowed(folder: &Path) -> PathBuf {
    folder.with_extension("borrowed")
}

/// A file of the user that a node has moved into a run.
pub(crate) struct BorrowedFile {
    /// The place where the file is kept during the run.
    pub(crate) path: PathBuf,
    /// A symbolic link to the place where the file belongs.
    pub(crate) origin_link: PathBuf,
}

/// Returns the paths of the borrowed file with this number.
pub(crate) fn borrowed_file(borrowed: &Path, number: usize) -> BorrowedFile {
    BorrowedFile { path: borrowed.join(number.to_string()), origin_link: borrowed.join(format!("{number}.origin")) }
}

/// Puts back the user's files that nodes have moved into the run whose files are in `folder`. If the name of a file has
/// been taken, the file gets the suffix `.kept-1`, `.kept-2` and so on.
///
/// # Errors
///
/// If a file cannot be put back, the others still are, and the error says where the last such file is. Fails at once if
/// the link that records a file's origin cannot be read or removed.
pub fn return_borrowed(folder: &Path) -> io::Result<()> {
    let borrowed_folder = borrowed(folder);
    let files = borrowed_files(&borrowed_folder);
    if files.is_empty() {
        return Ok(());
    }

    let mut result = Ok(());
    // Undo the newest move first, so that a folder is back before the files that were taken out of it earlier.
    for BorrowedFile { path, origin_link } in files.iter().rev() {
        let origin = fs::read_link(origin_link)?;
        match put_back(path, &origin) {
            Ok(()) => fs::remove_file(origin_link)?,
            Err(error) => result = Err(stranded_error(path, &origin, &error)),
        }
    }

    // The folder stays if it still holds a file.
    fs::remove_dir(borrowed_folder).ok();
    result
}

/// Returns the error that tells the user where to find a file that could not be put back.
fn stranded_error(file: &Path, origin: &Path, cause: &io::Error) -> io::Error {
    io::Error::other(format!("{} could not be put back, and is now {}: {cause}", origin.display(), file.display()))
}

/// Lists the borrowed files, oldest first. They are numbered from 0 without gaps.
fn borrowed_files(borrowed_folder: &Path) -> Vec<BorrowedFile> {
    (0..usize::MAX)
        .map(|number| borrowed_file(borrowed_folder, number))
        .take_while(|file| file.origin_link.is_symlink())
        .collect()
}

/// Moves a borrowed file to `origin`, or to the first free name `origin.kept-N`. Does nothing if it is back already.
fn put_back(file: &Path, origin: &Path) -> io::Result<()> {
    if !exists(file) {
        return Ok(());
    }
    if let Some(parent) = origin.parent() {
        fs::create_dir_all(parent)?;
    }
    fs::rename(file, first_free_name(origin))
}

/// Returns the first of `origin`, `origin.kept-1`, `origin.kept-2` and so on that does not exist.
fn first_free_name(origin: &Path) -> PathBuf {
    let mut candidate = origin.to_path_buf();
    let mut number = 0;
    while exists(&candidate) {
        number += 1;
        let mut numbered_name = origin.as_os_str().to_owned();
        numbered_name.push(format!(".kept-{number}"));
        candidate = numbered_name.into();
    }
    candidate
}

/// Returns whether a name is in use, even if only by a dangling symbolic link.
fn exists(path: &Path) -> bool {
    fs::symlink_metadata(path).is_ok()
}
