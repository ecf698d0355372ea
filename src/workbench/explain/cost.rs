//! Where the time of a set goes and which messages are too many, though no value is lost: what a missed limit of a
//! challenge asks for.

use std::collections::{BTreeMap, HashSet};

use crate::check::set_full::stable_elements;
use crate::edn::Value;
use crate::explain::evidence::Evidence;
use crate::explain::journey::Journey;
use crate::explain::sets::subjects;
use crate::explain::words::duration;
use crate::explain::{Explanation, Remark, Step, Topic, TypeCount};
use crate::history::OpKind;
use crate::network::MessageRecord;
use crate::workload::Data;

/// The maximum number of values whose messages are counted: the slowest.
const MAX_VALUES: usize = 100;
/// The maximum number of types of messages that are listed.
const MAX_KINDS: usize = 3;

/// How many times as long messages of a type are at the end as at the beginning if they grow, and their bytes then.
const GROWTH: (usize, usize) = (5, 500);

/// The way of the slowest value, and the messages that it and others took; none if no value became stable, or no
/// message passed between servers.
#[must_use]
pub fn cost(evidence: &Evidence<'_>) -> Option<Explanation> {
    if evidence.setting.workload.descriptor().data != Data::Set || evidence.server_messages().next().is_none() {
        return None;
    }
    let stable = stable_elements(evidence.history);
    let (latency, slowest) = stable.last()?;
    // Of a long run, the last messages are missing: whatever may have been on its way then is left out.
    let kept_until = evidence.journal.ends()[1].map(|end| evidence.us(end));
    let begun_by = kept_until.map_or(i64::MAX, |end| end - latency * 1_000);
    let begun =
        evidence.history.client_ops().filter(|(_, op)| op.kind == OpKind::Invoke && op.time / 1_000 <= begun_by);
    let begun: HashSet<_> = begun.map(|(_, op)| op.value.identity()).collect();
    let shown = stable.iter().rev().map(|(_, value)| value).filter(|value| begun.contains(&value.identity()));
    let values: Vec<Value> = shown.take(MAX_VALUES).cloned().collect();
    let subjects = subjects(evidence, &values);
    let first = subjects.first().filter(|_| values.first() == Some(slowest));
    let mut steps: Vec<Step> = first.and_then(|slowest| way(evidence, &slowest.journey)).into_iter().collect();
    steps.push(kinds(evidence, kept_until));
    let journeys: Vec<_> = subjects.iter().map(|subject| &subject.journey).collect();
    steps.extend(copies(evidence, &journeys));
    steps.extend(growth(evidence));
    let name = slowest.to_json();
    let took = duration(latency * 1_000);
    let title = format!("no value is lost; the slowest, {name}, was in every read {took} after it was acknowledged");
    Some(Explanation { value: Some(name), ..Explanation::new(Topic::Cost, title, steps) })
}

/// How a value came to the node that had it last: the time on the way, and the time that nodes held it.
fn way(evidence: &Evidence<'_>, journey: &Journey<'_>) -> Option<Step> {
    let (last, (at, _)) = journey.holders.iter().max_by_key(|(name, (at, _))| (*at, *name))?;
    let (mut hops, mut moving, mut holds) = (0_usize, 0, Vec::new());
    let mut node = *last;
    // Each hop leads to a node that had the value before, so there are no more than nodes.
    while let Some((arrived, passage)) = journey.had(node).filter(|(_, passage)| !evidence.is_client(&passage.src)) {
        let (since, _) = journey.had(&passage.src).filter(|(since, _)| *since <= passage.sent)?;
        hops += 1;
        moving += evidence.us(arrived) - evidence.us(passage.sent);
        holds.push((evidence.us(passage.sent) - evidence.us(since), &*passage.src));
        node = &passage.src;
        if hops > journey.holders.len() {
            return None;
        }
    }
    let (longest, holder) = holds.iter().max()?;
    let held = holds.iter().map(|(us, _)| us).sum();
    let at = evidence.us(*at);
    let arrival = Remark::LastArrival {
        node: (*last).to_owned(),
        time_us: at,
        hops,
        in_transit_us: moving,
        held_us: held,
        longest_hold_us: *longest,
        longest_holder: (*holder).to_owned(),
    };
    Some(arrival.step().at(at).on(last))
}

/// The most frequent messages between servers, as long as all are known.
fn kinds(evidence: &Evidence<'_>, until: Option<i64>) -> Step {
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    for passage in evidence.server_messages() {
        *counts.entry(passage.kind().unwrap_or_default()).or_default() += 1;
    }
    let mut counts: Vec<_> = counts.into_iter().map(|(kind, count)| (count, kind)).collect();
    counts.sort_unstable_by(|one, other| other.cmp(one));
    let invocations = evidence.history.ops().iter().filter(|op| op.is_invocation());
    let operations = invocations.filter(|op| until.is_none_or(|until| op.time / 1_000 <= until)).count();
    let counts = counts.into_iter().take(MAX_KINDS).map(|(count, message_type)| TypeCount { message_type, count });
    Remark::MessagesPerOperation { operations, until_us: until, counts: counts.collect() }.step()
}

/// How often a value was sent, and how often to a node that had it already.
fn copies(evidence: &Evidence<'_>, journeys: &[&Journey<'_>]) -> Option<Step> {
    let all: usize = journeys.iter().map(|journey| journey.carriers.len()).sum();
    let is_late = |journey: &Journey<'_>, passage: &MessageRecord| {
        journey.had(&passage.dest).is_some_and(|(_, first)| first.id != passage.id)
    };
    let late = journeys.iter().map(|journey| journey.carriers.iter().filter(|of| is_late(journey, of)).count());
    let (redundant, needed_per_value) = (late.sum(), evidence.setting.nodes.len() - 1);
    (all > 0).then(|| Remark::Copies { values: journeys.len(), copies: all, redundant, needed_per_value }.step())
}

/// Types of messages that grow with time, as whole states do.
fn growth(evidence: &Evidence<'_>) -> Vec<Step> {
    let mut lengths: BTreeMap<String, Vec<usize>> = BTreeMap::new();
    for passage in evidence.server_messages() {
        lengths.entry(passage.kind().unwrap_or_default()).or_default().push(passage.start_of_body(0).1);
    }
    let mean = |lengths: &[usize]| lengths.iter().sum::<usize>() / lengths.len().max(1);
    let of = |(kind, lengths): (String, Vec<usize>)| {
        let part = lengths.len() / 5;
        let (first, last) = (mean(&lengths[..part]), mean(&lengths[lengths.len() - part..]));
        let growth = Remark::GrowingMessages { message_type: kind, first_bytes: first, last_bytes: last };
        (part >= 5 && last >= GROWTH.0 * first && last >= GROWTH.1).then(|| growth.step())
    };
    lengths.into_iter().filter_map(of).collect()
}
