//! The error of the deserializer, which quotes the input only escaped and truncated.

use std::fmt;

use serde::de::{self, Expected, Unexpected};

use super::quote::{ErrorText, Quote};

/// The error for a JSON value that does not match the expected type.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Malformed(Box<str>, Option<Box<Unknown>>);

/// A name that the expected type does not have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Unknown {
    /// A variant, and the names of the known ones.
    Variant(String, &'static [&'static str]),
    Field(String),
}

impl Malformed {
    /// Returns the unknown name that caused the error, if one did.
    pub(super) fn unknown(&self) -> Option<&Unknown> {
        self.1.as_deref()
    }
}

impl fmt::Display for Malformed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Malformed {}

impl de::Error for Malformed {
    fn custom<T: fmt::Display>(text: T) -> Self {
        Self(ErrorText(&text.to_string()).to_string().into(), None)
    }

    fn invalid_type(found: Unexpected<'_>, expected: &dyn Expected) -> Self {
        Self(format!("invalid type: {}, expected {expected}", Found(found)).into(), None)
    }

    fn invalid_value(found: Unexpected<'_>, expected: &dyn Expected) -> Self {
        Self(format!("invalid value: {}, expected {expected}", Found(found)).into(), None)
    }

    fn unknown_variant(variant: &str, expected: &'static [&'static str]) -> Self {
        let text = format!("unknown variant {}, expected one of {expected:?}", Quote::of(variant));
        Self(text.into(), Some(Box::new(Unknown::Variant(variant.to_owned(), expected))))
    }

    fn unknown_field(field: &str, expected: &'static [&'static str]) -> Self {
        let text = format!("unknown field {}, expected one of {expected:?}", Quote::of(field));
        Self(text.into(), Some(Box::new(Unknown::Field(field.to_owned()))))
    }
}

/// Displays an unexpected value the way serde does, except that strings are escaped and truncated.
struct Found<'a>(Unexpected<'a>);

impl fmt::Display for Found<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Unexpected::Str(text) = self.0 { write!(f, "string {}", Quote::of(text)) } else { self.0.fmt(f) }
    }
}
