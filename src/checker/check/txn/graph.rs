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
        let (mut start, mut kept) = (0, 0);
        for vertex in 0..vertices {
            let end = graph.starts[vertex + 1];
            graph.edges[start..end].sort_unstable_by_key(|edge| (edge.to, edge.label));
            let first = kept;
            for index in start..end {
                let edge = graph.edges[index];
                if kept > first && graph.edges[kept - 1].to == edge.to {
                    graph.edges[kept - 1].labels |= edge.label;
                } else {
                    graph.edges[kept] = edge;
                    kept += 1;
                }
            }
            (start, graph.starts[vertex + 1]) = (end, kept);
        }
        graph.edges.truncate(kept);
        for edge in graph.edges.iter_mut().filter(|edge| edge.labels != edge.label) {
            let preferred = preference.iter().copied().find(|label| edge.labels & label != 0);
            edge.label = preferred.unwrap_or(edge.label);
        }
        graph
    }

    /// Groups edges by their source with a counting sort. The edges of one vertex are neither sorted nor merged.
    fn grouped(vertices: usize, edges: Edges) -> Self {
        // `starts[v + 1]` begins as the start of vertex v, and has advanced to its end once all edges are placed.
        let mut starts = vec![0; vertices + 2];
        for (from, ..) in &edges {
            starts[*from as usize + 2] += 1;
        }
        for vertex in 1..starts.len() {
            starts[vertex] += starts[vertex - 1];
        }
        let mut grouped = vec![Edge { to: NO_VERTEX, labels: 0, label: 0 }; edges.len()];
        for (from, to, label) in edges {
            let next = &mut starts[from as usize + 1];
            grouped[*next] = Edge { to, labels: label, label };
            *next += 1;
        }
        starts.pop();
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

    /// Builds a graph from the outgoing edges of each vertex.
    fn of_rows<R: IntoIterator<Item = Edge>>(rows: impl Iterator<Item = R>, is_empty: bool) -> Self {
        let mut graph = Self { starts: vec![0], edges: Vec::new(), is_empty };
        for row in rows {
            graph.edges.extend(row);
            graph.starts.push(graph.edges.len());
        }
        graph
    }

    /// Returns the subgraph induced by `vertices`, renumbered from 0. `numbers` is scratch space that must be filled
    /// with [`NO_VERTEX`], and is restored before returning.
    pub(super) fn subgraph(&self, vertices: &[u32], numbers: &mut [u32]) -> Self {
        for (index, vertex) in (0..).zip(vertices) {
            numbers[*vertex as usize] = index;
        }
        let renumbered = |edge: &Edge| Edge { to: numbers[edge.to as usize], ..*edge };
        let row = |vertex: &u32| self.out(*vertex).iter().map(renumbered).filter(|edge| edge.to != NO_VERTEX);
        let subgraph = Self::of_rows(vertices.iter().map(row), self.is_empty);
        for vertex in vertices {
            numbers[*vertex as usize] = NO_VERTEX;
        }
        subgraph
    }

    /// Returns a doubled graph in which no path has two adjacent anti-dependencies. Each original vertex v becomes two
    /// vertices: 2v + 1 if it is reached by an anti-dependency, and 2v if it is reached by any other edge.
    pub(super) fn without_adjacent_anti(&self, plain: impl Fn(&Edge) -> bool, anti: impl Fn(&Edge) -> bool) -> Self {
        let row = |state: u32| {
            let as_plain = |edge: &Edge| plain(edge).then_some(Edge { to: 2 * edge.to, ..*edge });
            let as_anti =
                |edge: &Edge| (state.is_multiple_of(2) && anti(edge)).then_some(Edge { to: 2 * edge.to + 1, ..*edge });
            self.out(state / 2)
                .iter()
                .flat_map(|edge| as_plain(edge).into_iter().chain(as_anti(edge)))
                .collect::<Vec<_>>()
        };
        Self::of_rows((0..2 * self.count()).map(row), self.is_empty)
    }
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
    pub(super) of: Vec<u32>,
    pub(super) sizes: Vec<u32>,
}

impl Components {
    /// Computes the components, using only the `allowed` edges.
    pub(super) fn new(graph: &Graph, allowed: impl Fn(&Edge) -> bool) -> Self {
        let vertices = graph.len();
        // Finds a vertex's next allowed successor at or after `position`, and the position at which to resume.
        let next = |vertex: u32, position: usize| {
            let out = &graph.out(vertex)[position..];
            out.iter().position(&allowed).map(|found| (out[found].to, position + found + 1))
        };
        let mut found = Self { of: vec![NO_VERTEX; vertices], sizes: Vec::new() };
        let (mut index, mut low) = (vec![0_u32; vertices], vec![0_u32; vertices]);
        let (mut stack, mut path) = (Vec::new(), Vec::new());
        let mut count = 0;
        for root in 0..graph.count() {
            if index[root as usize] != 0 {
                continue;
            }
            path.push((root, 0));
            while let Some((vertex, position)) = path.pop() {
                let v = vertex as usize;
                if index[v] == 0 {
                    count += 1;
                    (index[v], low[v]) = (count, count);
                    stack.push(vertex);
                }
                if let Some((to, position)) = next(vertex, position) {
                    path.push((vertex, position));
                    if index[to as usize] == 0 {
                        path.push((to, 0));
                    } else if found.of[to as usize] == NO_VERTEX {
                        low[v] = low[v].min(index[to as usize]);
                    }
                    continue;
                }
                if low[v] == index[v] {
                    found.pop_component(vertex, &mut stack);
                }
                if let Some((parent, _)) = path.last() {
                    let parent = *parent as usize;
                    low[parent] = low[parent].min(low[v]);
                }
            }
        }
        found
    }

    fn pop_component(&mut self, root: u32, stack: &mut Vec<u32>) {
        let index = to_u32(self.sizes.len());
        let mut size = 0;
        while let Some(vertex) = stack.pop() {
            self.of[vertex as usize] = index;
            size += 1;
            if vertex == root {
                break;
            }
        }
        self.sizes.push(size);
    }

    /// Returns the vertices of each component that has two or more. Components are ordered by their first vertex.
    pub(super) fn nontrivial(&self) -> Vec<Vec<u32>> {
        let mut indices = vec![NO_VERTEX; self.sizes.len()];
        let mut nontrivial: Vec<Vec<u32>> = Vec::new();
        for (vertex, component) in (0..).zip(&self.of) {
            let component = *component as usize;
            if self.sizes[component] < 2 {
                continue;
            }
            if indices[component] == NO_VERTEX {
                indices[component] = to_u32(nontrivial.len());
                nontrivial.push(Vec::new());
            }
            nontrivial[indices[component] as usize].push(vertex);
        }
        nontrivial
    }

    /// Returns whether two vertices are in the same component.
    pub(super) fn same_component(&self, a: u32, b: u32) -> bool {
        self.of[a as usize] == self.of[b as usize]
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
        assert!(components.of[2] > components.of[3], "an edge between components leads to a lower number");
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
