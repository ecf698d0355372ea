//! Runs at least three buggy programs per workload. Checks the exact text (`expected/`) and the hints for one run of
//! each, and checks every claim across many seeds.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::{env, thread};

use test_support::seeds::first_seed;

use crate::command_line::cause::{builtin_test, verify_causes};
use crate::explain::citations::checked_marks;
use crate::explain::expected::{assert_expected, transcript};
use crate::explain::oracle::Oracle;
use crate::explain::run::{Run, hints, is_possible, source};

/// A buggy program, its options, and the hint types expected with seed 1.
struct BuggyProgram {
    name: &'static str,
    program: &'static str,
    options: &'static str,
    hints: &'static [&'static str],
}

const fn broken(
    name: &'static str,
    program: &'static str,
    options: &'static str,
    hints: &'static [&'static str],
) -> BuggyProgram {
    BuggyProgram { name, program, options, hints }
}

const ECHO: &str = "-w echo --node-count 2 --rate 3 --time-limit 10 --strict";
const IDS: &str = "-w unique-ids --node-count 3 --rate 30 --time-limit 3";
const SET_LOSS: &str = "-w g-set --node-count 3 --rate 10 --time-limit 5 --latency 50 --loss 0.1";
const SET_KILL: &str = "-w g-set --node-count 4 --rate 20 --time-limit 20 --nemesis kill --nemesis-interval 1.5";
const COUNTER: &str = "-w g-counter --node-count 3 --rate 20 --time-limit 4 --latency 20";
const FREE_COUNTER: &str =
    "-w g-counter --node-count 3 --rate 10 --time-limit 16 --latency 20 --nemesis kill --nemesis-interval 2";
const LOCK: &str = "-w g-counter --delivery free --node-count 2 --concurrency 4n --rate 60 --time-limit 5 --latency 50";
const PN: &str = "-w pn-counter --node-count 3 --rate 10 --time-limit 4 --latency 20";
const PN_TWICE: &str = "-w pn-counter --node-count 3 --rate 10 --time-limit 4 --latency 20 --duplication 0.1";
const PN_JITTER: &str =
    "-w pn-counter --node-count 3 --rate 30 --time-limit 4 --latency 50 --latency-dist exponential --delivery free";
const LOGS: &str = "-w kafka --node-count 2 --concurrency 4n --rate 60 --time-limit 4 --latency 50";
const ONE_LOG: &str = "-w kafka --node-count 1 --concurrency 4n --rate 60 --time-limit 4 --latency 20";
const LOGS_KILL: &str =
    "-w kafka --node-count 2 --concurrency 4n --rate 20 --time-limit 20 --nemesis kill --nemesis-interval 1.5";
const REGISTERS: &str = "-w lin-kv --node-count 2 --concurrency 4n --rate 60 --time-limit 4 --latency 50";
const LISTS: &str = "-w txn-list-append --node-count 2 --concurrency 2n --rate 20 --time-limit 4 --latency 50";
const ONE_LIST: &str = "-w txn-list-append --node-count 1 --concurrency 2n --rate 20 --time-limit 4 --latency 20";
const VERSIONS: &str = "-w txn-rw-register --node-count 2 --concurrency 4n --rate 60 --time-limit 4 --latency 200";
const ONE_VERSION: &str = "-w txn-rw-register --node-count 1 --concurrency 2n --rate 20 --time-limit 4 --latency 20";
const PARTITIONED: &str = "-w broadcast --node-count 5 --rate 10 --time-limit 8 --latency 100 --nemesis partition \
                   --nemesis-interval 3";
