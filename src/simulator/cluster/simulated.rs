//! An in-process cluster in virtual time. It runs the same engines as the real nodes and feeds them the same lines.
//!
//! Handling a message takes no time, except on a slow node. Time advances only in [`Cluster::wait`], which jumps to the
//! next event. A run of deterministic nodes depends only on the seed.

mod host;

use std::collections::{BTreeSet, VecDeque};
use std::io;

use chacha20::ChaCha8Rng;
use gossip_gloomers_runtime::engine::{Engine, EngineConfig, StateMachine};
use gossip_gloomers_runtime::node::Node;
use gossip_gloomers_runtime::storage::{MemoryLog, Stored};
use gossip_gloomers_runtime::time::{Duration, Time};
use gossip_gloomers_runtime::wire::PADDING;
use gossip_gloomers_tracer::clock::EPOCH_US;
use host::{NodeHost, NodeProcess, ProcessState};
use rand::RngExt as _;

use crate::cluster::facts::FactChecker;
use crate::cluster::runtime_log::{add_fact_checker, as_node};
use crate::cluster::{Cluster, DiskFault, Halt, OutputTail, Skew, Status};
use crate::network::jitter::{Delays, stream};

/// The ID of the random stream for [`SimulatedCluster::kills`].
const KILL_STREAM: u64 = 1 << 62;

/// 2^64 divided by the golden ratio. Multiplying by it spreads a node's index over all bits of its seed.
const SEED_MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;

