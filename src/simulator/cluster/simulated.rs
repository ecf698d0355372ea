//! An in-process cluster in virtual time. It runs the same engines as the real nodes and feeds them the same lines.
//!
//! Handling a message takes no time, except on a slow node. Time advances only in [`Cluster::wait`], which jumps to the
//! next event. A run of deterministic nodes depends only on the seed.

use std::collections::{BTreeSet, VecDeque};
use std::io;

use chacha20::ChaCha8Rng;
use gossip_gloomers_runtime::engine::{Engine, EngineConfig, StateMachine};
use gossip_gloomers_runtime::node::Node;
use gossip_gloomers_runtime::storage::{MemoryLog, Stored};
use gossip_gloomers_runtime::time::{Duration, Time};
use gossip_gloomers_runtime::wire::PADDING;
use gossip_gloomers_tracer::clock::{Clock, EPOCH_US};
use rand::RngExt as _;

use crate::cluster::facts::FactChecker;
use crate::cluster::runtime_log::as_node;
use crate::cluster::{Cluster, DiskFault, Halt, OutputTail, Skew, Status};
use crate::network::jitter::{Delays, stream};

/// The ID of the random stream for [`SimulatedCluster::kills`].
const KILL_STREAM: u64 = 1 << 62;

/// The number of unread bytes at which a node stops accepting input, like a process whose stdin pipe is full.
const PIPE_CAPACITY: usize = 64 << 10;

/// The capacity in bytes to which a node's output buffer shrinks after it is drained.
const OUTPUT_CAPACITY: usize = 1 << 10;

/// The parameters with which a node's process starts.
pub struct StartParams {
    /// The node's index.
    pub node: usize,
    /// The wall-clock time, in microseconds.
    pub incarnation: u64,
    /// The seed for the node's random choices.
    pub seed: u64,
    /// The contents of the node's disk; `None` if the nodes have no disks.
    pub stored: Option<Stored>,
}

/// A function that creates the state machine for a node that is starting.
type MachineFactory = Box<dyn Fn(StartParams) -> Box<dyn StateMachine>>;

/// A cluster of in-process nodes that runs in virtual time.
pub struct SimulatedCluster {
    now: Time,
    factory: MachineFactory,
    seed: u64,
    hosts: Vec<NodeHost>,
    delays: Delays,
    /// The random number generator that decides at which point a kill interrupts a node that has a disk.
    kills: ChaCha8Rng,
    /// The time and node index of each node's next event.
    wake_ups: BTreeSet<(Time, usize)>,
    /// The nodes with output that has not been forwarded yet, in the order in which they produced it.
    with_output: Vec<usize>,
    /// The nodes that have exited after an injected disk error and have not been reported yet.
    exited: VecDeque<usize>,
    pub(super) facts: FactChecker,
}

/// The simulated machine that a node runs on, which persists across restarts.
struct NodeHost {
    clock: Clock,
    /// How far the wall clock has jumped forward. A process reads the wall clock only when it starts.
    wall_clock_offset: Duration,
    /// How far the wall clock has been set back.
    wall_clock_back: Duration,
    /// The lag with which lines and timers are handled.
    lag: Duration,
    /// The simulated delay of the next wake-up.
    wake_up_delay: Duration,
    /// The disk, which survives restarts; `None` if the nodes have no disks.
    disk: Option<MemoryLog>,
    disk_fault: Option<DiskFault>,
    /// Whether a write of the current process, or of the last one, failed because of `disk_fault`.
    has_seen_disk_error: bool,
    /// The number of writes that disk faults have failed or blocked.
    disk_fault_count: u64,
    process: Option<NodeProcess>,
}

struct NodeProcess {
    machine: Box<dyn StateMachine>,
    /// When the process started, on the node's own clock.
    started: Time,
    /// The time of this process's entry in `wake_ups`.
    wake_up: Option<Time>,
    state: ProcessState,
    /// The unread lines, each with the time at which it will be read unless the process is paused.
    pipe: VecDeque<(Time, Vec<u8>)>,
    /// If a write is waiting for a stalled disk, the position in the output from which lines depend on that write.
    held_from: Option<usize>,
}

