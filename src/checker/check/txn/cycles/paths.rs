//! Reachability and shortest-path queries for the cycle search.

use std::collections::{BinaryHeap, VecDeque};

use crate::check::SearchBudget;
use crate::check::txn::graph::{Components, Edge, Graph};

/// Returns the `(from, to)` pairs in `edges` for which a path of `allowed` edges leads from `to` back to `from`.
///
/// The edges are tested in batches of 64, one per bit of a `u64`. The search stops after a batch if it has found at
/// least `wanted` edges or the budget has run out.
///
/// `regions` are the strongly connected components of the graph that has both `edges` and the allowed edges. A path
/// back never leaves its region, so the search can skip the rest of the graph.
pub(super) fn with_path_back(
    graph: &Graph,
    edges: &[(u32, u32)],
    regions: &Components,
    allowed: impl Fn(&Edge) -> bool,
    wanted: usize,
    budget: &SearchBudget,
) -> Vec<(u32, u32)> {
    if edges.is_empty() {
        return Vec::new();
    }

    let mut condensation = Condensation::new(graph, regions, allowed);
    let mut found = Vec::new();
    for batch in edges.chunks(u64::BITS as usize) {
        condensation.find_paths_back(batch, &mut found);
        if found.len() >= wanted || budget.is_exhausted() {
            break;
        }
    }
    found
}

/// The acyclic graph of a graph's strongly connected components. It answers 64 reachability queries in one pass.
struct Condensation {
    components: Components,
    /// The direct successors of each component, which all have lower IDs.
    successors: Vec<Vec<u32>>,
    /// For each component, the edges of the current batch whose targets reach it, as one bit per edge. All bits are
    /// clear between batches.
    reached: Vec<u64>,
}

impl Condensation {
    /// Condenses the `allowed` edges of `graph`, omitting those that lead from one of the `regions` to another.
    fn new(graph: &Graph, regions: &Components, allowed: impl Fn(&Edge) -> bool) -> Self {
        let components = Components::new(graph, &allowed);
        let count = components.sizes.len();

        let mut successors = vec![Vec::new(); count];
        for from in 0..graph.count() {
            for edge in graph.out(from) {
                if allowed(edge) && regions.same_component(from, edge.to) && !components.same_component(from, edge.to) {
                    successors[components.id(from) as usize].push(components.id(edge.to));
                }
            }
        }
        Self { components, successors, reached: vec![0; count] }
    }

    /// Appends to `found` the edges in `batch` whose source is reachable from their target. A batch has 1 to 64 edges,
    /// so that each edge has its own bit in `reached`.
    fn find_paths_back(&mut self, batch: &[(u32, u32)], found: &mut Vec<(u32, u32)>) {
        let visited = self.mark_reachable(batch);
        for (bit, &(from, to)) in batch.iter().enumerate() {
            if self.reached[self.components.id(from) as usize] & (1 << bit) != 0 {
                found.push((from, to));
            }
        }

        // The next batch reuses the bits.
        for component in visited {
            self.reached[component as usize] = 0;
        }
    }

    /// For each edge `batch[i]`, sets bit `i` of `reached` in the components that are reachable from the edge's target.
    /// Components that cannot lead back to the source of any edge in the batch may be skipped.
    ///
    /// Returns the marked components, so that the caller can clear their bits.
    fn mark_reachable(&mut self, batch: &[(u32, u32)]) -> Vec<u32> {
        let Self { components, successors, reached } = self;
        let mut pending = BinaryHeap::new();
        for (bit, &(_, to)) in batch.iter().enumerate() {
            mark(reached, &mut pending, components.id(to), 1 << bit);
        }

        // Every edge between components leads to a lower ID. Visiting the highest ID first therefore ensures that a
        // component has received all its bits before it passes them on. For the same reason, a component below
        // `lowest_source` cannot reach any source.
        let lowest_source = batch.iter().map(|(from, _)| components.id(*from)).min().expect("a batch is not empty");
        let mut visited = Vec::new();
        while let Some(component) = pending.pop() {
            visited.push(component);
            let bits = reached[component as usize];
            for next in successors[component as usize].iter().filter(|next| **next >= lowest_source) {
                mark(reached, &mut pending, *next, bits);
            }
        }
        visited
    }
}

/// Adds `bits` to a component's entry in `reached`, and queues the component when it is first reached.
fn mark(reached: &mut [u64], pending: &mut BinaryHeap<u32>, component: u32, bits: u64) {
    if reached[component as usize] == 0 {
        pending.push(component);
    }
    reached[component as usize] |= bits;
}

/// A breadth-first search that reuses its buffers across queries.
pub(super) struct PathSearch {
    /// The latest visit to each vertex.
    visits: Vec<VertexVisit>,
    /// The number of the current query, counted from 1.
    round: u32,
    /// The vertices to expand, each with the number of vertices on the path to it.
    queue: VecDeque<(u32, usize)>,
}

#[derive(Clone, Copy, Default)]
struct VertexVisit {
    round: u32,
    predecessor: u32,
}

impl PathSearch {
    pub(super) fn new(vertices: usize) -> Self {
        Self { visits: vec![VertexVisit::default(); vertices], round: 0, queue: VecDeque::new() }
    }

    /// Returns the shortest path from `from` to `to`, including both endpoints. The breadth-first search follows only
    /// edges whose label is in the mask `labels`.
    ///
    /// Returns `None` if there is no path, or as soon as the search dequeues a path of `max_len` vertices that does not
    /// end at `to`. It may therefore miss a path of exactly `max_len` vertices.
    pub(super) fn shortest(
        &mut self,
        graph: &Graph,
        from: u32,
        to: u32,
        max_len: usize,
        labels: u8,
    ) -> Option<Vec<u32>> {
        // A new round makes all earlier visits obsolete, without the cost of clearing them.
        self.round += 1;
        self.queue.clear();
        self.queue.push_back((from, 1));
        self.visits[from as usize] = VertexVisit { round: self.round, predecessor: from };

        while let Some((vertex, len)) = self.queue.pop_front() {
            if vertex == to {
                return Some(self.visited_path(from, to));
            }
            if len >= max_len {
                return None;
            }

            for edge in graph.out(vertex).iter().filter(|edge| edge.label & labels != 0) {
                let visit = &mut self.visits[edge.to as usize];
                if visit.round != self.round {
                    *visit = VertexVisit { round: self.round, predecessor: vertex };
                    self.queue.push_back((edge.to, len + 1));
                }
            }
        }
        None
    }

    /// Returns the path by which the current query got from `start` to `end`.
    fn visited_path(&self, start: u32, end: u32) -> Vec<u32> {
        let mut path = vec![end];
        let mut vertex = end;
        while vertex != start {
            vertex = self.visits[vertex as usize].predecessor;
            path.push(vertex);
        }
        path.reverse();
        path
    }
}
