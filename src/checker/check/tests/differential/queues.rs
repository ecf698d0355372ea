//! Differential test for queue. The oracle tries every message that each indeterminate dequeue may have taken.

use rand::RngExt as _;

use super::calls::{PossibleCall, acknowledgments, entries, may_take_batches, possible_calls};
use super::generate::{Rng, Service, completion_kind, one_of, takes_effect, weighted};
use super::{Agreement, Verdict, coverage_labels, integers, require_not_invalid, run_differential, without};
use crate::check::CheckReport as _;
use crate::check::queue::{self, EXACTLY_ONCE};
use crate::edn::Value;
use crate::history::{History, OpKind};

/// The number of distinct messages. It is small, so that clients enqueue some messages several times.
const MESSAGES: i64 = 12;

const SUCCESS_RATE: f64 = 0.75;
const MAX_BATCH_SIZE: u32 = 2;

/// A queue that may lose, repeat or invent messages.
struct Queue {
    /// The messages, newest first.
    messages: Vec<Value>,
    mistake_rate: f64,
    has_batches: bool,
}

impl Queue {
    /// Invents a message, repeats the oldest one, or loses all messages.
    fn make_mistake(&mut self, rng: &mut Rng) {
        match rng.random_range(0..4) {
            0 => self.messages.push(Value::Int(rng.random_range(0..MESSAGES))),
            1 => self.messages.extend(self.messages.last().cloned()),
            _ => self.messages.clear(),
        }
    }
}

impl Service for Queue {
    fn request(&mut self, _: u64, rng: &mut Rng) -> (&'static str, Value) {
        let f = weighted(rng, &[("enqueue", 4), ("dequeue", 2), ("drain", 1)]);
        let value = if f == "enqueue" { Value::Int(rng.random_range(0..MESSAGES)) } else { Value::Nil };
        (f, value)
    }

    fn perform(&mut self, _: u64, f: &str, requested: &Value, rng: &mut Rng) -> (OpKind, Value) {
        if rng.random_bool(self.mistake_rate) {
            self.make_mistake(rng);
        }
        let kind = completion_kind(rng, SUCCESS_RATE);
        if !takes_effect(rng, kind) {
            return (kind, requested.clone());
        }

        let value = match f {
            "enqueue" => {
                self.messages.insert(0, requested.clone());
                requested.clone()
            }
            "dequeue" if self.has_batches => {
                let batch_size = rng.random_range(0..=MAX_BATCH_SIZE);
                (0..batch_size).filter_map(|_| self.messages.pop()).collect()
            }
            "dequeue" => self.messages.pop().unwrap_or_default(),
            "drain" => self.messages.drain(..).collect(),
            _ => unreachable!("a queue has no operation {f}"),
        };
        (kind, value)
    }
}

/// The errors on which the checker and the oracle must agree. The messages are sorted.
#[derive(Debug, Default, PartialEq)]
struct QueueErrors {
    lost_count: usize,
    unexpected: Vec<i64>,
    duplicated: Vec<i64>,
}

/// Returns the history index of each completion that delivered `message`, once for every copy.
fn deliveries(history: &History, message: i64) -> Vec<u64> {
    let mut indices = Vec::new();
    for reply in entries(history, OpKind::Ok).filter(|op| op.f != "enqueue") {
        for delivered in integers(&reply.value) {
            if delivered == message {
                indices.push(reply.index);
            }
        }
    }
    indices
}

/// Returns the enqueues of `message` that did not fail.
fn enqueues(history: &History, message: i64) -> Vec<PossibleCall<'_>> {
    let mut calls = possible_calls(history);
    calls.retain(|call| call.is("enqueue") && call.invocation.value == Value::Int(message));
    calls
}

/// Returns the history index by which a message that was acknowledged at `enqueued_at` must have been delivered: the
/// earliest completion of a drain that began later.
///
/// Returns `None` if no conclusive drain began later. The message may then still be in the queue.
fn delivery_deadline(history: &History, enqueued_at: u64) -> Option<u64> {
    let mut drains = possible_calls(history);
    drains.retain(|call| call.is("drain") && call.acknowledgment.is_some());

    // A fault may hide messages from a drain, so only the last drain and those after the last fault count.
    let last_drain_start = drains.last()?.invocation.index;
    let last_fault = history.ops().iter().rfind(|op| !op.is_client());
    let is_conclusive = |start: u64| start == last_drain_start || last_fault.is_none_or(|fault| fault.index < start);

    drains
        .iter()
        .filter(|drain| drain.invocation.index > enqueued_at && is_conclusive(drain.invocation.index))
        .filter_map(PossibleCall::acknowledged_at)
        .min()
}

