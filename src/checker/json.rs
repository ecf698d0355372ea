//! Parses JSON, either into an object's members as raw text or into the values that a history stores.
//!
//! Numbers keep their type, so an integer that exceeds 64 bits is still an integer. An array of integers is parsed
//! without building a separate value for each element.

use std::borrow::Cow;
use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::fmt;

use serde::de::{Deserialize, Deserializer, Error as _, IgnoredAny, MapAccess, Visitor};
use serde_json::Value as Json;
use serde_json::value::RawValue;

use crate::edn::Value;

/// The maximum nesting depth, which matches the limit of `serde_json`. Deeper input is an error.
const MAX_DEPTH: usize = 128;

/// Objects with at most this many members use a linear search instead of a hash map to find duplicate keys.
const MAX_LINEAR: usize = 16;

/// The members of an object in their original order, with each value as raw text. If a key is duplicated, the last
/// value wins, as in Maelstrom's parser.
pub type Members<'a> = Vec<(Cow<'a, str>, &'a RawValue)>;

struct Object<'a>(Members<'a>);

#[derive(serde::Deserialize)]
struct Key<'a>(#[serde(borrow)] Cow<'a, str>);

impl<'de> Deserialize<'de> for Object<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Collect;
        impl<'de> Visitor<'de> for Collect {
            type Value = Object<'de>;

            fn expecting(&self, f: &mut fmt::Formatter) -> fmt::Result {
                f.write_str("a JSON object")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
                let mut members = Vec::new();
                while let Some((Key(key), value)) = map.next_entry::<Key<'de>, &'de RawValue>()? {
                    members.push((key, value));
                }
                Ok(Object(deduplicate(members)))
            }
        }
        deserializer.deserialize_map(Collect)
    }
}

/// Removes duplicate keys. Each key keeps its first position and its last value. A small object is searched linearly,
/// which avoids allocating a hash map.
fn deduplicate(members: Members<'_>) -> Members<'_> {
    let mut kept: Members<'_> = Vec::with_capacity(members.len());
    if members.len() <= MAX_LINEAR {
        for (key, value) in members {
            match kept.iter().position(|(other, _)| *other == key) {
                Some(index) => kept[index] = (key, value),
                None => kept.push((key, value)),
            }
        }
        return kept;
    }

    let mut indices: HashMap<Cow<'_, str>, usize> = HashMap::new();
    for (key, value) in members {
        match indices.entry(key.clone()) {
            Entry::Occupied(index) => kept[*index.get()] = (key, value),
            Entry::Vacant(index) => {
                index.insert(kept.len());
                kept.push((key, value));
            }
        }
    }
    kept
}

/// Parses the object at the start of `text` and ignores any trailing text.
pub fn members(text: &str) -> Result<Members<'_>, serde_json::Error> {
    members_and_rest(text).map(|(members, _)| members)
}

/// Parses the object at the start of `text`. Returns its members and the trailing text.
pub fn members_and_rest(text: &str) -> Result<(Members<'_>, &str), serde_json::Error> {
    let mut values = serde_json::Deserializer::from_str(text).into_iter::<Object<'_>>();
    let object = values.next().unwrap_or_else(|| Err(serde_json::Error::custom("the input is empty")))?;
    Ok((object.0, &text[values.byte_offset()..]))
}

/// Returns whether `text` is an integer literal: `5`, but not `5.0` or `5e0`.
pub fn is_integer(text: &str) -> bool {
    let digits = text.trim_prefix('-');
    !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit())
}

/// Parses JSON into a history value. Strings remain strings, even as object keys, and an array that contains only
/// integers becomes [`Value::Ints`].
pub fn value(text: &str) -> Result<Value, serde_json::Error> {
    parse_value(text, 0)
}

