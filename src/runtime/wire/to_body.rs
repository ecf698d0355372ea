//! Serializes a serde value as the body of a message.
//!
//! The body's `type` is the name of an enum's variant, or else the field `type`, which `#[serde(tag = "type")]` adds.
//!
//! The fields `msg_id` and `in_reply_to` are left out, because the runtime sets them. They are no reason to refuse a
//! body, since a body that a node has received and passes on may still hold them. But they may also be the user's own
//! data, so a value that does not arrive is reported.

use std::cell::Cell;
use std::fmt::Display;
use std::ops::Range;

use serde::Serialize;
use serde::ser::{self, Error as _, Impossible, Serializer as _};

use super::ErrorCode;
use super::json::Json;
use super::limits::Limits;
use super::scalars::{write_str, write_text};
use super::serialize::serialize;
use super::sites::Site;
use super::writer::{Encode, Unwritable};
use crate::logging as log;

/// The circumstances in which a body is sent.
pub(crate) struct Sending<'a> {
    /// Whether the receiver is a node of the cluster, whose parser has [`Limits`].
    pub is_for_peer: bool,
    /// The `in_reply_to` that the runtime writes, if the body is a reply.
    pub in_reply_to: Option<i64>,
    pub site: Site,
    /// The places for which the node has already logged that an ID was left out.
    pub warned: &'a Cell<Vec<Site>>,
}

impl Sending<'_> {
    /// Logs that the body's own value for `key` is lost, unless that has been logged for this place.
    #[cold]
    fn warn_of_loss(&self, key: &str) {
        let (site, mut warned) = (self.site, self.warned.take());
        if !warned.contains(&site) {
            warned.push(site);
            log::warn!(
                "the message at {site} is sent without its own `{key}`, because the runtime sets that field; \
                 if the field holds your data, rename it"
            );
        }
        self.warned.set(warned);
    }
}

/// The position of a serialized body in a buffer.
#[derive(Debug)]
pub(crate) struct Body {
    kind: Kind,
    /// The fields, each with a leading comma.
    fields: Range<usize>,
}

#[derive(Debug)]
enum Kind {
    Named(&'static str),
    /// The type is in the buffer, without quotes.
    Written(Range<usize>),
}

impl Body {
    /// Appends a value to the buffer. After an error, the buffer may hold a part of the value.
    #[inline]
    pub(crate) fn write(value: &impl Serialize, sending: Sending<'_>, out: &mut Vec<u8>) -> Result<Self, Unwritable> {
        let mut writer = Writer { start: out.len(), key: 0, kind: None, sending, out };
        value.serialize(&mut writer)?;
        Ok(Self { kind: writer.kind.ok_or_else(no_type)?, fields: writer.start..writer.out.len() })
    }

    /// Starts a body without fields at the end of the buffer.
    #[inline]
    pub(crate) const fn named(kind: &'static str, buffer: &[u8]) -> Self {
        Self { kind: Kind::Named(kind), fields: buffer.len()..buffer.len() }
    }

