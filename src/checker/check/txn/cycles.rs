//! Finds the most specific cycles in each strongly connected component of a dependency graph.
//!
//! The search for a cycle class starts from each edge with a label that the class requires, and looks for a path back
//! along the allowed edges. Reachability is computed for 64 candidate edges at a time, which makes a complete search
//! affordable. The first few candidates that lie on a cycle are compared, and the shortest cycle is reported.

mod paths;

use thiserror::Error;

use super::anomaly::{
    Anomaly, AnomalySet, AntiDependencies, CYCLE_RULES, CycleClass, CycleRule, classes, classify, implied_by,
};
use super::graph::{Components, Edge, Graph, NO_VERTEX, RW};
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

/// Searches all components of a graph.
pub(super) fn search(graph: &Graph, budget: &SearchBudget) -> CycleSearchResult {
    let mut search = CycleSearchResult::default();
    let mut numbers = vec![NO_VERTEX; graph.len()];
    let components = Components::new(graph, |_| true).nontrivial();
    for (done, members) in components.iter().enumerate() {
        search.unsearched = Some(CycleSearchTimeout { done, all: components.len() });
        let part = graph.subgraph(members, &mut numbers);
        let named = |vertices: &[u32]| vertices.iter().map(|vertex| members[*vertex as usize]).collect();
        let mut redundant = ModelNames::new();
        for rule in &CYCLE_RULES {
            if redundant.contains(rule.model) {
                continue;
            }
            if let Some(vertices) = component(&part, rule) {
                redundant.extend(stronger([rule.model]));
                search.components.push((rule, named(&vertices)));
            }
            if budget.is_exhausted() {
                return search;
            }
        }
        let mut redundant = AnomalySet::new();
        for class in classes() {
            if redundant.contains(&class.anomaly) {
                continue;
            }
            if let Some(vertices) = cycle(&part, class, budget) {
                redundant.extend(implied_by([class.anomaly]));
                let (transactions, labels) = (named(&vertices), labels_of(&part, &vertices));
                search.cycles.push(GraphCycle { anomaly: class.anomaly, transactions, labels });
            }
            if budget.is_exhausted() {
                return search;
            }
        }
    }
    search.unsearched = None;
    search
}

/// Returns the smallest strongly connected component that uses only the edge labels in `rule`. A single vertex counts
/// if it has a self-loop.
fn component(part: &Graph, rule: &CycleRule) -> Option<Vec<u32>> {
    let allowed = |edge: &Edge| edge.labels & rule.labels != 0;
    let smallest = |components: Components| components.nontrivial().into_iter().min_by_key(Vec::len);
    if !rule.extended_by_rw {
        let itself = |vertex: &u32| part.edge(*vertex, *vertex).is_some_and(|edge| allowed(&edge));
        let alone = (0..part.count()).find(itself).map(|vertex| vec![vertex]);
        return alone.or_else(|| smallest(Components::new(part, allowed)));
    }
    let doubled = part.without_adjacent_anti(allowed, |edge| edge.labels & RW != 0);
    let mut vertices: Vec<_> = smallest(Components::new(&doubled, |_| true))?.iter().map(|state| state / 2).collect();
    vertices.dedup();
    Some(vertices)
}

fn labels_of(part: &Graph, cycle: &[u32]) -> Vec<u8> {
    let labels = cycle.windows(2).map(|pair| part.edge(pair[0], pair[1]).expect("a cycle follows edges").label);
    labels.collect()
}

/// Returns a short cycle of the given class, with the first vertex repeated at the end. Returns `None` if there is
/// none, or if the deadline passes before one is found.
fn cycle(part: &Graph, class: CycleClass, budget: &SearchBudget) -> Option<Vec<u32>> {
    let allowed = |edge: &Edge| edge.label & class.labels != 0;
    let plain = |edge: &Edge| allowed(edge) && edge.label != RW;
    let is_nonadjacent = class.anti_dependencies == AntiDependencies::Nonadjacent;
    let doubled = is_nonadjacent.then(|| part.without_adjacent_anti(plain, |edge| edge.label == RW));
    let graph = doubled.as_ref().unwrap_or(part);
    // The doubled graph has two states per vertex, and an rw edge leads from an even state to an odd state.
    let states = |from: u32, to: u32| if is_nonadjacent { (2 * from, 2 * to + 1) } else { (from, to) };
    let components = Components::new(graph, allowed);
    let mut candidates = Vec::new();
    for from in 0..part.count() {
        let through = part.out(from).iter().filter(|edge| edge.label & class.through != 0);
        candidates.extend(
            through.map(|edge| states(from, edge.to)).filter(|(from, to)| components.same_component(*from, *to)),
        );
    }
    if class.anti_dependencies == AntiDependencies::One {
        candidates = paths::with_path_back(part, &candidates, &components, plain, MAX_CANDIDATES, budget);
    }
    let mut paths = paths::PathSearch::new(graph.len());
    let mut shortest: Option<Vec<u32>> = None;
    for (tried, (from, to)) in candidates.into_iter().enumerate() {
        if tried >= MAX_CANDIDATES && shortest.is_some() || budget.is_exhausted() {
            break;
        }
        let longest = shortest.as_ref().map_or(usize::MAX, |cycle| cycle.len() - 2);
        let is_step =
            |edge: &Edge| if class.anti_dependencies == AntiDependencies::One { plain(edge) } else { allowed(edge) };
        let Some(back) = paths.shortest(graph, to, from, longest, is_step) else { continue };
        let vertices = std::iter::once(from).chain(back).map(|state| if is_nonadjacent { state / 2 } else { state });
        let vertices: Vec<u32> = vertices.collect();
        let shorter = shortest.as_ref().is_none_or(|cycle| vertices.len() < cycle.len());
        if shorter && is_simple(&vertices) && classify(&labels_of(part, &vertices)) == class.anomaly {
            shortest = Some(vertices);
        }
        if shortest.as_ref().is_some_and(|cycle| cycle.len() <= 3) {
            break;
        }
    }
    shortest
}

/// Returns whether a cycle visits each vertex only once.
fn is_simple(cycle: &[u32]) -> bool {
    let mut visited = cycle[1..].to_vec();
    visited.sort_unstable();
    visited.windows(2).all(|pair| pair[0] != pair[1])
}

#[cfg(test)]
mod tests;
