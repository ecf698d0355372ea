//! Switches between threads in the middle of computing, as on a machine with several processors.
//!
//! Elsewhere a thread runs until it stops at a system call, so that what it does in between looks like one step, and a
//! lock that is missing is never missed. Here a breakpoint is set where a drawn function of the program begins. The
//! thread that reaches it goes some instructions further, one by one, and then waits while others run. Where that meets
//! a call, it may go on after it: a step takes 15 us, and a function may have millions.

use std::fs::File;
use std::io;
use std::rc::Rc;

use chacha20::ChaCha8Rng;
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;

use super::elf::{Derived, Symbol, Symbols};
use super::process::{OnTimeout, Parked, Process, ProcessId, Resume, State, Thread, ThreadId, Waiting};
use super::registers::{AFTER_BREAKPOINT, BREAKPOINT, Call, on_step};
use super::system::{self, Until};
use super::work::Work;
use super::{Purpose, Tracer, stream};
use gossip_gloomers_runtime::time::Duration;

/// One in this many times that a thread goes on, a breakpoint is set, and at most so many at a time: most functions of
/// a program are never called.
const ONE_IN: u32 = 16;
const MAX_BREAKPOINTS: usize = 16;
/// Half of them are set at functions whose names begin like this: a program in Go has thousands, and races in its own
/// and in those that write maps.
const LIKELY: [&str; 3] = ["main.", "runtime.mapassign", "runtime.mapdelete"];
/// None is set in the rest of Go's runtime, whose other threads would spin meanwhile.
const SPARED: [&str; 3] = ["runtime.", "runtime/", "internal/runtime/"];
/// From a breakpoint to the switch there are fewer than 2^8 steps; few are as likely as many.
const MAX_STEP_BITS: u32 = 8;
/// The maximum of steps in a run, which take a second.
const STEPS_OF_A_RUN: u32 = 60_000;
/// One in this many calls is stepped into, and not over.
const ENTERED_ONE_IN: u32 = 8;
/// How long a thread then waits at most, as for its turn on a busy machine; half of the time only until all others
/// wait.
const LONGEST_WAIT_NS: u64 = 20_000_000;

/// When threads are switched.
pub(super) struct Switches {
    /// How many processors programs see. With one, there are no switches.
    pub(super) processors: u32,
    /// How many steps the run may still take.
    left: u32,
    rng: ChaCha8Rng,
    files: Derived<Offsets>,
}

impl Switches {
    pub(super) fn new(seed: u64) -> Self {
        Self { processors: 1, left: STEPS_OF_A_RUN, rng: stream(seed, Purpose::Switches, 0), files: Derived::new() }
    }
}

/// The functions of a process's program.
#[derive(Debug, Clone, Default)]
pub(super) struct Functions {
    /// Where the program lies.
    start: u64,
    file: Rc<Offsets>,
}

/// Where things are in the file of a program.
#[derive(Debug, Default)]
struct Offsets {
    entry: u64,
    /// All functions in order, and those of [`LIKELY`].
    all: Vec<u64>,
    likely: Vec<u64>,
}

impl Offsets {
    fn of(file: &File) -> Self {
        let symbols = Symbols::read(file, 0).unwrap_or_default();
        let is_among = |function: &Symbol<'_>, names: &[&str]| names.iter().any(|name| function.starts_with(name));
        let is_wanted = |function: &Symbol<'_>| is_among(function, &LIKELY) || !is_among(function, &SPARED);
        let functions = || symbols.functions().filter(|function| function.length > 0 && is_wanted(function));
        let mut all: Vec<_> = functions().map(|function| function.offset).collect();
        all.sort_unstable();
        all.dedup();
        let likely = functions().filter(|function| is_among(function, &LIKELY));
        Self { entry: symbols.entry, all, likely: likely.map(|function| function.offset).collect() }
    }

    fn draw(&self, rng: &mut ChaCha8Rng) -> Option<u64> {
        let is_likely = !self.likely.is_empty() && rng.random();
        if is_likely { &self.likely } else { &self.all }.choose(rng).copied()
    }
}

impl Functions {
    /// Whether an address lies between the first and the last function.
    fn surround(&self, address: u64) -> bool {
        let offset = address.wrapping_sub(self.start);
        self.file.all.first().zip(self.file.all.last()).is_some_and(|(first, last)| (*first..=*last).contains(&offset))
    }
}

/// An instruction that is replaced, so that a thread stops there.
#[derive(Debug, Clone, Copy)]
pub(super) struct Breakpoint {
    address: u64,
    former: [u8; BREAKPOINT.len()],
    /// How many instructions the thread goes on before it waits.
    steps: u32,
}

