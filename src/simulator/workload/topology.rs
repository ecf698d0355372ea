//! The topologies that the broadcast workload suggests to the nodes (protocol §10.5).

/// A network topology.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Topology {
    /// A square grid, filled row by row.
    Grid,
    /// A line in which each node is connected to its predecessor and its successor.
    Line,
    /// A tree with this many children per node, at least one. The nodes are numbered as in a heap.
    Tree(usize),
    /// Each node is connected to all others.
    Total,
}

impl Topology {
    /// All topologies with their names on the command line.
    pub const ALL: [(&'static str, Self); 7] = [
        ("line", Self::Line),
        ("grid", Self::Grid),
        ("tree", Self::Tree(2)),
        ("tree2", Self::Tree(2)),
        ("tree3", Self::Tree(3)),
        ("tree4", Self::Tree(4)),
        ("total", Self::Total),
    ];

    /// Returns the indices of the neighbors of `node` in a cluster of `count` nodes, in Maelstrom's order.
    #[must_use]
    pub(crate) fn neighbors(self, node: usize, count: usize) -> Vec<usize> {
        match self {
            Self::Grid => grid_neighbors(node, count),
            // A line is a tree in which each node has one child.
            Self::Line => tree_neighbors(node, 1, count),
            Self::Tree(branches) => tree_neighbors(node, branches, count),
            Self::Total => (0..count).filter(|&other| other != node).collect(),
        }
    }

    /// Formats the map for a `topology` request. As in Maelstrom, the map is empty for a line of one node.
    #[must_use]
    pub(crate) fn to_json(self, nodes: &[String]) -> String {
        if self == Self::Line && nodes.len() == 1 {
            return "{}".into();
        }

        let quoted_name = |node: usize| serde_json::Value::from(nodes[node].as_str()).to_string();
        let mut entries = Vec::new();
        for node in 0..nodes.len() {
            let neighbors: Vec<String> = self.neighbors(node, nodes.len()).into_iter().map(quoted_name).collect();
            entries.push(format!("{}:[{}]", quoted_name(node), neighbors.join(",")));
        }
        format!("{{{}}}", entries.join(","))
    }
}

/// Returns the nodes below, above, right and left of `node`, in the smallest square that holds `count` nodes.
fn grid_neighbors(node: usize, count: usize) -> Vec<usize> {
    let mut side = 1;
    while side * side < count {
        side += 1;
    }
    let row = node / side;
    let column = node % side;

    let mut neighbors = Vec::new();
    if node + side < count {
        neighbors.push(node + side);
    }
    if row > 0 {
        neighbors.push(node - side);
    }
    if column + 1 < side && node + 1 < count {
        neighbors.push(node + 1);
    }
    if column > 0 {
        neighbors.push(node - 1);
    }
    neighbors
}

/// Returns the parent and then the children of `node`, in a tree of `count` nodes that are numbered as in a heap.
fn tree_neighbors(node: usize, branches: usize, count: usize) -> Vec<usize> {
    let mut neighbors = Vec::new();
    if node > 0 {
        let parent = (node - 1) / branches;
        neighbors.push(parent);
    }
    let first_child = branches.saturating_mul(node).saturating_add(1);
    neighbors.extend((first_child..count).take(branches));
    neighbors
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_grid_lists_below_above_right_left() {
        assert_eq!(Topology::Grid.neighbors(4, 9), [7, 1, 5, 3]);
        assert!(Topology::Grid.neighbors(0, 1).is_empty());
        assert_eq!(Topology::Grid.neighbors(2, 5), [1], "the row below is not full");
        assert_eq!(Topology::Grid.neighbors(4, 5), [1, 3]);
    }

    #[test]
    fn a_tree_lists_the_parent_before_the_children() {
        assert_eq!(Topology::Tree(2).neighbors(1, 5), [0, 3, 4]);
        assert_eq!(Topology::Tree(4).neighbors(0, 25), [1, 2, 3, 4]);
        assert_eq!(Topology::Tree(4).neighbors(5, 25), [1, 21, 22, 23, 24]);
        assert_eq!(Topology::Tree(usize::MAX).neighbors(2, 5), [0]);
    }

    #[test]
    fn a_line_has_two_ends_and_is_empty_for_one_node() {
        let nodes = |count: usize| (0..count).map(|index| format!("n{index}")).collect::<Vec<_>>();
        assert_eq!(Topology::Line.to_json(&nodes(3)), r#"{"n0":["n1"],"n1":["n0","n2"],"n2":["n1"]}"#);
        assert_eq!(Topology::Line.to_json(&nodes(1)), "{}");
        assert_eq!(Topology::Total.to_json(&nodes(1)), r#"{"n0":[]}"#);
    }

    #[test]
    fn neighbors_are_mutual_in_every_topology() {
        for (name, topology) in Topology::ALL {
            for count in 1..30 {
                for x in 0..count {
                    for y in topology.neighbors(x, count) {
                        assert!(topology.neighbors(y, count).contains(&x), "{name} {x} {y} of {count}");
                    }
                }
            }
        }
    }
}
