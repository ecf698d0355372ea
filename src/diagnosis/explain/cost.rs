//! Breaks down the latency and message count of a set workload that lost no values. This helps when a run fails to meet
//! a challenge's performance target.

use std::collections::{BTreeMap, HashSet};

use gossip_gloomers_checker::check::set_full::{StableElement, stable_elements};
use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_simulator::workload::Data;

use crate::evidence::times::ms_to_us;
use crate::evidence::{Evidence, OpTime as _};
use crate::explain::journey::{FirstReceipt, Journey};
use crate::explain::sets::trace_elements;
use crate::explain::{Explanation, ExplanationStep, StepFact, Topic, TypeCount};
use crate::words::duration;

/// The maximum number of values whose messages are counted. The slowest values are chosen.
const MAX_VALUES: usize = 100;
/// The maximum number of message types listed.
const MAX_TYPES: usize = 3;

/// A message type counts as growing if its mean size increases by this factor and reaches `MIN_GROWN_BYTES`.
const MIN_GROWTH_FACTOR: usize = 5;
const MIN_GROWN_BYTES: usize = 500;
/// Growth is measured between the first and the last of this many equal parts of the messages.
const GROWTH_PARTS: usize = 5;
/// The minimum number of messages in each of those parts.
const MIN_PART_LEN: usize = 5;

/// Explains the path of the slowest value and the number of messages per value. A run that ended early has only its
/// messages broken down. Returns `None` if the servers exchanged no messages, or if no value of a whole run became
/// stable.
#[must_use]
pub fn cost(evidence: &Evidence<'_>) -> Option<Explanation> {
    if evidence.workload_data() != Data::Set || !evidence.has_server_messages() {
        return None;
    }
    if evidence.setting.has_ended_early() {
        return Some(cost_of_partial_run(evidence));
    }
    let stable = stable_elements(evidence.history);
    let slowest = stable.last()?;

    let name = slowest.value.to_json();
    let title = title(&name, ms_to_us(slowest.latency_ms));
    let steps = cost_steps(evidence, &stable, slowest);
    Some(Explanation { value: Some(name), ..Explanation::new(Topic::Cost, title, steps) })
}

fn cost_of_partial_run(evidence: &Evidence<'_>) -> Explanation {
    let mut steps = vec![frequent_types(evidence, truncated_at_us(evidence))];
    steps.extend(growing_types(evidence));
    Explanation::new(Topic::Cost, "the messages that the servers sent before the test ended early".to_owned(), steps)
}

/// Returns the time from which the journal lacks the messages between servers, if it has been truncated.
fn truncated_at_us(evidence: &Evidence<'_>) -> Option<i64> {
    evidence.journal.truncated_at().servers.map(|end| evidence.us(end))
}

/// Breaks down the delay of the `slowest` of the `stable` values, and then the number and the size of the messages.
fn cost_steps(evidence: &Evidence<'_>, stable: &[StableElement], slowest: &StableElement) -> Vec<ExplanationStep> {
    let truncated_us = truncated_at_us(evidence);
    // A value that was added later may still have been spreading when the journal was truncated.
    let added_by_us = truncated_us.map_or(i64::MAX, |end_us| end_us - ms_to_us(slowest.latency_ms));
    let values = slowest_values(evidence, stable, added_by_us);
    let traced = trace_elements(evidence, &values);
    let journeys: Vec<_> = traced.iter().map(|it| &it.journey).collect();

    let mut steps = Vec::new();
    let is_slowest_traced = values.first() == Some(&slowest.value);
    if is_slowest_traced && let Some(journey) = journeys.first() {
        steps.extend(delay_breakdown(evidence, journey));
    }
    steps.push(frequent_types(evidence, truncated_us));
    steps.extend(count_copies(evidence, &journeys));
    steps.extend(growing_types(evidence));
    steps
}

/// Returns the slowest values that were added by a time, slowest first. `stable` is in ascending order of latency.
fn slowest_values(evidence: &Evidence<'_>, stable: &[StableElement], added_by_us: i64) -> Vec<Value> {
    let added: HashSet<_> =
        evidence.invocations().filter(|op| op.time_us() <= added_by_us).map(|op| op.value.identity()).collect();
    let slowest_first = stable.iter().rev().map(|it| &it.value);
    slowest_first.filter(|value| added.contains(&value.identity())).take(MAX_VALUES).cloned().collect()
}

/// Returns a title that names the slowest value and its stable latency.
fn title(name: &str, latency_us: i64) -> String {
    // The stable latency only says what the reads saw. The value may have arrived long after the last read missed it.
    if latency_us == 0 {
        format!("no values were lost, and no read found one missing for 1 ms or more; value {name} is an example")
    } else {
        let took = duration(latency_us);
        format!(
            "no values were lost; the slowest, {name}, was last missing from a read {took} after it was acknowledged"
        )
    }
}

