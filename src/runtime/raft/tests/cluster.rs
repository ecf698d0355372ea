//! A seeded simulation of a cluster whose replicas exchange messages without encoding them.

use std::collections::{BTreeMap, BTreeSet};

use chacha20::ChaCha8Rng;
use rand::{RngExt as _, SeedableRng as _};

use crate::node::{Addressee, ReplyTo};
use crate::raft::invariants::Invariants;
use crate::raft::message::Chunk;
use crate::raft::role::Role;
use crate::raft::timers::Timer;
use crate::raft::{Command, Entry, Message, Raft, Source};
use crate::storage::{Batch, MemoryLog};
use crate::time::{Duration, Time};

/// The panic payload for a violated safety property. Any other panic does not count as detecting a mutant.
#[derive(Debug)]
pub(super) struct Violation;

/// Fails the test with a [`Violation`] unless the property holds.
pub(super) fn require(holds: bool, violation: impl FnOnce() -> String) {
    if !holds {
        eprintln!("violation: {}", violation());
        std::panic::resume_unwind(Box::new(Violation));
    }
}

/// A message in flight.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Envelope {
    pub(super) from: usize,
    pub(super) to: usize,
    pub(super) message: Message,
    pub(super) entries: Vec<(u64, Source, Vec<u8>)>,
    pub(super) data: String,
    pub(super) sum: u32,
}

impl Envelope {
    /// Takes the outgoing messages of a replica.
    pub(super) fn take_from(raft: &mut Raft) -> Vec<Self> {
        let own = |Entry { term, source, command }: Entry<'_>| {
            let mut text = Vec::new();
            command.write(&mut text);
            (term, source, text)
        };
        let outgoing = std::mem::take(&mut raft.outgoing);
        let envelope = |(to, mut message): (usize, Message)| {
            let entries: Vec<_> = raft.entries_of(&message).map(own).collect();
            if let crate::raft::Body::Append(append) = &mut message.body {
                append.end = append.after.index + entries.len() as u64;
            }
            let data = if let crate::raft::Body::Snapshot { offset, end, .. } = message.body {
                let bounds = [offset, end].map(|at| usize::try_from(at).expect("the offset fits in memory"));
                raft.snapshot.text[bounds[0]..bounds[1]].to_owned()
            } else {
                String::new()
            };
            let sum = if data.is_empty() { 0 } else { raft.snapshot.sum };
            Self { from: raft.me, to, message, entries, data, sum }
        };
        outgoing.into_iter().map(envelope).collect()
    }

    pub(super) fn deliver(&self, raft: &mut Raft, now: Time) {
        let entry = |(term, source, text): &'_ (u64, Source, Vec<u8>)| (*term, *source, text.clone());
        let entries: Vec<_> = self.entries.iter().map(entry).collect();
        let entries = entries.iter().map(|(term, source, text)| Entry {
            term: *term,
            source: *source,
            command: Command::Text(text),
        });
        raft.on_message(self.from, &self.message, entries, Chunk { data: &self.data, sum: self.sum }, now);
    }
}

/// Returns a client address whose message ID is the index of the operation.
pub(super) fn client(number: usize) -> ReplyTo {
    let msg_id = i64::try_from(number).ok();
    let client = crate::node::ClientId::new("").expect("the ID is short");
    ReplyTo { sender: Addressee::Client(client), msg_id, received: Time::ZERO }
}

/// Hooks that inject a bug into a replica.
#[derive(Clone, Copy)]
pub(super) struct Mutant {
    pub(super) after_step: fn(&mut Raft),
    pub(super) on_message: fn(&mut Raft, &mut Envelope),
    /// Whether a node that restarts without a disk skips recovery.
    pub(super) skips_recovery: bool,
    /// Runs after the replica is restored, to make it forget part of its state.
    pub(super) after_start: fn(&mut Raft),
}

