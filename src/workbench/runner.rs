//! One test from start to end (protocol §5), over any [`Cluster`].
//!
//! Single-threaded, without a clock of its own: the seed and the behavior of the nodes decide everything.

mod command;
mod config;
mod convergence;
mod fault_free_period;
mod faults;
mod greeting;
mod lateness;
mod operation_errors;
mod outcome;
mod remark;
mod request_log;
mod router;
mod staleness;
mod stepping;
mod subject;
mod throughput;
mod workers;

use std::rc::Rc;

use chacha20::ChaCha8Rng;

use crate::cluster::crash_output::{data_races, excerpt};
use crate::cluster::{Cluster, OutputTail, Status};
use crate::generator::{MainPhase, Step};
use crate::history::Op;
use crate::nemesis::{Fault, Nemesis};
use crate::network::jitter::{Delays, stream};
use crate::network::{Death, Muted, Network};
use crate::services::Services;
use crate::workload::client::{ClientReply, Request, Schema, TimeoutHints};
use crate::workload::{FinalStep, Workload};
use faults::Restart;
use gossip_gloomers_runtime::time::Duration;
use greeting::Greeting;
use router::Router;
use stepping::Stepping;
use workers::{Recorder, Workers};

pub use config::{MAX_NODES, Problem, Rules, TestConfig, requirement};
pub use convergence::{Convergence, Difference};
pub use lateness::Lateness;
pub use operation_errors::OperationErrors;
pub use outcome::{Crash, Extended, Outcome, TestError};
pub use remark::{OverlapRemedy, Remark};
pub use request_log::{RequestLog, RequestRecord, RequestResult};
pub use staleness::StaleReader;
pub use stepping::{Moment, Resume};
pub use subject::{Host, Subject};
pub use throughput::Throughput;

/// The pause between the last heal and the final operations.
pub const RECOVERY: Duration = Duration::from_secs(10);
/// How often to look for nodes that have died before they answered `init`.
const STATUS_INTERVAL: Duration = Duration::from_millis(100);
/// How soon to ask the workload again when no free thread may perform any operation.
const ASK_AGAIN: Duration = Duration::from_millis(1);

/// The answer to `init`.
const INIT_OK: Schema = Schema { kind: "init_ok", fields: &[] };

/// A phase of a test.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Phase {
    /// Nodes start and answer `init`.
    Starting,
    /// Clients send what the workload needs first.
    SettingUp,
    /// Operations until the time limit, and the completion of outstanding ones.
    Main,
    /// Faults are healed, and clients are idle.
    Recovering,
    /// Final operations.
    Final,
    /// Nodes are killed.
    Ending,
}

/// An observer of a test.
pub trait Watch {
    /// The test enters a phase.
    fn on_phase(&mut self, _phase: Phase) {}
    /// A line was added to the history.
    fn on_op(&mut self, _op: &Op) {}
    /// A node printed a line that mutes it.
    fn on_muted(&mut self, _muted: &Muted) {}
    /// A node ended by itself.
    fn on_death(&mut self, _node: &str, _status: &str, _last_words: &OutputTail) {}
    /// When the test stops first, to ask how to go on.
    fn first_stop(&self) -> Option<Duration> {
        None
    }
    /// The test has stopped; it asks until it may go on.
    fn on_stop(&mut self, _moment: &Moment) -> Resume {
        Resume::Until(None)
    }
    /// A request of the scenario or of the prompt has been answered.
    fn on_answer(&mut self, _node: &str, _answer: &str) {}
    /// Whether the test is to end now.
    fn is_interrupted(&self) -> bool {
        false
    }
    /// The counted work after which the test is stopped, in the units of [`Cluster::work`].
    fn work_limit(&self) -> Option<u64> {
        None
    }
    /// Whether [`Watch::on_message`] is called for messages when they are sent, and when they are received.
    fn follows_messages(&self) -> (bool, bool) {
        (false, false)
    }
    /// A message was sent or received.
    fn on_message(&mut self, _line: &str) {}
}

/// An observer that does nothing.
#[derive(Debug, Default)]
pub struct Unwatched;

impl Watch for Unwatched {}

