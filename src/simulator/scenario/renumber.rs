//! Gives the nodes of a scenario's steps other indices.

use super::{Scenario, ScenarioAction, ScenarioStep};

impl ScenarioAction {
    /// Returns the action for a cluster of `count` nodes, where `index` renumbers the nodes and the services.
    /// Another node inherits the operations of a node without an index, and a fault without a victim is `None`.
    pub fn renumbered(&self, count: usize, index: &dyn Fn(usize) -> Option<usize>) -> Option<Self> {
        let mut action = self.clone();
        match &mut action {
            Self::Fault(action) => action.effect = action.effect.renumbered(count, index)?,
            Self::Message { ends, .. } => *ends = [index(ends[0])?, index(ends[1])?],
            Self::Invoke { node, .. } | Self::Send { node, .. } | Self::Preempt { node, .. } => {
                *node = index(*node).unwrap_or(*node % count);
            }
            Self::Aimed(_) | Self::Loss(_) | Self::Turn { .. } | Self::Wait => {}
        }
        Some(action)
    }
}

impl Scenario {
    /// Returns the plan in which the part of each node is taken by the node that comes `distance` places after it.
    pub(crate) fn rotated(&self, nodes: &[String], distance: usize) -> Self {
        let index = |node: usize| Some(if node < nodes.len() { (node + distance) % nodes.len() } else { node });
        let steps = self.steps().iter().filter_map(|step| {
            let rotated = ScenarioStep::of(step.at, step.action.renumbered(nodes.len(), &index)?, nodes);
            Some(ScenarioStep { until: step.until, is_optional: step.is_optional, ..rotated })
        });
        Self::plan_of(steps, self.plan().cloned().unwrap_or_default())
    }
}
