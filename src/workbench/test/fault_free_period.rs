//! The fault-free period of `--check-progress`, in which clients find out whether the cluster still works.
//!
//! New writes can repair what a fault broke: a node that forwards its whole state with each new value would never seem
//! to lose one. So the period comes after the final reads and the comparison of the replicas, outside the history, in
//! the workloads that have these. In the other workloads it is the last part of the history, and the checker sees it.

use super::{RECOVERY, Test, TestError};
use crate::generator::Stagger;
use gossip_gloomers_runtime::time::Duration;

/// How long clients begin operations. It exceeds their timeout of 5 s, so a silent node gets a second request.
const LENGTH: Duration = Duration::from_secs(6);

/// Each client thread begins about one operation a second, and all of them together at least this many.
const MIN_RATE: u32 = 10;

impl Test<'_> {
    /// Heals all faults, gives the nodes time to recover, and runs operations.
    pub(super) fn run_fault_free_period(&mut self) -> Result<(), TestError> {
        if !self.log.fault_free.covers(self.age()..self.age(), RECOVERY) {
            self.recover()?;
        }
        let rate = u32::try_from(self.config.concurrency).expect("the number of threads is bounded").max(MIN_RATE);
        let mut clients = Stagger::new(Duration::from_secs(1) / rate);
        let end = self.router.cluster.now() + LENGTH;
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

    /// Runs the period after the history was closed. A node that dies now is no longer among the outcome's crashes, so
    /// the request log records it.
    pub(super) fn run_fault_free_period_off_the_record(&mut self) -> Result<(), TestError> {
        let error = match self.run_fault_free_period() {
            Err(error) if error.is_requested() => return Err(error),
            result => result.err(),
        };
        let death = self.crashes().first().map(|crash| format!("{} died ({})", crash.node, crash.status));
        self.log.aborted = death.or(error.map(|error| error.to_string()));
        Ok(())
    }
}
