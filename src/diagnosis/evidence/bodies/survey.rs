//! Collects what the messages of a run say about the clients' values: which field names which value, and when.

use std::collections::BTreeSet;

use foldhash::fast::FixedState;
use gossip_gloomers_runtime::time::Time;
use gossip_gloomers_simulator::network::MessageRecord;
use gossip_gloomers_simulator::services::Services;
use gossip_gloomers_simulator::workload::roles::{Role, Roles};

use super::TracedItem;
use crate::evidence::messages::is_service;
use crate::evidence::scalars::{KeyCandidate, Keying, Scalar, visit_scalars};

/// The number of replies with a long list that are searched, besides the last one of each node. Every read of a set
/// repeats the earlier ones, so searching all would take quadratic time.
const MAX_LONG_REPLIES: usize = 32;

/// With this many values, a text that holds them would vary in its length.
const MIN_VALUES_TO_JUDGE_TEXT: usize = 8;

/// The key, and the key's path, of a value that has none. Comparing empty strings is slow with AVX-512.
const NO_KEY: &str = "none";

type HashMap<K, V> = std::collections::HashMap<K, V, FixedState>;

/// The position of an item in [`ClientValues`].
pub(super) type ItemId = usize;
/// A number for each service and each node. The services come first.
pub(super) type HostId = usize;

/// A point in a run. Within one instant, the IDs of the messages give the order, and a client comes before all of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RunMoment {
    pub(super) time: Time,
    message: Option<u64>,
}

impl RunMoment {
    fn of_sending(record: &MessageRecord) -> Self {
        Self { time: record.sent, message: Some(record.id) }
    }

    fn of_arrival(record: &MessageRecord) -> Option<Self> {
        Some(Self { time: record.arrivals().min()?, message: Some(record.id) })
    }
}

/// The first moment at which something happened to an item on a host, such as its arrival.
#[derive(Debug, Clone, Default)]
pub(super) struct FirstMoments {
    /// A row for each host, which ends with its last item. Most hosts get most items.
    rows: Vec<Vec<Option<RunMoment>>>,
}

impl FirstMoments {
    pub(super) fn add(&mut self, host: HostId, item: ItemId, moment: RunMoment) {
        if self.rows.len() <= host {
            self.rows.resize(host + 1, Vec::new());
        }
        let row = &mut self.rows[host];
        if row.len() <= item {
            row.resize(item + 1, None);
        }
        row[item] = Some(row[item].map_or(moment, |first| first.min(moment)));
    }

    pub(super) fn get(&self, host: HostId, item: ItemId) -> Option<RunMoment> {
        *self.rows.get(host)?.get(item)?
    }

    pub(super) fn is_before(&self, host: HostId, item: ItemId, moment: RunMoment) -> bool {
        self.get(host, item).is_some_and(|first| first < moment)
    }

    pub(super) fn count(&self) -> usize {
        self.rows.iter().flatten().flatten().count()
    }

    /// Returns whether each of these moments follows one of `causes` for the same host and item.
    pub(super) fn all_follow(&self, causes: &Self) -> bool {
        self.rows.iter().enumerate().all(|(host, row)| {
            row.iter().enumerate().all(|(item, moment)| moment.is_none_or(|it| causes.is_before(host, item, it)))
        })
    }
}

/// The values that clients sent.
#[derive(Debug)]
pub(crate) struct ClientValues {
    hosts: HashMap<String, HostId>,
    pub(super) keying: Keying,
    items: Vec<TracedItem>,
    /// The ID of each item, by its key and its value.
    ids: HashMap<String, HashMap<String, ItemId>>,
    /// When a client first sent each item to each node.
    pub(super) given: FirstMoments,
}

impl ClientValues {
    pub(crate) fn new(nodes: &[String]) -> Self {
        let names = Services::NAMES.into_iter().map(str::to_owned).chain(nodes.iter().cloned());
        Self {
            hosts: names.zip(0..).collect(),
            keying: Keying::Unkeyed,
            items: Vec::new(),
            ids: HashMap::default(),
            given: FirstMoments::default(),
        }
    }

    /// Records an item that a client sent to a node.
    pub(crate) fn add(&mut self, node: &str, item: TracedItem, sent: Time) {
        if item.key.is_some() {
            self.keying = Keying::Keyed;
        }
        let of_key = self.ids.entry(item.key.as_deref().unwrap_or(NO_KEY).to_owned()).or_default();
        let id = *of_key.entry(item.value.clone()).or_insert(self.items.len());
        if id == self.items.len() {
            self.items.push(item);
        }
        self.given.add(self.host(node), id, RunMoment { time: sent, message: None });
    }

