//! The part of a running test that its client and its nemesis share.

pub(crate) mod closing;
pub(crate) mod error;
pub(crate) mod fault_summary;
pub(crate) mod fault_timeline;
mod inspection;
pub(crate) mod lateness;
pub(crate) mod observer;
pub(crate) mod operation_errors;
mod planned_faults;
pub(crate) mod recorder;
pub(crate) mod recording;
pub(crate) mod remark;
pub(crate) mod request_log;
pub(crate) mod router;
pub(crate) mod staleness;
pub(crate) mod startup;

use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::history::{Op, OpKind, Process};
use gossip_gloomers_runtime::time::{Duration, Time};

use crate::cluster::assertions::ViolationCounter;
use crate::cluster::facts::FactChecker;
use crate::cluster::{Cluster, OutputTail, Status};
use crate::config::TestConfig;
use crate::nemesis::ActiveFaults;
use crate::network::jitter::{Delays, stream};
use crate::network::{LoggedMessages, Network, Transfer};
use crate::scenario::ScenarioAction;
use crate::services::Services;
use crate::workload::client::TIMEOUT;
use observer::{Phase, Watch};
use recorder::{Recorder, op};
use remark::Remark;
use request_log::RequestLog;
use router::Router;

/// The IDs of the testbed's random streams.
const SERVICES_STREAM: u64 = 3;
const NETWORK_JITTER_STREAM: u64 = 4;
const NODE_JITTER_STREAM: u64 = 5;
const STARTUP_JITTER_STREAM: u64 = 6;

/// A node that exited or crashed before the end of the test.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Crash {
    /// The node's ID.
    pub node: String,
    /// A description of the exit status, or of the dead thread for which the node was stopped.
    pub status: String,
    /// When the crash was detected, measured from the start of the history.
    pub after: Duration,
    /// The last lines of the node's output.
    pub output_tail: OutputTail,
}

/// The system under test with its network, and the records of the test.
pub(crate) struct Testbed<'a> {
    pub(crate) config: &'a TestConfig,
    pub(crate) router: Router<'a>,
    pub(crate) recorder: Recorder,
    pub(crate) log: RequestLog,
    /// The IDs of all nodes as a JSON array, which every `init` contains.
    node_ids: String,
    /// The simulated delays of the startup and setup phases.
    pub(crate) delays: Delays,
    /// Whether a client stays open after it is replaced, so that a late reply to it does not mute the node. Nodes are
    /// written for Maelstrom's timeouts, and cannot know that `--client-timeout` has changed them. Nor can a node that
    /// waits for a stalled disk withdraw the replies that it has already prepared, and a node that answers
    /// an old message cannot know its age.
    pub(crate) tolerates_late_replies: bool,
    /// The number of times that a node's files have been damaged.
    pub(crate) damage_count: u64,
    pub(crate) active_faults: ActiveFaults,
    /// Present only if the cluster is one of the workbench's own and collects assertions.
    pub(crate) violation_counter: Option<ViolationCounter>,
    /// The socket transfers that have been taken from the cluster.
    transfers: Vec<Transfer>,
}

impl<'a> Testbed<'a> {
    /// Connects a cluster to a new network. No node is started yet.
    pub(crate) fn new(config: &'a TestConfig, cluster: &'a mut dyn Cluster, watch: &'a mut dyn Watch) -> Self {
        let mut network = create_network(config);
        let (sent, received) = watch.follows_messages();
        network.log(LoggedMessages { sent, received });

        let node_delays = move || {
            Delays::new(config.jitter, config.seed, NODE_JITTER_STREAM).with_instant_logs(config.has_instant_logs)
        };
        cluster.delay(node_delays());
        cluster.wire(network.socket_links());
        cluster.set_processors(config.processors);
        if config.power_loss {
            cluster.lose_power_at_kills();
        }

        let services = Services::new(stream(config.seed, SERVICES_STREAM));
        let mut router = Router::new(config, network, services, cluster, watch, Box::new(node_delays));
        router.open_client_programs(config.client_hosts().len());

        Self {
            config,
            router,
            recorder: Recorder::default(),
            log: RequestLog::default(),
            node_ids: serde_json::to_string(&config.nodes).expect("strings can be serialized"),
            delays: Delays::new(config.jitter, config.seed, STARTUP_JITTER_STREAM),
            tolerates_late_replies: config.client_timeout.is_some(),
            damage_count: 0,
            active_faults: ActiveFaults::default(),
            violation_counter: None,
            transfers: Vec::new(),
        }
    }

