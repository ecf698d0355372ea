//! The nemesis's side of a test: injects faults and records them in the history (protocol §11).

mod clients;
mod damage;
pub(crate) mod disks;
pub(crate) mod ledger;

use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_runtime::time::Duration;

use crate::cluster::Skew;
use crate::nemesis::{
    Family, FaultEffect, FaultTransition, LEAVE, NemesisAction, RESTART, back_value, host_name, isolated, lag_value,
    senders_by_node, skew_back_value, skew_value,
};
use crate::testbed::Testbed;
use crate::testbed::error::TestError;
use crate::testbed::remark::{NodeEvent, Remark};
use crate::testbed::router::{CLEAN_EXIT, ClientCondition};
use crate::testbed::startup::setup_problem;
use crate::workload::client::{ClientReply, Request};
use damage::DamageLog;
use disks::{Disks, Events};

/// A request that a restarted node must reply to before clients can reach it.
#[derive(Debug)]
struct StartupRequest {
    client: usize,
    node: usize,
    /// The workload's setup request, or `None` for `init`.
    setup: Option<Request>,
}

/// A restart in progress. The nemesis is busy until every restarted node is ready.
#[derive(Debug, Default)]
struct PendingRestart {
    awaited: Vec<StartupRequest>,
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
pub(crate) struct Injector {
    restart: PendingRestart,
    disks: Disks,
    clocks: Vec<NodeClock>,
    damage: DamageLog,
    departures: Events,
    /// The number of the router's departed nodes that the history has.
    recorded_departures: usize,
}

impl Injector {
    pub(crate) fn new(nodes: usize) -> Self {
        Self {
            restart: PendingRestart::default(),
            disks: Disks::new(nodes),
            clocks: vec![NodeClock::default(); nodes],
            damage: DamageLog::default(),
            departures: Events::default(),
            recorded_departures: 0,
        }
    }

    /// Returns whether another fault can be injected, which is not the case while nodes are restarting.
    pub(crate) fn is_idle(&self) -> bool {
        self.restart.awaited.is_empty()
    }

    /// Returns whether this client has sent `init` or the setup request to a restarted node.
    pub(crate) fn awaits(&self, client: usize) -> bool {
        self.restart.awaited.iter().any(|request| request.client == client)
    }

    /// Records the nodes that have just exited after a disk error, or have left the test.
    pub(crate) fn record_fail_stops(&mut self, testbed: &mut Testbed<'_>) {
        self.disks.record_fail_stops(testbed);
        while let Some(&node) = testbed.router.departed.get(self.recorded_departures) {
            self.recorded_departures += 1;
            let (name, details) = (&testbed.config.nodes[node], vec![CLEAN_EXIT.to_owned()]);
            self.departures.push(NodeEvent { node: name.clone(), at: testbed.elapsed(), details });
            testbed.record_nemesis(LEAVE, Value::Nil);
            testbed.record_nemesis(LEAVE, Value::Map(vec![(Value::str(name.as_str()), Value::keyword("left"))]));
            // The other nodes may need time to do without this one.
            testbed.log.fault_free.on_instant(testbed.elapsed());
        }
        // A restart does not wait for a node that has left, or that has crashed on its damaged files.
        while let Some(index) = self.restart.awaited.iter().position(|StartupRequest { node, .. }| {
            let has_crashed = testbed.router.crashed_at[*node].is_some();
            testbed.router.departed.contains(node) || has_crashed && self.damage.has_damaged(*node)
        }) {
            let StartupRequest { client, node, .. } = self.restart.awaited.swap_remove(index);
            testbed.router.close_client(client);
            self.complete_restart(testbed, node);
        }
    }

    /// Returns the remarks on the consequences of the faults.
    pub(crate) fn remarks(&self) -> impl Iterator<Item = Remark> {
        self.disks.remarks().chain(self.damage.remark()).chain(self.departures.remark(Remark::Departures))
    }

    /// Returns the number of power failures that had an effect that a plain kill does not have.
    pub(crate) const fn power_failures(&self) -> u64 {
        self.disks.power_failures()
    }