/// Runs one test to its end. Starts the nodes; after a failure, the owner of the cluster ends those that still run.
pub fn run(config: &TestConfig, cluster: &mut dyn Cluster, watch: &mut dyn Watch) -> Result<Outcome, TestError> {
    let mut outcome = run_as_far_as_possible(config, cluster, watch)?;
    outcome.cut_short.take().map_or(Ok(outcome), Err)
}

/// Builds the cluster of a test and runs the test on it, as far as possible.
pub fn execute(config: &TestConfig, host: &Host<'_>, watch: &mut dyn Watch) -> Result<Outcome, TestError> {
    run_as_far_as_possible(config, &mut *config.cluster(host)?, watch)
}

/// As [`run`], but a test that is cut short after its first operation has an outcome, too.
fn run_as_far_as_possible(
    config: &TestConfig,
    cluster: &mut dyn Cluster,
    watch: &mut dyn Watch,
) -> Result<Outcome, TestError> {
    let mut workload = config.workload.begin(&config.workload_options());
    workload.fits(config.nodes.len(), config.concurrency).map_err(TestError::InvalidConfig)?;
    let mut network = Network::new(config.conditions(), config.seed);
    let delays = |number| Delays::new(config.jitter, config.seed, number);
    network.delay(delays(4));
    cluster.delay(delays(5));
    cluster.wire(network.wires());
    cluster.set_processors(config.processors);
    if config.power_loss {
        cluster.lose_power_at_kills();
    }
    let (sent, received) = watch.follows_messages();
    network.log(sent, received);
    let services = Services::new(stream(config.seed, 3));
    let router = Router::new(network, services, &config.nodes, cluster, watch);
    let workers = Workers::new(config.concurrency);
    let nemesis = Nemesis::new(&config.nemesis);
    let (rng, nemesis_rng) = (stream(config.seed, 1), stream(config.seed, 2));
    let recorder = Recorder::default();
    let throughput = Throughput::asked(config.rate, config.time_limit, config.concurrency);
    let restart = Restart::default();
    let stepping = Stepping::new(config.scenario.clone(), router.watch.first_stop());
    let delays = delays(6);
    let mut test = Test {
        config,
        workload,
        router,
        recorder,
        log: RequestLog::default(),
        workers,
        nemesis,
        restart,
        stepping,
        throughput,
        rng,
        nemesis_rng,
        delays,
    };
    test.plan_messages();
    test.start()?;
    test.set_up()?;
    let outcome = test.run_operations()?;
    for node in 0..config.nodes.len() {
        cluster.kill(node);
    }
    Ok(outcome)
}

struct Test<'a> {
    config: &'a TestConfig,
    workload: Box<dyn Workload>,
    router: Router<'a>,
    recorder: Recorder,
    log: RequestLog,
    workers: Workers,
    nemesis: Nemesis,
    restart: Restart,
    stepping: Stepping,
    throughput: Throughput,
    rng: ChaCha8Rng,
    nemesis_rng: ChaCha8Rng,
    /// Of the start.
    delays: Delays,
}

