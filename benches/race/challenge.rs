//! Times a broadcast node on the input that it receives in challenge 3d, without the pauses between the messages.

use std::thread;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use serde_json::Value;

use crate::contender::{Contender, Running};
use crate::gossip_meta::Meta;
use crate::median;
use crate::mix::{CYCLES, GossipStamp, Mix, Role, VALUES_PER_CYCLE};

/// The messages that the node receives in one cycle.
struct CycleInput {
    broadcast: String,
    gossip: Vec<String>,
    read: String,
}

impl CycleInput {
    fn new(mix: &Mix, cycle: u64) -> Self {
        Self { broadcast: mix.broadcast(cycle), gossip: mix.gossip(cycle), read: mix.read(cycle) }
    }

    /// Sends the messages, and returns the time per message.
    #[expect(clippy::disallowed_methods, reason = "benches measure time")]
    fn run(&self, node: &mut Running) -> Duration {
        const CLIENT_REQUESTS: usize = 2;
        let message_count = u32::try_from(self.gossip.len() + CLIENT_REQUESTS).expect("a cycle is short");

        let before = Instant::now();
        request(node, &self.broadcast);
        for message in &self.gossip {
            node.send(message.as_bytes());
            // Gossip has no reply to wait for. The node shares this core, so yielding lets it handle the message.
            thread::yield_now();
        }
        request(node, &self.read);
        before.elapsed() / message_count
    }
}

/// Runs the challenge on a new process, so that reads return as many values as in the challenge. Returns the time per
/// message in the median cycle.
pub(crate) fn turn(contender: &Contender, role: Role) -> Duration {
    let (mix, mut node) = start(contender, role);
    let cycles: Vec<_> = (0..CYCLES).map(|cycle| CycleInput::new(&mix, cycle)).collect();

    let mut samples = Vec::with_capacity(cycles.len());
    for cycle in &cycles {
        samples.push(cycle.run(&mut node));
    }
    check_final_read(contender, node.last_line());
    median(&samples)
}

/// Asserts that the reply to a read has the values of all cycles.
fn check_final_read(contender: &Contender, reply: &[u8]) {
    let messages = body(reply)["messages"].take();
    let mut values: Vec<u64> = serde_json::from_value(messages).expect("a read_ok");
    values.sort_unstable();
    assert!(values.into_iter().eq(0..CYCLES * VALUES_PER_CYCLE), "{} must return every value once", contender.name);
}

/// Starts a node and learns its incarnation, which the peers need for their acknowledgments.
#[expect(clippy::disallowed_methods, reason = "incarnations are wall-clock times")]
pub(crate) fn start(contender: &Contender, role: Role) -> (Mix, Running) {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("the clock is set");
    let started = u64::try_from(now.as_micros()).expect("the time fits in 64 bits");
    // A floor ignores acknowledgments, but its messages must be as long as ours.
    let placeholder = GossipStamp { at: started + 2_000, age: 1_000 };
    let mut mix = Mix { role, started, heard: Some(placeholder) };
    let mut node = contender.start_with(&mix.init());

    // Our node sends nothing to its peers before the first client request.
    request(&mut node, &mix.read(0));
    if contender.is_ours() {
        let gossip = node.request(mix.ping().as_bytes());
        mix.heard = Some(parse_stamp(gossip));
    }
    (mix, node)
}

/// Sends a client's request and waits for the reply. Skips the node's own gossip, which may come at any time.
fn request(node: &mut Running, message: &str) {
    let mut line = node.request(message.as_bytes());
    while !is_for_client(line) {
        line = node.receive();
    }
}

/// Returns whether a line is for `c2`, the only client of a `Mix`. Parsing the line would add to the measured time, so
/// the check relies on the order of the fields: our node and the floor both write `src` first and `dest` second.
fn is_for_client(line: &[u8]) -> bool {
    let second_field = line.split(|byte| *byte == b',').nth(1);
    second_field == Some(br#""dest":"c2""#)
}

fn parse_stamp(gossip: &[u8]) -> GossipStamp {
    let body = body(gossip);
    let at = body["at"].as_u64().expect("a gossip message");
    let meta = body["meta"].as_str().expect("a gossip message");
    GossipStamp { at, age: Meta::parse(meta).age }
}

pub(crate) fn body(line: &[u8]) -> Value {
    serde_json::from_slice::<Value>(line).expect("a message")["body"].take()
}
