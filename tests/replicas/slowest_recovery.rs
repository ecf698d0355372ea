//! Searches for the slowest recovery from faults, and tests it against the bounds of `docs/nodes.md`.
//!
//! A slow recovery needs a quiet cluster that loses several messages at the worst moments, which random plans rarely
//! achieve. Each seed therefore takes the slowest of some random plans, changes it a little at a time, and keeps the
//! changes that do not speed the recovery up. The search knows nothing about the protocol.

use std::time::Duration;

use gossip_gloomers::gossip::Settings;
use gossip_gloomers::nodes::Kafka;
use serde_json::{Value, json};
use test_support::cluster::NodeCluster;
use test_support::rng::Rng;

use crate::convergence::RECOVERY;
use crate::faults::{LastingCut, block};
use crate::lasting_cuts;
use crate::network::{Action, Cluster, Network};
use crate::plans::{Ending, Plan};
use crate::seeds::each_seed;

const fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

/// The longest time that a cluster may take to recover from a plan with this ending, if its latency is at most
/// `max_latency`.
#[derive(Debug, Clone, Copy)]
struct Promise {
    ending: Ending,
    max_latency: Duration,
    recovery: fn(&Plan) -> Duration,
}

const LOG_PROMISES: [Promise; 2] = [
    Promise { ending: Ending::Healed, max_latency: ms(200), recovery: |_| RECOVERY },
    Promise { ending: Ending::Healed, max_latency: ms(1000), recovery: |_| ms(15_000) },
];

/// Kafka needs further round trips to accept operations and to make them stable.
const SLOW_KAFKA_RECOVERY: Duration = Duration::from_secs(20);
const KAFKA_PROMISES: [Promise; 2] =
    [LOG_PROMISES[0], Promise { recovery: |_| SLOW_KAFKA_RECOVERY, ..LOG_PROMISES[1] }];

const LASTING_CUT_PROMISE: Promise =
    Promise { ending: Ending::LastingCut, max_latency: ms(1000), recovery: lasting_cuts::bound };

/// The highest `--max-staleness` for which the promises hold.
const MAX_STALENESS: Duration = ms(1700);

/// Each search stops once its clusters have sent this many messages, so small clusters try more plans than large ones.
const MESSAGES_PER_SEARCH: usize = 200_000;

/// A search spends its first messages on random plans, and the rest on variants of the slowest plan.
const MESSAGES_FOR_RANDOM_PLANS: usize = MESSAGES_PER_SEARCH / 5;

/// Starting a node costs about as much time as this many messages.
const MESSAGES_PER_START: usize = 10;

/// The search may go on from a plan that is this much faster than the current one, and so leave a local maximum.
const MAX_SETBACK: Duration = ms(100);

/// A cluster that has not converged after this long counts as stuck.
const NEVER: Duration = Duration::from_secs(30);

/// The time between two checks of whether a kafka cluster has converged.
const POLL_INTERVAL: Duration = ms(50);

/// The result of running a plan.
struct Outcome {
    /// The time from the last heal to convergence.
    recovery: Duration,
    messages: usize,
}

/// Runs a plan until every node holds every surviving operation.
fn run_log(plan: &Plan) -> Outcome {
    let mut cluster = Cluster::new(plan.nodes, Network::constant(plan.latency), plan.settings, Rng::new(1));
    for (wait, action) in plan.actions() {
        cluster.schedule(wait, action);
        cluster.advance(wait);
    }
    let heal = cluster.now;
    cluster.advance_until(NEVER, |cluster| cluster.oracle.have_converged(cluster.running()));
    Outcome { recovery: cluster.now.since(heal), messages: cluster.oracle.messages }
}

/// Runs a plan with a lasting cut until all nodes hold the same operations.
fn run_log_with_lasting_cut(plan: &Plan) -> Outcome {
    let mut cluster = lasting_cuts::play(plan);
    let recovery = lasting_cuts::time_to_converge(&mut cluster, lasting_cuts::bound(plan));
    Outcome { recovery, messages: cluster.messages }
}

/// Runs a plan until every kafka node returns all acknowledged messages.
fn run_kafka(plan: &Plan) -> Outcome {
    let mut cluster = kafka_cluster(plan.nodes, plan.latency, plan.settings);
    let replies = plan.play(&mut cluster, send);
    let acknowledged = replies.iter().filter(|reply| reply["type"] == "send_ok").count();
    let recovery = time_to_show(&mut cluster, acknowledged);
    Outcome { recovery, messages: cluster.messages }
}

/// Returns a cluster with a constant latency, also to the services. The nodes have disks, so a kill loses no message.
fn kafka_cluster(nodes: usize, latency: Duration, settings: Settings) -> NodeCluster<Kafka> {
    let mut cluster = NodeCluster::with_disks(nodes, latency, settings, Rng::new(1));
    cluster.min_latency = latency;
    cluster.lin_kv_delay = latency;
    cluster
}

fn send(number: usize) -> Value {
    json!({"type": "send", "key": "k", "msg": number})
}

/// Returns how long it takes until every node returns the `acknowledged` messages, and those acknowledged meanwhile.
fn time_to_show(cluster: &mut NodeCluster<Kafka>, mut acknowledged: usize) -> Duration {
    let nodes = cluster.nodes().count();
    let mut elapsed = Duration::ZERO;
    loop {
        cluster.advance(POLL_INTERVAL);
        elapsed += POLL_INTERVAL;
        // A node that waited for its start number during a fault acknowledges its messages only now.
        acknowledged += cluster.take_replies("send_ok");

        let has_converged = (0..nodes).all(|node| visible_messages(cluster, node) >= acknowledged);
        if has_converged || elapsed >= NEVER {
            return elapsed;
        }
    }
}

