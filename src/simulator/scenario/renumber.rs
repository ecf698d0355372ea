//! Gives the nodes of a scenario's steps other indices.

use super::{Scenario, ScenarioAction, ScenarioStep};
use crate::network::Link;

impl ScenarioAction {
    /// Returns the action for a cluster of `count` nodes. `new_index` maps the old index of a node or a service to its
    /// new one, or to `None` if it was removed.
    ///
    /// Returns `None` for a fault that has lost all its victims, and for a message whose link has lost an end.
    pub fn renumbered(&self, count: usize, new_index: &dyn Fn(usize) -> Option<usize>) -> Option<Self> {
        let mut action = self.clone();
        match &mut action {
            Self::Fault(fault) => fault.effect = fault.effect.renumbered(count, new_index)?,
            Self::Message { link: Link { from: sender, to: receiver }, .. } => {
                *sender = new_index(*sender)?;
                *receiver = new_index(*receiver)?;
            }
            Self::Invoke { node, .. } | Self::Send { node, .. } | Self::Preempt { node, .. } => {
                // If the node was removed, one of the remaining nodes takes over its step.
                *node = new_index(*node).unwrap_or(*node % count);
            }
            Self::Aimed(_) | Self::Loss(_) | Self::Turn { .. } | Self::Wait => {}
        }
        Some(action)
    }
}

impl Scenario {
    /// Returns a copy of the plan in which every node is replaced by the node `distance` places after it, wrapping
    /// around. With three nodes and a distance of 1, `kill n2` becomes `kill n0`.
    pub(crate) fn rotated(&self, nodes: &[String], distance: usize) -> Self {
        // Services and client programs keep their indices.
        let new_index = |node: usize| Some(if node < nodes.len() { (node + distance) % nodes.len() } else { node });
        let steps = self.steps().iter().filter_map(|step| {
            let action = step.action.renumbered(nodes.len(), &new_index)?;
            let rotated = ScenarioStep::of(step.at, action, nodes);
            Some(ScenarioStep { until: step.until, is_optional: step.is_optional, ..rotated })
        });
        Self::plan_of(steps, self.plan().cloned().unwrap_or_default())
    }
}