/// Parses a value that is nested in `depth` arrays and objects.
fn parse_value(text: &str, depth: usize) -> Result<Value, serde_json::Error> {
    if depth > MAX_DEPTH {
        return Err(serde_json::Error::custom("nested too deeply"));
    }

    let text = text.trim();
    match text.as_bytes().first() {
        Some(b'{') => parse_object(text, depth),
        Some(b'[') => parse_array(text, depth),
        Some(b'"') => Ok(Value::Str(serde_json::from_str(text)?)),
        Some(b't' | b'f') => Ok(Value::Bool(serde_json::from_str(text)?)),
        Some(b'n') => serde_json::from_str::<()>(text).map(|()| Value::Nil),
        _ if is_integer(text) => {
            // JSON forbids leading zeros, which `str::parse` would accept.
            serde_json::from_str::<serde_json::Number>(text)?;
            match text.parse() {
                Ok(int) => Ok(Value::Int(int)),
                Err(_) => Ok(Value::Big(text.into())),
            }
        }
        _ => Ok(Value::Float(nearest_float(text)?)),
    }
}

/// Reads a JSON number as the nearest `f64`. The parser of `serde_json` can miss that by a bit, and the feature that
/// corrects this would also change the programs that depend on us.
fn nearest_float(text: &str) -> Result<f64, serde_json::Error> {
    // `str::parse` also accepts forms that JSON forbids, such as `inf` and `.5`.
    serde_json::from_str::<IgnoredAny>(text)?;
    let number: f64 = text.parse().map_err(serde_json::Error::custom)?;
    if number.is_finite() { Ok(number) } else { Err(serde_json::Error::custom("number out of range")) }
}

/// Parses JSON like `serde_json::from_str`, but reads each float as the nearest `f64`.
pub fn tree(text: &str) -> Result<Json, serde_json::Error> {
    let mut tree = serde_json::from_str(text)?;
    correct_floats(&mut tree, text)?;
    Ok(tree)
}

/// Reads the floats of `tree` again from the `text` from which it was parsed.
fn correct_floats(tree: &mut Json, text: &str) -> Result<(), serde_json::Error> {
    if !has_float(tree) {
        return Ok(());
    }
    match tree {
        Json::Array(items) => {
            let texts: Vec<&RawValue> = serde_json::from_str(text)?;
            for (item, item_text) in items.iter_mut().zip(texts) {
                correct_floats(item, item_text.get())?;
            }
        }
        Json::Object(fields) => {
            for (name, field_text) in members(text)? {
                let field = fields.get_mut(&*name).expect("both come from the same text");
                correct_floats(field, field_text.get())?;
            }
        }
        Json::Number(_) => *tree = nearest_float(text.trim())?.into(),
        Json::Null | Json::Bool(_) | Json::String(_) => unreachable!("the value has a float"),
    }
    Ok(())
}

fn has_float(tree: &Json) -> bool {
    match tree {
        Json::Number(number) => number.is_f64(),
        Json::Array(items) => items.iter().any(has_float),
        Json::Object(fields) => fields.values().any(has_float),
        Json::Null | Json::Bool(_) | Json::String(_) => false,
    }
}

fn parse_object(text: &str, depth: usize) -> Result<Value, serde_json::Error> {
    let members = members(text)?;
    let mut entries = Vec::with_capacity(members.len());
    for (key, member) in members {
        entries.push((Value::str(key), parse_value(member.get(), depth + 1)?));
    }
    Ok(Value::Map(entries))
}

fn parse_array(text: &str, depth: usize) -> Result<Value, serde_json::Error> {
    if let Some(ints) = integers(text) {
        return Ok(Value::ints(ints));
    }
    let elements: Vec<&RawValue> = serde_json::from_str(text)?;
    let values = elements.into_iter().map(|element| parse_value(element.get(), depth + 1));
    Ok(Value::Vector(values.collect::<Result<_, _>>()?))
}