impl Mutant {
    pub(super) const NONE: Self =
        Self { after_step: |_| {}, on_message: |_, _| {}, skips_recovery: false, after_start: |_| {} };
}

/// The conditions of a run.
#[derive(Debug, Clone, Copy)]
pub(super) struct Conditions {
    pub(super) nodes: usize,
    pub(super) has_disks: bool,
    pub(super) max_delay: Duration,
    /// The message latency: exact if `is_constant` is set, otherwise the maximum.
    pub(super) latency: Duration,
    pub(super) is_constant: bool,
    /// The percentages of messages that are dropped and duplicated.
    pub(super) lost: u32,
    pub(super) duplicated: u32,
    pub(super) forced_elections: ForcedElections,
}

impl Conditions {
    /// Returns conditions with no disks, constant latency and no faults.
    pub(super) const fn fault_free(nodes: usize, latency: Duration) -> Self {
        Self {
            nodes,
            has_disks: false,
            max_delay: Duration::ZERO,
            latency,
            is_constant: true,
            lost: 0,
            duplicated: 0,
            forced_elections: ForcedElections::Never,
        }
    }
}

/// Controls whether the test forces election timeouts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ForcedElections {
    /// Nodes campaign only when they stop hearing from the leader.
    Never,
    /// Election timeouts are forced constantly.
    Always,
    /// Like `Always`, and voters are restarted during elections.
    WithRestarts,
    /// Each leader is isolated while it has an unreplicated command, and another node is made to campaign.
    WithPartitions,
}

/// A replica with its disk and its state machine, which is the list of applied commands.
struct Host {
    raft: Option<Raft>,
    disk: MemoryLog,
    applied: Vec<usize>,
    starts: u64,
}

pub(super) struct Cluster {
    pub(super) now: Time,
    pub(super) conditions: Conditions,
    pub(super) rng: ChaCha8Rng,
    mutant: Mutant,
    hosts: Vec<Host>,
    envelopes: BTreeMap<(Time, u64), Envelope>,
    pub(super) sent: u64,
    /// The messages sent and their send times, while recording is on.
    pub(super) recorded: Option<Vec<(Time, Envelope)>>,
    invariants: Invariants,
    /// The `(from, to)` links that drop all messages.
    pub(super) cut: BTreeSet<(usize, usize)>,
    /// For each operation, its invocation time and the minimum number of commands that it must observe.
    operations: Vec<(Time, usize)>,
    /// The node and latency of each completed operation.
    pub(super) latencies: Vec<(usize, Duration)>,
    /// The highest number of commands that any completed operation has observed.
    observed: usize,
    pub(super) completed: usize,
}

impl Cluster {
    pub(super) fn new(conditions: Conditions, seed: u64, mutant: Mutant) -> Self {
        let host = |_| Host { raft: None, disk: MemoryLog::default(), applied: Vec::new(), starts: 0 };
        let mut cluster = Self {
            now: Time::ZERO,
            conditions,
            rng: ChaCha8Rng::seed_from_u64(seed),
            mutant,
            hosts: (0..conditions.nodes).map(host).collect(),
            envelopes: BTreeMap::new(),
            sent: 0,
            recorded: None,
            invariants: Invariants::default(),
            cut: BTreeSet::new(),
            operations: Vec::new(),
            latencies: Vec::new(),
            observed: 0,
            completed: 0,
        };
        (0..conditions.nodes).for_each(|node| cluster.start(node));
        cluster
    }

    pub(super) fn raft(&self, node: usize) -> Option<&Raft> {
        self.hosts[node].raft.as_ref()
    }

    /// Returns the leader with the highest term.
    pub(super) fn leader(&self) -> Option<usize> {
        let leads = |node: &usize| self.raft(*node).is_some_and(|raft| raft.leader == Some(*node));
        (0..self.hosts.len()).filter(leads).max_by_key(|node| self.raft(*node).map(|raft| raft.term))
    }

