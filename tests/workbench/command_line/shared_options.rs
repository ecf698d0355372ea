//! Tests that an option of several commands is honoured by each of them, and refused in the same words.

use std::fs;

use serde_json::Value;
use test_support::run::{Folder, Outcome};

use super::{mentions, script, without_files};

const FILES: &str = "--json-file out.json --markdown-file out.md --junit out.xml --quiet";

fn json_lines(text: &str) -> Vec<Value> {
    text.lines().map(|line| serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {line}"))).collect()
}

#[test]
fn a_bad_value_gets_the_same_message_from_every_command() {
    for (option, commands) in [
        ("--processors 0", &["swarm -w echo", "challenges"][..]),
        ("--seed x", &["swarm -w echo", "challenges"]),
        ("--jitter lodu", &["swarm -w echo", "challenges"]),
        ("--availability 2", &["swarm -w echo", "check run"]),
        ("--check-timeout 1d", &["swarm -w echo", "check run", "challenges"]),
        ("-w ecko", &["swarm", "check run"]),
        ("--time-limit 0", &["swarm -w echo"]),
        ("--loss 2", &["swarm -w echo"]),
        ("--nemesis klil", &["swarm -w echo"]),
    ] {
        let expected = without_files(&format!("test -w echo --virtual-time {option}")).text;
        assert!(expected.starts_with("Failed to validate"), "{expected}");
        for command in commands {
            assert_eq!(without_files(&format!("{command} {option}")).expect_status(254), expected, "{command}");
        }
    }
}

#[test]
fn a_built_in_node_takes_the_units_of_the_commands() {
    for duration in ["500us", "0.5m", "0.5h"] {
        assert_eq!(without_files(&format!("node broadcast --max-staleness {duration}")).status, 0, "{duration}");
    }
    let text = without_files("node broadcast --max-staleness 61m").text;
    assert!(text.contains("is longer than the maximum"), "{text}");
}

#[test]
fn the_json_file_holds_what_json_prints_and_replaces_earlier_results() {
    let folder = Folder::new();
    for (line, status, count) in [
        ("test -w echo --virtual-time --time-limit 1 --seed 1 --seeds 2 --check-determinism", 0, 2),
        ("check store/latest missing", 254, 2),
        ("explain --node n1", 0, 1),
        ("challenges --only 1,3a --virtual-time", 0, 2),
        ("test -w echo --bin missing", 255, 1),
    ] {
        let printed = folder.run(&format!("{line} --json")).expect_status(status);
        let printed: Vec<_> = printed.lines().filter(|line| !line.starts_with("determinism")).collect();
        let text = folder.run(&format!("{line} --json-file out.json")).expect_status(status);
        assert!(!text.starts_with(['{', '[']), "{text}");
        let written = folder.read("out.json");
        assert_eq!((written.lines().collect(), json_lines(&written).len()), (printed, count), "{line}");
    }
}

#[test]
fn every_command_with_a_verdict_writes_markdown_and_junit() {
    let folder = Folder::new();
    for (line, status, heading, case) in [
        ("test -w echo --virtual-time --time-limit 1 --seed 1", 0, "### ✅ echo, 5 nodes", "name=\"workload\"/>"),
        ("check store/latest", 0, "### ✅ store/latest/history.edn: valid", "name=\"workload\"/>"),
        ("check missing", 254, "### ❌ missing: no verdict", "<error message=\"missing cannot be checked"),
        ("challenges --only 1", 0, "| 1 | `-w echo", "name=\"1\"/>"),
        ("swarm -w echo --seeds 1 --time-limit 1s", 0, "### gloomers swarm: echo", "valid seeds (1)"),
    ] {
        folder.run(&format!("{line} {FILES}")).expect_status(status);
        assert!(folder.read("out.md").contains(heading), "{}", folder.read("out.md"));
        assert!(folder.read("out.xml").contains(case), "{}", folder.read("out.xml"));
    }
    folder.run("swarm merge out.json --json-file all.json --markdown-file all.md").expect_status(0);
    assert!(folder.read("all.json").contains("\"is_merged\": true") && folder.path().join("all.md").exists());
}

#[test]
fn the_json_of_a_challenge_has_its_result_and_a_command() {
    let Outcome { status, text, .. } = without_files("challenges --only 3a --jitter busy --first-seed 4 --json");
    let [line] = &*json_lines(&text) else { panic!("{text}") };
    assert_eq!((status, &line["challenge"], &line["result"]), (0, &"3a".into(), &"met".into()));
    let command = line["command"].as_str().expect("a command");
    assert!(command.contains(" --seed 4 ") && command.ends_with(" --jitter busy"), "{command}");
}

#[test]
fn check_takes_the_workload_and_the_models_from_the_run() {
    let folder = Folder::new();
    let test = "test -w txn-rw-register --virtual-time --seed 1 --time-limit 3 --rate 200 --latency 100 --key-count 2";
    folder.run(&format!("{test} --consistency-models read-committed")).expect_status(0);
    folder.run("check store/latest").expect_status(0);
    folder.run("check store/latest/history.edn --consistency-models strict-serializable").expect_status(1);
    folder.run("check store/latest -w txn-rw-register").expect_status(1);

    // Maelstrom and the first release write no journal, but name the folder after the workload.
    fs::remove_file(folder.path().join("store/latest/messages.jsonl.zst")).expect("a journal");
    folder.run("check store/latest --consistency-models read-committed").expect_status(0);
    fs::copy(folder.path().join("store/latest/history.edn"), folder.path().join("history.edn")).expect("a history");
    assert!(mentions(&folder.run("check history.edn").expect_status(254), "name the workload with -w"));

    let stored = test_support::earlier::stored_files();
    for release in ["37cb4ea", "dc6be48"] {
        assert!(
            mentions(&Folder::existing(stored.path().join(release)).run("check run").expect_status(1), "lost"),
            "{release}"
        );
    }
}

#[test]
fn every_test_of_a_swarm_plays_the_scenario_to_its_end() {
    let folder = Folder::new();
    fs::write(folder.path().join("late.toml"), "[[step]]\nat = '0.5m'\ndo = 'pause n2'\n").expect("written");
    let swarm = "swarm -w g-set --seeds 2 --rate 2 --nemesis none --scenario late.toml --quiet";
    assert!(mentions(&folder.run(swarm).expect_status(254), "there is no node \"n2\""));
    assert!(mentions(
        &folder.run(&format!("{swarm} --node-count 3 --time-limit 30")).expect_status(254),
        "must come before"
    ));
    let report = folder.run(&format!("{swarm} --node-count 3-4")).expect_status(0);
    let command = report.lines().find_map(|line| line.trim().strip_prefix("gloomers ")).expect("a command");
    folder.run(command).expect_status(0);
    assert!(folder.read("store/latest/history.txt").contains(":pause"));
}

#[test]
fn shards_are_merged_however_their_options_are_spelled() {
    let folder = Folder::new();
    let swarm = "swarm -w echo --generator classic --seeds 2 --quiet --nemesis none --concurrency 2n --jitter busy \
                 --processors 1";
    folder
        .run(&format!("{swarm} --shard 1/2 --json-file 1.json --time-limit 2 --latency 100 --loss 1/2"))
        .expect_status(0);
    folder
        .run(&format!("{swarm} --shard 2/2 --json-file 2.json --time-limit 2s --latency 0.1s --loss 0.5"))
        .expect_status(0);
    folder.run("swarm merge 1.json 2.json --quiet").expect_status(0);
    // Shards of earlier releases have this text too.
    let options =
        "echo --time-limit 2 --processors 1 --nemesis --loss 0.5 --jitter busy --concurrency 2n --latency 100";
    assert!(folder.read("2.json").contains(&format!("\"options\": \"{options}\"")));
}

#[test]
fn options_that_exclude_each_other_are_named_without_their_values() {
    for (line, expected) in [
        ("challenges --json --markdown", "--json cannot be used with --markdown"),
        ("explain --op 1 --node n1", "--op cannot be used with --node"),
    ] {
        let Outcome { status, text, .. } = without_files(line);
        assert_eq!((status, text.trim_end()), (254, expected));
    }
}

#[test]
fn check_takes_the_requirements_from_the_run() {
    let folder = Folder::new();
    fs::write(folder.path().join("kill.toml"), "[[step]]\nat = '0.1s'\ndo = 'kill n1'\n").expect("written");
    let test =
        "test -w unique-ids --virtual-time --seed 1 --node-count 2 --time-limit 2 --rate 20 --scenario kill.toml";
    for options in ["--availability total --experiments 0", "--availability 0.999"] {
        folder.run(&format!("{test} {options}")).expect_status(1);
        assert!(mentions(&folder.run("check store/latest").expect_status(1), "succeeded, but the test requires"));
        folder.run("check store/latest --availability 0").expect_status(0);
        let named = folder.run("check store/latest -w unique-ids").expect_status(0);
        assert!(mentions(&named, "the run was judged with --availability, which this check did not apply"), "{named}");
    }
    folder.run(&format!("{test} --availability 0.999 --experiments 0")).expect_status(1);
    assert!(mentions(&folder.run("check store/latest").expect_status(0), "pass --availability to check it again"));
}

#[test]
fn check_is_strict_if_the_run_failed_only_a_strict_check() {
    let folder = Folder::new();
    let run_folder = folder.path().join("g-set/20260101T000000");
    fs::create_dir_all(&run_folder).expect("the folder is writable");
    // A read lists a value twice, which only --strict rejects.
    let history = "{:type :invoke, :process 0, :f :add, :value 4}\n\
                   {:type :ok, :process 0, :f :add, :value 4}\n\
                   {:type :invoke, :process 0, :f :read, :value nil}\n\
                   {:type :ok, :process 0, :f :read, :value [4 4]}";
    let results = r#"{"gloomers": {"maelstrom-valid": true, "strict-findings": [{}]}, "valid": false}"#;
    fs::write(run_folder.join("history.edn"), history).expect("written");
    Folder::existing(&run_folder).run("check . --no-stats").expect_status(0);
    fs::write(run_folder.join("results.json"), results).expect("written");
    assert!(mentions(
        &Folder::existing(&run_folder).run("check . --no-stats").expect_status(1),
        "need more than the history"
    ));
    assert!(mentions(
        &Folder::existing(&run_folder).run("check . --no-stats --strict=false").expect_status(0),
        "not the run's verdict"
    ));
}

#[test]
fn check_names_the_parts_of_the_verdict_of_a_run_that_it_does_not_repeat() {
    let folder = Folder::new();
    script(&folder.path().join("verdict"), "cat >/dev/null; echo '{\"valid\": false}'");
    folder.run("test -w echo --virtual-time --time-limit 1 --experiments 0 --checker ./verdict").expect_status(1);
    let text = folder.run("check store/latest").expect_status(1);
    assert!(mentions(&text, "as recorded by the run's checker check: invalid"), "{text}");
    for line in ["check store/latest/history.edn", "check store/latest/history.edn --json"] {
        let text = folder.run(line).expect_status(0);
        assert!(mentions(&text, "not the run's verdict, which was invalid (failed check: checker)"), "{text}");
        assert!(mentions(&text, "the run's checker program was not run again"), "{text}");
    }
    fs::write(folder.path().join("store/latest/results.json"), r#"{"assertions": {}, "valid": true}"#)
        .expect("written");
    let text = folder.run("check store/latest").expect_status(0);
    assert!(mentions(&text, "assertions were not checked again") && !mentions(&text, "run's verdict"), "{text}");
}

#[test]
fn challenges_accept_a_time_limit_for_the_checkers() {
    assert_eq!(without_files("challenges --only 1 --check-timeout 1m").status, 0);
}
