//! Finds the files that programs can change through shared memory mappings. Such a change makes no system call, so a
//! power failure finds it by comparison, and a disk fault cannot affect it.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use super::Tracer;
use super::contents::FileId;
use super::disk::{Scope, SyncTarget};
use super::disks::OpenFile;
use super::process::{Decision, ProcessId, ProcessState, Thread, ThreadId};
use super::registers::Call;
use crate::DiskFault;
use crate::kernel::unsynced::overlap;

/// A part of a shared mapping.
#[derive(Debug, PartialEq, Eq)]
struct Mapping {
    /// The mapped range of the file.
    range: Range<u64>,
    is_writable: bool,
    inode: u64,
    path: PathBuf,
}

impl Mapping {
    /// Parses a line of `/proc/PID/maps`. Returns `None` unless the mapping is shared and overlaps `addresses`.
    fn parse(line: &[u8], addresses: &Range<u64>) -> Option<Self> {
        // The six fields are `start-end access offset device inode path`. Only the path may contain spaces.
        let mut fields = line.splitn(6, |byte| *byte == b' ');
        let mut next_field = || str::from_utf8(fields.next()?).ok();
        let (start, end) = next_field()?.split_once('-')?;
        let access = next_field()?;
        let is_shared = access.ends_with('s');
        if !is_shared {
            return None;
        }
        let file_offset = parse_hex(next_field()?)?;
        let _device = next_field()?;
        let inode = next_field()?.parse().ok()?;
        let path = OsStr::from_bytes(fields.next()?.trim_ascii_start());

        let mapped = parse_hex(start)?..parse_hex(end)?;
        let part = overlap(&mapped, addresses)?;
        let start_in_file = file_offset + (part.start - mapped.start);
        let end_in_file = file_offset.saturating_add(part.end - mapped.start);
        Some(Self { range: start_in_file..end_in_file, is_writable: access.contains('w'), inode, path: path.into() })
    }
}

/// Parses a hexadecimal field of `/proc/PID/maps`.
pub(super) fn parse_hex(text: &str) -> Option<u64> {
    u64::from_str_radix(text, 16).ok()
}

/// Returns the addresses of the pages that a call with this address and length concerns.
fn pages_at(address: u64, length: u64) -> Range<u64> {
    let page = rustix::param::page_size() as u64;
    address..address.saturating_add(length).checked_next_multiple_of(page).unwrap_or(u64::MAX)
}

impl Tracer {
    /// Lists the shared mappings of a process, as far as they lie in `addresses`.
    fn mappings(&self, process: ProcessId, addresses: &Range<u64>) -> Vec<Mapping> {
        let maps = fs::read(format!("/proc/{}/maps", self.processes[process].pid)).unwrap_or_default();
        maps.split(|byte| *byte == b'\n').filter_map(|line| Mapping::parse(line, addresses)).collect()
    }

    /// Opens a mapped file if it is in a node's folder, and returns its path within that folder.
    fn mapped_file(&self, node: usize, mapping: &Mapping) -> Option<(File, PathBuf)> {
        let private = self.sandbox.private(node, &mapping.path)?;
        let path = self.sandbox.for_tracer(&private);
        let status = fs::metadata(&path).ok().filter(fs::Metadata::is_file)?;
        let name = self.name_on_disk(node, &private, &status)?;
        Some((File::open(path).ok()?, name))
    }

    /// Handles `mmap` of a file that is shared and writable.
    pub(super) fn map_call(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let [_, _, access, flags, fd, _] = call.arguments;
        let node = self.threads[thread].node;
        let is_shared_file = flags as i32 & (libc::MAP_ANONYMOUS | libc::MAP_SHARED) == libc::MAP_SHARED;
        let is_writable = access as i32 & libc::PROT_WRITE != 0;
        if !is_shared_file || !is_writable {
            return Ok(Decision::Pass);
        }

        let open = self.open_file(thread, fd)?.filter(OpenFile::is_writable);
        if let Some(OpenFile { file, status, private: Some(private), name, .. }) = open {
            // Store the virtual modification time in the file now. If the file later shows a time from the real clock,
            // the program must have written through the mapping.
            self.settle_times(node, &private, &file, &status);
            if let Some(name) = name {
                self.on_writable(node, &file, &name);
            }
        }
        Ok(Decision::Pass)
    }

