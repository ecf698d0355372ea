//! Runs one thread at a time, over all nodes; time passes only when no thread is ready.
//!
//! A thread runs until it stops at a call that might block; the next one is chosen at random from the seed. When none
//! is ready and nothing that a thread waits for has happened, the run is quiescent: the tracer's caller advances the
//! clock.

#![expect(clippy::cast_possible_truncation, reason = "of a register, the kernel too reads the half that it needs")]

mod budget;
mod classes;
mod clocks;
mod cores;
mod decide;
mod disks;
mod elf;
mod events;
mod filter;
mod futex;
mod nodes;
mod numbers;
mod pace;
mod paths;
mod process;
mod random_device;
mod random_instructions;
mod reads;
mod registers;
mod returns;
mod siginfo;
mod signals;
mod sockets;
mod stalls;
mod switches;
mod system;
mod timerfds;
mod timers;
mod waits;
mod work;

pub use nodes::{Status, explain_refusal, prepare, prepare_with_disk, prepare_with_pace};
pub use pace::Pace;
pub use system::block_stops;

use std::collections::{BTreeSet, HashMap, HashSet};
use std::io;

use chacha20::ChaCha8Rng;
use libc::pid_t;
use rand::{RngExt as _, SeedableRng as _};

use crate::kernel::clocks::Clocks;
use crate::kernel::descriptors::News;
use crate::kernel::futexes::Futexes;
use crate::kernel::schedule::Schedule;
use crate::kernel::timers::Timers;
use crate::network::Network;
use cores::Core;
use disks::Disk;
use elf::Derived;
use gossip_gloomers_runtime::time::{Duration, Time};
use pace::CallPace;
use process::{Due, Parked, Process, ProcessId, ProcessState, Resume, State, Thread, ThreadId, Waiting};
use random_device::Device;
use random_instructions::Places;
use stalls::Deviations;
use switches::Switches;
use system::{Ticks, Until};
use work::Work;

/// The interval at which a running thread is checked.
const TICK_MS: i64 = 20;

/// After so many yields of a node at one instant, its threads that wait for descriptors get their turn.
const PATIENT_YIELDS: u32 = 64;

/// The state of a node's host, which outlives its processes.
#[expect(clippy::struct_excessive_bools, reason = "each is an independent flag")]
struct NodeState {
    paused: bool,
    /// Whether its program is still starting up: see [`Tracer::end_start_up`].
    is_starting: bool,
    /// What has happened since its waiting threads were last rechecked.
    news: News,
    /// Whether it has run since its output was last read.
    wrote: bool,
    /// Whether a signal may have become pending since then.
    signalled: bool,
    /// Whether the kernel may signal it that a descriptor is ready.
    owns_descriptors: bool,
    /// What it asked for that does not exist here.
    missed: Option<&'static str>,
    /// Whether it has made a `signalfd`.
    reads_signals: bool,
    /// Its processes that have not been reaped.
    processes: Vec<ProcessId>,
    /// The program itself.
    root: Option<ProcessId>,
    next_pid: pid_t,
    rng: ChaCha8Rng,
    /// The files that are its stdin, and its stdout and stderr, by their device and number.
    input: Option<(u64, u64)>,
    outputs: Vec<(u64, u64)>,
    /// How often its threads have stopped since all threads last waited, and how many steps of time had to pass for
    /// them.
    stops: u32,
    busy_steps: u32,
    /// How often they have yielded since its waiting threads were last looked at.
    yields: u32,
    /// Threads that would be ready if it were not paused.
    held: Vec<ThreadId>,
    /// Its files, if it may lose power.
    disk: Option<Disk>,
}

/// The clocks of two machines are never the same to the nanosecond: programs that draw random numbers from the time of
/// day, such as `etcd`, would all draw the same. Microseconds show nothing of it.
const MAX_CLOCK_ERROR_NS: u64 = 1_000;

/// Virtual process numbers start at or above this one, by the seed: some programs, such as Java, name files after their
/// number, and these must not collide with those of other nodes and of concurrent runs.
const FIRST_PID: pid_t = 1_000;
const DRAWN_PIDS: pid_t = 100_000;
/// The distance between the first numbers of two nodes.
const PIDS_OF_A_NODE: pid_t = 40;

