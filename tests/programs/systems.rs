//! Servers of others, which the adapters of `examples/systems` make nodes.

use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value as Json, json};

use super::{Run, SAME, is_permitted, program, run};
use crate::skip::skip;

const SYSTEMS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/examples/systems");
const FAULTS: &str = "--rate 10 --nemesis partition,kill,pause --nemesis-interval 5 --experiments 0";

/// The adapter of this name, if the server that it starts is installed: as this program, or as a variable says.
fn adapter(name: &str, variable: &str, server: &str) -> Option<PathBuf> {
    let server = std::env::var_os(variable).unwrap_or(server.into());
    if !Command::new(&server).arg("--version").output().is_ok_and(|output| output.status.success()) {
        skip(name, &server.to_string_lossy());
        return None;
    }
    is_permitted().then(|| Path::new(SYSTEMS).join(name))
}

/// Runs etcd as the book does.
fn etcd(seed: u64, options: &str, arguments: &[&Path]) -> Option<Run> {
    let adapter = adapter("etcd.py", "ETCD", "etcd")?;
    let options = format!("-w lin-kv --node-count 3 --durable --latency 5 --concurrency 6 {options}");
    Some(run(&adapter, seed, &options, arguments))
}

/// Asserts that a test with these options and [`FAULTS`] is valid after a minute. If a majority is down nearly all the
/// time, no `cas` succeeds, which Maelstrom calls invalid. Only such a test runs again, for three minutes.
fn assert_valid(node: &Path, seed: u64, options: &str) {
    let after = |seconds: u32| run(node, seed, &format!("{options} {FAULTS} --time-limit {seconds}"), &[]);
    let run = Some(after(60)).filter(|run| !lacks_only_a_cas(&run.results)).unwrap_or_else(|| after(180));
    assert!(run.status == 0 && run.printed.contains(SAME), "{}", run.printed);
}

/// Whether the only failed check is the statistics rule, and only because no `cas` succeeded.
fn lacks_only_a_cas(results: &str) -> bool {
    let results: Json = serde_json::from_str(results).unwrap_or_default();
    let failed = |checks: &Json| -> Vec<String> {
        let checks = checks.as_object().into_iter().flatten();
        let failed = checks.filter(|(_, check)| check.get("valid").is_some_and(|valid| valid != true));
        failed.map(|(name, _)| name.clone()).collect()
    };
    failed(&results) == ["stats"] && failed(&results["stats"]["by-f"]) == ["cas"]
}

#[test]
fn only_a_run_without_a_successful_cas_is_repeated() {
    let results = |workload: Json, read: bool| {
        let stats = json!({"valid": false, "by-f": {"cas": {"valid": false}, "read": {"valid": read}}});
        json!({"valid": false, "stats": stats, "workload": {"valid": workload}}).to_string()
    };
    assert!(lacks_only_a_cas(&results(true.into(), true)));
    let crashed = String::new();
    for other in [results(false.into(), true), results("unknown".into(), true), results(true.into(), false), crashed] {
        assert!(!lacks_only_a_cas(&other), "{other}");
    }
}

#[test]
fn etcd_gives_the_same_history_from_the_same_seed() {
    let options = "--rate 20 --time-limit 5 --nemesis kill --nemesis-interval 2";
    let Some(first) = etcd(1, options, &[]) else { return };
    assert!(first.status == 0 && first.printed.contains(SAME), "{}", first.printed);
    assert_eq!(etcd(1, options, &[]).map(|run| run.history), Some(first.history));
}

#[test]
#[ignore = "takes long: .ci/thorough"]
fn etcd_is_linearizable_under_faults_unless_any_member_may_answer_reads() {
    let Some(node) = adapter("etcd.py", "ETCD", "etcd") else { return };
    (1..=200).for_each(|seed| assert_valid(&node, seed, "-w lin-kv --node-count 3 --durable --latency 5"));
    let is_stale = |seed| {
        let run = etcd(
            seed,
            "--rate 20 --time-limit 20 --nemesis partition --nemesis-interval 4",
            &["--serializable".as_ref()],
        );
        run.is_some_and(|run| run.printed.contains("read served by a stale replica"))
    };
    assert!((1..=20).any(is_stale));
}

