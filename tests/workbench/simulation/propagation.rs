//! Checks how quickly a value reaches all connected nodes, using only the writes, reads and partitions in the history.

use std::collections::{BTreeMap, BTreeSet};

use gossip_gloomers::simulation::{Fault, Process, Shape, Value};

use crate::simulation::client_history::{MS, Read, acknowledged, reads};
use crate::simulation::fixture::{Fixture, Outcome, seeds};

/// Time that a node needs to detect a partition and switch to another hub, once it has a value to send.
const REELECTION_MS: i64 = 2000;

/// The state of the network during an interval.
struct NetworkState {
    from: i64,
    to: i64,
    /// Maps each node to the nodes whose messages it drops.
    drops_from: BTreeMap<usize, BTreeSet<usize>>,
}

fn index(id: &Value) -> usize {
    id.as_str().and_then(|id| id[1..].parse().ok()).expect("nodes are n0, n1, ...")
}

/// Returns the successive states of the network.
fn network_states(outcome: &Outcome) -> Vec<NetworkState> {
    let mut states = vec![NetworkState { from: 0, to: i64::MAX, drops_from: BTreeMap::new() }];
    for op in outcome.history().ops().iter().filter(|op| op.process == Process::Nemesis) {
        let mut drops_from = BTreeMap::new();
        if let Some(mut items) = op.value.items() {
            // The value of a partition is `[:isolated {node senders}]`.
            let isolated = items.nth(1).expect("a partition lists its nodes");
            for (node, senders) in isolated.entries().unwrap_or_default() {
                drops_from.insert(index(node), senders.items().into_iter().flatten().map(|id| index(&id)).collect());
            }
        } else if op.value.as_keyword() != Some("network-healed") {
            continue;
        }

        states.last_mut().expect("there is a first state").to = op.time;
        states.push(NetworkState { from: op.time, to: i64::MAX, drops_from });
    }
    states
}

impl NetworkState {
    /// Returns the number of hops from `origin` to each node that it can reach.
    fn hops(&self, origin: usize, nodes: usize) -> BTreeMap<usize, i64> {
        let mut reached = BTreeMap::from([(origin, 0)]);
        let mut frontier = vec![origin];
        let mut hop = 0;
        while !frontier.is_empty() {
            hop += 1;
            let is_reached = |node: &usize| {
                frontier.iter().any(|from| !self.drops_from.get(node).is_some_and(|senders| senders.contains(from)))
            };
            let next: Vec<usize> = (0..nodes).filter(|node| !reached.contains_key(node)).filter(is_reached).collect();
            reached.extend(next.iter().map(|node| (*node, hop)));
            frontier = next;
        }
        reached
    }
}

/// Asserts that each value reaches all connected nodes in time: within `hop_ms` per hop once a partition has been
/// detected, and within `heal_ms` in total when there is no partition.
fn assert_propagation(outcome: &Outcome, hop_ms: i64, heal_ms: i64) {
    let reads = reads(outcome);
    let values = acknowledged(outcome);
    for state in network_states(outcome) {
        let reads: Vec<&Read> =
            reads.iter().filter(|read| state.from < read.invoked && read.invoked < state.to).collect();
        let hops: Vec<_> = (0..outcome.nodes).map(|origin| state.hops(origin, outcome.nodes)).collect();
        for (value, origin, acknowledged_at) in &values {
            if *acknowledged_at > state.to {
                continue;
            }

            // For a value that is new in this state, detection starts with the first new value of its origin.
            let detection_start = if *acknowledged_at >= state.from {
                let times_at_origin = values.iter().filter(|(_, node, _)| node == origin).map(|(_, _, time)| *time);
                times_at_origin.filter(|time| *time >= state.from).min().expect("this value is among them")
            } else {
                state.from
            };
            let detected = detection_start + REELECTION_MS * MS;

            for read in &reads {
                let due = match hops[*origin].get(&read.node) {
                    Some(_) if state.drops_from.is_empty() => acknowledged_at.max(&state.from) + heal_ms * MS,
                    Some(hops) => acknowledged_at.max(&detected) + hops * hop_ms * MS,
                    None => continue,
                };
                assert!(
                    read.invoked < due || read.seen.contains(value),
                    "value {value} (n{origin}, {} ms) is missing from n{} in read {}; network changed at {} ms\n{}",
                    acknowledged_at / MS,
                    read.node,
                    read.label,
                    state.from / MS,
                    outcome.replay()
                );
            }
        }
    }
}

/// Asserts the propagation bounds under partitions. `latency_ms` is the actual latency, `assumed_ms` is the nodes'
/// estimate of it, and `period_ms` is the interval between rounds.
fn assert_all(nodes: usize, [latency_ms, assumed_ms]: [u32; 2], period_ms: u32, default_seeds: u64) {
    let fixture = Fixture::new(nodes).latency(latency_ms.into(), Shape::Constant).faults(&[Fault::Partition], 10, 60);
    let [latency, assumed, period] = [latency_ms, assumed_ms, period_ms].map(i64::from);
    for seed in seeds(default_seeds) {
        let outcome = fixture.run(seed);
        outcome.assert_nothing_lost();
        assert_propagation(&outcome, 2 * (period + 2 * assumed), 2 * period + 4 * latency + 500);
    }
}

#[test]
fn values_reach_all_connected_nodes_with_3_nodes() {
    assert_all(3, [100, 100], 380, 10);
    // With a one-way partition from the start, the nodes never measure that the latency is zero, and assume 100 ms.
    assert_all(3, [0, 100], 380, 10);
}

#[test]
fn values_reach_all_connected_nodes_with_5_nodes() {
    assert_all(5, [100, 100], 380, 10);
    assert_all(5, [0, 0], 50, 10);
}

#[test]
fn values_reach_all_connected_nodes_with_25_nodes() {
    assert_all(25, [100, 100], 380, 2);
}
