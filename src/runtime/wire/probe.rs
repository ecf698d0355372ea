//! Decodes a body for a type that does not tell its fields in advance.
//!
//! Tagged enums, untagged enums and structs with `flatten` copy the whole body before they look at it. Such a type must
//! get `msg_id` and `in_reply_to` if it declares them, but a map inside it must not collect them. The first attempt
//! therefore adds the key [`NOT_TEXT`] to the body. A struct ignores that key, and a map raises an error.
//!
//! Most types accept that key, and so one attempt is enough. For any other type, each ID is then *probed*: it is shown
//! twice, so that a struct that declares it raises `duplicate_field`. The type is finally decoded with only the IDs
//! that it declares. The variants of an untagged enum share one copy of the body, and so do the `flatten` fields of a
//! struct. An ID that one of them has asked for therefore reaches the others too.

use std::cell::Cell;

use serde::de::value::{BorrowedBytesDeserializer, BorrowedStrDeserializer, BytesDeserializer};
use serde::de::{self, DeserializeSeed, Visitor};
use simd_json::{Node, StaticNode};

use super::clues::{self, Clues, IDS, MISSPELLING, NOT_TEXT};
use super::json::{Entries, Json};
use super::malformed::Malformed;

/// The value of a probe, which fits every type of integer.
const PROBE_VALUE: Json<'static> = Json::of(&[Node::Static(StaticNode::U64(1))]);

/// The number of entries for which the copy of a body has room, with its probes.
const USUAL_ENTRIES: usize = 8;

/// How an ID is shown to a type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Show {
    Never,
    Once,
    /// Once, after the key [`NOT_TEXT`].
    Guarded,
    Twice,
    /// Twice, in a body that also has the key [`NOT_TEXT`].
    Probe,
}

impl Show {
    const fn is_repeated(self) -> bool {
        matches!(self, Self::Twice | Self::Probe)
    }

    const fn has_map_probe(self) -> bool {
        matches!(self, Self::Guarded | Self::Probe)
    }

    const fn without_map_probe(self) -> Self {
        if self.has_map_probe() { Self::Twice } else { self }
    }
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
    has_asked_for_whole_body: Cell<bool>,
    /// Whether the type is itself a map, such as `serde_json::Value`. Such a type gets the whole body.
    is_map: Cell<bool>,
    /// Whether the type has read an ID before the key [`NOT_TEXT`].
    has_unguarded_id: Cell<bool>,
}

impl<'k> Attempt<'k> {
    #[inline]
    const fn new(form: Form<'k>, ids: [Show; 2]) -> Self {
        Self {
            form,
            ids,
            has_asked_for_whole_body: Cell::new(false),
            is_map: Cell::new(false),
            has_unguarded_id: Cell::new(false),
        }
    }

    /// Shows a body to a visitor in this attempt's form. The clues then describe only this attempt.
    pub(super) fn show<'a, V: Visitor<'a>>(
        &self,
        kind: &str,
        entries: Entries<'a>,
        visitor: V,
    ) -> Result<V::Value, Malformed> {
        self.has_asked_for_whole_body.set(true);
        clues::clear();

        let shown = Shown { attempt: self, entries, value: PROBE_VALUE, repeated: None, guard: Guard::TooEarly };
        match self.form {
            Form::Flat => visitor.visit_map(shown),
            Form::Variant => visitor.visit_map(Variant { name: kind, content: Some(shown) }),
            Form::Name(name) => visitor.visit_str(name),
        }
    }
}