    /// Appends the body of an error reply.
    pub(crate) fn error(code: ErrorCode, text: &dyn Display, out: &mut Vec<u8>) -> Result<Self, Unwritable> {
        let body = Self::named("error", out).field(r#","code":"#, &code.0, out)?;
        body.field(r#","text":"#, &format_args!("{text}"), out)
    }

    /// Appends a body that was received, without the IDs of its message.
    pub(crate) fn copy(kind: &str, body: Json<'_>, out: &mut Vec<u8>) -> Self {
        let start = out.len();
        out.extend_from_slice(kind.as_bytes());
        let fields = out.len();
        for (key, value) in body.entries().into_iter().flatten() {
            if !matches!(key, "type" | "msg_id" | "in_reply_to") {
                out.push(b',');
                write_str(out, key);
                out.push(b':');
                value.write(out);
            }
        }
        Self { kind: Kind::Written(start..fields), fields: fields..out.len() }
    }

    /// Appends a [copy](Self::copy), which is the only content of `buffer`, to another buffer.
    pub(crate) fn append_to(self, buffer: &[u8], out: &mut Vec<u8>) -> Self {
        let (start, fields) = (out.len(), out.len() + self.fields.start);
        out.extend_from_slice(buffer);
        Self { kind: Kind::Written(start..fields), fields: fields..out.len() }
    }

    /// Appends a field. `key` must include the surrounding punctuation, as in `,"value":`.
    #[inline]
    pub(crate) fn field(mut self, key: &str, value: &impl Serialize, out: &mut Vec<u8>) -> Result<Self, Unwritable> {
        out.extend_from_slice(key.as_bytes());
        value.encode(out)?;
        self.fields.end = out.len();
        Ok(self)
    }

    /// Returns the type and the text of the fields.
    #[inline]
    pub(crate) fn parts<'a>(&self, buffer: &'a [u8]) -> (&'a str, &'a [u8]) {
        let kind = match &self.kind {
            Kind::Named(name) => name,
            Kind::Written(span) => str::from_utf8(&buffer[span.clone()]).expect("JSON is UTF-8"),
        };
        (kind, &buffer[self.fields.clone()])
    }
}

#[cold]
fn no_type() -> Unwritable {
    Unwritable::custom("a body must be an enum variant with named fields or none, or have the field `type`")
}

#[cold]
fn two_types() -> Unwritable {
    Unwritable::custom(
        "a body has two types; rename a field `type`, or give an outer enum `untagged` and inner ones `tag = \"type\"`",
    )
}

struct Writer<'a> {
    out: &'a mut Vec<u8>,
    sending: Sending<'a>,
    kind: Option<Kind>,
    /// The offset of the first field.
    start: usize,
    /// The offset of the map entry that is being written.
    key: usize,
}

impl Writer<'_> {
    /// Takes the type from a variant's name.
    #[inline]
    fn name(&mut self, variant: &'static str) -> Result<&mut Self, Unwritable> {
        match self.kind.replace(Kind::Named(variant)) {
            None => Ok(self),
            Some(_) => Err(two_types()),
        }
    }

    /// Appends the value of a field.
    #[inline]
    fn value(&mut self, value: &(impl Serialize + ?Sized)) -> Result<(), Unwritable> {
        serialize(value, Limits::new(self.sending.is_for_peer), self.out).map_err(Unwritable::custom)
    }

    /// Leaves out a field that the runtime sets, and warns unless its value is null or the one that the runtime writes.
    fn omit(&mut self, key: &str, value: &(impl Serialize + ?Sized)) {
        let (in_reply_to, end) = (self.sending.in_reply_to, self.out.len());
        let text = value.encode(self.out).map(|()| &self.out[end..]);
        let is_own = |text| in_reply_to.is_some_and(|id| text == itoa::Buffer::new().format(id).as_bytes());
        if !text.is_ok_and(|text| text == b"null" || key == "in_reply_to" && is_own(text)) {
            self.sending.warn_of_loss(key);
        }
        self.out.truncate(end);
    }

    /// Takes the type from the field `type`, and moves it in front of the other fields.
    fn tag(&mut self, value: &(impl Serialize + ?Sized)) -> Result<(), Unwritable> {
        if self.kind.is_some() {
            return Err(two_types());
        }
        let end = self.out.len();
        value.encode(self.out)?;
        if !matches!(&self.out[end..], [b'"', name @ .., b'"'] if !name.contains(&b'\\')) {
            return Err(Unwritable::custom(
                "`type` must be a string without quotes, backslashes or control characters",
            ));
        }
        let length = self.out.len() - end;
        self.out[self.start..].rotate_right(length);
        self.kind = Some(Kind::Written(self.start + 1..self.start + length - 1));
        self.start += length;
        Ok(())
    }
}

macro_rules! refuse {
    ($($method:ident($($argument:ty),*) -> $output:ty;)*) => {$(
        fn $method(self, $(_: $argument),*) -> Result<$output, Unwritable> {
            Err(no_type())
        }
    )*};
}

