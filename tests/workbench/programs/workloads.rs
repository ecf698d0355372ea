//! Tests the clients in `examples/workloads` and their helpers. `.ci/thorough workloads` runs the slow tests.

use std::fs;
use std::path::Path;

use test_support::run::Folder;
use test_support::skip::skip;
use test_support::{built, executables, tools};

use super::{can_trace, mentions};

/// Runs one test without searching for the cause of a failure.
const TEST: &str = "gloomers test --virtual-time --strict --quiet --experiments 0";

const ROOT: &str = env!("REPOSITORY");

const REDIS: &str = "--server 'redis-server --protected-mode no' --ready 6379 --node-count 1";
const BANK: &str = "-w bank --client examples/workloads/postgres_bank.py --server examples/workloads/postgres.sh \
                    --ready 5432 --node-count 1 --concurrency 4 --rate 100 --time-limit 2";
const NATS_QUEUE: &str = "-w queue --client examples/workloads/nats_queue.py --ready 4222 --concurrency 3 --rate 10 \
                          --client-timeout 1";
const ONE_NATS: &str = "--server 'nats-server -js -sd .' --node-count 1";
const THREE_NATS: &str = "--server 'nats-server --name $NODE -js -sd . --cluster_name jobs \
                          --cluster nats://$NODE:6222 --routes $PEERS' --peer 'nats://$NODE:6222' --node-count 3";

/// Prerequisites, each with a shell command that succeeds if it is installed.
type Needs = [(&'static str, &'static str)];

const NEEDS_REDIS: &Needs =
    &[("redis-server", "redis-server --version"), ("python3-redis", "python3 -c 'import redis'")];
const NEEDS_POSTGRES: &Needs = &[
    ("postgres", "command -v initdb || ls /usr/lib/postgresql/*/bin/initdb"),
    ("python3-pg8000", "python3 -c 'import pg8000'"),
];
const NEEDS_NATS: &Needs = &[("nats-server", "nats-server --version"), ("python3-nats", "python3 -c 'import nats'")];
const NEEDS_ETCD: &Needs = &[("etcd", "${ETCD:-etcd} --version"), ("python3", "python3 --version")];
const NEEDS_GO: &Needs = &[("go", "go version")];

/// A temporary folder in which commands find `examples`, as they do at the root of the repository.
struct Examples(Folder);

impl Examples {
    /// Returns `None` and prints a skip notice if a prerequisite is missing.
    fn new(needs: &Needs) -> Option<Self> {
        let folder = Folder::new();
        if let Some((missing, _)) = needs.iter().find(|(_, probe)| tools::probe(probe).is_none()) {
            skip("examples/workloads", missing);
            return None;
        }
        let examples = Path::new(ROOT).join("examples");
        std::os::unix::fs::symlink(examples, folder.path().join("examples")).expect("create a symlink");
        can_trace().then_some(Self(folder))
    }

    /// Runs [`TEST`] with further options.
    #[track_caller]
    fn test(&self, options: &str, status: i32) -> String {
        self.0.shell(&format!("{TEST} {options}")).expect_status(status)
    }

    /// Returns a file of the latest test.
    fn stored(&self, name: &str) -> String {
        fs::read_to_string(self.0.path().join("store/latest").join(name)).expect("read the stored file")
    }

    /// Counts the operations of the latest test whose line in `history.edn` has all of `parts`.
    fn count(&self, parts: &[&str]) -> usize {
        self.stored("history.edn").lines().filter(|line| parts.iter().all(|part| line.contains(part))).count()
    }

    /// Asserts that the terminal and the page of the latest test show the same finding of the kind `anomaly`.
    #[track_caller]
    fn assert_shown(&self, report: &str, anomaly: &str) {
        let title = report.lines().find_map(|line| line.strip_prefix(anomaly)?.strip_prefix(": "));
        let title = title.unwrap_or_else(|| panic!("no finding of the kind {anomaly} in: {report}"));
        // The page holds its findings as JSON.
        let page = self.stored("report.html").replace("\\\"", "\"");
        assert!(mentions(&page, title), "the page lacks: {title}");
    }

