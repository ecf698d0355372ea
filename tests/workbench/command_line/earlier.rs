//! Checks that command lines and stored files from earlier releases still work.

use std::fs;
use std::path::Path;

use serde_json::Value;
use test_support::binary::{can_trace, can_trace_python};
use test_support::earlier::stored_files;
use test_support::run::{Folder, Outcome};
use test_support::{binary, built, tools};

use super::mentions;

const EARLIER: &str = concat!(env!("REPOSITORY"), "/tests/earlier");

/// The releases that have client programs, and whose run folders can be replayed.
const WITH_CLIENTS: [&str; 10] = [
    "26c0c50", "21ca1152", "e22a2617", "cd84c258", "d2386ab4", "527737a5", "e3ea2b69", "fcd8ce44", "a52af363",
    "48a8999b",
];

/// Runs each command line in a shell, all in one folder, and checks the exit status in front of it.
fn assert_exit_codes(lines: &str) {
    let folder = stored_files();
    for (name, text) in [("nodes.txt", "a\nb\n"), ("kill.toml", "[[step]]\nat = '1s'\ndo = 'kill n1'\n")] {
        fs::write(folder.path().join(name), text).expect("the folder is writable");
    }
    super::script(&folder.path().join("false"), "exit 1");
    for line in lines.lines().filter(|line| !line.starts_with('#')) {
        let (status, words) = line.split_once(' ').expect("a status and a command");
        let output = tools::command("/bin/sh")
            .args(["-c", &format!("exec \"$BINS\"/gloomers {words}")])
            .env("BINS", built::folder())
            .env("EARLIER", folder.path())
            .env("EXAMPLES", concat!(env!("REPOSITORY"), "/examples"))
            .env("PROGRAMS", format!("{EARLIER}/26c0c50/programs"))
            .env("SWARM", "swarm --seeds 1 --time-limit 2 --node-count 2 --quiet")
            .env("REAL", "test --seed 5 --init-timeout 120 --client-timeout 120")
            .env("SHORT", "test --virtual-time --time-limit 5 --seed 5")
            .current_dir(folder.path())
            .output()
            .expect("the shell starts");
        assert_eq!(output.status.code(), status.parse().ok(), "gloomers {words}: {output:?}");
    }
}

#[test]
fn command_lines_from_earlier_releases_keep_their_exit_codes() {
    assert_exit_codes(include_str!("../../earlier/command_lines.txt"));
}

#[test]
fn command_lines_that_trace_programs_keep_their_exit_codes() {
    if can_trace_python("earlier command lines with programs") {
        assert_exit_codes(include_str!("../../earlier/traced_command_lines.txt"));
    }
}

#[test]
fn run_folders_from_earlier_releases_can_be_checked_and_explained() {
    let folder = stored_files();
    // These details can only come from the stored message journal, cause, minimal test and source lines.
    for (path, lost, details) in [
        ("37cb4ea/run", 4, &["message 43", "[n0 n1 | n2]"][..]),
        ("dc6be48/run", 3, &["message 25", "the 2nd message from n2 to n0 (gossip) is lost", "/cause.toml"]),
        ("26c0c50/run", 0, &["[n0 | n1]", "the 1st message from n1 to n0 (news) is dropped", "in the minimal test"]),
        ("26c0c50/python", 0, &["`news` (message 11) was sent at broadcast_once.py:12 in broadcast"]),
        ("21ca1152/run", 0, &["[n0 | n1]", "lose n1 > n0 news", "in the minimal test"]),
        ("e22a2617/run", 0, &["[n0 | n1]", "lose n1 > n0 news", "in the minimal test"]),
        ("cd84c258/run", 0, &["[n0 | n1]", "lose n1 > n0 news", "in the minimal test"]),
        ("d2386ab4/run", 0, &["[n0 | n1]", "lose n1 > n0 news", "in the minimal test"]),
        ("527737a5/run", 0, &["[n0 | n1]", "lose n1 > n0 news", "in the minimal test"]),
        ("e3ea2b69/run", 0, &["[n0 | n1]", "lose n1 > n0 news", "in the minimal test"]),
        ("fcd8ce44/run", 0, &["[n0 | n1]", "lose n1 > n0 news", "in the minimal test"]),
        ("a52af363/run", 0, &["[n0 | n1]", "lose n1 > n0 news", "in the minimal test"]),
        ("48a8999b/run", 0, &["[n0 | n1]", "lose n1 > n0 news", "in the minimal test"]),
    ] {
        let Outcome { status, text: results, .. } = folder.run_args(&["check", path, "-w", "broadcast", "--json"]);
        let results: Value = serde_json::from_str(&results).unwrap_or_else(|error| panic!("{error}: {results}"));
        assert_eq!((status, &results["workload"]["lost"][0]), (1, &Value::from(lost)), "{path}");

        let Outcome { status, text, .. } = folder.run_args(&["explain", path]);
        assert!(status == 0 && details.iter().all(|detail| mentions(&text, detail)), "{path}: {text}");
    }
}