    /// Executes a nemesis operation. A restart completes later, once [`Self::on_restarted`] has seen every reply.
    pub(crate) fn inject(&mut self, testbed: &mut Testbed<'_>, action: NemesisAction) -> Result<(), TestError> {
        testbed.active_faults.apply(&action);
        let NemesisAction { transition: turn, invocation_value: wanted, effect } = action;
        let f = turn.name();
        self.record_fail_stops(testbed);
        testbed.record_nemesis(f, wanted);
        let family = turn.fault().family();
        if matches!(turn, FaultTransition::Begins(_)) || !testbed.active_faults.has(family) {
            testbed.log.fault_free.on_transition(turn, testbed.elapsed());
        }
        let mut extra = Vec::new();
        let done = match effect {
            FaultEffect::Partition(mut grudges) => {
                // A step from the prompt may name a client program that the test does not have.
                let hosts = testbed.router.nodes() + testbed.router.client_conditions.len();
                grudges.truncate(hosts);
                for senders in &mut grudges {
                    senders.retain(|sender| *sender < hosts);
                }
                testbed.router.network.cut_hosts(&grudges);
                isolated(&grudges, &testbed.config.nodes)
            }
            FaultEffect::Pause(victims) => per_node(testbed, victims, |testbed, node| Ok(pause(testbed, node)))?,
            FaultEffect::Kill(victims) => {
                let done = per_node(testbed, victims, |testbed, node| Ok(self.kill(testbed, node)))?;
                extra.extend(self.disks.take_undone());
                done
            }
            FaultEffect::Damage(damage, victims) => {
                let done = per_node(testbed, victims.clone(), |testbed, node| Ok(self.kill(testbed, node)))?;
                extra.extend(self.disks.take_undone());
                extra.extend(self.damage.damage(testbed, &damage, &victims)?);
                done
            }
            FaultEffect::Slow(lags) => per_argument(testbed, lags, slow),
            FaultEffect::Skew(skews) => {
                per_argument(testbed, skews, |testbed, node, skew| self.skew(testbed, node, skew))
            }
            FaultEffect::SkewBack { node, faster_ppm, back } => {
                per_argument(testbed, [(node, back)], |testbed, node, back| {
                    self.skew_back(testbed, node, faster_ppm, back)
                })
            }
            FaultEffect::ClockBack(jumps) => {
                per_argument(testbed, jumps, |testbed, node, back| self.set_clock_back(testbed, node, back))
            }
            FaultEffect::Disk(fault, victims) => {
                per_node(testbed, victims, |testbed, node| Ok(self.disks.break_disk(testbed, node, fault)))?
            }
            FaultEffect::Hold(links) => {
                testbed.router.hold(&links);
                Value::Vector(vec![Value::keyword("held"), senders_by_node(&links, &testbed.config.nodes)])
            }
            FaultEffect::Lag(links, lag) => {
                testbed.router.network.lag(&links, lag);
                let links = senders_by_node(&links, &testbed.config.nodes);
                Value::Vector(vec![Value::keyword("lagging"), links, lag_value(lag)])
            }
            FaultEffect::End | FaultEffect::EndOn(_) => self.end(testbed, family, &effect)?,
        };
        if self.is_idle() {
            testbed.record_nemesis_with(f, done, extra);
        } else {
            self.restart.done = (f, done);
        }
        self.restart_stopped_nodes(testbed)
    }

