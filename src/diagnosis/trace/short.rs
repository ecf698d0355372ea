//! Picks the rows of a trace that fit into a report.

use gossip_gloomers_simulator::network::MessageRecord;

use super::event::{Event, EventKind};
use super::events;
use super::folding::{Folding, Row, fold};
use super::marks::{TraceSubject, mark};
use super::ranks::{Rank, Ranking, Reason, is_final};
use super::rows::{INDENT, RowWriter, SendPlaces};
use crate::evidence::Evidence;
use crate::excerpt::Focus;
use crate::words::{counted, list};

/// Starts the row of a cited event, or of a message that a step of the plan selected.
pub const MARK: char = '>';

/// The number of other rows that a trace keeps, however many rows are marked.
pub(super) const MIN_CONTEXT: usize = 12;

/// The number of lines to which a long trace is cut. With the finding and the plan, they fill one screen.
pub(super) const MAX_LINES: usize = 25;

/// A trace that has up to this many lines after folding is not cut, because any of its messages may matter.
pub(super) const MAX_WHOLE_LINES: usize = 45;

/// The maximum number of operations, apart from the final ones, in a run that gets a short trace. The trace of a larger
/// run would leave out nearly everything.
pub(super) const MAX_OPERATIONS: usize = 50;

/// The trace of a small run in at most [`MAX_WHOLE_LINES`] rows, unless the marked events need more.
#[derive(Debug, Default)]
pub struct ShortTrace<'a> {
    events: Vec<Event<'a>>,
    /// The rank of each event.
    ranks: Vec<Rank>,
    rows: Vec<Row>,
    omitted: Vec<Row>,
    /// The number of log lines that were left out because they only list a call stack.
    call_stack_lines: usize,
    /// The number of messages that steps selected, beyond those that are marked.
    unmarked: usize,
    focus: Vec<Focus>,
}

impl<'a> ShortTrace<'a> {
    /// Folds as little as is needed, and then leaves out the rows that matter least to the subject. The setup and
    /// the call stacks in logs are left out too. A marked event always has a row of its own.
    pub fn new(evidence: &Evidence<'a>, subject: TraceSubject) -> Self {
        if evidence.operations().filter(|it| !is_final(it.invocation)).count() > MAX_OPERATIONS {
            return Self::default();
        }
        let mut events = events::collect(evidence);
        let unmarked = mark(evidence, &mut events, &subject.citations);
        events.retain(|event| event.is_marked || !event.is_setup);
        let is_call_stack = |event: &mut Event<'_>| {
            !event.is_marked && matches!(event.kind, EventKind::Log { is_call_stack: true, .. })
        };
        let call_stack_lines = events.extract_if(.., is_call_stack).count();
        let Ranking { ranks, roles } = Ranking::new(evidence, &events, &subject);
        let mut rows = Vec::new();
        for folding in [Folding::Transfers, Folding::PerLink, Folding::AcrossLinks] {
            rows = fold(&events, &roles, folding);
            if rows.len() <= MAX_LINES {
                break;
            }
        }
        let mut omitted = Vec::new();
        if rows.len() > MAX_WHOLE_LINES {
            let rank = |row: &Row| row.folded.iter().map(|index| ranks[*index]).fold(ranks[row.shown], Ord::min);
            rows.sort_by_cached_key(rank);
            let required = rows.partition_point(|row| rank(row).reason == Reason::Required);
            omitted = rows.split_off((required + MIN_CONTEXT).max(MAX_LINES - 1).min(rows.len()));
            rows.sort_by_key(|row| row.shown);
        }
        Self { events, ranks, rows, omitted, call_stack_lines, unmarked, focus: subject.focus }
    }

    /// Returns the IDs of the messages that are shown.
    pub fn messages(&self) -> Vec<u64> {
        self.rows.iter().filter_map(|row| Some(self.events[row.shown].message()?.id)).collect()
    }

    /// Returns all messages, shown or not, starting with those that the reader needs most.
    pub fn ranked_messages(&self) -> Vec<&'a MessageRecord> {
        let mut ranked: Vec<_> = self.ranks.iter().zip(&self.events).collect();
        ranked.sort_by_key(|(rank, _)| **rank);
        ranked.into_iter().filter_map(|(_, event)| event.message()).collect()
    }

    /// Returns the rows, followed by a count of the events that no row stands for.
    pub fn lines(&self, evidence: &Evidence<'a>, places: &SendPlaces<'_>) -> Vec<String> {
        let writer = RowWriter { evidence, events: &self.events, places, focus: Some(&self.focus) };
        let line =
            |row: &Row| format!("{} {}", if self.events[row.shown].is_marked { MARK } else { ' ' }, writer.text(row));
        let unmarked = (self.unmarked > 0)
            .then(|| format!("The plan's steps selected {}.", counted(self.unmarked, "more message")));
        let notes = self.omissions(evidence).into_iter().chain(unmarked).map(|note| format!("  {:INDENT$}{note}", ""));
        self.rows.iter().map(line).chain(notes).collect()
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
        counts[4].1 = self.call_stack_lines;
        for row in &self.omitted {
            let category = match self.events[row.shown].kind {
                EventKind::Incident { .. } | EventKind::LateArrival { .. } => 0,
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
        counts
            .iter()
            .any(|(_, count)| *count > 0)
            .then(|| format!("Not shown: {}.", list(counts.into_iter().filter_map(describe))))
    }
}