impl NodeState {
    fn new(seed: u64, node: usize, drawn: pid_t) -> Self {
        let rng = stream(seed, Purpose::Bytes, node);
        let before = pid_t::try_from(node).unwrap_or_default().saturating_add(drawn);
        Self {
            paused: false,
            is_starting: true,
            news: News::Nothing,
            wrote: false,
            signalled: false,
            owns_descriptors: false,
            missed: None,
            reads_signals: false,
            processes: Vec::new(),
            root: None,
            next_pid: FIRST_PID.saturating_add(before.saturating_mul(PIDS_OF_A_NODE)),
            rng,
            input: None,
            outputs: Vec::new(),
            stops: 0,
            busy_steps: 0,
            yields: 0,
            held: Vec::new(),
            disk: None,
        }
    }
}

/// Programs in virtual time. All are killed when it is dropped, and by the kernel if it never is.
pub struct Tracer {
    seed: u64,
    now: Time,
    nodes: Vec<NodeState>,
    processes: Vec<Process>,
    threads: Vec<Thread>,
    by_tid: HashMap<pid_t, ThreadId>,
    schedule: Schedule,
    clocks: Clocks,
    timers: Timers,
    futexes: Futexes,
    untracked: BTreeSet<ThreadId>,
    /// New threads that have stopped before the event of the thread that started them.
    early: HashSet<pid_t>,
    /// Programs that have ended by themselves, by their nodes.
    ended: Vec<usize>,
    deviations: Deviations,
    names: Vec<String>,
    network: Network,
    /// Whether time has passed although a thread was ready.
    preempted: bool,
    switches: Switches,
    /// `None` if system calls take no time.
    pace: Option<CallPace>,
    /// See [`Tracer::work`].
    work: u64,
    devices: Derived<Option<Device>>,
    random_instructions: Derived<Places>,
    _ticks: Ticks,
    /// This thread and all programs run on one core.
    _core: Core,
    /// Whether this thread had blocked `SIGCHLD`, which every stop of a program would raise.
    was_sigchld_blocked: bool,
}

/// What random numbers are drawn for.
#[derive(Debug, Clone, Copy)]
enum Purpose {
    Order,
    Bytes,
    Clocks,
    Switches,
    Ports,
    Disks,
}

/// The random numbers for a purpose and a node. They have a key of their own, since the host draws from the same seed.
fn stream(seed: u64, purpose: Purpose, node: usize) -> ChaCha8Rng {
    let mut key = [purpose as u8; 32];
    key[..8].copy_from_slice(&seed.to_le_bytes());
    let mut rng = ChaCha8Rng::from_seed(key);
    rng.set_stream(node as u64);
    rng
}

/// The clocks of so many nodes.
fn clocks(nodes: usize, seed: u64) -> Clocks {
    let mut clocks = Clocks::new(nodes);
    for node in 0..nodes {
        let error = stream(seed, Purpose::Clocks, node).random_range(0..MAX_CLOCK_ERROR_NS);
        clocks.skew(node, Time::ZERO, 0, Duration::from_nanos(error));
    }
    clocks
}

impl Tracer {
    /// Nodes of these names, none of them started yet. Several threads of a process may have a tracer each, which stays
    /// on its thread.
    ///
    /// # Errors
    ///
    /// When the system refuses a timer.
    pub fn new(names: Vec<String>, seed: u64) -> io::Result<Self> {
        let mut rng = stream(seed, Purpose::Order, 0);
        let drawn = rng.random_range(0..DRAWN_PIDS);
        Ok(Self {
            seed,
            now: Time::ZERO,
            nodes: (0..names.len()).map(|node| NodeState::new(seed, node, drawn)).collect(),
            processes: Vec::new(),
            threads: Vec::new(),
            by_tid: HashMap::new(),
            schedule: Schedule::new(rng),
            clocks: clocks(names.len(), seed),
            timers: Timers::default(),
            futexes: Futexes::default(),
            untracked: BTreeSet::new(),
            early: HashSet::new(),
            ended: Vec::new(),
            deviations: Deviations::default(),
            network: Network::new(&names, &mut stream(seed, Purpose::Ports, 0))?,
            names,
            preempted: false,
            switches: Switches::new(seed),
            pace: None,
            work: 0,
            devices: Derived::new(),
            random_instructions: Derived::new(),
            _ticks: Ticks::every_ms(TICK_MS)?,
            _core: Core::take(),
            was_sigchld_blocked: system::block_signal(libc::SIGCHLD, true),
        })
    }

