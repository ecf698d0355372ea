//! Runs every Rust example that is a node, as a process in virtual time, under each fault that it should survive.
//!
//! These are strict tests. A swarm would excuse a late reply, after which Maelstrom ignores the node.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use test_support::run::{Folder, Outcome};
use test_support::{binary, built};

/// The seeds of each combination of an example and a fault.
const SEEDS: [u32; 3] = [1, 2, 3];

/// The options of every test with a random fault.
const RANDOM_TEST: &str = "--time-limit 8 --nemesis-interval 2 --reliable-setup";

/// The faults that every example survives.
const COMMON_FAULTS: [&str; 9] = [
    "--nemesis partition",
    "--nemesis one-way",
    "--nemesis hold",
    "--nemesis lag",
    "--nemesis slow",
    "--nemesis skew",
    "--nemesis clock-back",
    "--loss 0.05",
    "--late 0.05",
];

/// A service executes both copies of a duplicated request, which breaks some of the nodes that call one.
const DUPLICATION: &str = "--duplication 0.1";

/// A random pause needs a node that always has a timer, because an idle node cannot notice it.
const PAUSE: &str = "--nemesis pause";

/// The faults of a node that keeps its data in a service or needs none, and of a node that keeps it on a disk.
const KILL: &str = "--nemesis kill";
const POWER_LOSS: &str = "--nemesis kill --durable --power-loss";

/// A test of lin-kv fails unless a compare-and-set succeeds, so it needs more operations than the other workloads.
const LIN_KV: &str = "lin-kv --concurrency 2n --rate 50";

/// A program in `examples`.
struct Example {
    name: &'static str,
    /// The options that select the workload. They may override the default of three nodes.
    workload: &'static str,
    /// The faults that the example survives in addition to the [`COMMON_FAULTS`].
    further_faults: &'static [&'static str],
    /// A request, if the node has a timer or makes a call for it, so that it notices a pause soon afterwards. `@`
    /// stands for a number that differs each time.
    request_before_pause: Option<&'static str>,
}

