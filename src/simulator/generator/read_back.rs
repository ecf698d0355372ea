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
const MAX_PENDING: usize = 2;

/// After a fault, one node in this many is asked for a random key instead of the latest write.
const RANDOM_READ_ONE_IN: u32 = 3;

/// Consecutive operations that go to the same node, or that are spread evenly.
struct OperationRun {
    /// `None` if the operations are spread evenly.
    node: Option<usize>,
    /// The number of operations that follow the next one.
    remaining: u32,
}

/// A generator that adds reads of earlier writes to random operations.
pub struct ReadBack {
    random: RandomGenerator,
    rng: ChaCha8Rng,
    /// One read for each key that may have been written.
    reads: Vec<Invocation>,
    /// The texts of the values of `reads`.
    known: HashSet<String>,
    /// The texts of the reads whose keys have an acknowledged write.
    acknowledged: HashSet<String>,
    /// The read for the latest acknowledged write, unless every node has been asked since.
    latest: Option<Invocation>,
    /// For each node, the reads that wait for one of its clients.
    pending: Vec<VecDeque<Invocation>>,
    /// Whether no write has been acknowledged since the last fault.
    awaits_write_after_fault: bool,
    run: OperationRun,
    is_in_final_phase: bool,
    /// The index in `reads` of the next final read.
    next_final_read: usize,
}

impl ReadBack {
    /// Adds reads to the operations of `random`, whose threads are bound to `nodes` nodes in turn.
    pub fn new(random: RandomGenerator, nodes: usize, rng: ChaCha8Rng) -> Self {
        Self {
            random,
            rng,
            reads: Vec::new(),
            known: HashSet::new(),
            acknowledged: HashSet::new(),
            latest: None,
            pending: vec![VecDeque::new(); nodes],
            awaits_write_after_fault: false,
            run: OperationRun { node: None, remaining: 0 },
            is_in_final_phase: false,
            next_final_read: 0,
        }
    }

    fn node_count(&self) -> usize {
        self.pending.len()
    }

    fn node_of(&self, thread: usize) -> usize {
        thread % self.node_count()
    }

    /// Makes `read` the next read of a node, unless it is pending already. Drops the oldest read if there are too many.
    fn queue(&mut self, node: usize, read: &Invocation) {
        let pending = &mut self.pending[node];
        if !pending.contains(read) {
            pending.push_front(read.clone());
            pending.truncate(MAX_PENDING);
        }
    }

    /// Returns the threads that may perform the next random operation: those of the current run's node if one of them
    /// is free, and otherwise all.
    fn preferred(&self, threads: &Threads) -> Threads {
        let in_run = threads.only(|thread| self.run.node.is_none_or(|node| self.node_of(thread) == node));
        if in_run.any_free() { in_run } else { threads.clone() }
    }

    /// Counts one operation against the current run, and draws the next run once it is used up.
    ///
    /// A run is a short series of consecutive operations. Three runs in four are sent to a single node, and the others
    /// are spread over all nodes.
    fn advance_run(&mut self) {
        if self.run.remaining > 0 {
            self.run.remaining -= 1;
            return;
        }

        let node = self.rng.random_range(0..self.node_count());
        let goes_to_one_node = self.rng.random_ratio(3, 4);
        let length = self.rng.random_range(RUN_LENGTH);
        self.run = OperationRun { node: goes_to_one_node.then_some(node), remaining: length - 1 };
    }

    /// Returns the first free thread whose node has a pending read.
    fn ready_thread(&self, threads: &Threads) -> Option<usize> {
        (0..threads.count()).find(|&thread| threads.is_free(thread) && !self.pending[self.node_of(thread)].is_empty())
    }

    /// Keeps the `read` of a write that the node `writer` has acknowledged, for the next fault. The first write after a
    /// fault is also read from the other nodes at once, because a deposed leader is stale only briefly.
    fn on_acknowledged_write(&mut self, writer: usize, read: Invocation) {
        if self.awaits_write_after_fault {
            self.awaits_write_after_fault = false;
            for node in (0..self.node_count()).filter(|&node| node != writer) {
                self.queue(node, &read);
            }
        }
        self.latest = Some(read);
    }

