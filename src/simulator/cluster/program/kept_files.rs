//! Keeps the files that programs have written during a test in virtual time.

use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use gossip_gloomers_tracer::folders::{MEMORY, NODES, SYSTEM, TREE, WORK};

use super::{Folders, Launch};
use crate::cluster::shutdown::{remove_tree, return_borrowed, warn};

/// The folder in which the tracer stores the files of a run. When this value is dropped, the files that are to be kept
/// are moved to their places, and the rest is removed.
pub(in crate::cluster) struct RunFiles {
    folder: Folders,
    data: Option<PathBuf>,
    files: Option<PathBuf>,
}

impl RunFiles {
    pub(in crate::cluster) fn of(launch: &Launch) -> Self {
        let data = matches!(launch.folders, Folders::Kept(_)).then(|| launch.folders.root().to_owned());
        Self { folder: Folders::temporary(), data, files: launch.files.clone() }
    }

    pub(in crate::cluster) fn path(&self) -> &Path {
        self.folder.root()
    }

    fn keep(&self) -> io::Result<()> {
        let tree = self.path().join(TREE);
        if let Some(data) = self.data.as_ref().filter(|_| tree.join(NODES).exists()) {
            move_tree(&tree.join(NODES), data, true)?;
        }
        let Some(files) = self.files.as_ref().filter(|_| tree.exists()) else { return Ok(()) };
        for unwanted in [NODES, SYSTEM] {
            remove_tree(&tree.join(unwanted));
        }
        for (from, to) in [(WORK, "work"), (MEMORY, "shm"), ("", "tmp")] {
            if tree.join(from).exists() {
                move_tree(&tree.join(from), &files.join(to), false)?;
                remove_tree(&tree.join(from));
            }
        }
        Ok(())
    }
}

impl Drop for RunFiles {
    fn drop(&mut self) {
        return_borrowed(self.path());
        if let Err(error) = self.keep() {
            warn(&format!("Cannot keep all files that the nodes have written: {error}"));
        }
    }
}

/// Moves the regular files and symbolic links in a folder, except for Python's caches. Folders without any such files
/// are created only if `keeps_empty` is set.
fn move_tree(from: &Path, to: &Path, keeps_empty: bool) -> io::Result<()> {
    if keeps_empty {
        fs::create_dir_all(to)?;
    }
    allow_owner(from, 0o700);
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let (kind, source, target) = (entry.file_type()?, entry.path(), to.join(entry.file_name()));
        if kind.is_dir() && entry.file_name() != "__pycache__" {
            move_tree(&source, &target, keeps_empty)?;
        } else if kind.is_file() {
            allow_owner(&source, 0o400);
            fs::create_dir_all(to)?;
            fs::rename(&source, &target).or_else(|_| fs::copy(&source, &target).map(drop))?;
        } else if kind.is_symlink() {
            fs::create_dir_all(to)?;
            std::os::unix::fs::symlink(fs::read_link(&source)?, &target)?;
        }
    }
    Ok(())
}

/// Adds permissions to a file or folder, so that it can be moved and read. A file with several names stays as it is,
/// because it may be a hard link to a file of the user.
fn allow_owner(path: &Path, permissions: u32) {
    if let Some(found) = fs::metadata(path).ok().filter(|found| found.is_dir() || found.nlink() == 1) {
        fs::set_permissions(path, fs::Permissions::from_mode(found.mode() | permissions)).ok();
    }
}
