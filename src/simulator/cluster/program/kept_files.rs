//! Keeps the files that programs have written during a test.

use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use gossip_gloomers_tracer::folders::{MEMORY, NODES, SYSTEM, TREE, WORK};

use super::{Folders, Launch};
use crate::cluster::shutdown::{remove_tree, return_borrowed};
use crate::notes;

/// The permission bits that let the owner read a file, and that give the owner full access to a folder.
const OWNER_READ: u32 = 0o400;
const OWNER_ALL: u32 = 0o700;

/// The temporary folder that holds the files of a run. When this value is dropped, the files that are to be kept are
/// moved to their places, and the rest is removed.
pub(in crate::cluster) struct RunFiles {
    folder: Folders,
    /// The destination of the nodes' data folders, if they are kept.
    data: Option<PathBuf>,
    /// The destination of the nodes' other files, if they are kept.
    files: Option<PathBuf>,
}

impl RunFiles {
    pub(in crate::cluster) fn of(launch: &Launch) -> Self {
        let data = match &launch.folders {
            Folders::Kept(root) => Some(root.clone()),
            Folders::Temporary(_) => None,
        };
        Self { folder: Folders::temporary(), data, files: launch.files.clone() }
    }

    pub(in crate::cluster) fn path(&self) -> &Path {
        self.folder.root()
    }

    /// Returns the programs' working directory. Each test has a new one, so that it cannot find the files of another.
    pub(in crate::cluster) fn working_folder(&self) -> PathBuf {
        self.path().join(TREE).join(WORK)
    }

    /// Moves the nodes' data folders and their other files to their destinations, if they have any.
    fn keep(&self) -> io::Result<()> {
        let tree = self.path().join(TREE);
        if !tree.exists() {
            return Ok(());
        }
        let data_folders = tree.join(NODES);
        if let Some(destination) = &self.data
            && data_folders.exists()
        {
            move_tree(&data_folders, destination, EmptyFolders::Keep)?;
        }

        let Some(destination) = &self.files else { return Ok(()) };
        // Everything left in the tree is kept, so first remove the data folders and the tracer's own files.
        remove_tree(&data_folders);
        remove_tree(&tree.join(SYSTEM));

        // The tree is the nodes' `/tmp`. It comes last, because it contains their working directory and shared memory.
        for (source, name) in [(tree.join(WORK), "work"), (tree.join(MEMORY), "shm"), (tree, "tmp")] {
            if source.exists() {
                move_tree(&source, &destination.join(name), EmptyFolders::Skip)?;
                // `move_tree` may leave originals behind, which must not be kept a second time under `tmp`.
                remove_tree(&source);
            }
        }
        Ok(())
    }
}

impl Drop for RunFiles {
    fn drop(&mut self) {
        return_borrowed(self.path());
        if let Err(error) = self.keep() {
            notes::print(&format!("Cannot keep all files that the nodes have written: {error}"));
        }
    }
}

/// Whether [`move_tree`] creates the folders into which it moves nothing.
#[derive(Clone, Copy, PartialEq, Eq)]
enum EmptyFolders {
    Keep,
    Skip,
}

/// Moves the regular files and symbolic links in a folder, except for Python's caches. The originals may remain.
fn move_tree(from: &Path, to: &Path, empty_folders: EmptyFolders) -> io::Result<()> {
    if empty_folders == EmptyFolders::Keep {
        fs::create_dir_all(to)?;
    }
    allow_owner(from, OWNER_ALL);

    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let kind = entry.file_type()?;
        let source = entry.path();
        let target = to.join(entry.file_name());

        if kind.is_dir() && entry.file_name() != "__pycache__" {
            move_tree(&source, &target, empty_folders)?;
        } else if kind.is_file() {
            allow_owner(&source, OWNER_READ);
            fs::create_dir_all(to)?;
            // Renaming fails across file systems.
            if fs::rename(&source, &target).is_err() {
                fs::copy(&source, &target)?;
            }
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
    let Ok(metadata) = fs::metadata(path) else { return };
    if metadata.is_dir() || metadata.nlink() == 1 {
        fs::set_permissions(path, fs::Permissions::from_mode(metadata.mode() | permissions)).ok();
    }
}
