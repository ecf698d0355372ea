//! Executes nemesis operations and records them in the history (protocol §11).

use super::{RECOVERY, Test, TestError};
use crate::cluster::{Skew, Status};
use crate::edn::Value;
use crate::nemesis::{Fault, FaultEffect, FaultTransition, NemesisAction, isolated, lag_value, skew_value};
use crate::workload::client::ClientReply;
use gossip_gloomers_runtime::time::Duration;

/// A restart in progress. The nemesis is busy until every restarted node has replied to `init`.
#[derive(Debug, Default)]
pub(super) struct PendingRestart {
    /// The outstanding `init` requests, as pairs of client ID and node index.
    awaited: Vec<(usize, usize)>,
    /// The value to record in the history when the restart completes.
    done: Value,
}

impl PendingRestart {
    pub(super) fn is_over(&self) -> bool {
        self.awaited.is_empty()
    }

    pub(super) fn awaits(&self, client: usize) -> bool {
        self.awaited.iter().any(|(sender, _)| *sender == client)
    }
}

impl Test<'_> {
    /// Executes a nemesis operation. A restart completes later, once [`Test::on_restarted`] has seen every reply.
    pub(super) fn inject(&mut self, action: NemesisAction) -> Result<(), TestError> {
        let NemesisAction { transition: turn, invocation_value: wanted, effect } = action;
        let f = turn.name();
        self.record_nemesis(f, wanted);
        self.log.fault_free.on_transition(turn, self.elapsed());
        let everyone = 0..self.config.nodes.len();
        let done = match effect {
            FaultEffect::Partition(grudges) => {
                self.router.network.cut(&grudges);
                isolated(&grudges, &self.config.nodes)
            }
            FaultEffect::Heal => {
                self.router.network.cut(&[]);
                Value::keyword("network-healed")
            }
            FaultEffect::Pause(victims) => self.apply_to_nodes(victims, |test, node| Ok(test.pause(node)))?,
            FaultEffect::Resume => self.apply_to_nodes(everyone, |test, node| Ok(test.resume(node)))?,
            FaultEffect::Kill(victims) => self.apply_to_nodes(victims, |test, node| Ok(test.kill(node)))?,
            FaultEffect::Restart => self.apply_to_nodes(everyone, Self::restart_node)?,
            FaultEffect::Slow(lags) => self.apply_with_argument(lags, Self::slow),
            FaultEffect::EndSlow => self.apply_with_argument(everyone.map(|node| (node, Duration::ZERO)), Self::slow),
            FaultEffect::Skew(skews) => self.apply_with_argument(skews, Self::skew),
            FaultEffect::EndSkew => self.apply_with_argument(everyone.map(|node| (node, Skew::default())), Self::skew),
        };
        if self.restart.is_over() {
            self.record_nemesis(f, done);
        } else {
            self.restart.done = done;
        }
        Ok(())
    }

    /// Sets the fraction of messages between servers that the network drops from now on.
    pub(super) fn set_message_loss(&mut self, share: f64) {
        self.router.network.lose(share);
        self.log.fault_free.on_network(share > 0.0 || self.config.duplication > 0.0, self.elapsed());
    }

    /// Heals all faults and waits for the recovery period.
    pub(super) fn recover(&mut self) -> Result<(), TestError> {
        let happened = |fault: &Fault| self.nemesis.has(*fault) || self.scenario.has_injected(*fault);
        let faults: Vec<_> = Fault::ALL.into_iter().filter(happened).collect();
        for fault in faults {
            self.inject(fault.end())?;
            self.drain()?;
        }
        self.router.network.end_random_faults();
        self.log.fault_free.on_network(false, self.elapsed());
        self.idle_for(RECOVERY)
    }

    /// Handles the result of a restarted node's `init`.
    pub(super) fn on_restarted(&mut self, client: usize, reply: ClientReply) -> Result<(), TestError> {
        self.router.close_client(client);
        let index = self.restart.awaited.iter().position(|(sender, _)| *sender == client);
        let (_, node) = self.restart.awaited.swap_remove(index.expect("the client sent `init` to a restarted node"));
        if let Some(what) = self.init_problem(node, reply) {
            return Err(self.startup_error(node, format!("{what} (after it was killed and restarted)")));
        }
        if self.restart.is_over() {
            let done = std::mem::take(&mut self.restart.done);
            self.record_nemesis(FaultTransition::Ends(Fault::Kill).name(), done);
        }
        Ok(())
    }

    /// Applies an action to each of the nodes. Returns a map from node ID to the keyword that the action returned.
    fn apply_to_nodes(
        &mut self,
        nodes: impl IntoIterator<Item = usize>,
        mut act: impl FnMut(&mut Self, usize) -> Result<&'static str, TestError>,
    ) -> Result<Value, TestError> {
        let mut outcomes = Vec::new();
        for node in nodes {
            let outcome = Value::keyword(act(self, node)?);
            outcomes.push((Value::str(self.config.nodes[node].as_str()), outcome));
        }
        Ok(Value::Map(outcomes))
    }

    /// Applies an action with a per-node argument. Returns a map from node ID to the value that the action returned.
    fn apply_with_argument<T>(
        &mut self,
        nodes: impl IntoIterator<Item = (usize, T)>,
        act: fn(&mut Self, usize, T) -> Value,
    ) -> Value {
        let apply_to_node =
            |(node, argument): (usize, T)| (Value::str(self.config.nodes[node].as_str()), act(self, node, argument));
        Value::Map(nodes.into_iter().map(apply_to_node).collect())
    }

    fn slow(&mut self, node: usize, lag: Duration) -> Value {
        self.router.cluster.slow(node, lag);
        lag_value(lag)
    }

    fn skew(&mut self, node: usize, skew: Skew) -> Value {
        self.router.cluster.skew(node, skew);
        skew_value(skew)
    }

    /// Returns whether the nemesis can act on a node. A crashed node is left alone, to be reported at the end.
    fn is_running(&mut self, node: usize) -> bool {
        !self.router.down[node] && self.router.cluster.status(node) == Status::Alive
    }

    fn pause(&mut self, node: usize) -> &'static str {
        if !self.is_running(node) {
            return "not-running";
        }
        self.router.cluster.pause(node);
        self.router.paused[node] = true;
        "paused"
    }

    fn resume(&mut self, node: usize) -> &'static str {
        if !self.is_running(node) {
            return "not-running";
        }
        self.router.cluster.resume(node);
        self.router.paused[node] = false;
        "resumed"
    }

    fn kill(&mut self, node: usize) -> &'static str {
        if !self.is_running(node) {
            return "not-running";
        }
        self.router.cluster.kill(node);
        self.router.down[node] = true;
        "killed"
    }

    fn restart_node(&mut self, node: usize) -> Result<&'static str, TestError> {
        if !self.router.down[node] {
            return Ok("already-running");
        }
        self.router.network.restart(node, self.router.cluster.now());
        self.router.down[node] = false;
        self.router.paused[node] = false;
        let client = self.launch(node)?;
        self.restart.awaited.push((client, node));
        Ok("started")
    }
}
