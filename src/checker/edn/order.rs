//! Equality and ordering of values, as in Clojure.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::fmt::{self, Display};

use thiserror::Error;

use super::Value;

/// Two values that cannot be compared, such as a string and a number.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("{0} and {1} cannot be compared")]
pub struct Incomparable(Box<str>, Box<str>);

/// A value in a form that can be a map key. Two identities are equal if their values are the [`same`](Value::same). The
/// sort order of identities is arbitrary.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Identity(Box<str>);

impl Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl Value {
    /// Compares two values for equality as Clojure does. Lists and vectors with the same elements are equal, and so are
    /// maps or sets with the same entries in any order. An integer never equals a float.
    #[must_use]
    pub fn same(&self, other: &Self) -> bool {
        if let (Self::Ints(ours), Self::Ints(theirs)) = (self, other) {
            return ours == theirs;
        }
        if let (Self::Str(ours), Self::Str(theirs)) = (self, other) {
            return ours == theirs;
        }
        self.identity() == other.identity()
    }

    /// Returns the value in a form that can be a map key.
    #[must_use]
    pub fn identity(&self) -> Identity {
        let mut text = String::new();
        self.write_identity(&mut text);
        Identity(text.into())
    }

    /// Appends a canonical text for the value: lists print as vectors, and sets and maps are sorted.
    fn write_identity(&self, out: &mut String) {
        match self {
            Self::List(values) | Self::Vector(values) => {
                out.push('[');
                for (i, value) in values.iter().enumerate() {
                    if i > 0 {
                        out.push(' ');
                    }
                    value.write_identity(out);
                }
                out.push(']');
            }
            Self::Set(values) => {
                out.push('#');
                push_sorted_in_braces(values.iter().map(|value| value.identity().to_string()).collect(), out);
            }
            Self::Map(entries) => {
                let pairs = entries.iter().map(|(key, value)| format!("{} {}", key.identity(), value.identity()));
                push_sorted_in_braces(pairs.collect(), out);
            }
            Self::Tagged(tag, value) => {
                out.extend(["#", tag, " "]);
                value.write_identity(out);
            }
            // This pattern also matches -0.0, which equals 0.0.
            Self::Float(0.0) => out.push_str("0.0"),
            Self::Nil
            | Self::Bool(_)
            | Self::Int(_)
            | Self::Big(_)
            | Self::Float(_)
            | Self::Str(_)
            | Self::Keyword(_)
            | Self::Symbol(_)
            | Self::Ints(_) => self.write(out),
        }
    }

    /// Orders values like Clojure's `compare`: nil before everything else, numbers by value, strings by UTF-16 code
    /// units, false before true, and shorter vectors before longer ones.
    pub(crate) fn compare(&self, other: &Self) -> Result<Ordering, Incomparable> {
        match (self, other) {
            (Self::Nil, Self::Nil) => Ok(Ordering::Equal),
            (Self::Nil, _) => Ok(Ordering::Less),
            (_, Self::Nil) => Ok(Ordering::Greater),
            (Self::Int(ours), Self::Int(theirs)) => Ok(ours.cmp(theirs)),
            (Self::Bool(ours), Self::Bool(theirs)) => Ok(ours.cmp(theirs)),
            (Self::Str(ours), Self::Str(theirs)) | (Self::Symbol(ours), Self::Symbol(theirs)) => {
                Ok(compare_utf16(ours, theirs))
            }
            (Self::Keyword(ours), Self::Keyword(theirs)) => Ok(compare_utf16(ours, theirs)),
            (Self::Vector(_) | Self::Ints(_), Self::Vector(_) | Self::Ints(_)) => self.compare_vectors(other),
            _ => self
                .compare_numbers(other)
                .ok_or_else(|| Incomparable(self.to_string().into(), other.to_string().into())),
        }
    }

    /// Orders two integers exactly, and other numbers as floats. Returns `None` unless both values are numbers.
    fn compare_numbers(&self, other: &Self) -> Option<Ordering> {
        if let (Some(ours), Some(theirs)) = (self.digits(), other.digits()) {
            return Some(compare_digits(&ours, &theirs));
        }
        let ours = self.nearest_float()?;
        let theirs = other.nearest_float()?;
        // NaN is neither less nor greater than any number.
        Some(ours.partial_cmp(&theirs).unwrap_or(Ordering::Equal))
    }

    /// Orders two vectors by length, and then by their first differing elements.
    fn compare_vectors(&self, other: &Self) -> Result<Ordering, Incomparable> {
        let our_items = self.items().expect("a vector");
        let their_items = other.items().expect("a vector");
        if our_items.len() != their_items.len() {
            return Ok(our_items.len().cmp(&their_items.len()));
        }

        for (ours, theirs) in our_items.zip(their_items) {
            let order = ours.compare(&theirs)?;
            if order.is_ne() {
                return Ok(order);
            }
        }
        Ok(Ordering::Equal)
    }