/// Parses an array such as `[1, 2, 3]`. Returns `None` if any element is not an integer.
fn integers(text: &str) -> Option<Vec<i64>> {
    let inner = text.strip_circumfix('[', ']')?.trim();
    if inner.is_empty() {
        return Some(Vec::new());
    }

    let mut integers = Vec::new();
    for element in inner.split(',').map(str::trim) {
        // JSON forbids leading zeros, which `str::parse` would accept.
        let digits = element.trim_prefix('-');
        let is_zero_padded = digits.len() > 1 && digits.starts_with('0');
        if !is_integer(element) || is_zero_padded {
            return None;
        }
        integers.push(element.parse().ok()?);
    }
    Some(integers)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arrays_of_integers_are_kept_compact_and_others_are_not() {
        assert_eq!(value("[1, -2,3]").ok(), Some(Value::ints(vec![1, -2, 3])));
        assert_eq!(value("[]").ok(), Some(Value::ints(vec![])));
        assert_eq!(value("[1,\"2\"]").ok(), Some(Value::Vector(vec![Value::Int(1), Value::Str("2".into())])));
        assert_eq!(value("[[1],[2]]").ok(), Some(Value::Vector(vec![Value::ints(vec![1]), Value::ints(vec![2])])));
    }

    #[test]
    fn numbers_keep_their_kind() {
        assert_eq!(value("5").ok(), Some(Value::Int(5)));
        assert_eq!(value("-0").ok(), Some(Value::Int(0)));
        assert_eq!(value("5.0").ok(), Some(Value::Float(5.0)));
        assert_eq!(value("99999999999999999999").ok(), Some(Value::Big("99999999999999999999".into())));
        assert!(value("01").is_err());
    }

    #[test]
    fn neighboring_floats_stay_different_at_any_depth() {
        for start in [1.0_f64, 0.1, -123_456.789, 1e-300, 1.7e308] {
            for number in (0..200).map(|step| f64::from_bits(start.to_bits() + step)) {
                assert_eq!(value(&format!("{number:?}")).ok(), Some(Value::Float(number)));
                let nested = format!(r#"{{"a": 0.5, "a": [1, {{"b": {number:?}}}]}}"#);
                assert_eq!(tree(&nested).ok(), Some(serde_json::json!({"a": [1, {"b": number}]})));
            }
        }
    }

    #[test]
    fn a_float_that_json_forbids_or_that_is_out_of_range_is_refused() {
        for text in [".5", "1.", "+1.0", "01.5", "inf", "NaN", "1e999", ""] {
            assert!(value(text).is_err() && tree(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_leading_zero_is_refused_in_an_array_too() {
        for text in ["[01]", "[0, -01]", "[001]"] {
            assert!(value(text).is_err(), "{text}");
        }
        assert_eq!(value("[0, -0, 10]").ok(), Some(Value::ints(vec![0, 0, 10])));
    }

    #[test]
    fn keys_of_nested_objects_stay_strings() {
        assert_eq!(value("{\"9\": null}").ok(), Some(Value::Map(vec![(Value::Str("9".into()), Value::Nil)])));
    }

    #[test]
    fn the_last_value_of_a_duplicate_key_wins_at_every_level() {
        let text = r#"{"a":1,"b":{"c":"x","c":[2]},"\u0061":3}"#;
        let expected = [("a", "3"), ("b", r#"{"c":"x","c":[2]}"#)];
        let read: Vec<_> = members(text).expect("an object");
        assert_eq!(read.iter().map(|(key, value)| (&**key, value.get())).collect::<Vec<_>>(), expected);
        let inner = Value::Map(vec![(Value::Str("c".into()), Value::ints(vec![2]))]);
        assert_eq!(value(text).ok().and_then(|map| map.entries().map(|entries| entries[1].1.clone())), Some(inner));
        for count in [MAX_LINEAR / 2, MAX_LINEAR] {
            let twice: Vec<_> = (0..2 * count).map(|n| format!("\"k{}\":{n}", n % count)).collect();
            let read = value(&format!("{{{}}}", twice.join(","))).expect("an object");
            let values: Vec<_> = read.entries().expect("a map").iter().map(|(_, value)| value.as_int()).collect();
            assert_eq!(values, (count..2 * count).map(|n| i64::try_from(n).ok()).collect::<Vec<_>>());
        }
    }

    #[test]
    fn depth_is_bounded() {
        assert!(value(&"[".repeat(100_000)).is_err());
        let deep = format!("{}true{}", "[".repeat(5_000), "]".repeat(5_000));
        assert!(value(&deep).is_err());
    }
}
