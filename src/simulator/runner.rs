//! Runs one test from start to finish (protocol §5) on any [`Cluster`].
//!
//! The runner is single-threaded and uses only the cluster's clock, so a run depends only on the seed and on the
//! behavior of the nodes. This file sequences the phases of a test, and connects its roles:
//!
//! | Role | Type | Task |
//! |---|---|---|
//! | system under test | [`Cluster`], within a `Testbed` | runs the nodes |
//! | generator | [`Generator`] | chooses the operations, their threads and their times |
//! | client | `Client` | performs an operation |
//! | nemesis | [`Nemesis`] and `Injector` | chooses faults, and injects them |
//!
//! The fifth role, the checker, runs afterwards in [`judge`](crate::judge), and at the `checkpoints` of the run.

pub mod activity;
mod aimed_faults;
mod assertions;
mod breakpoint;
mod checkpoints;
mod client;
mod convergence;
mod facts;
mod fault_free_period;
mod final_operations;
mod majority;
mod operation_queue;
mod outcome;
mod post_checks;
mod redirects;
mod scenario_player;
mod second_cpu;
mod staleness;
mod subject;
mod teardown;
mod throughput;

use breakpoint::Breakpoint;
use chacha20::ChaCha8Rng;
use checkpoints::Checkpoints;
use client::{Client, Completion};
use gossip_gloomers_runtime::time::{Duration, Time};
use redirects::{Redirects, RetryScope};
use scenario_player::ScenarioPlayer;

use crate::cluster::Cluster;
use crate::cluster::dead_threads::DeadThreads;
use crate::cluster::facts::FactChecker;
use crate::faults::Injector;
use crate::faults::ledger::FaultLedger;
use crate::generator::{Generator, Invocation, MainPhase, PhaseStep, RandomGenerator, ReadBack, Threads};
use crate::nemesis::{AimedNemesis, Fault, INSTANT, Nemesis, NemesisAction};
use crate::network::jitter::stream;
use crate::network::{DeliveryMode, Transfer};
use crate::scenario::ScenarioAction;
use crate::testbed::Testbed;

pub use crate::config::{ClientProgram, ConfigProblem, Guarantees, MAX_NODES, NodeSource, Rules, Server, TestConfig};
pub use crate::testbed::Crash;
pub use crate::testbed::error::{ClientFailure, TestError, client_failure, culprit, is_flood, is_requested};
pub use crate::testbed::fault_summary::EffectiveFault;
pub use crate::testbed::lateness::Lateness;
pub use crate::testbed::observer::{Phase, Resume, TestSnapshot, Unwatched, Watch, phase_name};
pub use crate::testbed::operation_errors::{MalformedReply, OperationErrors};
pub use crate::testbed::recording::{PerformedStep, Recording};
pub use crate::testbed::remark::{OverlapRemedy, Remark};
pub use crate::testbed::request_log::{RequestLog, RequestRecord, RequestResult};
pub(crate) use checkpoints::{Referee, Ruling};
pub use convergence::{Convergence, Divergence};
pub use majority::{MajorityResult, MajorityTrial};
pub use outcome::{ExtendedResults, Outcome};
pub use staleness::StaleReader;
pub use subject::{HostResources, virtual_time_obstacle};
pub use throughput::Throughput;

/// The time that nodes get to recover between the healing of the last fault and the final operations.
pub const RECOVERY: Duration = Duration::from_secs(10);
/// The ID of the random stream for the reads of `--read-back`.
const READ_BACK_STREAM: u64 = 31;
/// How long to wait before polling the generator again when it has no operation for any free thread.
const GENERATOR_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Starts the nodes and runs one test to completion.
///
/// After an error, the owner of the cluster must kill any nodes that are still running.
pub fn run(config: &TestConfig, cluster: &mut dyn Cluster, watch: &mut dyn Watch) -> Result<Outcome, TestError> {
    let mut outcome = run_until_aborted(config, cluster, watch, None, None)?;
    outcome.aborted_by.take().map_or(Ok(outcome), Err)
}

