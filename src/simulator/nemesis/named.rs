//! Draws the faults that a correct system need not survive: damage to files, and faults of client programs.

use chacha20::ChaCha8Rng;
use gossip_gloomers_checker::edn::Value;
use rand::RngExt as _;

use super::partition::Grudges;
use super::target::Target;
use crate::network::client_name;

/// The hosts that the nemesis can choose from. The indices of the client programs follow those of the nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Hosts {
    /// The number of nodes.
    pub nodes: usize,
    /// The number of client programs.
    pub clients: usize,
    /// If only a minority of the nodes may be damaged, the index of its first node. The minority never changes, because
    /// nothing shows when a node has repaired its files.
    pub damaged_minority: Option<usize>,
}

impl Hosts {
    /// Chooses the nodes whose files are damaged.
    pub(super) fn draw_damaged(self, rng: &mut ChaCha8Rng) -> (Value, Vec<usize>) {
        let (first, count) = self.damaged_minority.map_or((0, self.nodes), |first| (first, (self.nodes - 1) / 2));
        let (target, victims) = one_or_any(count, rng);
        let mut victims: Vec<_> = victims.into_iter().map(|offset| (first + offset) % self.nodes).collect();
        victims.sort_unstable();
        (target.to_value(), victims)
    }

    /// Chooses client programs, and returns the indices of their hosts.
    pub(super) fn draw_clients(self, rng: &mut ChaCha8Rng) -> (Value, Vec<usize>) {
        let (target, victims) = one_or_any(self.clients, rng);
        (target.to_value(), victims.into_iter().map(|client| self.nodes + client).collect())
    }

    /// Chooses a partition that separates some client programs from one node or from all nodes.
    pub(super) fn draw_client_partition(self, rng: &mut ChaCha8Rng) -> (Value, Grudges) {
        let (_, clients) = self.draw_clients(rng);
        let nodes = if rng.random() { Target::One } else { Target::All }.victims(self.nodes, rng);
        let mut grudges = vec![Vec::new(); clients.last().map_or(self.nodes, |last| last + 1)];
        for (side, other) in [(&nodes, &clients), (&clients, &nodes)] {
            for host in side {
                grudges[*host].clone_from(other);
            }
        }
        (Value::keyword("clients"), grudges)
    }
}

/// Chooses one of `count` hosts, or any non-empty subset of them.
fn one_or_any(count: usize, rng: &mut ChaCha8Rng) -> (Target, Vec<usize>) {
    let target = if rng.random() { Target::One } else { Target::Any };
    (target, if count == 0 { Vec::new() } else { target.victims(count, rng) })
}

/// Returns the name of the node or the client program with this index.
pub fn host_name(nodes: &[String], host: usize) -> String {
    nodes.get(host).cloned().unwrap_or_else(|| client_name(host - nodes.len()))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use rand::SeedableRng as _;

    use super::*;

    #[test]
    fn all_damage_of_a_test_stays_within_one_minority() {
        let rng = &mut ChaCha8Rng::seed_from_u64(1);
        let mut damaged = |nodes, damaged_minority| {
            let hosts = Hosts { nodes, clients: 0, damaged_minority };
            Vec::from_iter((0..100).flat_map(|_| hosts.draw_damaged(rng).1).collect::<BTreeSet<_>>())
        };
        assert_eq!(damaged(5, Some(4)), [0, 4]);
        assert_eq!(damaged(4, Some(1)), [1]);
        assert!(damaged(2, Some(0)).is_empty());
        assert_eq!(damaged(3, None), [0, 1, 2]);
    }
}
