//! A storm is a test with very many server messages per operation. That is no failure, but it makes the test slow, so
//! the user is told what the nodes are sending. Only a challenge's limit on messages can end such a test early.

#![expect(clippy::disallowed_methods, reason = "the real time decides only when a note is printed")]

use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use gossip_gloomers_runtime::time::Duration;

use super::{Test, TestConfig};
use crate::notes;

/// A storm has more server messages per operation than this.
const STORM_MESSAGES_PER_OPERATION: usize = 50;

/// A miss of a challenge's limit is gross if the operations so far have cost more than this many times the limit.
const GROSS_FACTOR: usize = 5;

/// The gaps between operations are random, so a test may have more than its rate suggests. For the 2,000 operations of
/// a challenge, this margin is over seven standard deviations.
const OPERATIONS_MARGIN: f64 = 1.1;

/// In real time, only the network's work is counted. The nodes are assumed to make the test this many times as costly.
const REAL_TIME_WORK_FACTOR: u64 = 10;

/// The note that this process has yet to print.
static PENDING_NOTE: Mutex<Option<StormNote>> = Mutex::new(None);

/// Asks for one line about the first storm in any of the user's own tests.
#[derive(Debug)]
pub struct StormNote {
    /// The time that the test must have taken.
    pub min_duration: Duration,
}

impl StormNote {
    pub fn enable(self) {
        *PENDING_NOTE.lock().unwrap_or_else(PoisonError::into_inner) = Some(self);
    }
}

/// The real time at which a test began.
pub(super) struct RealStart(Instant);

impl RealStart {
    pub(super) fn now() -> Self {
        Self(Instant::now())
    }
}

/// The numbers of server messages and of operations in a test so far.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct MessageLoad {
    pub messages: usize,
    pub operations: usize,
}

impl MessageLoad {
    const fn is_storm(self) -> bool {
        self.operations > 0 && self.messages > STORM_MESSAGES_PER_OPERATION * self.operations
    }

    /// Returns whether the test has missed its challenge's limit on messages by far, whatever the rest of it brings.
    #[expect(clippy::cast_precision_loss, reason = "the counts are far below 2^52")]
    fn is_gross_miss(self, config: &TestConfig) -> bool {
        let Some(limits) = &config.limits else { return false };
        if self.operations == 0 || self.messages <= GROSS_FACTOR * limits.msgs_per_op as usize * self.operations {
            return false;
        }
        // Client programs, --read-back and scenarios add operations that the rate does not limit.
        if !config.guarantees().obeys_generator || config.reads_back || !config.scenario.is_empty() {
            return false;
        }

        let final_reads = config.concurrency as f64;
        let max_operations = OPERATIONS_MARGIN * config.rate * config.time_limit.as_secs_f64() + final_reads;
        self.messages as f64 > f64::from(limits.msgs_per_op) * max_operations
    }
}

impl Test<'_> {
    fn message_load(&self) -> MessageLoad {
        let messages = self.testbed.router.network.counts().servers.msg;
        MessageLoad { messages, operations: self.testbed.recorder.invocations }
    }

    /// Describes the load so far and the most repeated message, if the test is a storm.
    pub(super) fn describe_storm(&self) -> Option<String> {
        let load = self.message_load();
        if !load.is_storm() {
            return None;
        }
        let rate = format!("{} server messages per operation so far", load.messages / load.operations);
        match self.testbed.router.network.summary.most_repeated() {
            Some(message) => Some(format!("{rate}; {message}")),
            None => Some(rate),
        }
    }

    /// Prints the pending note, if this is a user's own test, is a storm and has taken long enough.
    pub(super) fn note_storm(&self) {
        if !self.testbed.router.is_users_test() || !self.message_load().is_storm() {
            return;
        }

        let mut pending_note = PENDING_NOTE.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(note) = pending_note.as_ref() else { return };
        if self.time_taken() < note.min_duration {
            return;
        }

        let description = self.describe_storm().expect("the test is a storm");
        notes::print(&format!("{description} (seed {})", self.config.seed));
        // The note is printed only once, unless it is enabled again.
        *pending_note = None;
    }

    /// Returns how long the user has waited for a test in virtual time. A test in real time mostly sleeps, so only its
    /// work counts, which is estimated from the messages.
    fn time_taken(&self) -> Duration {
        if self.config.virtual_time {
            self.real_start.0.elapsed()
        } else {
            Duration::from_micros(REAL_TIME_WORK_FACTOR * self.testbed.router.work())
        }
    }

    /// Returns the load if it settles the limit of a challenge. A flood says more, so its examination goes first.
    pub(super) fn gross_miss(&self) -> Option<MessageLoad> {
        let load = self.message_load();
        if load.is_gross_miss(self.config) && !self.testbed.router.is_examining_flood() { Some(load) } else { None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::ChallengeLimits;

    #[test]
    fn a_storm_has_over_fifty_messages_per_operation() {
        let is_storm = |messages, operations| MessageLoad { messages, operations }.is_storm();
        assert!(is_storm(501, 10) && !is_storm(500, 10) && !is_storm(501, 0));
    }

    #[test]
    fn a_miss_ends_a_test_only_if_it_is_certain_and_gross() {
        let limits = Some(ChallengeLimits { challenge: "3d", msgs_per_op: 30, median_ms: 400, max_ms: 600 });
        let time_limit = Duration::from_secs(20);
        let config = TestConfig { limits, rate: 100.0, time_limit, concurrency: 25, ..TestConfig::default() };
        let ends =
            |messages, operations, config: &TestConfig| MessageLoad { messages, operations }.is_gross_miss(config);

        assert!(ends(67_000, 10, &config) && !ends(66_000, 10, &config));
        assert!(ends(150_001, 1_000, &config) && !ends(150_000, 1_000, &config));
        assert!(!ends(150_001, 10, &TestConfig { limits: None, ..config.clone() }));
    }
}
