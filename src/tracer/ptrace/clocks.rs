//! Makes programs read their node's simulated clocks, both through system calls and through the vDSO.

use std::io;

use rand::{Rng as _, RngExt as _};

use super::pids::owner_of_clock;
use super::process::{Decision, OnTimeout, Parked, ProcessId, Thread, ThreadId, ThreadState, Waiting};
use super::registers::{Call, calls, start_at_prologue};
use super::vdso::{AT_ENTRY, AT_RANDOM, AT_SYSINFO_EHDR, ClockTable, PATCHES, auxiliary_entry};
use super::{Purpose, Tracer, stream, waits};
use crate::kernel::clocks::Clocks;
use crate::kernel::futexes;
use crate::kernel::polling::FREE_READS;
use gossip_gloomers_runtime::time::{Duration, Time};

/// The upper bound of each node's random wall-clock offset, in nanoseconds. Without an offset, programs that seed a
/// random generator from the time of day, such as `etcd`, would generate the same numbers on every node. The offset is
/// too small to show at microsecond resolution.
const MAX_CLOCK_ERROR_NS: u64 = 1_000;

/// Creates the nodes' clocks, each with a small random wall-clock offset.
pub(super) fn create(nodes: usize, seed: u64) -> Clocks {
    let mut clocks = Clocks::new(nodes);
    for node in 0..nodes {
        let error = stream(seed, Purpose::Clocks, node).random_range(0..MAX_CLOCK_ERROR_NS);
        clocks.skew(node, Time::ZERO, 0, Duration::from_nanos(error));
    }
    clocks
}

impl Tracer {
    /// Returns the node's `CLOCK_MONOTONIC` in nanoseconds.
    pub(super) fn monotonic_ns(&self, node: usize) -> u64 {
        self.clocks.monotonic_ns(node, self.now)
    }

    /// Reads a clock on behalf of a process, in nanoseconds. Returns `None` if the clock ID is unknown.
    fn reading(&self, process: ProcessId, clock: i32) -> Option<u64> {
        match clock {
            libc::CLOCK_PROCESS_CPUTIME_ID | libc::CLOCK_THREAD_CPUTIME_ID | ..0 => {
                let owner = owner_of_clock(clock)
                    .and_then(|owner| self.process_by_virtual_pid(self.processes[process].node, owner));
                Some(self.cpu_time_ns(owner.unwrap_or(process)))
            }
            _ => self.clocks.reading(self.processes[process].node, self.now, clock),
        }
    }

    /// Returns the simulated CPU time of a process: one millisecond plus the time since it started.
    pub(super) fn cpu_time_ns(&self, process: ProcessId) -> u64 {
        let state = self.now.since(self.processes[process].started_at);
        u64::try_from(state.as_nanos()).unwrap_or(u64::MAX).saturating_add(1_000_000)
    }

    /// Reads an absolute `timespec` on `clock` from the tracee, and converts it to the node's local time.
    pub(super) fn read_absolute_time(&self, thread: ThreadId, address: u64, clock: i32) -> io::Result<Option<Time>> {
        let Thread { process, node, .. } = self.threads[thread];
        let (seconds, nanos) = self.processes[process].memory.read_pair(address)?;
        if !(0..1_000_000_000).contains(&nanos) {
            return Err(io::Error::from_raw_os_error(libc::EFAULT));
        }
        // A time before the epoch has already passed.
        let wanted = Duration::from_secs(seconds.max(0).cast_unsigned())
            .saturating_add(Duration::from_nanos(nanos.cast_unsigned()));
        let wanted = u64::try_from(wanted.as_nanos()).unwrap_or(u64::MAX);
        let Some(reading) = self.reading(process, clock) else { return Ok(None) };
        Ok(Some(self.node_time(node) + Duration::from_nanos(wanted.saturating_sub(reading))))
    }

    /// Adjusts absolute waits and timers for a forward jump of a node's wall clock. The caller must then reschedule
    /// them.
    pub(super) fn set_forward(&mut self, node: usize, ahead: Duration) {
        self.follow_wall_clock(node, |due| due - ahead);
    }

    /// Sets a node's wall clock back. Waits and timers that end at an absolute wall-clock time last that much longer.
    pub fn set_clock_back(&mut self, node: usize, back: Duration) {
        let back = self.clocks.set_back(node, self.now, back);
        let node_time = self.node_time(node);
        // A deadline that has passed stays passed, even if its thread has not woken up yet.
        self.follow_wall_clock(node, |due| if due > node_time { due + back } else { due });
        self.reschedule(node);
    }

    /// Applies `moved` to the deadlines of a node's waits and timers that end at an absolute wall-clock time.
    fn follow_wall_clock(&mut self, node: usize, moved: impl Fn(Time) -> Time) {
        for thread in self.threads_of(node) {
            if let ThreadState::Parked(Parked { call, due: Some(due), .. }) = &mut self.threads[thread].state
                && has_wall_clock_deadline(call)
            {
                due.node_time = moved(due.node_time);
            }
        }
        self.timers.follow_wall_clock(node, moved);
    }

