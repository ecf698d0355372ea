//! Formats the rows of a trace.

use std::collections::{BTreeSet, HashMap};

use gossip_gloomers_checker::json;
use gossip_gloomers_checker::quote::{one_line, truncate_chars};
use gossip_gloomers_runtime::time::Time;
use gossip_gloomers_simulator::network::{Fate, FieldOrder, MessageRecord, StepEffect, summarize_body};

use super::event::{Event, EventKind, MIN_NOTABLE_DELAY};
use super::folding::{FoldRole, Row};
use crate::evidence::Evidence;
use crate::evidence::place::Place;
use crate::excerpt::{Focus, excerpt};
use crate::words::{counted, duration, list};

/// The precision of the printed times, in microseconds.
pub(super) const TICK_US: i64 = 100;
const TICKS_PER_SECOND: u64 = 10_000;

/// The column at which the text starts in a row, and in a step of an explanation.
pub const INDENT: usize = 11;

/// The width of the time column, which two spaces separate from the text.
const TIME_WIDTH: usize = INDENT - 2;

/// The length to which a short trace cuts a text. Requests, and most replies in a minimal test, are shorter.
pub(super) const MAX_CHARS: usize = 110;

/// The number of later events that are searched for one that overtakes a message.
const MAX_LOOKAHEAD: usize = 100;

/// The places at which messages were sent, by the IDs of the messages.
pub type SendPlaces<'a> = HashMap<u64, &'a Place>;

/// How much of a long text a row shows.
#[derive(Clone, Copy)]
pub(super) enum TextLength<'a> {
    Whole,
    /// About `MAX_CHARS` characters, which keep the parts in `focus`.
    Excerpt {
        focus: &'a [Focus],
    },
}

pub(super) struct RowWriter<'a> {
    pub(super) evidence: &'a Evidence<'a>,
    pub(super) events: &'a [Event<'a>],
    pub(super) places: &'a SendPlaces<'a>,
    pub(super) text_length: TextLength<'a>,
}

impl<'a> RowWriter<'a> {
    /// Returns a row as one line: the time, the event, notes in parentheses, and the place of the send.
    pub(super) fn text(&self, row: &Row) -> String {
        let event = &self.events[row.shown];
        let mut notes = self.labels(event);
        notes.extend(self.fate(row.shown));
        notes.extend(self.repeats(row));
        let mut text = with_notes(self.describe(event), &notes);

        if let Some(place) = event.id().and_then(|id| self.places.get(&id)) {
            let file_name = place.file.rsplit('/').next().unwrap_or_default();
            text = format!("{text}  {file_name}:{}", place.line);
        }
        self.timed(event.at, &text)
    }

    /// Puts a time in front of a text.
    pub(super) fn timed(&self, at: Time, text: &str) -> String {
        let time = self.time(at);
        one_line(format!("{time:>TIME_WIDTH$}  {text}").trim_end()).into_owned()
    }

    /// Describes an event for a story, in which a message is summarized and not quoted.
    pub(super) fn brief(&self, index: usize, note: Option<String>) -> String {
        let event = &self.events[index];
        let description = if let Some(message) = event.message()
            && let Some(summary) = summarize(message)
        {
            format!("{} -> {} {summary}", message.src, message.dest)
        } else if let Some(summary) = event.late_message().and_then(summarize) {
            // The row of the message itself may be missing.
            format!("{}: {summary}", self.describe(event))
        } else {
            self.describe(event)
        };

        let mut notes = Vec::from_iter(note);
        notes.extend(self.labels(event));
        notes.extend(self.fate(index));
        with_notes(description, &notes)
    }

    /// Shortens a long text, unless the writer shows whole texts.
    fn cut(&self, text: &str) -> String {
        match self.text_length {
            TextLength::Whole => text.to_owned(),
            TextLength::Excerpt { focus } => excerpt(text, MAX_CHARS, focus),
        }
    }

