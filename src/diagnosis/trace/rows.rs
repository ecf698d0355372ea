//! Formats the rows of a trace.

use std::collections::{BTreeSet, HashMap};

use gossip_gloomers_checker::quote::{one_line, truncate_chars};
use gossip_gloomers_runtime::time::Time;
use gossip_gloomers_simulator::network::{Fate, MessageRecord, StepEffect};
use serde_json::Value as Json;

use super::event::{Event, EventKind, MIN_NOTABLE_DELAY};
use super::folding::{FoldRole, Row};
use crate::evidence::Evidence;
use crate::evidence::place::Place;
use crate::excerpt::{Focus, excerpt};
use crate::words::{counted, list};

/// The precision of the printed times, in microseconds.
pub(super) const TICK_US: i64 = 100;

/// The column at which the text starts in a row, and in a step of an explanation.
pub const INDENT: usize = 11;

/// The length to which a short trace cuts a text. Requests, and most replies in a minimal test, are shorter.
pub(super) const MAX_CHARS: usize = 110;

/// The number of later events that are searched for one that overtakes a message.
const MAX_LOOKAHEAD: usize = 100;

/// The places at which messages were sent, by the IDs of the messages.
pub type SendPlaces<'a> = HashMap<u64, &'a Place>;

pub(super) struct RowWriter<'a> {
    pub(super) evidence: &'a Evidence<'a>,
    pub(super) events: &'a [Event<'a>],
    pub(super) places: &'a SendPlaces<'a>,
    /// The parts of a long text that are kept. Without it, nothing is cut.
    pub(super) focus: Option<&'a [Focus]>,
}

impl<'a> RowWriter<'a> {
    /// Returns a row as one line: the time, the event, notes in parentheses, and the place of the send.
    pub(super) fn text(&self, row: &Row) -> String {
        let event = &self.events[row.shown];
        let what = self.describe(event);
        let notes: Vec<_> = self.labels(event).chain(self.fate(row.shown)).chain(self.repeats(row)).collect();
        let notes = if notes.is_empty() { String::new() } else { format!("  ({})", notes.join("; ")) };
        let place = event.id().and_then(|id| self.places.get(&id));
        let place = place.map(|it| format!("  {}:{}", it.file.rsplit('/').next().unwrap_or_default(), it.line));
        self.timed(event.at, &format!("{what}{notes}{}", place.unwrap_or_default()))
    }

    /// Puts a time in front of a text.
    pub(super) fn timed(&self, at: Time, text: &str) -> String {
        let (at, width) = (self.time(at), INDENT - 2);
        one_line(format!("{at:>width$}  {text}").trim_end()).into_owned()
    }

    /// Describes an event for a story, in which a message is summarized and not quoted.
    pub(super) fn brief(&self, index: usize, note: Option<String>) -> String {
        let event = &self.events[index];
        let summary = event.message().and_then(|it| Some(format!("{} -> {} {}", it.src, it.dest, summarize(it)?)));
        let what = summary.unwrap_or_else(|| self.describe(event));
        let notes: Vec<_> = note.into_iter().chain(self.labels(event)).chain(self.fate(index)).collect();
        if notes.is_empty() { what } else { format!("{what}  ({})", notes.join("; ")) }
    }

    fn describe(&self, event: &Event<'_>) -> String {
        let cut = |text: &str| self.focus.map_or_else(|| text.to_owned(), |focus| excerpt(text, MAX_CHARS, focus));
        match &event.kind {
            EventKind::Message(it) => format!("{} -> {} {}", it.src, it.dest, cut(&it.full_body())),
            EventKind::Transfer(record) => {
                let number = |name| record.member(name).unwrap_or_default();
                format!(
                    "{} -> {} socket data on port {}, {} B",
                    record.src,
                    record.dest,
                    number("port"),
                    number("bytes")
                )
            }
            EventKind::Log { host, line, .. } => format!("{host} stderr: {}", cut(line)),
            EventKind::LateArrival { record, is_repeat } => {
                let (sent, again) = (self.time(record.sent), if *is_repeat { " again" } else { "" });
                format!("{} receives message {}{again}, which {} sent at {sent}", record.dest, record.id, record.src)
            }
            EventKind::Operation { parts, .. } => parts.iter().map(String::as_str).map(cut).collect(),
            EventKind::Incident { text, .. } => text.clone(),
        }
    }

    /// Returns the numbers by which an explanation refers to an event, and the effects of steps that its fate omits.
    fn labels(&self, event: &Event<'_>) -> impl Iterator<Item = String> {
        let message = event.record().filter(|_| event.is_marked).map(|record| format!("message {}", record.id));
        let ops = event.cited_ops.iter().map(|index| format!("operation {index}"));
        let effects = event.id().into_iter().flat_map(|id| self.evidence.step_effects(id));
        let effects = effects.filter_map(|effect| match effect {
            StepEffect::Delayed => Some("LATENCY set by a step"),
            StepEffect::Postponed => Some("POSTPONED"),
            StepEffect::StaleReply => Some("STALE"),
            StepEffect::Dropped | StepEffect::Duplicated | StepEffect::StaleRequest => None,
        });
        message.into_iter().chain(ops).chain(effects.map(str::to_owned))
    }

