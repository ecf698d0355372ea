//! Switches threads at points between their system calls, to expose races that occur on a machine with several CPUs.
//!
//! Normally a thread runs until its next system call, so the code in between appears atomic and a missing lock goes
//! unnoticed. This module sets a breakpoint at a randomly chosen [point](super::points). The thread that hits it is
//! suspended while other threads run. Sometimes the thread is first single-stepped, which finds further points. Most
//! function calls are stepped over, because a step takes 15 µs and a function may run millions of instructions.

use std::io;
use std::ops::RangeInclusive;

use chacha20::ChaCha8Rng;
use rand::RngExt as _;

use super::elf::FileCache;
use super::filter::WRITES;
use super::points::{FilePoints, Kind, Points};
use super::process::{OnTimeout, Parked, Process, ProcessId, Resume, Thread, ThreadId, ThreadState, Waiting};
use super::program::Breakpoint;
use super::registers::{AFTER_BREAKPOINT, BREAKPOINT, Call, on_step};
use super::system::{self, Until};
use super::work::Work;
use super::{Purpose, Tracer, stream};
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
pub(super) struct Switches {
    /// The number of CPUs that programs see. With one CPU, threads are never switched.
    pub(super) cpus: u32,
    /// The number of single steps that the run has left. A thread that is being stepped may overdraw it.
    steps_left: i64,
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
    has_news: bool,
}

impl NodeSwitches {
    fn has_suspended_thread(&self, now: Time) -> bool {
        self.ends.iter().any(|end| *end >= now)
    }
}

impl Switches {
    pub(super) fn new(seed: u64, nodes: usize) -> Self {
        let (nodes, rng) = (vec![NodeSwitches::default(); nodes], stream(seed, Purpose::Switches, 0));
        Self {
            cpus: 1,
            steps_left: INITIAL_STEPS,
            spins: 0,
            is_fixed: false,
            log: Vec::new(),
            busy: BusyPeriod::default(),
            nodes,
            rng,
            files: FileCache::new(),
        }
    }

    /// Returns whether another thread of a node may be suspended. One CPU stays free, or no thread could overtake the
    /// suspended ones.
    fn may_suspend(&mut self, node: usize, now: Time) -> bool {
        let NodeSwitches { suspended, ends, .. } = &mut self.nodes[node];
        ends.retain(|end| *end > now);
        let allowed = INITIAL_SUSPENSION + now.since(Time::ZERO) / SUSPENSION_ONE_IN;
        ends.len() + 1 < self.cpus as usize && *suspended < allowed && self.spins < MAX_SPINS
    }

    /// Records that a thread of a node had to be interrupted.
    pub(super) fn on_spin(&mut self, node: usize, now: Time) {
        self.spins += u32::from(self.nodes[node].has_suspended_thread(now));
    }

    /// Samples the delay of a call that wakes a thread or the reader of stdout. On a busy machine, the woken thread
    /// often takes the waker's CPU. Returns `None` for other calls, with one CPU, and if another node is the busy one.
    pub(super) fn sample_wake_delay(&mut self, node: usize, call: &Call, now: Time) -> Option<Duration> {
        let writes = WRITES.contains(&call.number) && call.arguments[0] == 1;
        let operation = call.arguments[1] as i32 & libc::FUTEX_CMD_MASK;
        let wakes = writes || call.number == libc::SYS_futex && operation == libc::FUTEX_WAKE;
        (self.cpus > 1 && wakes).then(|| self.sample_busy_delay(node, writes, now))?
    }

    fn sample_busy_delay(&mut self, node: usize, writes: bool, now: Time) -> Option<Duration> {
        if now >= self.busy.until {
            let node = self.rng.random_range(0..self.nodes.len());
            self.busy = BusyPeriod { node, until: now + BUSY_PERIOD, has_written: false };
        }
        if self.busy.node != node {
            return None;
        }
        let is_first_write = writes && !std::mem::replace(&mut self.busy.has_written, true);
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
        let mut code: [u8; 8] = points.kind_at(address).and_then(|_| memory.read(address).ok())?;
        for breakpoint in breakpoints {
            let offset = usize::try_from(breakpoint.address.wrapping_sub(address)).unwrap_or(usize::MAX);
            code.iter_mut().skip(offset).zip(breakpoint.former).for_each(|(byte, former)| *byte = former);
        }
        Some(u64::from_be_bytes(code))
    }

    /// Loads the points of a newly executed program whose entry point is loaded at `entry`.
    pub(super) fn find_points(&mut self, process: ProcessId, entry: u64) {
        let Process { pid, breakpoints, points, .. } = &mut self.processes[process];
        breakpoints.clear();
        let path = (self.switches.cpus > 1).then(|| format!("/proc/{pid}/exe"));
        let file = path.and_then(|path| self.switches.files.of(&path, FilePoints::of));
        *points = Points::new(file.unwrap_or_default(), entry);
    }

