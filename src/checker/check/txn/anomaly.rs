//! Transaction anomalies: their names, the implications between them, and the classification of cycles.

use std::collections::BTreeSet;

use super::graph::{PROCESS, REALTIME, RW, WR, WW};
pub use crate::check::anomaly_kind::TxnAnomaly as Anomaly;

/// Anomalies that make the verdict unknown: there was nothing to check, or the cycle search did not finish.
pub(super) const UNDECIDED: [Anomaly; 2] = [Anomaly::EmptyGraph, Anomaly::Timeout];
/// Anomalies that every model prohibits but Maelstrom does not detect.
pub(super) const EXTENDED: [Anomaly; 3] = [Anomaly::IgnoredOverwrite, Anomaly::Invented, Anomaly::MismatchedReply];

/// A set of anomalies.
pub(super) type AnomalySet = BTreeSet<Anomaly>;

/// The plain, `-process` and `-realtime` variants of an anomaly. Each variant implies the next.
type Family = [Anomaly; 3];

const G0: Family = [Anomaly::G0, Anomaly::G0Process, Anomaly::G0Realtime];
const G1: Family = [Anomaly::G1, Anomaly::G1Process, Anomaly::G1Realtime];
const G1C: Family = [Anomaly::G1c, Anomaly::G1cProcess, Anomaly::G1cRealtime];
const SINGLE: Family = [Anomaly::GSingle, Anomaly::GSingleProcess, Anomaly::GSingleRealtime];
const SINGLE_ITEM: Family = [Anomaly::GSingleItem, Anomaly::GSingleItemProcess, Anomaly::GSingleItemRealtime];
const NONADJACENT: Family = [Anomaly::GNonadjacent, Anomaly::GNonadjacentProcess, Anomaly::GNonadjacentRealtime];
const NONADJACENT_ITEM: Family =
    [Anomaly::GNonadjacentItem, Anomaly::GNonadjacentItemProcess, Anomaly::GNonadjacentItemRealtime];
const G2: Family = [Anomaly::G2, Anomaly::G2Process, Anomaly::G2Realtime];
const G2_ITEM: Family = [Anomaly::G2Item, Anomaly::G2ItemProcess, Anomaly::G2ItemRealtime];

/// Maps each family to the families that it implies. Each variant implies the same variant of those families.
const FAMILIES: [(Family, &[Family]); 9] = [
    (G0, &[G1C]),
    (G1C, &[G1]),
    (G1, &[]),
    (SINGLE_ITEM, &[SINGLE, NONADJACENT_ITEM]),
    (SINGLE, &[NONADJACENT]),
    (NONADJACENT_ITEM, &[NONADJACENT, G2_ITEM]),
    (NONADJACENT, &[G2]),
    (G2_ITEM, &[G2]),
    (G2, &[]),
];

/// The implications of the anomalies that do not belong to a family.
const OTHERS: [(Anomaly, &[Anomaly]); 6] = [
    (Anomaly::G1a, &[Anomaly::G1]),
    (Anomaly::G1b, &[Anomaly::G1]),
    (Anomaly::IncompatibleOrder, &[Anomaly::G1a]),
    (Anomaly::FutureRead, &[Anomaly::G1c]),
    (Anomaly::DirtyUpdate, &[Anomaly::G1a]),
    (Anomaly::LostUpdate, &[Anomaly::G2Item, Anomaly::G2]),
];

/// Returns every pair `(a, b)` in which `a` directly implies `b`.
fn implications() -> impl Iterator<Item = (Anomaly, Anomaly)> {
    let of_family = |(family, implied): (Family, &'static [Family])| {
        let with_order = (1..3).map(move |order| (family[order - 1], family[order]));
        let weaker = implied.iter().flat_map(move |weaker| (0..3).map(move |order| (family[order], weaker[order])));
        with_order.chain(weaker)
    };
    let others = OTHERS.into_iter().flat_map(|(anomaly, implied)| implied.iter().map(move |weaker| (anomaly, *weaker)));
    FAMILIES.into_iter().flat_map(of_family).chain(others)
}

/// Returns the given anomalies and every anomaly that they imply.
pub(super) fn implied_by(anomalies: impl IntoIterator<Item = Anomaly>) -> AnomalySet {
    reachable(anomalies, |anomaly| implications().filter(move |(from, _)| *from == anomaly).map(|(_, to)| to))
}

/// Returns the given anomalies and every anomaly that implies one of them.
pub(super) fn implying(anomalies: impl IntoIterator<Item = Anomaly>) -> AnomalySet {
    reachable(anomalies, |anomaly| implications().filter(move |(_, to)| *to == anomaly).map(|(from, _)| from))
}

