//! Runs one test from start to finish (protocol §5) on any [`Cluster`].
//!
//! The runner is single-threaded and uses only the cluster's clock, so a run depends only on the seed and on the
//! behavior of the nodes. This file sequences the phases of a test; the submodules extend [`Test`] with one concern
//! each.

pub mod activity;
mod assertions;
mod breakpoint;
mod client_lines;
mod client_programs;
mod command;
mod config;
mod convergence;
mod disks;
mod fault_free_period;
mod fault_timeline;
mod faults;
mod flood;
mod lateness;
mod observer;
mod operation_errors;
mod outcome;
mod overrides;
mod programs;
mod recorder;
mod remark;
mod request_log;
mod router;
mod scenario_player;
mod staleness;
mod startup;
mod subject;
mod teardown;
mod throughput;
mod workers;

use breakpoint::Breakpoint;
use chacha20::ChaCha8Rng;
use client_programs::ClientPrograms;
use disks::Disks;
use faults::{NodeClock, PendingRestart};
use flood::FloodDetector;
use gossip_gloomers_runtime::time::{Duration, Time};
use recorder::Recorder;
use router::Router;
use scenario_player::ScenarioPlayer;
use workers::Workers;

use crate::cluster::Cluster;
use crate::generator::{MainPhase, PhaseStep};
use crate::nemesis::Nemesis;
use crate::network::Network;
use crate::network::jitter::{Delays, stream};
use crate::services::Services;
use crate::workload::{FinalStep, Workload};

pub use breakpoint::{Resume, TestSnapshot};
pub use config::{ConfigProblem, MAX_NODES, Rules, TestConfig, requirement};
pub use convergence::{Convergence, Divergence};
pub use lateness::Lateness;
pub use observer::{Phase, Unwatched, Watch, phase_name};
pub use operation_errors::OperationErrors;
pub use outcome::{
    ClientFailure, Crash, ExtendedResults, Outcome, TestError, client_failure, culprit, is_flood, is_requested,
};
pub use overrides::{Concurrency, DELIVERIES, Overrides, SHAPES, file_name};
pub use programs::{ClientProgram, Server};
pub use remark::{OverlapRemedy, Remark};
pub use request_log::{RequestLog, RequestRecord, RequestResult};
pub use staleness::StaleReader;
pub use subject::{HostResources, NodeSource};
pub use throughput::Throughput;

/// The time that nodes get to recover between the healing of the last fault and the final operations.
pub const RECOVERY: Duration = Duration::from_secs(10);
/// How long to wait before polling the workload again when it has no operation for any free thread.
const WORKLOAD_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Starts the nodes and runs one test to completion.
///
/// After an error, the owner of the cluster must kill any nodes that are still running.
pub fn run(config: &TestConfig, cluster: &mut dyn Cluster, watch: &mut dyn Watch) -> Result<Outcome, TestError> {
    let mut outcome = run_until_aborted(config, cluster, watch)?;
    outcome.aborted_by.take().map_or(Ok(outcome), Err)
}

/// Builds the cluster for a test and runs the test on it. A test that is aborted midway returns a partial outcome.
pub fn execute(config: &TestConfig, host: &HostResources<'_>, watch: &mut dyn Watch) -> Result<Outcome, TestError> {
    let cluster = &mut *config.cluster(host)?;
    let outcome = assertions::add(run_until_aborted(config, cluster, watch), cluster)?;
    Ok(Outcome { startup_work: cluster.startup_work(), ..outcome })
}

/// Like [`run`], but returns a partial outcome if the test is aborted after its first operation.
fn run_until_aborted(
    config: &TestConfig,
    cluster: &mut dyn Cluster,
    watch: &mut dyn Watch,
) -> Result<Outcome, TestError> {
    let mut workload = config.clients();
    workload
        .fits(config.nodes.len(), config.concurrency)
        .map_err(|error| TestError::InvalidConfig(error.to_string()))?;
    let mut network = Network::new(config.conditions(), config.seed);
    let delays = |stream_id| Delays::new(config.jitter, config.seed, stream_id);
    network.delay(delays(4));
    cluster.delay(delays(5));
    cluster.wire(network.socket_links());
    cluster.set_processors(config.processors);
    if config.power_loss {
        cluster.lose_power_at_kills();
    }
    let (sent, received) = watch.follows_messages();
    network.log(sent, received);
    let services = Services::new(stream(config.seed, 3));
    let mut router = Router::new(network, services, &config.nodes, cluster, watch);
    router.flood = config.virtual_time.then(|| FloodDetector::new(config.nodes.len()));
    router.open_client_programs(config.client_hosts().len());
    let workers = Workers::new(config.concurrency);
    let nemesis = Nemesis::new(&config.nemesis);
    let (rng, nemesis_rng) = (stream(config.seed, 1), stream(config.seed, 2));
    let recorder = Recorder::default();
    let throughput = Throughput::requested(config.rate, config.time_limit, config.concurrency);
    let throughput = Throughput { counts_turns: config.client.is_some(), ..throughput };
    let restart = PendingRestart::default();
    let scenario = ScenarioPlayer::new(config.scenario.clone());
    let breakpoint = Breakpoint::new(router.watch.first_stop());
    let delays = delays(6);
    let mut test = Test {
        config,
        node_ids: serde_json::to_string(&config.nodes).expect("strings can be serialized"),
        workload,
        router,
        recorder,
        log: RequestLog::default(),
        workers,
        programs: ClientPrograms::default(),
        nemesis,
        restart,
        disks: Disks::new(config.nodes.len()),
        clocks: vec![NodeClock::default(); config.nodes.len()],
        scenario,
        breakpoint,
        throughput,
        rng,
        nemesis_rng,
        delays,
    };
    test.plan_messages();
    test.start()?;
    test.set_up()?;
    if config.client.is_some() {
        test.set_up_client_programs()?;
    }
    let outcome = test.run_operations()?;
    for host in 0..config.hosts().len() {
        cluster.kill(host);
    }
    Ok(outcome)
}