/// Returns how many messages a node returns now. Just after a long pause, a node does not reply at all.
fn visible_messages(cluster: &mut NodeCluster<Kafka>, node: usize) -> usize {
    cluster.send(node, json!({"type": "poll", "offsets": {"k": 0}}));
    let Some(reply) = cluster.replies.pop() else { return 0 };
    reply["msgs"]["k"].as_array().map_or(0, Vec::len)
}

/// Asserts that no plan which the search tries breaks the promise.
fn search(run: fn(&Plan) -> Outcome, promise: Promise, seed: u64) {
    let rng = &mut Rng::new(seed);
    let max_nodes = rng.one_of(&[4, 8, 16, 32, 100]);
    let nodes = 2 + rng.index(max_nodes - 1);
    let any_staleness = rng.up_to(MAX_STALENESS);
    let max_staleness = rng.one_of(&[None, None, Some(Duration::ZERO), Some(MAX_STALENESS), Some(any_staleness)]);
    let settings = Settings { max_staleness };

    let mut current = Plan::draw(nodes, promise.max_latency, settings, promise.ending, rng);
    let mut current_recovery = Duration::ZERO;
    let mut spent = 0;
    while spent < MESSAGES_PER_SEARCH {
        let plan = if spent < MESSAGES_FOR_RANDOM_PLANS {
            Plan::draw(nodes, promise.max_latency, settings, promise.ending, rng)
        } else {
            current.variant(promise.max_latency, rng)
        };
        let Outcome { recovery, messages } = run(&plan);
        assert!(recovery <= (promise.recovery)(&plan), "the recovery takes {recovery:?}: {plan:?}");

        spent += messages + MESSAGES_PER_START * nodes;
        if recovery + rng.up_to(MAX_SETBACK) >= current_recovery {
            current = plan;
            current_recovery = recovery;
        }
    }
}

#[test]
fn the_slowest_recovery_of_the_log_is_within_its_bounds() {
    each_seed("the_slowest_recovery_of_the_log_is_within_its_bounds", 4, |seed| {
        for promise in LOG_PROMISES {
            search(run_log, promise, seed);
        }
    });
}

#[test]
fn the_slowest_recovery_of_kafka_is_within_its_bounds() {
    each_seed("the_slowest_recovery_of_kafka_is_within_its_bounds", 1, |seed| {
        for promise in KAFKA_PROMISES {
            search(run_kafka, promise, seed);
        }
    });
}

#[test]
fn the_slowest_recovery_with_a_lasting_cut_is_within_its_bound() {
    each_seed("the_slowest_recovery_with_a_lasting_cut_is_within_its_bound", 3, |seed| {
        search(run_log_with_lasting_cut, LASTING_CUT_PROMISE, seed);
    });
}

/// Messages become visible only while one hub reaches all nodes, so the cut spares the links of node 0.
#[test]
fn kafka_recovers_although_links_between_its_followers_stay_cut() {
    each_seed("kafka_recovers_although_links_between_its_followers_stay_cut", 100, |seed| {
        let rng = &mut Rng::new(seed);
        let Promise { max_latency, recovery: bound, .. } = rng.one_of(&KAFKA_PROMISES);
        let mut plan = Plan::draw(3 + rng.index(6), max_latency, Settings::default(), Ending::LastingCut, rng);
        plan.lasting_cut = plan.lasting_cut.map(LastingCut::among_followers);

        let Outcome { recovery, .. } = run_kafka(&plan);
        assert!(recovery <= bound(&plan), "the recovery takes {recovery:?}: {plan:?}");
    });
}

/// The waits before the actions are in microseconds. Plans like these are slower than any that the search finds.
#[test]
fn a_slow_kafka_cluster_recovers_in_time_from_many_restarts_around_a_cut() {
    const NODES: usize = 5;
    let is_cut_off = |node| node == 1 || node == 4;
    let actions = [
        Action::Kill(3),
        Action::Start(1),
        Action::Append(4),
        Action::Start(3),
        Action::Start(0),
        block(NODES, |from, to| is_cut_off(from) != is_cut_off(to)),
        Action::Start(0),
        Action::Kill(3),
        Action::Append(4),
        Action::Heal,
    ];

    let promise = KAFKA_PROMISES[1];
    for waits in [
        [1_320_000, 890_000, 1_480_000, 10_220_000, 1_160_000, 2_180_000, 18_220_000, 2_110_000, 980_000, 5_540_000],
        [88_164, 917_505, 10, 12_219_190, 1_989_813, 4_947_391, 15_148_124, 1_706_595, 10, 7_056_380],
    ] {
        let mut cluster = kafka_cluster(NODES, promise.max_latency, Settings::default());
        let mut acknowledged = 0;
        for (wait, action) in waits.into_iter().zip(actions.clone()) {
            cluster.advance(Duration::from_micros(wait));
            acknowledged += cluster.take_replies("send_ok");
            action.perform(&mut cluster, send(7));
        }
        let recovery = time_to_show(&mut cluster, acknowledged);
        assert!(recovery <= SLOW_KAFKA_RECOVERY, "the recovery takes {recovery:?}");
    }
}
