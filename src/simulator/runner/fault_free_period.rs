//! The fault-free period at the end of a test, in which clients check that the cluster still makes progress.
//!
//! The period runs if `--check-progress` is given. In virtual time, it also runs if the last requests of the test
//! failed.
//!
//! New writes can repair the damage done by a fault: a node that forwards its whole state with each new value would
//! never appear to lose a value. The period therefore comes after the final reads and the replica comparison, and is
//! not recorded in the history. The exception is `--check-progress` with a workload that has neither final reads nor a
//! comparison, where the period is the last part of the history.

use gossip_gloomers_runtime::time::{Duration, Time};

use super::error::{client_failure, is_requested};
use super::{Convergence, Divergence, Outcome, RECOVERY, Test, TestError};

/// Operations are paced in rounds, and rounds are grouped into batches. This is the number of rounds in a batch, chosen
/// so that a batch outlasts the default client timeout of 5 s.
const ROUNDS_PER_BATCH: u32 = 6;

/// The maximum number of batches. Another batch runs as long as the latest request of any operation type failed on any
/// node, so a node that fails only occasionally gets many chances to succeed.
const MAX_BATCHES: u32 = 5;

/// The minimum number of operations in a round. With more client threads than this, each thread invokes about one
/// operation per round.
const MIN_OPERATIONS_PER_ROUND: u32 = 10;

/// A round lasts one second plus this many mean latencies, up to [`MAX_ROUND`], so that optimistic retries do not
/// starve each other on a slow network.
const LATENCIES_PER_ROUND: u64 = 20;
const MAX_ROUND: Duration = Duration::from_secs(5);

impl Test<'_> {
    /// Heals all faults, lets the nodes recover, and then runs batches of operations.
    pub(super) fn run_fault_free_period(&mut self) -> Result<(), TestError> {
        if !self.testbed.log.fault_free.covers(self.testbed.elapsed()..self.testbed.elapsed(), RECOVERY) {
            self.recover()?;
        }
        let round = Duration::from_millis(1_000 + LATENCIES_PER_ROUND * self.config.latency.mean_ms).min(MAX_ROUND);
        let threads = u32::try_from(self.config.concurrency).expect("the number of threads is bounded");
        self.generator.begin_fault_free_period(round / threads.max(MIN_OPERATIONS_PER_ROUND));
        let data = self.config.workload.descriptor().data;
        for _ in 0..MAX_BATCHES {
            self.run_operations_until(self.testbed.router.cluster.now() + ROUNDS_PER_BATCH * round)?;
            if self.testbed.log.last_results().all(|result| result.is_healthy(data)) {
                break;
            }
        }
        Ok(())
    }

    /// Invokes operations until `end`, then waits for them to complete.
    fn run_operations_until(&mut self, end: Time) -> Result<(), TestError> {
        loop {
            self.handle_replies()?;
            let now = self.testbed.router.cluster.now();
            if now >= end {
                return self.drain();
            }
            let due = self.generator.due().map_or(end, |due| due.min(end));
            if now < due {
                self.turn(Some(due))?;
            } else if let Some((thread, invocation)) = self.generator.next(&self.threads, now) {
                self.invoke(thread, invocation);
            } else {
                self.turn(Some(end))?;
            }
        }
    }

    /// Compares the replicas, runs the fault-free period if `is_required` or if the last requests failed, and looks for
    /// a slow flood.
    ///
    /// The history is already closed. A node that crashes now is not among the outcome's crashes, so the crash is
    /// recorded in the request log.
    pub(super) fn run_post_checks(&mut self, outcome: &mut Outcome, is_required: bool) {
        let is_suspect = self.config.virtual_time && self.testbed.log.last_results().any(|result| !result.is_served());
        if self.config.virtual_time {
            outcome.extended.convergence = self.compare(outcome.history.ops());
        }
        let can_continue =
            !matches!(outcome.extended.convergence, Some(Convergence::Different(Divergence::Aborted(_))));
        // More operations would feed a flood.
        let is_flooding = self.testbed.router.has_expensive_flood();
        let needs_operations = (is_required || is_suspect) && !is_flooding;
        let mut result = if needs_operations && can_continue { self.run_fault_free_period() } else { Ok(()) };
        let crash = self.testbed.crashes().first().map(|crash| format!("{} crashed ({})", crash.node, crash.status));
        if self.config.virtual_time && can_continue && result.is_ok() && crash.is_none() {
            let has_recovered =
                (self.generator.has_final_phase() || outcome.extended.convergence.is_some()) && !needs_operations;
            result = self.find_slow_flood(has_recovered).map(|flood| outcome.extended.slow_flood = flood);
        }
        match result {
            Err(error) if is_requested(&error) || client_failure(&error).is_some() => {
                outcome.extended.abort_reason = Some(error.to_string()).filter(|_| !is_requested(&error));
                outcome.aborted_by = Some(error);
                self.testbed.log.aborted = crash;
            }
            result => self.testbed.log.aborted = crash.or(result.err().map(|error| error.to_string())),
        }
    }
}