/// Splits the time that a value took to reach the last node into time in transit and time waiting on nodes.
fn delay_breakdown(evidence: &Evidence<'_>, journey: &Journey<'_>) -> Option<ExplanationStep> {
    let (last_node, last_receipt) = journey.holders.iter().max_by_key(|(name, receipt)| (receipt.time, *name))?;
    let hops = hops_back_to_client(evidence, journey, *last_receipt)?;
    let longest_hold = hops.iter().max_by_key(|hop| (hop.held_us, hop.sender))?;

    let time_us = evidence.us(last_receipt.time);
    let arrival = StepFact::LastArrival {
        node: (*last_node).to_owned(),
        time_us,
        hops: hops.len(),
        in_transit_us: hops.iter().map(|hop| hop.in_transit_us).sum(),
        held_us: hops.iter().map(|hop| hop.held_us).sum(),
        longest_hold_us: longest_hold.held_us,
        longest_holder: longest_hold.sender.to_owned(),
        path: hops.iter().rev().map(|hop| hop.message_id).collect(),
    };
    Some(arrival.step().at(time_us).on(last_node))
}

/// The passage of a value from one server to the next.
struct ValueHop<'a> {
    message_id: u64,
    sender: &'a str,
    /// The time for which the sender had the value before it sent it.
    held_us: i64,
    in_transit_us: i64,
}

/// Follows a value from a receipt back to the client's request. Returns `None` if the path has a gap or a cycle.
fn hops_back_to_client<'a>(
    evidence: &Evidence<'_>,
    journey: &Journey<'a>,
    mut receipt: FirstReceipt<'a>,
) -> Option<Vec<ValueHop<'a>>> {
    let mut hops = Vec::new();
    while !evidence.is_client(&receipt.message.src) {
        let message = receipt.message;
        let sender_receipt = journey.first_receipt(&message.src).filter(|it| it.time <= message.sent)?;
        hops.push(ValueHop {
            message_id: message.id,
            sender: &message.src,
            held_us: evidence.us(message.sent) - evidence.us(sender_receipt.time),
            in_transit_us: evidence.us(receipt.time) - evidence.us(message.sent),
        });

        // A path with more hops than nodes is a cycle.
        if hops.len() > journey.holders.len() {
            return None;
        }
        receipt = sender_receipt;
    }
    Some(hops)
}

/// Relates the most frequent message types to the number of operations. If the journal was truncated at `until_us`,
/// later operations are not counted, because their messages are missing.
fn frequent_types(evidence: &Evidence<'_>, until_us: Option<i64>) -> ExplanationStep {
    let mut counts = count_by_type(evidence);
    let omitted = counts.len().saturating_sub(MAX_TYPES);
    counts.truncate(MAX_TYPES);

    let operations = evidence.invocations().filter(|op| until_us.is_none_or(|us| op.time_us() <= us)).count();
    StepFact::MessagesPerOperation { operations, until_us, counts, omitted }.step()
}

/// Counts the messages between servers by type, in descending order of count and then of name.
fn count_by_type(evidence: &Evidence<'_>) -> Vec<TypeCount> {
    let mut by_type: BTreeMap<String, usize> = BTreeMap::new();
    for record in evidence.server_messages() {
        *by_type.entry(record.kind().unwrap_or_default()).or_default() += 1;
    }

    let mut counts: Vec<_> =
        by_type.into_iter().map(|(message_type, count)| TypeCount { message_type, count }).collect();
    counts.sort_by_key(|it| it.count);
    counts.reverse();
    counts
}

/// Counts how often the values were sent, and how many of those copies were redundant.
fn count_copies(evidence: &Evidence<'_>, journeys: &[&Journey<'_>]) -> Option<ExplanationStep> {
    let copies: usize = journeys.iter().map(|journey| journey.carriers.len()).sum();
    if copies == 0 {
        return None;
    }

    let redundant = journeys.iter().copied().map(redundant_copies).sum();
    // One node gets the value from a client, and each other node needs a copy.
    let needed_per_value = evidence.setting.nodes.len() - 1;
    Some(StepFact::Copies { values: journeys.len(), copies, redundant, needed_per_value }.step())
}

/// Counts the copies of a value whose receiver first got the value in another message.
fn redundant_copies(journey: &Journey<'_>) -> usize {
    journey
        .carriers
        .iter()
        .filter(|copy| journey.first_receipt(&copy.dest).is_some_and(|first| first.message.id != copy.id))
        .count()
}

/// Reports message types whose size grows over time, which is typical of nodes that send their full state.
fn growing_types(evidence: &Evidence<'_>) -> Vec<ExplanationStep> {
    let mut sizes_by_type: BTreeMap<String, Vec<usize>> = BTreeMap::new();
    for record in evidence.server_messages() {
        sizes_by_type.entry(record.kind().unwrap_or_default()).or_default().push(record.body_length());
    }

    let mut steps = Vec::new();
    for (message_type, sizes) in sizes_by_type {
        let part_len = sizes.len() / GROWTH_PARTS;
        if part_len < MIN_PART_LEN {
            continue;
        }

        let first_bytes = sizes.iter().take(part_len).sum::<usize>() / part_len;
        let last_bytes = sizes.iter().rev().take(part_len).sum::<usize>() / part_len;
        if last_bytes >= MIN_GROWTH_FACTOR * first_bytes && last_bytes >= MIN_GROWN_BYTES {
            steps.push(StepFact::GrowingMessages { message_type, first_bytes, last_bytes }.step());
        }
    }
    steps
}
