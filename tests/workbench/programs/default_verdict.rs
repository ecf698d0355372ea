//! Tests that a plain test and `gloomers check` fail the bugs that they see, and no correct program.

use std::path::Path;

use serde_json::Value;

use super::{Folder, Run, binary, mentions, program, run_with};

const BROADCAST: &str = "-w broadcast --node-count 3 --time-limit 10 --latency 50";

/// A test in a folder of its own.
struct Test {
    folder: Folder,
    run: Run,
}

impl Test {
    /// Runs a program of `tests/programs` with one argument. Returns `None` if it cannot run here.
    fn of(name: &str, seed: u64, options: &str, argument: &str) -> Option<Self> {
        let (folder, node) = program(name)?;
        let options = format!("{options} --experiments 0");
        let run = run_with(binary::command(), folder.path(), &node, seed, &options, &[argument.as_ref()]);
        Some(Self { folder, run })
    }

    /// Runs `seen_bugs.py`, and asserts that the test and the check of its folder exit with `status`.
    #[track_caller]
    fn expect(options: &str, mode: &str, status: i32) -> Option<Self> {
        let test = Self::of("seen_bugs.py", 1, options, mode)?;
        assert_eq!(test.run.status, status, "{options} -- {mode}: {}", test.run.stdout);
        test.folder.run("check store/latest").expect_status(status);
        Some(test)
    }

    fn results(&self) -> Value {
        serde_json::from_str(&self.run.results).expect("the results are JSON")
    }
}

#[test]
fn a_bug_that_maelstrom_misses_fails_the_test_and_its_check() {
    let bugs = [
        (BROADCAST, "invents", "gloomers"),
        (BROADCAST, "misspells", "replies"),
        (BROADCAST, "stalls", "progress"),
        ("-w broadcast --node-count 2 --time-limit 2 --latency 20", "floods", "flood"),
        ("-w kafka --node-count 1 --concurrency 2n --time-limit 10 --rate 50", "forgets-commits", "gloomers"),
        ("-w g-counter --node-count 1 --time-limit 5 --rate 20", "counts", "gloomers"),
    ];
    for (options, bug, check) in bugs {
        let Some(test) = Test::expect(options, bug, 1) else { return };
        assert!(test.run.reports("invalid (valid under Maelstrom's rules)"), "{bug}: {}", test.run.stdout);

        let results = test.results();
        assert_eq!([&results["valid"], &results["gloomers"]["maelstrom-valid"]], [false, true], "{bug}");
        assert_eq!(results["gloomers"]["signature"]["check"], check, "{bug}");
    }
    Test::expect(BROADCAST, "correct", 0);
}

#[test]
fn a_node_that_lacks_values_fails_whichever_node_is_read_last() {
    for seed in 1..=3 {
        let Some(Test { run, .. }) = Test::of("seen_bugs.py", seed, BROADCAST, "loses") else { return };
        assert_eq!(run.status, 1, "{}", run.stdout);
    }
}

/// Runs a test in which a final read lacks a value although Maelstrom passes it, and asserts its status.
#[track_caller]
fn assert_status_with_missing_value(latency_ms: u32, modes: &[&str], status: i32) {
    let Some((folder, node)) = program("seen_bugs.py") else { return };
    let options =
        format!("-w broadcast --node-count 3 --time-limit 10 --latency {latency_ms} --delivery free --experiments 0");
    let modes: Vec<_> = modes.iter().map(Path::new).collect();
    let mut runs = (1..=20).map(|seed| run_with(binary::command(), folder.path(), &node, seed, &options, &modes));
    // The seed decides which node is read last, and so whether Maelstrom's own checker sees the loss.
    let run = runs.find(|run| run.reports("missing from a final read") && run.reports("valid under Maelstrom's"));
    let run = run.expect("Maelstrom passes some seed");

    assert_eq!(run.status, status, "{}", run.stdout);
    assert_eq!(run.reports("on their way"), status == 2, "{}", run.stdout);
    folder.run("check store/latest").expect_status(status);
}

#[test]
fn missing_values_are_excused_only_while_slow_messages_are_in_flight() {
    assert_status_with_missing_value(9000, &["relays"], 2);
    assert_status_with_missing_value(5000, &["loses"], 1);
    assert_status_with_missing_value(100, &["loses", "chatters"], 1);
}