    /// Returns the current time on the cluster's clock.
    pub(crate) fn now(&self) -> Time {
        self.router.cluster.now()
    }

    /// Returns the current time, measured from the start of the history.
    pub(crate) fn elapsed(&self) -> Duration {
        self.now().since(self.recorder.zero)
    }

    /// Returns the start of the history on the cluster's clock.
    pub(crate) const fn zero(&self) -> Time {
        self.recorder.zero
    }

    /// Makes the current time the start of the history.
    pub(crate) fn start_history(&mut self) {
        self.recorder.zero = self.now();
    }

    /// Tells the observer that a phase begins.
    pub(crate) fn enter_phase(&mut self, phase: Phase) {
        self.router.watch.on_phase(phase);
    }

    /// Records the ID of the first message after the setup.
    pub(crate) fn end_setup(&mut self) {
        self.recorder.recording.first_timed_message = self.router.network.next_id();
    }

    /// Records how many nodes have reported a leading role so far.
    pub(crate) fn record_leaders(&mut self) {
        self.recorder.recording.leaders = self.facts().as_ref().map_or(0, FactChecker::leaders);
    }

    /// Marks the end of the main phase in the records, and stops collecting messages for the aimed nemesis.
    pub(crate) fn end_main_phase(&mut self) {
        self.router.stop_collecting_sent();
        self.log.end_main_phase();
        self.recorder.end_main_phase(self.elapsed());
    }

    /// Returns the checker of the facts that the programs report, if they can report any.
    pub(crate) fn facts(&self) -> Option<FactChecker> {
        self.router.cluster.facts()
    }

    /// Returns the timeout for the requests of client programs and scenarios.
    pub(crate) fn client_timeout(&self) -> Duration {
        self.config.client_timeout.unwrap_or(TIMEOUT)
    }

    /// Sets the fraction of messages between servers that the network drops from now on.
    pub(crate) fn set_message_loss(&mut self, share: f64) {
        self.router.network.lose(share);
        let is_faulty = share > 0.0 || self.config.repeats_or_postpones_at_random();
        self.log.fault_free.on_network(is_faulty, self.elapsed());
    }

    /// Starts the random loss and lateness of messages that the test's options ask for.
    pub(crate) fn begin_random_faults(&mut self) {
        self.set_message_loss(self.config.loss);
        self.router.network.postpone_at_random(self.config.late);
    }

    /// Ends the random loss, duplication and lateness of messages.
    pub(crate) fn end_random_faults(&mut self) {
        self.router.network.end_random_faults();
        self.log.fault_free.on_network(false, self.elapsed());
    }

    /// Returns whether no fault was active during the last `duration`.
    pub(crate) fn has_been_fault_free_for(&self, duration: Duration) -> bool {
        let now = self.elapsed();
        self.log.fault_free.covers(now..now, duration)
    }

    /// Like [`Self::has_been_fault_free_for`], but a fault that began at this very instant counts too.
    pub(crate) fn is_still_fault_free_after(&self, duration: Duration) -> bool {
        let now = self.elapsed();
        self.log.fault_free.covers(now..now + Duration::from_nanos(1), duration)
    }

    /// Interrupts the current fault-free period, for a fault without a duration.
    pub(crate) fn note_instant_fault(&mut self) {
        self.log.fault_free.on_instant(self.elapsed());
    }

