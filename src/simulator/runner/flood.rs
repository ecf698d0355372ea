//! Recognizes a flood of messages in virtual time, before it has used much CPU time.
//!
//! The rate of messages alone does not reveal a flood, because a flood saturates the nodes at a rate that correct but
//! wasteful programs reach too. So the detector counts only the *excess*: the messages that a timer on each link does
//! not explain. An excess is a flood if it is large, grows quickly, and is out of proportion to the clients' requests.
//! The rules use only counts, so a test is cut short at the same point on every machine.
//!
//! The detector also collects the evidence for floods that grow too slowly for these rules; see `slow_flood.rs`.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::io;

use gossip_gloomers_checker::json;
use gossip_gloomers_runtime::time::{Duration, Time};

use super::echoes::Echoes;
use crate::cluster::Flooded;
use crate::network::Message;

/// Each link may carry one message in this interval without causing an excess.
const LINK_INTERVAL: Duration = Duration::from_millis(10);
/// An excess is forgotten after a pause of this length.
const MAX_PAUSE: Duration = Duration::from_secs(1);
/// The smallest excess that is a flood.
const MIN_EXCESS: u64 = 10_000;
/// A smaller excess is enough once it has cost this much work, in approximate microseconds of CPU time. A Python node
/// that starts a thread for each message takes ten times as long per message as a Go node.
const MAX_WORK: u64 = 4_000_000;
const MIN_EXPENSIVE_EXCESS: u64 = 2_000;
/// After `t` seconds, a flood's excess is above `MIN_GROWTH * t * t`. A program that resends all values on a timer
/// grows quadratically too. At this pace, it would send 100,000 messages and acknowledgments per second after 20 s.
const MIN_GROWTH: u64 = 1_250;
/// A message is a repeat if its link has already carried this many copies. Fewer copies may be retries that began
/// before the reply could arrive.
const MAX_RETRIES: u32 = 10;
/// During a fault, correct nodes retry, but they pause for longer than this between two attempts.
const MIN_RETRY_INTERVAL: Duration = Duration::from_millis(2);
/// The maximum number of distinct messages whose copies are counted. The counts start again when it is reached.
const MAX_TRACKED: usize = 1 << 18;
/// The number of messages per client request that a cluster of any size may send.
const MESSAGES_PER_REQUEST: u64 = 100;
/// The number of further messages per client request for each ordered pair of nodes. This is twice the cost of a
/// broadcast in which every node forwards each value to every other node.
const MESSAGES_PER_PAIR: u64 = 2;

/// The evidence of a flood: a number of messages, and the virtual time in which they were sent.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Flood {
    count: u64,
    are_repeats: bool,
    duration: Duration,
}

impl Flood {
    pub(crate) fn into_error(self) -> io::Error {
        let Self { count, are_repeats, duration } = self;
        let (ms, messages) =
            (duration.as_millis() + 1, if are_repeats { "repeats of earlier messages" } else { "messages" });
        io::Error::other(Flooded(format!("within {ms} ms, they sent each other at least {count} {messages}")))
    }
}

/// The excess since the last pause.
#[derive(Debug)]
struct Excess {
    first: Time,
    last: Time,
    /// The work of the test when the excess was first checked.
    work_before: Option<u64>,
    messages: u64,
    repeats: u64,
    /// The number of copies of each message, keyed by its [`fingerprint`].
    copies: HashMap<u64, u32>,
}

/// The traffic in a period of time.
#[derive(Debug)]
pub(crate) struct Tally {
    /// The number of messages between nodes, without replies.
    pub(crate) messages: u32,
    /// For each node, the number of its requests that services refused, without reads.
    refusals: Vec<u32>,
    /// The number of refused reads, by node and content.
    refused_reads: HashMap<(usize, u64), u32>,
}

impl Tally {
    /// Returns the number of a node's refused requests. A node may poll many missing keys on a timer, so only the most
    /// frequent read counts, unless `counts_all_reads`.
    pub(crate) fn refusals(&self, node: usize, counts_all_reads: bool) -> u32 {
        let reads = self.refused_reads.iter().filter(|((reader, _), _)| *reader == node).map(|(_, count)| *count);
        self.refusals[node] + if counts_all_reads { reads.sum() } else { reads.max().unwrap_or(0) }
    }
}