    /// The time, from the start of the run. Only [`Tracer::advance_to`] moves it, and threads that compute without an
    /// end.
    #[must_use]
    pub fn now(&self) -> Time {
        self.now
    }

    /// Advances the clock to this time, unless it is later already. What is due then happens in [`Tracer::wake_due`].
    pub fn advance_to(&mut self, time: Time) {
        self.now = self.now.max(time);
    }

    /// Runs all that can run, until every thread waits. It ends early after a thread had to be interrupted: time has
    /// passed then, and [`Tracer::is_anyone_ready`].
    ///
    /// # Errors
    ///
    /// The run makes no progress, or the system has failed.
    pub fn run(&mut self) -> io::Result<()> {
        self.preempted = false;
        loop {
            while let Some(thread) = self.next_ready() {
                self.run_thread(thread)?;
                // A thread that never waits may be waiting for one that its last calls have woken.
                let node = &mut self.nodes[self.threads[thread].node];
                if self.preempted || node.yields >= PATIENT_YIELDS {
                    node.yields = 0;
                    self.recheck()?;
                }
                if self.preempted {
                    return Ok(());
                }
            }
            // A thread that waited for room in a socket runs before others.
            if self.exchange()? && (self.await_untracked()? || self.is_anyone_ready()) {
                continue;
            }
            if !self.recheck()? && !self.await_untracked()? && !self.detect_outside_kills()? {
                for state in &mut self.nodes {
                    (state.stops, state.busy_steps, state.yields) = (0, 0, 0);
                }
                return Ok(());
            }
        }
    }

    /// A ready thread, chosen at random from the seed.
    fn next_ready(&mut self) -> Option<ThreadId> {
        loop {
            let thread = self.schedule.draw()?;
            let Thread { state: State::Ready(_), node, .. } = self.threads[thread] else { continue };
            if self.nodes[node].paused {
                self.nodes[node].held.push(thread);
            } else {
                return Some(thread);
            }
        }
    }

    /// Whether a thread is ready.
    #[must_use]
    pub fn is_anyone_ready(&self) -> bool {
        self.schedule.is_anyone_ready()
    }

    fn run_thread(&mut self, thread: ThreadId) -> io::Result<()> {
        let State::Ready(mut resume) = std::mem::replace(&mut self.threads[thread].state, State::Running) else {
            return Ok(());
        };
        let state = &mut self.nodes[self.threads[thread].node];
        state.news.add(News::Activity);
        state.wrote = true;
        self.count_work(Work::Turn);
        self.show_time(self.threads[thread].process)?;
        self.draw_switch(self.threads[thread].process);
        loop {
            self.resume(thread, resume)?;
            let Some(status) = self.wait_for(thread)? else { return Ok(()) };
            match self.on_stop(thread, status)? {
                Some(next) if self.count_stop(thread)? => {
                    self.make_ready(thread, next);
                    return Ok(());
                }
                Some(next) => resume = next,
                None => return Ok(()),
            }
        }
    }

    /// Resumes a stopped thread. If it has been killed, its end will be reported later.
    fn resume(&self, thread: ThreadId, resume: Resume) -> io::Result<()> {
        let Thread { tid, at_exit, entered, delay, .. } = self.threads[thread];
        let until = if at_exit.is_some() || delay.is_some() { Until::CallEnd } else { Until::NextEvent };
        let resumed = match resume {
            Resume::On => system::resume(tid, until, 0),
            Resume::Signal(signal) => system::resume(tid, until, signal),
            Resume::Return(value) => {
                entered.map_or(Ok(()), |call| call.skip(tid, value)).and_then(|()| system::resume(tid, until, 0))
            }
        };
        resumed.or_else(ignore_no_such_thread)
    }

