//! Programs that Maelstrom's rules pass although they stop working: every command says so, and agrees with the others.

use std::path::Path;

use serde_json::{Value, json};

use super::program;
use super::swarm::{shell, text};

const BROADCAST: &str =
    "-w broadcast --node-count 1 --rate 20 --time-limit 4 --virtual-time --seed 1 --quiet --bin ./node";

/// A folder in which `./node` is the program that breaks down.
fn folder() -> Option<tempfile::TempDir> {
    let (folder, source) = program("breaks_down.py")?;
    std::os::unix::fs::symlink(source, folder.path().join("node")).expect("a link");
    Some(folder)
}

/// Runs a command line; returns its exit status and its output.
fn run(folder: &Path, line: &str) -> (i32, String) {
    let output = shell(folder, line);
    (output.status.code().expect("no signal"), text(&output))
}

fn read_json(file: &Path) -> Value {
    serde_json::from_slice(&std::fs::read(file).expect("a file")).expect("JSON")
}

/// Asserts that a command fails with this signature.
fn assert_replays(folder: &Path, command: &Value, signature: &Value) {
    let command = command.as_str().expect("a command");
    let command = command.replacen("gloomers test", "gloomers test --json --quiet --experiments 0", 1);
    let output = shell(folder, &command);
    let results: Value = serde_json::from_slice(&output.stdout).expect(&command);
    assert!(signature.is_object() && matches!(output.status.code(), Some(1 | 255)), "{command}");
    assert_eq!(&results["gloomers"]["signature"], signature, "{command}");
}

#[test]
fn a_run_that_only_maelstroms_rules_pass_is_not_called_good_and_fails_with_strict() {
    let Some(folder) = folder() else { return };
    for (how, check, anomaly) in [
        ("hangs", "progress", "silent-node"),
        ("errors", "progress", "failing-node"),
        ("drops-final-read", "evidence", "no-final-read"),
    ] {
        let (status, page) = run(folder.path(), &format!("gloomers test {BROADCAST} --markdown {how}.md -- {how}"));
        let results = read_json(&folder.path().join("store/latest/results.json"));
        let findings = results["gloomers"]["strict-findings"].as_array().expect("a list");
        let finding = findings.iter().find(|finding| finding["check"] == check).expect(&page);
        assert_eq!((status, &results["valid"]), (0, &json!(true)), "{page}");
        let closing = page.lines().rev().nth(1).expect("the closing line is above the link");
        assert!(closing.ends_with(finding["why"].as_str().expect("text")) && !page.contains("looks good"), "{page}");
        assert!(!std::fs::read_to_string(folder.path().join(format!("{how}.md"))).expect("a summary").contains('✅'));

        let (status, page) =
            run(folder.path(), &format!("gloomers test {BROADCAST} --strict --experiments 0 -- {how}"));
        let results = read_json(&folder.path().join("store/latest/results.json"));
        assert_eq!(
            (status, &results["valid"], &results["workload"]["valid"]),
            (1, &json!(false), &json!(true)),
            "{page}"
        );
        assert_eq!(results["gloomers"]["signature"], json!({"check": check, "anomalies": [anomaly]}));
    }
}

#[test]
fn a_healthy_exact_run_is_called_good_and_keeps_its_remarks() {
    let Some(folder) = folder() else { return };
    let (status, page) = run(folder.path(), &format!("gloomers test {BROADCAST} --strict --check-progress -- never"));
    assert!(status == 0 && page.contains("Everything looks good!"), "{page}");
    let ours = &read_json(&folder.path().join("store/latest/results.json"))["gloomers"];
    assert_eq!((ours["remarks"].as_array().map(Vec::len), &ours["strict-findings"]), (Some(1), &json!([])));
}

