//! Differential test for the order of a queue. The oracle runs a real queue through every order of the operations.

use std::collections::{BTreeSet, HashSet, VecDeque};

use rand::RngExt as _;

use super::calls::{PossibleCall, may_take_batches, possible_calls};
use super::generate::{Rng, Service, completion_kind, takes_effect, weighted};
use super::{Agreement, coverage_labels, integers, require_not_invalid, run_differential};
use crate::check::queue::{self, EXACTLY_ONCE, FIFO};
use crate::edn::Value;
use crate::history::{History, OpKind};

const SUCCESS_RATE: f64 = 0.8;
const REPEAT_RATE: f64 = 0.2;
const BATCH_SIZE: usize = 2;

/// A queue of unique messages, which may swap, drop or repeat them.
struct Queue {
    messages: VecDeque<Value>,
    request_count: i64,
    mistake_rate: f64,
    has_batches: bool,
    may_repeat: bool,
}

impl Queue {
    fn new(rng: &mut Rng, mistake_rate: f64, may_repeat: bool) -> Self {
        Self {
            messages: VecDeque::new(),
            request_count: 0,
            mistake_rate,
            has_batches: rng.random_bool(0.4),
            may_repeat,
        }
    }

    /// Removes the first message. A queue that may repeat messages sometimes keeps a copy at a random position.
    fn take(&mut self, rng: &mut Rng) -> Option<Value> {
        let message = self.messages.pop_front()?;
        if self.may_repeat && rng.random_bool(REPEAT_RATE) {
            self.messages.insert(rng.random_range(0..=self.messages.len()), message.clone());
        }
        Some(message)
    }

    /// Swaps a random message with the next one, or drops it. The queue must hold at least two messages.
    fn make_mistake(&mut self, rng: &mut Rng) {
        let index = rng.random_range(0..self.messages.len() - 1);
        let swaps = rng.random_bool(0.7);
        if swaps {
            self.messages.swap(index, index + 1);
        } else {
            self.messages.remove(index);
        }
    }
}

impl Service for Queue {
    fn request(&mut self, _: u64, rng: &mut Rng) -> (&'static str, Value) {
        self.request_count += 1;
        let f = weighted(rng, &[("enqueue", 5), ("dequeue", 3), ("drain", 1)]);
        let value = if f == "enqueue" { Value::Int(self.request_count) } else { Value::Nil };
        (f, value)
    }

    fn perform(&mut self, _: u64, f: &str, requested: &Value, rng: &mut Rng) -> (OpKind, Value) {
        if self.messages.len() > 1 && rng.random_bool(self.mistake_rate) {
            self.make_mistake(rng);
        }
        let kind = completion_kind(rng, SUCCESS_RATE);
        if !takes_effect(rng, kind) {
            return (kind, requested.clone());
        }

        let value = match f {
            "enqueue" => {
                self.messages.push_back(requested.clone());
                requested.clone()
            }
            "dequeue" if self.has_batches => (0..BATCH_SIZE).filter_map(|_| self.take(rng)).collect(),
            "dequeue" => self.take(rng).unwrap_or_default(),
            "drain" => std::iter::from_fn(|| self.take(rng)).collect(),
            _ => unreachable!("a queue has no operation {f}"),
        };
        (kind, value)
    }
}

#[derive(Clone, Copy)]
enum Step {
    Add(i64),
    Return(i64),
    /// An indeterminate dequeue takes the first message, whichever it is.
    TakeAny,
}

/// An operation that did not fail. Its steps happen in order, between its invocation and its acknowledgment.
struct Call {
    steps: Vec<Step>,
    invoked_at: u64,
    acknowledged_at: Option<u64>,
}

/// Splits each operation that did not fail into steps of one message.
fn calls(history: &History) -> Vec<Call> {
    let max_messages = history.ops().len();
    let allows_batches = may_take_batches(history);

    let mut calls = Vec::new();
    for PossibleCall { invocation, acknowledgment } in possible_calls(history) {
        let steps = if invocation.f == "enqueue" {
            vec![Step::Add(invocation.value.as_int().expect("a message"))]
        } else if let Some(reply) = acknowledgment {
            integers(&reply.value).into_iter().map(Step::Return).collect()
        } else if invocation.f == "drain" || allows_batches {
            // Without a reply, any number of messages may have been taken.
            vec![Step::TakeAny; max_messages]
        } else {
            vec![Step::TakeAny]
        };

        calls.push(Call { steps, invoked_at: invocation.index, acknowledged_at: acknowledgment.map(|op| op.index) });
    }
    calls
}