    /// Makes a thread ready; returns what it waited for.
    fn make_ready(&mut self, thread: ThreadId, resume: Resume) -> Option<Parked> {
        self.stop_waiting(thread);
        self.schedule.add([thread]);
        match std::mem::replace(&mut self.threads[thread].state, State::Ready(resume)) {
            State::Parked(parked) => Some(parked),
            State::Ready(_) | State::Running | State::InVfork | State::Untracked | State::Gone => None,
        }
    }

    /// Parks a thread.
    fn park(&mut self, thread: ThreadId, parked: Parked) {
        if let Some(Due { at, .. }) = parked.due {
            self.schedule.wait(thread, at);
        }
        if let Waiting::Futex(waiter) = parked.waiting {
            self.futexes.wait(waiter);
        }
        self.threads[thread].state = State::Parked(parked);
    }

    /// A thread is about to wait no longer.
    fn stop_waiting(&mut self, thread: ThreadId) {
        self.forget_due(thread);
        if let State::Parked(Parked { waiting: Waiting::Futex(_), .. }) = self.threads[thread].state {
            self.futexes.forget(thread);
        }
    }

    /// The time-out of a thread is about to change, or to end.
    fn forget_due(&mut self, thread: ThreadId) {
        if let State::Parked(Parked { due: Some(due), .. }) = &self.threads[thread].state {
            self.schedule.forget(thread, due.at);
        }
    }

    /// The deadline at which a node's clock shows a time.
    fn due(&self, node: usize, node_time: Time) -> Due {
        self.clocks.due(node, node_time)
    }

    /// What a node's clock shows.
    fn node_time(&self, node: usize) -> Time {
        self.clocks.time(node, self.now)
    }

    /// When the next segment arrives, the next delayed call returns, or the next timer or time-out of a node that is
    /// not paused is due.
    #[must_use]
    pub fn next_due(&self) -> Option<Time> {
        let paused = |node: usize| self.nodes[node].paused;
        let dues = self.schedule.next(|thread| !paused(self.threads[thread].node));
        let timers = self.timers.next(|node| !paused(node));
        dues.into_iter().chain(timers).chain(self.network.next()).chain(self.schedule.next_release()).min()
    }

    /// Hands over the segments that are due, and if there are none ends delays and expires timers and time-outs.
    ///
    /// # Errors
    ///
    /// The system has failed.
    pub fn wake_due(&mut self) -> io::Result<()> {
        if self.exchange()? {
            return Ok(());
        }
        self.schedule.release(self.now);
        self.fire_timers()?;
        for thread in self.schedule.due(self.now) {
            if !self.nodes[self.threads[thread].node].paused {
                self.expire(thread)?;
            }
        }
        Ok(())
    }

    /// Recomputes the deadlines of a node after a change of its clock or its lag.
    fn reschedule(&mut self, node: usize) {
        self.timers.reschedule(node, &self.clocks);
        for thread in self.threads_of(node) {
            self.forget_due(thread);
            let State::Parked(Parked { due: Some(Due { node_time, .. }), .. }) = self.threads[thread].state else {
                continue;
            };
            let due = self.due(node, node_time);
            if let State::Parked(parked) = &mut self.threads[thread].state {
                parked.due = Some(due);
            }
            self.schedule.wait(thread, due.at);
        }
    }

    /// The threads of a node, in the order in which they were started.
    fn threads_of(&self, node: usize) -> Vec<ThreadId> {
        let living =
            self.nodes[node].processes.iter().filter(|process| self.processes[**process].state == ProcessState::Alive);
        living.flat_map(|process| self.processes[*process].threads.iter().copied()).collect()
    }
}

impl Drop for Tracer {
    fn drop(&mut self) {
        for node in 0..self.nodes.len() {
            self.kill(node);
        }
        if !self.was_sigchld_blocked {
            system::block_signal(libc::SIGCHLD, false);
        }
    }
}

impl std::fmt::Debug for Tracer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Tracer").field("now", &self.now).field("names", &self.names).finish_non_exhaustive()
    }
}

/// Ignores that a thread has been killed meanwhile: its end will be reported later.
fn ignore_no_such_thread(error: io::Error) -> io::Result<()> {
    if error.raw_os_error() == Some(libc::ESRCH) { Ok(()) } else { Err(error) }
}
