//! The shapes of the faults from which a cluster must recover.

use std::collections::BTreeSet;

use test_support::cluster::links;
use test_support::rng::Rng;

use crate::network::Action;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    /// Two sides cannot reach each other.
    Cut,
    /// One side cannot reach the other.
    OneWayCut,
    /// Two sides reach each other only through one node.
    Bridge,
    Pause,
    /// A node is killed, and restarts when the fault ends.
    Kill,
    /// Each node reaches only its nearest neighbors in a ring.
    Ring,
    /// Each link drops all messages with a probability of 40%.
    RandomLinks,
}

impl Fault {
    pub(crate) const ALL: [Self; 7] =
        [Self::Cut, Self::OneWayCut, Self::Bridge, Self::Pause, Self::Kill, Self::Ring, Self::RandomLinks];

    /// Draws the action that starts this fault. Half of the faults that single out a node choose the hub.
    pub(crate) fn draw_start(self, nodes: usize, rng: &mut Rng) -> Action {
        let target = if rng.percent(50) { 0 } else { rng.index(nodes) };
        // The target's side has no other node, a few of them or about half.
        let share = rng.one_of(&[0, 10, 50]);
        let is_with_target: Vec<bool> = (0..nodes).map(|node| node == target || rng.percent(share)).collect();
        let is_across = |from: usize, to: usize| is_with_target[from] != is_with_target[to];

        match self {
            Self::Cut => block(nodes, is_across),
            Self::OneWayCut => {
                let is_target_muted = rng.percent(50);
                block(nodes, |from, to| is_across(from, to) && is_with_target[from] == is_target_muted)
            }
            Self::Bridge => {
                let bridge = rng.index(nodes);
                block(nodes, |from, to| is_across(from, to) && from != bridge && to != bridge)
            }
            Self::Pause => Action::Pause(target),
            Self::Kill => Action::Kill(target),
            Self::Ring => {
                // A thin ring leaves the deepest tree behind.
                let any_reach = 1 + rng.index(nodes.div_ceil(4));
                ring(nodes, rng.one_of(&[1, 2, any_reach]))
            }
            Self::RandomLinks => block(nodes, |_, _| rng.percent(40)),
        }
    }
}

/// Links that stay cut, while every node keeps a path to every other over links that work in both directions.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LastingCut {
    skeleton: Skeleton,
    /// The share of the links outside the skeleton that are cut, in percent.
    share: u64,
    /// The share of the cut links that still work in one direction, in percent.
    one_way_share: u64,
    shape_seed: u64,
}

/// The shape of the tree of links that are never cut.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Skeleton {
    /// Node 0 reaches all others.
    AroundFirstHub,
    /// A random node reaches all others.
    Star,
    Tree,
    /// All nodes form one line, in a random order.
    Line,
}

impl LastingCut {
    pub(crate) fn draw(rng: &mut Rng) -> Self {
        Self {
            skeleton: rng.one_of(&[Skeleton::Star, Skeleton::Tree, Skeleton::Tree, Skeleton::Line]),
            share: rng.one_of(&[10, 50, 90, 100]),
            one_way_share: rng.one_of(&[0, 0, 50]),
            shape_seed: rng.below(u64::MAX),
        }
    }

    /// Returns a cut like this one that spares the links of node 0.
    pub(crate) const fn among_followers(self) -> Self {
        Self { skeleton: Skeleton::AroundFirstHub, ..self }
    }

    /// Returns the greatest distance between node 0 and another node, over links that work in both directions.
    pub(crate) fn hops_from_first_hub(self, nodes: usize) -> u32 {
        let cut = self.links(nodes);
        let is_linked = |one, other| !cut.contains(&(one, other)) && !cut.contains(&(other, one));

        let mut hops = 0;
        let mut frontier = vec![0];
        let mut unreached: Vec<usize> = (1..nodes).collect();
        while !unreached.is_empty() {
            frontier = unreached.extract_if(.., |node| frontier.iter().any(|near| is_linked(*near, *node))).collect();
            assert!(!frontier.is_empty(), "the cluster is connected");
            hops += 1;
        }
        hops
    }

    /// Returns the directed links that drop every message.
    pub(crate) fn links(self, nodes: usize) -> BTreeSet<(usize, usize)> {
        let rng = &mut Rng::new(self.shape_seed);
        let mut order: Vec<usize> = (0..nodes).collect();
        if self.skeleton != Skeleton::AroundFirstHub {
            rng.shuffle(&mut order);
        }

        let mut cut = BTreeSet::new();
        for later in 1..nodes {
            let kept = match self.skeleton {
                Skeleton::AroundFirstHub | Skeleton::Star => 0,
                Skeleton::Tree => rng.index(later),
                Skeleton::Line => later - 1,
            };
            for earlier in 0..later {
                if earlier == kept || !rng.percent(self.share) {
                    continue;
                }
                let directions = [(order[earlier], order[later]), (order[later], order[earlier])];
                if rng.percent(self.one_way_share) {
                    cut.insert(rng.one_of(&directions));
                } else {
                    cut.extend(directions);
                }
            }
        }
        cut
    }
}

/// Returns a partition in which each node reaches only the `reach` nearest nodes on either side of it in a ring.
pub(crate) fn ring(nodes: usize, reach: usize) -> Action {
    block(nodes, |from, to| from.abs_diff(to).min(nodes - from.abs_diff(to)) > reach)
}

/// Returns a partition that cuts `node` off from all others, in both directions.
pub(crate) fn isolate(nodes: usize, node: usize) -> Action {
    block(nodes, |from, to| (from == node) != (to == node))
}

/// Returns a partition of the directed links for which `is_blocked` holds.
pub(crate) fn block(nodes: usize, mut is_blocked: impl FnMut(usize, usize) -> bool) -> Action {
    let links: BTreeSet<_> = links(nodes).filter(|(from, to)| is_blocked(*from, *to)).collect();
    Action::Partition(links)
}