/// The state of a correct queue after some steps.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
struct FifoState {
    /// The number of steps that each call has made.
    steps_made: Vec<usize>,
    queue: VecDeque<i64>,
    dequeued: BTreeSet<i64>,
}

/// A depth-first search for a legal order of the calls' steps.
struct FifoSearch {
    calls: Vec<Call>,
    /// Whether a message may be returned again after it has left the queue.
    may_repeat: bool,
    visited: HashSet<FifoState>,
}

impl FifoSearch {
    /// Returns whether the remaining steps of all acknowledged calls can run in a legal FIFO order, starting from
    /// `state`. Unacknowledged calls may stop after any step. The search is depth-first, and adds the states that it
    /// tries to `visited`.
    fn has_order(&mut self, state: &FifoState) -> bool {
        let unfinished: Vec<usize> =
            (0..self.calls.len()).filter(|&index| state.steps_made[index] < self.calls[index].steps.len()).collect();
        // The call that moves next must have been invoked before any unfinished call was acknowledged.
        let Some(deadline) = unfinished.iter().filter_map(|&index| self.calls[index].acknowledged_at).min() else {
            return true;
        };
        // A success ends the search, so a state that comes up again has already failed.
        let is_new = self.visited.insert(state.clone());
        if !is_new {
            return false;
        }

        for index in unfinished {
            if self.calls[index].invoked_at < deadline
                && let Some(next) = self.after_step(state, index)
                && self.has_order(&next)
            {
                return true;
            }
        }
        false
    }

    /// Returns the state after the next step of a call, or `None` if that step is illegal.
    fn after_step(&self, state: &FifoState, call_index: usize) -> Option<FifoState> {
        let step = self.calls[call_index].steps[state.steps_made[call_index]];
        let mut next = state.clone();
        next.steps_made[call_index] += 1;

        match step {
            Step::Add(message) => next.queue.push_back(message),
            Step::TakeAny => {
                let first = next.queue.pop_front()?;
                next.dequeued.insert(first);
            }
            Step::Return(message) => {
                // A repeated delivery leaves the queue as it is. Any other must return the first message.
                let is_repeated = self.may_repeat && state.dequeued.contains(&message);
                if !is_repeated {
                    let first = next.queue.pop_front()?;
                    if first != message {
                        return None;
                    }
                    next.dequeued.insert(first);
                }
            }
        }
        Some(next)
    }
}

fn models(may_repeat: bool) -> Vec<String> {
    if may_repeat { vec![FIFO.to_owned()] } else { vec![FIFO.to_owned(), EXACTLY_ONCE.to_owned()] }
}

/// Requires the checker to report an overtaken message if and only if the operations have no legal order.
fn judge(history: &History, may_repeat: bool) -> Agreement {
    let mut search = FifoSearch { calls: calls(history), may_repeat, visited: HashSet::new() };
    let start = FifoState { steps_made: vec![0; search.calls.len()], ..FifoState::default() };
    let is_legal = search.has_order(&start);

    let report = queue::check(history, &models(may_repeat)).map_err(|error| error.to_string())?;
    if is_legal != report.overtaken().is_empty() {
        return Err(format!("found {report:#?}, but the oracle's answer is {is_legal}"));
    }
    Ok(coverage_labels(&report))
}

#[test]
fn the_check_of_the_order_agrees_with_the_oracle() {
    for may_repeat in [false, true] {
        let faulty_queue = |rng: &mut Rng| Queue::new(rng, 0.4, may_repeat);
        run_differential(15, faulty_queue, |history| judge(history, may_repeat), &["valid", "unknown", "out-of-order"]);
    }
}

#[test]
fn a_correct_fifo_queue_is_never_invalid() {
    for may_repeat in [false, true] {
        let judge = |history: &History| require_not_invalid(queue::check(history, &models(may_repeat)));
        run_differential(80, |rng| Queue::new(rng, 0.0, may_repeat), judge, &["valid", "unknown"]);
    }
}