    /// Asserts that a swarm finds `anomaly` and shrinks the test, and that the commands of both tests fail again.
    #[track_caller]
    fn assert_found_and_shrunk(&self, options: &str, anomaly: &str) {
        let swarm = "gloomers swarm --quiet --seeds 20 --until-failure --jobs 1 --json-file swarm.json";
        let report = self.0.shell(&format!("{swarm} {options}")).expect_status(1);
        let (_, shrunk) = report.split_once("\n  shrunk ").unwrap_or_else(|| panic!("not shrunk: {report}"));
        let shrunk = shrunk.lines().find(|line| line.starts_with("    gloomers test "));
        // Only the JSON report also has the command of the whole test.
        let json = fs::read(self.0.path().join("swarm.json")).expect("read the report");
        let json: serde_json::Value = serde_json::from_slice(&json).expect("the report is JSON");
        let [original, shrunk] = [json["failures"][0]["command"].as_str(), shrunk].map(|command| {
            let command = command.expect("has a command");
            let replay =
                self.0.shell(&format!("{command} --quiet --experiments 0 --check-determinism")).expect_status(1);
            assert!(mentions(&replay, "a second run was identical, byte for byte"), "{replay}");
            self.assert_shown(&replay, anomaly);
            self.count(&[":type :invoke"])
        });
        assert!(shrunk < original, "the test did not get smaller: {report}");
    }
}

#[test]
fn the_tutorial_shows_the_whole_redis_queue() {
    let client = include_str!("../../../examples/workloads/redis_queue.py");
    assert!(include_str!("../../../docs/servers.md").contains(&format!("```python\n{client}```\n")));
}

#[test]
fn redis_without_persistence_loses_messages_in_a_kill() {
    let Some(folder) = Examples::new(NEEDS_REDIS) else { return };
    let kill = "[[step]]\nat = \"1s\"\ndo = \"kill n0\"\n";
    fs::write(folder.0.path().join("kill.toml"), kill).expect("write the file");
    let queue = "-w queue --client examples/workloads/redis_queue.py --concurrency 1 --rate 40 --time-limit 2";
    let report = folder.test(&format!("{queue} {REDIS} --scenario kill.toml --seed 1"), 1);
    folder.assert_shown(&report, "lost");
}

#[test]
#[ignore = "slow; run by .ci/thorough"]
fn redis_keeps_its_messages_if_it_syncs_every_write() {
    let Some(folder) = Examples::new(NEEDS_REDIS) else { return };
    let server = REDIS.replace("redis-server", "redis-server --appendonly yes --appendfsync always");
    let queue = "-w queue --client examples/workloads/redis_queue.py --rate 20 --time-limit 10";
    let kills = "--nemesis kill --nemesis-interval 2 --warm-up 2";
    let is_valid = |seed: &u32| {
        let output = folder.0.shell(&format!("{TEST} {kills} {queue} {server} --seed {seed}"));
        assert!(folder.count(&[":f :kill"]) > 0, "seed {seed} has no kill");
        // If the kill comes between a removal and its reply, nobody can tell whether that message was lost.
        let is_unknown = mentions(&output.text, "a dequeue with an unknown outcome");
        assert_eq!(output.status, if is_unknown { 2 } else { 0 }, "seed {seed}: {}", output.text);
        !is_unknown
    };
    assert_eq!((1..=20).filter(is_valid).take(3).count(), 3);
}

#[test]
#[ignore = "slow; run by .ci/thorough"]
fn postgres_shows_read_skew_at_read_committed() {
    let Some(folder) = Examples::new(NEEDS_POSTGRES) else { return };
    folder.assert_found_and_shrunk(&format!("{BANK} --client-arg read-committed --nemesis none"), "wrong-total");
}

#[test]
#[ignore = "slow; run by .ci/thorough"]
fn postgres_keeps_the_total_at_serializable_for_50_seeds() {
    let Some(folder) = Examples::new(NEEDS_POSTGRES) else { return };
    let mut conflicts = 0;
    for seed in 1..=50 {
        folder.test(&format!("{BANK} --client-arg serializable --seed {seed}"), 0);
        conflicts += folder.count(&[":type :fail", "could not serialize"]);
    }
    assert!(conflicts > 0, "no transactions overlapped");
}

#[test]
#[ignore = "slow; run by .ci/thorough"]
fn a_nats_cluster_loses_nothing_without_faults() {
    let Some(folder) = Examples::new(NEEDS_NATS) else { return };
    for seed in 1..=5 {
        folder.test(&format!("{NATS_QUEUE} {THREE_NATS} --time-limit 10 --latency 5 --seed {seed}"), 0);
    }
}

