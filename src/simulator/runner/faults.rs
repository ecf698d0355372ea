//! Executes nemesis operations and records them in the history (protocol §11).

use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_runtime::time::Duration;

use super::{RECOVERY, Test, TestError};
use crate::cluster::{Skew, Status};
use crate::nemesis::{
    Fault, FaultEffect, NemesisAction, RESTART, back_value, isolated, lag_value, skew_back_value, skew_value,
};
use crate::workload::client::ClientReply;

/// A restart in progress. The nemesis is busy until every restarted node has replied to `init`.
#[derive(Debug, Default)]
pub(super) struct PendingRestart {
    /// The outstanding `init` requests, as pairs of client ID and node index.
    awaited: Vec<(usize, usize)>,
    /// The name and the value of the operation to record in the history when the restart completes.
    done: (&'static str, Value),
}

/// The changes that faults have made to a node's clock and that are still in effect.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct NodeClock {
    /// How much faster the clock runs, in parts per million.
    faster_ppm: i32,
    /// How far the `clock-back` fault has set the wall clock back.
    behind: Duration,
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
        self.record_fail_stops();
        self.record_nemesis(f, wanted);
        self.log.fault_free.on_transition(turn, self.elapsed());
        let everyone = 0..self.config.nodes.len();
        let mut extra = Vec::new();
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
            FaultEffect::Kill(victims) => {
                let done = self.apply_to_nodes(victims, |test, node| Ok(test.kill(node)))?;
                extra.extend(self.disks.take_undone());
                done
            }
            FaultEffect::Restart => self.apply_to_nodes(everyone, Self::restart_node)?,
            FaultEffect::Slow(lags) => self.apply_with_argument(lags, Self::slow),
            FaultEffect::EndSlow => self.apply_with_argument(everyone.map(|node| (node, Duration::ZERO)), Self::slow),
            FaultEffect::Skew(skews) => self.apply_with_argument(skews, Self::skew),
            FaultEffect::EndSkew => self.apply_with_argument(everyone.map(|node| (node, Skew::default())), Self::skew),
            FaultEffect::SkewBack { node, faster_ppm, back } => {
                self.apply_with_argument([(node, (faster_ppm, back))], Self::skew_back)
            }
            FaultEffect::ClockBack(jumps) => self.apply_with_argument(jumps, Self::set_clock_back),
            FaultEffect::EndClockBack => self.apply_to_nodes(everyone, |test, node| Ok(test.restore_clock(node)))?,
            FaultEffect::Disk(fault, victims) => {
                self.apply_to_nodes(victims, |test, node| Ok(test.break_disk(node, fault)))?
            }
            FaultEffect::EndDisk(fault) => {
                self.apply_to_nodes(everyone, |test, node| Ok(test.repair_disk(node, fault)))?
            }
        };
        if self.restart.is_over() {
            self.record_nemesis_with(f, done, extra);
        } else {
            self.restart.done = (f, done);
        }
        self.restart_stopped_nodes()
    }

    /// Restarts the nodes that exited after a disk error and whose disks work again, unless the nemesis is busy.
    pub(super) fn restart_stopped_nodes(&mut self) -> Result<(), TestError> {
        let nodes = self.disks.restartable();
        if !nodes.is_empty() && self.restart.is_over() {
            self.record_nemesis(RESTART, Value::Nil);
            self.log.fault_free.on_instant(self.elapsed());
            self.restart.done = (RESTART, self.apply_to_nodes(nodes, Self::restart_node)?);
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
            self.await_restart()?;
        }
        self.router.network.end_random_faults();
        self.log.fault_free.on_network(false, self.elapsed());
        self.idle_for(RECOVERY)?;
        // A node may exit long after its disk error, and is then restarted during the recovery period.
        self.await_restart()
    }

    /// Handles the result of a restarted node's `init`.
    pub(super) fn on_restarted(&mut self, client: usize, reply: ClientReply) -> Result<(), TestError> {
        self.router.close_client(client);
        let index = self.restart.awaited.iter().position(|(sender, _)| *sender == client);
        let (_, node) = self.restart.awaited.swap_remove(index.expect("the client sent `init` to a restarted node"));
        if let Some(what) = self.init_problem(node, reply) {
            let why = if self.restart.done.0 == RESTART { "exited on a disk error and was" } else { "was killed and" };
            return Err(self.startup_error(node, format!("{what} (after it {why} restarted)")));
        }
        if self.restart.is_over() {
            let (f, done) = std::mem::take(&mut self.restart.done);
            self.record_nemesis(f, done);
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
        self.clocks[node].faster_ppm = skew.faster_ppm;
        skew_value(skew)
    }

    fn skew_back(&mut self, node: usize, (faster_ppm, back): (i32, Duration)) -> Value {
        self.skew(node, Skew { faster_ppm, ahead: Duration::ZERO });
        self.router.cluster.set_clock_back(node, back);
        skew_back_value(faster_ppm, back)
    }

    fn set_clock_back(&mut self, node: usize, back: Duration) -> Value {
        self.router.cluster.set_clock_back(node, back);
        self.clocks[node].behind += back;
        back_value(back)
    }

    fn restore_clock(&mut self, node: usize) -> &'static str {
        let ahead = std::mem::take(&mut self.clocks[node].behind);
        if ahead.is_zero() {
            return "unaffected";
        }
        self.router.cluster.skew(node, Skew { faster_ppm: self.clocks[node].faster_ppm, ahead });
        "restored"
    }

    /// Returns whether the nemesis can act on a node. A crashed node is left alone, to be reported at the end.
    pub(super) fn is_running(&mut self, node: usize) -> bool {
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
        if self.config.power_loss {
            self.cut_power(node);
        }
        "killed"
    }

    fn restart_node(&mut self, node: usize) -> Result<&'static str, TestError> {
        if !self.router.down[node] {
            return Ok("already-running");
        }
        self.reset_disk(node);
        self.router.network.restart(node, self.router.cluster.now());
        self.router.down[node] = false;
        self.router.paused[node] = false;
        let client = self.launch(node)?;
        self.restart.awaited.push((client, node));
        Ok("started")
    }
}
