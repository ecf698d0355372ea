//! Many tests in virtual time, each generated from a seed: faults, a heal, and a period in which the cluster must work.
//!
//! Each test prints as the command line of `gloomers test` that reproduces it. The report has the failures, the first
//! of them shrunk to smaller tests that still fail, and the worst of the valid tests. It depends only on the seeds, not
//! on the number of threads. A swarm of programs runs one simulator on each core.

mod case;
mod draw;
mod report;
mod seeds;

use std::ops::RangeInclusive;

use crate::nemesis::Fault;
use crate::network::jitter::Jitter;
use crate::runner::Subject;
use crate::workers::{IsCancelled, parallel_map};
use crate::workload::WorkloadKind;

pub(crate) use case::print_command_on_panic;
use case::{run_case, shrink_case};
pub use report::{FailedCase, SwarmReport};
pub use seeds::{Seeds, Shard};

/// The number of seeds that a swarm runs unless it is told otherwise.
pub const DEFAULT_SEEDS: u64 = 1000;

/// The maximum number of failures that are shrunk.
pub const MAX_SHRUNK: usize = 3;

/// A cluster is not shrunk below this, unless fewer nodes were asked for.
const MIN_NODES: usize = 2;

/// The phases of a swarm: first it runs tests, then it shrinks the first that failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// Running the test of each seed.
    Tests,
    /// Running smaller tests to shrink failures.
    Shrinking,
}

/// The parameters of a swarm. One that is `None` is drawn for each seed.
#[derive(Debug, Clone, PartialEq)]
pub struct Swarm {
    /// The workload.
    pub workload: WorkloadKind,
    /// The nodes under test.
    pub subject: Subject,
    /// Arguments for the nodes.
    pub arguments: Vec<String>,
    /// The seeds.
    pub seeds: Seeds,
    /// The number of threads.
    pub jobs: usize,
    /// The length of the main phase in seconds.
    pub time_limit: Option<u64>,
    /// How many nodes a cluster may have.
    pub nodes: Option<RangeInclusive<usize>>,
    /// The faults that may be drawn; `None` for all that suit the workload.
    pub faults: Option<Vec<Fault>>,
    /// The probability that a message between servers is lost.
    pub loss: Option<f64>,
    /// The probability that a message between servers arrives twice.
    pub duplication: Option<f64>,
    /// The delays of the simulated machine.
    pub jitter: Option<Jitter>,
    /// Whether nodes keep what they store when they are killed, and nothing acknowledged may be lost.
    pub durable: bool,
    /// Whether a program that is killed may lose what it has written to its folder and not synced.
    pub power_loss: bool,
    /// How many processors programs see.
    pub processors: Option<u32>,
}

impl Swarm {
    /// The swarm of the built-in nodes that draws every parameter, on one thread.
    pub fn of(workload: WorkloadKind) -> Self {
        Self {
            workload,
            subject: Subject::Builtin,
            arguments: Vec::new(),
            seeds: Seeds { first: 1, count: DEFAULT_SEEDS, corpus: Vec::new(), shard: Shard::WHOLE },
            jobs: 1,
            time_limit: None,
            nodes: None,
            faults: None,
            loss: None,
            duplication: None,
            jitter: None,
            durable: false,
            power_loss: false,
            processors: None,
        }
    }

    /// The options that decide what a seed tests, the workload first: the same for all shards of a swarm.
    fn options(&self) -> String {
        let Self { workload, time_limit, nodes, faults, durable, processors, arguments, .. } = self;
        let mut options = workload.name().to_owned();
        let mut option = |name: &str, value: Option<String>| {
            options.extend(value.map(|value| format!(" {name} {value}").trim_end().to_owned()));
        };
        option("--time-limit", time_limit.map(|limit| limit.to_string()));
        option("--processors", processors.map(|processors| processors.to_string()));
        option("--node-count", nodes.as_ref().map(|nodes| format!("{}-{}", nodes.start(), nodes.end())));
        option("--nemesis", faults.as_deref().map(Fault::list));
        option("--loss", self.loss.map(|loss| loss.to_string()));
        option("--duplication", self.duplication.map(|duplication| duplication.to_string()));
        option("--jitter", self.jitter.map(|jitter| jitter.name().to_owned()));
        option("--durable", durable.then(String::new));
        option("--power-loss", self.power_loss.then(String::new));
        // The program's folder may be another one on each machine.
        option("--bin", self.subject.program().and_then(|bin| Some(bin.file_name()?.display().to_string())));
        option("--", (!arguments.is_empty()).then(|| arguments.join(" ")));
        options
    }

    /// Runs the tests of all seeds and shrinks the first that fail. No further test of a phase begins once `ends` is
    /// true of it; once `is_cancelled` is true, those that run are given up as well. Calls `on_outcome` for each that
    /// is done, in any order, with its failure if it failed.
    pub fn run(
        &self,
        on_outcome: &(dyn Fn(Option<&FailedCase>) + Sync),
        ends: &(dyn Fn(Phase) -> bool + Sync),
        is_cancelled: &IsCancelled<'_>,
    ) -> SwarmReport {
        let is_over = || ends(Phase::Tests) || is_cancelled();
        let outcomes = parallel_map(self.jobs, self.seeds.iter(), &is_over, |seed| {
            let config = self.config(seed);
            let outcome = run_case(&config, is_cancelled)?;
            on_outcome(outcome.failure.as_ref().map(|failure| FailedCase::of(&config, failure)).as_ref());
            Some((seed, outcome))
        });
        let is_complete = !is_cancelled();
        let is_over = || ends(Phase::Shrinking) || is_cancelled();
        let failing = outcomes.iter().filter_map(|(seed, outcome)| Some((*seed, outcome.failure.as_ref()?)));
        let min_nodes = self.nodes.as_ref().map_or(MIN_NODES, |nodes| *nodes.start());
        let shrunk = parallel_map(self.jobs, failing.take(MAX_SHRUNK), &is_over, |(seed, failure)| {
            Some(shrink_case(&self.config(seed), failure, min_nodes, &is_over))
        });
        SwarmReport::of(self, &outcomes, shrunk, is_complete)
    }
}

#[cfg(test)]
mod tests;
