//! The part of the oracle that checks routes, and a test that changes them often.

use std::collections::BTreeMap;
use std::time::Duration;

use gossip_gloomers::gossip::Settings;
use test_support::rng::Rng;

use crate::network::{Action, Cluster, Network};
use crate::seeds::each_seed;
use crate::slow_reader::SlowReader;

/// A node and its incarnation.
type Process = (usize, u64);

/// For each hub and process, the parent through which the process last advertised a route to that hub.
#[derive(Debug, Default)]
pub(crate) struct Routes(BTreeMap<(usize, Process), Process>);

impl Routes {
    /// Records an advertised route, and asserts that it does not lead back to its sender.
    pub(crate) fn on_route(&mut self, hub: usize, sender: Process, parent: Process) {
        self.0.insert((hub, sender), parent);
        let mut path = vec![sender.0];
        for next in std::iter::successors(Some(parent), |process| self.0.get(&(hub, *process)).copied()) {
            path.push(next.0);
            assert_ne!(next, sender, "the route to n{hub} is a cycle: {path:?}");
        }
    }
}

#[test]
#[should_panic(expected = "the route to n1 is a cycle: [2, 13, 24, 2]")]
fn the_oracle_rejects_a_cycle() {
    let mut routes = Routes::default();
    for (node, parent) in [(2, 1), (24, 2), (13, 24), (2, 13)] {
        routes.on_route(1, (node, 7), (parent, 7));
    }
}

#[test]
fn routes_form_no_cycle_while_links_come_and_go() {
    each_seed("routes_form_no_cycle_while_links_come_and_go", 20, |seed| {
        let mut rng = Rng::new(seed);
        let nodes = rng.one_of(&[9, 12, 16]);
        let max_latency = Duration::from_millis(rng.one_of(&[20, 100, 300]));
        let network = Network { max_latency, ..Network::constant(max_latency / 4) };
        let mut cluster = Cluster::new(nodes, network, Settings::default(), Rng::new(!seed));
        // Slow output keeps outdated routes in transit.
        cluster.reader = Some(SlowReader::new(nodes, cluster.now + Duration::from_secs(20), rng.clone()));
        for _ in 0..8 {
            let (isolated, cut) = (rng.index(3), rng.one_of(&[20, 50, 70]));
            let pairs = (0..nodes).flat_map(|one| (0..one).map(move |other| [(one, other), (other, one)]));
            let blocked = pairs.filter(|[(_, lower), _]| *lower < isolated || rng.percent(cut)).flatten().collect();
            cluster.schedule(Duration::ZERO, Action::Partition(blocked));
            let duration = rng.up_to(Duration::from_secs(5));
            for _ in 0..2 * nodes {
                cluster.schedule(rng.up_to(duration), Action::Append(rng.index(nodes)));
            }
            cluster.advance(duration);
        }
        cluster.schedule(Duration::ZERO, Action::Heal);
        assert!(cluster.advance_until(Duration::from_secs(30), |cluster| cluster.oracle.have_converged(0..nodes)));
    });
}