/// Watches one test for a flood.
#[derive(Debug)]
pub(crate) struct FloodDetector {
    nodes: u64,
    /// The number of requests that clients have sent.
    requests: u64,
    /// For each sender and receiver, the time from which the next message is within the link's allowance.
    links: HashMap<[usize; 2], Time>,
    /// For each link, when it last carried a message that a fault kept from being answered.
    last_unanswerable: HashMap<[usize; 2], Time>,
    /// The time at which each such message in a burst was last sent, keyed by its [`fingerprint`].
    attempts: HashMap<u64, Time>,
    /// The number of messages that may exceed the allowance of their link, as answers to a released backlog.
    excused: usize,
    excess: Option<Excess>,
    /// Present only while the traffic is being measured.
    tally: Option<Tally>,
    /// When a service last refused a request.
    last_refusal: Option<Time>,
    /// Present only for programs with jitter.
    pub(crate) echoes: Option<Echoes>,
}

impl FloodDetector {
    pub(crate) fn new(nodes: usize) -> Self {
        let (links, last_unanswerable, attempts) = Default::default();
        let (excess, tally, last_refusal, echoes) = (None, None, None, None);
        Self {
            nodes: nodes as u64,
            requests: 0,
            links,
            last_unanswerable,
            attempts,
            excused: 0,
            excess,
            tally,
            last_refusal,
            echoes,
        }
    }

    /// Starts to measure the traffic of this many nodes.
    pub(crate) fn begin_tally(&mut self, nodes: usize) {
        self.tally = Some(Tally { messages: 0, refusals: vec![0; nodes], refused_reads: HashMap::new() });
    }

    /// Returns the traffic since [`Self::begin_tally`].
    pub(crate) fn take_tally(&mut self) -> Tally {
        self.tally.take().expect("the traffic is being measured")
    }

    /// Returns whether the last `period` had an excess or a refusal. Heartbeats cause neither.
    pub(crate) fn has_dense_traffic(&self, now: Time, period: Duration) -> bool {
        let latest = self.excess.as_ref().map(|excess| excess.last).max(self.last_refusal);
        latest.is_some_and(|latest| now.since(latest) <= period)
    }

    /// Follows a message that a node sent to a node or a service, in case it is an echo.
    pub(crate) fn follow(&mut self, node: usize, sent: &Message, now: Time) {
        if let Some(echoes) = &mut self.echoes
            && !is_reply(&sent.body)
            && let Some(content) = content_hash(&sent.body, &sent.src)
        {
            echoes.on_send(node, sent.id, content, now);
        }
    }

    /// Counts a request that a service has handled. `refusal` is the reply, if that is an error.
    pub(crate) fn on_served(&mut self, request: &Message, refusal: Option<&Message>, now: Time) {
        if let Some(node) = refusal.and_then(|refusal| refusal.receiver).filter(|node| (*node as u64) < self.nodes) {
            self.last_refusal = Some(now);
            if let Some(tally) = &mut self.tally {
                match content_hash(&request.body, "").filter(|_| is_read(&request.body)) {
                    Some(content) => *tally.refused_reads.entry((node, content)).or_default() += 1,
                    None => tally.refusals[node] += 1,
                }
            }
        }
        if let Some(echoes) = &mut self.echoes {
            echoes.on_served(request.id, refusal.map(|refusal| refusal.id));
        }
    }

    /// Counts a client's request.
    pub(crate) const fn on_request(&mut self) {
        self.requests += 1;
    }

    /// Allows one answer to each of the messages that a held link has just released.
    pub(crate) const fn on_release(&mut self, messages: usize) {
        self.excused += messages;
    }

    /// Counts a message that a fault keeps from being answered, but only if it is a retry without a pause.
    pub(crate) fn on_unanswerable_message(&mut self, link: [usize; 2], body: &str, now: Time) {
        let is_recent = |last: Option<Time>| last.is_some_and(|last| now.since(last) <= MIN_RETRY_INTERVAL);
        if !is_recent(self.last_unanswerable.insert(link, now)) {
            return;
        }
        if self.attempts.len() == MAX_TRACKED {
            self.attempts.clear();
        }
        if fingerprint(link, body).is_some_and(|message| is_recent(self.attempts.insert(message, now))) {
            self.on_message(link, body, now);
        }
    }

