//! Picks the rows of a trace that fit into a report.

use super::event::{Event, EventKind};
use super::events;
use super::excerpt::CitedData;
use super::folding::{Folding, Row, fold};
use super::ranks::{Ranking, is_final};
use super::rows::RowWriter;
use crate::explain::text::INDENT;
use crate::explain::{Evidence, Explanation, ReportLine};
use crate::locate::Locations;
use crate::words::{counted, list};

/// The number of lines to which a long trace is cut. With the finding and the plan, they fill one screen.
pub(super) const MAX_LINES: usize = 25;

/// A trace that has up to this many lines after folding is not cut, because any of its messages may matter.
pub(super) const MAX_WHOLE_LINES: usize = 45;

/// The maximum number of operations, apart from the final ones, in a run that gets a short trace. The trace of a larger
/// run would leave out nearly everything.
pub(super) const MAX_OPERATIONS: usize = 50;

/// The trace of a small run in at most [`MAX_WHOLE_LINES`] lines.
#[derive(Debug, Default)]
pub struct ShortTrace<'a> {
    events: Vec<Event<'a>>,
    rows: Vec<Row>,
    omitted: Vec<Row>,
    focus: CitedData,
}

impl<'a> ShortTrace<'a> {
    /// Folds as little as is needed, and then leaves out the rows that matter least to the `first` explanation. The
    /// lines that programs log while they start are left out together with `init`.
    pub fn of(evidence: &Evidence<'a>, first: Option<&Explanation>) -> Self {
        if evidence.history.pairs().filter(|(begin, _)| !is_final(begin)).count() > MAX_OPERATIONS {
            return Self::default();
        }
        let mut events = events::of(evidence);
        events.retain(|event| !matches!(event.kind, EventKind::Log { is_startup: true, .. }));
        let Ranking { ranks, roles } = Ranking::of(evidence, &events, first);
        let mut rows = Vec::new();
        for folding in [Folding::Transfers, Folding::PerLink, Folding::AcrossLinks] {
            rows = fold(&events, &roles, folding);
            if rows.len() <= MAX_LINES {
                break;
            }
        }
        let mut omitted = Vec::new();
        if rows.len() > MAX_WHOLE_LINES {
            rows.sort_by_cached_key(|row| row.folded.iter().chain([&row.shown]).map(|index| ranks[*index]).min());
            omitted = rows.split_off(MAX_LINES - 1);
            rows.sort_by_key(|row| row.shown);
        }
        Self { events, rows, omitted, focus: first.map(CitedData::of).unwrap_or_default() }
    }

    /// Returns the IDs of the messages that are shown.
    pub fn messages(&self) -> Vec<u64> {
        self.rows.iter().filter_map(|row| Some(self.events[row.shown].message()?.id)).collect()
    }

    /// Returns the rows, followed by a count of the events that no row stands for.
    pub fn lines(&self, evidence: &Evidence<'a>, locations: &Locations) -> Vec<ReportLine> {
        let writer = RowWriter { evidence, events: &self.events, locations, focus: Some(&self.focus) };
        self.rows.iter().map(|row| writer.text(row)).chain(self.omissions(evidence)).map(ReportLine::Row).collect()
    }

    fn omissions(&self, evidence: &Evidence<'_>) -> Option<String> {
        let mut counts = [
            ("fault or other incident", "faults or other incidents"),
            ("client event", "client events"),
            ("message between servers", "messages between servers"),
            ("socket transfer", "socket transfers"),
            ("line of stderr", "lines of stderr"),
        ]
        .map(|nouns| (nouns, 0));
        for row in &self.omitted {
            let category = match self.events[row.shown].kind {
                EventKind::Incident { .. } => 0,
                EventKind::Message(record) if evidence.is_between_servers(record) => 2,
                EventKind::Message(_) | EventKind::Operation { .. } => 1,
                EventKind::Transfer(_) => 3,
                EventKind::Log { .. } => 4,
            };
            counts[category].1 += 1 + row.folded.len();
        }
        let describe = |((one, many), count): ((&str, &str), usize)| match count {
            0 => None,
            1 => Some(counted(1, one)),
            _ => Some(format!("{count} {many}")),
        };
        (!self.omitted.is_empty())
            .then(|| format!("{:INDENT$}Not shown: {}.", "", list(counts.into_iter().filter_map(describe))))
    }
}