/// The state of a simulated process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ProcessState {
    Running,
    /// The process is waiting for its disk until this time. Its batch is not durable until then, and its output is
    /// held back.
    Syncing(Time),
    Paused,
    /// The process will be killed in the middle of its next wake-up, or will find its disk full at that point.
    KillPending,
    /// A write has failed. The process exits as soon as its error replies have been sent.
    WriteFailed,
}

impl ProcessState {
    /// Returns whether the process has not been killed.
    const fn is_alive(self) -> bool {
        !matches!(self, Self::KillPending | Self::WriteFailed)
    }
}

impl NodeProcess {
    /// Makes the batch for which the process is waiting durable, if there is one.
    fn finish_sync(&mut self, disk: &mut Option<MemoryLog>) {
        if let ProcessState::Syncing(_) = self.state
            && let Some((disk, batch)) = disk.as_mut().zip(self.machine.unsaved())
        {
            disk.commit(batch);
        }
    }

    /// Passes on the facts that the process has reported, unless they depend on a write that is not durable.
    fn release_facts(&mut self, checker: &FactChecker, node: usize, now: Time) {
        if self.state == ProcessState::Running
            && self.held_from.is_none()
            && let Some(lines) = self.machine.facts().filter(|lines| !lines.is_empty())
        {
            checker.read_stderr(node, now, lines);
            lines.clear();
        }
    }

    /// Returns when the process next reads a line.
    fn next_read(&self) -> Option<Time> {
        self.pipe.front().map(|(due, _)| *due)
    }

    /// Returns when the process's next timer fires.
    fn next_timer(&self, clock: &Clock, late: Duration) -> Option<Time> {
        let deadline = self.machine.next_deadline()?;
        Some(clock.true_time_of(self.started + deadline.since(Time::ZERO)) + late)
    }
}

impl std::fmt::Debug for SimulatedCluster {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SimulatedCluster")
            .field("now", &self.now)
            .field("nodes", &self.hosts.len())
            .finish_non_exhaustive()
    }
}

impl SimulatedCluster {
    /// Creates a cluster of `count` nodes of type `N`, all with the given options.
    pub fn of<N>(count: usize, seed: u64, options: &N::Options) -> Self
    where
        N: Node + 'static,
        N::Options: Clone + 'static,
    {
        let options = options.clone();
        cluster_with_factory(count, seed, move |_, incarnation, seed| {
            Box::new(Engine::<N>::new(EngineConfig { incarnation, seed, options: options.clone() }))
        })
    }

    /// Creates a cluster of `count` nodes of type `N` with simulated disks, all with the given options.
    pub fn durable<N>(count: usize, seed: u64, options: &N::Options) -> Self
    where
        N: Node + 'static,
        N::Options: Clone + 'static,
    {
        let options = options.clone();
        cluster_with_disks(count, seed, move |StartParams { incarnation, seed, stored, .. }| {
            let config = EngineConfig { incarnation, seed, options: options.clone() };
            Box::new(Engine::<N>::durable(config, stored.unwrap_or_default()))
        })
    }

    fn new(count: usize, seed: u64, disk: Option<&MemoryLog>, factory: MachineFactory) -> Self {
        let zero = Duration::ZERO;
        let host = || NodeHost {
            clock: Clock::ACCURATE,
            wall_clock_offset: zero,
            wall_clock_back: zero,
            lag: zero,
            wake_up_delay: zero,
            disk: disk.cloned(),
            disk_fault: None,
            has_seen_disk_error: false,
            disk_fault_count: 0,
            process: None,
        };
        Self {
            now: Time::ZERO,
            factory,
            seed,
            kills: stream(seed, KILL_STREAM),
            hosts: (0..count).map(|_| host()).collect(),
            delays: Delays::default(),
            wake_ups: BTreeSet::new(),
            with_output: Vec::new(),
            exited: VecDeque::new(),
            facts: FactChecker::new(&(0..count).map(|node| format!("n{node}")).collect::<Vec<_>>(), count),
        }
    }

    /// Gives the nodes the names by which facts refer to them. Call this before any node is started.
    pub(crate) fn named(self, names: &[String]) -> Self {
        Self { facts: FactChecker::new(names, names.len()), ..self }
    }

    /// Feeds a node the lines that are due, fires its timers, and schedules its next event.
    fn run_due(&mut self, node: usize) {
        as_node(node, self.now, || self.run_process(node));
    }

