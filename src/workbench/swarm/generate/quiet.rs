//! Quiet tests, which have a few operations and end in a partition. In a busy test, the next request often repairs what
//! a fault has left behind. In a quiet one, the nodes must do that on their own before the final reads.

use chacha20::ChaCha8Rng;
use gossip_gloomers_runtime::time::Duration;
use gossip_gloomers_simulator::nemesis::Fault;
use gossip_gloomers_simulator::network::Shape;
use gossip_gloomers_simulator::network::jitter::stream;
use gossip_gloomers_simulator::runner::TestConfig;
use gossip_gloomers_simulator::workload::Agreement;
use rand::RngExt as _;

use super::one_of;
use crate::swarm::Swarm;

/// The random stream of these choices.
const STREAM: u64 = 18;

/// One in this many tests is quiet, if it can be.
const QUIET_ONE_IN: u32 = 8;

const RATE: f64 = 2.0;
const LATENCIES_MS: [u64; 2] = [100, 200];

/// The time before the partition, in which the cluster settles.
const WARM_UP_SECONDS: u64 = 3;
const PARTITION_SECONDS: [u64; 2] = [3, 4];

/// The mean interval between faults is so long that the partition nearly always lasts until the final heal.
const INTERVAL: Duration = Duration::from_mins(1);

/// The size of a cluster of built-in nodes. A repair that takes one step per node shows only in a large cluster.
/// Nodes that are separate processes keep their number, because 50 of them would be slow.
const QUIET_CLUSTER: usize = 50;

impl Swarm {
    /// Returns a quiet variant of a classic test, if its seed is one of those that get one. Only a test that ends with
    /// final reads and may have a partition can be quiet. Call this before the user's options are applied.
    pub(super) fn quiet_test(&self, classic: &TestConfig) -> Option<TestConfig> {
        let rng = &mut stream(classic.seed, STREAM);
        let rules = self.rules();
        let allowed_faults = self.faults.as_deref().unwrap_or(rules.faults);
        let partitions: Vec<Fault> = allowed_faults.iter().copied().filter(|fault| fault.cuts()).collect();
        let drew_quiet = rng.random_ratio(1, QUIET_ONE_IN);
        if !drew_quiet || partitions.is_empty() || rules.final_reads == Agreement::None {
            return None;
        }

        let mut config = TestConfig {
            rate: RATE,
            time_limit: self.main_phase(WARM_UP_SECONDS + one_of(&PARTITION_SECONDS, rng)),
            nemesis: vec![one_of(&partitions, rng)],
            nemesis_interval: INTERVAL,
            warm_up: self.quiet_warm_up(),
            loss: 0.0,
            duplication: 0.0,
            has_short_recovery: true,
            ..classic.clone()
        };
        draw_slow_network(&mut config, rng);
        let are_nodes_processes = config.has_programs() || self.is_real;
        if rules.large_clusters && self.nodes.is_none() && !are_nodes_processes {
            config.nodes = TestConfig::numbered_nodes(QUIET_CLUSTER);
            config.concurrency = rules.threads * QUIET_CLUSTER;
        }
        Some(config)
    }

    /// Returns when the partition starts. It gets the second half of a main phase whose length the user has set.
    fn quiet_warm_up(&self) -> Duration {
        if self.overrides.has("time-limit") {
            self.overrides.test.time_limit / 2
        } else {
            self.main_phase(WARM_UP_SECONDS)
        }
    }
}

/// Draws a high latency. A program never gets a constant one, at which all of its calls may time out.
fn draw_slow_network(config: &mut TestConfig, rng: &mut ChaCha8Rng) {
    config.latency.mean_ms = one_of(&LATENCIES_MS, rng);
    if config.has_programs() && config.latency.shape == Shape::Constant {
        config.latency.shape = Shape::Exponential;
    }
}

#[cfg(test)]
mod tests {
    use gossip_gloomers_simulator::runner::NodeSource;
    use gossip_gloomers_simulator::workload::WorkloadKind;

    use super::*;
    use crate::report::challenges;
    use crate::swarm::SwarmGenerator;
    use crate::swarm::tests::overrides;

    fn quiet_tests(swarm: &Swarm) -> Vec<TestConfig> {
        (0..800).map(|seed| swarm.config(seed)).filter(|config| config.nemesis_interval == INTERVAL).collect()
    }

    #[test]
    fn one_test_in_eight_is_quiet_if_the_workload_has_final_reads() {
        for workload in WorkloadKind::MAELSTROM {
            let swarm = Swarm::of(workload);
            let expected = if swarm.rules().final_reads == Agreement::None { 0..1 } else { 70..130 };
            let quiet = quiet_tests(&swarm);
            assert!(expected.contains(&quiet.len()), "{workload:?}: {}", quiet.len());
            assert!(quiet.iter().all(|config| matches!(config.nemesis[..], [fault] if fault.cuts())));
        }
    }

    #[test]
    fn no_test_is_quiet_without_partitions_under_a_challenge_or_with_the_classic_generator() {
        let swarm = Swarm::of(WorkloadKind::Broadcast);
        assert_eq!(quiet_tests(&Swarm { faults: Some(vec![Fault::Pause]), ..swarm.clone() }), []);
        assert_eq!(quiet_tests(&Swarm { generator: SwarmGenerator::Classic, ..swarm.clone() }), []);
        let challenge = challenges::ALL.iter().find(|challenge| challenge.id() == "3c").expect("3c is a challenge");
        let faults = Some(vec![Fault::Partition]);
        assert_eq!(quiet_tests(&Swarm { challenge: Some(challenge), faults, ..swarm }), []);
    }

    #[test]
    fn built_in_nodes_get_a_large_cluster_and_programs_get_a_random_latency() {
        let built_in = Swarm::of(WorkloadKind::Broadcast);
        assert!(quiet_tests(&built_in).iter().all(|config| config.nodes.len() == QUIET_CLUSTER));

        let program = Swarm { subject: NodeSource::Program("node".into()), ..built_in };
        for config in quiet_tests(&program) {
            assert!(config.nodes.len() < QUIET_CLUSTER && config.latency.shape != Shape::Constant, "{config:?}");
        }
    }

    #[test]
    fn the_partition_fits_into_the_users_time_limit() {
        for option in [("time-limit", "1"), ("time-limit", "100"), ("warm-up", "20")] {
            let swarm = Swarm { overrides: overrides(&[option]), ..Swarm::of(WorkloadKind::Broadcast) };
            for config in quiet_tests(&swarm) {
                assert!(config.problems().is_empty(), "{config:?}");
            }
        }
    }
}
