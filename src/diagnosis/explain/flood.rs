//! Explains a flood: which message the nodes sent again and again.
//!
//! Copies of a message are indistinguishable, so the journal does not show which copy caused which. The explanation
//! shows a cycle of nodes, each of which sent a copy after it had received one. Without a cycle, it shows successive
//! messages on one link.

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};

use gossip_gloomers_checker::words::list;
use gossip_gloomers_simulator::network::MessageRecord;

use crate::evidence::Evidence;
use crate::excerpt::excerpt;
use crate::explain::requests::{error_text, message_step, message_step_with_suffix};
use crate::explain::{Explanation, ExplanationStep, Topic};

/// The number of copies from which one message is named. Otherwise the flood is described by its message type.
const MIN_COPIES: usize = 10;
/// The maximum number of the flood's copies before those that are shown. The replay for source lines runs up to them.
const MAX_SKIPPED: usize = 500;
/// The maximum number of characters quoted from a body.
const MAX_BODY: usize = 100;
/// Replies only follow a flood, unless they outnumber the other messages by more than this factor.
const MAX_REPLIES_PER_REQUEST: usize = 2;
/// The number of messages shown if they form no loop.
const EXAMPLE_COUNT: usize = 2;
/// The number of messages that one turn of a node's loop is assumed to have at most, such as a `read` and a `cas`. A
/// type is a part of the flood unless the most common type outnumbers it by more than this factor.
const MAX_TURN_LENGTH: usize = 3;

/// Explains the flood of a test, if there was one.
pub(super) fn explain(evidence: &Evidence<'_>) -> Option<Explanation> {
    if !evidence.setting.is_flooded && !evidence.setting.has_slow_flood {
        return None;
    }

    let flood = FloodMessages::find(evidence)?;
    let title = match &evidence.setting.endless_poll {
        Some(description) => description.clone(),
        None if evidence.is_truncated() => {
            format!("in the recorded part of the test, the nodes sent {}", flood.describe())
        }
        None => format!("the nodes sent {}", flood.describe()),
    };
    Some(Explanation::new(Topic::Flood, title, example_steps(evidence, &flood)))
}

/// Returns the messages from nodes to servers that may make up a flood. Replies are usually just a result of the
/// flood, so they are included only if they far outnumber the requests.
fn flood_candidates<'a>(evidence: &Evidence<'a>) -> Vec<&'a MessageRecord> {
    let sent: Vec<_> = evidence.server_messages().filter(|record| evidence.is_node(&record.src)).collect();
    let requests: Vec<_> = sent.iter().copied().filter(|record| !record.header.is_reply()).collect();
    let reply_count = sent.len() - requests.len();
    if reply_count > MAX_REPLIES_PER_REQUEST * requests.len() { sent } else { requests }
}

/// The messages that make up a flood.
struct FloodMessages<'a> {
    /// The copies of `repeated_body` if there is one, and otherwise all messages of the type. Never empty.
    messages: Vec<&'a MessageRecord>,
    repeated_body: Option<String>,
    message_type: Option<String>,
    /// The number of messages of the type, whatever their body.
    type_count: usize,
    /// The messages of each other type that is about as common. No list is empty.
    other_types: Vec<Vec<&'a MessageRecord>>,
}

impl<'a> FloodMessages<'a> {
    /// Finds the type that the nodes sent most often, and narrows it to one body if that has enough copies.
    fn find(evidence: &Evidence<'a>) -> Option<Self> {
        let candidates = flood_candidates(evidence);
        let (message_type, messages) = most_common(&candidates, MessageRecord::kind)?;
        let type_count = messages.len();
        let other_types = other_common_types(candidates, message_type.as_deref(), type_count);

        // The content of a message omits its long list, so messages with such lists may differ.
        let ((body, has_long_list), copies) = most_common(&messages, |it| (it.content(), it.array.is_some()))?;
        if has_long_list || copies.len() < MIN_COPIES {
            return Some(Self { messages, repeated_body: None, message_type, type_count, other_types });
        }
        Some(Self { messages: copies, repeated_body: Some(body), message_type, type_count, other_types })
    }

    /// Returns the words that follow "the nodes sent".
    fn describe(&self) -> String {
        let others = self.other_types.iter().map(|it| count_of_type(it.len(), it[0].kind().as_deref()));
        list(std::iter::once(self.describe_most_common()).chain(others))
    }

    fn describe_most_common(&self) -> String {
        let whole_type = count_of_type(self.type_count, self.message_type.as_deref());
        let (Some(body), []) = (&self.repeated_body, &self.other_types[..]) else { return whole_type };

        let copies = format!("{} {} times", excerpt(body, MAX_BODY, &[]), self.messages.len());
        if self.messages.len() < self.type_count { format!("{copies} (among {whole_type})") } else { copies }
    }
}

fn count_of_type(count: usize, message_type: Option<&str>) -> String {
    match message_type {
        Some(name) => format!("{count} messages of type `{name}`"),
        None => format!("{count} messages without a type"),
    }
}

/// Returns the `candidates` of each further type that is about as common as `top_type`, which has `top_count` of them.
fn other_common_types<'a>(
    mut candidates: Vec<&'a MessageRecord>,
    top_type: Option<&str>,
    top_count: usize,
) -> Vec<Vec<&'a MessageRecord>> {
    candidates.retain(|it| it.kind().as_deref() != top_type);
    let mut other_types = Vec::new();
    for _ in 1..MAX_TURN_LENGTH {
        let Some((message_type, messages)) = most_common(&candidates, MessageRecord::kind) else { break };
        if messages.len() < MIN_COPIES || MAX_TURN_LENGTH * messages.len() < top_count {
            break;
        }
        candidates.retain(|it| it.kind() != message_type);
        other_types.push(messages);
    }
    other_types
}

