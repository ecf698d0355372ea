//! Picks the few events of a large run that lead up to its failure. The story claims no cause.
//!
//! The cited events come first. The faults, the changes of role, the path of a lost write, the unusual messages and the
//! old ones then take turns to add a row, each starting with the event that is nearest to the cited ones. Replayed
//! messages get further rows, because the failure may need each of them.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use gossip_gloomers_runtime::time::{Duration, Time};
use gossip_gloomers_simulator::nemesis::Family;
use gossip_gloomers_simulator::network::{CrashRecord, MessageRecord};

use super::entry::WritePath;
use super::event::{Event, EventKind, position_of_record};
use super::marks::{Citation, TraceSubject, mark_cited};
use super::rows::{RowWriter, SendPlaces, TextLength};
use super::short::MARK;
use super::{events, notable};
use crate::evidence::Evidence;
use crate::words::counted;

/// The maximum number of rows, apart from replays. The report on a crash also needs room for a stack trace.
const MAX_ROWS: usize = 20;
const MAX_ROWS_OF_CRASH: usize = 16;
/// The maximum number of rows for cited events.
const MAX_CITED: usize = 5;

/// An event of lesser interest must be this many times nearer to a cited one in order to come first.
const PENALTY: u32 = 4;
/// Distances below this are alike, so that the penalty still orders them.
const MIN_DISTANCE: Duration = Duration::from_millis(100);

/// A timeline that ends with a failure.
#[derive(Debug, Clone)]
pub struct Story {
    pub rows: Vec<StoryRow>,
    /// The number of starts and ends of faults that lie between the rows.
    omitted_faults: usize,
}

/// One event of a story.
#[derive(Debug, Clone)]
pub struct StoryRow {
    pub time_us: i64,
    /// The ID of the message, if the event is one.
    pub message: Option<u64>,
    /// Whether the finding cites the event.
    pub is_cited: bool,
    /// The description, without the time.
    pub text: String,
    /// The whole line of a report.
    line: String,
}

impl Story {
    /// Returns the story that leads up to a finding. Returns `None` if no event shows the failure, or if the run has
    /// nothing to add to the events that the finding cites.
    pub fn for_subject(evidence: &Evidence<'_>, subject: &TraceSubject) -> Option<Self> {
        let mut events = events::collect(evidence);
        let failure = mark_failure(evidence, &mut events, subject)?;
        events.truncate(failure.position + 1);

        let leads = StoryLeads::find(evidence, &events, subject, events[failure.position].at);
        let StorySelection { positions, omitted_faults } = select(evidence, &events, subject, failure, &leads)?;

        let text_length = TextLength::Excerpt { focus: &[] };
        let writer = RowWriter { evidence, events: &events, places: &SendPlaces::new(), text_length };
        let row = |position| StoryRow::new(&writer, position, leads.note(evidence, failure, position));
        Some(Self { rows: positions.into_iter().map(row).collect(), omitted_faults })
    }

    /// Describes what the rows are.
    pub fn title(&self) -> String {
        match self.omitted_faults {
            0 => "selected events before the failure".to_owned(),
            count => format!("selected events before the failure, without {}", counted(count, "other fault event")),
        }
    }

    pub fn lines(&self) -> impl Iterator<Item = String> {
        self.rows.iter().map(|row| row.line.clone())
    }
}

impl StoryRow {
    fn new(writer: &RowWriter<'_>, position: usize, note: Option<String>) -> Self {
        let event = &writer.events[position];
        let text = writer.brief(position, note);
        let mark = if event.is_marked { MARK } else { ' ' };
        let line = format!("{mark} {}", writer.timed(event.at, &text));
        Self { time_us: writer.evidence.us(event.at), message: event.id(), is_cited: event.is_marked, text, line }
    }
}

/// The failure with which a story ends.
#[derive(Clone, Copy)]
struct FailureEvent {
    position: usize,
    is_crash: bool,
}

