//! Switches threads at points between their system calls, to expose races that occur on a machine with several CPUs.
//!
//! Normally a thread runs until its next system call, so the code in between appears atomic and a missing lock goes
//! unnoticed. This module sets a breakpoint at the start of a randomly chosen function. The thread that hits it is
//! single-stepped for a few instructions and then suspended while other threads run. Most function calls are stepped
//! over, because a step takes 15 µs and a function may run millions of instructions.

use std::io;

use chacha20::ChaCha8Rng;
use rand::RngExt as _;

use super::elf::FileCache;
use super::process::{OnTimeout, Parked, Process, ProcessId, Resume, Thread, ThreadId, ThreadState, Waiting};
use super::program::{Breakpoint, Functions, Offsets};
use super::registers::{AFTER_BREAKPOINT, BREAKPOINT, Call, on_step};
use super::system::{self, Until};
use super::work::Work;
use super::{Purpose, Tracer, stream};
use gossip_gloomers_runtime::time::Duration;

/// A breakpoint is set on one in this many thread resumptions.
const BREAKPOINT_ONE_IN: u32 = 16;
/// The maximum number of breakpoints per process. Old ones are replaced, because most functions are never called.
const MAX_BREAKPOINTS: usize = 16;
/// A thread takes fewer than 2^8 steps from a breakpoint to the switch. Each breakpoint's bound is a random power of
/// two, so that small step counts are as likely as large ones.
const MAX_STEP_BITS: u32 = 8;
/// The maximum number of single steps per run. That many steps take about a second of real time.
const MAX_STEPS_PER_RUN: u32 = 60_000;
/// One in this many function calls is stepped into instead of over.
const STEP_INTO_ONE_IN: u32 = 8;
/// The maximum time for which a switched-out thread is suspended, in nanoseconds, as on a busy machine. Half of the
/// switches last only until all other threads block.
const MAX_SUSPENSION_NS: u64 = 20_000_000;

/// The state of random thread switching.
pub(super) struct Switches {
    /// The number of CPUs that programs see. With one CPU, threads are never switched.
    pub(super) cpus: u32,
    /// The number of single steps that the run has left.
    left: u32,
    rng: ChaCha8Rng,
    files: FileCache<Offsets>,
}

impl Switches {
    pub(super) fn new(seed: u64) -> Self {
        Self { cpus: 1, left: MAX_STEPS_PER_RUN, rng: stream(seed, Purpose::Switches, 0), files: FileCache::new() }
    }
}

impl Tracer {
    /// Sets how many CPUs, from 1 to 64, are visible to programs that start after this call. With more than one CPU,
    /// threads are also switched at random points between system calls.
    pub fn set_cpus(&mut self, cpus: u32) {
        self.switches.cpus = cpus.clamp(1, 64);
    }

    /// Loads the function addresses of a newly executed program whose entry point is loaded at `entry`.
    pub(super) fn find_functions(&mut self, process: ProcessId, entry: u64) {
        self.processes[process].breakpoints.clear();
        self.processes[process].functions = Functions::default();
        if self.switches.cpus < 2 {
            return;
        }
        let path = format!("/proc/{}/exe", self.processes[process].pid);
        let file = self.switches.files.of(&path, Offsets::of).unwrap_or_default();
        self.processes[process].functions = Functions { start: entry.wrapping_sub(file.entry), file };
    }

    /// Decides at random whether to set a breakpoint in a process before one of its threads resumes.
    pub(super) fn maybe_set_breakpoint(&mut self, process: ProcessId) {
        let Switches { cpus, left, rng, .. } = &mut self.switches;
        let Process { functions, breakpoints, .. } = &self.processes[process];
        let has_threads = self.threads.len() > self.processes.len();
        if *cpus < 2 || *left == 0 || !has_threads || !rng.random_ratio(1, BREAKPOINT_ONE_IN) {
            return;
        }
        let Some(function) = functions.file.pick(rng) else { return };
        let address = functions.start.wrapping_add(function);
        let end = 1 << rng.random_range(0..=MAX_STEP_BITS);
        let steps = rng.random_range(0..end);
        if breakpoints.len() >= MAX_BREAKPOINTS {
            let unused = breakpoints[rng.random_range(0..breakpoints.len())].address;
            self.take_breakpoint(process, unused);
        }
        self.set_breakpoint(process, address, steps);
    }

