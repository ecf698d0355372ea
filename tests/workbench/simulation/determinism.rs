//! Tests when the test kit runs a simulation a second time, and what it reports about that run.

use std::assert_matches;
use std::collections::{BTreeSet, HashSet};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use gossip_gloomers::simulation::{Report, Simulation, TestError, Unwatched, Workload};
use gossip_gloomers::{Handle, requests};

requests! { enum Request<'a> { "echo" => Echo { echo: &'a str } } }

const CORRECT: bool = true;
const WRONG: bool = false;

/// Simulates a single echo request. The node also sends a peer the numbers that `numbers` returns.
fn echo(is_correct: bool, numbers: impl Fn() -> Vec<u32> + Clone + Send + Sync + 'static) -> Simulation {
    let handler = move |Request::Echo { echo }: Request, node: &mut Handle| {
        node.others().for_each(|peer| node.send(peer, "numbers").field("numbers", numbers()).end());
        node.reply("echo_ok").field("echo", if is_correct { echo } else { "wrong" }).end();
    };
    let plan = r#"step = [{ at = "1s", do = 'invoke n0 {"type": "echo", "echo": "hello"}' }]"#;
    Simulation::of_handler::<Request>(handler).nodes(2).scenario(plan)
}

fn run(simulation: &Simulation) -> Report {
    simulation.run(Workload::Echo).expect("a valid configuration")
}

/// Returns a long sorted prefix, and then so many numbers in hash order that no two calls agree.
fn in_hash_order() -> Vec<u32> {
    (0..1000).chain((0..100).collect::<HashSet<_>>()).collect()
}

/// Returns a simulation that calls `on_run` with the number of earlier runs, and a function that counts the runs.
fn counted(is_correct: bool, on_run: fn(usize)) -> (Simulation, impl Fn() -> usize) {
    let runs = Arc::new(AtomicUsize::new(0));
    let shared = Arc::clone(&runs);
    let count = move || {
        on_run(shared.fetch_add(1, Ordering::Relaxed));
        Vec::new()
    };
    (echo(is_correct, count), move || runs.load(Ordering::Relaxed))
}

#[test]
fn the_check_fails_a_node_that_iterates_over_a_hash_set_and_shows_the_difference() {
    assert!(run(&echo(CORRECT, in_hash_order)).is_valid());
    let report = run(&echo(CORRECT, in_hash_order).check_determinism(true));
    let text = report.to_string();
    assert!(!report.is_valid() && text.starts_with("nondeterministic: "), "{text}");
    assert_eq!(report.violations().len(), 1);
    let shown = |run| text.lines().find_map(|line| line.strip_prefix(run)).expect(&text);
    assert_ne!(shown("  run 1: n0 > n1"), shown("  run 2: n0 > n1"));
}

#[test]
fn the_check_passes_a_node_that_iterates_over_a_sorted_set() {
    let sorted = || BTreeSet::from_iter(in_hash_order()).into_iter().collect();
    let report = run(&echo(CORRECT, sorted).check_determinism(true));
    assert!(report.is_valid(), "{report:?}");
}

#[test]
fn a_failing_report_names_hash_order_only_if_a_second_run_differs() {
    let report = run(&echo(WRONG, in_hash_order));
    let (violations, text) = (report.violations(), format!("{report:?}"));
    assert!(text.starts_with("invalid: ") && text.contains("HashMap or HashSet"), "{text}");
    assert_eq!((report.violations(), report.to_string()), (violations, text));
    let text = run(&echo(WRONG, Vec::new)).to_string();
    assert!(text.contains("a second run showed no difference") && !text.contains("Hash"), "{text}");
}

#[test]
fn by_default_only_the_first_formatting_of_a_failing_report_runs_the_nodes_again() {
    for (is_correct, check, expected) in
        [(CORRECT, None, (1, 1)), (WRONG, None, (1, 2)), (WRONG, Some(false), (1, 1)), (WRONG, Some(true), (2, 2))]
    {
        let (simulation, runs) = counted(is_correct, drop);
        let report = run(&check.into_iter().fold(simulation, Simulation::check_determinism));
        assert_eq!((report.is_valid(), report.violations().is_empty()), (is_correct, is_correct));
        let before = runs();
        let text = format!("{report}\n{report:?}");
        assert_eq!((before, runs()), expected, "{text}");
    }
}

#[test]
fn run_on_never_runs_again_and_refuses_the_check() {
    let (simulation, runs) = counted(WRONG, drop);
    let run_on = |it: &Simulation| it.run_on(&mut it.cluster()?, Workload::Echo, &mut Unwatched);
    let text = run_on(&simulation).expect("a valid configuration").to_string();
    assert!(runs() == 1 && !text.contains("second run"), "{text}");
    assert_matches!(run_on(&simulation.check_determinism(true)), Err(TestError::InvalidConfig(_)));
}

#[test]
#[should_panic(expected = "run 2 panicked")]
fn a_panic_in_the_second_run_does_not_abort_a_failed_assertion() {
    let (simulation, _) = counted(WRONG, |earlier| assert_eq!(earlier, 0));
    let report = run(&simulation);
    assert!(report.is_valid(), "{report:?}");
}

#[test]
fn a_report_can_be_formatted_under_a_lock_that_the_nodes_need() {
    static NUMBERS: Mutex<Vec<u32>> = Mutex::new(Vec::new());
    let report = run(&echo(WRONG, || NUMBERS.lock().expect("not poisoned").clone()));
    let _guard = NUMBERS.lock().expect("not poisoned");
    assert!(report.to_string().contains("determinism: not checked"), "{report}");
}
