//! The oracle's dependency graph, which finds and classifies cycles by brute force.

use std::collections::BTreeSet;

use super::database::Datatype;
use crate::check::tests::differential::transitive_closure;

// The labels of edges. A set of labels is a bit mask.
pub(super) const WW: u8 = 1;
pub(super) const WR: u8 = 2;
pub(super) const RW: u8 = 4;
pub(super) const PROCESS: u8 = 8;
pub(super) const REALTIME: u8 = 16;

/// The names of a cycle class's plain, process and real-time variants. Each variant implies the next.
type ClassNames = [&'static str; 3];

const G0: ClassNames = ["G0", "G0-process", "G0-realtime"];
const G1C: ClassNames = ["G1c", "G1c-process", "G1c-realtime"];
const G_SINGLE: ClassNames = ["G-single-item", "G-single-item-process", "G-single-item-realtime"];
const G_NONADJACENT: ClassNames = ["G-nonadjacent-item", "G-nonadjacent-item-process", "G-nonadjacent-item-realtime"];
const G2: ClassNames = ["G2-item", "G2-item-process", "G2-item-realtime"];

/// The classes without rw edges, and those with rw edges. Within a chain, each class implies the next.
const CHAINS: [&[ClassNames]; 2] = [&[G0, G1C], &[G_SINGLE, G_NONADJACENT, G2]];

/// The indices of a name in [`CHAINS`].
struct ClassRank {
    chain: usize,
    class: usize,
    variant: usize,
}

/// Returns the position of a cycle class in `CHAINS`, or `None` if `name` is not a cycle class.
fn rank(name: &str) -> Option<ClassRank> {
    for (chain, classes) in CHAINS.iter().enumerate() {
        for (class, variants) in classes.iter().enumerate() {
            if let Some(variant) = variants.iter().position(|it| *it == name) {
                return Some(ClassRank { chain, class, variant });
            }
        }
    }
    None
}

/// Returns whether the cycle class `special` implies a different class `general`.
pub(super) fn implies(special: &str, general: &str) -> bool {
    if special == general {
        return false;
    }
    let (Some(special), Some(general)) = (rank(special), rank(general)) else { return false };
    special.chain == general.chain && special.class <= general.class && special.variant <= general.variant
}

/// Returns the class of a cycle whose edges have these labels, or `None` if the cycle has no data dependency.
fn classify(labels: &[u8]) -> Option<&'static str> {
    let rw_positions: Vec<usize> = (0..labels.len()).filter(|&index| labels[index] == RW).collect();
    let has_adjacent_rw = rw_positions.iter().any(|index| labels[(index + 1) % labels.len()] == RW);
    let [plain, process, realtime] = match rw_positions.len() {
        0 if labels.contains(&WR) => G1C,
        0 if labels.contains(&WW) => G0,
        0 => return None,
        1 => G_SINGLE,
        _ if has_adjacent_rw => G2,
        _ => G_NONADJACENT,
    };

    if labels.contains(&REALTIME) {
        Some(realtime)
    } else if labels.contains(&PROCESS) {
        Some(process)
    } else {
        Some(plain)
    }
}

pub(super) struct Graph {
    /// The labels of each edge, indexed by its source and its target.
    labels: Vec<Vec<u8>>,
    /// An edge with several labels is classified by the first of them in this list.
    preference: [u8; 5],
    pub(super) is_empty: bool,
}

impl Graph {
    pub(super) fn new(count: usize, datatype: Datatype) -> Self {
        let preference = match datatype {
            Datatype::List => [WW, WR, RW, PROCESS, REALTIME],
            Datatype::Register => [WR, WW, RW, PROCESS, REALTIME],
        };
        Self { labels: vec![vec![0; count]; count], preference, is_empty: true }
    }

    /// Adds an edge. A self-loop is stored only if it is a wr edge, but any edge makes the graph non-empty.
    pub(super) fn add(&mut self, from: usize, to: usize, label: u8) {
        self.is_empty = false;
        if from != to || label == WR {
            self.labels[from][to] |= label;
        }
    }

    /// Returns whether `vertex` lies on a cycle that includes another vertex.
    fn is_in_larger_cycle(&self, vertex: usize) -> bool {
        let count = self.labels.len();
        let paths = transitive_closure(count, |from, to| self.labels[from][to] != 0);
        (0..count).any(|other| other != vertex && paths[vertex][other] && paths[other][vertex])
    }

    /// Returns whether an edge has one of `labels`. A self-loop counts only on a larger cycle.
    fn has_edge(&self, from: usize, to: usize, labels: u8) -> bool {
        let has_label = self.labels[from][to] & labels != 0;
        has_label && (from != to || self.is_in_larger_cycle(from))
    }

    /// Returns whether the edges with one of `labels` form a cycle.
    pub(super) fn has_cycle(&self, labels: u8) -> bool {
        self.has_cycle_of(|from, to| self.has_edge(from, to, labels))
    }

    /// Returns whether the edges with one of `labels` form a cycle in which no rw edge follows another.
    pub(super) fn has_cycle_without_adjacent_rw(&self, labels: u8) -> bool {
        let has_rw = |from, to| self.has_edge(from, to, labels & RW);
        let has_other = |from, to| self.has_edge(from, to, labels & !RW);
        // An rw edge can only be taken together with a following edge of another kind.
        self.has_cycle_of(|from, to| {
            has_other(from, to) || (0..self.labels.len()).any(|via| has_rw(from, via) && has_other(via, to))
        })
    }

    fn has_cycle_of(&self, is_step: impl Fn(usize, usize) -> bool) -> bool {
        let paths = transitive_closure(self.labels.len(), is_step);
        (0..self.labels.len()).any(|vertex| paths[vertex][vertex])
    }

    /// Returns the class of every simple cycle.
    pub(super) fn cycle_classes(&self) -> BTreeSet<&'static str> {
        let mut found = BTreeSet::new();
        for start in 0..self.labels.len() {
            self.find_cycles(&[start], &[], &mut found);
        }
        found
    }

    /// Adds the class of every simple cycle that starts with the non-empty `path`, whose edges have `path_labels`.
    fn find_cycles(&self, path: &[usize], path_labels: &[u8], found: &mut BTreeSet<&'static str>) {
        let start = path[0];
        let from = path[path.len() - 1];
        for to in 0..self.labels.len() {
            let Some(label) = self.preference.into_iter().find(|&label| self.has_edge(from, to, label)) else {
                continue;
            };

            let labels = [path_labels, &[label]].concat();
            if to == start {
                found.extend(classify(&labels));
            } else if !path.contains(&to) {
                self.find_cycles(&[path, &[to]].concat(), &labels, found);
            }
        }
    }
}