    /// Sets a breakpoint unless one already exists or the write fails, which happens if the process has been killed.
    /// Addresses outside the executable are skipped, because their contents may change. Memory shared with a `vfork`
    /// child is skipped too.
    fn set_breakpoint(&mut self, process: ProcessId, address: u64, steps: u32) {
        let shares = |other: &Process| other.vfork_caller.is_some_and(|caller| self.threads[caller].process == process);
        if !self.processes[process].functions.contains(address) || self.processes.iter().any(shares) {
            return;
        }
        let Process { memory, breakpoints, .. } = &mut self.processes[process];
        if let Ok(former) = memory.read(address)
            && former != BREAKPOINT
            && memory.write(address, &BREAKPOINT).is_ok()
        {
            breakpoints.push(Breakpoint { address, former, steps });
        }
    }

    /// Removes the breakpoint at an address, if there is one.
    fn take_breakpoint(&mut self, process: ProcessId, address: u64) -> Option<Breakpoint> {
        let Process { memory, breakpoints, .. } = &mut self.processes[process];
        let index = breakpoints.iter().position(|other| other.address == address)?;
        let breakpoint = breakpoints.swap_remove(index);
        if memory.read(address).is_ok_and(|present| present == BREAKPOINT) {
            memory.write(address, &breakpoint.former).ok();
        }
        Some(breakpoint)
    }

    /// Removes all breakpoints from a process that is about to share its memory with a `vfork` child.
    pub(super) fn take_breakpoints(&mut self, process: ProcessId) {
        while let Some(Breakpoint { address, .. }) = self.processes[process].breakpoints.first().copied() {
            self.take_breakpoint(process, address);
        }
    }

    /// Handles a `SIGTRAP`. If the thread hit a breakpoint, removes it and returns the number of steps to take.
    pub(super) fn on_trap(&mut self, thread: ThreadId) -> io::Result<Option<u32>> {
        let Thread { tid, process, .. } = self.threads[thread];
        let call = Call::none(tid)?;
        let address = call.position().wrapping_sub(AFTER_BREAKPOINT);
        let Some(Breakpoint { steps, .. }) = self.take_breakpoint(process, address) else { return Ok(None) };
        call.jump(tid, address)?;
        Ok(Some(steps))
    }

    /// Single-steps a thread up to `steps` times and then suspends it.
    pub(super) fn step(&mut self, thread: ThreadId, steps: u32) -> io::Result<Option<Resume>> {
        let Thread { tid, process, node, .. } = self.threads[thread];
        self.threads[thread].state = ThreadState::Running;
        let mut before = Call::none(tid)?;
        for left in (0..steps).rev() {
            self.take_breakpoint(process, before.position());
            if !before.can_step(&self.processes[process].memory) {
                break;
            }
            self.switches.left = self.switches.left.saturating_sub(1);
            self.count_work(node, Work::Step);
            system::resume(tid, Until::NextInstruction, 0)?;
            let Some(status) = self.wait_for(thread)? else { return Ok(None) };
            if !libc::WIFSTOPPED(status) || status >> 8 != libc::SIGTRAP {
                // The thread has reached a system call or exited.
                return self.on_stop(thread, status);
            }
            let after = Call::none(tid)?;
            if let Some(address) = on_step(&before, &after, &self.processes[process].memory)?
                && !self.switches.rng.random_ratio(1, STEP_INTO_ONE_IN)
            {
                self.set_breakpoint(process, address, left);
                return Ok(Some(Resume::Continue));
            }
            before = after;
        }
        self.show(thread, |observer, stop| observer.on_switch(stop));
        let rng = &mut self.switches.rng;
        let wait = Duration::from_nanos(if rng.random() { 0 } else { rng.random_range(0..MAX_SUSPENSION_NS) });
        let due = Some(self.due(node, self.node_time(node) + wait));
        self.park(thread, Parked { call: before, waiting: Waiting::Time, due, on_timeout: OnTimeout::Run, mask: None });
        Ok(None)
    }
}
