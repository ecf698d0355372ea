//! The fault-free period at the end of a test, in which clients find out whether the cluster still works.
//!
//! A test has one if `--check-progress` asks for it, and in virtual time also if its last requests failed.
//!
//! New writes can repair what a fault broke: a node that forwards its whole state with each new value would never seem
//! to lose one. So the period comes after the final reads and the comparison of the replicas, outside the history. Only
//! with `--check-progress`, and in a workload that has neither, it is the last part of the history.

use super::{Convergence, Difference, Outcome, RECOVERY, Test, TestError};
use crate::generator::Stagger;
use gossip_gloomers_runtime::time::{Duration, Time};

/// The period consists of batches of this many rounds. A batch is longer than a client's timeout of 5 s.
const ROUNDS_PER_BATCH: u32 = 6;

/// Another batch follows while some node has failed its last request of some kind, up to this many. So a node that only
/// fails now and then has many chances to succeed.
const MAX_BATCHES: u32 = 5;

/// Each client thread begins about one operation in a round, and all of them together at least this many.
const MIN_OPERATIONS_PER_ROUND: u32 = 10;

/// A round lasts a second plus this many latencies, so that optimistic retries do not starve each other on a slow
/// network, but no longer than [`MAX_ROUND`].
const LATENCIES_PER_ROUND: u64 = 20;
const MAX_ROUND: Duration = Duration::from_secs(5);

impl Test<'_> {
    /// Heals all faults, gives the nodes time to recover, and runs operations.
    pub(super) fn run_fault_free_period(&mut self) -> Result<(), TestError> {
        if !self.log.fault_free.covers(self.age()..self.age(), RECOVERY) {
            self.recover()?;
        }
        let round = Duration::from_millis(1_000 + LATENCIES_PER_ROUND * self.config.latency.mean_ms).min(MAX_ROUND);
        let threads = u32::try_from(self.config.concurrency).expect("the number of threads is bounded");
        let mut clients = Stagger::new(round / threads.max(MIN_OPERATIONS_PER_ROUND));
        let data = self.config.workload.descriptor().data;
        for _ in 0..MAX_BATCHES {
            self.run_operations_until(self.router.cluster.now() + ROUNDS_PER_BATCH * round, &mut clients)?;
            if self.log.last_results().all(|result| result.is_healthy(data)) {
                break;
            }
        }
        Ok(())
    }

    /// Begins operations until `end`, and waits for their completion.
    fn run_operations_until(&mut self, end: Time, clients: &mut Stagger) -> Result<(), TestError> {
        loop {
            self.handle_replies()?;
            let now = self.router.cluster.now();
            if now >= end {
                return self.drain();
            }
            if now < clients.due() {
                self.turn(Some(clients.due().min(end)))?;
            } else if let Some((thread, invocation)) = self.workload.next(&self.workers.threads, now, &mut self.rng) {
                clients.dispatched(now, &mut self.rng);
                self.begin(thread, invocation);
            } else {
                self.turn(Some(end))?;
            }
        }
    }

    /// Compares the replicas and runs the fault-free period, after the history was closed; `is_wanted` says whether the
    /// period must be run in any case. A node that dies now is not among the outcome's crashes, so the log records it.
    pub(super) fn examine_nodes(&mut self, outcome: &mut Outcome, is_wanted: bool) {
        let is_suspect = self.config.virtual_time && self.log.last_results().any(|result| !result.is_served());
        if self.config.virtual_time {
            outcome.extended.convergence = self.compare(outcome.history.ops());
        }
        let can_go_on = !matches!(outcome.extended.convergence, Some(Convergence::Different(Difference::Unasked(_))));
        if (is_wanted || is_suspect) && can_go_on {
            match self.run_fault_free_period() {
                Err(error) if error.is_requested() => outcome.cut_short = Some(error),
                result => self.log.aborted = result.err().map(|error| error.to_string()),
            }
        }
        if let Some(crash) = self.crashes().first() {
            self.log.aborted = Some(format!("{} died ({})", crash.node, crash.status));
        }
    }
}