    /// Returns the decimal digits of an integer of any size.
    fn digits(&self) -> Option<Cow<'_, str>> {
        if let Self::Big(digits) = self {
            Some(digits.as_ref().into())
        } else {
            Some(self.as_int()?.to_string().into())
        }
    }

    fn nearest_float(&self) -> Option<f64> {
        if let Self::Big(digits) = self { digits.parse().ok() } else { self.as_float() }
    }

    /// Sorts values by [`compare`](Self::compare) with a stable merge sort. The standard library's sorts cannot return
    /// an error from a comparison.
    pub(crate) fn sorted(mut values: Vec<Self>) -> Result<Vec<Self>, Incomparable> {
        if values.len() < 2 {
            return Ok(values);
        }
        let second_half = values.split_off(values.len() / 2);
        let mut right = Self::sorted(second_half)?.into_iter().peekable();
        let mut left = Self::sorted(values)?.into_iter().peekable();

        let mut merged = Vec::with_capacity(left.len() + right.len());
        while let (Some(next_left), Some(next_right)) = (left.peek(), right.peek()) {
            let smaller = if next_right.compare(next_left)?.is_lt() { right.next() } else { left.next() };
            merged.extend(smaller);
        }
        merged.extend(left.chain(right));
        Ok(merged)
    }
}

/// Compares two integers that are given as decimal digits.
fn compare_digits(ours: &str, theirs: &str) -> Ordering {
    match (ours.strip_prefix('-'), theirs.strip_prefix('-')) {
        (Some(ours), Some(theirs)) => compare_digits(theirs, ours),
        (None, None) => ours.len().cmp(&theirs.len()).then_with(|| ours.cmp(theirs)),
        (Some(_), None) => Ordering::Less,
        (None, Some(_)) => Ordering::Greater,
    }
}

fn compare_utf16(ours: &str, theirs: &str) -> Ordering {
    ours.encode_utf16().cmp(theirs.encode_utf16())
}

fn push_sorted_in_braces(mut parts: Vec<String>, out: &mut String) {
    parts.sort_unstable();
    out.push('{');
    out.push_str(&parts.join(", "));
    out.push('}');
}

#[cfg(test)]
mod tests {
    use super::super::read;
    use super::*;

    fn value(text: &str) -> Value {
        read(text).expect("valid EDN")
    }

    #[test]
    fn collections_are_equal_by_their_elements() {
        assert!(value("[1 2]").same(&value("(1 2)")));
        assert!(Value::Vector(vec![Value::Int(1)]).same(&Value::ints(vec![1])));
        assert!(Value::Vector(vec![]).same(&Value::ints(vec![])));
        assert!(value("{:a 1, :b #{1 2}}").same(&value("{:b #{2 1}, :a 1}")));
        assert!(!value("[1 2]").same(&value("[2 1]")));
        assert!(!value("1").same(&value("1.0")));
        assert!(value("0.0").same(&value("-0.0")) && value("[-0.0]").same(&value("[0.0]")));
        assert!(!value("\"a\"").same(&value(":a")));
    }

    #[test]
    fn values_of_one_kind_have_an_order() {
        for (less, more) in [
            ("nil", "0"),
            ("1", "2"),
            ("1", "1.5"),
            ("9", "18446744073709551616"),
            ("18446744073709551616", "18446744073709551617"),
            ("-18446744073709551617", "-18446744073709551616"),
            ("-18446744073709551616", "9"),
            ("99999999999999999999", "100000000000000000000"),
            ("false", "true"),
            ("\"n0-9\"", "\"n1-0\""),
            ("\"n1-10\"", "\"n1-9\""),
            ("[9 9]", "[1 1 1]"),
            ("[1 2]", "[1 3]"),
            ("[1 \"a\"]", "[1 \"b\"]"),
        ] {
            assert_eq!(value(less).compare(&value(more)), Ok(Ordering::Less), "{less} {more}");
            assert_eq!(value(more).compare(&value(less)), Ok(Ordering::Greater), "{more} {less}");
        }
    }

    #[test]
    fn values_of_different_types_are_incomparable() {
        for (a, b) in [("1", "\"1\""), ("{}", "{:a 1}"), ("[1]", "1"), ("\"a\"", ":a"), ("[1 2]", "[1 \"a\"]")] {
            assert!(value(a).compare(&value(b)).is_err(), "{a} {b}");
        }
    }

    #[test]
    fn sorting_rejects_a_mixture() {
        let sorted =
            |text| Value::sorted(value(text).items().expect("a list").map(std::borrow::Cow::into_owned).collect());
        assert_eq!(sorted("(3 1 2 1.5 nil)").map(Value::List), Ok(value("(nil 1 1.5 2 3)")));
        assert_eq!(sorted("(1 \"a\" 2)").expect_err("mixed").to_string(), "2 and \"a\" cannot be compared");
    }
}
