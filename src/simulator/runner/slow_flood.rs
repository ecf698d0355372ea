//! Looks for a flood that goes on after the history, although it was too slow to end the test.

use super::{Test, TestError};
use crate::flood::{SlowFlood, WINDOW, WINDOWS};

impl Test<'_> {
    /// Leaves the nodes alone while the flood watch measures their traffic and decides. `has_recovered` is whether the
    /// clients' last writes were followed by a recovery period. If not, suspicious traffic gets that period to end.
    pub(super) fn find_slow_flood(&mut self, has_recovered: bool) -> Result<Option<SlowFlood>, TestError> {
        let now = self.testbed.now();
        let zero = self.testbed.zero();
        let watch = self.testbed.router.flood_watch();
        let endless_replies = watch.endless_replies(now, has_recovered);
        let suspects_loop = endless_replies.is_some() || watch.polls.has_loop(now);
        if suspects_loop && !has_recovered {
            return self.find_slow_flood_after_recovery();
        }

        // These floods are known without a measurement.
        if let Some(flood) = endless_replies {
            return Ok(Some(flood));
        }
        if let Some(description) = watch.polls.endless_loop(now, zero) {
            return Ok(Some(SlowFlood::Polls(description)));
        }
        if let Some(flood) = self.testbed.router.confirmed_flood() {
            return Ok(Some(flood.clone()));
        }

        let stays_heavy = self.measure_traffic()?;
        if !stays_heavy {
            return Ok(None);
        }
        if has_recovered { self.run_flood_experiment() } else { self.find_slow_flood_after_recovery() }
    }

    fn find_slow_flood_after_recovery(&mut self) -> Result<Option<SlowFlood>, TestError> {
        self.recover()?;
        let has_recovered = true;
        self.find_slow_flood(has_recovered)
    }

    /// Leaves the nodes alone for up to [`WINDOWS`] windows. Returns whether each had enough traffic for a flood.
    fn measure_traffic(&mut self) -> Result<bool, TestError> {
        let now = self.testbed.now();
        let work = self.testbed.router.work();
        let watch = self.testbed.router.flood_watch();
        if !watch.has_sign(now) {
            return Ok(false);
        }

        watch.begin_last_measurement(now, work);
        for _ in 0..WINDOWS {
            self.idle_for(WINDOW)?;
            self.testbed.router.check_flood()?;
            if !self.testbed.router.flood_watch().is_heavy() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Runs the flood watch's experiment on the traffic that has just been measured. Returns the flood that it finds.
    fn run_flood_experiment(&mut self) -> Result<Option<SlowFlood>, TestError> {
        let now = self.testbed.now();
        self.testbed.router.flood_watch().begin_experiment(now);
        while let Some(due) = self.testbed.router.experiment_due() {
            self.turn(Some(due))?;
            self.handle_replies()?;
            self.testbed.router.check_flood()?;
        }
        Ok(self.testbed.router.flood_watch().found().cloned())
    }
}