/// Marks the events that the finding cites, and its crash if it has one. Returns the event that shows the failure.
fn mark_failure(evidence: &Evidence<'_>, events: &mut [Event<'_>], subject: &TraceSubject) -> Option<FailureEvent> {
    // Cited incidents stay unmarked, because a story selects its faults separately. So do cited log lines, because a
    // whole stack trace would take too many rows.
    let mut citations = subject.citations.clone();
    citations.retain(|it| !matches!(it, Citation::Log { .. } | Citation::Incident { .. }));
    mark_cited(evidence, events, &citations);

    if subject.is_crash
        && let Some(crash) = evidence.journal.crashes().iter().find(|it| subject.nodes.contains(&*it.node))
    {
        mark_crash(events, crash)
    } else {
        mark_symptom(evidence, events, subject)
    }
}

/// Marks the incident that shows a crash, and returns it.
fn mark_crash(events: &mut [Event<'_>], crash: &CrashRecord) -> Option<FailureEvent> {
    let position = events.iter().rposition(|it| it.at == crash.at && it.is_incident() && it.concerns(&crash.node))?;
    events[position].is_marked = true;
    Some(FailureEvent { position, is_crash: true })
}

/// Marks the first cited log line, which stands for a whole stack trace, and returns the failure's last symptom.
fn mark_symptom(evidence: &Evidence<'_>, events: &mut [Event<'_>], subject: &TraceSubject) -> Option<FailureEvent> {
    let first_line = subject.citations.iter().find(|it| matches!(it, Citation::Log { .. })).cloned();
    mark_cited(evidence, events, first_line.as_slice());
    let position = last_symptom(evidence, events, subject)?;
    Some(FailureEvent { position, is_crash: false })
}

/// Returns the position of the last marked event, or else of the last event up to the explanation's last step.
fn last_symptom(evidence: &Evidence<'_>, events: &[Event<'_>], subject: &TraceSubject) -> Option<usize> {
    // A log line takes precedence, because the requests that time out after a thread's panic only follow from it.
    if let Some(position) = events.iter().rposition(|it| it.is_marked && it.is_log()) {
        return Some(position);
    }
    if let Some(position) = events.iter().rposition(|it| it.is_marked) {
        return Some(position);
    }
    let last_us = subject.last_us?;
    events.iter().rposition(|it| evidence.us(it.at) <= last_us)
}

/// The positions of the messages that relate to a finding, whether or not it cites them.
#[derive(Default)]
struct StoryLeads<'a> {
    unanswered: Vec<usize>,
    write_path: Option<WritePath<'a>>,
    write_copies: Vec<usize>,
    write_context: Vec<usize>,
}

impl<'a> StoryLeads<'a> {
    /// Finds the unanswered requests and the path of the cited write, up to the time `end`.
    fn find(evidence: &Evidence<'a>, events: &[Event<'_>], subject: &TraceSubject, end: Time) -> Self {
        let unanswered = notable::unanswered_requests(evidence, events, &subject.nodes, end);
        let Some(path) = WritePath::for_subject(evidence, subject, end) else {
            return Self { unanswered, ..Self::default() };
        };
        let position_of = |record: &&MessageRecord| position_of_record(events, record.id);
        Self {
            unanswered,
            write_copies: path.copies.iter().filter_map(position_of).collect(),
            write_context: path.context.iter().filter_map(position_of).collect(),
            write_path: Some(path),
        }
    }

    /// Returns the times near which a story looks for events: those of the `cited` positions and of the best lead.
    fn landmarks(&self, events: &[Event<'_>], cited: &BTreeSet<usize>) -> Vec<Time> {
        // A message that carried a lost write says more about the loss than an unanswered request does.
        let best_lead = self.write_copies.first().or(self.unanswered.first());
        cited.iter().chain(best_lead).map(|&position| events[position].at).collect()
    }

    /// Returns the note for the event at this position, if it is a copy of the write or the first unanswered request.
    fn note(&self, evidence: &Evidence<'_>, failure: FailureEvent, position: usize) -> Option<String> {
        if self.write_copies.contains(&position) {
            return self.write_path.as_ref().map(WritePath::note);
        }
        let (&first, later) = self.unanswered.split_first()?;
        if position == first { Some(unanswered_note(evidence, failure, later.len())) } else { None }
    }
}