/// Builds the cluster for a test and runs the test on it. A test that is aborted midway returns a partial outcome.
pub fn execute(config: &TestConfig, host: &HostResources<'_>, watch: &mut dyn Watch) -> Result<Outcome, TestError> {
    execute_with_referee(config, host, watch, None)
}

/// Like [`execute`], for a test that a `referee` may end early.
pub(crate) fn execute_with_referee(
    config: &TestConfig,
    host: &HostResources<'_>,
    watch: &mut dyn Watch,
    referee: Option<Referee<'_>>,
) -> Result<Outcome, TestError> {
    let mut result = execute_once(config, host, watch, referee);
    // A replay with a probe only looks for the source lines of this very run.
    if host.probe.is_none()
        && let Err(error) = &mut result
    {
        second_cpu::explain(error, config, watch);
    }
    result
}

fn execute_once(
    config: &TestConfig,
    host: &HostResources<'_>,
    watch: &mut dyn Watch,
    referee: Option<Referee<'_>>,
) -> Result<Outcome, TestError> {
    let cluster = &mut *config.cluster(host)?;
    let dead_threads = if config.rules.is_strict || config.counts_dead_threads { cluster.dead_threads() } else { None };
    let result = assertions::add(run_until_aborted(config, cluster, watch, referee, dead_threads), cluster);
    let zero = result.as_ref().map_or(0, |outcome| outcome.journal.zero_ns());
    let incomplete = cluster.finish_call_logs(Time::from_nanos(zero));
    let mut outcome = result?;
    facts::add(&mut outcome, cluster);
    if config.scenario.plan().is_some() && config.scenario.steps().is_empty() {
        outcome.extended.remarks.push(Remark::EmptyPlan);
    }
    outcome.extended.remarks.extend(incomplete.into_iter().map(Remark::Reported));
    let threads = (0..config.nodes.len()).map(|node| cluster.threads(node)).max().unwrap_or_default();
    Ok(Outcome { startup_work: cluster.startup_work(), threads, longest_backlog: cluster.longest_backlog(), ..outcome })
}

/// Like [`run`], but returns a partial outcome if the test is aborted after its first operation.
fn run_until_aborted(
    config: &TestConfig,
    cluster: &mut dyn Cluster,
    watch: &mut dyn Watch,
    referee: Option<Referee<'_>>,
    dead_threads: Option<DeadThreads>,
) -> Result<Outcome, TestError> {
    let mix = (config.client_kind().operations)(config, &config.workload_options());
    let mix = mix.map_err(|error| TestError::InvalidConfig(error.to_string()))?;
    let mut random = RandomGenerator::new(mix, config.rate, stream(config.seed, 1));
    if config.reads_back && config.guarantees().obeys_generator {
        let mut generator = ReadBack::new(random, config.nodes.len(), stream(config.seed, READ_BACK_STREAM));
        return run_with_generator(config, &mut generator, cluster, watch, referee, dead_threads);
    }
    run_with_generator(config, &mut random, cluster, watch, referee, dead_threads)
}

