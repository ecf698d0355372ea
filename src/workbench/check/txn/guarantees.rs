//! The consistency models that Elle accepts but checks only in part or not at all: which of their guarantees
//! [`visibility`](super::visibility) checks, and which part remains unchecked.

use std::collections::BTreeSet;

use super::anomaly::{Anomalies, Anomaly};
use super::models::{usual, weaker};
use super::transactions::Dialect;
use crate::check::{Caveat, ModelGap};

/// A guarantee about the writes that a read must see. The first four are the session guarantees of Terry et al. (1994).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Guarantee {
    /// A read sees the earlier writes of its process.
    ReadYourWrites,
    /// A read sees all that the previous read of its process saw.
    MonotonicReads,
    /// The appends of one process to a list are in the order in which it made them.
    MonotonicWrites,
    /// An append comes after the elements that its process had read from the list.
    WritesFollowReads,
    /// A process that has seen a write sees the earlier writes of the same writer, to any key.
    Pram,
    /// A process that has seen a write also sees the writes that the writer had seen.
    Causal,
    /// A read sees the writes that were acknowledged or read before it began.
    RealTime,
    /// A transaction that has seen one write of another transaction sees all of them in its later reads.
    AtomicView,
    /// As [`Self::AtomicView`], but also in its earlier reads of other keys.
    AtomicReads,
}

/// The weakest model that makes each guarantee.
const GUARANTEES: [(&str, Guarantee); 9] = [
    ("read-your-writes", Guarantee::ReadYourWrites),
    ("monotonic-reads", Guarantee::MonotonicReads),
    ("monotonic-writes", Guarantee::MonotonicWrites),
    ("writes-follow-reads", Guarantee::WritesFollowReads),
    ("PRAM", Guarantee::Pram),
    ("causal", Guarantee::Causal),
    ("linearizable", Guarantee::RealTime),
    ("monotonic-atomic-view", Guarantee::AtomicView),
    ("read-atomic", Guarantee::AtomicReads),
];

/// The anomalies that a broken guarantee causes.
const BROKEN: [Anomaly; 6] = [
    Anomaly::FracturedRead,
    Anomaly::MissedDependency,
    Anomaly::MissedOwnWrite,
    Anomaly::NonmonotonicRead,
    Anomaly::ReorderedAppend,
    Anomaly::StaleRead,
];

/// The anomalies that no single order of the operations allows, and that Elle does not count under `sequential`.
const NOT_SEQUENTIAL: [Anomaly; 3] = [Anomaly::G1a, Anomaly::DuplicateElements, Anomaly::IncompatibleOrder];

/// The checks that the requested models need in addition to Elle's.
#[derive(Debug, Default)]
pub(super) struct Additions {
    pub(super) guarantees: BTreeSet<Guarantee>,
    /// The anomalies that the models prohibit although Elle does not.
    pub(super) prohibited: Anomalies,
    pub(super) caveats: Vec<Caveat>,
}

impl Additions {
    /// The additions for models with known names. `follows_causality` tells whether the history is small enough for
    /// [`Guarantee::Causal`].
    pub(super) fn of(names: &[String], dialect: Dialect, follows_causality: bool) -> Self {
        let models = || names.iter().filter_map(|name| Some((name, usual(name)?)));
        let covered =
            weaker(models().map(|(_, model)| model).filter(|model| coverage(model, dialect) == Coverage::Elle));
        let mut additions = Self::default();
        for (name, model) in models().filter(|(_, model)| !covered.contains(model)) {
            let implied = weaker([model]);
            let guarantees = GUARANTEES.iter().filter(|(weakest, _)| implied.contains(weakest));
            additions.guarantees.extend(guarantees.map(|(_, guarantee)| *guarantee));
            additions.prohibited.extend(BROKEN);
            if implied.contains("sequential") {
                additions.prohibited.extend(NOT_SEQUENTIAL);
            }
            if let Coverage::Partial(gap) = coverage(model, dialect) {
                additions.caveats.push(Caveat::Model(name.clone(), gap));
            }
            if implied.contains("causal") && !follows_causality {
                additions.guarantees.remove(&Guarantee::Causal);
                additions.caveats.push(Caveat::Model(name.clone(), ModelGap::Transitivity));
            }
        }
        additions
    }
}

