//! Tests third-party servers, which run as nodes through the adapters in `examples/systems`.

use std::path::{Path, PathBuf};

use serde_json::{Value as Json, json};
use test_support::run::Folder;
use test_support::seeds::new_seeds;
use test_support::tools;

use super::{GO_BUILD, Run, build, can_trace, run};

pub(super) const SYSTEMS: &str = concat!(env!("REPOSITORY"), "/examples/systems");
const FAULTS: &str = "--rate 10 --nemesis partition,kill,pause --nemesis-interval 5 --experiments 0";

/// Returns the path of the adapter `name` if its server is installed. The environment variable `variable` overrides the
/// command `server`.
fn adapter(name: &str, variable: &str, server: &str) -> Option<PathBuf> {
    let server = std::env::var(variable).unwrap_or(server.into());
    (tools::has(name, &server) && tools::has(name, "python3") && can_trace()).then(|| Path::new(SYSTEMS).join(name))
}

/// Runs etcd with the options used in the documentation.
fn etcd(seed: u64, options: &str, arguments: &[&Path]) -> Option<Run> {
    let adapter = adapter("etcd.py", "ETCD", "etcd")?;
    let options = format!("-w lin-kv --node-count 3 --durable --latency 5 --concurrency 6 {options}");
    Some(run(&adapter, seed, &options, arguments))
}

/// Asserts that a one-minute test with `options` and [`FAULTS`] is valid.
///
/// If a majority is down nearly all the time, some or all types of operation never succeed, which Maelstrom treats as
/// invalid. In that case only, the test is rerun for three minutes.
fn assert_valid(node: &Path, seed: u64, options: &str) {
    let after = |seconds: u32| run(node, seed, &format!("{options} {FAULTS} --time-limit {seconds}"), &[]);
    let mut run = after(60);
    if failed_only_for_lack_of_successes(&run.results) {
        run = after(180);
    }
    assert!(run.status == 0 && run.is_deterministic(), "{}", run.stdout);
}

/// Returns whether the stats check is the only failed check. It fails if a type of operation never succeeded.
fn failed_only_for_lack_of_successes(results: &str) -> bool {
    let results: Json = serde_json::from_str(results).unwrap_or_default();
    let checks = results.as_object().into_iter().flatten();
    let failed = checks.filter(|(_, check)| check.get("valid").is_some_and(|valid| valid != true));
    failed.map(|(name, _)| name).eq(["stats"])
}

#[test]
fn only_a_run_that_merely_lacks_successes_is_retried() {
    let results = |workload: Json, read: bool| {
        let stats = json!({"valid": false, "by-f": {"cas": {"valid": false}, "read": {"valid": read}}});
        json!({"valid": false, "stats": stats, "workload": {"valid": workload}}).to_string()
    };
    for starved in [results(true.into(), true), results(true.into(), false)] {
        assert!(failed_only_for_lack_of_successes(&starved), "{starved}");
    }
    let crashed = String::new();
    for other in [results(false.into(), true), results("unknown".into(), true), crashed] {
        assert!(!failed_only_for_lack_of_successes(&other), "{other}");
    }
}

#[test]
fn etcd_gives_the_same_history_from_the_same_seed() {
    let options = "--rate 20 --time-limit 5 --nemesis kill --nemesis-interval 2";
    let Some(first) = etcd(1, options, &[]) else { return };
    assert!(first.status == 0 && first.is_deterministic(), "{}", first.stdout);
    assert_eq!(etcd(1, options, &[]).map(|run| run.history), Some(first.history));
}

#[test]
#[ignore = "slow; run by .ci/thorough"]
fn etcd_is_linearizable_under_faults_except_with_serializable_reads() {
    let Some(node) = adapter("etcd.py", "ETCD", "etcd") else { return };
    new_seeds(40).for_each(|seed| assert_valid(&node, seed, "-w lin-kv --node-count 3 --durable --latency 5"));
    let is_stale = |seed| {
        let run = etcd(
            seed,
            "--rate 20 --time-limit 20 --nemesis partition --nemesis-interval 4",
            &["--serializable".as_ref()],
        );
        run.is_some_and(|run| run.reports("read not confirmed"))
    };
    assert!((1..=20).any(is_stale));
}

