//! The consistency models that Elle accepts but checks only in part or not at all: which of their guarantees
//! [`visibility`](super::visibility) checks, and which part remains unchecked.

use std::collections::BTreeSet;

use super::anomaly::{Anomalies, Anomaly};
use super::models::{ModelNames, usual, weaker};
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
    /// All processes see the values of a register in the same order.
    OneOrder,
    /// A transaction that has seen one write of another transaction sees all of them in its later reads.
    AtomicView,
    /// As [`Self::AtomicView`], but also in its earlier reads of other keys.
    AtomicReads,
}

/// The weakest model that makes each guarantee.
const GUARANTEES: [(&str, Guarantee); 10] = [
    ("read-your-writes", Guarantee::ReadYourWrites),
    ("monotonic-reads", Guarantee::MonotonicReads),
    ("monotonic-writes", Guarantee::MonotonicWrites),
    ("writes-follow-reads", Guarantee::WritesFollowReads),
    ("PRAM", Guarantee::Pram),
    ("causal", Guarantee::Causal),
    ("sequential", Guarantee::OneOrder),
    ("linearizable", Guarantee::RealTime),
    ("monotonic-atomic-view", Guarantee::AtomicView),
    ("read-atomic", Guarantee::AtomicReads),
];

/// The anomalies that a broken guarantee causes.
const BROKEN: [Anomaly; 8] = [
    Anomaly::ConflictingOrder,
    Anomaly::FracturedRead,
    Anomaly::MissedDependency,
    Anomaly::MissedOwnWrite,
    Anomaly::NonmonotonicRead,
    Anomaly::PrematureRead,
    Anomaly::ReorderedAppend,
    Anomaly::StaleRead,
];

/// The anomalies that no sequence of the writes explains, and that Elle does not count under `PRAM` or stronger models
/// of single operations.
const NOT_PRAM: [Anomaly; 3] = [Anomaly::G1a, Anomaly::DuplicateElements, Anomaly::Invented];

/// Models of transactions, each with a model of single operations whose guarantees it makes. The dependency graph of
/// lists covers these guarantees; that of registers lacks the edges. The weaker `strong-*` models allow stale reads.
const OF_REGISTERS: [(&str, &str); 2] =
    [("strong-session-snapshot-isolation", "sequential"), ("strong-snapshot-isolation", "linearizable")];

/// The properties of a history that limit the checks.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Limits {
    /// The history is too large for [`Guarantee::Causal`].
    pub(super) is_too_large: bool,
    /// A write of an aborted transaction was repeated, so a read of its value may be correct.
    pub(super) has_retried_write: bool,
}

/// The checks that the requested models need in addition to Elle's.
#[derive(Debug, Default)]
pub(super) struct Additions {
    pub(super) guarantees: BTreeSet<Guarantee>,
    /// The anomalies that are prohibited by models which Elle checks only in part or not at all.
    pub(super) prohibited: Anomalies,
    /// The anomalies that prove a prohibited cycle which the dependency graph may lack. They are strict findings, and
    /// are reported only if there is no other violation.
    pub(super) implied: Anomalies,
    pub(super) caveats: Vec<Caveat>,
}

impl Additions {
    /// The additions for models with known names. A further model never removes a check.
    pub(super) fn of(names: &[String], dialect: Dialect, limits: Limits) -> Self {
        let models = || names.iter().filter_map(|name| Some((name, usual(name)?)));
        let covered =
            weaker(models().map(|(_, model)| model).filter(|model| coverage(model, dialect) == Coverage::Elle));
        let mut additions = Self::default();
        for (name, model) in models() {
            let implied = weaker([model]);
            let mut gaps = Vec::new();
            match coverage(model, dialect) {
                Coverage::Elle => additions.add_implied(&implied, dialect),
                Coverage::Partial(gap @ ModelGap::Everything(_)) => gaps.push(gap),
                Coverage::Guarantees => additions.add_requested(&implied),
                Coverage::Partial(gap) => {
                    additions.add_requested(&implied);
                    gaps.push(gap);
                }
            }
            if coverage(model, dialect) != Coverage::Elle {
                gaps.extend((limits.is_too_large && implied.contains("causal")).then_some(ModelGap::Transitivity));
                gaps.extend((limits.has_retried_write && implied.contains("PRAM")).then_some(ModelGap::AbortedReads));
            }
            // No model reveals the order of a register's values.
            gaps.retain(|gap| {
                !covered.contains(model) || matches!(gap, ModelGap::UnorderedValues | ModelGap::RegisterOrder(_))
            });
            additions.caveats.extend(gaps.into_iter().map(|gap| Caveat::Model(name.clone(), gap)));
        }
        if limits.is_too_large {
            additions.guarantees.remove(&Guarantee::Causal);
        }
        if limits.has_retried_write {
            additions.prohibited.remove(&Anomaly::G1a);
        }
        additions
    }