/// Returns the note for the first unanswered request, such as `never answered, like 3 later requests`.
fn unanswered_note(evidence: &Evidence<'_>, failure: FailureEvent, later_requests: usize) -> String {
    let may_answer_later = evidence.setting.has_ended_early() && !failure.is_crash;
    let fate = if may_answer_later { "not answered by the end" } else { "never answered" };
    match later_requests {
        0 => fate.to_owned(),
        count => format!("{fate}, like {}", counted(count, "later request")),
    }
}

/// The events that get a row.
struct StorySelection {
    positions: BTreeSet<usize>,
    omitted_faults: usize,
}

/// Selects the last cited events and the first unanswered request, and fills the remaining rows with the best
/// candidates. Returns `None` if there is nothing to add to the cited events.
fn select(
    evidence: &Evidence<'_>,
    events: &[Event<'_>],
    subject: &TraceSubject,
    failure: FailureEvent,
    leads: &StoryLeads<'_>,
) -> Option<StorySelection> {
    let cited = last_cited(events);
    let ranking = StoryRanking { events, nodes: &subject.nodes, landmarks: leads.landmarks(events, &cited) };
    let faults = ranking.faults(evidence);
    let unusual = ranking.messages(notable::unusual_messages(evidence, events, events[failure.position].at));
    let old = ranking.messages(notable::old_arrivals(events));
    let role_changes = ranking.role_changes();

    let mut positions = cited.clone();
    positions.extend(leads.unanswered.first());
    let max_rows = if failure.is_crash { MAX_ROWS_OF_CRASH } else { MAX_ROWS };
    let candidates: [&[usize]; 6] = [&faults, &leads.write_copies, &leads.write_context, &old, &unusual, &role_changes];
    take_turns(&mut positions, &candidates, max_rows);
    positions.extend(notable::replayed_arrivals(evidence, events, &subject.nodes));
    if positions == cited {
        return None;
    }
    Some(StorySelection { omitted_faults: count_omitted(&faults, &positions), positions })
}

/// Returns the positions of the last `MAX_CITED` marked events.
fn last_cited(events: &[Event<'_>]) -> BTreeSet<usize> {
    (0..events.len()).rev().filter(|&position| events[position].is_marked).take(MAX_CITED).collect()
}

/// Counts the `faults` that are not `shown`. The faults before the first row lie outside the story, and do not count.
fn count_omitted(faults: &[usize], shown: &BTreeSet<usize>) -> usize {
    let Some(first_shown) = shown.first() else { return 0 };
    faults.iter().filter(|fault| *fault > first_shown && !shown.contains(fault)).count()
}

/// Adds the next event of each list in turn, until `max_rows` are chosen.
fn take_turns(chosen: &mut BTreeSet<usize>, lists: &[&[usize]], max_rows: usize) {
    for turn in 0..max_rows {
        for list in lists {
            if chosen.len() < max_rows {
                chosen.extend(list.get(turn));
            }
        }
    }
}

/// Returns the times at which the nemesis explicitly returned a node's clock or speed to normal.
fn ends_of_minor_faults(evidence: &Evidence<'_>) -> BTreeSet<Time> {
    let mut times = BTreeSet::new();
    for (span, end) in evidence.faults().spans.ended() {
        if matches!(span.kind.family(), Family::Skew | Family::Slow) && !end.is_implicit {
            times.insert(evidence.journal.zero() + end.invoked.at);
        }
    }
    times
}

/// A candidate for a story. Lower scores sort first, and then earlier positions.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ScoredEvent {
    /// The event's distance from the landmarks, multiplied by its penalties.
    score: Duration,
    position: usize,
}

/// Orders the candidates for a story, with the most relevant first.
struct StoryRanking<'a> {
    events: &'a [Event<'a>],
    /// The nodes that the finding names.
    nodes: &'a BTreeSet<String>,
    /// The times of the events that the story is about.
    landmarks: Vec<Time>,
}

