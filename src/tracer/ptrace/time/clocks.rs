//! Makes programs read their node's simulated clocks, both through system calls and through the vDSO.

mod layout;

use std::io;

use rand::{Rng as _, RngExt as _};

use crate::kernel::clocks::Clocks;
use crate::kernel::futexes;
use crate::kernel::polling::FREE_READS;
use crate::ptrace::blocking::pids::owner_of_clock;
use crate::ptrace::blocking::waits;
use crate::ptrace::executables::vdso::{
    AT_ENTRY, AT_RANDOM, AT_SYSINFO_EHDR, ClockTable, PATCHES, UNWRITTEN_TABLE, auxiliary_entry,
};
use crate::ptrace::host::memory::{Memory, VALID_NANOS};
use crate::ptrace::host::registers::{Call, calls, start_at_prologue};
use crate::ptrace::records::process::{
    Decision, OnTimeout, Parked, Process, ProcessId, Thread, ThreadId, ThreadState, Waiting,
};
use crate::ptrace::{Purpose, Tracer, stream};
use gossip_gloomers_runtime::time::{Duration, Time};
pub(crate) use layout::{NANOS_PER_SECOND, NANOS_PER_TICK, RESIDENT_KIB};

/// The upper bound of each node's random wall-clock offset, in nanoseconds. Without an offset, programs that seed a
/// random generator from the time of day, such as `etcd`, would generate the same numbers on every node. The offset is
/// too small to show at microsecond resolution.
const MAX_CLOCK_ERROR_NS: u64 = 1_000;
/// The CPU time of a process that has just started.
const INITIAL_CPU_TIME_NS: u64 = 1_000_000;
/// The signal mask that blocks every signal.
const BLOCK_ALL_SIGNALS: u64 = !0;
/// The number of random bytes to which `AT_RANDOM` points in the auxiliary vector.
const AT_RANDOM_BYTES: usize = 16;

/// Creates the nodes' clocks, each with a small random wall-clock offset.
pub(crate) fn create(nodes: usize, seed: u64) -> Clocks {
    let mut clocks = Clocks::new(nodes);
    for node in 0..nodes {
        let error = stream(seed, Purpose::Clocks, node).random_range(0..MAX_CLOCK_ERROR_NS);
        clocks.skew(node, Time::ZERO, 0, Duration::from_nanos(error));
    }
    clocks
}

/// Reads an absolute `timespec` in nanoseconds, saturating at `u64::MAX`.
fn read_deadline_ns(memory: &Memory, address: u64) -> io::Result<u64> {
    let (seconds, nanos) = memory.read_pair(address)?;
    if !VALID_NANOS.contains(&nanos) {
        // `on_call` reacts to `EFAULT` by leaving the call to the kernel, which rejects the invalid time.
        return Err(io::Error::from_raw_os_error(libc::EFAULT));
    }
    // A time before the epoch has already passed.
    let seconds = seconds.max(0).cast_unsigned();
    Ok(seconds.saturating_mul(NANOS_PER_SECOND).saturating_add(nanos.cast_unsigned()))
}

/// Fills the buffers of `gettimeofday`, either of which may be null.
fn write_time_of_day(memory: &Memory, time_buffer: u64, zone_buffer: u64, real_ns: u64) -> io::Result<()> {
    if time_buffer != 0 {
        memory.write_pair(time_buffer, layout::timeval(real_ns))?;
    }
    if zone_buffer != 0 {
        memory.write(zone_buffer, &layout::UTC)?;
    }
    Ok(())
}

/// Fills the `struct tms` at `buffer`, unless that is null.
fn write_cpu_times(memory: &Memory, buffer: u64, cpu_time_ns: u64) -> io::Result<()> {
    if buffer != 0 {
        // All CPU time counts as the user time of the process itself.
        memory.write_pair(buffer, (layout::ticks(cpu_time_ns), 0))?;
        memory.write_pair(buffer + layout::TMS_CHILDREN, (0, 0))?;
    }
    Ok(())
}

impl Tracer {
    /// Returns the node's `CLOCK_MONOTONIC` in nanoseconds.
    pub(crate) fn monotonic_ns(&self, node: usize) -> u64 {
        self.clocks.monotonic_ns(node, self.now)
    }