/// Calls `attempt` as often as is needed to decode a body of type `kind`. Serde cannot tell in advance how `T` reads a
/// body, so the deserializer notes that in the cells of the [`Attempt`] while `attempt` runs.
#[inline]
pub(super) fn decode<T>(kind: &str, attempt: impl Fn(&Attempt<'_>) -> Result<T, Malformed>) -> Result<T, Malformed> {
    let first = Attempt::new(Form::Flat, [Show::Guarded; IDS.len()]);
    let result = attempt(&first);

    // Neither a type that names its fields nor a plain map gets any probes, so their results are final.
    let names_its_fields = !first.has_asked_for_whole_body.get();
    let is_decoded_as_map = first.is_map.get() && result.is_ok();
    if names_its_fields || is_decoded_as_map {
        return result;
    }

    // An untagged enum discards the mismatches of its variants. A map cannot have raised one for an ID, if it had to
    // refuse the key `NOT_TEXT` first.
    let Clues { has_failed, has_mismatch, .. } = clues::peek();
    let are_mismatches_harmless = result.is_ok() && !first.has_unguarded_id.get();
    if !has_failed && (!has_mismatch || are_mismatches_harmless) {
        return result;
    }
    follow_clues(kind, result, &attempt)
}

/// Decodes the body as an attempt presents it.
type Decoder<'d, T> = &'d dyn Fn(&Attempt<'_>) -> Result<T, Malformed>;

/// Decodes a body again until no probe can have changed the result. `result` is that of the first attempt.
///
/// The errors that `T` raises in one attempt, the *clues*, decide how the next attempt presents the body.
#[cold]
fn follow_clues<T>(kind: &str, mut result: Result<T, Malformed>, decode: Decoder<'_, T>) -> Result<T, Malformed> {
    let mut form = Form::Flat;
    let mut ids = [Show::Guarded; IDS.len()];
    let mut clues = clues::take();
    while clues.has_failed || clues.has_mismatch {
        if clues.has_map && ids.into_iter().any(Show::has_map_probe) {
            // A map's error may have kept other parts of `T` from seeing the IDs, so stop probing for maps.
            ids = ids.map(Show::without_map_probe);
        } else if ids.contains(&Show::Guarded) {
            // The first attempt has shown each ID only once, which does not tell whether `T` declares it.
            ids = [Show::Probe; IDS.len()];
        } else if let Some(index) = newly_declared_id(clues, ids) {
            // `T` has a field for this ID, so the ID needs no further probe.
            ids[index] = Show::Once;
        } else if form == Form::Flat && has_variant(kind, ids, decode) {
            // `T` expects the message's type as the name of a variant, with or without content.
            let unit_variant = decode(&Attempt::new(Form::Name(kind), ids));
            clues = clues::take();
            if !clues.needs_content {
                return unit_variant;
            }
            form = Form::Variant;
        } else {
            // No clue explains the failure, so the body itself may be invalid.
            return decode_without_probes(form, ids, decode);
        }
        result = decode(&Attempt::new(form, ids));
        clues = clues::take();
    }

    // An ID is shown twice without the map probe only if `T` has a map, which has then collected that ID.
    let map_may_hold_ids = ids.contains(&Show::Twice);
    if map_may_hold_ids { decode_without_probes(form, ids, decode) } else { result }
}

/// Returns the index in [`IDS`] of an ID that was shown twice, and that a struct has refused as a duplicate field.
fn newly_declared_id(clues: Clues, ids: [Show; 2]) -> Option<usize> {
    let field = clues.duplicate?;
    // A field with another name has one of the IDs as its alias.
    let is_alias = !IDS.contains(&field);
    IDS.into_iter().zip(ids).position(|(id, show)| show.is_repeated() && (id == field || is_alias))
}

/// Returns whether `T` contains an enum without a tag that has the variant `kind`. Such an enum copies the body if some
/// of its variants are `untagged`, or if it is itself such a variant.
fn has_variant<T>(kind: &str, ids: [Show; 2], decode: Decoder<'_, T>) -> bool {
    // An enum reveals its variants only in the error for an unknown name, which the clues record.
    let misspelled = format!("{kind}{MISSPELLING}");
    drop(decode(&Attempt::new(Form::Name(&misspelled), ids)));
    clues::take().has_variant
}

/// Decodes the body with only the IDs that `T` is known to declare. If that and one fallback fail, the first error is
/// returned.
fn decode_without_probes<T>(form: Form<'_>, ids: [Show; 2], decode: Decoder<'_, T>) -> Result<T, Malformed> {
    let declared_ids = ids.map(|show| if show == Show::Once { Show::Once } else { Show::Never });
    let first_error = match decode(&Attempt::new(form, declared_ids)) {
        Ok(value) => return Ok(value),
        Err(why) => why,
    };

    let fallback_ids = if form == Form::Flat {
        // A hand-written visitor may require an ID without refusing a duplicate.
        [Show::Once; IDS.len()]
    } else {
        // The named variant's fields do not fit, but an untagged variant may accept the flat body.
        declared_ids
    };
    decode(&Attempt::new(Form::Flat, fallback_ids)).map_err(|_| first_error)
}

/// The entries of a body, with the probes of an attempt.
struct Shown<'s, 'a> {
    attempt: &'s Attempt<'s>,
    entries: Entries<'a>,
    /// The value of the latest key.
    value: Json<'a>,
    /// An ID that is about to be shown for the second time.
    repeated: Option<(&'a str, Json<'a>)>,
    guard: Guard,
}

/// When the key [`NOT_TEXT`] is shown.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Guard {
    /// Not yet, because only the first key reveals whether the type is itself a map, which gets no probes.
    TooEarly,
    /// Before the next [guarded](Show::Guarded) ID.
    BeforeId,
    /// After the body's own keys.
    Last,
    /// Not at all, or not again.
    Never,
}

impl<'a> Shown<'_, 'a> {
    #[inline]
    fn show_guard<K: DeserializeSeed<'a>>(&mut self, seed: K) -> Result<Option<K::Value>, Malformed> {
        self.guard = Guard::Never;
        seed.deserialize(BorrowedBytesDeserializer::new(NOT_TEXT)).map(Some)
    }

    /// Plans the probes that follow the key `name`, which has just been shown.
    #[inline]
    fn plan_probes(&mut self, name: &'a str, show: Show) {
        if show.has_map_probe() && self.guard != Guard::Never {
            self.attempt.has_unguarded_id.set(true);
            self.guard = Guard::Last;
        } else if self.guard == Guard::TooEarly {
            self.guard = Guard::BeforeId;
        }

        if show.is_repeated() {
            self.repeated = Some((name, self.value));
            // A field that is too narrow for the ID would fail before it saw the duplicate.
            if self.value.as_i64().is_some() {
                self.value = PROBE_VALUE;
            }
        }
    }

    /// Returns how often a key is shown. In the form of a variant, `type` has already served as the variant's name.
    #[inline]
    fn how_to_show(&self, key: &str) -> Show {
        match IDS.iter().position(|id| *id == key) {
            Some(id_index) => self.attempt.ids[id_index],
            None if key == "type" && self.attempt.form == Form::Variant => Show::Never,
            None => Show::Once,
        }
    }
}

