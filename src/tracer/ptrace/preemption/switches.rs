//! Switches threads at points between their system calls, to expose races that occur on a machine with several CPUs.
//!
//! Normally a thread runs until its next system call, so the code in between appears atomic and a missing lock goes
//! unnoticed. This module sets a breakpoint at a randomly chosen [point]. The thread that hits it is suspended while
//! other threads run. Sometimes the thread is first single-stepped, which finds further points. Most function calls are
//! stepped over, because a step takes 15 µs and a function may run millions of instructions.
//!
//! [point]: crate::ptrace::executables::preemption_points

use std::io;
use std::ops::RangeInclusive;

use chacha20::ChaCha8Rng;
use rand::RngExt as _;

use crate::ptrace::dispatch::filter::WRITES;
use crate::ptrace::dispatch::work::Work;
use crate::ptrace::executables::breakpoints::Breakpoint;
use crate::ptrace::executables::elf::FileCache;
use crate::ptrace::executables::preemption_points::{FilePoints, Kind, Points};
use crate::ptrace::host::registers::{AFTER_BREAKPOINT, BREAKPOINT, Call, on_step};
use crate::ptrace::host::system::{self, STEPPED, Until};
use crate::ptrace::records::process::{
    OnTimeout, Parked, Process, ProcessId, Resume, Thread, ThreadId, ThreadState, Waiting,
};
use crate::ptrace::{Purpose, Tracer, stream};
use crate::{Switch, Threads};
use gossip_gloomers_runtime::time::{Duration, Time};

/// A breakpoint is set on one in this many turns of a thread.
const BREAKPOINT_ONE_IN: u32 = 16;
/// The maximum number of breakpoints per process. Old ones are replaced, because most functions are never called.
const MAX_BREAKPOINTS: usize = 16;
/// A thread takes fewer than 2^8 steps through known points. Each breakpoint's bound is a random power of two, so that
/// small step counts are as likely as large ones.
const MAX_STEP_BITS: u32 = 8;
/// The budget for single steps at the start of a run. That many steps take about 0.1 s of real time.
const INITIAL_STEPS: i64 = 6_000;
/// Each breakpoint that is set allows this many more steps, so that steps remain a small share of a long run.
const STEPS_PER_BREAKPOINT: i64 = 2;
/// One in this many function calls is stepped into instead of over.
const STEP_INTO_ONE_IN: u32 = 8;
/// The maximum time for which a thread is suspended, in nanoseconds, as on a busy machine. It must exceed the 5 ms
/// after which a Python thread asks for the interpreter's lock.
const MAX_SUSPENSION_NS: u64 = 20_000_000;
/// The bound of each suspension is the maximum, halved up to this many times.
const MAX_HALVINGS: u32 = 3;
/// The budget for the suspensions of a node's threads at the start, so that even a short test finds races.
const INITIAL_SUSPENSION: Duration = Duration::from_secs(1);
/// Beyond that, a node's threads are suspended for at most one part in this many of the time, so that it keeps up.
const SUSPENSION_ONE_IN: u32 = 8;
/// Preemption ends once threads have spun this often while another thread was suspended, perhaps with a spin lock. It
/// takes 100 ms of CPU time to recognize each spin.
const MAX_SPINS: u32 = 10;
/// How long one node stays busy. Only the threads of the busy node lose their CPU in system calls.
const BUSY_PERIOD: Duration = Duration::from_millis(100);
/// How long a thread loses its CPU to the thread that it has woken. The minimum lets the woken thread get to work.
const WAKE_DELAYS: RangeInclusive<Duration> = Duration::from_micros(100)..=Duration::from_micros(300);
/// The delay of the first write to stdout in a busy period. Meanwhile other threads get ready to write too, which takes
/// 5 ms in Python and two [extended sleeps](EXTENDED_SLEEP) in Go.
const FIRST_WRITE_DELAYS: RangeInclusive<Duration> = Duration::from_millis(6)..=Duration::from_millis(10);
/// The lengths of the sleeps with which a thread polls its process. With several CPUs, Go's monitor thread sleeps for
/// 20 µs dozens of times after each message, which would be four fifths of all system calls.
const POLLING_SLEEPS: RangeInclusive<Duration> = Duration::from_micros(10)..=Duration::from_micros(50);
/// The length to which such a sleep is extended.
const EXTENDED_SLEEP: Duration = Duration::from_micros(2_500);

