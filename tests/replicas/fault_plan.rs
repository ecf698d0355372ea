//! Generates random schedules of operations, partitions, kills and pauses from a seed. Every schedule ends by healing
//! all faults.

use std::collections::BTreeSet;
use std::time::Duration;

use gossip_gloomers::gossip::Settings;
use test_support::cluster::links;
use test_support::rng::Rng;

use crate::network::{Action, Cluster, Network};

/// The maximum duration of a pause.
const MAX_PAUSE: Duration = Duration::from_secs(2);

/// The maximum time between a kill and the restart.
const MAX_DOWNTIME: Duration = Duration::from_secs(2);

/// The kinds of fault that a schedule may contain.
#[expect(clippy::struct_excessive_bools, reason = "the flags are independent of each other")]
#[derive(Debug, Clone, Copy)]
pub(crate) struct FaultPlan {
    pub(crate) partitions: bool,
    pub(crate) kills: bool,
    pub(crate) pauses: bool,
    /// Whether messages are randomly dropped and duplicated.
    pub(crate) noise: bool,
    pub(crate) mode: Mode,
}

impl FaultPlan {
    pub(crate) const NONE: Self =
        Self { partitions: false, kills: false, pauses: false, noise: false, mode: Mode::Rounds };
    pub(crate) const ALL: Self = Self { partitions: true, kills: true, pauses: true, noise: true, mode: Mode::Rounds };

    /// Returns a plan with a random subset of this plan's faults.
    pub(crate) fn random_subset(self, rng: &mut Rng) -> Self {
        let mut half = |may: bool| may && rng.percent(50);
        let (partitions, kills, pauses, noise) =
            (half(self.partitions), half(self.kills), half(self.pauses), half(self.noise));
        Self { partitions, kills, pauses, noise, ..self }
    }
}

fn network(rng: &mut Rng, noise: bool) -> Network {
    let max_latency = Duration::from_millis(rng.one_of(&[0, 1, 5, 20, 50, 100, 100, 200]));
    let min_latency = rng.one_of(&[Duration::ZERO, max_latency / 2, max_latency]);
    let mut rate = || if noise { rng.one_of(&[0, 5, 20, 40]) } else { 0 };
    Network { min_latency, max_latency, loss: rate(), duplication: rate() }
}

/// How operations are replicated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mode {
    /// Always in rounds. The staleness bound is so large that two hops never appear to exceed it, even after a pause.
    Rounds,
    /// In direct mode, as long as no node is suspected and two hops appear to exceed the staleness bound.
    Direct,
    /// In both modes. The staleness bound is close to the latency of two hops, so nodes keep switching.
    Either,
}

fn settings(rng: &mut Rng, mode: Mode, network: &Network) -> Settings {
    let max_staleness = match mode {
        Mode::Rounds => rng.one_of(&[None, None, Some(Duration::from_secs(5))]),
        Mode::Direct => Some(Duration::from_millis(rng.one_of(&[0, 0, 50, 150, 250, 400]))),
        Mode::Either => {
            let two_hops = network.min_latency + network.max_latency;
            Some(two_hops + Duration::from_millis(50) + rng.up_to(Duration::from_millis(20) + network.max_latency))
        }
    };
    Settings { max_staleness }
}

/// Picks the links for a partition: a symmetric split, a one-way split, or a random set of links.
fn partition(rng: &mut Rng, nodes: usize) -> BTreeSet<(usize, usize)> {
    let side: Vec<bool> = (0..nodes).map(|_| rng.percent(50)).collect();
    let kind = rng.below(3);
    let is_blocked = |(from, to): &(usize, usize)| match kind {
        0 => side[*from] != side[*to],
        1 => side[*from] && !side[*to],
        _ => rng.percent(40),
    };
    links(nodes).filter(is_blocked).collect()
}

/// Creates a cluster with faults and operations scheduled over `duration`, followed by a heal.
pub(crate) fn cluster(seed: u64, plan: FaultPlan, duration: Duration) -> Cluster {
    let mut rng = Rng::new(seed);
    let nodes = rng.one_of(&[2, 3, 3, 4, 5, 5, 6, 8]);
    let network = network(&mut rng, plan.noise);
    let settings = settings(&mut rng, plan.mode, &network);
    let mut cluster = Cluster::new(nodes, network, settings, Rng::new(rng.below(u64::MAX)));

    let operations = 5 + rng.below(60);
    for _ in 0..operations {
        cluster.schedule(rng.up_to(duration), Action::Append(rng.index(nodes)));
    }

    let partitions = fault_count(&mut rng, plan.partitions);
    let kills = fault_count(&mut rng, plan.kills);
    let pauses = fault_count(&mut rng, plan.pauses);
    for _ in 0..partitions {
        let links = if rng.percent(25) { BTreeSet::new() } else { partition(&mut rng, nodes) };
        cluster.schedule(rng.up_to(duration), Action::Partition(links));
    }
    for _ in 0..kills {
        let node = rng.index(nodes);
        let at = rng.up_to(duration);
        cluster.schedule(at, Action::Kill(node));
        cluster.schedule(at + Duration::from_millis(1) + rng.up_to(MAX_DOWNTIME), Action::Start(node));
    }
    for _ in 0..pauses {
        let node = rng.index(nodes);
        let at = rng.up_to(duration);
        cluster.schedule(at, Action::Pause(node));
        cluster.schedule(at + rng.up_to(MAX_PAUSE), Action::Resume(node));
    }

    cluster.schedule(duration, Action::Heal);
    cluster
}

/// Draws how often a fault happens.
fn fault_count(rng: &mut Rng, is_planned: bool) -> u64 {
    if is_planned { 1 + rng.below(4) } else { 0 }
}
