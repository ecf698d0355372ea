//! Measures the longest pause and the peak memory of each built-in node while it receives a million writes.
//!
//! The driver sends the writes in *steps*, and reads the node's CPU time after each step. CPU time leaves out the time
//! in which the node waits for a core, but a busy machine still inflates single steps. Each node therefore runs several
//! times on the same input, and a step counts with its lowest time. Work that a timer starts falls into another step in
//! each run, so the table also shows the longest step of the run in which that step was shortest.

use std::time::Duration;

use memchr::memmem;
use serde_json::Value;

use crate::contender::{Contender, Running, from_client, wait_for_start_up};
use crate::mix::{Mix, Role, VALUES_PER_CYCLE};
use crate::same_core::{self, cpu_clock};
use crate::{challenge, is_row_selected, median, micros, or_dash};

/// The number of writes in a step, which the node receives at once. Single writes would make a run ten times as long.
const WRITES_PER_STEP: u64 = VALUES_PER_CYCLE;

/// The numbers of writes after which the pauses and the memory are reported.
const SIZES: [u64; 2] = [100_000, 1_000_000];

/// The most runs of each node.
const MAX_RUNS: usize = 3;

/// The number of writes to each key, before the next key is used.
const WRITES_PER_KEY: u64 = 16;

/// The input of a node.
#[derive(Clone, Copy)]
enum Input {
    /// Requests to a node that is alone in its cluster. The function returns the fields of a request from its number.
    Requests(fn(u64) -> String),
    /// Broadcasts to such a node. The function returns the JSON text of a value from its number.
    Broadcasts(fn(u64) -> String),
    /// Such values for a follower in challenge 3d. A step is a gossip message from the hub and one broadcast.
    Gossip(fn(u64) -> String),
}

