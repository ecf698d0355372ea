//! Measures the longest pause and the peak memory of each built-in node while it receives a million writes.
//!
//! The driver sends the writes in *steps*, and reads the node's CPU time after each step. CPU time leaves out the time
//! in which the node waits for a core, but a busy machine still inflates single steps. Each node therefore runs several
//! times on the same input, and a step counts with its lowest time. Work that a timer starts falls into another step in
//! each run, so the table also shows the longest step of the run in which that step was shortest.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::time::Duration;

use memchr::memmem;
use serde_json::Value;

use crate::contender::{Contender, Running, from_client, wait_for_start_up};
use crate::mix::{Role, VALUES_PER_CYCLE};
use crate::{challenge, micros, or_dash, quantile, same_core};

/// The number of writes in a step, which the node receives at once. Single writes would make a run ten times as long.
const STEP: u64 = VALUES_PER_CYCLE;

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

/// Returns a function that reads the CPU time of a single-threaded process, or `None` if this system does not report
/// it. The time is exact while the process is not running, which holds if it shares a core with the caller.
fn cpu_clock(process: u32) -> Option<impl Fn() -> Duration> {
    let file = File::open(format!("/proc/{process}/schedstat")).ok()?;
    Some(move || {
        let mut text = [0; 64];
        let length = file.read_at(&mut text, 0).expect("the process is alive");
        let nanos = str::from_utf8(&text[..length]).ok().and_then(|text| text.split(' ').next()?.parse().ok());
        Duration::from_nanos(nanos.expect("the first field is the CPU time"))
    })
}

/// Sends `input`, and waits for `replies` successful replies to the client. Plays the key-value services, for which
/// every key is missing and every write succeeds, and ignores messages to peers.
fn exchange(node: &mut Running, input: &str, mut replies: u64) {
    node.send(input.as_bytes());
    let (to_client, succeeded) = (memmem::Finder::new(r#""dest":"c2""#), memmem::Finder::new(r#"_ok","#));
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

/// Returns the answer to a node's line, or `None` if the line is no call to a service.
fn answer_call(line: &[u8]) -> Option<String> {
    let call: Value = serde_json::from_slice(line).expect("a message");
    let (service, body) = (call["dest"].as_str().filter(|dest| dest.ends_with("-kv"))?, &call["body"]);
    let result = match body["type"].as_str()? {
        "read" => r#""error","code":20"#.to_owned(),
        kind => format!(r#""{kind}_ok""#),
    };
    let id = &body["msg_id"];
    Some(format!(r#"{{"src":"{service}","dest":"n0","body":{{"type":{result},"in_reply_to":{id}}}}}"#) + "\n")
}

/// Sends all writes to a new process.
fn run(contender: &Contender, input: Input) -> Run {
    let (mix, mut node) = match input {
        Input::Requests(_) | Input::Broadcasts(_) => (None, contender.start()),
        Input::Gossip(_) => {
            let (mix, node) = challenge::start(contender, Role::Follower);
            (Some(mix), node)
        }
    };
    let requests = |step: u64, fields: &dyn Fn(u64) -> String| {
        ((step * STEP..(step + 1) * STEP).map(|number| from_client(number + 2, fields(number))).collect(), STEP)
    };
    let lines = |step| match input {
        Input::Requests(fields) => requests(step, &fields),
        Input::Broadcasts(value) => requests(step, &|n| format!(r#""type":"broadcast","message":{}"#, value(n))),
        Input::Gossip(value) => (mix.as_ref().expect("a follower has peers").writes(step, value), 1),
    };
    let clock = cpu_clock(node.id()).expect("the process is alive");
    wait_for_start_up();
    let (mut run, mut before) = (Run { steps: Vec::new(), memory: Vec::new() }, clock());
    for size in SIZES {
        for step in run.steps.len() as u64..size / STEP {
            let (lines, replies) = lines(step);
            exchange(&mut node, &lines, replies);
            let after = clock();
            run.steps.push(after.saturating_sub(std::mem::replace(&mut before, after)));
        }
        run.memory.push(node.peak_memory());
    }
    // Gossip gets no reply, so only a read shows that the node has merged it.
    if let Some(mix) = mix {
        exchange(&mut node, &mix.read(0), 1);
        let values = challenge::body(node.last_line())["messages"].as_array().map(|values| values.len() as u64);
        assert_eq!(values, SIZES.last().copied(), "the follower must return every value");
    }
    run
}

/// Returns the cells of a table row.
fn summarize(runs: &[Run]) -> String {
    let lowest = |step| runs.iter().map(|run| run.steps[step]).min().unwrap_or_default();
    let mut steps: Vec<Duration> = (0..runs[0].steps.len()).map(lowest).collect();
    let longest = |steps: &[Duration]| steps.iter().max().map_or(0.0, |step| micros(*step) / 1000.0);
    let [few, many] = SIZES.map(|size| longest(&steps[..usize::try_from(size / STEP).expect("a run is short")]));
    let in_one_run = runs.iter().map(|run| longest(&run.steps)).fold(f64::INFINITY, f64::min);
    let memory = |size| runs.iter().filter_map(|run| run.memory[size]).max().map(|kib: u32| f64::from(kib) / 1024.0);
    let [small, large] = [0, 1].map(|size: usize| or_dash(memory(size), 1));
    let median = micros(quantile(&mut steps, 0.5));
    format!("{median:.0} | {few:.2} | {many:.2} | {in_one_run:.2} | {small} | {large}")
}

/// Prints the pauses and the memory of each node. The option `--row=WORD` selects the rows that contain the word.
#[expect(clippy::print_stdout, reason = "the table is the output of this program")]
pub(crate) fn compare(rounds: usize) {
    let word = std::env::args().find_map(|option| Some(option.strip_prefix("--row=")?.to_owned())).unwrap_or_default();
    if same_core::pinned(|| cpu_clock(std::process::id())).flatten().is_none() {
        return println!("skipped: the pauses: needs cpu-affinity and schedstat");
    }
    let build = |program| if program == "floor" { Contender::named(program) } else { Contender::ours(program) };
    let rows = rows().into_iter().filter(|(label, ..)| label.contains(&word));
    let mut rows: Vec<_> = rows.map(|(label, program, input)| (label, build(program), input, Vec::new())).collect();
    for _ in 0..rounds.min(MAX_RUNS) {
        for (_, contender, input, runs) in &mut rows {
            runs.extend(same_core::pinned(|| run(contender, *input)));
        }
    }
    let [few, many] = SIZES;
    println!(
        "\n| steps of {STEP} writes | median µs | longest to {few}, ms | longest to {many}, ms | \
         longest in the best run, ms | MiB at {few} | MiB at {many} |\n|---|--:|--:|--:|--:|--:|--:|"
    );
    for (label, .., runs) in rows {
        println!("| {label} | {} |", summarize(&runs));
    }
}