#[test]
#[ignore = "slow; run by .ci/thorough"]
fn nats_loses_acknowledged_messages_in_a_power_failure() {
    let Some(folder) = Examples::new(NEEDS_NATS) else { return };
    let faults = "--time-limit 6 --warm-up 2 --nemesis kill --power-loss";
    folder.assert_found_and_shrunk(&format!("{NATS_QUEUE} {ONE_NATS} {faults}"), "lost");
}

#[test]
#[ignore = "slow; run by .ci/thorough"]
fn a_redis_lease_has_two_holders_after_a_pause_and_one_without_faults() {
    let Some(folder) = Examples::new(NEEDS_REDIS) else { return };
    let lock = format!("-w mutex --client examples/workloads/redis_lock.py {REDIS} --concurrency 2 --rate 20");
    folder.assert_found_and_shrunk(&format!("{lock} --nemesis pause --latency 0"), "two-holders");
    for seed in 1..=5 {
        folder.test(&format!("{lock} --time-limit 10 --seed {seed}"), 0);
        assert!(folder.count(&[":type :fail"]) > 0, "seed {seed} has no contention");
    }
}

#[test]
#[ignore = "slow; run by .ci/thorough"]
fn the_lock_service_has_one_holder_under_partitions_and_kills() {
    let Some(folder) = Examples::new(NEEDS_GO) else { return };
    let service = built::example("lock_service");
    executables::copy(&service, &folder.0.path().join("service"));
    folder
        .0
        .shell("go build -o client examples/workloads/client.go examples/workloads/lock_service.go")
        .expect_status(0);
    let lock = "-w mutex --client ./client --concurrency 3 --rate 20 --time-limit 30 --client-timeout 0.5 \
                --nemesis partition,kill";
    for seed in 1..=10 {
        let interval = if seed % 2 == 0 { 1 } else { 3 };
        let cluster = "--bin ./service --node-count 3 --durable";
        folder.test(&format!("{lock} {cluster} --nemesis-interval {interval} --seed {seed}"), 0);
        let history = folder.stored("history.edn");
        let (_, after_a_kill) = history.split_once(":f :kill").expect("the test has a kill");
        let acquired = after_a_kill.lines().filter(|line| line.contains(":type :ok") && line.contains(":f :acquire"));
        assert!(acquired.count() >= 10, "seed {seed} made little progress");
    }
    // The same client must notice a broken service: a single node that gets an empty disk at each start forgets the
    // holder. A node without a disk would not do, because it finds out that it has run before and refuses to serve.
    let forgetful = r#"exec "$(dirname "$0")/service" --data-dir "$GLOOMERS_NODE_DIR/$$""#;
    executables::script(&folder.0.path().join("forgetful"), forgetful);
    let report = folder.test(&format!("{lock} --bin ./forgetful --node-count 1 --nemesis-interval 0.5 --seed 1"), 1);
    folder.assert_shown(&report, "two-holders");
}

/// The input for a helper: a turn of four operations, with late replies before `invoked` and before the real reply.
const SESSION: &str = r#"
{"type":"setup","name":"c1","index":1,"clients":3,"nodes":["n0"],"node":"n0","rate":5.0,"timeout":30.0}
{"type":"main"}
{"src":"n0","dest":"c1","body":{"type":"late","in_reply_to":9}}
{"type":"invoked"}
{"src":"n0","dest":"c1","body":{"type":"error","code":11,"in_reply_to":9}}
{"src":"n0","dest":"c1","body":{"type":"get_ok","value":7,"in_reply_to":1}}
{"type":"invoked"}
{"src":"n0","dest":"c1","body":{"type":"error","code":22,"text":"no","in_reply_to":2}}
{"type":"invoked"}
{"src":"n0","dest":"c1","body":{"type":"error","code":13,"text":"maybe","in_reply_to":3}}
{"type":"invoked"}
"#;