    /// Counts a message between two nodes that can reach each other.
    pub(crate) fn on_message(&mut self, link: [usize; 2], body: &str, now: Time) {
        if is_reply(body) {
            return;
        }
        if let Some(tally) = &mut self.tally {
            tally.messages += 1;
        }
        let allowed_from = self.links.entry(link).or_insert(now);
        if now >= *allowed_from {
            *allowed_from = now + LINK_INTERVAL;
            return;
        }
        if self.excused > 0 {
            self.excused -= 1;
            return;
        }
        let new =
            || Excess { first: now, last: now, work_before: None, messages: 0, repeats: 0, copies: HashMap::new() };
        let excess = self.excess.get_or_insert_with(new);
        if excess.copies.len() == MAX_TRACKED {
            excess.copies.clear();
        }
        let Some(fingerprint) = fingerprint(link, body) else { return };
        let copies = excess.copies.entry(fingerprint).or_default();
        *copies += 1;
        excess.repeats += u64::from(*copies > MAX_RETRIES);
        excess.messages += 1;
        excess.last = now;
    }

    /// Fails if the messages so far are a flood. `work` is the test's total, without the starts of programs.
    pub(crate) fn check(&mut self, now: Time, work: u64) -> Result<(), Flood> {
        self.excess.take_if(|excess| now.since(excess.last) > MAX_PAUSE);
        let Some(excess) = &mut self.excess else { return Ok(()) };
        let is_expensive = work - *excess.work_before.get_or_insert(work) >= MAX_WORK;
        let min_excess = if is_expensive { MIN_EXPENSIVE_EXCESS } else { MIN_EXCESS };
        let duration = excess.last.since(excess.first);
        // The allowance covers all requests so far, because nodes may work off a backlog while the clients are idle.
        // Each node's `init` and setup request are left out.
        let requests = self.requests.saturating_sub(2 * self.nodes);
        let pairs = self.nodes * self.nodes.saturating_sub(1);
        // Equal requests that are forwarded to every peer cause one repeat per node.
        for (count, are_repeats, per_request) in [
            (excess.repeats, true, self.nodes),
            (excess.messages, false, MESSAGES_PER_REQUEST + MESSAGES_PER_PAIR * pairs),
        ] {
            let is_fast = u128::from(count) * 1_000_000 > u128::from(MIN_GROWTH) * duration.as_millis().pow(2);
            if count >= min_excess && is_fast && count > requests.saturating_mul(per_request) {
                return Err(Flood { count, are_repeats, duration });
            }
        }
        Ok(())
    }
}

/// Returns whether a body is that of a reply.
pub(crate) fn is_reply(body: &str) -> bool {
    body.contains("\"in_reply_to\"")
}

fn is_read(body: &str) -> bool {
    json::members(body).into_iter().flatten().any(|(key, value)| &*key == "type" && value.get() == "\"read\"")
}

/// Hashes a link and the content of a body. Returns `None` for an acknowledgment that has no `in_reply_to`.
fn fingerprint(link: [usize; 2], body: &str) -> Option<u64> {
    let mut hasher = DefaultHasher::new();
    (link, content_hash(body, "")?).hash(&mut hasher);
    Some(hasher.finish())
}