    /// Returns when a thread's sleep ends, given the requested end `due`. Both times are on the node's clock.
    pub(super) fn extend_polling_sleep(&mut self, thread: ThreadId, call: &Call, due: Time) -> Time {
        let node = self.threads[thread].node;
        // With a second argument, an interrupted sleep would report more remaining time than it was asked to take.
        let is_plain_sleep = call.number == libc::SYS_nanosleep && call.arguments[1] == 0;
        if self.switches.cpus == 1 || !is_plain_sleep || self.threads(node) == Threads::Single {
            return due;
        }
        let (now, state) = (self.node_time(node), &mut self.switches.nodes[node]);
        if !POLLING_SLEEPS.contains(&due.since(now)) || std::mem::take(&mut state.has_news) {
            return due;
        }
        state.poller = Some((thread, due));
        now + EXTENDED_SLEEP
    }

    /// Prepares a thread's turn.
    pub(super) fn before_turn(&mut self, thread: ThreadId) -> io::Result<()> {
        self.maybe_set_breakpoint(thread);
        let node = self.threads[thread].node;
        let (now, state) = (self.node_time(node), &mut self.switches.nodes[node]);
        if state.poller.take_if(|(poller, _)| *poller == thread).is_some() || !state.has_suspended_thread(self.now) {
            return Ok(());
        }
        // While one of Go's CPUs is held up, its monitor must hand the other one from thread to thread without delay.
        let Some((poller, _)) = state.poller.take_if(|(_, due)| *due <= now) else { return Ok(()) };
        state.has_news = true;
        self.expire(poller)
    }

    /// Decides at random whether to set a breakpoint in a thread's process.
    fn maybe_set_breakpoint(&mut self, thread: ThreadId) {
        let Thread { process, node, .. } = self.threads[thread];
        let Process { points, breakpoints, threads, .. } = &self.processes[process];
        if self.nodes[node].is_starting {
            return;
        }
        let seen = &mut self.switches.nodes[node].threads;
        if threads.len() > 1 {
            *seen = Threads::NotPreempted.max(*seen);
        }
        if *seen == Threads::Single
            || self.switches.is_fixed
            || !self.switches.may_suspend(node, self.now)
            || !self.switches.rng.random_ratio(1, BREAKPOINT_ONE_IN)
        {
            return;
        }
        let Switches { steps_left, rng, .. } = &mut self.switches;
        let Some(address) = points.pick(rng) else { return };
        *steps_left += STEPS_PER_BREAKPOINT;
        let end = 1 << rng.random_range(0..=MAX_STEP_BITS);
        let steps = rng.random_range(0..end);
        if breakpoints.len() >= MAX_BREAKPOINTS {
            let unused = breakpoints[rng.random_range(0..breakpoints.len())].address;
            self.take_breakpoint(process, unused);
        }
        self.set_breakpoint(process, address, steps, None);
    }

