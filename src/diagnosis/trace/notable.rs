//! Finds the events that stand out from the routine of a run. Each function returns positions in the list of events.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use gossip_gloomers_runtime::time::{Duration, Time};
use gossip_gloomers_simulator::cluster::facts::{NodeRole, reported_role};

use super::event::{Event, EventKind};
use crate::evidence::Evidence;

/// A message is unusual if its link has not carried its type for this time, and for this many of its usual gaps.
const MIN_SILENCE: Duration = Duration::from_secs(1);
const MIN_GAPS: u32 = 5;
/// A message is also unusual if its link carries its type at most this often.
const MAX_RARE: usize = 2;

/// A request that is younger than this at the time of the failure may simply be in progress.
const MIN_WAIT: Duration = Duration::from_millis(500);

/// Returns the lines of stderr with which a node reported another role than before.
pub(super) fn role_changes(events: &[Event<'_>]) -> Vec<usize> {
    let (mut roles, mut changes) = (BTreeMap::new(), Vec::new());
    for (position, event) in events.iter().enumerate() {
        if let EventKind::Log { host, line, .. } = event.kind
            && let Some(NodeRole { node, role }) = reported_role(host, line)
            && roles.insert(node, role.clone()) != Some(role)
        {
            changes.push(position);
        }
    }
    changes
}

/// A message that its link does not carry routinely.
pub(super) struct UnusualMessage {
    pub(super) position: usize,
    /// The number of messages of its type on its link.
    pub(super) frequency: usize,
}

/// Returns the unusual messages between servers that had arrived by the `end`.
pub(super) fn unusual_messages(evidence: &Evidence<'_>, events: &[Event<'_>], end: Time) -> Vec<UnusualMessage> {
    let mut series: BTreeMap<_, Vec<usize>> = BTreeMap::new();
    for (position, event) in events.iter().enumerate() {
        if let Some(it) = event.message()
            && evidence.is_between_servers(it)
            && it.arrivals().any(|at| at <= end)
        {
            series.entry((&it.src, &it.dest, it.header.kind_or_empty())).or_default().push(position);
        }
    }
    let mut unusual = Vec::new();
    for positions in series.into_values() {
        let gap = |pair: &[usize]| events[pair[1]].at.since(events[pair[0]].at);
        let mut gaps: Vec<_> = positions.windows(2).map(gap).collect();
        gaps.sort_unstable();
        // The usual gap of a series of heartbeats is short. Elections have no usual gap.
        let usual = gaps.get(gaps.len() / 2).copied().unwrap_or_default();
        let is_periodic = gaps.len() > MIN_GAPS as usize;
        let silence = if is_periodic { MIN_SILENCE.max(usual * MIN_GAPS) } else { MIN_SILENCE };
        let is_rare = positions.len() <= MAX_RARE;
        unusual.push(UnusualMessage { position: positions[0], frequency: positions.len() });
        for pair in positions.windows(2) {
            if is_rare || gap(pair) >= silence {
                unusual.push(UnusualMessage { position: pair[1], frequency: positions.len() });
            }
        }
    }
    unusual
}

/// Returns the requests that one of the `nodes` never answered, from the latest series that no success interrupts.
pub(super) fn unanswered_requests(
    evidence: &Evidence<'_>,
    events: &[Event<'_>],
    nodes: &BTreeSet<String>,
    end: Time,
) -> Vec<usize> {
    // A full journal may lack the reply.
    if evidence.journal.truncated_at().clients.is_some() {
        return Vec::new();
    }
    let mut replies = HashMap::new();
    for reply in evidence.journal.records().iter().chain(evidence.journal.ignored_messages()) {
        if evidence.is_client(&reply.dest) {
            replies.insert((&reply.dest, &reply.header.in_reply_to), reply);
        }
    }
    let (mut series, mut silent_node) = (Vec::new(), None);
    for (position, event) in events.iter().enumerate().rev() {
        let Some(request) = event.message().filter(|it| evidence.is_client(&it.src) && it.has_arrived()) else {
            continue;
        };
        if !nodes.contains(&*request.dest) || silent_node.is_some_and(|node| node != &request.dest) {
            continue;
        }
        match replies.get(&(&request.src, &request.header.msg_id)) {
            None if end.since(request.sent) >= MIN_WAIT => {
                series.push(position);
                silent_node = Some(&request.dest);
            }
            Some(reply) if silent_node.is_some() && reply.header.kind_or_empty() != "error" => break,
            Some(_) | None => {}
        }
    }
    series.reverse();
    series
}
