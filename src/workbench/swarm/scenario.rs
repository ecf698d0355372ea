//! One test of a swarm, and the command line that repeats it.

use std::fmt;

use crate::nemesis::Fault;
use crate::network::jitter::Jitter;
use crate::network::{Delivery, Latency, Shape};
use crate::quote::shell_word;
use crate::test::TestConfig;
use crate::workload::WorkloadKind;
use gossip_gloomers_runtime::time::Duration;

/// A test in virtual time, with parameters that a command line can express exactly.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Scenario {
    /// The workload.
    pub workload: WorkloadKind,
    /// The seed of every random choice of the test.
    pub seed: u64,
    /// The number of nodes.
    pub nodes: usize,
    /// Client threads per node.
    pub threads: usize,
    /// Operations per second of all clients together.
    pub rate: u32,
    /// The length of the main phase.
    pub time_limit_s: u64,
    /// The mean one-way latency between servers.
    pub latency_ms: u64,
    /// The shape of its distribution; constant if the mean is zero.
    pub shape: Shape,
    /// How messages reach nodes.
    pub delivery: Delivery,
    /// The percentage of messages between servers that are lost.
    pub loss_percent: u32,
    /// The percentage of messages between servers that arrive twice.
    pub duplication_percent: u32,
    /// The faults that the nemesis causes.
    pub faults: Vec<Fault>,
    /// The mean interval between operations of the nemesis.
    pub interval_ms: u64,
    /// Delays of messages and nodes as on a real machine.
    pub jitter: Jitter,
    /// How many processors programs see.
    pub processors: u32,
    /// The consistency model to check, if not the default.
    pub model: Option<&'static str>,
    /// Whether nodes keep what they store when they are killed.
    pub durable: bool,
    /// Whether a program that is killed may lose what it has written to its folder and not synced.
    pub power_loss: bool,
    /// The nodes' executable; `None` for the built-in node.
    pub bin: Option<String>,
    /// Arguments for the nodes.
    pub arguments: Vec<String>,
}

impl Scenario {
    /// The arguments for `gloomers test`, without those that are defaults.
    #[must_use]
    pub fn to_arguments(&self) -> Vec<String> {
        self.config().to_arguments(self.bin.as_deref())
    }

    /// The configuration that the command line stands for.
    #[must_use]
    pub fn config(&self) -> TestConfig {
        let default = TestConfig::default();
        let share = |percent: u32| f64::from(percent) / 100.0;
        let interval = (!self.faults.is_empty()).then(|| Duration::from_millis(self.interval_ms));
        TestConfig {
            workload: self.workload,
            nodes: TestConfig::numbered(self.nodes),
            arguments: self.arguments.clone(),
            concurrency: self.threads * self.nodes,
            rate: f64::from(self.rate),
            time_limit: Duration::from_secs(self.time_limit_s),
            latency: Latency { shape: self.shape, mean_ms: self.latency_ms },
            delivery: self.delivery,
            loss: share(self.loss_percent),
            duplication: share(self.duplication_percent),
            nemesis: self.faults.clone(),
            nemesis_interval: interval.unwrap_or(default.nemesis_interval),
            consistency_models: self.model.map_or(default.consistency_models, |model| vec![model.to_owned()]),
            durable: self.durable,
            power_loss: self.power_loss,
            virtual_time: true,
            jitter: self.jitter,
            processors: self.processors,
            seed: self.seed,
            ..default
        }
    }
}

/// The command line that runs it, for a shell.
impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("gloomers test")?;
        self.to_arguments().iter().try_for_each(|word| write!(f, " {}", shell_word(word)))
    }
}