/// Runs a test whose operations come from `generator`.
fn run_with_generator(
    config: &TestConfig,
    generator: &mut dyn Generator,
    cluster: &mut dyn Cluster,
    watch: &mut dyn Watch,
    referee: Option<Referee<'_>>,
    dead_threads: Option<DeadThreads>,
) -> Result<Outcome, TestError> {
    let mut testbed = Testbed::new(config, cluster, watch);
    testbed.router.dead_threads = dead_threads;
    let scope = if config.finds_leader { RetryScope::MainPhase } else { RetryScope::Nothing };
    let mut test = Test {
        config,
        breakpoint: Breakpoint::new(testbed.router.watch.first_stop()),
        checkpoints: Checkpoints::new(referee),
        ledger: FaultLedger::new(&testbed),
        testbed,
        generator,
        threads: Threads::new(config.concurrency),
        redirects: Redirects::new(config, scope),
        client: client::create(config),
        nemesis: Nemesis::new(&config.nemesis, config.max_drift_ppm()),
        aimed: aimed_faults::nemesis(config),
        healed_at: None,
        majority: None,
        first_cut_at: None,
        transfers: Vec::new(),
        nemesis_rng: stream(config.seed, 2),
        injector: Injector::new(config.nodes.len()),
        scenario: ScenarioPlayer::new(config),
        is_shortened: false,
        throughput: Throughput::of(config),
    };
    if config.delivery == DeliveryMode::Ordered {
        test.testbed.router.network.keep_order();
    }
    if config.scenario.has_delays() {
        test.testbed.router.network.expect_listed_latencies();
    }
    test.prepare_scenario();
    test.testbed.start()?;
    test.testbed.set_up()?;
    test.client.set_up(&mut test.testbed)?;
    test.select_messages();
    let outcome = test.run_operations()?;
    for host in 0..config.hosts().len() {
        test.testbed.router.cluster.kill(host);
    }
    Ok(outcome)
}

/// A running test, with its roles.
struct Test<'a> {
    config: &'a TestConfig,
    /// The system under test, and the records of the test.
    testbed: Testbed<'a>,
    /// Chooses the clients' operations.
    generator: &'a mut dyn Generator,
    /// The client threads that are free for an operation.
    threads: Threads,
    /// Takes the refused operations of the current phase to other nodes.
    redirects: Redirects,
    /// Performs the operations.
    client: Box<dyn Client>,
    /// Chooses random faults.
    nemesis: Nemesis,
    nemesis_rng: ChaCha8Rng,
    /// Takes the place of `nemesis` under `--aim-faults`.
    aimed: Option<AimedNemesis>,
    /// When the faults were first healed after the main phase.
    healed_at: Option<Duration>,
    majority: Option<MajorityTrial>,
    /// When the first minority was cut off.
    first_cut_at: Option<Duration>,
    /// The socket transfers that have been taken from the cluster.
    transfers: Vec<Transfer>,
    /// Injects the faults of the nemesis and the scenario.
    injector: Injector,
    /// Records what those faults did.
    ledger: FaultLedger,
    scenario: ScenarioPlayer,
    breakpoint: Breakpoint,
    checkpoints: Checkpoints<'a>,
    /// Whether a flood ended the main phase before the time limit.
    is_shortened: bool,
    throughput: Throughput,
}