/// Shows a loop among the messages of a flood, or else successive messages on one link.
fn example_steps(evidence: &Evidence<'_>, flood: &FloodMessages<'_>) -> Vec<ExplanationStep> {
    let messages = &flood.messages;
    let times: Vec<_> = messages.iter().map(|message| evidence.us(message.sent)).collect();
    let later = &messages[first_shown(&times)..];
    // The later messages may have been held until the end of the test, so the earlier ones are searched as well.
    loop_steps(evidence, later)
        .or_else(|| loop_steps(evidence, messages))
        .unwrap_or_else(|| first_link_steps(evidence, later, &flood.other_types))
}

/// Shows the first message, followed by the next message of each of the `other_types` on the same link, or else by its
/// own successors there. Each step has the error that refused its message, if any.
fn first_link_steps(
    evidence: &Evidence<'_>,
    messages: &[&MessageRecord],
    other_types: &[Vec<&MessageRecord>],
) -> Vec<ExplanationStep> {
    let Some(&first) = messages.first() else { return Vec::new() };
    let mut shown = vec![first];
    for of_type in other_types {
        shown.extend(of_type.iter().find(|it| it.id > first.id && is_same_link(it, first)));
    }
    if shown.len() == 1 {
        shown = messages.iter().copied().filter(|it| is_same_link(it, first)).take(EXAMPLE_COUNT).collect();
    }
    shown.sort_by_key(|it| it.id);

    let mut steps = Vec::new();
    for message in shown {
        let refusal = match evidence.reply_to(message) {
            Some(reply) if reply.header.kind_or_empty() == "error" => {
                format!(", and refused with {}", error_text(reply))
            }
            Some(_) | None => String::new(),
        };
        steps.push(message_step_with_suffix(evidence, message, &refusal));
    }
    steps
}

fn is_same_link(one: &MessageRecord, other: &MessageRecord) -> bool {
    one.src == other.src && one.dest == other.dest
}

/// Returns whether `message` was sent after `earlier` had arrived. Within one instant, the IDs give the order.
fn follows_arrival(message: &MessageRecord, earlier: &MessageRecord) -> bool {
    message.id > earlier.id && earlier.arrivals().next().is_some_and(|arrived| message.sent >= arrived)
}

/// Returns the steps in which a node sends a message, receives a copy, and sends the message on the same link again.
fn loop_steps(evidence: &Evidence<'_>, messages: &[&MessageRecord]) -> Option<Vec<ExplanationStep>> {
    // A receiver that sends nothing is no part of the loop.
    let senders: HashSet<_> = messages.iter().map(|it| &it.src).collect();
    let first = *messages.iter().find(|it| it.has_arrived() && senders.contains(&it.dest))?;

    let copies = || messages.iter().copied().filter(|it| it.header.fingerprint == first.header.fingerprint);
    let cycle = find_cycle(first, copies())?;
    let received = cycle.last()?;
    let resent = copies().find(|it| is_same_link(it, first) && follows_arrival(it, received))?;

    let nodes: Vec<_> = cycle.iter().map(|it| &*it.src).chain([&*first.src]).collect();
    Some(vec![
        message_step(evidence, first),
        message_step_with_suffix(evidence, received, &format!(", which closed the cycle {}", nodes.join(" → "))),
        message_step(evidence, resent),
    ])
}

/// Returns the messages of the first cycle that starts with `first`. Each was sent after the one before had arrived.
/// The `copies` must be in the order in which they were sent.
fn find_cycle<'a>(
    first: &'a MessageRecord,
    copies: impl Iterator<Item = &'a MessageRecord>,
) -> Option<Vec<&'a MessageRecord>> {
    // For each node that the message has reached, the path by which it first did so.
    let mut paths = HashMap::from([(&first.dest, vec![first])]);
    for copy in copies.filter(|it| it.has_arrived()) {
        let Some(path) = paths.get(&copy.src) else { continue };
        let is_passed_on = path.last().is_some_and(|received| follows_arrival(copy, received));
        if !is_passed_on {
            continue;
        }
        let longer_path = [&path[..], &[copy]].concat();
        if copy.dest == first.src {
            return Some(longer_path);
        }
        paths.entry(&copy.dest).or_insert(longer_path);
    }
    None
}

/// Returns the index of the first message to show, given the send times of all, which must not be empty. The first
/// messages may be legitimate, so up to half of all are skipped.
fn first_shown(times: &[i64]) -> usize {
    let middle = times.len() / 2;
    // The first half of a flood takes about as long as the second, so much older messages are normal traffic.
    let half_duration = times[times.len() - 1] - times[middle];
    let earliest_onset = times[middle] - 2 * half_duration;
    let normal_count = times.partition_point(|time| *time < earliest_onset);
    middle.min(normal_count + MAX_SKIPPED)
}

/// Returns the most common key and the messages that have it. Ties go to the key that occurs first.
fn most_common<'a, K: Eq + std::hash::Hash>(
    messages: &[&'a MessageRecord],
    key: impl Fn(&MessageRecord) -> K,
) -> Option<(K, Vec<&'a MessageRecord>)> {
    let mut groups: HashMap<K, Vec<&MessageRecord>> = HashMap::new();
    for message in messages {
        groups.entry(key(message)).or_default().push(message);
    }
    groups.into_iter().max_by_key(|(_, group)| (group.len(), Reverse(group[0].id)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_examples_come_from_the_flood_and_not_from_the_heartbeats_before_it() {
        for heartbeats in [0, 3_000] {
            let times: Vec<i64> = (-heartbeats..0).map(|beat| beat * 100_000).chain(0..50_000).collect();
            assert_eq!(usize::try_from(times[first_shown(&times)]), Ok(MAX_SKIPPED));
        }
    }
}
