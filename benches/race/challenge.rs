//! Times a broadcast node on the input that it receives in challenge 3d, without the pauses between the messages.

use std::thread;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use serde_json::Value;

use crate::contender::{Contender, Running};
use crate::gossip_meta::Meta;
use crate::mix::{CYCLES, Mix, Role, VALUES_PER_CYCLE};
use crate::quantile;

/// Runs the challenge on a new process, so that reads return as many values as in the challenge. Returns the time per
/// message in the median cycle.
#[expect(clippy::disallowed_methods, reason = "benches measure time")]
pub(crate) fn turn(contender: &Contender, role: Role) -> Duration {
    let (mix, mut node) = start(contender, role);
    let cycles: Vec<_> = (0..CYCLES).map(|cycle| (mix.broadcast(cycle), mix.gossip(cycle), mix.read(cycle))).collect();

    let mut samples = Vec::with_capacity(cycles.len());
    for (broadcast, gossip, read) in &cycles {
        let before = Instant::now();
        request(&mut node, broadcast);
        for message in gossip {
            node.send(message.as_bytes());
            // Gossip has no reply to wait for. The node shares this core, so yielding lets it handle the message.
            thread::yield_now();
        }
        request(&mut node, read);
        // A cycle consists of the gossip and the two requests.
        samples.push(before.elapsed() / u32::try_from(gossip.len() + 2).expect("a cycle is short"));
    }

    let mut values: Vec<u64> = serde_json::from_value(body(node.last_line())["messages"].take()).expect("a read_ok");
    values.sort_unstable();
    assert!(values.into_iter().eq(0..CYCLES * VALUES_PER_CYCLE), "{} must return every value once", contender.name);
    quantile(&mut samples, 0.5)
}

/// Starts a node and learns its incarnation, which the peers need for their acknowledgments.
#[expect(clippy::disallowed_methods, reason = "incarnations are wall-clock times")]
pub(crate) fn start(contender: &Contender, role: Role) -> (Mix, Running) {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("the clock is set");
    let started = u64::try_from(now.as_micros()).expect("the time fits in 64 bits");
    // A floor ignores acknowledgments, but its messages must be as long as ours.
    let mut mix = Mix { role, started, heard: Some((started + 2_000, 1_000)) };
    let mut node = contender.start_with(&mix.init());

    // Our node sends nothing to its peers before the first client request.
    request(&mut node, &mix.read(0));
    if contender.is_ours() {
        let reply = body(node.request(mix.ping().as_bytes()));
        let age = reply["meta"].as_str().map(|meta| Meta::parse(meta).age);
        mix.heard = Some(reply["at"].as_u64().zip(age).expect("a gossip message"));
    }
    (mix, node)
}

/// Sends a client's request and waits for the reply. Skips the node's own gossip, which may come at any time.
fn request(node: &mut Running, message: &str) {
    let is_for_client = |line: &[u8]| line.split(|byte| *byte == b',').nth(1) == Some(br#""dest":"c2""#);
    node.send(message.as_bytes());
    while !is_for_client(node.receive()) {}
}

pub(crate) fn body(line: &[u8]) -> Value {
    serde_json::from_slice::<Value>(line).expect("a message")["body"].take()
}