const EXAMPLES: [Example; 15] = [
    Example { name: "first_node", workload: "echo", further_faults: &[DUPLICATION, KILL], request_before_pause: None },
    // This node's timer lasts only 50 ms.
    Example { name: "timer", workload: "echo", further_faults: &[DUPLICATION, KILL], request_before_pause: None },
    Example {
        name: "batched_gossip",
        workload: "broadcast",
        further_faults: &[DUPLICATION, PAUSE],
        request_before_pause: Some(r#"{"type":"read"}"#),
    },
    Example {
        name: "broadcast_with_callbacks",
        workload: "broadcast",
        further_faults: &[DUPLICATION, PAUSE],
        request_before_pause: Some(r#"{"type":"read"}"#),
    },
    Example {
        name: "counter_on_seq_kv",
        workload: "g-counter",
        further_faults: &[KILL],
        request_before_pause: Some(r#"{"type":"read"}"#),
    },
    Example {
        name: "counter_with_callbacks",
        workload: "g-counter",
        further_faults: &[KILL],
        request_before_pause: Some(r#"{"type":"read"}"#),
    },
    Example {
        name: "durable_set",
        workload: "g-set",
        further_faults: &[DUPLICATION, PAUSE, POWER_LOSS],
        request_before_pause: Some(r#"{"type":"read"}"#),
    },
    Example {
        name: "ids_in_blocks",
        workload: "unique-ids",
        further_faults: &[DUPLICATION, KILL],
        request_before_pause: Some(r#"{"type":"generate"}"#),
    },
    Example {
        name: "kafka_on_lin_kv",
        workload: "kafka",
        further_faults: &[KILL],
        request_before_pause: Some(r#"{"type":"send","key":"1","msg":@}"#),
    },
    Example {
        name: "lock_service",
        workload: "unique-ids",
        further_faults: &[DUPLICATION, PAUSE, POWER_LOSS],
        request_before_pause: Some(r#"{"type":"generate"}"#),
    },
    Example {
        name: "raft",
        workload: LIN_KV,
        further_faults: &[DUPLICATION, PAUSE, POWER_LOSS],
        request_before_pause: Some(r#"{"type":"write","key":1,"value":1}"#),
    },
    Example {
        name: "registers_on_lin_kv",
        workload: LIN_KV,
        further_faults: &[KILL],
        request_before_pause: Some(r#"{"type":"write","key":1,"value":1}"#),
    },
    Example {
        name: "removable_set",
        workload: "g-set",
        further_faults: &[DUPLICATION, PAUSE, POWER_LOSS],
        request_before_pause: Some(r#"{"type":"read"}"#),
    },
    Example {
        name: "single_node_broadcast",
        workload: "broadcast --node-count 1",
        further_faults: &[DUPLICATION],
        request_before_pause: None,
    },
    Example {
        name: "transactions_on_lin_kv",
        workload: "txn-list-append",
        further_faults: &[DUPLICATION, KILL],
        request_before_pause: Some(r#"{"type":"txn","txn":[["r",1,null]]}"#),
    },
];

/// Runs a strict test of an example in `folder`. Returns its command and output if it does not pass.
fn failure(example: &Example, options: &str, folder: &Folder) -> Option<String> {
    let workload = example.workload;
    let line = format!("test --virtual-time --strict --quiet --experiments 0 --node-count 3 -w {workload} {options}");
    let mut command = folder.command();
    command.args(line.split(' ')).arg("--bin").arg(built::example(example.name));
    let Outcome { status, text, .. } = Outcome::of(&mut command);
    if status == 0 { None } else { Some(format!("{}: gloomers {line}\n{text}\n", example.name)) }
}

#[test]
fn every_example_survives_its_faults() {
    if !binary::can_trace("the examples under faults") {
        return;
    }
    let mut failures = Vec::new();
    for example in &EXAMPLES {
        for fault in COMMON_FAULTS.iter().chain(example.further_faults) {
            for seed in SEEDS {
                failures.extend(failure(example, &format!("{RANDOM_TEST} {fault} --seed {seed}"), &Folder::new()));
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.concat());
}

/// Returns a plan that sends `request` to n0, and pauses that node at the second `start`. The client of a second
/// request times out during the pause, and a third request replaces it. A last request follows the pause.
fn plan_with_pause(request: &str, start: u32) -> String {
    let invoke = |number: u32| format!("invoke n0 {}", request.replace('@', &number.to_string()));
    let steps = [
        (0, invoke(1)),
        (start, "pause n0".to_owned()),
        (start + 1, invoke(2)),
        (start + 7, invoke(3)),
        (start + 8, "resume".to_owned()),
        (start + 12, invoke(4)),
    ];
    let steps = steps.map(|(second, action)| format!("[[step]]\nat = '{second}s'\ndo = '{action}'\n"));
    format!("version = 2\n{}", steps.concat())
}

#[test]
fn every_example_with_a_timer_or_a_recent_call_sends_no_late_reply_after_a_pause() {
    if !binary::can_trace("the examples in a pause") {
        return;
    }
    let mut failures = Vec::new();
    for example in &EXAMPLES {
        let Some(request) = example.request_before_pause else { continue };
        for start in [1, 3] {
            let folder = Folder::new();
            fs::write(folder.path().join("pause.toml"), plan_with_pause(request, start)).expect("write the plan");
            failures.extend(failure(example, "--scenario pause.toml --seed 1", &folder));

            // The clients of some workloads outlive their timeout, so a late reply alone would not fail their test.
            if !folder.stored("node-logs/n0.log").contains("withheld") {
                failures.push(format!("{} withheld no reply after a pause at {start} s\n", example.name));
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.concat());
}

#[test]
fn every_rust_example_is_in_the_table() {
    let mut found = BTreeSet::new();
    for entry in Path::new(env!("REPOSITORY")).join("examples").read_dir().expect("list the examples") {
        let path = entry.expect("read the entry").path();
        let files = match path.read_dir() {
            Ok(folder) => folder.map(|entry| entry.expect("read the entry").path()).collect(),
            Err(_) => vec![path.clone()],
        };
        if files.iter().any(|file| file.extension().is_some_and(|extension| extension == "rs")) {
            found.insert(path.file_stem().expect("the entry has a name").to_string_lossy().into_owned());
        }
    }
    assert!(found.remove("benchmark"), "the benchmark is the only example that is not a node");
    assert_eq!(found, EXAMPLES.iter().map(|example| example.name.to_owned()).collect());
}
