//! Scenarios whose messages are counted, and the comparison of the counts with recorded figures.
//!
//! The workloads are fixed, and each figure is a sum over several runs with shifted times, so no figure depends on one
//! coincidence. If a change is worth its messages, or saves some, copy the new figures from the failure message.

use std::fmt::Write as _;
use std::time::Duration;

use gossip_gloomers::gossip::Settings;
use test_support::rng::Rng;

use crate::network::{Action, Cluster, Network};

/// How far a count may exceed its recorded figure.
const TOLERANCE_PERCENT: usize = 5;

/// How often the clients of a cluster write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Load {
    /// No writes.
    Idle,
    /// A write every 2.3 s, which is so rare that the rounds stop in between.
    Quiet,
    /// A write every 47 ms, which is so often that every round has some.
    Busy,
}

/// A cluster on a network with constant latency, and its load.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Scenario {
    pub(crate) nodes: usize,
    latency: Duration,
    max_staleness: Option<Duration>,
    pub(crate) load: Load,
}

impl Load {
    /// Returns a scenario with this load and the default settings.
    pub(crate) const fn on(self, nodes: usize, latency_ms: u64) -> Scenario {
        Scenario { nodes, latency: Duration::from_millis(latency_ms), max_staleness: None, load: self }
    }
}

impl Scenario {
    pub(crate) const fn with_load(self, load: Load) -> Self {
        Self { load, ..self }
    }

    pub(crate) const fn max_staleness_ms(self, millis: u64) -> Self {
        Self { max_staleness: Some(Duration::from_millis(millis)), ..self }
    }

    /// Returns a cluster whose nodes have just received `init`.
    pub(crate) fn cluster(self) -> Cluster {
        let settings = Settings { max_staleness: self.max_staleness };
        Cluster::new(self.nodes, Network::constant(self.latency), settings, Rng::new(1))
    }

    /// Schedules the writes of the next `duration`. The first is at once, at the node `first_writer`.
    pub(crate) fn schedule_writes(self, cluster: &mut Cluster, first_writer: usize, duration: Duration) {
        /// The step from one writer to the next. It has no factor in common with the size of any cluster here.
        const STRIDE: usize = 7;

        let interval = match self.load {
            Load::Idle => return,
            Load::Quiet => Duration::from_millis(2300),
            Load::Busy => Duration::from_millis(47),
        };
        let times = (0..).map(|number| interval * number).take_while(|after| *after < duration);
        for (after, writer) in times.zip((first_writer..).step_by(STRIDE)) {
            cluster.schedule(after, Action::Append(writer % self.nodes));
        }
    }
}

/// Advances the cluster, and returns the number of messages that its nodes have sent meanwhile.
pub(crate) fn messages_during(cluster: &mut Cluster, duration: Duration) -> usize {
    let before = cluster.oracle.messages;
    cluster.advance(duration);
    cluster.oracle.messages - before
}

/// Asserts that no phase of a scenario costs over [`TOLERANCE_PERCENT`] more messages than is recorded for it. `count`
/// gets the number of a run, and returns that run's messages in each phase. The figures are the sums over all `runs`.
pub(crate) fn assert_costs<const PHASES: usize>(
    recorded: &[(Scenario, [usize; PHASES])],
    runs: u32,
    count: impl Fn(Scenario, u32) -> [usize; PHASES],
) {
    let mut report = String::new();
    let mut is_too_costly = false;
    for (scenario, figures) in recorded {
        let counts: Vec<_> = (0..runs).map(|run| count(*scenario, run)).collect();
        let sums: [usize; PHASES] = std::array::from_fn(|phase| counts.iter().map(|count| count[phase]).sum());

        let exceeds = sums.iter().zip(figures).any(|(sum, figure)| sum * 100 > figure * (100 + TOLERANCE_PERCENT));
        is_too_costly |= exceeds;
        let verdict = if exceeds { "TOO MANY" } else { "ok" };
        writeln!(report, "{verdict}: measured {sums:?}, recorded {figures:?}, {scenario:?}").expect("a string grows");
    }
    assert!(!is_too_costly, "a phase costs over {TOLERANCE_PERCENT}% more messages than recorded:\n{report}");
}