    /// Sets a breakpoint unless one already exists or the write fails, which happens if the process has been killed.
    /// Addresses outside the executable are skipped, because their contents may change. Memory shared with a `vfork`
    /// child is skipped too.
    fn set_breakpoint(&mut self, process: ProcessId, address: u64, steps: u32, planned: Option<Duration>) {
        let shares = |other: &Process| other.vfork_caller.is_some_and(|caller| self.threads[caller].process == process);
        let Process { points, node, .. } = &self.processes[process];
        let mut others = self.nodes[*node].processes.iter().map(|other| &self.processes[*other]);
        if points.kind_at(address).is_none() || others.any(shares) {
            return;
        }
        let Process { memory, breakpoints, .. } = &mut self.processes[process];
        if let Ok(former) = memory.read(address)
            && former != BREAKPOINT
            && memory.write(address, &BREAKPOINT).is_ok()
        {
            breakpoints.push(Breakpoint { address, former, steps, planned });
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

    /// Handles a `SIGTRAP`. If the thread hit a breakpoint, removes it and returns it.
    pub(super) fn on_trap(&mut self, thread: ThreadId) -> io::Result<Option<Breakpoint>> {
        let Thread { tid, process, .. } = self.threads[thread];
        let call = Call::none(tid)?;
        let address = call.position().wrapping_sub(AFTER_BREAKPOINT);
        let Some(breakpoint) = self.take_breakpoint(process, address) else { return Ok(None) };
        call.jump(tid, address)?;
        Ok(Some(breakpoint))
    }

    /// Single-steps a thread that has hit a breakpoint, and then suspends it. The thread takes up to the breakpoint's
    /// number of steps through known points.
    pub(super) fn step(&mut self, thread: ThreadId, breakpoint: Breakpoint) -> io::Result<Option<Resume>> {
        let Breakpoint { mut steps, planned, .. } = breakpoint;
        let Thread { tid, process, node, .. } = self.threads[thread];
        self.threads[thread].state = ThreadState::Running;
        let mut before = Call::none(tid)?;
        if planned.is_some() {
            return Ok(self.suspend(thread, &before, planned));
        }
        loop {
            self.take_breakpoint(process, before.position());
            let Process { points, memory, .. } = &self.processes[process];
            let kind = points.kind_at(before.position());
            if kind == Some(Kind::Runtime) {
                return Ok(Some(Resume::Continue));
            }
            if !before.is_at_plain_instruction(memory) {
                break;
            }
            // New code of the kinds that matter most is followed to its end.
            let is_free = points.learn(before.position()) && kind != Some(Kind::Other);
            if !is_free {
                if steps == 0 || self.switches.steps_left <= 0 {
                    break;
                }
                steps -= 1;
            }
            self.switches.steps_left -= 1;
            self.count_work(node, Work::Step);
            system::resume(tid, Until::NextInstruction, 0)?;
            let Some(status) = self.wait_for(thread)? else { return Ok(None) };
            if !libc::WIFSTOPPED(status) || status >> 8 != libc::SIGTRAP {
                // The thread has received a signal or exited.
                return self.on_stop(thread, status);
            }
            let (after, Process { points, memory, .. }) = (Call::none(tid)?, &self.processes[process]);
            if let Some(address) = on_step(&before, &after, memory)?
                && (points.kind_at(after.position()) == Some(Kind::Runtime)
                    || !self.switches.rng.random_ratio(1, STEP_INTO_ONE_IN))
            {
                self.set_breakpoint(process, address, steps, None);
                return Ok(Some(Resume::Continue));
            }
            before = after;
        }
        Ok(self.suspend(thread, &before, None))
    }

    /// Suspends a thread that is stopped with the registers `at`, unless its node has been held up enough.
    fn suspend(&mut self, thread: ThreadId, at: &Call, planned: Option<Duration>) -> Option<Resume> {
        let Thread { process, node, .. } = self.threads[thread];
        if !self.switches.may_suspend(node, self.now) {
            return Some(Resume::Continue);
        }
        self.show(thread, |observer, stop| observer.on_switch(stop));
        let rng = &mut self.switches.rng;
        let wait = planned.unwrap_or_else(|| {
            let end = MAX_SUSPENSION_NS >> rng.random_range(0..=MAX_HALVINGS);
            Duration::from_nanos(rng.random_range(0..end))
        });
        let address = self.processes[process].points.in_file(at.position());
        let switch = self.code_at(process, at.position()).map(|code| Switch { address, code, length: wait });
        self.switches.log.extend(switch.map(|switch| (self.now, node, switch)));
        let due = self.due(node, self.node_time(node) + wait);
        let state = &mut self.switches.nodes[node];
        state.threads = Threads::Preempted;
        state.suspended += wait;
        state.ends.push(due.at);
        let (waiting, on_timeout) = (Waiting::Time, OnTimeout::Run);
        self.park(thread, Parked { call: *at, waiting, due: Some(due), on_timeout, mask: None });
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_node_at_a_time_is_busy_and_only_its_first_write_takes_long() {
        let (mut switches, mut were_busy) = (Switches::new(1, 3), [false; 3]);
        for period in 0..100 {
            let now = Time::ZERO + BUSY_PERIOD * period;
            let mut delays = |writes| [0, 1, 2].map(|node| switches.sample_busy_delay(node, writes, now));
            let [wake, first, second] = [false, true, true].map(&mut delays);
            let busy = wake.iter().position(Option::is_some).expect("a node is busy");
            were_busy[busy] = true;
            for (delays, range) in [(wake, WAKE_DELAYS), (first, FIRST_WRITE_DELAYS), (second, WAKE_DELAYS)] {
                assert!(delays.iter().flatten().count() == 1 && delays[busy].is_some_and(|it| range.contains(&it)));
            }
        }
        assert_eq!(were_busy, [true; 3]);
    }

    #[test]
    fn suspensions_leave_a_cpu_free_and_end_with_the_budget_or_after_many_spins() {
        let (mut switches, now) = (Switches { cpus: 2, ..Switches::new(1, 1) }, Time::from_millis(8_000));
        let end = now + Duration::from_millis(1);
        switches.nodes[0].ends.push(end);
        assert_eq!([now, end].map(|time| switches.may_suspend(0, time)), [false, true]);

        switches.nodes[0].suspended = INITIAL_SUSPENSION + now.since(Time::ZERO) / SUSPENSION_ONE_IN;
        assert_eq!([now, end].map(|time| switches.may_suspend(0, time)), [false, true]);

        for _ in 0..MAX_SPINS {
            assert!(switches.may_suspend(0, end));
            switches.nodes[0].ends.push(end);
            switches.on_spin(0, now);
        }
        assert!(!switches.may_suspend(0, end));
    }
}
