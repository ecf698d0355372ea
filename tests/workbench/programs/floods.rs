//! Tests programs that keep the network or the CPU busy, although Maelstrom's checks pass them.

use std::path::Path;

use test_support::binary;
use test_support::run::Outcome;

use super::{Run, program, run_without_search};

const TWO_NODES: &str = "-w g-set --node-count 2 --rate 30 --time-limit 1";

fn run(mode: &str, options: &str) -> Option<Run> {
    let (_folder, node) = program("loops.py")?;
    Some(run_without_search(&node, 1, options, &[mode.as_ref()]))
}

/// A program in the table of floods.
#[derive(Debug)]
struct Row {
    file: &'static str,
    arguments: &'static str,
    is_flood: bool,
}

const fn flood(file: &'static str, arguments: &'static str) -> Row {
    Row { file, arguments, is_flood: true }
}

const fn correct(arguments: &'static str) -> Row {
    Row { file: "forwards.py", arguments, is_flood: false }
}

/// The number of rows at the start of the table that run before each merge.
const SAMPLE: usize = 2;
const TABLE: [Row; 19] = [
    flood("forwards.py", "asyncio circles"),
    correct("plain drains"),
    flood("forwards.py", "asyncio grows"),
    flood("forwards.py", "asyncio awaits"),
    flood("forwards.py", "asyncio calls"),
    flood("forwards.py", "plain circles"),
    flood("forwards.py", "plain grows"),
    flood("forwards.py", "plain awaits"),
    flood("forwards.js", "circles"),
    flood("forwards.js", "grows"),
    flood("forwards.go", "circles"),
    flood("forwards.go", "grows"),
    correct("plain gossips"),
    correct("plain sleeps"),
    correct("plain token"),
    correct("asyncio gossips"),
    correct("asyncio sleeps"),
    correct("asyncio token"),
    correct("asyncio drains"),
];

fn assert_verdict(row: &Row) {
    let Some((_folder, node)) = program(row.file) else { return };
    let load = if row.is_flood {
        "--node-count 3 --rate 20 --time-limit 10"
    } else {
        "--node-count 2 --rate 4 --time-limit 3"
    };
    let arguments: Vec<_> = row.arguments.split(' ').map(Path::new).collect();
    let run = run_without_search(&node, 1, &format!("-w broadcast --strict {load}"), &arguments);
    let context = format!("{row:?}: {}", run.stdout);
    if !row.is_flood {
        assert!(run.status == 0 && run.reports("looks good"), "{context}");
        return;
    }

    // Fast nodes may reach the limit on traffic before the experiment.
    let is_cut_short = run.status == 255 && run.reports("the nodes flooded the network");
    let is_confirmed = run.status == 1 && run.reports("ended early at") && run.reports("messages kept circulating");
    assert!(is_cut_short || is_confirmed, "{context}");
    // In this mode, each node passes the message to the next one.
    let is_ring = row.arguments.ends_with("circles") && row.file == "forwards.py";
    let rings = ["n0 → n1 → n2 → n0", "n1 → n2 → n0 → n1", "n2 → n0 → n1 → n2"];
    assert!(!is_ring || rings.iter().any(|ring| run.reports(ring)), "{context}");
    assert!(run.reports("which closed the cycle n") && run.reports(&format!("{}:", row.file)), "{context}");
}

#[test]
fn a_flood_of_slow_nodes_ends_a_strict_test_but_a_backlog_does_not() {
    TABLE[..SAMPLE].iter().for_each(assert_verdict);
}

#[test]
#[ignore = "slow: run by .ci/thorough"]
fn every_flood_in_the_table_ends_its_test_and_every_correct_program_passes() {
    TABLE[SAMPLE..].iter().for_each(assert_verdict);
}

/// Runs a strict test of `finite_loops.py`, unless Python or tracing is unavailable.
fn run_finite_loop(arguments: [&str; 2], options: &str) -> Option<Run> {
    let (_folder, node) = program("finite_loops.py")?;
    Some(run_without_search(&node, 1, &format!("--strict --latency 10 {options}"), &arguments.map(Path::new)))
}

#[test]
#[ignore = "slow: run by .ci/thorough"]
fn rumors_that_die_out_and_the_relayed_messages_of_timers_are_no_flood() {
    for (arguments, options) in [
        (["rumor", "14"], "-w broadcast --node-count 3 --rate 100 --time-limit 3"),
        (["relay", "0.15"], "-w broadcast --node-count 20 --rate 10 --time-limit 3"),
    ] {
        let Some(run) = run_finite_loop(arguments, options) else { return };
        assert_eq!(run.status, 0, "{arguments:?}: {}", run.stdout);
    }
}

