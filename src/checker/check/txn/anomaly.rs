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

/// The order that a variant of an anomaly takes into account besides the data dependencies, from weakest to strongest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ExtraOrder {
    None,
    Process,
    RealTime,
}

impl ExtraOrder {
    const ALL: [Self; 3] = [Self::None, Self::Process, Self::RealTime];

    /// Returns the variant in a family that takes this order into account.
    const fn variant(self, [plain, process, real_time]: Family) -> Anomaly {
        match self {
            Self::None => plain,
            Self::Process => process,
            Self::RealTime => real_time,
        }
    }

    /// Returns the mask of the edge labels that express this order.
    const fn labels(self) -> u8 {
        match self {
            Self::None => 0,
            Self::Process => PROCESS,
            Self::RealTime => REALTIME,
        }
    }
}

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
fn implications() -> Vec<(Anomaly, Anomaly)> {
    let mut pairs = Vec::new();
    for (family, weaker_families) in FAMILIES {
        let [plain, process, real_time] = family;
        pairs.extend([(plain, process), (process, real_time)]);
        for weaker_family in weaker_families {
            pairs.extend(family.into_iter().zip(*weaker_family));
        }
    }

    for (anomaly, weaker_anomalies) in OTHERS {
        pairs.extend(weaker_anomalies.iter().map(|weaker| (anomaly, *weaker)));
    }
    pairs
}

/// Returns the given anomalies and every anomaly that they imply.
pub(super) fn implied_by(anomalies: impl IntoIterator<Item = Anomaly>) -> AnomalySet {
    let pairs = implications();
    reachable(anomalies, |anomaly| pairs.iter().filter(move |(from, _)| *from == anomaly).map(|(_, to)| *to))
}

/// Returns the given anomalies and every anomaly that implies one of them.
pub(super) fn implying(anomalies: impl IntoIterator<Item = Anomaly>) -> AnomalySet {
    let pairs = implications();
    reachable(anomalies, |anomaly| pairs.iter().filter(move |(_, to)| *to == anomaly).map(|(from, _)| *from))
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
    pub(super) required_label: u8,
}

const WW_WR: u8 = WW | WR;
const WW_WR_RW: u8 = WW | WR | RW;

/// Returns the cycle classes in search order, in which each class precedes the classes that it implies.
pub(super) fn classes() -> impl Iterator<Item = CycleClass> {
    ExtraOrder::ALL.into_iter().flat_map(classes_with_order)
}

/// Returns the classes of the cycles that consist of data dependencies and edges of `order`, in search order.
fn classes_with_order(order: ExtraOrder) -> [CycleClass; 5] {
    let class = |family: Family, anti_dependencies, data_labels: u8, required_label| CycleClass {
        anomaly: order.variant(family),
        anti_dependencies,
        labels: data_labels | order.labels(),
        required_label,
    };
    // A write cycle without an edge of `order` would be a plain G0.
    let required_by_g0 = if order == ExtraOrder::None { WW } else { order.labels() };
    [
        class(G0, AntiDependencies::None, WW, required_by_g0),
        class(SINGLE_ITEM, AntiDependencies::One, WW_WR_RW, RW),
        class(NONADJACENT_ITEM, AntiDependencies::Nonadjacent, WW_WR_RW, RW),
        class(G1C, AntiDependencies::None, WW_WR, WR),
        class(G2_ITEM, AntiDependencies::Adjacent, WW_WR_RW, RW),
    ]
}

