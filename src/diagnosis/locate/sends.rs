//! Finds the writes with which messages were sent, and turns them into sites.

use std::cmp::Ordering;
use std::collections::{BTreeSet, HashSet};

use gossip_gloomers_inspector::{Frame, Stack};
use gossip_gloomers_runtime::time::Time;
use gossip_gloomers_simulator::network::{MessageRecord, MuteRecord};

use super::origins::{MessageOrigin, Origins};
use super::recorder::{Moment, StackRecorder, Write};
use super::sources::Sources;
use crate::evidence::ClientOp;
use crate::explain::{Claim, EventOrigin, Evidence, Explanation, ExplanationStep, Hint, NoOrigin, Site, SiteEvent};

/// The maximum number of messages whose senders are looked up.
const MAX_MESSAGES: usize = 1_000;
/// The maximum number of messages that are looked up for one step.
const MAX_PER_STEP: usize = 3;
/// The number of messages at the start of the journal from which one of each type is sampled to recognize helpers.
const SAMPLED_PREFIX: usize = 1_000;

/// Returns the IDs of the first messages that a step names. A step about an operation's result names the reply.
pub(super) fn message_ids_of_step(evidence: &Evidence<'_>, step: &ExplanationStep) -> Vec<u64> {
    let is_invocation = step.claim == Claim::Operation { kind: "invoke" };
    let mut ids: Vec<_> = step.messages.iter().copied().take(MAX_PER_STEP).collect();
    if !is_invocation && let Some(reply) = step.op.and_then(|op| evidence.reply_of(op)) {
        ids.push(reply.id);
    }
    ids
}

/// Returns the IDs of the cited replies whose source lines say nothing about the bug. These are the replies of the
/// successful operations, apart from those that a hint names and the one that may show the anomaly.
pub(super) fn routine_replies(evidence: &Evidence<'_>, explanation: &Explanation) -> Vec<u64> {
    let operations: Vec<_> = explanation.steps.iter().filter_map(|step| evidence.operation(step.op?)).collect();
    let mut relevant: Vec<_> = explanation.hints.iter().flat_map(Hint::messages).collect();
    relevant.extend(anomalous_reply_id(evidence, &operations));

    let successful = operations.into_iter().filter(|it| it.has_succeeded());
    let replies = successful.flat_map(|operation| evidence.exchange(operation).replies);
    replies.map(|reply| reply.id).filter(|id| !relevant.contains(id)).collect()
}

/// Returns the ID of the reply that may show the anomaly: that of the `cited` operation which completed last, if it
/// succeeded.
fn anomalous_reply_id(evidence: &Evidence<'_>, cited: &[ClientOp<'_>]) -> Option<u64> {
    let last = cited.iter().max_by_key(|it| it.completion.map(|end| end.index))?;
    let completion = last.success()?;
    // A final read merely reports a state that went wrong earlier.
    if completion.is_final() {
        return None;
    }
    evidence.reply_of(completion.index).map(|reply| reply.id)
}

/// Returns up to [`MAX_MESSAGES`] messages from nodes that the explanations name, or whose IDs are in `traced`.
pub(super) fn messages_to_locate<'a>(
    evidence: &Evidence<'a>,
    explanations: &[Explanation],
    traced: &[u64],
) -> Vec<&'a MessageRecord> {
    let in_events = explanations.iter().flat_map(|it| &it.events).filter_map(|event| match event.origin {
        EventOrigin::Message(id) => Some(id),
        EventOrigin::StackTrace { .. } | EventOrigin::Unknown => None,
    });
    let cited = explanations.iter().flat_map(|explanation| cited_ids(evidence, explanation));

    let by_priority = traced.iter().copied().chain(in_events).chain(cited);
    let ids: HashSet<u64> = by_priority.take(MAX_MESSAGES).collect();
    let records = evidence.journal.records().iter();
    records.filter(|record| ids.contains(&record.id) && is_from_node(evidence, record)).collect()
}

/// Returns the IDs of the messages that an explanation names in its hints, and then in its steps.
fn cited_ids(evidence: &Evidence<'_>, explanation: &Explanation) -> impl Iterator<Item = u64> {
    let in_hints = explanation.hints.iter().flat_map(Hint::messages);
    let in_steps = explanation.steps.iter().flat_map(|step| message_ids_of_step(evidence, step));
    in_hints.chain(in_steps)
}

/// Returns the moments at which a replay must record stacks: when a node sent one of the `messages` or a sample message
/// for comparison, and when it printed the invalid line that got it muted.
pub(super) fn moments(evidence: &Evidence<'_>, messages: &[&MessageRecord]) -> BTreeSet<Moment> {
    let sent =
        messages.iter().copied().chain(one_of_each_type(evidence)).filter_map(|record| send_moment(evidence, record));
    let muted = evidence.journal.mutes().iter().filter_map(|mute| mute_moment(evidence, mute));
    sent.chain(muted).collect()
}

/// Returns the source location of each of the `messages`, and of each invalid output line whose writer is known. The
/// result is empty if the recorder could read no stacks.
pub(super) fn sites(
    evidence: &Evidence<'_>,
    messages: &[&MessageRecord],
    recorder: &StackRecorder,
    sources: &mut Sources,
) -> Vec<Site> {
    if recorder.missing().is_some() {
        return Vec::new();
    }

    let origins = sample_origins(evidence, messages, recorder);
    let is_recorded = |record| send_moment(evidence, record).is_some_and(|it| recorder.is_selected(it));
    let mut sites = Vec::new();
    for record in messages.iter().filter(|record| is_recorded(record)) {
        let origin = match write_of(evidence, recorder, record) {
            Some(write) => origins.origin_of(write),
            None => MessageOrigin::without_stack(NoOrigin::Uninspected),
        };
        sites.push(message_site(record, origin, sources));
    }
    for mute in evidence.journal.mutes() {
        if let Some(stack) = invalid_line_stack(evidence, recorder, mute) {
            sites.push(site(SiteEvent::Printed { node: mute.node.to_string() }, &origins.places(stack), sources));
        }
    }
    sites
}

