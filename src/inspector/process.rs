//! The memory and the memory map of a stopped process.

use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use crate::unexpected;

/// One line of `/proc/PID/maps`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Mapping {
    pub(crate) addresses: Range<u64>,
    pub(crate) is_readable: bool,
    pub(crate) is_writable: bool,
    pub(crate) is_executable: bool,
    /// The offset of the mapping in its file.
    pub(crate) offset: u64,
    /// The file's path, a name such as `[stack]`, or nothing for anonymous memory.
    pub(crate) path: PathBuf,
}

impl Mapping {
    /// Parses a line of the form `start-end permissions offset device inode path`.
    fn parse(line: &[u8]) -> Option<Self> {
        const FIELD_COUNT: usize = 6;
        // Only the path may contain spaces or invalid UTF-8.
        let mut fields = line.splitn(FIELD_COUNT, |byte| *byte == b' ');
        let mut next_text = || str::from_utf8(fields.next()?).ok();
        let (start, end) = next_text()?.split_once('-')?;
        let permissions = next_text()?;
        let offset = next_text()?;
        let _device = fields.next();
        let _inode = fields.next();
        let path = fields.next().unwrap_or_default();

        let hex = |text| u64::from_str_radix(text, 16).ok();
        Some(Self {
            addresses: hex(start)?..hex(end)?,
            is_readable: permissions.contains('r'),
            is_writable: permissions.contains('w'),
            is_executable: permissions.contains('x'),
            offset: hex(offset)?,
            path: OsStr::from_bytes(path.trim_ascii_start()).into(),
        })
    }

    pub(crate) fn is_file(&self) -> bool {
        self.path.is_absolute()
    }

    /// Returns the last part of the path, or an empty string if there is none or it is not UTF-8.
    pub(crate) fn file_name(&self) -> &str {
        self.path.file_name().and_then(OsStr::to_str).unwrap_or_default()
    }
}

/// Splits a range into chunks of at most `max_length` bytes. Yields the start and the length of each.
pub(crate) fn chunks(range: Range<u64>, max_length: usize) -> impl Iterator<Item = (u64, usize)> {
    let end = range.end;
    range.step_by(max_length).map(move |start| {
        let remaining = usize::try_from(end - start).unwrap_or(usize::MAX);
        (start, remaining.min(max_length))
    })
}

/// A process that stays stopped for as long as this value exists.
#[derive(Debug)]
pub(crate) struct Process {
    pid: i32,
    memory: File,
    /// The mappings, in order of their addresses.
    pub(crate) mappings: Vec<Mapping>,
}

impl Process {
    /// Returns the path at which we find a file of the process, which may have its own mounts.
    pub(crate) fn file(&self, path: &Path) -> PathBuf {
        let mut outside_path = OsString::from(format!("/proc/{}/root", self.pid));
        outside_path.push(path);
        outside_path.into()
    }

    pub(crate) fn open(pid: i32) -> io::Result<Self> {
        let maps = fs::read(format!("/proc/{pid}/maps"))?;
        let mappings = maps.split(|byte| *byte == b'\n').filter_map(Mapping::parse).collect();
        Ok(Self { pid, memory: File::open(format!("/proc/{pid}/mem"))?, mappings })
    }

    /// Returns the first mapping of the program that the process executes.
    pub(crate) fn executable(&self) -> io::Result<&Mapping> {
        let path = fs::read_link(format!("/proc/{}/exe", self.pid))?;
        let mapping = self.mappings.iter().find(|mapping| mapping.path == path);
        mapping.ok_or_else(|| unexpected("the executable is not mapped"))
    }

    /// Returns the auxiliary vector, which tells a debugger where the program was loaded.
    pub(crate) fn auxiliary_vector(&self) -> io::Result<Vec<u8>> {
        fs::read(format!("/proc/{}/auxv", self.pid))
    }

    pub(crate) fn working_directory(&self) -> io::Result<PathBuf> {
        fs::read_link(format!("/proc/{}/cwd", self.pid))
    }

    pub(crate) fn mapping_at(&self, address: u64) -> Option<&Mapping> {
        let index = self.mappings.partition_point(|mapping| mapping.addresses.end <= address);
        self.mappings.get(index).filter(|mapping| mapping.addresses.contains(&address))
    }

    pub(crate) fn read_into(&self, address: u64, bytes: &mut [u8]) -> io::Result<()> {
        self.memory.read_exact_at(bytes, address)
    }

    pub(crate) fn read<const N: usize>(&self, address: u64) -> io::Result<[u8; N]> {
        let mut bytes = [0; N];
        self.read_into(address, &mut bytes)?;
        Ok(bytes)
    }

    /// Reads the 64-bit field at `offset` in the structure at `base`.
    pub(crate) fn word(&self, base: u64, offset: u64) -> io::Result<u64> {
        self.read(base.wrapping_add(offset)).map(u64::from_ne_bytes)
    }

    /// Reads the 32-bit field at `offset` in the structure at `base`.
    pub(crate) fn int(&self, base: u64, offset: u64) -> io::Result<i32> {
        self.read(base.wrapping_add(offset)).map(i32::from_ne_bytes)
    }

    /// Reads the 8-bit field at `offset` in the structure at `base`.
    pub(crate) fn byte(&self, base: u64, offset: u64) -> io::Result<i8> {
        self.read(base.wrapping_add(offset)).map(i8::from_ne_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_chunk_may_be_short() {
        assert_eq!(chunks(10..20, 4).collect::<Vec<_>>(), [(10, 4), (14, 4), (18, 2)]);
        assert_eq!(chunks(10..10, 4).next(), None);
    }

    #[test]
    fn a_mapping_may_have_no_path_or_a_path_with_spaces() {
        let file = Mapping::parse(b"400000-401000 r-xp 00002000 fe:00 77      /my nodes/echo").expect("a mapping");
        assert_eq!((file.addresses.clone(), file.offset, file.file_name()), (0x40_0000..0x40_1000, 0x2000, "echo"));
        let anonymous = Mapping::parse(b"7f00-7f80 rw-p 00000000 00:00 0 ").expect("a mapping");
        assert!(anonymous.is_writable && !anonymous.is_file());
    }
}
