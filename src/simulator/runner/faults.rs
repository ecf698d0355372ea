//! The nemesis's side of a test: injects faults and records them in the history (protocol §11).

use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_runtime::time::Duration;

use super::TestError;
use super::context::Context;
use super::disks::Disks;
use super::remark::Remark;
use crate::cluster::Skew;
use crate::nemesis::{
    FaultEffect, NemesisAction, RESTART, back_value, isolated, lag_value, skew_back_value, skew_value,
};
use crate::workload::client::ClientReply;

/// A restart in progress. The nemesis is busy until every restarted node has replied to `init`.
#[derive(Debug, Default)]
struct PendingRestart {
    /// The outstanding `init` requests, as pairs of client ID and node index.
    awaited: Vec<(usize, usize)>,
    /// The name and the value of the operation to record in the history when the restart completes.
    done: (&'static str, Value),
}

/// The changes that faults have made to a node's clock and that are still in effect.
#[derive(Debug, Clone, Copy, Default)]
struct NodeClock {
    /// How much faster the clock runs, in parts per million.
    faster_ppm: i32,
    /// How far the `clock-back` fault has set the wall clock back.
    behind: Duration,
}

/// Injects faults, whether they are random or come from a scenario, and holds the state of those that are active.
#[derive(Debug)]
pub(super) struct Injector {
    restart: PendingRestart,
    disks: Disks,
    clocks: Vec<NodeClock>,
}

impl Injector {
    pub(super) fn new(nodes: usize) -> Self {
        Self { restart: PendingRestart::default(), disks: Disks::new(nodes), clocks: vec![NodeClock::default(); nodes] }
    }

    /// Returns whether another fault can be injected, which is not the case while nodes are restarting.
    pub(super) fn is_idle(&self) -> bool {
        self.restart.awaited.is_empty()
    }

    /// Returns whether this client has sent `init` to a restarted node.
    pub(super) fn awaits(&self, client: usize) -> bool {
        self.restart.awaited.iter().any(|(sender, _)| *sender == client)
    }

    /// Records the nodes that have just exited after a disk error.
    pub(super) fn record_fail_stops(&mut self, context: &mut Context<'_>) {
        self.disks.record_fail_stops(context);
    }

    /// Returns the remarks on the consequences of the faults.
    pub(super) fn remarks(&self) -> impl Iterator<Item = Remark> {
        self.disks.remarks()
    }

    /// Executes a nemesis operation. A restart completes later, once [`Self::on_restarted`] has seen every reply.
    pub(super) fn inject(&mut self, context: &mut Context<'_>, action: NemesisAction) -> Result<(), TestError> {
        let NemesisAction { transition: turn, invocation_value: wanted, effect } = action;
        let f = turn.name();
        self.record_fail_stops(context);
        context.record_nemesis(f, wanted);
        context.log.fault_free.on_transition(turn, context.elapsed());
        let everyone = 0..context.config.nodes.len();
        let mut extra = Vec::new();
        let done = match effect {
            FaultEffect::Partition(grudges) => {
                context.router.network.cut(&grudges);
                isolated(&grudges, &context.config.nodes)
            }
            FaultEffect::Heal => {
                context.router.network.cut(&[]);
                Value::keyword("network-healed")
            }
            FaultEffect::Pause(victims) => per_node(context, victims, |context, node| Ok(pause(context, node)))?,
            FaultEffect::Resume => per_node(context, everyone, |context, node| Ok(resume(context, node)))?,
            FaultEffect::Kill(victims) => {
                let done = per_node(context, victims, |context, node| Ok(self.kill(context, node)))?;
                extra.extend(self.disks.take_undone());
                done
            }
            FaultEffect::Restart => per_node(context, everyone, |context, node| self.restart_node(context, node))?,
            FaultEffect::Slow(lags) => per_argument(context, lags, slow),
            FaultEffect::EndSlow => per_argument(context, everyone.map(|node| (node, Duration::ZERO)), slow),
            FaultEffect::Skew(skews) => {
                per_argument(context, skews, |context, node, skew| self.skew(context, node, skew))
            }
            FaultEffect::EndSkew => {
                let skews = everyone.map(|node| (node, Skew::default()));
                per_argument(context, skews, |context, node, skew| self.skew(context, node, skew))
            }
            FaultEffect::SkewBack { node, faster_ppm, back } => {
                per_argument(context, [(node, back)], |context, node, back| {
                    self.skew_back(context, node, faster_ppm, back)
                })
            }
            FaultEffect::ClockBack(jumps) => {
                per_argument(context, jumps, |context, node, back| self.set_clock_back(context, node, back))
            }
            FaultEffect::EndClockBack => {
                per_node(context, everyone, |context, node| Ok(self.restore_clock(context, node)))?
            }
            FaultEffect::Disk(fault, victims) => {
                per_node(context, victims, |context, node| Ok(self.disks.break_disk(context, node, fault)))?
            }
            FaultEffect::EndDisk(fault) => {
                per_node(context, everyone, |context, node| Ok(self.disks.repair_disk(context, node, fault)))?
            }
        };
        if self.is_idle() {
            context.record_nemesis_with(f, done, extra);
        } else {
            self.restart.done = (f, done);
        }
        self.restart_stopped_nodes(context)
    }

