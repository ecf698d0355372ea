//! Finds values in the bodies of messages, in whatever protocol a program invents.
//!
//! A value is looked for as a number, a string or a key of an object at any depth. A small number is often something
//! else, so a path, such as `gossip.values[]`, counts only if it always holds a value that a client had
//! sent by then, and if it is not a count: numbers from zero or one without a gap that stop long before the values do,
//! while another path goes on. Nor may it hold differences: if no path keeps up with what clients send, small numbers
//! that repeat are none of the values. A value of a key, as of a log, counts only where its key is beside or above it.
//!
//! A string that is itself the text of an object or an array is searched as that.
//!
//! Where the workload or a service defines the message, its [`Roles`] say what each place holds: an offset is neither a
//! value nor a key.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use serde_json::Value as Json;

use crate::edn::Value;
use crate::network::MessageRecord;
use crate::services::Services;
use crate::workload::roles::{ENVELOPE, Role, Roles};
use gossip_gloomers_runtime::time::Time;

/// A value to be followed, and the key that it belongs to, if there are keys. Both are JSON; of a key that is a string
/// only its text counts, since in JSON the keys of objects are strings.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Item {
    /// The text of its key.
    pub key: Option<String>,
    /// The text of a JSON number or string.
    pub value: String,
}

impl Item {
    /// A value without a key.
    #[must_use]
    pub fn of(value: &Value) -> Self {
        Self { key: None, value: text_of(value) }
    }

    /// A value of a key.
    #[must_use]
    pub fn keyed(key: &Value, value: &Value) -> Self {
        Self { key: Some(key.as_str().map_or_else(|| key.to_json(), str::to_owned)), value: text_of(value) }
    }
}

/// A value as JSON; one that is written as `"4"` is also 4.
fn text_of(value: &Value) -> String {
    value.as_str().filter(|text| is_number(text)).map_or_else(|| value.to_json(), str::to_owned)
}

/// Of the scalars at a path, one in this many may be something other than a value sent by then.
const TOLERANCE: usize = 100;
/// A count stops before this share of the values: three quarters.
const SHARE: (u64, u64) = (3, 4);

/// When the greatest value is this one, it can be told whether others are small.
const SOME: u64 = 8;
/// Where values stand, at least one in this many is among the newest.
const RECENT: usize = 10;
/// Where values stand, of at most one in this many the first sender had not been given it.
const UNFOUNDED: usize = 4;

/// Whether a path whose greatest number is this one stays behind another, or behind what clients had sent.
const fn stays_behind(last: u64, other: u64) -> bool {
    last * SHARE.1 < other * SHARE.0
}

/// The scalars at one path of one type of message.
#[derive(Debug, Default)]
struct Scalars {
    strange: usize,
    seen: usize,
    distinct: BTreeSet<u64>,
    /// How many of these came first from a node that neither a client nor another node had given them.
    unfounded: usize,
    others: usize,
    /// Whether the protocol says that values stand here.
    is_defined: bool,
    /// How many numbers came when clients had sent some already, and how many of them were among the newest.
    judged: usize,
    recent: usize,
    /// The last number and the index of its message.
    latest: Option<(usize, u64)>,
    /// Whether one message had two numbers in a row here, and whether they were ever the same.
    is_list: bool,
    repeats: bool,
}

impl Scalars {
    fn is_plausible(&self) -> bool {
        self.strange * TOLERANCE <= self.seen
    }

    /// The last of the numbers from zero or one without a gap, if that is all there is.
    fn count(&self) -> Option<u64> {
        let (first, last) = (*self.distinct.first()?, *self.distinct.last()?);
        (self.others == 0 && first <= 1 && self.distinct.len() as u64 == last - first + 1).then_some(last)
    }

    /// Notes a number in a message that was sent when clients had sent numbers up to `newest`; `is_given` says whether
    /// the sender had been given it.
    fn note(&mut self, message: usize, number: u64, newest: u64, is_given: impl FnOnce() -> bool) {
        if newest >= SOME {
            self.judged += 1;
            self.recent += usize::from(!stays_behind(number, newest));
        }
        if let Some((_, before)) = self.latest.filter(|(other, _)| *other == message) {
            self.is_list = true;
            self.repeats |= before == number;
        }
        self.latest = Some((message, number));
        if self.distinct.insert(number) {
            self.unfounded += usize::from(!is_given());
        }
    }

    /// Whether the newest values come here, too, from nodes that know them.
    fn keeps_up(&self) -> bool {
        self.recent * RECENT > self.judged && self.unfounded * UNFOUNDED <= self.distinct.len()
    }

