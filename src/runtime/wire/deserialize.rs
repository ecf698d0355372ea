//! A serde deserializer for the parser's tape, so that any `Deserialize` type can be read from a [`Json`] value.
//!
//! The deserializer of simd-json cannot replace this one. It must own the whole tape, so each field would be copied
//! first, and it can select a variant by `type` only through `#[serde(tag = "type")]`, which takes 1,000 instructions
//! for an echo instead of 350. Given a tape of its own, it is within 20 % of this one on numbers, arrays and maps.

use serde::de::{self, IntoDeserializer, Visitor, value::BorrowedStrDeserializer};
use simd_json::{Node, StaticNode};

use super::json::{Entries, Items, Json};
use super::malformed::Malformed;
use super::value::skip_number;

/// Defines methods that expect one kind of node. Unlike `deserialize_any`, they are small enough to be inlined.
macro_rules! typed {
    ($($method:ident)*: $node:pat => $visit:ident($value:ident)) => {$(
        #[inline]
        fn $method<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Malformed> {
            if let $node = self.head() { visitor.$visit($value) } else { visit_unexpected(self, visitor) }
        }
    )*};
}

/// Visits a node of a less usual kind, such as a negative integer, or lets the visitor refuse it.
#[cold]
#[inline(never)]
fn visit_unexpected<'a, V: Visitor<'a>>(value: Json<'a>, visitor: V) -> Result<V::Value, Malformed> {
    de::Deserializer::deserialize_any(value, visitor)
}

/// Visits the `len` elements of an array, and fails if the visitor leaves some unread.
#[inline]
fn visit_array<'a, V: Visitor<'a>>(items: Items<'a>, len: usize, visitor: V) -> Result<V::Value, Malformed> {
    let mut elements = Elements { items, unread: len };
    let value = visitor.visit_seq(&mut elements)?;
    // The visitor of a tuple stops after the elements that it needs.
    if elements.unread == 0 { Ok(value) } else { Err(too_long(len, len - elements.unread)) }
}

#[cold]
fn too_long(len: usize, expected: usize) -> Malformed {
    de::Error::invalid_length(len, &format!("{expected} elements").as_str())
}

impl<'a> de::Deserializer<'a> for Json<'a> {
    type Error = Malformed;

    #[inline]
    fn deserialize_any<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Malformed> {
        match self.head() {
            Node::String(text) => visitor.visit_borrowed_str(text),
            Node::Static(StaticNode::I64(number)) => visitor.visit_i64(number),
            Node::Static(StaticNode::U64(number)) => visitor.visit_u64(number),
            #[allow(clippy::useless_conversion, reason = "simd-json's feature `ordered-float` wraps the number")]
            Node::Static(StaticNode::F64(number)) => visitor.visit_f64(number.into()),
            Node::Static(StaticNode::Bool(boolean)) => visitor.visit_bool(boolean),
            Node::Static(StaticNode::Null) => visitor.visit_unit(),
            #[allow(unreachable_patterns, reason = "simd-json's feature `128bit` adds variants")]
            Node::Static(_) => unreachable!("a text with an integer beyond 64 bits is rejected"),
            Node::Array { len, count } => visit_array(Items(self.children(count)), len, visitor),
            Node::Object { count, .. } => visitor.visit_map(Fields::of(Entries(self.children(count)), &[])),
        }
    }

    typed!(deserialize_str deserialize_string deserialize_char: Node::String(text) => visit_borrowed_str(text));
    typed! {
        deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64
        deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64:
        Node::Static(StaticNode::U64(number)) => visit_u64(number)
    }

    #[inline]
    fn deserialize_seq<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Malformed> {
        let Node::Array { len, count } = self.head() else { return visit_unexpected(self, visitor) };
        visit_array(Items(self.children(count)), len, visitor)
    }

    #[inline]
    fn deserialize_tuple<V: Visitor<'a>>(self, _: usize, visitor: V) -> Result<V::Value, Malformed> {
        self.deserialize_seq(visitor)
    }

    #[inline]
    fn deserialize_option<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Malformed> {
        if self.is_null() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_newtype_struct<V: Visitor<'a>>(self, _: &'static str, visitor: V) -> Result<V::Value, Malformed> {
        visitor.visit_newtype_struct(self)
    }

    /// A unit variant is encoded as a string, and any other variant as `{"Variant": content}`.
    fn deserialize_enum<V: Visitor<'a>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Malformed> {
        if let Some(variant) = self.as_str() {
            return visitor.visit_enum(BorrowedStrDeserializer::new(variant));
        }

        let entries = self.entries().ok_or_else(|| de::Error::custom("expected a variant"))?;
        match Variant::from_entries(entries) {
            Some(variant) => visitor.visit_enum(variant),
            None => Err(de::Error::custom("expected an object with one key, the variant's name")),
        }
    }

    fn deserialize_struct<V: Visitor<'a>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Malformed> {
        match self.entries() {
            Some(entries) => visitor.visit_map(Fields::of(entries, fields)),
            None => self.deserialize_any(visitor),
        }
    }

    /// A name must be a string. A derived visitor would take a number for the index of a variant.
    fn deserialize_identifier<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Malformed> {
        visitor.visit_borrowed_str(self.as_str().ok_or_else(|| de::Error::custom("expected a name"))?)
    }

    fn deserialize_ignored_any<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Malformed> {
        visitor.visit_unit()
    }

    serde::forward_to_deserialize_any! {
        <W: Visitor<'a>>
        bool i128 u128 f32 f64 bytes byte_buf unit unit_struct tuple_struct map
    }
}

/// Gives serde access to an array's elements.
struct Elements<'a> {
    items: Items<'a>,
    unread: usize,
}