impl StoryRanking<'_> {
    /// Returns the time between an event and the nearest landmark, with penalties for events of lesser interest.
    fn distance(&self, position: usize) -> Duration {
        let event = &self.events[position];
        let gaps = self.landmarks.iter().map(|at| at.since(event.at).max(event.at.since(*at)));
        let nearest_gap = gaps.min().unwrap_or_default();

        let precedes_all_landmarks = self.landmarks.iter().all(|at| event.at < *at);
        let early_penalty = if precedes_all_landmarks { PENALTY } else { 1 };
        let concerns_named_node = self.nodes.iter().any(|node| event.concerns(node));
        let unrelated_penalty = if concerns_named_node { 1 } else { PENALTY };

        // Without the added distance, an unrelated event right at a landmark would escape its penalty.
        (nearest_gap * early_penalty + MIN_DISTANCE) * unrelated_penalty
    }

    /// Returns the positions of the unmarked incidents. The changes of the network that still hold at a landmark come
    /// first, and the ends of minor faults come last. Within each group, the nearest incident comes first.
    fn faults(&self, evidence: &Evidence<'_>) -> Vec<usize> {
        let in_effect: Vec<_> = self.landmarks.iter().filter_map(|time| self.last_network_change(*time)).collect();
        let minor_ends = ends_of_minor_faults(evidence);

        let incidents = self.events.iter().enumerate().filter(|(_, event)| event.is_incident() && !event.is_marked);
        let mut positions: Vec<_> = incidents.map(|(position, _)| position).collect();
        positions.sort_by_cached_key(|&position| {
            let is_in_effect = in_effect.contains(&position);
            let is_minor_end = minor_ends.contains(&self.events[position].at);
            (Reverse(is_in_effect), is_minor_end, self.distance(position))
        });
        positions
    }

    /// Returns the position of the last incident up to this time that concerns every host.
    fn last_network_change(&self, time: Time) -> Option<usize> {
        self.events.iter().rposition(|event| {
            event.at <= time && matches!(&event.kind, EventKind::Incident { hosts, .. } if hosts.is_empty())
        })
    }

    fn role_changes(&self) -> Vec<usize> {
        let mut changes = notable::role_changes(self.events);
        changes.sort_by_cached_key(|it| self.distance(*it));
        changes
    }

    /// Returns the positions of the `messages`, best first: near a landmark, rare, and of varied types.
    fn messages(&self, messages: Vec<notable::UnusualMessage>) -> Vec<usize> {
        let mut ranked = Vec::new();
        for notable::UnusualMessage { position, frequency } in messages {
            // A type that is frequent on its link says less about the failure.
            let frequency_penalty = frequency.ilog2().max(1).pow(2);
            ranked.push(ScoredEvent { score: self.distance(position) * frequency_penalty, position });
        }
        self.penalize_repeated_types(&mut ranked);
        ranked.sort_unstable();
        ranked.into_iter().map(|candidate| candidate.position).collect()
    }

    /// Sorts the `candidates`, and then multiplies the score of the nth best message of a type by n squared, so that
    /// the messages of one election cannot fill the story.
    fn penalize_repeated_types(&self, candidates: &mut [ScoredEvent]) {
        candidates.sort_unstable();
        let mut counts_by_type = BTreeMap::new();
        for candidate in candidates {
            let event = &self.events[candidate.position];
            let message_type = event.message().or_else(|| event.late_message()).map(|it| &it.header.kind);
            let count = counts_by_type.entry(message_type).or_insert(0_u32);
            *count += 1;
            candidate.score = candidate.score.saturating_mul(count.saturating_pow(2));
        }
    }
}
