//! Applies the flood watch's experiment to the cluster: it holds deliveries, and turns the nodes' jitter off.

use gossip_gloomers_runtime::time::Time;

use super::Router;
use crate::cluster::Halt;
use crate::flood::SlowFlood;
use crate::network::jitter::Delays;

impl Router<'_> {
    /// Returns whether a flood was expensive enough to be found before the end of the test.
    pub(crate) fn has_expensive_flood(&self) -> bool {
        self.flood.as_ref().is_some_and(|flood| flood.found().is_some())
    }

    /// Returns the flood that has been found, if it is final.
    pub(crate) fn confirmed_flood(&self) -> Option<&SlowFlood> {
        self.flood.as_ref()?.found().filter(|flood| flood.is_confirmed())
    }

    /// Returns the time of the experiment's next step, if an experiment is running.
    pub(crate) fn experiment_due(&self) -> Option<Time> {
        self.flood.as_ref()?.experiment_due(self.cluster.now())
    }

    /// Returns whether the experiment keeps messages from a node at the moment.
    pub(super) fn is_held(&self, node: usize) -> bool {
        self.flood.as_ref().is_some_and(|flood| flood.holds(node, self.cluster.now()))
    }

    /// Advances the check for floods. Fails if a flood cuts the test short.
    pub(crate) fn check_flood(&mut self) -> Result<(), Halt> {
        let (now, work) = (self.cluster.now(), self.work());
        let Some(flood) = &mut self.flood else { return Ok(()) };
        let is_any_node_stopped = || self.down.contains(&true) || self.paused.contains(&true);
        flood.check(now, work, &self.network, is_any_node_stopped).map_err(std::io::Error::other)?;

        let has_experiment = self.experiment_due().is_some();
        if has_experiment != self.is_jitter_suspended {
            self.is_jitter_suspended = has_experiment;
            self.cluster.delay(if has_experiment { Delays::default() } else { (self.node_delays)() });
        }
        Ok(())
    }

    /// Turns all jitter off for the rest of the test.
    pub(crate) fn end_jitter(&mut self) {
        self.node_delays = Box::new(Delays::default);
        self.network.delay(Delays::default());
        self.cluster.delay(Delays::default());
    }
}