/// The state of random thread switching.
pub(crate) struct Switches {
    /// The number of CPUs that programs see. With one CPU, threads are never switched.
    pub(crate) cpus: u32,
    /// The number of single steps that the run has left. A thread that is being stepped may overdraw it.
    run_steps_left: i64,
    /// See [`MAX_SPINS`].
    spins: u32,
    /// Whether threads are suspended only where a plan asks for it.
    is_fixed: bool,
    /// The suspensions so far, each with its time and its node.
    log: Vec<(Time, usize, Switch)>,
    busy: BusyPeriod,
    nodes: Vec<NodeSwitches>,
    rng: ChaCha8Rng,
    files: FileCache<FilePoints>,
}

/// The way in which a thread that is being single-stepped goes on.
enum NextMove {
    Step,
    Suspend,
    RunFreely,
}

/// See [`BUSY_PERIOD`].
#[derive(Default)]
struct BusyPeriod {
    node: usize,
    until: Time,
    /// Whether the node has written to stdout during the period.
    has_written: bool,
}

#[derive(Debug, Clone, Default)]
struct NodeSwitches {
    threads: Threads,
    /// The sum of all suspensions.
    suspended: Duration,
    /// The ends of the latest suspensions.
    ends: Vec<Time>,
    /// The thread whose sleep is extended, and the time on the node's clock until which it asked to sleep.
    poller: Option<(ThreadId, Time)>,
    /// Whether that sleep was cut short, so that the next one must not be extended.
    skips_next_extension: bool,
}

impl NodeSwitches {
    fn has_suspended_thread(&self, now: Time) -> bool {
        self.ends.iter().any(|end| *end >= now)
    }

    fn record_suspension(&mut self, length: Duration, end: Time) {
        self.threads = Threads::Preempted;
        self.suspended += length;
        self.ends.push(end);
    }

    fn forget_ended_suspensions(&mut self, now: Time) {
        self.ends.retain(|end| *end > now);
    }
}

impl Switches {
    pub(crate) fn new(seed: u64, nodes: usize) -> Self {
        Self {
            cpus: 1,
            run_steps_left: INITIAL_STEPS,
            spins: 0,
            is_fixed: false,
            log: Vec::new(),
            busy: BusyPeriod::default(),
            nodes: vec![NodeSwitches::default(); nodes],
            rng: stream(seed, Purpose::Switches, 0),
            files: FileCache::new(),
        }
    }

    /// Returns whether another thread of a node may be suspended.
    fn may_suspend(&self, node: usize, now: Time) -> bool {
        let NodeSwitches { suspended: total_suspension, ends, .. } = &self.nodes[node];
        // One CPU stays free, or no thread could overtake the suspended ones.
        let occupied_cpus = ends.iter().filter(|end| **end > now).count();
        let leaves_cpu_free = occupied_cpus + 1 < self.cpus as usize;
        // Suspensions take only a share of the time, so that the node keeps up with its work.
        let time_budget = INITIAL_SUSPENSION + now.since(Time::ZERO) / SUSPENSION_ONE_IN;
        // A thread may spin while it waits for a suspended one, and each spin is slow to recognize.
        let can_afford_spin = self.spins < MAX_SPINS;
        leaves_cpu_free && *total_suspension < time_budget && can_afford_spin
    }

    /// Records `address` as a candidate for later breakpoints, and charges a single step through it to the budgets of
    /// the thread and of the run. Returns false, and charges nothing, if they do not allow the step.
    fn try_charge_step(&mut self, points: &Points, address: u64, thread_steps_left: &mut u32) -> bool {
        let is_new = points.learn(address);
        // Always explore new instructions in the program's main code and in map writes. Such a step is free for the
        // thread, and may make the run's budget negative.
        if is_new && points.kind_at(address) != Some(Kind::Other) {
            self.run_steps_left -= 1;
            return true;
        }

        let is_affordable = *thread_steps_left > 0 && self.run_steps_left > 0;
        if is_affordable {
            *thread_steps_left -= 1;
            self.run_steps_left -= 1;
        }
        is_affordable
    }

    /// Decides whether to step over a call of a function of this kind. Go's runtime is never stepped into.
    fn sample_step_over(&mut self, callee: Option<Kind>) -> bool {
        callee == Some(Kind::Runtime) || !self.rng.random_ratio(1, STEP_INTO_ONE_IN)
    }

