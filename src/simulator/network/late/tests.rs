//! Tests of held and lagging links, and of postponed messages.

use super::*;
use crate::network::{Conditions, Delivery, Latency, Link, Shape};

const fn ms(ms: u64) -> Time {
    Time::from_millis(ms)
}

/// Returns three nodes with a latency of 10 ms, which Maelstrom's delivery turns into 9 ms.
fn network(duplication: f64) -> Network {
    let latency = Latency { shape: Shape::Constant, mean_ms: 10 };
    let mut network = Network::new(Conditions { latency, delivery: Delivery::Held, loss: 0.0, duplication }, 1);
    for name in ["n0", "n1", "n2"] {
        network.add_receiver(name);
    }
    network
}

fn send(network: &mut Network, from: &str, at: u64) {
    network.send(from, "n1", "{}", ms(at)).expect("both nodes exist");
}

/// Runs the network from `start` until nothing is due. Returns the ID and the time in ms of each delivery to n1.
fn arrivals(network: &mut Network, start: u64) -> Vec<(u64, u128)> {
    let mut arrived = Vec::new();
    while let Some(now) = network.due(1).into_iter().chain(network.next_output()).min().map(|at| at.max(ms(start))) {
        network.read_output(now);
        arrived.extend(network.take(1, now).map(|(_, message)| (message.id, now.since(Time::ZERO).as_millis())));
    }
    arrived
}

#[test]
fn held_messages_block_nobody_survive_a_restart_and_are_released_in_order() {
    let mut network = network(0.0);
    network.hold(&[vec![], vec![0]], ms(0));
    for from in ["n0", "n0", "n2"] {
        send(&mut network, from, 0);
    }
    assert_eq!(arrivals(&mut network, 0), [(2, 9)]);
    network.restart(1, ms(50));
    network.hold(&[vec![], vec![0, 2]], ms(60));
    send(&mut network, "n2", 70);
    assert_eq!(arrivals(&mut network, 70), []);
    network.hold(&[vec![], vec![2]], ms(100));
    assert_eq!(arrivals(&mut network, 100), [(0, 109), (1, 109)]);
    network.hold(&[], ms(200));
    assert_eq!(arrivals(&mut network, 200), [(3, 209)]);
    assert_eq!((network.fault_counts().held, network.keeps_messages()), (3, false));
}

#[test]
fn a_lag_delays_only_its_own_link() {
    let mut network = network(0.0);
    network.lag(&[vec![], vec![0]], Duration::from_millis(200));
    send(&mut network, "n0", 0);
    send(&mut network, "n2", 1);
    assert_eq!(arrivals(&mut network, 1), [(1, 10), (0, 209)]);
}

#[test]
fn a_postponed_message_and_a_late_copy_are_overtaken() {
    let mut network = network(0.0);
    network.plan(Link { from: 0, to: 1 }, Some(1), MessageFault::Postponed(Duration::from_secs(1)));
    network.plan(Link { from: 0, to: 1 }, Some(2), MessageFault::RepeatedAfter(Duration::from_secs(2)));
    (0..3).for_each(|_| send(&mut network, "n0", 0));
    assert_eq!(arrivals(&mut network, 0), [(1, 9), (2, 9), (0, 1_009), (1, 2_009)]);
}

#[test]
fn the_final_heal_delivers_postponed_messages_and_postpones_no_more() {
    let mut network = network(0.0);
    network.postpone_at_random(1.0);
    network.plan(Link { from: 0, to: 1 }, None, MessageFault::Postponed(Duration::from_secs(3_600)));
    send(&mut network, "n0", 0);
    network.end_random_faults();
    send(&mut network, "n0", 5);
    assert_eq!(arrivals(&mut network, 5), [(1, 14), (0, 14)]);
}

#[test]
fn random_lateness_spans_its_range_and_applies_to_half_of_the_duplicates() {
    let late = |share, duplication| {
        let mut network = network(duplication);
        network.postpone_at_random(share);
        (0..2_000).for_each(|_| send(&mut network, "n0", 0));
        network.kept_for(1).filter_map(|(due, _)| due).map(|due| due.since(ms(10)).as_millis()).collect::<Vec<_>>()
    };
    let waits = late(0.5, 0.0);
    assert!((900..1_100).contains(&waits.len()) && waits.iter().all(|wait| (20..=4_000).contains(wait)));
    assert!((200..400).contains(&waits[waits.len() / 2]), "the geometric mean of the bounds is 283 ms");
    assert!((900..1_100).contains(&late(1e-9, 1.0).len()));
    assert_eq!(late(0.0, 1.0), []);
}