    /// Reads a clock on behalf of a process, in nanoseconds. Returns `None` if the clock ID is unknown.
    fn reading(&self, process: ProcessId, clock: i32) -> Option<u64> {
        let node = self.processes[process].node;
        match clock {
            // A negative ID names the CPU clock of a specific process or thread.
            libc::CLOCK_PROCESS_CPUTIME_ID | libc::CLOCK_THREAD_CPUTIME_ID | ..0 => {
                let named_process = owner_of_clock(clock).and_then(|pid| self.process_by_virtual_pid(node, pid));
                // CPU time is simulated per process. A clock that names none shows the caller's.
                Some(self.cpu_time_ns(named_process.unwrap_or(process)))
            }
            _ => self.clocks.reading(node, self.now, clock),
        }
    }

    /// Returns the simulated CPU time of a process: one millisecond plus the time since it started.
    pub(crate) fn cpu_time_ns(&self, process: ProcessId) -> u64 {
        let age = self.now.since(self.processes[process].started_at);
        u64::try_from(age.as_nanos()).unwrap_or(u64::MAX).saturating_add(INITIAL_CPU_TIME_NS)
    }

    /// Reads an absolute `timespec` on `clock` from the tracee, and converts it to the node's local time. Returns
    /// `None` if the clock ID is unknown.
    pub(crate) fn read_absolute_time(&self, thread: ThreadId, address: u64, clock: i32) -> io::Result<Option<Time>> {
        let Thread { process, node, .. } = self.threads[thread];
        let wanted_ns = read_deadline_ns(&self.processes[process].memory, address)?;
        let Some(reading) = self.reading(process, clock) else { return Ok(None) };
        Ok(Some(self.node_time(node) + Duration::from_nanos(wanted_ns.saturating_sub(reading))))
    }