    /// Stores the `reads` that cover the keys of a completed write, for use after faults and in the final phase. If the
    /// write succeeded, also marks them as acknowledged. A read is identified by the text of its value.
    fn remember_reads(&mut self, reads: &[Invocation], outcome: OpKind) {
        for read in reads {
            let text = read.value.to_string();
            if outcome == OpKind::Ok {
                self.acknowledged.insert(text.clone());
            }
            // Keep the read even if the write failed, because the write may still have taken effect.
            let is_new = self.known.insert(text);
            if is_new {
                self.reads.push(read.clone());
            }
        }
    }
}

impl Generator for ReadBack {
    fn due(&self) -> Option<Time> {
        self.random.due()
    }

    fn next(&mut self, threads: &Threads, now: Time) -> Option<(usize, Invocation)> {
        let operation = self.random.next(&self.preferred(threads), now)?;
        self.advance_run();
        Some(operation)
    }

    fn has_unscheduled(&self, threads: &Threads) -> bool {
        self.ready_thread(threads).is_some()
    }

    fn next_unscheduled(&mut self, threads: &Threads) -> Option<(usize, Invocation)> {
        let thread = self.ready_thread(threads)?;
        let node = self.node_of(thread);
        let read = self.pending[node].pop_front()?;
        Some((thread, read))
    }

    /// Updates the generator as if it had produced the planned `invocation` itself, and returns the operation to
    /// invoke.
    ///
    /// If the invocation is the next pending read, it is removed from its queue. Any other invocation is passed to the
    /// random generator, which repeats the draws of the run from which the plan was recorded.
    fn on_planned(&mut self, threads: &Threads, now: Time, invocation: Invocation) -> Invocation {
        if let Some(thread) = self.ready_thread(threads) {
            let node = self.node_of(thread);
            let is_added_read = self.pending[node].front() == Some(&invocation);
            if is_added_read {
                self.pending[node].pop_front();
                return invocation;
            }
        }

        let invocation = self.random.on_planned(&self.preferred(threads), now, invocation);
        self.advance_run();
        invocation
    }

    /// Queues a read on every node after a fault: usually of the latest acknowledged write, and sometimes of a random
    /// key. Also arranges for the next acknowledged write to be read back at once.
    fn on_fault(&mut self) {
        self.awaits_write_after_fault = true;
        // Taking `latest` means that further faults queue no reads until another write is acknowledged.
        let Some(latest) = self.latest.take() else { return };
        for node in 0..self.node_count() {
            let read = match self.reads.choose(&mut self.rng) {
                Some(random_read) if self.rng.random_ratio(1, RANDOM_READ_ONE_IN) => random_read.clone(),
                _ => latest.clone(),
            };
            self.queue(node, &read);
        }
    }

    /// If the operation tried to write, remembers how to read its keys back. An acknowledged write may also queue
    /// reads.
    fn on_completion(&mut self, thread: usize, op: &Op) {
        self.random.on_completion(thread, op);

        let reads = self.random.mix.reads_after(op);
        // The list of final reads is fixed once they have begun.
        if !self.is_in_final_phase {
            self.remember_reads(&reads, op.kind);
        }
        if op.kind == OpKind::Ok
            && let Some(read) = reads.into_iter().next()
        {
            self.on_acknowledged_write(self.node_of(thread), read);
        }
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

    /// Reads each key once, unless the workload has final reads of its own, which already cover everything.
    fn next_final(&mut self, threads: &Threads, elapsed: Duration) -> FinalStep {
        self.is_in_final_phase = true;
        if self.random.has_final_phase() {
            return self.random.next_final(threads, elapsed);
        }

        let Some(read) = self.reads.get(self.next_final_read) else { return FinalStep::Over };
        let Some(thread) = threads.round_robin() else { return FinalStep::Wait(None) };
        self.next_final_read += 1;
        FinalStep::Begin(thread, read.clone())
    }

    fn begin_fault_free_period(&mut self, interval: Duration) {
        // Spread all further operations evenly, because every node must show that it has recovered.
        self.run = OperationRun { node: None, remaining: u32::MAX };
        self.random.begin_fault_free_period(interval);
    }
}
