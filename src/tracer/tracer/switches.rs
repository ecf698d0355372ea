//! Switches between threads in the middle of computing, as on a machine with several processors.
//!
//! Elsewhere a thread runs until it stops at a system call, so that what it does in between looks like one step, and a
//! lock that is missing is never missed. Here a breakpoint is set where a drawn function of the program begins. The
//! thread that reaches it goes some instructions further, one by one, and then waits while others run. Where that meets
//! a call, it may go on after it: a step takes 15 us, and a function may have millions.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::rc::Rc;

use chacha20::ChaCha8Rng;
use rand::RngExt as _;

use super::process::{OnTimeout, Parked, Process, ProcessId, Resume, State, Thread, ThreadId, Waiting};
use super::registers::{AFTER_BREAKPOINT, BREAKPOINT, Call, on_step};
use super::system::{self, Until};
use super::{Purpose, Tracer, stream};
use gossip_gloomers_runtime::time::Duration;

/// One in this many times that a thread goes on, a breakpoint is set, and at most so many at a time: most functions of
/// a program are never called.
const ONE_IN: u32 = 16;
const MAX_BREAKPOINTS: usize = 16;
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
    /// The functions of each program file, by its device and number.
    functions: BTreeMap<(u64, u64), Rc<[u64]>>,
}

impl Switches {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            processors: 1,
            left: STEPS_OF_A_RUN,
            rng: stream(seed, Purpose::Switches, 0),
            functions: BTreeMap::new(),
        }
    }
}

/// The functions of a process's program.
#[derive(Debug, Clone, Default)]
pub(super) struct Functions {
    /// Where the program lies, and the distance of each function from there.
    start: u64,
    offsets: Rc<[u64]>,
}

impl Functions {
    /// Whether an address lies between the first and the last function.
    fn surround(&self, address: u64) -> bool {
        let offset = address.wrapping_sub(self.start);
        self.offsets.first().zip(self.offsets.last()).is_some_and(|(first, last)| (*first..=*last).contains(&offset))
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
        // What cannot be read has no functions that are known.
        let Ok(file) = File::open(format!("/proc/{}/exe", self.processes[process].pid)) else { return };
        let Ok((which, first)) = file.metadata().and_then(|of| Ok(((of.dev(), of.ino()), read(&file, 24)?))) else {
            return;
        };
        let functions = self.switches.functions.entry(which);
        let offsets = functions.or_insert_with(|| functions_of(&file).unwrap_or_default().into());
        let start = entry.wrapping_sub(u64::from_le_bytes(first));
        self.processes[process].functions = Functions { start, offsets: Rc::clone(offsets) };
    }

    /// A thread of a process is about to go on: perhaps sets a breakpoint.
    pub(super) fn draw_switch(&mut self, process: ProcessId) {
        let Switches { processors, left, rng, .. } = &mut self.switches;
        let Process { functions, breakpoints, .. } = &self.processes[process];
        if *processors < 2 || *left == 0 || functions.offsets.is_empty() || !rng.random_ratio(1, ONE_IN) {
            return;
        }
        let function = functions.offsets[rng.random_range(0..functions.offsets.len())];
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

fn read<const N: usize>(file: &File, at: u64) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    file.read_exact_at(&mut bytes, at)?;
    Ok(bytes)
}

/// Where the functions of a program file begin, by its table of symbols; none where that was stripped.
fn functions_of(file: &File) -> io::Result<Vec<u64>> {
    const TABLES: [u32; 2] = [2, 11];
    const FUNCTION: u8 = 2;
    const LONGEST_TABLE: u64 = 64 << 20;
    let u64_at = |at| read(file, at).map(u64::from_le_bytes);
    let u32_at = |at| read(file, at).map(u32::from_le_bytes);
    let (headers, count) = (u64_at(40)?, u16::from_le_bytes(read(file, 60)?));
    let sections = (0..u64::from(count)).map(|index| headers + index * 64);
    // That of all symbols, or else that of those for other files.
    let found = TABLES.iter().find_map(|kind| sections.clone().find(|at| u32_at(at + 4).is_ok_and(|is| is == *kind)));
    let Some(section) = found else { return Ok(Vec::new()) };
    let length = u64_at(section + 32)?.min(LONGEST_TABLE);
    let mut table = vec![0; usize::try_from(length).map_err(io::Error::other)?];
    file.read_exact_at(&mut table, u64_at(section + 24)?)?;
    let functions = table.chunks_exact(24).filter_map(|symbol| {
        let number = |at: usize| Some(u64::from_le_bytes(symbol.get(at..at + 8)?.try_into().ok()?));
        let is_here = symbol[4] & 15 == FUNCTION && symbol[6..8] != [0, 0] && number(16)? > 0;
        is_here.then(|| number(8)).flatten()
    });
    let mut functions: Vec<_> = functions.collect();
    functions.sort_unstable();
    functions.dedup();
    Ok(functions)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_functions_of_a_program_are_in_its_file() {
        let file = File::open(std::env::current_exe().expect("a path")).expect("it is there");
        let functions = functions_of(&file).expect("a program");
        assert!(functions.len() > 100, "{}", functions.len());
        assert!(functions.windows(2).all(|pair| pair[0] < pair[1]));
    }
}