    /// Restarts the nodes that exited after a disk error and whose disks work again, unless the nemesis is busy.
    pub(super) fn restart_stopped_nodes(&mut self, context: &mut Context<'_>) -> Result<(), TestError> {
        let nodes = self.disks.restartable();
        if !nodes.is_empty() && self.is_idle() {
            context.record_nemesis(RESTART, Value::Nil);
            context.log.fault_free.on_instant(context.elapsed());
            self.restart.done = (RESTART, per_node(context, nodes, |context, node| self.restart_node(context, node))?);
        }
        Ok(())
    }

    /// Handles the result of a restarted node's `init`.
    pub(super) fn on_restarted(
        &mut self,
        context: &mut Context<'_>,
        client: usize,
        reply: ClientReply,
    ) -> Result<(), TestError> {
        context.router.close_client(client);
        let index = self.restart.awaited.iter().position(|(sender, _)| *sender == client);
        let (_, node) = self.restart.awaited.swap_remove(index.expect("the client sent `init` to a restarted node"));
        if let Some(what) = context.init_problem(node, reply) {
            let why = if self.restart.done.0 == RESTART { "exited on a disk error and was" } else { "was killed and" };
            return Err(context.startup_error(node, format!("{what} (after it {why} restarted)")));
        }
        if self.is_idle() {
            let (f, done) = std::mem::take(&mut self.restart.done);
            context.record_nemesis(f, done);
        }
        Ok(())
    }

    fn skew(&mut self, context: &mut Context<'_>, node: usize, skew: Skew) -> Value {
        context.router.cluster.skew(node, skew);
        self.clocks[node].faster_ppm = skew.faster_ppm;
        skew_value(skew)
    }

    fn skew_back(&mut self, context: &mut Context<'_>, node: usize, faster_ppm: i32, back: Duration) -> Value {
        self.skew(context, node, Skew { faster_ppm, ahead: Duration::ZERO });
        context.router.cluster.set_clock_back(node, back);
        skew_back_value(faster_ppm, back)
    }

    fn set_clock_back(&mut self, context: &mut Context<'_>, node: usize, back: Duration) -> Value {
        context.router.cluster.set_clock_back(node, back);
        self.clocks[node].behind += back;
        back_value(back)
    }

    fn restore_clock(&mut self, context: &mut Context<'_>, node: usize) -> &'static str {
        let ahead = std::mem::take(&mut self.clocks[node].behind);
        if ahead.is_zero() {
            return "unaffected";
        }
        context.router.cluster.skew(node, Skew { faster_ppm: self.clocks[node].faster_ppm, ahead });
        "restored"
    }

    fn kill(&mut self, context: &mut Context<'_>, node: usize) -> &'static str {
        if !context.is_running(node) {
            return "not-running";
        }
        context.router.cluster.kill(node);
        context.router.down[node] = true;
        if context.config.power_loss {
            self.disks.cut_power(context, node);
        }
        "killed"
    }

    fn restart_node(&mut self, context: &mut Context<'_>, node: usize) -> Result<&'static str, TestError> {
        if !context.router.down[node] {
            return Ok("already-running");
        }
        self.disks.reset_disk(context, node);
        context.router.network.restart(node, context.router.cluster.now());
        context.router.down[node] = false;
        context.router.paused[node] = false;
        let client = context.launch(node)?;
        self.restart.awaited.push((client, node));
        Ok("started")
    }
}

/// Applies an action to each of the nodes. Returns a map from node ID to the keyword that the action returned.
fn per_node(
    context: &mut Context<'_>,
    nodes: impl IntoIterator<Item = usize>,
    mut act: impl FnMut(&mut Context<'_>, usize) -> Result<&'static str, TestError>,
) -> Result<Value, TestError> {
    let mut outcomes = Vec::new();
    for node in nodes {
        let outcome = Value::keyword(act(context, node)?);
        outcomes.push((Value::str(context.config.nodes[node].as_str()), outcome));
    }
    Ok(Value::Map(outcomes))
}

/// Applies an action with a per-node argument. Returns a map from node ID to the value that the action returned.
fn per_argument<T>(
    context: &mut Context<'_>,
    nodes: impl IntoIterator<Item = (usize, T)>,
    mut act: impl FnMut(&mut Context<'_>, usize, T) -> Value,
) -> Value {
    let apply_to_node =
        |(node, argument): (usize, T)| (Value::str(context.config.nodes[node].as_str()), act(context, node, argument));
    Value::Map(nodes.into_iter().map(apply_to_node).collect())
}

fn slow(context: &mut Context<'_>, node: usize, lag: Duration) -> Value {
    context.router.cluster.slow(node, lag);
    lag_value(lag)
}

fn pause(context: &mut Context<'_>, node: usize) -> &'static str {
    if !context.is_running(node) {
        return "not-running";
    }
    context.router.cluster.pause(node);
    context.router.paused[node] = true;
    "paused"
}

fn resume(context: &mut Context<'_>, node: usize) -> &'static str {
    if !context.is_running(node) {
        return "not-running";
    }
    context.router.cluster.resume(node);
    context.router.paused[node] = false;
    "resumed"
}