#[test]
fn a_challenge_is_missed_by_a_node_that_hangs_or_floods_and_its_command_fails() {
    let Some(folder) = folder() else { return };
    for (how, status_of_test) in [("hangs", 1), ("floods", 255)] {
        std::fs::write(folder.path().join("programs"), format!("3a = ./node {how}\n")).expect("writable");
        let (status, table) = run(folder.path(), "gloomers challenges --manifest programs --only 3a");
        assert!(status == 1 && table.contains("\n3a            missed "), "{table}");
        let command = table.lines().find(|line| line.starts_with("  gloomers test ")).expect(&table);
        let (status, page) = run(folder.path(), &command.replacen("test", "test --experiments 0 --quiet", 1));
        assert!(status == status_of_test && page.contains("\nverdict         invalid"), "{page}");
    }
}

#[test]
fn a_swarm_fails_a_node_that_stops_working_and_its_commands_fail_in_the_same_way() {
    let Some(folder) = folder() else { return };
    for (workload, how) in [("lin-kv", "hangs"), ("lin-kv", "errors"), ("broadcast", "drops-final-read")] {
        let options = "--seeds 1 --node-count 1 --time-limit 2 --nemesis none --processors 1";
        let swarm = format!("gloomers swarm -w {workload} {options} --json swarm.json --bin ./node -- {how}");
        let (status, page) = run(folder.path(), &swarm);
        assert_eq!(status, 1, "{page}");
        let failure = &read_json(&folder.path().join("swarm.json"))["failures"][0];
        assert_replays(folder.path(), &failure["command"], &failure["signature"]);
    }
}

#[test]
fn a_failure_that_needs_a_kill_names_the_option_that_leaves_it_out() {
    let Some(folder) = folder() else { return };
    let swarm = |option: &str| {
        let options = "--first-seed 4 --seeds 1 --node-count 1 --time-limit 12 --processors 1 --json swarm.json";
        run(folder.path(), &format!("gloomers swarm -w g-counter {options} {option} --bin ./node -- never counter"))
    };
    let (status, page) = swarm("");
    assert_eq!(status, 1, "{page}");
    let shrunk = &read_json(&folder.path().join("swarm.json"))["failures"][0]["shrunk"];
    assert_eq!(shrunk["extra_faults"], json!([{"fault": "kill", "left_out_by": "--nemesis partition"}]), "{page}");
    assert!(page.contains("--nemesis partition leaves it out"), "{page}");
    assert_replays(folder.path(), &shrunk["command"], &shrunk["signature"]);
    assert_eq!(swarm("--nemesis partition").0, 0);
}

#[test]
#[ignore = "takes long: .ci/thorough"]
fn the_commands_of_two_hundred_failing_seeds_fail_with_the_same_signature() {
    let mut replayed = 0;
    for (workload, name) in [
        ("echo", "echo_crashes"),
        ("echo", "echo_silent"),
        ("unique-ids", "ids_from_zero"),
        ("broadcast", "broadcast_once"),
        ("broadcast", "broadcast_deadlock"),
        ("g-set", "set_once"),
        ("g-counter", "counter_race"),
        ("pn-counter", "pn_twice"),
        ("kafka", "kafka_race"),
        ("lin-kv", "kv_local"),
        ("txn-list-append", "txn_local"),
        ("txn-rw-register", "rw_forgets"),
    ] {
        let Some((folder, source)) = program(&format!("../explain/programs/{name}.py")) else { return };
        let options = "--seeds 32 --node-count 2-3 --time-limit 3 --quiet --json swarm.json";
        let (status, page) =
            run(folder.path(), &format!("gloomers swarm -w {workload} {options} --bin '{}'", source.display()));
        assert_eq!(status, 1, "{name}: {page}");
        for failure in read_json(&folder.path().join("swarm.json"))["failures"].as_array().expect("a list") {
            for case in [failure].into_iter().chain(failure.get("shrunk")) {
                assert_replays(folder.path(), &case["command"], &case["signature"]);
            }
            replayed += 1;
        }
    }
    eprintln!("{replayed} failing seeds were replayed");
    assert!(replayed >= 200, "{replayed}");
}