#[test]
fn run_folders_from_earlier_releases_can_be_traced() {
    let folder = stored_files();
    for (path, row) in [
        ("37cb4ea/run", "(DROPPED by the partition)"),
        ("dc6be48/run", "1.5000 s  fault: n2 is killed"),
        ("26c0c50/run", "0.3000 s  fault: the partition [n0 | n1] starts"),
        ("26c0c50/run", "n1 stderr: started"),
        ("26c0c50/python", "broadcast_once.py:12"),
        ("26c0c50/clients", "c1 invoke: knock 1"),
        ("21ca1152/run", "0.3000 s  fault: the partition [n0 | n1] starts"),
        ("21ca1152/run/minimal", "n1 stderr: started"),
        ("21ca1152/clients", "c1 invoke: knock 1"),
        ("e22a2617/run", "0.3000 s  fault: the partition [n0 | n1] starts"),
        ("e22a2617/run/minimal", "n1 stderr: started"),
        ("e22a2617/clients", "c1 invoke: knock 1"),
        ("cd84c258/run", "0.3000 s  fault: the partition [n0 | n1] starts"),
        ("cd84c258/run/minimal", "n1 stderr: started"),
        ("cd84c258/clients", "c1 invoke: knock 1"),
        ("d2386ab4/run", "0.3000 s  fault: the partition [n0 | n1] starts"),
        ("d2386ab4/run/minimal", "n1 stderr: started"),
        ("d2386ab4/clients", "c1 invoke: knock 1"),
        ("527737a5/run", "0.3000 s  fault: the partition [n0 | n1] starts"),
        ("527737a5/run/minimal", "n1 stderr: started"),
        ("527737a5/clients", "c1 invoke: knock 1"),
        ("e3ea2b69/run", "0.3000 s  fault: the partition [n0 | n1] starts"),
        ("e3ea2b69/run/minimal", "n1 stderr: started"),
        ("e3ea2b69/clients", "c1 invoke: knock 1"),
        ("fcd8ce44/run", "0.3000 s  fault: the partition [n0 | n1] starts"),
        ("fcd8ce44/run/minimal", "n1 stderr: started"),
        ("fcd8ce44/clients", "c1 invoke: knock 1"),
        ("a52af363/run", "0.3000 s  fault: the partition [n0 | n1] starts"),
        ("a52af363/run/minimal", "n1 stderr: started"),
        ("a52af363/clients", "c1 invoke: knock 1"),
        ("48a8999b/run", "0.3000 s  fault: the partition [n0 | n1] starts"),
        ("48a8999b/run/minimal", "n1 stderr: started"),
        ("48a8999b/clients", "c1 invoke: knock 1"),
    ] {
        let Outcome { status, text, .. } = folder.run_args(&["trace", path]);
        assert!(status == 0 && text.contains(row), "{path}: {text}");
    }
}

