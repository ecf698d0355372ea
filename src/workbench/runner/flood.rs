//! Recognizes a flood of messages in virtual time, before it has used much CPU time.
//!
//! A flood is expensive to simulate, and its messages are out of proportion to the clients' requests. Neither sign is
//! enough alone: a test at a high rate is expensive, and idle nodes that gossip send many messages per request. The
//! rules use only counts, so a test is cut short at the same point on every machine.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use crate::json;
use crate::network::Message;
use crate::services::Services;
use gossip_gloomers_runtime::time::{Duration, Time};

/// The work between two assessments, in approximate microseconds of CPU time.
const WINDOW_WORK: u64 = 1_000_000;
/// A window is slow if its work is this many times its virtual duration: the nodes would keep two real CPUs busy.
const SLOW: u64 = 2;
/// A window is stalled if its work is this many times its virtual duration.
const STALLED: u64 = 20;

/// A message is a repeat if the same content was sent on the same link within this interval. Timers for retries and
/// gossip are slower than this, even with jitter.
const REPEAT_INTERVAL: Duration = Duration::from_micros(500);
/// The number of repeats that is always allowed. A node that resumes after a pause answers its whole backlog at once.
const MIN_REPEATS: u64 = 4_000;
/// The number of repeats allowed per client request and node. Two equal requests that are forwarded to every peer at
/// the same time cause one repeat per node.
const REPEATS_PER_NODE: u64 = 4;

/// The number of messages per client request that a cluster of any size may send, which leaves room for retries.
const MESSAGES_PER_REQUEST: u64 = 500;
/// The number of further messages per client request for each ordered pair of nodes. This is twice the cost of a
/// broadcast in which every node forwards each value to every other node and gets an acknowledgment.
const MESSAGES_PER_PAIR: u64 = 4;

/// The error that cuts a flooded test short.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the nodes flooded the network, so the test was barely advancing: {}. Check for messages that are forwarded or \
     retried in an endless loop",
    self.evidence()
)]
pub(super) enum Flood {
    /// The nodes sent this many repeats in consecutive slow windows.
    Repeats(u64),
    /// The nodes sent this many messages in consecutive stalled windows, which lasted this long in total.
    Volume(u64, Duration),
}

impl Flood {
    fn evidence(&self) -> String {
        match self {
            Self::Repeats(count) => format!("{count} messages repeated a message that had just been sent"),
            Self::Volume(count, duration) => {
                format!("they sent {count} messages within {} ms of virtual time", duration.as_millis() + 1)
            }
        }
    }
}

/// The progress of a test.
#[derive(Debug, Clone, Copy)]
struct Mark {
    now: Time,
    /// The estimated CPU time, in microseconds.
    work: u64,
    /// The number of messages that nodes have sent to nodes and services.
    messages: u64,
}

/// The repeats in a series of slow windows.
#[derive(Debug, Default)]
struct Repeats {
    count: u64,
    /// When each message was last sent in the current window, keyed by its [`fingerprint`].
    last_sent: HashMap<u64, Time>,
}

/// Watches one test for a flood.
#[derive(Debug)]
pub(super) struct FloodDetector {
    nodes: u64,
    /// The number of requests that clients have sent.
    requests: u64,
    messages: u64,
    /// The start of the current window.
    window: Mark,
    /// The end of the last window that was not stalled.
    stalled_since: Mark,
    /// Present only while the windows are slow, so that other tests do not pay for comparing messages.
    repeats: Option<Repeats>,
}

impl FloodDetector {
    pub(super) const fn new(nodes: usize) -> Self {
        let start = Mark { now: Time::ZERO, work: 0, messages: 0 };
        Self { nodes: nodes as u64, requests: 0, messages: 0, window: start, stalled_since: start, repeats: None }
    }

    /// Counts a client's request.
    pub(super) const fn on_request(&mut self) {
        self.requests += 1;
    }

    /// Counts a message that a node has sent.
    pub(super) fn on_message(&mut self, message: &Message, now: Time) {
        if message.client.is_some() {
            return;
        }
        self.messages += 1;
        if let Some(repeats) = &mut self.repeats
            && let Some(fingerprint) = fingerprint(message)
            && let Some(previous) = repeats.last_sent.insert(fingerprint, now)
        {
            repeats.count += u64::from(now.since(previous) < REPEAT_INTERVAL);
        }
    }

