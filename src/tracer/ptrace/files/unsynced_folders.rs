//! Records the changes to folders that have not been synced, so that a power failure can undo them.
//!
//! The model is a file system with a journal. Changes reach the disk in order, and those made at one instant reach it
//! together. Syncing a folder makes its changes durable, along with all earlier ones. Syncing a file does not make its
//! name durable, because POSIX does not promise that.
//!
//! A sync finds the changes of its folder by the folder's identity, so the folder may have been renamed since. The
//! paths of a change are valid again once all later changes have been undone.

use std::collections::VecDeque;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use chacha20::ChaCha8Rng;
use rand::RngExt as _;
use rustix::fs::{CWD, RenameFlags, renameat_with};

use super::inodes::{Inode, Inodes};
use super::sandbox::Sandbox;
use super::unsynced_contents::FileId;
use crate::kernel::unsynced::Serial;
use gossip_gloomers_runtime::time::Time;

/// The maximum number of unsynced changes per node. Beyond this limit, the oldest change is treated as synced.
const MAX_CHANGES: usize = 1024;

/// A change to a folder. The paths are private paths that lead through no symbolic link.
#[derive(Debug)]
pub(super) enum Change {
    Create(PathBuf),
    Remove(PathBuf),
    Rename(PathBuf, PathBuf),
    Exchange(PathBuf, PathBuf),
}

impl Change {
    /// Returns the paths whose folders change.
    pub(super) fn paths(&self) -> [&Path; 2] {
        match self {
            Self::Create(path) | Self::Remove(path) => [path, path],
            Self::Rename(from, to) | Self::Exchange(from, to) => [from, to],
        }
    }

    /// Returns the path whose entry may be replaced or removed.
    fn target(&self) -> &Path {
        let [_, target] = self.paths();
        target
    }

    /// Describes the change with paths relative to `folder`.
    fn describe(&self, folder: &Path) -> String {
        let [first, second] = self.paths().map(|path| path.strip_prefix(folder).unwrap_or(path).display());
        match self {
            Self::Create(_) => format!("the creation of {first}"),
            Self::Remove(_) => format!("the removal of {first}"),
            Self::Rename(..) => format!("the renaming of {first} to {second}"),
            Self::Exchange(..) => format!("the exchange of {first} and {second}"),
        }
    }
}

/// The entry that a change removes from its folder.
#[derive(Debug)]
enum Former {
    Nothing,
    /// An empty folder.
    Folder(FileId, fs::Permissions),
    /// A file, which this hard link keeps until the change is durable.
    File(FileId, PathBuf),
}

impl Former {
    /// Puts the entry back at `path`.
    fn restore(&self, path: &Path, inodes: &mut Inodes) -> io::Result<()> {
        match self {
            Self::Nothing => Ok(()),
            Self::Folder(_, mode) => {
                fs::create_dir(path)?;
                // The new folder may reuse the inode number of a removed file, and must not inherit that file's record.
                let status = fs::metadata(path)?;
                *inodes.record_mut(&status) = Inode::default();
                fs::set_permissions(path, mode.clone())
            }
            Self::File(_, link) => fs::rename(link, path),
        }
    }
}

impl Drop for Former {
    fn drop(&mut self) {
        if let Self::File(_, link) = self {
            fs::remove_file(link).ok();
        }
    }
}

/// A change, with the information needed to undo it.
#[derive(Debug)]
pub(super) struct NameChange {
    change: Change,
    /// The folders that hold the change's paths, for as long as they exist.
    folders: [Option<FileId>; 2],
    former: Former,
    time: Time,
}

/// Saves an entry that is about to be removed, so that it can be put back. A file that cannot be linked is not saved.
fn preserve(path: &Path, status: &fs::Metadata, sandbox: &mut Sandbox) -> Former {
    if status.is_dir() {
        return Former::Folder(FileId::of(status), status.permissions());
    }
    let private_link = sandbox.new_system_path();
    let link = sandbox.for_tracer(&private_link);
    match fs::hard_link(path, &link) {
        Ok(()) => Former::File(FileId::of(status), link),
        Err(_) => Former::Nothing,
    }
}

/// Identifies the folder that holds a private path.
fn parent_id(path: &Path, sandbox: &Sandbox) -> Option<FileId> {
    let parent = sandbox.for_tracer(path.parent()?);
    fs::metadata(parent).ok().map(|status| FileId::of(&status))
}

impl NameChange {
    /// Prepares for a change that is about to happen. A file that it removes is kept through a hard link.
    pub(super) fn before(change: Change, time: Time, sandbox: &mut Sandbox) -> Self {
        let target = sandbox.for_tracer(change.target());
        let removes_target = matches!(change, Change::Remove(_) | Change::Rename(..));
        let former = match fs::symlink_metadata(&target) {
            Ok(status) if removes_target => preserve(&target, &status, sandbox),
            _ => Former::Nothing,
        };
        let folders = change.paths().map(|path| parent_id(path, sandbox));
        Self { change, folders, former, time }
    }

