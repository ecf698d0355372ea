//! Serializes a serde value as JSON.
//!
//! Most fields are a string or an integer, which [`scalars`](super::scalars) writes faster than `serde_json` does.
//! All other values go to `serde_json`. The serializer of simd-json is no faster for any value that we measured, and it
//! refuses boolean keys and writes `0.1_f32` as `0.10000000149011612`.

use std::fmt::Display;

use serde::{Serialize, Serializer};
use serde_json::ser::{Compound, Formatter};
use serde_json::{Error, Result};

use super::scalars::{write_int, write_signed, write_str};

/// Appends a value in the given format.
#[inline]
pub(super) fn serialize(value: &(impl Serialize + ?Sized), format: impl Formatter, out: &mut Vec<u8>) -> Result<()> {
    value.serialize(Dispatch { out, format, fallback: &mut None })
}

struct Dispatch<'s, 'o, F> {
    out: &'o mut Vec<u8>,
    format: F,
    /// Holds the serializer of `serde_json`, which a sequence or a map borrows while it is written.
    fallback: &'s mut Option<serde_json::Serializer<&'o mut Vec<u8>, F>>,
}

macro_rules! integers {
    ($($method:ident($type:ty) => $write:ident;)*) => {$(
        #[inline]
        fn $method(self, number: $type) -> Result<()> {
            $write(self.out, number.into());
            Ok(())
        }
    )*};
}

macro_rules! forward {
    ($($method:ident$(<$bound:ident>)?($($argument:ident: $type:ty),*) -> $output:ty;)*) => {$(
        #[inline]
        fn $method$(<T: $bound + ?Sized>)?(self, $($argument: $type),*) -> Result<$output> {
            self.fallback.insert(serde_json::Serializer::with_formatter(self.out, self.format)).$method($($argument),*)
        }
    )*};
}

impl<'s, 'o, F: Formatter> Serializer for Dispatch<'s, 'o, F> {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = Compound<'s, &'o mut Vec<u8>, F>;
    type SerializeTuple = Self::SerializeSeq;
    type SerializeTupleStruct = Self::SerializeSeq;
    type SerializeTupleVariant = Self::SerializeSeq;
    type SerializeMap = Self::SerializeSeq;
    type SerializeStruct = Self::SerializeSeq;
    type SerializeStructVariant = Self::SerializeSeq;

    #[inline]
    fn serialize_str(self, text: &str) -> Result<()> {
        write_str(self.out, text);
        Ok(())
    }

    integers! {
        serialize_i8(i8) => write_signed;
        serialize_i16(i16) => write_signed;
        serialize_i32(i32) => write_signed;
        serialize_i64(i64) => write_signed;
        serialize_u8(u8) => write_int;
        serialize_u16(u16) => write_int;
        serialize_u32(u32) => write_int;
        serialize_u64(u64) => write_int;
    }

    forward! {
        serialize_bool(value: bool) -> ();
        serialize_i128(value: i128) -> ();
        serialize_u128(value: u128) -> ();
        serialize_f32(value: f32) -> ();
        serialize_f64(value: f64) -> ();
        serialize_char(value: char) -> ();
        serialize_bytes(value: &[u8]) -> ();
        serialize_none() -> ();
        serialize_some<Serialize>(value: &T) -> ();
        serialize_unit() -> ();
        serialize_unit_struct(name: &'static str) -> ();
        serialize_unit_variant(name: &'static str, at: u32, variant: &'static str) -> ();
        serialize_newtype_struct<Serialize>(name: &'static str, value: &T) -> ();
        serialize_newtype_variant<Serialize>(name: &'static str, at: u32, variant: &'static str, value: &T) -> ();
        collect_str<Display>(value: &T) -> ();
        serialize_seq(len: Option<usize>) -> Self::SerializeSeq;
        serialize_tuple(len: usize) -> Self::SerializeSeq;
        serialize_tuple_struct(name: &'static str, len: usize) -> Self::SerializeSeq;
        serialize_tuple_variant(name: &'static str, at: u32, variant: &'static str, len: usize) -> Self::SerializeSeq;
        serialize_map(len: Option<usize>) -> Self::SerializeMap;
        serialize_struct(name: &'static str, len: usize) -> Self::SerializeMap;
        serialize_struct_variant(name: &'static str, at: u32, variant: &'static str, len: usize) -> Self::SerializeMap;
    }
}