    /// Fails if a window ends at this point and shows a flood. `work` is the total since the start of the test.
    pub(super) fn check(&mut self, now: Time, work: u64) -> Result<(), Flood> {
        if work - self.window.work < WINDOW_WORK {
            return Ok(());
        }
        let end = Mark { now, work, messages: self.messages };
        let start = std::mem::replace(&mut self.window, end);
        let is_slower_than = |factor: u64| now.since(start.now) < Duration::from_micros((work - start.work) / factor);
        // The allowance covers all requests so far, because nodes may work off a backlog while the clients are idle.
        // Each node's `init` and setup request are left out.
        let requests = self.requests.saturating_sub(2 * self.nodes).max(1);

        let count = self.repeats.take().map_or(0, |repeats| repeats.count);
        if is_slower_than(SLOW) {
            if count > MIN_REPEATS.max(requests * REPEATS_PER_NODE * self.nodes) {
                return Err(Flood::Repeats(count));
            }
            self.repeats = Some(Repeats { count, last_sent: HashMap::new() });
        }

        if !is_slower_than(STALLED) {
            self.stalled_since = end;
        }
        let sent = self.messages - self.stalled_since.messages;
        if sent / requests > MESSAGES_PER_REQUEST + MESSAGES_PER_PAIR * self.nodes * (self.nodes - 1) {
            return Err(Flood::Volume(sent, now.since(self.stalled_since.now)));
        }
        Ok(())
    }
}

/// Hashes a message's link and its body without the `msg_id`. Returns `None` for messages that correct nodes do repeat:
/// replies, and requests to services, which contending clients retry at once.
fn fingerprint(message: &Message) -> Option<u64> {
    if Services::NAMES.contains(&&*message.dest) {
        return None;
    }
    let mut hasher = DefaultHasher::new();
    (&message.src, &message.dest).hash(&mut hasher);
    for (key, value) in json::members(&message.body).ok()? {
        match &*key {
            "msg_id" => {}
            "in_reply_to" => return None,
            "type" if value.get().ends_with("_ok\"") => return None,
            _ => (key, value.get()).hash(&mut hasher),
        }
    }
    Some(hasher.finish())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The work of one message between Go or Python nodes, in microseconds.
    const WORK: u64 = 100;

    /// Simulates three seconds of a test with a request every `request_interval` milliseconds. `bodies` returns the
    /// messages to `dest` in each millisecond. Returns the flood, if one is recognized, and the work up to then.
    fn flood_in(
        (nodes, request_interval): (usize, u64),
        dest: &str,
        bodies: impl Fn(u64) -> Vec<String>,
    ) -> Option<(Flood, u64)> {
        let (mut detector, mut work) = (FloodDetector::new(nodes), 0);
        (0..2 * nodes).for_each(|_| detector.on_request());
        (0..3_000).find_map(|ms| {
            let now = Time::from_millis(ms);
            if ms % request_interval == 0 {
                detector.on_request();
            }
            for body in bodies(ms) {
                let mut message = Message::default();
                (message.dest, message.body) = (dest.into(), body.into());
                detector.on_message(&message, now);
                work += WORK;
            }
            Some((detector.check(now, work).err()?, work))
        })
    }

    fn numbered(count: u64, body: impl Fn(u64) -> String) -> Vec<String> {
        (0..count).map(body).collect()
    }

    #[test]
    fn a_message_that_circulates_is_recognized_within_five_seconds_of_work() {
        let copies = |ms: u64| numbered(ms.min(90), |id| format!(r#"{{"type":"gossip","msg_id":{id},"value":1}}"#));
        for nodes in [3, 25] {
            let flood = flood_in((nodes, 10), "n1", copies);
            assert!(matches!(flood, Some((Flood::Repeats(_), ..5_000_000))), "{flood:?}");
        }
    }

    #[test]
    fn a_flood_of_distinct_messages_is_recognized_by_its_volume() {
        let flood = flood_in((5, 100), "n1", |ms| numbered(300, |id| format!(r#"{{"hop":{ms},"value":{id}}}"#)));
        assert!(matches!(flood, Some((Flood::Volume(..), ..5_000_000))), "{flood:?}");
    }

    #[test]
    fn heavy_traffic_of_correct_programs_is_no_flood() {
        let cases: [(&str, _, _, &dyn Fn(u64) -> Vec<String>); 5] = [
            ("a timer that resends every value each millisecond", (5, 100), "n1", &|_| {
                numbered(30, |value| format!(r#"{{"value":{value}}}"#))
            }),
            ("acknowledgments", (5, 100), "n1", &|_| {
                numbered(30, |id| [r#"{"in_reply_to":0}"#, r#"{"type":"gossip_ok"}"#][usize::from(id < 15)].to_owned())
            }),
            ("contended reads of a service", (5, 100), "lin-kv", &|_| numbered(30, |_| r#"{"key":0}"#.to_owned())),
            ("equal requests that go to every peer", (25, 1), "n1", &|_| numbered(24, |_| r#"{"add":1}"#.to_owned())),
            ("a backlog after a partition", (25, 10), "n1", &|ms| {
                numbered(if ms == 2_000 { 50_000 } else { 0 }, |value| format!(r#"{{"value":{value}}}"#))
            }),
        ];
        for (name, test, dest, bodies) in cases {
            assert_eq!(flood_in(test, dest, bodies), None, "{name}");
        }
    }
}
