//! Searches for the slowest recovery from faults, and tests it against the bounds of `docs/gossip.md`.
//!
//! A slow recovery needs a quiet cluster that loses several messages at the worst moments, which random plans rarely
//! achieve. Each seed therefore takes the slowest of some random plans, changes it a little at a time, and keeps the
//! changes that do not speed the recovery up. The search knows nothing about the protocol.

use std::time::Duration;

use gossip_gloomers::gossip::Settings;
use gossip_gloomers::nodes::Kafka;
use serde_json::json;
use test_support::rng::Rng;

use crate::cluster::NodeCluster;
use crate::convergence::RECOVERY;
use crate::faults::Fault;
use crate::network::{Action, Cluster, Network};
use crate::seeds::each_seed;

const fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

/// The longest time that a cluster may take to recover, if its latency is at most `max_latency`.
#[derive(Debug, Clone, Copy)]
struct Promise {
    max_latency: Duration,
    recovery: Duration,
}

const PROMISES: [Promise; 2] =
    [Promise { max_latency: ms(200), recovery: RECOVERY }, Promise { max_latency: ms(1000), recovery: ms(15_000) }];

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

/// The most steps in a plan.
const MAX_STEPS: usize = 24;

/// A cluster that has not converged after this long counts as stuck.
const NEVER: Duration = Duration::from_secs(30);

/// The time between two checks of whether a kafka cluster has converged.
const POLL_INTERVAL: Duration = ms(50);

#[derive(Debug, Clone, Copy)]
enum Step {
    Write { node: usize },
    Start { fault: Fault, shape_seed: u64 },
    Heal,
}

impl Step {
    fn draw(nodes: usize, rng: &mut Rng) -> Self {
        match rng.below(4) {
            0 => Self::Heal,
            1 => Self::Start { fault: rng.one_of(&Fault::ALL), shape_seed: rng.below(u64::MAX) },
            _ => Self::Write { node: if rng.percent(25) { 0 } else { rng.index(nodes) } },
        }
    }
}

/// A cluster and what happens to it. The steps are sorted by their time, and a heal follows the last one.
#[derive(Debug, Clone)]
struct Plan {
    nodes: usize,
    latency: Duration,
    settings: Settings,
    steps: Vec<(Duration, Step)>,
}

impl Plan {
    /// Draws a plan of 2 to 32 s. Half of the plans have the highest latency.
    fn draw(nodes: usize, max_latency: Duration, settings: Settings, rng: &mut Rng) -> Self {
        let span = Duration::from_secs(2 << rng.below(5));
        let mut steps: Vec<_> = (0..=rng.index(MAX_STEPS)).map(|_| (rng.up_to(span), Step::draw(nodes, rng))).collect();
        steps.sort_by_key(|(at, _)| *at);
        Self { nodes, latency: rng.up_to(max_latency * 2).min(max_latency), settings, steps }
    }

    /// Returns this plan with one to three random changes.
    fn variant(&self, max_latency: Duration, rng: &mut Rng) -> Self {
        let mut plan = self.clone();
        for _ in 0..=rng.below(3) {
            plan.change(max_latency, rng);
            plan.steps.sort_by_key(|(at, _)| *at);
        }
        plan
    }

    /// Moves, replaces, adds or removes steps, or changes the latency. A shift by 50 ms is about as likely as one by
    /// 10 s.
    fn change(&mut self, max_latency: Duration, rng: &mut Rng) {
        let max_distance = Duration::from_secs(16) / (1 << rng.below(9));
        let distance = rng.up_to(max_distance);
        let is_later = rng.percent(50);
        let shift = |time: Duration, distance| if is_later { time + distance } else { time.saturating_sub(distance) };

        let steps = &mut self.steps;
        let index = rng.index(steps.len());
        let shifted = shift(steps[index].0, distance);
        match rng.below(8) {
            0 => {
                for (at, _) in &mut steps[index..] {
                    *at = shift(*at, distance);
                }
            }
            1 => steps[index].1 = Step::draw(self.nodes, rng),
            2 | 3 if steps.len() < MAX_STEPS => steps.push((shifted, Step::draw(self.nodes, rng))),
            4 if steps.len() > 1 => {
                steps.remove(index);
            }
            5 => self.latency = shift(self.latency, rng.up_to(distance / 8)).min(max_latency),
            _ => steps[index].0 = shifted,
        }
    }

    /// Returns each action with the wait before it. No wait is zero, because each start needs its own incarnation.
    fn actions(&self) -> Vec<(Duration, Action)> {
        let mut actions = Vec::new();
        let mut now = Duration::ZERO;
        for &(at, step) in &self.steps {
            let wait = at.saturating_sub(now).max(Duration::from_micros(10));
            now += wait;
            let action = match step {
                Step::Write { node } => Action::Append(node),
                Step::Start { fault, shape_seed } => fault.draw_start(self.nodes, &mut Rng::new(shape_seed)),
                Step::Heal => Action::Heal,
            };
            actions.push((wait, action));
        }
        actions.push((ms(1), Action::Heal));
        actions
    }
}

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

/// Runs a plan until every kafka node returns all acknowledged messages. The nodes have disks, so a kill loses none.
fn run_kafka(plan: &Plan) -> Outcome {
    let mut cluster = NodeCluster::<Kafka>::with_disks(plan.nodes, plan.latency, plan.settings, Rng::new(1));
    cluster.min_latency = plan.latency;
    let mut acknowledged = 0;
    for (index, (wait, action)) in plan.actions().into_iter().enumerate() {
        cluster.advance(wait);
        acknowledged += cluster.take_replies("send_ok");
        match action {
            Action::Append(node) => cluster.send(node, json!({"type": "send", "key": "k", "msg": index})),
            Action::Kill(node) => cluster.kill(node),
            Action::Pause(node) => cluster.pause(node),
            Action::Partition(links) => cluster.blocked = links,
            Action::Heal => cluster.heal(),
            Action::Start(_) | Action::Resume(_) => unreachable!("only a heal ends a fault"),
        }
    }

    let mut recovery = Duration::ZERO;
    loop {
        cluster.advance(POLL_INTERVAL);
        recovery += POLL_INTERVAL;
        // A node that waited for lin-kv during a fault acknowledges its messages only now.
        acknowledged += cluster.take_replies("send_ok");

        let has_converged = (0..plan.nodes).all(|node| visible_messages(&mut cluster, node) >= acknowledged);
        if has_converged || recovery >= NEVER {
            return Outcome { recovery, messages: cluster.messages };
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

    let mut current = Plan::draw(nodes, promise.max_latency, settings, rng);
    let mut current_recovery = Duration::ZERO;
    let mut spent = 0;
    while spent < MESSAGES_PER_SEARCH {
        let plan = if spent < MESSAGES_FOR_RANDOM_PLANS {
            Plan::draw(nodes, promise.max_latency, settings, rng)
        } else {
            current.variant(promise.max_latency, rng)
        };
        let Outcome { recovery, messages } = run(&plan);
        assert!(recovery <= promise.recovery, "the recovery takes {recovery:?}: {plan:?}");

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
        for promise in PROMISES {
            search(run_log, promise, seed);
        }
    });
}

#[test]
fn the_slowest_recovery_of_kafka_is_within_its_bounds() {
    each_seed("the_slowest_recovery_of_kafka_is_within_its_bounds", 1, |seed| {
        for promise in PROMISES {
            search(run_kafka, promise, seed);
        }
    });
}
