//! EDN, the format of Maelstrom's histories and results.
//!
//! Maps preserve the order of their entries, because people read the results. The available EDN crates sort the entries
//! instead. Character literals and the number formats that no checker needs (ratios, decimals, hexadecimal) are kept as
//! symbols, so that they print as they were read.

mod abridge;
mod delta;
mod ints;
mod json;
mod keywords;
mod lists;
mod order;
mod read;
mod write;

use std::borrow::Cow;

pub use abridge::abridged;
pub use delta::{DeltaEncoder, ListDelta};
pub use ints::Ints;
pub use keywords::keyword_name;
pub use lists::{ListCache, Separator};
pub use order::{Identity, Incomparable};
pub use read::{ReadError, Reader, read};
pub use write::pretty;

/// An EDN value. JSON values are converted to this type for the history; only the top-level keys of a message body
/// become keywords (protocol §1.4).
#[derive(Debug, Clone, PartialEq, Default)]
pub enum Value {
    /// `nil`
    #[default]
    Nil,
    /// `true`, `false`
    Bool(bool),
    /// `42`
    Int(i64),
    /// The decimal digits of an integer that does not fit in an `i64`.
    Big(Box<str>),
    /// `0.5`
    Float(f64),
    /// `"text"`
    Str(Box<str>),
    /// `:valid?`, without the colon
    Keyword(Cow<'static, str>),
    /// `clojure.lang.ExceptionInfo`
    Symbol(Box<str>),
    /// `(1 2)`
    List(Vec<Value>),
    /// `[1 2]`
    Vector(Vec<Value>),
    /// A vector that contains only integers. This form lets the long reads of the broadcast workload share their common
    /// prefixes.
    Ints(Ints),
    /// `{:a 1}`, in the order written
    Map(Vec<(Value, Value)>),
    /// `#{1 2}`
    Set(Vec<Value>),
    /// `#tag value`
    Tagged(Box<str>, Box<Value>),
}

impl Value {
    /// Creates a keyword from its name without the colon.
    #[must_use]
    pub const fn keyword(name: &'static str) -> Self {
        Self::Keyword(Cow::Borrowed(name))
    }

    /// Creates a string.
    pub fn str(text: impl Into<Box<str>>) -> Self {
        Self::Str(text.into())
    }

    /// Creates a vector of integers.
    pub fn ints(elements: impl Into<Ints>) -> Self {
        Self::Ints(elements.into())
    }

    /// Creates a vector of strings.
    pub fn lines(lines: Vec<String>) -> Self {
        Self::Vector(lines.into_iter().map(Self::str).collect())
    }

    /// Creates an integer from a count.
    #[must_use]
    pub fn count(n: usize) -> Self {
        Self::Int(i64::try_from(n).unwrap_or(i64::MAX))
    }

    /// Converts a 32-bit float so that it prints as in Clojure: as the shortest decimal that round-trips.
    #[must_use]
    pub fn single(number: f32) -> Self {
        Self::Float(number.to_string().parse().unwrap_or_else(|_| f64::from(number)))
    }

    /// Creates a map with keyword keys, in the given order.
    pub fn record(entries: impl IntoIterator<Item = (&'static str, Self)>) -> Self {
        Self::Map(entries.into_iter().map(|(key, value)| (Self::keyword(key), value)).collect())
    }

    /// Looks up a keyword in a map.
    #[must_use]
    pub fn get(&self, keyword: &str) -> Option<&Self> {
        self.entries()?.iter().find(|(key, _)| key.as_keyword() == Some(keyword)).map(|(_, value)| value)
    }

    /// Looks up a key of any type in a map.
    #[must_use]
    pub fn entry(&self, wanted: &Self) -> Option<&Self> {
        self.entries()?.iter().find(|(key, _)| key.same(wanted)).map(|(_, value)| value)
    }

    /// Returns the entries of a map, which may be tagged.
    #[must_use]
    pub fn entries(&self) -> Option<&[(Self, Self)]> {
        if let Self::Tagged(_, inner) = self {
            return inner.entries();
        }
        if let Self::Map(entries) = self { Some(entries) } else { None }
    }

    /// Iterates over the elements of a list, a vector or a set.
    #[must_use]
    #[inline]
    pub fn items(&self) -> Option<Items<'_>> {
        if let Self::Ints(ints) = self {
            return Some(Items::Ints(ints.iter()));
        }
        let (Self::List(values) | Self::Vector(values) | Self::Set(values)) = self else { return None };
        Some(Items::Values(values.iter()))
    }

