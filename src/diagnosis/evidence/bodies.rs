//! Finds client values in message bodies, whatever protocol the program under test uses.
//!
//! A value may appear as a number, a string or an object key at any depth. Small numbers often mean something else, so
//! a JSON path such as `gossip.values[]` counts as a *value path* only if it passes three checks:
//!
//! - It almost always holds a value that a client had already sent.
//! - It is not a counter. A counter starts at 0 or 1, has no gaps, and ends well below the numbers at some other path.
//! - It does not hold deltas. Clients' values grow over time; if no path follows that growth, small repeating numbers
//!   are taken to be deltas.
//!
//! A value that belongs to a key, such as an entry in a log, matches only if that key is a sibling or an ancestor in
//! the JSON. A string that contains a JSON object or array is parsed and searched too.
//!
//! For messages defined by the workload or a service, the [`Roles`] specify what each field holds. For example, an
//! offset is neither a value nor a key.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_runtime::time::Time;
use gossip_gloomers_simulator::network::MessageRecord;
use gossip_gloomers_simulator::workload::roles::{Role, Roles};

use super::scalars::{Keying, Scalar, is_number, visit_scalars};
use crate::words::unquoted;

/// A value to trace, and its key if the workload has keys. Both are JSON text, except that a string key is unquoted so
/// that it also matches JSON object keys.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TracedItem {
    /// The key as text.
    pub key: Option<String>,
    /// The value as a JSON number or string.
    pub value: String,
}

impl TracedItem {
    /// Creates an item without a key.
    #[must_use]
    pub fn unkeyed(value: &Value) -> Self {
        Self { key: None, value: text_of(value) }
    }

    /// Creates an item that belongs to a key.
    #[must_use]
    pub fn keyed(key: &Value, value: &Value) -> Self {
        Self { key: Some(unquoted(key)), value: text_of(value) }
    }

    fn from_scalar(key: Option<&String>, scalar: &Scalar<'_>) -> Self {
        Self { key: key.cloned(), value: scalar.text.to_owned() }
    }
}

/// Returns a value as JSON text, treating a numeric string such as `"4"` as the number 4.
fn text_of(value: &Value) -> String {
    match value.as_str() {
        Some(text) if is_number(text) => text.to_owned(),
        Some(_) | None => value.to_json(),
    }
}

fn keying_of<'i>(mut items: impl Iterator<Item = &'i TracedItem>) -> Keying {
    if items.any(|item| item.key.is_some()) { Keying::Keyed } else { Keying::Unkeyed }
}

/// At a value path, at most one scalar in this many may be something that no client had sent yet.
const TOLERANCE: usize = 100;
/// One number lags behind another if their ratio is below this fraction, given as (numerator, denominator).
const LAG_THRESHOLD: (u64, u64) = (3, 4);

/// Other small numbers can be told apart from the clients' values only once some value has reached this size.
const MIN_JUDGED_VALUE: u64 = 8;
/// A path keeps up with the clients only if more than one number in this many is close to the newest client value.
const RECENT_RATIO: usize = 10;
/// A path keeps up with the clients only if at most one distinct number in this many is first sent by a node that had
/// not received it.
const UNRECEIVED_RATIO: usize = 4;

/// A path may hold deltas only if its numbers occur more often than this on average.
const DELTA_REPETITIONS: usize = 2;

/// Returns whether `number` lags well behind `other`.
const fn lags_behind(number: u64, other: u64) -> bool {
    let (numerator, denominator) = LAG_THRESHOLD;
    number * denominator < other * numerator
}

/// Statistics about the scalars at one path in one message type.
#[derive(Debug, Default)]
struct PathStats {
    /// The number of scalars that no client had sent yet.
    unknown: usize,
    seen: usize,
    distinct: BTreeSet<u64>,
    /// The number of distinct numbers whose first sender had not received them from a client or another node.
    unreceived: usize,
    non_numbers: usize,
    /// Whether the protocol defines this path as holding values.
    is_defined: bool,
    /// The count of numbers seen after the clients' values had reached [`MIN_JUDGED_VALUE`].
    judged: usize,
    /// The count of `judged` numbers that were close to the newest value.
    recent: usize,
    /// The index of the last message seen, and the last number in it.
    latest: Option<(usize, u64)>,
    /// Whether any message had more than one number at this path.
    is_list: bool,
    /// Whether any message had the same number twice in a row at this path.
    repeats: bool,
}