/// Counts the message types that pass through each frame, in the writes of the `messages` and of one message of each
/// type. The counts reveal shared helper functions.
fn sample_origins<'a>(
    evidence: &Evidence<'_>,
    messages: &[&MessageRecord],
    recorder: &'a StackRecorder,
) -> Origins<'a> {
    let mut origins = Origins::default();
    for record in messages.iter().copied().chain(one_of_each_type(evidence)) {
        if let Some(write) = write_of(evidence, recorder, record) {
            origins.add(&record.kind(), write);
        }
    }
    origins
}

fn message_site(record: &MessageRecord, origin: MessageOrigin<'_>, sources: &mut Sources) -> Site {
    let message = record.id;
    let message_type = record.kind();
    match origin {
        MessageOrigin::Sent(frames) => site(SiteEvent::Sent { message, message_type }, &frames, sources),
        MessageOrigin::Woken(frames) => site(SiteEvent::Woken { message, message_type }, &frames, sources),
        MessageOrigin::Unknown { reason, frames, waker } => {
            let woken_at = waker.map(|frame| sources.place(frame));
            site(SiteEvent::Written { message, message_type, reason, woken_at }, &frames, sources)
        }
    }
}

fn site(event: SiteEvent, frames: &[&Frame], sources: &mut Sources) -> Site {
    Site { event, places: frames.iter().map(|frame| sources.place(frame)).collect() }
}

/// Returns the stack that printed an invalid line. That line follows the messages that the node sent at the same
/// instant.
fn invalid_line_stack<'a>(
    evidence: &Evidence<'_>,
    recorder: &'a StackRecorder,
    mute: &MuteRecord,
) -> Option<&'a Stack> {
    let lines = recorder.lines_at(mute_moment(evidence, mute)?);
    let valid_messages = ids_sent_at(evidence, mute.at, &mute.node)?;
    match lines.get(valid_messages.len())? {
        Some(Write { stack: Ok(stack), .. }) if !stack.is_empty() => Some(stack),
        _ => None,
    }
}

fn mute_moment(evidence: &Evidence<'_>, mute: &MuteRecord) -> Option<Moment> {
    Some(Moment { time: mute.at, node: evidence.node_index(&mute.node)? })
}

/// Returns the IDs of the messages that a node sent at one instant, or `None` if the journal may lack some.
fn ids_sent_at(evidence: &Evidence<'_>, at: Time, node: &str) -> Option<Vec<u64>> {
    if evidence.journal.truncated_at().earliest().is_some_and(|end| end <= at) {
        return None;
    }
    let records = evidence.journal.records();
    let at_once = records[records.partition_point(|it| it.sent < at)..].iter().take_while(|it| it.sent == at);
    Some(at_once.filter(|it| &*it.src == node).map(|it| it.id).collect())
}

/// Returns the first message of each type that the nodes sent at the start of the journal.
fn one_of_each_type<'a>(evidence: &Evidence<'a>) -> Vec<&'a MessageRecord> {
    let early = evidence.journal.records().iter().take(SAMPLED_PREFIX);
    let mut types = HashSet::new();
    let mut samples = Vec::new();
    for record in early.filter(|record| is_from_node(evidence, record)) {
        let is_new_type = types.insert(record.kind());
        if is_new_type {
            samples.push(record);
        }
    }
    samples
}

fn is_from_node(evidence: &Evidence<'_>, record: &MessageRecord) -> bool {
    evidence.node_index(&record.src).is_some()
}

/// Returns when and by which node a message was written, or `None` if a client or a service sent it.
pub(super) fn send_moment(evidence: &Evidence<'_>, record: &MessageRecord) -> Option<Moment> {
    Some(Moment { time: record.sent, node: evidence.node_index(&record.src)? })
}

/// Returns the system call that wrote a message, if it can be identified.
///
/// The lines that a node printed at one instant are matched with its messages by position. Returns `None` if the counts
/// differ, for example because a line was invalid or had another node's `src`.
pub(super) fn write_of<'a>(
    evidence: &Evidence<'_>,
    recorder: &'a StackRecorder,
    record: &MessageRecord,
) -> Option<&'a Write> {
    let ids = ids_sent_at(evidence, record.sent, &record.src)?;
    let lines = recorder.lines_at(send_moment(evidence, record)?);
    let lines_match_messages = match lines.len().cmp(&ids.len()) {
        Ordering::Less => false,
        Ordering::Equal => true,
        // Extra lines at the journal's last instant are harmless. They belong to the later checks, which it omits.
        Ordering::Greater => is_last_sender(evidence, record),
    };
    if !lines_match_messages {
        return None;
    }

    let position = ids.iter().position(|id| *id == record.id)?;
    lines[position].as_ref()
}

/// Returns whether only this message's node sent anything at the journal's last instant. Its further lines then belong
/// to the checks that follow the history, which the journal omits.
fn is_last_sender(evidence: &Evidence<'_>, record: &MessageRecord) -> bool {
    let mut since = evidence.journal.records().iter().rev().take_while(|it| it.sent >= record.sent);
    let is_from_other_node = |it: &MessageRecord| it.src != record.src && is_from_node(evidence, it);
    !since.any(|it| it.sent > record.sent || is_from_other_node(it))
}
