//! Estimates how far a node would fall behind if its computing took time, which it does not in virtual time.
//!
//! The estimate comes from the node's real CPU time, so it depends on the machine. It must never influence a test.

use gossip_gloomers_runtime::time::{Duration, Time};

/// The computing that one core would not have finished yet.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// The node's CPU time at the latest sample, or `None` while the node starts.
    cpu_time: Option<Duration>,
    /// When the core would finish the computing so far.
    finished: Time,
    longest: Duration,
}

impl Backlog {
    /// Ignores the computing until the node prints its first line again.
    pub(super) const fn restart(&mut self) {
        self.cpu_time = None;
        self.finished = Time::ZERO;
    }

    /// Adds the CPU time that the node has used since the previous call to its backlog. `cpu_time` is its running
    /// total, and `has_printed` is whether it has just printed a line.
    ///
    /// Startup does not count: `self.cpu_time` stays `None` until the node prints its first line.
    pub(super) fn on_run(&mut self, now: Time, cpu_time: Duration, has_printed: bool) {
        if let Some(before) = self.cpu_time {
            // The total falls when one of the node's processes exits.
            self.finished = self.finished.max(now) + cpu_time.saturating_sub(before);
            self.longest = self.longest.max(self.finished.since(now));
        }

        let has_started = has_printed || self.cpu_time.is_some();
        if has_started {
            self.cpu_time = Some(cpu_time);
        }
    }

    /// Returns the longest backlog so far.
    pub(super) const fn longest(&self) -> Duration {
        self.longest
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the longest backlog of a node that takes a minute to start, and then computes 100 times.
    fn longest_ms(interval_ms: u64, computing_ms: u64) -> u128 {
        let mut backlog = Backlog::default();
        backlog.on_run(Time::ZERO, Duration::ZERO, false);
        for turn in 0..=100 {
            backlog.on_run(
                Time::from_millis(turn * interval_ms),
                Duration::from_millis(60_000 + turn * computing_ms),
                true,
            );
        }
        backlog.longest().as_millis()
    }

    #[test]
    fn a_backlog_grows_only_if_computing_takes_longer_than_the_pauses() {
        assert_eq!(longest_ms(20, 15), 15);
        assert_eq!(longest_ms(20, 30), 30 + 99 * 10);
    }
}