impl PathStats {
    /// Returns whether nearly every scalar was a value that a client had already sent.
    fn is_plausible(&self) -> bool {
        self.unknown * TOLERANCE <= self.seen
    }

    /// Returns whether the path holds only numbers, the smallest of which is 0 or 1.
    fn starts_low(&self) -> bool {
        self.non_numbers == 0 && matches!(self.distinct.first(), Some(0 | 1))
    }

    /// Returns whether the path counts up from 0 or 1 without gaps, and stops well below `largest_anywhere`.
    fn is_counter(&self, largest_anywhere: u64) -> bool {
        let (Some(&min), Some(&max)) = (self.distinct.first(), self.distinct.last()) else { return false };
        let is_consecutive = self.distinct.iter().copied().eq(min..=max);
        self.starts_low() && is_consecutive && lags_behind(max, largest_anywhere)
    }

    /// Counts a scalar of any type, and notes whether the protocol defines it as a value.
    fn add_scalar(&mut self, role: Option<Role>, is_client_value: bool) {
        self.seen += 1;
        self.is_defined = role == Some(Role::Values);
        if !is_client_value {
            self.unknown += 1;
        }
    }

    /// Records whether a number is close to `newest`, the largest value that clients had sent by then.
    fn judge_recency(&mut self, number: u64, newest: u64) {
        // A number cannot visibly lag while the clients' values are still small.
        if newest >= MIN_JUDGED_VALUE {
            self.judged += 1;
            if !lags_behind(number, newest) {
                self.recent += 1;
            }
        }
    }

    /// Records a number from a message. `was_received` returns whether the sender had received the number, and is
    /// called only for the number's first occurrence at this path.
    fn add_number(&mut self, message_index: usize, number: u64, was_received: impl FnOnce() -> bool) {
        // A second number in the same message shows that the path holds a list.
        if let Some((previous_index, previous_number)) = self.latest
            && previous_index == message_index
        {
            self.is_list = true;
            self.repeats |= previous_number == number;
        }
        self.latest = Some((message_index, number));

        let is_new = self.distinct.insert(number);
        if is_new && !was_received() {
            self.unreceived += 1;
        }
    }

    /// Returns whether the path keeps up with the clients: it holds recent values, sent by nodes that had received
    /// them.
    fn keeps_up(&self) -> bool {
        self.recent * RECENT_RATIO > self.judged && self.unreceived * UNRECEIVED_RATIO <= self.distinct.len()
    }

    /// Returns whether the path keeps repeating small numbers even though the clients have moved on to larger values. A
    /// list counts only if it repeats a number within one message, which a set of values would not do.
    fn holds_deltas(&self) -> bool {
        let is_repetitive = self.seen > DELTA_REPETITIONS * self.distinct.len();
        let may_be_set = self.is_list && !self.repeats;
        self.starts_low() && is_repetitive && !may_be_set && !self.keeps_up()
    }
}

/// The values that clients sent.
#[derive(Debug, Default)]
pub struct ClientValues<'a> {
    /// The time at which each item was first sent.
    items: HashMap<TracedItem, Time>,
    /// The time at which each number was first sent to each node.
    numbers: HashMap<(&'a str, u64), Time>,
}

impl<'a> ClientValues<'a> {
    /// Records an item that a client sent to a node.
    pub(super) fn add(&mut self, node: &'a str, item: TracedItem, sent: Time) {
        if let Ok(number) = item.value.parse() {
            self.add_receipt(node, number, sent);
        }
        self.items.entry(item).or_insert(sent);
    }

    fn add_receipt(&mut self, node: &'a str, number: u64, time: Time) {
        let earliest = self.numbers.entry((node, number)).or_insert(time);
        *earliest = time.min(*earliest);
    }

    /// Records every value in requests that come from a scenario rather than the workload.
    pub(super) fn add_requests(&mut self, roles: &Roles, requests: impl Iterator<Item = &'a MessageRecord>) {
        let keying = keying_of(self.items.keys());
        for request in requests {
            visit_scalars(roles, keying, request, &mut |scalar| match keying {
                Keying::Unkeyed => self.add(&request.dest, TracedItem::from_scalar(None, scalar), request.sent),
                Keying::Keyed => {
                    for key in scalar.keys() {
                        self.add(&request.dest, TracedItem::from_scalar(Some(key), scalar), request.sent);
                    }
                }
            });
        }
    }

