//! Deserializes the body of a message as a serde type.

use serde::de::value::StrDeserializer;
use serde::de::{self, Deserialize, DeserializeOwned, Visitor};

use super::decode::{Decode, DecodeError};
use super::deserialize::Key;
use super::json::{Entries, Json};
use super::malformed::Malformed;
use super::probe::{self, Attempt};
use super::quote::Quote;
use crate::logging as log;

/// Makes a serde type the [`Request`](crate::node::Node::Request) of a [`Node`](crate::node::Node).
///
/// The message's `type` selects the variant of an enum, with or without `#[serde(tag = "type")]`. Decoding is faster
/// without that attribute, which makes serde copy the body first. Strings can borrow from the input line.
///
/// A value that survives a round trip through `serde_json` arrives unchanged, with these exceptions:
///
/// - In a map or a `Value` that is sent, such as a received body, the runtime's IDs replace the keys `msg_id` and
///   `in_reply_to`. So you can pass a body on.
/// - A struct or a variant with its own value for `msg_id` or `in_reply_to` is not sent, and the error names the field.
/// - A variant is not sent if it has a field named `type`, or holds a number, a string, a list, `None` or another enum.
///   The node logs why. Use named fields.
/// - A node cannot receive an integer beyond 64 bits, or a field that is nested more than 126 deep.
/// - `serde_json::value::RawValue` can be sent as a field, but not received.
///
/// If your program enables a feature of simd-json, the runtime's parser gets it too. `128bit` does not lift the limit
/// on integers. `big-int-as-float` reads an oversized integer as a float, and `approx-number-parsing` makes floats
/// inexact.
///
/// The body's `msg_id` and `in_reply_to` reach only the fields that have those names. The exception is a `T` that is
/// itself a map, such as `serde_json::Value`, which gets the whole body.
///
/// Once one `untagged` variant or `flatten` field has asked for `msg_id`, a map in another one gets it too. In an enum
/// without a tag, a variant with a `flatten` field never gets it. A `flatten` map needs keys that are text: one whose
/// keys accept any bytes gets an extra entry.
///
/// In a received message, `-0` is the integer 0, and a duplicate key has its last value or is rejected. A sent variant
/// that holds `Value::Null` arrives with `{}`. As in `serde_json`, NaN and infinity are sent as `null`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Serde<T>(pub T);

impl<'a, T: Deserialize<'a>> Decode<'a> for Serde<T> {
    #[inline]
    fn decode(kind: &str, body: Json<'a>) -> Result<Self, DecodeError> {
        let entries = body.entries().ok_or_else(|| DecodeError::Malformed("a body must be an object".to_owned()))?;
        let decoded = probe::decode(kind, |attempt| {
            T::deserialize(Fields {
                kind,
                entries: entries.clone(),
                attempt: Some(attempt),
                declared: &[],
                value: None,
            })
        });
        decoded.map(Self).map_err(|why| classify(kind, &why))
    }
}

/// Tells an unknown type from invalid fields.
#[cold]
fn classify(kind: &str, why: &Malformed) -> DecodeError {
    // An unknown variant with another name comes from an enum in one of the fields.
    let Some(unknown) = why.variant().filter(|unknown| unknown.name == kind) else {
        return DecodeError::Malformed(why.to_string());
    };

    // Point out a variant such as `ReadOk` that was probably meant for the type `read_ok`.
    let without_underscores = kind.replace('_', "");
    if let Some(variant) = unknown.known.iter().find(|variant| variant.eq_ignore_ascii_case(&without_underscores)) {
        let kind = Quote::of(kind);
        log::warn!(r#"the type {kind} is not "{variant}"; is #[serde(rename_all = "snake_case")] missing?"#);
    }
    DecodeError::UnknownType
}

/// A body that borrows nothing from the input line: a serde type, or a [`requests!`](crate::requests) enum without a
/// lifetime. Serde types are decoded as described for [`Serde`], and `()` accepts any body.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be decoded for a task",
    label = "derive `serde::Deserialize`, or use `requests!` without a lifetime",
    note = "a task outlives the input line, so use `String` for `&str` and `serde_json::Value` for `Json`"
)]
pub trait DecodeOwned: Sized + 'static {
    #[doc(hidden)]
    fn decode_owned(kind: &str, body: Json<'_>) -> Result<Self, DecodeError>;
}

