//! Differential test for the order of a queue. The oracle runs a real queue through every order of the operations.

use std::collections::{HashSet, VecDeque};

use rand::RngExt as _;

use super::generate::{Rng, Service, one_of};
use super::{Verdict, run_differential};
use crate::check::CheckReport as _;
use crate::check::queue::{self, EXACTLY_ONCE, FIFO};
use crate::edn::Value;
use crate::history::{History, Op, OpKind};

/// A queue of unique messages, which may swap, drop or repeat them.
struct Queue {
    messages: VecDeque<Value>,
    count: i64,
    mistakes: f64,
    has_batches: bool,
    repeats: bool,
}

impl Queue {
    fn new(rng: &mut Rng, mistakes: f64, repeats: bool) -> Self {
        Self { messages: VecDeque::new(), count: 0, mistakes, has_batches: rng.random_bool(0.4), repeats }
    }

    fn take(&mut self, rng: &mut Rng) -> Option<Value> {
        let message = self.messages.pop_front()?;
        if self.repeats && rng.random_bool(0.2) {
            self.messages.insert(rng.random_range(0..=self.messages.len()), message.clone());
        }
        Some(message)
    }
}

impl Service for Queue {
    fn request(&mut self, _: u64, rng: &mut Rng) -> (&'static str, Value) {
        let f = one_of(
            rng,
            &["enqueue", "enqueue", "enqueue", "enqueue", "enqueue", "dequeue", "dequeue", "dequeue", "drain"],
        );
        self.count += 1;
        (f, if f == "enqueue" { Value::Int(self.count) } else { Value::Nil })
    }

    fn perform(&mut self, _: u64, f: &str, requested: &Value, rng: &mut Rng) -> (OpKind, Value) {
        if self.messages.len() > 1 && rng.random_bool(self.mistakes) {
            let at = rng.random_range(1..self.messages.len());
            if rng.random_bool(0.7) { self.messages.swap(at - 1, at) } else { drop(self.messages.remove(at - 1)) }
        }
        let kind = if rng.random_bool(0.8) { OpKind::Ok } else { one_of(rng, &[OpKind::Info, OpKind::Fail]) };
        let happens = kind == OpKind::Ok || kind == OpKind::Info && rng.random_bool(0.5);
        let value = match f {
            "enqueue" if happens => {
                self.messages.push_back(requested.clone());
                requested.clone()
            }
            "dequeue" if happens && self.has_batches => (0..2).filter_map(|_| self.take(rng)).collect(),
            "dequeue" if happens => self.take(rng).unwrap_or_default(),
            "drain" if happens => std::iter::from_fn(|| self.take(rng)).collect(),
            _ => requested.clone(),
        };
        (kind, value)
    }
}

#[derive(Clone, Copy)]
enum Step {
    Add(i64),
    Return(i64),
    TakeAny,
}

/// An operation that did not fail. Its steps happen in order, between its invocation and its acknowledgment.
struct Call {
    steps: Vec<Step>,
    invocation: u64,
    acknowledgment: Option<u64>,
}

/// The number of steps that each call has made, the queue, and the sorted messages that have left it.
type State = (Vec<usize>, Vec<i64>, Vec<i64>);

fn calls(history: &History) -> Vec<Call> {
    let is_batch = |op: &Op| op.f == "dequeue" && op.value.items().is_some();
    let has_batches = history.ops().iter().any(is_batch);
    let call = |(op, end): (&Op, Option<&Op>)| {
        let end = end.filter(|end| end.kind == OpKind::Ok);
        let steps = match (op.value.as_int(), end) {
            (Some(message), _) => vec![Step::Add(message)],
            (None, Some(end)) => {
                let listed = end.value.items().into_iter().flatten().filter_map(|it| it.as_int());
                listed.chain(end.value.as_int()).map(Step::Return).collect()
            }
            (None, None) if op.f == "drain" || has_batches => vec![Step::TakeAny; history.ops().len()],
            (None, None) => vec![Step::TakeAny],
        };
        Call { steps, invocation: op.index, acknowledgment: end.map(|end| end.index) }
    };
    history.pairs().filter(|(_, end)| end.is_none_or(|end| end.kind != OpKind::Fail)).map(call).collect()
}

/// Returns whether the remaining steps have a legal order. With `repeats`, a message may return after it has left.
fn has_order(calls: &[Call], repeats: bool, state: &State, tried: &mut HashSet<State>) -> bool {
    let unfinished = || (0..calls.len()).filter(|call| state.0[*call] < calls[*call].steps.len());
    let Some(deadline) = unfinished().filter_map(|call| calls[call].acknowledgment).min() else { return true };
    let after = |call: usize| {
        let (mut made, mut queue, mut gone) = state.clone();
        match calls[call].steps[made[call]] {
            Step::Add(message) => queue.push(message),
            Step::Return(message) if repeats && gone.contains(&message) => {}
            Step::Return(message) if queue.first() != Some(&message) => return None,
            Step::TakeAny if queue.is_empty() => return None,
            Step::Return(_) | Step::TakeAny => gone.push(queue.remove(0)),
        }
        made[call] += 1;
        gone.sort_unstable();
        Some((made, queue, gone))
    };
    let mut next = unfinished().filter(|call| calls[*call].invocation < deadline).filter_map(after);
    tried.insert(state.clone()) && next.any(|state| has_order(calls, repeats, &state, tried))
}

fn models(repeats: bool) -> Vec<String> {
    [FIFO].into_iter().chain((!repeats).then_some(EXACTLY_ONCE)).map(str::to_owned).collect()
}

#[test]
fn the_check_of_the_order_agrees_with_the_oracle() {
    for repeats in [false, true] {
        let judge = |history: &History| {
            let report = queue::check(history, &models(repeats)).map_err(|error| error.to_string())?;
            let calls = calls(history);
            let is_legal = has_order(&calls, repeats, &(vec![0; calls.len()], vec![], vec![]), &mut HashSet::new());
            if is_legal != report.overtaken().is_empty() {
                return Err(format!("found {report:#?}, but the oracle's answer is {is_legal}"));
            }
            Ok(report.paragraphs().iter().map(|it| it.anomaly).chain([report.verdict().word()]).collect())
        };
        run_differential(15, |rng| Queue::new(rng, 0.4, repeats), judge, &["valid", "unknown", "out-of-order"]);
    }
}

#[test]
fn a_correct_fifo_queue_is_never_invalid() {
    for repeats in [false, true] {
        let judge = |history: &History| match queue::check(history, &models(repeats)) {
            Ok(report) if report.verdict() != Verdict::False => Ok(vec![report.verdict().word()]),
            other => Err(format!("{other:#?}")),
        };
        run_differential(80, |rng| Queue::new(rng, 0.0, repeats), judge, &["valid", "unknown"]);
    }
}
