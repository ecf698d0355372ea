//! The error of the deserializer, which quotes the input only escaped and truncated.

use std::fmt;

use serde::de::{self, Expected, Unexpected};

use super::clues::{self, IDS, MISSPELLING, NOT_TEXT};
use super::quote::{ErrorText, Quote};

/// The error for a JSON value that does not match the expected type.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Malformed(Box<Details>);

/// The content of a [`Malformed`]. It is boxed, so that most results fit in registers.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Details {
    text: String,
    variant: Option<UnknownVariant>,
}

/// A variant that the expected type does not have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct UnknownVariant {
    pub name: String,
    pub known: &'static [&'static str],
}

impl Malformed {
    /// Creates an error, and records the failure in the [`clues`].
    fn new(text: String) -> Self {
        clues::record(|clues| clues.has_failed = true);
        Self(Box::new(Details { text, variant: None }))
    }

    /// Creates the error for a value that does not fit, and records it in the [`clues`]. A type that refuses a whole
    /// object, a name or a key may have done so because of the protocol's keys, so that is a failure.
    fn unexpected(found: Unexpected<'_>, text: String) -> Self {
        if matches!(found, Unexpected::Map | Unexpected::UnitVariant | Unexpected::Bytes(_)) {
            return Self::new(text);
        }
        Self::mismatch(text)
    }

    fn mismatch(text: String) -> Self {
        clues::record(|clues| clues.has_mismatch = true);
        Self(Box::new(Details { text, variant: None }))
    }

    /// Returns the error for a visitor that reads a map out of order.
    #[cold]
    pub(super) fn no_key() -> Self {
        Self::new("a value was read before its key".to_owned())
    }

    /// Returns the unknown variant that caused the error, if one did.
    pub(super) fn variant(&self) -> Option<&UnknownVariant> {
        self.0.variant.as_ref()
    }
}

impl fmt::Display for Malformed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.text)
    }
}

impl std::error::Error for Malformed {}

impl de::Error for Malformed {
    fn custom<T: fmt::Display>(text: T) -> Self {
        Self::new(ErrorText(&text.to_string()).to_string())
    }

    // Also records the clues in this error. An enum finds a unit variant if it got a name without the content that
    // it needs, and only a map refuses the key `NOT_TEXT`, which a struct ignores.
    fn invalid_type(found: Unexpected<'_>, expected: &dyn Expected) -> Self {
        clues::record(|clues| {
            clues.needs_content |= found == Unexpected::UnitVariant;
            clues.has_map |= found == Unexpected::Bytes(NOT_TEXT);
        });
        Self::unexpected(found, format!("invalid type: {}, expected {expected}", Found(found)))
    }

    // Also records whether a map has refused the key `NOT_TEXT`, which some types of key do with this error.
    fn invalid_value(found: Unexpected<'_>, expected: &dyn Expected) -> Self {
        clues::record(|clues| clues.has_map |= found == Unexpected::Bytes(NOT_TEXT));
        Self::unexpected(found, format!("invalid value: {}, expected {expected}", Found(found)))
    }

    // Keeps the name in the error, so that an unknown message type can be told from a malformed body. Also records
    // in the clues whether the name is a known variant followed by `MISSPELLING`, which is how a probe asks an
    // enum whether it has that variant.
    fn unknown_variant(name: &str, known: &'static [&'static str]) -> Self {
        // An untagged enum of tagged enums raises this error for each enum that does not know the body's type. It
        // therefore counts as a failure only if one of the protocol's keys was taken for a variant.
        let is_protocol_key = name == "type" || IDS.contains(&name);
        let is_misspelled_variant = name.strip_suffix(MISSPELLING).is_some_and(|name| known.contains(&name));
        clues::record(|clues| {
            clues.has_failed |= is_protocol_key;
            clues.has_variant |= is_misspelled_variant;
        });

        let text = format!("unknown variant {}, expected one of {known:?}", Quote::of(name));
        Self(Box::new(Details { text, variant: Some(UnknownVariant { name: name.to_owned(), known }) }))
    }

    fn unknown_field(field: &str, expected: &'static [&'static str]) -> Self {
        Self::new(format!("unknown field {}, expected one of {expected:?}", Quote::of(field)))
    }

    fn missing_field(field: &'static str) -> Self {
        Self::mismatch(format!("missing field `{field}`"))
    }

    // Also records the field in the clues, because an ID is shown twice to find out whether a struct declares it.
    fn duplicate_field(field: &'static str) -> Self {
        clues::record(|clues| clues.duplicate = Some(field));
        Self::new(format!("duplicate field `{field}`"))
    }
}

/// Displays an unexpected value the way serde does, except that strings are escaped and truncated.
struct Found<'a>(Unexpected<'a>);

impl fmt::Display for Found<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Unexpected::Str(text) = self.0 { write!(f, "string {}", Quote::of(text)) } else { self.0.fmt(f) }
    }
}