impl<'a> de::SeqAccess<'a> for Elements<'a> {
    type Error = Malformed;

    #[inline]
    fn next_element_seed<T: de::DeserializeSeed<'a>>(&mut self, seed: T) -> Result<Option<T::Value>, Malformed> {
        let Some(item) = self.items.next() else { return Ok(None) };
        self.unread -= 1;
        seed.deserialize(item).map(Some)
    }

    #[inline]
    fn size_hint(&self) -> Option<usize> {
        Some(self.unread)
    }
}

/// Gives serde access to an object's entries. If a key is duplicated, a map keeps the last value, but a derived struct
/// would fail. For struct fields, all occurrences but the last are therefore skipped.
struct Fields<'a> {
    entries: Entries<'a>,
    value: Option<Json<'a>>,
    /// The struct's field names, or an empty list for a map.
    known: &'static [&'static str],
}

impl<'a> Fields<'a> {
    fn of(entries: Entries<'a>, known: &'static [&'static str]) -> Self {
        Self { entries, value: None, known }
    }

    /// Returns whether a struct field occurs again later. Each search stops at the next occurrence, so each entry is
    /// visited at most once per field.
    #[inline]
    fn is_repeated(&self, key: &str) -> bool {
        self.known.contains(&key) && self.entries.clone().any(|(next, _)| next == key)
    }
}

impl<'a> de::MapAccess<'a> for Fields<'a> {
    type Error = Malformed;

    #[inline]
    fn next_key_seed<K: de::DeserializeSeed<'a>>(&mut self, seed: K) -> Result<Option<K::Value>, Malformed> {
        while let Some((key, value)) = self.entries.next() {
            if !self.is_repeated(key) {
                self.value = Some(value);
                return seed.deserialize(Key(key)).map(Some);
            }
        }
        Ok(None)
    }

    #[inline]
    fn next_value_seed<V: de::DeserializeSeed<'a>>(&mut self, seed: V) -> Result<V::Value, Malformed> {
        let value = self.value.take().ok_or_else(Malformed::no_key)?;
        seed.deserialize(value)
    }
}

/// Deserializes an object key as a string, or parses it as a number or boolean if the target type requires that.
pub(super) struct Key<'a>(pub &'a str);

impl Key<'_> {
    /// Returns whether the key is a JSON number or a boolean. Rust would also parse `07`, `+7` and `inf`.
    fn is_scalar(&self) -> bool {
        skip_number(self.0.as_bytes()).is_some_and(<[u8]>::is_empty) || matches!(self.0, "true" | "false")
    }
}

macro_rules! parsed {
    ($($method:ident => $visit:ident),* $(,)?) => {$(
        fn $method<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Malformed> {
            match self.0.parse() {
                Ok(value) if self.is_scalar() => visitor.$visit(value),
                Ok(_) | Err(_) => visitor.visit_borrowed_str(self.0),
            }
        }
    )*};
}

impl<'a> de::Deserializer<'a> for Key<'a> {
    type Error = Malformed;

    fn deserialize_any<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Malformed> {
        visitor.visit_borrowed_str(self.0)
    }

    fn deserialize_option<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Malformed> {
        visitor.visit_some(self)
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
        visitor.visit_enum(BorrowedStrDeserializer::new(self.0))
    }

    parsed! {
        deserialize_bool => visit_bool,
        deserialize_i8 => visit_i8,
        deserialize_i16 => visit_i16,
        deserialize_i32 => visit_i32,
        deserialize_i64 => visit_i64,
        deserialize_i128 => visit_i128,
        deserialize_u8 => visit_u8,
        deserialize_u16 => visit_u16,
        deserialize_u32 => visit_u32,
        deserialize_u64 => visit_u64,
        deserialize_u128 => visit_u128,
        deserialize_f32 => visit_f32,
        deserialize_f64 => visit_f64,
    }

    serde::forward_to_deserialize_any! {
        <W: Visitor<'a>>
        char str string bytes byte_buf unit unit_struct seq tuple tuple_struct map struct identifier ignored_any
    }
}

/// An enum's variant in the form `{"name": content}`.
struct Variant<'a> {
    name: &'a str,
    content: Json<'a>,
}

impl<'a> Variant<'a> {
    /// Returns `None` unless the object has exactly one distinct key. A duplicate key has its last value.
    fn from_entries(mut entries: Entries<'a>) -> Option<Self> {
        let (name, mut content) = entries.next()?;
        for (key, value) in entries {
            if key != name {
                return None;
            }
            content = value;
        }
        Some(Self { name, content })
    }
}

impl<'a> de::EnumAccess<'a> for Variant<'a> {
    type Error = Malformed;
    type Variant = Json<'a>;

    fn variant_seed<V: de::DeserializeSeed<'a>>(self, seed: V) -> Result<(V::Value, Json<'a>), Malformed> {
        let variant = seed.deserialize(IntoDeserializer::<Malformed>::into_deserializer(self.name))?;
        Ok((variant, self.content))
    }
}

impl<'a> de::VariantAccess<'a> for Json<'a> {
    type Error = Malformed;

    fn unit_variant(self) -> Result<(), Malformed> {
        if self.is_null() { Ok(()) } else { Err(de::Error::custom("this variant has no content")) }
    }

    fn newtype_variant_seed<T: de::DeserializeSeed<'a>>(self, seed: T) -> Result<T::Value, Malformed> {
        seed.deserialize(self)
    }

    fn tuple_variant<V: Visitor<'a>>(self, _: usize, visitor: V) -> Result<V::Value, Malformed> {
        de::Deserializer::deserialize_any(self, visitor)
    }

    fn struct_variant<V: Visitor<'a>>(self, _: &'static [&'static str], visitor: V) -> Result<V::Value, Malformed> {
        de::Deserializer::deserialize_any(self, visitor)
    }
}