    /// Handles `mprotect` and `pkey_mprotect` that make memory writable.
    pub(super) fn protect_call(&mut self, thread: ThreadId, call: &Call) -> Decision {
        let Thread { process, node, .. } = self.threads[thread];
        let [address, length, ..] = call.arguments;
        if self.nodes[node].disk.is_simulated() {
            for mapping in self.mappings(process, &pages_at(address, length)) {
                if let Some((file, name)) = self.mapped_file(node, &mapping) {
                    self.on_writable(node, &file, &name);
                }
            }
        }
        Decision::Pass
    }

    /// Records that a file in a node's folder is writable through a mapping.
    fn on_writable(&mut self, node: usize, file: &File, name: &Path) {
        if let Ok(status) = file.metadata() {
            self.inodes.on_map(&status);
        }
        let disk = &mut self.nodes[node].disk;
        if affects_writes(disk.fault) {
            disk.mapped_during_fault.get_or_insert_with(|| name.to_owned());
        }
        if let Some(contents) = disk.contents() {
            contents.on_map(file, name);
        }
    }

    /// Records a file that a node has mapped for writing during a disk fault, which cannot affect such writes. The
    /// run's warning names only one file, so the first by name is kept.
    pub(super) fn note_writable_mappings(&mut self, node: usize) {
        let state = &self.nodes[node];
        if !affects_writes(state.disk.fault) || state.disk.mapped_during_fault.is_some() {
            return;
        }

        let all_addresses = 0..u64::MAX;
        let first_name = state
            .processes
            .iter()
            .filter(|process| self.processes[**process].state == ProcessState::Alive)
            .flat_map(|process| self.mappings(*process, &all_addresses))
            .filter(|mapping| mapping.is_writable)
            .filter_map(|mapping| self.mapped_file(node, &mapping))
            .map(|(_, name)| name)
            .min();
        self.nodes[node].disk.mapped_during_fault = first_name;
    }

    /// Returns what `msync` covers, and whether a part of it is in the node's folder. Returns `None` if the memory has
    /// no shared mapping.
    pub(super) fn scope_of_memory(&self, thread: ThreadId, address: u64, length: u64) -> Option<SyncTarget> {
        let Thread { process, node, .. } = self.threads[thread];
        let mappings = self.mappings(process, &pages_at(address, length));
        if mappings.is_empty() {
            return None;
        }

        let recorded = self.nodes[node].disk.cache.as_ref().map(|cache| cache.contents.files()).unwrap_or_default();
        let mut ranges = Vec::new();
        let mut is_on_disk = false;
        for mapping in &mappings {
            let status = self.mapped_file(node, mapping).and_then(|(file, _)| file.metadata().ok());
            is_on_disk |= status.is_some();
            let id = match status {
                Some(status) => Some(FileId::of(&status)),
                // The file's path may no longer exist, so look for it among the recorded files. Compare only inode
                // numbers, because an overlay can make the mapping report another device.
                None => recorded.iter().copied().find(|id| id.inode == mapping.inode),
            };
            if let Some(id) = id {
                ranges.push((id, mapping.range.clone()));
            }
        }
        Some(SyncTarget { scope: Scope::Ranges(ranges), is_on_disk })
    }
}

/// Returns whether a fault can make a write to mapped memory fail or stall on a real machine.
const fn affects_writes(fault: Option<DiskFault>) -> bool {
    matches!(fault, Some(DiskFault::Error | DiskFault::Full | DiskFault::Stall))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_shared_part_of_the_addresses_is_found() {
        let line = |access: &str| format!("1000-5000 {access} 00002000 fe:00 77      /tmp/a b").into_bytes();
        let expected = Mapping { range: 0x3000..0x6000, is_writable: true, inode: 77, path: "/tmp/a b".into() };
        assert_eq!(Mapping::parse(&line("rw-s"), &(0x2000..0x9000)), Some(expected));
        assert_eq!(Mapping::parse(&line("rw-p"), &(0x2000..0x9000)), None);
        assert_eq!(Mapping::parse(&line("rw-s"), &(0x5000..0x9000)), None);
    }
}