    /// Returns the number of running nodes that are not recovering.
    pub(super) fn nodes_with_state(&self) -> usize {
        self.hosts.iter().filter(|host| host.raft.as_ref().is_some_and(|raft| !raft.is_recovering())).count()
    }

    /// Forces an election timeout on `node`, and makes all nodes willing to vote.
    pub(super) fn time_out(&mut self, node: usize) {
        for raft in self.hosts.iter_mut().filter_map(|host| host.raft.as_mut()) {
            raft.last_heard = Time::ZERO;
        }
        if let Some(raft) = self.hosts[node].raft.as_mut().filter(|raft| !matches!(raft.role, Role::Leader(_))) {
            raft.on_timer(Timer::Election, self.now);
            self.finish(node);
        }
    }

    /// Partitions `node` from all others, replacing any earlier partition.
    pub(super) fn isolate(&mut self, node: usize) {
        self.cut = (0..self.hosts.len()).flat_map(|other| [(other, node), (node, other)]).collect();
    }

    pub(super) fn kill(&mut self, node: usize) {
        self.hosts[node].raft = None;
    }

    /// Erases the disk of `node`.
    pub(super) fn wipe(&mut self, node: usize) {
        self.hosts[node].disk = MemoryLog::default();
    }

    /// Starts `node` unless it is already running.
    pub(super) fn start(&mut self, node: usize) {
        let Conditions { nodes, has_disks, max_delay, .. } = self.conditions;
        let host = &mut self.hosts[node];
        if host.raft.is_some() {
            return;
        }
        host.starts += 1;
        host.applied.clear();
        let process = 1_000_000 * host.starts + self.now.as_nanos() / 1000;
        let mut raft = Raft::new(node, nodes, process, self.rng.random(), max_delay);
        if self.mutant.skips_recovery {
            (raft.role, raft.members[node].is_recovering) = (Role::Follower, false);
        }
        if has_disks {
            raft.restore(&host.disk.stored());
        }
        (self.mutant.after_start)(&mut raft);
        raft.start(self.now);
        host.raft = Some(raft);
        self.finish(node);
    }

    /// Sends a client request to `node`. Returns whether the node is running.
    pub(super) fn request(&mut self, node: usize, reads: bool) -> bool {
        let Some(raft) = &mut self.hosts[node].raft else { return false };
        let number = self.operations.len();
        self.operations.push((self.now, self.observed + usize::from(!reads)));
        raft.request(client(number), number.to_string().as_bytes(), reads, self.now);
        self.finish(node);
        true
    }

    /// Runs the simulation until the given time.
    pub(super) fn run_until(&mut self, until: Time) {
        loop {
            let timers = self.hosts.iter().enumerate();
            let timer = timers.filter_map(|(node, host)| Some((host.raft.as_ref()?.next_deadline()?, node))).min();
            let envelope = self.envelopes.first_key_value().map(|((due, _), _)| *due);
            let due = timer.map(|(due, _)| due).into_iter().chain(envelope).min();
            let Some(due) = due.filter(|due| *due <= until) else { break };
            self.now = self.now.max(due);
            if envelope.is_some_and(|envelope| envelope <= due)
                && let Some((_, mut envelope)) = self.envelopes.pop_first()
            {
                let to = envelope.to;
                if let Some(raft) = &mut self.hosts[to].raft
                    && !self.cut.contains(&(envelope.from, to))
                {
                    (self.mutant.on_message)(raft, &mut envelope);
                    envelope.deliver(raft, self.now);
                    self.finish(to);
                }
            } else if let Some((_, node)) = timer {
                self.hosts[node].raft.as_mut().expect("a node with a deadline is running").on_deadline(self.now);
                self.finish(node);
            }
        }
        self.now = until;
    }

