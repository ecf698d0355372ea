//! Finds client values in message bodies, whatever protocol the program under test uses.
//!
//! A value may appear as a number, a string or an object key at any depth. Small numbers often mean something else, so
//! a JSON path such as `gossip.values[]` counts as a *value path* only if [the run confirms it](inference).
//!
//! A value that belongs to a key, such as an entry in a log, has its key among its siblings or ancestors in the JSON.
//! The run must confirm the place of that key too. A string that contains JSON is parsed and searched.
//!
//! For messages defined by the workload or a service, the [`Roles`] specify what each field holds. For example, an
//! offset is neither a value nor a key.

mod inference;
mod survey;

use std::collections::{BTreeMap, BTreeSet, HashMap};

use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::history::{Op, TxnStep, txn_steps};
use gossip_gloomers_simulator::network::MessageRecord;
use gossip_gloomers_simulator::workload::roles::Roles;

use super::scalars::{Keying, Scalar, is_number, visit_scalars};
use crate::words::unquoted;
pub(super) use survey::ClientValues;
use survey::Survey;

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

    /// Returns the items that an invocation asks a node to store.
    pub(crate) fn sent_by(invocation: &Op) -> Vec<Self> {
        let parts = || invocation.value.items().into_iter().flatten().collect::<Vec<_>>();
        match &*invocation.f {
            "add" | "broadcast" => vec![Self::unkeyed(&invocation.value)],
            "txn" | "send" => {
                let writes = txn_steps(&invocation.value).filter(TxnStep::is_write);
                writes.map(|write| Self::keyed(write.key, write.value)).collect()
            }
            "write" if let [key, value] = &parts()[..] => vec![Self::keyed(key, value)],
            "cas" if let [key, from_and_to] = &parts()[..] => {
                let to = from_and_to.items().and_then(Iterator::last);
                to.map(|to| Self::keyed(key, &to)).into_iter().collect()
            }
            _ => Vec::new(),
        }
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

/// The paths that hold values. A path is a message type followed by a location in the body, such as `gossip.values[]`.
#[derive(Debug, Clone)]
pub struct ValuePaths {
    roles: Roles,
    /// Each value path, with the paths of its keys.
    paths: BTreeMap<String, BTreeSet<String>>,
    /// The types of message that may carry a value outside these paths, or `None` if every type may.
    opaque_types: Option<BTreeSet<String>>,
}

impl ValuePaths {
    /// Infers the paths at which the `records` between the servers carry the clients' `values`. The `records` and the
    /// `replies` to clients must be in send order.
    pub(super) fn infer(
        roles: Roles,
        records: &[&MessageRecord],
        replies: &[&MessageRecord],
        values: &ClientValues,
    ) -> Self {
        let Survey { mut fields, mut opaque_types } = Survey::of(&roles, records, values);
        let possible = inference::keep_possible(&mut fields, values);
        if fields.is_empty() {
            return Self { roles, paths: BTreeMap::new(), opaque_types: None };
        }
        let sorted = inference::confirm(fields, values, &possible, &values.shown_in(&roles, replies));

        let mut paths: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for field in sorted.confirmed {
            paths.entry(field.path).or_default().insert(field.key_path);
        }
        opaque_types.extend(sorted.doubtful.into_iter().filter_map(|field| field.message_type));
        let has_other_ways = paths.is_empty() || !sorted.explains_reads;
        Self { roles, paths, opaque_types: if has_other_ways { None } else { Some(opaque_types) } }
    }

    /// Returns whether no value path was found.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.paths.is_empty()
    }

    /// Returns the value paths in alphabetical order.
    pub fn paths(&self) -> impl Iterator<Item = &str> {
        self.paths.keys().map(String::as_str)
    }

    /// Returns whether messages of this type hold values.
    pub(crate) fn has_message_type(&self, kind: &str) -> bool {
        self.paths().any(|path| path.strip_prefix(kind).is_some_and(|rest| rest.starts_with('.')))
    }

    /// Returns whether a field of a message is a list that holds values, at any depth.
    pub(crate) fn has_list(&self, record: &MessageRecord, field: &str) -> bool {
        let list = format!("{}.{field}[]", record.header.kind.as_deref().unwrap_or("?"));
        self.paths().any(|path| path.starts_with(&list))
    }

    /// Returns whether the payload of a message may hold a value in a form that cannot be recognized, such as a range,
    /// a delta or compressed data. Any payload may if values have reached a node in such a form. Otherwise numbers do
    /// not, and neither do the `known_types`, in which the value would have been recognized.
    pub(super) fn may_hide_value(&self, kind: Option<&String>, known_types: &[Option<String>]) -> bool {
        let Some(opaque_types) = &self.opaque_types else { return true };
        !known_types.contains(&kind.cloned()) && kind.is_none_or(|kind| opaque_types.contains(kind))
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
                for item_index in lookup.indices_of(scalar, self) {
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
    fn indices_of(&self, scalar: &Scalar<'_>, value_paths: &ValuePaths) -> Vec<usize> {
        let Some(candidates) = self.indices_by_value.get(scalar.text) else { return Vec::new() };
        let Some(key_paths) = value_paths.paths.get(scalar.path) else { return Vec::new() };

        let mut indices = candidates.clone();
        indices.retain(|&index| match &self.items[index].key {
            Some(wanted) => scalar.keys().flatten().any(|key| key.text == *wanted && key_paths.contains(&key.path)),
            None => true,
        });
        indices
    }
}

/// Returns whether a body may contain the value. This cheap prefilter allows for strings that are escaped differently.
fn mentions(body: &str, value: &str) -> bool {
    match value.strip_circumfix('"', '"') {
        Some(string) => body.contains(string) || body.contains('\\'),
        None => body.contains(value),
    }
}

#[cfg(test)]
mod tests;
