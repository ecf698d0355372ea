//! Explains ids that were given more than once: the requests, and how the ids of their nodes are made.

use std::collections::BTreeSet;

use crate::check::unique_ids::UniqueIdsReport;
use crate::edn::Value;
use crate::explain::calls::{self, Action, Call, Finding};
use crate::explain::evidence::{Evidence, Pair};
use crate::explain::faults::Outage;
use crate::explain::words::{list, times};
use crate::explain::{Cases, Explanation, Hint, IdParts, Step, Topic};
use crate::history::{Op, OpKind};

/// The maximum number of requests listed.
const MAX_REQUESTS: usize = 4;

/// The greatest number up to which a float holds every integer, 2^53.
const MAX_EXACT: f64 = 9_007_199_254_740_992.0;
/// How many ids above that must be as a float holds them to rule out chance.
const MIN_LARGE: usize = 20;

/// The duplicated ids.
pub(super) fn cases(evidence: &Evidence<'_>, report: &UniqueIdsReport) -> Cases {
    let calls = calls::all(evidence);
    let findings = calls::findings(evidence, &calls);
    Cases::first(&report.duplicated, |(id, _)| Some(explain(evidence, &calls, &findings, id)))
}

/// Who gave an id; `None` if nobody did.
pub(super) fn journey(evidence: &Evidence<'_>, id: &Value) -> Option<Explanation> {
    let explanation = explain(evidence, &[], &[], id);
    let topic = if explanation.steps.len() > 1 { explanation.topic } else { Topic::Id };
    (!explanation.steps.is_empty()).then_some(Explanation { topic, ..explanation })
}

fn explain(evidence: &Evidence<'_>, calls: &[Call<'_>], findings: &[Finding], id: &Value) -> Explanation {
    let is_it = |(_, end): &Pair<'_>| end.is_some_and(|end| end.kind == OpKind::Ok && end.value == *id);
    let pairs: Vec<_> = evidence.history.pairs().filter(is_it).collect();
    let (given, name): (Vec<&Op>, _) = (pairs.iter().filter_map(|(_, end)| *end).collect(), id.to_json());
    let nodes: BTreeSet<&str> = given.iter().map(|end| evidence.node_of(end)).collect();
    let title = format!("the id {name} was given {} by {}", times(given.len()), list(&nodes));
    let step = |end: &&Op| {
        let before = of_node(evidence, end).take_while(|other| other.index < end.index).last();
        let before = before.map_or_else(|| "its first id".to_owned(), |it| format!("after {}", it.value.to_json()));
        Step::of_op(evidence, end, |node, at| format!("{node} gave {name} at {at}, {before}"))
    };
    let mut steps: Vec<_> = given.iter().take(MAX_REQUESTS).map(step).collect();
    let mut hints: Vec<Hint> = Vec::new();
    if let [first, second, ..] = given[..] {
        let death = evidence.faults().kill_of(evidence.node_of(first), first.time / 1_000, second.time / 1_000);
        if let Some(death) = death.filter(|_| nodes.len() == 1) {
            steps.insert(1, Step::outage(death));
            hints.extend(resumed(evidence, second, death));
        }
        let findings = calls::about(evidence, calls, findings, &pairs);
        steps.extend(findings.first().map(|finding| finding.step.clone()));
        hints.extend(calls::hints(&findings).into_iter().chain(rounded(evidence)));
        hints.extend(pairs.iter().find_map(|op| refused(evidence, calls, *op)));
        let two = [first, second];
        let made = || {
            clocked(evidence, two)
                .or_else(|| joined(evidence, two))
                .or_else(|| in_step(evidence, two))
                .or_else(|| drawn(evidence))
        };
        hints.extend(hints.is_empty().then(made).flatten());
    }
    Explanation { value: Some(name), hints, ..Explanation::new(Topic::DuplicateId, title, steps) }
}

/// All ids of the node that gave this one.
fn of_node<'e>(evidence: &'e Evidence<'_>, end: &'e Op) -> impl DoubleEndedIterator<Item = &'e Op> + Clone {
    evidence.successes().filter(|other| evidence.node_of(other) == evidence.node_of(end))
}

/// An id that was given right after a cas had failed.
fn refused(evidence: &Evidence<'_>, calls: &[Call<'_>], op: Pair<'_>) -> Option<Hint> {
    let own = Some(calls::during(evidence, calls, op)).filter(|own| own.iter().all(|call| call.stored().is_none()))?;
    let last = own.last().filter(|call| matches!(call.action, Action::Refused(_)))?;
    Some(Hint::IdAfterFailedCas { node: last.node.to_owned(), cas: evidence.when(last.request), op: op.1?.index })
}

