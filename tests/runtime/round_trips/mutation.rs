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
    match value {
        _ if rng.percent(10) => *value = any(rng),
        Value::Array(items) if !items.is_empty() && rng.percent(80) => {
            let at = rng.index(items.len());
            if rng.percent(85) { mutate(&mut items[at], rng) } else { drop(items.remove(at)) }
        }
        Value::Array(items) => items.push(items.last().cloned().unwrap_or_else(|| any(rng))),
        Value::Object(entries) if !entries.is_empty() && rng.percent(85) => {
            let key = entries.keys().nth(rng.index(entries.len())).cloned().expect("the index is in range");
            if rng.percent(70) {
                mutate(&mut entries[&key], rng);
            } else if let Some(moved) = entries.remove(&key).filter(|_| rng.percent(70)) {
                entries.insert(rng.one_of(WORDS).to_owned(), moved);
            }
        }
        Value::Object(entries) => drop(entries.insert(rng.one_of(WORDS).to_owned(), any(rng))),
        Value::Number(number) if number.is_f64() => *value = float(rng),
        Value::Number(_) => *value = integer(rng),
        Value::String(text) => rng.one_of(WORDS).clone_into(text),
        Value::Bool(_) | Value::Null => *value = any(rng),
    }
}
