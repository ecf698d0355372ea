//! The clocks that programs read, in system calls and in the vDSO: those of their node.
//!
//! The functions of the vDSO, by which a program reads the clock without a system call, are replaced in its memory:
//! some by instructions that copy the time from a table that the tracer writes, others by plain system calls.

use std::io;
use std::os::unix::fs::FileExt as _;
use std::sync::LazyLock;

use rand::Rng as _;
use smallvec::SmallVec;

use super::Tracer;
use super::budget::ClockTable;
use super::decide::FREE_READS;
use super::elf::Symbols;
use super::process::{Decision, OnTimeout, Parked, ProcessId, State, Thread, ThreadId, Waiting};
use super::registers::{BEGINNING, Call, FUNCTIONS, begin_at, calls, read_clock};
use super::waits;
use crate::kernel::futexes;
use gossip_gloomers_runtime::time::{Duration, Time};

/// Entries of the auxiliary vector.
const AT_RANDOM: u64 = 25;
const AT_SYSINFO_EHDR: u64 = 33;
const AT_ENTRY: u64 = 9;

/// What is written into a copy of the vDSO, by offset.
pub(super) struct Patches {
    writes: Vec<(u64, Vec<u8>)>,
    /// The code that reads the clock, and the table that follows it.
    pub(super) read_clock: u64,
    pub(super) table: u64,
    /// Where a program begins.
    beginning: u64,
    /// The function that tells the number of the processor.
    pub(super) get_cpu: Option<u64>,
}

/// The vDSO of this machine is the same in every process, but for its address.
pub(super) static PATCHES: LazyLock<Option<Patches>> = LazyLock::new(patches);

fn patches() -> Option<Patches> {
    let auxiliary = std::fs::read("/proc/self/auxv").ok()?;
    let start = auxiliary_entry(&auxiliary, AT_SYSINFO_EHDR)?;
    let maps = std::fs::read_to_string("/proc/self/maps").ok()?;
    let range = maps.lines().find(|line| line.ends_with("[vdso]"))?.split(' ').next()?;
    let end = u64::from_str_radix(range.split_once('-')?.1, 16).ok()?;
    let mut image = vec![0; usize::try_from(end - start).ok()?];
    let memory = std::fs::File::open("/proc/self/mem").ok()?;
    memory.read_exact_at(&mut image, start).ok()?;
    let symbols = Symbols::read(&memory, start).ok()?;
    let symbol = |name| symbols.find(name).map(|symbol| symbol.offset);
    // What follows the last byte of the file in its last page is free.
    let used = image.iter().rposition(|byte| *byte != 0)? + 1;
    let place = used.next_multiple_of(64);
    let code = read_clock();
    let table = place + code.len();
    let beginning = table + 32;
    if beginning + BEGINNING.len() > image.len() {
        return None;
    }
    let [read_clock, table, beginning] = [place, table, beginning].map(|place| place as u64);
    let mut writes = vec![(read_clock, code), (beginning, BEGINNING.to_vec())];
    for (name, function) in FUNCTIONS {
        let Some(at) = symbol(name) else { continue };
        let code = function.code(i32::try_from(at).ok()?, i32::try_from(place).ok()?);
        writes.push((at, code));
    }
    Some(Patches { writes, read_clock, table, beginning, get_cpu: symbol("__vdso_getcpu") })
}

/// An entry of an auxiliary vector.
fn auxiliary_entry(vector: &[u8], wanted: u64) -> Option<u64> {
    let mut numbers = vector.chunks_exact(8).map(|bytes| u64::from_ne_bytes(bytes.try_into().unwrap_or_default()));
    while let (Some(key), Some(value)) = (numbers.next(), numbers.next()) {
        if key == wanted {
            return Some(value);
        }
    }
    None
}

impl Tracer {
    /// Nanoseconds on the clock of a node that counts from its start.
    pub(super) fn monotonic_ns(&self, node: usize) -> u64 {
        self.clocks.monotonic_ns(node, self.now)
    }

    /// The reading of a clock by a process, in nanoseconds; `None` if there is no such clock.
    fn reading(&self, process: ProcessId, clock: i32) -> Option<u64> {
        match clock {
            libc::CLOCK_PROCESS_CPUTIME_ID | libc::CLOCK_THREAD_CPUTIME_ID | ..0 => Some(self.processor_ns(process)),
            _ => self.clocks.reading(self.processes[process].node, self.now, clock),
        }
    }

