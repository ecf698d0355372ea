//! Visits the numbers, strings and member names in a message body, each with its path and the keys around it.

use std::fmt::Arguments;
use std::fmt::NumBuffer;

use gossip_gloomers_checker::edn::Ints;
use gossip_gloomers_checker::json;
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

/// A number, string or member name that may be the key of a value.
pub(super) struct KeyCandidate {
    pub(super) path: String,
    /// The key as text, without quotes.
    pub(super) text: String,
}

/// A number, string or member name that may be a value.
pub(super) struct Scalar<'w> {
    pub(super) path: &'w str,
    /// The scalar as JSON text.
    pub(super) text: &'w str,
    pub(super) role: Option<Role>,
    keying: Keying,
    /// The candidate keys among the scalar's siblings and ancestors.
    keys_in_scope: &'w [KeyCandidate],
    /// The scalar's own index in `keys_in_scope`, because a scalar cannot be its own key.
    key_index: Option<usize>,
}

impl Scalar<'_> {
    /// Returns the keys that the scalar may belong to. If values have no keys, that is a single `None`.
    pub(super) fn keys(&self) -> impl Iterator<Item = Option<&KeyCandidate>> {
        let no_key = if self.keying == Keying::Unkeyed { Some(None) } else { None };
        let others = self.keys_in_scope.iter().enumerate().filter(|(index, _)| Some(*index) != self.key_index);
        others.map(|(_, key)| Some(key)).chain(no_key)
    }

    /// Returns whether the scalar is the name of a member.
    pub(super) fn is_name(&self) -> bool {
        self.path.ends_with("{}")
    }
}

/// Parses every string that contains a JSON object or array, because some programs encode their data twice.
fn parse_nested_json(value: &mut Json) {
    if let Json::String(text) = value
        && text.starts_with(['{', '['])
        && let Ok(inner) = json::tree(text)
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
/// The path segment of every member whose name is a number.
const NUMERIC_NAME: &str = "*";

/// Parses the fields of a body, apart from its envelope. Returns `None` if the body is not a JSON object.
fn payload_fields(body: &str) -> Option<Map<String, Json>> {
    let Ok(Json::Object(mut fields)) = json::tree(body) else { return None };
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
    let mut values: Vec<_> = fields.iter().map(|(name, json)| BodyValue::new(json, role_of(name))).collect();
    walk.push_member_keys(message_type, &fields, &mut values);

    let long_list = long_list_in(record);
    for (name, value) in fields.keys().zip(values) {
        let list = long_list.as_ref().filter(|(field, _)| field == name).map(|(_, list)| *list);
        walk.visit_field(&format!("{message_type}.{name}"), name, value, list);
    }
}

/// Returns the field of a message whose long list the journal stores outside the body, and that list.
fn long_list_in(record: &MessageRecord) -> Option<(String, &Ints)> {
    let list = record.array.as_ref()?;
    let members = json::members(&record.body).ok()?;
    members.iter().find_map(|(name, value)| Some((name.to_string(), list.list_at(&record.body, value.get())?)))
}

/// A JSON value at any depth of a message body.
#[derive(Clone, Copy)]
struct BodyValue<'j> {
    json: &'j Json,
    role: Option<Role>,
    /// The value's own index among the keys in scope, if it is one of them.
    key_index: Option<usize>,
}

impl<'j> BodyValue<'j> {
    const fn new(json: &'j Json, role: Option<Role>) -> Self {
        Self { json, role, key_index: None }
    }
}

/// A depth-first walk through one message body.
struct Walk<'v> {
    keying: Keying,
    /// A stack of the candidate keys among the siblings and ancestors of the current value.
    keys_in_scope: Vec<KeyCandidate>,
    visit: &'v mut dyn FnMut(&Scalar<'_>),
}