const STUCK: &str = "-w broadcast --node-count 3 --rate 20 --time-limit 20 --latency 100";
const NO_FAULTS: &str = "-w broadcast --node-count 3 --rate 20 --time-limit 5 --latency 100";
const FLOOD: &str = "-w broadcast --node-count 3 --rate 10 --time-limit 2 --latency 50";
const GROWING: &str = "-w broadcast --node-count 3 --rate 30 --time-limit 20 --latency 100";
const STALE: &[&str] = &["stale-replica", "unconfirmed-write"];
const NO_COMMUNICATION: &str = "no-communication";
const BROKEN: [BuggyProgram; 49] = [
    broken("echo-talks", "echo_talks.py", ECHO, &[]),
    broken("echo-previous", "echo_previous.py", ECHO, &[]),
    broken("echo-silent", "echo_silent.py", ECHO, &[]),
    broken("echo-crashes", "echo_crashes.py", ECHO, &[]),
    broken("echo-deaf", "echo_deaf.py", ECHO, &[]),
    broken("echo-late", "echo_late.py", ECHO, &["late-reply"]),
    broken(
        "ids-from-zero",
        "ids_from_zero.py",
        "-w unique-ids --node-count 5 --rate 20 --time-limit 15 --nemesis kill --nemesis-interval 2",
        &["ids-repeat-after-restart"],
    ),
    broken("ids-without-node", "ids_without_node.py", IDS, &["same-ids-on-each-node"]),
    broken("ids-as-floats", "ids_as_floats.py", IDS, &["ids-are-floats", "same-ids-on-each-node"]),
    broken("ids-from-clock", "ids_from_clock.py", IDS, &["ids-from-clock"]),
    broken("broadcast-once", "broadcast_once.py", PARTITIONED, &["no-retry"]),
    broken("broadcast-local", "broadcast_local.py", NO_FAULTS, &[NO_COMMUNICATION]),
    broken("broadcast-as-text", "broadcast_as_text.py", NO_FAULTS, &[]),
    broken("broadcast-encoded", "broadcast_encoded.py", PARTITIONED, &[]),
    broken("broadcast-storm", "broadcast_storm.py", NO_FAULTS, &[]),
    broken("broadcast-whole-state", "broadcast_storm.py", GROWING, &[]),
    broken("broadcast-differences", "broadcast_differences.py", PARTITIONED, &[]),
    broken("broadcast-waits", "broadcast_waits.py", PARTITIONED, &["no-retry"]),
    broken("broadcast-deadlock", "broadcast_deadlock.py", STUCK, &[]),
    broken("broadcast-circles", "broadcast_circles.py", FLOOD, &[]),
    broken("g-set-once", "set_once.py", SET_LOSS, &["no-retry"]),
    broken("g-set-strings", "set_strings.py", SET_LOSS, &["no-retry"]),
    broken("g-set-later", "set_later.py", SET_KILL, &["reply-before-replication"]),
    broken("g-set-replaces", "set_replaces.py", SET_LOSS, &["value-replaced"]),
    broken("g-counter-race", "counter_race.py", COUNTER, &["lost-updates"]),
    broken("g-counter-lock", "counter_lock.py", LOCK, &["stale-reads"]),
    broken("g-counter-ignores", "counter_ignores.py", COUNTER, &[]),
    broken("g-counter-init", "counter_init.py", FREE_COUNTER, &["init-races"]),
    broken("g-counter-hasty", "counter_hasty.py", COUNTER, &["added-twice"]),
    broken("pn-counter-race", "counter_race.py", PN, &["lost-updates", "stale-reads"]),
    broken("pn-counter-local", "pn_local.py", PN, &[NO_COMMUNICATION]),
    broken("pn-counter-greater", "pn_greater.py", PN, &[]),
    broken("pn-counter-twice", "pn_twice.py", PN_TWICE, &[]),
    broken("pn-counter-again", "pn_again.py", PN, &[]),
    broken("pn-counter-overwrites", "counter_overwrites.py", PN_JITTER, &[]),
    broken("kafka-own-offsets", "kafka_own_offsets.py", LOGS, &[]),
    broken("kafka-race", "kafka_race.py", LOGS, &["lost-updates"]),
    broken("kafka-skips", "kafka_skips.py", ONE_LOG, &["offset-left-out"]),
    broken("kafka-primary", "kafka_primary.py", LOGS_KILL, &[]),
    broken("lin-kv-local", "kv_local.py", REGISTERS, STALE),
    broken("lin-kv-backup", "kv_backup.py", REGISTERS, STALE),
    broken("lin-kv-race", "kv_race.py", REGISTERS, &["cas-as-read-and-write"]),
    broken("lin-kv-cache", "kv_cache.py", REGISTERS, &["stale-replica"]),
    broken("txn-list-append-local", "txn_local.py", LISTS, &[]),
    broken("txn-list-append-aborted", "txn_aborted.py", ONE_LIST, &[]),
    broken("txn-list-append-forgets", "txn_forgets.py", ONE_LIST, &[]),
    broken("txn-rw-register-local", "rw_local.py", VERSIONS, &[]),
    broken("txn-rw-register-aborted", "rw_aborted.py", ONE_VERSION, &[]),
    broken("txn-rw-register-forgets", "rw_forgets.py", ONE_VERSION, &[]),
];

/// Calls a function with every index below `count`, using all CPUs.
fn in_parallel(count: usize, act: impl Fn(usize) + Sync) {
    let next = AtomicUsize::new(0);
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(1, std::num::NonZero::get) {
            scope.spawn(|| {
                loop {
                    let index = next.fetch_add(1, Ordering::Relaxed);
                    if index >= count {
                        break;
                    }
                    act(index);
                }
            });
        }
    });
}

