//! Finds a node that keeps reading an unchanged value from a service without a pause.
//!
//! Such a loop may be a wait for a lock that is released later. So the loop ends nothing: once it has outlasted a
//! client's timeout, the service only answers it slowly, which makes the rest of the test cheap. The loop is a flood if
//! it still runs after the test.

use std::collections::VecDeque;
use std::rc::Rc;

use gossip_gloomers_checker::quote::quote;
use gossip_gloomers_runtime::time::{Duration, Time};

use super::traffic::{CALLS_PER_REQUEST, FastMap, MIN_PAUSE, WINDOW, with_room};
use crate::network::Message;

/// A read is a poll if it follows the last answer within this time. A sleep of a millisecond is a pause.
const MAX_GAP: Duration = Duration::from_millis(1);
/// The number of polls that make a loop.
const MIN_POLLS: u32 = 50;
/// A loop ends after more reads in a row than this that followed a pause. Fewer may be due to jitter.
const MAX_PAUSES: u32 = 10;
/// Without jitter and latency, a loop stops the clock. It is slowed after this many polls at one instant.
const MAX_POLLS_AT_ONCE: u32 = 1_000;
/// A slowed poll waits for 1/100 of the time for which its loop has run, within these bounds. A wait for a lock then
/// hardly gets longer, and a read stays below the usual timeout of a second.
const AGE_PER_DELAY: u32 = 100;
const MIN_DELAY: Duration = Duration::from_millis(10);
const MAX_DELAY: Duration = Duration::from_millis(800);

/// The sender, the receiver and the fingerprint of a read.
type ReadKey = (Rc<str>, Option<usize>, u64);

fn key_of(read: &Message) -> ReadKey {
    (Rc::clone(&read.src), read.receiver, read.header.fingerprint)
}

/// The copies of one read that have had the same answer.
#[derive(Debug, Default)]
struct RepeatedRead {
    /// The fingerprint of the answer, and the time of its first copy.
    answer: u64,
    unchanged_since: Time,
    /// When the node last received the answer.
    answered_at: Time,
    current_loop: PollLoop,
}

/// A series of polls, each of which came at most a [`WINDOW`] after the one before, unless it was slowed.
#[derive(Debug, Default)]
struct PollLoop {
    first: Time,
    last: Time,
    polls: u32,
    /// The number of polls at the time `last`.
    at_once: u32,
    /// The number of reads since then, each of which followed a pause.
    pauses: u32,
    /// [`PollWatch::progress`] at the time `first`.
    progress_before: usize,
    is_slowed: bool,
}

impl PollLoop {
    /// Returns whether the polls leave no time for pauses, and far outnumber everything else that the nodes do.
    fn is_heavy(&self, progress: usize) -> bool {
        self.polls >= MIN_POLLS
            && MIN_PAUSE * self.polls >= self.last.since(self.first)
            && self.polls as usize > CALLS_PER_REQUEST * (progress - self.progress_before)
    }
}

/// A read that was slowed, with its answer.
#[derive(Debug)]
struct SlowedRead {
    read: Message,
    answer: Message,
    unchanged_since: Time,
}

/// Watches the reads of one test.
#[derive(Debug, Default)]
pub(crate) struct PollWatch {
    /// The duration from which a loop is slowed.
    patience: Duration,
    reads: FastMap<ReadKey, RepeatedRead>,
    /// The read of each answer that is in flight, by the answer's message ID.
    answers: FastMap<u64, ReadKey>,
    /// The number of client requests, and of calls to services other than repeated reads.
    progress: usize,
    /// The polls that a service has received and not answered yet, in the order of their due times.
    waiting: VecDeque<(Time, Message)>,
    last_heavy_poll: Option<Time>,
    last_slowed: Option<SlowedRead>,
}

impl PollWatch {
    pub(super) fn new(patience: Duration) -> Self {
        Self { patience, ..Self::default() }
    }

    pub(super) const fn on_request(&mut self) {
        self.progress += 1;
    }

