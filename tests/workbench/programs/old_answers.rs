//! Tests a node that takes an old message for the answer to a new question.

use test_support::binary::can_trace_python;

use super::evidence::{assert_ends, folder};
use crate::command_line::cause::plan_file;

const TEST: &str =
    "test -w lin-kv --virtual-time --seed 1 --concurrency 2n --latency 10 --bin \"$SOURCES/old_answers.py\"";
const WRITE_1: &str = r#"invoke n0 {"type":"write","key":1,"value":1}"#;
const WRITE_2: &str = r#"invoke n0 {"type":"write","key":1,"value":2}"#;
const READ: &str = r#"invoke n1 {"type":"read","key":1}"#;

#[test]
fn no_hint_denies_that_the_node_waited() {
    if !can_trace_python("old answers") {
        return;
    }
    let plan = plan_file(&[
        ("0.1s", WRITE_1),
        ("0.2s", "repeat n0 > n1 answer after 1.2s"),
        ("0.3s", READ),
        ("0.6s", WRITE_2),
        ("0.8s", "cut n1 > n0"),
        ("1s", READ),
        ("2s", "wait"),
    ]);
    let test = format!("{TEST} --node-count 2 --experiments 0 --scenario '{}' -- careless", plan.path().display());
    let report = assert_ends(&folder(), &test, 1, "read not confirmed: n1 replied");
    assert!(!report.contains("waiting") && !report.contains("locally"), "{report}");
}