    /// Returns whether a client had sent the scalar by `until`. If values have keys, any of its possible keys counts.
    fn was_scalar_sent(&self, scalar: &Scalar<'_>, keying: Keying, until: Time) -> bool {
        match keying {
            Keying::Unkeyed => self.was_sent(&TracedItem::from_scalar(None, scalar), until),
            Keying::Keyed => scalar.keys().any(|key| self.was_sent(&TracedItem::from_scalar(Some(key), scalar), until)),
        }
    }

    fn was_sent(&self, item: &TracedItem, until: Time) -> bool {
        self.items.get(item).is_some_and(|earliest| *earliest <= until)
    }

    fn was_received(&self, node: &str, number: u64, until: Time) -> bool {
        self.numbers.get(&(node, number)).is_some_and(|earliest| *earliest <= until)
    }

    /// Returns the running maximum of the numbers that have been recorded so far.
    pub(super) fn running_maximum(&self) -> RunningMaximum {
        let numbers = self.items.iter().filter_map(|(item, sent)| Some((*sent, item.value.parse().ok()?)));
        RunningMaximum::new(numbers.collect())
    }
}

/// The largest number that clients had sent by each time. It is 0 before the first number.
pub(super) struct RunningMaximum {
    by_time: Vec<(Time, u64)>,
}

impl RunningMaximum {
    /// Takes the numbers with their send times, in any order.
    fn new(mut numbers: Vec<(Time, u64)>) -> Self {
        numbers.sort_unstable();
        let mut by_time = Vec::with_capacity(numbers.len());
        let mut maximum = 0;
        for (sent, number) in numbers {
            maximum = maximum.max(number);
            by_time.push((sent, maximum));
        }
        Self { by_time }
    }

    fn at(&self, time: Time) -> u64 {
        let count = self.by_time.partition_point(|(sent, _)| *sent <= time);
        self.by_time[..count].last().map_or(0, |(_, maximum)| *maximum)
    }

    fn at_end(&self) -> u64 {
        self.by_time.last().map_or(0, |(_, maximum)| *maximum)
    }
}

/// Gathers the statistics of every path in the messages, which must be in send order.
fn path_statistics<'a>(
    roles: &Roles,
    records: impl Iterator<Item = &'a MessageRecord>,
    client_values: ClientValues<'a>,
    workload_maximum: &RunningMaximum,
) -> BTreeMap<String, PathStats> {
    let keying = keying_of(client_values.items.keys());
    let mut survey = PathSurvey { keying, client_values, paths: BTreeMap::new() };
    for (index, record) in records.enumerate() {
        let message = SurveyedMessage {
            index,
            record,
            arrival: record.arrivals().next(),
            newest_value: workload_maximum.at(record.sent),
        };
        visit_scalars(roles, keying, record, &mut |scalar| survey.add_scalar(&message, scalar));
    }
    survey.paths
}

/// A message, with the facts that apply to all of its scalars.
struct SurveyedMessage<'a> {
    index: usize,
    record: &'a MessageRecord,
    arrival: Option<Time>,
    /// The largest value that clients had sent by the time of the message.
    newest_value: u64,
}

/// The state of a pass over the messages that gathers the statistics of their paths.
struct PathSurvey<'a> {
    keying: Keying,
    client_values: ClientValues<'a>,
    paths: BTreeMap<String, PathStats>,
}

impl<'a> PathSurvey<'a> {
    /// Adds a scalar to the statistics of its path. A number that may be a value is also recorded as received,
    /// so that its receiver can pass it on.
    fn add_scalar(&mut self, message: &SurveyedMessage<'a>, scalar: &Scalar<'_>) {
        let MessageRecord { src, dest, sent, .. } = message.record;
        // `entry` alone would allocate a key for every scalar.
        let stats = match self.paths.get_mut(scalar.path) {
            Some(stats) => stats,
            None => self.paths.entry(scalar.path.to_owned()).or_default(),
        };
        let is_client_value = self.client_values.was_scalar_sent(scalar, self.keying, *sent);
        stats.add_scalar(scalar.role, is_client_value);

        let Ok(number) = scalar.text.parse() else {
            stats.non_numbers += 1;
            return;
        };
        stats.add_number(message.index, number, || self.client_values.was_received(src, number, *sent));
        stats.judge_recency(number, message.newest_value);
        if stats.is_plausible()
            && let Some(arrival) = message.arrival
        {
            self.client_values.add_receipt(dest, number, arrival);
        }
    }
}

