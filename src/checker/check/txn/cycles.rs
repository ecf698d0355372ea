//! Finds the most specific cycles in each strongly connected component of a dependency graph.
//!
//! The search for a cycle class starts from each edge with a label that the class requires, and looks for a path back
//! along the allowed edges. Reachability is computed for 64 candidate edges at a time, which makes a complete search
//! affordable. The first few candidates that lie on a cycle are compared, and the shortest cycle is reported.

mod paths;

use std::ops::ControlFlow;

use thiserror::Error;

use super::anomaly::{
    Anomaly, AnomalySet, AntiDependencies, CYCLE_RULES, CycleClass, CycleRule, classes, classify, implied_by,
};
use super::graph::{Components, Edge, Graph, NO_VERTEX, RW, after_anti, after_plain, vertex_of_state};
use super::models::{ModelNames, stronger};
use crate::check::SearchBudget;

/// The number of candidate edges, per class and component, that are tried in search of a shorter cycle.
const MAX_CANDIDATES: usize = 128;

/// A cycle and its edge labels. The first transaction is repeated at the end.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct GraphCycle {
    pub(super) anomaly: Anomaly,
    pub(super) transactions: Vec<u32>,
    pub(super) labels: Vec<u8>,
}

/// The progress of a cycle search that timed out.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error(
    "the cycle search timed out with {done} of {all} strongly connected components searched; raise the limit \
     with --check-timeout SECONDS"
)]
pub struct CycleSearchTimeout {
    /// The number of components that were searched.
    pub done: usize,
    /// The number of components.
    pub all: usize,
}

