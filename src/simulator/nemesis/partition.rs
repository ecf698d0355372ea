//! Maelstrom's four kinds of partition (protocol §11), plus two that block only one direction.

use chacha20::ChaCha8Rng;
use rand::RngExt as _;
use rand::seq::{IndexedRandom as _, SliceRandom as _};

/// A partition in Jepsen's "grudge" form: for each node, by index, the senders whose messages it drops.
pub type Grudges = Vec<Vec<usize>>;

/// The largest cluster in which `MajoritiesRing` is an exact ring. Larger clusters use a random graph.
const MAX_RING_SIZE: usize = 5;

/// A kind of partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Partition {
    /// One node is isolated from all others.
    One,
    /// The nodes are split in half. If their number is odd, the first half is the smaller one.
    Majority,
    /// Fewer than a third of the nodes are isolated from the rest. With two or three nodes, none is isolated.
    MinorityThird,
    /// Each node receives messages from a majority, but no two nodes see the same majority.
    MajoritiesRing,
    /// One-way: some nodes receive nothing from the others. At least one node is unaffected, unless the cluster has
    /// only one node.
    Deaf,
    /// One-way: messages from some nodes do not reach the others.
    Mute,
}

impl Partition {
    /// Picks one of Maelstrom's four kinds uniformly at random.
    pub fn random(rng: &mut ChaCha8Rng) -> Self {
        [Self::One, Self::Majority, Self::MinorityThird, Self::MajoritiesRing][rng.random_range(0..4)]
    }

    /// Picks one of the two one-way kinds uniformly at random.
    pub fn random_one_way(rng: &mut ChaCha8Rng) -> Self {
        if rng.random() { Self::Deaf } else { Self::Mute }
    }

    /// Returns the name used in the history.
    pub fn name(self) -> &'static str {
        match self {
            Self::One => "one",
            Self::Majority => "majority",
            Self::MinorityThird => "minority-third",
            Self::MajoritiesRing => "majorities-ring",
            Self::Deaf => "deaf",
            Self::Mute => "mute",
        }
    }

    /// Generates a random partition of this kind. `count` is the number of nodes, which must be at least 1.
    pub fn grudges(self, count: usize, rng: &mut ChaCha8Rng) -> Grudges {
        let mut order: Vec<usize> = (0..count).collect();
        order.shuffle(rng);
        match self {
            Self::One => split(&order, 1, true, true),
            Self::Majority => split(&order, count / 2, true, true),
            Self::MinorityThird => split(&order, (count - 1) / 3, true, true),
            Self::Deaf => split(&order, rng.random_range(1..count.max(2)), true, false),
            Self::Mute => split(&order, rng.random_range(1..count.max(2)), false, true),
            Self::MajoritiesRing if count <= MAX_RING_SIZE => ring(&order),
            Self::MajoritiesRing => graph(count, rng),
        }
    }
}

/// Separates the first `size` nodes in `order` from the others. The flags select which sides drop incoming messages.
fn split(order: &[usize], size: usize, first_refuse: bool, others_refuse: bool) -> Grudges {
    let mut grudges = vec![Vec::new(); order.len()];
    let (first, others) = order.split_at(size);
    for (refuses, side, other) in [(first_refuse, first, others), (others_refuse, others, first)] {
        for &node in side.iter().filter(|_| refuses) {
            other.clone_into(&mut grudges[node]);
        }
    }
    grudges
}

/// Arranges the nodes in a ring. Each node receives from the majority around it and drops messages from the rest.
/// With three nodes, this blocks each link in one direction.
fn ring(order: &[usize]) -> Grudges {
    let count = order.len();
    let majority = count / 2 + 1;
    let mut grudges = vec![Vec::new(); count];
    for start in 0..count {
        let node = order[(start + majority / 2) % count];
        grudges[node] = (majority..count).map(|offset| order[(start + offset) % count]).collect();
    }
    grudges
}

/// Adds bidirectional links between nodes of the lowest degree until every node is connected to a majority.
fn graph(count: usize, rng: &mut ChaCha8Rng) -> Grudges {
    let majority = count / 2 + 1;
    let mut linked: Vec<Vec<bool>> = (0..count).map(|a| (0..count).map(|b| a == b).collect()).collect();
    let mut degree = vec![1_usize; count];
    let everyone: Vec<usize> = (0..count).collect();
    while let Some(a) = lowest_degree(&degree, &everyone, rng).filter(|&node| degree[node] < majority) {
        let unlinked: Vec<usize> = (0..count).filter(|&node| !linked[a][node]).collect();
        let Some(b) = lowest_degree(&degree, &unlinked, rng) else { break };
        (linked[a][b], linked[b][a]) = (true, true);
        degree[a] += 1;
        degree[b] += 1;
    }
    linked.iter().map(|row| (0..count).filter(|&node| !row[node]).collect()).collect()
}