/// The state of a running test.
struct Test<'a> {
    config: &'a TestConfig,
    /// The IDs of all nodes as a JSON array, which every `init` contains.
    node_ids: String,
    workload: Box<dyn Workload>,
    router: Router<'a>,
    recorder: Recorder,
    log: RequestLog,
    workers: Workers,
    programs: ClientPrograms,
    nemesis: Nemesis,
    restart: PendingRestart,
    disks: Disks,
    clocks: Vec<NodeClock>,
    scenario: ScenarioPlayer,
    breakpoint: Breakpoint,
    throughput: Throughput,
    rng: ChaCha8Rng,
    nemesis_rng: ChaCha8Rng,
    /// The simulated delays of the startup and setup phases.
    delays: Delays,
}

impl Test<'_> {
    /// Runs all phases that follow the setup.
    fn run_operations(&mut self) -> Result<Outcome, TestError> {
        let config = self.config;
        self.set_message_loss(config.loss);
        let pause = self.delays.beginning();
        self.idle_for(pause)?;
        let has_final_state = config.client.is_some() || config.workload.descriptor().data.has_final_state();
        let mut ended = self.run_main_phase().and_then(|()| self.run_final_phase());
        if ended.is_ok() && config.rules.checks_progress && !has_final_state {
            self.router.watch.on_phase(Phase::Final);
            ended = self.run_fault_free_period();
        }
        let mut cut_short = ended.err().filter(|failure| !matches!(failure, TestError::Deserted));
        if let Some(failure) = cut_short.take_if(|_| self.recorder.history.ops().is_empty()) {
            return Err(failure);
        }
        let mut outcome = self.close(cut_short);
        if outcome.crashes.is_empty() && outcome.aborted_by.is_none() {
            self.run_post_checks(&mut outcome, config.rules.checks_progress && has_final_state);
        }
        Ok(Outcome { requests: std::mem::take(&mut self.log), work: self.router.work(), ..outcome })
    }

    /// Invokes client and nemesis operations until the time limit, then waits for them to complete.
    fn run_main_phase(&mut self) -> Result<(), TestError> {
        self.router.watch.on_phase(Phase::Main);
        let nemesis = (self.nemesis.streams(), self.config.nemesis_interval);
        let start = self.router.cluster.now();
        let mut phase = MainPhase::new(self.config.rate, nemesis, self.config.time_limit, start);
        phase.postpone_nemesis(start + self.config.warm_up);
        if self.config.client.is_some() {
            // A fault may block a client program until the heal.
            phase.end_at_time_limit();
        }
        loop {
            self.handle_replies()?;
            let now = self.router.cluster.now();
            self.throughput.duration = phase.began().map_or(Duration::ZERO, |began| now.since(began));
            let step = phase.next(now, &self.workers.threads, self.restart.is_over(), &mut self.nemesis_rng);
            match step {
                PhaseStep::Client => {
                    let next = self.workload.next(&self.workers.threads, now, &mut self.rng);
                    if let Some((thread, invocation)) = next {
                        self.throughput.on_invoke(phase.client_due(), phase.began(), now);
                        phase.dispatched(step, now, &mut self.rng);
                        self.begin(thread, invocation);
                    } else {
                        self.turn(Some(now + WORKLOAD_POLL_INTERVAL))?;
                        self.throughput.on_busy(now, self.router.cluster.now());
                    }
                }
                PhaseStep::Nemesis(stream) => {
                    phase.dispatched(step, now, &mut self.nemesis_rng);
                    let action = self.nemesis.next_action(stream, self.config.nodes.len(), &mut self.nemesis_rng);
                    self.recorder.faults.push((now.since(self.recorder.zero), action.clone()));
                    self.inject(action)?;
                }
                PhaseStep::Wait(until) => {
                    let due = phase.client_due().filter(|_| !self.workers.threads.any_free());
                    self.turn(until)?;
                    if let Some(due) = due {
                        self.throughput.on_busy(due.max(now), self.router.cluster.now());
                    }
                }
                PhaseStep::Over => match self.scenario.next_timed_step() {
                    Some(due) => self.turn(Some(self.recorder.zero + due))?,
                    None => return Ok(()),
                },
            }
        }
    }

    /// Heals all faults, lets the nodes recover, and performs the final operations.
    fn run_final_phase(&mut self) -> Result<(), TestError> {
        self.log.main_phase = self.log.requests.len();
        if !self.workload.has_final_phase() {
            return Ok(());
        }
        self.router.watch.on_phase(Phase::Recovering);
        self.recover()?;
        if self.config.has_programs() {
            // Turn jitter off. It serves no purpose here, because final reads have no writes to race with, and it can
            // do harm: a final poll may call a service for each of thousands of messages. A real, warmed-up machine
            // does that within the timeout, but a simulated machine with the wake-up delays of an idle one does not.
            self.router.network.delay(Delays::default());
            self.router.cluster.delay(Delays::default());
        }
        self.router.watch.on_phase(Phase::Final);
        let began = self.router.cluster.now();
        loop {
            self.handle_replies()?;
            let elapsed = self.router.cluster.now().since(began);
            match self.workload.next_final(&self.workers.threads, elapsed, &mut self.rng) {
                FinalStep::Begin(thread, invocation) => self.begin(thread, invocation),
                FinalStep::Wait(until) => self.turn(until.map(|until| began + until))?,
                FinalStep::Over => break,
            }
        }
        self.drain()?;
        self.log.final_phase = self.log.main_phase..self.log.requests.len();
        Ok(())
    }

    /// Runs the nodes and the network for the given time without invoking any operations.
    fn idle_for(&mut self, pause: Duration) -> Result<(), TestError> {
        let end = self.router.cluster.now() + pause;
        while self.router.cluster.now() < end {
            self.turn(Some(end))?;
            // A request sent by the scenario may still complete or time out during this period.
            self.handle_replies()?;
        }
        Ok(())
    }

    /// Waits until all outstanding client and nemesis operations have completed.
    fn drain(&mut self) -> Result<(), TestError> {
        loop {
            self.handle_replies()?;
            if self.workers.threads.all_free() && self.restart.is_over() {
                return Ok(());
            }
            self.turn(None)?;
        }
    }

    /// Waits until every restarted node has replied to `init`.
    fn await_restart(&mut self) -> Result<(), TestError> {
        self.handle_replies()?;
        while !self.restart.is_over() {
            self.turn(None)?;
            self.handle_replies()?;
        }
        Ok(())
    }

    /// Runs the cluster until `until` or until the next event. Apart from the startup and the comparison of the
    /// replicas, this is the only place where time passes.
    ///
    /// Breakpoints and scenario steps are handled here without returning, so that the caller consumes the same random
    /// numbers with and without them.
    fn turn(&mut self, until: Option<Time>) -> Result<(), TestError> {
        loop {
            self.restart_stopped_nodes()?;
            self.run_due_steps()?;
            self.stop_at_breakpoint()?;
            self.check_for_hanging_clients()?;
            let break_at = self.next_break();
            self.route(until.into_iter().chain(break_at).min())?;
            self.record_fail_stops();
            if self.router.have_all_crashed() {
                return Err(TestError::Deserted);
            }
            self.breakpoint.on_event(self.elapsed());
            let now = self.router.cluster.now();
            let is_break = break_at.is_some_and(|at| at <= now) && until.is_none_or(|until| now < until);
            if !is_break || self.router.has_replies() {
                return Ok(());
            }
        }
    }

    /// Returns the time of the next breakpoint, scenario step or check for a hanging client.
    fn next_break(&self) -> Option<Time> {
        // The nemesis is busy while nodes are restarting, so the scenario has to wait.
        let step = self.scenario.next_step().filter(|_| self.restart.is_over());
        let breaks = self.breakpoint.time().into_iter().chain(step).map(|at| self.recorder.zero + at);
        breaks.chain(self.programs.next_check()).min()
    }

    /// Returns the current time, measured from the start of the history.
    fn elapsed(&self) -> Duration {
        self.router.cluster.now().since(self.recorder.zero)
    }

    /// Dispatches each completed request to the scenario, the nemesis or the client thread that sent it.
    fn handle_replies(&mut self) -> Result<(), TestError> {
        while let Some((thread, client, reply)) = self.router.next_reply() {
            if self.scenario.awaits(client) {
                self.on_scenario_reply(client, thread, reply);
            } else if self.restart.awaits(client) {
                self.on_restarted(client, reply)?;
            } else {
                self.on_reply(thread, reply);
            }
        }
        self.handle_client_events()
    }
}

#[cfg(test)]
mod tests;