#[test]
fn an_earlier_run_with_client_programs_keeps_its_assertions_and_its_checkers_findings() {
    for release in WITH_CLIENTS {
        let folder = stored_files();
        let Outcome { status, text, .. } = folder.run_args(&["explain", &format!("{release}/clients")]);
        let details =
            ["c1 violated always \"the door is shut\"", "client.sh:1", "a client knocked", "c1 invoked knock 1"];
        assert!(status == 0 && details.iter().all(|detail| mentions(&text, detail)), "{release}: {text}");
    }
}

#[test]
fn an_earlier_run_that_ended_early_is_not_checked_as_a_whole_test() {
    let folder = stored_files();
    let checker = format!("{EARLIER}/26c0c50/programs/checker.sh");
    for release in ["d2386ab4", "527737a5", "e3ea2b69", "fcd8ce44", "a52af363", "48a8999b"] {
        // The folder also shows the assertion that ended the run.
        for (name, finding) in [("history.edn", "the test ended early"), ("", "assertions check: the door is shut")] {
            let run = &format!("{release}/ended_early/{name}");
            let Outcome { status, text, .. } = folder.run_args(&["check", run, "--checker", &checker]);
            assert!(status == 1 && mentions(&text, finding), "{run}: {text}");
        }
    }
}

#[test]
fn the_journal_of_an_earlier_run_shows_that_it_was_stopped() {
    // The folder has no results, which would also show the stop.
    let folder = stored_files();
    let Outcome { status, text, .. } = folder.run("check a52af363/stopped");
    assert!(status == 2 && mentions(&text, "the test ended early"), "{text}");

    let Outcome { status, text, .. } = folder.run("explain a52af363/stopped");
    assert!(status == 0 && mentions(&text, "a value that a node lacks may only be delayed"), "{text}");
}

#[test]
fn an_earlier_stall_keeps_the_summaries_of_its_messages() {
    let folder = stored_files();
    let Outcome { status, text, .. } = folder.run("explain a52af363/stalled");
    assert!(status == 0 && mentions(&text, "60 × entry_reply accepted=false have=0"), "{text}");
}

#[test]
fn an_earlier_plain_test_still_fails_for_a_stall_that_maelstrom_misses() {
    // The history is valid, so only the results show the stall.
    let folder = stored_files();
    let Outcome { status, text, .. } = folder.run("check 48a8999b/plain_stall");
    assert!(status == 1 && mentions(&text, "no operation succeeded after 1.92 s"), "{text}");
}

#[test]
fn an_earlier_kafka_history_shows_that_a_commit_was_only_late() {
    // Only an `assign` with the mark `after-recovery?` can show that the node caught up.
    let folder = stored_files();
    let Outcome { status, text, .. } = folder.run("check a52af363/late_commit -w kafka");
    let details = ["1 × forgotten-commit", "that node caught up later"];
    assert!(status == 0 && details.iter().all(|detail| mentions(&text, detail)), "{text}");
}

#[test]
fn earlier_runs_can_be_replayed() {
    if !can_trace("replays of earlier runs") {
        return;
    }
    for release in WITH_CLIENTS {
        let folder = stored_files();
        for (run, operation) in [("run", "5"), ("clients", "1")] {
            let run = &format!("{release}/{run}");
            let options = folder.path().join(run).join("test.json");
            let programs = Value::from(format!("{EARLIER}/26c0c50/programs")).to_string();
            let moved =
                fs::read_to_string(&options).expect("a test").replace("/tmp/example", programs.trim_matches('"'));
            fs::write(options, moved).expect("the folder is writable");
            let Outcome { status, text, .. } = folder.run_args(&["debug", run, "--op", operation]);
            assert!(status == 0 && mentions(&text, "The replay stopped at"), "{run}: {text}");
        }
    }
}