/// Returns the anomaly for a cycle with the given edge labels.
pub(super) fn classify(labels: &[u8]) -> Anomaly {
    let rw_count = labels.iter().copied().filter(|label| *label == RW).count();
    // The last edge of a cycle is adjacent to the first.
    let next_labels = labels.iter().cycle().skip(1);
    let has_adjacent_rw = labels.iter().zip(next_labels).any(|(label, next)| *label == RW && *next == RW);
    let family = match rw_count {
        0 if labels.contains(&WR) => G1C,
        0 => G0,
        1 => SINGLE_ITEM,
        _ if has_adjacent_rw => G2_ITEM,
        _ => NONADJACENT_ITEM,
    };

    let order = if labels.contains(&REALTIME) {
        ExtraOrder::RealTime
    } else if labels.contains(&PROCESS) {
        ExtraOrder::Process
    } else {
        ExtraOrder::None
    };
    order.variant(family)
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

impl CycleRule {
    const fn with_nonadjacent_rw(self) -> Self {
        Self { extended_by_rw: true, ..self }
    }
}

const fn rule(anomaly: Anomaly, model: &'static str, labels: u8) -> CycleRule {
    CycleRule { anomaly, model, labels, extended_by_rw: false }
}

/// The rules behind the `-cycle-exists` anomalies, which rule out a model without classifying the cycle.
pub(super) const CYCLE_RULES: [CycleRule; 13] = [
    rule(Anomaly::Pl1Cycle, "read-uncommitted", WW),
    rule(Anomaly::Pl2Cycle, "read-committed", WW_WR),
    rule(Anomaly::PlSiCycle, "snapshot-isolation", WW_WR).with_nonadjacent_rw(),
    rule(Anomaly::Pl299Cycle, "repeatable-read", WW_WR_RW),
    rule(Anomaly::Pl3Cycle, "serializable", WW_WR_RW),
    rule(Anomaly::StrongSessionPl1Cycle, "strong-session-read-uncommitted", WW | PROCESS),
    rule(Anomaly::StrongSessionPl2Cycle, "strong-session-read-committed", WW_WR | PROCESS),
    rule(Anomaly::StrongSessionSiCycle, "strong-session-snapshot-isolation", WW_WR | PROCESS).with_nonadjacent_rw(),
    rule(Anomaly::StrongSessionSerializableCycle, "strong-session-serializable", WW_WR_RW | PROCESS),
    rule(Anomaly::StrongPl1Cycle, "strong-read-uncommitted", WW | REALTIME),
    rule(Anomaly::StrongPl2Cycle, "strong-read-committed", WW_WR | REALTIME),
    rule(Anomaly::StrongSiCycle, "strong-snapshot-isolation", WW_WR | REALTIME).with_nonadjacent_rw(),
    rule(Anomaly::PlSsCycle, "strong-serializable", WW_WR_RW | REALTIME),
];

impl Anomaly {
    /// Returns the rule behind a `-cycle-exists` anomaly, or `None` for any other anomaly.
    pub(super) fn cycle_rule(self) -> Option<&'static CycleRule> {
        CYCLE_RULES.iter().find(|rule| rule.anomaly == self)
    }

    /// Splits an anomaly such as `G0-process` into its plain variant and the order that it takes into account.
    pub(super) fn split_order(self) -> (Self, ExtraOrder) {
        for ([plain, process, real_time], _) in FAMILIES {
            if self == process {
                return (plain, ExtraOrder::Process);
            }
            if self == real_time {
                return (plain, ExtraOrder::RealTime);
            }
        }
        (self, ExtraOrder::None)
    }

    /// Returns a short description of the anomaly for users.
    pub fn description(self) -> String {
        if let Some(rule) = self.cycle_rule() {
            return format!("transactions form a dependency cycle, which {} prohibits", rule.model);
        }

        let (plain, order) = self.split_order();
        let description = match DESCRIPTIONS.iter().find(|(anomaly, _)| *anomaly == plain) {
            Some((_, description)) => description,
            None => plain.name(),
        };
        match order {
            ExtraOrder::None => description.to_owned(),
            ExtraOrder::Process => format!("{description}, taking process order into account"),
            ExtraOrder::RealTime => format!("{description}, taking real-time order into account"),
        }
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
        let mut by_order: Vec<_> =
            classes().map(|class| class.anomaly).chain(DESCRIPTIONS.map(|(anomaly, _)| anomaly)).collect();
        let mut by_name = by_order.clone();
        by_name.sort_by_key(|anomaly| anomaly.name());
        by_order.sort();
        assert_eq!(by_name, by_order);
        assert!(by_order.iter().all(|anomaly| !anomaly.description().starts_with(anomaly.name())));
    }

    #[test]
    fn the_order_of_an_anomaly_agrees_with_its_name() {
        for anomaly in Anomaly::ALL {
            let (plain, order) = anomaly.split_order();
            assert_eq!(anomaly.name().ends_with("-process"), order == ExtraOrder::Process, "{anomaly:?}");
            assert_eq!(anomaly.name().ends_with("-realtime"), order == ExtraOrder::RealTime, "{anomaly:?}");
            assert_eq!(anomaly.name().trim_end_matches("-process").trim_end_matches("-realtime"), plain.name());
        }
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
