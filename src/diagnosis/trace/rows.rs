//! Formats the rows of a trace.

use std::collections::BTreeSet;

use gossip_gloomers_checker::quote::one_line;
use gossip_gloomers_runtime::time::{Duration, Time};
use gossip_gloomers_simulator::network::{Fate, MessageRecord};

use super::event::{Event, EventKind};
use super::excerpt::CitedData;
use super::folding::{FoldRole, Row};
use crate::evidence::Evidence;
use crate::explain::text::INDENT;
use crate::locate::Locations;
use crate::words::{counted, list};

/// The precision of the printed times, in microseconds.
pub(super) const TICK_US: i64 = 100;

/// A message that is under way for this long is shown with its arrival time. Jitter alone rarely takes longer.
const MIN_NOTABLE_DELAY: Duration = Duration::from_millis(5);

/// The number of later events that are searched for one that overtakes a message.
const MAX_LOOKAHEAD: usize = 100;

pub(super) struct RowWriter<'a> {
    pub(super) evidence: &'a Evidence<'a>,
    pub(super) events: &'a [Event<'a>],
    pub(super) locations: &'a Locations,
    /// The parts of a long text that are kept. Without it, nothing is cut.
    pub(super) focus: Option<&'a CitedData>,
}

impl<'a> RowWriter<'a> {
    /// Returns a row as one line: the time, the event, notes in parentheses, and the place of the send.
    pub(super) fn text(&self, row: &Row) -> String {
        let event = &self.events[row.shown];
        let cut = |text: &str| self.focus.map_or_else(|| text.to_owned(), |focus| focus.excerpt(text));
        let what = match &event.kind {
            EventKind::Message(it) => format!("{} -> {} {}", it.src, it.dest, cut(&it.body_prefix(usize::MAX).0)),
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
            EventKind::Operation { text, .. } => cut(text),
            EventKind::Incident { text, .. } => text.clone(),
        };
        let notes: Vec<_> = self.fate(row.shown).into_iter().chain(self.repeats(row)).collect();
        let notes = if notes.is_empty() { String::new() } else { format!("  ({})", notes.join("; ")) };
        let place = event.message().and_then(|record| self.locations.origin_of(record.id));
        let place = place.map(|it| format!("  {}:{}", it.file.rsplit('/').next().unwrap_or_default(), it.line));
        let (at, width) = (self.time(event.at), INDENT - 2);
        one_line(format!("{at:>width$}  {what}{notes}{}", place.unwrap_or_default()).trim_end()).into_owned()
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
                Fate::Ignored => format!("DROPPED because {} is muted", record.src),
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
