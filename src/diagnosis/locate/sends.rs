//! Finds the places at which messages were sent.
//!
//! A node usually writes all messages in one helper function, which tells the reader nothing. The helper is recognized
//! by its use: a line through which messages of several types pass is left out in favor of its callers.

use std::collections::{BTreeSet, HashMap, HashSet};

use gossip_gloomers_inspector::{Frame, Stack};
use gossip_gloomers_runtime::time::Time;
use gossip_gloomers_simulator::network::{MessageRecord, MuteRecord};

use super::recorder::{Moment, Recorder, Write};
use super::sources::Sources;
use crate::explain::{Claim, Evidence, Explanation, ExplanationStep, Hint, Site, SiteEvent};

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

/// Returns the messages from nodes that the explanations name, or whose IDs are in `traced`.
pub(super) fn named<'a>(
    evidence: &Evidence<'a>,
    explanations: &[Explanation],
    traced: &[u64],
) -> Vec<&'a MessageRecord> {
    let ids = explanations.iter().flat_map(|Explanation { hints, steps, .. }| {
        hints.iter().flat_map(Hint::messages).chain(steps.iter().flat_map(|step| of_step(evidence, step)))
    });
    let ids: HashSet<u64> = traced.iter().copied().chain(ids).take(MAX_MESSAGES).collect();
    let records = evidence.journal.records().iter();
    records.filter(|record| ids.contains(&record.id) && moment(evidence, record).is_some()).collect()
}

/// Returns the moments at which the messages, the samples and the invalid lines were written.
pub(super) fn moments(evidence: &Evidence<'_>, messages: &[&MessageRecord]) -> BTreeSet<Moment> {
    let sent = messages.iter().copied().chain(samples(evidence)).filter_map(|record| moment(evidence, record));
    let mutes = evidence.journal.mutes().iter();
    sent.chain(mutes.filter_map(|mute| Some((mute.at, evidence.node_index(&mute.node)?)))).collect()
}

/// Returns a site for each message and each invalid line whose writer is known.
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
    let sent = messages.iter().filter_map(|record| {
        let event = SiteEvent::Sent { message: record.id, message_type: record.kind() };
        Some((event, stack_of(evidence, recorder, record)?))
    });
    let printed = evidence.journal.mutes().iter().filter_map(|mute| {
        Some((SiteEvent::Printed { node: mute.node.to_string() }, printer(evidence, recorder, mute)?))
    });
    let site = |(event, stack): (SiteEvent, &Stack)| {
        let is_specific = |frame: &&Frame| types.get(frame).is_none_or(|types| types.len() == 1);
        let mut frames: Vec<_> = stack.iter().filter(is_specific).take(MAX_PLACES).collect();
        if frames.is_empty() {
            frames.extend(stack.iter().take(MAX_SHARED_PLACES));
        }
        Site { event, places: frames.into_iter().map(|frame| sources.place(frame)).collect() }
    };
    sent.chain(printed).map(site).collect()
}

/// Returns the stack that printed an invalid line. That line follows the messages that the node sent at the same
/// instant.
fn printer<'a>(evidence: &Evidence<'_>, recorder: &'a Recorder, mute: &MuteRecord) -> Option<&'a Stack> {
    let lines = recorder.lines_at((mute.at, evidence.node_index(&mute.node)?));
    let write = lines.get(sent_at_once(evidence, mute.at, &mute.node)?.len())?.as_ref()?;
    Some(&write.stack).filter(|stack| !stack.is_empty())
}

/// Returns the IDs of the messages that a node sent at one instant, or `None` if the journal may lack some.
fn sent_at_once(evidence: &Evidence<'_>, at: Time, node: &str) -> Option<Vec<u64>> {
    let records = evidence.journal.records();
    let at_once = records[records.partition_point(|it| it.sent < at)..].iter().take_while(|it| it.sent == at);
    let is_complete = evidence.journal.truncated_at().into_iter().flatten().all(|end| at < end);
    is_complete.then(|| at_once.filter(|it| &*it.src == node).map(|it| it.id).collect())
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
    let (ids, lines) =
        (sent_at_once(evidence, record.sent, &record.src)?, recorder.lines_at(moment(evidence, record)?));
    lines.get(ids.iter().position(|id| *id == record.id)?)?.as_ref().filter(|_| ids.len() == lines.len())
}
