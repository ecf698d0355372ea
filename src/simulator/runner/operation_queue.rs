//! The operations of a plan that have not been invoked yet.
//!
//! An operation is invoked at its time, or as soon afterwards as its client is free. It does not hold up the
//! operations of other clients, so a changed program that is slow to reply still gets them on time.

use std::collections::{BTreeMap, VecDeque};

use gossip_gloomers_checker::json;
use gossip_gloomers_runtime::time::Duration;

use crate::config::TestConfig;
use crate::generator::{Invocation, Threads};
use crate::scenario::ScenarioAction;
use crate::workload::Turns;

/// An operation of a plan.
#[derive(Debug)]
pub(super) struct PlannedOperation {
    pub(super) at: Duration,
    /// The position of the operation's step in the plan.
    pub(super) position: usize,
    pub(super) invocation: Invocation,
}

/// The remaining operations, in one queue for each set of threads that may perform them.
#[derive(Debug, Default)]
pub(super) struct OperationQueue {
    /// No queue is empty.
    queues: BTreeMap<Vec<usize>, VecDeque<PlannedOperation>>,
}

impl OperationQueue {
    /// Queues the operations of a valid test's plan.
    pub(super) fn new(config: &TestConfig) -> Self {
        let mut queues: BTreeMap<_, VecDeque<_>> = BTreeMap::new();
        for (position, step) in config.scenario.steps().iter().enumerate() {
            let (threads, invocation) = if let ScenarioAction::Invoke { node, client, request } = &step.action {
                let request = json::tree(request).expect("the plan is valid");
                let invocation = config.workload.descriptor().invocation(&request).expect("the plan is valid");
                (config.threads_of(*node, *client).collect(), invocation)
            } else if let ScenarioAction::Turn { client, seed } = step.action {
                (vec![client], Turns::main(seed))
            } else {
                continue;
            };

            queues.entry(threads).or_default().push_back(PlannedOperation { at: step.at, position, invocation });
        }
        Self { queues }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.queues.is_empty()
    }

    /// Returns the first operation that has a free thread, and that thread.
    pub(super) fn first(&self, threads: &Threads) -> Option<(usize, &PlannedOperation)> {
        let heads = self.queues.iter().filter_map(|(allowed, queue)| {
            let free_thread = allowed.iter().copied().find(|&thread| threads.is_free(thread))?;
            Some((free_thread, queue.front()?))
        });
        heads.min_by_key(|(_, operation)| operation.position)
    }

    /// Removes the operation that [`Self::first`] returned.
    pub(super) fn remove(&mut self, position: usize) -> Invocation {
        let queue = self.queues.values_mut().find(|queue| queue[0].position == position);
        let operation = queue.and_then(VecDeque::pop_front).expect("the operation is the first of its queue");
        self.queues.retain(|_, queue| !queue.is_empty());
        operation.invocation
    }
}