/// The result of a search.
#[derive(Debug, Default)]
pub(super) struct CycleSearchResult {
    /// The cycles found, grouped by component. Components are ordered by their first transaction.
    pub(super) cycles: Vec<GraphCycle>,
    /// Components that violate a cycle rule, whether or not a specific cycle is reported for them.
    pub(super) components: Vec<(&'static CycleRule, Vec<u32>)>,
    /// The progress made, if the search timed out.
    pub(super) unsearched: Option<CycleSearchTimeout>,
}

/// Searches all components of a graph. If the budget runs out, the result holds the findings up to that point.
pub(super) fn search(graph: &Graph, budget: &SearchBudget) -> CycleSearchResult {
    let mut result = CycleSearchResult::default();
    let mut scratch = vec![NO_VERTEX; graph.len()];
    let components = Components::new(graph, |_| true).nontrivial();
    for (done, txn_ids) in components.iter().enumerate() {
        let subgraph = graph.subgraph(txn_ids, &mut scratch);
        let progress = search_component(&subgraph, txn_ids, budget, &mut result);
        if progress.is_break() {
            result.unsearched = Some(CycleSearchTimeout { done, all: components.len() });
            break;
        }
    }
    result
}

/// Adds the violated rules and the cycles of one strongly connected component to `result`. `txn_ids` holds the
/// transaction of each vertex. Breaks if the budget runs out.
fn search_component(
    component: &Graph,
    txn_ids: &[u32],
    budget: &SearchBudget,
    result: &mut CycleSearchResult,
) -> ControlFlow<()> {
    add_violated_rules(component, txn_ids, budget, result)?;
    add_cycles(component, txn_ids, budget, result)
}

fn to_txn_ids(vertices: &[u32], txn_ids: &[u32]) -> Vec<u32> {
    vertices.iter().map(|vertex| txn_ids[*vertex as usize]).collect()
}

/// Adds the weakest rules that `component` violates to `result`. Breaks if the budget runs out.
fn add_violated_rules(
    component: &Graph,
    txn_ids: &[u32],
    budget: &SearchBudget,
    result: &mut CycleSearchResult,
) -> ControlFlow<()> {
    // Weaker models come first, and a violation of one also rules out the stronger models.
    let mut ruled_out = ModelNames::new();
    for rule in &CYCLE_RULES {
        if ruled_out.contains(rule.model) {
            continue;
        }
        if let Some(vertices) = smallest_violation(component, rule) {
            ruled_out.extend(stronger([rule.model]));
            result.components.push((rule, to_txn_ids(&vertices, txn_ids)));
        }
        if budget.is_exhausted() {
            return ControlFlow::Break(());
        }
    }

    ControlFlow::Continue(())
}

/// Adds a short cycle for each of the most specific classes in `component` to `result`. Breaks if the budget runs out.
fn add_cycles(
    component: &Graph,
    txn_ids: &[u32],
    budget: &SearchBudget,
    result: &mut CycleSearchResult,
) -> ControlFlow<()> {
    // Specific classes come first, and a cycle of one also proves the more general anomalies.
    let mut proven = AnomalySet::new();
    for class in classes() {
        if proven.contains(&class.anomaly) {
            continue;
        }
        if let Some(vertices) = ClassSearch::new(component, class).short_cycle(budget) {
            proven.extend(implied_by([class.anomaly]));
            let labels = labels_of(component, &vertices);
            result.cycles.push(GraphCycle {
                anomaly: class.anomaly,
                transactions: to_txn_ids(&vertices, txn_ids),
                labels,
            });
        }
        if budget.is_exhausted() {
            return ControlFlow::Break(());
        }
    }
    ControlFlow::Continue(())
}

/// Returns the vertices of the smallest strongly connected component that violates `rule`.
fn smallest_violation(graph: &Graph, rule: &CycleRule) -> Option<Vec<u32>> {
    let allowed = |edge: &Edge| edge.labels & rule.labels != 0;
    if rule.extended_by_rw {
        return smallest_with_nonadjacent_rw(graph, allowed);
    }

    // A vertex with a self-loop is the smallest violation, but `nontrivial` omits single vertices.
    for vertex in 0..graph.count() {
        if graph.edge(vertex, vertex).is_some_and(|edge| allowed(&edge)) {
            return Some(vec![vertex]);
        }
    }
    Components::new(graph, allowed).nontrivial().into_iter().min_by_key(Vec::len)
}

/// Returns the vertices of the smallest component that is strongly connected by `allowed` and nonadjacent rw edges.
fn smallest_with_nonadjacent_rw(graph: &Graph, allowed: impl Fn(&Edge) -> bool) -> Option<Vec<u32>> {
    let doubled = graph.without_adjacent_anti(allowed, |edge| edge.labels & RW != 0);
    let states = Components::new(&doubled, |_| true).nontrivial().into_iter().min_by_key(Vec::len)?;

    // The doubled graph has two states for each vertex, which are neighbors in the sorted `states`.
    let mut vertices: Vec<_> = states.into_iter().map(vertex_of_state).collect();
    vertices.dedup();
    Some(vertices)
}

fn labels_of(graph: &Graph, cycle: &[u32]) -> Vec<u8> {
    let labels = cycle.array_windows().map(|&[from, to]| graph.edge(from, to).expect("a cycle follows edges").label);
    labels.collect()
}

/// The search for one class of cycles in one strongly connected component.
struct ClassSearch<'a> {
    component: &'a Graph,
    class: CycleClass,
    /// The [doubled](Graph::without_adjacent_anti) component, if the rw edges of the class must not be adjacent.
    doubled: Option<Graph>,
    /// The mask of the labels that the path back from a candidate edge may use.
    path_labels: u8,
}

impl<'a> ClassSearch<'a> {
    /// Prepares a search that takes rw edges only as `class` allows.
    fn new(component: &'a Graph, class: CycleClass) -> Self {
        let labels_without_rw = class.labels & !RW;
        match class.anti_dependencies {
            // The search starts from the only rw edge, so the path back must have none.
            AntiDependencies::One => Self { component, class, doubled: None, path_labels: labels_without_rw },
            AntiDependencies::Nonadjacent => {
                let is_plain = |edge: &Edge| edge.label & labels_without_rw != 0;
                let doubled = component.without_adjacent_anti(is_plain, |edge| edge.label == RW);
                Self { component, class, doubled: Some(doubled), path_labels: class.labels }
            }
            AntiDependencies::None | AntiDependencies::Adjacent => {
                Self { component, class, doubled: None, path_labels: class.labels }
            }
        }
    }

