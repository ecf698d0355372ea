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
/// The maximum number of IDs after a restart that are compared with those before it.
const MAX_COMPARED_IDS: usize = 4;

/// 2^53, above which a 64-bit float cannot hold every integer.
const MAX_EXACT_FLOAT: f64 = 9_007_199_254_740_992.0;

const NS_PER_SECOND: i128 = 1_000_000_000;
/// A number counts as a timestamp only above this value, which Unix time in seconds passed in 2004.
const MIN_TIMESTAMP: i128 = 1 << 30;
/// The time by which two completions may be more than a tick apart, and still count as falling into one tick.
const TICK_TOLERANCE_NS: i128 = 1_000_000;

/// Explains each duplicate ID.
pub(super) fn explain_anomalies(evidence: &Evidence<'_>, report: &UniqueIdsReport) -> ExplainedAnomalies {
    let calls = calls::reconstruct(evidence);
    let problems = calls::find_problems(evidence, &calls);
    let float_hint = float_precision_hint(evidence);
    ExplainedAnomalies::explain_first(&report.duplicated, |(id, _)| {
        let ops = operations_returning(evidence, id);
        let mut explanation = describe_generation(evidence, Topic::DuplicateId, id, &ops);
        add_causes(evidence, &calls, &problems, &ops, &mut explanation);
        if let Some(hint) = &float_hint
            && is_cause_unknown(&explanation.hints)
        {
            explanation.hints.insert(0, hint.clone());
        }
        Some(explanation)
    })
}

/// Returns whether the hints leave open why an ID was duplicated. Equal IDs on all nodes establish no cause, because
/// they may be a result of rounding to floats.
const fn is_cause_unknown(hints: &[Hint]) -> bool {
    matches!(hints, [] | [Hint::SameIdsOnEachNode { .. }])
}

/// Shows which nodes generated an ID, without examining their service calls. Returns `None` if no node did.
pub(super) fn explain_value(evidence: &Evidence<'_>, id: &Value) -> Option<Explanation> {
    let ops = operations_returning(evidence, id);
    let topic = match ops.len() {
        0 => return None,
        1 => Topic::Id,
        _ => Topic::DuplicateId,
    };
    let mut explanation = describe_generation(evidence, topic, id, &ops);
    add_causes(evidence, &[], &[], &ops, &mut explanation);
    Some(explanation)
}

fn operations_returning<'a>(evidence: &Evidence<'a>, id: &Value) -> Vec<ClientOp<'a>> {
    evidence.operations().filter(|op| op.success().is_some_and(|end| end.value == *id)).collect()
}

/// Lists the operations that returned an ID, without a cause.
fn describe_generation(evidence: &Evidence<'_>, topic: Topic, id: &Value, ops: &[ClientOp<'_>]) -> Explanation {
    let completions: Vec<&Op> = ops.iter().filter_map(|op| op.completion).collect();
    let nodes: BTreeSet<&str> = completions.iter().map(|end| evidence.node_of(end)).collect();

    let id_text = id.to_json();
    let title = format!("ID {id_text} was generated {} on {}", times(completions.len()), list(&nodes));
    let steps = generation_steps(evidence, &completions, &id_text);
    Explanation { value: Some(id_text), ..Explanation::new(topic, title, steps) }
}