/// Asserts the output of a client that prints `stray` and makes four requests, the last of which times out. Then the
/// client has a bug within a fifth operation.
fn assert_helper_follows_the_protocol(folder: &Examples, client: &str, bug: &str) {
    fs::write(folder.0.path().join("input"), SESSION.trim_start()).expect("write the file");
    // The last line is written only after the timeout, and stdin stays open until the client has exited.
    let line = format!(
        "touch output; (cat input; until grep -q 'did not reply' output || [ -e exited ]; do sleep 0.02; done; \
         echo '{{\"type\":\"invoked\"}}'; until [ -e exited ]; do sleep 0.02; done) | ({client} >output; touch exited)"
    );
    let log = folder.0.shell(&line).expect_status(0);
    assert!(log.contains("stray") && log.contains(bug), "{log}");
    let output = fs::read_to_string(folder.0.path().join("output")).expect("read the output");
    let lines = output.lines().map(|line| serde_json::from_str::<serde_json::Value>(line).expect("a line of JSON"));
    let events: Vec<_> =
        lines.filter(|line| line["f"] == "get").map(|op| format!("{} {}", op["type"], op["value"])).collect();
    let expected = "invoke 1, ok 7, invoke 4, fail null, invoke 7, info 7, invoke 10, info 10, invoke null";
    assert_eq!(events.join(", ").replace('"', ""), expected, "{output}");
}

#[test]
fn the_python_helper_reports_outcomes_and_crashes_on_a_bug() {
    let Some(folder) = Examples::new(&[("python3", "python3 --version")]) else { return };
    fs::write(folder.0.path().join("user.py"), PYTHON_USER).expect("write the file");
    assert_helper_follows_the_protocol(&folder, "PYTHONPATH=examples/workloads python3 -B user.py", "KeyError");
}

#[test]
#[ignore = "slow; run by .ci/thorough"]
fn the_go_helper_reports_outcomes_and_crashes_on_a_bug() {
    let Some(folder) = Examples::new(NEEDS_GO) else { return };
    fs::write(folder.0.path().join("user.go"), GO_USER).expect("write the file");
    folder.0.shell("cp examples/workloads/client.go . && go build -o user client.go user.go").expect_status(0);
    assert_helper_follows_the_protocol(&folder, "./user", "nil map");
}

const PYTHON_USER: &str = r#"
import os, client
class User(client.Client):
    def main(self):
        os.write(1, b"stray\n")
        for self.timeout in (30, 30, 30, 0.01):
            with self.operation("get", self.unique()) as op:
                op.value = self.rpc(self.node, {"type": "get"})["value"]
        with self.operation("get"):
            {}["bug"]
User().run()
"#;

const GO_USER: &str = r#"package main
import ("fmt"; "time")
func main() {
    Run(Workload{Main: func(c *Client) {
        fmt.Println("stray")
        for _, c.Timeout = range []time.Duration{c.Timeout, c.Timeout, c.Timeout, 10 * time.Millisecond} {
            c.Do("get", c.Unique(), func() (any, error) {
                var reply Object
                err := c.RPC(c.Node, Object{"type": "get"}, &reply)
                return reply["value"], err
            })
        }
        c.Do("get", nil, func() (any, error) { var bug Object; bug["key"] = 1; return nil, nil })
    }})
}
"#;

#[test]
#[ignore = "slow; run by .ci/thorough"]
fn etcd_panics_after_a_wiped_disk_but_not_after_a_kill() {
    let Some(folder) = Examples::new(NEEDS_ETCD) else { return };
    let example = "--config examples/workloads/etcd_wipe.test.toml";
    let report = folder.test(example, 255);
    assert!(mentions(&report, "tocommit(") && mentions(&report, "is out of range [lastIndex(0)]"), "{report}");
    folder.test(&format!("{example} --nemesis kill"), 0);
}

#[test]
#[ignore = "slow; run by .ci/thorough"]
fn etcd_stays_valid_when_a_member_is_removed() {
    let Some(folder) = Examples::new(NEEDS_ETCD) else { return };
    folder.test("--config examples/workloads/etcd_remove.test.toml", 0);
    assert_eq!(folder.count(&[r#"{"n2" :left}"#]), 1);
}

#[test]
#[ignore = "slow; run by .ci/thorough"]
fn etcd_gives_the_lock_of_a_holder_that_is_cut_off_to_another_client() {
    let Some(folder) = Examples::new(NEEDS_ETCD) else { return };
    let example = "--config examples/workloads/etcd_lock.test.toml";
    folder.assert_shown(&folder.test(example, 1), "two-holders");
    let plan = include_str!("../../../examples/workloads/etcd_lock.plan.toml");
    fs::write(folder.0.path().join("uncut.toml"), plan.replace("cut c0 | n0", "wait")).expect("write the file");
    folder.test(&format!("{example} --scenario uncut.toml"), 0);
}