fn assert_explained_line_by_line(programs: &[BuggyProgram]) {
    if !is_possible() {
        return;
    }
    in_parallel(programs.len(), |index| {
        let BuggyProgram { name, program, options, hints: expected_hints } = &programs[index];
        let run = Run::of(program, options, 1);
        let explanations = run.explanations(&[]);
        let oracle = Oracle::of(&run);
        for explanation in &explanations {
            oracle.check(explanation);
        }
        let actual_hints: BTreeSet<_> = explanations.iter().flat_map(hints).collect();
        assert_expected(name, &explanations);
        if let Some(hinted) = explanations.iter().find(|it| !hints(it).is_empty()) {
            oracle.assert_hints_are_checked_in_full(hinted);
        }
        assert_eq!(actual_hints, expected_hints.iter().copied().collect(), "{name}");
    });
}

#[test]
fn a_broken_program_is_explained_line_by_line() {
    // One command regenerates all the expected texts.
    let is_writing = test_support::golden::is_writing();
    assert_explained_line_by_line(if is_writing { &BROKEN } else { &BROKEN[..1] });
}

#[test]
fn each_other_broken_program_is_explained_line_by_line() {
    assert_explained_line_by_line(&BROKEN[1..]);
}

#[test]
fn after_an_early_end_the_claims_hold_and_none_says_that_something_never_happened() {
    if !is_possible() {
        return;
    }
    let may_end_early = |it: &&BuggyProgram| [ECHO, LOGS, REGISTERS, LISTS].contains(&it.options);
    let programs: Vec<_> = BROKEN.iter().filter(may_end_early).collect();
    let early_ends = AtomicUsize::new(0);
    in_parallel(programs.len(), |index| {
        let BuggyProgram { name, program, options, .. } = programs[index];
        let run = Run::of(program, &format!("--challenge-rules {options}"), 1);
        let oracle = Oracle::of(&run);
        for explanation in run.explanations(&[]) {
            oracle.check(&explanation);
        }
        if oracle.has_ended_early {
            early_ends.fetch_add(1, Ordering::Relaxed);
            let text = run.explained(&[]) + &run.printed + &run.command("check", &["store/latest"]).stdout;
            for claim in ["never", "No poll", "availability", "no anomalies found"] {
                assert!(!text.contains(claim), "{name}: {text}");
            }
        }
    });
    assert!(early_ends.into_inner() > programs.len() / 2, "most of these bugs are final");
}

/// Returns the options of a test with about 40 operations, which is small enough to get a trace.
fn with_few_operations(options: &str) -> String {
    let mut words: Vec<_> = options.split_whitespace().map(str::to_owned).collect();
    let position = |name| 1 + words.iter().position(|word| word == name).expect("every test has the option");
    let (rate, limit) = (position("--rate"), position("--time-limit"));
    // Faults need the time, and races need the rate.
    let order = if options.contains("--nemesis") { [limit, rate] } else { [rate, limit] };
    let mut operations = 40;
    for position in order {
        let factor = words[position].parse::<u32>().expect("a whole number").min(operations);
        words[position] = factor.to_string();
        operations /= factor;
    }
    words.join(" ")
}

/// One experiment turns a run into a plan without shrinking it, so the trace must leave out many rows.
#[test]
fn the_trace_of_each_broken_program_marks_what_its_finding_and_its_plan_refer_to() {
    if !is_possible() {
        return;
    }
    let with_marks = AtomicUsize::new(0);
    in_parallel(BROKEN.len(), |index| {
        let BuggyProgram { program, options, .. } = BROKEN[index];
        let run = Run::with_experiments(program, &format!("{} --virtual-time", with_few_operations(options)), 1, 1);
        with_marks.fetch_add(usize::from(!checked_marks(&run.printed).is_empty()), Ordering::Relaxed);
    });
    assert!(with_marks.into_inner() > BROKEN.len() / 2, "most programs should fail a short test too");
}

