//! Takes a refused operation to the other nodes, as a client does that looks for the leader.
//!
//! A thread is bound to one node, so each attempt is an operation of its own, on another thread. Nothing here is
//! random, and a cluster that serves every request gets the same operations as without redirects.

use std::collections::VecDeque;

use super::{RequestResult, TestConfig};
use crate::generator::{Invocation, Threads};

/// One in this many operations may go to a node that has refused, because that node may have become the leader.
const PROBE_ONE_IN: usize = 4;

/// The number of times that a final read is repeated on the same node after a conflict.
const MAX_CONFLICTS: u32 = 3;

/// The operations that are redirected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RetryScope {
    Nothing,
    /// The refused operations of the main phase. Most new operations also avoid the nodes that refuse.
    MainPhase,
    /// The refused operations of the fault-free period.
    ProgressChecks,
    /// The final reads that were not served, whatever the reason.
    FinalReads,
}

impl RetryScope {
    /// Returns whether an operation with this result goes on to another node.
    fn retries(self, result: RequestResult) -> bool {
        match self {
            Self::Nothing => false,
            Self::MainPhase => result == RequestResult::Refused,
            Self::ProgressChecks => result.is_rejected(),
            Self::FinalReads => !result.is_served(),
        }
    }
}

/// An operation on its way from node to node.
#[derive(Debug, Clone)]
struct RetriedOperation {
    invocation: Invocation,
    /// The threads that may still try it, at most one for each node.
    untried: Vec<usize>,
    /// The number of attempts that were repeated because of a conflict.
    conflicts: u32,
}

/// An operation that can be tried again now.
struct ReadyRetry {
    /// The position of the operation among the waiting ones.
    position: usize,
    thread: usize,
}

/// The redirects of one phase of a test.
#[derive(Debug)]
pub(super) struct Redirects {
    scope: RetryScope,
    /// The latest result of each node since the last fault.
    latest: Vec<Option<RequestResult>>,
    /// The operation of each busy thread.
    running: Vec<Option<RetriedOperation>>,
    /// The operations that wait for a free thread, oldest first. See [`Self::is_full`] for their bound.
    waiting: VecDeque<RetriedOperation>,
    /// The number of operations, not counting further attempts.
    operations: usize,
    /// The final reads that no node served.
    unserved: Vec<Invocation>,
}

impl Redirects {
    pub(super) fn new(config: &TestConfig, scope: RetryScope) -> Self {
        Self {
            scope: if config.can_find_leader() { scope } else { RetryScope::Nothing },
            latest: vec![None; config.nodes.len()],
            running: vec![None; config.concurrency],
            waiting: VecDeque::new(),
            operations: 0,
            unserved: Vec::new(),
        }
    }

    fn node_count(&self) -> usize {
        self.latest.len()
    }

    /// Returns the node to which a thread sends its requests. Threads are assigned to nodes round-robin.
    fn node_of(&self, thread: usize) -> usize {
        thread % self.node_count()
    }

    fn latest_of(&self, thread: usize) -> Option<RequestResult> {
        self.latest[self.node_of(thread)]
    }

    /// Returns whether this thread's node last answered as a leader does, which includes reporting a conflict.
    fn serves(&self, thread: usize) -> bool {
        self.latest_of(thread).is_some_and(|result| result.is_served() || result == RequestResult::Conflict)
    }

    /// Returns whether the next operation is to avoid this thread's node. A node that does not answer is not avoided,
    /// because it may be a deposed leader.
    fn avoids(&self, thread: usize) -> bool {
        self.scope == RetryScope::MainPhase
            && !self.operations.is_multiple_of(PROBE_ONE_IN)
            && self.latest_of(thread) == Some(RequestResult::Refused)
    }

