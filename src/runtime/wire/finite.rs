//! Finds the floats that JSON cannot represent.
//!
//! `serde_json` writes infinity and NaN as `null`, and its formatter cannot tell them from `None`. Finding them
//! therefore takes a serializer of its own, which visits every part of a value and writes nothing.

use serde::Serialize;
use serde::ser::{self, Error as _};

use super::writer::Unwritable;

type Checked = Result<(), Unwritable>;

/// Fails if `value` contains an infinity or a NaN.
pub(super) fn check_floats(value: &(impl Serialize + ?Sized)) -> Checked {
    value.serialize(FloatCheck)
}

struct FloatCheck;

/// Implements the methods of a serializer that ignore their arguments, and return `$output`.
macro_rules! accept {
    ($output:expr => $type:ty: $($method:ident($($argument:ty),*)),*) => {$(
        fn $method(self, $(_: $argument),*) -> Result<$type, Unwritable> {
            Ok($output)
        }
    )*};
}

impl ser::Serializer for FloatCheck {
    type Ok = ();
    type Error = Unwritable;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    fn serialize_f32(self, number: f32) -> Checked {
        self.serialize_f64(number.into())
    }

    fn serialize_f64(self, number: f64) -> Checked {
        if number.is_finite() {
            return Ok(());
        }
        Err(Unwritable::custom(format!("a float in a record must be finite, but one is {number}")))
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Checked {
        check_floats(value)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: &str, value: &T) -> Checked {
        check_floats(value)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(self, _: &str, _: u32, _: &str, value: &T) -> Checked {
        check_floats(value)
    }

    accept! { () => ():
        serialize_bool(bool), serialize_char(char), serialize_str(&str), serialize_bytes(&[u8]),
        serialize_i8(i8), serialize_i16(i16), serialize_i32(i32), serialize_i64(i64), serialize_i128(i128),
        serialize_u8(u8), serialize_u16(u16), serialize_u32(u32), serialize_u64(u64), serialize_u128(u128),
        serialize_none(), serialize_unit(), serialize_unit_struct(&str), serialize_unit_variant(&str, u32, &str)
    }

    accept! { Self => Self:
        serialize_seq(Option<usize>), serialize_map(Option<usize>), serialize_tuple(usize),
        serialize_struct(&str, usize), serialize_struct_variant(&str, u32, &str, usize),
        serialize_tuple_struct(&str, usize), serialize_tuple_variant(&str, u32, &str, usize)
    }
}

/// Implements the traits for compound values. Each of the given methods checks the part that it receives.
macro_rules! check_parts {
    ($($compound:ident: $($method:ident($($name:ty)?)),*;)*) => {$(
        impl ser::$compound for FloatCheck {
            type Ok = ();
            type Error = Unwritable;

            $(fn $method<T: Serialize + ?Sized>(&mut self, $(_: $name,)? part: &T) -> Checked {
                check_floats(part)
            })*

            fn end(self) -> Checked {
                Ok(())
            }
        }
    )*};
}

check_parts! {
    SerializeSeq: serialize_element();
    SerializeTuple: serialize_element();
    SerializeTupleStruct: serialize_field();
    SerializeTupleVariant: serialize_field();
    SerializeMap: serialize_key(), serialize_value();
    SerializeStruct: serialize_field(&str);
    SerializeStructVariant: serialize_field(&str);
}