/// Checks every claim in `SEEDS` runs per workload, divided among that workload's programs. The seeds start at
/// `FIRST_SEED`, which `.ci/thorough` varies:
/// `SEEDS=1000 cargo test --workspace --profile thorough --test workbench many_seeds -- --ignored`
#[test]
#[ignore = "slow; run by .ci/thorough"]
fn claims_hold_on_many_seeds() {
    if !is_possible() {
        return;
    }
    let seeds: usize = env::var("SEEDS").map_or(100, |seeds| seeds.parse().expect("SEEDS is a number"));
    let workload = |broken: &BuggyProgram| broken.options.split_whitespace().nth(1);
    let workloads = BROKEN.chunk_by(|one, next| workload(one) == workload(next));
    let runs = workloads.flat_map(|programs| {
        let run = |index| (&programs[index % programs.len()], first_seed() + (index / programs.len()) as u64);
        (0..seeds).map(run)
    });
    let runs: Vec<(&BuggyProgram, u64)> = runs.collect();
    let (checked, failed) = (AtomicUsize::new(0), AtomicUsize::new(0));
    in_parallel(runs.len(), |index| {
        let (BuggyProgram { name, program, options, .. }, seed) = runs[index];
        // The rules of a challenge end a run at its first final failure.
        let options =
            if seed.is_multiple_of(4) { format!("--challenge-rules {options}") } else { (*options).to_owned() };
        let check = || {
            let run = Run::of(program, &options, seed);
            let oracle = Oracle::of(&run);
            run.explanations(&[]).iter().map(|explanation| oracle.check(explanation)).sum::<usize>()
        };
        if let Ok(claims) = std::panic::catch_unwind(check) {
            checked.fetch_add(claims, Ordering::Relaxed);
        } else {
            eprintln!("FAILED: {name}, seed {seed}: {program} {options}");
            failed.fetch_add(1, Ordering::Relaxed);
        }
    });
    let checked = checked.into_inner();
    eprintln!("{} runs, {checked} claims", runs.len());
    assert_eq!(failed.into_inner(), 0, "some runs have a claim that does not hold");
    assert!(checked >= runs.len(), "only {checked} claims were checked");
}

/// Verifies the reported causes of `SEEDS` failures, from `FIRST_SEED` on. Every tenth test runs one of the buggy
/// programs, and the rest run built-in nodes:
/// `SEEDS=1000 cargo test --workspace --profile thorough --test workbench causes_of_all -- --ignored --nocapture`
#[test]
#[ignore = "slow: run by .ci/thorough"]
fn causes_of_all_workloads_and_broken_programs_hold() {
    let test = |seed: usize| {
        if !seed.is_multiple_of(10) {
            return builtin_test(seed - seed / 10);
        }
        // The stride covers all workloads even with few seeds.
        let BuggyProgram { program, options, .. } = &BROKEN[seed / 10 * 5 % BROKEN.len()];
        format!("test {options} --bin '{}' --virtual-time --quiet --seed {seed}", source(program))
    };
    let first_seed = usize::try_from(first_seed()).expect("the seed fits");
    if is_possible() {
        verify_causes(100, (first_seed..).map(test));
    }
}

/// Runs every program for its full duration. The seed does not determine these runs, so only claims are checked.
#[test]
#[ignore = "takes several minutes"]
fn every_broken_program_is_explained_in_real_time() {
    if !is_possible() {
        return;
    }
    thread::scope(|scope| {
        for BuggyProgram { name, program, options, hints: _ } in &BROKEN {
            scope.spawn(move || {
                let claims = |seed| -> usize {
                    // All programs start at once, which takes long on a small machine.
                    let run = Run::with(program, &format!("--init-timeout 300 {options}"), seed);
                    let oracle = Oracle::of(&run);
                    run.explanations(&[]).iter().map(|explanation| oracle.check(explanation)).sum()
                };
                // In real time, a race may not occur in every run.
                assert!((1..=5).any(|seed| claims(seed) > 0), "{name}: no run produced a checkable claim");
            });
        }
    });
}

#[test]
#[ignore = "slow: run by .ci/thorough"]
fn the_same_anomalies_are_explained_in_real_time() {
    if !is_possible() {
        return;
    }
    let cases = [
        ("echo_talks.py", "-w echo --node-count 2 --rate 5 --time-limit 3 --strict", "muted"),
        ("ids_without_node.py", "-w unique-ids --node-count 3 --rate 20 --time-limit 2", "duplicate id"),
        ("broadcast_local.py", "-w broadcast --node-count 2 --rate 10 --time-limit 2", "lost"),
        ("set_once.py", "-w g-set --node-count 3 --rate 20 --time-limit 3 --loss 0.2", "missing"),
        ("pn_local.py", "-w pn-counter --node-count 2 --rate 10 --time-limit 2", "wrong sum"),
        ("kafka_skips.py", "-w kafka --node-count 1 --concurrency 4n --rate 40 --time-limit 3", "lost-write"),
        ("txn_forgets.py", "-w txn-list-append --node-count 1 --concurrency 2n --rate 30 --time-limit 2", "internal"),
        ("rw_forgets.py", "-w txn-rw-register --node-count 1 --concurrency 2n --rate 30 --time-limit 2", "internal"),
    ];
    thread::scope(|scope| {
        for (program, options, anomaly) in cases {
            scope.spawn(move || {
                let run = Run::with(program, options, 1);
                assert_eq!(run.status, 1, "{program}: {}", run.printed);
                let explanations = run.explanations(&[]);
                let oracle = Oracle::of(&run);
                for explanation in &explanations {
                    oracle.check(explanation);
                }
                let is_named = explanations.iter().any(|explanation| explanation["anomaly"] == anomaly);
                assert!(is_named, "{program}: {}", transcript(&explanations));
            });
        }
    });
}
