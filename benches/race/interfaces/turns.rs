//! Measures the CPU time of several programs on one input, after checking that they give the same replies.

use std::collections::BTreeSet;

use serde_json::Value;

use super::inputs::{Batch, Input};
use crate::contender::{Contender, Running, wait_for_start_up};
use crate::same_core::{PROCESSES, cpu_clock};
use crate::{micros, seq_kv};

/// The number of timed batches in a turn. One more batch comes first, which brings the process back into the caches.
const BATCHES_PER_TURN: usize = 7;

/// Returns each contender's CPU time in every turn, in microseconds per request. In a *lap*, each process of each
/// contender takes one turn at the same requests. The caller must be pinned to one core.
///
/// # Panics
/// If the contenders' replies to the first batch differ.
pub(super) fn measure(input: &Input, contenders: &[&Contender], laps: usize) -> Vec<Vec<f64>> {
    let mut next_batch = input.batches();
    let first_batch = next_batch();
    let mut groups: Vec<_> = (0..PROCESSES).map(|_| start_group(input, contenders)).collect();
    check_same_output(input, contenders, &mut groups[0], &first_batch);
    // A single lap only shows that the benchmark works, so it need not wait.
    if laps > 1 {
        wait_for_start_up();
    }

    let mut times = vec![Vec::new(); contenders.len()];
    let mut first = 0;
    for _ in 0..laps {
        let warm_up = next_batch();
        let batches: Vec<_> = (0..BATCHES_PER_TURN).map(|_| next_batch()).collect();
        for nodes in &mut groups {
            // The contender that goes first rotates from turn to turn.
            first += 1;
            for position in 0..nodes.len() {
                let index = (first + position) % nodes.len();
                times[index].push(take_turn(&mut nodes[index], &warm_up, &batches));
            }
        }
    }
    times
}

/// Starts one process of each contender, and gives it the state that the input needs.
fn start_group(input: &Input, contenders: &[&Contender]) -> Vec<Running> {
    let mut nodes = Vec::new();
    for contender in contenders {
        let mut node = contender.start_with(&input.init());
        for request in input.setup() {
            node.request(request.as_bytes());
        }
        nodes.push(node);
    }
    nodes
}

/// Returns the node's CPU time for `batches`, in microseconds per request.
fn take_turn(node: &mut Running, warm_up: &Batch, batches: &[Batch]) -> f64 {
    let clock = cpu_clock(node.id()).expect("the process is alive");
    exchange(node, warm_up, assert_is_not_an_error);

    let before = clock();
    for batch in batches {
        exchange(node, batch, assert_is_not_an_error);
    }
    let requests: u32 = batches.iter().map(|batch| batch.requests).sum();
    micros(clock().saturating_sub(before)) / f64::from(requests)
}

/// Sends a batch, and plays seq-kv until the node has replied to every request. Passes each of the node's lines to
/// `inspect`.
fn exchange(node: &mut Running, batch: &Batch, mut inspect: impl FnMut(&str)) {
    node.send(batch.lines.as_bytes());
    let mut missing_replies = batch.requests;
    let mut answers = String::new();
    while missing_replies > 0 {
        let line = str::from_utf8(node.receive()).expect("the node writes text");
        inspect(line);
        match seq_kv::answer(line) {
            Some(answer) => answers += &answer,
            None => missing_replies -= 1,
        }

        // Calls that the node has written at once are answered at once.
        if !answers.is_empty() && !node.has_buffered_output() {
            node.send(answers.as_bytes());
            answers.clear();
        }
    }
}

fn assert_is_not_an_error(line: &str) {
    assert!(!line.contains(r#""type":"error""#), "a request was rejected: {line}");
}

/// Asserts that all nodes write the same replies and calls for a batch.
fn check_same_output(input: &Input, contenders: &[&Contender], nodes: &mut [Running], batch: &Batch) {
    let outputs: Vec<_> = nodes.iter_mut().map(|node| comparable_output(node, batch)).collect();
    for (contender, output) in contenders.iter().zip(&outputs) {
        if let Some(line) = output.symmetric_difference(&outputs[0]).next() {
            panic!("{}: only one of {} and {} writes {line}", input.label, contender.name, contenders[0].name);
        }
    }
}

/// Returns the node's lines for a batch, with sorted keys and without the IDs that a node is free to choose. Asserts
/// that generated IDs are unique.
fn comparable_output(node: &mut Running, batch: &Batch) -> BTreeSet<String> {
    let mut lines = BTreeSet::new();
    let mut generated_ids = BTreeSet::new();
    exchange(node, batch, |line| {
        let mut message: Value = line.parse().expect("a message");
        let body = &mut message["body"];
        if let Some(call_id) = body.get_mut("msg_id") {
            *call_id = Value::Null;
        }
        if let Some(id) = body.get_mut("id") {
            let is_new = generated_ids.insert(id.to_string());
            assert!(is_new, "the ID {id} is not unique");
            *id = Value::Null;
        }
        lines.insert(message.to_string());
    });
    lines
}
