//! Decodes a body for a type that does not tell its fields in advance.
//!
//! Tagged enums, untagged enums and structs with `flatten` copy the whole body before they look at it. Such a type must
//! get `msg_id` and `in_reply_to` if it declares them, but a map inside it must not collect them. The first attempt
//! therefore *probes* each ID:
//!
//! * The ID is shown twice. A struct that declares the ID raises `duplicate_field`.
//! * The body gets the key [`NOT_TEXT`]. A struct ignores that key, and a map raises an error.
//!
//! Most types raise nothing, which proves that they have ignored the IDs, and so one attempt is enough. Any other type
//! is decoded again with only the IDs that it declares. The variants of an untagged enum share one copy of the body,
//! and so do the `flatten` fields of a struct. An ID that one of them has asked for therefore reaches the others too.

use std::cell::Cell;

use serde::de::value::{BorrowedBytesDeserializer, BorrowedStrDeserializer, BytesDeserializer};
use serde::de::{self, DeserializeSeed, Visitor};
use simd_json::{Node, StaticNode};

use super::clues::{self, IDS, MISSPELLING, NOT_TEXT};
use super::json::{Entries, Json};
use super::malformed::Malformed;

/// The value of a probe, which fits every type of integer.
const ONE: Json<'static> = Json::of(&[Node::Static(StaticNode::U64(1))]);

/// How an ID is shown to a type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Show {
    Never,
    Once,
    Twice,
    /// Twice, in a body that also has the key [`NOT_TEXT`].
    Probe,
}

/// The form in which a body is shown to a type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Form<'k> {
    /// `{"type": "add", "delta": 1}`.
    Flat,
    /// `{"add": {"delta": 1}}`, for an enum without a tag.
    Variant,
    /// `"read"`, for a unit variant of such an enum.
    Name(&'k str),
}

/// One attempt to decode a body.
#[derive(Debug)]
pub(super) struct Attempt<'k> {
    form: Form<'k>,
    /// How each of the [`IDS`] is shown.
    ids: [Show; 2],
    /// Whether the type has asked for the body without naming its fields.
    is_shown: Cell<bool>,
    /// Whether the type is itself a map, such as `serde_json::Value`. Such a type gets the whole body.
    is_map: Cell<bool>,
}

impl<'k> Attempt<'k> {
    #[inline]
    const fn new(form: Form<'k>, ids: [Show; 2]) -> Self {
        Self { form, ids, is_shown: Cell::new(false), is_map: Cell::new(false) }
    }

    /// Shows a body to a visitor.
    pub(super) fn show<'a, V: Visitor<'a>>(
        &self,
        kind: &str,
        entries: Entries<'a>,
        visitor: V,
    ) -> Result<V::Value, Malformed> {
        self.is_shown.set(true);
        clues::take();
        let shown = Shown { attempt: self, entries, value: ONE, repeated: None, is_last_key_due: false };
        match self.form {
            Form::Flat => visitor.visit_map(shown),
            Form::Variant => visitor.visit_map(Variant { name: kind, content: Some(shown) }),
            Form::Name(name) => visitor.visit_str(name),
        }
    }
}

