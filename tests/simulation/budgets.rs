//! Bounds on message counts and staleness without faults.

use gossip_gloomers::simulation::{Jitter, Shape, Watch};

use crate::simulation::fixture::{Fixture, Outcome, float, mean, seeds};

fn outcomes(fixture: &Fixture, few: u64) -> Vec<Outcome> {
    seeds(few).map(|seed| fixture.run(seed)).inspect(Outcome::assert_nothing_lost).collect()
}

/// Asserts bounds on the averages: messages per operation, and median and maximum latency (ms). The bounds are at most
/// about a tenth above the measured values, so that a regression shows long before a challenge is missed.
fn assert_within(fixture: &Fixture, few: u64, per_op: f64, median: f64, maximum: f64) {
    let outcomes = outcomes(fixture, few);
    let latency = |quantile| mean(outcomes.iter().map(|outcome| float(outcome.stable(quantile))));
    let measured = (mean(outcomes.iter().map(|outcome| outcome.per_op)), latency(0.5), latency(1.0));
    let (cost, middle, worst) = measured;
    assert!(cost <= per_op && middle <= median && worst <= maximum, "{measured:?}: {}", outcomes[0].replay());
}

#[test]
fn the_default_meets_3d_with_one_message_per_operation() {
    assert_within(&Fixture::new(25), 3, 1.05, 275.0, 505.0);
    // Without Maelstrom's held delivery, all of the default bound shows: less than six latencies.
    assert_within(&Fixture::new(25).free(), 3, 1.05, 385.0, 597.0);
}

#[test]
fn a_staleness_of_1700_ms_meets_3e_with_a_third_of_a_message_per_operation() {
    assert_within(&Fixture::new(25).stale(1700), 3, 0.345, 865.0, 1620.0);
    assert_within(&Fixture::new(25).stale(1700).free(), 3, 0.345, 965.0, 1700.0);
}

/// Asserts the limits of both challenges, and our own for messages, on a quiet and on a busy machine.
fn assert_limits_with_jitter(seeds: &[u64]) {
    for jitter in [Jitter::Quiet, Jitter::Busy] {
        // Nodes start one after the other. A hub that does not allow for that needs 0.4 messages for the second.
        for (fixture, longest, cost) in [(Fixture::new(25), 600, 1.05), (Fixture::new(25).stale(1700), 2000, 0.35)] {
            let fixture = fixture.with(|simulation| simulation.jitter(jitter));
            for outcome in seeds.iter().map(|seed| fixture.run(*seed)) {
                outcome.assert_nothing_lost();
                assert!(outcome.stable(1.0) < longest && outcome.per_op <= cost, "{}", outcome.replay());
            }
        }
    }
}

#[test]
fn the_limits_of_3d_and_3e_hold_on_machines_that_are_late() {
    // With the first, clients make fewest operations; with the second, messages are late from the start.
    assert_limits_with_jitter(&[34, 63]);
}

#[test]
#[ignore = "four hundred runs"]
fn the_limits_of_3d_and_3e_hold_on_late_machines_with_a_hundred_seeds() {
    assert_limits_with_jitter(&(1..=100).collect::<Vec<_>>());
}

/// When nodes sent each other messages, by their clocks, in microseconds.
#[derive(Default)]
struct Stamps(Vec<u64>);

impl Watch for Stamps {
    fn follows_messages(&self) -> (bool, bool) {
        (true, false)
    }

    fn on_message(&mut self, line: &str) {
        let message = line.strip_prefix(":send ").and_then(|line| serde_json::from_str(line).ok());
        self.0.extend(message.and_then(|message: serde_json::Value| message["body"]["at"].as_u64()));
    }
}

#[test]
fn the_first_two_seconds_cost_at_most_two_rounds_more_than_any_other_two() {
    const ROUND: usize = 2 * 24;
    for fixture in [Fixture::new(25), Fixture::new(25).stale(1700)] {
        let fixture = fixture.with(|simulation| simulation.jitter(Jitter::Quiet));
        for seed in seeds(6) {
            let mut stamps = Stamps::default();
            fixture.watch(seed, &mut stamps);
            stamps.0.sort_unstable();
            let window = |stamp: &u64| (stamp - stamps.0[0]) / 2_000_000;
            let cost = |nth| stamps.0.iter().filter(|stamp| window(stamp) == nth).count();
            let least = (1..9).map(cost).min().expect("there are eight");
            assert!(cost(0) <= least + 2 * ROUND, "{} messages against {least}, seed {seed}", cost(0));
        }
    }
}

#[test]
fn without_staleness_values_are_everywhere_after_one_hop() {
    for fixture in [Fixture::new(25).stale(0), Fixture::new(25).stale(0).free()] {
        let outcomes = outcomes(&fixture, 2);
        for outcome in &outcomes {
            assert!(outcome.stable(0.5) <= 92 && outcome.stable(1.0) <= 110, "{}", outcome.replay());
        }
        let cost = mean(outcomes.iter().map(|outcome| outcome.per_broadcast));
        assert!(cost <= 24.4, "{cost} messages a broadcast: {}", outcomes[0].replay());
    }
}

#[test]
fn variable_latencies_cost_little_more() {
    let [uniform, exponential] = [Shape::Uniform, Shape::Exponential].map(|shape| Fixture::new(25).latency(100, shape));
    assert_within(&uniform, 2, 1.15, 470.0, 1330.0);
    assert_within(&uniform.free(), 2, 1.22, 600.0, 1420.0);
    assert_within(&exponential, 2, 1.15, 495.0, 1690.0);
    assert_within(&exponential.free(), 2, 1.3, 640.0, 1790.0);
}

#[test]
fn without_latency_values_are_everywhere_at_once() {
    let fixture = Fixture::new(5).latency(0, Shape::Constant).with(|simulation| simulation.rate(10.0));
    for outcome in outcomes(&fixture, 20) {
        assert!(outcome.stable(0.95) <= 5, "{}", outcome.replay());
    }
}

#[test]
fn the_cost_of_an_operation_does_not_grow_with_the_cluster() {
    let cost = |nodes| mean(outcomes(&Fixture::new(nodes), 2).iter().map(|outcome| outcome.per_op));
    let (few, many) = (cost(5), cost(50));
    assert!(many <= few * 1.3, "5 nodes: {few}, 50 nodes: {many}");
}
