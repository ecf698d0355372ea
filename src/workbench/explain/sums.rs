//! Searches for a formula behind a counter's wrong final reads: a weighted sum of the adds, or a sum of numbers
//! received from other nodes. A formula is reported only if it matches every final read exactly.

use std::collections::BTreeMap;

use serde_json::Value as Json;

use crate::explain::evidence::{Evidence, OpPair};
use crate::explain::{Fold, Hint, Weight};
use crate::history::{Op, OpKind};
use crate::workload::roles::ENVELOPE;

/// An object with more members than this is treated as a map rather than a record.
const MAX_MEMBERS: usize = 8;

impl Weight {
    const ALL: [Self; 7] = [
        Self::OwnOnly,
        Self::NonNegative,
        Self::OthersNonNegative,
        Self::Absolute,
        Self::One,
        Self::OwnTwice,
        Self::OthersTwice,
    ];

    /// Returns the contribution of an add. `is_own` is true if the add was sent to the reading node.
    fn of(self, delta: i64, is_own: bool) -> i64 {
        match (self, is_own) {
            (Self::OwnOnly, false) => 0,
            (Self::NonNegative, _) | (Self::OthersNonNegative, false) => delta.max(0),
            (Self::Absolute, _) => delta.abs(),
            (Self::One, _) => 1,
            (Self::OwnTwice, true) | (Self::OthersTwice, false) => 2 * delta,
            (Self::OwnOnly | Self::OthersNonNegative | Self::OthersTwice, true) | (Self::OwnTwice, false) => delta,
        }
    }
}

impl Fold {
    const ALL: [Self; 3] = [Self::Last, Self::Highest, Self::Sum];

    fn of(self, numbers: &[i64]) -> Option<i64> {
        let mut numbers = numbers.iter().copied();
        match self {
            Self::Last => numbers.next_back(),
            Self::Highest => numbers.max(),
            Self::Sum => numbers.reduce(i64::saturating_add),
        }
    }
}

/// Returns the acknowledged adds with their deltas.
pub(super) fn adds<'a>(evidence: &Evidence<'a>) -> impl Iterator<Item = (OpPair<'a>, i64)> + use<'a> {
    let is_add = |(begin, end): &OpPair<'_>| begin.f == "add" && end.is_some_and(|end| end.kind == OpKind::Ok);
    evidence.history.pairs().filter(is_add).filter_map(|add| Some((add, add.0.value.as_int()?)))
}

/// Returns the successful final reads.
pub(super) fn finals<'a>(evidence: &Evidence<'a>) -> impl Iterator<Item = &'a Op> + use<'a> {
    evidence.successes().filter(|op| op.f == "read" && op.is_final())
}

