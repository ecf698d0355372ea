//! Counts what each server sends during one period, and finds the nodes that have fallen silent.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use gossip_gloomers_runtime::time::Time;
use serde::{Deserialize, Serialize};

use super::body;
use crate::network::{Link, Message, Network, micros};

/// The maximum number of pairs of a link and a type, which is enough for 25 nodes with a dozen types. A period with
/// more has no summary.
pub(super) const MAX_STREAMS: usize = 8_000;
/// The maximum size of the last messages of all those pairs. A period with more has no summary either.
pub(super) const MAX_KEPT_BYTES: usize = 64 << 20;
/// Messages of one type are split by their flags only if that gives at most this many rows. More variants are data.
pub(super) const MAX_VARIANTS: usize = 3;
/// Rows are split by their receivers only if that gives at most this many rows, which fit on a screen.
pub(super) const MAX_SPLIT_ROWS: usize = 5;
/// The maximum number of rows of recurring messages. Rarer types are left out.
pub(super) const MAX_ROWS: usize = 8;

/// The traffic of a period. Times are in microseconds since the start of the history.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeriodTraffic {
    pub from_us: i64,
    pub to_us: i64,
    /// The messages that were still being sent in the second half of the period, the most frequent first.
    pub recurring: Vec<RecurringMessages>,
    /// The nodes that sent nothing to a server in that half, but had done so before.
    pub silent: Vec<SilentNodes>,
    /// The nodes that sent nothing to a server in the whole test.
    pub never_sent: Vec<String>,
}

/// The messages of one type on some links.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecurringMessages {
    pub senders: Vec<String>,
    pub receivers: Vec<String>,
    pub count: usize,
    pub last: QuotedMessage,
}

/// Nodes that fell silent after the same types of message. The messages are those of the last such node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SilentNodes {
    pub nodes: Vec<String>,
    pub last_output: QuotedMessage,
    /// The first message from a server that arrived after that output, with the time of its arrival.
    pub next_input: Option<QuotedMessage>,
}

/// A message with a shortened body. The journal may not have it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuotedMessage {
    pub id: u64,
    pub time_us: i64,
    pub src: String,
    pub dest: String,
    pub body: String,
    /// The body in the notation of a story. Earlier releases did not record it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub summary: Option<String>,
}

impl QuotedMessage {
    /// Returns the shortest form of the body that is known.
    pub fn short_body(&self) -> &str {
        self.summary.as_ref().unwrap_or(&self.body)
    }
}

#[derive(Debug, Clone)]
struct SeenMessage {
    id: u64,
    at: Time,
    link: Link,
    kind: Option<Rc<str>>,
    body: Rc<str>,
}

impl SeenMessage {
    fn of(link: Link, message: &Message, at: Time) -> Self {
        Self { id: message.id, at, link, kind: message.header.kind.clone(), body: Rc::clone(&message.body) }
    }

    fn error_code(&self) -> Option<i64> {
        if self.kind.as_deref() == Some("error") { body::error_code(&self.body) } else { None }
    }
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct StreamKey {
    link: Link,
    kind: Option<Rc<str>>,
    /// Errors with different codes count as different types.
    error_code: Option<i64>,
}

/// The messages of one type on one link.
#[derive(Debug)]
struct Stream {
    count: usize,
    last: SeenMessage,
}

/// The last message of a server, whether or not it was sent within the period.
#[derive(Debug, Clone)]
struct LastOutput {
    message: SeenMessage,
    next_input: Option<SeenMessage>,
}

#[derive(Debug, Default)]
pub(crate) struct PeriodCounter {
    /// The start of the period, while one is being counted.
    start: Option<Time>,
    streams: BTreeMap<StreamKey, Stream>,
    /// The size of the streams' last messages.
    pub(super) kept_bytes: usize,
    /// Indexed by server.
    last_outputs: Vec<Option<LastOutput>>,
}

impl PeriodCounter {
    /// Begins a period, in place of any earlier one.
    pub(crate) fn begin(&mut self, now: Time) {
        self.start = Some(now);
        self.streams.clear();
        self.kept_bytes = 0;
    }