impl Walk<'_> {
    /// Visits a top-level field, or the `long_list` that it stands for. The field's name is in scope meanwhile, because
    /// it may be a key.
    fn visit_field(&mut self, path: &str, name: &str, value: BodyValue<'_>, long_list: Option<&Ints>) {
        let outer_key_count = self.keys_in_scope.len();
        if self.keying == Keying::Keyed {
            self.keys_in_scope.push(KeyCandidate { path: "{}".to_owned(), text: name.to_owned() });
        }
        match long_list {
            Some(long_list) => self.visit_long_list(path, long_list, value.role),
            None => self.visit_value(path, value),
        }
        self.keys_in_scope.truncate(outer_key_count);
    }

    /// Brings a value into scope as a key, if it can be one, and returns its index in `keys_in_scope`.
    fn push_key(&mut self, path: Arguments<'_>, candidate: BodyValue<'_>) -> Option<usize> {
        if self.keying == Keying::Unkeyed || candidate.role.is_some_and(|role| role != Role::Key) {
            return None;
        }
        let text = match candidate.json {
            Json::String(text) => text.clone(),
            Json::Number(number) => number.to_string(),
            Json::Null | Json::Bool(_) | Json::Array(_) | Json::Object(_) => return None,
        };
        self.keys_in_scope.push(KeyCandidate { path: path.to_string(), text });
        Some(self.keys_in_scope.len() - 1)
    }

    /// Brings the `values` of the `members` at `path` into scope as keys, and sets their `key_index`. This must precede
    /// their visits, because a key may follow its value.
    fn push_member_keys(&mut self, path: &str, members: &Map<String, Json>, values: &mut [BodyValue<'_>]) {
        for (name, value) in members.keys().zip(values) {
            // In `{"9": 4, "8": 3}`, the numbers are values of their names, not keys for each other.
            if !is_number(name) {
                value.key_index = self.push_key(format_args!("{path}.{name}"), *value);
            }
        }
    }

    /// Passes a scalar to the visitor, unless the protocol defines it as something other than a value.
    fn visit_scalar(&mut self, path: &str, text: &str, role: Option<Role>, key_index: Option<usize>) {
        if role.is_none_or(|role| role == Role::Values) {
            (self.visit)(&Scalar {
                path,
                text,
                role,
                keying: self.keying,
                keys_in_scope: &self.keys_in_scope,
                key_index,
            });
        }
    }

    /// Visits the scalars in a value, and then drops the keys found in it.
    fn visit_value(&mut self, path: &str, BodyValue { json, role, key_index }: BodyValue<'_>) {
        let outer_key_count = self.keys_in_scope.len();
        match json {
            Json::String(text) if is_number(text) => self.visit_scalar(path, text, role, key_index),
            Json::Number(_) | Json::String(_) => self.visit_scalar(path, &json.to_string(), role, key_index),
            Json::Array(elements) => self.visit_array(path, elements, role),
            Json::Object(members) => self.visit_object(path, members, role),
            Json::Null | Json::Bool(_) => {}
        }
        self.keys_in_scope.truncate(outer_key_count);
    }

    /// Visits the integers of a long list at `path[]`. All get the role of the first element, and none is a key.
    fn visit_long_list(&mut self, path: &str, long_list: &Ints, role: Option<Role>) {
        let element_path = format!("{path}[]");
        let element_role = role.and_then(|role| role.of_element(0));
        long_list.iter().for_each(|element| {
            self.visit_scalar(&element_path, element.format_into(&mut NumBuffer::new()), element_role, None);
        });
    }

    /// Visits the elements of an array at `path[]`. An array within an array is treated as a tuple, whose first
    /// elements are visited at `path[0]`, `path[1]` and so on.
    fn visit_array(&mut self, path: &str, array: &[Json], role: Option<Role>) {
        let role_of = |index| role?.of_element(index);
        let mut elements: Vec<_> =
            array.iter().enumerate().map(|(index, json)| BodyValue::new(json, role_of(index))).collect();

        // In `{"9": [1, 4, 8]}`, the numbers are values of key 9, not keys for each other.
        let is_under_numeric_key = path.ends_with(NUMERIC_NAME);
        if !is_under_numeric_key {
            for (element, suffix) in elements.iter_mut().zip(TUPLE_SUFFIXES) {
                element.key_index = self.push_key(format_args!("{path}{suffix}"), *element);
            }
        }

        let is_within_array = path.ends_with(']');
        let shared_path = format!("{path}[]");
        for (index, element) in elements.into_iter().enumerate() {
            if is_within_array && let Some(suffix) = TUPLE_SUFFIXES.get(index) {
                self.visit_value(&format!("{path}{suffix}"), element);
            } else {
                self.visit_value(&shared_path, element);
            }
        }
    }

    /// Visits the names at `path{}`, and each member at `path.name`, or at `path.*` if its name is a number.
    fn visit_object(&mut self, path: &str, members: &Map<String, Json>, role: Option<Role>) {
        let name_role = role.and_then(Role::of_names);
        let member_role = role.and_then(Role::of_members);
        let name_path = format!("{path}{{}}");
        let mut values: Vec<_> = members.values().map(|json| BodyValue::new(json, member_role)).collect();
        self.push_member_keys(path, members, &mut values);

        for (name, value) in members.keys().zip(values) {
            // A name may itself be a value, or the key of its own member.
            let name_as_json = Json::from(name.as_str());
            let name_as_value = BodyValue::new(&name_as_json, name_role);
            self.visit_value(&name_path, name_as_value);

            let segment = if is_number(name) { NUMERIC_NAME } else { name };
            let outer_key_count = self.keys_in_scope.len();
            self.push_key(format_args!("{name_path}"), name_as_value);
            self.visit_value(&format!("{path}.{segment}"), value);
            self.keys_in_scope.truncate(outer_key_count);
        }
    }
}

/// Returns whether a text consists of one or more digits.
pub(super) fn is_number(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}
