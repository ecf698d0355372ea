//! A cluster of replicas that exchange messages without text, driven by a seed.

use std::collections::{BTreeMap, BTreeSet};

use chacha20::ChaCha8Rng;
use rand::{RngExt as _, SeedableRng as _};

use crate::node::{Addressee, ReplyTo};
use crate::raft::invariants::Invariants;
use crate::raft::{Command, Entry, Message, Piece, Raft, Role, Source, Timer};
use crate::storage::{Batch, MemoryLog};
use crate::time::{Duration, Time};

/// The payload of a panic for a violated property of Raft. Any other panic is a bug in the code or in the test.
#[derive(Debug)]
pub(super) struct Violation;

/// Fails the test with a [`Violation`] unless the property holds.
pub(super) fn require(holds: bool, violation: impl FnOnce() -> String) {
    if !holds {
        eprintln!("violation: {}", violation());
        std::panic::resume_unwind(Box::new(Violation));
    }
}

/// A message on its way.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Letter {
    pub(super) from: usize,
    pub(super) to: usize,
    pub(super) message: Message,
    pub(super) entries: Vec<(u64, Source, Vec<u8>)>,
    pub(super) data: String,
    pub(super) sum: u32,
}

impl Letter {
    /// The messages that a replica wants to send.
    pub(super) fn take_from(raft: &mut Raft) -> Vec<Self> {
        let own = |Entry { term, source, command }: Entry<'_>| {
            let mut text = Vec::new();
            command.write(&mut text);
            (term, source, text)
        };
        let outgoing = std::mem::take(&mut raft.outgoing);
        let letter = |(to, mut message): (usize, Message)| {
            let entries: Vec<_> = raft.entries_of(&message).map(own).collect();
            if let crate::raft::Body::Append(append) = &mut message.body {
                append.end = append.after.index + entries.len() as u64;
            }
            let data = if let crate::raft::Body::Snapshot { offset, end, .. } = message.body {
                let bounds = [offset, end].map(|at| usize::try_from(at).expect("it is in memory"));
                raft.snapshot.text[bounds[0]..bounds[1]].to_owned()
            } else {
                String::new()
            };
            let sum = if data.is_empty() { 0 } else { raft.snapshot.sum };
            Self { from: raft.me, to, message, entries, data, sum }
        };
        outgoing.into_iter().map(letter).collect()
    }

    pub(super) fn deliver(&self, raft: &mut Raft, now: Time) {
        let entry = |(term, source, text): &'_ (u64, Source, Vec<u8>)| (*term, *source, text.clone());
        let entries: Vec<_> = self.entries.iter().map(entry).collect();
        let entries = entries.iter().map(|(term, source, text)| Entry {
            term: *term,
            source: *source,
            command: Command::Text(text),
        });
        raft.on_message(self.from, &self.message, entries, Piece { data: &self.data, sum: self.sum }, now);
    }
}

/// The address of a client, which is the number of its operation.
pub(super) fn client(number: usize) -> ReplyTo {
    let msg_id = i64::try_from(number).ok();
    ReplyTo { sender: Addressee::Client { len: 0, id: [0; 30] }, msg_id, received: Time::ZERO }
}

/// What makes a replica wrong: called after each of its steps, and for each message that it gets.
#[derive(Clone, Copy)]
pub(super) struct Mutant {
    pub(super) after_step: fn(&mut Raft),
    pub(super) on_message: fn(&mut Raft, &mut Letter),
    /// Whether a restarted node without a disk pretends to know everything.
    pub(super) pretends: bool,
    /// What it forgets at a restart.
    pub(super) after_start: fn(&mut Raft),
}

impl Mutant {
    pub(super) const NONE: Self =
        Self { after_step: |_| {}, on_message: |_, _| {}, pretends: false, after_start: |_| {} };
}

/// The conditions of a run.
#[derive(Debug, Clone, Copy)]
pub(super) struct Conditions {
    pub(super) nodes: usize,
    pub(super) has_disks: bool,
    pub(super) max_delay: Duration,
    /// The time that a message takes, at most or exactly.
    pub(super) latency: Duration,
    pub(super) is_constant: bool,
    /// How many messages of a hundred are lost, and how many come twice.
    pub(super) lost: u32,
    pub(super) doubled: u32,
    pub(super) haste: Haste,
}