/// If several `ops` returned one ID, adds the likely causes to an explanation whose steps list those operations.
fn add_causes(
    evidence: &Evidence<'_>,
    calls: &[KvCall<'_>],
    run_problems: &[CallProblem],
    ops: &[ClientOp<'_>],
    explanation: &mut Explanation,
) {
    let completions: Vec<&Op> = ops.iter().filter_map(|op| op.completion).collect();
    let [first, second, ..] = completions[..] else { return };

    add_restart_cause(evidence, &completions, explanation);
    add_service_causes(evidence, calls, run_problems, ops, explanation);

    // A pattern in the IDs is mentioned only if no event of the run accounts for the duplicate.
    if explanation.hints.is_empty() {
        let pattern = clock_hint(evidence, first, second).or_else(|| same_sequence_hint(evidence, first, second));
        explanation.hints.extend(pattern);
    }
}

/// Adds the kill after which a node repeated an ID, if any, to an explanation whose steps list the `completions`.
fn add_restart_cause(evidence: &Evidence<'_>, completions: &[&Op], explanation: &mut Explanation) {
    if let Some(kill) = kill_before_repetition(evidence, completions) {
        // The kill happened between the first two completions.
        explanation.steps.insert(1, ExplanationStep::outage(evidence, kill));
        explanation.hints.extend(restart_hint(evidence, kill));
    }
}

/// Adds hints about the service calls that went wrong during `ops`, and the earliest problem as an example.
fn add_service_causes(
    evidence: &Evidence<'_>,
    calls: &[KvCall<'_>],
    run_problems: &[CallProblem],
    ops: &[ClientOp<'_>],
    explanation: &mut Explanation,
) {
    let problems = calls::problems_during(evidence, calls, run_problems, ops);
    explanation.steps.extend(problems.first().map(|problem| problem.step.clone()));
    explanation.hints.extend(calls::hints(&problems));
    explanation.hints.extend(ops.iter().find_map(|op| failed_cas_hint(evidence, calls, *op)));
}

/// If a single node generated all copies of an ID, returns a kill of that node between the first two.
fn kill_before_repetition<'e>(evidence: &'e Evidence<'_>, completions: &[&Op]) -> Option<&'e Outage> {
    let [first, second, ..] = completions else { return None };
    let node = evidence.node_of(first);
    if completions.iter().any(|end| evidence.node_of(end) != node) {
        return None;
    }
    evidence.faults().kill_of(node, first.time_us(), second.time_us())
}

/// Lists the first operations that returned an ID, each with the previous ID of its node.
fn generation_steps(evidence: &Evidence<'_>, completions: &[&Op], id: &str) -> Vec<ExplanationStep> {
    let mut steps = Vec::new();
    for end in completions.iter().take(MAX_REQUESTS) {
        let earlier = successes_on(evidence, evidence.node_of(end)).take_while(|op| op.index < end.index);
        let when = match earlier.last() {
            Some(previous) => format!("right after {}", previous.value.to_json()),
            None => "as its first ID".to_owned(),
        };
        steps.push(ExplanationStep::from_op(evidence, end, |node| format!("{node} generated {id} {when}")));
    }

    steps.extend(not_shown(completions.len(), MAX_REQUESTS, "duplicate").map(ExplanationStep::remark));
    steps
}

/// Returns the completions of the successful operations on a node.
fn successes_on<'e>(evidence: &'e Evidence<'_>, node: &'e str) -> impl DoubleEndedIterator<Item = &'e Op> + Clone {
    evidence.successes().filter(move |op| evidence.node_of(op) == node)
}

/// Returns a hint if the ID was returned right after a failed cas, and the node stored nothing during the operation.
fn failed_cas_hint(evidence: &Evidence<'_>, calls: &[KvCall<'_>], op: ClientOp<'_>) -> Option<Hint> {
    let op_calls = calls::during(evidence, calls, op);
    let last = op_calls.last()?;
    if !matches!(last.action, CallKind::Refused(_)) || op_calls.iter().any(|call| call.stored().is_some()) {
        return None;
    }
    Some(Hint::IdAfterFailedCas {
        node: last.node.to_owned(),
        cas: evidence.when(last.request),
        op: op.completion?.index,
    })
}

/// Returns a hint if, after a kill, the node repeated earlier IDs in the same order.
fn restart_hint(evidence: &Evidence<'_>, kill: &Outage) -> Option<Hint> {
    let (before, after): (Vec<_>, Vec<_>) =
        successes_on(evidence, &kill.node).partition(|op| op.time_us() <= kill.from_us);
    let next = after.first()?;
    let repeat_start = before.iter().position(|op| op.value == next.value)?;
    let mut pairs = before[repeat_start..].iter().zip(&after).take(MAX_COMPARED_IDS);
    let is_same_order = pairs.all(|(old, new)| old.value == new.value);
    if !is_same_order {
        return None;
    }

    Some(Hint::IdsRepeatAfterRestart {
        outage: kill.clone(),
        first: before.first()?.value.to_json(),
        last: before.last()?.value.to_json(),
        next: next.value.to_json(),
    })
}

/// Returns a hint if the longest number in a node's IDs advances like a clock, and both duplicates fall in one tick.
fn clock_hint(evidence: &Evidence<'_>, first: &Op, second: &Op) -> Option<Hint> {
    let node = evidence.node_of(first);
    let mut generated = successes_on(evidence, node);
    let earliest = generated.next()?;
    let latest = generated.next_back()?;
    let rate = ticks_per_second(earliest, latest)?;

    let tick_ns = NS_PER_SECOND / rate;
    let apart_ns = (second.time - first.time).abs();
    if i128::from(apart_ns) >= tick_ns + TICK_TOLERANCE_NS {
        return None;
    }
    Some(Hint::IdsFromClock {
        node: node.to_owned(),
        per_second: i64::try_from(rate).ok()?,
        apart_us: ns_to_us(apart_ns),
    })
}

/// Returns the rate of the clock that the longest numbers in two IDs seem to come from. The candidates are the powers
/// of ten, from seconds to nanoseconds.
fn ticks_per_second(earlier: &Op, later: &Op) -> Option<i128> {
    let start = longest_number(&earlier.value)?;
    let end = longest_number(&later.value)?;
    let ticks = end.checked_sub(start)?;
    let is_advancing_timestamp = start > MIN_TIMESTAMP && ticks > 1;
    if !is_advancing_timestamp {
        return None;
    }

    // Allow one tick for rounding, plus one percent.
    let tolerance = 1 + ticks / 100;
    let elapsed_ns = i128::from(later.time - earlier.time);
    let mut rates = (0..=NS_PER_SECOND.ilog10()).map(|power| 10_i128.pow(power));
    rates.find(|rate| {
        let expected_ticks = elapsed_ns * rate / NS_PER_SECOND;
        (ticks - expected_ticks).abs() <= tolerance
    })
}

fn longest_number(id: &Value) -> Option<i128> {
    id.to_json().split(|letter: char| !letter.is_ascii_digit()).max_by_key(|digits| digits.len())?.parse().ok()
}

/// Returns a hint if every ID is an integer above 2^53 with exactly the digits that printing a float gives.
fn float_precision_hint(evidence: &Evidence<'_>) -> Option<Hint> {
    let is_float = |id: String| id.parse().is_ok_and(|float: f64| float > MAX_EXACT_FLOAT && float.to_string() == id);
    if !evidence.successes().map(|op| op.value.to_json()).all(is_float) {
        return None;
    }
    Some(Hint::IdsAreFloats { count: evidence.successes().count() })
}

/// Returns a hint if the nodes of two operations generate the same IDs in the same order.
fn same_sequence_hint(evidence: &Evidence<'_>, first: &Op, second: &Op) -> Option<Hint> {
    let first_node = evidence.node_of(first);
    let second_node = evidence.node_of(second);
    if first_node == second_node {
        return None;
    }

    let mut pairs = successes_on(evidence, first_node).zip(successes_on(evidence, second_node));
    let count = pairs.clone().count();
    if count <= 1 || pairs.any(|(one, other)| one.value != other.value) {
        return None;
    }
    Some(Hint::SameIdsOnEachNode { count, nodes: [first_node.to_owned(), second_node.to_owned()] })
}
