//! The transaction dependency graph, which has labeled edges, and its strongly connected components.

use crate::check::to_u32;

/// Write dependency: the target overwrote a value that the source wrote.
pub const WW: u8 = 1;
/// Read dependency: the target read a value that the source wrote.
pub const WR: u8 = 2;
/// Anti-dependency: the target overwrote a value that the source read.
pub const RW: u8 = 4;
/// Process order: the same process executed the source and then the target.
pub const PROCESS: u8 = 8;
/// Real-time order: the source completed before the target was invoked.
pub const REALTIME: u8 = 16;

/// An outgoing edge. `labels` is the mask of all dependencies between the two transactions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Edge {
    pub(super) to: u32,
    pub(super) labels: u8,
    /// The label to report.
    pub(super) label: u8,
}

/// A graph in compressed sparse row form. Each vertex's outgoing edges are sorted by target.
#[derive(Debug, Default)]
pub(super) struct Graph {
    starts: Vec<usize>,
    edges: Vec<Edge>,
    is_empty: bool,
}

/// An unsorted list of `(from, to, label)` edges.
pub(super) type Edges = Vec<(u32, u32, u8)>;

impl Graph {
    /// Builds a graph, merging parallel edges. An edge is reported under whichever label comes first in `preference`.
    ///
    /// As in Elle, only [`WR`] self-loops are kept, but a discarded self-loop still makes the graph non-empty.
    pub(super) fn new(vertices: usize, mut edges: Edges, preference: &[u8]) -> Self {
        let is_empty = edges.is_empty();
        edges.retain(|(from, to, label)| from != to || *label == WR);

        let mut graph = Self { is_empty, ..Self::grouped(vertices, edges) };
        graph.merge_parallel_edges();

        // `labels` is now the mask of all merged edges. Choose the single `label` to report.
        let with_several_labels = graph.edges.iter_mut().filter(|edge| edge.labels != edge.label);
        for edge in with_several_labels {
            if let Some(preferred) = preference.iter().copied().find(|label| edge.labels & label != 0) {
                edge.label = preferred;
            }
        }
        graph
    }

    /// Sorts the edges of each vertex by target, and merges those with the same target into one edge with all labels.
    fn merge_parallel_edges(&mut self) {
        // The edges are compacted in place: `self.edges[..kept]` is finished, and never overtakes the unread edges.
        let mut kept = 0;
        let mut old_start = 0;
        for vertex in 0..self.len() {
            let old_end = self.starts[vertex + 1];
            self.edges[old_start..old_end].sort_unstable_by_key(|edge| (edge.to, edge.label));

            let new_start = kept;
            for index in old_start..old_end {
                let edge = self.edges[index];
                let is_parallel = kept > new_start && self.edges[kept - 1].to == edge.to;
                if is_parallel {
                    self.edges[kept - 1].labels |= edge.label;
                } else {
                    self.edges[kept] = edge;
                    kept += 1;
                }
            }

            self.starts[vertex + 1] = kept;
            old_start = old_end;
        }
        self.edges.truncate(kept);
    }

    /// Groups edges by their source with a counting sort. The edges of one vertex are neither sorted nor merged.
    fn grouped(vertices: usize, edges: Edges) -> Self {
        // Count the edges of each vertex, then sum up the counts to get the start of each group.
        let mut starts = vec![0; vertices + 1];
        for (from, ..) in &edges {
            starts[*from as usize + 1] += 1;
        }
        for vertex in 1..starts.len() {
            starts[vertex] += starts[vertex - 1];
        }

        let mut next_free = starts.clone();
        let mut grouped = vec![Edge { to: NO_VERTEX, labels: 0, label: 0 }; edges.len()];
        for (from, to, label) in edges {
            let slot = &mut next_free[from as usize];
            grouped[*slot] = Edge { to, labels: label, label };
            *slot += 1;
        }
        Self { starts, edges: grouped, is_empty: false }
    }

    pub(super) fn len(&self) -> usize {
        self.starts.len().saturating_sub(1)
    }

    /// Returns the number of vertices as a `u32`.
    pub(super) fn count(&self) -> u32 {
        to_u32(self.len())
    }

    /// Returns whether the graph was built from an empty edge list.
    pub(super) const fn is_empty(&self) -> bool {
        self.is_empty
    }

    pub(super) fn out(&self, vertex: u32) -> &[Edge] {
        &self.edges[self.starts[vertex as usize]..self.starts[vertex as usize + 1]]
    }

    pub(super) fn edge(&self, from: u32, to: u32) -> Option<Edge> {
        let out = self.out(from);
        out.binary_search_by_key(&to, |edge| edge.to).ok().map(|index| out[index])
    }

