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
/// A loop has stopped if it has had no poll for longer than this, even if it is slowed.
const MAX_SILENCE: Duration = MAX_DELAY.saturating_add(WINDOW);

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
    /// Counts a read that followed a pause. Too many of those in a row end the loop.
    fn add_pause(&mut self) {
        self.pauses += 1;
        if self.pauses > MAX_PAUSES {
            *self = Self::default();
        }
    }

    /// Counts a poll, which starts a new loop unless one is running. `progress` is [`PollWatch::progress`].
    fn add_poll(&mut self, now: Time, progress: usize) {
        let has_lapsed = !self.is_slowed && now.since(self.last) > WINDOW;
        if self.polls == 0 || has_lapsed {
            *self = Self { first: now, progress_before: progress, ..Self::default() };
        }

        self.at_once = if self.last == now { self.at_once + 1 } else { 1 };
        self.polls = self.polls.saturating_add(1);
        self.last = now;
        self.pauses = 0;
    }

    /// Returns whether the loop has run for longer than `patience`, or never will because it stops the virtual clock.
    fn is_overdue(&self, patience: Duration) -> bool {
        self.at_once > MAX_POLLS_AT_ONCE || self.last.since(self.first) > patience
    }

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

    /// Notes a node's request to a service. Slows the request's loop if that is heavy and has gone on for too long.
    pub(super) fn on_call(&mut self, request: &Message, now: Time) {
        // Only a read that has been answered before can be a poll.
        let Some(read) = self.reads.get_mut(&key_of(request)) else { return };
        let polling = &mut read.current_loop;
        if now.since(read.answered_at) >= MAX_GAP {
            // The node paused after the last answer. Counting such reads ends a loop that was really a fast timer.
            polling.add_pause();
            return;
        }
        polling.add_poll(now, self.progress);

        let is_overdue = polling.is_overdue(self.patience);
        // A slowed loop still counts as heavy, although the slow answers have lowered its rate.
        if polling.is_slowed || polling.is_heavy(self.progress) {
            self.last_heavy_poll = Some(now);
            if is_overdue {
                polling.is_slowed = true;
            }
        } else if is_overdue {
            // The count starts again, so that this long, light series cannot hide a heavy loop that begins later.
            *polling = PollLoop::default();
        }
    }

    /// Notes a service's answer to a request. Anything but an unchanged answer to a read counts as progress.
    pub(super) fn on_served(&mut self, request: &Message, answer: &Message, now: Time) {
        if answer.header.kind_or_empty() != "read_ok" {
            self.progress += 1;
            return;
        }

        let read = with_room(&mut self.reads).entry(key_of(request)).or_default();
        if read.answer != answer.header.fingerprint {
            *read = RepeatedRead { answer: answer.header.fingerprint, unchanged_since: now, ..RepeatedRead::default() };
            self.progress += 1;
            return;
        }

        with_room(&mut self.answers).insert(answer.id, key_of(request));
        if read.current_loop.is_slowed {
            let unchanged_since = read.unchanged_since;
            self.last_slowed = Some(SlowedRead { read: request.clone(), answer: answer.clone(), unchanged_since });
        }
    }

    /// Notes when an unchanged answer reaches its node. Ignores any other message.
    pub(super) fn on_delivery(&mut self, message: &Message, now: Time) {
        let Some(key) = self.answers.remove(&message.id) else { return };
        if let Some(read) = self.reads.get_mut(&key) {
            read.answered_at = now;
        }
    }

    /// Returns the loop of this request, if the loop is slowed.
    fn slowed_loop(&self, request: &Message) -> Option<&PollLoop> {
        // Only a heavy loop is ever slowed, so most tests can skip the lookup.
        self.last_heavy_poll?;
        self.reads.get(&key_of(request)).map(|it| &it.current_loop).filter(|it| it.is_slowed)
    }

    /// Keeps a request for later if it belongs to a slowed loop. Returns whether it did.
    pub(crate) fn postpone(&mut self, request: &Message, now: Time) -> bool {
        let Some(polling) = self.slowed_loop(request) else { return false };
        let loop_age = now.since(polling.first);
        let due = now + (loop_age / AGE_PER_DELAY).clamp(MIN_DELAY, MAX_DELAY);
        let index = self.waiting.partition_point(|(other_due, _)| *other_due <= due);
        self.waiting.insert(index, (due, request.clone()));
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
        self.last_heavy_poll.is_some_and(|last| now.since(last) <= MAX_SILENCE)
    }

    /// Describes a loop that has been slowed and still runs. `zero` is the start of the history.
    pub(crate) fn endless_loop(&self, now: Time, zero: Time) -> Option<String> {
        let SlowedRead { read, answer, unchanged_since } = self.last_slowed.as_ref()?;
        let polling = self.slowed_loop(read)?;
        if now.since(polling.last) > MAX_SILENCE {
            return None;
        }

        let Message { src: node, dest: service, .. } = read;
        let key = field(read, "key");
        let since = unchanged_since.since(zero).as_secs_f64();
        // The fingerprint covers only the length of a long list, so its elements may have changed.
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