/// Returns the vertices that are reachable from `from`, including the starting vertices.
pub(super) fn reachable<T: Ord + Copy, I: IntoIterator<Item = T>>(
    from: impl IntoIterator<Item = T>,
    next: impl Fn(T) -> I,
) -> BTreeSet<T> {
    let mut found = BTreeSet::new();
    let mut open: Vec<T> = from.into_iter().collect();
    while let Some(vertex) = open.pop() {
        if found.insert(vertex) {
            open.extend(next(vertex));
        }
    }
    found
}

/// The pattern of rw edges (anti-dependencies) in a cycle.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AntiDependencies {
    None,
    One,
    /// Two or more rw edges, no two of which are adjacent.
    Nonadjacent,
    /// At least two adjacent rw edges.
    Adjacent,
}

/// A class of cycles.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct CycleClass {
    pub(super) anomaly: Anomaly,
    pub(super) anti_dependencies: AntiDependencies,
    /// The mask of edge labels that the cycle may contain.
    pub(super) labels: u8,
    /// A label that the cycle must contain. The search starts from edges with this label.
    pub(super) through: u8,
}

const WW_WR: u8 = WW | WR;
const ALL: u8 = WW | WR | RW;

/// Returns the cycle classes in search order, in which each class precedes the classes that it implies.
pub(super) fn classes() -> impl Iterator<Item = CycleClass> {
    [0, PROCESS, REALTIME].into_iter().enumerate().flat_map(|(index, order)| {
        let class = |family: Family, anti_dependencies, labels, through| CycleClass {
            anomaly: family[index],
            anti_dependencies,
            labels: labels | order,
            through,
        };
        [
            class(G0, AntiDependencies::None, WW, if order == 0 { WW } else { order }),
            class(SINGLE_ITEM, AntiDependencies::One, ALL, RW),
            class(NONADJACENT_ITEM, AntiDependencies::Nonadjacent, ALL, RW),
            class(G1C, AntiDependencies::None, WW_WR, WR),
            class(G2_ITEM, AntiDependencies::Adjacent, ALL, RW),
        ]
    })
}

/// Returns the anomaly for a cycle with the given edge labels.
pub(super) fn classify(labels: &[u8]) -> Anomaly {
    let count = |label| labels.iter().map(|found| usize::from(*found == label)).sum::<usize>();
    let follow = labels.iter().zip(labels.iter().cycle().skip(1)).any(|pair| pair == (&RW, &RW));
    let family = match count(RW) {
        0 if count(WR) == 0 => G0,
        0 => G1C,
        1 => SINGLE_ITEM,
        _ if follow => G2_ITEM,
        _ => NONADJACENT_ITEM,
    };
    family[if count(REALTIME) > 0 { 2 } else { usize::from(count(PROCESS) > 0) }]
}

/// A rule stating that `model` prohibits cycles made of `labels`. With `extended_by_rw`, the cycle may also contain rw
/// edges, as long as no two are adjacent.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct CycleRule {
    pub(super) anomaly: Anomaly,
    pub(super) model: &'static str,
    pub(super) labels: u8,
    pub(super) extended_by_rw: bool,
}

const fn rule(anomaly: Anomaly, model: &'static str, labels: u8, extended_by_rw: bool) -> CycleRule {
    CycleRule { anomaly, model, labels, extended_by_rw }
}

/// The rules behind the `-cycle-exists` anomalies, which rule out a model without classifying the cycle.
pub(super) const CYCLE_RULES: [CycleRule; 13] = [
    rule(Anomaly::Pl1Cycle, "read-uncommitted", WW, false),
    rule(Anomaly::Pl2Cycle, "read-committed", WW_WR, false),
    rule(Anomaly::PlSiCycle, "snapshot-isolation", WW_WR, true),
    rule(Anomaly::Pl299Cycle, "repeatable-read", ALL, false),
    rule(Anomaly::Pl3Cycle, "serializable", ALL, false),
    rule(Anomaly::StrongSessionPl1Cycle, "strong-session-read-uncommitted", WW | PROCESS, false),
    rule(Anomaly::StrongSessionPl2Cycle, "strong-session-read-committed", WW_WR | PROCESS, false),
    rule(Anomaly::StrongSessionSiCycle, "strong-session-snapshot-isolation", WW_WR | PROCESS, true),
    rule(Anomaly::StrongSessionSerializableCycle, "strong-session-serializable", ALL | PROCESS, false),
    rule(Anomaly::StrongPl1Cycle, "strong-read-uncommitted", WW | REALTIME, false),
    rule(Anomaly::StrongPl2Cycle, "strong-read-committed", WW_WR | REALTIME, false),
    rule(Anomaly::StrongSiCycle, "strong-snapshot-isolation", WW_WR | REALTIME, true),
    rule(Anomaly::PlSsCycle, "strong-serializable", ALL | REALTIME, false),
];

