//! General ways to falsify a reply. They follow from the shape of its JSON, and know nothing about workloads.

use std::fmt;

use serde_json::{Map, Value as Json, json};

/// A number that is no value, key or offset of a short test.
const INVENTED: i64 = 7777;

/// One edit, which a node makes at one place of all its replies.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Lie {
    /// A path that starts with the reply's type. `*` stands for each element of a list or a map, so the offsets of a
    /// poll are `poll_ok.msgs.*.*.0`. A tuple that starts with a name goes by that name, as in `txn_ok.txn.r.2`.
    pub(super) place: String,
    pub(super) edit: Edit,
}

impl Lie {
    /// Returns the lies that would change this reply.
    pub(super) fn all_about(mut body: Json) -> Vec<Self> {
        let mut lies = Vec::new();
        visit_reply(&mut body, &mut |place, value| {
            let edits = Edit::ALL.into_iter().filter(|edit| edit.applied_to(value).is_some());
            lies.extend(edits.map(|edit| Self { place: place.to_owned(), edit }));
        });
        lies
    }

    pub(super) fn reply_type(&self) -> &str {
        self.place.split_once('.').map_or(&self.place, |(reply_type, _)| reply_type)
    }

    /// Falsifies a reply, and returns whether that changed it.
    pub(super) fn tell(&self, body: &mut Json) -> bool {
        let mut has_changed = false;
        visit_reply(body, &mut |place, value| {
            if place == self.place
                && let Some(false_value) = self.edit.applied_to(value)
            {
                *value = false_value;
                has_changed = true;
            }
        });
        has_changed
    }
}

impl fmt::Display for Lie {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} at {}", self.edit, self.place)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Edit {
    DropFirst,
    DropLast,
    /// Adds an invented element or key.
    Add,
    /// Repeats the last element.
    Repeat,
    Reverse,
    RenameKey,
    Increment,
    Decrement,
    /// Replaces a number, a string or null with one that no client has sent.
    Invent,
    /// Returns a constant: 0, which also replaces null, or an empty string, list or map.
    Zero,
    Null,
    /// Turns a string into a list, and any other value into a string.
    ChangeType,
}

impl Edit {
    pub(super) const ALL: [Self; 12] = [
        Self::DropFirst,
        Self::DropLast,
        Self::Add,
        Self::Repeat,
        Self::Reverse,
        Self::RenameKey,
        Self::Increment,
        Self::Decrement,
        Self::Invent,
        Self::Zero,
        Self::Null,
        Self::ChangeType,
    ];

    /// Returns the false value, or `None` if the edit would not change this value.
    fn applied_to(self, value: &Json) -> Option<Json> {
        let edited = match (self, value) {
            (Self::Null, _) => Json::Null,
            (Self::ChangeType, Json::String(_)) => json!([value]),
            (Self::ChangeType, _) => json!(value.to_string()),
            (_, Json::Array(list)) => Json::Array(self.applied_to_list(list)?),
            (_, Json::Object(map)) => Json::Object(self.applied_to_map(map.clone())?),
            (Self::Increment, _) => json!(value.as_i64()? + 1),
            (Self::Decrement, _) => json!(value.as_i64()? - 1),
            (Self::Invent, _) => invented_like(value),
            (Self::Zero, Json::String(_)) => json!(""),
            (Self::Zero, _) => json!(0),
            _ => return None,
        };
        Some(edited).filter(|edited| edited != value)
    }

    fn applied_to_list(self, items: &[Json]) -> Option<Vec<Json>> {
        Some(match (self, items) {
            (Self::DropFirst, [_, rest @ ..]) | (Self::DropLast, [rest @ .., _]) => rest.to_vec(),
            (Self::Add, [.., last]) => [items, &[invented_element(last)]].concat(),
            (Self::Repeat, [.., last]) => items.iter().chain([last]).cloned().collect(),
            (Self::Reverse, _) => items.iter().rev().cloned().collect(),
            (Self::Zero, _) => Vec::new(),
            _ => return None,
        })
    }

    fn applied_to_map(self, mut map: Map<String, Json>) -> Option<Map<String, Json>> {
        let first = map.keys().next()?.clone();
        let last = map.keys().next_back()?.clone();
        match self {
            Self::DropFirst => map.retain(|key, _| *key != first),
            Self::DropLast => map.retain(|key, _| *key != last),
            Self::Add => {
                map.insert(INVENTED.to_string(), map[&first].clone());
            }
            Self::RenameKey => {
                let value = map.remove(&first)?;
                map.insert(format!("{first}{INVENTED}"), value);
            }
            Self::Zero => map.clear(),
            Self::Repeat
            | Self::Reverse
            | Self::Increment
            | Self::Decrement
            | Self::Invent
            | Self::Null
            | Self::ChangeType => return None,
        }
        Some(map)
    }
}

fn invented_like(value: &Json) -> Json {
    match value.as_str() {
        Some(text) => json!(format!("{text}{INVENTED}")),
        None => json!(value.as_i64().unwrap_or(0) + INVENTED),
    }
}

/// Returns an element with the shape of `model`, but with invented numbers.
fn invented_element(model: &Json) -> Json {
    match model {
        Json::Array(parts) => parts.iter().map(invented_element).collect(),
        Json::Number(_) => invented_like(model),
        Json::Null | Json::Bool(_) | Json::String(_) | Json::Object(_) => model.clone(),
    }
}

/// Gets each part of a reply with its [place](Lie::place). The parts of a value come before the value.
type Visitor<'a> = &'a mut dyn FnMut(&str, &mut Json);

/// Hides `in_reply_to` from the visitor, because a message without it is no reply.
fn visit_reply(body: &mut Json, visitor: Visitor<'_>) {
    let reply_type = body["type"].as_str().expect("a reply has a type").to_owned();
    let fields = body.as_object_mut().expect("a body is an object");
    let in_reply_to = fields.remove("in_reply_to").expect("a reply names its request");

    for (name, field) in fields {
        visit(&format!("{reply_type}.{name}"), field, visitor);
    }
    visitor(&reply_type, body);

    if body.is_object() {
        body["in_reply_to"] = in_reply_to;
    }
}

fn visit(place: &str, value: &mut Json, visitor: Visitor<'_>) {
    if let Json::Object(map) = value {
        for element in map.values_mut() {
            visit(&format!("{place}.*"), element, visitor);
        }
    } else if let Json::Array(list) = value {
        for element in list {
            visit_list_element(place, element, visitor);
        }
    }
    visitor(place, value);
}

/// An array within a list is a tuple, in which each position has its own meaning.
fn visit_list_element(list_place: &str, element: &mut Json, visitor: Visitor<'_>) {
    let name = element.get(0).and_then(Json::as_str).unwrap_or("*");
    let place = format!("{list_place}.{name}");
    if let Json::Array(tuple) = element {
        for (position, part) in tuple.iter_mut().enumerate() {
            visit(&format!("{place}.{position}"), part, visitor);
        }
    }
    visitor(&place, element);
}
