//! Checks set histories that have several keys. An operation gives its key either in a `:key` field or in a
//! `[key value]` pair such as `[3 #{1 2}]`.

use super::{CheckError, CheckReport, keyed, set_full};
use crate::edn::Value;
use crate::history::{History, Op};

/// Checks a single set, or one set per key. `sent` holds values added by requests that the history does not record.
///
/// # Errors
/// Fails if [`set_full::check`] fails for any key.
pub fn check(history: &History, sent: &[Value]) -> Result<Box<dyn CheckReport>, CheckError> {
    let keys = keyed::by_field(history).or_else(|| keyed::split(history, without_key));
    keyed::check(history, keys, |history| Ok(set_full::check(history)?.without_invented(sent)))
}

/// Splits an operation whose value is a `[key value]` pair into the key and an operation with just the value.
fn without_key(op: &Op) -> Option<(Value, Op)> {
    let mut pair = op.value.items().filter(|items| items.len() == 2)?;
    let key = pair.next()?.into_owned();
    let value = pair.next()?.into_owned();

    // A list of two items may also be an element or a read result of a set without keys. It counts as `[key value]`
    // only if the key is not a list, and the value suits the operation: a list or nil for a read, neither for an add.
    let key_fits = key.items().is_none();
    let is_list_or_nil = value.is_nil() || value.items().is_some();
    let value_fits = if op.f == "read" { is_list_or_nil } else { !is_list_or_nil };
    if !key_fits || !value_fits {
        return None;
    }
    Some((key, Op { value, ..op.clone() }))
}

#[cfg(test)]
mod tests {
    use super::super::testing::run;
    use super::*;
    use crate::check::Verdict;

    fn violations(lines: &[&str]) -> Vec<String> {
        let report = check(&run(lines), &[]).expect("a report");
        report.violations().into_iter().map(|violation| violation.sentence).collect()
    }

    #[test]
    fn each_key_is_checked_as_a_separate_set() {
        let right = ["0 ok add [1 7]", "0 ok add [2 8]", "0 ok read [1 #{7}]", "1 ok read [2 #{8}]"];
        assert_eq!(violations(&right), [""; 0]);
        let wrong = [&right[..], &["0 ok add [2 9]", "1 ok read [2 #{8}]", "0 ok read [1 #{7}]"]].concat();
        let lost = "key 2: 1 acknowledged value was lost: 9";
        assert_eq!(violations(&wrong), [lost]);
    }

    /// Scanning the history once per key would take minutes.
    #[test]
    fn many_keys_are_split_in_one_pass() {
        let of_key = |key| [format!("0 ok add [{key} 7]"), format!("0 ok read [{key} [7]]")];
        let lines: Vec<_> = (0..10_000).flat_map(of_key).collect();
        assert_eq!(check(&run(&lines), &[]).expect("a report").verdict(), Verdict::True);
    }

    #[test]
    fn elements_that_are_pairs_are_not_mistaken_for_keys() {
        assert_eq!(violations(&["0 ok add [1 7]", "0 ok add [1 8]", "0 ok read [[1 7] [1 8]]"]), [""; 0]);
    }
}