    /// Records every value in requests that come from a scenario rather than the workload.
    pub(crate) fn add_scenario<'a>(&mut self, roles: &Roles, requests: impl Iterator<Item = &'a MessageRecord>) {
        for request in requests {
            visit_scalars(roles, self.keying, request, &mut |scalar| {
                for key in scalar.keys() {
                    let item = TracedItem { key: key.map(|key| key.text.clone()), value: scalar.text.to_owned() };
                    self.add(&request.dest, item, request.sent);
                }
            });
        }
    }

    /// Records the further nodes that the `requests` of clients took a known value to. A node may pass a request on
    /// with the client as its sender.
    pub(crate) fn add_receivers<'a>(&mut self, roles: &Roles, requests: impl Iterator<Item = &'a MessageRecord>) {
        for request in requests.filter(|request| request.header.has_payload) {
            for item in self.items_in(roles, request) {
                self.given.add(self.host(&request.dest), item, RunMoment { time: request.sent, message: None });
            }
        }
    }

    /// Returns the ID of a service or a node. All other names share one further ID.
    fn host(&self, name: &str) -> HostId {
        self.hosts.get(name).copied().unwrap_or(self.hosts.len())
    }

    fn item(&self, key: Option<&KeyCandidate>, value: &str) -> Option<ItemId> {
        self.ids.get(key.map_or(NO_KEY, |key| &key.text))?.get(value).copied()
    }

    /// Returns for each item the one of the same key whose number is lower by one, if a client sent it.
    pub(super) fn predecessors(&self) -> Vec<Option<ItemId>> {
        let predecessor = |TracedItem { key, value }: &TracedItem| {
            let number = value.parse::<u64>().ok()?.checked_sub(1)?;
            self.ids[key.as_deref().unwrap_or(NO_KEY)].get(&number.to_string()).copied()
        };
        self.items.iter().map(predecessor).collect()
    }

    /// Returns the items in any field of a message that may hold values.
    fn items_in(&self, roles: &Roles, record: &MessageRecord) -> Vec<ItemId> {
        let mut items = Vec::new();
        visit_scalars(roles, self.keying, record, &mut |scalar| {
            items.extend(scalar.keys().filter_map(|key| self.item(key, scalar.text)));
        });
        items
    }

    /// Returns when each node showed an item in one of the `replies` to clients. A node may have shown it earlier, in
    /// a long list that is skipped.
    pub(super) fn shown_in(&self, roles: &Roles, replies: &[&MessageRecord]) -> FirstMoments {
        let step = replies.iter().filter(|reply| reply.array.is_some()).count() / MAX_LONG_REPLIES + 1;
        let mut later_lists: HashMap<HostId, usize> = HashMap::default();
        let mut shown = FirstMoments::default();
        for reply in replies.iter().rev().filter(|reply| reply.header.has_payload) {
            let node = self.host(&reply.src);
            if reply.array.is_some() {
                let later = later_lists.entry(node).or_default();
                let is_skipped = !later.is_multiple_of(step);
                *later += 1;
                if is_skipped {
                    continue;
                }
            }
            for item in self.items_in(roles, reply) {
                shown.add(node, item, RunMoment::of_sending(reply));
            }
        }
        shown
    }

    /// Returns whether a scalar is a string other than a number, a member's name or a host's name.
    fn is_free_text(&self, scalar: &Scalar<'_>) -> bool {
        let Some(text) = scalar.text.strip_circumfix('"', '"') else { return false };
        !scalar.is_name() && !self.hosts.contains_key(text)
    }
}

/// The messages in which one server named an item to another, in one field.
#[derive(Debug)]
pub(super) struct Mention {
    pub(super) item: ItemId,
    pub(super) src: HostId,
    pub(super) dest: HostId,
    /// When the first of the messages was sent.
    pub(super) sent: RunMoment,
    /// When the first of them arrived.
    pub(super) arrival: Option<RunMoment>,
    /// The last instant before `sent` at which the sender had sent a message of this type to the same receiver.
    pub(super) previous_message: Option<Time>,
    /// The ID of the last of the messages.
    last_message: u64,
}

/// The messages of one type from one server to another.
struct MessageStream {
    src: HostId,
    dest: HostId,
    /// The instant of the latest message, and the last earlier instant that had one.
    latest: Time,
    previous: Option<Time>,
}

/// The scalars at one path. If values have keys, each place that may hold their key makes a field of its own.
#[derive(Debug, Default)]
pub(super) struct Field {
    pub(super) message_type: Option<String>,
    pub(super) path: String,
    pub(super) key_path: String,
    /// Whether the workload's protocol defines the path as holding values.
    pub(super) is_defined: bool,
    pub(super) scalars: usize,
    /// The number of `scalars` that no client sent at any time.
    pub(super) unknown: usize,
    /// The largest number of scalars in one message.
    pub(super) longest: usize,
    /// Whether any message has the same item twice here.
    pub(super) repeats: bool,
    /// The shortest and the longest free text, if there is any.
    text_lengths: Option<(usize, usize)>,
    pub(super) mentions: Vec<Mention>,
    /// The position in `mentions` for each sender, receiver and item.
    positions: HashMap<(HostId, HostId, ItemId), usize>,
    /// The ID of the last message, and the number of its scalars so far.
    last_message: Option<u64>,
    last_length: usize,
}