#[test]
fn the_index_of_a_store_shows_the_figures_of_an_earlier_run() {
    for release in WITH_CLIENTS {
        let folder = stored_files();
        let runs = folder.path().join("store/broadcast");
        fs::create_dir_all(&runs).expect("the folder is writable");
        let run = folder.path().join(release).join("run");
        fs::rename(run, runs.join("20260101T000000.000+0000")).expect("the folder is writable");
        let Outcome { status, text, .. } = folder.run("test -w echo --virtual-time --time-limit 1");
        assert_eq!(status, 0, "{release}: {text}");
        let index = fs::read_to_string(folder.path().join("store/index.html")).expect("an index");
        assert!(index.contains(">10227<"), "the stable latency is missing: {index}");
    }
}

#[test]
fn the_index_of_a_store_shows_the_program_and_the_challenge_of_an_earlier_failed_start() {
    let folder = stored_files();
    let runs = folder.path().join("store/echo");
    fs::create_dir_all(&runs).expect("the folder is writable");
    let run = folder.path().join("48a8999b/not_started");
    fs::rename(run, runs.join("20260101T000000.000+0000")).expect("the folder is writable");
    let Outcome { status, text, .. } = folder.run("test -w echo --virtual-time --time-limit 1");
    assert_eq!(status, 0, "{text}");

    let index = folder.read("store/index.html");
    assert!(index.contains(">did not start<") && index.contains(">/bin/false</td><td>1<"), "{index}");
}

