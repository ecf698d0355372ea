//! Compares counters on seq-kv, whose handlers make two calls for each add.

use std::time::Instant;

use crate::contender::{Contender, MESSAGE_IDS, Running, from_client};
use crate::seq_kv::{self, CONCURRENT_ADDS};

/// The number of adds in a turn.
pub(crate) const ADDS: u32 = 4_000;

/// Builds the counters.
pub(crate) fn contenders() -> [Contender; 3] {
    [
        Contender::example("ours, with callbacks", "counter_with_callbacks"),
        Contender::example("ours, async", "counter_on_seq_kv"),
        Contender::named("maelstrom-node-counter"),
    ]
}

/// Runs one turn, checks every reply, and returns the adds per second.
#[expect(clippy::disallowed_methods, reason = "benches measure time")]
pub(crate) fn turn(node: &mut Running) -> f64 {
    let add = |number| from_client(number, r#""delta":3,"type":"add""#);
    let adds: String = MESSAGE_IDS.take(CONCURRENT_ADDS).map(add).collect();

    let before = Instant::now();
    for _ in 0..ADDS as usize / CONCURRENT_ADDS {
        // The adds advance together. The answers to their calls are the next input, until no add makes a call.
        let mut input = adds.clone();
        while !input.is_empty() {
            input = advance_adds(node, &input);
        }
    }
    f64::from(ADDS) / before.elapsed().as_secs_f64()
}

/// Sends `input`, and receives a call or a reply for each concurrent add. Returns the answers to the calls.
fn advance_adds(node: &mut Running, input: &str) -> String {
    node.send(input.as_bytes());
    let mut answers = String::new();
    for _ in 0..CONCURRENT_ADDS {
        let line = str::from_utf8(node.receive()).expect("the node writes text");
        match seq_kv::answer(line) {
            Some(answer) => answers += &answer,
            None => assert!(line.contains("add_ok"), "{line}"),
        }
    }
    answers
}