impl Conditions {
    /// Nodes without disks on a network of constant latency, where nothing fails.
    pub(super) const fn calm(nodes: usize, latency: Duration) -> Self {
        Self {
            nodes,
            has_disks: false,
            max_delay: Duration::ZERO,
            latency,
            is_constant: true,
            lost: 0,
            doubled: 0,
            haste: Haste::Never,
        }
    }
}

/// How often nodes take the leader for dead.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Haste {
    /// When they hear nothing of it.
    Never,
    /// All the time.
    Always,
    /// All the time, and others are restarted while they vote.
    WithRestarts,
    /// All the time, and each leader is cut off with a command that nobody else has.
    WithCuts,
}

/// A replica with its state: the commands that it has applied.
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
    letters: BTreeMap<(Time, u64), Letter>,
    pub(super) sent: u64,
    /// The messages with the time at which they are sent, if they are to be kept.
    pub(super) posted: Option<Vec<(Time, Letter)>>,
    invariants: Invariants,
    /// The pairs of nodes of which the second does not hear the first.
    pub(super) cut: BTreeSet<(usize, usize)>,
    /// For each operation: when it began, and the least position in the log that it must see.
    operations: Vec<(Time, usize)>,
    /// How long each answer took, with the node.
    pub(super) took: Vec<(usize, Duration)>,
    /// The latest position that any answer has shown.
    shown: usize,
    pub(super) answered: usize,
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
            letters: BTreeMap::new(),
            sent: 0,
            posted: None,
            invariants: Invariants::default(),
            cut: BTreeSet::new(),
            operations: Vec::new(),
            took: Vec::new(),
            shown: 0,
            answered: 0,
        };
        (0..conditions.nodes).for_each(|node| cluster.start(node));
        cluster
    }

    pub(super) fn raft(&self, node: usize) -> Option<&Raft> {
        self.hosts[node].raft.as_ref()
    }

    /// The leader of the latest term.
    pub(super) fn leader(&self) -> Option<usize> {
        let leads = |node: &usize| self.raft(*node).is_some_and(|raft| raft.leader == Some(*node));
        (0..self.hosts.len()).filter(leads).max_by_key(|node| self.raft(*node).map(|raft| raft.term))
    }

    /// How many nodes know what they knew.
    pub(super) fn remember(&self) -> usize {
        self.hosts.iter().filter(|host| host.raft.as_ref().is_some_and(|raft| !raft.is_learning())).count()
    }

    /// A node does not hear of the leader any more, and the others have not heard of it for long.
    pub(super) fn time_out(&mut self, node: usize) {
        for raft in self.hosts.iter_mut().filter_map(|host| host.raft.as_mut()) {
            raft.heard = Time::ZERO;
        }
        if let Some(raft) = self.hosts[node].raft.as_mut().filter(|raft| !matches!(raft.role, Role::Leader(_))) {
            raft.on_timer(Timer::Election, self.now);
            self.finish(node);
        }
    }

    /// Cuts a node off from all others, in place of any cut before.
    pub(super) fn isolate(&mut self, node: usize) {
        self.cut = (0..self.hosts.len()).flat_map(|other| [(other, node), (node, other)]).collect();
    }

    pub(super) fn kill(&mut self, node: usize) {
        self.hosts[node].raft = None;
    }

    /// A node has lost its disk.
    pub(super) fn wipe(&mut self, node: usize) {
        self.hosts[node].disk = MemoryLog::default();
    }

    /// Starts a node, unless it runs.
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
        if self.mutant.pretends {
            (raft.role, raft.nodes[node].is_learning) = (Role::Follower, false);
        }
        if has_disks {
            raft.restore(&host.disk.stored());
        }
        (self.mutant.after_start)(&mut raft);
        raft.start(self.now);
        host.raft = Some(raft);
        self.finish(node);
    }

    /// A client sends a request to a node; returns whether that runs.
    pub(super) fn request(&mut self, node: usize, reads: bool) -> bool {
        let Some(raft) = &mut self.hosts[node].raft else { return false };
        let number = self.operations.len();
        self.operations.push((self.now, self.shown + usize::from(!reads)));
        raft.request(client(number), number.to_string().as_bytes(), reads, self.now);
        self.finish(node);
        true
    }

    /// Lets time pass.
    pub(super) fn run_until(&mut self, until: Time) {
        loop {
            let timers = self.hosts.iter().enumerate();
            let timer = timers.filter_map(|(node, host)| Some((host.raft.as_ref()?.next_deadline()?, node))).min();
            let letter = self.letters.first_key_value().map(|((due, _), _)| *due);
            let due = timer.map(|(due, _)| due).into_iter().chain(letter).min();
            let Some(due) = due.filter(|due| *due <= until) else { break };
            self.now = self.now.max(due);
            if letter.is_some_and(|letter| letter <= due)
                && let Some((_, mut letter)) = self.letters.pop_first()
            {
                let to = letter.to;
                if let Some(raft) = &mut self.hosts[to].raft
                    && !self.cut.contains(&(letter.from, to))
                {
                    (self.mutant.on_message)(raft, &mut letter);
                    letter.deliver(raft, self.now);
                    self.finish(to);
                }
            } else if let Some((_, node)) = timer {
                self.hosts[node].raft.as_mut().expect("it has a deadline").on_deadline(self.now);
                self.finish(node);
            }
        }
        self.now = until;
    }

    /// Ends a step of a node: applies, answers, stores, checks and sends.
    fn finish(&mut self, node: usize) {
        let Host { raft: Some(raft), disk, applied, .. } = &mut self.hosts[node] else { return };
        (self.mutant.after_step)(raft);
        let Self { operations, shown, answered, took, now, .. } = self;
        let mut show = |client: ReplyTo, position: usize| {
            let number = usize::try_from(client.msg_id.expect("it has a number")).expect("it is not negative");
            let (begun, least) = operations[number];
            took.push((node, now.since(begun)));
            require(position >= least, || format!("operation {number} does not see what was shown before it began"));
            *shown = position.max(*shown);
            *answered += 1;
        };
        if raft.snapshot.at.index > raft.applied && !raft.is_learning() {
            raft.applied = raft.snapshot.at.index;
            let at = raft.read_sessions();
            let numbers = raft.snapshot.text[at..].split_whitespace();
            *applied = numbers.map(|number| number.parse().expect("a number")).collect();
            applied.sort_unstable();
            require(applied.windows(2).all(|pair| pair[0] < pair[1]), || "a snapshot has a command twice".to_owned());
            while raft.next_skipped(*now).is_some() {}
        }
        while raft.apply_next(*now, |command, client| {
            let number = std::str::from_utf8(command).expect("text").parse().expect("a number");
            // An older number is rare: it was sent to another node, or waited for long.
            let is_new = applied.last().is_none_or(|last| *last < number) || !applied.contains(&number);
            require(is_new, || format!("n{node} applies command {number} twice"));
            applied.push(number);
            if let Some(client) = client {
                show(client, applied.len());
            }
        }) {}
        while raft.answer_read(|client, _| show(client, applied.len())) {}
        let letters = Letter::take_from(raft);
        if raft.applied > raft.snapshot.at.index + 20 && !raft.sends_snapshot(*now) {
            let mut text = String::new();
            raft.write_sessions(&mut text);
            // As of a hash map, the text of equal states differs from node to node.
            let (later, earlier) = applied.split_at(applied.len() * node / self.conditions.nodes);
            text.extend(earlier.iter().chain(later).map(|number| format!("{number} ")));
            raft.compact(text, *now);
        }
        if self.conditions.has_disks {
            let mut batch = Batch::default();
            raft.store(&mut batch, &[]);
            disk.commit(&mut batch);
        }
        let safe = self.invariants.check(raft);
        require(safe.is_ok(), || format!("{safe:?}"));
        for letter in letters {
            self.post(&letter);
        }
    }

    fn post(&mut self, letter: &Letter) {
        let Conditions { latency, is_constant, lost, doubled, .. } = self.conditions;
        if self.cut.contains(&(letter.from, letter.to)) || self.rng.random_ratio(lost, 100) {
            return;
        }
        if let Some(posted) = &mut self.posted {
            posted.push((self.now, letter.clone()));
        }
        for _ in 0..=u32::from(self.rng.random_ratio(doubled, 100)) {
            let delay = if is_constant { latency } else { latency.mul_f64(self.rng.random()) };
            self.sent += 1;
            self.letters.insert((self.now + delay, self.sent), letter.clone());
        }
    }

    /// The state of each node, for the message of a failed test.
    pub(super) fn describe(&self) -> String {
        let line = |host: &Host| {
            let Some(raft) = &host.raft else { return "dead\n".to_owned() };
            let Raft { term, vote, leader, log, commit, applied, timers, role, sessions, .. } = raft;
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
