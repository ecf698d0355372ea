//! Every placement of up to three faults in a small cluster with two operations: which message is lost, and as which
//! message is sent a link is cut and a node restarts. Nothing wrong is ever sent or held (the oracle checks that), and
//! all nodes are equal soon after the end of the faults.

use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::time::Duration;

use gossip_gloomers::gossip::Settings;

use crate::replicas::network::{Action, Cluster, Network};
use crate::replicas::rng::Rng;

const LATENCY: Duration = Duration::from_millis(20);
/// When the operations are appended, from the start on.
const APPENDED: [Duration; 2] = [Duration::from_millis(700), Duration::from_millis(800)];
/// By then all nodes are equal.
const REPAIR: Duration = Duration::from_secs(8);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Fault {
    /// The message is lost.
    Loss,
    /// From now on, two nodes cannot reach each other.
    Cut(usize, usize),
    /// A node is killed and starts again.
    Restart(usize),
}

/// A cluster in which there are faults, of which no two are of one kind.
#[derive(Debug, Clone, Copy)]
struct Scope {
    nodes: usize,
    settings: Settings,
    /// Whether each message arrives twice, at different times.
    doubles: bool,
    /// How long there are faults.
    faults_for: Duration,
}

impl Scope {
    /// A run with faults, each at the number of the message that is sent then; returns the number of messages until
    /// their end.
    fn run(self, faults: &[(usize, Fault)]) -> usize {
        let calm = Network::constant(LATENCY);
        let network = if self.doubles { Network { longest: LATENCY * 5, duplication: 100, ..calm } } else { calm };
        let mut cluster = Cluster::new(self.nodes, network, self.settings, Rng::new(7));
        for (number, fault) in faults {
            let at_message = cluster.faults.entry(*number).or_default();
            match fault {
                Fault::Loss => cluster.lost = Some(*number),
                Fault::Cut(one, other) => {
                    at_message.push((Duration::ZERO, Action::Cut(BTreeSet::from([(*one, *other), (*other, *one)]))));
                }
                Fault::Restart(node) => {
                    at_message.push((Duration::ZERO, Action::Kill(*node)));
                    at_message.push((Duration::from_millis(1), Action::Start(*node)));
                }
            }
        }
        let ran = catch_unwind(AssertUnwindSafe(|| {
            for (node, after) in [1, self.nodes - 1].into_iter().zip(APPENDED) {
                cluster.plan(after, Action::Append(node));
            }
            cluster.pass(self.faults_for);
            let messages = cluster.oracle.messages;
            cluster.plan(Duration::ZERO, Action::Heal);
            cluster.pass(Duration::from_millis(1));
            let is_equal = cluster.pass_until(REPAIR, |cluster| cluster.oracle.are_equal(cluster.living()));
            assert!(is_equal, "after {REPAIR:?} the nodes lack {:?}", [0, 1].map(|node| cluster.oracle.missing(node)));
            cluster.assert_quiet();
            messages
        }));
        ran.unwrap_or_else(|panic| {
            eprintln!("with {self:?} and {faults:?}");
            resume_unwind(panic)
        })
    }

    /// Runs with these faults, and then with each further one.
    fn try_all(self, faults: &[(usize, Fault)]) {
        let messages = self.run(faults);
        let pairs = (0..self.nodes).flat_map(|one| (one + 1..self.nodes).map(move |other| Fault::Cut(one, other)));
        let kinds: Vec<_> =
            std::iter::once(Fault::Loss).chain(pairs).chain((0..self.nodes).map(Fault::Restart)).collect();
        let is_new = |fault: &Fault| {
            faults.iter().all(|(_, before)| std::mem::discriminant(before) != std::mem::discriminant(fault))
        };
        let last = faults.last().copied();
        let all = (1..=messages).flat_map(|number| kinds.iter().map(move |fault| (number, *fault)));
        for fault in all.filter(|next| last < Some(*next) && is_new(&next.1)) {
            self.try_all(&[faults, &[fault]].concat());
        }
    }
}

/// Tries all placements, in rounds and with direct messages.
fn assert_unbreakable(nodes: usize, doubles: bool, seconds: u64) {
    for max_staleness in [None, Some(Duration::ZERO)] {
        let faults_for = Duration::from_secs(seconds);
        Scope { nodes, settings: Settings { max_staleness }, doubles, faults_for }.try_all(&[]);
    }
}

#[test]
#[ignore = "a complete search: .ci/thorough"]
fn no_placement_of_faults_breaks_two_nodes() {
    assert_unbreakable(2, false, 15);
    assert_unbreakable(2, true, 15);
}

#[test]
#[ignore = "a complete search: .ci/thorough"]
fn no_placement_of_faults_breaks_three_nodes() {
    assert_unbreakable(3, false, 4);
}

#[test]
#[ignore = "a complete search: .ci/thorough"]
fn no_placement_of_faults_breaks_three_nodes_if_every_message_arrives_twice() {
    assert_unbreakable(3, true, 4);
}

#[test]
fn a_node_tells_its_new_parent_again_if_the_message_is_lost() {
    let settings = Settings { max_staleness: Some(Duration::ZERO) };
    let scope = Scope { nodes: 3, settings, doubles: true, faults_for: Duration::from_secs(4) };
    (15..40).for_each(|lost| _ = scope.run(&[(14, Fault::Cut(0, 1)), (14, Fault::Restart(1)), (lost, Fault::Loss)]));
}
