//! Gives the nodes of a scenario's steps other indices.

use super::{Scenario, ScenarioAction, ScenarioStep};
use crate::network::Link;

impl ScenarioAction {
    /// Returns the action for a cluster of `count` nodes, where `new_index` renumbers the nodes and the services.
    /// Another node inherits the operations of a node without an index, and a fault without a victim is `None`.
    pub fn renumbered(&self, count: usize, new_index: &dyn Fn(usize) -> Option<usize>) -> Option<Self> {
        let mut action = self.clone();
        match &mut action {
            Self::Fault(fault) => fault.effect = fault.effect.renumbered(count, new_index)?,
            Self::Message { link: Link { from: sender, to: receiver }, .. } => {
                *sender = new_index(*sender)?;
                *receiver = new_index(*receiver)?;
            }
            Self::Invoke { node, .. } | Self::Send { node, .. } | Self::Preempt { node, .. } => {
                *node = new_index(*node).unwrap_or(*node % count);
            }
            Self::Aimed(_) | Self::Loss(_) | Self::Turn { .. } | Self::Wait => {}
        }
        Some(action)
    }
}

impl Scenario {
    /// Returns the plan in which the part of each node is taken by the node that comes `distance` places after it.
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