    /// Undoes the change, and puts back the entry that it removed.
    fn undo(&self, sandbox: &Sandbox, inodes: &mut Inodes) -> io::Result<()> {
        let [source, target] = self.change.paths().map(|path| sandbox.for_tracer(path));
        match self.change {
            Change::Create(_) => fs::remove_file(&target).or_else(|_| fs::remove_dir(&target))?,
            Change::Remove(_) => {}
            Change::Rename(..) => fs::rename(&target, &source)?,
            Change::Exchange(..) => renameat_with(CWD, &source, CWD, &target, RenameFlags::EXCHANGE)?,
        }
        self.former.restore(&target, inodes)
    }
}

/// A node's unsynced changes to folders.
#[derive(Debug, Default)]
pub(super) struct Names {
    /// The changes, oldest first.
    changes: VecDeque<NameChange>,
    /// The serial number of the newest change.
    serial: Serial,
    /// The path of the first change that was treated as synced because of the limit.
    pub(super) unrecorded: Option<PathBuf>,
}

impl Names {
    /// Records a change. At the limit, the oldest change becomes durable.
    pub(super) fn push(&mut self, change: NameChange) {
        if let Former::Folder(removed, _) = change.former {
            self.forget_folder(removed);
        }
        if self.changes.len() == MAX_CHANGES {
            let oldest = self.changes.pop_front().expect("the queue is full");
            if self.unrecorded.is_none() {
                self.unrecorded = Some(oldest.change.target().to_owned());
            }
        }
        self.serial += 1;
        self.changes.push_back(change);
    }

    /// Detaches all changes from a removed folder, so that syncing a new one with the same inode does not cover them.
    fn forget_folder(&mut self, removed: FileId) {
        for folder in self.changes.iter_mut().flat_map(|change| &mut change.folders) {
            if *folder == Some(removed) {
                *folder = None;
            }
        }
    }

    /// Returns the serial number of the last unsynced change in `folder`, or in any folder if it is `None`.
    pub(super) fn last(&self, folder: Option<FileId>) -> Option<Serial> {
        let is_in_folder = |change: &NameChange| folder.is_none() || change.folders.contains(&folder);
        // The changes have consecutive serial numbers, up to `self.serial`.
        let later_count = self.changes.iter().rev().position(is_in_folder)?;
        Some(self.serial - later_count as u64)
    }

    /// Returns the number of hard links that keep a file for the sake of unsynced changes.
    pub(super) fn kept_links(&self, file: FileId) -> usize {
        self.changes.iter().filter(|change| matches!(change.former, Former::File(id, _) if id == file)).count()
    }

    /// Makes the changes up to `serial` durable.
    pub(super) fn sync(&mut self, serial: Serial) {
        let later_count = (self.serial - serial) as usize;
        let durable_count = self.changes.len().saturating_sub(later_count);
        self.changes.drain(..durable_count);
    }

    /// Simulates a power failure. Returns descriptions of the undone changes, oldest first, relative to `folder`.
    /// A change that cannot be undone is not listed.
    pub(super) fn lose(
        &mut self,
        sandbox: &Sandbox,
        inodes: &mut Inodes,
        folder: &Path,
        rng: &mut ChaCha8Rng,
    ) -> Vec<String> {
        let changes = Vec::from(std::mem::take(&mut self.changes));
        // Changes reach the disk in order, and those of one instant reach it together.
        let instants: Vec<_> = changes.chunk_by(|one, next| one.time == next.time).collect();
        let durable_count = rng.random_range(0..=instants.len());
        let lost = instants[durable_count..].iter().copied().flatten();

        // The paths of a change are valid only once all later changes have been undone.
        let mut undone = Vec::new();
        for record in lost.rev() {
            let outcome = record.undo(sandbox, inodes);
            if outcome.is_ok() {
                undone.push(record.change.describe(folder));
            }
        }
        undone.reverse();
        undone
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn folder(inode: u64) -> FileId {
        FileId { device: 1, inode }
    }

    /// Returns a change in the folder with this inode.
    fn change(inode: u64, former: Former) -> NameChange {
        let folders = [Some(folder(inode)); 2];
        NameChange { change: Change::Create(inode.to_string().into()), folders, former, time: Time::ZERO }
    }

    fn created(folders: impl IntoIterator<Item = u64>) -> Names {
        let mut names = Names::default();
        folders.into_iter().for_each(|inode| names.push(change(inode, Former::Nothing)));
        names
    }

    #[test]
    fn syncing_a_folder_commits_its_changes_and_all_earlier_ones_but_no_later_one() {
        for (inode, left) in [(9, 4), (1, 3), (2, 2), (3, 1)] {
            let mut names = created([1, 2, 3]);
            let covered = names.last(Some(folder(inode)));
            names.push(change(inode, Former::Nothing));
            if let Some(serial) = covered {
                names.sync(serial);
            }
            assert_eq!(names.changes.len(), left, "{inode}");
        }
    }

    #[test]
    fn a_new_folder_with_the_inode_of_a_removed_one_has_no_changes() {
        let mut names = created([2]);
        names.push(change(1, Former::Folder(folder(2), std::os::unix::fs::PermissionsExt::from_mode(0o700))));
        assert_eq!(names.last(Some(folder(2))), None);
    }

    #[test]
    fn the_oldest_change_becomes_durable_at_the_limit() {
        let names = created(0..=MAX_CHANGES as u64);
        assert_eq!((names.changes.len(), names.unrecorded), (MAX_CHANGES, Some("0".into())));
    }
}
