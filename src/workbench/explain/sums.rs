//! What the wrong final reads of a counter are the sum of: some of the adds, or numbers from the other nodes. A rule is
//! named only if it gives every final read exactly.

use std::collections::BTreeMap;

use serde_json::Value as Json;

use crate::explain::evidence::{Evidence, Pair};
use crate::explain::{Fold, Hint, Weight};
use crate::history::{Op, OpKind};
use crate::workload::roles::ENVELOPE;

/// An object with more members than this is a map, and no record.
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

    /// How much an add counts, by its delta and whether the reading node received it.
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

/// The acknowledged adds, each with its number.
pub(super) fn adds<'a>(evidence: &Evidence<'a>) -> impl Iterator<Item = (Pair<'a>, i64)> + use<'a> {
    let is_add = |(begin, end): &Pair<'_>| begin.f == "add" && end.is_some_and(|end| end.kind == OpKind::Ok);
    evidence.history.pairs().filter(is_add).filter_map(|add| Some((add, add.0.value.as_int()?)))
}

/// The final reads that were answered.
pub(super) fn finals<'a>(evidence: &Evidence<'a>) -> impl Iterator<Item = &'a Op> + use<'a> {
    evidence.successes().filter(|op| op.f == "read" && op.is_final())
}

/// The rule that all final reads follow, if one is known.
pub(super) fn rule(evidence: &Evidence<'_>) -> Option<Hint> {
    let sum = |node: &str, weight: Weight| -> i64 {
        adds(evidence).map(|((add, _), by)| weight.of(by, evidence.node_of(add) == node)).sum()
    };
    let gives =
        |rule: &dyn Fn(&str) -> i64| finals(evidence).all(|it| it.value.as_int() == Some(rule(evidence.node_of(it))));
    let fits = |weight| gives(&|node| sum(node, weight)) && allows_every_read(evidence, weight);
    if let Some(weight) = Weight::ALL.into_iter().find(|weight| fits(*weight)) {
        return Some(Hint::WeightedSum { weight });
    }
    let is_kept = |add: &Op| evidence.faults().kill_of(evidence.node_of(add), add.time / 1_000, i64::MAX).is_none();
    let kept = adds(evidence).filter(|((add, _), _)| is_kept(add)).map(|(_, by)| by).sum();
    // A node that never counts anything has lost nothing.
    if gives(&|_| kept) && evidence.successes().any(|op| op.f == "read" && op.value.as_int() != Some(0)) {
        return Some(Hint::SumSinceKill);
    }
    let own: BTreeMap<&str, i64> =
        evidence.setting.nodes.iter().map(|node| (&**node, sum(node, Weight::OwnOnly))).collect();
    let told = told(evidence);
    let mut rules = Fold::ALL.into_iter().flat_map(|fold| told.iter().map(move |place| (fold, place)));
    rules.find_map(|(fold, ((kind, path), links))| {
        let each = links.iter().filter_map(|(link, numbers)| Some((*link, fold.of(numbers)?)));
        let each: Vec<_> = each.collect();
        let total = |node: &str| {
            each.iter().filter(|([_, dest], _)| *dest == node).fold(own[node], |sum, (_, it)| sum.saturating_add(*it))
        };
        let ([src, dest], number) =
            each.iter().find(|([src, _], number)| own[src] != *number).filter(|_| gives(&total))?;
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

/// Whether no read is beyond what the adds before it could come to. Final reads that are all equal may fit by chance.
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

/// By the type of a message and a place in it, and by sender and receiver, the numbers in the order of their arrival.
type Told<'a> = BTreeMap<(String, String), BTreeMap<[&'a str; 2], Vec<i64>>>;

fn told<'a>(evidence: &Evidence<'a>) -> Told<'a> {
    if evidence.kept_until().is_some() {
        return Told::new();
    }
    let of_nodes = evidence.server_messages().filter(|it| evidence.is_node(&it.src) && evidence.is_node(&it.dest));
    let mut arrivals: Vec<_> = of_nodes.flat_map(|it| it.arrivals().map(move |at| (at, it))).collect();
    arrivals.sort_by_key(|(at, _)| *at);
    let mut told = Told::new();
    for (_, passage) in arrivals {
        let kind = passage.kind().unwrap_or_default();
        let mut parts = vec![(String::new(), serde_json::from_str(&passage.body).unwrap_or_default())];
        while let Some((path, part)) = parts.pop() {
            if let Json::Object(members) = part {
                // In a map of adds or of nodes, only the sender's entry can be its sum.
                let is_large = members.len() > MAX_MEMBERS;
                let is_wanted = |name: &str| !ENVELOPE.contains(&name) && (!is_large || name == &*passage.src);
                let members = members.into_iter().filter(|(name, _)| is_wanted(name));
                let named = |name: &str| format!("{path}.{}", if name == &*passage.src { "<sender>" } else { name });
                parts.extend(members.map(|(name, member)| (named(&name), member)));
            } else if let (Some(number), Some(path)) = (part.as_i64(), path.get(1..)) {
                let place = told.entry((kind.clone(), path.to_owned())).or_default();
                place.entry([&passage.src, &passage.dest]).or_default().push(number);
            }
        }
    }
    told
}
