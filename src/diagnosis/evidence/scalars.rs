//! Visits the numbers, strings and member names in a message body, each with its path and the keys around it.

use gossip_gloomers_simulator::network::MessageRecord;
use gossip_gloomers_simulator::workload::roles::{ENVELOPE, Role, Roles};
use serde_json::{Map, Value as Json};

use super::messages::RecordExt as _;

/// Whether the values of a workload belong to keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Keying {
    Keyed,
    Unkeyed,
}

/// A number, string or member name that may be a value.
pub(super) struct Scalar<'w> {
    pub(super) path: &'w str,
    /// The scalar as JSON text.
    pub(super) text: &'w str,
    pub(super) role: Option<Role>,
    /// The candidate keys among the scalar's siblings and ancestors.
    keys_in_scope: &'w [String],
    /// The scalar's own index in `keys_in_scope`, because a scalar cannot be its own key.
    key_index: Option<usize>,
}

impl Scalar<'_> {
    /// Returns the keys that the scalar may belong to.
    pub(super) fn keys(&self) -> impl Iterator<Item = &String> {
        self.keys_in_scope.iter().enumerate().filter(|(index, _)| Some(*index) != self.key_index).map(|(_, key)| key)
    }

    pub(super) fn has_key(&self, key: &str) -> bool {
        self.keys().any(|it| it == key)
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
const TUPLE_SUFFIXES: [&str; 4] = ["[0]", "[1]", "[2]", "[3]"];

/// Parses the fields of a body, apart from its envelope. Returns `None` if the body is not a JSON object.
fn payload_fields(body: &str) -> Option<Map<String, Json>> {
    let Ok(Json::Object(mut fields)) = serde_json::from_str(body) else { return None };
    fields.retain(|name, _| !ENVELOPE.contains(&name.as_str()));
    fields.values_mut().for_each(parse_nested_json);
    Some(fields)
}

/// Visits every scalar in a message body that may be a value. Paths start with `type.field`.
pub(super) fn visit_scalars(roles: &Roles, keying: Keying, record: &MessageRecord, visit: &mut dyn FnMut(&Scalar<'_>)) {
    let Some(fields) = payload_fields(&record.body) else { return };
    let message_type = record.header.kind.as_deref().unwrap_or("?");
    let involves_service = record.involves_service();
    let role_of = |name: &str| roles.get(involves_service, message_type, name);

    // Any field may hold the key of another field, so all keys come into scope before the first visit.
    let mut walk = Walk { keying, keys_in_scope: Vec::new(), visit };
    let key_indices = walk.push_sibling_keys(fields.iter().map(|(name, value)| (value, role_of(name))));
    for ((name, value), key_index) in fields.iter().zip(key_indices) {
        let path = format!("{message_type}.{name}");
        walk.with_field_name(name, |walk| {
            // The journal stores a long list outside the body, and leaves an empty array in its place.
            if value.as_array().is_some_and(Vec::is_empty) {
                walk.visit_long_list(&path, record, role_of(name));
            } else {
                walk.visit_value(&path, value, role_of(name), key_index);
            }
        });
    }
}

/// A depth-first walk through one message body.
struct Walk<'v> {
    keying: Keying,
    /// A stack of the candidate keys among the siblings and ancestors of the current value.
    keys_in_scope: Vec<String>,
    visit: &'v mut dyn FnMut(&Scalar<'_>),
}

