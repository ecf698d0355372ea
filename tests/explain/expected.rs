//! The files in `expected/`, which are the only place where these tests depend on the wording of explanations.
//!
//! `GOLDEN=write cargo test --test workbench explain` writes them; read the changes before they are committed.

use std::collections::BTreeSet;
use std::path::Path;
use std::{env, fs};

use serde_json::Value;

const EXPECTED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/explain/expected");

/// The first explanation of each anomaly, as lines.
pub(crate) fn transcript(explanations: &[Value]) -> String {
    let mut seen = BTreeSet::new();
    let mut lines = Vec::new();
    let text = |part: &Value, name: &str| part[name].as_str().expect("text").to_owned();
    for explanation in explanations.iter().filter(|it| seen.insert(text(it, "anomaly"))) {
        lines.push(format!("{}: {}", text(explanation, "anomaly"), text(explanation, "title")));
        let [steps, hints] = ["steps", "hints"].map(|name| explanation[name].as_array().expect("a list").iter());
        lines.extend(steps.map(|step| format!("  {}", text(step, "sentence"))));
        lines.extend(hints.map(|hint| format!("  hint: {}: {}", text(hint, "pattern"), text(hint, "sentence"))));
    }
    // A program that dies names its files.
    lines.join("\n").replace(concat!(env!("CARGO_MANIFEST_DIR"), "/"), "") + "\n"
}

/// Compares the [`transcript`] of explanations with the file of this name, or writes that file.
pub(crate) fn assert_expected(name: &str, explanations: &[Value]) {
    let (path, text) = (Path::new(EXPECTED).join(format!("{name}.txt")), transcript(explanations));
    if env::var_os("GOLDEN").is_some_and(|mode| mode == "write") {
        fs::write(&path, &text).expect("it can be written");
    }
    assert_eq!(text, fs::read_to_string(&path).expect("expected lines"), "{name}");
}