    /// Samples the length of a suspension.
    fn sample_suspension(&mut self) -> Duration {
        let bound_ns = MAX_SUSPENSION_NS >> self.rng.random_range(0..=MAX_HALVINGS);
        Duration::from_nanos(self.rng.random_range(0..bound_ns))
    }

    /// Records that a thread of a node had to be interrupted.
    pub(super) fn on_spin(&mut self, node: usize, now: Time) {
        self.spins += u32::from(self.nodes[node].has_suspended_thread(now));
    }

    /// Samples a delay for a `FUTEX_WAKE` or a write to stdout. Both wake another thread, which on a loaded machine
    /// often takes the caller's CPU.
    ///
    /// Only one node at a time is treated as loaded. Returns `None` for the other nodes, for all other calls, and if
    /// only one CPU is simulated.
    pub(super) fn sample_wake_delay(&mut self, node: usize, call: &Call, now: Time) -> Option<Duration> {
        let [fd, futex_operation, ..] = call.arguments;
        let writes_stdout = WRITES.contains(&call.number) && fd == libc::STDOUT_FILENO as u64;
        let wakes_futex =
            call.number == libc::SYS_futex && futex_operation as i32 & libc::FUTEX_CMD_MASK == libc::FUTEX_WAKE;
        if self.cpus > 1 && (writes_stdout || wakes_futex) {
            self.sample_busy_delay(node, writes_stdout, now)
        } else {
            None
        }
    }

    /// Samples the delay of a waking call if `node` is the busy one. First picks a new busy node if that is due.
    fn sample_busy_delay(&mut self, node: usize, writes_stdout: bool, now: Time) -> Option<Duration> {
        if now >= self.busy.until {
            let busy_node = self.rng.random_range(0..self.nodes.len());
            self.busy = BusyPeriod { node: busy_node, until: now + BUSY_PERIOD, has_written: false };
        }
        if self.busy.node != node {
            return None;
        }

        let is_first_write = writes_stdout && !self.busy.has_written;
        self.busy.has_written |= writes_stdout;
        Some(self.rng.random_range(if is_first_write { FIRST_WRITE_DELAYS } else { WAKE_DELAYS }))
    }
}

impl Tracer {
    /// Sets how many CPUs, from 1 to 64, are visible to programs that start after this call. With more than one CPU,
    /// threads are also switched at random points between system calls.
    pub fn set_cpus(&mut self, cpus: u32) {
        self.switches.cpus = cpus.clamp(1, 64);
    }

    /// Returns whether a node has had several threads so far, and whether they were preempted.
    #[must_use]
    pub fn threads(&self, node: usize) -> Threads {
        self.switches.nodes[node].threads
    }

    /// Stops suspending threads at random points.
    pub const fn fix_switches(&mut self) {
        self.switches.is_fixed = true;
    }

    /// Suspends the next thread that reaches the switch's instruction, in each process of a node that has it.
    pub fn plan_switch(&mut self, node: usize, Switch { address, code, length }: Switch) {
        for process in self.nodes[node].processes.clone() {
            let address = self.processes[process].points.in_process(address);
            if self.code_at(process, address) == Some(code) {
                self.set_breakpoint(process, address, 0, Some(length));
            }
        }
    }

    /// Returns the suspensions so far, each with its time and its node.
    #[must_use]
    pub fn switches(&self) -> &[(Time, usize, Switch)] {
        &self.switches.log
    }

    /// Returns the bytes at an address within a process's executable, as they are without breakpoints.
    fn code_at(&self, process: ProcessId, address: u64) -> Option<u64> {
        let Process { memory, breakpoints, points, .. } = &self.processes[process];
        let is_in_executable = points.kind_at(address).is_some();
        if !is_in_executable {
            return None;
        }

        let mut code: [u8; size_of::<u64>()] = memory.read(address).ok()?;
        // Undo each breakpoint that starts within these bytes. One that starts after them changes nothing.
        for breakpoint in breakpoints {
            let Some(offset) = breakpoint.address.checked_sub(address) else { continue };
            for (byte, former) in code.iter_mut().skip(offset as usize).zip(breakpoint.former) {
                *byte = former;
            }
        }
        Some(u64::from_be_bytes(code))
    }

