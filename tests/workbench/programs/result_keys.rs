//! Tests that the results of a run that ended early have the keys of a whole run.

use std::assert_matches;
use std::fs;

use gossip_gloomers::simulation::Workload;
use serde_json::Value;
use test_support::binary::can_trace_python;
use test_support::run::Outcome;

use super::evidence::{assert_ends, folder};
use super::regressions::run;
use crate::command_line::schema::Schema;

/// The maps whose keys come from the history.
const KEYED_BY_DATA: [&str; 2] = ["/stats/by-f", "/workload/results"];

/// Returns the path of each key of `whole` that `early` lacks.
fn missing_keys(whole: &Value, early: &Value, path: &str) -> Vec<String> {
    let mut missing = Vec::new();
    for (key, value) in whole.as_object().into_iter().flatten() {
        let path = format!("{path}/{key}");
        match early.get(key) {
            None => missing.push(path),
            Some(_) if KEYED_BY_DATA.contains(&path.as_str()) => {}
            Some(other) => missing.extend(missing_keys(value, other, &path)),
        }
    }
    missing
}

#[test]
fn an_early_end_keeps_every_key_in_every_workload() {
    if !can_trace_python("the keys of results") {
        return;
    }
    let folder = folder();
    let results = || -> Value {
        let text = fs::read_to_string(folder.path().join("store/latest/results.json")).expect("the run has results");
        Schema::ours().assert_accepts(&text, "results.json");
        text.parse().expect("the results are JSON")
    };
    for workload in Workload::ALL.map(Workload::name) {
        let load = "--node-count 1 --concurrency 2 --rate 50 --time-limit 2";
        let test = format!("test -w {workload} --virtual-time --seed 1 --experiments 0 {load}");
        assert_ends(&folder, &test, 0, "valid");
        let whole = results();

        let node = "--bin \"$SOURCES/early_ends.py\" -- garbles";
        assert_ends(&folder, &format!("{test} --challenge-rules {node}"), 1, "ended early");
        let early = results();
        assert_eq!(missing_keys(&whole, &early, ""), [""; 0], "{workload}");
        assert!(!early["workload"].to_string().contains(":0"), "an invented figure: {early}");

        assert_ends(&folder, "explain store/latest", 0, "muted");
        let Outcome { status, text: output, .. } = run(folder.path(), "gloomers check store/latest --json");
        assert_matches!(status, 1 | 2, "{output}");
        for key in whole["workload"].as_object().expect("a report is a map").keys() {
            assert!(output.contains(key), "{key}: {output}");
        }
    }
}