    /// Handles the system calls that read the time. A delayed call returns the time at which its thread wakes up.
    pub(super) fn clock_call(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let Some(result) = self.write_time(thread, call)? else { return Ok(Decision::Pass) };
        let due = self.clock_read_cost(thread).map(|cost| self.node_time(self.threads[thread].node) + cost);
        Ok(due
            .map_or(Decision::Return(result), |_| Decision::Park(Waiting::Time, due, OnTimeout::ReturnTime, Some(!0))))
    }

    /// Writes the time to a call's output buffer and returns the call's result, or `None` if the clock ID is unknown.
    pub(super) fn write_time(&self, thread: ThreadId, call: &Call) -> io::Result<Option<i64>> {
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
                // `struct tms` holds the user and system time of the process and of its children, in 10 ms ticks.
                let ticks = self.cpu_time_ns(process) / 10_000_000;
                if first != 0 {
                    memory.write_pair(first, (signed(ticks), 0))?;
                    memory.write_pair(first + 16, (0, 0))?;
                }
                signed(self.monotonic_ns(node) / 10_000_000)
            }
            libc::SYS_getrusage => {
                let mut usage = [0; 144];
                let (seconds, micros) = split(self.cpu_time_ns(process), 1_000);
                usage[..8].copy_from_slice(&seconds.to_ne_bytes());
                usage[8..16].copy_from_slice(&micros.to_ne_bytes());
                // `ru_maxrss`, in KiB. The value is arbitrary.
                usage[32..40].copy_from_slice(&10_240_i64.to_ne_bytes());
                memory.write(second, &usage)?;
                0
            }
            // `sysinfo` reports 8 GiB of memory, half of it free.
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

    /// Handles `adjtimex` and `clock_adjtime`. The clock appears synchronized, and attempts to change it fail.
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
        // Fill in a `struct timex` with the current time, a precision of 1 µs and a tick of 10 ms.
        let mut timex = [0_u8; 208];
        for (at, value) in
            [(56, 1), (72, reading / 1_000_000_000), (80, reading % 1_000_000_000 / 1_000), (88, 10_000_u64)]
        {
            timex[at..at + 8].copy_from_slice(&value.to_ne_bytes());
        }
        memory.write(address, &timex)?;
        Ok(self.back_off(thread, FREE_READS, Decision::Return(0)))
    }

    /// Patches the vDSO and the sources of randomness in a process that has just called `execve`.
    pub(super) fn replace_clock(&mut self, process: ProcessId) -> io::Result<()> {
        let auxiliary = std::fs::read(format!("/proc/{}/auxv", self.processes[process].pid))?;
        let node = self.processes[process].node;
        if let Some(address) = auxiliary_entry(&auxiliary, AT_RANDOM) {
            let mut bytes = [0; 16];
            self.nodes[node].rng.fill_bytes(&mut bytes);
            self.processes[process].memory.write(address, &bytes)?;
            // The kernel puts the random bytes directly above the auxiliary vector.
            self.processes[process].align_stack(address)?;
        }
        let entry = auxiliary_entry(&auxiliary, AT_ENTRY).unwrap_or_default();
        self.find_points(process, entry);
        // Reading symbols is slow, and a program without `RDRAND` or `RDSEED` has no `std::random_device` of its own.
        if self.find_random_instructions(process, entry) {
            self.replace_own_device(process, entry);
        }
        self.processes[process].clock_table = ClockTable::None;
        self.processes[process].reads_over_budget = 0;
        let Some(start) = auxiliary_entry(&auxiliary, AT_SYSINFO_EHDR) else { return Ok(()) };
        let Some(patches) = &*PATCHES else {
            return Err(io::Error::other(
                "cannot simulate the clock because this system's vDSO has an unsupported layout",
            ));
        };
        for (at, code) in &patches.writes {
            self.processes[process].memory.write(start + at, code)?;
        }
        start_at_prologue(self.processes[process].pid, start + patches.prologue)?;
        self.processes[process].clock_table = ClockTable::Fixed(start + patches.table);
        self.processes[process].table = [u64::MAX; 4];
        self.update_time_table(process)
    }

    /// Updates the time table that a process's vDSO reads, if the time has changed.
    pub(super) fn update_time_table(&mut self, process: ProcessId) -> io::Result<()> {
        let Some((address, budget)) = self.processes[process].table_location() else { return Ok(()) };
        let node = self.processes[process].node;
        let (real, monotonic) = (self.clocks.real_ns(node, self.now), self.monotonic_ns(node));
        let second = 1_000_000_000;
        let table = [real / second, real % second, monotonic / second, monotonic % second];
        if table == self.processes[process].table {
            return Ok(());
        }
        self.processes[process].table = table;
        let words = [budget.unwrap_or(0).cast_unsigned(), table[0], table[1], table[2], table[3]].map(u64::to_ne_bytes);
        let words = if budget.is_some() { &words[..] } else { &words[1..] };
        match self.processes[process].memory.write(address, words.as_flattened()) {
            // The process has been killed. A later wait reports its exit.
            Err(error) if error.kind() == io::ErrorKind::WriteZero || error.raw_os_error() == Some(libc::EIO) => Ok(()),
            written => written,
        }
    }
}

/// Returns whether a call waits until an absolute wall-clock time.
fn has_wall_clock_deadline(call: &Call) -> bool {
    call.number == libc::SYS_futex && futexes::has_wall_clock_deadline(call.arguments[1])
        || waits::has_wall_clock_deadline(call)
}

fn signed(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}
