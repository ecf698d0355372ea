//! Sums up the real time that this process's tests spend in loops that poll without sleeping. Such a loop is correct,
//! but it makes virtual time slow.
//!
//! The sums depend on the machine, so they must never influence a test or its results.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use gossip_gloomers_runtime::time::Duration;

static COST: Mutex<PollingCost> = Mutex::new(PollingCost::new());

/// The real time for which programs have run.
#[derive(Debug)]
pub struct PollingCost {
    /// The time in polling loops, by the name of the host.
    polling: BTreeMap<String, Duration>,
    other_work: Duration,
}

impl PollingCost {
    const fn new() -> Self {
        Self { polling: BTreeMap::new(), other_work: Duration::ZERO }
    }

    /// Locks the sums of this process.
    pub fn global() -> MutexGuard<'static, Self> {
        COST.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn clear(&mut self) {
        *self = Self::new();
    }

    pub fn add_polling(&mut self, host: &str, time: Duration) {
        *self.polling.entry(host.to_owned()).or_default() += time;
    }

    pub fn add_other_work(&mut self, time: Duration) {
        self.other_work += time;
    }

    /// Returns the host that has polled longest, if polling has taken `min_time` and longer than all other work.
    /// The runtimes of some languages poll a little in any program.
    pub fn costliest_host(&self, min_time: Duration) -> Option<&str> {
        let total: Duration = self.polling.values().sum();
        if total < min_time || total <= self.other_work {
            return None;
        }
        let (host, _) = self.polling.iter().max_by_key(|(_, time)| **time)?;
        Some(host)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn a_host_is_named_only_if_polling_takes_long_and_most_of_the_time() {
        let mut cost = PollingCost::new();
        cost.add_polling("n0", SECOND);
        cost.add_polling("n1", 2 * SECOND);
        assert_eq!([3, 4].map(|seconds| cost.costliest_host(seconds * SECOND)), [Some("n1"), None]);
        cost.add_other_work(3 * SECOND);
        assert_eq!(cost.costliest_host(SECOND), None);
    }
}