/// Returns a hint with a formula that matches all final reads, if there is one.
pub(super) fn rule(evidence: &Evidence<'_>) -> Option<Hint> {
    let sum = |node: &str, weight: Weight| -> i64 {
        adds(evidence).map(|((add, _), by)| weight.of(by, evidence.node_of(add) == node)).sum()
    };
    let matches_final_reads =
        |rule: &dyn Fn(&str) -> i64| finals(evidence).all(|it| it.value.as_int() == Some(rule(evidence.node_of(it))));
    let fits = |weight| matches_final_reads(&|node| sum(node, weight)) && allows_every_read(evidence, weight);
    if let Some(weight) = Weight::ALL.into_iter().find(|weight| fits(*weight)) {
        return Some(Hint::WeightedSum { weight });
    }
    let is_kept = |add: &Op| evidence.faults().kill_of(evidence.node_of(add), add.time / 1_000, i64::MAX).is_none();
    let kept = adds(evidence).filter(|((add, _), _)| is_kept(add)).map(|(_, by)| by).sum();
    // If every read returns 0, the node never counted anything, so kills are not to blame.
    if matches_final_reads(&|_| kept) && evidence.successes().any(|op| op.f == "read" && op.value.as_int() != Some(0)) {
        return Some(Hint::SumSinceKill);
    }
    let own: BTreeMap<&str, i64> =
        evidence.setting.nodes.iter().map(|node| (&**node, sum(node, Weight::OwnOnly))).collect();
    let received_numbers = received_numbers(evidence);
    let mut rules = Fold::ALL.into_iter().flat_map(|fold| received_numbers.iter().map(move |place| (fold, place)));
    rules.find_map(|(fold, ((kind, path), links))| {
        let each = links.iter().filter_map(|(link, numbers)| Some((*link, fold.of(numbers)?)));
        let each: Vec<_> = each.collect();
        let total = |node: &str| {
            each.iter().filter(|([_, dest], _)| *dest == node).fold(own[node], |sum, (_, it)| sum.saturating_add(*it))
        };
        let ([src, dest], number) =
            each.iter().find(|([src, _], number)| own[src] != *number).filter(|_| matches_final_reads(&total))?;
        Some(Hint::SumOfMessages {
            fold,
            message_type: kind.clone(),
            path: path.clone(),
            node: (*dest).to_owned(),
            sender: (*src).to_owned(),
            folded: *number,
            actual: own[src],
        })
    })
}

/// Returns whether every read is within the range that the preceding adds allow under `weight`. Checking only the final
/// reads is not enough, because identical final reads may match by chance.
fn allows_every_read(evidence: &Evidence<'_>, weight: Weight) -> bool {
    evidence.setting.nodes.iter().all(|node| {
        let (mut least, mut most) = (0, 0);
        evidence.history.client_ops().all(|(_, op)| {
            let (is_own, number) = (evidence.node_of(op) == node, op.value.as_int().unwrap_or_default());
            if op.f == "add" && op.kind == OpKind::Invoke {
                (least, most) = (least + weight.of(number, is_own).min(0), most + weight.of(number, is_own).max(0));
            }
            op.f != "read" || !is_own || (least..=most).contains(&number)
        })
    })
}

/// The numbers that nodes received, in arrival order. Keyed by message type and JSON path, then by sender and receiver.
type ReceivedNumbers<'a> = BTreeMap<(String, String), BTreeMap<[&'a str; 2], Vec<i64>>>;

fn received_numbers<'a>(evidence: &Evidence<'a>) -> ReceivedNumbers<'a> {
    if evidence.truncated_at().is_some() {
        return ReceivedNumbers::new();
    }
    let of_nodes = evidence.server_messages().filter(|it| evidence.is_node(&it.src) && evidence.is_node(&it.dest));
    let mut arrivals: Vec<_> = of_nodes.flat_map(|it| it.arrivals().map(move |at| (at, it))).collect();
    arrivals.sort_by_key(|(at, _)| *at);
    let mut received_numbers = ReceivedNumbers::new();
    for (_, record) in arrivals {
        let kind = record.kind().unwrap_or_default();
        let mut parts = vec![(String::new(), serde_json::from_str(&record.body).unwrap_or_default())];
        while let Some((path, part)) = parts.pop() {
            if let Json::Object(members) = part {
                // In a map keyed by add or by node, only the entry under the sender's name can hold the sender's sum.
                let is_large = members.len() > MAX_MEMBERS;
                let is_wanted = |name: &str| !ENVELOPE.contains(&name) && (!is_large || name == &*record.src);
                let members = members.into_iter().filter(|(name, _)| is_wanted(name));
                let named = |name: &str| format!("{path}.{}", if name == &*record.src { "<sender>" } else { name });
                parts.extend(members.map(|(name, member)| (named(&name), member)));
            } else if let (Some(number), Some(path)) = (part.as_i64(), path.get(1..)) {
                let place = received_numbers.entry((kind.clone(), path.to_owned())).or_default();
                place.entry([&record.src, &record.dest]).or_default().push(number);
            }
        }
    }
    received_numbers
}