    /// Returns the subgraph induced by `vertices`, renumbered from 0. `new_ids` is scratch space that must be filled
    /// with [`NO_VERTEX`], and is restored before returning.
    pub(super) fn subgraph(&self, vertices: &[u32], new_ids: &mut [u32]) -> Self {
        for (new_id, vertex) in (0..).zip(vertices) {
            new_ids[*vertex as usize] = new_id;
        }

        let mut starts = vec![0];
        let mut edges = Vec::new();
        for vertex in vertices {
            for edge in self.out(*vertex) {
                let to = new_ids[edge.to as usize];
                if to != NO_VERTEX {
                    edges.push(Edge { to, ..*edge });
                }
            }
            starts.push(edges.len());
        }

        for vertex in vertices {
            new_ids[*vertex as usize] = NO_VERTEX;
        }
        Self { starts, edges, is_empty: self.is_empty }
    }

    /// Returns a doubled graph in which no path has two adjacent anti-dependencies. Each vertex becomes two states,
    /// [`after_plain`] and [`after_anti`], which record the kind of edge that led to it. An edge may be of both kinds.
    pub(super) fn without_adjacent_anti(
        &self,
        is_plain: impl Fn(&Edge) -> bool,
        is_anti: impl Fn(&Edge) -> bool,
    ) -> Self {
        let mut starts = vec![0];
        let mut edges = Vec::new();
        for state in 0..2 * self.count() {
            let vertex = vertex_of_state(state);
            let may_take_anti = state == after_plain(vertex);
            for edge in self.out(vertex) {
                if is_plain(edge) {
                    edges.push(Edge { to: after_plain(edge.to), ..*edge });
                }
                if may_take_anti && is_anti(edge) {
                    edges.push(Edge { to: after_anti(edge.to), ..*edge });
                }
            }
            starts.push(edges.len());
        }
        Self { starts, edges, is_empty: self.is_empty }
    }
}

/// Returns the state of a doubled graph in which `vertex` was reached by an edge other than an anti-dependency.
pub(super) const fn after_plain(vertex: u32) -> u32 {
    2 * vertex
}

/// Returns the state of a doubled graph in which `vertex` was reached by an anti-dependency.
pub(super) const fn after_anti(vertex: u32) -> u32 {
    2 * vertex + 1
}

/// Returns the original vertex for a state of a doubled graph.
pub(super) const fn vertex_of_state(state: u32) -> u32 {
    state / 2
}

/// A sentinel for a missing vertex, such as one outside a subgraph.
pub(super) const NO_VERTEX: u32 = u32::MAX;

/// The strongly connected components of a graph, computed by an iterative version of Tarjan's algorithm (1972).
///
/// The `petgraph` crate takes three times as long on 20,000 transactions, because it needs its own graph type and
/// either recursion or two passes.
#[derive(Debug)]
pub(super) struct Components {
    /// The component ID of each vertex. An edge between components always leads to a lower ID.
    ids: Vec<u32>,
    pub(super) sizes: Vec<u32>,
}

impl Components {
    /// Computes the components with Tarjan's algorithm, using only the `allowed` edges.
    pub(super) fn new(graph: &Graph, allowed: impl Fn(&Edge) -> bool) -> Self {
        let mut search = TarjanSearch::new(graph);
        for root in 0..graph.count() {
            if !search.has_visited(root) {
                search.explore(root, &allowed);
            }
        }
        search.components
    }

    /// Moves `root` and the vertices above it from `stack` into a new component.
    fn pop_component(&mut self, root: usize, stack: &mut Vec<usize>) {
        let id = to_u32(self.sizes.len());
        let mut size = 0;
        while let Some(vertex) = stack.pop() {
            self.ids[vertex] = id;
            size += 1;
            if vertex == root {
                break;
            }
        }
        self.sizes.push(size);
    }

    /// Returns the vertices of each component that has two or more. Components are ordered by their first vertex.
    pub(super) fn nontrivial(&self) -> Vec<Vec<u32>> {
        const UNLISTED: u32 = u32::MAX;
        let mut nontrivial: Vec<Vec<u32>> = Vec::new();
        // The index of each component in `nontrivial`.
        let mut indices = vec![UNLISTED; self.sizes.len()];
        for (vertex, id) in (0..).zip(&self.ids) {
            let component = *id as usize;
            if self.sizes[component] < 2 {
                continue;
            }
            if indices[component] == UNLISTED {
                indices[component] = to_u32(nontrivial.len());
                nontrivial.push(Vec::new());
            }
            nontrivial[indices[component] as usize].push(vertex);
        }
        nontrivial
    }

    /// Returns the ID of the component that contains `vertex`.
    pub(super) fn id(&self, vertex: u32) -> u32 {
        self.ids[vertex as usize]
    }

    /// Returns whether two vertices are in the same component.
    pub(super) fn same_component(&self, a: u32, b: u32) -> bool {
        self.id(a) == self.id(b)
    }
}

