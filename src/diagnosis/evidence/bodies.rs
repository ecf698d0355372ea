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
use gossip_gloomers_simulator::services::Services;
use gossip_gloomers_simulator::workload::roles::{ENVELOPE, Role, Roles};
use serde_json::Value as Json;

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
    pub fn of(value: &Value) -> Self {
        Self { key: None, value: text_of(value) }
    }

    /// Creates an item that belongs to a key.
    #[must_use]
    pub fn keyed(key: &Value, value: &Value) -> Self {
        Self { key: Some(key.as_str().map_or_else(|| key.to_json(), str::to_owned)), value: text_of(value) }
    }
}

/// Returns a value as JSON text, treating a numeric string such as `"4"` as the number 4.
fn text_of(value: &Value) -> String {
    value.as_str().filter(|text| is_number(text)).map_or_else(|| value.to_json(), str::to_owned)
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

/// Returns whether `last` lags well behind `other`.
const fn lags_behind(last: u64, other: u64) -> bool {
    last * LAG_THRESHOLD.1 < other * LAG_THRESHOLD.0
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
    others: usize,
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
    fn is_plausible(&self) -> bool {
        self.unknown * TOLERANCE <= self.seen
    }

    /// Returns the largest number if the path holds only consecutive numbers that start at 0 or 1.
    fn count(&self) -> Option<u64> {
        let (first, last) = (*self.distinct.first()?, *self.distinct.last()?);
        (self.others == 0 && first <= 1 && self.distinct.len() as u64 == last - first + 1).then_some(last)
    }

    /// Records a number from a message. `newest` is the largest value that clients had sent by then, and `is_given`
    /// returns whether the sender had received the number.
    fn note(&mut self, message: usize, number: u64, newest: u64, is_given: impl FnOnce() -> bool) {
        if newest >= MIN_JUDGED_VALUE {
            self.judged += 1;
            self.recent += usize::from(!lags_behind(number, newest));
        }
        if let Some((_, before)) = self.latest.filter(|(other, _)| *other == message) {
            self.is_list = true;
            self.repeats |= before == number;
        }
        self.latest = Some((message, number));
        if self.distinct.insert(number) {
            self.unreceived += usize::from(!is_given());
        }
    }

    /// Returns whether the path keeps up with the clients: it holds recent values, sent by nodes that had received
    /// them.
    fn keeps_up(&self) -> bool {
        self.recent * RECENT_RATIO > self.judged && self.unreceived * UNRECEIVED_RATIO <= self.distinct.len()
    }

    /// Returns whether the path keeps repeating small numbers even though the clients have moved on to larger values. A
    /// list counts only if it repeats a number within one message, which a set of values would not do.
    fn are_deltas(&self) -> bool {
        let is_small = self.others == 0 && self.distinct.first().is_some_and(|first| *first <= 1);
        is_small && !self.keeps_up() && self.seen > 2 * self.distinct.len() && (self.repeats || !self.is_list)
    }
}

/// The values that clients sent, with times in nanoseconds.
#[derive(Debug, Default)]
pub struct ClientValues<'a> {
    /// The time at which each item was first sent.
    items: HashMap<TracedItem, u64>,
    /// The time at which each number was first sent to each node.
    numbers: HashMap<(&'a str, u64), u64>,
}

impl<'a> ClientValues<'a> {
    /// Records an item that a client sent to a node.
    pub(crate) fn note(&mut self, node: &'a str, item: TracedItem, at: u64) {
        if let Ok(number) = item.value.parse() {
            self.note_number(node, number, at);
        }
        self.items.entry(item).or_insert(at);
    }

    fn note_number(&mut self, node: &'a str, number: u64, at: u64) {
        let first = self.numbers.entry((node, number)).or_insert(at);
        *first = at.min(*first);
    }

    /// Records every value in requests that come from a scenario rather than the workload.
    pub(crate) fn learn(&mut self, roles: &Roles, requests: impl Iterator<Item = &'a MessageRecord>) {
        let has_keys = self.has_keys();
        for request in requests {
            walk(roles, has_keys, request, &mut |scalar| {
                scalar.items(has_keys).for_each(|item| self.note(&request.dest, item, request.sent.as_nanos()));
            });
        }
    }

    fn has_keys(&self) -> bool {
        self.items.keys().any(|item| item.key.is_some())
    }

    fn has(&self, item: &TracedItem, at: u64) -> bool {
        self.items.get(item).is_some_and(|first| *first <= at)
    }

    /// Returns the running maximum of the numbers sent, as (time, maximum) pairs.
    pub(crate) fn greatest(&self) -> Vec<(u64, u64)> {
        let numbers = self.items.iter().filter_map(|(item, at)| Some((*at, item.value.parse().ok()?)));
        let mut numbers: Vec<(u64, u64)> = numbers.collect();
        numbers.sort_unstable();
        let mut greatest = 0;
        for (_, number) in &mut numbers {
            greatest = greatest.max(*number);
            *number = greatest;
        }
        numbers
    }
}

/// The paths that hold values. A path is a message type followed by a location in the body, such as `gossip.values[]`.
#[derive(Debug, Clone)]
pub struct ValuePaths {
    roles: Roles,
    paths: BTreeSet<String>,
}

impl ValuePaths {
    /// Infers the value paths from the messages. `greatest` is the [running maximum](ClientValues::greatest) of the
    /// workload's values. It excludes a scenario's values, because a scenario may send arbitrary numbers.
    #[must_use]
    pub fn find<'a>(
        roles: Roles,
        records: impl Iterator<Item = &'a MessageRecord>,
        mut given: ClientValues<'a>,
        greatest: &[(u64, u64)],
    ) -> Self {
        let has_keys = given.has_keys();
        let mut paths: BTreeMap<String, PathStats> = BTreeMap::new();
        for (index, record) in records.enumerate() {
            let sent = record.sent.as_nanos();
            let arrived = record.arrivals().next().map(Time::as_nanos);
            let newest =
                greatest[..greatest.partition_point(|(at, _)| *at <= sent)].last().map_or(0, |(_, newest)| *newest);
            let mut note = |scalar @ &Scalar { path, text, role, .. }: &Scalar<'_>| {
                let is_value = scalar.items(has_keys).any(|item| given.has(&item, sent));
                if !paths.contains_key(path) {
                    paths.insert(path.to_owned(), PathStats::default());
                }
                let scalars = paths.get_mut(path).expect("the path was inserted above");
                scalars.seen += 1;
                scalars.is_defined = role == Some(Role::Values);
                scalars.unknown += usize::from(!is_value);
                let Ok(number) = text.parse() else {
                    scalars.others += 1;
                    return;
                };
                let is_given = || given.numbers.get(&(&record.src, number)).is_some_and(|at| *at <= sent);
                scalars.note(index, number, newest, is_given);
                if let Some(at) = arrived.filter(|_| scalars.is_plausible()) {
                    given.note_number(&record.dest, number, at);
                }
            };
            walk(&roles, has_keys, record, &mut note);
        }
        paths.retain(|_, scalars| scalars.is_plausible());
        let numbers = paths.values().filter_map(|scalars| scalars.distinct.last()).max().copied().unwrap_or_default();
        let is_behind = !paths.values().any(PathStats::keeps_up);
        let is_small = greatest.last().is_none_or(|(_, newest)| *newest < MIN_JUDGED_VALUE);
        let is_other = |scalars: &PathStats| {
            // In a small test any path may lag, so only reject paths where a node sent a number that it had not
            // received.
            if is_small {
                return scalars.unreceived > 0;
            }
            let is_count = scalars.count().is_some_and(|last| lags_behind(last, numbers));
            is_count || is_behind && scalars.are_deltas()
        };
        paths.retain(|_, scalars| scalars.is_defined || !is_other(scalars));
        let paths = paths.into_keys().collect();
        Self { roles, paths }
    }

    /// Returns whether no value path was found.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.paths.is_empty()
    }

    /// Returns whether messages of this type hold values.
    pub(crate) fn are_in(&self, kind: &str) -> bool {
        self.paths.iter().any(|path| path.strip_prefix(kind).is_some_and(|rest| rest.starts_with('.')))
    }

    /// Returns, for each item, the indices of the messages that carry it. Makes a single pass over the messages.
    #[must_use]
    pub fn carriers<'a>(
        &self,
        records: impl Iterator<Item = &'a MessageRecord>,
        items: &[TracedItem],
    ) -> Vec<Vec<usize>> {
        let mut by_value: HashMap<&str, Vec<usize>> = HashMap::new();
        for (number, item) in items.iter().enumerate() {
            by_value.entry(&item.value).or_default().push(number);
        }
        let mut carriers = vec![Vec::new(); items.len()];
        for (index, record) in records.enumerate() {
            let is_candidate = record.array.is_some() || by_value.keys().any(|text| mentions(&record.body, text));
            if !is_candidate {
                continue;
            }
            walk(&self.roles, items.iter().any(|item| item.key.is_some()), record, &mut |scalar| {
                let Some(numbers) = by_value.get(scalar.text).filter(|_| self.paths.contains(scalar.path)) else {
                    return;
                };
                for number in numbers {
                    let is_in_scope = items[*number].key.as_ref().is_none_or(|key| scalar.keys().any(|it| it == key));
                    if is_in_scope && carriers[*number].last() != Some(&index) {
                        carriers[*number].push(index);
                    }
                }
            });
        }
        carriers
    }
}