    /// Returns the graph in which paths are sought.
    fn graph(&self) -> &Graph {
        self.doubled.as_ref().unwrap_or(self.component)
    }

    /// Returns a short cycle of the class, with the first vertex repeated at the end. Returns `None` if there is none,
    /// or if the budget runs out before one is found.
    fn short_cycle(&self, budget: &SearchBudget) -> Option<Vec<u32>> {
        /// The length of `[a, b, a]`. A cycle of two transactions is short enough to end the search.
        const SHORT_ENOUGH: usize = 3;

        let candidates = self.candidates(budget);
        let mut paths = paths::PathSearch::new(self.graph().len());
        let mut shortest: Option<Vec<u32>> = None;
        for (tried, (from, to)) in candidates.into_iter().enumerate() {
            let has_tried_enough = tried >= MAX_CANDIDATES && shortest.is_some();
            if has_tried_enough || budget.is_exhausted() {
                break;
            }

            let max_path_len = match &shortest {
                // A new cycle is `from` followed by the path, and must be shorter than the best cycle so far:
                // `1 + path.len() <= cycle.len() - 1`.
                Some(cycle) => cycle.len() - 2,
                None => usize::MAX,
            };
            let Some(path_back) = paths.shortest(self.graph(), to, from, max_path_len, self.path_labels) else {
                continue;
            };
            let Some(cycle) = self.close_cycle(from, path_back) else { continue };
            if cycle.len() <= SHORT_ENOUGH {
                return Some(cycle);
            }
            shortest = Some(cycle);
        }
        shortest
    }

    /// Returns the `(from, to)` edges of [`Self::graph`] that have the class's required label and lie on a cycle. For a
    /// class with a single rw edge, stops once it has [`MAX_CANDIDATES`] edges or the budget runs out.
    fn candidates(&self, budget: &SearchBudget) -> Vec<(u32, u32)> {
        let CycleClass { labels, required_label, anti_dependencies, .. } = self.class;
        // A region is a strongly connected component of the edges that the class allows. An edge lies on a cycle if
        // both of its ends are in the same region.
        let regions = Components::new(self.graph(), |edge| edge.label & labels != 0);

        let mut candidates = Vec::new();
        for vertex in 0..self.component.count() {
            for edge in self.component.out(vertex).iter().filter(|edge| edge.label == required_label) {
                let (from, to) = match self.doubled {
                    // Only classes that require an rw edge use the doubled graph. There, an rw edge leads from the
                    // `after_plain` state of its source to the `after_anti` state of its target.
                    Some(_) => (after_plain(vertex), after_anti(edge.to)),
                    None => (vertex, edge.to),
                };
                if regions.same_component(from, to) {
                    candidates.push((from, to));
                }
            }
        }

        if anti_dependencies == AntiDependencies::One {
            // Sharing a region is not enough, because the path back must avoid the region's other rw edges.
            let allowed = |edge: &Edge| edge.label & self.path_labels != 0;
            return paths::with_path_back(self.component, &candidates, &regions, allowed, MAX_CANDIDATES, budget);
        }
        candidates
    }

    /// Joins `start` and `path_back`, which ends at `start`, into a cycle. Returns `None` if the cycle is not simple or
    /// belongs to a different class.
    ///
    /// The arguments are vertices of [`Self::graph`], which may be the doubled graph. The result always consists of
    /// vertices of the original component.
    fn close_cycle(&self, start: u32, path_back: Vec<u32>) -> Option<Vec<u32>> {
        let states = std::iter::once(start).chain(path_back);
        let cycle: Vec<u32> =
            if self.doubled.is_some() { states.map(vertex_of_state).collect() } else { states.collect() };
        if !is_simple(&cycle) || classify(&labels_of(self.component, &cycle)) != self.class.anomaly {
            return None;
        }
        Some(cycle)
    }
}

/// Returns whether a cycle visits each vertex only once, apart from repeating the first at the end.
fn is_simple(cycle: &[u32]) -> bool {
    let mut visited = cycle[1..].to_vec();
    visited.sort_unstable();
    visited.array_windows().all(|[one, next]| one != next)
}

#[cfg(test)]
mod tests;