impl Tracer {
    /// Lets programs that are started from now on see this many processors, at most 64. With more than one, the seed
    /// also switches between their threads while they compute.
    pub fn set_processors(&mut self, processors: u32) {
        self.switches.processors = processors.clamp(1, 64);
    }

    /// Finds the functions of a program that has just been executed and begins here.
    pub(super) fn find_functions(&mut self, process: ProcessId, entry: u64) {
        self.processes[process].breakpoints.clear();
        self.processes[process].functions = Functions::default();
        if self.switches.processors < 2 {
            return;
        }
        let path = format!("/proc/{}/exe", self.processes[process].pid);
        let file = self.switches.files.of(&path, Offsets::of).unwrap_or_default();
        self.processes[process].functions = Functions { start: entry.wrapping_sub(file.entry), file };
    }

    /// A thread of a process is about to go on: perhaps sets a breakpoint.
    pub(super) fn draw_switch(&mut self, process: ProcessId) {
        let Switches { processors, left, rng, .. } = &mut self.switches;
        let Process { functions, breakpoints, .. } = &self.processes[process];
        let has_threads = self.threads.len() > self.processes.len();
        if *processors < 2 || *left == 0 || !has_threads || !rng.random_ratio(1, ONE_IN) {
            return;
        }
        let Some(function) = functions.file.draw(rng) else { return };
        let address = functions.start.wrapping_add(function);
        let end = 1 << rng.random_range(0..=MAX_STEP_BITS);
        let steps = rng.random_range(0..end);
        if breakpoints.len() >= MAX_BREAKPOINTS {
            let unused = breakpoints[rng.random_range(0..breakpoints.len())].address;
            self.take_breakpoint(process, unused);
        }
        self.set_breakpoint(process, address, steps);
    }

    /// Sets a breakpoint, unless there is one, or nothing can be written there: the process may have been killed. None
    /// is set outside of the program's own file, where memory may get other contents, nor in memory that a child
    /// shares.
    fn set_breakpoint(&mut self, process: ProcessId, address: u64, steps: u32) {
        let shares = |other: &Process| other.vfork_caller.is_some_and(|caller| self.threads[caller].process == process);
        if !self.processes[process].functions.surround(address) || self.processes.iter().any(shares) {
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

    /// A process is about to share its memory with a child, which must not meet its breakpoints.
    pub(super) fn take_breakpoints(&mut self, process: ProcessId) {
        while let Some(Breakpoint { address, .. }) = self.processes[process].breakpoints.first().copied() {
            self.take_breakpoint(process, address);
        }
    }

    /// A thread has stopped at a trap. If that is a breakpoint, returns how many steps it makes from there.
    pub(super) fn on_trap(&mut self, thread: ThreadId) -> io::Result<Option<u32>> {
        let Thread { tid, process, .. } = self.threads[thread];
        let call = Call::none(tid)?;
        let address = call.position().wrapping_sub(AFTER_BREAKPOINT);
        let Some(Breakpoint { steps, .. }) = self.take_breakpoint(process, address) else { return Ok(None) };
        call.jump(tid, address)?;
        Ok(Some(steps))
    }

    /// Lets a thread make some steps and then wait.
    pub(super) fn step(&mut self, thread: ThreadId, steps: u32) -> io::Result<Option<Resume>> {
        let Thread { tid, process, node, .. } = self.threads[thread];
        self.threads[thread].state = State::Running;
        let mut before = Call::none(tid)?;
        for left in (0..steps).rev() {
            self.take_breakpoint(process, before.position());
            if !before.can_step(&self.processes[process].memory) {
                break;
            }
            self.switches.left = self.switches.left.saturating_sub(1);
            self.count_work(Work::Step);
            system::resume(tid, Until::NextInstruction, 0)?;
            let Some(status) = self.wait_for(thread)? else { return Ok(None) };
            if !libc::WIFSTOPPED(status) || status >> 8 != libc::SIGTRAP {
                // It has reached a system call, or ended.
                return self.on_stop(thread, status);
            }
            let after = Call::none(tid)?;
            if let Some(address) = on_step(&before, &after, &self.processes[process].memory)?
                && !self.switches.rng.random_ratio(1, ENTERED_ONE_IN)
            {
                self.set_breakpoint(process, address, left);
                return Ok(Some(Resume::On));
            }
            before = after;
        }
        let rng = &mut self.switches.rng;
        let wait = Duration::from_nanos(if rng.random() { 0 } else { rng.random_range(0..LONGEST_WAIT_NS) });
        let due = Some(self.due(node, self.node_time(node) + wait));
        self.park(thread, Parked { call: before, waiting: Waiting::Time, due, on_timeout: OnTimeout::Run, mask: None });
        Ok(None)
    }
}