/// Returns whether a body may contain the value. This cheap prefilter allows for strings that are escaped differently.
fn mentions(body: &str, value: &str) -> bool {
    let inner = value.strip_prefix('"').and_then(|value| value.strip_suffix('"'));
    inner.map_or_else(|| body.contains(value), |inner| body.contains(inner) || body.contains('\\'))
}

/// A number, string or member name that may be a value.
struct Scalar<'w> {
    path: &'w str,
    /// The scalar as JSON text.
    text: &'w str,
    role: Option<Role>,
    /// The candidate keys among the scalar's siblings and ancestors.
    around: &'w [String],
    /// The scalar's own index in `around`, because a scalar cannot be its own key.
    own: Option<usize>,
}

impl Scalar<'_> {
    fn keys(&self) -> impl Iterator<Item = &String> {
        self.around.iter().enumerate().filter(|(place, _)| Some(*place) != self.own).map(|(_, key)| key)
    }

    /// Returns the items that the scalar could represent: one per candidate key, if values have keys.
    fn items(&self, has_keys: bool) -> impl Iterator<Item = TracedItem> {
        let keys = self.keys().cloned().map(Some).chain((!has_keys).then_some(None));
        keys.map(|key| TracedItem { key, value: self.text.to_owned() })
    }
}

/// Parses every string that contains a JSON object or array, because some programs encode their data twice.
fn parse_nested_json(value: &mut Json) {
    if let Json::String(text) = value
        && text.starts_with(['{', '['])
        && let Ok(inner) = serde_json::from_str(text)
    {
        *value = inner;
    }
    match value {
        Json::Array(elements) => elements.iter_mut().for_each(parse_nested_json),
        Json::Object(members) => members.values_mut().for_each(parse_nested_json),
        Json::Null | Json::Bool(_) | Json::Number(_) | Json::String(_) => {}
    }
}