#[test]
fn a_plan_has_the_excuses_of_a_plain_test() {
    let Some((folder, node)) = program("seen_bugs.py") else { return };
    let plan = |steps: &[(u32, &str)]| {
        let steps: Vec<_> = steps.iter().map(|(at, step)| format!("{{ at = '{at}s', do = '{step}' }}")).collect();
        std::fs::write(folder.join("plan.toml"), format!("step = [{}]", steps.join(", "))).expect("write the plan");
    };

    plan(&[(1, r#"invoke n0 {"type":"generate"}"#), (2, r#"invoke n1 {"type":"generate"}"#)]);
    let options = "-w unique-ids --node-count 2 --scenario plan.toml";
    let run = run_with(binary::command(), folder.path(), &node, 1, options, &["objects".as_ref()]);
    assert_eq!(run.status, 2, "{}", run.stdout);

    // Two of three nodes lose their state, so the cluster is right to stop.
    let write = r#"invoke n2 {"type":"write","key":1,"value":1}"#;
    plan(&[(1, write), (2, "kill n0 n1"), (3, "start"), (4, write)]);
    let test = "test -w lin-kv --node-count 3 --virtual-time --seed 1 --durable=false";
    for option in ["", "--check-progress"] {
        folder.run(&format!("{test} --scenario plan.toml {option}")).expect_status(0);
    }

    // A lost quorum does not excuse a request that a node had refused before.
    let (_kept, refusing) = program("fails_a_check.py").expect("Python is installed");
    let read = r#"invoke n1 {"type":"read","key":1}"#;
    let options = "-w lin-kv --node-count 3 --scenario plan.toml --experiments 0";
    let write = write.replace("n2", "n0");
    for (steps, status) in [
        ([(1, &*write), (2, "kill n0 n1"), (3, "start"), (20, read)], 0),
        ([(1, &*write), (20, read), (30, "kill n0 n1"), (31, "start")], 1),
    ] {
        plan(&steps);
        let run = run_with(binary::command(), folder.path(), &refusing, 1, options, &["serves-on-n0".as_ref()]);
        assert_eq!(run.status, status, "{}", run.stdout);
    }
}

#[test]
fn the_requested_model_counts_and_no_other() {
    let options = "-w txn-rw-register --node-count 2 --concurrency 2n --time-limit 3 --rate 100 --consistency-models";
    for (model, status) in [("linearizable", 1), ("1SR", 2), ("read-uncommitted", 0)] {
        Test::expect(&format!("{options} {model}"), "never-replicates", status);
    }
}

#[test]
fn a_run_that_shows_no_bug_but_cannot_pass_is_unknown() {
    Test::expect("-w unique-ids --node-count 2 --time-limit 2", "objects", 2);
    let Some(idle) = Test::of("seen_bugs.py", 1, "-w echo --time-limit 2 --rate 0", "correct") else { return };
    assert_eq!(idle.run.status, 2, "{}", idle.run.stdout);

    let Some(test) = Test::expect("-w echo --node-count 2 --time-limit 30", "hesitates", 2) else { return };
    assert!(test.run.reports("unknown (valid under Maelstrom's rules)"), "{}", test.run.stdout);
}

#[test]
fn a_late_reply_after_a_pause_mutes_nobody_and_is_recorded() {
    let Some((folder, node)) = program("seen_bugs.py") else { return };
    let scenario = folder.join("pause.toml");
    let steps = "version = 2\n[[step]]\nat = '1s'\ndo = 'pause n0'\n[[step]]\nat = '9s'\ndo = 'resume'\n";
    std::fs::write(&scenario, steps).expect("write the scenario");

    let options = "-w echo --node-count 2 --time-limit 25 --rate 20 --scenario pause.toml";
    let run = run_with(binary::command(), folder.path(), &node, 1, options, &[]);
    assert!(run.status == 0 && run.history.contains("net-timeout"), "{}", run.stdout);

    // Every request has its reply in the journal.
    let results: Value = serde_json::from_str(&run.results).expect("the results are JSON");
    let requests = results["stats"]["count"].as_u64().expect("a count") + 2;
    assert_eq!(results["net"]["clients"]["send-count"], 2 * requests);
}

#[test]
fn a_stopped_test_and_its_check_count_only_the_anomalies_that_are_final() {
    let stopped = [
        ("-w broadcast --node-count 5 --rate 100 --latency 300 --until 1s", "correct", Value::from("unknown"), 2),
        ("-w unique-ids --node-count 2 --rate 100 --until 1s", "repeats", Value::from(false), 1),
    ];
    for (options, mode, valid, check_status) in stopped {
        let Some(test) = Test::of("seen_bugs.py", 1, options, mode) else { return };
        assert_eq!((test.run.status, &test.results()["valid"]), (2, &valid), "{}", test.run.stdout);
        assert_eq!(test.results()["gloomers"]["maelstrom-valid"], valid, "{mode}");

        let report = test.folder.run("check store/latest").expect_status(check_status);
        assert!(!mentions(&report, "not the run's verdict"), "{report}");
    }
}

#[test]
fn the_folder_of_a_run_with_a_crash_is_invalid_but_its_history_alone_is_not() {
    let Some(Test { folder, run }) = Test::of("seen_bugs.py", 1, "-w echo --node-count 1 --time-limit 3", "exits")
    else {
        return;
    };
    assert_eq!(run.status, 255, "{}", run.stdout);
    let report = folder.run("check store/latest").expect_status(1);
    assert!(mentions(&report, "n0 crashed") && !mentions(&report, "under Maelstrom's rules"), "{report}");
    folder.run("check store/latest/history.edn").expect_status(0);
}

#[test]
fn a_run_of_maelstrom_without_results_is_invalid_only_if_its_log_has_a_crash() {
    let folder = Folder::new();
    let history = "{:index 0, :type :invoke, :process 0, :f :generate, :value nil}\n\
                   {:index 1, :type :ok, :process 0, :f :generate, :value 1}\n";
    std::fs::write(folder.join("history.edn"), history).expect("write the history");

    let command = "jepsen.core: Command line:\nlein run test -w unique-ids --bin node.py\n";
    for (exception, status) in [
        ("", 0),
        ("java.lang.OutOfMemoryError: Java heap space", 0),
        ("clojure.lang.ExceptionInfo: Node n3 crashed with exit status 1. Before crashing, it wrote to STDOUT:", 1),
    ] {
        std::fs::write(folder.join("jepsen.log"), format!("{command}{exception}\n")).expect("write the log");
        let report = folder.run("check -w unique-ids .").expect_status(status);
        assert_eq!(mentions(&report, "n3 crashed (exit status 1)"), status == 1, "{report}");
    }
}

#[test]
fn a_correct_node_that_retries_a_race_keeps_its_jitter_after_the_main_phase() {
    let options =
        "-w lin-kv --strict --check-progress --read-back --find-leader --node-count 2 --rate 10 --time-limit 5";
    let Some(Test { run, .. }) = Test::of("retries_a_race.py", 1, options, "") else { return };
    assert_eq!(run.status, 0, "{}", run.stdout);
}

#[test]
fn no_virtual_time_passes_while_a_program_waits_for_a_full_pipe() {
    for pipe in ["stdout", "stderr", "stdin"] {
        let options = "-w echo --node-count 1 --rate 2 --time-limit 2 --jitter none";
        let Some(Test { run, .. }) = Test::of("full_pipes.py", 1, options, pipe) else { return };
        assert_eq!(run.status, 0, "{pipe}: {}", run.stdout);

        let times: Vec<_> = run.history.split(", ").filter(|field| field.starts_with(":time ")).collect();
        assert!(times.chunks(2).all(|pair| pair[0] == pair[1]), "{pipe}: {}", run.history);
    }
}

#[test]
fn each_test_in_real_time_starts_in_an_empty_folder_whose_files_are_kept_with_the_run() {
    let Some((folder, node)) = program("seen_bugs.py") else { return };
    let temporary = Folder::new();
    for _ in 0..2 {
        let mut command = folder.command();
        command.args("test -w echo --node-count 1 --time-limit 200ms --init-timeout 120 --bin".split(' '));
        command.arg(&node).args(["--", "leaves-a-file"]).env("TMPDIR", temporary.path());
        let outcome = super::Outcome::of(&mut command);
        assert_ne!(outcome.status, 255, "{}", outcome.text);
        assert!(folder.join("store/latest/files/work/started").is_file(), "{}", outcome.text);
    }
    assert_eq!(temporary.read_dir().expect("list the folder").count(), 0);
}