    /// Returns `threads` without those whose nodes refuse requests. Returns `None` if the next operation may use any
    /// thread: no node is avoided, no node is known to serve, or all preferred threads are busy.
    pub(super) fn preferred(&self, threads: &Threads) -> Option<Threads> {
        // Threads are assigned to the nodes in rotation, so the first ones cover every node once.
        let avoids_any_node = (0..self.node_count()).any(|thread| self.avoids(thread));
        let knows_leader = avoids_any_node && (0..self.node_count()).any(|thread| self.serves(thread));
        if !knows_leader {
            return None;
        }

        let preferred = threads.only(|thread| !self.avoids(thread));
        if preferred.any_free() { Some(preferred) } else { None }
    }

    /// Forgets which nodes serve, because any fault may lead to a new leader.
    pub(super) fn on_fault(&mut self) {
        self.latest.fill(None);
    }

    /// Starts to track the operation that `thread` invokes, and lists the threads that may retry it. The list has at
    /// most one thread for each other node, in cyclic order after the thread's own node.
    pub(super) fn on_invoke(&mut self, thread: usize, invocation: &Invocation) {
        if self.scope == RetryScope::Nothing {
            return;
        }
        if self.running[thread].is_some() {
            // This is a retry, which `start_retry` has already registered.
            return;
        }

        let node_count = self.node_count();
        let own_node = self.node_of(thread);
        let other_nodes = (1..node_count).map(|offset| (own_node + offset) % node_count);
        let untried = other_nodes
            .filter_map(|node| self.counterpart(thread, node))
            .filter(|retry_thread| !self.avoids(*retry_thread))
            .collect();
        self.running[thread] = Some(RetriedOperation { invocation: invocation.clone(), untried, conflicts: 0 });
        self.operations += 1;
    }

    /// Returns the thread that retries an operation of `thread` on `node`, or `None` if that node has no thread.
    ///
    /// Threads are assigned to nodes round-robin, and the k-th threads of all nodes have the same task, such as working
    /// on one key. The thread with the same rank k is therefore preferred, and the node's first thread is the fallback.
    fn counterpart(&self, thread: usize, node: usize) -> Option<usize> {
        let rank = thread / self.node_count();
        let same_rank_thread = rank * self.node_count() + node;
        let first_thread = node;
        let thread_count = self.running.len();
        [same_rank_thread, first_thread].into_iter().find(|candidate| *candidate < thread_count)
    }

    /// Records the result of the operation on `thread`, and queues a retry if the result calls for one. A final read
    /// that has no thread left to try is stored as unserved.
    ///
    /// `result` is that of the operation's last request, or `None` if it sent none. `repeat` builds the retry's
    /// invocation from the previous one.
    pub(super) fn on_completion(
        &mut self,
        thread: usize,
        result: Option<RequestResult>,
        repeat: impl FnOnce(Invocation) -> Invocation,
    ) {
        let Some(mut operation) = self.running[thread].take() else { return };
        let Some(result) = result else { return };
        let node = self.node_of(thread);
        self.latest[node] = Some(result);
        if !self.scope.retries(result) {
            return;
        }

        let is_final_read = self.scope == RetryScope::FinalReads;
        if is_final_read && result == RequestResult::Conflict && operation.conflicts < MAX_CONFLICTS {
            // A leader reports conflicts too, so the same node gets another attempt.
            operation.conflicts += 1;
            operation.untried.push(thread);
        }

        if !operation.untried.is_empty() {
            operation.invocation = repeat(operation.invocation);
            self.enqueue(operation);
        } else if is_final_read {
            self.unserved.push(operation.invocation);
        }
    }

    /// Queues an operation. The main phase does not wait for room, so it gives up the oldest one of a full queue.
    fn enqueue(&mut self, operation: RetriedOperation) {
        if self.scope == RetryScope::MainPhase && self.is_full() {
            self.waiting.pop_front();
        }
        self.waiting.push_back(operation);
    }

    /// Returns whether as many operations wait as there are threads. The main phase then gives up the oldest one, and
    /// the other phases must start no new ones.
    pub(super) fn is_full(&self) -> bool {
        self.waiting.len() >= self.running.len()
    }