/// Returns the [deadline](delivery_deadline) of each copy of a message that was due but never delivered.
fn missed_deadlines(history: &History) -> Vec<u64> {
    let mut missed = Vec::new();
    for message in 0..MESSAGES {
        let acknowledged = acknowledgments(&enqueues(history, message));
        let deadlines = acknowledged.into_iter().filter_map(|enqueued_at| delivery_deadline(history, enqueued_at));
        // A message can be enqueued several times. If it was delivered n times, its n oldest copies count as delivered.
        missed.extend(deadlines.skip(deliveries(history, message).len()));
    }
    missed
}

/// Returns the number of messages that were certainly lost.
///
/// A message that missed its delivery deadline is not lost if a call without a reply may have taken it. Such a call
/// must start before the deadline. A plain dequeue takes at most one message, while a drain or a batched dequeue takes
/// any number.
fn lost_count(history: &History) -> usize {
    let allows_batches = may_take_batches(history);
    let mut deadlines = missed_deadlines(history);
    let mut dequeue_starts = Vec::new();

    for call in possible_calls(history) {
        if call.is("enqueue") || call.acknowledgment.is_some() {
            continue;
        }
        if call.is("drain") || allows_batches {
            // This call may have taken every message that was not yet overdue.
            deadlines.retain(|&deadline| deadline < call.invocation.index);
        } else {
            dequeue_starts.push(call.invocation.index);
        }
    }
    fewest_left(&deadlines, &dequeue_starts)
}

/// Tries every way of matching dequeues to messages, and returns the smallest number of messages left unmatched.
///
/// `deadlines` has one history index per message, and `dequeue_starts` has one per dequeue. A dequeue can take one
/// message, provided that it starts before that message's deadline.
fn fewest_left(deadlines: &[u64], dequeue_starts: &[u64]) -> usize {
    let Some((&start, other_starts)) = dequeue_starts.split_first() else { return deadlines.len() };
    let takeable = (0..deadlines.len()).filter(|&index| start < deadlines[index]);
    let after_taking_one = takeable.map(|index| fewest_left(&without(deadlines, index), other_starts)).min();
    after_taking_one.unwrap_or_else(|| fewest_left(deadlines, other_starts))
}

/// Finds the messages that were lost, delivered before any enqueue, or delivered more often than enqueued.
fn oracle(history: &History) -> QueueErrors {
    let mut errors = QueueErrors { lost_count: lost_count(history), ..QueueErrors::default() };
    for message in 0..MESSAGES {
        let enqueues = enqueues(history, message);
        let deliveries = deliveries(history, message);
        let Some(&first_delivery) = deliveries.first() else { continue };

        if enqueues.iter().all(|enqueue| enqueue.invocation.index > first_delivery) {
            errors.unexpected.push(message);
        } else if deliveries.len() > enqueues.len() {
            errors.duplicated.push(message);
        }
    }
    errors
}

fn sorted<'a>(messages: impl Iterator<Item = &'a Value>) -> Vec<i64> {
    let mut messages: Vec<_> = messages.filter_map(Value::as_int).collect();
    messages.sort_unstable();
    messages
}

/// Compares the checker's errors and verdict with the oracle's.
fn judge(history: &History) -> Agreement {
    let report = queue::check(history, &[EXACTLY_ONCE.to_owned()]).map_err(|error| error.to_string())?;
    let found = QueueErrors {
        lost_count: report.lost_count,
        unexpected: sorted(report.unexpected.iter().map(|it| &it.message)),
        duplicated: sorted(report.duplicated.iter().map(|it| &it.message)),
    };

    let expected = oracle(history);
    let has_errors = expected != QueueErrors::default();
    let is_verdict_right = match report.verdict() {
        Verdict::False => has_errors,
        Verdict::Unknown => !has_errors,
        // A missing message rules out a valid verdict, even if an indeterminate call may have taken it.
        Verdict::True => !has_errors && missed_deadlines(history).is_empty(),
    };

    if found != expected || !is_verdict_right {
        return Err(format!("found {report:#?}, expected {expected:?}"));
    }
    Ok(coverage_labels(&report))
}

#[test]
fn the_queue_checker_agrees_with_the_oracle() {
    let service = |rng: &mut Rng| Queue {
        messages: Vec::new(),
        mistake_rate: one_of(rng, &[0.05, 0.3]),
        has_batches: rng.random_bool(0.3),
    };
    run_differential(24, service, judge, &["valid", "unknown", "lost", "unexpected", "duplicated"]);
}

#[test]
fn a_correct_queue_is_never_invalid() {
    let service = |rng: &mut Rng| Queue { messages: Vec::new(), mistake_rate: 0.0, has_batches: rng.random_bool(0.3) };
    let judge = |history: &History| require_not_invalid(queue::check(history, &[EXACTLY_ONCE.to_owned()]));
    run_differential(40, service, judge, &["valid", "unknown"]);
}
