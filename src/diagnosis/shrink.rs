//! Shrinks a failing test to a smaller one that fails in the same way. Both the swarm and the experiments use it.
//!
//! The search is greedy: it accepts the first simpler variant that fails and restarts from there, until no variant
//! fails. Changing a parameter changes the whole execution, so each variant is tried with several seeds.

use std::fmt;

use gossip_gloomers_runtime::time::Duration;
use gossip_gloomers_simulator::nemesis::Fault;
use gossip_gloomers_simulator::network::jitter::Jitter;
use gossip_gloomers_simulator::network::{Delivery, Latency, Shape};
use gossip_gloomers_simulator::runner::TestConfig;

use crate::trials::Trials;

/// The number of consecutive seeds, starting with the test's own, to try for a variant that changes one parameter.
pub const SEEDS: u64 = 3;

/// The number of seeds to try for each tiny test, a variant that lasts one second. It is lower than [`SEEDS`] because
/// there are many such variants.
const TINY_TEST_SEEDS: u64 = 2;

/// The number of operations in the smallest variant. Two operations rarely overlap.
pub const MIN_OPERATIONS: f64 = 2.0;

/// The cluster sizes to try for a one-second variant before using all nodes.
const SMALL_CLUSTERS: [usize; 3] = [1, 2, 3];

/// The parameters that the shrinker may change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// Only remove faults.
    Faults,
    /// Only try one-second variants, leaving the network and machine settings unchanged.
    Size,
    /// Change the faults, the size, and the network and machine settings.
    All {
        /// The smallest cluster to try.
        min_nodes: usize,
    },
}

/// One kind of fault that a test can have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FaultKind {
    /// Messages are dropped at random.
    Loss,
    /// Messages are duplicated at random.
    Duplication,
    /// A fault that the nemesis injects.
    Nemesis(Fault),
}

impl FaultKind {
    /// The only fault that the Gossip Glomers challenges use.
    pub const USED_BY_CHALLENGES: Self = Self::Nemesis(Fault::Partition);

    /// Returns the faults of a test. Partitions come last, so that the shrinker keeps them when either of two faults
    /// would reproduce the failure.
    pub fn all_of(config: &TestConfig) -> Vec<Self> {
        let mut faults: Vec<_> = config.nemesis.iter().copied().map(Self::Nemesis).collect();
        faults.extend((config.loss > 0.0).then_some(Self::Loss));
        faults.extend((config.duplication > 0.0).then_some(Self::Duplication));
        faults.sort_by_key(|fault| *fault == Self::USED_BY_CHALLENGES);
        faults
    }

    fn remove_from(self, config: &mut TestConfig) {
        match self {
            Self::Loss => config.loss = 0.0,
            Self::Duplication => config.duplication = 0.0,
            Self::Nemesis(fault) => {
                config.nemesis.retain(|other| *other != fault);
                if config.nemesis.is_empty() {
                    config.warm_up = Duration::ZERO;
                }
            }
        }
    }
}

impl fmt::Display for FaultKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Loss => "loss",
            Self::Duplication => "duplication",
            Self::Nemesis(fault) => fault.name(),
        })
    }
}

/// A fault of the simulated machines, which lasts for the whole test.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MachineFault {
    /// Messages and system calls are delayed at random.
    Jitter,
    /// Threads are switched between their system calls.
    ThreadSwitches,
    /// Each kill is a power failure.
    PowerLoss,
}

impl MachineFault {
    /// Every machine fault.
    pub const ALL: [Self; 3] = [Self::Jitter, Self::ThreadSwitches, Self::PowerLoss];

    /// Turns the fault off.
    pub const fn remove_from(self, config: &mut TestConfig) {
        match self {
            Self::Jitter => config.jitter = Jitter::None,
            Self::ThreadSwitches => config.processors = 1,
            Self::PowerLoss => config.power_loss = false,
        }
    }

    /// Describes the fault in a test that has it, with the option that turns it on.
    #[must_use]
    pub fn describe(self, config: &TestConfig) -> String {
        match self {
            Self::Jitter => format!("messages and system calls take a random time (--jitter {})", config.jitter.name()),
            Self::ThreadSwitches => {
                format!("threads are switched in the middle of their code (--processors {})", config.processors)
            }
            Self::PowerLoss => "each kill is a power failure, which can undo unsynced writes (--power-loss)".to_owned(),
        }
    }
}

/// The result of shrinking.
#[derive(Debug, Clone, PartialEq)]
pub struct Shrunk {
    /// The smallest failing test that was found.
    pub config: TestConfig,
    /// Whether every simpler test in the scope was tried, and none failed in the same way.
    pub is_minimal: bool,
}

