//! Makes random edits to a JSON value. Some of the results still fit the original's type, and the others nearly fit.

use serde_json::{Value, json};
use test_support::rng::Rng;

/// Keys and strings. They include the names that the test types use, and numbers that JSON does not allow. None
/// starts with a multibyte character, because `serde_json` 1.0.154 panics if it expects a boolean key there.
const WORDS: &[&str] = &[
    "",
    "a",
    "b",
    "n1",
    "xé",
    "Red",
    "Unit",
    "Empty",
    "Map",
    "true",
    "0",
    "7",
    "-8",
    "256",
    "07",
    "+7",
    " 7",
    "7.0",
    "36893488147419103232",
    "\"\\\n\u{0}\u{2028}😀",
];

fn integer(rng: &mut Rng) -> Value {
    let edge = (1_i128 << rng.one_of(&[0, 1, 7, 8, 15, 16, 31, 32, 53, 63, 64])) - rng.one_of(&[0, 1]);
    let number = edge * rng.one_of(&[1, 1, -1]);
    u64::try_from(number).map_or_else(|_| json!(i64::try_from(number).unwrap_or(i64::MIN)), Value::from)
}

fn float(rng: &mut Rng) -> Value {
    json!(rng.one_of(&[0.0, -0.0, 1.0, 0.1, -2.5, 1e20, 1e-7, 5e-324, f64::MAX]))
}

fn any(rng: &mut Rng) -> Value {
    match rng.below(8) {
        0 => Value::Null,
        1 => json!(rng.percent(50)),
        2 => float(rng),
        3 => json!(rng.one_of(WORDS)),
        4 => (0..rng.below(3)).map(|_| any(rng)).collect(),
        5 => (0..rng.below(3)).map(|_| (rng.one_of(WORDS), any(rng))).collect(),
        _ => integer(rng),
    }
}

/// Edits one place in the value.
pub(super) fn mutate(value: &mut Value, rng: &mut Rng) {
    if rng.percent(10) {
        *value = any(rng);
        return;
    }
    match value {
        Value::Array(items) => mutate_array(items, rng),
        Value::Object(entries) => mutate_object(entries, rng),
        Value::Number(number) if number.is_f64() => *value = float(rng),
        Value::Number(_) => *value = integer(rng),
        Value::String(text) => rng.one_of(WORDS).clone_into(text),
        Value::Bool(_) | Value::Null => *value = any(rng),
    }
}

/// Mutates, removes or appends one item.
fn mutate_array(items: &mut Vec<Value>, rng: &mut Rng) {
    if items.is_empty() || !rng.percent(80) {
        let item = items.last().cloned().unwrap_or_else(|| any(rng));
        items.push(item);
        return;
    }

    let index = rng.index(items.len());
    if rng.percent(85) {
        mutate(&mut items[index], rng);
    } else {
        items.remove(index);
    }
}

/// Mutates, renames, removes or inserts one entry.
fn mutate_object(entries: &mut serde_json::Map<String, Value>, rng: &mut Rng) {
    if entries.is_empty() || !rng.percent(85) {
        entries.insert(rng.one_of(WORDS).to_owned(), any(rng));
        return;
    }

    let key = entries.keys().nth(rng.index(entries.len())).cloned().expect("the index is in range");
    if rng.percent(70) {
        mutate(&mut entries[&key], rng);
        return;
    }
    let removed = entries.remove(&key).expect("the key exists");
    if rng.percent(70) {
        entries.insert(rng.one_of(WORDS).to_owned(), removed);
    }
}