impl ser::Serializer for &mut Writer<'_> {
    type Ok = ();
    type Error = Unwritable;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;
    type SerializeSeq = Impossible<(), Unwritable>;
    type SerializeTuple = Self::SerializeSeq;
    type SerializeTupleStruct = Self::SerializeSeq;
    type SerializeTupleVariant = Self::SerializeSeq;

    fn serialize_unit(self) -> Result<(), Unwritable> {
        Ok(())
    }

    fn serialize_unit_struct(self, _: &'static str) -> Result<(), Unwritable> {
        Ok(())
    }

    #[inline]
    fn serialize_unit_variant(self, _: &'static str, _: u32, variant: &'static str) -> Result<(), Unwritable> {
        self.name(variant).map(drop)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        value: &T,
    ) -> Result<(), Unwritable> {
        value.serialize(self.name(variant)?)
    }

    #[inline]
    fn serialize_struct_variant(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<Self, Unwritable> {
        self.name(variant)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: &'static str, value: &T) -> Result<(), Unwritable> {
        value.serialize(self)
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<(), Unwritable> {
        value.serialize(self)
    }

    #[inline]
    fn serialize_struct(self, _: &'static str, _: usize) -> Result<Self, Unwritable> {
        Ok(self)
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Self, Unwritable> {
        Ok(self)
    }

    refuse! {
        serialize_bool(bool) -> ();
        serialize_i8(i8) -> ();
        serialize_i16(i16) -> ();
        serialize_i32(i32) -> ();
        serialize_i64(i64) -> ();
        serialize_u8(u8) -> ();
        serialize_u16(u16) -> ();
        serialize_u32(u32) -> ();
        serialize_u64(u64) -> ();
        serialize_f32(f32) -> ();
        serialize_f64(f64) -> ();
        serialize_char(char) -> ();
        serialize_str(&str) -> ();
        serialize_bytes(&[u8]) -> ();
        serialize_none() -> ();
        serialize_seq(Option<usize>) -> Self::SerializeSeq;
        serialize_tuple(usize) -> Self::SerializeSeq;
        serialize_tuple_struct(&'static str, usize) -> Self::SerializeSeq;
        serialize_tuple_variant(&'static str, u32, &'static str, usize) -> Self::SerializeSeq;
    }
}

impl ser::SerializeStruct for &mut Writer<'_> {
    type Ok = ();
    type Error = Unwritable;

    #[inline]
    fn serialize_field<T: Serialize + ?Sized>(&mut self, key: &'static str, value: &T) -> Result<(), Unwritable> {
        match key {
            "type" => self.tag(value),
            "msg_id" | "in_reply_to" => {
                self.omit(key, value);
                Ok(())
            }
            _ => {
                self.out.extend_from_slice(b",\"");
                write_text(self.out, key);
                self.out.extend_from_slice(b"\":");
                self.value(value)
            }
        }
    }

    #[inline]
    fn end(self) -> Result<(), Unwritable> {
        Ok(())
    }
}

impl ser::SerializeStructVariant for &mut Writer<'_> {
    type Ok = ();
    type Error = Unwritable;

    #[inline]
    fn serialize_field<T: Serialize + ?Sized>(&mut self, key: &'static str, value: &T) -> Result<(), Unwritable> {
        ser::SerializeStruct::serialize_field(self, key, value)
    }

    #[inline]
    fn end(self) -> Result<(), Unwritable> {
        Ok(())
    }
}

impl ser::SerializeMap for &mut Writer<'_> {
    type Ok = ();
    type Error = Unwritable;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), Unwritable> {
        self.key = self.out.len();
        // `serde_json` turns a number into a key only as part of a map, so cut `"key":` out of `{"key":null}`.
        serde_json::Serializer::new(&mut *self.out).collect_map([(key, ())]).map_err(Unwritable::custom)?;
        self.out[self.key] = b',';
        self.out.truncate(self.out.len() - "null}".len());
        Ok(())
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Unwritable> {
        let reserved = match &self.out[self.key..] {
            br#","type":"# => "type",
            br#","msg_id":"# => "msg_id",
            br#","in_reply_to":"# => "in_reply_to",
            _ => return self.value(value),
        };
        self.out.truncate(self.key);
        ser::SerializeStruct::serialize_field(self, reserved, value)
    }

    #[inline]
    fn end(self) -> Result<(), Unwritable> {
        Ok(())
    }
}
