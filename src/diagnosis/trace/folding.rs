//! Folds the events that repeat each other into one row.

use std::collections::HashMap;

use gossip_gloomers_checker::json;
use gossip_gloomers_simulator::network::MessageRecord;

use super::event::{Event, EventKind, EventLink};

/// The number of occurrences from which a message or a log line is folded. Fewer are easier to read in full.
pub(super) const MIN_REPEATS: usize = 4;

/// A row of a trace.
#[derive(Debug)]
pub(super) struct Row {
    /// The index of the event that is shown.
    pub(super) shown: usize,
    /// The indices of the other events that the row stands for, in order.
    pub(super) folded: Vec<usize>,
    pub(super) role: FoldRole,
}

impl Row {
    /// Creates one row for a `group` of alike events, which must not be empty.
    fn for_group(mut group: Vec<usize>, role: FoldRole) -> Self {
        // Final replies are shown at the last one, so that their row follows every event that affected them.
        let representative = if role == FoldRole::FinalReply { group.len() - 1 } else { 0 };
        let shown = group.remove(representative);
        Self { shown, folded: group, role }
    }
}

/// The way in which an event may be folded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum FoldRole {
    /// The event always has a row of its own.
    Pinned,
    /// A request of the final operations, which shares a row with those that say the same.
    FinalRequest,
    /// A reply to such a request.
    FinalReply,
    Other,
}

/// How much is folded. Each level includes the previous one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Folding {
    /// The socket transfers of a link between two other events.
    Transfers,
    /// The repeats on each link, and in each host's log.
    PerLink,
    /// The repeats on all links, and in all logs.
    AcrossLinks,
}

/// The links whose events may share a row with an event.
enum FoldScope {
    OwnLink,
    AllLinks,
}

/// The properties in which folded events agree.
#[derive(PartialEq, Eq, Hash)]
struct Likeness<'a> {
    role: FoldRole,
    link: Option<EventLink<'a>>,
    content: String,
    fates: Vec<&'static str>,
}

/// Returns the rows of the events in order, with alike events sharing a row. `roles` has an entry for each event.
pub(super) fn fold(events: &[Event<'_>], roles: &[FoldRole], folding: Folding) -> Vec<Row> {
    let mut rows = Vec::new();
    for group in group_alike(events, roles, folding) {
        let first = group[0];
        let role = roles[first];
        let is_ordinary = role == FoldRole::Other && !events[first].is_transfer();
        if is_ordinary && group.len() < MIN_REPEATS {
            // A few repeats of a message or a log line are easier to read in full.
            rows.extend(group.into_iter().map(|shown| Row { shown, folded: Vec::new(), role }));
        } else {
            rows.push(Row::for_group(group, role));
        }
    }
    rows.sort_by_key(|row| row.shown);
    rows
}

/// Groups the indices of the events by [`Likeness`]. No group is empty, and the groups are in no particular order.
fn group_alike(events: &[Event<'_>], roles: &[FoldRole], folding: Folding) -> Vec<Vec<usize>> {
    let mut groups = Vec::new();
    let mut by_likeness: HashMap<_, Vec<usize>> = HashMap::new();
    let mut burst = 0;
    for (index, event) in events.iter().enumerate() {
        // The lightest folding joins only the transfers of one burst, which any other event ends.
        if folding == Folding::Transfers && !event.is_transfer() {
            burst += 1;
        }
        match likeness(event, roles[index], folding, burst) {
            Some(likeness) => by_likeness.entry(likeness).or_default().push(index),
            None => groups.push(vec![index]),
        }
    }
    groups.extend(by_likeness.into_values());
    groups
}

/// Returns what an event must share with others to be folded, or `None` if it is not folded. Transfers are alike only
/// within one `burst`.
fn likeness<'a>(event: &Event<'a>, role: FoldRole, folding: Folding, burst: usize) -> Option<Likeness<'a>> {
    let link = match fold_scope(event, role, folding)? {
        FoldScope::OwnLink => event.link(),
        FoldScope::AllLinks => None,
    };
    let content = comparable_content(event, burst)?;
    let fates = event.fates().iter().map(|(_, fate)| fate.name()).collect();
    Some(Likeness { role, link, content, fates })
}

/// Returns how widely an event is folded, or `None` if it keeps its own row.
const fn fold_scope(event: &Event<'_>, role: FoldRole, folding: Folding) -> Option<FoldScope> {
    match role {
        FoldRole::Pinned => None,
        FoldRole::FinalRequest | FoldRole::FinalReply => Some(FoldScope::AllLinks),
        FoldRole::Other => match folding {
            Folding::Transfers if event.is_transfer() => Some(FoldScope::OwnLink),
            Folding::Transfers => None,
            Folding::PerLink => Some(FoldScope::OwnLink),
            Folding::AcrossLinks => Some(FoldScope::AllLinks),
        },
    }
}

/// Returns a text that is equal for events that say the same, or `None` for a kind of event that is never folded.
fn comparable_content(event: &Event<'_>, burst: usize) -> Option<String> {
    let content = match event.kind {
        EventKind::Transfer(record) => format!("{burst} {}", record.member("port").unwrap_or_default()),
        EventKind::Message(record) => without_ids(record),
        // Lines that differ only in their numbers, such as timestamps, are alike.
        EventKind::Log { line, .. } => line.replace(|letter: char| letter.is_ascii_digit(), ""),
        EventKind::LateArrival { .. } | EventKind::Operation { .. } | EventKind::Incident { .. } => return None,
    };
    Some(content)
}

/// Returns a body without the fields that number messages.
fn without_ids(record: &MessageRecord) -> String {
    let body = record.full_body();
    let Ok(members) = json::members(&body) else { return body.to_string() };
    let members = members.iter().filter(|(name, _)| name != "msg_id" && name != "in_reply_to");
    members.flat_map(|(name, value)| [&**name, ":", value.get(), ","]).collect()
}