/// Hashes a body without its `msg_id` and without the fields that name its `sender`. Returns `None` for an
/// acknowledgment that has no `in_reply_to`.
fn content_hash(body: &str, sender: &str) -> Option<u64> {
    let mut hasher = DefaultHasher::new();
    for (key, value) in json::members(body).ok()? {
        match &*key {
            "msg_id" => {}
            "type" if value.get().ends_with("_ok\"") => return None,
            _ if value.get().trim_matches('"') == sender => {}
            _ => (key, value.get()).hash(&mut hasher),
        }
    }
    Some(hasher.finish())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The traffic of a test. In each millisecond, `count` messages are spread over `links` links. `body` gets the
    /// millisecond and a message's number within it.
    #[derive(Clone, Copy)]
    struct Traffic {
        nodes: usize,
        links: u64,
        request_interval_ms: u64,
        work_per_message: u64,
        count: fn(u64) -> u64,
        body: fn(u64, u64) -> String,
    }

    const GRID: Traffic = Traffic {
        nodes: 25,
        links: 80,
        request_interval_ms: 10,
        work_per_message: 80,
        count: |_| 30,
        body: |ms, _| value(ms % 7),
    };
    const SMALL: Traffic = Traffic { nodes: 5, links: 10, request_interval_ms: 100, ..GRID };

    fn value(value: u64) -> String {
        format!(r#"{{"type":"gossip","value":{value}}}"#)
    }

    /// Simulates eight seconds. Returns the flood, if one is recognized, and the number of messages up to then.
    fn flood_in(traffic: Traffic) -> Option<(Flood, u64)> {
        let Traffic { nodes, links, request_interval_ms, work_per_message, count, body } = traffic;
        let (mut detector, mut sent) = (FloodDetector::new(nodes), 0);
        (0..2 * nodes).for_each(|_| detector.on_request());
        (0..8_000).find_map(|ms| {
            if ms % request_interval_ms == 0 {
                detector.on_request();
            }
            for number in 0..count(ms) {
                let link = usize::try_from(sent % links).expect("a few links");
                detector.on_message([link, 0], &body(ms, number), Time::from_millis(ms));
                sent += 1;
            }
            Some((detector.check(Time::from_millis(ms), sent * work_per_message).err()?, sent))
        })
    }

    #[test]
    fn messages_that_circulate_are_a_flood_even_if_their_ids_differ() {
        let with_ids = Traffic { body: |ms, number| format!(r#"{{"msg_id":{ms}.{number},"value":1}}"#), ..GRID };
        for traffic in [GRID, with_ids, Traffic { count: |ms| if ms < 6_000 { 0 } else { 30 }, ..GRID }] {
            let flood = flood_in(traffic);
            assert!(matches!(flood, Some((Flood { are_repeats: true, .. }, MIN_EXCESS..35_000))), "{flood:?}");
        }
    }

    #[test]
    fn one_answer_to_each_released_message_is_no_flood() {
        let is_flood = |released| {
            let mut detector = FloodDetector::new(2);
            detector.on_release(released);
            (0..2 * MIN_EXCESS).for_each(|_| detector.on_message([1, 0], &value(1), Time::ZERO));
            detector.check(Time::ZERO, 0).is_err()
        };
        assert!(is_flood(100) && !is_flood(usize::try_from(2 * MIN_EXCESS).expect("a small number")));
    }

    #[test]
    fn a_flood_of_expensive_messages_is_recognized_sooner() {
        let flood = flood_in(Traffic { work_per_message: 1_000, ..SMALL });
        assert!(matches!(flood, Some((_, MIN_EXPENSIVE_EXCESS..5_000))), "{flood:?}");
    }

    #[test]
    fn distinct_messages_are_a_flood_if_they_far_outnumber_the_requests() {
        let flood = flood_in(Traffic { body: |ms, number| value(100 * ms + number), ..SMALL });
        assert!(matches!(flood, Some((Flood { are_repeats: false, .. }, MIN_EXCESS..15_000))), "{flood:?}");
    }

    #[test]
    fn heavy_traffic_of_correct_programs_is_no_flood() {
        let backlog = |ms| if ms == 2_000 { 50_000 } else { 0 };
        for (name, traffic) in [
            ("heartbeats between all nodes", Traffic { links: 600, count: |_| 20, ..GRID }),
            ("resending every value on a timer", Traffic { count: |ms| ms / 700, ..SMALL }),
            ("early retries", Traffic { body: |ms, _| value(ms / 20), ..GRID }),
            ("replies", Traffic { body: |_, _| r#"{"in_reply_to":0}"#.to_owned(), ..SMALL }),
            ("acknowledgments", Traffic { body: |_, _| r#"{"type":"gossip_ok"}"#.to_owned(), ..SMALL }),
            ("equal requests that go to every peer", Traffic { request_interval_ms: 1, count: |_| 24, ..GRID }),
            ("a backlog after a partition", Traffic { count: backlog, body: |_, number| value(number), ..GRID }),
        ] {
            assert_eq!(flood_in(traffic), None, "{name}");
        }
    }

    #[test]
    fn retries_during_a_fault_are_a_flood_only_if_they_do_not_pause() {
        let is_flood = |interval: Duration| {
            let mut detector = FloodDetector::new(2);
            (0..200).any(|round| {
                let now = Time::ZERO + interval * round;
                (0..100).for_each(|number| detector.on_unanswerable_message([0, 1], &value(number), now));
                detector.check(now, 0).is_err()
            })
        };
        assert_eq!([MIN_RETRY_INTERVAL, MIN_RETRY_INTERVAL + Duration::from_micros(1)].map(is_flood), [true, false]);
    }

    #[test]
    fn the_table_of_copies_is_bounded() {
        let mut detector = FloodDetector::new(2);
        (0..MAX_TRACKED as u64 + 2).for_each(|number| detector.on_message([0, 1], &value(number), Time::ZERO));
        assert_eq!(detector.excess.map(|excess| excess.copies.len()), Some(1));
    }
}