    /// Whether it holds small numbers, over and over, while clients went on to greater ones: a set of values would not
    /// repeat any in one message.
    fn are_differences(&self) -> bool {
        let is_small = self.others == 0 && self.distinct.first().is_some_and(|first| *first <= 1);
        is_small && !self.keeps_up() && self.seen > 2 * self.distinct.len() && (self.repeats || !self.is_list)
    }
}

/// What clients sent, and when, in nanoseconds.
#[derive(Debug, Default)]
pub struct Given<'a> {
    /// When each item was sent first.
    items: HashMap<Item, u64>,
    /// When each number was first sent to each node.
    numbers: HashMap<(&'a str, u64), u64>,
}

impl<'a> Given<'a> {
    /// Notes an item that a client sent to a node.
    pub(super) fn note(&mut self, node: &'a str, item: Item, at: u64) {
        if let Ok(number) = item.value.parse() {
            self.note_number(node, number, at);
        }
        self.items.entry(item).or_insert(at);
    }

    fn note_number(&mut self, node: &'a str, number: u64, at: u64) {
        let first = self.numbers.entry((node, number)).or_insert(at);
        *first = at.min(*first);
    }

    /// Adds every value of these requests, which are not those of the workload.
    pub(super) fn learn(&mut self, roles: &Roles, requests: impl Iterator<Item = &'a MessageRecord>) {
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

    fn has(&self, item: &Item, at: u64) -> bool {
        self.items.get(item).is_some_and(|first| *first <= at)
    }

    /// The greatest number that had been sent by each time.
    pub(super) fn greatest(&self) -> Vec<(u64, u64)> {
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

/// The paths that hold values: the type of a message and the path in its body, as `gossip.values[]`.
#[derive(Debug, Clone)]
pub struct ValuePaths {
    roles: Roles,
    paths: BTreeSet<String>,
}

impl ValuePaths {
    /// Finds them in the messages. `greatest` has the [greatest numbers](Given::greatest) of the workload's clients: a
    /// scenario may send any.
    #[must_use]
    pub fn find<'a>(
        roles: Roles,
        passages: impl Iterator<Item = &'a MessageRecord>,
        mut given: Given<'a>,
        greatest: &[(u64, u64)],
    ) -> Self {
        let has_keys = given.has_keys();
        let mut paths: BTreeMap<String, Scalars> = BTreeMap::new();
        for (index, passage) in passages.enumerate() {
            let sent = passage.sent.as_nanos();
            let arrived = passage.arrivals().next().map(Time::as_nanos);
            let newest =
                greatest[..greatest.partition_point(|(at, _)| *at <= sent)].last().map_or(0, |(_, newest)| *newest);
            let mut note = |scalar @ &Scalar { path, text, role, .. }: &Scalar<'_>| {
                let is_value = scalar.items(has_keys).any(|item| given.has(&item, sent));
                if !paths.contains_key(path) {
                    paths.insert(path.to_owned(), Scalars::default());
                }
                let Some(scalars) = paths.get_mut(path) else { return };
                scalars.seen += 1;
                scalars.is_defined = role == Some(Role::Values);
                scalars.strange += usize::from(!is_value);
                let Ok(number) = text.parse() else {
                    scalars.others += 1;
                    return;
                };
                let is_given = || given.numbers.get(&(&passage.src, number)).is_some_and(|at| *at <= sent);
                scalars.note(index, number, newest, is_given);
                if let Some(at) = arrived.filter(|_| scalars.is_plausible()) {
                    given.note_number(&passage.dest, number, at);
                }
            };
            walk(&roles, has_keys, passage, &mut note);
        }
        paths.retain(|_, scalars| scalars.is_plausible());
        let numbers = paths.values().filter_map(|scalars| scalars.distinct.last()).max().copied().unwrap_or_default();
        let is_behind = !paths.values().any(Scalars::keeps_up);
        let is_small = greatest.last().is_none_or(|(_, newest)| *newest < SOME);
        let is_other = |scalars: &Scalars| {
            // In a small test any number may stay behind, but nobody sends a value that nobody gave it.
            if is_small {
                return scalars.unfounded > 0;
            }
            let is_count = scalars.count().is_some_and(|last| stays_behind(last, numbers));
            is_count || is_behind && scalars.are_differences()
        };
        paths.retain(|_, scalars| scalars.is_defined || !is_other(scalars));
        let paths = paths.into_keys().collect();
        Self { roles, paths }
    }

    /// Whether there are any.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.paths.is_empty()
    }

