//! Reads the memory regions of a process from `/proc/PID/maps`.

use std::ffi::OsStr;
use std::fmt::Display;
use std::fs;
use std::ops::Range;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

/// The contents of `/proc/PID/maps`. They are kept as bytes, because a path need not be UTF-8.
pub(crate) struct MemoryMap(Vec<u8>);

impl MemoryMap {
    /// Reads the map of a process, given its ID on the host or `"self"`. A process that has ended has no regions.
    pub(crate) fn read(pid: impl Display) -> Self {
        Self(fs::read(format!("/proc/{pid}/maps")).unwrap_or_default())
    }

    /// Lists the regions in the order of their addresses.
    pub(crate) fn regions(&self) -> impl Iterator<Item = Region<'_>> {
        self.0.split(|byte| *byte == b'\n').filter_map(Region::parse)
    }
}

/// A line of `/proc/PID/maps`.
pub(crate) struct Region<'a> {
    pub(crate) addresses: Range<u64>,
    pub(crate) is_writable: bool,
    pub(crate) is_shared: bool,
    /// The offset in the file of the first address.
    file_offset: u64,
    /// The major number in the high half, and the minor number in the low half.
    pub(crate) device: u64,
    pub(crate) inode: u64,
    /// The mapped file, or a name such as `[vdso]`. It is empty for most anonymous memory.
    pub(crate) path: &'a Path,
}

impl<'a> Region<'a> {
    /// Parses `start-end access offset major:minor inode path`.
    pub(crate) fn parse(line: &'a [u8]) -> Option<Self> {
        const FIELDS: usize = 6;
        // Only the path may contain spaces or invalid UTF-8.
        let mut fields = line.splitn(FIELDS, |byte| *byte == b' ');
        let mut next_text = || str::from_utf8(fields.next()?).ok();
        let (start, end) = next_text()?.split_once('-')?;
        let access = next_text()?;
        let file_offset = next_text()?;
        let device = next_text()?;
        let inode = next_text()?;
        let path = fields.next()?;

        Some(Self {
            addresses: parse_hex(start)?..parse_hex(end)?,
            is_writable: access.contains('w'),
            is_shared: access.ends_with('s'),
            file_offset: parse_hex(file_offset)?,
            device: parse_device(device)?,
            inode: inode.parse().ok()?,
            path: Path::new(OsStr::from_bytes(path.trim_ascii_start())),
        })
    }

    /// Returns the offset in the file of an address, which must not lie before the region.
    pub(crate) const fn offset_in_file(&self, address: u64) -> u64 {
        self.file_offset.saturating_add(address - self.addresses.start)
    }
}

/// Parses `major:minor` into one number that identifies the device.
fn parse_device(text: &str) -> Option<u64> {
    let (major, minor) = text.split_once(':')?;
    Some((parse_hex(major)? << u32::BITS) | parse_hex(minor)?)
}

fn parse_hex(text: &str) -> Option<u64> {
    u64::from_str_radix(text, 16).ok()
}