#[test]
#[ignore = "slow; run by .ci/thorough"]
fn redis_loses_acknowledged_writes_in_a_failover() {
    let Some(adapter) = adapter("redis_sentinel.py", "REDIS", "redis-server") else { return };
    let options = "-w g-set --node-count 3 --durable --latency 5 --rate 20 --time-limit 30 --nemesis partition \
                   --nemesis-interval 8";
    let has_loss =
        |run: Run| run.reports("acknowledged value was lost") || run.reports("acknowledged values were lost");
    assert!((1..=50).any(|seed| has_loss(run(&adapter, seed, options, &[]))));
}

#[test]
#[ignore = "slow; run by .ci/thorough"]
fn etcd_transactions_are_strictly_serializable_under_faults() {
    let Some(adapter) = adapter("etcd.py", "ETCD", "etcd") else { return };
    new_seeds(40).for_each(|seed| assert_valid(&adapter, seed, "-w txn-list-append --node-count 3 --latency 5"));
}

#[test]
#[ignore = "slow; run by .ci/thorough"]
fn etcd_gives_the_same_history_in_a_hundred_runs_on_two_threads() {
    let history = || etcd(7, &format!("{FAULTS} --time-limit 15"), &[]).map(|run| run.history);
    let Some(first) = history() else { return };
    std::thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| (0..50).for_each(|_| assert_eq!(history().as_ref(), Some(&first))));
        }
    });
}

#[test]
#[ignore = "slow; run by .ci/thorough"]
fn etcd_survives_power_failures_with_the_toml_and_go_adapters() {
    let Some(described) = adapter("etcd.toml", "ETCD", "etcd") else { return };
    if !has_tomllib() || !tools::has("etcd.go", "go") {
        return;
    }
    let go = build("go", GO_BUILD, &["../../examples/systems/adapter.go", "../../examples/systems/etcd.go"]);
    for node in [described, go] {
        (1..=10).for_each(|seed| assert_valid(&node, seed, "-w lin-kv --node-count 3 --latency 5 --power-loss"));
    }
}

#[test]
#[ignore = "slow; run by .ci/thorough"]
fn etcd_with_a_slow_failover_passes_a_scaled_swarm() {
    let Some(adapter) = adapter("etcd.toml", "ETCD", "etcd") else { return };
    if !has_tomllib() {
        return;
    }
    let timeouts = "ETCD_ELECTION_TIMEOUT=5000 ETCD_HEARTBEAT_INTERVAL=500";
    let options = "-w lin-kv --node-count 3 --init-timeout 60 --nemesis partition --processors 1 --seeds 10";
    let swarm = Folder::new().shell(&format!("{timeouts} gloomers swarm {options} --bin '{}'", adapter.display()));
    assert!(swarm.status == 0 && swarm.stdout.contains("A failover takes"), "{}", swarm.stdout);
}

/// Returns whether Python has `tomllib`, which `described.py` needs, and prints a skip notice if it does not.
pub(super) fn has_tomllib() -> bool {
    tools::has_module("descriptions of servers", "tomllib")
}

#[test]
#[ignore = "slow; run by .ci/thorough"]
fn redis_loses_its_last_second_in_a_power_failure_and_not_in_a_kill() {
    let Some(redis) = adapter("redis.toml", "REDIS", "redis-server").filter(|_| has_tomllib()) else { return };
    let options =
        "-w lin-kv --node-count 1 --rate 20 --time-limit 10 --nemesis kill --nemesis-interval 2 --experiments 0";
    let loses = |seed: &u64| run(&redis, *seed, &format!("{options} --power-loss"), &[]).reports("workload check:");
    let killed = run(&redis, (1..=30).find(loses).expect("some seed loses a write"), options, &[]);
    assert_eq!(killed.status, 0, "{}", killed.stdout);
}

#[test]
fn errors_in_a_server_description_are_reported() {
    if !has_tomllib() {
        return;
    }
    let file = tempfile::NamedTempFile::new().expect("create a temporary file");
    for (original, typo, expected) in [
        ("port =", "prot =", "prot is unknown; the keys are command, protocol, port"),
        ("port =", "# ", "port is missing"),
        ("6379", "'6379'", "port must be of type int"),
        ("\"resp\"", "'grpc'", "protocol must be http or resp"),
        ("GET $key", "GET $kye", "read.send must have the variables ['key']"),
        ("(.*)", ".*", "read.ok must have one group"),
        ("PONG", "(", "healthy.ok is not a valid regular expression"),
    ] {
        std::fs::write(&file, include_str!("../../../examples/systems/redis.toml").replace(original, typo))
            .expect("write the file");
        let output =
            tools::command(Path::new(SYSTEMS).join("described.py")).arg(file.path()).output().expect("run the program");
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && stderr.contains(expected), "{stderr}");
    }
}