/// That the node which gave this id went on after a kill with ids that it had given, in the same order.
fn resumed(evidence: &Evidence<'_>, end: &Op, death: &Outage) -> Option<Hint> {
    let (before, after): (Vec<_>, Vec<_>) = of_node(evidence, end).partition(|op| op.time / 1_000 <= death.from_us);
    let place = before.iter().position(|op| after.first().is_some_and(|next| next.value == op.value))?;
    let [first, last, next] = [before[0], before.last()?, after[0]].map(|op| op.value.to_json());
    let repeats = before[place..].iter().zip(&after).take(MAX_REQUESTS).all(|(old, new)| old.value == new.value);
    repeats.then(|| Hint::IdsRepeatAfterRestart { outage: death.clone(), first, last, next })
}

/// That each of two nodes begins all its ids with its name or number, and the one is the beginning of the other.
fn joined(evidence: &Evidence<'_>, two: [&Op; 2]) -> Option<Hint> {
    let digits = |text: &str| text.trim_start_matches(|letter: char| !letter.is_ascii_digit()).to_owned();
    let rest = |end: &Op, id: &Op| {
        Some(digits(&id.value.to_json()).strip_prefix(&digits(evidence.node_of(end)))?.trim_matches('"').to_owned())
    };
    let parts = |end: &Op| {
        let own = rest(end, end).filter(|_| of_node(evidence, end).all(|other| rest(end, other).is_some()))?;
        Some(IdParts { node: evidence.node_of(end).to_owned(), rest: own })
    };
    let splits = [parts(two[0])?, parts(two[1])?];
    (splits[0].rest != splits[1].rest).then_some(Hint::IdWithoutSeparator { splits })
}

/// That the longest number in a node's ids goes up as a clock does, and both were given within one of its ticks.
fn clocked(evidence: &Evidence<'_>, two: [&Op; 2]) -> Option<Hint> {
    let number = |op: &Op| -> Option<i128> {
        op.value.to_json().split(|letter: char| !letter.is_ascii_digit()).max_by_key(|it| it.len())?.parse().ok()
    };
    let mut all = of_node(evidence, two[0]);
    let (first, last) = (all.next()?, all.next_back()?);
    let (rise, ns) = (number(last)?.checked_sub(number(first)?)?, i128::from(last.time - first.time));
    let is_clock =
        |rate: i128| (rise - ns * rate / 1_000_000_000).abs() <= 1 + rise / 100 && number(first) > Some(1 << 30);
    let rate = (0..=9).map(|power| 10_i128.pow(power)).find(|rate| rise > 1 && is_clock(*rate))?;
    let apart = (two[1].time - two[0].time).abs();
    let (node, per_second) = (evidence.node_of(first).to_owned(), i64::try_from(rate).ok()?);
    let hint = Hint::IdsFromClock { node, per_second, apart_us: apart / 1_000 };
    (i128::from(apart) < 1_000_000_000 / rate + 1_000_000).then_some(hint)
}

/// That ids end with numbers in no order, from a range in which some of so many must be expected to be equal.
fn drawn(evidence: &Evidence<'_>) -> Option<Hint> {
    let ending = |op: &Op| {
        op.value.to_json().rsplit(|it: char| !it.is_ascii_alphanumeric()).find(|it| !it.is_empty())?.parse().ok()
    };
    let all: Vec<u32> = evidence.successes().map(ending).collect::<Option<_>>()?;
    let own: Vec<_> = of_node(evidence, evidence.successes().next()?).filter_map(ending).collect();
    let (count, falls) = (all.len(), own.windows(2).filter(|two| two[0] > two[1]).count());
    let (least, most) = (*all.iter().min()?, *all.iter().max()?);
    let is_likely = count >= MIN_LARGE && u64::from(most - least) < (10 * count as u64).saturating_mul(count as u64);
    (is_likely && 3 * falls > own.len()).then_some(Hint::IdsFromSmallRange { count, least, most })
}

/// That two nodes give the same ids in the same order.
fn in_step(evidence: &Evidence<'_>, [one, other]: [&Op; 2]) -> Option<Hint> {
    let mut both = of_node(evidence, one).zip(of_node(evidence, other));
    let (count, [a, b]) = (both.clone().count(), [one, other].map(|end| evidence.node_of(end)));
    (a != b && count > 1 && both.all(|(a, b)| a.value == b.value))
        .then(|| Hint::SameIdsOnEachNode { count, nodes: [a, b].map(str::to_owned) })
}

/// That all ids that are too large for a float are as a float is printed. A coarse clock makes such ids, too.
fn rounded(evidence: &Evidence<'_>) -> Option<Hint> {
    let given = evidence.successes().map(|op| op.value.to_json());
    let large: Vec<_> = given.filter(|id| id.parse().is_ok_and(|id: f64| id.abs() > MAX_EXACT)).collect();
    let is_rounded =
        |id: &String| id.parse().is_ok_and(|float: f64| float.to_string() == *id || id.contains(['.', 'e']));
    let is_so = large.len() >= MIN_LARGE && large.iter().all(is_rounded);
    is_so.then_some(Hint::IdsRounded { count: large.len() })
}
