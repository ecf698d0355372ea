//! The kernel's structures in which system calls report a time. Some of them are larger in musl, so the sizes and
//! offsets do not come from the libc crate.

pub(crate) const NANOS_PER_SECOND: u64 = 1_000_000_000;
const NANOS_PER_MICRO: u64 = 1_000;
/// The length of a clock tick (`USER_HZ` is 100).
pub(crate) const NANOS_PER_TICK: u64 = 10_000_000;
/// The resident memory that every process appears to have, in KiB.
pub(crate) const RESIDENT_KIB: u64 = 10_240;

/// A `struct timezone` for UTC.
pub(super) const UTC: [u8; 8] = [0; 8];
/// The offset of the children's user and system time in `struct tms`. The process's own times come first.
pub(super) const TMS_CHILDREN: u64 = 16;

const RUSAGE_BYTES: usize = 144;
const SYSINFO_BYTES: usize = 112;
const TIMEX_BYTES: usize = 208;

/// Splits a time into seconds and nanoseconds.
pub(super) const fn timespec(nanos: u64) -> (i64, i64) {
    (seconds(nanos), (nanos % NANOS_PER_SECOND).cast_signed())
}

/// Splits a time into seconds and microseconds.
pub(super) const fn timeval(nanos: u64) -> (i64, i64) {
    (seconds(nanos), (nanos % NANOS_PER_SECOND / NANOS_PER_MICRO).cast_signed())
}

/// Encodes the time table of the patched vDSO, which holds a `timespec` for each of the two clocks.
pub(super) const fn time_table(real_ns: u64, monotonic_ns: u64) -> [u64; 4] {
    [
        real_ns / NANOS_PER_SECOND,
        real_ns % NANOS_PER_SECOND,
        monotonic_ns / NANOS_PER_SECOND,
        monotonic_ns % NANOS_PER_SECOND,
    ]
}

pub(super) const fn seconds(nanos: u64) -> i64 {
    (nanos / NANOS_PER_SECOND).cast_signed()
}

pub(super) const fn ticks(nanos: u64) -> i64 {
    (nanos / NANOS_PER_TICK).cast_signed()
}

/// Encodes a `struct rusage` with this user time and an arbitrary peak of memory. All other fields are zero.
pub(super) fn rusage(user_time_ns: u64) -> [u8; RUSAGE_BYTES] {
    const UTIME_OFFSET: usize = 0;
    const MAXRSS_OFFSET: usize = 32;

    let mut usage = [0; RUSAGE_BYTES];
    put_timeval(&mut usage, UTIME_OFFSET, user_time_ns);
    put(&mut usage, MAXRSS_OFFSET, &RESIDENT_KIB.to_ne_bytes());
    usage
}

/// Encodes the `struct sysinfo` of a machine with 8 GiB of memory, half of it free.
pub(super) fn sysinfo(uptime_ns: u64) -> [u8; SYSINFO_BYTES] {
    const UPTIME_OFFSET: usize = 0;
    const TOTALRAM_OFFSET: usize = 32;
    const FREERAM_OFFSET: usize = 40;
    const PROCS_OFFSET: usize = 80;
    const MEM_UNIT_OFFSET: usize = 104;

    const MEMORY_BYTES: u64 = 8 << 30;
    const BYTES_PER_UNIT: u32 = 1;
    const PROCESS_COUNT: u16 = 100;

    let mut info = [0; SYSINFO_BYTES];
    put(&mut info, UPTIME_OFFSET, &seconds(uptime_ns).to_ne_bytes());
    put(&mut info, TOTALRAM_OFFSET, &MEMORY_BYTES.to_ne_bytes());
    put(&mut info, FREERAM_OFFSET, &(MEMORY_BYTES / 2).to_ne_bytes());
    put(&mut info, PROCS_OFFSET, &PROCESS_COUNT.to_ne_bytes());
    put(&mut info, MEM_UNIT_OFFSET, &BYTES_PER_UNIT.to_ne_bytes());
    info
}

/// Encodes the `struct timex` of a synchronized clock.
pub(super) fn timex(reading_ns: u64) -> [u8; TIMEX_BYTES] {
    const PRECISION_OFFSET: usize = 56;
    const TIME_OFFSET: usize = 72;
    const TICK_OFFSET: usize = 88;
    const PRECISION_MICROS: u64 = 1;

    let mut timex = [0; TIMEX_BYTES];
    put(&mut timex, PRECISION_OFFSET, &PRECISION_MICROS.to_ne_bytes());
    put_timeval(&mut timex, TIME_OFFSET, reading_ns);
    put(&mut timex, TICK_OFFSET, &(NANOS_PER_TICK / NANOS_PER_MICRO).to_ne_bytes());
    timex
}

fn put_timeval(structure: &mut [u8], offset: usize, nanos: u64) {
    let (seconds, micros) = timeval(nanos);
    put(structure, offset, [seconds, micros].map(i64::to_ne_bytes).as_flattened());
}

fn put(structure: &mut [u8], offset: usize, field: &[u8]) {
    structure[offset..][..field.len()].copy_from_slice(field);
}
