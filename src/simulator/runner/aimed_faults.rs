//! Connects the [`AimedNemesis`] to a test: shows it the nodes' messages, and injects the faults that it chooses.

use std::collections::BTreeMap;
use std::rc::Rc;

use gossip_gloomers_runtime::time::{Duration, Time};

use super::{RequestResult, Test, TestConfig, TestError};
use crate::nemesis::{AimedNemesis, Scale};
use crate::network::jitter::stream;

/// The ID of the random stream of the aimed nemesis.
const STREAM: u64 = 30;

/// The cluster works and holds data once this many requests have succeeded.
const MIN_SUCCESSES: usize = 3;

/// Returns the aimed nemesis of a test, if it has one.
pub(super) fn nemesis(config: &TestConfig) -> Option<AimedNemesis> {
    let scale = Scale {
        hosts: config.fault_hosts(),
        interval: config.nemesis_interval,
        latency: Duration::from_millis(config.latency.mean_ms),
        max_drift_ppm: config.max_drift_ppm(),
        is_durable: !config.excuses_kills(),
    };
    let is_aimed = config.aims_faults && !config.nemesis.is_empty();
    is_aimed.then(|| AimedNemesis::new(&config.nemesis, scale, stream(config.seed, STREAM)))
}

/// Returns the nodes that have each role.
fn holders(roles: Vec<Option<Rc<str>>>) -> Vec<Vec<usize>> {
    let mut holders = BTreeMap::<_, Vec<_>>::new();
    for (node, role) in roles.into_iter().enumerate().filter_map(|(node, role)| Some((node, role?))) {
        holders.entry(role).or_default().push(node);
    }
    holders.into_values().collect()
}

impl Test<'_> {
    /// Injects the aimed faults that are due in a main phase that began at `start`. Returns when the next one is due.
    pub(super) fn inject_aimed_faults(&mut self, start: Time) -> Result<Option<Time>, TestError> {
        let now = self.testbed.router.cluster.now();
        let Some(nemesis) = &mut self.aimed else { return Ok(None) };
        for sent in self.testbed.router.take_sent(true) {
            nemesis.observe(&sent, now);
        }
        if !nemesis.has_started() {
            // A cluster that serves no request gets its faults too, in the second half of the time.
            let earliest = start + self.config.warm_up;
            let latest = earliest + self.config.time_limit.saturating_sub(self.config.warm_up) / 2;
            let successes = self.testbed.log.requests.iter().filter(|it| it.result == RequestResult::Success);
            let begin = if successes.take(MIN_SUCCESSES).count() == MIN_SUCCESSES { earliest } else { latest };
            if now < begin {
                return Ok(Some(begin));
            }
            if !(self.config.chases_leaders && nemesis.start_chase(now)) {
                nemesis.start(now);
            }
        }
        while self.injector.is_idle() {
            let nemesis = self.aimed.as_mut().expect("the test has an aimed nemesis");
            let roles = || holders(self.testbed.roles());
            let Some(action) = nemesis.next_action(now, roles) else { return Ok(nemesis.due()) };
            self.inject_for_nemesis(action)?;
        }
        Ok(None)
    }
}
