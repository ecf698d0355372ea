//! Consistency models: the implications between them, the anomalies each prohibits, and the models that a set of
//! anomalies rules out.
//!
//! The names and relations follow Elle (protocol §13.7), which draws on Adya, Bailis, Cerone, Daudjee and others.

use std::collections::BTreeSet;

use super::anomaly::{Anomaly as A, AnomalySet, implied_by, implying, reachable};

/// Alternative model names, as `(alias, canonical name)`.
const ALIASES: [(&str, &str); 19] = [
    ("PL-1", "read-uncommitted"),
    ("PL-2", "read-committed"),
    ("PL-2+", "consistent-view"),
    ("PL-2.99", "repeatable-read"),
    ("PL-2L", "monotonic-view"),
    ("PL-3", "serializable"),
    ("ROLA", "update-atomic"),
    ("PL-3U", "update-serializable"),
    ("PL-CS", "cursor-stability"),
    ("PL-FCV", "forward-consistent-view"),
    ("PL-MSR", "monotonic-snapshot-read"),
    ("PL-SI", "snapshot-isolation"),
    ("PL-SS", "strong-serializable"),
    ("conflict-serializable", "serializable"),
    ("strict-serializable", "strong-serializable"),
    ("strong-PL-1", "strong-read-uncommitted"),
    ("strong-PL-2", "strong-read-committed"),
    ("strong-session-PL-1", "strong-session-read-uncommitted"),
    ("strong-session-PL-2", "strong-session-read-committed"),
];

/// Maps each model to the weaker models that it directly implies.
const MODELS: [(&str, &[&str]); 36] = [
    ("1SR", &[]),
    ("PRAM", &["monotonic-reads", "monotonic-writes", "read-your-writes"]),
    ("causal", &["writes-follow-reads", "PRAM"]),
    ("causal-cerone", &["read-atomic"]),
    ("consistent-view", &["cursor-stability", "monotonic-view"]),
    ("cursor-stability", &["read-committed"]),
    ("forward-consistent-view", &["consistent-view"]),
    ("linearizable", &["sequential"]),
    ("monotonic-atomic-view", &["read-committed"]),
    ("monotonic-reads", &[]),
    ("monotonic-snapshot-read", &["read-committed"]),
    ("monotonic-view", &["read-committed"]),
    ("monotonic-writes", &[]),
    ("parallel-snapshot-isolation", &["causal-cerone", "update-atomic"]),
    ("prefix", &["causal-cerone"]),
    ("read-atomic", &["monotonic-atomic-view"]),
    ("read-committed", &["read-uncommitted"]),
    ("read-uncommitted", &[]),
    ("read-your-writes", &[]),
    ("repeatable-read", &["cursor-stability", "monotonic-atomic-view"]),
    ("sequential", &["causal"]),
    ("serializable", &["repeatable-read", "update-serializable", "snapshot-isolation", "view-serializable"]),
    ("session-serializable", &["1SR"]),
    (
        "snapshot-isolation",
        &[
            "forward-consistent-view",
            "monotonic-atomic-view",
            "monotonic-snapshot-read",
            "parallel-snapshot-isolation",
            "prefix",
        ],
    ),
    ("strong-read-committed", &["strong-session-read-committed", "strong-read-uncommitted"]),
    ("strong-read-uncommitted", &["strong-session-read-uncommitted"]),
    (
        "strong-serializable",
        &[
            "linearizable",
            "serializable",
            "session-serializable",
            "snapshot-isolation",
            "strong-session-serializable",
            "strong-snapshot-isolation",
        ],
    ),
    ("strong-session-read-committed", &["read-committed", "strong-session-read-uncommitted"]),
    ("strong-session-read-uncommitted", &["read-uncommitted"]),
    ("strong-session-serializable", &["serializable", "strong-session-snapshot-isolation"]),
    ("strong-session-snapshot-isolation", &["snapshot-isolation", "strong-session-read-committed"]),
    ("strong-snapshot-isolation", &["strong-session-snapshot-isolation", "strong-read-committed"]),
    ("update-atomic", &["read-atomic"]),
    ("update-serializable", &["forward-consistent-view"]),
    ("view-serializable", &[]),
    ("writes-follow-reads", &[]),
];