impl<'a> de::MapAccess<'a> for Shown<'_, 'a> {
    type Error = Malformed;

    /// Yields the body's keys, each probed ID twice in a row, and the key [`NOT_TEXT`], which a map refuses.
    #[inline]
    fn next_key_seed<K: DeserializeSeed<'a>>(&mut self, seed: K) -> Result<Option<K::Value>, Malformed> {
        let is_map = &self.attempt.is_map;

        // The second copy of an ID follows the first one at once.
        if let Some((name, value)) = self.repeated.take() {
            self.value = value;
            return seed.deserialize(Key { name, is_map }).map(Some);
        }

        let mut rest = self.entries.clone();
        while let Some((name, value)) = rest.next() {
            let show = self.how_to_show(name);
            if show == Show::Guarded && self.guard == Guard::BeforeId {
                return self.show_guard(seed);
            }
            self.entries = rest.clone();
            if show == Show::Never {
                continue;
            }

            let key = seed.deserialize(Key { name, is_map })?;
            self.value = value;
            if is_map.get() {
                self.guard = Guard::Never;
            } else {
                self.plan_probes(name, show);
            }
            return Ok(Some(key));
        }

        // The body's own keys have ended.
        if self.guard == Guard::Last { self.show_guard(seed) } else { Ok(None) }
    }

    #[inline]
    fn next_value_seed<V: DeserializeSeed<'a>>(&mut self, seed: V) -> Result<V::Value, Malformed> {
        let value = std::mem::replace(&mut self.value, PROBE_VALUE);
        seed.deserialize(value)
    }

    /// Returns an upper bound for a usual body, so that a copy of it does not have to grow.
    fn size_hint(&self) -> Option<usize> {
        Some(USUAL_ENTRIES)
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
        if self.content.is_none() {
            return Ok(None);
        }
        // An enum accepts the name as bytes, but a `serde_json::Value` does not, and so never gets this form.
        seed.deserialize(BytesDeserializer::new(self.name.as_bytes())).map(Some)
    }

    fn next_value_seed<V: DeserializeSeed<'a>>(&mut self, seed: V) -> Result<V::Value, Malformed> {
        let content = self.content.take().ok_or_else(Malformed::no_key)?;
        seed.deserialize(de::value::MapAccessDeserializer::new(content))
    }
}
