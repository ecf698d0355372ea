//! Brings the programs' facts into a test: the roles while it runs, and the violations once it has ended.

use std::rc::Rc;

use gossip_gloomers_runtime::time::Time;

use super::{Outcome, Remark};
use crate::cluster::Cluster;
use crate::scenario::{AimedFault, ScenarioAction};
use crate::testbed::Testbed;

impl Testbed<'_> {
    /// Returns the role that each node has now. A node has none while it is down, and until its process reports one.
    pub(super) fn roles(&mut self) -> Vec<Option<Rc<str>>> {
        (0..self.config.nodes.len()).map(|node| self.role(node)).collect()
    }

    fn role(&mut self, node: usize) -> Option<Rc<str>> {
        let role = self.router.cluster.role(node)?;
        if self.is_running(node) { Some(role) } else { None }
    }

    /// Chooses the victims of a fault by their current roles. An error is the reason why the step has no effect.
    pub(super) fn aim(&mut self, fault: &AimedFault) -> Result<ScenarioAction, String> {
        let text = fault.resolve(&self.config.nodes, &self.roles())?;
        ScenarioAction::parse(&text, &self.config.nodes).map_err(|error| format!("it became `{text}`, but {error}"))
    }
}

/// Adds the facts of a test that has ended. They include those that were reported after the history was closed.
pub(super) fn add(outcome: &mut Outcome, cluster: &dyn Cluster) {
    let Some(checker) = cluster.facts() else { return };
    let Some(facts) = checker.take(Time::from_nanos(outcome.journal.zero_ns())) else { return };

    let remarks = &mut outcome.extended.remarks;
    if facts.count > 0 {
        remarks.push(Remark::FactsChecked(facts.count, facts.by_name.clone()));
    }
    remarks.extend(facts.notes().map(Remark::Reported));
    outcome.extended.facts = Some(facts);
}
