//! Measures how long a cluster takes to serve again after it has lost the node that served.
//!
//! The measurement needs no knowledge of the leader: it pauses each node of a small cluster in a run of its own, and
//! takes the longest outage that ended. It has a fixed seed, so every shard of a swarm gets the same result.

use std::collections::BTreeSet;

use gossip_gloomers_checker::history::{Op, OpKind, Process, txn_steps};
use gossip_gloomers_diagnosis::workers::{IsCanceled, parallel_map};
use gossip_gloomers_runtime::time::Duration;
use gossip_gloomers_simulator::runner::{
    HostResources, Outcome, RequestResult, Resume, TestConfig, TestSnapshot, Watch, execute,
};
use gossip_gloomers_simulator::scenario::{ScenarioAction, ScenarioStep};

use super::{Swarm, SwarmGenerator};

const SEED: u64 = 1;
/// The size of the cluster, if the swarm allows it.
const NODES: usize = 3;
/// The maximum number of nodes that are paused, one in each run.
const MAX_VICTIMS: usize = 7;
/// The longest wait for the first writes, and for a failover.
const MAX_WAIT: Duration = Duration::from_mins(1);
/// A run is given up after this much work, which is about ten seconds of CPU time.
const MAX_WORK: u64 = 10_000_000;

/// The load keeps asking every node about several keys, even while requests are lost in an election.
const RATE: f64 = 30.0;
const CLIENTS_PER_NODE: usize = 8;
const CLIENT_TIMEOUT: Duration = Duration::from_secs(1);

/// The number of writes that must succeed before the node is paused.
const WARM_UP_WRITES: usize = 8;
/// The interval at which a run looks at its progress.
const STEP: Duration = Duration::from_millis(100);

/// The measured failover of the node on which the generator's lengths of faults and tests were tuned.
const TUNED_FAILOVER: Duration = Duration::from_millis(750);

/// The result of the measurement. The default leaves the tests as they are.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Failover {
    /// The longest outage that ended.
    pub time: Duration,
    /// Whether only one node serves and the others refuse, so that the replies show which node leads.
    pub has_single_server: bool,
}

impl Failover {
    /// Returns the whole factor by which faults and tests are lengthened. It is rounded down, so a failover that takes
    /// less than twice [`TUNED_FAILOVER`] leaves the tests as they are.
    pub(super) fn scale(self) -> u32 {
        u32::try_from(self.time.as_millis() / TUNED_FAILOVER.as_millis()).unwrap_or(u32::MAX).max(1)
    }
}

impl Swarm {
    /// Measures how long the cluster takes to serve again after a node is paused. Returns the default without a run if
    /// the swarm has no use for that time.
    pub fn measure_failover(&self, is_canceled: &IsCanceled<'_>) -> Failover {
        let config = self.failover_test();
        if !self.should_measure_failover(&config) {
            return Failover::default();
        }

        // The leader is unknown, so each node is paused in a run of its own.
        let victims = config.nodes.iter().take(MAX_VICTIMS);
        let results =
            parallel_map(self.jobs, victims, is_canceled, |victim| Some(run_with_pause(victim, &config, is_canceled)));
        Failover {
            time: results.iter().map(|it| it.time).max().unwrap_or_default(),
            // All runs are the same until the pause, so the first one speaks for all.
            has_single_server: results.first().is_some_and(|it| it.has_single_server),
        }
    }

    /// Returns whether the swarm's tests would be scaled to a failover, and `test` is able to measure one.
    fn should_measure_failover(&self, test: &TestConfig) -> bool {
        // Only the aimed generator scales its tests, and a challenge takes its place.
        let generates_aimed_tests =
            self.generator == SwarmGenerator::Aimed && self.challenge.is_none() && self.seeds.count > 0;
        let are_faults_disabled = self.faults.as_ref().is_some_and(Vec::is_empty);
        if self.is_real || !generates_aimed_tests || are_faults_disabled {
            return false;
        }

        let may_fail_over = self.workload.descriptor().data.may_have_leader() && test.nodes.len() > 1;
        may_fail_over && test.problems().is_empty()
    }

    /// Returns a test of the swarm's programs with a steady load and no fault.
    fn failover_test(&self) -> TestConfig {
        // A generated test has the user's options applied, so it supplies the programs and the way to start them.
        let generated = self.config_by(SwarmGenerator::Classic, SEED);
        let nodes = self.nodes.as_ref().map_or(NODES, |range| NODES.clamp(*range.start(), *range.end()));
        // A client program costs a process per client.
        let clients_per_node = if generated.client.is_some() { 1 } else { CLIENTS_PER_NODE };

        let config = TestConfig {
            workload: self.workload,
            nodes: TestConfig::numbered_nodes(nodes),
            concurrency: nodes * clients_per_node,
            subject: generated.subject,
            arguments: generated.arguments,
            client: generated.client,
            durable: generated.durable,
            init_timeout: generated.init_timeout,
            processors: self.overrides.test.processors,
            rate: RATE,
            // The trial ends the test before this limit, after two waits at most.
            time_limit: 3 * MAX_WAIT,
            client_timeout: Some(CLIENT_TIMEOUT),
            virtual_time: true,
            seed: SEED,
            ..TestConfig::default()
        };
        // The default jitter depends on the clock and the programs, so it is set last.
        TestConfig { jitter: config.default_jitter(), ..config }
    }
}