/// The anomalies that each model prohibits in addition to those of weaker models. An entry such as G1 also covers every
/// anomaly that implies it.
const PROHIBITED: [(&str, &[A]); 23] = [
    ("causal-cerone", &[A::Internal, A::G1a]),
    ("consistent-view", &[A::G1, A::GSingle]),
    ("cursor-stability", &[A::G1, A::LostUpdate]),
    ("forward-consistent-view", &[A::G1]),
    ("monotonic-snapshot-read", &[A::G1]),
    ("monotonic-view", &[A::G1]),
    ("parallel-snapshot-isolation", &[A::Internal, A::G1a]),
    ("prefix", &[A::Internal, A::G1a]),
    ("read-atomic", &[A::Internal, A::G1a, A::FutureRead]),
    ("read-committed", &[A::G1, A::Pl2Cycle]),
    ("read-uncommitted", &[A::G0, A::DuplicateElements, A::CyclicVersions, A::Pl1Cycle]),
    ("repeatable-read", &[A::G1, A::G2Item, A::Pl299Cycle, A::LostUpdate]),
    ("serializable", &[A::G1, A::G2, A::Pl3Cycle, A::Internal]),
    ("snapshot-isolation", &[A::Internal, A::G1, A::GNonadjacent, A::PlSiCycle]),
    ("strong-read-committed", &[A::StrongPl2Cycle, A::G1cRealtime]),
    ("strong-read-uncommitted", &[A::StrongPl1Cycle, A::G0Realtime]),
    ("strong-serializable", &[A::G1, A::G1cRealtime, A::G2Realtime, A::PlSsCycle]),
    ("strong-session-read-committed", &[A::StrongSessionPl2Cycle, A::G1cProcess]),
    ("strong-session-read-uncommitted", &[A::StrongSessionPl1Cycle, A::G0Process]),
    ("strong-session-serializable", &[A::G1Process, A::G2Process, A::StrongSessionSerializableCycle]),
    (
        "strong-session-snapshot-isolation",
        &[A::Internal, A::G1Process, A::GNonadjacentProcess, A::StrongSessionSiCycle],
    ),
    ("strong-snapshot-isolation", &[A::Internal, A::G1Realtime, A::GNonadjacentRealtime, A::StrongSiCycle]),
    ("update-atomic", &[A::LostUpdate]),
];

/// A set of model names.
pub(super) type ModelNames = BTreeSet<&'static str>;

/// A name that is neither a consistency model nor an alias of one.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct UnknownModel(pub(super) String);

/// Resolves an alias to the model's canonical name. Returns `None` for an unknown name.
pub(super) fn canonical(name: &str) -> Option<&'static str> {
    let alias = ALIASES.iter().find(|(alias, _)| *alias == name).map(|(_, canonical)| *canonical);
    let name = alias.unwrap_or(name);
    MODELS.iter().map(|(model, _)| *model).find(|model| *model == name)
}

/// Returns all model names, including aliases.
pub(super) fn names() -> ModelNames {
    MODELS.iter().map(|(name, _)| *name).chain(ALIASES.iter().map(|(name, _)| *name)).collect()
}

/// Returns the given models and all weaker ones.
pub(super) fn weaker(models: impl IntoIterator<Item = &'static str>) -> ModelNames {
    reachable(models, |model| {
        MODELS.iter().filter(move |(name, _)| *name == model).flat_map(|(_, weaker)| weaker.iter().copied())
    })
}

/// Returns the given models and all stronger ones.
pub(super) fn stronger(models: impl IntoIterator<Item = &'static str>) -> ModelNames {
    reachable(models, |model| MODELS.iter().filter(move |(_, weaker)| weaker.contains(&model)).map(|(name, _)| *name))
}

/// Returns the anomalies that any of `models` prohibits.
pub(super) fn prohibited(models: &[String]) -> Result<AnomalySet, UnknownModel> {
    let mut requested = Vec::new();
    for name in models {
        requested.push(canonical(name).ok_or_else(|| UnknownModel(name.clone()))?);
    }

    // A model also prohibits the anomalies of all weaker models, and every anomaly that implies a prohibited one.
    let required = weaker(requested);
    let listed = PROHIBITED.iter().filter(|(model, _)| required.contains(model)).flat_map(|(_, anomalies)| *anomalies);
    Ok(implying(listed.copied()))
}