    /// Finishes a node's step: applies entries, completes operations, persists, checks invariants and sends messages.
    fn finish(&mut self, node: usize) {
        let Host { raft: Some(raft), disk, applied, .. } = &mut self.hosts[node] else { return };
        (self.mutant.after_step)(raft);
        let Self { operations, observed, completed, latencies, now, .. } = self;
        let mut show = |client: ReplyTo, position: usize| {
            let number = usize::try_from(client.msg_id.expect("requests have IDs")).expect("IDs are not negative");
            let (invoked, least) = operations[number];
            latencies.push((node, now.since(invoked)));
            require(position >= least, || {
                format!("operation {number} missed a command observed before its invocation")
            });
            *observed = position.max(*observed);
            *completed += 1;
        };
        if raft.snapshot.at.index > raft.applied_index && !raft.is_recovering() {
            raft.applied_index = raft.snapshot.at.index;
            let at = raft.read_sessions();
            let numbers = raft.snapshot.text[at..].split_whitespace();
            *applied = numbers.map(|number| number.parse().expect("a number")).collect();
            applied.sort_unstable();
            require(applied.windows(2).all(|pair| pair[0] < pair[1]), || "a snapshot repeats a command".to_owned());
            while raft.next_skipped(*now).is_some() {}
        }
        while raft.apply_next(*now, |command, client| {
            let number = std::str::from_utf8(command).expect("text").parse().expect("a number");
            // Commands rarely apply out of order, so the linear search is rarely needed.
            let is_new = applied.last().is_none_or(|last| *last < number) || !applied.contains(&number);
            require(is_new, || format!("n{node} applied command {number} twice"));
            applied.push(number);
            if let Some(client) = client {
                show(client, applied.len());
            }
        }) {}
        while raft.serve_read(|client, _| show(client, applied.len())) {}
        let envelopes = Envelope::take_from(raft);
        if raft.applied_index > raft.snapshot.at.index + 20 && !raft.sends_snapshot(*now) {
            let mut text = String::new();
            raft.write_sessions(&mut text);
            // Serialize equal states differently on each node, as a hash map would.
            let (later, earlier) = applied.split_at(applied.len() * node / self.conditions.nodes);
            text.extend(earlier.iter().chain(later).map(|number| format!("{number} ")));
            raft.compact(text, *now);
        }
        if self.conditions.has_disks {
            let mut batch = Batch::default();
            raft.store(&mut batch, &[]);
            disk.commit(&mut batch);
        }
        if let Err(violation) = self.invariants.check(raft) {
            require(false, || violation.to_string());
        }
        for envelope in envelopes {
            self.post(&envelope);
        }
    }

    fn post(&mut self, envelope: &Envelope) {
        let Conditions { latency, is_constant, lost, duplicated, .. } = self.conditions;
        if self.cut.contains(&(envelope.from, envelope.to)) || self.rng.random_ratio(lost, 100) {
            return;
        }
        if let Some(recorded) = &mut self.recorded {
            recorded.push((self.now, envelope.clone()));
        }
        for _ in 0..=u32::from(self.rng.random_ratio(duplicated, 100)) {
            let delay = if is_constant { latency } else { latency.mul_f64(self.rng.random()) };
            self.sent += 1;
            self.envelopes.insert((self.now + delay, self.sent), envelope.clone());
        }
    }

    /// Describes every node for the failure message of a test.
    pub(super) fn describe(&self) -> String {
        let line = |host: &Host| {
            let Some(raft) = &host.raft else { return "down\n".to_owned() };
            let Raft { term, voted_for: vote, leader, log, commit_index: commit, applied_index: applied, .. } = raft;
            let Raft { timers, role, sessions, .. } = raft;
            let last = log.last();
            format!(
                "term {term} vote {vote:?} leader {leader:?} last {last:?} commit {commit} \
                 applied {applied} {role:?}\n  \
                 {sessions:?}\n  {timers:?}\n  {}\n",
                raft.requests.describe()
            )
        };
        format!("at {:?}\n{}", self.now, self.hosts.iter().map(line).collect::<String>())
    }
}