    /// The processor time of a process: as if it had computed since its start.
    fn processor_ns(&self, process: ProcessId) -> u64 {
        let state = self.now.since(self.processes[process].started_at);
        u64::try_from(state.as_nanos()).unwrap_or(u64::MAX).saturating_add(1_000_000)
    }

    /// Converts the absolute time at this address, on some clock of a node, to the time of the node.
    pub(super) fn absolute(&self, thread: ThreadId, address: u64, clock: i32) -> io::Result<Option<Time>> {
        let Thread { process, node, .. } = self.threads[thread];
        let (seconds, nanos) = self.processes[process].memory.read_pair(address)?;
        if !(0..1_000_000_000).contains(&nanos) {
            return Err(io::Error::from_raw_os_error(libc::EFAULT));
        }
        let seconds = u64::try_from(seconds).unwrap_or_default();
        let wanted = Duration::from_secs(seconds).saturating_add(nanoseconds(nanos));
        let wanted = u64::try_from(wanted.as_nanos()).unwrap_or(u64::MAX);
        let Some(reading) = self.reading(process, clock) else { return Ok(None) };
        Ok(Some(self.node_time(node) + Duration::from_nanos(wanted.saturating_sub(reading))))
    }

    /// The time of day of a node was set forward: who waits for one has to be rescheduled.
    pub(super) fn set_forward(&mut self, node: usize, ahead: Duration) {
        for thread in self.threads_of(node) {
            if let State::Parked(Parked { call, due: Some(due), .. }) = &mut self.threads[thread].state
                && is_until_time_of_day(call)
            {
                due.node_time = due.node_time - ahead;
            }
        }
        self.timers.set_forward(node, ahead);
    }

    /// Calls that ask for the time. One that has to sleep tells the time at which it wakes.
    pub(super) fn clock_call(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let Some(result) = self.tell_time(thread, call)? else { return Ok(Decision::Pass) };
        let due = self.cost_of_reading(thread).map(|cost| self.node_time(self.threads[thread].node) + cost);
        Ok(due.map_or(Decision::Return(result), |_| Decision::Park(Waiting::Time, due, OnTimeout::TellTime, Some(!0))))
    }

    /// Writes the time where a call wants it, and returns its result; `None` if there is no such clock.
    pub(super) fn tell_time(&self, thread: ThreadId, call: &Call) -> io::Result<Option<i64>> {
        let Thread { process, node, .. } = self.threads[thread];
        let [first, second, ..] = call.arguments;
        let memory = &self.processes[process].memory;
        let real = self.clocks.real_ns(node, self.now);
        let split = |ns: u64, unit: u64| (signed(ns / 1_000_000_000), signed(ns % 1_000_000_000 / unit));
        let result = match call.number {
            libc::SYS_clock_gettime => {
                let Some(reading) = self.reading(process, first as i32) else { return Ok(None) };
                memory.write_pair(second, split(reading, 1))?;
                0
            }
            libc::SYS_gettimeofday => {
                if first != 0 {
                    memory.write_pair(first, split(real, 1_000))?;
                }
                if second != 0 {
                    memory.write(second, &[0; 8])?;
                }
                0
            }
            calls::SYS_time => {
                let seconds = signed(real / 1_000_000_000);
                if first != 0 {
                    memory.write(first, &seconds.to_ne_bytes())?;
                }
                seconds
            }
            libc::SYS_times => {
                // In ticks of 10 ms: its own time as a user, and as the system, and the same of its children.
                let ticks = self.processor_ns(process) / 10_000_000;
                if first != 0 {
                    memory.write_pair(first, (signed(ticks), 0))?;
                    memory.write_pair(first + 16, (0, 0))?;
                }
                signed(self.monotonic_ns(node) / 10_000_000)
            }
            libc::SYS_getrusage => {
                let mut usage = [0; 144];
                let (seconds, micros) = split(self.processor_ns(process), 1_000);
                usage[..8].copy_from_slice(&seconds.to_ne_bytes());
                usage[8..16].copy_from_slice(&micros.to_ne_bytes());
                // Its peak memory, in KiB: an arbitrary number.
                usage[32..40].copy_from_slice(&10_240_i64.to_ne_bytes());
                memory.write(second, &usage)?;
                0
            }
            // A machine of 8 GiB, half of it free.
            _ => {
                let mut info = [0; 112];
                info[..8].copy_from_slice(&(self.monotonic_ns(node) / 1_000_000_000).to_ne_bytes());
                info[32..40].copy_from_slice(&(8_u64 << 30).to_ne_bytes());
                info[40..48].copy_from_slice(&(4_u64 << 30).to_ne_bytes());
                info[80..82].copy_from_slice(&100_u16.to_ne_bytes());
                info[104..108].copy_from_slice(&1_u32.to_ne_bytes());
                memory.write(first, &info)?;
                0
            }
        };
        Ok(Some(result))
    }