impl Input {
    /// Returns the lines of a step. Only gossip needs `peers`.
    fn lines(self, step: u64, peers: Option<&Mix>) -> String {
        match self {
            Self::Requests(fields) => requests(step, fields),
            Self::Broadcasts(value) => {
                requests(step, |number| format!(r#""type":"broadcast","message":{}"#, value(number)))
            }
            Self::Gossip(value) => peers.expect("a follower has peers").writes(step, value),
        }
    }

    const fn client_requests_per_step(self) -> u64 {
        match self {
            Self::Requests(_) | Self::Broadcasts(_) => WRITES_PER_STEP,
            Self::Gossip(_) => 1,
        }
    }
}

/// Returns the client requests of a step.
fn requests(step: u64, fields: impl Fn(u64) -> String) -> String {
    const FIRST_ID_AFTER_INIT: u64 = 2;
    let numbers = step * WRITES_PER_STEP..(step + 1) * WRITES_PER_STEP;
    numbers.map(|number| from_client(FIRST_ID_AFTER_INIT + number, fields(number))).collect()
}

fn consecutive(number: u64) -> String {
    number.to_string()
}

/// Returns distinct integers of up to eight digits that are far apart.
fn scattered(number: u64) -> String {
    (number * 61_803_399 % 100_000_000).to_string()
}

fn string(number: u64) -> String {
    format!(r#""the value with the number {number}""#)
}

fn add(_: u64) -> String {
    r#""type":"add","delta":3"#.to_owned()
}

fn transaction(verb: &str, number: u64) -> String {
    format!(r#""type":"txn","txn":[["{verb}",{},{number}]]"#, number / WRITES_PER_KEY)
}

/// Returns each row's label, program and input.
fn rows() -> [(&'static str, &'static str, Input); 16] {
    use Input::{Broadcasts, Gossip, Requests};
    [
        ("floor, broadcast", "floor", Broadcasts(consecutive)),
        ("echo", "echo", Requests(|number| format!(r#""type":"echo","echo":"Please {number}""#))),
        ("unique-ids", "unique-ids", Requests(|_| r#""type":"generate""#.to_owned())),
        ("broadcast", "broadcast", Broadcasts(consecutive)),
        ("broadcast, scattered integers", "broadcast", Broadcasts(scattered)),
        ("broadcast, strings", "broadcast", Broadcasts(string)),
        ("follower", "broadcast", Gossip(consecutive)),
        ("follower, scattered integers", "broadcast", Gossip(scattered)),
        ("follower, strings", "broadcast", Gossip(string)),
        ("g-set", "g-set", Requests(|number| format!(r#""type":"add","element":{number}"#))),
        ("g-counter", "g-counter", Requests(add)),
        ("pn-counter", "pn-counter", Requests(add)),
        ("kafka", "kafka", Requests(|n| format!(r#""type":"send","key":"{}","msg":{n}"#, n / WRITES_PER_KEY))),
        ("txn", "txn", Requests(|number| transaction("w", number))),
        ("lin-kv", "lin-kv", Requests(|n| format!(r#""type":"write","key":{},"value":{n}"#, n / WRITES_PER_KEY))),
        ("txn-list-append", "txn-list-append", Requests(|number| transaction("append", number))),
    ]
}

/// The measurements of one process.
struct Run {
    /// The CPU time of each step.
    steps: Vec<Duration>,
    /// The peak memory at each of the [`SIZES`], in KiB.
    memory: Vec<Option<u32>>,
}

/// Sends `input`, and waits for `replies` successful replies to the client. Plays the key-value services, for which
/// every key is missing and every write succeeds, and ignores messages to peers.
fn exchange(node: &mut Running, input: &str, mut replies: u64) {
    node.send(input.as_bytes());
    let to_client = memmem::Finder::new(r#""dest":"c2""#);
    let succeeded = memmem::Finder::new(r#"_ok","#);
    while replies > 0 {
        let line = node.receive();
        if to_client.find(line).is_some() {
            assert!(succeeded.find(line).is_some(), "{}", String::from_utf8_lossy(line));
            replies -= 1;
        } else if let Some(answer) = answer_call(line) {
            node.send(answer.as_bytes());
        }
    }
}

/// Returns the answer to a node's line, or `None` if the line is no call to a service. Every key is missing,
/// and every write succeeds.
fn answer_call(line: &[u8]) -> Option<String> {
    const KEY_DOES_NOT_EXIST: u32 = 20;
    let call: Value = serde_json::from_slice(line).expect("a message");
    let service = call["dest"].as_str().filter(|dest| dest.ends_with("-kv"))?;
    let body = &call["body"];
    let fields = match body["type"].as_str()? {
        "read" => format!(r#""type":"error","code":{KEY_DOES_NOT_EXIST}"#),
        kind => format!(r#""type":"{kind}_ok""#),
    };
    let id = &body["msg_id"];
    Some(format!(r#"{{"src":"{service}","dest":"n0","body":{{{fields},"in_reply_to":{id}}}}}"#) + "\n")
}

/// Sends all writes to a new process, and measures each step.
fn measure_run(contender: &Contender, input: Input) -> Run {
    match input {
        Input::Requests(_) | Input::Broadcasts(_) => measure_steps(&mut contender.start(), input, None),
        Input::Gossip(_) => {
            let (peers, mut node) = challenge::start(contender, Role::Follower);
            let run = measure_steps(&mut node, input, Some(&peers));
            check_merged(&mut node, &peers);
            run
        }
    }
}

/// Sends all writes to a node. Records its CPU time for each step, and its peak memory at each of the `SIZES`.
fn measure_steps(node: &mut Running, input: Input, peers: Option<&Mix>) -> Run {
    let clock = cpu_clock(node.id()).expect("the process is alive");
    wait_for_start_up();

    let mut run = Run { steps: Vec::new(), memory: Vec::new() };
    let mut before = clock();
    for size in SIZES {
        let steps_done = run.steps.len() as u64;
        for step in steps_done..size / WRITES_PER_STEP {
            let lines = input.lines(step, peers);
            exchange(node, &lines, input.client_requests_per_step());
            let after = clock();
            run.steps.push(after.saturating_sub(before));
            before = after;
        }
        run.memory.push(node.peak_memory());
    }
    run
}

/// Asserts that a follower has every value. Gossip gets no reply, so only a read shows that the node has merged it.
fn check_merged(node: &mut Running, peers: &Mix) {
    exchange(node, &peers.read(0), 1);
    let reply = challenge::body(node.last_line());
    let values = reply["messages"].as_array().expect("a read_ok");
    let [.., total_writes] = SIZES;
    assert_eq!(values.len() as u64, total_writes, "the follower must return every value");
}

/// Returns the cells of a table row.
fn summarize(runs: &[Run]) -> String {
    let steps = lowest_step_times(runs);
    let [short_ms, long_ms] = SIZES.map(|writes| {
        let step_count = usize::try_from(writes / WRITES_PER_STEP).expect("a run is short");
        longest_ms(&steps[..step_count])
    });
    let median_us = micros(median(&steps));

    let best_run_ms = runs.iter().map(|run| longest_ms(&run.steps)).fold(f64::INFINITY, f64::min);
    let [short_mib, long_mib] = std::array::from_fn(|size_index| or_dash(peak_mib(runs, size_index), 1));
    format!("{median_us:.0} | {short_ms:.2} | {long_ms:.2} | {best_run_ms:.2} | {short_mib} | {long_mib}")
}

/// Returns the lowest time of each step over all runs.
fn lowest_step_times(runs: &[Run]) -> Vec<Duration> {
    let step_count = runs[0].steps.len();
    (0..step_count).map(|step| runs.iter().map(|run| run.steps[step]).min().unwrap_or_default()).collect()
}

fn longest_ms(steps: &[Duration]) -> f64 {
    steps.iter().max().map_or(0.0, |step| micros(*step) / 1000.0)
}

/// Returns the most memory that any run had used at one of the [`SIZES`].
fn peak_mib(runs: &[Run], size_index: usize) -> Option<f64> {
    let kib = runs.iter().filter_map(|run| run.memory[size_index]).max()?;
    Some(f64::from(kib) / 1024.0)
}

/// A row of the table, with its runs so far.
struct Series {
    label: &'static str,
    contender: Contender,
    input: Input,
    runs: Vec<Run>,
}

/// Builds the programs of the rows that the option `--row=WORD` selects, or of all rows.
fn selected_series() -> Vec<Series> {
    let mut selected = Vec::new();
    for (label, program, input) in rows() {
        if is_row_selected(label) {
            let contender = if program == "floor" { Contender::named(program) } else { Contender::ours(program) };
            selected.push(Series { label, contender, input, runs: Vec::new() });
        }
    }
    selected
}

/// Prints the pauses and the memory of each node. The option `--row=WORD` selects the rows that contain the word.
#[expect(clippy::print_stdout, reason = "the table is the output of this program")]
pub(crate) fn compare(rounds: usize) {
    if !same_core::can_measure_cpu_time() {
        return println!("skipped: the pauses: needs cpu-affinity and schedstat");
    }

    let mut rows = selected_series();
    for _ in 0..rounds.min(MAX_RUNS) {
        for Series { contender, input, runs, .. } in &mut rows {
            if let Some(run) = same_core::pinned(|| measure_run(contender, *input)) {
                runs.push(run);
            }
        }
    }
    print_table(&rows);
}

#[expect(clippy::print_stdout, reason = "the table is the output of this program")]
fn print_table(rows: &[Series]) {
    let [few, many] = SIZES;
    println!(
        "\n| steps of {WRITES_PER_STEP} writes | median µs | longest to {few}, ms | longest to {many}, ms | \
         longest in the best run, ms | MiB at {few} | MiB at {many} |\n|---|--:|--:|--:|--:|--:|--:|"
    );
    for Series { label, runs, .. } in rows {
        println!("| {label} | {} |", summarize(runs));
    }
}
