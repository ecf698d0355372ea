//! The values that must catch up on every node once the faults have healed.

use std::collections::BTreeMap;

use super::{FactChecker, Host, Kept, Key, Rule};

/// The maximum number of keys. None of them can be forgotten, because they are judged only at the end.
pub(super) const MAX_CONVERGING_KEYS: usize = 1_000;

/// The reports of one key.
#[derive(Debug, Default)]
pub(super) struct ConvergingKey {
    /// The latest report about each node.
    pub(super) latest: BTreeMap<usize, Kept>,
    /// The highest value when the wait began. A value that keeps growing need not be equal on all nodes at any instant.
    target: Option<Kept>,
}

impl ConvergingKey {
    /// Returns the latest report about a node's running process.
    fn current(&self, node: usize, nodes: &[Host]) -> Option<&Kept> {
        self.latest.get(&node).filter(|report| nodes[node].is_up && report.starts == nodes[node].starts)
    }

    /// Returns the report whose value all nodes must reach, or `None` if no target has been set.
    ///
    /// This is normally `self.target`. But a value may legitimately decrease, as when a deposed leader truncates its
    /// log. If all current reports are below the target, the highest of them is returned instead.
    fn reachable_target(&self, nodes: &[Host]) -> Option<&Kept> {
        let target = self.target.as_ref()?;
        let current_reports = (0..nodes.len()).filter_map(|node| self.current(node, nodes));
        match current_reports.max_by_key(|report| report.measure) {
            Some(highest) if highest.measure < target.measure => Some(highest),
            _ => Some(target),
        }
    }

    /// Returns the first running node that is behind, and the report that it should have reached.
    fn laggard(&self, nodes: &[Host]) -> Option<(usize, &Kept)> {
        let target = self.reachable_target(nodes)?;
        let is_behind = |node| self.current(node, nodes).is_none_or(|report| report.measure < target.measure);
        let laggard = (0..nodes.len()).find(|&node| nodes[node].is_up && is_behind(node))?;
        Some((laggard, target))
    }
}

impl FactChecker {
    /// Fixes the values that the nodes must reach. Returns whether there are any.
    pub(crate) fn set_targets(&self) -> bool {
        let converging = &mut self.0.borrow_mut().converging;
        for key in converging.values_mut() {
            key.target = key.latest.values().max_by_key(|report| report.measure).cloned();
        }
        !converging.is_empty()
    }

    pub(crate) fn has_converged(&self) -> bool {
        let state = self.0.borrow();
        state.converging.values().all(|key| key.laggard(&state.hosts[..state.nodes]).is_none())
    }

    /// Records a violation for each value that has not reached its target.
    pub(crate) fn judge_convergence(&self) {
        let state = &mut *self.0.borrow_mut();
        for (text, reports) in std::mem::take(&mut state.converging) {
            let nodes = &state.hosts[..state.nodes];
            let Some((node, target)) = reports.laggard(nodes) else { continue };

            let key = Key { rule: Rule::Converge, hosts: None, text };
            if let Some(latest) = reports.current(node, nodes) {
                state.add_violation(&key, target, latest, None);
            } else {
                // The node has no report to show, so the target takes its place.
                let silent_node = nodes[node].name.clone();
                state.add_violation(&key, target, target, Some(silent_node));
            }
        }
    }
}