impl Test<'_> {
    /// Runs all phases that follow the setup.
    fn run_operations(&mut self) -> Result<Outcome, TestError> {
        let config = self.config;
        self.testbed.set_message_loss(config.loss);
        self.testbed.router.network.postpone_at_random(config.late);
        let pause = self.testbed.delays.beginning();
        let has_final_state = self.has_final_state();
        let run_main_phase = if config.scenario.plan().is_some() { Self::run_plan } else { Self::run_main_phase };
        let main_phase = self.idle_for(pause).and_then(|()| run_main_phase(self));
        self.testbed.recorder.recording.leaders = self.testbed.router.cluster.facts().map_or(0, FactChecker::leaders);
        let mut ended = main_phase.and_then(|()| self.run_final_phase());
        if ended.is_ok() && config.rules.checks_progress && !has_final_state {
            self.testbed.router.watch.on_phase(Phase::Final);
            ended = self.run_fault_free_period();
        }
        ended = ended.and_then(|()| self.await_dying_nodes());
        let is_settled = matches!(ended, Err(TestError::Settled));
        let mut cut_short = ended.err().filter(|failure| !matches!(failure, TestError::Deserted | TestError::Settled));
        if let Some(failure) = cut_short.take_if(|_| self.testbed.recorder.history.ops().is_empty()) {
            return Err(failure);
        }
        let mut outcome = self.close(cut_short, is_settled);
        self.testbed.log.recorded = self.testbed.log.requests.len();
        if outcome.crashes.is_empty() && outcome.aborted_by.is_none() && !is_settled && !config.skips_post_checks {
            self.run_post_checks(&mut outcome, config.rules.checks_progress && has_final_state);
        }
        outcome.extended.majority = self.majority.take();
        outcome.extended.first_cut_at = self.first_cut_at;
        self.testbed.router.watch.on_phase(Phase::Ending);
        Ok(Outcome { requests: std::mem::take(&mut self.testbed.log), work: self.testbed.router.work(), ..outcome })
    }

    /// Returns whether the replicas must agree in the end. A client that chooses its own operations also chooses final
    /// ones.
    fn has_final_state(&self) -> bool {
        !self.config.guarantees().obeys_generator || self.config.workload.descriptor().data.has_final_state()
    }

    /// Invokes client and nemesis operations until the time limit, then waits for them to complete.
    fn run_main_phase(&mut self) -> Result<(), TestError> {
        self.testbed.router.watch.on_phase(Phase::Main);
        let nemesis = (if self.aimed.is_some() { 0 } else { self.nemesis.streams() }, self.config.nemesis_interval);
        let start = self.testbed.router.cluster.now();
        let mut phase = MainPhase::new(self.generator.due(), nemesis, self.config.time_limit, start);
        phase.postpone_nemesis(start + self.config.warm_up);
        if !self.config.guarantees().times_out {
            // A fault may block a client until the heal.
            phase.end_at_time_limit();
        }
        loop {
            self.handle_replies()?;
            let now = self.testbed.router.cluster.now();
            self.throughput.duration = phase.began().map_or(Duration::ZERO, |began| now.since(began));
            if self.testbed.router.has_expensive_flood() {
                self.is_shortened |= phase.end_early(now);
            }
            let aimed_due = if phase.is_in_time(now) { self.inject_aimed_faults(start)? } else { None };
            let has_unscheduled =
                self.redirects.has_next(&self.threads) || self.generator.has_unscheduled(&self.threads);
            if phase.is_in_time(now) && has_unscheduled {
                self.invoke_unscheduled()?;
                continue;
            }
            let step = phase.next(now, &self.threads, self.injector.is_idle(), &mut self.nemesis_rng);
            match step {
                PhaseStep::Client => {
                    let preferred = self.redirects.preferred(&self.threads);
                    let threads = preferred.as_ref().unwrap_or(&self.threads);
                    if let Some((thread, invocation)) = self.generator.next(threads, now) {
                        self.throughput.on_invoke(phase.client_due(), phase.began(), now);
                        phase.on_client_operation(now, self.generator.due());
                        self.invoke_in_main_phase(thread, invocation);
                    } else {
                        self.turn(aimed_due.into_iter().chain([now + GENERATOR_POLL_INTERVAL]).min())?;
                        self.throughput.on_busy(now, self.testbed.router.cluster.now());
                    }
                }
                PhaseStep::Nemesis(stream) => {
                    phase.on_nemesis_operation(stream, now, &mut self.nemesis_rng);
                    let action = self.nemesis.next_action(stream, self.config.fault_hosts(), &mut self.nemesis_rng);
                    self.inject_for_nemesis(action)?;
                }
                PhaseStep::Wait(until) => {
                    let due = phase.client_due().filter(|_| !self.threads.any_free());
                    self.turn(until.into_iter().chain(aimed_due).min())?;
                    if let Some(due) = due {
                        self.throughput.on_busy(due.max(now), self.testbed.router.cluster.now());
                    }
                }
                PhaseStep::Over if aimed_due.is_some_and(|due| phase.is_in_time(due)) => self.turn(aimed_due)?,
                PhaseStep::Over => match self.scenario.next_timed_step() {
                    Some(due) => self.turn(Some(self.testbed.recorder.zero + due))?,
                    None => return Ok(()),
                },
            }
        }
    }

    /// Invokes the operations that react to a fault or a reply. A plan starts an operation at a time, and only a later
    /// time orders it after that event.
    fn invoke_unscheduled(&mut self) -> Result<(), TestError> {
        self.idle_for(INSTANT)?;
        self.invoke_redirects();
        while let Some((thread, invocation)) = self.generator.next_unscheduled(&self.threads) {
            self.invoke_in_main_phase(thread, invocation);
        }
        Ok(())
    }

    fn invoke_redirects(&mut self) {
        while let Some((thread, invocation)) = self.redirects.next(&self.threads) {
            self.invoke(thread, invocation);
        }
    }

    /// Handles the replies after the main phase, and redirects operations until there is room for a new one.
    fn redirect(&mut self) -> Result<(), TestError> {
        loop {
            self.handle_replies()?;
            self.invoke_redirects();
            if !self.redirects.is_full() {
                return Ok(());
            }
            self.turn(None)?;
        }
    }

    fn inject_for_nemesis(&mut self, action: NemesisAction) -> Result<(), TestError> {
        let recorded = self.testbed.record_step(ScenarioAction::Fault(action.clone()));
        self.ledger.on_nemesis_action(recorded, &action, &mut self.testbed);
        self.generator.on_fault();
        self.redirects.on_fault();
        self.injector.inject(&mut self.testbed, action)
    }

    /// Heals all faults, lets the nodes recover, and performs the final operations.
    fn run_final_phase(&mut self) -> Result<(), TestError> {
        self.testbed.router.take_sent(false);
        self.testbed.log.main_phase = self.testbed.log.requests.len();
        let end = (self.testbed.elapsed(), self.testbed.recorder.history.ops().len());
        self.testbed.recorder.recording.main_phase_end = Some(end);
        self.try_majority_first()?;
        if !self.generator.has_final_phase() {
            return Ok(());
        }
        self.testbed.router.watch.on_phase(Phase::Recovering);
        // Replicas that agree only eventually get their whole time to do so.
        if self.has_final_state() || !self.recovers_quickly()? {
            self.recover()?;
        }
        // Without jitter, a message that circulates on a network without latency would stop the clock.
        let now = self.testbed.router.cluster.now();
        if self.config.has_programs() && !self.testbed.router.flood.as_ref().is_some_and(|it| it.may_be_looping(now)) {
            // Turn jitter off. It serves no purpose here, because final reads have no writes to race with, and it can
            // do harm: a final poll may call a service for each of thousands of messages. A real, warmed-up machine
            // does that within the timeout, but a simulated machine with the wake-up delays of an idle one does not.
            self.testbed.router.end_jitter();
        }
        self.testbed.router.watch.on_phase(Phase::Final);
        self.run_final_operations()?;
        self.testbed.log.final_phase = self.testbed.log.main_phase..self.testbed.log.requests.len();
        Ok(())
    }

    /// Heals all faults and waits for the recovery period.
    fn recover(&mut self) -> Result<(), TestError> {
        self.heal()?;
        self.idle_for(RECOVERY)?;
        // A node may exit long after its disk error, and is then restarted during the recovery period.
        self.await_restart()
    }

    fn heal(&mut self) -> Result<(), TestError> {
        let happened = |fault: &Fault| self.nemesis.has(*fault) || self.scenario.has_injected(*fault);
        let faults: Vec<_> = Fault::ALL.into_iter().filter(happened).collect();
        for fault in faults {
            self.injector.inject(&mut self.testbed, fault.end())?;
            self.await_restart()?;
        }
        self.testbed.router.network.end_random_faults();
        self.testbed.log.fault_free.on_network(false, self.testbed.elapsed());
        self.healed_at.get_or_insert(self.testbed.elapsed());
        Ok(())
    }

    /// Like [`Self::invoke`]. A turn is also recorded, because the history does not show it.
    fn invoke_in_main_phase(&mut self, thread: usize, invocation: Invocation) {
        if !self.config.guarantees().obeys_generator {
            let seed = invocation.value.as_int().and_then(|seed| seed.try_into().ok()).expect("a main turn has a seed");
            self.testbed.record_step(ScenarioAction::Turn { client: thread, seed });
        }
        self.invoke(thread, invocation);
    }

    /// Has the client start an invocation on a free thread.
    fn invoke(&mut self, thread: usize, invocation: Invocation) {
        self.threads.begin(thread);
        self.redirects.on_invoke(thread, &invocation);
        let completion = self.client.invoke(&mut self.testbed, thread, invocation);
        self.complete(completion);
    }

    /// Frees the thread of an invocation that has completed, and records the completion.
    fn complete(&mut self, completion: Option<Completion>) {
        let Some(Completion { thread, op, result }) = completion else { return };
        self.threads.end(thread);
        self.redirects.on_completion(thread, result, |refused| self.generator.repeat(refused));
        if let Some(op) = op {
            self.generator.on_completion(thread, &op);
            self.testbed.record(op);
        }
    }

    /// Runs the nodes and the network for the given time without invoking any operations.
    fn idle_for(&mut self, pause: Duration) -> Result<(), TestError> {
        let end = self.testbed.router.cluster.now() + pause;
        while self.testbed.router.cluster.now() < end {
            self.turn(Some(end))?;
            // A request sent by the scenario may still complete or time out during this period.
            self.handle_replies()?;
        }
        Ok(())
    }

    /// Waits until all outstanding client and nemesis operations have completed.
    fn drain(&mut self) -> Result<(), TestError> {
        loop {
            self.redirect()?;
            if self.threads.all_free() && self.injector.is_idle() {
                return Ok(());
            }
            self.turn(None)?;
        }
    }

    /// Waits until each node with a dead thread has exited or has been stopped. Only then is it among the crashes.
    fn await_dying_nodes(&mut self) -> Result<(), TestError> {
        while let Some(due) = self.testbed.router.next_stop_time() {
            self.turn(Some(due))?;
            self.handle_replies()?;
        }
        Ok(())
    }

    /// Waits until every restarted node is ready.
    fn await_restart(&mut self) -> Result<(), TestError> {
        self.handle_replies()?;
        while !self.injector.is_idle() {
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
            self.pass_checkpoint()?;
            self.stop_at_late_crash()?;
            self.injector.restart_stopped_nodes(&mut self.testbed)?;
            if self.run_due_steps()? && self.generator.has_unscheduled(&self.threads) {
                return Ok(());
            }
            self.stop_at_breakpoint()?;
            self.client.check_deadlines(&mut self.testbed)?;
            let break_at = self.next_break();
            self.client.route(&mut self.testbed, until.into_iter().chain(break_at).min())?;
            self.injector.record_fail_stops(&mut self.testbed);
            self.note_selected_faults();
            if self.testbed.router.have_all_crashed() {
                return Err(TestError::Deserted);
            }
            self.breakpoint.on_event(self.testbed.elapsed());
            let now = self.testbed.router.cluster.now();
            let is_break = break_at.is_some_and(|at| at <= now) && until.is_none_or(|until| now < until);
            if !is_break || self.testbed.router.has_replies() {
                return Ok(());
            }
        }
    }

    /// Returns the time of the next breakpoint, scenario step or check for a hanging client.
    fn next_break(&self) -> Option<Time> {
        let breaks =
            self.breakpoint.time().into_iter().chain(self.next_step()).map(|at| self.testbed.recorder.zero + at);
        breaks.chain(self.client.next_deadline()).min()
    }

    /// Dispatches each completed request to the scenario, the nemesis or the client thread that sent it.
    fn handle_replies(&mut self) -> Result<(), TestError> {
        while let Some((thread, client, reply)) = self.testbed.router.next_reply() {
            if self.scenario.awaits(client) {
                self.on_scenario_reply(client, thread, reply);
            } else if self.injector.awaits(client) {
                self.injector.on_restarted(&mut self.testbed, client, reply)?;
            } else {
                let completion = self.client.on_reply(&mut self.testbed, thread, reply);
                self.complete(completion);
            }
        }
        while let completion @ Some(_) = self.client.poll(&mut self.testbed)? {
            self.complete(completion);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
