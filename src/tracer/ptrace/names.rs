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

use super::contents::FileId;
use super::inodes::{Inode, Inodes};
use super::sandbox::Sandbox;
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

impl NameChange {
    /// Prepares for a change that is about to happen. A file that it removes is kept through a hard link.
    pub(super) fn before(change: Change, time: Time, sandbox: &mut Sandbox) -> Self {
        let target = sandbox.for_tracer(change.target());
        let removes_target = matches!(change, Change::Remove(_) | Change::Rename(..));
        let former = match fs::symlink_metadata(&target) {
            Ok(status) if removes_target => preserve(&target, &status, sandbox),
            _ => Former::Nothing,
        };

        let parent_id = |path: &Path| {
            let status = fs::metadata(sandbox.for_tracer(path.parent()?)).ok()?;
            Some(FileId::of(&status))
        };
        Self { folders: change.paths().map(parent_id), change, former, time }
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

        match &self.former {
            Former::Nothing => Ok(()),
            Former::Folder(_, mode) => {
                fs::create_dir(&target)?;
                // The folder may have got the inode number of any removed file.
                *inodes.record_mut(&fs::metadata(&target)?) = Inode::default();
                fs::set_permissions(&target, mode.clone())
            }
            Former::File(_, link) => fs::rename(link, &target),
        }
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
            // A new folder may get the same inode, and syncing it must not cover the changes in the removed one.
            for folder in self.changes.iter_mut().flat_map(|earlier| &mut earlier.folders) {
                folder.take_if(|folder| *folder == removed);
            }
        }
        if self.changes.len() == MAX_CHANGES
            && let Some(oldest) = self.changes.pop_front()
        {
            self.unrecorded.get_or_insert_with(|| oldest.change.target().to_owned());
        }
        self.serial += 1;
        self.changes.push_back(change);
    }

    /// Returns the serial number of the last unsynced change in `folder`, or in any folder if it is `None`.
    pub(super) fn last(&self, folder: Option<FileId>) -> Option<Serial> {
        let later = self.changes.iter().rev().position(|it| folder.is_none() || it.folders.contains(&folder))?;
        Some(self.serial - later as u64)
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
            if record.undo(sandbox, inodes).is_ok() {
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