#[test]
fn data_that_was_marked_as_upgraded_does_not_replay_under_the_old_rules() {
    let folder = stored_files();
    let input = concat!(
        r#"{"src":"c1","dest":"n1","body":{"type":"init","msg_id":1,"node_id":"n1","node_ids":["n1"]}}"#,
        "\n",
        r#"{"src":"c1","dest":"n1","body":{"type":"txn","msg_id":2,"txn":[["r",1,null],["r",{"a":1,"b":2},null]]}}"#,
        "\n",
    );
    for (workload, name, read) in [
        // These logs have a refused append of 6 to the value 5. Under the old rules, the value would become `[6]`.
        ("txn-list-append", "txn-list-append", r#"["r",1,5]"#),
        ("txn-list-append", "txn-list-append-snapshot", r#"["r",1,5]"#),
        // This log has both texts of the key, which the node would refuse without the mark between them.
        ("txn-rw-register", "txn", r#"["r",{"a":1,"b":2},4]"#),
    ] {
        let directory = format!("48a8999b/upgraded/{name}");
        let mut node = folder.command();
        node.args(["node", workload, "--data-dir", directory.as_str()]);
        let Outcome { status, text, .. } = Outcome::with_input(&mut node, input.as_bytes());
        assert!(status == 0 && text.contains(read), "{name}: {text}");
    }
}

#[test]
fn a_scenario_of_26c0c50_injects_every_kind_of_fault() {
    let folder = stored_files();
    let line = "test -w broadcast --virtual-time --seed 3 --node-count 3 --time-limit 4 --durable --scenario";
    let words: Vec<_> = line.split_whitespace().chain(["26c0c50/every_action.toml"]).collect();
    let Outcome { status, text, .. } = folder.run_args(&words);
    assert!(status == 0 && mentions(&text, "extra request to n1"), "{text}");
    let history = fs::read_to_string(folder.path().join("store/latest/history.txt")).expect("a history");
    let faults = ":start-partition :start-one-way :kill :pause :start-slow :start-skew :start-clock-back \
                  :start-disk-error :start-disk-full :start-fsync-error :start-disk-stall";
    assert!(faults.split(' ').all(|fault| history.contains(fault)), "{history}");
}

#[test]
fn the_scenarios_of_dc6be48_inject_their_faults() {
    let folder = stored_files();
    for (file, faults) in [("split.toml", &[":start-partition", ":kill"][..]), ("run/cause.toml", &[":kill"])] {
        let scenario = format!("dc6be48/{file}");
        let line = "test -w broadcast --virtual-time --seed 3 --node-count 3 --rate 10 --time-limit 2 --latency 50 \
                    --durable=false --experiments 0 --scenario";
        let words: Vec<_> = line.split_whitespace().chain([scenario.as_str()]).collect();
        let Outcome { status, text, .. } = folder.run_args(&words);
        assert_eq!(status, 1, "{file}: {text}");
        let history = fs::read_to_string(folder.path().join("store/latest/history.txt")).expect("a history");
        assert!(faults.iter().all(|fault| history.contains(fault)), "{file}: {history}");
    }
}

#[test]
fn shard_reports_from_earlier_releases_are_merged_with_all_their_failures() {
    let folder = stored_files();
    for (release, seeds) in [
        ("dc6be48", &[1, 3, 6][..]),
        ("26c0c50", &[1, 3, 6]),
        ("21ca1152", &[1, 2, 3, 4, 5, 6]),
        ("e22a2617", &[1, 3, 5, 6]),
        ("cd84c258", &[1, 3, 5, 6]),
        ("d2386ab4", &[1, 3, 5, 6]),
        ("527737a5", &[1, 3, 5, 6]),
        ("e3ea2b69", &[1, 3, 5, 6]),
        ("fcd8ce44", &[1, 3, 5, 6]),
        ("a52af363", &[1, 3, 5, 6]),
        ("48a8999b", &[1, 3, 4, 5, 6]),
    ] {
        let [first, second] = [1, 2].map(|shard| format!("{release}/shard-{shard}.json"));
        let Outcome { status, text, .. } =
            folder.run_args(&["swarm", "merge", &first, &second, "--json-file", "all.json"]);
        assert_eq!(status, 1, "{release}: {text}");
        assert_eq!(failed_seeds(&folder.path().join("all.json")), seeds, "{release}");
    }
}

#[test]
fn earlier_shard_reports_keep_their_assertions_and_unknown_tests() {
    for release in WITH_CLIENTS {
        let folder = stored_files();
        let [first, second] = [1, 2].map(|shard| format!("{release}/client-shard-{shard}.json"));
        let Outcome { status, text, .. } = folder.run_args(&["swarm", "merge", &first, &second]);
        let details = ["1 known, 0 never reached", "the checker program failed"];
        assert!(status == 2 && details.iter().all(|detail| mentions(&text, detail)), "{release}: {text}");
    }
}

#[test]
fn a_swarm_runs_the_seeds_in_corpora_from_earlier_releases() {
    let folder = stored_files();
    let line = "swarm -w broadcast --quiet --time-limit 2 --node-count 2-3 --first-seed 100 --seeds 1 --corpus corpus \
                --json-file all.json -- --max-staleness 3600s";
    for release in ["dc6be48", "26c0c50"] {
        fs::copy(folder.path().join(release).join("corpus"), folder.path().join("corpus"))
            .expect("the folder is writable");
        let Outcome { status, text, .. } = folder.run(line);
        assert_eq!(status, 1, "{release}: {text}");
        let seeds = failed_seeds(&folder.path().join("all.json"));
        assert!(seeds.contains(&1) && seeds.contains(&3), "{release}: {text}");
    }
}

/// Runs `gloomers` with `line`, a file and the broadcast node that sends each value only once. Asserts a failure.
fn assert_fails_with(folder: &Path, line: &str, file: &str) {
    let line = format!("{line} \"$FILE\" -w broadcast --node-count 2 --jitter none --durable --bin \"$NODE\"");
    let mut shell = binary::shell(folder, &format!("gloomers {line}"));
    shell.env("FILE", file).env("NODE", format!("{EARLIER}/26c0c50/programs/node.sh"));
    let outcome = Outcome::of(&mut shell);
    assert_eq!(outcome.status, 1, "{file}: {}", outcome.text);
}

#[test]
fn earlier_plans_scenarios_and_corpora_still_expose_their_bug() {
    if !can_trace("earlier plans") {
        return;
    }
    let folder = stored_files();
    for (file, operations) in [
        ("21ca1152/run/cause.toml", ":broadcast"),
        ("21ca1152/plan.toml", ":broadcast :start-partition"),
        ("21ca1152/new_actions.toml", ":start-hold :start-lag :bit-flip :truncate :wipe"),
        ("e22a2617/run/cause.toml", ":broadcast"),
        ("cd84c258/run/cause.toml", ":broadcast"),
        ("d2386ab4/run/cause.toml", ":broadcast"),
        ("527737a5/run/cause.toml", ":broadcast"),
        ("e3ea2b69/run/cause.toml", ":broadcast"),
        ("fcd8ce44/run/cause.toml", ":broadcast"),
        ("a52af363/run/cause.toml", ":broadcast"),
        ("48a8999b/run/cause.toml", ":broadcast"),
    ] {
        let line = "test --virtual-time --seed 1 --time-limit 4 --rate 20 --experiments 0 --scenario";
        assert_fails_with(folder.path(), line, file);
        let history = fs::read_to_string(folder.path().join("store/latest/history.txt")).expect("a history");
        assert!(operations.split(' ').all(|operation| history.contains(operation)), "{file}: {history}");
    }

    // These options inject no fault, so only the stored plan can lose a value.
    let line = "swarm --time-limit 1 --nemesis none --loss 0 --duplication 0 --first-seed 100 --seeds 1 --no-shrink \
                --json-file all.json --corpus";
    for (release, seed) in [
        ("21ca1152", 1),
        ("e22a2617", 2),
        ("cd84c258", 2),
        ("d2386ab4", 2),
        ("527737a5", 2),
        ("e3ea2b69", 2),
        ("fcd8ce44", 2),
        ("a52af363", 2),
        ("48a8999b", 2),
    ] {
        fs::copy(folder.path().join(release).join("corpus"), folder.path().join("corpus"))
            .expect("the folder is writable");
        assert_fails_with(folder.path(), line, "corpus");
        assert_eq!(failed_seeds(&folder.path().join("all.json")), [seed], "{release}");
    }
}

#[test]
fn the_names_of_known_failures_from_earlier_releases_still_match() {
    if !can_trace("earlier names of known failures") {
        return;
    }
    let folder = Folder::new();
    let node = format!("{EARLIER}/e22a2617/programs/crash.sh");
    let line = "swarm -w echo --first-seed 1 --seeds 1 --time-limit 1 --node-count 1 --nemesis none --loss 0 \
                --no-shrink --bin";
    let lists = ["e22a2617", "cd84c258", "d2386ab4"]
        .map(|release| fs::read_to_string(format!("{EARLIER}/{release}/known.txt")));
    for entry in lists.map(|list| list.expect("a list of names")).concat().lines() {
        let (names, stderr) = entry.split_once(' ').expect("names and a crash message");
        // A known crash is no failure, but it leaves the only test unchecked.
        for (names, expected) in [(names, 2), ("crashed:another-bug", 1)] {
            let known = names.split(',').flat_map(|name| ["--known", name]);
            let words: Vec<_> = line.split_whitespace().chain([&*node]).chain(known).chain(["--", stderr]).collect();
            let Outcome { status, text, .. } = folder.run_args(&words);
            assert_eq!(status, expected, "{names}: {text}");
        }
    }
}

/// Returns the seeds of the failures in a swarm's JSON report.
fn failed_seeds(report: &Path) -> Vec<u64> {
    let report: Value = serde_json::from_slice(&fs::read(report).expect("a report")).expect("JSON");
    report["failures"].as_array().expect("a list").iter().filter_map(|failure| failure["seed"].as_u64()).collect()
}