    /// Interrupts the fault-free period while the network keeps messages back, and when a step has just hit a message
    /// that it selected by its type. Once anything has been late, clients tolerate late replies for good, because a
    /// node cannot know the age of the message that it answers.
    pub(crate) fn note_message_faults(&mut self) {
        let keeps_messages = self.router.network.keeps_messages();
        self.log.fault_free.on_kept_messages(keeps_messages, self.elapsed());
        if keeps_messages || self.router.network.socket_links().has_been_late() {
            self.tolerates_late_replies = true;
        }
        if self.router.network.take_selected_fault() {
            self.note_instant_fault();
        }
    }

    /// Returns whether the nemesis can act on a host. A crashed host is left alone, to be reported at the end. So
    /// is a host with a dead thread, which must not be killed or paused while it has time to exit by itself.
    pub(crate) fn is_running(&mut self, host: usize) -> bool {
        let has_dead_thread = self.router.stop_time(host).is_some();
        !self.router.is_down(host) && !has_dead_thread && self.router.cluster.status(host) == Status::Alive
    }

    /// Returns a record for each host that has crashed. A dead host has not crashed if the nemesis killed it, if it was
    /// given a disk error, or if it was allowed to leave.
    pub(crate) fn crashes(&mut self) -> Vec<Crash> {
        let mut crashes = Vec::new();
        for (host, name) in self.config.hosts().iter().enumerate() {
            let Status::Dead(status) = self.router.status(host) else { continue };
            if self.router.is_end_excused(host) {
                continue;
            }

            let output_tail = self.router.output_tail(host);
            let noticed_at = self.router.crash_time(host).unwrap_or(self.now());
            crashes.push(Crash { node: name.clone(), status, after: noticed_at.since(self.zero()), output_tail });
        }
        crashes
    }

    pub(crate) fn has_crashes(&mut self) -> bool {
        !self.crashes().is_empty()
    }

    /// Returns the remark on the nodes that were stopped for a dead thread, if there are any.
    pub(crate) fn remark_on_stopped_nodes(&self) -> Option<Remark> {
        let nodes: Vec<_> = self.router.stopped.keys().map(|node| self.config.nodes[*node].clone()).collect();
        if nodes.is_empty() { None } else { Some(Remark::StoppedForDeadThread(nodes)) }
    }

    /// Records a step that is about to be performed. Returns its index in the recording.
    pub(crate) fn record_step(&mut self, action: ScenarioAction) -> usize {
        self.recorder.record_step(action, self.elapsed())
    }

    /// Records a nemesis operation.
    pub(crate) fn record_nemesis(&mut self, f: &'static str, value: Value) {
        self.record_nemesis_with(f, value, Vec::new());
    }

    /// Records the invocation and the completion of a nemesis operation `f` that stands for a node's own exit.
    pub(crate) fn record_exit(&mut self, f: &'static str, node: usize, outcome: &'static str) {
        let name = Value::str(self.config.nodes[node].as_str());
        self.record_nemesis(f, Value::Nil);
        self.record_nemesis(f, Value::Map(vec![(name, Value::keyword(outcome))]));
    }

    /// Records a nemesis operation with additional fields.
    pub(crate) fn record_nemesis_with(&mut self, f: &'static str, value: Value, extra: Vec<(Value, Value)>) {
        self.record(op(OpKind::Info, Process::Nemesis, f, value, extra));
    }

    /// Records an operation, setting its index and time.
    pub(crate) fn record(&mut self, op: Op) {
        if let Some(entry) = self.recorder.record(op, self.elapsed()) {
            self.router.watch.on_op(entry);
        }
    }
}

/// Creates the network of a test, with the faults that apply while the nodes start.
fn create_network(config: &TestConfig) -> Network {
    let mut network = Network::new(config.conditions(), config.seed);
    network.delay(Delays::new(config.jitter, config.seed, NETWORK_JITTER_STREAM));
    network.send_old_copies(config.old_copies, config.nodes.len());
    if config.replays_at_random() {
        network.replay_at_random(config.old_copies, config.nodes.len());
    }
    if config.has_reliable_setup {
        network.lose(0.0);
        network.spare_setups();
    } else {
        network.postpone_at_random(config.late);
    }
    network
}
