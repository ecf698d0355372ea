//! The shapes of the faults from which a cluster must recover.

use std::collections::BTreeSet;

use test_support::rng::Rng;

use crate::fault_plan;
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
    let links: BTreeSet<_> = fault_plan::links(nodes).filter(|(from, to)| is_blocked(*from, *to)).collect();
    Action::Partition(links)
}
