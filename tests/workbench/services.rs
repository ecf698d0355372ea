//! Checks that the built-in nodes that use Maelstrom's services or the replicated log are valid under faults in virtual
//! time. Nodes that keep their state only in memory are never killed.

mod stores;

use serde_json::Value;
use test_support::run::Folder;

/// Returns the number of seeds per test: the environment variable `SEEDS`, or 1 by default.
fn seeds() -> u64 {
    std::env::var("SEEDS").ok().and_then(|seeds| seeds.parse().ok()).unwrap_or(1)
}

/// Runs a test and returns a function that looks up a JSON pointer in its results.
fn result(options: &str, seed: u64) -> impl Fn(&str) -> Value {
    let store = Folder::new();
    let line = format!("test --virtual-time --seed {seed} {options}");
    let outcome = store.run(&line);
    let text = std::fs::read_to_string(store.path().join("store/latest/results.json"));
    let text = text.unwrap_or_else(|_| panic!("{}", outcome.stdout));
    let results: Value = serde_json::from_str(&text).expect("valid JSON");
    move |path| results.pointer(path).cloned().unwrap_or_default()
}

fn assert_valid(options: &str) {
    for seed in 0..seeds() {
        let result = result(options, seed);
        let replay = format!("gloomers test --virtual-time --seed {seed} {options}");
        assert_eq!(result("/valid"), Value::Bool(true), "{replay}");
        assert_eq!(result("/gloomers/muted"), Value::Array(Vec::new()), "{replay}");
    }
}

/// Asserts that every operation succeeds.
fn assert_available(options: &str) {
    for seed in 0..seeds() {
        let result = result(options, seed);
        let replay = format!("gloomers test --virtual-time --seed {seed} {options}");
        assert_eq!(result("/availability/ok-fraction"), Value::from(1.0), "{replay}");
        assert_eq!(result("/gloomers/muted"), Value::Array(Vec::new()), "{replay}");
    }
}

/// Like [`assert_valid`], but checks only the workload's verdict, because all nodes may be down for so long that no
/// operation succeeds.
fn assert_workload_valid(options: &str) {
    for seed in 0..seeds() {
        let result = result(options, seed);
        let replay = format!("gloomers test --virtual-time --seed {seed} {options}");
        assert_eq!(result("/workload/valid"), Value::Bool(true), "{replay}");
        assert_eq!(result("/gloomers/muted"), Value::Array(Vec::new()), "{replay}");
    }
}

#[test]
fn counters_converge_to_the_sum_of_all_adds() {
    let slow = "--latency 100 --latency-dist exponential";
    assert_valid("-w g-counter --node-count 3 --rate 100 --time-limit 20 --nemesis partition");
    assert_valid(&format!("-w g-counter --node-count 3 --rate 100 --time-limit 20 {slow}"));
    assert_valid("-w g-counter --node-count 7 --rate 50 --time-limit 10 --loss 0.1 --duplication 0.1");
    assert_valid(&format!("-w pn-counter --node-count 5 --rate 50 --time-limit 10 {slow} --nemesis partition"));
    assert_workload_valid(&format!(
        "-w pn-counter --node-count 5 --rate 50 --time-limit 10 {slow} --nemesis pause,partition"
    ));
}

#[test]
fn a_counter_on_seq_kv_loses_no_acknowledged_add_when_nodes_are_killed() {
    assert_workload_valid("-w g-counter --node-count 3 --rate 100 --time-limit 20 --nemesis kill");
    assert_workload_valid("-w g-counter --node-count 3 --rate 100 --time-limit 20 --nemesis pause");
    let hostile = "--latency 50 --latency-dist exponential --nemesis kill,pause,partition --nemesis-interval 2";
    assert_workload_valid(&format!(
        "-w g-counter --node-count 3 --concurrency 4n --rate 200 --time-limit 20 {hostile}"
    ));
}

#[test]
fn a_counter_on_seq_kv_needs_less_than_one_message_per_operation() {
    for seed in 0..seeds() {
        let result = result("-w g-counter --node-count 3 --rate 100 --time-limit 20 --nemesis partition", seed);
        let messages = result("/net/servers/msgs-per-op").as_f64().expect("a number");
        assert!(messages < 0.8, "seed {seed}: {messages}");
    }
}

#[test]
fn counters_stay_available_while_no_node_is_down() {
    assert_available("-w g-counter --node-count 3 --rate 100 --time-limit 5 --latency 20");
    assert_available("-w pn-counter --node-count 3 --rate 100 --time-limit 5 --latency 20 --nemesis partition");
}

#[test]
fn logs_do_not_lose_duplicate_or_reorder_messages() {
    assert_valid("-w kafka --node-count 2 --concurrency 2n --time-limit 5 --rate 200 --nemesis partition");
    assert_valid("-w kafka --node-count 5 --time-limit 10 --rate 100 --latency 20 --latency-dist exponential");
    let hostile = "--latency 30 --latency-dist exponential --nemesis pause,partition --nemesis-interval 3";
    // In a test of 10 s, these faults can pause all nodes for so long that no operation succeeds.
    assert_valid(&format!("-w kafka --node-count 3 --concurrency 2n --time-limit 20 --rate 50 {hostile}"));
    assert_valid("-w kafka --node-count 1 --time-limit 5 --rate 50 --key-count 2 --max-writes-per-key 100");
}

#[test]
fn transactions_always_succeed() {
    let partitions = "--availability total --nemesis partition --nemesis-interval 1";
    assert_available(&format!(
        "-w txn-rw-register --node-count 2 --concurrency 2n --time-limit 5 --rate 200 {partitions}"
    ));
    // No partitions here, because list-append transactions need a majority.
    for workload in ["txn-list-append", "txn-rw-register"] {
        assert_available(&format!(
            "-w {workload} --node-count 5 --time-limit 5 --rate 50 --latency 50 --max-txn-length 8"
        ));
    }
}

#[test]
fn register_reads_writes_and_cas_all_complete() {
    for seed in 0..seeds() {
        let result = result("-w lin-kv --node-count 3 --concurrency 4n --time-limit 10 --rate 50 --latency 20", seed);
        assert_eq!(result("/stats/valid"), Value::Bool(true), "{seed}");
        assert_eq!(result("/stats/info-count"), Value::from(0), "{seed}");
    }
}
