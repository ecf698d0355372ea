//! Finds the events that a short trace must contain and mark: those that an explanation cites, and the messages that
//! steps of the plan selected.

use std::collections::{BTreeSet, HashSet};

use gossip_gloomers_simulator::cluster::facts::{FactReport, fingerprint};
use serde::Serialize;

use super::event::{Event, EventKind, is_ignored, position_of_record};
use crate::evidence::Evidence;
use crate::excerpt::Focus;

/// The maximum number of selected messages that are marked. A plan that was not shrunk may delay every message.
pub(super) const MAX_SELECTED: usize = 100;

/// A reference to an event of a run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Citation {
    /// The message or the socket transfer with this ID.
    Message(u64),
    /// A message that a muted node printed. It shares its ID with the next message that was really sent.
    IgnoredMessage { id: u64, to: String },
    /// The invocation or the completion with this index in the history.
    Operation(u64),
    /// The first fault or mute of an instant, on a host or on the whole cluster.
    Incident { host: Option<String>, time_us: i64 },
    /// The last line of a host's stderr that matches a quote, which may be cut off.
    Log { host: String, quote: String },
    /// The line of stderr that reported a fact.
    Fact(FactReport),
}

/// The subject of a short trace.
#[derive(Debug, Default)]
pub struct TraceSubject {
    pub(crate) citations: Vec<Citation>,
    /// The parts of a long message that are kept.
    pub(crate) focus: Vec<Focus>,
    /// Whether the cited messages are part of a flood.
    pub(crate) is_flood: bool,
    pub(crate) is_crash: bool,
    /// The nodes that the explanation names.
    pub(crate) nodes: BTreeSet<String>,
    /// The key that the explanation is about, without quotes.
    pub(crate) key: Option<String>,
    /// The time of the explanation's last step.
    pub(crate) last_us: Option<i64>,
}

/// The messages of one operation, on which a diagram marks its invocation and its completion.
#[derive(Debug, Serialize)]
pub struct OpMessages {
    /// The IDs of the requests and the replies, in the order of sending.
    all: Vec<u64>,
    /// The ID of the reply that holds the operation's result.
    reply: Option<u64>,
}

impl OpMessages {
    /// Returns the index of each invocation in the history, with the messages of its operation.
    pub fn of(evidence: &Evidence<'_>) -> impl Iterator<Item = (u64, Self)> {
        evidence.operations().map(move |operation| {
            let exchange = evidence.exchange(operation);
            let mut all: Vec<_> = exchange.requests.iter().chain(&exchange.replies).map(|record| record.id).collect();
            all.sort_unstable();
            let index = operation.invocation.index;
            let reply = evidence.reply_of(index).map(|record| record.id);
            (index, Self { all, reply })
        })
    }
}

impl Citation {
    /// Returns the position of the cited event, if the run recorded it. Of several matching log lines, the last counts.
    fn find(&self, evidence: &Evidence<'_>, events: &[Event<'_>]) -> Option<usize> {
        match self {
            Self::Message(id) => position_of_record(events, *id),
            Self::IgnoredMessage { id, to } => events.iter().position(|event| {
                let Some(message) = event.message() else { return false };
                is_ignored(message) && message.id == *id && *message.dest == **to
            }),
            Self::Operation(index) => find_history_entry(evidence, events, *index),
            Self::Incident { host, time_us } => events.iter().position(|event| {
                let EventKind::Incident { hosts, .. } = &event.kind else { return false };
                hosts.first() == host.as_ref() && evidence.us(event.at) == *time_us
            }),
            Self::Log { host, quote } => {
                events.iter().rposition(|event| event.line_of(host).is_some_and(|line| matches_quote(line, quote)))
            }
            Self::Fact(report) => events.iter().position(|event| is_line_of_report(evidence, event, report)),
        }
    }
}

/// Returns whether a quote, which may be cut off, is of this line.
fn matches_quote(line: &str, quote: &str) -> bool {
    match quote.strip_suffix('…') {
        Some(start) => line.starts_with(start),
        None => line.trim() == quote.trim(),
    }
}

/// Returns whether an event is the log line with which a host reported a fact.
fn is_line_of_report(evidence: &Evidence<'_>, event: &Event<'_>, report: &FactReport) -> bool {
    // A report rounds its time and the start of the history separately, so it may be off by a microsecond.
    let is_simultaneous = evidence.us(event.at).abs_diff(report.time_us) <= 1;
    is_simultaneous && event.line_of(&report.host).is_some_and(|line| fingerprint(line.as_bytes()) == report.line)
}

/// Returns the position of the event that shows an entry of the history: its own event, or else the reply of a
/// completion, or else the request.
fn find_history_entry(evidence: &Evidence<'_>, events: &[Event<'_>], entry_index: u64) -> Option<usize> {
    let is_entry = |event: &Event<'_>| matches!(event.kind, EventKind::Operation { index, .. } if index == entry_index);
    if let Some(position) = events.iter().position(is_entry) {
        return Some(position);
    }

    let operation = evidence.operation(entry_index)?;
    let is_completion = entry_index != operation.invocation.index;
    let message = match evidence.reply_of(entry_index) {
        Some(reply) if is_completion => reply,
        _ => *evidence.exchange(operation).requests.first()?,
    };
    position_of_record(events, message.id)
}

pub(super) fn mark_cited(evidence: &Evidence<'_>, events: &mut [Event<'_>], citations: &[Citation]) {
    for citation in citations {
        let Some(position) = citation.find(evidence, events) else { continue };
        events[position].is_marked = true;
        if let Citation::Operation(index) = citation {
            events[position].cited_ops.insert(*index);
        }
    }
}

/// Returns the IDs of the messages that steps of the plan selected.
pub(super) fn selected_messages(evidence: &Evidence<'_>) -> BTreeSet<u64> {
    evidence.journal.step_effects.iter().map(|(id, _)| *id).collect()
}

/// Marks the sends and the late arrivals of the first `MAX_SELECTED` of the `selected` messages.
pub(super) fn mark_selected(events: &mut [Event<'_>], selected: &BTreeSet<u64>) {
    let to_mark: HashSet<_> = selected.iter().take(MAX_SELECTED).collect();
    for event in events {
        let message_id =
            if let EventKind::LateArrival { record, .. } = event.kind { Some(record.id) } else { event.id() };
        event.is_marked |= message_id.is_some_and(|id| to_mark.contains(&id));
    }
}
