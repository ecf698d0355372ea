//! Picks the few unusual events that a report shows with its first finding. They claim no cause.
//!
//! Any event of a small plan qualifies, in the order of its trace's ranks. A larger run has many harmless drops and
//! refusals, so only the messages that the finding cites qualify there.

use std::collections::HashSet;

use gossip_gloomers_checker::quote::quote;
use gossip_gloomers_runtime::time::Duration;
use gossip_gloomers_runtime::wire::ErrorCode;
use gossip_gloomers_simulator::cluster::crash_output::{cause, own_location};
use gossip_gloomers_simulator::cluster::warnings::{Warning, Warnings, noteworthy};
use gossip_gloomers_simulator::network::{Fate, MessageRecord, StepEffect};
use serde::Serialize;

use crate::evidence::RecordExt as _;
use crate::excerpt::body_excerpt;
use crate::explain::requests::{describe_fate, error_text};
use crate::explain::{Evidence, Explanation, Place, Topic};
use crate::trace::Citation;
use crate::words::seconds;

/// The maximum number of events. With their source lines, they take about half of a small terminal.
const MAX_EVENTS: usize = 3;
/// The number of messages that are examined. Each may need a search of the journal.
pub(super) const MAX_CANDIDATES: usize = 500;
/// The number of characters that are quoted from a request: one row of a small terminal.
const MAX_BODY: usize = 68;
/// An event about a refusal also names the caller's next message, if that follows within this time.
pub(super) const MAX_REACTION: Duration = Duration::from_secs(1);

/// An event that stands out from the routine of a run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct UnusualEvent {
    pub(super) time_us: i64,
    pub(super) sentence: String,
    /// The ID of the message that the event is about.
    #[serde(skip)]
    pub(super) message: Option<u64>,
    #[serde(skip)]
    pub(crate) origin: EventOrigin,
    /// The source line of the origin, once it has been found.
    pub(crate) place: Option<Place>,
}

/// The part of a program that is behind an event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum EventOrigin {
    /// The line that sent the message with this ID.
    Message(u64),
    /// The line that a stack trace names.
    StackTrace {
        file: String,
        line: u32,
    },
    Unknown,
}

/// The ways in which a message can be unusual.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Oddity {
    Dropped,
    /// It was duplicated or postponed.
    Mistimed,
    Stale,
    Refusal,
    Unanswered,
}

/// Returns the unusual events for a finding, most relevant first.
///
/// If the run replays a small fault plan, `ranked` has its messages by relevance, and those are searched. Otherwise
/// `ranked` is empty, and only the messages that the finding cites are searched.
pub(crate) fn unusual_events<'a>(
    evidence: &Evidence<'a>,
    finding: &Explanation,
    ranked: &[&'a MessageRecord],
) -> Vec<UnusualEvent> {
    // A flood leaves arbitrary requests unanswered.
    if finding.topic == Topic::Flood {
        return Vec::new();
    }

    let is_small_plan = !ranked.is_empty();
    let search = EventSearch { evidence, finding, cited: cited_messages(evidence, finding), is_small_plan };
    let candidates = if is_small_plan { ranked } else { &search.cited };
    select_events(search.message_events(candidates), search.log_events())
}

/// Selects up to `MAX_EVENTS` events. The first of each source leads, so that a series of messages cannot displace a
/// node's own warning.
fn select_events(message_events: Vec<UnusualEvent>, log_events: Vec<UnusualEvent>) -> Vec<UnusualEvent> {
    let mut from_messages = message_events.into_iter();
    let mut from_logs = log_events.into_iter();
    let leading = [from_messages.next(), from_logs.next()];
    leading.into_iter().flatten().chain(from_messages).chain(from_logs).take(MAX_EVENTS).collect()
}

fn cited_messages<'a>(evidence: &Evidence<'a>, finding: &Explanation) -> Vec<&'a MessageRecord> {
    let mut cited = Vec::new();
    for citation in finding.trace_subject().citations {
        if let Citation::Message(id) = citation {
            cited.extend(evidence.message(id));
        }
    }
    cited
}

struct EventSearch<'a, 'run> {
    evidence: &'a Evidence<'run>,
    finding: &'a Explanation,
    cited: Vec<&'run MessageRecord>,
    is_small_plan: bool,
}

