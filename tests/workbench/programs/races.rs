//! Tests data races in virtual time, both those reported by race detectors and those triggered by a seed.

use std::path::Path;

use test_support::executables;
use test_support::skip::skip;

use super::{ECHO, SOURCES, build, can_trace, compile_c, program, run_without_search};

/// Asserts that the race at `line` is reported, and that it fails only a strict test.
fn assert_race_is_reported(program: &Path, line: &str) {
    let options = "-w echo --node-count 2 --time-limit 2";
    let place = Path::new(SOURCES).join(line);
    let race = format!("data race in n0, n1: read at {0}, write at {0}", place.display());
    let [lenient, strict] =
        ["", " --strict"].map(|strict| run_without_search(program, 1, &format!("{options}{strict}"), &[]));
    assert_eq!((lenient.status, strict.status), (0, 1), "{}", strict.stdout);
    assert!(lenient.reports(&format!("{race}; Maelstrom ignores this")), "{}", lenient.stdout);
    assert!(strict.reports(&format!("--strict: {race}")), "{}", strict.stdout);
}

#[test]
fn a_data_race_is_reported_with_both_locations_and_fails_a_strict_test() {
    if can_trace()
        && let Some(program) = compile_c("races.c", "-g -fsanitize=thread")
    {
        assert_race_is_reported(&program, "races.c:11");
    }
}

#[test]
fn a_data_race_in_go_is_reported_too() {
    if !can_trace() {
        return;
    }
    let go = executables::build(
        "go",
        r#"CGO_ENABLED=1 CC=cc go build -race -o node "$1""#,
        &[Path::new(SOURCES).join("races.go")],
    );
    let go = go.inspect_err(|_| skip("Go's race detector in virtual time", "go-race")).ok();
    if let Some(program) = go {
        assert_race_is_reported(&program, "races.go:26");
    }
}

#[test]
fn a_missing_lock_causes_a_failure_only_with_several_cpus() {
    let Some((_folder, node)) = program("unlocked_ids.c") else { return };
    let options = "-w unique-ids --node-count 1 --concurrency 8 --rate 1000 --time-limit 1 --processors";
    let run = |seed, processors, arguments: &[&Path]| {
        run_without_search(&node, seed, &format!("{options} {processors}"), arguments)
    };
    let mut runs = (1..=20).map(|seed| (seed, run(seed, 4, &[])));
    let (seed, failed) = runs.find(|(_, run)| run.status == 1).expect("some seed produces a duplicate ID");
    assert_eq!((run(seed, 1, &[]).status, run(seed, 4, &[Path::new("lock")]).status), (0, 0));
    assert_eq!(run(seed, 4, &[]).history, failed.history);
}

const IDS: &str = "-w unique-ids --node-count 1 --concurrency 8 --rate 1000 --time-limit 1";

#[test]
fn another_thread_may_run_after_a_write_to_stdout_unless_there_is_no_jitter() {
    let Some((_folder, node)) = program("unlocked_ids.c") else { return };
    let run =
        |seed, jitter| run_without_search(&node, seed, &format!("{IDS} --jitter {jitter}"), &[Path::new("split")]);
    assert!((1..=10).any(|seed| run(seed, "quiet").reports("printed an empty line")));
    let exact = run(1, "none");
    assert!(exact.reports("Everything looks good"), "{}", exact.stdout);
}

#[test]
fn two_messages_on_one_line_fail_a_test_with_several_processors() {
    let Some((_folder, node)) = program("unlocked_ids.c") else { return };
    let run = |seed| run_without_search(&node, seed, &format!("{IDS} --processors 2"), &[Path::new("split")]);
    let joined = (1..=10).map(run).find(|run| run.reports("printed extra text")).expect("some seed joins two messages");
    assert!(joined.status == 1 && joined.reports("threads check: n0 wrote two messages"), "{}", joined.stdout);
}

#[test]
fn a_pass_says_if_a_program_with_several_threads_was_not_preempted() {
    let Some(((_folder, threads), (_other, single))) = program("unlocked_ids.c").zip(program("node_echo.c")) else {
        return;
    };
    let stripped = compile_c("unlocked_ids.c", "-s").expect("the program was compiled before");
    let notes = |node: &Path, options: &str| {
        let run = run_without_search(node, 1, options, &[Path::new("lock")]);
        assert_eq!(run.status, 0, "{}", run.stdout);
        ["threads were not preempted; --processors 2", "no thread was preempted"].map(|note| run.reports(note))
    };
    let preempting = format!("{IDS} --processors 2");
    assert_eq!(notes(&threads, IDS), [true, false]);
    assert_eq!(notes(&stripped, &preempting), [false, true]);
    assert_eq!([notes(&threads, &preempting), notes(&single, ECHO)], [[false; 2]; 2]);
}

#[test]
fn garbage_collections_in_go_leave_a_test_with_several_processors_exact() {
    let Some((_folder, node)) = program("garbage.go") else { return };
    let stripped = build("go", r#"go build -ldflags -s -o node "$@""#, &["garbage.go"]);
    for (node, processors) in [(&node, 2), (&node, 4), (&stripped, 4)] {
        let options = format!("-w echo --node-count 1 --rate 30 --time-limit 1 --processors {processors}");
        let [first, second] = [(); 2].map(|()| run_without_search(node, 1, &options, &[]));
        assert!(first.status == 0 && first.is_deterministic(), "{}", first.stdout);
        assert_eq!(first.history, second.history);
    }
}
