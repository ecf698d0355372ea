//! Handles the system calls that sync files. A sync covers the changes that were made before it began, and makes them
//! durable only when its thread returns from the call, so a power failure during the call can lose them.
//!
//! The real sync is skipped, because killing a node loses no data on the real disk.

use std::io;

use super::Tracer;
use super::contents::{FileId, WHOLE_FILE};
use super::disk::{Demand, Scope};
use super::disks::OpenFile;
use super::file_calls::DiskWork;
use super::process::{Decision, ThreadId};
use super::registers::Call;
use crate::folders::MEMORY;

impl OpenFile {
    /// Returns what `fsync` of this file or folder covers.
    pub(super) fn scope(&self) -> Scope {
        let id = FileId::of(&self.status);
        if self.status.is_dir() { Scope::Folder(id) } else { Scope::Ranges(vec![(id, WHOLE_FILE)]) }
    }
}

impl Tracer {
    /// Handles `fsync` and related calls.
    pub(super) fn sync_call(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let node = self.threads[thread].node;
        let [first, length, flags, ..] = call.arguments;
        let (scope, is_on_disk) = match call.number {
            libc::SYS_sync => (Scope::Everything, true),
            libc::SYS_syncfs => {
                let Some(open) = self.open_file(thread, first)? else { return Ok(Decision::Pass) };
                // `/dev/shm` and the host's files are on other file systems than the node's folder.
                let is_on_disk = open.private.is_some_and(|private| !private.starts_with(MEMORY));
                (if is_on_disk { Scope::Everything } else { Scope::Ranges(Vec::new()) }, is_on_disk)
            }
            libc::SYS_msync => {
                // The kernel rejects an address within a page and unknown flags, and `MS_ASYNC` does nothing.
                let is_valid = first.is_multiple_of(rustix::param::page_size() as u64);
                let syncs = is_valid && flags as i32 & !libc::MS_INVALIDATE == libc::MS_SYNC;
                let Some(found) = syncs.then(|| self.scope_of_memory(thread, first, length)).flatten() else {
                    return Ok(Decision::Pass);
                };
                found
            }
            _ => {
                let Some(open) = self.open_file(thread, first)? else { return Ok(Decision::Pass) };
                (open.scope(), open.name.is_some())
            }
        };
        self.sample_sync_delay(thread);
        let disk = &mut self.nodes[node].disk;
        Ok(match if is_on_disk { disk.try_sync(scope) } else { Ok(disk.begin_sync(scope)) } {
            Ok(sync) => {
                self.follow_up(thread, self.disk_follow_up(node, is_on_disk, DiskWork::Sync(vec![sync])));
                Decision::Return(0)
            }
            Err(error) => Decision::failure(error),
        })
    }

    /// Handles `sync_file_range`. It needs a working disk, but makes nothing durable, because it writes no metadata and
    /// does not flush the disk's own cache.
    pub(super) fn write_back_call(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let node = self.threads[thread].node;
        if self.open_file(thread, call.arguments[0])?.is_none_or(|open| open.name.is_none()) {
            return Ok(Decision::Pass);
        }
        Ok(match self.nodes[node].disk.admit(Demand::default()) {
            Ok(()) => self.follow_up(thread, self.disk_follow_up(node, true, DiskWork::Sync(Vec::new()))),
            Err(error) => Decision::failure(error),
        })
    }
}