    /// Ends the faults of a family. Returns the outcome for the history.
    fn end(&mut self, testbed: &mut Testbed<'_>, family: Family, end: &FaultEffect) -> Result<Value, TestError> {
        let is_chosen = |host: &usize| end.ends_on(*host);
        let nodes = (0..testbed.config.nodes.len()).filter(is_chosen);
        Ok(match family {
            Family::Partition => {
                testbed.router.network.cut(&[]);
                Value::keyword("network-healed")
            }
            Family::Hold => {
                testbed.router.hold(&[]);
                Value::keyword("released")
            }
            Family::Lag => {
                testbed.router.network.lag(&[], Duration::ZERO);
                Value::keyword("lag-ended")
            }
            Family::Pause => {
                let hosts = nodes_and_clients(testbed, ClientCondition::Paused);
                per_node(testbed, hosts.into_iter().filter(is_chosen), |testbed, host| Ok(resume(testbed, host)))?
            }
            Family::Kill => {
                let hosts = nodes_and_clients(testbed, ClientCondition::Killed);
                per_node(testbed, hosts.into_iter().filter(is_chosen), |testbed, host| {
                    self.restart_node(testbed, host)
                })?
            }
            Family::Slow => per_argument(testbed, nodes.map(|node| (node, Duration::ZERO)), slow),
            Family::Skew => {
                let skews = nodes.map(|node| (node, Skew::default()));
                per_argument(testbed, skews, |testbed, node, skew| self.skew(testbed, node, skew))
            }
            Family::ClockBack => per_node(testbed, nodes, |testbed, node| Ok(self.restore_clock(testbed, node)))?,
            Family::Disk(fault) => {
                per_node(testbed, nodes, |testbed, node| Ok(self.disks.repair_disk(testbed, node, fault)))?
            }
        })
    }

    /// Restarts the nodes that exited after a disk error and whose disks work again, unless the nemesis is busy.
    pub(crate) fn restart_stopped_nodes(&mut self, testbed: &mut Testbed<'_>) -> Result<(), TestError> {
        let nodes = self.disks.restartable();
        if !nodes.is_empty() && self.is_idle() {
            testbed.record_nemesis(RESTART, Value::Nil);
            testbed.log.fault_free.on_instant(testbed.elapsed());
            self.restart.done = (RESTART, per_node(testbed, nodes, |testbed, node| self.restart_node(testbed, node))?);
        }
        Ok(())
    }

    /// Handles the result of a restarted node's `init` or setup request.
    pub(crate) fn on_restarted(
        &mut self,
        testbed: &mut Testbed<'_>,
        client: usize,
        reply: ClientReply,
    ) -> Result<(), TestError> {
        let index = self.restart.awaited.iter().position(|request| request.client == client);
        let StartupRequest { node, setup, .. } =
            self.restart.awaited.swap_remove(index.expect("a restart awaits this client"));
        // The client of a setup request stays open, as at the first start.
        let problem = if let Some(request) = &setup {
            setup_problem(request, reply)
        } else {
            testbed.router.close_client(client);
            testbed.init_problem(node, client, reply)
        };
        if let Some(what) = problem {
            let why = if self.restart.done.0 == RESTART { "exited on a disk error and was" } else { "was killed and" };
            return Err(testbed.startup_error(node, format!("{why} restarted, and then {what}")));
        }
        if setup.is_none()
            && let Some((client, request)) = testbed.repeat_setup(node)
        {
            self.restart.awaited.push(StartupRequest { client, node, setup: Some(request) });
        } else {
            testbed.on_ready(node);
            self.complete_restart(testbed, node);
        }
        Ok(())
    }

    /// Lets clients reach a node, and records the completion of the restart unless it still waits for another node.
    fn complete_restart(&mut self, testbed: &mut Testbed<'_>, node: usize) {
        testbed.router.network.admit_clients(node, testbed.router.cluster.now());
        if self.is_idle() {
            let (f, done) = std::mem::take(&mut self.restart.done);
            testbed.record_nemesis(f, done);
        }
    }

    fn skew(&mut self, testbed: &mut Testbed<'_>, node: usize, skew: Skew) -> Value {
        testbed.router.cluster.skew(node, skew);
        self.clocks[node].faster_ppm = skew.faster_ppm;
        skew_value(skew)
    }

    fn skew_back(&mut self, testbed: &mut Testbed<'_>, node: usize, faster_ppm: i32, back: Duration) -> Value {
        self.skew(testbed, node, Skew { faster_ppm, ahead: Duration::ZERO });
        testbed.router.cluster.set_clock_back(node, back);
        skew_back_value(faster_ppm, back)
    }

    fn set_clock_back(&mut self, testbed: &mut Testbed<'_>, node: usize, back: Duration) -> Value {
        testbed.router.cluster.set_clock_back(node, back);
        self.clocks[node].behind += back;
        back_value(back)
    }