/// Returns the models that these anomalies rule out.
pub(super) fn ruled_out(anomalies: impl IntoIterator<Item = A>) -> ModelNames {
    let implied = implied_by(anomalies);
    let direct = PROHIBITED.iter().filter(|(_, forbidden)| forbidden.iter().any(|anomaly| implied.contains(anomaly)));
    stronger(direct.map(|(model, _)| *model))
}

/// Splits the ruled-out models into the weakest ones (Elle's `:not`) and the rest (`:also-not`).
pub(super) fn boundary(anomalies: impl IntoIterator<Item = A>) -> (ModelNames, ModelNames) {
    let violated = ruled_out(anomalies);
    // `weaker` includes the model itself.
    violated.iter().partition(|model| weaker([**model]).intersection(&violated).count() == 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn prohibits(model: &str, anomaly: &str) -> bool {
        prohibited(&[model.to_owned()]).expect("known").iter().any(|known| known.name() == anomaly)
    }

    #[test]
    fn every_relation_is_between_known_names() {
        let known = |name: &str| MODELS.iter().any(|(model, _)| *model == name);
        for (model, weaker) in MODELS {
            assert!(weaker.iter().all(|weaker| known(weaker)), "{model}");
        }
        assert!(PROHIBITED.iter().all(|(model, _)| known(model)));
        assert!(ALIASES.iter().all(|(_, canonical)| known(canonical)));
    }

    #[test]
    fn prohibited_anomalies_match_the_protocol_reference() {
        let all = ["G0", "G1a", "G1c", "internal", "lost-update", "G-single-item", "G-nonadjacent-item", "G2-item"];
        let table = [
            ("read-uncommitted", "10000000"),
            ("read-committed", "11100000"),
            ("monotonic-atomic-view", "11100000"),
            ("read-atomic", "11110000"),
            ("cursor-stability", "11101000"),
            ("parallel-snapshot-isolation", "11111000"),
            ("repeatable-read", "11101111"),
            ("snapshot-isolation", "11111110"),
            ("serializable", "11111111"),
            ("strict-serializable", "11111111"),
        ];
        for (model, expected) in table {
            let found: String = all.iter().map(|anomaly| if prohibits(model, anomaly) { '1' } else { '0' }).collect();
            assert_eq!(found, expected, "{model}");
        }
    }

    #[test]
    fn only_strong_models_require_process_or_real_time_order() {
        for (model, process, realtime) in [
            ("serializable", false, false),
            ("strong-session-serializable", true, false),
            ("strong-snapshot-isolation", true, true),
            ("strict-serializable", true, true),
        ] {
            assert_eq!(prohibits(model, "G-single-item-process"), process, "{model}");
            assert_eq!(prohibits(model, "G-single-item-realtime"), realtime, "{model}");
        }
    }

    #[test]
    fn the_weakest_ruled_out_models_are_listed_separately() {
        let (not, also) = boundary([A::LostUpdate]);
        assert_eq!(not.into_iter().collect::<Vec<_>>(), ["cursor-stability", "update-atomic"]);
        assert!(also.contains("strong-serializable") && !also.contains("read-atomic"));
        assert_eq!(boundary([A::G0]).0.into_iter().collect::<Vec<_>>(), ["read-uncommitted"]);
    }

    #[test]
    fn aliases_are_resolved_and_unknown_names_are_rejected() {
        assert_eq!(prohibited(&["PL-SS".into()]), prohibited(&["strict-serializable".into()]));
        for name in ["eventual", ":serializable", "serializable ", "Serializable", ""] {
            assert_eq!(prohibited(&[name.into()]), Err(UnknownModel(name.into())));
        }
    }

    #[test]
    fn every_listed_model_name_is_accepted() {
        let names = names();
        assert_eq!(names.len(), 55);
        assert!(names.iter().all(|name| prohibited(&[(*name).into()]).is_ok()), "{names:?}");
    }
}