    /// Loads the points of a newly executed program whose entry point is loaded at `entry`.
    pub(crate) fn find_points(&mut self, process: ProcessId, entry: u64) {
        let Process { pid, breakpoints, points, .. } = &mut self.processes[process];
        breakpoints.clear();
        // With one CPU, threads are never switched, so no points are needed.
        let file = if self.switches.cpus > 1 {
            self.switches.files.get_or_compute(format!("/proc/{pid}/exe"), FilePoints::read)
        } else {
            None
        };
        *points = Points::new(file.unwrap_or_default(), entry);
    }

    /// Returns when a thread's sleep ends, given its `requested_end`. Both times are on the node's clock.
    ///
    /// A [polling sleep](POLLING_SLEEPS) is extended, and recorded so that [`Tracer::before_turn`] can cut it short.
    pub(crate) fn extend_polling_sleep(&mut self, thread: ThreadId, call: &Call, requested_end: Time) -> Time {
        let node = self.threads[thread].node;
        // If the caller wants the remaining time, an interrupted sleep would report more than it was asked to take.
        let [_, remaining_address, ..] = call.arguments;
        let is_plain_sleep = call.number == libc::SYS_nanosleep && remaining_address == 0;
        if !is_plain_sleep {
            return requested_end;
        }
        // The extension is meant for a monitor of other threads, such as Go's, which polls often with several CPUs.
        if self.switches.cpus == 1 || self.threads(node) == Threads::Single {
            return requested_end;
        }
        let node_time = self.node_time(node);
        if !POLLING_SLEEPS.contains(&requested_end.since(node_time)) {
            return requested_end;
        }

        let switches = &mut self.switches.nodes[node];
        // The sleep after one that was cut short keeps its length.
        if switches.skips_next_extension {
            switches.skips_next_extension = false;
            return requested_end;
        }
        switches.poller = Some((thread, requested_end));
        node_time + EXTENDED_SLEEP
    }

    /// Prepares a thread's turn. This may set a breakpoint, and may cut short another thread's extended sleep.
    pub(crate) fn before_turn(&mut self, thread: ThreadId) -> io::Result<()> {
        let Thread { process, node, .. } = self.threads[thread];
        if !self.nodes[node].is_starting {
            self.note_thread_count(process);
            self.maybe_set_breakpoint(process);
        }
        self.update_poller(thread)
    }

    /// Ends the extended sleep of a node's poller, typically Go's monitor, if the coming turn of `thread` calls for it.
    fn update_poller(&mut self, thread: ThreadId) -> io::Result<()> {
        let node = self.threads[thread].node;
        let node_time = self.node_time(node);
        let switches = &mut self.switches.nodes[node];
        let Some((poller, requested_end)) = switches.poller else { return Ok(()) };
        if poller == thread {
            // The poller itself is about to run, so its sleep has ended.
            switches.poller = None;
        } else if switches.has_suspended_thread(self.now) && requested_end <= node_time {
            // Wake the poller, whose requested sleep is over. A suspended thread occupies one of Go's CPUs, and the
            // monitor is needed to share the remaining CPU among the other threads.
            switches.poller = None;
            switches.skips_next_extension = true;
            self.expire(poller)?;
        }
        Ok(())
    }

    /// Marks a process's node as multithreaded if the process has several threads.
    fn note_thread_count(&mut self, process: ProcessId) {
        let process = &self.processes[process];
        let switches = &mut self.switches.nodes[process.node];
        if process.threads.len() > 1 && switches.threads == Threads::Single {
            switches.threads = Threads::NotPreempted;
        }
    }

    /// Decides at random whether to set a breakpoint in a process of a multithreaded node.
    fn maybe_set_breakpoint(&mut self, process: ProcessId) {
        let node = self.processes[process].node;
        if self.switches.nodes[node].threads == Threads::Single || self.switches.is_fixed {
            return;
        }

        self.switches.nodes[node].forget_ended_suspensions(self.now);
        if !self.switches.may_suspend(node, self.now) {
            return;
        }
        let is_chosen = self.switches.rng.random_ratio(1, BREAKPOINT_ONE_IN);
        if is_chosen {
            self.set_random_breakpoint(process);
        }
    }

