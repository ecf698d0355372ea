//! An exhaustive search over fault timings in a small cluster with two operations. Each run has at most one dropped
//! message, one link failure and one restart, and each fault is triggered when a particular message is sent. The oracle
//! checks that no node sends or stores anything incorrect, and all nodes must converge soon after the faults end.

use std::collections::BTreeSet;
use std::mem::discriminant;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::time::Duration;

use gossip_gloomers::gossip::Settings;
use test_support::rng::Rng;

use crate::network::{Action, Cluster, Network};

const LATENCY: Duration = Duration::from_millis(20);
/// The times at which the two operations are appended, relative to the start of the run.
const APPENDED: [Duration; 2] = [Duration::from_millis(700), Duration::from_millis(800)];
/// The time that the nodes have to converge after the faults end.
const REPAIR_TIME: Duration = Duration::from_secs(8);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Fault {
    /// The triggering message is dropped.
    Loss,
    /// The two nodes can no longer reach each other.
    Partition(usize, usize),
    /// The node is killed and restarted.
    Restart(usize),
}

/// The configuration of one search. Each run in the search has at most one fault of each kind.
#[derive(Debug, Clone, Copy)]
struct Scope {
    nodes: usize,
    settings: Settings,
    /// Whether every message is delivered twice, at different times.
    duplicates: bool,
    /// The duration of the phase in which faults are injected.
    fault_duration: Duration,
}

impl Scope {
    /// Runs the cluster with the given faults, each paired with the index of the message that triggers it. Returns the
    /// number of messages sent during the fault phase.
    fn run(self, faults: &[(usize, Fault)]) -> usize {
        let mut cluster = self.cluster_with(faults);
        let ran = catch_unwind(AssertUnwindSafe(|| self.assert_converges(&mut cluster)));
        ran.unwrap_or_else(|panic| {
            eprintln!("with {self:?} and {faults:?}");
            resume_unwind(panic)
        })
    }

    /// Creates a cluster in which each fault is triggered by its message.
    fn cluster_with(self, faults: &[(usize, Fault)]) -> Cluster {
        let calm = Network::constant(LATENCY);
        let network =
            if self.duplicates { Network { max_latency: LATENCY * 5, duplication: 100, ..calm } } else { calm };
        let mut cluster = Cluster::new(self.nodes, network, self.settings, Rng::new(7));

        for (number, fault) in faults {
            let at_message = cluster.faults.entry(*number).or_default();
            match fault {
                Fault::Loss => cluster.dropped = Some(*number),
                Fault::Partition(one, other) => {
                    at_message
                        .push((Duration::ZERO, Action::Partition(BTreeSet::from([(*one, *other), (*other, *one)]))));
                }
                Fault::Restart(node) => {
                    at_message.push((Duration::ZERO, Action::Kill(*node)));
                    at_message.push((Duration::from_millis(1), Action::Start(*node)));
                }
            }
        }
        cluster
    }

    /// Appends operations, heals the network after the fault phase, and asserts that the nodes converge and fall
    /// silent. Returns the number of messages sent during the fault phase.
    fn assert_converges(self, cluster: &mut Cluster) -> usize {
        for (node, after) in [1, self.nodes - 1].into_iter().zip(APPENDED) {
            cluster.schedule(after, Action::Append(node));
        }
        cluster.advance(self.fault_duration);
        let messages = cluster.oracle.messages;

        cluster.schedule(Duration::ZERO, Action::Heal);
        cluster.advance(Duration::from_millis(1));
        let converged = cluster.advance_until(REPAIR_TIME, |cluster| cluster.oracle.have_converged(cluster.running()));
        assert!(
            converged,
            "after {REPAIR_TIME:?} the nodes are missing {:?}",
            [0, 1].map(|node| cluster.oracle.missing(node))
        );
        cluster.assert_quiet();
        messages
    }

    /// Runs the cluster with `faults`, and then recursively with every possible additional fault.
    fn try_all(self, faults: &[(usize, Fault)]) {
        let messages = self.run(faults);

        // A run has at most one fault of each kind.
        let mut candidates = self.possible_faults();
        candidates.retain(|fault| faults.iter().all(|(_, used)| discriminant(used) != discriminant(fault)));
        for number in 1..=messages {
            for &fault in &candidates {
                // Adding faults in ascending order tries each combination once.
                let next = (number, fault);
                if faults.last().is_none_or(|last| *last < next) {
                    self.try_all(&[faults, &[next]].concat());
                }
            }
        }
    }

    fn possible_faults(self) -> Vec<Fault> {
        let mut faults = vec![Fault::Loss];
        for one in 0..self.nodes {
            faults.extend((one + 1..self.nodes).map(|other| Fault::Partition(one, other)));
        }
        faults.extend((0..self.nodes).map(Fault::Restart));
        faults
    }
}

/// Tries every placement of faults, both with rounds and in direct mode.
fn assert_all_placements_converge(nodes: usize, duplicates: bool, seconds: u64) {
    for max_staleness in [None, Some(Duration::ZERO)] {
        let fault_duration = Duration::from_secs(seconds);
        Scope { nodes, settings: Settings { max_staleness }, duplicates, fault_duration }.try_all(&[]);
    }
}

#[test]
#[ignore = "slow: exhaustive search; run by .ci/thorough"]
fn no_placement_of_faults_breaks_two_nodes() {
    assert_all_placements_converge(2, false, 15);
    assert_all_placements_converge(2, true, 15);
}

#[test]
#[ignore = "slow: exhaustive search; run by .ci/thorough"]
fn no_placement_of_faults_breaks_three_nodes() {
    assert_all_placements_converge(3, false, 4);
}

#[test]
#[ignore = "slow: exhaustive search; run by .ci/thorough"]
fn no_placement_of_faults_breaks_three_nodes_if_every_message_arrives_twice() {
    assert_all_placements_converge(3, true, 4);
}

#[test]
fn a_node_retransmits_a_dropped_message_to_its_new_parent() {
    let settings = Settings { max_staleness: Some(Duration::ZERO) };
    let scope = Scope { nodes: 3, settings, duplicates: true, fault_duration: Duration::from_secs(6) };
    let faults = [(14, Fault::Partition(0, 1)), (14, Fault::Restart(1))];
    // Only messages of the fault phase are dropped, because the time for repair starts at its end.
    for lost in 15..=scope.run(&faults) {
        scope.run(&[faults[0], faults[1], (lost, Fault::Loss)]);
    }
}