    fn run_process(&mut self, node: usize) {
        let host = &mut self.hosts[node];
        let NodeHost { clock, lag, wake_up_delay, disk, disk_fault, process: Some(process), .. } = host else { return };
        if process.held_from.is_some() && *disk_fault == Some(DiskFault::Stall) {
            return;
        }
        if matches!(process.state, ProcessState::Syncing(until) if until <= self.now) {
            process.finish_sync(disk);
            process.state = ProcessState::Running;
            process.release_facts(&self.facts, node, self.now);
        }
        if matches!(process.state, ProcessState::Running | ProcessState::KillPending) {
            let reads = process.next_read().is_some_and(|due| due <= self.now);
            let fires = process.next_timer(clock, *lag + *wake_up_delay).map(|due| self.delays.node(node, due));
            let fires = fires.is_some_and(|due| due <= self.now);
            let age = Time::ZERO + clock.at(self.now).since(process.started);
            let start = process.held_from.take().unwrap_or(process.machine.output().len());
            while process.next_read().is_some_and(|due| due <= self.now)
                && let Some((_, mut line)) = process.pipe.pop_front()
            {
                let length = line.len();
                line.resize(length + PADDING, 0);
                process.machine.on_lines(&mut line, length, age);
            }
            if fires || (reads && lag.is_zero()) {
                process.machine.on_deadline(age);
            }
            if fires || reads {
                *wake_up_delay = self.delays.waking();
            }
            let is_killed = process.state == ProcessState::KillPending && (fires || reads);
            match (disk, process.machine.unsaved().filter(|batch| !batch.is_empty())) {
                (Some(disk), Some(batch)) if is_killed => {
                    disk.tear(batch, &mut self.kills);
                    if self.kills.random() {
                        return self.end(node);
                    }
                    // Simulate a full disk instead of a kill.
                    process.machine.on_unstored(start);
                    process.state = ProcessState::WriteFailed;
                }
                _ if is_killed => return self.end(node),
                (Some(_), Some(_)) if *disk_fault == Some(DiskFault::Stall) => {
                    process.held_from = Some(start);
                    host.disk_fault_count += 1;
                }
                (Some(disk), Some(batch)) if disk_fault.is_some() => {
                    // A full disk may take a part of the batch, and a failed sync may or may not have stored it.
                    if *disk_fault != Some(DiskFault::Error) {
                        disk.tear(batch, &mut self.kills);
                    }
                    process.machine.on_unstored(start);
                    process.state = ProcessState::WriteFailed;
                    host.has_seen_disk_error = true;
                    host.disk_fault_count += 1;
                }
                (Some(disk), Some(batch)) => {
                    let until = self.now + self.delays.syncing();
                    if until > self.now {
                        process.state = ProcessState::Syncing(until);
                    } else {
                        disk.commit(batch);
                    }
                }
                _ => {}
            }
            process.release_facts(&self.facts, node, self.now);
            let has_more = match process.state {
                ProcessState::Syncing(_) => false,
                ProcessState::WriteFailed => true,
                ProcessState::Running | ProcessState::Paused | ProcessState::KillPending => {
                    !process.machine.output().is_empty()
                }
            };
            if has_more && !self.with_output.contains(&node) {
                self.with_output.push(node);
            }
        }
        self.schedule(node);
    }

    /// Schedules the next event of a node.
    fn schedule(&mut self, node: usize) {
        let NodeHost { clock, lag, wake_up_delay, process: Some(process), .. } = &mut self.hosts[node] else { return };
        let fires = process.next_timer(clock, *lag + *wake_up_delay).map(|due| self.delays.node(node, due));
        let next = match process.state {
            _ if process.held_from.is_some() => None,
            ProcessState::Running | ProcessState::KillPending => {
                [process.next_read(), fires].into_iter().flatten().min()
            }
            ProcessState::Syncing(until) => Some(until),
            ProcessState::Paused | ProcessState::WriteFailed => None,
        };
        if next == process.wake_up {
            return;
        }
        if let Some(old) = process.wake_up {
            self.wake_ups.remove(&(old, node));
        }
        if let Some(new) = next {
            self.wake_ups.insert((new, node));
        }
        process.wake_up = next;
    }

    /// Removes a node's process and cancels its next event.
    fn end(&mut self, node: usize) {
        self.facts.end(node);
        if let Some(wake_up) = self.hosts[node].process.take().and_then(|process| process.wake_up) {
            self.wake_ups.remove(&(wake_up, node));
        }
    }