#[test]
#[ignore = "slow: run by .ci/thorough"]
fn nodes_that_may_have_a_leader_are_flooding_only_if_their_loop_outlasts_an_election() {
    for (seconds, is_flood) in [("4", false), ("999", true)] {
        let options = "-w txn-rw-register --node-count 3 --rate 30 --time-limit 3";
        let Some(run) = run_finite_loop(["election", seconds], options) else { return };
        assert_eq!(run.reports("messages kept circulating"), is_flood, "{}", run.stdout);
    }
}

#[test]
fn messages_that_circulate_fail_a_test() {
    // The contents of the second kind change with every hop.
    for (mode, options) in [("ring", "--jitter none"), ("counted-ring", "--strict")] {
        let Some(run) = run(mode, &format!("{TWO_NODES} --latency 60 {options}")) else { return };
        assert!(run.status == 1 && run.reports("messages kept circulating"), "{}", run.stdout);
        assert!(run.results.contains("circulating-messages") && !run.reports("looks good"), "{}", run.stdout);
    }
}

#[test]
fn requests_that_a_service_keeps_refusing_are_a_flood() {
    for mode in ["refused", "rereads"] {
        let Some(run) = run(mode, "-w g-set --node-count 1 --rate 30 --time-limit 1 --latency 15") else { return };
        assert!(run.status == 1 && run.reports("n0 kept sending requests that a service refused"), "{}", run.stdout);
        assert!(run.reports("and refused with code 20") && !run.reports("sent different messages"), "{}", run.stdout);
    }
}

#[test]
fn timers_and_tokens_are_no_flood() {
    // Here each message arrives at the very instant at which its receiver's timer sends the same message.
    let coinciding = "--latency 60 --jitter none --delivery free";
    for (mode, options) in [("resends", coinciding), ("token", "--latency 8"), ("polls", "--latency 1")] {
        let Some(run) = run(mode, &format!("-w g-set --node-count 2 --rate 10 --time-limit 1 --strict {options}"))
        else {
            return;
        };
        assert!(run.status == 0 && run.reports("looks good"), "{}", run.stdout);
    }
}

#[test]
#[ignore = "slow; run by .ci/thorough"]
fn an_expensive_flood_ends_the_main_phase_early() {
    let Some(run) = run("ring", "-w g-set --node-count 5 --rate 100 --time-limit 600 --latency 20") else { return };
    assert!(run.status == 1 && run.reports("the main phase was ended early"), "{}", run.stdout);
    assert!(run.reports("messages kept circulating"), "{}", run.stdout);
}

#[test]
#[ignore = "slow; run by .ci/thorough"]
fn a_node_that_computes_for_longer_than_the_test_gets_a_warning_that_is_not_in_the_results() {
    let Some((folder, node)) = program("loops.py") else { return };
    let mut command = binary::command();
    command.args("test -w g-set --node-count 1 --rate 2000 --time-limit 0.5s --virtual-time --quiet --bin".split(' '));
    let Outcome { stdout, stderr, .. } = Outcome::of(command.arg(node).args(["--", "computes"]).current_dir(&folder));
    assert!(stderr.contains("Computing takes no virtual time") && !stdout.contains("Computing"), "{stdout}{stderr}");
}

/// Asserts whether a design of `replies_in_runs.py`, with runs of a given length, misses challenge 6b for a flood.
fn assert_verdict_with_runs(design: &str, length: &str, seed: u64) {
    let Some((_folder, node)) = program("replies_in_runs.py") else { return };
    let arguments = [design, length].map(Path::new);
    let run = run_without_search(&node, seed, "-w txn-rw-register --challenge 6b --time-limit 1", &arguments);
    let is_flood = design == "echoes";
    let verdict = (run.status, run.reports("messages kept circulating"));
    assert_eq!(verdict, (i32::from(is_flood), is_flood), "{design} {length}, seed {seed}: {}", run.stdout);
}

#[test]
#[ignore = "slow: run by .ci/thorough"]
fn a_loop_is_found_behind_runs_of_replies_but_correct_nodes_with_such_runs_pass() {
    for seed in 1..=3 {
        for (design, length) in [("echoes", "40"), ("echoes", "100"), ("once", "100"), ("resends", "6")] {
            assert_verdict_with_runs(design, length, seed);
        }
    }
}