/// The number of unread bytes at which a node stops accepting input, like a process whose stdin pipe is full.
const PIPE_CAPACITY: usize = 64 << 10;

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
    facts: FactChecker,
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

    /// Creates a cluster of `count` nodes that are not started. Each gets a copy of `disk`, if there is one.
    fn new(count: usize, seed: u64, disk: Option<&MemoryLog>, factory: MachineFactory) -> Self {
        let names: Vec<_> = (0..count).map(|node| format!("n{node}")).collect();
        Self {
            now: Time::ZERO,
            factory,
            seed,
            kills: stream(seed, KILL_STREAM),
            hosts: (0..count).map(|_| NodeHost::new(disk.cloned())).collect(),
            delays: Delays::default(),
            wake_ups: BTreeSet::new(),
            with_output: Vec::new(),
            exited: VecDeque::new(),
            facts: FactChecker::new(&names, count),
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

    /// Completes a sync that is due, gives the process a turn if it can run, and schedules its next event.
    fn run_process(&mut self, node: usize) {
        let NodeHost { disk, process: Some(process), .. } = &mut self.hosts[node] else { return };
        let is_stalled = process.held_from.is_some() && disk.fault == Some(DiskFault::Stall);
        if is_stalled {
            // `set_disk_fault` runs the process again when the stall ends.
            return;
        }

        if matches!(process.state, ProcessState::Syncing(until) if until <= self.now) {
            process.finish_sync(disk);
            process.state = ProcessState::Running;
            process.release_facts(&self.facts, node, self.now);
        }
        if matches!(process.state, ProcessState::Running | ProcessState::KillPending) {
            self.take_turn(node);
        }
        self.schedule(node);
    }

    /// Runs one turn of a node's process: handles its due input and timers, writes its changes to disk, releases its
    /// facts and queues its output for forwarding.
    ///
    /// If a kill is pending and any input or timer was due, the kill happens now and interrupts the disk write.
    fn take_turn(&mut self, node: usize) {
        let process = self.hosts[node].process.as_mut().expect("only a node with a process gets a turn");
        // The output from here on depends on this turn's write, which includes any write that was stalled.
        let output_start = process.held_from.take().unwrap_or(process.machine.output().len());
        let has_woken_up = self.handle_due_events(node);

        let NodeHost { disk, process, .. } = &mut self.hosts[node];
        let process = process.as_mut().expect("handling events ends no process");
        if has_woken_up && process.state == ProcessState::KillPending {
            let was_writing = process.tear_write(disk, &mut self.kills);
            // Half of the torn writes simulate a full disk, which the node reports to its clients before it exits.
            // In every other case, the node dies without sending this turn's messages.
            let dies_silently = if was_writing { self.kills.random() } else { true };
            if dies_silently {
                self.end(node);
                return;
            }
            process.fail_write(output_start);
        } else {
            process.write(disk, output_start, self.now, &mut self.delays, &mut self.kills);
        }

        process.release_facts(&self.facts, node, self.now);
        if process.needs_forwarding() && !self.with_output.contains(&node) {
            self.with_output.push(node);
        }
    }

    /// Feeds a process the lines that are due, and fires its timers. Returns whether anything was due, in which case
    /// the delay of its next wake-up is drawn anew.
    fn handle_due_events(&mut self, node: usize) -> bool {
        let NodeHost { clock, lag, wake_up_delay, process, .. } = &mut self.hosts[node];
        let process = process.as_mut().expect("only a node with a process gets a turn");
        let next_timer = process.next_timer(clock, *lag + *wake_up_delay);
        let is_timer_due = next_timer.is_some_and(|due| self.delays.node(node, due) <= self.now);
        let is_line_due = process.has_line_due(self.now);
        if !is_timer_due && !is_line_due {
            return false;
        }

        let age = Time::ZERO + clock.at(self.now).since(process.started);
        process.read_due_lines(self.now, age);
        // Input makes a node check its timers too, except on a slow node, whose timers must fire late.
        if is_timer_due || lag.is_zero() {
            process.machine.on_deadline(age);
        }
        *wake_up_delay = self.delays.waking();
        true
    }

    /// Schedules the next event of a node.
    fn schedule(&mut self, node: usize) {
        let NodeHost { clock, lag, wake_up_delay, process: Some(process), .. } = &mut self.hosts[node] else { return };
        let next_timer = process.next_timer(clock, *lag + *wake_up_delay).map(|due| self.delays.node(node, due));
        let next = match process.state {
            // A stalled write goes on only when the disk's fault changes.
            _ if process.held_from.is_some() => None,
            ProcessState::Running | ProcessState::KillPending => {
                [process.next_read(), next_timer].into_iter().flatten().min()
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

    /// Passes the output lines of the nodes in `with_output` to `on_line`, and empties that list. Completes any pending
    /// sync of those nodes first. A process whose disk write has failed is ended after its output is forwarded.
    fn forward_output(&mut self, on_line: &mut dyn FnMut(usize, Time, &[u8])) {
        for node in std::mem::take(&mut self.with_output) {
            let NodeHost { disk, process: Some(process), .. } = &mut self.hosts[node] else { continue };
            // The node may have begun a sync after it was listed, at the same instant. The lines that depend on that
            // sync are forwarded too, so it must complete first.
            process.finish_sync(disk);
            process.drain_output(|line| on_line(node, self.now, line));

            if process.state == ProcessState::WriteFailed {
                // A write fails because of either a disk fault or a deferred kill. Only a disk fault is reported as an
                // exit.
                if disk.has_returned_error {
                    self.exited.push_back(node);
                }
                self.end(node);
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
        add_fact_checker(&self.facts);
        self.facts.start(node);
        let host = &mut self.hosts[node];
        host.disk.has_returned_error = false;

        let started = host.clock.at(self.now);
        let wall_clock = started + Duration::from_micros(EPOCH_US) + host.wall_clock_offset - host.wall_clock_back;
        let wall_clock_us = wall_clock.as_nanos() / 1000;
        // The seed differs between nodes, and between the starts of one node.
        let seed = self.seed ^ (node as u64).wrapping_mul(SEED_MULTIPLIER) ^ self.now.as_nanos();

        let machine = as_node(node, self.now, || {
            let stored = host.disk.log.as_mut().map(MemoryLog::stored);
            (self.factory)(StartParams { node, incarnation: wall_clock_us, seed, stored })
        });
        host.process = Some(NodeProcess::new(machine, started));
        Ok(())
    }

    fn accepts(&self, node: usize) -> bool {
        let Some(process) = &self.hosts[node].process else { return true };
        let unread_bytes: usize = process.pipe.iter().map(|(_, line)| line.len()).sum();
        unread_bytes < PIPE_CAPACITY
    }

    fn deliver(&mut self, node: usize, line: &[u8]) {
        let host = &mut self.hosts[node];
        let Some(process) = &mut host.process else { return };
        let mut padded = Vec::with_capacity(line.len() + PADDING);
        padded.extend_from_slice(line);

        // Only the first line has to wake the process up. Later lines queue behind it.
        let due = match process.pipe.back() {
            None => self.delays.node(node, self.now + host.lag + host.wake_up_delay),
            Some((last_due, _)) => (*last_due).max(self.now + host.lag),
        };
        process.pipe.push_back((due, padded));
        self.run_due(node);
    }

    fn wait(&mut self, until: Option<Time>, on_line: &mut dyn FnMut(usize, Time, &[u8])) -> Result<(), Halt> {
        while self.with_output.is_empty() {
            if let Some(&(due, node)) = self.wake_ups.first()
                && until.is_none_or(|until| due <= until)
            {
                self.now = self.now.max(due);
                self.run_due(node);
            } else {
                // No node wakes up in time. Without a deadline, the wait would never end.
                let deadline = until.ok_or_else(|| Halt::Io(io::Error::other(super::ALL_IDLE)))?;
                self.now = self.now.max(deadline);
                break;
            }
        }
        self.forward_output(on_line);
        Ok(())
    }

    /// Kills a node, and tears any write that waits for its disk. For a running node with a disk, half of the kills
    /// are deferred to its next wake-up, so that they can interrupt a write there.
    fn kill(&mut self, node: usize) {
        let NodeHost { disk, process: Some(process), .. } = &mut self.hosts[node] else {
            self.end(node);
            return;
        };
        let awaits_disk = matches!(process.state, ProcessState::Syncing(_)) || process.held_from.is_some();
        let may_write_later = disk.log.is_some() && process.state == ProcessState::Running;

        if awaits_disk {
            process.tear_write(disk, &mut self.kills);
        } else if may_write_later {
            let is_immediate = self.kills.random_bool(0.5);
            if !is_immediate {
                process.state = ProcessState::KillPending;
                return;
            }
        }
        self.end(node);
    }

    fn pause(&mut self, node: usize) {
        let NodeHost { disk, process: Some(process), .. } = &mut self.hosts[node] else { return };
        if process.state.is_alive() {
            process.finish_sync(disk);
            process.state = ProcessState::Paused;
            self.schedule(node);
        }
    }

    fn resume(&mut self, node: usize) {
        let Some(process) = &mut self.hosts[node].process else { return };
        if process.state != ProcessState::Paused {
            return;
        }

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
        if let Some(process) = &mut host.process {
            // Lines must stay in order when the lag shrinks.
            for (due, _) in &mut process.pipe {
                *due = (*due).min(self.now + lag);
            }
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
        host.disk.fault = fault;
        if host.process.as_ref().is_some_and(|process| process.held_from.is_some()) {
            self.run_due(node);
        }
    }

    fn has_seen_disk_error(&self, node: usize) -> bool {
        self.hosts[node].disk.has_returned_error
    }

    fn facts(&self) -> Option<FactChecker> {
        Some(self.facts.clone())
    }

    fn take_dead(&mut self) -> Option<usize> {
        self.exited.pop_front()
    }

    fn disk_fault_count(&self, node: usize) -> Option<u64> {
        Some(self.hosts[node].disk.fault_count)
    }

    fn delay(&mut self, delays: Delays) {
        self.delays = delays;
        for host in &mut self.hosts {
            host.wake_up_delay = self.delays.waking();
        }
    }

    fn status(&mut self, node: usize) -> Status {
        let host = &self.hosts[node];
        if host.process.as_ref().is_some_and(|process| process.state.is_alive()) {
            Status::Alive
        } else if host.disk.has_returned_error {
            Status::Dead("a write failed".into())
        } else {
            Status::Dead("not running".into())
        }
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
