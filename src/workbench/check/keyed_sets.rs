//! Sets of several keys, each judged alone, as Jepsen's `independent` checker does. An operation names the key with its
//! element or its list, as in `[3 #{1 2}]`.

use std::collections::HashMap;

use super::set_full::{self, SetReport};
use super::{CheckError, CheckReport, Paragraph, Verdict, Violation};
use crate::edn::Value;
use crate::history::{History, Op};

/// The report of each key.
#[derive(Debug)]
struct KeyedSets(Vec<(Value, SetReport)>);

/// Checks a set, or one for each key. `sent` are values that requests outside the history added.
///
/// # Errors
/// Those of [`set_full::check`].
pub fn check(history: &History, sent: &[Value]) -> Result<Box<dyn CheckReport>, CheckError> {
    let judged = |history: &History| Ok::<_, CheckError>(set_full::check(history)?.without_invented(sent));
    let Some(keys) = by_key(history) else { return Ok(Box::new(judged(history)?)) };
    let reports = keys.into_iter().map(|(key, ops)| judged(&ops.into_iter().collect()).map(|report| (key, report)));
    Ok(Box::new(KeyedSets(reports.collect::<Result<_, _>>()?)))
}

/// The key of an operation, and its element or list.
fn parts(op: &Op) -> Option<[Value; 2]> {
    let parts: Vec<Value> = op.value.items()?.take(3).map(std::borrow::Cow::into_owned).collect();
    parts.try_into().ok().filter(|[key, _]: &[Value; 2]| key.items().is_none())
}

/// The operations of each key, in the order of the first ones; `None` if an operation has no key.
fn by_key(history: &History) -> Option<Vec<(Value, Vec<Op>)>> {
    let (mut keys, mut places) = (Vec::new(), HashMap::new());
    for (_, op) in history.client_ops() {
        let [key, value] = parts(op)?;
        let is_list = value.is_nil() || value.items().is_some();
        if is_list != (op.f == "read") {
            return None;
        }
        let place = *places.entry(key.identity()).or_insert(keys.len());
        if place == keys.len() {
            keys.push((key, Vec::new()));
        }
        keys[place].1.push(Op { value, ..op.clone() });
    }
    Some(keys).filter(|keys| !keys.is_empty())
}

impl KeyedSets {
    /// Violations of all keys, each with its key.
    fn all(&self, of: fn(&SetReport) -> Vec<Violation>) -> Vec<Violation> {
        let named = |(key, report): &(Value, SetReport)| {
            let name = key.to_json();
            of(report).into_iter().map(move |violation| {
                let sentence = format!("key {name}: {}", violation.sentence);
                Violation { sentence, ..violation }
            })
        };
        self.0.iter().flat_map(named).collect()
    }
}

impl CheckReport for KeyedSets {
    fn verdict(&self) -> Verdict {
        self.0.iter().map(|(_, report)| report.verdict()).fold(Verdict::True, Verdict::merge)
    }

    fn to_edn(&self) -> Value {
        let results = self.0.iter().map(|(key, report)| (key.clone(), report.to_edn()));
        let failed = self.0.iter().filter(|(_, report)| report.verdict() == Verdict::False);
        Value::record([
            ("valid?", self.verdict().to_value()),
            ("results", Value::Map(results.collect())),
            ("failures", Value::Vector(failed.map(|(key, _)| key.clone()).collect())),
        ])
    }

    fn violations(&self) -> Vec<Violation> {
        self.all(SetReport::violations)
    }

    fn extended_verdict(&self) -> Option<Verdict> {
        self.0.iter().filter_map(|(_, report)| report.extended_verdict()).max()
    }

    fn extended_violations(&self) -> Vec<Violation> {
        self.all(SetReport::extended_violations)
    }

    fn paragraphs(&self) -> Vec<Paragraph> {
        self.0.iter().flat_map(|(_, report)| report.paragraphs()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::run;
    use super::*;

    fn violations(lines: &[&str]) -> Vec<String> {
        let report = check(&run(lines), &[]).expect("a report");
        report.violations().into_iter().map(|violation| violation.sentence).collect()
    }

    #[test]
    fn each_key_has_a_set_of_its_own() {
        let right = ["0 ok add [1 7]", "0 ok add [2 8]", "0 ok read [1 #{7}]", "1 ok read [2 #{8}]"];
        assert_eq!(violations(&right), [""; 0]);
        let wrong = [&right[..], &["0 ok add [2 9]", "1 ok read [2 #{8}]", "0 ok read [1 #{7}]"]].concat();
        let lost = "key 2: values lost, acknowledged or read but missing in later reads (1): 9";
        assert_eq!(violations(&wrong), [lost]);
    }

    /// A pass for each key would take minutes.
    #[test]
    fn many_keys_take_one_pass() {
        let of_key = |key| [format!("0 ok add [{key} 7]"), format!("0 ok read [{key} [7]]")];
        let lines: Vec<_> = (0..10_000).flat_map(of_key).collect();
        assert_eq!(check(&run(&lines), &[]).expect("a report").verdict(), Verdict::True);
    }

    #[test]
    fn elements_that_are_pairs_make_no_keys() {
        assert_eq!(violations(&["0 ok add [1 7]", "0 ok add [1 8]", "0 ok read [[1 7] [1 8]]"]), [""; 0]);
    }
}
