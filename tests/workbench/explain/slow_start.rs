//! Tests that a wrapper that is slow to start does not change the cause of a failure.

use serde_json::Value;
use test_support::binary::can_trace;

use crate::explain::run::{Run, SOURCES};

/// Shell programs, which start much faster than Python.
const PROGRAMS: &str = concat!(env!("REPOSITORY"), "/tests/earlier/26c0c50/programs");

/// The number of files that the wrapper opens. A few such starts cost more than a search may spend on its tests.
const OPENS: u32 = 2_500;

/// Asserts that the cause is the same whether the wrapper opens no files or [`OPENS`]. `options` gets that number.
fn assert_same_cause(options: impl Fn(u32) -> String) {
    if !can_trace("the search for a cause after a slow start") {
        return;
    }
    let [fast, slow] = [0, OPENS].map(|opens| {
        let run = Run::with_experiments("slow_start.sh", &format!("--virtual-time {}", options(opens)), 1, 200);
        let results = std::fs::read(run.file("results.json")).expect("the test has results");
        let mut cause = serde_json::from_slice::<Value>(&results).expect("JSON")["gloomers"]["cause"].take();
        assert_eq!(cause["finished"], true, "{}", run.printed);
        // The commands have the wrapper's arguments.
        cause["command"].take();
        cause["regression"]["command"].take();
        cause
    });
    assert_eq!(slow, fast);
}

#[test]
fn a_slow_start_of_the_nodes_does_not_end_the_search() {
    let test = "-w broadcast --node-count 2 --time-limit 6 --nemesis partition --nemesis-interval 1";
    assert_same_cause(|opens| format!("{test} -- {opens} 0 '{PROGRAMS}/node.sh'"));
}

#[test]
fn a_slow_restart_after_a_kill_does_not_end_the_search() {
    let test = "-w broadcast --node-count 2 --time-limit 6 --nemesis kill --nemesis-interval 1";
    assert_same_cause(|opens| format!("{test} -- 0 {opens} '{PROGRAMS}/node.sh'"));
}

#[test]
fn a_slow_start_of_the_client_programs_does_not_end_the_search() {
    assert_same_cause(|opens| {
        let arguments = format!("{opens} --client-arg 0 --client-arg '{PROGRAMS}/client.sh' --client-arg false");
        format!(
            "-w custom --node-count 1 --concurrency 8 --time-limit 6 --assertions \
             --client '{SOURCES}/slow_start.sh' --client-arg {arguments} -- 0 0 '{PROGRAMS}/node.sh'"
        )
    });
}