    fn restore_clock(&mut self, testbed: &mut Testbed<'_>, node: usize) -> &'static str {
        let ahead = std::mem::take(&mut self.clocks[node].behind);
        if ahead.is_zero() {
            return "unaffected";
        }
        testbed.router.cluster.skew(node, Skew { faster_ppm: self.clocks[node].faster_ppm, ahead });
        "restored"
    }

    fn kill(&mut self, testbed: &mut Testbed<'_>, node: usize) -> &'static str {
        if let Some(client) = node.checked_sub(testbed.router.nodes()) {
            return clients::kill(testbed, client);
        }
        if !testbed.is_running(node) {
            return "not-running";
        }
        testbed.router.cluster.kill(node);
        testbed.router.down[node] = true;
        if testbed.config.power_loss {
            self.disks.cut_power(testbed, node);
        }
        "killed"
    }

    fn restart_node(&mut self, testbed: &mut Testbed<'_>, node: usize) -> Result<&'static str, TestError> {
        if let Some(client) = node.checked_sub(testbed.router.nodes()) {
            return clients::restart(testbed, client);
        }
        if !testbed.router.down[node] {
            return Ok(if testbed.router.departed.contains(&node) { "not-running" } else { "already-running" });
        }
        self.disks.reset_disk(testbed, node);
        testbed.router.network.restart(node, testbed.router.cluster.now());
        testbed.router.down[node] = false;
        testbed.router.paused[node] = false;
        testbed.router.network.expect_init(node);
        let client = testbed.launch(node)?;
        self.restart.awaited.push(StartupRequest { client, node, setup: None });
        Ok("started")
    }
}

/// Returns the indices of all nodes, and of the hosts of the client programs that are in this condition.
fn nodes_and_clients(testbed: &Testbed<'_>, condition: ClientCondition) -> Vec<usize> {
    let nodes = testbed.router.nodes();
    (0..nodes).chain(testbed.router.clients_in(condition).into_iter().map(|client| nodes + client)).collect()
}

/// Applies an action to each of the hosts. Returns a map from the host's name to the keyword that the action returned.
fn per_node(
    testbed: &mut Testbed<'_>,
    nodes: impl IntoIterator<Item = usize>,
    mut act: impl FnMut(&mut Testbed<'_>, usize) -> Result<&'static str, TestError>,
) -> Result<Value, TestError> {
    let mut outcomes = Vec::new();
    for node in nodes {
        let outcome = Value::keyword(act(testbed, node)?);
        outcomes.push((Value::str(host_name(&testbed.config.nodes, node).as_str()), outcome));
    }
    Ok(Value::Map(outcomes))
}

/// Applies an action with a per-node argument. Returns a map from node ID to the value that the action returned.
fn per_argument<T>(
    testbed: &mut Testbed<'_>,
    nodes: impl IntoIterator<Item = (usize, T)>,
    mut act: impl FnMut(&mut Testbed<'_>, usize, T) -> Value,
) -> Value {
    let apply_to_node =
        |(node, argument): (usize, T)| (Value::str(testbed.config.nodes[node].as_str()), act(testbed, node, argument));
    Value::Map(nodes.into_iter().map(apply_to_node).collect())
}

fn slow(testbed: &mut Testbed<'_>, node: usize, lag: Duration) -> Value {
    testbed.router.cluster.slow(node, lag);
    lag_value(lag)
}

fn pause(testbed: &mut Testbed<'_>, node: usize) -> &'static str {
    if let Some(client) = node.checked_sub(testbed.router.nodes()) {
        return clients::pause(testbed, client);
    }
    if !testbed.is_running(node) {
        return "not-running";
    }
    testbed.router.cluster.pause(node);
    testbed.router.paused[node] = true;
    "paused"
}

fn resume(testbed: &mut Testbed<'_>, node: usize) -> &'static str {
    if let Some(client) = node.checked_sub(testbed.router.nodes()) {
        return clients::resume(testbed, client);
    }
    if !testbed.is_running(node) {
        return "not-running";
    }
    testbed.router.cluster.resume(node);
    testbed.router.paused[node] = false;
    "resumed"
}