    /// Formats a time of the history to a tenth of a millisecond, such as `1.6334 s`.
    fn time(&self, at: Time) -> String {
        let ticks = self.evidence.us(at).div_euclid(TICK_US);
        let (sign, ticks) = (if ticks < 0 { "-" } else { "" }, ticks.unsigned_abs());
        format!("{sign}{}.{:04} s", ticks / 10_000, ticks % 10_000)
    }

    /// Describes what became of a message, unless it simply arrived.
    fn fate(&self, index: usize) -> Option<String> {
        let record = self.events[index].record()?;
        if let [(at, Fate::Delivered)] = record.fates[..]
            && !record.is_duplicated
            && !self.is_notable_arrival(index, record, at)
        {
            return None;
        }
        let describe = |copy: usize| {
            let Some(&(at, fate)) = record.fates.get(copy) else { return "not delivered by the end".to_owned() };
            let when = if at.since(record.sent) < MIN_NOTABLE_DELAY {
                String::new()
            } else {
                format!(" at {}", self.time(at))
            };
            match fate {
                Fate::Delivered => format!("arrives at {}", self.time(at)),
                Fate::Partitioned => format!("DROPPED by the partition{when}"),
                Fate::Lost => "DROPPED by message loss".to_owned(),
                Fate::Discarded => format!("DROPPED because {} was down", record.dest),
                Fate::Ignored => format!("DROPPED because {} is muted (ignored)", record.src),
            }
        };
        Some(if record.is_duplicated {
            format!("DUPLICATED: {}, and {}", describe(0), describe(1))
        } else {
            describe(0)
        })
    }

    /// Returns whether the order of the rows would mislead without the arrival time: the message took long, or its
    /// receiver sent something or got a later message in the meantime.
    fn is_notable_arrival(&self, index: usize, record: &MessageRecord, arrival: Time) -> bool {
        let meanwhile = self.events[index + 1..].iter().take(MAX_LOOKAHEAD).take_while(|later| later.at < arrival);
        let overtakes = |later: &MessageRecord| {
            later.src == record.dest || later.dest == record.dest && later.arrivals().any(|at| at < arrival)
        };
        arrival.since(record.sent) >= MIN_NOTABLE_DELAY
            || meanwhile.filter_map(Event::record).any(overtakes) && self.time(arrival) != self.time(record.sent)
    }

    /// Describes the other events that a row stands for.
    fn repeats(&self, row: &Row) -> Option<String> {
        let folded = || row.folded.iter().map(|index| &self.events[*index]);
        let (last, count) = (folded().next_back()?, row.folded.len());
        let records = || folded().filter_map(Event::record);
        if matches!(row.role, FoldRole::FinalRequest | FoldRole::FinalReply) {
            let is_request = row.role == FoldRole::FinalRequest;
            let node = |event: &Event<'a>| event.record().map(|it| if is_request { &*it.dest } else { &*it.src });
            let nodes: BTreeSet<&str> = folded().filter_map(node).collect();
            let is_once_per_node =
                nodes.len() == count && node(&self.events[row.shown]).is_none_or(|shown| !nodes.contains(shown));
            let amount = if is_once_per_node { "the same".to_owned() } else { format!("{count} more like it") };
            return Some(format!("{amount} {} {}", if is_request { "to" } else { "from" }, list(nodes)));
        }
        let origins = folded().chain([&self.events[row.shown]]).map(Event::link).collect::<BTreeSet<_>>().len();
        let spread = match (origins, last.record()) {
            (1, _) => String::new(),
            (_, Some(_)) => format!(" on {}", counted(origins, "link")),
            (_, None) => format!(" in {}", counted(origins, "log")),
        };
        let amount = if matches!(last.kind, EventKind::Transfer(_)) {
            let bytes: u64 = records().filter_map(|it| it.member("bytes")?.as_u64()).sum();
            format!("{count} more with {bytes} B")
        } else {
            format!("{count} more like it")
        };
        Some(format!("{amount}{spread} until {}", self.time(last.at)))
    }
}

/// Formats a body as its type and its fields, such as `snapshot index=26`. Long fields come last, where the text is
/// cut. Returns `None` if the journal has only a part of the body.
fn summarize(record: &MessageRecord) -> Option<String> {
    let body: Json = serde_json::from_str(&record.full_body()).ok()?;
    let mut fields = body.as_object()?.clone();
    fields.retain(|name, _| !["type", "msg_id", "in_reply_to"].contains(&name.as_str()));
    let text = format!("{} {}", record.header.kind_or_empty(), summarize_fields(&fields));
    Some(truncate_chars(text.trim(), MAX_CHARS))
}

fn summarize_fields(fields: &serde_json::Map<String, Json>) -> String {
    let mut texts: Vec<_> = fields.iter().map(|(name, value)| format!("{name}={}", summarize_value(value))).collect();
    texts.sort_by_key(String::len);
    texts.join(" ")
}

fn summarize_value(value: &Json) -> String {
    match value {
        Json::Object(fields) => format!("{{{}}}", summarize_fields(fields)),
        Json::Array(items) if items.iter().any(Json::is_object) => format!("[{}]", counted(items.len(), "item")),
        Json::Array(_) | Json::Null | Json::Bool(_) | Json::Number(_) | Json::String(_) => value.to_string(),
    }
}
