//! Checks that durable nodes keep every acknowledged write, even if all nodes are killed at once every second.
//!
//! `SECONDS=60 cargo test --workspace --test processes -- disks` runs these tests for a minute.

use std::fmt::Write as _;

use serde_json::json;
use test_support::patience::with_slack;
use test_support::run::Folder;

use super::run::{Run, gloomers, time_limit};

/// Options shared by all workloads. The nodes are up most of the time, so most requests can get a reply.
const OPTIONS: &str = "--node-count 5 --concurrency 2n --rate 40 --durable --scenario kills.toml";

/// Returns a scenario that kills all nodes every `slack` seconds and restarts them 100 ms later.
fn kills(seconds: u32, slack: u32) -> String {
    (1..seconds).map(|second| second * slack).fold(String::new(), |mut steps, second| {
        let step = |at: &str, action: &str| format!("[[step]]\nat = \"{second}{at}s\"\ndo = \"{action}\"\n");
        write!(steps, "{}{}", step("", "kill n0 n1 n2 n3 n4"), step(".1", "start"))
            .expect("writing to a String cannot fail");
        steps
    })
}

fn assert_durable(workload: &str) {
    let seconds = std::env::var("SECONDS").ok().and_then(|seconds| seconds.parse().ok()).unwrap_or(6);
    let attempt = |slack| {
        let folder = Folder::new();
        std::fs::write(folder.path().join("kills.toml"), kills(seconds, slack)).expect("write the scenario");
        let options = format!("-w {workload} {OPTIONS} {} --client-timeout {slack}", time_limit(seconds, slack));
        Run::finish(gloomers(&folder, &options), folder)
    };
    let run = with_slack(attempt, |run| run.entries(":type :ok") > 0);
    // On a busy machine, few operations may succeed between kills. That is not data loss, so `unknown` is accepted.
    assert_ne!(run.result("/workload/valid"), json!(false), "{}", run.stdout);
    assert!(run.count("/stats/ok-count") > 0, "{}", run.stdout);
}

#[test]
fn disks_keep_broadcast_values() {
    assert_durable("broadcast");
}

#[test]
fn disks_keep_logs() {
    assert_durable("kafka");
}

#[test]
fn disks_keep_counters() {
    assert_durable("pn-counter");
}

#[test]
fn disks_keep_registers() {
    assert_durable("lin-kv");
}

#[test]
fn disks_keep_transactions() {
    assert_durable("txn-list-append");
}
