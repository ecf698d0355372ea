//! The aimed generator, which spends most seeds on short tests that are dense with faults.
//!
//! The numbers in this file were chosen by their score on `benches/raft-mistakes`.

use chacha20::ChaCha8Rng;
use gossip_gloomers_runtime::time::Duration;
use gossip_gloomers_simulator::cluster::DiskFault;
use gossip_gloomers_simulator::nemesis::Fault;
use gossip_gloomers_simulator::network::jitter::stream;
use gossip_gloomers_simulator::network::{DeliveryMode, Latency, Shape};
use gossip_gloomers_simulator::runner::TestConfig;
use rand::RngExt as _;

use super::{LARGE_CLUSTER, MAX_RATE, SHAPES, one_of};
use crate::swarm::Swarm;

/// The random stream of this generator's choices.
const STREAM: u64 = 17;

/// One in this many tests keeps the classic generator's draws. Those have Maelstrom's operations, long faults, slow
/// networks, all sizes of cluster, and the long quiet period that reveals stalls and floods.
const CLASSIC_ONE_IN: u32 = 12;

/// Three is the smallest cluster with a choice of quorums. With five, two quorums can share a single node while two
/// candidates each have a supporter, and four can split in half.
const NODES: [usize; 8] = [3, 3, 3, 3, 3, 4, 5, 5];
const SECONDS: [u64; 3] = [10, 15, 20];
const RATES: [f64; 4] = [5.0, 10.0, 10.0, 20.0];
const LATENCIES_MS: [u64; 7] = [0, 0, 1, 5, 10, 20, 50];
const LATE_SHARES: [f64; 4] = [0.0, 0.0, 0.02, 0.1];
const INTERVALS_MS: [u64; 4] = [400, 600, 900, 1500];

/// If the nodes may keep a log, one in this many aimed tests writes enough to reach snapshots and compaction. It has
/// the highest rate, a fast network, and faults that last long enough for a node to fall far behind.
const BUSY_ONE_IN: u32 = 16;
const BUSY_SECONDS: u64 = 25;
const BUSY_MAX_LATENCY_MS: u64 = 5;
const BUSY_INTERVAL: Duration = Duration::from_millis(2_500);

/// One in this many of the other tests with partitions and a possible leader cuts off every new leader.
const CHASE_ONE_IN: u32 = 10;

/// The number of faults that are drawn before `--late`. Further faults are drawn last, so they change no stored seed.
const FAULTS_BEFORE_LATE: usize = 19;

impl Swarm {
    /// Changes a test of the classic generator, before the user's options are applied to it.
    pub(super) fn aim(&self, config: &mut TestConfig) {
        let rng = &mut stream(config.seed, STREAM);
        let candidates = self.faults.clone().unwrap_or_else(|| self.default_faults(config));
        config.finds_leader = config.can_find_leader() && !candidates.is_empty();
        let is_classic = rng.random_ratio(1, CLASSIC_ONE_IN) || candidates.is_empty();
        if is_classic || config.nodes.len() == LARGE_CLUSTER && self.nodes.is_none() {
            return;
        }
        let rules = self.rules();
        let drawn = one_of(&NODES, rng);
        let is_allowed = self.nodes.as_ref().is_none_or(|range| range.contains(&drawn));
        let nodes = if is_allowed { drawn } else { config.nodes.len() };
        config.nodes = TestConfig::numbered_nodes(nodes);
        // Faults block many clients, and others must be free to read.
        config.concurrency = nodes * if config.client.is_some() { 1 } else { 2 * rules.threads };
        config.time_limit = self.main_phase(one_of(&SECONDS, rng));
        config.rate = one_of(&RATES, rng);
        config.latency = Latency { mean_ms: one_of(&LATENCIES_MS, rng), shape: one_of(&SHAPES, rng) };
        if config.latency.mean_ms == 0 {
            config.latency.shape = Shape::Constant;
        }
        config.delivery = if rng.random_ratio(1, 4) { DeliveryMode::Held } else { DeliveryMode::Free };
        // Jitter keeps a link in order, so a fast network needs some random latency in order to reorder a burst.
        let is_steady = config.latency.shape == Shape::Constant && config.latency.mean_ms <= 1;
        if is_steady && config.has_programs() && config.delivery == DeliveryMode::Free {
            config.latency = Latency { mean_ms: 1, shape: Shape::Exponential };
        }
        config.nemesis_interval = Duration::from_millis(one_of(&INTERVALS_MS, rng));
        let min_fifths = if self.faults.is_some() { 3 } else { 0 };
        let is_drawn = |fault: &Fault, rng: &mut ChaCha8Rng| {
            rng.random_ratio(fault.spec().swarm_fifths.max(min_fifths), 5) && candidates.contains(fault)
        };
        let mut faults = Fault::ALL.into_iter();
        config.nemesis = faults.by_ref().take(FAULTS_BEFORE_LATE).filter(|fault| is_drawn(fault, rng)).collect();
        let late = one_of(&LATE_SHARES, rng);
        config.nemesis.extend(faults.filter(|fault| is_drawn(fault, rng)));
        if config.nemesis.is_empty() {
            config.nemesis.extend(candidates.first());
        }
        // A swarm that names its faults gets no others.
        config.late = if self.faults.is_none() { late } else { 0.0 };
        config.aims_faults = true;
        config.reads_back = config.guarantees().obeys_generator;
        config.has_short_recovery = true;
        if rng.random_ratio(1, BUSY_ONE_IN) && config.workload.descriptor().data.may_have_leader() {
            (config.rate, config.time_limit) = (MAX_RATE, self.main_phase(BUSY_SECONDS));
            config.latency.mean_ms = config.latency.mean_ms.min(BUSY_MAX_LATENCY_MS);
            config.nemesis_interval = BUSY_INTERVAL;
        } else if let Some(cut) = config.nemesis.iter().copied().rfind(|fault| fault.cuts())
            && rng.random_ratio(1, CHASE_ONE_IN)
            && config.workload.descriptor().data.may_have_leader()
            && self.allows_chase()
        {
            (config.chases_leaders, config.nemesis) = (true, vec![cut]);
        }
    }

    /// Returns whether the user's options leave a chase in place, without which a test must keep all its faults.
    fn allows_chase(&self) -> bool {
        let TestConfig { aims_faults, chases_leaders, .. } = self.overrides.test;
        (aims_faults || !self.overrides.has("aim-faults")) && (chases_leaders || !self.overrides.has("chase-leaders"))
    }

    /// Returns the faults that every correct program must survive, as far as they apply to this test.
    fn default_faults(&self, config: &TestConfig) -> Vec<Fault> {
        // Only a power failure tells whether a sync had finished.
        let stall = self.overrides.test.power_loss && config.has_programs();
        self.rules()
            .faults
            .iter()
            .copied()
            .chain([Fault::Hold, Fault::Lag])
            .chain(stall.then_some(Fault::Disk(DiskFault::Stall)))
            .collect()
    }
}