    fn forward_output(&mut self, on_line: &mut dyn FnMut(usize, Time, &[u8])) {
        for node in std::mem::take(&mut self.with_output) {
            let NodeHost { disk, process: Some(process), .. } = &mut self.hosts[node] else { continue };
            // A node that had output before it began to sync, at the same instant, also sends its later lines now.
            process.finish_sync(disk);
            let output = process.machine.output();
            let ready = process.held_from.as_mut().map_or(output.len(), std::mem::take);
            let mut start = 0;
            for end in memchr::memchr_iter(b'\n', &output[..ready]) {
                on_line(node, self.now, &output[start..end]);
                start = end + 1;
            }
            output.drain(..ready);
            output.shrink_to(OUTPUT_CAPACITY);
            if process.state == ProcessState::WriteFailed {
                self.end(node);
                self.exited.extend(self.hosts[node].has_seen_disk_error.then_some(node));
            }
        }
    }
}

/// Creates a cluster of `count` nodes. At each start, `factory` builds the state machine from the node's index,
/// incarnation and random seed.
pub fn cluster_with_factory(
    count: usize,
    seed: u64,
    factory: impl Fn(usize, u64, u64) -> Box<dyn StateMachine> + 'static,
) -> SimulatedCluster {
    cluster_with_starts(count, seed, move |start| factory(start.node, start.incarnation, start.seed))
}

/// Creates a cluster of `count` nodes without disks.
pub fn cluster_with_starts(
    count: usize,
    seed: u64,
    factory: impl Fn(StartParams) -> Box<dyn StateMachine> + 'static,
) -> SimulatedCluster {
    SimulatedCluster::new(count, seed, None, Box::new(factory))
}

/// Creates a cluster of `count` nodes with simulated disks.
pub fn cluster_with_disks(
    count: usize,
    seed: u64,
    factory: impl Fn(StartParams) -> Box<dyn StateMachine> + 'static,
) -> SimulatedCluster {
    SimulatedCluster::new(count, seed, Some(&MemoryLog::default()), Box::new(factory))
}

impl Cluster for SimulatedCluster {
    fn now(&self) -> Time {
        self.now
    }