    pub(super) fn on_sent(&mut self, link: Link, message: &Message) {
        let seen = SeenMessage::of(link, message, message.sent);
        if self.start.is_some() {
            self.add_to_stream(seen.clone());
        }
        if self.last_outputs.len() <= link.from {
            self.last_outputs.resize(link.from + 1, None);
        }
        self.last_outputs[link.from] = Some(LastOutput { message: seen, next_input: None });
    }

    fn add_to_stream(&mut self, last: SeenMessage) {
        let key = StreamKey { link: last.link, kind: last.kind.clone(), error_code: last.error_code() };
        self.kept_bytes += last.body.len();
        if let Some(stream) = self.streams.get_mut(&key) {
            self.kept_bytes -= stream.last.body.len();
            stream.count += 1;
            stream.last = last;
        } else {
            self.streams.insert(key, Stream { count: 1, last });
        }
        if self.streams.len() > MAX_STREAMS || self.kept_bytes > MAX_KEPT_BYTES {
            self.start = None;
        }
    }

    pub(super) fn on_received(&mut self, link: Link, message: &Message, now: Time) {
        if let Some(Some(output)) = self.last_outputs.get_mut(link.to)
            && output.next_input.is_none()
        {
            output.next_input = Some(SeenMessage::of(link, message, now));
        }
    }

    fn last_output(&self, server: usize) -> Option<&LastOutput> {
        self.last_outputs.get(server)?.as_ref()
    }

    /// Returns the most frequent kinds of message that were still being sent at `time` or later, by the nodes that are
    /// not `cut_off` and by the services.
    fn recurring_since(&self, time: Time, cut_off: &[usize], quoter: &Quoter<'_>) -> Vec<RecurringMessages> {
        let is_active = |stream: &&Stream| stream.last.at >= time && !cut_off.contains(&stream.last.link.from);
        let active_streams: Vec<_> = self.streams.values().filter(is_active).collect();

        let mut rows: Vec<_> = fold_streams(&active_streams).iter().map(|group| quoter.recurring(group)).collect();
        rows.sort_by_key(|row| Reverse(row.count));
        rows.truncate(MAX_ROWS);
        rows
    }

    /// Returns the `nodes` whose last message was sent before `time`, grouped by the types of that message and of their
    /// next input.
    fn silent_since(&self, time: Time, nodes: &[usize], quoter: &Quoter<'_>) -> Vec<SilentNodes> {
        let last_outputs = nodes.iter().filter_map(|node| self.last_output(*node));
        let old_outputs: Vec<_> = last_outputs.filter(|output| output.message.at < time).collect();

        let groups = group_by(&old_outputs, |output| {
            let input_kind = output.next_input.as_ref().map(|input| &input.kind);
            (&output.message.kind, input_kind)
        });
        groups.iter().map(|group| quoter.silent(group)).collect()
    }
}

impl Network {
    /// Sums up the current period without the messages of the nodes that are `cut_off`. The history starts at
    /// `zero`. Returns `None` if there is no period, or if the other nodes never sent a message to a server.
    pub(crate) fn period_traffic(
        &self,
        node_count: usize,
        cut_off: &[usize],
        zero: Time,
        now: Time,
    ) -> Option<PeriodTraffic> {
        let period = &self.summary.period;
        let start = period.start?;
        let quoter = Quoter { network: self, zero };

        // A message recurs if it is still sent in the second half of the period. A node without one there is silent.
        let middle = start + now.since(start) / 2;
        let recurring = period.recurring_since(middle, cut_off, &quoter);

        // A service is silent unless it is asked, so only the silence of nodes is reported.
        let nodes: Vec<usize> = (0..node_count).filter(|node| !cut_off.contains(node)).collect();
        let silent = period.silent_since(middle, &nodes, &quoter);
        if recurring.is_empty() && silent.is_empty() {
            return None;
        }

        let never_sent = quoter.names(nodes.into_iter().filter(|node| period.last_output(*node).is_none()));
        Some(PeriodTraffic { from_us: quoter.us(start), to_us: quoter.us(now), recurring, silent, never_sent })
    }
}

/// Groups the streams by their type and by the flags of their last messages. If there is room, also separates those of
/// different receivers, where one row would suggest links that had no such message.
fn fold_streams<'a>(streams: &[&'a Stream]) -> Vec<Vec<&'a Stream>> {
    let mut by_flags = Vec::new();
    for group in group_by(streams, |it| (&it.last.kind, it.last.error_code())) {
        let variants = group_by(&group, |it| body::flags(&it.last.body));
        if variants.len() <= MAX_VARIANTS {
            by_flags.extend(variants);
        } else {
            by_flags.push(group);
        }
    }

    let mut by_receiver = Vec::new();
    for group in &by_flags {
        if connects_all_pairs(group) {
            by_receiver.push(group.clone());
        } else {
            by_receiver.extend(group_by(group, |it| it.last.link.to));
        }
    }
    if by_receiver.len() > MAX_SPLIT_ROWS { by_flags } else { by_receiver }
}