impl Test<'_> {
    /// Runs all phases after the set-up.
    fn run_operations(&mut self) -> Result<Outcome, TestError> {
        let config = self.config;
        self.lose_messages(config.loss);
        let pause = self.delays.beginning();
        self.rest(pause)?;
        let has_final_state = config.workload.descriptor().data.has_final_state();
        let mut ended = self.main().and_then(|()| self.finish());
        if ended.is_ok() && config.rules.checks_progress && !has_final_state {
            self.router.watch.on_phase(Phase::Final);
            ended = self.run_fault_free_period();
        }
        let mut cut_short = ended.err().filter(|failure| !matches!(failure, TestError::Deserted));
        if let Some(failure) = cut_short.take_if(|_| self.recorder.history.ops().is_empty()) {
            return Err(failure);
        }
        let mut outcome = self.close(cut_short);
        if outcome.crashes.is_empty() && outcome.cut_short.is_none() {
            self.examine_nodes(&mut outcome, config.rules.checks_progress && has_final_state);
        }
        Ok(Outcome { requests: std::mem::take(&mut self.log), work: self.router.work(), ..outcome })
    }

    /// Starts all nodes and waits until each has answered `init`; then the clock of the history starts.
    fn start(&mut self) -> Result<(), TestError> {
        self.router.watch.on_phase(Phase::Starting);
        let begun = self.router.cluster.now();
        let mut greeting = Greeting::new(self.config.nodes.len(), begun, || self.delays.starting());
        while !greeting.is_over() {
            while let Some(node) = greeting.next(self.router.cluster.now()) {
                self.launch(node)?;
                self.router.deliver_due();
            }
            let next_look = self.router.cluster.now() + STATUS_INTERVAL;
            self.router.turn(Some(greeting.next_due().map_or(next_look, |due| due.min(next_look))))?;
            while let Some((node, client, answer)) = self.router.next_answer() {
                self.router.close_client(client);
                if let Some(what) = self.init_fault(node, answer) {
                    return Err(self.unready(node, what));
                }
                greeting.on_answer(node);
            }
            self.refuse_lost("init", &greeting)?;
        }
        self.recorder.zero = self.router.cluster.now();
        Ok(())
    }

    /// Starts a node and sends `init` from a new client; returns the client.
    fn launch(&mut self, node: usize) -> Result<usize, TestError> {
        let quote = |name: &String| serde_json::Value::from(name.as_str()).to_string();
        let name = &self.config.nodes[node];
        self.router.cluster.start(node).map_err(|source| TestError::Start { node: name.clone(), source })?;
        let (id, ids) = (quote(name), self.config.nodes.iter().map(quote).collect::<Vec<_>>().join(","));
        let body = format!("{{\"type\":\"init\",\"node_id\":{id},\"node_ids\":[{ids}]}}");
        let client = self.router.open_client(node, node);
        self.router.ask(client, &Request { body, reply: INIT_OK, timeout: self.config.init_timeout });
        Ok(client)
    }

    /// Opens one more client for each node, which sends the workload's set-up request.
    fn set_up(&mut self) -> Result<(), TestError> {
        self.router.watch.on_phase(Phase::SettingUp);
        let clients: Vec<usize> =
            (0..self.config.nodes.len()).map(|node| self.router.open_client(node, node)).collect();
        let Some(request) = self.workload.set_up(&self.config.nodes) else { return Ok(()) };
        let asked = request.reply.kind.trim_end_matches("_ok");
        let begun = self.router.cluster.now();
        let mut greeting = Greeting::new(clients.len(), begun, || self.delays.setting_up());
        while !greeting.is_over() {
            while let Some(node) = greeting.next(self.router.cluster.now()) {
                self.router.ask(clients[node], &request);
            }
            self.router.turn(greeting.next_due())?;
            while let Some((node, _, answer)) = self.router.next_answer() {
                if let Err(reason) = answer.in_shape(|members| request.reply.fault(members)) {
                    return Err(self.unready(node, reason.of_request(asked)));
                }
                greeting.on_answer(node);
            }
            self.refuse_lost(asked, &greeting)?;
        }
        Ok(())
    }

    /// Fails if a node whose answer is awaited never will, since it is muted or has ended.
    fn refuse_lost(&mut self, asked: &str, greeting: &Greeting) -> Result<(), TestError> {
        for node in greeting.awaited() {
            if let Some(muted) = self.router.network.muted_now(node) {
                return Err(self.unready(node, format!("can never answer {asked}: {}", muted.in_words())));
            }
            if let Status::Dead(status) = self.router.cluster.status(node) {
                let stray = self.router.stray(node).map(|stray| format!("; {stray}")).unwrap_or_default();
                return Err(self.blame(node, format!("ended ({status}) before it answered {asked}{stray}")));
            }
        }
        Ok(())
    }

    /// What is wrong with the reply to `init`, as a predicate that follows the node's name; only its type matters
    /// (protocol §1.6).
    fn init_fault(&self, node: usize, answer: ClientReply) -> Option<String> {
        let says_nothing = |silence: &TimeoutHints| silence.stray.is_none() && silence.unfinished.is_none();
        let is_silent = matches!(&answer, ClientReply::TimedOut(silence) if says_nothing(silence));
        let reason = answer.in_shape(|members| INIT_OK.wrong_type(members)).err()?;
        let printed = !self.router.cluster.output_tail(node).stdout.is_empty();
        let hint = match (is_silent, printed) {
            (true, false) => {
                "; it has printed nothing: is stdout flushed? If it only needs longer, say --init-timeout SECONDS"
            }
            (true, true) => "; if it only needs longer, say --init-timeout SECONDS",
            (false, _) => "",
        };
        let held_up = self.router.cluster.held_up(node).map(|what| format!("; {what}"));
        Some(reason.of_request("init") + held_up.as_deref().unwrap_or(hint))
    }

    fn main(&mut self) -> Result<(), TestError> {
        self.router.watch.on_phase(Phase::Main);
        let nemesis = (self.nemesis.streams(), self.config.nemesis_interval);
        let mut phase = MainPhase::new(self.config.rate, nemesis, self.config.time_limit, self.router.cluster.now());
        loop {
            self.handle_replies()?;
            let now = self.router.cluster.now();
            self.throughput.lasted = phase.began().map_or(Duration::ZERO, |began| now.since(began));
            let step = phase.next(now, &self.workers.threads, self.restart.is_over(), &mut self.nemesis_rng);
            match step {
                Step::Client => {
                    let next = self.workload.next(&self.workers.threads, now, &mut self.rng);
                    if let Some((thread, invocation)) = next {
                        self.throughput.on_begin(phase.client_due(), phase.began(), now);
                        phase.dispatched(step, now, &mut self.rng);
                        self.begin(thread, invocation);
                    } else {
                        self.turn(Some(now + ASK_AGAIN))?;
                        self.throughput.on_busy(now, self.router.cluster.now());
                    }
                }
                Step::Nemesis(stream) => {
                    phase.dispatched(step, now, &mut self.nemesis_rng);
                    let action = self.nemesis.next_action(stream, self.config.nodes.len(), &mut self.nemesis_rng);
                    self.recorder.faults.push((now.since(self.recorder.zero), action.clone()));
                    self.inject(action)?;
                }
                Step::Wait(until) => {
                    let due = phase.client_due().filter(|_| !self.workers.threads.any_free());
                    self.turn(until)?;
                    if let Some(due) = due {
                        self.throughput.on_busy(due.max(now), self.router.cluster.now());
                    }
                }
                Step::Over => match self.stepping.awaited() {
                    Some(due) => self.turn(Some(self.recorder.zero + due))?,
                    None => return Ok(()),
                },
            }
        }
    }

    /// Heals all faults, pauses, and performs the final operations.
    fn finish(&mut self) -> Result<(), TestError> {
        self.log.main_phase = self.log.requests.len();
        if !self.workload.has_final_phase() {
            return Ok(());
        }
        self.router.watch.on_phase(Phase::Recovering);
        self.recover()?;
        if matches!(self.config.subject, Subject::Program(_)) {
            // Final reads have no writes to race with. A final poll may call a service for each of thousands of
            // messages, which a warm machine does within the time-out, and one with the delays of an idle one does not.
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

    /// Runs the network without operations for this long.
    fn rest(&mut self, pause: Duration) -> Result<(), TestError> {
        let rested = self.router.cluster.now() + pause;
        while self.router.cluster.now() < rested {
            self.turn(Some(rested))?;
            // A scenario's request may be answered, or time out, only now.
            self.handle_replies()?;
        }
        Ok(())
    }

    /// The nodes that are dead although the nemesis has not killed them.
    fn crashes(&mut self) -> Vec<Crash> {
        let mut crashes = Vec::new();
        for (node, name) in self.config.nodes.iter().enumerate() {
            if let Status::Dead(status) = self.router.cluster.status(node)
                && !self.router.down[node]
            {
                let output_tail = self.router.cluster.output_tail(node);
                let noticed = self.router.died[node].unwrap_or(self.router.cluster.now());
                let after = noticed.since(self.recorder.zero);
                crashes.push(Crash { node: name.clone(), status, after, output_tail });
            }
        }
        crashes
    }

    /// Finds dead nodes and closes the history. Nothing that happens afterwards is in the history, the journal or the
    /// message counts.
    fn close(&mut self, cut_short: Option<TestError>) -> Outcome {
        self.router.watch.on_phase(Phase::Ending);
        let crashes = self.crashes();
        let is_exact = self.config.virtual_time && self.router.cluster.is_exact();
        let mut remarks =
            Vec::from_iter((is_exact && self.config.subject.program().is_some()).then_some(Remark::Exact));
        let Router { cluster, network, .. } = &self.router;
        let reported = cluster.remarks().into_iter().chain(network.traces()).chain(network.borrowed_names());
        remarks.extend(reported.map(Remark::Reported));
        let death = |Crash { node, status, after, output_tail }: &Crash| Death {
            at: self.recorder.zero + *after,
            node: node.as_str().into(),
            status: status.clone(),
            wrote: excerpt(&output_tail.stderr),
        };
        let deaths = crashes.iter().map(death).collect();
        self.router.network.log(false, false);
        self.recorder.closed = true;
        let stale = self.router.services.stale_reads();
        let outdated = stale.map(|(node, read)| StaleReader::of(node, read, self.recorder.zero)).collect();
        let stderr = self.config.nodes.iter().enumerate().map(|(node, name)| {
            let written = self.router.cluster.stderr(node);
            (Rc::from(name.as_str()), written)
        });
        let stderr = stderr.filter(|(_, stderr)| !stderr.times.is_empty()).collect();
        let journal = self.router.network.take_journal(self.recorder.zero).with_deaths(deaths).with_stderr(stderr);
        let transfers = self.router.cluster.transfers();
        let messages = self.router.network.counts().all.msg + journal.unheard().len();
        let journal = journal.with_transfers(&self.config.nodes, messages, &transfers);
        if self.config.nemesis.contains(&Fault::Partition) && journal.shows_no_partition(self.config.nodes.len()) {
            remarks.push(Remark::PartitionsDroppedNothing);
        }
        let extended = Extended {
            seed: self.config.seed,
            virtual_time: self.config.virtual_time,
            is_exact,
            is_repeatable: is_exact && cut_short.is_none() && self.stepping.keeps_to(&self.config.scenario),
            delivery: self.config.delivery,
            throughput: self.throughput.clone(),
            lateness: self.router.lateness.clone(),
            muted: self.router.network.muted().to_vec(),
            unread: self.router.network.unread().to_vec(),
            races: data_races(journal.stderr()),
            errors: std::mem::take(&mut self.recorder.errors),
            outdated,
            convergence: None,
            cut_short: cut_short.as_ref().map(ToString::to_string),
            remarks,
            sent: self.stepping.sent().map(str::to_owned).collect(),
            cause: None,
            faults: std::mem::take(&mut self.recorder.faults),
        };
        Outcome {
            cut_short,
            history: std::mem::take(&mut self.recorder.history),
            counts: self.router.network.counts(),
            crashes,
            journal,
            extended,
            ..Outcome::default()
        }
    }

    /// Waits for the outstanding operations of clients and nemesis.
    fn drain(&mut self) -> Result<(), TestError> {
        loop {
            self.handle_replies()?;
            if self.workers.threads.all_free() && self.restart.is_over() {
                return Ok(());
            }
            self.turn(None)?;
        }
    }

    fn handle_replies(&mut self) -> Result<(), TestError> {
        while let Some((thread, client, answer)) = self.router.next_answer() {
            if self.stepping.asked(client) {
                self.on_answer(client, thread, answer);
            } else if self.restart.awaits(client) {
                self.on_restarted(client, answer)?;
            } else {
                self.on_reply(thread, answer);
            }
        }
        Ok(())
    }

    /// The error of a node that is not ready, which also says if the node has died.
    fn unready(&mut self, node: usize, mut what: String) -> TestError {
        if let Status::Dead(status) = self.router.cluster.status(node) {
            what = format!("{what}; it has died ({status})");
        }
        self.blame(node, what)
    }

    fn blame(&self, node: usize, what: String) -> TestError {
        let output_tail = self.router.cluster.output_tail(node);
        TestError::Unready { node: self.config.nodes[node].clone(), what, output_tail }
    }
}

#[cfg(test)]
mod tests;
