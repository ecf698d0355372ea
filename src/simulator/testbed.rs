//! The part of a running test that its client and its nemesis share.

pub(crate) mod error;
pub(crate) mod fault_summary;
pub(crate) mod fault_timeline;
pub(crate) mod lateness;
pub(crate) mod observer;
pub(crate) mod operation_errors;
pub(crate) mod recorder;
pub(crate) mod recording;
pub(crate) mod remark;
pub(crate) mod request_log;
pub(crate) mod router;
pub(crate) mod startup;

use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::history::{Op, OpKind, Process};
use gossip_gloomers_runtime::time::Duration;

use crate::cluster::{Cluster, OutputTail, Status};
use crate::config::TestConfig;
use crate::flood::FloodWatch;
use crate::nemesis::ActiveFaults;
use crate::network::Network;
use crate::network::jitter::{Delays, stream};
use crate::scenario::ScenarioAction;
use crate::services::Services;
use crate::workload::client::TIMEOUT;
use observer::Watch;
use recorder::{Recorder, op};
use recording::PerformedStep;
use remark::Remark;
use request_log::RequestLog;
use router::Router;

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
    pub(crate) node_ids: String,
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
}

impl<'a> Testbed<'a> {
    /// Connects a cluster to a new network. No node is started yet.
    pub(crate) fn new(config: &'a TestConfig, cluster: &'a mut dyn Cluster, watch: &'a mut dyn Watch) -> Self {
        let mut network = Network::new(config.conditions(), config.seed);
        let delays = move |stream_id| Delays::new(config.jitter, config.seed, stream_id);
        network.delay(delays(4));
        if config.has_reliable_setup {
            network.lose(0.0);
            network.spare_setups();
        } else {
            network.postpone_at_random(config.late);
        }
        let node_delays = move || delays(5).with_instant_logs(config.has_instant_logs);
        cluster.delay(node_delays());
        cluster.wire(network.socket_links());
        cluster.set_processors(config.processors);
        if config.power_loss {
            cluster.lose_power_at_kills();
        }
        let (sent, received) = watch.follows_messages();
        network.log(sent, received);
        let services = Services::new(stream(config.seed, 3));
        let mut router = Router::new(network, services, &config.nodes, cluster, watch);
        let (nodes, latency) = (config.nodes.len(), Duration::from_millis(config.latency.mean_ms));
        router.flood = config.virtual_time.then(|| FloodWatch::new(nodes, latency, config));
        router.node_delays = Box::new(node_delays);
        router.allows_exit = config.allows_exit;
        router.open_client_programs(config.client_hosts().len());
        Self {
            config,
            router,
            recorder: Recorder::default(),
            log: RequestLog::default(),
            node_ids: serde_json::to_string(&config.nodes).expect("strings can be serialized"),
            delays: delays(6),
            tolerates_late_replies: config.client_timeout.is_some(),
            damage_count: 0,
            active_faults: ActiveFaults::default(),
        }
    }

    /// Returns the current time, measured from the start of the history.
    pub(crate) fn elapsed(&self) -> Duration {
        self.router.cluster.now().since(self.recorder.zero)
    }

    /// Returns the timeout for the requests of client programs and scenarios.
    pub(crate) fn client_timeout(&self) -> Duration {
        self.config.client_timeout.unwrap_or(TIMEOUT)
    }

    /// Sets the fraction of messages between servers that the network drops from now on.
    pub(crate) fn set_message_loss(&mut self, share: f64) {
        self.router.network.lose(share);
        let is_faulty = share > 0.0 || self.config.duplication > 0.0 || self.config.late > 0.0;
        self.log.fault_free.on_network(is_faulty, self.elapsed());
    }

    /// Counts the time in which the network keeps messages as a fault.
    pub(crate) fn note_kept_messages(&mut self) {
        let (network, now) = (&self.router.network, self.elapsed());
        self.log.fault_free.on_kept_messages(network.keeps_messages(), now);
        self.tolerates_late_replies |= network.keeps_messages() || network.socket_links().has_been_late();
    }

    /// Returns whether the nemesis can act on a host. A crashed host is left alone, to be reported at the end.
    pub(crate) fn is_running(&mut self, host: usize) -> bool {
        let has_dead_thread = self.router.stop_time(host).is_some();
        !self.router.is_down(host) && !has_dead_thread && self.router.cluster.status(host) == Status::Alive
    }

    /// Returns the hosts that are down although the nemesis neither killed them nor gave them a disk error,
    /// unless they were allowed to leave.
    pub(crate) fn crashes(&mut self) -> Vec<Crash> {
        let mut crashes = Vec::new();
        for (node, name) in self.config.hosts().iter().enumerate() {
            if let Status::Dead(status) = self.router.status(node)
                && !self.router.is_down(node)
                && !self.router.departed.contains(&node)
                && !self.router.cluster.has_seen_disk_error(node)
            {
                let output_tail = self.router.output_tail(node);
                let noticed = self.router.crashed_at.get(node).copied().flatten().unwrap_or(self.router.cluster.now());
                let after = noticed.since(self.recorder.zero);
                crashes.push(Crash { node: name.clone(), status, after, output_tail });
            }
        }
        crashes
    }

    /// Returns the remark on the nodes that were stopped for a dead thread, if there are any.
    pub(crate) fn remark_on_stopped_nodes(&self) -> Option<Remark> {
        let nodes: Vec<_> = self.router.stopped.keys().map(|node| self.config.nodes[*node].clone()).collect();
        if nodes.is_empty() { None } else { Some(Remark::StoppedForDeadThread(nodes)) }
    }

    /// Records a step that is about to be performed. Returns its index in the recording.
    pub(crate) fn record_step(&mut self, action: ScenarioAction) -> usize {
        let (at, history_length) = (self.elapsed(), self.recorder.history.ops().len());
        let steps = &mut self.recorder.recording.steps;
        steps.push(PerformedStep { at, history_length, action, is_idle: false });
        steps.len() - 1
    }

    /// Records a nemesis operation.
    pub(crate) fn record_nemesis(&mut self, f: &'static str, value: Value) {
        self.record_nemesis_with(f, value, Vec::new());
    }

    /// Records a nemesis operation with additional fields.
    pub(crate) fn record_nemesis_with(&mut self, f: &'static str, value: Value, extra: Vec<(Value, Value)>) {
        self.record(op(OpKind::Info, Process::Nemesis, f, value, extra));
    }

    /// Records an operation, setting its index and time.
    pub(crate) fn record(&mut self, op: Op) {
        let time = i64::try_from(self.elapsed().as_nanos()).unwrap_or(i64::MAX);
        let Recorder { history, closed, later_ops, count, .. } = &mut self.recorder;
        let op = Op { index: *count, time, ..op };
        *count += 1;

        if *closed {
            later_ops.push(op);
        } else {
            assert!(history.ops().last().is_none_or(|last| last.time <= time), "time went backwards in the history");
            self.router.watch.on_op(history.push(op));
        }
    }
}
