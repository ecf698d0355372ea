//! Chooses the period whose traffic the report on a stall shows.

use super::{RECOVERY, Test};
use crate::network::PeriodTraffic;

impl Test<'_> {
    pub(super) fn begin_traffic_period(&mut self) {
        let now = self.testbed.now();
        self.testbed.router.network.summary.period.begin(now);
    }

    /// Sums up the current period, without the messages of the nodes that are `cut_off`.
    pub(super) fn period_traffic(&self, cut_off: &[usize]) -> Option<PeriodTraffic> {
        let testbed = &self.testbed;
        testbed.router.network.period_traffic(self.config.nodes.len(), cut_off, testbed.zero(), testbed.now())
    }

    /// Ends a period without faults, and keeps its traffic if requests still fail.
    pub(super) fn end_traffic_period(&mut self) {
        if self.testbed.log.ends_healthy(self.config.workload.descriptor().data) {
            self.stall_traffic = None;
        } else {
            self.keep_traffic_period();
        }
    }

    /// Keeps the traffic of a period that has proved a stall. An earlier such period is preferred, because the journal
    /// is more likely to have its messages.
    pub(super) fn keep_traffic_period(&mut self) {
        if self.stall_traffic.is_none() {
            self.stall_traffic = self.period_traffic(&[]);
        }
    }

    /// Returns whether the test has no fault-free period of its own, so that only its history can prove a stall.
    fn lacks_fault_free_period(&self) -> bool {
        let config = self.config;
        !config.virtual_time && !config.rules.checks_progress && config.scenario.plan().is_none()
    }

    /// Called after each operation. If the test has no fault-free period, the time since its first operation or its
    /// last recovery takes that place.
    pub(super) fn restart_traffic_period_after_fault(&mut self) {
        if !self.lacks_fault_free_period() || self.testbed.recorder.is_closed() {
            return;
        }
        let is_first = self.testbed.log.completed() <= 1;
        if is_first || !self.testbed.is_still_fault_free_after(RECOVERY) {
            self.begin_traffic_period();
        }
    }

    /// Called at the end of the history.
    pub(super) fn end_traffic_period_of_history(&mut self) {
        if self.lacks_fault_free_period() && self.testbed.is_still_fault_free_after(RECOVERY) {
            self.end_traffic_period();
        }
    }
}