/// Picks a random candidate among those with the lowest degree.
fn lowest_degree(degree: &[usize], candidates: &[usize], rng: &mut ChaCha8Rng) -> Option<usize> {
    let smallest = candidates.iter().map(|&node| degree[node]).min()?;
    let smallest: Vec<usize> = candidates.iter().copied().filter(|&node| degree[node] == smallest).collect();
    smallest.choose(rng).copied()
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng as _;

    use super::*;

    /// Checks that a property holds for many random partitions of one kind.
    fn all(kind: Partition, count: usize, holds: impl Fn(&Grudges) -> bool) {
        let mut rng = ChaCha8Rng::seed_from_u64(11);
        for _ in 0..200 {
            let grudges = kind.grudges(count, &mut rng);
            assert_eq!(grudges.len(), count);
            assert!(holds(&grudges), "{kind:?} of {count}: {grudges:?}");
        }
    }

    #[test]
    fn a_one_way_partition_leaves_the_other_direction_open() {
        let mut rng = ChaCha8Rng::seed_from_u64(3);
        for (cut, count) in [(Partition::Deaf, 5), (Partition::Mute, 5), (Partition::Deaf, 2), (Partition::Mute, 25)] {
            for _ in 0..100 {
                let grudges = cut.grudges(count, &mut rng);
                let is_cut = |to: usize, from: usize| grudges[to].contains(&from);
                let pairs = || (0..count).flat_map(|a| (0..count).map(move |b| (a, b)));
                assert!(pairs().any(|(a, b)| is_cut(a, b)), "{cut:?} of {count}: {grudges:?}");
                assert!(pairs().all(|(a, b)| !(is_cut(a, b) && is_cut(b, a))), "{cut:?} of {count}: {grudges:?}");
            }
        }
        assert_eq!(Partition::Deaf.grudges(1, &mut rng), [Vec::<usize>::new()]);
    }

    fn symmetric(grudges: &Grudges) -> bool {
        (0..grudges.len()).all(|a| grudges[a].iter().all(|&b| grudges[b].contains(&a)))
    }

    /// Returns the sizes of the two sides, smaller first.
    fn sides(grudges: &Grudges) -> (usize, usize) {
        let other = grudges[0].len();
        let mine = grudges.len() - other;
        assert!(grudges.iter().all(|refused| [mine, other].contains(&refused.len())));
        (mine.min(other), mine.max(other))
    }

    #[test]
    fn splits_are_symmetric_and_of_maelstroms_sizes() {
        for (kind, sizes) in [
            (Partition::One, [(1, (0, 1)), (2, (1, 1)), (3, (1, 2)), (4, (1, 3)), (5, (1, 4)), (25, (1, 24))]),
            (Partition::Majority, [(1, (0, 1)), (2, (1, 1)), (3, (1, 2)), (4, (2, 2)), (5, (2, 3)), (25, (12, 13))]),
            (
                Partition::MinorityThird,
                [(1, (0, 1)), (2, (0, 2)), (3, (0, 3)), (4, (1, 3)), (5, (1, 4)), (25, (8, 17))],
            ),
        ] {
            for (count, expected) in sizes {
                all(kind, count, |grudges| symmetric(grudges) && sides(grudges) == expected);
            }
        }
    }

    #[test]
    fn in_a_ring_every_node_receives_from_a_majority_that_includes_itself() {
        for count in [1, 2, 3, 4, 5, 6, 7, 25] {
            all(Partition::MajoritiesRing, count, |grudges| {
                let majority = count / 2 + 1;
                (0..count).all(|node| {
                    let reachable = count - grudges[node].len();
                    reachable >= majority && !grudges[node].contains(&node)
                })
            });
        }
    }

    #[test]
    fn a_small_ring_gives_no_two_nodes_the_same_majority() {
        for count in [3, 4, 5] {
            all(Partition::MajoritiesRing, count, |grudges| {
                let mut refused: Vec<Vec<usize>> = grudges.clone();
                for senders in &mut refused {
                    senders.sort_unstable();
                }
                refused.sort();
                refused.dedup();
                refused.len() == count
            });
        }
    }

    #[test]
    fn with_three_nodes_every_link_is_cut_in_one_direction() {
        all(Partition::MajoritiesRing, 3, |grudges| {
            grudges.iter().all(|refused| refused.len() == 1)
                && (0..3).all(|a| grudges[a].iter().all(|&b| !grudges[b].contains(&a)))
        });
    }

    #[test]
    fn with_four_nodes_opposite_nodes_are_partitioned() {
        all(Partition::MajoritiesRing, 4, |grudges| {
            symmetric(grudges) && grudges.iter().all(|refused| refused.len() == 1)
        });
    }

    #[test]
    fn five_or_more_nodes_are_linked_both_ways() {
        for count in [5, 6, 25] {
            all(Partition::MajoritiesRing, count, symmetric);
        }
    }

    #[test]
    fn a_ring_of_two_nodes_blocks_nothing() {
        all(Partition::MajoritiesRing, 2, |grudges| grudges.iter().all(Vec::is_empty));
    }

    #[test]
    fn all_kinds_are_equally_likely() {
        let mut rng = ChaCha8Rng::seed_from_u64(2);
        let ones = (0..4_000).filter(|_| Partition::random(&mut rng) == Partition::One).count();
        assert!((900..1_100).contains(&ones), "{ones}");
    }
}
