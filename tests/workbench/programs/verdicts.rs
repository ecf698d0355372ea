//! Runs programs that stop working but still pass Maelstrom's checks. All `gloomers` commands must report them, and
//! must agree with each other.

use std::path::Path;

use serde_json::{Value, json};
use test_support::run::{Folder, Outcome};

use super::{mentions, program};

const BROADCAST: &str =
    "-w broadcast --node-count 1 --rate 20 --time-limit 4 --virtual-time --seed 1 --quiet --bin ./node";

/// Creates a folder in which `./node` links to `breaks_down.py`.
fn folder() -> Option<Folder> {
    let (folder, source) = program("breaks_down.py")?;
    std::os::unix::fs::symlink(source, folder.path().join("node")).expect("create the symlink");
    Some(folder)
}

fn read_json(file: &Path) -> Value {
    serde_json::from_slice(&std::fs::read(file).expect("read the file")).expect("valid JSON")
}

/// The result of a command that a swarm printed for a failure.
struct Replay {
    signature: Value,
    stderr: String,
}

/// Runs a command from a swarm's report, and asserts that it fails.
fn replay(folder: &Folder, command: &Value) -> Replay {
    let command = command.as_str().expect("the command is a string");
    let command = command.replacen("gloomers test", "gloomers test --json --experiments 0", 1);
    let output = folder.shell(&command);
    let results: Value = serde_json::from_str(&output.stdout).expect(&command);
    let signature = results["gloomers"]["signature"].clone();
    assert!(signature.is_object() && matches!(output.status, 1 | 255), "{command}");
    Replay { signature, stderr: output.stderr }
}

/// Asserts that a command fails with this signature.
fn assert_replays(folder: &Folder, command: &Value, signature: &Value) {
    assert_eq!(&replay(folder, command).signature, signature, "{command}");
}

/// Asserts that the command of a failed seed repeats the swarm's run. `swarm_options` select no seeds.
fn assert_seed_replays(folder: &Folder, swarm_options: &str, failure: &Value) {
    let command = &failure["command"];
    let Replay { signature, stderr } = replay(folder, command);
    if signature == failure["signature"] {
        return;
    }

    // The signatures may differ only if the command ran past the very failure that ended the swarm's run.
    let description = failure["kinds"][0]["failure"].as_str().expect("the description is a string");
    assert!(mentions(&stderr, &format!("has already failed, and goes on ({description})")), "{command}\n{stderr}");

    // A known failure ends no run, so this swarm goes as far as the command.
    let known = "--known 'workload:*' --known 'gloomers:*'";
    let seed = &failure["seed"];
    folder.shell(&format!(
        "gloomers swarm --first-seed {seed} --seeds 1 {known} --json-file {seed}.json {swarm_options}"
    ));
    let whole_run = &read_json(&folder.join(format!("{seed}.json")))["failures"][0];
    assert_eq!(signature, whole_run["signature"], "{command}");
}

#[test]
fn a_run_that_passes_only_maelstroms_checks_does_not_pass() {
    let Some(folder) = folder() else { return };
    for (mode, plain_status, check, anomaly) in [
        ("hangs", 1, "progress", "silent-node"),
        ("errors", 1, "progress", "failing-node"),
        ("drops-final-read", 2, "evidence", "no-final-read"),
    ] {
        let Outcome { status, text: out, .. } =
            folder.shell(&format!("gloomers test {BROADCAST} --experiments 0 --markdown-file {mode}.md -- {mode}"));
        let results = read_json(&folder.path().join("store/latest/results.json"));
        let findings = results["gloomers"]["strict-findings"].as_array().expect("an array");
        let finding = findings.iter().find(|finding| finding["check"] == check).expect(&out);
        assert_eq!((status, &results["gloomers"]["maelstrom-valid"]), (plain_status, &json!(true)), "{out}");
        let reason = finding["why"].as_str().expect("a string");
        assert!(mentions(&out, reason) && !out.contains("looks good"), "{out}");
        assert!(
            !std::fs::read_to_string(folder.path().join(format!("{mode}.md")))
                .expect("read the summary")
                .contains('✅')
        );

        let Outcome { status, text: out, .. } =
            folder.shell(&format!("gloomers test {BROADCAST} --strict --experiments 0 -- {mode}"));
        let results = read_json(&folder.path().join("store/latest/results.json"));
        assert_eq!(
            (status, &results["valid"], &results["workload"]["valid"]),
            (1, &json!(false), &json!(true)),
            "{out}"
        );
        assert_eq!(results["gloomers"]["signature"], json!({"check": check, "anomalies": [anomaly]}));
    }
}