/// Removes the paths that hold counters or deltas, unless the protocol defines them as holding values.
fn remove_lookalikes(paths: &mut BTreeMap<String, PathStats>) {
    let largest = paths.values().filter_map(|stats| stats.distinct.last()).max().copied().unwrap_or_default();
    // Deltas are suspected only if no path follows the growth of the clients' values.
    let may_send_deltas = !paths.values().any(PathStats::keeps_up);
    paths.retain(|_, stats| {
        let is_lookalike = stats.is_counter(largest) || (may_send_deltas && stats.holds_deltas());
        stats.is_defined || !is_lookalike
    });
}

/// The paths that hold values. A path is a message type followed by a location in the body, such as `gossip.values[]`.
#[derive(Debug, Clone)]
pub struct ValuePaths {
    roles: Roles,
    paths: BTreeSet<String>,
}

impl ValuePaths {
    /// Infers the JSON paths at which messages between servers carry the clients' values. A path that only seems to do
    /// so, such as a counter or a delta, is rejected by its statistics.
    pub(super) fn infer<'a>(
        roles: Roles,
        records: impl Iterator<Item = &'a MessageRecord>,
        client_values: ClientValues<'a>,
        workload_maximum: &RunningMaximum,
    ) -> Self {
        let mut paths = path_statistics(&roles, records, client_values, workload_maximum);
        paths.retain(|_, stats| stats.is_plausible());

        if workload_maximum.at_end() < MIN_JUDGED_VALUE {
            // The clients' values are too small to tell from counters by their size. So only reject a path if a node
            // sent a number in it that the node had never received.
            paths.retain(|_, stats| stats.is_defined || stats.unreceived == 0);
        } else {
            remove_lookalikes(&mut paths);
        }
        Self { roles, paths: paths.into_keys().collect() }
    }

    /// Returns whether no value path was found.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.paths.is_empty()
    }

    /// Returns whether messages of this type hold values.
    pub(crate) fn has_message_type(&self, kind: &str) -> bool {
        self.paths.iter().any(|path| path.strip_prefix(kind).is_some_and(|rest| rest.starts_with('.')))
    }

    /// Returns, for each item, the indices of the messages that carry it. Makes a single pass over the messages.
    #[must_use]
    pub fn carriers<'a>(
        &self,
        records: impl Iterator<Item = &'a MessageRecord>,
        items: &[TracedItem],
    ) -> Vec<Vec<usize>> {
        let keying = keying_of(items.iter());
        let lookup = ItemLookup::new(items);
        let mut carriers = vec![Vec::new(); items.len()];
        for (message_index, record) in records.enumerate().filter(|(_, record)| lookup.may_occur_in(record)) {
            visit_scalars(&self.roles, keying, record, &mut |scalar| {
                for item_index in lookup.indices_of(scalar, &self.paths) {
                    let is_listed = carriers[item_index].last() == Some(&message_index);
                    if !is_listed {
                        carriers[item_index].push(message_index);
                    }
                }
            });
        }
        carriers
    }
}

/// The items to search for, indexed by their values.
struct ItemLookup<'a> {
    items: &'a [TracedItem],
    indices_by_value: HashMap<&'a str, Vec<usize>>,
}

impl<'a> ItemLookup<'a> {
    fn new(items: &'a [TracedItem]) -> Self {
        let mut indices_by_value: HashMap<&str, Vec<usize>> = HashMap::new();
        for (index, item) in items.iter().enumerate() {
            indices_by_value.entry(&item.value).or_default().push(index);
        }
        Self { items, indices_by_value }
    }

    /// Returns whether a message may carry any of the items, without parsing its body.
    fn may_occur_in(&self, record: &MessageRecord) -> bool {
        // A long array is stored outside the body, where a text search cannot see it.
        record.array.is_some() || self.indices_by_value.keys().any(|value| mentions(&record.body, value))
    }

    /// Returns the indices of the items that match a scalar in value and key. A scalar outside `value_paths` has none.
    fn indices_of(&self, scalar: &Scalar<'_>, value_paths: &BTreeSet<String>) -> impl Iterator<Item = usize> {
        let candidates = match self.indices_by_value.get(scalar.text) {
            Some(indices) if value_paths.contains(scalar.path) => indices.as_slice(),
            Some(_) | None => &[],
        };
        candidates.iter().copied().filter(|&index| self.items[index].key.as_ref().is_none_or(|key| scalar.has_key(key)))
    }
}

/// Returns whether a body may contain the value. This cheap prefilter allows for strings that are escaped differently.
fn mentions(body: &str, value: &str) -> bool {
    match value.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
        Some(string) => body.contains(string) || body.contains('\\'),
        None => body.contains(value),
    }
}

#[cfg(test)]
mod tests;