/// Path suffixes for an array within an array. It is treated as a tuple, whose first four elements each get a path.
const TUPLE: [&str; 4] = ["[0]", "[1]", "[2]", "[3]"];

/// Visits every scalar in a message body that may be a value.
fn walk(roles: &Roles, has_keys: bool, record: &MessageRecord, visit: &mut dyn FnMut(&Scalar<'_>)) {
    let Ok(Json::Object(mut members)) = serde_json::from_str(&record.body) else { return };
    let kind = record.header.kind.as_deref().unwrap_or("?").to_owned();
    members.retain(|name, _| !ENVELOPE.contains(&name.as_str()));
    members.values_mut().for_each(parse_nested_json);
    let is_of_service = [&record.src, &record.dest].iter().any(|name| Services::NAMES.contains(&&***name));
    let role = |name: &str| roles.get(is_of_service, &kind, name);
    let mut walk = Walk { has_keys, around: Vec::new(), visit };
    let places: Vec<_> = members.iter().map(|(name, member)| walk.key(member, role(name))).collect();
    for ((name, member), own) in members.iter().zip(places) {
        let (path, role, depth) = (format!("{kind}.{name}"), role(name), walk.around.len());
        walk.around.extend(has_keys.then(|| name.clone()));
        walk.value(&path, member, role, own);
        if let Some(array) = record.array.as_ref().filter(|_| member.as_array().is_some_and(Vec::is_empty)) {
            let (path, role) = (path + "[]", role.and_then(|role| role.of_element(0)));
            array.list().iter().for_each(|element| walk.scalar(&path, itoa::Buffer::new().format(element), role, None));
        }
        walk.around.truncate(depth);
    }
}

struct Walk<'v> {
    has_keys: bool,
    around: Vec<String>,
    visit: &'v mut dyn FnMut(&Scalar<'_>),
}