/// Calls `attempt` as often as is needed to decode a body of type `kind`.
#[inline]
pub(super) fn decode<T>(kind: &str, attempt: impl Fn(&Attempt<'_>) -> Result<T, Malformed>) -> Result<T, Malformed> {
    let first = Attempt::new(Form::Flat, [Show::Probe; 2]);
    let result = attempt(&first);
    if !first.is_shown.get() || first.is_map.get() && result.is_ok() {
        return result;
    }
    follow_clues(kind, result, &attempt)
}

/// Repeats the first attempt, whose result is `result`, until no probe can have changed the result.
fn follow_clues<T>(
    kind: &str,
    mut result: Result<T, Malformed>,
    attempt: &dyn Fn(&Attempt<'_>) -> Result<T, Malformed>,
) -> Result<T, Malformed> {
    let attempt = |form: Form<'_>, ids| attempt(&Attempt::new(form, ids));
    let (mut form, mut ids) = (Form::Flat, [Show::Probe; 2]);
    loop {
        let clues = clues::take();
        if !clues.has_failed {
            if ids.contains(&Show::Twice) {
                break;
            }
            return result;
        }
        // A field with another name has an ID as its alias.
        let is_declared = |id| clues.duplicate.is_some_and(|field| field == IDS[id] || !IDS.contains(&field));
        let declared = (0..IDS.len()).find(|id| matches!(ids[*id], Show::Probe | Show::Twice) && is_declared(*id));
        if clues.has_map && ids.contains(&Show::Probe) {
            // The map's error has changed which other parts of the type saw the IDs.
            ids = ids.map(|show| if show == Show::Probe { Show::Twice } else { show });
        } else if let Some(id) = declared {
            ids[id] = Show::Once;
        } else if form == Form::Flat {
            // An enum without a tag copies the body if some of its variants are `untagged`, or if it is such a variant.
            drop(attempt(Form::Name(&format!("{kind}{MISSPELLING}")), ids));
            if !clues::take().has_variant {
                break;
            }
            let unit_variant = attempt(Form::Name(kind), ids);
            if !clues::take().needs_content {
                return unit_variant;
            }
            form = Form::Variant;
        } else {
            break;
        }
        result = attempt(form, ids);
    }
    let declared = ids.map(|show| if show == Show::Once { Show::Once } else { Show::Never });
    // A visitor that is not derived may require an ID without refusing a duplicate. A variant whose fields do not fit
    // leaves the body to the untagged variants.
    let fallback = if form == Form::Flat { [Show::Once; 2] } else { declared };
    attempt(form, declared).or_else(|why| attempt(Form::Flat, fallback).map_err(|_| why))
}

/// The entries of a body, with the probes of an attempt.
struct Shown<'s, 'a> {
    attempt: &'s Attempt<'s>,
    entries: Entries<'a>,
    /// The value of the latest key.
    value: Json<'a>,
    /// An ID that is about to be shown for the second time.
    repeated: Option<(&'a str, Json<'a>)>,
    /// Whether [`NOT_TEXT`] has yet to be shown.
    is_last_key_due: bool,
}

impl Shown<'_, '_> {
    fn how(&self, key: &str) -> Show {
        match IDS.iter().position(|id| *id == key) {
            Some(id) => self.attempt.ids[id],
            None if key == "type" && self.attempt.form == Form::Variant => Show::Never,
            None => Show::Once,
        }
    }
}

impl<'a> de::MapAccess<'a> for Shown<'_, 'a> {
    type Error = Malformed;

    fn next_key_seed<K: DeserializeSeed<'a>>(&mut self, seed: K) -> Result<Option<K::Value>, Malformed> {
        let is_map = &self.attempt.is_map;
        if let Some((name, value)) = self.repeated.take() {
            self.value = value;
            return seed.deserialize(Key { name, is_map }).map(Some);
        }
        while let Some((name, value)) = self.entries.next() {
            let how = self.how(name);
            if how == Show::Never {
                continue;
            }
            let key = seed.deserialize(Key { name, is_map })?;
            self.value = value;
            if how != Show::Once && !is_map.get() {
                self.repeated = Some((name, value));
                self.is_last_key_due |= how == Show::Probe;
                // A field that is too narrow for the ID would fail before it saw the duplicate.
                if value.as_i64().is_some() {
                    self.value = ONE;
                }
            }
            return Ok(Some(key));
        }
        let last = std::mem::take(&mut self.is_last_key_due).then_some(NOT_TEXT);
        last.map(|key| seed.deserialize(BorrowedBytesDeserializer::new(key))).transpose()
    }

    fn next_value_seed<V: DeserializeSeed<'a>>(&mut self, seed: V) -> Result<V::Value, Malformed> {
        seed.deserialize(std::mem::replace(&mut self.value, ONE))
    }

    /// Includes room for the usual two probes, so that a copy of the body does not have to grow.
    fn size_hint(&self) -> Option<usize> {
        Some(self.entries.clone().count() + 2)
    }
}

/// A key that notes whether it is read as a string, as only a map does.
struct Key<'s, 'a> {
    name: &'a str,
    is_map: &'s Cell<bool>,
}

impl<'a> de::Deserializer<'a> for Key<'_, 'a> {
    type Error = Malformed;

    fn deserialize_any<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Malformed> {
        visitor.visit_borrowed_str(self.name)
    }

    fn deserialize_str<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Malformed> {
        self.is_map.set(true);
        self.deserialize_any(visitor)
    }

    fn deserialize_string<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Malformed> {
        self.deserialize_str(visitor)
    }

    fn deserialize_newtype_struct<V: Visitor<'a>>(self, _: &'static str, visitor: V) -> Result<V::Value, Malformed> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'a>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Malformed> {
        visitor.visit_enum(BorrowedStrDeserializer::new(self.name))
    }

    serde::forward_to_deserialize_any! {
        <W: Visitor<'a>>
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char bytes byte_buf option unit unit_struct seq tuple
        tuple_struct map struct identifier ignored_any
    }
}

/// A map whose only entry is a variant's name and its content.
struct Variant<'s, 'a> {
    name: &'s str,
    content: Option<Shown<'s, 'a>>,
}

impl<'a> de::MapAccess<'a> for Variant<'_, 'a> {
    type Error = Malformed;

    fn next_key_seed<K: DeserializeSeed<'a>>(&mut self, seed: K) -> Result<Option<K::Value>, Malformed> {
        // An enum accepts the name as bytes, but a `serde_json::Value` does not, and so never gets this form.
        self.content.as_ref().map(|_| seed.deserialize(BytesDeserializer::new(self.name.as_bytes()))).transpose()
    }

    fn next_value_seed<V: DeserializeSeed<'a>>(&mut self, seed: V) -> Result<V::Value, Malformed> {
        let content = self.content.take().ok_or_else(Malformed::no_key)?;
        seed.deserialize(de::value::MapAccessDeserializer::new(content))
    }
}
