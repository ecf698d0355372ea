//! The generator of `--read-back`, which adds the reads that reveal damage before later writes hide it.
//!
//! After a fault, every node is asked for the latest write or for a random one. The next acknowledged write is
//! read from the other nodes at once, because a deposed leader is stale only briefly. In the end, every key is read.
//!
//! The other operations come in runs that go to one node. With an even load, a node that is cut off would never get
//! ahead of the others.

use std::collections::{HashSet, VecDeque};
use std::ops::RangeInclusive;

use chacha20::ChaCha8Rng;
use gossip_gloomers_checker::history::{Op, OpKind};
use gossip_gloomers_runtime::time::{Duration, Time};
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;

use super::{FinalStep, Generator, Invocation, RandomGenerator, Threads};

/// The lengths of a run of operations.
const RUN_LENGTH: RangeInclusive<u32> = 2..=8;

/// The maximum number of reads that wait for a free client of one node. A newer read replaces the oldest.
pub(super) const MAX_PENDING: usize = 2;

pub struct ReadBack {
    random: RandomGenerator,
    rng: ChaCha8Rng,
    /// One read for each key that may have been written, and the texts of their values.
    reads: Vec<Invocation>,
    known: HashSet<String>,
    /// The texts of the reads whose keys have an acknowledged write.
    acknowledged: HashSet<String>,
    /// The read for the latest acknowledged write, unless every node has been asked since.
    latest: Option<Invocation>,
    /// For each node, the reads that wait for one of its clients.
    pending: Vec<VecDeque<Invocation>>,
    /// Whether no write has been acknowledged since the last fault.
    awaits_write: bool,
    /// The node that gets the current run of operations, unless they are spread evenly, and the rest of its length.
    run: (Option<usize>, u32),
    /// The number of final reads that have begun, once the final phase has.
    final_reads: Option<usize>,
}

impl ReadBack {
    /// Adds reads to the operations of `random`, whose threads are bound to `nodes` nodes in turn.
    pub fn new(random: RandomGenerator, nodes: usize, rng: ChaCha8Rng) -> Self {
        let (reads, known, pending) = (Vec::new(), HashSet::new(), vec![VecDeque::new(); nodes]);
        Self {
            random,
            rng,
            reads,
            known,
            acknowledged: HashSet::new(),
            latest: None,
            pending,
            awaits_write: false,
            run: (None, 0),
            final_reads: None,
        }
    }

    fn queue(&mut self, node: usize, read: &Invocation) {
        let pending = &mut self.pending[node];
        if !pending.contains(read) {
            pending.push_front(read.clone());
            pending.truncate(MAX_PENDING);
        }
    }

    /// Returns the threads that may perform the next random operation.
    fn preferred(&self, threads: &Threads) -> Threads {
        let nodes = self.pending.len();
        let of_run = threads.only(|thread| self.run.0.is_none_or(|node| thread % nodes == node));
        if of_run.any_free() { of_run } else { threads.only(|_| true) }
    }

    fn advance_run(&mut self) {
        self.run = if let Some(rest) = self.run.1.checked_sub(1) {
            (self.run.0, rest)
        } else {
            let node = self.rng.random_range(0..self.pending.len());
            (Some(node).filter(|_| self.rng.random_ratio(3, 4)), self.rng.random_range(RUN_LENGTH) - 1)
        };
    }

    /// Returns a free thread whose node has a pending read, and that node.
    fn ready(&self, threads: &Threads) -> Option<(usize, usize)> {
        let nodes = (0..threads.count()).map(|thread| (thread, thread % self.pending.len()));
        nodes.into_iter().find(|(thread, node)| threads.is_free(*thread) && !self.pending[*node].is_empty())
    }
}

impl Generator for ReadBack {
    fn due(&self) -> Option<Time> {
        self.random.due()
    }

    fn next(&mut self, threads: &Threads, now: Time) -> Option<(usize, Invocation)> {
        self.random.next(&self.preferred(threads), now).inspect(|_| self.advance_run())
    }

    fn has_unscheduled(&self, threads: &Threads) -> bool {
        self.ready(threads).is_some()
    }

    fn next_unscheduled(&mut self, threads: &Threads) -> Option<(usize, Invocation)> {
        let (thread, node) = self.ready(threads)?;
        Some((thread, self.pending[node].pop_front()?))
    }

    /// A recorded plan lists the added reads too, and those took no draw from the random generator.
    fn on_planned(&mut self, threads: &Threads, now: Time, invocation: Invocation) -> Invocation {
        let node = self.ready(threads).map(|(_, node)| node).filter(|node| self.pending[*node][0] == invocation);
        let added = node.and_then(|node| self.pending[node].pop_front());
        added.unwrap_or_else(|| {
            let invocation = self.random.on_planned(&self.preferred(threads), now, invocation);
            self.advance_run();
            invocation
        })
    }

    fn on_fault(&mut self) {
        self.awaits_write = true;
        // A series of faults without a write in between needs no further reads.
        let Some(latest) = self.latest.take() else { return };
        for node in 0..self.pending.len() {
            let earlier = self.reads.choose(&mut self.rng).filter(|_| self.rng.random_ratio(1, 3)).cloned();
            self.queue(node, earlier.as_ref().unwrap_or(&latest));
        }
    }

    fn on_completion(&mut self, thread: usize, op: &Op) {
        self.random.on_completion(thread, op);
        // A write that is said to have failed may have taken effect nevertheless.
        let reads = self.random.mix.reads_after(op);
        if self.final_reads.is_none() {
            self.reads.extend(reads.iter().filter(|read| self.known.insert(read.value.to_string())).cloned());
            if op.kind == OpKind::Ok {
                self.acknowledged.extend(reads.iter().map(|read| read.value.to_string()));
            }
        }
        let Some(read) = reads.into_iter().next().filter(|_| op.kind == OpKind::Ok) else { return };
        if std::mem::take(&mut self.awaits_write) {
            let (nodes, writer) = (self.pending.len(), thread % self.pending.len());
            (0..nodes).filter(|node| *node != writer).for_each(|node| self.queue(node, &read));
        }
        self.latest = Some(read);
    }

    fn repeat(&mut self, refused: Invocation) -> Invocation {
        self.random.repeat(refused)
    }

    fn reads_acknowledged_write(&self, read: &Invocation) -> bool {
        self.acknowledged.contains(&read.value.to_string())
    }

    fn has_final_phase(&self) -> bool {
        self.random.has_final_phase() || !self.reads.is_empty()
    }

    /// The workload's own final reads, if it has any, already cover everything.
    fn next_final(&mut self, threads: &Threads, elapsed: Duration) -> FinalStep {
        let begun = self.final_reads.get_or_insert(0);
        if self.random.has_final_phase() {
            return self.random.next_final(threads, elapsed);
        }
        let Some(read) = self.reads.get(*begun) else { return FinalStep::Over };
        let Some(thread) = threads.round_robin() else { return FinalStep::Wait(None) };
        *begun += 1;
        FinalStep::Begin(thread, read.clone())
    }

    fn begin_fault_free_period(&mut self, interval: Duration) {
        // Every node must show that it has recovered.
        self.run = (None, u32::MAX);
        self.random.begin_fault_free_period(interval);
    }
}
