//! Explains duplicate IDs by showing the requests and the IDs around them.

use std::collections::BTreeSet;

use gossip_gloomers_checker::check::unique_ids::UniqueIdsReport;
use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::history::Op;

use crate::evidence::faults::Outage;
use crate::evidence::times::ns_to_us;
use crate::evidence::{ClientOp, Evidence, OpTime as _};
use crate::explain::calls::{self, CallKind, CallProblem, KvCall};
use crate::explain::{ExplainedAnomalies, Explanation, ExplanationStep, Hint, Topic};
use crate::words::{list, not_shown, times};

/// The maximum number of requests listed.
const MAX_REQUESTS: usize = 4;

/// 2^53, above which a 64-bit float cannot hold every integer.
const MAX_EXACT_FLOAT: f64 = 9_007_199_254_740_992.0;

/// Explains each duplicate ID.
pub(super) fn explain_anomalies(evidence: &Evidence<'_>, report: &UniqueIdsReport) -> ExplainedAnomalies {
    let calls = calls::reconstruct(evidence);
    let findings = calls::find_problems(evidence, &calls);
    let floats = as_floats(evidence);
    ExplainedAnomalies::explain_first(&report.duplicated, |(id, _)| {
        let mut explanation = explain(evidence, &calls, &findings, id);
        // Rounding can make sequences equal. Any other hint accounts for the duplicate by itself.
        if matches!(explanation.hints[..], [] | [Hint::SameIdsOnEachNode { .. }]) {
            explanation.hints.splice(..0, floats.clone());
        }
        Some(explanation)
    })
}

/// Shows which nodes generated an ID. Returns `None` if no node did.
pub(super) fn explain_value(evidence: &Evidence<'_>, id: &Value) -> Option<Explanation> {
    let explanation = explain(evidence, &[], &[], id);
    let topic = if explanation.steps.len() > 1 { explanation.topic } else { Topic::Id };
    (!explanation.steps.is_empty()).then_some(Explanation { topic, ..explanation })
}

fn explain(evidence: &Evidence<'_>, calls: &[KvCall<'_>], findings: &[CallProblem], id: &Value) -> Explanation {
    let is_match = |op: &ClientOp<'_>| op.success().is_some_and(|end| end.value == *id);
    let pairs: Vec<_> = evidence.operations().filter(is_match).collect();
    let (generated, name): (Vec<&Op>, _) = (pairs.iter().filter_map(|it| it.completion).collect(), id.to_json());
    let nodes: BTreeSet<&str> = generated.iter().map(|end| evidence.node_of(end)).collect();
    let title = format!("ID {name} was generated {} on {}", times(generated.len()), list(&nodes));
    let step = |end: &&Op| {
        let before = of_node(evidence, end).take_while(|other| other.index < end.index).last();
        let before =
            before.map_or_else(|| "as its first ID".to_owned(), |it| format!("right after {}", it.value.to_json()));
        ExplanationStep::from_op(evidence, end, |node| format!("{node} generated {name} {before}"))
    };
    let mut steps: Vec<_> = generated.iter().take(MAX_REQUESTS).map(step).collect();
    steps.extend(not_shown(generated.len(), MAX_REQUESTS, "duplicate").map(ExplanationStep::remark));
    let mut hints: Vec<Hint> = Vec::new();
    if let [first, second, ..] = generated[..] {
        let kill = evidence.faults().kill_of(evidence.node_of(first), first.time_us(), second.time_us());
        if let Some(kill) = kill.filter(|_| nodes.len() == 1) {
            steps.insert(1, ExplanationStep::outage(evidence, kill));
            hints.extend(repeated_after_restart(evidence, second, kill));
        }
        let findings = calls::problems_during(evidence, calls, findings, &pairs);
        steps.extend(findings.first().map(|finding| finding.step.clone()));
        hints.extend(calls::hints(&findings));
        hints.extend(pairs.iter().find_map(|op| refused(evidence, calls, *op)));
        let two = [first, second];
        let made = || clock_based(evidence, two).or_else(|| same_sequence(evidence, two));
        hints.extend(hints.is_empty().then(made).flatten());
    }
    Explanation { value: Some(name), hints, ..Explanation::new(Topic::DuplicateId, title, steps) }
}

/// Returns all successful operations on the same node as `end`.
fn of_node<'e>(evidence: &'e Evidence<'_>, end: &'e Op) -> impl DoubleEndedIterator<Item = &'e Op> + Clone {
    evidence.successes().filter(|other| evidence.node_of(other) == evidence.node_of(end))
}

/// Returns a hint if the ID was returned right after a failed cas.
fn refused(evidence: &Evidence<'_>, calls: &[KvCall<'_>], op: ClientOp<'_>) -> Option<Hint> {
    let own = Some(calls::during(evidence, calls, op)).filter(|own| own.iter().all(|call| call.stored().is_none()))?;
    let last = own.last().filter(|call| matches!(call.action, CallKind::Refused(_)))?;
    Some(Hint::IdAfterFailedCas {
        node: last.node.to_owned(),
        cas: evidence.when(last.request),
        op: op.completion?.index,
    })
}

/// Returns a hint if, after a kill, the node repeated earlier IDs in the same order.
fn repeated_after_restart(evidence: &Evidence<'_>, end: &Op, kill: &Outage) -> Option<Hint> {
    let (before, after): (Vec<_>, Vec<_>) = of_node(evidence, end).partition(|op| op.time_us() <= kill.from_us);
    let place = before.iter().position(|op| after.first().is_some_and(|next| next.value == op.value))?;
    let [first, last, next] = [before[0], before.last()?, after[0]].map(|op| op.value.to_json());
    let repeats = before[place..].iter().zip(&after).take(MAX_REQUESTS).all(|(old, new)| old.value == new.value);
    repeats.then(|| Hint::IdsRepeatAfterRestart { outage: kill.clone(), first, last, next })
}

/// Returns a hint if the longest number in a node's IDs advances like a clock, and both duplicates fall in one tick.
fn clock_based(evidence: &Evidence<'_>, two: [&Op; 2]) -> Option<Hint> {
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
    let hint = Hint::IdsFromClock { node, per_second, apart_us: ns_to_us(apart) };
    (i128::from(apart) < 1_000_000_000 / rate + 1_000_000).then_some(hint)
}

/// Returns a hint if every ID is an integer above 2^53 with exactly the digits that printing a float gives.
fn as_floats(evidence: &Evidence<'_>) -> Option<Hint> {
    let is_float = |id: String| id.parse().is_ok_and(|float: f64| float > MAX_EXACT_FLOAT && float.to_string() == id);
    let are_floats = evidence.successes().map(|op| op.value.to_json()).all(is_float);
    are_floats.then(|| Hint::IdsAreFloats { count: evidence.successes().count() })
}

/// Returns a hint if two nodes generate the same IDs in the same order.
fn same_sequence(evidence: &Evidence<'_>, [one, other]: [&Op; 2]) -> Option<Hint> {
    let mut both = of_node(evidence, one).zip(of_node(evidence, other));
    let (count, [a, b]) = (both.clone().count(), [one, other].map(|end| evidence.node_of(end)));
    (a != b && count > 1 && both.all(|(a, b)| a.value == b.value))
        .then(|| Hint::SameIdsOnEachNode { count, nodes: [a, b].map(str::to_owned) })
}
