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
    /// The name of the nemesis operation that began the restart.
    name: &'static str,
    /// The value of that operation's completion, which is recorded when every node is ready.
    outcome: Value,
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
    pub(crate) fn record_exits(&mut self, testbed: &mut Testbed<'_>) {
        self.disks.record_fail_stops(testbed);
        self.record_departures(testbed);
        self.abandon_hopeless_restarts(testbed);
    }

    /// Records the nodes that have left the test since the last call.
    fn record_departures(&mut self, testbed: &mut Testbed<'_>) {
        while let Some(&node) = testbed.router.departed.get(self.recorded_departures) {
            self.recorded_departures += 1;
            let name = testbed.config.nodes[node].clone();
            self.departures.push(NodeEvent { node: name, at: testbed.elapsed(), details: vec![CLEAN_EXIT.to_owned()] });
            testbed.record_exit(LEAVE, node, "left");
            // The other nodes may need time to do without this one.
            testbed.note_instant_fault();
        }
    }

    /// Stops waiting for the restarted nodes that will never be ready.
    fn abandon_hopeless_restarts(&mut self, testbed: &mut Testbed<'_>) {
        while let Some(index) = self.restart.awaited.iter().position(|it| self.is_hopeless(testbed, it.node)) {
            let StartupRequest { client, node, .. } = self.restart.awaited.swap_remove(index);
            testbed.router.close_client(client);
            self.complete_restart(testbed, node);
        }
    }

    /// Returns whether a node has left the test, or has crashed on its damaged files.
    fn is_hopeless(&self, testbed: &Testbed<'_>, node: usize) -> bool {
        let has_crashed_on_damage = testbed.router.crash_time(node).is_some() && self.damage.has_damaged(node);
        testbed.router.has_departed(node) || has_crashed_on_damage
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
        let NemesisAction { transition, invocation_value, effect } = action;
        let name = transition.name();
        let family = transition.fault().family();

        // Exits that have already happened must precede this operation in the history.
        self.record_exits(testbed);
        testbed.record_nemesis(name, invocation_value);

        // No fault-free period begins if the fault ends on some hosts and stays active on others.
        let is_partial_end = matches!(transition, FaultTransition::Ends(_)) && testbed.active_faults.has(family);
        if !is_partial_end {
            testbed.log.fault_free.on_transition(transition, testbed.elapsed());
        }

        let mut extra_fields = Vec::new();
        let outcome = self.apply(testbed, family, effect, &mut extra_fields)?;
        if self.is_idle() {
            testbed.record_nemesis_with(name, outcome, extra_fields);
        } else {
            // The operation has restarted nodes, so `complete_restart` records its completion.
            self.restart.name = name;
            self.restart.outcome = outcome;
        }

        // The operation may have repaired the disk of a node that has exited.
        self.restart_stopped_nodes(testbed)
    }

    /// Applies the effect of a fault. Returns the outcome for the history, and describes lost data in `extra_fields`.
    fn apply(
        &mut self,
        testbed: &mut Testbed<'_>,
        family: Family,
        effect: FaultEffect,
        extra_fields: &mut Vec<(Value, Value)>,
    ) -> Result<Value, TestError> {
        let names = &testbed.config.nodes;
        let outcome = match effect {
            FaultEffect::Partition(grudges) => partition(testbed, grudges),
            FaultEffect::Hold(links) => hold_links(testbed, &links),
            FaultEffect::Lag(links, lag) => lag_links(testbed, &links, lag),

            FaultEffect::Pause(victims) => per_host(names, &victims, |host| pause(testbed, host)),
            FaultEffect::Kill(victims) => self.kill_all(testbed, &victims, extra_fields),
            FaultEffect::Damage(damage, victims) => {
                let outcome = self.kill_all(testbed, &victims, extra_fields);
                extra_fields.extend(self.damage.damage(testbed, &damage, &victims)?);
                outcome
            }
            FaultEffect::Disk(fault, victims) => {
                per_host(names, &victims, |node| self.disks.break_disk(testbed, node, fault))
            }

            FaultEffect::Slow(lags) => per_argument(names, lags, |node, lag| slow(testbed, node, lag)),
            FaultEffect::Skew(skews) => per_argument(names, skews, |node, skew| self.skew(testbed, node, skew)),
            FaultEffect::SkewBack { node, faster_ppm, back } => {
                per_host(names, &[node], |node| self.skew_back(testbed, node, faster_ppm, back))
            }
            FaultEffect::ClockBack(jumps) => {
                per_argument(names, jumps, |node, back| self.set_clock_back(testbed, node, back))
            }

            FaultEffect::End | FaultEffect::EndOn(_) => self.end(testbed, family, &effect)?,
        };
        Ok(outcome)
    }

    /// Ends the faults of a family. Returns the outcome for the history.
    fn end(&mut self, testbed: &mut Testbed<'_>, family: Family, end: &FaultEffect) -> Result<Value, TestError> {
        let names = &testbed.config.nodes;
        let hosts = hosts_to_heal(testbed, family, end);
        let outcome = match family {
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

            Family::Pause => per_host(names, &hosts, |host| resume(testbed, host)),
            Family::Kill => self.restart_all(testbed, &hosts)?,
            Family::Slow => per_host(names, &hosts, |node| slow(testbed, node, Duration::ZERO)),
            Family::Skew => per_host(names, &hosts, |node| self.skew(testbed, node, Skew::default())),
            Family::ClockBack => per_host(names, &hosts, |node| self.restore_clock(testbed, node)),
            Family::Disk(fault) => per_host(names, &hosts, |node| self.disks.repair_disk(testbed, node, fault)),
        };
        Ok(outcome)
    }

    /// Restarts the nodes that exited after a disk error and whose disks work again, unless the nemesis is busy.
    pub(crate) fn restart_stopped_nodes(&mut self, testbed: &mut Testbed<'_>) -> Result<(), TestError> {
        let nodes = self.disks.restartable();
        if !nodes.is_empty() && self.is_idle() {
            testbed.record_nemesis(RESTART, Value::Nil);
            testbed.note_instant_fault();
            self.restart.outcome = self.restart_all(testbed, &nodes)?;
            self.restart.name = RESTART;
        }
        Ok(())
    }

    /// Handles the result of a restarted node's `init` or setup request. Fails on a bad reply or a timeout. Otherwise
    /// sends the setup request if that is still due, or else admits clients to the node.
    pub(crate) fn on_restarted(
        &mut self,
        testbed: &mut Testbed<'_>,
        client: usize,
        reply: ClientReply,
    ) -> Result<(), TestError> {
        let index = self.restart.awaited.iter().position(|request| request.client == client);
        let StartupRequest { node, setup, .. } =
            self.restart.awaited.swap_remove(index.expect("a restart awaits this client"));

        if let Some(request) = &setup {
            // The client of a setup request stays open, as at the first start.
            if let Some(problem) = setup_problem(request, reply) {
                return Err(self.restart_error(testbed, node, &problem));
            }
        } else {
            testbed.router.close_client(client);
            if let Some(problem) = testbed.init_problem(node, client, reply) {
                return Err(self.restart_error(testbed, node, &problem));
            }
            if let Some((setup_client, request)) = testbed.repeat_setup(node) {
                self.restart.awaited.push(StartupRequest { client: setup_client, node, setup: Some(request) });
                return Ok(());
            }
        }

        testbed.on_ready(node);
        self.complete_restart(testbed, node);
        Ok(())
    }

    /// Returns the error for a node that had this `problem` during the pending restart.
    fn restart_error(&self, testbed: &mut Testbed<'_>, node: usize, problem: &str) -> TestError {
        let follows_disk_error = self.restart.name == RESTART;
        let events =
            if follows_disk_error { "exited on a disk error and was restarted" } else { "was killed and restarted" };
        testbed.startup_error(node, format!("{events}, and then {problem}"))
    }

    /// Lets clients reach a node, and records the completion of the restart unless it still waits for another node.
    fn complete_restart(&mut self, testbed: &mut Testbed<'_>, node: usize) {
        testbed.router.admit_clients(node);
        if self.is_idle() {
            let PendingRestart { name, outcome, .. } = std::mem::take(&mut self.restart);
            testbed.record_nemesis(name, outcome);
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

    /// Moves a wall clock forward by as much as `clock-back` has set it back, and keeps its rate.
    fn restore_clock(&mut self, testbed: &mut Testbed<'_>, node: usize) -> Value {
        let ahead = std::mem::take(&mut self.clocks[node].behind);
        if ahead.is_zero() {
            return Value::keyword("unaffected");
        }
        testbed.router.cluster.skew(node, Skew { faster_ppm: self.clocks[node].faster_ppm, ahead });
        Value::keyword("restored")
    }

    /// Kills hosts. Returns the outcomes for the history, and describes what power failures undid in `extra_fields`.
    fn kill_all(
        &mut self,
        testbed: &mut Testbed<'_>,
        hosts: &[usize],
        extra_fields: &mut Vec<(Value, Value)>,
    ) -> Value {
        let outcomes = per_host(&testbed.config.nodes, hosts, |host| self.kill(testbed, host));
        extra_fields.extend(self.disks.take_undone());
        outcomes
    }

    /// Kills a node or a client program. Returns the outcome for the history.
    fn kill(&mut self, testbed: &mut Testbed<'_>, host: usize) -> Value {
        if let Some(client) = testbed.router.client_on(host) {
            return clients::kill(testbed, client);
        }
        if !testbed.is_running(host) {
            return Value::keyword("not-running");
        }
        testbed.router.kill_node(host);
        if testbed.config.power_loss {
            self.disks.cut_power(testbed, host);
        }
        Value::keyword("killed")
    }

    /// Restarts hosts, up to the first that cannot be started. Returns a map from each host's name to its outcome.
    fn restart_all(&mut self, testbed: &mut Testbed<'_>, hosts: &[usize]) -> Result<Value, TestError> {
        let mut outcomes = Vec::new();
        for &host in hosts {
            let outcome = self.restart_host(testbed, host)?;
            outcomes.push((host_key(&testbed.config.nodes, host), outcome));
        }
        Ok(Value::Map(outcomes))
    }

    /// Restarts a node or a client program. Returns the outcome for the history.
    fn restart_host(&mut self, testbed: &mut Testbed<'_>, host: usize) -> Result<Value, TestError> {
        if let Some(client) = testbed.router.client_on(host) {
            return clients::restart(testbed, client);
        }
        if !testbed.router.is_down(host) {
            let outcome = if testbed.router.has_departed(host) { "not-running" } else { "already-running" };
            return Ok(Value::keyword(outcome));
        }

        self.disks.reset_disk(testbed, host);
        testbed.router.prepare_restart(host);
        let client = testbed.launch(host)?;
        self.restart.awaited.push(StartupRequest { client, node: host, setup: None });
        Ok(Value::keyword("started"))
    }
}

/// Returns the hosts on which `end` ends the faults of a family. A client program counts only if it has such a fault.
fn hosts_to_heal(testbed: &Testbed<'_>, family: Family, end: &FaultEffect) -> Vec<usize> {
    let router = &testbed.router;
    let mut hosts = match family {
        Family::Pause => router.nodes_and_clients_in(ClientCondition::Paused),
        Family::Kill => router.nodes_and_clients_in(ClientCondition::Killed),
        Family::Slow | Family::Skew | Family::ClockBack | Family::Disk(_) => (0..router.nodes()).collect(),
        // These are faults of links.
        Family::Partition | Family::Hold | Family::Lag => Vec::new(),
    };
    hosts.retain(|host| end.ends_on(*host));
    hosts
}

fn host_key(node_names: &[String], host: usize) -> Value {
    Value::str(host_name(node_names, host).as_str())
}

/// Applies an action to each host. Returns a map from the host's name to the outcome of the action.
fn per_host(node_names: &[String], hosts: &[usize], mut act: impl FnMut(usize) -> Value) -> Value {
    let mut outcomes = Vec::new();
    for &host in hosts {
        outcomes.push((host_key(node_names, host), act(host)));
    }
    Value::Map(outcomes)
}

/// Like [`per_host`], for nodes that each come with an argument for the action.
fn per_argument<T>(node_names: &[String], nodes: Vec<(usize, T)>, mut act: impl FnMut(usize, T) -> Value) -> Value {
    let mut outcomes = Vec::new();
    for (node, argument) in nodes {
        outcomes.push((host_key(node_names, node), act(node, argument)));
    }
    Value::Map(outcomes)
}

/// Makes each host drop the messages from the senders listed at its index. Returns the outcome for the history.
fn partition(testbed: &mut Testbed<'_>, mut grudges: Vec<Vec<usize>>) -> Value {
    // A step from the prompt may name a client program that the test does not have.
    let hosts = testbed.router.hosts();
    grudges.truncate(hosts);
    for senders in &mut grudges {
        senders.retain(|sender| *sender < hosts);
    }

    testbed.router.network.cut_hosts(&grudges);
    isolated(&grudges, &testbed.config.nodes)
}

fn hold_links(testbed: &mut Testbed<'_>, links: &[Vec<usize>]) -> Value {
    testbed.router.hold(links);
    Value::Vector(vec![Value::keyword("held"), senders_by_node(links, &testbed.config.nodes)])
}

fn lag_links(testbed: &mut Testbed<'_>, links: &[Vec<usize>], lag: Duration) -> Value {
    testbed.router.network.lag(links, lag);
    Value::Vector(vec![Value::keyword("lagging"), senders_by_node(links, &testbed.config.nodes), lag_value(lag)])
}

fn slow(testbed: &mut Testbed<'_>, node: usize, lag: Duration) -> Value {
    testbed.router.cluster.slow(node, lag);
    lag_value(lag)
}

/// Pauses a node or a client program. Returns the outcome for the history.
fn pause(testbed: &mut Testbed<'_>, host: usize) -> Value {
    if let Some(client) = testbed.router.client_on(host) {
        return clients::pause(testbed, client);
    }
    if !testbed.is_running(host) {
        return Value::keyword("not-running");
    }
    testbed.router.pause_node(host);
    Value::keyword("paused")
}

/// Resumes a node or a client program. Returns the outcome for the history.
fn resume(testbed: &mut Testbed<'_>, host: usize) -> Value {
    if let Some(client) = testbed.router.client_on(host) {
        return clients::resume(testbed, client);
    }
    if !testbed.is_running(host) {
        return Value::keyword("not-running");
    }
    testbed.router.resume_node(host);
    Value::keyword("resumed")
}
