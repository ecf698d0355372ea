//! Records the changes to folders that have not been synced, so that a power failure can undo them.
//!
//! The model is a file system with a journal. Changes reach the disk in order, and those made at one instant reach it
//! together. Syncing a folder makes its changes durable, along with all earlier ones. Syncing a file does not make its
//! name durable, because POSIX does not promise that.

use std::collections::VecDeque;
use std::fs;
use std::path::{Path, PathBuf};

use chacha20::ChaCha8Rng;
use rand::RngExt as _;
use rustix::fs::{CWD, RenameFlags, renameat_with};

use super::sandbox::Sandbox;
use gossip_gloomers_runtime::time::Time;

/// The maximum number of unsynced changes per node. Beyond this limit, the oldest change is treated as synced.
const MAX_CHANGES: usize = 1024;

/// A change to a folder. The paths are private paths.
#[derive(Debug)]
pub(super) enum Change {
    Create(PathBuf),
    Remove(PathBuf),
    Rename(PathBuf, PathBuf),
    Exchange(PathBuf, PathBuf),
}

impl Change {
    /// Returns the paths whose folders change. The last path is the one that may be replaced or removed.
    pub(super) fn paths(&self) -> [&Path; 2] {
        match self {
            Self::Create(path) | Self::Remove(path) => [path, path],
            Self::Rename(from, to) | Self::Exchange(from, to) => [from, to],
        }
    }

    /// Returns whether syncing `folder` makes this change durable. That includes the renaming of the folder itself,
    /// because the earlier changes within the folder are recorded under its old name.
    fn is_in(&self, folder: &Path) -> bool {
        let is_moved = matches!(self, Self::Rename(_, to) | Self::Exchange(_, to) if folder.starts_with(to));
        is_moved || self.paths().iter().any(|path| path.parent() == Some(folder))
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
    Folder(fs::Permissions),
    /// A file, which this hard link keeps until the change is durable.
    File(PathBuf),
}

impl Drop for Former {
    fn drop(&mut self) {
        if let Self::File(link) = self {
            fs::remove_file(link).ok();
        }
    }
}

/// A change, with the information needed to undo it.
#[derive(Debug)]
pub(super) struct NameChange {
    change: Change,
    former: Former,
    time: Time,
}

impl NameChange {
    /// Prepares for a change that is about to happen.
    pub(super) fn before(change: Change, time: Time, sandbox: &mut Sandbox) -> Self {
        let target = sandbox.for_tracer(change.paths()[1]);
        let former = match fs::symlink_metadata(&target) {
            _ if matches!(change, Change::Create(_) | Change::Exchange(..)) => Former::Nothing,
            Ok(found) if found.is_dir() => Former::Folder(found.permissions()),
            Ok(_) => {
                let link = sandbox.new_system_path();
                let link = sandbox.for_tracer(&link);
                fs::hard_link(&target, &link).map_or(Former::Nothing, |()| Former::File(link))
            }
            Err(_) => Former::Nothing,
        };
        Self { change, former, time }
    }

    /// Undoes the change. Returns whether that was possible.
    fn undo(&self, sandbox: &Sandbox) -> bool {
        let [first, second] = self.change.paths().map(|path| sandbox.for_tracer(path));
        let undone = match self.change {
            Change::Create(_) => fs::remove_file(&first).or_else(|_| fs::remove_dir(&first)),
            Change::Remove(_) => Ok(()),
            Change::Rename(..) => fs::rename(&second, &first),
            Change::Exchange(..) => renameat_with(CWD, &first, CWD, &second, RenameFlags::EXCHANGE).map_err(Into::into),
        };
        let restore = |()| match &self.former {
            Former::Nothing => Ok(()),
            Former::Folder(mode) => fs::create_dir(&second).and_then(|()| fs::set_permissions(&second, mode.clone())),
            Former::File(link) => fs::rename(link, &second),
        };
        undone.and_then(restore).is_ok()
    }
}

/// A node's unsynced changes to folders, oldest first.
#[derive(Debug, Default)]
pub(super) struct Names(VecDeque<NameChange>);

impl Names {
    pub(super) fn push(&mut self, change: NameChange) {
        if self.0.len() == MAX_CHANGES {
            self.0.pop_front();
        }
        self.0.push_back(change);
    }

    /// Makes the changes in `folder` durable, or all changes if it is `None`.
    pub(super) fn sync(&mut self, folder: Option<&Path>) {
        if let Some(last) = self.0.iter().rposition(|it| folder.is_none_or(|folder| it.change.is_in(folder))) {
            self.0.drain(..=last);
        }
    }

    /// Simulates a power failure. Returns descriptions of the undone changes, oldest first, relative to `folder`.
    pub(super) fn lose(&mut self, sandbox: &Sandbox, folder: &Path, rng: &mut ChaCha8Rng) -> Vec<String> {
        let changes = Vec::from(std::mem::take(&mut self.0));
        let instants: Vec<_> = changes.chunk_by(|one, next| one.time == next.time).collect();
        let lost = instants[rng.random_range(0..=instants.len())..].iter().copied().flatten();
        let mut undone: Vec<_> =
            lost.rev().filter(|it| it.undo(sandbox)).map(|it| it.change.describe(folder)).collect();
        undone.reverse();
        undone
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn created(paths: impl IntoIterator<Item = String>) -> Names {
        let mut names = Names::default();
        for path in paths {
            names.push(NameChange { change: Change::Create(path.into()), former: Former::Nothing, time: Time::ZERO });
        }
        names
    }

    #[test]
    fn syncing_a_folder_commits_its_changes_and_all_earlier_ones() {
        for (folder, left) in [("c", 3), ("a", 2), ("b", 1), ("b/c", 0)] {
            let mut names = created(["a/1", "b/2", "b/c/3"].map(str::to_owned));
            names.sync(Some(folder.as_ref()));
            assert_eq!(names.0.len(), left, "{folder}");
        }
    }

    #[test]
    fn the_oldest_change_becomes_durable_at_the_limit() {
        let names = created((0..=MAX_CHANGES).map(|number| number.to_string()));
        assert_eq!((names.0.len(), names.0[0].change.paths()[0]), (MAX_CHANGES, "1".as_ref()));
    }
}