    fn describe(&self, event: &Event<'_>) -> String {
        match &event.kind {
            EventKind::Message(record) => {
                format!("{} -> {} {}", record.src, record.dest, self.cut(&record.full_body()))
            }
            EventKind::Transfer(record) => {
                let port = record.member("port").unwrap_or_default();
                let bytes = record.member("bytes").unwrap_or_default();
                format!("{} -> {} socket data on port {port}, {bytes} B", record.src, record.dest)
            }
            EventKind::Log { host, line, .. } => format!("{host} stderr: {}", self.cut(line)),
            EventKind::LateArrival { record, is_repeat } => {
                let sent = self.time(record.sent);
                let age = duration(self.evidence.us(event.at) - self.evidence.us(record.sent));
                let again = if *is_repeat { " again" } else { "" };
                let MessageRecord { id, src, dest, .. } = record;
                format!("{dest} receives message {id}{again}, which {src} sent {age} earlier, at {sent}")
            }
            EventKind::Operation { parts, .. } => parts.iter().map(|part| self.cut(part)).collect(),
            EventKind::Incident { text, .. } => text.clone(),
        }
    }

    /// Returns the numbers by which an explanation refers to an event, and the effects of steps that its fate omits.
    fn labels(&self, event: &Event<'_>) -> Vec<String> {
        let mut labels = Vec::new();
        if event.is_marked
            && let Some(record) = event.record()
        {
            labels.push(format!("message {}", record.id));
        }
        labels.extend(event.cited_ops.iter().map(|index| format!("operation {index}")));
        if let Some(id) = event.id() {
            labels.extend(self.evidence.step_effects(id).filter_map(effect_label).map(str::to_owned));
        }
        if event.late_message().is_some_and(|record| self.evidence.has_copy_past_cut(record)) {
            labels.push("a copy that was already past the cut".to_owned());
        }
        labels
    }

    /// Formats a time of the history to a tenth of a millisecond, such as `1.6334 s`.
    fn time(&self, at: Time) -> String {
        let ticks = self.evidence.us(at).div_euclid(TICK_US);
        let sign = if ticks < 0 { "-" } else { "" };
        let magnitude = ticks.unsigned_abs();
        format!("{sign}{}.{:04} s", magnitude / TICKS_PER_SECOND, magnitude % TICKS_PER_SECOND)
    }

    /// Describes what became of a message, unless it simply arrived.
    fn fate(&self, index: usize) -> Option<String> {
        let record = self.events[index].record()?;
        if record.is_duplicated {
            let [original, duplicate] = [0, 1].map(|copy| self.fate_of_copy(record, copy));
            return Some(format!("DUPLICATED: {original}, and {duplicate}"));
        }
        match record.fates[..] {
            [(arrival, Fate::Delivered)] if !self.is_notable_arrival(index, record, arrival) => None,
            _ => Some(self.fate_of_copy(record, 0)),
        }
    }

    /// Describes what became of the copy of a message with this index.
    fn fate_of_copy(&self, record: &MessageRecord, copy: usize) -> String {
        let Some(&(at, fate)) = record.fates.get(copy) else { return "not delivered by the end".to_owned() };
        match fate {
            Fate::Delivered => format!("arrives at {}", self.time(at)),
            Fate::Partitioned if at.since(record.sent) < MIN_NOTABLE_DELAY => "DROPPED by the partition".to_owned(),
            Fate::Partitioned => format!("DROPPED by the partition at {}", self.time(at)),
            Fate::Lost => "DROPPED by message loss".to_owned(),
            Fate::Discarded => format!("DROPPED because {} was down", record.dest),
            Fate::Ignored => format!("DROPPED because {} is muted (ignored)", record.src),
        }
    }

    /// Returns whether the order of the rows would mislead without the arrival time: the message took long, or its
    /// receiver sent something or got a later message in the meantime.
    fn is_notable_arrival(&self, index: usize, record: &MessageRecord, arrival: Time) -> bool {
        if arrival.since(record.sent) >= MIN_NOTABLE_DELAY {
            return true;
        }
        // An arrival time that prints like the send time would tell the reader nothing.
        self.is_receiver_active(index, record, arrival) && self.time(arrival) != self.time(record.sent)
    }

