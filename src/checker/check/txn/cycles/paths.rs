//! Reachability and shortest-path queries for the cycle search.

use std::collections::{BinaryHeap, VecDeque};

use crate::check::SearchBudget;
use crate::check::txn::graph::{Components, Edge, Graph};

/// Returns the `edges` whose source is reachable from their target via `allowed` edges. Stops early once `wanted` edges
/// are found or the deadline passes.
///
/// `regions` are the strongly connected components of a graph that has both `edges` and the allowed edges. A path back
/// never leaves its region, so the search for 64 edges visits only their regions instead of the whole graph.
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
    let components = Components::new(graph, &allowed);
    let component_of = |vertex: u32| components.of[vertex as usize];
    let mut successors = vec![Vec::new(); components.sizes.len()];
    for from in 0..graph.count() {
        let within = graph.out(from).iter().filter(|edge| allowed(edge) && regions.same_component(from, edge.to));
        let others = within.filter(|edge| !components.same_component(from, edge.to));
        successors[component_of(from) as usize].extend(others.map(|edge| component_of(edge.to)));
    }
    let mut found = Vec::new();
    // For each component, the edges of the current chunk whose targets reach it, as one bit per edge.
    let mut reached = vec![0_u64; components.sizes.len()];
    for chunk in edges.chunks(64) {
        // Edges between components lead to lower component IDs, so descending ID order is a topological order.
        let mut pending: BinaryHeap<u32> = BinaryHeap::new();
        let mut visited = Vec::new();
        for (bit, (_, to)) in chunk.iter().enumerate() {
            mark(&mut reached, &mut pending, component_of(*to), 1 << bit);
        }
        let lowest = chunk.iter().map(|(from, _)| component_of(*from)).min().expect("chunks are not empty");
        while let Some(component) = pending.pop() {
            visited.push(component);
            let bits = reached[component as usize];
            for next in successors[component as usize].iter().filter(|next| **next >= lowest) {
                mark(&mut reached, &mut pending, *next, bits);
            }
        }
        for (bit, edge) in chunk.iter().enumerate() {
            if reached[component_of(edge.0) as usize] & (1 << bit) != 0 {
                found.push(*edge);
            }
        }
        for component in visited {
            reached[component as usize] = 0;
        }
        if found.len() >= wanted || budget.is_exhausted() {
            break;
        }
    }
    found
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
    /// For each vertex, the round in which it was last visited and its predecessor in that round.
    visited: Vec<(u32, u32)>,
    round: u32,
    queue: VecDeque<(u32, usize)>,
}

impl PathSearch {
    pub(super) fn new(vertices: usize) -> Self {
        Self { visited: vec![(0, 0); vertices], round: 0, queue: VecDeque::new() }
    }

    /// Returns the shortest path, including both endpoints, if it has at most `longest` vertices.
    pub(super) fn shortest(
        &mut self,
        graph: &Graph,
        from: u32,
        to: u32,
        longest: usize,
        allowed: impl Fn(&Edge) -> bool,
    ) -> Option<Vec<u32>> {
        self.round += 1;
        self.queue.clear();
        self.queue.push_back((from, 1));
        self.visited[from as usize] = (self.round, from);
        while let Some((vertex, length)) = self.queue.pop_front() {
            if vertex == to {
                return Some(self.path_to(to));
            }
            if length >= longest {
                return None;
            }
            for next in graph.out(vertex).iter().filter(|edge| allowed(edge)).map(|edge| edge.to) {
                if self.visited[next as usize].0 != self.round {
                    self.visited[next as usize] = (self.round, vertex);
                    self.queue.push_back((next, length + 1));
                }
            }
        }
        None
    }

    fn path_to(&self, end: u32) -> Vec<u32> {
        let mut path = vec![end];
        let mut vertex = end;
        while self.visited[vertex as usize].1 != vertex {
            vertex = self.visited[vertex as usize].1;
            path.push(vertex);
        }
        path.reverse();
        path
    }
}
