//! Maelstrom's four kinds of partition (protocol §11), plus two that block only one direction.

use chacha20::ChaCha8Rng;
use rand::RngExt as _;
use rand::seq::{IndexedRandom as _, SliceRandom as _};

/// A partition in Jepsen's "grudge" form: for each node, by index, the senders whose messages it drops.
pub type Grudges = Vec<Vec<usize>>;

/// The largest cluster in which `MajoritiesRing` is an exact ring. Larger clusters use a random graph.
const MAX_RING_SIZE: usize = 5;

/// The directions in which a fault affects the links between two sides.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum BlockedDirections {
    One,
    Both,
}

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
            Self::One => split(&order, 1),
            Self::Majority => split(&order, count / 2),
            Self::MinorityThird => split(&order, (count - 1) / 3),
            Self::Deaf => {
                let (deaf, others) = random_sides(&order, rng);
                one_way(others, deaf)
            }
            Self::Mute => {
                let (mute, others) = random_sides(&order, rng);
                one_way(mute, others)
            }
            Self::MajoritiesRing if count <= MAX_RING_SIZE => ring(&order),
            Self::MajoritiesRing => graph(count, rng),
        }
    }
}

/// Makes each of the `receivers` drop the messages of exactly these `senders`.
pub(super) fn block(grudges: &mut Grudges, senders: &[usize], receivers: &[usize]) {
    for &receiver in receivers {
        senders.clone_into(&mut grudges[receiver]);
    }
}

/// Cuts one of `count` nodes off from all others. If only one direction is blocked, that node still receives.
pub(super) fn isolation(count: usize, node: usize, directions: BlockedDirections) -> Grudges {
    let mut grudges = vec![vec![node]; count];
    grudges[node] = match directions {
        BlockedDirections::One => Vec::new(),
        BlockedDirections::Both => (0..count).filter(|other| *other != node).collect(),
    };
    grudges
}

/// Separates the first `size` nodes in `order` from the others, in both directions.
fn split(order: &[usize], size: usize) -> Grudges {
    let (first, others) = order.split_at(size);
    let mut grudges = one_way(first, others);
    block(&mut grudges, others, first);
    grudges
}

/// Drops the messages from `senders` to `receivers`, which together are all the nodes.
fn one_way(senders: &[usize], receivers: &[usize]) -> Grudges {
    let mut grudges = vec![Vec::new(); senders.len() + receivers.len()];
    block(&mut grudges, senders, receivers);
    grudges
}

/// Splits the nodes at a random place. Neither side is empty, except for the second side of a single node.
fn random_sides<'a>(order: &'a [usize], rng: &mut ChaCha8Rng) -> (&'a [usize], &'a [usize]) {
    order.split_at(rng.random_range(1..order.len().max(2)))
}

/// Arranges the nodes in a ring. Each node receives from the majority around it and drops messages from the rest.
/// With three nodes, this blocks each link in one direction.
fn ring(order: &[usize]) -> Grudges {
    let count = order.len();
    let majority = count / 2 + 1;
    let mut grudges = vec![Vec::new(); count];
    for start in 0..count {
        // The node in the middle of the majority that begins at `start` drops the nodes after that majority.
        let node = order[(start + majority / 2) % count];
        grudges[node] = (majority..count).map(|offset| order[(start + offset) % count]).collect();
    }
    grudges
}

/// Adds bidirectional links between nodes of the lowest degree until every node is connected to a majority.
fn graph(count: usize, rng: &mut ChaCha8Rng) -> Grudges {
    let majority = count / 2 + 1;
    let all_nodes: Vec<usize> = (0..count).collect();
    // At first, each node is connected only to itself.
    let mut grudges: Grudges = (0..count).map(|node| (0..count).filter(|&other| other != node).collect()).collect();
    let mut degree = vec![1_usize; count];

    while let Some(node) = lowest_degree(&degree, &all_nodes, rng)
        && degree[node] < majority
    {
        let peer = lowest_degree(&degree, &grudges[node], rng).expect("a node without a majority lacks a link");
        grudges[node].retain(|&sender| sender != peer);
        grudges[peer].retain(|&sender| sender != node);
        degree[node] += 1;
        degree[peer] += 1;
    }
    grudges
}

/// Picks a random candidate among those with the lowest degree.
fn lowest_degree(degree: &[usize], candidates: &[usize], rng: &mut ChaCha8Rng) -> Option<usize> {
    let min_degree = candidates.iter().map(|&node| degree[node]).min()?;
    let tied: Vec<usize> = candidates.iter().copied().filter(|&node| degree[node] == min_degree).collect();
    tied.choose(rng).copied()
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng as _;

    use super::*;

    /// Checks that a property holds for many random partitions of one kind.
    fn assert_always(kind: Partition, count: usize, holds: impl Fn(&Grudges) -> bool) {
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
                assert_always(kind, count, |grudges| symmetric(grudges) && sides(grudges) == expected);
            }
        }
    }

    #[test]
    fn in_a_ring_every_node_receives_from_a_majority_that_includes_itself() {
        for count in [1, 2, 3, 4, 5, 6, 7, 25] {
            assert_always(Partition::MajoritiesRing, count, |grudges| {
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
            assert_always(Partition::MajoritiesRing, count, |grudges| {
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
        assert_always(Partition::MajoritiesRing, 3, |grudges| {
            grudges.iter().all(|refused| refused.len() == 1)
                && (0..3).all(|a| grudges[a].iter().all(|&b| !grudges[b].contains(&a)))
        });
    }

    #[test]
    fn with_four_nodes_opposite_nodes_are_partitioned() {
        assert_always(Partition::MajoritiesRing, 4, |grudges| {
            symmetric(grudges) && grudges.iter().all(|refused| refused.len() == 1)
        });
    }

    #[test]
    fn five_or_more_nodes_are_linked_both_ways() {
        for count in [5, 6, 25] {
            assert_always(Partition::MajoritiesRing, count, symmetric);
        }
    }

    #[test]
    fn a_ring_of_two_nodes_blocks_nothing() {
        assert_always(Partition::MajoritiesRing, 2, |grudges| grudges.iter().all(Vec::is_empty));
    }

    #[test]
    fn all_kinds_are_equally_likely() {
        let mut rng = ChaCha8Rng::seed_from_u64(2);
        let ones = (0..4_000).filter(|_| Partition::random(&mut rng) == Partition::One).count();
        assert!((900..1_100).contains(&ones), "{ones}");
    }
}
