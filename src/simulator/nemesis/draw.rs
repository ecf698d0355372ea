//! Draws the victims of faults: at random, or around one node.

use chacha20::ChaCha8Rng;
use gossip_gloomers_checker::edn::Value;
use rand::RngExt as _;
use rand::seq::SliceRandom as _;

use super::effect::FaultEffect;
use super::links::random_links;
use super::partition::{BlockedDirections, Grudges, Partition, block};
use super::target::Target;
use crate::cluster::{Damage, DamageKind};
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
    /// Chooses the nodes whose files are damaged. Returns the value that describes the choice in the history, such as
    /// `:one`, and the nodes in ascending order.
    ///
    /// If `damaged_minority` is set, only the minority that starts at that node index is eligible. Otherwise all nodes
    /// are.
    fn draw_damaged(self, rng: &mut ChaCha8Rng) -> (Value, Vec<usize>) {
        let largest_minority = (self.nodes - 1) / 2;
        let candidate_count = if self.damaged_minority.is_some() { largest_minority } else { self.nodes };
        let (target, offsets) = one_or_any(candidate_count, rng);

        // The candidates are consecutive nodes, which may wrap around.
        let first = self.damaged_minority.unwrap_or(0);
        let mut victims: Vec<_> = offsets.into_iter().map(|offset| (first + offset) % self.nodes).collect();
        victims.sort_unstable();
        (target.to_value(), victims)
    }

    /// Chooses client programs, and returns the indices of their hosts.
    fn draw_clients(self, rng: &mut ChaCha8Rng) -> (Value, Vec<usize>) {
        let (target, victims) = one_or_any(self.clients, rng);
        (target.to_value(), victims.into_iter().map(|client| self.nodes + client).collect())
    }
}

/// The source of a fault's random choices. A method that returns a `Value` names its choice for the history.
#[derive(Debug)]
pub(super) struct Draw<'a> {
    pub(super) hosts: Hosts,
    /// The largest error of a clock's rate, in parts per million.
    pub(super) max_drift_ppm: i32,
    pub(super) rng: &'a mut ChaCha8Rng,
}

impl Draw<'_> {
    /// Chooses some nodes, and passes them to `effect`.
    pub(super) fn nodes(&mut self, effect: fn(&mut Self, Vec<usize>) -> FaultEffect) -> (Value, FaultEffect) {
        let target = Target::random(self.rng);
        let victims = target.victims(self.hosts.nodes, self.rng);
        (target.to_value(), effect(self, victims))
    }

    /// Chooses some client programs, and passes them to `effect`.
    pub(super) fn clients(&mut self, effect: fn(Vec<usize>) -> FaultEffect) -> (Value, FaultEffect) {
        let (target, victims) = self.hosts.draw_clients(self.rng);
        (target, effect(victims))
    }

    /// Chooses some links between nodes, and passes them to `effect`.
    pub(super) fn links(&mut self, effect: fn(&mut Self, Grudges) -> FaultEffect) -> (Value, FaultEffect) {
        let (shape, links) = random_links(self.hosts.nodes, self.rng);
        (shape, effect(self, links))
    }

    pub(super) fn partition(&mut self, draw_shape: fn(&mut ChaCha8Rng) -> Partition) -> (Value, FaultEffect) {
        let shape = draw_shape(self.rng);
        (Value::keyword(shape.name()), FaultEffect::Partition(shape.grudges(self.hosts.nodes, self.rng)))
    }

    /// Chooses a partition that separates some client programs from one node or from all nodes.
    pub(super) fn client_partition(&mut self) -> (Value, FaultEffect) {
        let (_, clients) = self.hosts.draw_clients(self.rng);
        let target = if self.rng.random() { Target::One } else { Target::All };
        let nodes = target.victims(self.hosts.nodes, self.rng);

        // The clients are sorted, and their indices follow those of the nodes.
        let host_count = clients.last().map_or(self.hosts.nodes, |last| last + 1);
        let mut grudges = vec![Vec::new(); host_count];
        block(&mut grudges, &clients, &nodes);
        block(&mut grudges, &nodes, &clients);
        (Value::keyword("clients"), FaultEffect::Partition(grudges))
    }

    /// Draws file damage of the given kind on random nodes. Returns the value that describes the choice of nodes in the
    /// history, such as `:one`, and the effect.
    pub(super) fn damage(&mut self, kind: DamageKind) -> (Value, FaultEffect) {
        let (target, victims) = self.hosts.draw_damaged(self.rng);
        // A wipe makes no random choice.
        let seed = if kind == DamageKind::Wipe { 0 } else { self.rng.random() };
        (target, FaultEffect::Damage(Damage { kind, seed, path: None }, victims))
    }

    /// Returns all nodes except the victim.
    pub(super) fn others(&self, victim: usize) -> Vec<usize> {
        (0..self.hosts.nodes).filter(|node| *node != victim).collect()
    }

    /// Draws the victims of a process fault, in ascending order. All nodes, all other nodes and a minority with the
    /// victim each have a chance of one in ten. Otherwise the victim is alone.
    pub(super) fn group_around(&mut self, victim: usize) -> Vec<usize> {
        match self.rng.random_range(0..10) {
            0 => (0..self.hosts.nodes).collect(),
            1 if self.hosts.nodes > 1 => self.others(victim),
            2 => self.minority(victim),
            _ => vec![victim],
        }
    }

    /// Returns the victim and as many other nodes as make half of the cluster, rounded down, in ascending order.
    fn minority(&mut self, victim: usize) -> Vec<usize> {
        let mut nodes = self.others(victim);
        nodes.shuffle(self.rng);
        nodes.truncate((self.hosts.nodes / 2).saturating_sub(1));
        nodes.push(victim);
        nodes.sort_unstable();
        nodes
    }

    /// Draws the links between the victim's side and some or all of the other nodes.
    pub(super) fn links_around(&mut self, victim: usize, directions: BlockedDirections) -> Grudges {
        let side = if self.rng.random() { self.minority(victim) } else { vec![victim] };
        let mut others: Vec<_> = (0..self.hosts.nodes).filter(|node| !side.contains(node)).collect();
        if others.len() > 1 && self.rng.random_ratio(1, 3) {
            // The nodes that are left out bridge the two sides.
            others.shuffle(self.rng);
            others.truncate(self.rng.random_range(1..others.len()));
            others.sort_unstable();
        }

        // The direction is drawn even if both are blocked, because stored seeds depend on the draw.
        let is_outgoing = self.rng.random_ratio(2, 3);
        let mut grudges = vec![Vec::new(); self.hosts.nodes];
        if is_outgoing || directions == BlockedDirections::Both {
            block(&mut grudges, &side, &others);
        }
        if !is_outgoing || directions == BlockedDirections::Both {
            block(&mut grudges, &others, &side);
        }
        grudges
    }
}

/// Chooses one of `count` hosts, or any non-empty subset of them.
fn one_or_any(count: usize, rng: &mut ChaCha8Rng) -> (Target, Vec<usize>) {
    let target = if rng.random() { Target::One } else { Target::Any };
    let victims = if count == 0 { Vec::new() } else { target.victims(count, rng) };
    (target, victims)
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
