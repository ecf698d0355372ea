//! Picks the rows of a trace that fit into a report.

use gossip_gloomers_simulator::network::MessageRecord;

use super::event::{Event, EventKind};
use super::events;
use super::folding::{FoldRole, Folding, Row, fold};
use super::marks::{MAX_SELECTED, TraceSubject, mark_cited, mark_selected, selected_messages};
use super::ranks::{Rank, Ranking, Reason, is_final};
use super::rows::{INDENT, RowWriter, SendPlaces, TextLength};
use crate::evidence::Evidence;
use crate::excerpt::Focus;
use crate::words::{counted, list, singular_or_plural};

/// Starts the row of a cited event, or of a message that a step of the plan selected.
pub const MARK: char = '>';

/// The width of the mark and the space after it.
const MARK_WIDTH: usize = 2;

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
    /// The number of messages that steps selected, whether or not they are marked.
    selected_count: usize,
    focus: Vec<Focus>,
}

impl<'a> ShortTrace<'a> {
    /// Builds a trace that is short enough for a report. It is empty if the run has more than [`MAX_OPERATIONS`].
    ///
    /// The setup and the call stacks in logs are dropped, and similar events are folded into one row as needed. If the
    /// trace is still too long, the rows least relevant to `subject` are omitted. A marked event always keeps its row.
    pub fn new(evidence: &Evidence<'a>, subject: TraceSubject) -> Self {
        if evidence.operations().filter(|it| !is_final(it.invocation)).count() > MAX_OPERATIONS {
            return Self::default();
        }

        let mut events = events::collect(evidence);
        let selected = selected_messages(evidence);
        mark_cited(evidence, &mut events, &subject.citations);
        mark_selected(&mut events, &selected);
        events.retain(|event| event.is_marked || !event.is_setup);
        let call_stack_lines = remove_call_stacks(&mut events);

        let Ranking { ranks, roles } = Ranking::new(evidence, &events, &subject);
        let mut rows = fold_to_fit(&events, &roles);
        let mut omitted = Vec::new();
        if rows.len() > MAX_WHOLE_LINES {
            omitted = remove_minor_rows(&mut rows, &ranks);
        }
        Self { events, ranks, rows, omitted, call_stack_lines, selected_count: selected.len(), focus: subject.focus }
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
        let text_length = TextLength::Excerpt { focus: &self.focus };
        let writer = RowWriter { evidence, events: &self.events, places, text_length };
        let mut lines = Vec::new();
        for row in &self.rows {
            let mark = if self.events[row.shown].is_marked { MARK } else { ' ' };
            lines.push(format!("{mark} {}", writer.text(row)));
        }

        // A footnote leaves the columns of the mark and the time blank.
        let indent = " ".repeat(MARK_WIDTH + INDENT);
        lines.extend(self.footnotes(evidence).iter().map(|note| format!("{indent}{note}")));
        lines
    }

    /// Returns the sentences that count the omitted events, and the selected messages that were too many to mark.
    fn footnotes(&self, evidence: &Evidence<'_>) -> Vec<String> {
        let mut notes = Vec::from_iter(self.count_omitted(evidence).describe());
        let unmarked = self.selected_count.saturating_sub(MAX_SELECTED);
        if unmarked > 0 {
            notes.push(format!("The plan's steps selected {}.", counted(unmarked, "more message")));
        }
        notes
    }

    fn count_omitted(&self, evidence: &Evidence<'_>) -> OmittedEvents {
        let mut omitted = OmittedEvents { log_lines: self.call_stack_lines, ..OmittedEvents::default() };
        for row in &self.omitted {
            let count = match self.events[row.shown].kind {
                EventKind::Incident { .. } | EventKind::LateArrival { .. } => &mut omitted.incidents,
                EventKind::Message(record) if evidence.is_between_servers(record) => &mut omitted.server_messages,
                EventKind::Message(_) | EventKind::Operation { .. } => &mut omitted.client_events,
                EventKind::Transfer(_) => &mut omitted.transfers,
                EventKind::Log { .. } => &mut omitted.log_lines,
            };
            *count += 1 + row.folded.len();
        }
        omitted
    }
}

/// Removes the unmarked log lines that are part of a call stack, and returns their number.
fn remove_call_stacks(events: &mut Vec<Event<'_>>) -> usize {
    let original_count = events.len();
    events.retain(|event| event.is_marked || !matches!(event.kind, EventKind::Log { is_call_stack: true, .. }));
    original_count - events.len()
}

/// Returns the rows of the lightest folding that fits into [`MAX_LINES`], or else those of the strongest.
fn fold_to_fit(events: &[Event<'_>], roles: &[FoldRole]) -> Vec<Row> {
    for folding in [Folding::Transfers, Folding::PerLink] {
        let rows = fold(events, roles, folding);
        if rows.len() <= MAX_LINES {
            return rows;
        }
    }
    fold(events, roles, Folding::AcrossLinks)
}

/// Removes and returns the least important rows. All required rows stay, with at least [`MIN_CONTEXT`] others.
fn remove_minor_rows(rows: &mut Vec<Row>, ranks: &[Rank]) -> Vec<Row> {
    let best_rank = |row: &Row| row.folded.iter().map(|index| ranks[*index]).fold(ranks[row.shown], Ord::min);
    rows.sort_by_cached_key(best_rank);
    let required = rows.partition_point(|row| best_rank(row).reason == Reason::Required);

    // One line is left for the count of the omitted events.
    let max_kept = (required + MIN_CONTEXT).max(MAX_LINES - 1);
    let removed = rows.split_off(max_kept.min(rows.len()));
    rows.sort_by_key(|row| row.shown);
    removed
}

/// The numbers of events that no row stands for.
#[derive(Default)]
struct OmittedEvents {
    incidents: usize,
    client_events: usize,
    server_messages: usize,
    transfers: usize,
    log_lines: usize,
}

impl OmittedEvents {
    /// Returns a sentence with the counts, unless all are zero.
    fn describe(&self) -> Option<String> {
        let categories = [
            (self.incidents, "fault or other incident", "faults or other incidents"),
            (self.client_events, "client event", "client events"),
            (self.server_messages, "message between servers", "messages between servers"),
            (self.transfers, "socket transfer", "socket transfers"),
            (self.log_lines, "line of stderr", "lines of stderr"),
        ];
        let mut amounts = Vec::new();
        for (count, singular, plural) in categories {
            if count > 0 {
                amounts.push(format!("{count} {}", singular_or_plural(count, singular, plural)));
            }
        }
        if amounts.is_empty() { None } else { Some(format!("Not shown: {}.", list(amounts))) }
    }
}