impl Anomaly {
    /// Returns the rule behind a `-cycle-exists` anomaly, or `None` for any other anomaly.
    pub(super) fn cycle_rule(self) -> Option<&'static CycleRule> {
        CYCLE_RULES.iter().find(|rule| rule.anomaly == self)
    }

    /// Returns a short description of the anomaly for users.
    pub fn description(self) -> String {
        if let Some(rule) = self.cycle_rule() {
            return format!("transactions form a dependency cycle, which {} prohibits", rule.model);
        }
        let (name, order) = match self.name().strip_suffix("-process") {
            Some(name) => (name, ", taking process order into account"),
            None => match self.name().strip_suffix("-realtime") {
                Some(name) => (name, ", taking real-time order into account"),
                None => (self.name(), ""),
            },
        };
        let plain = DESCRIPTIONS.iter().find(|(other, _)| other.name() == name).map_or(name, |(_, plain)| plain);
        format!("{plain}{order}")
    }
}

const DESCRIPTIONS: [(Anomaly, &str); 27] = [
    (Anomaly::G0, "transactions overwrote each other's writes in a cycle"),
    (Anomaly::G1a, "a read observed a write by an aborted transaction"),
    (Anomaly::G1b, "a read observed an intermediate write by another transaction"),
    (Anomaly::G1c, "transactions read or overwrote each other's writes in a cycle"),
    (Anomaly::GSingleItem, "a transaction missed a write by a transaction that must precede it"),
    (
        Anomaly::GNonadjacentItem,
        "transactions missed each other's writes in a way that no sequence of snapshots allows",
    ),
    (Anomaly::G2Item, "transactions missed each other's writes in a cycle"),
    (Anomaly::Internal, "a read contradicts an earlier read or write in the same transaction"),
    (Anomaly::LostUpdate, "several transactions read the same version of a key and then updated it"),
    (Anomaly::FutureRead, "a transaction read a value before writing that value itself"),
    (Anomaly::DuplicateElements, "a list contains duplicate elements"),
    (Anomaly::IncompatibleOrder, "two reads of a list disagree on the order of its elements"),
    (Anomaly::DirtyUpdate, "a committed append follows an aborted append in the same list"),
    (Anomaly::CyclicVersions, "the version order of a key contains a cycle"),
    (Anomaly::EmptyGraph, "no transaction depends on another, so there are no cycles to find"),
    (Anomaly::Timeout, "the search for cycles timed out"),
    (Anomaly::IgnoredOverwrite, "a transaction overwrote a value, and then read the old one"),
    (Anomaly::Invented, "a read returned a value that was never written"),
    (Anomaly::MismatchedReply, "the micro-operations in a reply do not match the request"),
    (Anomaly::FracturedRead, "a transaction saw only some of the writes of another transaction"),
    (Anomaly::MissedDependency, "a process saw a write and then missed a write that came before it"),
    (Anomaly::MissedOwnWrite, "a process did not read its own earlier write"),
    (Anomaly::NonmonotonicRead, "a process read an older state than it had read before"),
    (Anomaly::ReorderedAppend, "an append took effect before an append that must precede it"),
    (Anomaly::ConflictingOrder, "processes saw the values of a register in conflicting orders"),
    (Anomaly::PrematureRead, "a read returned a value before its write was invoked"),
    (Anomaly::StaleRead, "a read missed a write that was acknowledged or read before it began"),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn anomalies_are_sorted_by_name_and_each_has_a_description() {
        let of = |anomaly: &Anomaly| anomaly.name();
        let known: Vec<_> =
            classes().map(|class| class.anomaly).chain(DESCRIPTIONS.map(|(anomaly, _)| anomaly)).collect();
        let (mut by_name, mut by_order) = (known.clone(), known);
        by_name.sort_by_key(of);
        by_order.sort();
        assert_eq!(by_name, by_order);
        assert!(by_order.iter().all(|anomaly| !anomaly.description().starts_with(anomaly.name())));
    }

    #[test]
    fn specific_cycle_classes_are_searched_before_general_ones() {
        let mut searched = AnomalySet::new();
        for class in classes() {
            assert!(implied_by([class.anomaly]).is_disjoint(&searched), "{class:?} after one of {searched:?}");
            searched.insert(class.anomaly);
        }
    }
}
