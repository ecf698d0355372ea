//! The tests of a swarm with `--challenge`: short runs with the challenge's network, operations and faults.

use chacha20::ChaCha8Rng;
use gossip_gloomers_runtime::time::Duration;
use gossip_gloomers_simulator::runner::{Rules, TestConfig};

use super::one_of;
use crate::report::challenges::Challenge;
use crate::swarm::Swarm;

/// The lengths of the main phase. Short tests can afford the rate that races need, and long tests have partitions that
/// outlast timeouts.
const LENGTHS_MS: [u32; 6] = [400, 1_000, 2_000, 5_000, 10_000, 20_000];

/// With fewer operations, a test would often have nothing to check.
const MIN_OPERATIONS: u32 = 40;
/// The rate is lowered so that a test has about this many operations at most, which keeps a seed cheap.
const MAX_OPERATIONS: u32 = 400;
/// The same limit for operations times nodes, because an operation may reach every node.
const MAX_NODE_OPERATIONS: u32 = 2_500;

/// The mean numbers of nemesis operations in a test. The challenges have two or three.
const NEMESIS_OPERATIONS: [u32; 3] = [2, 4, 8];

impl Swarm {
    /// Removes the random network and faults from a `drawn` test, and gives it a load that is cheap to run. The
    /// challenge's options are applied later.
    pub(super) fn fit_to_challenge(
        &self,
        challenge: &Challenge,
        drawn: TestConfig,
        rng: &mut ChaCha8Rng,
    ) -> TestConfig {
        let full_rate = self.full_rate(challenge);
        let time_limit = self.draw_time_limit(challenge, full_rate, rng);
        let nemesis_interval = time_limit / one_of(&NEMESIS_OPERATIONS, rng);

        let defaults = TestConfig::default();
        TestConfig {
            time_limit,
            rate: affordable_rate(drawn.nodes.len(), time_limit).min(full_rate),
            concurrency: drawn.nodes.len(),
            latency: defaults.latency,
            delivery: defaults.delivery,
            loss: 0.0,
            duplication: 0.0,
            nemesis: self.faults.clone().unwrap_or_default(),
            nemesis_interval,
            // A challenge ignores the strict checks, but they are always on with a client program.
            rules: Rules { is_strict: drawn.client.is_some(), ..drawn.rules },
            has_challenge_rules: true,
            has_short_recovery: true,
            ..drawn
        }
    }

    /// Returns the request rate that the user has set, or else that of the challenge.
    fn full_rate(&self, challenge: &Challenge) -> f64 {
        if self.overrides.has("rate") {
            return self.overrides.test.rate;
        }
        numeric_option(challenge, "rate").unwrap_or_else(|| TestConfig::default().rate)
    }

    /// Draws the time limit of a test. The drawn length is raised to allow [`MIN_OPERATIONS`] at `full_rate`, and then
    /// capped at the challenge's time limit. The time for the warm-up and the scenario is added on top.
    ///
    /// If the user has set `--time-limit`, that value is returned instead.
    fn draw_time_limit(&self, challenge: &Challenge, full_rate: f64, rng: &mut ChaCha8Rng) -> Duration {
        // Draw before the early return, so that `--time-limit` does not change the later random values.
        let drawn_seconds = f64::from(one_of(&LENGTHS_MS, rng)) / 1e3;
        if self.overrides.has("time-limit") {
            return self.overrides.test.time_limit;
        }

        let min_seconds = f64::from(MIN_OPERATIONS) / full_rate;
        let max_seconds = numeric_option(challenge, "time-limit").expect("every challenge has a time limit");
        self.lead_in() + Duration::from_secs_f64(drawn_seconds.max(min_seconds).min(max_seconds))
    }
}

/// Returns the highest request rate at which a test is still cheap to run.
fn affordable_rate(nodes: usize, time_limit: Duration) -> f64 {
    let nodes = u32::try_from(nodes).expect("the number of nodes is bounded");
    // An operation may reach every node, so a larger cluster gets fewer operations.
    let operations = (MAX_NODE_OPERATIONS / nodes).clamp(MIN_OPERATIONS, MAX_OPERATIONS);
    (f64::from(operations) / time_limit.as_secs_f64()).ceil()
}

fn numeric_option(challenge: &Challenge, name: &str) -> Option<f64> {
    challenge.value(name).map(|text| text.parse().expect("the table has a number"))
}

#[cfg(test)]
mod tests {
    use gossip_gloomers_simulator::workload::WorkloadKind;

    use super::*;
    use crate::report::challenges::ALL;

    #[test]
    fn a_test_has_enough_operations_to_check_and_few_enough_to_be_cheap() {
        for (nodes, max) in [(2, MAX_OPERATIONS), (25, MAX_NODE_OPERATIONS / 25)] {
            for challenge in ALL.iter().map(Some) {
                let swarm = Swarm { challenge, nodes: Some(nodes..=nodes), ..Swarm::of(WorkloadKind::Echo) };
                for test in (0..30).map(|seed| swarm.config(seed)) {
                    let operations = (test.rate * test.time_limit.as_secs_f64()).round();
                    assert!((f64::from(MIN_OPERATIONS)..=f64::from(max)).contains(&operations), "{test:?}");
                }
            }
        }
    }
}