    /// Whether messages of this type hold values.
    pub(super) fn are_in(&self, kind: &str) -> bool {
        self.paths.iter().any(|path| path.strip_prefix(kind).is_some_and(|rest| rest.starts_with('.')))
    }

    /// For each of the items the messages that carry it, by their indices in `passages`, in one pass over all.
    #[must_use]
    pub fn carriers<'a>(&self, passages: impl Iterator<Item = &'a MessageRecord>, items: &[Item]) -> Vec<Vec<usize>> {
        let mut by_value: HashMap<&str, Vec<usize>> = HashMap::new();
        for (number, item) in items.iter().enumerate() {
            by_value.entry(&item.value).or_default().push(number);
        }
        let mut carriers = vec![Vec::new(); items.len()];
        for (index, passage) in passages.enumerate() {
            let is_candidate = passage.array.is_some() || by_value.keys().any(|text| mentions(&passage.body, text));
            if !is_candidate {
                continue;
            }
            walk(&self.roles, items.iter().any(|item| item.key.is_some()), passage, &mut |scalar| {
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

/// Whether a text may have the value in it. A string may be written with other escapes, or as a key.
fn mentions(body: &str, value: &str) -> bool {
    let inner = value.strip_prefix('"').and_then(|value| value.strip_suffix('"'));
    inner.map_or_else(|| body.contains(value), |inner| body.contains(inner) || body.contains('\\'))
}

/// A number, a string or the name of a member, which may be a value.
struct Scalar<'w> {
    path: &'w str,
    /// As JSON.
    text: &'w str,
    role: Option<Role>,
    /// What may be a key beside or above it, and its own place among these.
    around: &'w [String],
    own: Option<usize>,
}

impl Scalar<'_> {
    fn keys(&self) -> impl Iterator<Item = &String> {
        self.around.iter().enumerate().filter(|(place, _)| Some(*place) != self.own).map(|(_, key)| key)
    }

    /// What it may be: a value of any of its keys, if values have keys.
    fn items(&self, has_keys: bool) -> impl Iterator<Item = Item> {
        let keys = self.keys().cloned().map(Some).chain((!has_keys).then_some(None));
        keys.map(|key| Item { key, value: self.text.to_owned() })
    }
}

/// Replaces each string that is the text of a JSON object or array by what it means: some programs encode twice.
fn unfold(value: &mut Json) {
    if let Json::String(text) = value
        && text.starts_with(['{', '['])
        && let Ok(inner) = serde_json::from_str(text)
    {
        *value = inner;
    }
    match value {
        Json::Array(elements) => elements.iter_mut().for_each(unfold),
        Json::Object(members) => members.values_mut().for_each(unfold),
        Json::Null | Json::Bool(_) | Json::Number(_) | Json::String(_) => {}
    }
}

/// The elements of an array within an array that have paths of their own: those of a tuple.
const TUPLE: [&str; 4] = ["[0]", "[1]", "[2]", "[3]"];

/// Visits everything in the body of a message that may be a value.
fn walk(roles: &Roles, has_keys: bool, passage: &MessageRecord, visit: &mut dyn FnMut(&Scalar<'_>)) {
    let Ok(Json::Object(mut members)) = serde_json::from_str(&passage.body) else { return };
    let kind = members.get("type").and_then(Json::as_str).unwrap_or("?").to_owned();
    members.retain(|name, _| !ENVELOPE.contains(&name.as_str()));
    members.values_mut().for_each(unfold);
    let is_of_service = [&passage.src, &passage.dest].iter().any(|name| Services::NAMES.contains(&&***name));
    let role = |name: &str| roles.get(is_of_service, &kind, name);
    let mut walk = Walk { has_keys, around: Vec::new(), visit };
    let places: Vec<_> = members.iter().map(|(name, member)| walk.key(member, role(name))).collect();
    for ((name, member), own) in members.iter().zip(places) {
        let (path, role, depth) = (format!("{kind}.{name}"), role(name), walk.around.len());
        walk.around.extend(has_keys.then(|| name.clone()));
        walk.value(&path, member, role, own);
        if let Some(array) = passage.array.as_ref().filter(|_| member.as_array().is_some_and(Vec::is_empty)) {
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
    /// Notes what may be the key of values beside and below it, and returns its place.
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
                // In `{"9": [1, 4, 8]}` the numbers are values of 9, and none is the key of another.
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
                    // Names are data, or else they distinguish paths.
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