/// How much of a model is checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Coverage {
    /// The dependency graph covers it.
    Elle,
    /// The dependency graph and the guarantees cover it.
    Guarantees,
    Partial(ModelGap),
}

fn coverage(model: &str, dialect: Dialect) -> Coverage {
    Coverage::Partial(match model {
        "read-your-writes" | "monotonic-reads" | "monotonic-atomic-view" | "read-atomic" | "update-atomic" => {
            if dialect.is_list() {
                return Coverage::Guarantees;
            }
            ModelGap::UnorderedValues
        }
        "monotonic-writes" | "writes-follow-reads" if dialect.is_list() => ModelGap::AcrossKeys,
        // One read of a register shows one write, and these models allow any sequence of reads.
        "monotonic-writes" | "writes-follow-reads" => ModelGap::Everything("strong-session-serializable"),
        "PRAM" | "causal" | "sequential" => ModelGap::TotalOrder("strong-session-serializable"),
        "linearizable" => ModelGap::TotalOrder("strict-serializable"),
        "causal-cerone" | "parallel-snapshot-isolation" | "prefix" => ModelGap::Causality,
        "1SR" | "session-serializable" => ModelGap::Everything("strict-serializable"),
        "view-serializable" => ModelGap::Everything("serializable"),
        "monotonic-view" => ModelGap::Anomaly("G-monotonic"),
        "monotonic-snapshot-read" => ModelGap::Anomaly("G-MSR"),
        "forward-consistent-view" => ModelGap::Anomaly("G-SIb"),
        "update-serializable" => ModelGap::Anomaly("G-update"),
        _ => return Coverage::Elle,
    })
}

#[cfg(test)]
mod tests {
    use super::super::models::{names, prohibited};
    use super::*;

    #[test]
    fn a_model_under_which_elle_prohibits_nothing_has_a_guarantee_or_is_reported_as_unchecked() {
        for name in names().into_iter().map(|name| [name.to_owned()]) {
            for dialect in [Dialect::Append, Dialect::Register] {
                let Additions { guarantees, caveats, .. } = Additions::of(&name, dialect, true);
                let is_reported = matches!(&caveats[..], [Caveat::Model(_, ModelGap::Everything(_))]);
                assert!(!prohibited(&name).expect("known").is_empty() || !guarantees.is_empty() || is_reported);
            }
        }
    }

    #[test]
    fn the_stronger_model_that_a_caveat_recommends_is_checked_and_implies_the_requested_one() {
        for model in names().into_iter().filter_map(usual) {
            let Coverage::Partial(ModelGap::Everything(stronger) | ModelGap::TotalOrder(stronger)) =
                coverage(model, Dialect::Register)
            else {
                continue;
            };
            let stronger = usual(stronger).expect("a model");
            assert_eq!(coverage(stronger, Dialect::Register), Coverage::Elle);
            // Elle's table lacks the edge from sessions of transactions to sessions of single operations.
            let is_of_sessions = stronger == "strong-session-serializable" && weaker(["sequential"]).contains(model);
            assert!(is_of_sessions || weaker([stronger]).contains(model), "{model}");
        }
    }

    #[test]
    fn a_model_that_a_fully_checked_one_implies_needs_no_additions() {
        let additions = Additions::of(&["causal".into(), "strict-serializable".into()], Dialect::Append, true);
        assert!(additions.guarantees.is_empty() && additions.caveats.is_empty());
    }

    #[test]
    fn a_history_too_large_for_vector_clocks_gets_a_caveat() {
        let additions = Additions::of(&["causal".into()], Dialect::Append, false);
        assert!(additions.guarantees.contains(&Guarantee::Pram) && !additions.guarantees.contains(&Guarantee::Causal));
        assert!(additions.caveats.contains(&Caveat::Model("causal".into(), ModelGap::Transitivity)));
    }
}
