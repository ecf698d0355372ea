//! Breaks down the latency and message count of a set workload that lost no values. This helps when a run fails to meet
//! a challenge's performance target.

use std::collections::{BTreeMap, HashSet};

use gossip_gloomers_checker::check::set_full::{StableElement, stable_elements};
use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_simulator::network::MessageRecord;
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
const MAX_KINDS: usize = 3;

/// A message type counts as growing if its mean size increases by this factor and reaches `MIN_GROWN_BYTES`.
const MIN_GROWTH_FACTOR: usize = 5;
const MIN_GROWN_BYTES: usize = 500;

/// Explains the path of the slowest value and the number of messages per value. Returns `None` if no value became
/// stable or the servers exchanged no messages.
#[must_use]
pub fn cost(evidence: &Evidence<'_>) -> Option<Explanation> {
    if evidence.workload_data() != Data::Set || !evidence.has_server_messages() {
        return None;
    }
    let stable = stable_elements(evidence.history);
    let StableElement { value: slowest, latency_ms: latency } = stable.last()?;
    // The journal of a long run is truncated, so skip values that may still have been spreading when it ended.
    let truncated_at = evidence.journal.truncated_at().servers.map(|end| evidence.us(end));
    let begun_by = truncated_at.map_or(i64::MAX, |end| end - ms_to_us(*latency));
    let begun = evidence.invocations().filter(|op| op.time_us() <= begun_by);
    let begun: HashSet<_> = begun.map(|op| op.value.identity()).collect();
    let shown = stable.iter().rev().map(|it| &it.value).filter(|value| begun.contains(&value.identity()));
    let values: Vec<Value> = shown.take(MAX_VALUES).cloned().collect();
    let subjects = trace_elements(evidence, &values);
    let first = subjects.first().filter(|_| values.first() == Some(slowest));
    let mut steps: Vec<ExplanationStep> =
        first.and_then(|slowest| delay_breakdown(evidence, &slowest.journey)).into_iter().collect();
    steps.push(kinds(evidence, truncated_at));
    let journeys: Vec<_> = subjects.iter().map(|subject| &subject.journey).collect();
    steps.extend(copies(evidence, &journeys));
    steps.extend(growth(evidence));
    let name = slowest.to_json();
    // The stable latency only says what the reads saw. The value may have arrived long after the last read missed it.
    let title = if *latency == 0 {
        format!("no values were lost, and no read found one missing for 1 ms or more; value {name} is an example")
    } else {
        let took = duration(ms_to_us(*latency));
        format!(
            "no values were lost; the slowest, {name}, was last missing from a read {took} after it was acknowledged"
        )
    };
    Some(Explanation { value: Some(name), ..Explanation::new(Topic::Cost, title, steps) })
}

/// Splits the time that a value took to reach the last node into time in transit and time waiting on nodes.
fn delay_breakdown(evidence: &Evidence<'_>, journey: &Journey<'_>) -> Option<ExplanationStep> {
    let (last, last_receipt) = journey.holders.iter().max_by_key(|(name, receipt)| (receipt.time, *name))?;
    let (mut hops, mut in_transit, mut holds) = (0_usize, 0, Vec::new());
    let mut node = *last;
    // Each hop leads back to a node that had the value earlier, so there are at most as many hops as nodes.
    while let Some(FirstReceipt { time: arrived, message: record }) =
        journey.first_receipt(node).filter(|receipt| !evidence.is_client(&receipt.message.src))
    {
        let since = journey.first_receipt(&record.src).filter(|receipt| receipt.time <= record.sent)?.time;
        hops += 1;
        in_transit += evidence.us(arrived) - evidence.us(record.sent);
        holds.push((evidence.us(record.sent) - evidence.us(since), &*record.src));
        node = &record.src;
        if hops > journey.holders.len() {
            return None;
        }
    }
    let (longest, holder) = holds.iter().max()?;
    let held = holds.iter().map(|(us, _)| us).sum();
    let at = evidence.us(last_receipt.time);
    let arrival = StepFact::LastArrival {
        node: (*last).to_owned(),
        time_us: at,
        hops,
        in_transit_us: in_transit,
        held_us: held,
        longest_hold_us: *longest,
        longest_holder: (*holder).to_owned(),
    };
    Some(arrival.step().at(at).on(last))
}

/// Counts the most frequent message types between servers, up to the time at which the journal was truncated.
fn kinds(evidence: &Evidence<'_>, until: Option<i64>) -> ExplanationStep {
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    for record in evidence.server_messages() {
        *counts.entry(record.kind().unwrap_or_default()).or_default() += 1;
    }
    let mut counts: Vec<_> = counts.into_iter().map(|(kind, count)| (count, kind)).collect();
    counts.sort_unstable_by(|one, other| other.cmp(one));
    let invocations = evidence.invocations();
    let operations = invocations.filter(|op| until.is_none_or(|until| op.time_us() <= until)).count();
    let omitted = counts.len().saturating_sub(MAX_KINDS);
    let counts = counts.into_iter().take(MAX_KINDS).map(|(count, message_type)| TypeCount { message_type, count });
    StepFact::MessagesPerOperation { operations, until_us: until, counts: counts.collect(), omitted }.step()
}

/// Counts how often the values were sent, and how many of those copies were redundant.
fn copies(evidence: &Evidence<'_>, journeys: &[&Journey<'_>]) -> Option<ExplanationStep> {
    let all: usize = journeys.iter().map(|journey| journey.carriers.len()).sum();
    let is_late = |journey: &Journey<'_>, record: &MessageRecord| {
        journey.first_receipt(&record.dest).is_some_and(|receipt| receipt.message.id != record.id)
    };
    let late = journeys.iter().map(|journey| journey.carriers.iter().filter(|of| is_late(journey, of)).count());
    let (redundant, needed_per_value) = (late.sum(), evidence.setting.nodes.len() - 1);
    (all > 0).then(|| StepFact::Copies { values: journeys.len(), copies: all, redundant, needed_per_value }.step())
}

/// Reports message types whose size grows over time, which is typical of nodes that send their full state.
fn growth(evidence: &Evidence<'_>) -> Vec<ExplanationStep> {
    let mut lengths: BTreeMap<String, Vec<usize>> = BTreeMap::new();
    for record in evidence.server_messages() {
        lengths.entry(record.kind().unwrap_or_default()).or_default().push(record.body_length());
    }
    let mean = |lengths: &[usize]| lengths.iter().sum::<usize>() / lengths.len().max(1);
    let of = |(kind, lengths): (String, Vec<usize>)| {
        let part = lengths.len() / 5;
        let (first, last) = (mean(&lengths[..part]), mean(&lengths[lengths.len() - part..]));
        let growth = StepFact::GrowingMessages { message_type: kind, first_bytes: first, last_bytes: last };
        (part >= 5 && last >= MIN_GROWTH_FACTOR * first && last >= MIN_GROWN_BYTES).then(|| growth.step())
    };
    lengths.into_iter().filter_map(of).collect()
}