    /// Finds the oldest waiting operation that a free thread can retry now. If one of an operation's untried nodes is
    /// known to serve requests, the operation waits for a thread of such a node and skips the others.
    fn ready(&self, threads: &Threads) -> Option<ReadyRetry> {
        for (position, operation) in self.waiting.iter().enumerate() {
            let knows_leader = operation.untried.iter().any(|thread| self.serves(*thread));
            for &thread in &operation.untried {
                let is_worth_trying = !knows_leader || self.serves(thread);
                if is_worth_trying && threads.is_free(thread) {
                    return Some(ReadyRetry { position, thread });
                }
            }
        }
        None
    }

    pub(super) fn has_next(&self, threads: &Threads) -> bool {
        self.ready(threads).is_some()
    }

    /// Removes the first retry that is ready from the queue, and marks it as running. Returns its thread and its
    /// invocation, which the caller must invoke immediately.
    pub(super) fn start_retry(&mut self, threads: &Threads) -> Option<(usize, Invocation)> {
        let ReadyRetry { position, thread } = self.ready(threads)?;
        let mut retry = self.waiting.remove(position).expect("the operation is waiting");
        retry.untried.retain(|other| *other != thread);
        let invocation = retry.invocation.clone();
        self.running[thread] = Some(retry);
        Some((thread, invocation))
    }

    /// Starts the next retry and returns its invocation, but only if it is the `planned` operation on the same
    /// `thread`. Otherwise changes nothing and returns `None`. A recorded plan lists each retry as an operation of its
    /// own.
    pub(super) fn start_planned_retry(
        &mut self,
        threads: &Threads,
        thread: usize,
        planned: &Invocation,
    ) -> Option<Invocation> {
        let ready = self.ready(threads)?;
        let attempt = &self.waiting[ready.position].invocation;
        let is_planned = ready.thread == thread && attempt.f == planned.f && attempt.value == planned.value;
        if !is_planned {
            return None;
        }
        self.start_retry(threads).map(|(_, invocation)| invocation)
    }

    /// Removes and returns the final reads that every node has failed to serve.
    pub(super) fn take_unserved(&mut self) -> Vec<Invocation> {
        std::mem::take(&mut self.unserved)
    }
}

#[cfg(test)]
mod tests {
    use gossip_gloomers_checker::edn::Value;

    use super::*;
    use crate::workload::WorkloadKind;

    #[test]
    fn a_conflict_repeats_only_a_final_read_and_first_on_the_same_node() {
        let (workload, nodes) = (WorkloadKind::TxnListAppend, TestConfig::numbered_nodes(2));
        let config = TestConfig { workload, nodes, concurrency: 2, ..TestConfig::default() };
        for (scope, expected) in [(RetryScope::MainPhase, &[0][..]), (RetryScope::FinalReads, &[0, 0, 0, 0, 1])] {
            let mut redirects = Redirects::new(&config, scope);
            redirects.on_invoke(0, &Invocation::new("txn", Value::Nil));
            let attempts = std::iter::successors(Some(0), |thread| {
                redirects.on_completion(*thread, Some(RequestResult::Conflict), |same| same);
                Some(redirects.start_retry(&Threads::new(2))?.0)
            });
            assert_eq!(attempts.collect::<Vec<_>>(), expected);
            assert!(redirects.serves(0));
        }
    }

    #[test]
    fn the_main_phase_keeps_only_the_newest_refused_operations() {
        let (workload, nodes) = (WorkloadKind::LinKv, TestConfig::numbered_nodes(2));
        let config = TestConfig { workload, nodes, concurrency: 4, ..TestConfig::default() };
        let mut redirects = Redirects::new(&config, RetryScope::MainPhase);
        let read = |key| Invocation::new("read", Value::Int(key));
        for key in 0..10 {
            redirects.on_invoke(2, &read(key));
            redirects.on_completion(2, Some(RequestResult::Refused), |same| same);
        }
        assert!(redirects.is_full());
        assert_eq!(redirects.start_retry(&Threads::new(4)), Some((3, read(6))));
    }
}