    /// Returns the name if the value is a keyword.
    #[must_use]
    #[inline]
    pub fn as_keyword(&self) -> Option<&str> {
        if let Self::Keyword(name) = self { Some(name) } else { None }
    }

    /// Returns the text if the value is a string.
    #[must_use]
    pub fn as_str(&self) -> Option<&str> {
        if let Self::Str(text) = self { Some(text) } else { None }
    }

    /// Returns the number if the value is an integer that fits in an `i64`.
    #[must_use]
    #[inline]
    pub const fn as_int(&self) -> Option<i64> {
        if let Self::Int(number) = self { Some(*number) } else { None }
    }

    /// Returns the number as an `f64` if the value is a float or an `i64`, rounding if necessary.
    #[expect(clippy::cast_precision_loss, reason = "only used for displayed statistics")]
    #[must_use]
    pub const fn as_float(&self) -> Option<f64> {
        if let Self::Float(number) = self {
            return Some(*number);
        }
        if let Self::Int(number) = self { Some(*number as f64) } else { None }
    }

    /// Returns whether the value is `nil`.
    #[must_use]
    #[inline]
    pub const fn is_nil(&self) -> bool {
        matches!(self, Self::Nil)
    }
}

impl From<bool> for Value {
    fn from(truth: bool) -> Self {
        Self::Bool(truth)
    }
}

impl From<i64> for Value {
    fn from(number: i64) -> Self {
        Self::Int(number)
    }
}

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        Self::Str(text.into())
    }
}

/// Collects values into a vector. The result is a [`Value::Ints`] if all values are integers.
impl FromIterator<Value> for Value {
    /// Collects plain integers until another value appears, and then falls back to a general vector.
    fn from_iter<I: IntoIterator<Item = Self>>(values: I) -> Self {
        let mut values = values.into_iter();
        let mut ints = Vec::new();
        while let Some(value) = values.next() {
            if let Self::Int(int) = value {
                ints.push(int);
            } else {
                let before = ints.into_iter().map(Self::Int);
                return Self::Vector(before.chain([value]).chain(values).collect());
            }
        }
        Self::ints(ints)
    }
}

/// The elements of a collection; see [`Value::items`].
#[derive(Debug, Clone)]
pub enum Items<'a> {
    /// The elements of a [`Value::Ints`].
    Ints(ints::Iter<'a>),
    /// The elements of any other collection.
    Values(std::slice::Iter<'a, Value>),
}

impl<'a> Iterator for Items<'a> {
    type Item = Cow<'a, Value>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        match self {
            Self::Ints(ints) => ints.next().map(|int| Cow::Owned(Value::Int(int))),
            Self::Values(values) => values.next().map(Cow::Borrowed),
        }
    }

    #[inline]
    fn size_hint(&self) -> (usize, Option<usize>) {
        match self {
            Self::Ints(ints) => ints.size_hint(),
            Self::Values(values) => values.size_hint(),
        }
    }
}

impl ExactSizeIterator for Items<'_> {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_vector_of_integers_is_kept_compact() {
        let ints: Value = [1, 2, 3].into_iter().map(Value::Int).collect();
        assert_eq!(ints, Value::ints(vec![1, 2, 3]));
        let mixed: Value = [Value::Int(1), Value::Nil, Value::Int(2)].into_iter().collect();
        assert_eq!(mixed, Value::Vector(vec![Value::Int(1), Value::Nil, Value::Int(2)]));
    }

    #[test]
    fn a_float_of_32_bits_keeps_its_short_decimal() {
        assert_eq!(Value::single(2.107_143).to_string(), "2.107143");
        assert_eq!(Value::single(1.0).to_string(), "1.0");
    }

    #[test]
    fn get_looks_into_a_tagged_map() {
        let op = read("#jepsen.history.Op{:index 3}").expect("valid");
        assert_eq!(op.get("index").and_then(Value::as_int), Some(3));
    }
}
