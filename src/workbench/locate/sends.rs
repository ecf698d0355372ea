//! Finds the places at which messages were sent.
//!
//! A node usually writes all messages in one helper function, which tells the reader nothing. The helper is recognized
//! by its use: a line through which messages of several types pass is left out in favor of its callers.

use std::collections::{BTreeSet, HashMap, HashSet};

use gossip_gloomers_inspector::{Frame, Stack};

use super::recorder::{Moment, Recorder, Write};
use super::sources::Sources;
use crate::explain::{Claim, Evidence, Explanation, ExplanationStep, Hint, Site, SiteEvent};
use crate::network::MessageRecord;

/// The maximum number of messages whose senders are looked up.
const MAX_MESSAGES: usize = 1_000;
/// The maximum number of messages that are looked up for one step.
const MAX_PER_STEP: usize = 3;
/// The number of messages at the start of the journal from which one of each type is sampled to recognize helpers.
const SAMPLED_PREFIX: usize = 1_000;
/// The maximum number of places that are shown for a message.
const MAX_PLACES: usize = 2;
/// The maximum number of places that are shown if messages of several types pass through all of them.
const MAX_SHARED_PLACES: usize = 3;

/// Returns the IDs of the first messages that a step names. A step about an operation's result names the reply.
pub(super) fn of_step(evidence: &Evidence<'_>, step: &ExplanationStep) -> Vec<u64> {
    let is_invocation = step.claim == Claim::Operation { kind: "invoke" };
    let reply = step.op.filter(|_| !is_invocation).and_then(|op| evidence.reply_of(op));
    step.messages.iter().copied().take(MAX_PER_STEP).chain(reply.map(|reply| reply.id)).collect()
}

/// Returns the messages from nodes that the explanations name.
pub(super) fn named<'a>(evidence: &Evidence<'a>, explanations: &[Explanation]) -> Vec<&'a MessageRecord> {
    let ids = explanations.iter().flat_map(|Explanation { hints, steps, .. }| {
        hints.iter().flat_map(Hint::messages).chain(steps.iter().flat_map(|step| of_step(evidence, step)))
    });
    let ids: HashSet<u64> = ids.take(MAX_MESSAGES).collect();
    let records = evidence.journal.records().iter();
    records.filter(|record| ids.contains(&record.id) && moment(evidence, record).is_some()).collect()
}

/// Returns the moments at which the messages were written, and those of the samples.
pub(super) fn moments(evidence: &Evidence<'_>, messages: &[&MessageRecord]) -> BTreeSet<Moment> {
    messages.iter().copied().chain(samples(evidence)).filter_map(|record| moment(evidence, record)).collect()
}

/// Returns a site for each message whose sender is known.
pub(super) fn sites(
    evidence: &Evidence<'_>,
    messages: &[&MessageRecord],
    recorder: &Recorder,
    sources: &mut Sources,
) -> Vec<Site> {
    let mut types: HashMap<&Frame, HashSet<Option<String>>> = HashMap::new();
    for record in messages.iter().copied().chain(samples(evidence)) {
        for frame in stack_of(evidence, recorder, record).into_iter().flatten() {
            types.entry(frame).or_default().insert(record.kind());
        }
    }
    let site = |record: &&MessageRecord| {
        let stack = stack_of(evidence, recorder, record)?;
        let mut frames: Vec<_> = stack.iter().filter(|frame| types[frame].len() == 1).take(MAX_PLACES).collect();
        if frames.is_empty() {
            frames.extend(stack.iter().take(MAX_SHARED_PLACES));
        }
        let places = frames.into_iter().map(|frame| sources.place(frame)).collect();
        Some(Site { event: SiteEvent::Sent { message: record.id, message_type: record.kind() }, places })
    };
    messages.iter().filter_map(site).collect()
}

/// Returns the first message of each type that the nodes sent.
fn samples<'a>(evidence: &Evidence<'a>) -> Vec<&'a MessageRecord> {
    let mut seen = HashSet::new();
    let early = evidence.journal.records().iter().take(SAMPLED_PREFIX);
    early.filter(|record| moment(evidence, record).is_some() && seen.insert(record.kind())).collect()
}

/// Returns when and by which node a message was written, or `None` if a client or a service sent it.
pub(super) fn moment(evidence: &Evidence<'_>, record: &MessageRecord) -> Option<Moment> {
    Some((record.sent, evidence.node_index(&record.src)?))
}

fn stack_of<'a>(evidence: &Evidence<'_>, recorder: &'a Recorder, record: &MessageRecord) -> Option<&'a Stack> {
    Some(&write_of(evidence, recorder, record)?.stack).filter(|stack| !stack.is_empty())
}

/// Returns the write that sent a message. The lines of one moment correspond to its messages in order. If their
/// numbers differ, for example because a line was invalid or had another node's `src`, none is trusted.
pub(super) fn write_of<'a>(
    evidence: &Evidence<'_>,
    recorder: &'a Recorder,
    record: &MessageRecord,
) -> Option<&'a Write> {
    let (records, lines) = (evidence.journal.records(), recorder.lines_at(moment(evidence, record)?));
    let from = records.partition_point(|other| other.sent < record.sent);
    let at_once = records[from..].iter().take_while(|other| other.sent == record.sent);
    let ids: Vec<u64> = at_once.filter(|other| other.src == record.src).map(|other| other.id).collect();
    let is_complete = evidence.journal.truncated_at().into_iter().flatten().all(|end| record.sent < end);
    let write = lines.get(ids.iter().position(|id| *id == record.id)?)?;
    write.as_ref().filter(|_| is_complete && ids.len() == lines.len())
}