    /// Sets a breakpoint at a random point, and adds to the run's budget for steps. If the process has the maximum
    /// number of breakpoints, a random one is evicted.
    fn set_random_breakpoint(&mut self, process: ProcessId) {
        let Process { points, breakpoints, .. } = &self.processes[process];
        let Switches { run_steps_left, rng, .. } = &mut self.switches;
        let Some(address) = points.pick(rng) else { return };
        *run_steps_left += STEPS_PER_BREAKPOINT;

        // A random power of two as the bound makes small counts as likely as large ones.
        let step_bound = 1 << rng.random_range(0..=MAX_STEP_BITS);
        let steps = rng.random_range(0..step_bound);
        if breakpoints.len() >= MAX_BREAKPOINTS {
            let evicted = breakpoints[rng.random_range(0..breakpoints.len())].address;
            self.take_breakpoint(process, evicted);
        }
        self.set_breakpoint(process, address, steps, None);
    }

    /// Returns whether a process shares its memory with a child that it has created with `vfork`.
    fn has_vfork_child(&self, process: ProcessId) -> bool {
        let node_processes = &self.nodes[self.processes[process].node].processes;
        let mut callers = node_processes.iter().filter_map(|child| self.processes[*child].vfork_caller);
        callers.any(|caller| self.threads[caller].process == process)
    }

    /// Sets a breakpoint for a thread switch. A thread that hits it is suspended after up to `steps` more instructions,
    /// or at once if `planned` gives the length of the suspension.
    ///
    /// Does nothing if the address has a breakpoint already, or if the process has been killed.
    fn set_breakpoint(&mut self, process: ProcessId, address: u64, steps: u32, planned: Option<Duration>) {
        // Code outside the executable may change, and a `vfork` child would share the breakpoint.
        if self.processes[process].points.kind_at(address).is_none() || self.has_vfork_child(process) {
            return;
        }

        let Process { memory, breakpoints, .. } = &mut self.processes[process];
        let Ok(former) = memory.read(address) else { return };
        if former == BREAKPOINT {
            return;
        }
        let written = memory.write(address, &BREAKPOINT);
        if written.is_ok() {
            breakpoints.push(Breakpoint { address, former, steps, planned });
        }
    }

    /// Removes the breakpoint at an address, if there is one.
    fn take_breakpoint(&mut self, process: ProcessId, address: u64) -> Option<Breakpoint> {
        let Process { memory, breakpoints, .. } = &mut self.processes[process];
        let index = breakpoints.iter().position(|other| other.address == address)?;
        let breakpoint = breakpoints.swap_remove(index);
        // Code that has overwritten the breakpoint meanwhile must stay.
        if memory.read(address).is_ok_and(|present| present == BREAKPOINT) {
            // The write fails only if the process has been killed.
            memory.write(address, &breakpoint.former).ok();
        }
        Some(breakpoint)
    }

    /// Removes all breakpoints from a process that is about to share its memory with a `vfork` child.
    pub(crate) fn take_breakpoints(&mut self, process: ProcessId) {
        while let Some(Breakpoint { address, .. }) = self.processes[process].breakpoints.first().copied() {
            self.take_breakpoint(process, address);
        }
    }

    /// Handles a `SIGTRAP`. If the thread hit a breakpoint, removes and returns it, and rewinds the thread to it.
    pub(crate) fn take_hit_breakpoint(&mut self, thread: ThreadId) -> io::Result<Option<Breakpoint>> {
        let Thread { tid, process, .. } = self.threads[thread];
        let call = Call::read_outside_call(tid)?;
        let address = call.position().wrapping_sub(AFTER_BREAKPOINT);
        let Some(breakpoint) = self.take_breakpoint(process, address) else { return Ok(None) };
        call.jump(tid, address)?;
        Ok(Some(breakpoint))
    }

    /// Suspends a thread that has hit a breakpoint, at once or after the breakpoint's number of steps. Returns how to
    /// resume the thread, or `None` if its turn has ended.
    pub(crate) fn on_switch_breakpoint(
        &mut self,
        thread: ThreadId,
        breakpoint: Breakpoint,
    ) -> io::Result<Option<Resume>> {
        self.threads[thread].state = ThreadState::Running;
        let registers = Call::read_outside_call(self.threads[thread].tid)?;
        // A planned breakpoint is already on the instruction at which to suspend the thread.
        if breakpoint.planned.is_some() {
            return Ok(self.suspend(thread, &registers, breakpoint.planned));
        }
        self.step_then_suspend(thread, &registers, breakpoint.steps)
    }

