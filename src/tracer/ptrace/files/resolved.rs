//! The file that a path in a system call stands for, after redirection and symbolic links.

use std::path::PathBuf;

use super::sandbox::Place;

/// A path argument of a call that is about to run.
pub(super) struct Resolved {
    /// The absolute path. It has no symbolic links if the call changes or describes the file.
    pub(super) path: PathBuf,
    /// The private path, if the file is not the host's.
    pub(super) private: Option<PathBuf>,
    /// Whether the call changes a private file that was in the host's `/tmp` and that the run has not changed before.
    pub(super) is_inherited: bool,
    /// The file descriptor through which the call reaches a file that has no name, as with `O_TMPFILE`.
    pub(super) unnamed: Option<PathBuf>,
    /// The path to pass to the kernel, if it is not the program's own.
    pub(super) redirect: Option<PathBuf>,
}

impl Resolved {
    pub(super) fn place(&self) -> Place<'_> {
        self.private.as_deref().map_or(Place::Host(&self.path), Place::Private)
    }

    /// Returns the file with this name in the same folder.
    pub(super) fn sibling(&self, name: &str) -> Self {
        let path = self.path.with_file_name(name);
        let private = self.private.as_ref().map(|it| it.with_file_name(name));
        Self { path, private, is_inherited: false, unnamed: None, redirect: None }
    }
}