impl Walk<'_> {
    /// Records a candidate key for sibling and nested values, and returns the key's index in `around`.
    fn key(&mut self, key: &Json, role: Option<Role>) -> Option<usize> {
        let may_be = self.has_keys && role.is_none_or(|role| role == Role::Key) && (key.is_string() || key.is_number());
        self.around.push(may_be.then(|| key.as_str().map_or_else(|| key.to_string(), str::to_owned))?);
        Some(self.around.len() - 1)
    }

    fn scalar(&mut self, path: &str, text: &str, role: Option<Role>, own: Option<usize>) {
        if role.is_none_or(|role| role == Role::Values) {
            (self.visit)(&Scalar { path, text, role, around: &self.around, own });
        }
    }

    fn value(&mut self, path: &str, value: &Json, role: Option<Role>, own: Option<usize>) {
        let depth = self.around.len();
        match value {
            Json::String(text) if is_number(text) => self.scalar(path, text, role, own),
            Json::Number(_) | Json::String(_) => self.scalar(path, &value.to_string(), role, own),
            Json::Array(elements) => {
                let (role, all) = (|index| role?.of_element(index), elements.iter().enumerate());
                // In `{"9": [1, 4, 8]}`, the numbers are values of key 9, not keys for each other.
                let as_key = |index| if path.ends_with('*') { Some(Role::Values) } else { role(index) };
                let places: Vec<_> = all.clone().map(|(index, element)| self.key(element, as_key(index))).collect();
                let any = format!("{path}[]");
                for ((index, element), own) in all.zip(places) {
                    let of_tuple = TUPLE.get(index).filter(|_| path.ends_with(']')).map(|end| format!("{path}{end}"));
                    self.value(of_tuple.as_ref().unwrap_or(&any), element, role(index), own);
                }
            }
            Json::Object(members) => {
                let (of_names, role) = (role.and_then(Role::of_names), role.and_then(Role::of_members));
                let places: Vec<_> = members.values().map(|member| self.key(member, role)).collect();
                let (names, beside) = (format!("{path}{{}}"), self.around.len());
                for ((name, member), own) in members.iter().zip(places) {
                    // A member name may itself be data, so visit it in addition to using it in the path.
                    let data = Json::from(name.as_str());
                    self.value(&names, &data, of_names, None);
                    self.key(&data, of_names);
                    self.value(&format!("{path}.{}", if is_number(name) { "*" } else { name }), member, role, own);
                    self.around.truncate(beside);
                }
            }
            Json::Null | Json::Bool(_) => {}
        }
        self.around.truncate(depth);
    }
}

fn is_number(key: &str) -> bool {
    !key.is_empty() && key.bytes().all(|byte| byte.is_ascii_digit())
}

#[cfg(test)]
mod tests;