    /// Adjusts absolute waits and timers for a forward jump of a node's wall clock. The caller must then reschedule
    /// them.
    pub(crate) fn set_forward(&mut self, node: usize, ahead: Duration) {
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
    pub(crate) fn clock_call(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let written = self.write_time(thread, call)?;
        // An unknown clock is left to the kernel.
        let Some(result) = written else { return Ok(Decision::Pass) };
        let cost = self.charge_clock_read(thread);
        let Some(cost) = cost else { return Ok(Decision::Return(result)) };

        let due = self.node_time(self.threads[thread].node) + cost;
        Ok(Decision::Park {
            waiting: Waiting::Time,
            due: Some(due),
            on_timeout: OnTimeout::ReturnTime,
            // A real clock read never fails with `EINTR`.
            mask: Some(BLOCK_ALL_SIGNALS),
        })
    }

    /// Writes the time to a call's output buffer and returns the call's result, or `None` if the clock ID is unknown.
    pub(crate) fn write_time(&self, thread: ThreadId, call: &Call) -> io::Result<Option<i64>> {
        let Thread { process, node, .. } = self.threads[thread];
        let memory = &self.processes[process].memory;
        let result = match (call.number, call.arguments) {
            (libc::SYS_clock_gettime, [clock, buffer, ..]) => {
                let Some(reading) = self.reading(process, clock as i32) else { return Ok(None) };
                memory.write_pair(buffer, layout::timespec(reading))?;
                0
            }
            (libc::SYS_gettimeofday, [time_buffer, zone_buffer, ..]) => {
                write_time_of_day(memory, time_buffer, zone_buffer, self.clocks.real_ns(node, self.now))?;
                0
            }
            (calls::SYS_time, [buffer, ..]) => {
                let seconds = layout::seconds(self.clocks.real_ns(node, self.now));
                if buffer != 0 {
                    memory.write(buffer, &seconds.to_ne_bytes())?;
                }
                seconds
            }
            (libc::SYS_times, [buffer, ..]) => {
                write_cpu_times(memory, buffer, self.cpu_time_ns(process))?;
                layout::ticks(self.monotonic_ns(node))
            }
            (libc::SYS_getrusage, [_, buffer, ..]) => {
                memory.write(buffer, &layout::rusage(self.cpu_time_ns(process)))?;
                0
            }
            // The only other call that reads the time is `sysinfo`.
            (_, [buffer, ..]) => {
                memory.write(buffer, &layout::sysinfo(self.monotonic_ns(node)))?;
                0
            }
        };
        Ok(Some(result))
    }

    /// Handles `adjtimex` and `clock_adjtime`. The clock appears synchronized, and attempts to change it fail.
    pub(crate) fn adjust_call(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let process = self.threads[thread].process;
        let (clock, address) = match (call.number, call.arguments) {
            (libc::SYS_adjtimex, [address, ..]) => (libc::CLOCK_REALTIME, address),
            // The call is `clock_adjtime`.
            (_, [clock, address, ..]) => (clock as i32, address),
        };
        let memory = &self.processes[process].memory;

        // `modes` is the first field of `struct timex`.
        let modes = memory.read_u32(address)?;
        let only_reads = matches!(modes, 0 | libc::ADJ_OFFSET_SS_READ);
        if !only_reads {
            return Ok(Decision::Return(-i64::from(libc::EPERM)));
        }

        // An unknown clock is left to the kernel.
        let Some(reading) = self.reading(process, clock) else { return Ok(Decision::Pass) };
        memory.write(address, &layout::timex(reading))?;
        // A program may repeat the call until the clock advances.
        Ok(self.back_off(thread, FREE_READS, Decision::Return(0)))
    }

    /// Patches the vDSO and the sources of randomness in a process that has just called `execve`. Also aligns its
    /// stack, and loads the points at which its threads may be switched.
    pub(crate) fn instrument_program(&mut self, process: ProcessId) -> io::Result<()> {
        let auxiliary = std::fs::read(format!("/proc/{}/auxv", self.processes[process].pid))?;
        if let Some(address) = auxiliary_entry(&auxiliary, AT_RANDOM) {
            self.replace_auxiliary_random(process, address)?;
            // The kernel puts the random bytes directly above the auxiliary vector.
            self.processes[process].align_stack(address)?;
        }

        // Linux gives every program an `AT_ENTRY`, which shows where its code has been loaded.
        let entry = auxiliary_entry(&auxiliary, AT_ENTRY).unwrap_or_default();
        self.find_points(process, entry);
        let has_random_instructions = self.trap_random_instructions(process, entry);
        // Reading symbols is slow, and a program without `RDRAND` or `RDSEED` has no `std::random_device` of its own.
        if has_random_instructions {
            self.replace_own_device(process, entry);
        }
        self.patch_vdso_clock(process, &auxiliary)
    }

    /// Overwrites the kernel's `AT_RANDOM` bytes at `address` with bytes from the node's seeded generator.
    fn replace_auxiliary_random(&mut self, process: ProcessId, address: u64) -> io::Result<()> {
        let Process { node, memory, .. } = &self.processes[process];
        let mut bytes = [0; AT_RANDOM_BYTES];
        self.nodes[*node].rng.fill_bytes(&mut bytes);
        memory.write(address, &bytes)
    }

    /// Makes the vDSO of a newly executed program, if it has one, read the time from the tracer's table.
    fn patch_vdso_clock(&mut self, process: ProcessId, auxiliary: &[u8]) -> io::Result<()> {
        // `execve` has unmapped the former program's table and its budget of reads.
        self.processes[process].clock_table = ClockTable::None;
        self.processes[process].reads_over_budget = 0;

        let Some(start) = auxiliary_entry(auxiliary, AT_SYSINFO_EHDR) else { return Ok(()) };
        let Some(patches) = &*PATCHES else {
            return Err(io::Error::other(
                "cannot simulate the clock because this system's vDSO has an unsupported layout",
            ));
        };

        for (offset, code) in &patches.writes {
            self.processes[process].memory.write(start + offset, code)?;
        }
        // On ARM64, the patches include code that must run before the program does.
        start_at_prologue(self.processes[process].pid, start + patches.prologue)?;
        self.move_time_table(process, ClockTable::Fixed(start + patches.table))
    }

    /// Records a new location of a process's time table, and writes the current time there.
    pub(super) fn move_time_table(&mut self, process: ProcessId, location: ClockTable) -> io::Result<()> {
        self.processes[process].clock_table = location;
        self.processes[process].table = UNWRITTEN_TABLE;
        self.update_time_table(process)
    }

    /// Updates the time table that a process's vDSO reads, if the time has changed.
    pub(crate) fn update_time_table(&mut self, process: ProcessId) -> io::Result<()> {
        let Process { node, clock_table, .. } = self.processes[process];
        if clock_table == ClockTable::None {
            return Ok(());
        }
        let table = layout::time_table(self.clocks.real_ns(node, self.now), self.monotonic_ns(node));
        if table == self.processes[process].table {
            return Ok(());
        }
        self.processes[process].table = table;

        match self.processes[process].write_time_table() {
            // The process has been killed. A later wait reports its exit.
            Err(error) if error.kind() == io::ErrorKind::WriteZero || error.raw_os_error() == Some(libc::EIO) => Ok(()),
            written => written,
        }
    }
}

/// Returns whether a call waits until an absolute wall-clock time.
fn has_wall_clock_deadline(call: &Call) -> bool {
    let [_, operation, ..] = call.arguments;
    let is_wall_clock_futex = call.number == libc::SYS_futex && futexes::has_wall_clock_deadline(operation);
    is_wall_clock_futex || waits::has_wall_clock_deadline(call)
}
