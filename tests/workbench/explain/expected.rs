//! Compares explanations with the golden files in `expected/`. No other check in these tests depends on the wording.
//!
//! `GOLDEN=write cargo test --workspace --test workbench explain` regenerates the files. Review the diff before
//! committing.

use std::collections::BTreeSet;
use std::path::Path;

use serde_json::Value;
use test_support::golden::assert_section;

const EXPECTED: &str = concat!(env!("REPOSITORY"), "/tests/workbench/explain/expected");

/// The names of the golden files: the workloads, the causes, and the bugs of `mistakes.py`.
const FILES: [&str; 11] =
    ["broadcast", "cause", "echo", "g-counter", "g-set", "ids", "kafka", "lin-kv", "mistake", "pn-counter", "txn"];

/// Formats the first explanation of each anomaly as text.
pub(crate) fn transcript(explanations: &[Value]) -> String {
    let mut seen = BTreeSet::new();
    let mut lines = Vec::new();
    let text = |part: &Value, name: &str| part[name].as_str().expect("text").to_owned();
    // A step's sentence omits the time, because reports print the time in front of the sentence.
    let time = |step: &Value| step["time_us"].as_i64().map_or_else(String::new, |us| format!("[{} ms] ", us / 1_000));
    for explanation in explanations.iter().filter(|it| seen.insert(text(it, "anomaly"))) {
        lines.push(format!("{}: {}", text(explanation, "anomaly"), text(explanation, "title")));
        let [steps, hints] = ["steps", "hints"].map(|name| explanation[name].as_array().expect("a list").iter());
        lines.extend(steps.map(|step| format!("  {}{}", time(step), text(step, "sentence"))));
        lines.extend(hints.map(|hint| format!("  hint: {}: {}", text(hint, "pattern"), text(hint, "sentence"))));
    }
    // Stack traces contain absolute paths.
    lines.join("\n").replace(concat!(env!("REPOSITORY"), "/"), "") + "\n"
}

/// Compares the [`transcript`] of the explanations with the case `name`, which starts with one of the [`FILES`].
pub(crate) fn assert_expected(name: &str, explanations: &[Value]) {
    let file = FILES.iter().find(|file| name.starts_with(*file)).expect("the name starts with that of a file");
    assert_section(&Path::new(EXPECTED).join(format!("{file}.txt")), name, &transcript(explanations));
}