impl Walk<'_> {
    /// Runs `visit_field` with the name of a field in scope, because it may be the key of the values in that field.
    fn with_field_name(&mut self, name: &str, visit_field: impl FnOnce(&mut Self)) {
        let outer_key_count = self.keys_in_scope.len();
        if self.keying == Keying::Keyed {
            self.keys_in_scope.push(name.to_owned());
        }
        visit_field(self);
        self.keys_in_scope.truncate(outer_key_count);
    }

    /// Brings a value into scope as a key, if it can be one, and returns its index in `keys_in_scope`.
    fn push_key(&mut self, candidate: &Json, role: Option<Role>) -> Option<usize> {
        if self.keying == Keying::Unkeyed || role.is_some_and(|role| role != Role::Key) {
            return None;
        }
        let key = match candidate {
            Json::String(text) => text.clone(),
            Json::Number(_) => candidate.to_string(),
            Json::Null | Json::Bool(_) | Json::Array(_) | Json::Object(_) => return None,
        };
        self.keys_in_scope.push(key);
        Some(self.keys_in_scope.len() - 1)
    }

    /// Calls [`Self::push_key`] for each sibling. This precedes their visits, because a key may follow its value.
    fn push_sibling_keys<'j>(
        &mut self,
        siblings: impl Iterator<Item = (&'j Json, Option<Role>)>,
    ) -> Vec<Option<usize>> {
        siblings.map(|(sibling, role)| self.push_key(sibling, role)).collect()
    }

    /// Passes a scalar to the visitor, unless the protocol defines it as something other than a value.
    fn visit_scalar(&mut self, path: &str, text: &str, role: Option<Role>, key_index: Option<usize>) {
        if role.is_none_or(|role| role == Role::Values) {
            (self.visit)(&Scalar { path, text, role, keys_in_scope: &self.keys_in_scope, key_index });
        }
    }

    /// Visits the scalars in a value, and then drops the keys found in it. `key_index` is the value's own index among
    /// the keys in scope.
    fn visit_value(&mut self, path: &str, value: &Json, role: Option<Role>, key_index: Option<usize>) {
        let outer_key_count = self.keys_in_scope.len();
        match value {
            Json::String(text) if is_number(text) => self.visit_scalar(path, text, role, key_index),
            Json::Number(_) | Json::String(_) => self.visit_scalar(path, &value.to_string(), role, key_index),
            Json::Array(elements) => self.visit_array(path, elements, role),
            Json::Object(members) => self.visit_object(path, members, role),
            Json::Null | Json::Bool(_) => {}
        }
        self.keys_in_scope.truncate(outer_key_count);
    }

    /// Visits the integers that the journal stores outside the body of a message, if there are any.
    fn visit_long_list(&mut self, path: &str, record: &MessageRecord, role: Option<Role>) {
        let Some(array) = &record.array else { return };
        let element_path = format!("{path}[]");
        let element_role = role.and_then(|role| role.of_element(0));
        array.list().iter().for_each(|element| {
            self.visit_scalar(&element_path, itoa::Buffer::new().format(element), element_role, None);
        });
    }

    /// Visits the elements of an array at `path[]`. An array within an array is treated as a tuple, whose first
    /// elements are visited at `path[0]`, `path[1]` and so on.
    fn visit_array(&mut self, path: &str, elements: &[Json], role: Option<Role>) {
        // The end of the path names the parent: `.*` is a member with a numeric name, and `[…]` is another array.
        let is_under_numeric_name = path.ends_with('*');
        let is_tuple = path.ends_with(']');

        let role_of = |index| role?.of_element(index);
        let key_indices = if is_under_numeric_name {
            // In `{"9": [1, 4, 8]}`, the numbers are values of key 9, not keys for each other.
            vec![None; elements.len()]
        } else {
            self.push_sibling_keys(elements.iter().enumerate().map(|(index, element)| (element, role_of(index))))
        };

        let shared_path = format!("{path}[]");
        for (index, element) in elements.iter().enumerate() {
            let element_path = match TUPLE_SUFFIXES.get(index) {
                Some(suffix) if is_tuple => &format!("{path}{suffix}"),
                Some(_) | None => &shared_path,
            };
            self.visit_value(element_path, element, role_of(index), key_indices[index]);
        }
    }

    /// Visits the names at `path{}`, and each member at `path.name`, or at `path.*` if its name is a number.
    fn visit_object(&mut self, path: &str, members: &Map<String, Json>, role: Option<Role>) {
        let name_role = role.and_then(Role::of_names);
        let member_role = role.and_then(Role::of_members);
        let name_path = format!("{path}{{}}");
        let key_indices = self.push_sibling_keys(members.values().map(|member| (member, member_role)));
        let shared_key_count = self.keys_in_scope.len();

        for ((name, member), key_index) in members.iter().zip(key_indices) {
            // A name may itself be a value, or the key of its own member.
            let name_as_json = Json::from(name.as_str());
            self.visit_value(&name_path, &name_as_json, name_role, None);
            self.push_key(&name_as_json, name_role);

            let segment = if is_number(name) { "*" } else { name };
            self.visit_value(&format!("{path}.{segment}"), member, member_role, key_index);
            // The name goes out of scope, while the sibling keys stay for the next member.
            self.keys_in_scope.truncate(shared_key_count);
        }
    }
}

/// Returns whether a text consists of one or more digits.
pub(super) fn is_number(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}