impl<'run> EventSearch<'_, 'run> {
    /// Returns the first event of each oddity and type of message.
    fn message_events(&self, candidates: &[&'run MessageRecord]) -> Vec<UnusualEvent> {
        let mut events = Vec::new();
        let mut seen = HashSet::new();
        for &record in candidates.iter().take(MAX_CANDIDATES) {
            let Some(oddity) = self.oddity(record) else { continue };
            let request = self.evidence.request_of(record).unwrap_or(record);
            let is_first = seen.insert((oddity, request.kind()));
            if is_first {
                events.push(self.message_event(oddity, record, request));
            }
        }
        events
    }

    /// Returns the event for an unusual message. `request` is the request that it answers, or else the message itself.
    fn message_event(&self, oddity: Oddity, record: &MessageRecord, request: &MessageRecord) -> UnusualEvent {
        // A service has no source code, so its reply leads to the line that called it.
        let origin = if self.evidence.is_node(&record.src) { record } else { request };
        UnusualEvent {
            time_us: self.evidence.us(record.sent),
            sentence: self.describe(oddity, record, request),
            message: Some(record.id),
            origin: EventOrigin::Message(origin.id),
            place: None,
        }
    }

    /// Returns the first way in which a message is unusual, in the order of the variants of [`Oddity`].
    fn oddity(&self, record: &MessageRecord) -> Option<Oddity> {
        let is_in_flight = record.fates.is_empty();
        let is_from_muted_node = record.fates.iter().all(|(_, fate)| *fate == Fate::Ignored);
        if is_in_flight || is_from_muted_node {
            return None;
        }
        if !record.has_arrived() {
            return if self.is_incidental_drop(record) { None } else { Some(Oddity::Dropped) };
        }

        let has_effect = |effect: StepEffect| self.evidence.step_effects(record.id).any(|it| it == effect);
        if record.is_duplicated || has_effect(StepEffect::Postponed) {
            Some(Oddity::Mistimed)
        } else if has_effect(StepEffect::StaleReply) {
            Some(Oddity::Stale)
        } else if self.is_notable_refusal(record) {
            Some(Oddity::Refusal)
        } else if self.is_unanswered(record) {
            Some(Oddity::Unanswered)
        } else {
            None
        }
    }

    /// Returns whether a dropped message expects no reply, and is a candidate only because the steps of a timeout list
    /// all that the node sent meanwhile.
    fn is_incidental_drop(&self, record: &MessageRecord) -> bool {
        let is_one_way = record.header.msg_id.is_none() && !record.header.is_reply();
        is_one_way && self.finding.topic.is_unsuccessful() && !self.is_small_plan
    }

    fn is_cited(&self, record: &MessageRecord) -> bool {
        self.cited.iter().any(|it| it.id == record.id)
    }

    /// Returns whether a message is an error reply that is worth reporting. Correct nodes also read missing keys and
    /// refuse clients, so those two errors count only if the finding cites them.
    fn is_notable_refusal(&self, record: &MessageRecord) -> bool {
        if record.header.kind_or_empty() != "error" {
            return false;
        }
        let Some(request) = self.evidence.request_of(record) else { return false };

        let is_missing_key = record.member("code").is_some_and(|code| code == ErrorCode::KEY_DOES_NOT_EXIST.0);
        let is_read_of_missing_key = is_missing_key && request.header.kind_or_empty() == "read";
        let is_routine = is_read_of_missing_key || self.evidence.is_client(&record.dest);
        !is_routine || self.is_cited(record)
    }

    /// Returns whether a message is a request that needed a reply and got none.
    fn is_unanswered(&self, request: &MessageRecord) -> bool {
        let evidence = self.evidence;
        // An incomplete journal may lack the reply, and a crashed or muted node cannot send one.
        if !request.is_request() || !evidence.journal.is_complete() || evidence.has_crashed_or_is_muted(&request.dest) {
            return false;
        }
        self.is_missing_reply_notable(request) && !evidence.messages_since(request).iter().any(|it| it.answers(request))
    }

    /// Returns whether the lack of a reply to this request would be worth reporting.
    fn is_missing_reply_notable(&self, request: &MessageRecord) -> bool {
        let topic = self.finding.topic;
        if self.evidence.is_client(&request.src) {
            let is_already_shown = topic.is_unsuccessful() && self.is_cited(request);
            // Open requests are normal if the test ended early.
            !self.evidence.setting.has_ended_early() && !is_already_shown
        } else {
            // Gossip between servers may have a `msg_id` without expecting a reply.
            let is_about_waiting = topic.is_unsuccessful() || topic == Topic::Waiting;
            is_about_waiting && self.is_cited(request)
        }
    }

    /// Returns the first message that the receiver of a reply sent within `MAX_REACTION` of its arrival. Returns `None`
    /// if the receiver is not a node.
    fn reaction_to(&self, reply: &MessageRecord) -> Option<&'run MessageRecord> {
        if !self.evidence.is_node(&reply.dest) {
            return None;
        }
        let arrival = reply.arrivals().next()?;
        let later = self.evidence.messages_since(reply);
        let mut soon = later.iter().take_while(|it| it.sent <= arrival + MAX_REACTION);
        soon.find(|it| it.src == reply.dest && it.sent >= arrival)
    }

    /// Returns when the content of a dropped message between nodes arrived after all. The receiver may then be at
    /// fault, and not the sender's retries. A copy says nothing about a request that has failed meanwhile, or about a
    /// finding whose hint has followed the messages.
    fn arrival_of_copy(&self, record: &MessageRecord) -> Option<i64> {
        let evidence = self.evidence;
        let is_between_nodes = evidence.is_node(&record.src) && evidence.is_node(&record.dest);
        let may_matter = !self.finding.topic.is_unsuccessful() && self.finding.hints.is_empty();
        if record.has_arrived() || !is_between_nodes || !may_matter {
            return None;
        }
        evidence.arrival_of_copy(record).map(|time| evidence.us(time))
    }

    /// Words the oddity of a message. `request` is the request that it answers, or else the message itself.
    fn describe(&self, oddity: Oddity, record: &MessageRecord, request: &MessageRecord) -> String {
        let MessageRecord { src, dest, .. } = record;
        match oddity {
            Oddity::Dropped | Oddity::Mistimed => {
                // The fate shows a drop or a duplicate, but not a delay.
                let is_postponed = oddity == Oddity::Mistimed && !record.is_duplicated;
                let delay = if is_postponed { "postponed, and " } else { "" };
                let fate =
                    format!("{src}'s {} to {dest} was {delay}{}.", noun(record), describe_fate(self.evidence, record));
                match self.arrival_of_copy(record) {
                    Some(time_us) => {
                        format!("{fate} A later message with the same content arrived at {}.", seconds(time_us))
                    }
                    None => fate,
                }
            }
            Oddity::Stale => format!("{src} answered {dest}'s {} from an old state.", noun(request)),
            Oddity::Unanswered => {
                format!("{src}'s request to {dest} got no matching reply: {}", body_excerpt(record, MAX_BODY, &[]))
            }
            Oddity::Refusal => {
                let refusal = format!("{src} refused {dest}'s {}: {}.", noun(request), error_text(record));
                match self.reaction_to(record) {
                    Some(next) => format!("{refusal} Next came {dest}'s {} to {}.", noun(next), next.dest),
                    None => refusal,
                }
            }
        }
    }

    /// Returns the warnings and exceptions in the nodes' logs, unless the finding already quotes a log.
    fn log_events(&self) -> Vec<UnusualEvent> {
        // Servers with sockets log an exception whenever a peer is unreachable.
        let uses_sockets = !self.evidence.journal.transfers().is_empty();
        if self.finding.quoted_stderr().is_some() || uses_sockets {
            return Vec::new();
        }
        self.relevant_warnings().iter().filter_map(|warning| self.warning_event(warning)).collect()
    }

    /// Returns the noteworthy warnings. For a small plan, the routine ones follow, because they react to faults that
    /// are part of the failure.
    fn relevant_warnings(&self) -> Vec<Warning> {
        let journal = self.evidence.journal;
        let mut warnings: Vec<_> = noteworthy(journal).collect();
        if self.is_small_plan {
            let mut logged = Warnings::default();
            logged.add_stderr(journal);
            let is_new = |warning: &Warning| warnings.iter().all(|known| known.text != warning.text);
            let routine: Vec<_> = logged.kept.into_iter().filter(is_new).collect();
            warnings.extend(routine);
        }
        warnings
    }

    /// Returns an event for the first occurrence of a warning, or `None` if its time and node are unknown.
    fn warning_event(&self, warning: &Warning) -> Option<UnusualEvent> {
        let first = warning.first.as_ref()?;
        let history_start = self.evidence.journal.zero();
        Some(UnusualEvent {
            time_us: self.evidence.us(history_start + first.at),
            sentence: format!("{} logged: {}", first.node, warning.text),
            message: None,
            origin: self.warning_origin(warning),
            place: None,
        })
    }

    /// Returns the source line of the first stack trace whose error is the text of a warning.
    fn warning_origin(&self, warning: &Warning) -> EventOrigin {
        let mut traces = self.evidence.journal.stderr().iter().flat_map(|(_, stderr)| &stderr.traces);
        let trace = traces.find(|(_, lines)| cause(lines).is_some_and(|error| quote(&error) == warning.text));
        match trace.and_then(|(_, lines)| own_location(lines)) {
            Some((file, line)) => EventOrigin::StackTrace { file, line },
            None => EventOrigin::Unknown,
        }
    }
}

/// Names a message by its type.
fn noun(record: &MessageRecord) -> String {
    record.kind().map_or_else(|| "untyped message".to_owned(), |kind| format!("`{kind}`"))
}