/// Shrinks a failing test as far as the scope and the limits of `trials` allow.
pub fn shrink<T: Send>(mut config: TestConfig, scope: Scope, trials: &mut Trials<'_, T>) -> Shrunk {
    loop {
        let mut variants = simpler(&config, scope);
        variants.retain(|variant| variant.problems().is_empty() && variant.workload_problems().is_empty());
        match trials.first_failing(&variants) {
            Ok(Some(position)) => config = variants.swap_remove(position),
            end => return Shrunk { config, is_minimal: end.is_ok() },
        }
    }
}

/// Returns the variants to try, in order.
fn simpler(from: &TestConfig, scope: Scope) -> Vec<TestConfig> {
    let mut variants = Variants { from, all: Vec::new() };
    let faults = FaultKind::all_of(from);
    if scope != Scope::Size {
        for fault in &faults {
            variants.add(SEEDS, |config| fault.remove_from(config));
        }
    }
    match scope {
        Scope::Faults => {}
        Scope::Size => variants.add_tiny_tests(1),
        Scope::All { min_nodes } => {
            // A fault rarely causes a failure within one second.
            if faults.is_empty() {
                variants.add_tiny_tests(min_nodes);
            }
            variants.add_single_steps(min_nodes);
        }
    }
    variants.all
}

struct Variants<'a> {
    from: &'a TestConfig,
    all: Vec<TestConfig>,
}

impl Variants<'_> {
    /// Adds a variant with `change` applied for each of `seeds` seeds, unless the change has no effect.
    fn add(&mut self, seeds: u64, change: impl FnOnce(&mut TestConfig)) {
        let mut changed = self.from.clone();
        change(&mut changed);
        if changed != *self.from {
            let with_seed = |more| TestConfig { seed: changed.seed.wrapping_add(more), ..changed.clone() };
            self.all.extend((0..seeds).map(with_seed));
        }
    }

    /// Adds one-second variants with 2, 4, 8, … operations, trying small clusters first at each size.
    fn add_tiny_tests(&mut self, min_nodes: usize) {
        let (all, second) = (self.from.nodes.len(), Duration::from_secs(1));
        // These variants are tried in increasing size, so if the current test is already such a variant, all smaller
        // ones have passed.
        if self.from.time_limit <= second && self.from.rate.log2().fract() == 0.0 {
            return;
        }
        let operations = self.from.rate * self.from.time_limit.as_secs_f64();
        let sizes = std::iter::successors(Some(MIN_OPERATIONS), |size| Some(2.0 * size));
        for size in sizes.take_while(|size| 2.0 * size < operations) {
            for count in SMALL_CLUSTERS.into_iter().filter(|count| (min_nodes..all).contains(count)).chain([all]) {
                self.add(TINY_TEST_SEEDS, |config| {
                    resize(config, count);
                    (config.rate, config.time_limit) = (size, second);
                });
            }
        }
    }

    /// Adds the variants that simplify a single parameter.
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "small counts and rates")]
    #[expect(clippy::cast_precision_loss, reason = "small rates")]
    fn add_single_steps(&mut self, min_nodes: usize) {
        let from = self.from;
        for fault in MachineFault::ALL {
            self.add(SEEDS, |config| fault.remove_from(config));
        }
        for count in smaller_numbers(from.nodes.len() as u64, min_nodes as u64) {
            self.add(SEEDS, |config| resize(config, count as usize));
        }
        // Each client program is a process that a reader of the test has to follow.
        for count in smaller_numbers(from.client_hosts().len() as u64, 1) {
            self.add(SEEDS, |config| config.concurrency = count as usize);
        }
        for seconds in smaller_numbers(from.time_limit.as_secs(), from.warm_up.as_secs() + 1) {
            self.add(SEEDS, |config| config.time_limit = Duration::from_secs(seconds));
        }
        for rate in smaller_numbers(from.rate as u64, 1) {
            self.add(SEEDS, |config| config.rate = rate as f64);
        }
        self.add(SEEDS, |config| config.latency.shape = Shape::Constant);
        self.add(SEEDS, |config| config.latency = Latency { shape: Shape::Constant, mean_ms: 0 });
        self.add(SEEDS, |config| config.delivery = Delivery::Held);
    }
}

/// Truncates the cluster to `count` nodes, keeping the number of clients that are bound to each node.
fn resize(config: &mut TestConfig, count: usize) {
    if config.guarantees().is_bound_to_node {
        config.concurrency = ((config.concurrency / config.nodes.len()).max(1) * count).min(config.concurrency);
    }
    config.nodes.truncate(count);
}

/// Returns the candidates for reducing `number`: `min`, `number / 2` and `number - 1`.
fn smaller_numbers(number: u64, min: u64) -> Vec<u64> {
    let mut smaller = vec![min, number / 2, number.saturating_sub(1)];
    smaller.retain(|smaller| (min..number).contains(smaller));
    smaller.dedup();
    smaller
}