impl Field {
    fn new(record: &MessageRecord, scalar: &Scalar<'_>, key_path: &str) -> Self {
        Self {
            message_type: record.kind(),
            path: scalar.path.to_owned(),
            key_path: key_path.to_owned(),
            is_defined: scalar.role == Some(Role::Values),
            ..Self::default()
        }
    }

    fn add_text(&mut self, length: usize) {
        let (shortest, longest) = self.text_lengths.unwrap_or((length, length));
        self.text_lengths = Some((shortest.min(length), longest.max(length)));
    }

    /// Returns whether the field has text that may hold values. An ID or a timestamp keeps about the same length.
    fn may_encode(&self, values: &ClientValues) -> bool {
        let Some((shortest, longest)) = self.text_lengths else { return false };
        values.items.len() < MIN_VALUES_TO_JUDGE_TEXT || longest >= 2 * shortest
    }

    /// Adds a scalar of a message. `item` is the client's value that it spells, if there is one.
    fn add(&mut self, record: &MessageRecord, stream: &MessageStream, item: Option<ItemId>) {
        self.scalars += 1;
        if self.last_message != Some(record.id) {
            self.last_message = Some(record.id);
            self.last_length = 0;
        }
        self.last_length += 1;
        self.longest = self.longest.max(self.last_length);

        match item {
            Some(item) => self.add_mention(record, stream, item),
            None => self.unknown += 1,
        }
    }

    fn add_mention(&mut self, record: &MessageRecord, stream: &MessageStream, item: ItemId) {
        let arrival = RunMoment::of_arrival(record);
        if let Some(&position) = self.positions.get(&(stream.src, stream.dest, item)) {
            let mention = &mut self.mentions[position];
            self.repeats |= mention.last_message == record.id;
            mention.last_message = record.id;
            mention.arrival = mention.arrival.into_iter().chain(arrival).min();
            return;
        }

        self.positions.insert((stream.src, stream.dest, item), self.mentions.len());
        self.mentions.push(Mention {
            item,
            src: stream.src,
            dest: stream.dest,
            sent: RunMoment::of_sending(record),
            arrival,
            previous_message: stream.previous,
            last_message: record.id,
        });
    }

    /// Adds the arrival of each mention to the `arrivals`.
    pub(super) fn add_arrivals_to(&self, arrivals: &mut FirstMoments) {
        for mention in &self.mentions {
            if let Some(arrival) = mention.arrival {
                arrivals.add(mention.dest, mention.item, arrival);
            }
        }
    }
}

/// The fields of all messages between servers.
pub(super) struct Survey {
    pub(super) fields: Vec<Field>,
    /// The types of message that may hold a value in any form, because of their text or as a service's reply.
    pub(super) opaque_types: BTreeSet<String>,
}

impl Survey {
    /// Reads the `records` between the servers, which must be in send order.
    pub(super) fn of(roles: &Roles, records: &[&MessageRecord], values: &ClientValues) -> Self {
        let mut fields: Vec<Field> = Vec::new();
        let mut positions: HashMap<String, HashMap<String, usize>> = HashMap::default();
        let mut streams = HashMap::default();
        let mut opaque_types = BTreeSet::new();
        for &record in records {
            let [src, dest] = [&record.src, &record.dest].map(|name| values.host(name));
            let new_stream = MessageStream { src, dest, latest: record.sent, previous: None };
            let stream = streams.entry((src, dest, &record.header.kind)).or_insert(new_stream);
            if stream.latest != record.sent {
                stream.previous = Some(stream.latest);
                stream.latest = record.sent;
            }

            visit_scalars(roles, values.keying, record, &mut |scalar| {
                let is_free_text = values.is_free_text(scalar);
                for key in scalar.keys() {
                    let key_path = key.map_or(NO_KEY, |key| &key.path);
                    let known = positions.get(scalar.path).and_then(|by_key_path| by_key_path.get(key_path));
                    let position = known.copied().unwrap_or(fields.len());
                    if position == fields.len() {
                        positions.entry(scalar.path.to_owned()).or_default().insert(key_path.to_owned(), position);
                        fields.push(Field::new(record, scalar, key_path));
                    }
                    fields[position].add(record, stream, values.item(key, scalar.text));
                    if is_free_text {
                        fields[position].add_text(scalar.text.len());
                    }
                }
            });
            if is_service(&record.src) {
                opaque_types.extend(record.kind());
            }
        }

        let encoding = fields.iter().filter(|field| field.may_encode(values));
        opaque_types.extend(encoding.filter_map(|field| field.message_type.clone()));
        Self { fields, opaque_types }
    }
}