    /// Single-steps a thread for as long as its budget of `steps` allows, and then suspends it. `start` holds its
    /// current registers.
    ///
    /// Returns `None` if the thread's turn has ended. Otherwise returns how to resume it, for example because it has
    /// entered Go's runtime or a function that is stepped over.
    fn step_then_suspend(&mut self, thread: ThreadId, start: &Call, mut steps: u32) -> io::Result<Option<Resume>> {
        let Thread { tid, process, node, .. } = self.threads[thread];
        let mut before = *start;
        loop {
            match self.prepare_step(process, &before, &mut steps) {
                NextMove::Step => {}
                NextMove::Suspend => return Ok(self.suspend(thread, &before, None)),
                NextMove::RunFreely => return Ok(Some(Resume::Continue)),
            }

            self.count_work(node, Work::Step);
            system::resume(tid, Until::NextInstruction, 0)?;
            let after = match self.wait_for(thread)? {
                Some(STEPPED) => Call::read_outside_call(tid)?,
                Some(signal_or_exit) => return self.on_stop(thread, signal_or_exit),
                None => return Ok(None),
            };

            let step_over_to = self.finish_step(process, &before, &after)?;
            if let Some(return_address) = step_over_to {
                // The thread takes its remaining steps when the function returns.
                self.set_breakpoint(process, return_address, steps, None);
                return Ok(Some(Resume::Continue));
            }
            before = after;
        }
    }

    /// Decides how a thread with these registers goes on, and charges a step to its budget of `steps`.
    fn prepare_step(&mut self, process: ProcessId, registers: &Call, steps: &mut u32) -> NextMove {
        let address = registers.position();
        // Another breakpoint may hide the next instruction.
        self.take_breakpoint(process, address);

        let Process { points, memory, .. } = &self.processes[process];
        // Go's runtime is never preempted, because its other threads would spin meanwhile.
        if points.kind_at(address) == Some(Kind::Runtime) {
            return NextMove::RunFreely;
        }
        if !registers.is_at_plain_instruction(memory) {
            return NextMove::Suspend;
        }
        let was_charged = self.switches.try_charge_step(points, address, steps);
        if was_charged { NextMove::Step } else { NextMove::Suspend }
    }

    /// Cleans up after a single step. If the step has entered a function that is chosen to be stepped over, returns
    /// that function's return address.
    fn finish_step(&mut self, process: ProcessId, before: &Call, after: &Call) -> io::Result<Option<u64>> {
        let Process { points, memory, .. } = &self.processes[process];
        let return_address = on_step(before, after, memory)?;
        if return_address.is_none() {
            return Ok(None);
        }
        let steps_over = self.switches.sample_step_over(points.kind_at(after.position()));
        Ok(if steps_over { return_address } else { None })
    }

    /// Suspends a stopped thread for the `planned` time or a random one, and logs the switch. Returns how to resume the
    /// thread instead if its node has been held up enough.
    fn suspend(&mut self, thread: ThreadId, registers: &Call, planned: Option<Duration>) -> Option<Resume> {
        let node = self.threads[thread].node;
        self.switches.nodes[node].forget_ended_suspensions(self.now);
        if !self.switches.may_suspend(node, self.now) {
            return Some(Resume::Continue);
        }

        self.show(thread, |observer, stop| observer.on_switch(stop));
        let length = match planned {
            Some(length) => length,
            None => self.switches.sample_suspension(),
        };
        self.log_switch(thread, registers.position(), length);

        let due = self.due(node, self.node_time(node) + length);
        self.switches.nodes[node].record_suspension(length, due.at);
        let parked =
            Parked { call: *registers, waiting: Waiting::Time, due: Some(due), on_timeout: OnTimeout::Run, mask: None };
        self.park(thread, parked);
        None
    }

    /// Logs a suspension at `position`, unless that lies outside the executable, where no plan could repeat it.
    fn log_switch(&mut self, thread: ThreadId, position: u64, length: Duration) {
        let Thread { process, node, .. } = self.threads[thread];
        let Some(code) = self.code_at(process, position) else { return };
        let address = self.processes[process].points.in_file(position);
        self.switches.log.push((self.now, node, Switch { address, code, length }));
    }
}

#[cfg(test)]
mod tests;