#[test]
fn a_healthy_deterministic_run_looks_good_and_keeps_its_remarks() {
    let Some(folder) = folder() else { return };
    let Outcome { status, text: out, .. } =
        folder.shell(&format!("gloomers test {BROADCAST} --strict --check-progress -- never"));
    assert!(status == 0 && out.contains("Everything looks good!"), "{out}");
    let ours = &read_json(&folder.path().join("store/latest/results.json"))["gloomers"];
    assert_eq!((ours["remarks"].as_array().map(Vec::len), &ours["strict-findings"]), (Some(1), &json!([])));
}

#[test]
fn a_node_that_hangs_or_floods_misses_the_challenge_and_the_replay_fails() {
    let Some(folder) = folder() else { return };
    for (mode, test_status, verdict) in [("hangs", 1, "invalid"), ("floods", 255, "unknown")] {
        std::fs::write(folder.path().join("programs"), format!("3a = ./node {mode}\n")).expect("write the file");
        let Outcome { status, text: table, .. } = folder.shell("gloomers challenges --manifest programs --only 3a");
        assert!(status == 1 && table.contains("\n3a            missed "), "{table}");
        let command = table.lines().find(|line| line.starts_with("  gloomers test ")).expect(&table);
        let Outcome { status, text: out, .. } =
            folder.shell(&command.replacen("test", "test --experiments 0 --quiet", 1));
        assert!(status == test_status && out.contains(&format!("\nverdict         {verdict}")), "{out}");
    }
}

#[test]
fn a_swarm_fails_a_node_that_stops_working_and_the_replay_has_the_same_signature() {
    let Some(folder) = folder() else { return };
    for (workload, mode) in [("lin-kv", "hangs"), ("lin-kv", "errors"), ("broadcast", "drops-final-read")] {
        let options = "--seeds 1 --node-count 1 --time-limit 2 --nemesis none --processors 1 --no-shrink";
        let swarm = format!("gloomers swarm -w {workload} {options} --json-file swarm.json --bin ./node -- {mode}");
        let Outcome { status, text: out, .. } = folder.shell(&swarm);
        assert_eq!(status, 1, "{out}");
        let failure = &read_json(&folder.path().join("swarm.json"))["failures"][0];
        assert_replays(&folder, &failure["command"], &failure["signature"]);
    }
}

#[test]
#[ignore = "slow; run by .ci/thorough"]
fn a_failure_that_needs_a_kill_names_the_option_that_disables_kills() {
    let Some(folder) = folder() else { return };
    let swarm = |option: &str| {
        let options = "--first-seed 4 --seeds 1 --node-count 1 --time-limit 12 --processors 1 --json-file swarm.json";
        folder.shell(&format!("gloomers swarm -w g-counter {options} {option} --bin ./node -- never counter"))
    };
    let Outcome { status, text: out, .. } = swarm("");
    assert_eq!(status, 1, "{out}");
    let shrunk = &read_json(&folder.path().join("swarm.json"))["failures"][0]["shrunk"];
    assert_eq!(shrunk["extra_faults"], json!([{"fault": "kill", "left_out_by": "--nemesis partition"}]), "{out}");
    assert!(mentions(&out, "use --challenge 4."), "{out}");
    assert_replays(&folder, &shrunk["command"], &shrunk["signature"]);
    assert_eq!(swarm("--nemesis partition").status, 0);
}

#[test]
#[ignore = "slow; run by .ci/thorough"]
fn the_commands_of_two_hundred_failing_seeds_fail_with_the_same_signature() {
    let mut replayed = 0;
    for (workload, name) in [
        ("echo", "echo_crashes"),
        // A node may drop a few replies, unless availability is required.
        ("echo --availability total", "echo_silent"),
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
        let Some((folder, source)) = program(&crate::explain::source(&format!("{name}.py"))) else { return };
        let options = format!("-w {workload} --node-count 2-3 --time-limit 3 --quiet --bin '{}'", source.display());
        let Outcome { status, text: out, .. } =
            folder.shell(&format!("gloomers swarm --seeds 32 --json-file swarm.json {options}"));
        assert_eq!(status, 1, "{name}: {out}");
        for failure in read_json(&folder.path().join("swarm.json"))["failures"].as_array().expect("an array") {
            assert_seed_replays(&folder, &options, failure);
            if let Some(shrunk) = failure.get("shrunk") {
                assert_replays(&folder, &shrunk["command"], &shrunk["signature"]);
            }
            replayed += 1;
        }
    }
    eprintln!("{replayed} failing seeds were replayed");
    assert!(replayed >= 200, "{replayed}");
}
