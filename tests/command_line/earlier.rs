//! Checks that command lines and stored files from earlier releases still work.

use std::fs;
use std::path::Path;

use serde_json::Value;

use super::{gloomers, mentions};

const EARLIER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/earlier");

#[test]
fn command_lines_from_earlier_releases_keep_their_exit_codes() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    for (name, text) in [("nodes.txt", "a\nb\n"), ("kill.toml", "[[step]]\nat = '1s'\ndo = 'kill n1'\n")] {
        fs::write(folder.path().join(name), text).expect("the folder is writable");
    }
    for line in include_str!("../earlier/command_lines.txt").lines().filter(|line| !line.starts_with('#')) {
        let (status, words) = line.split_once(' ').expect("a status and a command");
        let output = crate::tools::command("/bin/sh")
            .args(["-c", &format!("exec \"$BINS\"/gloomers {words}")])
            .env("BINS", Path::new(env!("CARGO_BIN_EXE_gloomers")).parent().expect("a folder"))
            .env("EARLIER", EARLIER)
            .env("SHORT", "test --virtual-time --time-limit 5 --seed 5")
            .current_dir(folder.path())
            .output()
            .expect("the shell starts");
        assert_eq!(output.status.code(), status.parse().ok(), "gloomers {words}: {output:?}");
    }
}

#[test]
fn run_folders_from_earlier_releases_can_be_checked_and_explained() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    // These details can only come from the stored message journal and the stored cause.
    for (release, lost, details) in [
        ("37cb4ea", 4, &["message 43", "[n0 n1 | n2]"][..]),
        ("dc6be48", 3, &["message 25", "the 2nd message from n2 to n0 (gossip) is lost", "/cause.toml"]),
    ] {
        let run = format!("{EARLIER}/{release}/run");
        let (status, results) = gloomers(folder.path(), &["check", &run, "-w", "broadcast", "--json"]);
        let results: Value = serde_json::from_str(&results).unwrap_or_else(|error| panic!("{error}: {results}"));
        assert_eq!((status, &results["workload"]["lost"][0]), (Some(1), &Value::from(lost)), "{release}");

        let (status, text) = gloomers(folder.path(), &["explain", &run]);
        assert!(status == Some(0) && details.iter().all(|detail| mentions(&text, detail)), "{release}: {text}");
    }
}

#[test]
fn the_scenarios_of_dc6be48_inject_their_faults() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    for (file, faults) in [("split.toml", &[":start-partition", ":kill"][..]), ("run/cause.toml", &[":kill"])] {
        let scenario = format!("{EARLIER}/dc6be48/{file}");
        let line = "test -w broadcast --virtual-time --seed 3 --node-count 3 --rate 10 --time-limit 2 --latency 50 \
                    --durable=false --experiments 0 --scenario";
        let words: Vec<_> = line.split_whitespace().chain([scenario.as_str()]).collect();
        let (status, text) = gloomers(folder.path(), &words);
        assert_eq!(status, Some(1), "{file}: {text}");
        let history = fs::read_to_string(folder.path().join("store/latest/history.txt")).expect("a history");
        assert!(faults.iter().all(|fault| history.contains(fault)), "{file}: {history}");
    }
}

#[test]
fn the_shard_reports_of_dc6be48_are_merged_with_all_their_failures() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let [first, second] = [1, 2].map(|shard| format!("{EARLIER}/dc6be48/shard-{shard}.json"));
    let (status, text) = gloomers(folder.path(), &["swarm", "merge", &first, &second, "--json", "all.json"]);
    assert_eq!(status, Some(1), "{text}");
    assert_eq!(failed_seeds(&folder.path().join("all.json")), [1, 3, 6]);
}

#[test]
fn a_swarm_runs_the_seeds_in_a_corpus_of_dc6be48() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    fs::copy(format!("{EARLIER}/dc6be48/corpus"), folder.path().join("corpus")).expect("the folder is writable");
    let line = "swarm -w broadcast --quiet --time-limit 2 --node-count 2-3 --first-seed 100 --seeds 1 --corpus corpus \
                --json all.json -- --max-staleness 3600s";
    let (status, text) = gloomers(folder.path(), &line.split_whitespace().collect::<Vec<_>>());
    assert_eq!(status, Some(1), "{text}");
    let seeds = failed_seeds(&folder.path().join("all.json"));
    assert!(seeds.contains(&1) && seeds.contains(&3), "{text}");
}

/// Returns the seeds of the failures in a swarm's JSON report.
fn failed_seeds(report: &Path) -> Vec<u64> {
    let report: Value = serde_json::from_slice(&fs::read(report).expect("a report")).expect("JSON");
    report["failures"].as_array().expect("a list").iter().filter_map(|failure| failure["seed"].as_u64()).collect()
}