    /// `adjtimex` and `clock_adjtime`: a clock that needs no adjustment, and that a program cannot change.
    pub(super) fn adjust_call(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let process = self.threads[thread].process;
        let [first, second, ..] = call.arguments;
        let (clock, address) =
            if call.number == libc::SYS_adjtimex { (libc::CLOCK_REALTIME, first) } else { (first as i32, second) };
        let memory = &self.processes[process].memory;
        if !matches!(memory.read_u32(address)?, 0 | libc::ADJ_OFFSET_SS_READ) {
            return Ok(Decision::Return(-i64::from(libc::EPERM)));
        }
        let Some(reading) = self.reading(process, clock) else { return Ok(Decision::Pass) };
        // The struct `timex`: the clock's precision is 1 us, and a tick is 10 ms.
        let mut timex = [0_u8; 208];
        for (at, value) in
            [(56, 1), (72, reading / 1_000_000_000), (80, reading % 1_000_000_000 / 1_000), (88, 10_000_u64)]
        {
            timex[at..at + 8].copy_from_slice(&value.to_ne_bytes());
        }
        memory.write(address, &timex)?;
        Ok(self.back_off(thread, FREE_READS, Decision::Return(0)))
    }

    /// Prepares a process that has just executed a program: patches its vDSO and its random bytes.
    pub(super) fn replace_clock(&mut self, process: ProcessId) -> io::Result<()> {
        let auxiliary = std::fs::read(format!("/proc/{}/auxv", self.processes[process].pid))?;
        let node = self.processes[process].node;
        if let Some(address) = auxiliary_entry(&auxiliary, AT_RANDOM) {
            let mut bytes = [0; 16];
            self.nodes[node].rng.fill_bytes(&mut bytes);
            self.processes[process].memory.write(address, &bytes)?;
        }
        let entry = auxiliary_entry(&auxiliary, AT_ENTRY).unwrap_or_default();
        self.find_functions(process, entry);
        // Symbols take long to read, and a program without these instructions has no such device.
        if self.find_random_instructions(process, entry) {
            self.replace_own_device(process, entry);
        }
        self.processes[process].clock_table = ClockTable::None;
        self.processes[process].slow_readings = 0;
        let Some(start) = auxiliary_entry(&auxiliary, AT_SYSINFO_EHDR) else { return Ok(()) };
        let Some(patches) = &*PATCHES else {
            return Err(io::Error::other("the clock of this system (its vDSO) has an unknown form"));
        };
        for (at, code) in &patches.writes {
            self.processes[process].memory.write(start + at, code)?;
        }
        begin_at(self.processes[process].pid, start + patches.beginning)?;
        self.processes[process].clock_table = ClockTable::Fixed(start + patches.table);
        self.processes[process].table = [u64::MAX; 4];
        self.show_time(process)
    }

    /// Writes the time into the table of a process, if it has changed.
    pub(super) fn show_time(&mut self, process: ProcessId) -> io::Result<()> {
        let Some((address, budget)) = self.processes[process].place_of_table() else { return Ok(()) };
        let node = self.processes[process].node;
        let (real, monotonic) = (self.clocks.real_ns(node, self.now), self.monotonic_ns(node));
        let second = 1_000_000_000;
        let table = [real / second, real % second, monotonic / second, monotonic % second];
        if table == self.processes[process].table {
            return Ok(());
        }
        self.processes[process].table = table;
        let words = budget.map(i64::cast_unsigned).into_iter().chain(table);
        let bytes: SmallVec<[u8; 64]> = words.flat_map(u64::to_ne_bytes).collect();
        match self.processes[process].memory.write(address, &bytes) {
            // It has been killed, which its end will tell.
            Err(error) if error.kind() == io::ErrorKind::WriteZero || error.raw_os_error() == Some(libc::EIO) => Ok(()),
            written => written,
        }
    }
}

/// Whether a call waits until a time of day.
fn is_until_time_of_day(call: &Call) -> bool {
    call.number == libc::SYS_futex && futexes::is_until_time_of_day(call.arguments[1])
        || waits::is_until_time_of_day(call)
}

fn signed(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

fn nanoseconds(nanos: i64) -> Duration {
    Duration::from_nanos(u64::try_from(nanos).unwrap_or_default())
}