    /// Notes a node's request to a service.
    pub(super) fn on_call(&mut self, request: &Message, now: Time) {
        let Some(RepeatedRead { answered_at, current_loop: polling, .. }) = self.reads.get_mut(&key_of(request)) else {
            return;
        };
        if now.since(*answered_at) >= MAX_GAP {
            // A fast timer, or handlers that take turns to sleep, look like a loop until the answers are slow.
            polling.pauses += 1;
            if polling.pauses > MAX_PAUSES {
                *polling = PollLoop::default();
            }
            return;
        }
        if polling.polls == 0 || !polling.is_slowed && now.since(polling.last) > WINDOW {
            *polling = PollLoop { first: now, progress_before: self.progress, ..PollLoop::default() };
        }
        polling.at_once = if polling.last == now { polling.at_once + 1 } else { 1 };
        polling.polls = polling.polls.saturating_add(1);
        polling.last = now;
        polling.pauses = 0;
        let is_overdue = now.since(polling.first) > self.patience || polling.at_once > MAX_POLLS_AT_ONCE;
        if polling.is_slowed || polling.is_heavy(self.progress) {
            polling.is_slowed |= is_overdue;
            self.last_heavy_poll = Some(now);
        } else if is_overdue {
            // Normal traffic must not dilute a loop that begins later.
            *polling = PollLoop::default();
        }
    }

    /// Notes a service's answer to a request.
    pub(super) fn on_served(&mut self, request: &Message, answer: &Message, now: Time) {
        if answer.header.kind_or_empty() != "read_ok" {
            self.progress += 1;
            return;
        }
        let is_slowed = self.slowed_loop(request).is_some();
        let read = with_room(&mut self.reads).entry(key_of(request)).or_default();
        if read.answer != answer.header.fingerprint {
            *read = RepeatedRead { answer: answer.header.fingerprint, unchanged_since: now, ..RepeatedRead::default() };
            self.progress += 1;
            return;
        }
        with_room(&mut self.answers).insert(answer.id, key_of(request));
        if is_slowed {
            let unchanged_since = read.unchanged_since;
            self.last_slowed = Some(SlowedRead { read: request.clone(), answer: answer.clone(), unchanged_since });
        }
    }

    pub(super) fn on_delivery(&mut self, message: &Message, now: Time) {
        if let Some(read) = self.answers.remove(&message.id).and_then(|key| self.reads.get_mut(&key)) {
            read.answered_at = now;
        }
    }

    /// Returns the loop of this request, if the loop is slowed.
    fn slowed_loop(&self, request: &Message) -> Option<&PollLoop> {
        self.last_heavy_poll?;
        self.reads.get(&key_of(request)).map(|it| &it.current_loop).filter(|it| it.is_slowed)
    }

    /// Keeps a request for later if it belongs to a slowed loop. Returns whether it did.
    pub(crate) fn postpone(&mut self, request: &Message, now: Time) -> bool {
        let Some(polling) = self.slowed_loop(request) else { return false };
        let due = now + (now.since(polling.first) / AGE_PER_DELAY).clamp(MIN_DELAY, MAX_DELAY);
        self.waiting.insert(self.waiting.partition_point(|(other, _)| *other <= due), (due, request.clone()));
        true
    }

    /// Returns when the next postponed poll is due.
    pub(crate) fn due(&self) -> Option<Time> {
        self.waiting.front().map(|(due, _)| *due)
    }

    /// Removes and returns a postponed poll that is due.
    pub(crate) fn take(&mut self, now: Time) -> Option<Message> {
        if self.due()? > now {
            return None;
        }
        self.waiting.pop_front().map(|(_, poll)| poll)
    }

    /// Returns whether a loop is running, however short it is so far.
    pub(crate) fn has_loop(&self, now: Time) -> bool {
        self.last_heavy_poll.is_some_and(|last| now.since(last) <= MAX_DELAY + WINDOW)
    }

    /// Describes a loop that has been slowed and still runs. `zero` is the start of the history.
    pub(crate) fn endless_loop(&self, now: Time, zero: Time) -> Option<String> {
        let SlowedRead { read, answer, unchanged_since } = self.last_slowed.as_ref()?;
        if now.since(self.slowed_loop(read)?.last) > MAX_DELAY + WINDOW {
            return None;
        }
        let Message { src: node, dest: service, .. } = read;
        let (key, since) = (field(read, "key"), unchanged_since.since(zero).as_secs_f64());
        // The body of a message omits its long list.
        let value =
            if answer.array.is_some() { "a list of the same length".to_owned() } else { field(answer, "value") };
        Some(format!(
            "{node} keeps reading {key} from {service} without a pause, and has got {value} since {since:.2} s"
        ))
    }

    /// Returns the remark for a test in which a loop was slowed.
    pub(crate) fn remark(&self) -> Option<String> {
        let Message { src: node, dest: service, .. } = &self.last_slowed.as_ref()?.read;
        Some(format!("to save time, {service} answered slowly while {node} kept repeating one read"))
    }
}

fn field(message: &Message, name: &str) -> String {
    let body: serde_json::Value = serde_json::from_str(&message.body).unwrap_or_default();
    quote(&body[name].to_string())
}