#[test]
#[ignore = "takes long: .ci/thorough"]
fn redis_loses_acknowledged_writes_in_a_failover() {
    let Some(adapter) = adapter("redis_sentinel.py", "REDIS", "redis-server") else { return };
    let options = "-w g-set --node-count 3 --durable --latency 5 --rate 20 --time-limit 30 --nemesis partition \
                   --nemesis-interval 8";
    assert!((1..=50).any(|seed| run(&adapter, seed, options, &[]).printed.contains("values lost, acknowledged")));
}

#[test]
#[ignore = "takes long: .ci/thorough"]
fn transactions_of_etcd_are_strictly_serializable_under_faults() {
    let Some(adapter) = adapter("etcd.py", "ETCD", "etcd") else { return };
    (1..=200).for_each(|seed| assert_valid(&adapter, seed, "-w txn-list-append --node-count 3 --latency 5"));
}

#[test]
#[ignore = "takes long: .ci/thorough"]
fn etcd_gives_the_same_history_a_hundred_times_two_at_once() {
    let history = || etcd(7, &format!("{FAULTS} --time-limit 15"), &[]).map(|run| run.history);
    let Some(first) = history() else { return };
    std::thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| (0..50).for_each(|_| assert!(history().as_ref() == Some(&first))));
        }
    });
}

#[test]
#[ignore = "takes long: .ci/thorough"]
fn etcd_survives_power_failures_behind_a_description_and_an_adapter_in_go() {
    let Some(described) = adapter("etcd.toml", "ETCD", "etcd") else { return };
    let Some((_folder, go)) = program("node.go") else { return };
    let mut build = Command::new("go");
    build.args(["build", "-o"]).arg(&go).args(["adapter.go", "etcd.go"]).current_dir(SYSTEMS);
    assert!(build.status().expect("it is installed").success());
    for node in [described, go] {
        (1..=10).for_each(|seed| assert_valid(&node, seed, "-w lin-kv --node-count 3 --latency 5 --power-loss"));
    }
}

/// Whether `described.py` runs here; a line says so if it does not.
fn reads_toml() -> bool {
    let reads = Command::new("python3").args(["-c", "import tomllib"]).output().is_ok_and(|ran| ran.status.success());
    if !reads {
        skip("descriptions of servers", "python3-tomllib");
    }
    reads
}

#[test]
#[ignore = "takes long: .ci/thorough"]
fn redis_loses_its_last_second_in_a_power_failure_and_not_in_a_kill() {
    let Some(redis) = adapter("redis.toml", "REDIS", "redis-server").filter(|_| reads_toml()) else { return };
    let options =
        "-w lin-kv --node-count 1 --rate 20 --time-limit 10 --nemesis kill --nemesis-interval 2 --experiments 0";
    let loses =
        |seed: &u64| run(&redis, *seed, &format!("{options} --power-loss"), &[]).printed.contains(" workload: ");
    let killed = run(&redis, (1..=30).find(loses).expect("a seed that shows it"), options, &[]);
    assert_eq!(killed.status, 0, "{}", killed.printed);
}

#[test]
fn a_mistake_in_a_description_is_named() {
    if !reads_toml() {
        return;
    }
    let file = tempfile::NamedTempFile::new().expect("a file");
    for (right, wrong, told) in [
        ("port =", "prot =", "prot is unknown; there are command, protocol, port"),
        ("port =", "# ", "port is missing"),
        ("6379", "'6379'", "port must be of type int"),
        ("\"resp\"", "'grpc'", "protocol must be http or resp"),
        ("GET $key", "GET $kye", "read.send must have the variables ['key']"),
        ("(.*)", ".*", "read.ok must have one group"),
        ("PONG", "(", "healthy.ok is no regular expression"),
    ] {
        std::fs::write(&file, include_str!("../../examples/systems/redis.toml").replace(right, wrong))
            .expect("written");
        let output = Command::new(Path::new(SYSTEMS).join("described.py")).arg(file.path()).output().expect("it runs");
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && said.contains(told), "{said}");
    }
}
