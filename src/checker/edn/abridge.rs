//! Shortens a value for display.

use super::Value;

/// The maximum length of a list that [`abridged`] keeps in full.
const MAX_LIST_LENGTH: usize = 16;

/// The number of elements that [`abridged`] keeps from a longer list.
const ABRIDGED_LENGTH: usize = 8;

/// Shortens the long lists in `results`. The file `results.edn` contains them in full.
pub fn abridged(results: &Value) -> Value {
    if let Value::Map(entries) = results {
        return Value::Map(entries.iter().map(|(key, value)| (key.clone(), abridged(value))).collect());
    }
    if let Value::List(values) = results
        && values.len() > MAX_LIST_LENGTH
    {
        let omitted = format!("...and-{}-more", values.len() - ABRIDGED_LENGTH);
        let kept = values.iter().take(ABRIDGED_LENGTH).cloned();
        return Value::List(kept.chain([Value::Symbol(omitted.into())]).collect());
    }
    results.clone()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_list_is_abridged() {
        let list = |count: i64| Value::record([("lost", Value::List((0..count).map(Value::Int).collect()))]);
        assert_eq!(abridged(&list(16)), list(16));
        assert_eq!(abridged(&list(17)).to_string(), "{:lost (0 1 2 3 4 5 6 7 ...and-9-more)}");
    }
}
