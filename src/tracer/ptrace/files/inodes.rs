//! The simulated metadata of the run's files: their times on the nodes' clocks, and their space on the disk.
//!
//! Each trapped call that changes a file is recorded here. A write to mapped memory makes no call, so the tracer also
//! stores the virtual modification time in the real file whenever a program asks for it. A real time in that place
//! therefore means that the file has changed since.

use std::collections::BTreeMap;
use std::fs::Metadata;
use std::time::SystemTime;

use super::unsynced_contents::FileId;
use crate::clock::EPOCH_US;
use crate::kernel::space::{Allocation, Space};

/// A wall-clock time in seconds and nanoseconds.
pub(super) type Stamp = (i64, i64);

const START_OF_RUN: Stamp = ((EPOCH_US / 1_000_000).cast_signed(), 0);

/// The times of a file as a program sees them.
pub(super) struct InodeTimes {
    pub(super) accessed: Stamp,
    pub(super) modified: Stamp,
    pub(super) changed: Stamp,
    pub(super) created: Stamp,
}

impl InodeTimes {
    pub(super) const fn all_at(time: Stamp) -> Self {
        Self { accessed: time, modified: time, changed: time, created: time }
    }
}

/// The simulated metadata of a file or folder.
#[derive(Debug)]
pub(super) struct Inode {
    pub(super) created: Stamp,
    /// Reads do not change this time, as with the mount option `noatime`.
    pub(super) accessed: Stamp,
    pub(super) changed: Stamp,
    /// The modification time, unless it is stored in the real file.
    pub(super) pending_modified: Option<Stamp>,
    /// Whether the file has been writable through a mapping, which can fill its holes.
    is_mapped: bool,
    space: Space,
}

impl Default for Inode {
    /// Returns the metadata of a file that no program has created.
    fn default() -> Self {
        Self { pending_modified: None, ..Self::new(START_OF_RUN) }
    }
}

impl Inode {
    pub(super) fn new(now: Stamp) -> Self {
        let space = Space::default();
        Self { created: now, accessed: now, changed: now, pending_modified: Some(now), is_mapped: false, space }
    }

    pub(super) const fn modify(&mut self, now: Stamp) {
        self.pending_modified = Some(now);
        self.changed = now;
    }

    /// Records a change to the contents of a file that had `length` bytes before.
    pub(super) fn allocate(&mut self, allocation: &Allocation, length: u64, now: Stamp) {
        self.modify(now);
        self.space.apply(allocation, length);
    }
}

/// The metadata of all private files. A record lasts until its inode number is used again, because a removed file may
/// still be open.
#[derive(Debug, Default)]
pub(super) struct Inodes(BTreeMap<FileId, (Option<SystemTime>, Inode)>);

impl Inodes {
    /// Returns the record of the file with this real status, and creates it if the file is unknown.
    pub(super) fn record_mut(&mut self, status: &Metadata) -> &mut Inode {
        // Not every file system reports a time of creation.
        let born = status.created().ok();
        // An unknown folder counts as modified at the start of the run. An unknown file keeps its stored time.
        let new_inode = || if status.is_dir() { Inode::new(START_OF_RUN) } else { Inode::default() };
        let (recorded_birth, inode) = self.0.entry(FileId::of(status)).or_insert_with(|| (born, new_inode()));
        // A copy that the overlay has made may have the number of a removed file, but has another time of creation.
        if *recorded_birth != born {
            *recorded_birth = born;
            *inode = new_inode();
        }
        inode
    }

    /// Returns the first offset from `offset` on at which a file has no space.
    pub(super) fn end_of_space(&mut self, status: &Metadata, offset: u64) -> u64 {
        let inode = self.record_mut(status);
        if inode.is_mapped {
            // A write through a mapping makes no call, so any hole may have been filled unnoticed.
            inode.space.fill_holes();
        }
        inode.space.end(offset, status.len())
    }

    /// Records that a file is about to be writable through a mapping.
    pub(super) fn on_map(&mut self, status: &Metadata) {
        self.record_mut(status).is_mapped = true;
    }

    /// Records that a power failure may have put data back into the holes of a file.
    pub(super) fn on_power_failure(&mut self, file: FileId) {
        self.0.entry(file).and_modify(|(_, inode)| inode.space.fill_holes());
    }
}
