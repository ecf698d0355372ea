//! Picks the few events of a large run that lead up to its failure. The story claims no cause.
//!
//! The cited events come first. The faults, the changes of role, the path of a lost write and the unusual messages then
//! take turns to add a row, each starting with the event that is nearest to the cited ones.

use std::collections::{BTreeMap, BTreeSet};

use gossip_gloomers_runtime::time::{Duration, Time};
use gossip_gloomers_simulator::nemesis::Family;

use super::entry::WritePath;
use super::event::{Event, EventKind};
use super::marks::{Citation, TraceSubject, mark_cited};
use super::rows::{RowWriter, SendPlaces};
use super::short::MARK;
use super::{events, notable};
use crate::evidence::Evidence;
use crate::words::counted;

/// The maximum number of rows. The report on a crash also needs room for a stack trace.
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
    /// Returns the story of a finding, unless the run has nothing to add to the events that the finding cites.
    pub fn for_subject(evidence: &Evidence<'_>, subject: &TraceSubject) -> Option<Self> {
        let mut events = events::collect(evidence);
        let (last, is_crash) = mark_failure(evidence, &mut events, subject)?;
        events.truncate(last + 1);
        let end = events[last].at;
        let mut chosen: BTreeSet<_> = (0..=last).rev().filter(|it| events[*it].is_marked).take(MAX_CITED).collect();
        let cited = chosen.len();

        let mut notes = BTreeMap::new();
        let unanswered = notable::unanswered_requests(evidence, &events, &subject.nodes, end);
        if let [first, later @ ..] = &unanswered[..] {
            let others = if later.is_empty() {
                String::new()
            } else {
                format!(", like {}", counted(later.len(), "later request"))
            };
            let may_answer_later = evidence.setting.has_ended_early() && !is_crash;
            let state = if may_answer_later { "not answered by the end" } else { "never answered" };
            notes.insert(*first, format!("{state}{others}"));
        }
        let WritePath { copies, note, context } = WritePath::for_subject(evidence, subject, end).unwrap_or_default();
        let [path, context] = [copies, context].map(|records| -> Vec<usize> {
            records.iter().filter_map(|record| events.iter().position(|it| it.id() == Some(record.id))).collect()
        });
        notes.extend(path.iter().map(|position| (*position, note.clone())));
        // The path of a write says more about its loss than an unrelated request does.
        let landmarks = chosen.iter().chain(path.first().or(unanswered.first())).map(|it| events[*it].at).collect();
        chosen.extend(unanswered.first());
        let ranking = StoryRanking { events: &events, nodes: &subject.nodes, landmarks };
        let (faults, unusual) = (ranking.faults(evidence), ranking.unusual_messages(evidence, end));
        let max_rows = if is_crash { MAX_ROWS_OF_CRASH } else { MAX_ROWS };
        take_turns(&mut chosen, &[&faults, &path, &context, &unusual, &ranking.role_changes()], max_rows);
        if chosen.len() == cited {
            return None;
        }

        let writer = RowWriter { evidence, events: &events, places: &SendPlaces::new(), focus: Some(&[]) };
        let mut rows = Vec::new();
        for &position in &chosen {
            let event = &events[position];
            let text = writer.brief(position, notes.remove(&position));
            let line = format!("{} {}", if event.is_marked { MARK } else { ' ' }, writer.timed(event.at, &text));
            rows.push(StoryRow {
                time_us: evidence.us(event.at),
                message: event.id(),
                is_cited: event.is_marked,
                text,
                line,
            });
        }
        let omitted_faults = faults.iter().filter(|it| Some(*it) > chosen.first() && !chosen.contains(it)).count();
        Some(Self { rows, omitted_faults })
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

/// Marks the events that the finding cites. Returns the position of the failure, and whether it is a crash.
fn mark_failure(evidence: &Evidence<'_>, events: &mut [Event<'_>], subject: &TraceSubject) -> Option<(usize, bool)> {
    let crash = evidence.journal.crashes().iter().find(|it| subject.is_crash && subject.nodes.contains(&*it.node));
    // Faults have their own rows, and one line can stand for a stack trace.
    let mut citations = subject.citations.clone();
    citations.retain(|it| !matches!(it, Citation::Log { .. } | Citation::Incident { .. }));
    if crash.is_none() {
        citations.extend(subject.citations.iter().find(|it| matches!(it, Citation::Log { .. })).cloned());
    }
    mark_cited(evidence, events, &citations);
    if let Some(crash) = crash {
        let position =
            events.iter().rposition(|it| it.at == crash.at && is_incident(it) && it.concerns(&crash.node))?;
        events[position].is_marked = true;
        return Some((position, true));
    }
    // The requests that time out after a thread's panic only follow from it.
    let logged = events.iter().rposition(|it| it.is_marked && matches!(it.kind, EventKind::Log { .. }));
    let by_time = || events.iter().rposition(|it| Some(evidence.us(it.at)) <= subject.last_us);
    Some((logged.or_else(|| events.iter().rposition(|it| it.is_marked)).or_else(by_time)?, false))
}