/// Runs the test in which one node is paused. The time is zero if the test cannot run or the outage never ends.
fn run_with_pause(victim: &str, config: &TestConfig, is_canceled: &IsCanceled<'_>) -> Failover {
    let mut trial = FailoverTrial {
        victim,
        config,
        is_canceled,
        writes: 0,
        paused_at: None,
        clients_since_pause: BTreeSet::new(),
        outage: None,
    };
    let Ok(outcome) = execute(config, &HostResources::default(), &mut trial) else { return Failover::default() };
    Failover {
        time: trial.outage.unwrap_or_default(),
        has_single_server: trial.paused_at.is_some_and(|pause| has_single_server(&outcome, pause)),
    }
}

/// Returns whether one node served all writes before the pause, while others refused theirs.
fn has_single_server(outcome: &Outcome, paused_at: Duration) -> bool {
    let writes = outcome.requests.requests.iter().filter(|it| it.is_write && it.ended < paused_at);
    // Before the first success, a refusal may only mean that there is no leader yet.
    let since_first_success: Vec<_> = writes.skip_while(|it| !it.result.is_served()).collect();

    let served = since_first_success.iter().filter(|it| it.result.is_served());
    let servers: BTreeSet<_> = served.filter_map(|it| it.node).collect();
    let has_refusal = since_first_success.iter().any(|it| it.result == RequestResult::Refused);
    servers.len() == 1 && has_refusal
}

/// Pauses a node once the cluster serves, and ends the test once it serves again.
struct FailoverTrial<'a> {
    victim: &'a str,
    config: &'a TestConfig,
    is_canceled: &'a IsCanceled<'a>,
    /// The number of writes that have succeeded.
    writes: usize,
    paused_at: Option<Duration>,
    /// The processes that have invoked an operation since the pause.
    clients_since_pause: BTreeSet<u64>,
    outage: Option<Duration>,
}

impl FailoverTrial<'_> {
    /// Counts a successful write. The first one that was invoked after the pause ends the outage.
    fn record_write(&mut self, client: u64, completed_at: Duration) {
        self.writes += 1;
        let Some(paused_at) = self.paused_at else { return };
        if self.outage.is_none() && self.clients_since_pause.contains(&client) {
            self.outage = Some(completed_at.saturating_sub(paused_at));
        }
    }

    /// Returns the step of a scenario that pauses the victim at this time.
    fn pause_step(&self, at: Duration) -> ScenarioStep {
        let nodes = &self.config.nodes;
        let pause = ScenarioAction::parse(&format!("pause {}", self.victim), nodes).expect("the victim is a node");
        ScenarioStep::of(at, pause, nodes)
    }
}

impl Watch for FailoverTrial<'_> {
    /// Records the invocations after the pause, and the successful writes.
    fn on_op(&mut self, op: &Op) {
        let Process::Client(client) = op.process else { return };
        if op.kind == OpKind::Invoke && self.paused_at.is_some() {
            self.clients_since_pause.insert(client);
        }

        // Only a write shows that the cluster serves, because a follower may answer reads without a leader.
        if op.kind == OpKind::Ok && is_write(op) {
            self.record_write(client, Duration::from_nanos(op.time.unsigned_abs()));
        }
    }

    fn first_stop(&self) -> Option<Duration> {
        Some(STEP)
    }

    /// Waits for the warm-up, pauses the victim, and waits for the failover. Each wait lasts at most [`MAX_WAIT`].
    fn on_stop(&mut self, &TestSnapshot { at, .. }: &TestSnapshot) -> Resume {
        let waiting_since = self.paused_at.unwrap_or(Duration::ZERO);
        if self.outage.is_some() || at >= waiting_since + MAX_WAIT {
            return Resume::End;
        }
        let is_pause_due = self.paused_at.is_none() && self.writes >= WARM_UP_WRITES;
        if !is_pause_due {
            return Resume::Until(Some(at + STEP));
        }

        self.paused_at = Some(at);
        Resume::Do(self.pause_step(at))
    }

    fn is_interrupted(&self) -> bool {
        (self.is_canceled)()
    }

    fn work_limit(&self) -> Option<u64> {
        Some(MAX_WORK)
    }
}

fn is_write(op: &Op) -> bool {
    if op.f != "txn" {
        return matches!(&*op.f, "write" | "cas" | "send");
    }
    txn_steps(&op.value).any(|step| step.is_write())
}
