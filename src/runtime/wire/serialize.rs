//! Serializes a serde value as JSON.
//!
//! Most fields are a string, an integer, or a list or a tuple of those, which [`scalars`](super::scalars) writes faster
//! than `serde_json` does. All other values go to `serde_json`. The serializer of simd-json refuses boolean keys and
//! writes `0.1_f32` as `0.10000000149011612`.

use std::fmt::Display;

use serde::ser::{SerializeSeq, SerializeTuple};
use serde::{Serialize, Serializer};
use serde_json::ser::{Compound, Formatter};
use serde_json::{Error, Result};

use super::scalars::{write_int, write_signed, write_str};

/// Appends a value in the given format.
#[inline]
pub(super) fn serialize(
    value: &(impl Serialize + ?Sized),
    format: impl Formatter + Copy,
    out: &mut Vec<u8>,
) -> Result<()> {
    value.serialize(Dispatch { out, format, fallback: &mut None })
}

/// A serializer that writes strings, integers and lists itself, and passes other values to `serde_json`.
struct Dispatch<'s, 'o, F> {
    out: &'o mut Vec<u8>,
    format: F,
    /// Holds the serializer of `serde_json`, which a struct or a map borrows while it is written.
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
            let serializer = self.fallback.insert(serde_json::Serializer::with_formatter(self.out, self.format));
            serializer.$method($($argument),*)
        }
    )*};
}

impl<'s, 'o, F: Formatter + Copy> Serializer for Dispatch<'s, 'o, F> {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = List<'o, F>;
    type SerializeTuple = List<'o, F>;
    type SerializeTupleStruct = Self::SerializeMap;
    type SerializeTupleVariant = Self::SerializeMap;
    type SerializeMap = Compound<'s, &'o mut Vec<u8>, F>;
    type SerializeStruct = Self::SerializeMap;
    type SerializeStructVariant = Self::SerializeMap;

    #[inline]
    fn serialize_str(self, text: &str) -> Result<()> {
        write_str(self.out, text);
        Ok(())
    }

    #[inline]
    fn serialize_seq(mut self, _: Option<usize>) -> Result<List<'o, F>> {
        self.format.begin_array(self.out).map_err(Error::io)?;
        Ok(List { out: self.out, format: self.format })
    }

    #[inline]
    fn serialize_tuple(self, len: usize) -> Result<List<'o, F>> {
        self.serialize_seq(Some(len))
    }

    #[inline]
    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<()> {
        value.serialize(self)
    }

    #[inline]
    fn serialize_char(self, letter: char) -> Result<()> {
        self.serialize_str(letter.encode_utf8(&mut [0; char::MAX_LEN_UTF8]))
    }

    /// Writes the usual sum of a counter like any other integer.
    #[inline]
    fn serialize_i128(self, number: i128) -> Result<()> {
        match i64::try_from(number) {
            Ok(small) => self.serialize_i64(small),
            Err(_) => serde_json::Serializer::with_formatter(self.out, self.format).serialize_i128(number),
        }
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
        serialize_u128(value: u128) -> ();
        serialize_f32(value: f32) -> ();
        serialize_f64(value: f64) -> ();
        serialize_bytes(value: &[u8]) -> ();
        serialize_none() -> ();
        serialize_unit() -> ();
        serialize_unit_struct(name: &'static str) -> ();
        serialize_unit_variant(name: &'static str, at: u32, variant: &'static str) -> ();
        serialize_newtype_struct<Serialize>(name: &'static str, value: &T) -> ();
        serialize_newtype_variant<Serialize>(name: &'static str, at: u32, variant: &'static str, value: &T) -> ();
        collect_str<Display>(value: &T) -> ();
        serialize_tuple_struct(name: &'static str, len: usize) -> Self::SerializeMap;
        serialize_tuple_variant(name: &'static str, at: u32, variant: &'static str, len: usize) -> Self::SerializeMap;
        serialize_map(len: Option<usize>) -> Self::SerializeMap;
        serialize_struct(name: &'static str, len: usize) -> Self::SerializeMap;
        serialize_struct_variant(name: &'static str, at: u32, variant: &'static str, len: usize) -> Self::SerializeMap;
    }
}

/// A list that is being written. Each element is followed by a comma, and the last comma is removed at the end.
struct List<'o, F> {
    out: &'o mut Vec<u8>,
    format: F,
}

impl<F: Formatter + Copy> SerializeSeq for List<'_, F> {
    type Ok = ();
    type Error = Error;

    #[inline]
    fn serialize_element<T: Serialize + ?Sized>(&mut self, element: &T) -> Result<()> {
        serialize(element, self.format, self.out)?;
        self.out.push(b',');
        Ok(())
    }

    #[inline]
    fn end(mut self) -> Result<()> {
        // An empty list ends with its opening bracket, and has no comma to remove.
        self.out.pop_if(|last| *last == b',');
        self.format.end_array(self.out).map_err(Error::io)
    }
}

impl<F: Formatter + Copy> SerializeTuple for List<'_, F> {
    type Ok = ();
    type Error = Error;

    #[inline]
    fn serialize_element<T: Serialize + ?Sized>(&mut self, element: &T) -> Result<()> {
        SerializeSeq::serialize_element(self, element)
    }

    #[inline]
    fn end(self) -> Result<()> {
        SerializeSeq::end(self)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use test_support::rng::Rng;

    use super::*;
    use crate::wire::MAX_DEPTH;
    use crate::wire::limits::Limits;

    /// Asserts that a value for a peer gives the same text or error as with `serde_json` alone.
    fn assert_same_as_serde_json(value: &impl Serialize) {
        let format = Limits::ENFORCED;
        let mut text = Vec::new();
        let result = serialize(value, format, &mut text);
        let mut expected_text = Vec::new();
        let expected = value.serialize(&mut serde_json::Serializer::with_formatter(&mut expected_text, format));
        assert_eq!(String::from_utf8(text), String::from_utf8(expected_text));
        assert_eq!(format!("{result:?}"), format!("{expected:?}"));
    }

    fn random_value(rng: &mut Rng) -> Value {
        let bits = rng.below(64);
        match rng.below(6) {
            0 => json!(rng.below(1 << bits)),
            1 => json!(-rng.below(1 << bits).cast_signed()),
            2 => json!(rng.one_of(&["", ",", "\"\n"])),
            3 => json!({"key": random_value(rng)}),
            _ => (0..rng.below(4)).map(|_| random_value(rng)).collect(),
        }
    }

    #[test]
    fn random_values_are_written_as_by_serde_json() {
        for seed in 0..5000 {
            assert_same_as_serde_json(&random_value(&mut Rng::new(seed)));
        }
    }

    #[test]
    fn tuples_options_and_characters_are_written_as_by_serde_json() {
        assert_same_as_serde_json(&[('r', 1, None), ('"', 2, Some((-3, "a,"))), ('é', 0, None)]);
        assert_same_as_serde_json(&([0_u8; 0], [[',']], Some(Some(u128::MAX))));
    }

    #[test]
    fn the_limits_for_a_peer_apply_inside_lists() {
        assert_same_as_serde_json(&vec![1, u128::MAX]);
        for mut value in [json!(1), json!({"key": []})] {
            for _ in 0..MAX_DEPTH {
                value = Value::Array(vec![json!([]), value]);
                assert_same_as_serde_json(&value);
            }
        }
    }
}