#[diagnostic::do_not_recommend]
impl<T: DeserializeOwned + 'static> DecodeOwned for T {
    #[inline]
    fn decode_owned(kind: &str, body: Json<'_>) -> Result<Self, DecodeError> {
        Serde::decode(kind, body).map(|Serde(value)| value)
    }
}

/// Presents a body as an enum, a struct or a map.
struct Fields<'k, 'a> {
    kind: &'k str,
    entries: Entries<'a>,
    /// Presents the body to a type that does not name its fields. It is `None` for the content of a variant.
    attempt: Option<&'k Attempt<'k>>,
    /// `type`, `msg_id` and `in_reply_to` are skipped unless they are in this list.
    declared: &'static [&'static str],
    value: Option<Json<'a>>,
}

impl<'a> de::Deserializer<'a> for Fields<'_, 'a> {
    type Error = Malformed;

    fn deserialize_any<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Malformed> {
        match self.attempt {
            Some(attempt) => attempt.show(self.kind, self.entries, visitor),
            None => visitor.visit_map(self),
        }
    }

    fn deserialize_option<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Malformed> {
        visitor.visit_some(self)
    }

    fn deserialize_unit<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Malformed> {
        visitor.visit_unit()
    }

    fn deserialize_unit_struct<V: Visitor<'a>>(self, _: &'static str, visitor: V) -> Result<V::Value, Malformed> {
        visitor.visit_unit()
    }

    fn deserialize_newtype_struct<V: Visitor<'a>>(self, _: &'static str, visitor: V) -> Result<V::Value, Malformed> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_struct<V: Visitor<'a>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Malformed> {
        visitor.visit_map(Self { declared: fields, ..self })
    }

    fn deserialize_enum<V: Visitor<'a>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Malformed> {
        visitor.visit_enum(self)
    }

    serde::forward_to_deserialize_any! {
        <W: Visitor<'a>>
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf seq tuple tuple_struct
        map identifier ignored_any
    }
}

impl<'a> de::MapAccess<'a> for Fields<'_, 'a> {
    type Error = Malformed;

    #[inline]
    fn next_key_seed<K: de::DeserializeSeed<'a>>(&mut self, seed: K) -> Result<Option<K::Value>, Malformed> {
        // The protocol's own keys reach only a type that declares them as fields.
        let is_shown = |key| !matches!(key, "type" | "msg_id" | "in_reply_to") || self.declared.contains(&key);
        let Some((key, value)) = self.entries.find(|(key, _)| is_shown(key)) else { return Ok(None) };
        self.value = Some(value);
        seed.deserialize(Key(key)).map(Some)
    }

    #[inline]
    fn next_value_seed<V: de::DeserializeSeed<'a>>(&mut self, seed: V) -> Result<V::Value, Malformed> {
        let value = self.value.take().ok_or_else(Malformed::no_key)?;
        seed.deserialize(value)
    }
}

impl<'a> de::EnumAccess<'a> for Fields<'_, 'a> {
    type Error = Malformed;
    type Variant = Self;

    fn variant_seed<V: de::DeserializeSeed<'a>>(self, seed: V) -> Result<(V::Value, Self), Malformed> {
        Ok((seed.deserialize(StrDeserializer::new(self.kind))?, self))
    }
}

impl<'a> de::VariantAccess<'a> for Fields<'_, 'a> {
    type Error = Malformed;

    fn unit_variant(self) -> Result<(), Malformed> {
        Ok(())
    }

    fn newtype_variant_seed<T: de::DeserializeSeed<'a>>(self, seed: T) -> Result<T::Value, Malformed> {
        seed.deserialize(Self { attempt: None, ..self })
    }

    fn tuple_variant<V: Visitor<'a>>(self, _: usize, _: V) -> Result<V::Value, Malformed> {
        Err(de::Error::custom("the node declares this type as a tuple, but a body needs named fields"))
    }

    fn struct_variant<V: Visitor<'a>>(
        self,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Malformed> {
        visitor.visit_map(Self { declared: fields, ..self })
    }
}
