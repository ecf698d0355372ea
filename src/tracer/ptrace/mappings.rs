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
use super::disk::Scope;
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
        let mut fields = line.splitn(6, |byte| *byte == b' ');
        let mut word = || str::from_utf8(fields.next()?).ok();
        let hex = |text: &str| u64::from_str_radix(text, 16).ok();
        let ((start, end), access) = (word()?.split_once('-')?, word().filter(|access| access.ends_with('s'))?);
        let (start, offset, _device, inode) = (hex(start)?, hex(word()?)?, word()?, word()?.parse().ok()?);
        let part = overlap(&(start..hex(end)?), addresses)?;
        Some(Self {
            range: offset + (part.start - start)..offset.saturating_add(part.end - start),
            is_writable: access.contains('w'),
            inode,
            path: OsStr::from_bytes(fields.next()?.trim_ascii_start()).into(),
        })
    }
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
        let name = self.name_on_disk(node, &private, &fs::metadata(&path).ok().filter(fs::Metadata::is_file)?)?;
        Some((File::open(path).ok()?, name))
    }

    /// Handles `mmap` of a file that is shared and writable.
    pub(super) fn map_call(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let [_, _, access, flags, fd, _] = call.arguments;
        let node = self.threads[thread].node;
        if flags as i32 & (libc::MAP_ANONYMOUS | libc::MAP_SHARED) == libc::MAP_SHARED
            && access as i32 & libc::PROT_WRITE != 0
            && let Some(OpenFile { file, status, private: Some(private), name, .. }) =
                self.open_file(thread, fd)?.filter(OpenFile::is_writable)
        {
            // From now on, a real modification time means that the program has written to the mapping.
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
        let disk = &self.nodes[node].disk;
        if disk.cache.is_some() || disk.fault.is_some() {
            for mapping in self.mappings(process, &pages_at(call.arguments[0], call.arguments[1])) {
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

    /// Notes if a node has a writable mapping that escapes its current disk fault.
    pub(super) fn note_writable_mappings(&mut self, node: usize) {
        let state = &self.nodes[node];
        if affects_writes(state.disk.fault) && state.disk.mapped_during_fault.is_none() {
            let living =
                state.processes.iter().filter(|process| self.processes[**process].state == ProcessState::Alive);
            let mappings = living.flat_map(|process| self.mappings(*process, &(0..u64::MAX)));
            let files = mappings.filter(|it| it.is_writable).filter_map(|it| self.mapped_file(node, &it));
            self.nodes[node].disk.mapped_during_fault = files.map(|(_, name)| name).min();
        }
    }

    /// Returns what `msync` covers, and whether a part of it is in the node's folder. Returns `None` if the memory has
    /// no shared mapping.
    pub(super) fn scope_of_memory(&self, thread: ThreadId, address: u64, length: u64) -> Option<(Scope, bool)> {
        let Thread { process, node, .. } = self.threads[thread];
        let mappings = self.mappings(process, &pages_at(address, length));
        let recorded = self.nodes[node].disk.cache.as_ref().map(|cache| cache.contents.files()).unwrap_or_default();
        let (mut ranges, mut is_on_disk) = (Vec::new(), false);
        for mapping in &mappings {
            let status = self.mapped_file(node, mapping).and_then(|(file, _)| file.metadata().ok());
            is_on_disk |= status.is_some();
            // The mapping may have been made under a name that is gone, and its device may be that below an overlay.
            let by_inode = || recorded.iter().copied().find(|id| id.inode == mapping.inode);
            ranges.extend(status.as_ref().map(FileId::of).or_else(by_inode).map(|id| (id, mapping.range.clone())));
        }
        (!mappings.is_empty()).then_some((Scope::Ranges(ranges), is_on_disk))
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