    /// Adds the checks of a model that Elle does not cover; `models` are that model and the weaker ones.
    fn add_requested(&mut self, models: &ModelNames) {
        if guarantees(models).next().is_some() {
            self.guarantees.extend(guarantees(models));
            self.prohibited.extend(BROKEN);
        }
        if models.contains("PRAM") {
            self.prohibited.extend(NOT_PRAM);
        }
        if models.contains("sequential") {
            self.prohibited.insert(Anomaly::IncompatibleOrder);
        }
    }

    /// Adds the strict checks of a model that Elle covers; `models` are that model and the weaker ones.
    fn add_implied(&mut self, models: &ModelNames, dialect: Dialect) {
        if models.contains("repeatable-read") {
            self.implied.insert(Anomaly::Internal);
        }
        for (_, single) in OF_REGISTERS.iter().filter(|(model, _)| !dialect.is_list() && models.contains(model)) {
            self.guarantees.extend(guarantees(&weaker([*single])));
            self.implied.extend(BROKEN);
        }
    }
}

/// The guarantees for which one of these models is the weakest that makes them.
fn guarantees(models: &ModelNames) -> impl Iterator<Item = Guarantee> {
    GUARANTEES.iter().filter(|(weakest, _)| models.contains(weakest)).map(|(_, guarantee)| *guarantee)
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
    let order = if dialect.is_list() { ModelGap::TotalOrder } else { ModelGap::RegisterOrder };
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
        "PRAM" | "causal" | "sequential" => order("strong-session-serializable"),
        "linearizable" => order("strict-serializable"),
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
                let Additions { guarantees, caveats, .. } = Additions::of(&name, dialect, Limits::default());
                let is_reported = matches!(&caveats[..], [Caveat::Model(_, ModelGap::Everything(_))]);
                assert!(!prohibited(&name).expect("known").is_empty() || !guarantees.is_empty() || is_reported);
            }
        }
    }

    #[test]
    fn the_stronger_model_that_a_caveat_recommends_is_checked_and_implies_the_requested_one() {
        for model in names().into_iter().filter_map(usual) {
            let Coverage::Partial(ModelGap::Everything(stronger) | ModelGap::RegisterOrder(stronger)) =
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
    fn a_second_model_removes_caveats_but_no_checks() {
        let of = |names: &[String], dialect| Additions::of(names, dialect, Limits::default());
        for (name, dialect) in names().into_iter().flat_map(|it| [(it, Dialect::Append), (it, Dialect::Register)]) {
            let (alone, both) = (of(&[name.into()], dialect), of(&[name.into(), "PL-SS".into()], dialect));
            assert!(both.guarantees.is_superset(&alone.guarantees), "{name}");
            assert!(both.prohibited.is_superset(&alone.prohibited), "{name}");
            assert!(both.caveats.is_empty() || !dialect.is_list(), "{name}");
        }
    }

    #[test]
    fn a_history_too_large_for_vector_clocks_gets_a_caveat() {
        let limits = Limits { is_too_large: true, ..Limits::default() };
        let additions = Additions::of(&["causal".into()], Dialect::Append, limits);
        assert!(additions.guarantees.contains(&Guarantee::Pram) && !additions.guarantees.contains(&Guarantee::Causal));
        assert!(additions.caveats.contains(&Caveat::Model("causal".into(), ModelGap::Transitivity)));
    }
}