const fn is_incident(event: &Event<'_>) -> bool {
    matches!(event.kind, EventKind::Incident { .. })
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

/// Orders the candidates for a story, with the most relevant first.
struct StoryRanking<'a> {
    events: &'a [Event<'a>],
    /// The nodes that the finding names.
    nodes: &'a BTreeSet<String>,
    /// The times of the events that the story is about.
    landmarks: Vec<Time>,
}

impl StoryRanking<'_> {
    /// Returns the time between an event and the nearest landmark. It counts more before the first landmark, and if no
    /// named node took part.
    fn distance(&self, position: usize) -> Duration {
        let event = &self.events[position];
        let distances = self.landmarks.iter().map(|at| at.since(event.at).max(event.at.since(*at)));
        let mut distance = distances.min().unwrap_or_default();
        if self.landmarks.iter().all(|at| event.at < *at) {
            distance *= PENALTY;
        }
        distance += MIN_DISTANCE;
        if self.nodes.iter().any(|node| event.concerns(node)) { distance } else { distance * PENALTY }
    }

    /// The last change of the network before a landmark comes first, because it still holds there. The
    /// return of a node's clock or speed to normal comes last.
    fn faults(&self, evidence: &Evidence<'_>) -> Vec<usize> {
        let mut faults: Vec<_> =
            (0..self.events.len()).filter(|it| is_incident(&self.events[*it]) && !self.events[*it].is_marked).collect();
        let is_of_network = |it: &Event<'_>| matches!(&it.kind, EventKind::Incident { hosts, .. } if hosts.is_empty());
        let last_before = |at: &Time| self.events.iter().rposition(|it| it.at <= *at && is_of_network(it));
        let in_effect: Vec<_> = self.landmarks.iter().filter_map(last_before).collect();
        let mut minor_ends = BTreeSet::new();
        for (span, end) in evidence.faults().spans.ended() {
            if matches!(span.kind.family(), Family::Skew | Family::Slow) && !end.is_implicit {
                minor_ends.insert(evidence.journal.zero() + end.invoked.at);
            }
        }
        faults.sort_by_cached_key(|it| {
            (!in_effect.contains(it), minor_ends.contains(&self.events[*it].at), self.distance(*it))
        });
        faults
    }

    fn role_changes(&self) -> Vec<usize> {
        let mut changes = notable::role_changes(self.events);
        changes.sort_by_cached_key(|it| self.distance(*it));
        changes
    }

    /// A frequent type counts less, and so does each further message of a type, so
    /// that one election cannot fill the story.
    fn unusual_messages(&self, evidence: &Evidence<'_>, end: Time) -> Vec<usize> {
        let mut ranked = Vec::new();
        for notable::UnusualMessage { position, frequency } in notable::unusual_messages(evidence, self.events, end) {
            ranked.push((self.distance(position) * frequency.ilog2().max(1).pow(2), position));
        }
        ranked.sort_unstable();
        let mut counts = BTreeMap::new();
        for (distance, position) in &mut ranked {
            let count = counts.entry(self.events[*position].message().map(|it| &it.header.kind)).or_insert(0_u32);
            *count += 1;
            *distance = distance.saturating_mul(count.saturating_pow(2));
        }
        ranked.sort_unstable();
        ranked.into_iter().map(|(_, position)| position).collect()
    }
}