    fn start(&mut self, node: usize) -> io::Result<()> {
        self.end(node);
        self.facts.start(node);
        let host = &mut self.hosts[node];
        let started = host.clock.at(self.now);
        let wall_clock = started + Duration::from_micros(EPOCH_US) + host.wall_clock_offset - host.wall_clock_back;
        let incarnation = wall_clock.as_nanos() / 1000;
        host.has_seen_disk_error = false;
        let seed = self.seed ^ (node as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ self.now.as_nanos();
        let machine = as_node(node, self.now, || {
            let stored = host.disk.as_mut().map(MemoryLog::stored);
            (self.factory)(StartParams { node, incarnation, seed, stored })
        });
        let pipe = VecDeque::new();
        host.process =
            Some(NodeProcess { machine, started, wake_up: None, state: ProcessState::Running, pipe, held_from: None });
        Ok(())
    }

    fn accepts(&self, node: usize) -> bool {
        let waiting = |process: &NodeProcess| process.pipe.iter().map(|(_, line)| line.len()).sum::<usize>();
        self.hosts[node]
            .process
            .as_ref()
            .is_none_or(|process| process.pipe.is_empty() || waiting(process) < PIPE_CAPACITY)
    }

    fn deliver(&mut self, node: usize, line: &[u8]) {
        let host = &mut self.hosts[node];
        let Some(process) = &mut host.process else { return };
        let mut padded = Vec::with_capacity(line.len() + PADDING);
        padded.extend_from_slice(line);
        let due = match process.pipe.back() {
            None => self.delays.node(node, self.now + host.lag + host.wake_up_delay),
            Some((last, _)) => (*last).max(self.now + host.lag),
        };
        process.pipe.push_back((due, padded));
        self.run_due(node);
    }

    fn wait(&mut self, until: Option<Time>, on_line: &mut dyn FnMut(usize, Time, &[u8])) -> Result<(), Halt> {
        while self.with_output.is_empty() {
            match self.wake_ups.first().copied() {
                Some((due, node)) if until.is_none_or(|until| due <= until) => {
                    self.now = self.now.max(due);
                    self.run_due(node);
                }
                Some(_) | None => {
                    let Some(until) = until else {
                        return Err(Halt::Io(io::Error::other(super::ALL_IDLE)));
                    };
                    self.now = self.now.max(until);
                    break;
                }
            }
        }
        self.forward_output(on_line);
        Ok(())
    }

    /// Kills a node. A node with a disk is killed either immediately or in the middle of its next wake-up, in which
    /// case its write is torn and its messages are not sent. In half of the latter cases, the node instead finds its
    /// disk full and reports that to its clients before it exits. A kill also tears a write that waits for the disk.
    fn kill(&mut self, node: usize) {
        let NodeHost { disk: Some(disk), process: Some(process), .. } = &mut self.hosts[node] else {
            return self.end(node);
        };
        if (matches!(process.state, ProcessState::Syncing(_)) || process.held_from.is_some())
            && let Some(batch) = process.machine.unsaved().filter(|batch| !batch.is_empty())
        {
            disk.tear(batch, &mut self.kills);
        }
        if process.state != ProcessState::Running || process.held_from.is_some() || self.kills.random_bool(0.5) {
            return self.end(node);
        }
        process.state = ProcessState::KillPending;
    }

    fn pause(&mut self, node: usize) {
        let NodeHost { disk, process, .. } = &mut self.hosts[node];
        if let Some(process) = process.as_mut().filter(|process| process.state.is_alive()) {
            process.finish_sync(disk);
            process.state = ProcessState::Paused;
            self.schedule(node);
        }
    }

    fn resume(&mut self, node: usize) {
        let Some(process) = self.hosts[node].process.as_mut().filter(|process| process.state == ProcessState::Paused)
        else {
            return;
        };
        process.state = ProcessState::Running;
        // A resumed process reads all waiting input before its timers fire, so that it can detect the pause.
        for (due, _) in &mut process.pipe {
            *due = self.now;
        }
        self.run_due(node);
    }

    fn slow(&mut self, node: usize, lag: Duration) {
        let host = &mut self.hosts[node];
        host.lag = lag;
        // Lines must stay in order when the lag shrinks.
        for (due, _) in host.process.iter_mut().flat_map(|process| &mut process.pipe) {
            *due = (*due).min(self.now + lag);
        }
        self.schedule(node);
    }

    fn skew(&mut self, node: usize, skew: Skew) {
        let host = &mut self.hosts[node];
        host.clock.set_drift(self.now, skew.faster_ppm);
        host.wall_clock_offset += skew.ahead;
        self.schedule(node);
    }

    fn set_clock_back(&mut self, node: usize, back: Duration) {
        self.hosts[node].wall_clock_back += back;
    }

    /// Changes a node's disk. A node only writes to its disk while it runs, and it exits when a write fails.
    fn set_disk_fault(&mut self, node: usize, fault: Option<DiskFault>) {
        let host = &mut self.hosts[node];
        host.disk_fault = fault;
        if host.process.as_ref().is_some_and(|process| process.held_from.is_some()) {
            self.run_due(node);
        }
    }

    fn has_seen_disk_error(&self, node: usize) -> bool {
        self.hosts[node].has_seen_disk_error
    }

    fn facts(&self) -> Option<&FactChecker> {
        Some(&self.facts)
    }

    fn take_dead(&mut self) -> Option<usize> {
        self.exited.pop_front()
    }

    fn disk_fault_count(&self, node: usize) -> Option<u64> {
        Some(self.hosts[node].disk_fault_count)
    }

    fn delay(&mut self, delays: Delays) {
        self.delays = delays;
        for host in &mut self.hosts {
            host.wake_up_delay = self.delays.waking();
        }
    }

    fn status(&mut self, node: usize) -> Status {
        let is_alive = self.hosts[node].process.as_ref().is_some_and(|process| process.state.is_alive());
        let why = if self.hosts[node].has_seen_disk_error { "a write failed" } else { "not running" };
        if is_alive { Status::Alive } else { Status::Dead(why.into()) }
    }

    fn debug(&self, node: usize) -> Option<String> {
        Some(self.hosts[node].process.as_ref()?.machine.debug())
    }

    fn output_tail(&self, _: usize) -> OutputTail {
        OutputTail::default()
    }
}

#[cfg(test)]
mod tests;
