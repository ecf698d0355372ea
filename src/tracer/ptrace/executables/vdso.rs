//! Prepares the patches that make the vDSO report simulated time.
//!
//! Programs normally read the clock through the vDSO, without a system call. The tracer overwrites the vDSO's functions
//! in each tracee. Some of the patched functions copy the time from a table that the tracer updates, and the others
//! make a system call.

use std::os::unix::fs::FileExt as _;
use std::sync::LazyLock;

use super::elf::Symbols;
use crate::ptrace::host::memory_map::MemoryMap;
use crate::ptrace::host::registers::{FUNCTIONS, PROLOGUE, read_clock};

/// Keys of the auxiliary vector. See `getauxval(3)`.
pub(crate) const AT_RANDOM: u64 = 25;
pub(crate) const AT_SYSINFO_EHDR: u64 = 33;
pub(crate) const AT_ENTRY: u64 = 9;
/// The size of the counter page in bytes.
pub(crate) const PAGE: u64 = 4096;
/// The alignment of the code that is added to the vDSO.
const CODE_ALIGNMENT: usize = 64;
/// The size of the time table, which holds a `timespec` each for the wall clock and the monotonic clock.
const TABLE_BYTES: usize = 32;
/// A time table that differs from every real one, so that the next update is written.
pub(crate) const UNWRITTEN_TABLE: [u64; 4] = [u64::MAX; 4];

/// The location of the table from which a process's patched vDSO reads the time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ClockTable {
    /// The process has no vDSO.
    None,
    /// The table is at this address in the vDSO, and clock reads are not counted yet.
    Fixed(u64),
    /// Like `Fixed`, while the process is mapping its counter page.
    Mapping(u64),
    /// The counter page is at this address. It holds the remaining budget of clock reads, followed by the table.
    Counted(u64),
}

impl ClockTable {
    /// Returns the address of the counter page's unused half, where the tracer can put a replacement argument.
    pub(crate) const fn scratch(self) -> Option<u64> {
        if let Self::Counted(page) = self { Some(page + PAGE / 2) } else { None }
    }
}

/// The changes to make to a tracee's vDSO. All offsets are relative to the start of the vDSO.
pub(crate) struct Patches {
    /// The code to write at each offset.
    pub(crate) writes: Vec<(u64, Vec<u8>)>,
    /// The offset of the code that reads the clock.
    pub(crate) read_clock: u64,
    /// The offset of the time table, which follows the code at `read_clock`.
    pub(crate) table: u64,
    /// The offset of [`PROLOGUE`].
    pub(crate) prologue: u64,
    /// The offset of `getcpu`, if the vDSO has it.
    pub(crate) get_cpu: Option<u64>,
}

/// The patches, or `None` if the vDSO has an unsupported layout. They are computed from the tracer's own vDSO, which
/// differs from a tracee's only in its address.
pub(crate) static PATCHES: LazyLock<Option<Patches>> = LazyLock::new(patches);

/// Copies the tracer's own vDSO, up to the end of its last page.
fn read_own_vdso() -> Option<Vec<u8>> {
    let auxiliary = std::fs::read("/proc/self/auxv").ok()?;
    let start = auxiliary_entry(&auxiliary, AT_SYSINFO_EHDR)?;

    let map = MemoryMap::read("self");
    let region = map.regions().find(|region| region.addresses.contains(&start))?;

    let mut image = vec![0; usize::try_from(region.addresses.end - start).ok()?];
    let memory = std::fs::File::open("/proc/self/mem").ok()?;
    memory.read_exact_at(&mut image, start).ok()?;
    Some(image)
}

/// Computes [`PATCHES`]. Returns `None` if the vDSO is unreadable or has no room for the new code.
fn patches() -> Option<Patches> {
    let image = read_own_vdso()?;
    let symbols = Symbols::parse(image.as_slice())?;

    // The padding between the end of the ELF image and the end of its last page is free. It gets the code that reads
    // the clock, the time table and the prologue, in this order.
    let used_bytes = image.iter().rposition(|byte| *byte != 0)? + 1;
    let clock_code = read_clock();
    let clock_offset = used_bytes.next_multiple_of(CODE_ALIGNMENT);
    let table_offset = clock_offset + clock_code.len();
    let prologue_offset = table_offset + TABLE_BYTES;
    if prologue_offset + PROLOGUE.len() > image.len() {
        return None;
    }

    let mut writes = vec![(clock_offset as u64, clock_code), (prologue_offset as u64, PROLOGUE.to_vec())];
    for (name, replacement) in FUNCTIONS {
        let Some(symbol) = symbols.find(name) else { continue };
        let function_start = i32::try_from(symbol.offset).ok()?;
        let jump_target = i32::try_from(clock_offset).ok()?;
        writes.push((symbol.offset, replacement.code(function_start, jump_target)));
    }
    Some(Patches {
        writes,
        read_clock: clock_offset as u64,
        table: table_offset as u64,
        prologue: prologue_offset as u64,
        get_cpu: symbols.find("__vdso_getcpu").map(|symbol| symbol.offset),
    })
}

/// Returns the value for the key `wanted` in the contents of `/proc/PID/auxv`.
pub(crate) fn auxiliary_entry(vector: &[u8], wanted: u64) -> Option<u64> {
    let (words, _) = vector.as_chunks();
    let mut numbers = words.iter().copied().map(u64::from_ne_bytes);
    while let (Some(key), Some(value)) = (numbers.next(), numbers.next()) {
        if key == wanted {
            return Some(value);
        }
    }
    None
}