    /// Returns whether the receiver of the `record` at `index` sent something or got a later message before `arrival`.
    fn is_receiver_active(&self, index: usize, record: &MessageRecord, arrival: Time) -> bool {
        let meanwhile = self.events[index + 1..].iter().take(MAX_LOOKAHEAD).take_while(|later| later.at < arrival);
        meanwhile.filter_map(Event::record).any(|later| {
            let overtakes = later.dest == record.dest && later.arrivals().any(|at| at < arrival);
            overtakes || later.src == record.dest
        })
    }

    /// Describes the other events that a row stands for.
    fn repeats(&self, row: &Row) -> Option<String> {
        let last = &self.events[*row.folded.last()?];
        Some(match row.role {
            FoldRole::FinalRequest => self.final_repeats(row, "to", |request| &request.dest),
            FoldRole::FinalReply => self.final_repeats(row, "from", |reply| &reply.src),
            FoldRole::Pinned | FoldRole::Other => self.repeats_until(row, last),
        })
    }

    fn folded_events(&self, row: &Row) -> impl Iterator<Item = &Event<'a>> {
        row.folded.iter().map(|index| &self.events[*index])
    }

    /// Describes the folded messages of final operations, such as `the same to n1 and n2`.
    fn final_repeats(&self, row: &Row, preposition: &str, node_of: fn(&MessageRecord) -> &str) -> String {
        let count = row.folded.len();
        let nodes: BTreeSet<&str> = self.folded_events(row).filter_map(Event::record).map(node_of).collect();
        let repeats_shown_node = self.events[row.shown].record().is_some_and(|shown| nodes.contains(node_of(shown)));
        let is_once_per_node = nodes.len() == count && !repeats_shown_node;

        if is_once_per_node {
            format!("the same {preposition} {}", list(nodes))
        } else {
            format!("{count} more like it {preposition} {}", list(nodes))
        }
    }

    /// Describes the folded events up to the `last`, such as `7 more like it on 2 links until 1.6334 s`.
    fn repeats_until(&self, row: &Row, last: &Event<'_>) -> String {
        let count = row.folded.len();
        let amount = if last.is_transfer() {
            let bytes: u64 = self.folded_events(row).filter_map(|it| it.record()?.member("bytes")?.as_u64()).sum();
            format!("{count} more with {bytes} B")
        } else {
            format!("{count} more like it")
        };

        let spread = match self.count_links(row) {
            1 => String::new(),
            logs if last.is_log() => format!(" in {}", counted(logs, "log")),
            links => format!(" on {}", counted(links, "link")),
        };
        format!("{amount}{spread} until {}", self.time(last.at))
    }

    /// Returns the number of different links, or logs, among all events of a row.
    fn count_links(&self, row: &Row) -> usize {
        let mut links: BTreeSet<_> = self.folded_events(row).map(Event::link).collect();
        links.insert(self.events[row.shown].link());
        links.len()
    }
}

fn with_notes(description: String, notes: &[String]) -> String {
    if notes.is_empty() { description } else { format!("{description}  ({})", notes.join("; ")) }
}

/// Returns the label for the effect of a step on a message, if a row shows one.
const fn effect_label(effect: StepEffect) -> Option<&'static str> {
    match effect {
        StepEffect::Delayed => Some("LATENCY set by a step"),
        StepEffect::Postponed => Some("POSTPONED"),
        StepEffect::StaleReply => Some("STALE"),
        StepEffect::Dropped | StepEffect::Duplicated | StepEffect::StaleRequest => None,
    }
}

/// Formats a body as its type and its fields, such as `snapshot index=26`. Long fields come last, where the text is
/// cut. Returns `None` if the journal has only a part of the body.
fn summarize(record: &MessageRecord) -> Option<String> {
    let body = json::tree(&record.full_body()).ok()?;
    let text = summarize_body(&body, FieldOrder::ShortestFirst)?;
    Some(truncate_chars(&text, MAX_CHARS))
}
