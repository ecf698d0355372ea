//! Many tests in virtual time, each generated from a seed: faults, then a heal, after which all replicas must converge.
//!
//! Each scenario prints as the command line of `gloomers test` that reproduces it. The report has the failures, each
//! shrunk to a smaller scenario that still fails, and the worst of the valid ones. It depends only on the seeds, not on
//! the number of threads. A swarm of programs runs one simulator on each core.

mod case;
mod discount;
mod draw;
mod failure;
mod report;
mod scenario;
mod seeds;
mod shrink;

use std::ops::RangeInclusive;
use std::path::Path;

use crate::cluster::Cluster;
use crate::nemesis::Fault;
use crate::workers::{IsCancelled, parallel_map};
use crate::workload::WorkloadKind;

pub(crate) use case::print_command_on_panic;
pub use case::{CancelWatch, CaseOutcome, run_case};
pub use report::{FailedCase, SwarmReport};
pub use scenario::Scenario;
pub use seeds::{Seeds, Shard};
use shrink::Shrunk;

/// The maximum number of failures that are shrunk.
pub const MAX_SHRUNK: usize = 3;

/// A cluster is not shrunk below this, unless fewer nodes were asked for.
const LEAST_NODES: usize = 2;

/// Creates the nodes of a scenario from their number, the seed and their arguments.
pub type NodeFactory<'a, C> = dyn Fn(usize, u64, &[String]) -> Result<C, String> + Sync + 'a;

/// What a swarm does: first it runs tests, then it shrinks the first that failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// Running the test of each seed.
    Tests,
    /// Running smaller tests to shrink failures.
    Shrinking,
}

/// The parameters of a swarm.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Swarm {
    /// The workload.
    pub workload: WorkloadKind,
    /// Its seeds.
    pub seeds: Seeds,
    /// The number of threads.
    pub jobs: usize,
    /// The length of the main phase in seconds; `None` to draw one for each seed.
    pub time_limit: Option<u64>,
    /// How many nodes a cluster may have; `None` for what suits the workload.
    pub nodes: Option<RangeInclusive<usize>>,
    /// The faults that may be drawn; `None` for all that suit the workload.
    pub faults: Option<Vec<Fault>>,
    /// Whether nodes keep what they store when they are killed, and nothing acknowledged may be lost.
    pub durable: bool,
    /// Whether a program that is killed may lose what it has written to its folder and not synced.
    pub power_loss: bool,
    /// How many processors programs see; `None` to draw that for each seed.
    pub processors: Option<u32>,
    /// The nodes' executable; `None` for the built-in node.
    pub bin: Option<String>,
    /// Arguments for the nodes.
    pub arguments: Vec<String>,
}

impl Swarm {
    /// The scenario of a seed.
    #[must_use]
    pub fn scenario(&self, seed: u64) -> Scenario {
        let mut scenario = draw::scenario(self.workload, seed);
        if let Some(nodes) = &self.nodes {
            scenario.nodes = nodes.start() + scenario.nodes % (nodes.end() - nodes.start() + 1);
        }
        if let Some(faults) = &self.faults {
            scenario.faults.retain(|fault| faults.contains(fault));
        }
        scenario.time_limit_s = self.time_limit.unwrap_or(scenario.time_limit_s);
        let (bin, arguments) = (self.bin.clone(), self.arguments.clone());
        let processors = self.processors.unwrap_or(if bin.is_some() { scenario.processors } else { 1 });
        Scenario { durable: self.durable, power_loss: self.power_loss, processors, bin, arguments, ..scenario }
    }

    /// The options that decide what a seed tests, the workload first: the same for all shards of a swarm.
    fn options(&self) -> String {
        let Self { workload, time_limit, nodes, faults, durable, processors, bin, arguments, .. } = self;
        let mut options = workload.name().to_owned();
        let mut option = |name: &str, value: Option<String>| {
            options.extend(value.map(|value| format!(" {name} {value}").trim_end().to_owned()));
        };
        option("--time-limit", time_limit.map(|limit| limit.to_string()));
        option("--processors", processors.map(|processors| processors.to_string()));
        option("--node-count", nodes.as_ref().map(|nodes| format!("{}-{}", nodes.start(), nodes.end())));
        let names = |faults: &Vec<Fault>| faults.iter().map(|fault| fault.name()).collect::<Vec<_>>().join(",");
        option("--nemesis", faults.as_ref().map(names));
        option("--durable", durable.then(String::new));
        option("--power-loss", self.power_loss.then(String::new));
        // Its folder may be another one on each machine.
        option("--bin", bin.as_ref().and_then(|bin| Some(Path::new(bin).file_name()?.display().to_string())));
        option("--", (!arguments.is_empty()).then(|| arguments.join(" ")));
        options
    }

    /// Runs the tests of all seeds and shrinks the first that fail. No further test of a phase begins once `ends` is
    /// true of it; once `is_cancelled` is true, those that run are given up as well. Calls `on_outcome` for each that
    /// is done, in any order, with its failure if it failed.
    pub fn run<C: Cluster>(
        &self,
        nodes: &NodeFactory<'_, C>,
        on_outcome: &(dyn Fn(Option<&FailedCase>) + Sync),
        ends: &(dyn Fn(Phase) -> bool + Sync),
        is_cancelled: &IsCancelled<'_>,
    ) -> SwarmReport {
        let is_over = || ends(Phase::Tests) || is_cancelled();
        let outcomes = parallel_map(self.jobs, self.seeds.iter(), &is_over, |seed| {
            let scenario = self.scenario(seed);
            let outcome = run_case(&scenario, nodes, is_cancelled)?;
            let failed = outcome.failure.as_ref().map(|failure| FailedCase::of(&scenario, failure));
            on_outcome(failed.as_ref());
            Some((scenario, outcome))
        });
        let is_complete = !is_cancelled();
        let shrunk = self.shrink(&outcomes, nodes, &|| ends(Phase::Shrinking) || is_cancelled());
        SwarmReport::of(self, &outcomes, shrunk, is_complete)
    }

    /// Shrinks the first failures, as far as it gets until `is_over`.
    fn shrink<C: Cluster>(
        &self,
        outcomes: &[(Scenario, CaseOutcome)],
        nodes: &NodeFactory<'_, C>,
        is_over: &IsCancelled<'_>,
    ) -> Vec<Shrunk> {
        let failing = outcomes.iter().filter_map(|(scenario, outcome)| Some((scenario, outcome.failure.as_ref()?)));
        let least_nodes = self.nodes.as_ref().map_or(LEAST_NODES, |nodes| *nodes.start());
        parallel_map(self.jobs, failing.take(MAX_SHRUNK), is_over, |(scenario, failure)| {
            let run = |scenario: &Scenario| run_case(scenario, nodes, is_over)?.failure;
            Some(shrink::shrink(scenario, failure, least_nodes, run, is_over))
        })
    }
}

#[cfg(test)]
mod tests;