/// The state of Tarjan's depth-first search for strongly connected components.
struct TarjanSearch<'a> {
    graph: &'a Graph,
    /// The components that are complete.
    components: Components,
    /// The number of each vertex in the order of the visits, counted from 1.
    preorder: Vec<u32>,
    /// For each vertex, the lowest preorder number on `stack` that it is known to reach.
    low_link: Vec<u32>,
    visited_count: u32,
    /// The visited vertices that belong to no component yet.
    stack: Vec<usize>,
    /// The depth-first path, which replaces recursion. Each vertex comes with the edges that it has yet to follow.
    path: Vec<(usize, std::slice::Iter<'a, Edge>)>,
}

impl<'a> TarjanSearch<'a> {
    const UNVISITED: u32 = 0;

    fn new(graph: &'a Graph) -> Self {
        Self {
            graph,
            components: Components { ids: vec![NO_VERTEX; graph.len()], sizes: Vec::new() },
            preorder: vec![Self::UNVISITED; graph.len()],
            low_link: vec![Self::UNVISITED; graph.len()],
            visited_count: 0,
            stack: Vec::new(),
            path: Vec::new(),
        }
    }

    #[inline]
    fn has_visited(&self, vertex: u32) -> bool {
        self.preorder[vertex as usize] != Self::UNVISITED
    }

    /// Assigns a component to the unvisited `root`, and to every unvisited vertex that it reaches by `allowed` edges.
    fn explore(&mut self, root: u32, allowed: impl Fn(&Edge) -> bool) {
        self.descend(root);
        while let Some((vertex, remaining_edges)) = self.path.last_mut() {
            let vertex = *vertex;
            match remaining_edges.find(|edge| allowed(edge)) {
                Some(edge) if !self.has_visited(edge.to) => self.descend(edge.to),
                Some(edge) => {
                    let is_on_stack = self.components.id(edge.to) == NO_VERTEX;
                    if is_on_stack {
                        self.low_link[vertex] = self.low_link[vertex].min(self.preorder[edge.to as usize]);
                    }
                }
                None => self.backtrack(),
            }
        }
    }

    /// Numbers an unvisited vertex, and pushes it onto the stack and the path.
    fn descend(&mut self, vertex: u32) {
        let index = vertex as usize;
        self.visited_count += 1;
        self.preorder[index] = self.visited_count;
        self.low_link[index] = self.visited_count;
        self.stack.push(index);
        self.path.push((index, self.graph.out(vertex).iter()));
    }

    /// Returns from the last vertex of the path to its parent. If that vertex reaches no earlier one on the stack, its
    /// component is complete.
    fn backtrack(&mut self) {
        let (vertex, _) = self.path.pop().expect("the search is at a vertex");
        if self.low_link[vertex] == self.preorder[vertex] {
            self.components.pop_component(vertex, &mut self.stack);
        }
        if let Some(&(parent, _)) = self.path.last() {
            self.low_link[parent] = self.low_link[parent].min(self.low_link[vertex]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PREFERENCE: [u8; 5] = [WW, WR, RW, PROCESS, REALTIME];

    #[test]
    fn parallel_edges_are_merged_and_report_the_preferred_label() {
        let graph = Graph::new(3, vec![(0, 1, RW), (0, 1, WW), (1, 2, WR), (0, 1, REALTIME)], &PREFERENCE);
        assert_eq!(graph.out(0), [Edge { to: 1, labels: WW | RW | REALTIME, label: WW }]);
        assert_eq!(graph.edge(1, 2).map(|edge| edge.label), Some(WR));
        assert_eq!(graph.edge(2, 0), None);
    }

    #[test]
    fn components_are_the_sets_of_vertices_that_reach_each_other() {
        let edges = [(0, 1), (1, 2), (2, 0), (2, 3), (3, 4), (4, 3), (5, 5)];
        let graph = Graph::new(6, edges.iter().map(|(a, b)| (*a, *b, WW)).collect(), &PREFERENCE);
        let components = Components::new(&graph, |edge| edge.labels & WW != 0);
        assert_eq!(components.nontrivial(), [vec![0, 1, 2], vec![3, 4]]);
        assert!(components.id(2) > components.id(3), "an edge between components leads to a lower number");
        assert!(Components::new(&graph, |edge| edge.labels & WR != 0).nontrivial().is_empty());
    }

    #[test]
    fn a_subgraph_keeps_the_edges_between_its_vertices() {
        let graph = Graph::new(4, vec![(0, 1, WW), (1, 3, WR), (3, 0, RW)], &PREFERENCE);
        let subgraph = graph.subgraph(&[1, 3], &mut [NO_VERTEX; 4]);
        assert_eq!((subgraph.len(), subgraph.out(0).len(), subgraph.out(1).len()), (2, 1, 0));
        assert_eq!(subgraph.out(0)[0].to, 1);
    }
}
