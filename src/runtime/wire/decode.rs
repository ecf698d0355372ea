//! Decodes a message body into a typed request, dispatching on `type` before reading any other field.

use std::fmt;

use serde::de::{self, Visitor};

use super::json::Json;
use super::malformed::Malformed;

/// The reason a body could not be decoded as a request. The engine replies with the corresponding error code.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum DecodeError {
    /// The node does not handle this `type` (error 10).
    UnknownType,
    /// The body is not valid for its type (error 12). Contains the reason.
    Malformed(String),
}

impl DecodeError {
    /// Creates the error for a field that is missing or has the wrong type.
    #[must_use]
    pub fn field(name: &str, why: &dyn fmt::Display) -> Self {
        Self::Malformed(format!("{name}: {why}"))
    }
}

/// A request that can be decoded from a message. [`requests!`](crate::requests) generates the implementation.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a request type",
    label = "declare it with `requests!`, or wrap a serde type: `gossip_gloomers::wire::Serde<{Self}>`"
)]
pub trait Decode<'a>: Sized {
    /// Decodes a body of type `kind`.
    ///
    /// # Errors
    /// Fails if the type is unknown or the body is not valid for it.
    fn decode(kind: &str, body: Json<'a>) -> Result<Self, DecodeError>;
}

/// Names a request enum independently of its lifetime. [`requests!`](crate::requests) implements this trait for the
/// `'static` form of the enum.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a request enum",
    label = "declare it with `requests!`",
    note = "for example: `requests! {{ enum Request<'a> {{ \"echo\" => Echo {{ echo: Json<'a> }} }} }}`",
    note = "to use a serde type, implement `gossip_gloomers::tasks::AsyncNode` instead"
)]
pub trait Requests {
    /// The request enum with the lifetime `'a`.
    type Of<'a>: Decode<'a>;
}

/// A type that a request field can have: any `Deserialize` type, or [`Json`] for an arbitrary value.
pub trait Field<'a>: Sized {
    /// Decodes the field from its JSON value.
    ///
    /// # Errors
    /// Fails if the value has the wrong type.
    fn read(value: Json<'a>) -> Result<Self, Malformed>;

    /// Returns the value to use when the field is absent.
    ///
    /// # Errors
    /// Fails if the field is required.
    fn absent() -> Result<Self, Malformed>;
}

impl<'a> Field<'a> for Json<'a> {
    fn read(value: Json<'a>) -> Result<Self, Malformed> {
        Ok(value)
    }

    fn absent() -> Result<Self, Malformed> {
        missing("it is")
    }
}

impl<'a, T: de::Deserialize<'a>> Field<'a> for T {
    fn read(value: Json<'a>) -> Result<Self, Malformed> {
        T::deserialize(value)
    }

    fn absent() -> Result<Self, Malformed> {
        T::deserialize(Absent)
    }
}

/// Returns the error for a missing required field.
///
/// # Errors
/// Always fails, with `what` followed by "missing" as the message.
pub fn missing<T>(what: &str) -> Result<T, Malformed> {
    Err(de::Error::custom(format_args!("{what} missing")))
}

/// A deserializer for an absent field. It produces `None` for an `Option` and fails for every other type.
struct Absent;

impl<'a> de::Deserializer<'a> for Absent {
    type Error = Malformed;

    fn deserialize_any<V: Visitor<'a>>(self, _: V) -> Result<V::Value, Malformed> {
        missing("it is")
    }

    fn deserialize_option<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Malformed> {
        visitor.visit_none()
    }

    serde::forward_to_deserialize_any! {
        <W: Visitor<'a>>
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf unit unit_struct
        newtype_struct seq tuple tuple_struct map struct enum identifier ignored_any
    }
}
