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

/// The way in which an event may be folded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum FoldRole {
    /// The event always has a row of its own.
    Pinned,
    /// A request of the final operations, which shares a row with those that say the same.
    FinalRequest,
    /// A reply to such a request. The shared row is that of the last reply, so that it follows the causes of all.
    FinalReply,
    Other,
}

/// How much is folded. Each level includes the previous one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Folding {
    /// The socket transfers of a link between two other events.
    Transfers,
    /// The repeats on each link, and in each host's log.
    PerLink,
    /// The repeats on all links, and in all logs.
    AcrossLinks,
}

/// The properties in which folded events agree.
#[derive(PartialEq, Eq, Hash)]
struct Likeness<'a> {
    role: FoldRole,
    link: Option<EventLink<'a>>,
    content: String,
    fates: Vec<&'static str>,
}

/// Returns the rows of the events, in order. `roles` has an entry for each event.
pub(super) fn fold(events: &[Event<'_>], roles: &[FoldRole], folding: Folding) -> Vec<Row> {
    let (mut groups, mut numbers) = (Vec::<Vec<usize>>::new(), HashMap::new());
    let mut stretch = 0;
    for (index, event) in events.iter().enumerate() {
        stretch += usize::from(!matches!(event.kind, EventKind::Transfer(_)));
        let number = likeness(event, roles[index], folding, stretch)
            .map_or(groups.len(), |likeness| *numbers.entry(likeness).or_insert(groups.len()));
        groups.resize_with(groups.len().max(number + 1), Vec::new);
        groups[number].push(index);
    }
    let mut rows = Vec::new();
    for mut group in groups {
        let (role, is_transfer) = (roles[group[0]], matches!(events[group[0]].kind, EventKind::Transfer(_)));
        if role == FoldRole::Other && !is_transfer && group.len() < MIN_REPEATS {
            rows.extend(group.into_iter().map(|shown| Row { shown, folded: Vec::new(), role }));
        } else {
            let shown = group.remove(if role == FoldRole::FinalReply { group.len() - 1 } else { 0 });
            rows.push(Row { shown, folded: group, role });
        }
    }
    rows.sort_by_key(|row| row.shown);
    rows
}

/// Returns what an event must share with others to be folded, or `None` if it is not folded. `stretch` numbers the
/// runs of transfers that no other event interrupts.
fn likeness<'a>(event: &Event<'a>, role: FoldRole, folding: Folding, stretch: usize) -> Option<Likeness<'a>> {
    let content = match event.kind {
        _ if role == FoldRole::Pinned => return None,
        EventKind::Transfer(record) => {
            let stretch = if folding == Folding::Transfers { stretch } else { 0 };
            format!("{stretch} {}", record.member("port").unwrap_or_default())
        }
        _ if role == FoldRole::Other && folding == Folding::Transfers => return None,
        EventKind::Message(record) => without_ids(record),
        EventKind::Log { line, .. } => line.replace(|letter: char| letter.is_ascii_digit(), ""),
        EventKind::LateArrival { .. } | EventKind::Operation { .. } | EventKind::Incident { .. } => return None,
    };
    let link = event.link().filter(|_| role == FoldRole::Other && folding < Folding::AcrossLinks);
    let fates = event.record().into_iter().flat_map(|record| &record.fates).map(|(_, fate)| fate.name()).collect();
    Some(Likeness { role, link, content, fates })
}

/// Returns a body without the fields that number messages.
fn without_ids(record: &MessageRecord) -> String {
    let body = record.full_body();
    let Ok(members) = json::members(&body) else { return body.to_string() };
    let members = members.iter().filter(|(name, _)| name != "msg_id" && name != "in_reply_to");
    members.flat_map(|(name, value)| [&**name, ":", value.get(), ","]).collect()
}