#[cfg(test)]
mod tests {
    use gossip_gloomers_simulator::runner::ClientProgram;
    use gossip_gloomers_simulator::workload::WorkloadKind;

    use super::*;
    use crate::limits::{Cost, Limits};
    use crate::trials::Trial;

    const MAX_RUNS: usize = 300;

    fn large() -> TestConfig {
        TestConfig {
            workload: WorkloadKind::Broadcast,
            nodes: TestConfig::numbered_nodes(25),
            concurrency: 25,
            rate: 80.0,
            time_limit: Duration::from_secs(20),
            latency: Latency { shape: Shape::Uniform, mean_ms: 50 },
            delivery: Delivery::Free,
            loss: 0.1,
            nemesis: vec![Fault::Partition, Fault::Kill, Fault::Skew],
            jitter: Jitter::Busy,
            virtual_time: true,
            ..TestConfig::default()
        }
    }

    /// Shrinks the large test in at most `runs` runs. Returns the result and the number of runs used.
    fn shrunk(runs: usize, end: impl Fn(&TestConfig) -> Trial<()> + Sync) -> (Shrunk, usize) {
        let try_variant = |variant: &TestConfig, _| Ok((end(variant), Cost::default()));
        let mut trials = Trials::new(&try_variant, Limits { runs, budget: None, threads: 1 });
        (shrink(large(), Scope::All { min_nodes: 2 }, &mut trials), trials.runs)
    }

    fn fails_if(condition: bool) -> Trial<()> {
        if condition { Trial::Fails(()) } else { Trial::Valid }
    }

    #[test]
    fn a_variant_that_fails_in_a_different_way_is_rejected() {
        let end = |config: &TestConfig| if config.nodes.len() >= 4 { Trial::Fails(()) } else { Trial::Other };
        let (Shrunk { config, is_minimal }, _) = shrunk(MAX_RUNS, end);
        assert_eq!((config.nodes.len(), config.rate, is_minimal), (4, 1.0, true));
    }

    #[test]
    fn irrelevant_parameters_shrink_to_their_minimum() {
        let needs = |config: &TestConfig| fails_if(config.nemesis.contains(&Fault::Kill) && config.nodes.len() >= 3);
        let (Shrunk { config, is_minimal }, _) = shrunk(MAX_RUNS, needs);
        let minimal = TestConfig {
            workload: WorkloadKind::Broadcast,
            nodes: TestConfig::numbered_nodes(3),
            concurrency: 3,
            rate: 1.0,
            time_limit: Duration::from_secs(1),
            nemesis: vec![Fault::Kill],
            virtual_time: true,
            ..TestConfig::default()
        };
        assert_eq!((config, is_minimal), (minimal, true));
    }

    #[test]
    fn the_warm_up_is_kept_for_as_long_as_the_test_needs_a_fault() {
        let warm_up = Duration::from_secs(6);
        for (needs_kill, expected) in [(true, (warm_up, 7)), (false, (Duration::ZERO, 1))] {
            let try_variant = |variant: &TestConfig, _| {
                Ok((fails_if(!needs_kill || variant.nemesis.contains(&Fault::Kill)), Cost::default()))
            };
            let mut trials = Trials::new(&try_variant, Limits { runs: MAX_RUNS, budget: None, threads: 1 });
            let config = shrink(TestConfig { warm_up, ..large() }, Scope::All { min_nodes: 2 }, &mut trials).config;
            assert_eq!((config.warm_up, config.time_limit.as_secs()), expected);
        }
    }

    #[test]
    fn the_number_of_client_programs_shrinks_independently_of_the_nodes() {
        let client = Some(ClientProgram { path: "client".into(), arguments: Vec::new() });
        let try_variant = |variant: &TestConfig, _| Ok((fails_if(variant.concurrency >= 3), Cost::default()));
        let mut trials = Trials::new(&try_variant, Limits { runs: MAX_RUNS, budget: None, threads: 1 });
        let config = shrink(TestConfig { client, ..large() }, Scope::All { min_nodes: 1 }, &mut trials).config;
        assert_eq!((config.nodes.len(), config.concurrency), (1, 3));
    }

    #[test]
    fn a_partition_is_kept_if_any_fault_will_do() {
        let (Shrunk { config, .. }, _) = shrunk(MAX_RUNS, |config| fails_if(config.has_faults()));
        assert_eq!(FaultKind::all_of(&config), [FaultKind::USED_BY_CHALLENGES]);
    }

    #[test]
    fn a_search_that_hits_its_run_limit_is_not_marked_minimal() {
        let (Shrunk { config, is_minimal }, runs) = shrunk(3, |_| Trial::Fails(()));
        assert_eq!((FaultKind::all_of(&config).len(), is_minimal, runs), (1, false, 3));
    }
}