/// Returns whether each sender among the streams has one to each of their other receivers.
fn connects_all_pairs(streams: &[&Stream]) -> bool {
    let links: BTreeSet<_> = streams.iter().map(|it| it.last.link).collect();
    let receivers: BTreeSet<_> = links.iter().map(|link| link.to).collect();
    let reaches_all = |from| receivers.iter().all(|&to| to == from || links.contains(&Link { from, to }));
    links.iter().all(|link| reaches_all(link.from))
}

/// Groups the items that have equal keys, in the order of their first appearance.
fn group_by<'a, T, K: PartialEq>(items: &[&'a T], key_of: impl Fn(&'a T) -> K) -> Vec<Vec<&'a T>> {
    let mut groups: Vec<(K, Vec<&T>)> = Vec::new();
    for &item in items {
        let key = key_of(item);
        match groups.iter_mut().find(|(other, _)| *other == key) {
            Some((_, members)) => members.push(item),
            None => groups.push((key, vec![item])),
        }
    }
    groups.into_iter().map(|(_, members)| members).collect()
}

/// Converts the counter's records to the names and times of a report.
struct Quoter<'a> {
    network: &'a Network,
    zero: Time,
}

impl Quoter<'_> {
    fn us(&self, time: Time) -> i64 {
        micros(time) - micros(self.zero)
    }

    fn names(&self, servers: impl Iterator<Item = usize>) -> Vec<String> {
        let distinct: BTreeSet<_> = servers.collect();
        distinct.into_iter().map(|server| self.network.name(server).to_string()).collect()
    }

    fn message(&self, SeenMessage { id, at, link, body, .. }: &SeenMessage) -> QuotedMessage {
        let [src, dest] = [link.from, link.to].map(|server| self.network.name(server).to_string());
        QuotedMessage {
            id: *id,
            time_us: self.us(*at),
            src,
            dest,
            body: body::quote(body, ", "),
            summary: body::summary(body),
        }
    }

    fn recurring(&self, streams: &[&Stream]) -> RecurringMessages {
        let latest = streams.iter().max_by_key(|it| it.last.id).expect("a group has a member");
        RecurringMessages {
            senders: self.names(streams.iter().map(|it| it.last.link.from)),
            receivers: self.names(streams.iter().map(|it| it.last.link.to)),
            count: streams.iter().map(|it| it.count).sum(),
            last: self.message(&latest.last),
        }
    }

    fn silent(&self, outputs: &[&LastOutput]) -> SilentNodes {
        let latest = outputs.iter().max_by_key(|it| it.message.id).expect("a group has a member");
        SilentNodes {
            nodes: self.names(outputs.iter().map(|it| it.message.link.from)),
            last_output: self.message(&latest.message),
            next_input: latest.next_input.as_ref().map(|input| self.message(input)),
        }
    }
}
