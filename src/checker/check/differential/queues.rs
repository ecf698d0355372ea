//! Differential test for queue. The oracle tries every message that each indeterminate dequeue may have taken.

use rand::RngExt as _;

use super::generate::{Rng, Service, one_of};
use super::{Verdict, run_differential};
use crate::check::CheckReport as _;
use crate::check::queue::{self, EXACTLY_ONCE};
use crate::edn::Value;
use crate::history::{History, Op, OpKind};

/// The number of distinct messages. It is small, so that clients enqueue some messages several times.
const MESSAGES: i64 = 12;

/// A queue that may lose, repeat or invent messages.
struct Queue {
    messages: Vec<Value>,
    mistakes: f64,
    has_batches: bool,
}

impl Service for Queue {
    fn request(&mut self, _: u64, rng: &mut Rng) -> (&'static str, Value) {
        let f = one_of(rng, &["enqueue", "enqueue", "enqueue", "enqueue", "dequeue", "dequeue", "drain"]);
        (f, if f == "enqueue" { Value::Int(rng.random_range(0..MESSAGES)) } else { Value::Nil })
    }

    fn perform(&mut self, _: u64, f: &str, requested: &Value, rng: &mut Rng) -> (OpKind, Value) {
        if rng.random_bool(self.mistakes) {
            match rng.random_range(0..4) {
                0 => self.messages.push(Value::Int(rng.random_range(0..MESSAGES))),
                1 => self.messages.extend(self.messages.last().cloned()),
                _ => self.messages.clear(),
            }
        }
        let kind = if rng.random_bool(0.75) { OpKind::Ok } else { one_of(rng, &[OpKind::Info, OpKind::Fail]) };
        let happens = kind == OpKind::Ok || kind == OpKind::Info && rng.random_bool(0.5);
        let value = match f {
            "enqueue" if happens => {
                self.messages.insert(0, requested.clone());
                requested.clone()
            }
            "dequeue" if happens && self.has_batches => {
                (0..rng.random_range(0..3)).filter_map(|_| self.messages.pop()).collect()
            }
            "dequeue" if happens => self.messages.pop().unwrap_or_default(),
            "drain" if happens => self.messages.drain(..).collect(),
            _ => requested.clone(),
        };
        (kind, value)
    }
}

/// Returns the fewest messages that remain after each of `dequeues` has taken any one of them. A message is given by
/// the end of the first drain that missed it, and a dequeue by its invocation, which must come earlier.
fn fewest_left(messages: &[u64], dequeues: &[u64]) -> usize {
    let Some((began, others)) = dequeues.split_first() else { return messages.len() };
    let without = |taken: usize| fewest_left(&[&messages[..taken], &messages[taken + 1..]].concat(), others);
    let fewest = (0..messages.len()).filter(|taken| *began < messages[*taken]).map(without).min();
    fewest.unwrap_or_else(|| fewest_left(messages, others))
}

/// Returns whether a message is missing, with the number of lost messages, the unexpected messages and the duplicated
/// messages.
fn oracle(history: &History) -> (bool, (usize, Vec<i64>, Vec<i64>)) {
    let with = |f: &str, kinds: &[OpKind]| -> Vec<(&Op, Option<&Op>)> {
        let kind = |end: Option<&Op>| end.map_or(OpKind::Info, |end| end.kind);
        history.pairs().filter(|(op, end)| op.f == f && kinds.contains(&kind(*end))).collect()
    };
    let mut deliveries: Vec<(i64, u64)> = Vec::new();
    for end in ["dequeue", "drain"].iter().flat_map(|f| with(f, &[OpKind::Ok])).filter_map(|(_, end)| end) {
        let drained = end.value.items().into_iter().flatten().filter_map(|message| message.as_int());
        deliveries.extend(drained.chain(end.value.as_int()).map(|message| (message, end.index)));
    }
    let drains = with("drain", &[OpKind::Ok]);
    let is_calm = |op: &Op| history.ops().iter().all(|other| other.is_client() || other.index < op.index);
    let counts = |op: &Op| is_calm(op) || drains.iter().all(|(other, _)| other.index <= op.index);
    let missed_by = |at: u64| {
        drains.iter().filter(|(op, _)| op.index > at && counts(op)).filter_map(|(_, end)| Some((*end)?.index)).min()
    };
    let mut acknowledged: Vec<_> = with("enqueue", &[OpKind::Ok]).into_iter().filter_map(|(_, end)| end).collect();
    acknowledged.sort_by_key(|end| end.index);
    let mut left: Vec<_> = acknowledged.iter().filter_map(|end| end.value.as_int().zip(missed_by(end.index))).collect();
    for (message, _) in &deliveries {
        if let Some(index) = left.iter().position(|(other, _)| other == message) {
            left.remove(index);
        }
    }
    let is_missing = !left.is_empty();
    let began = |f| with(f, &[OpKind::Info]).iter().map(|(op, _)| op.index).collect::<Vec<_>>();
    let has_batches =
        with("dequeue", &[OpKind::Ok]).iter().any(|(_, end)| end.is_some_and(|it| it.value.items().is_some()));
    let unlimited = [began("drain"), if has_batches { began("dequeue") } else { Vec::new() }].concat();
    let left: Vec<_> = left.into_iter().map(|(_, end)| end).filter(|end| unlimited.iter().all(|it| it > end)).collect();
    let enqueues = with("enqueue", &[OpKind::Ok, OpKind::Info]);
    let enqueues_of = |message: i64| enqueues.iter().filter(move |(op, _)| op.value == Value::Int(message));
    let deliveries_of = |message: i64| deliveries.iter().filter(move |(other, _)| *other == message);
    let is_unexpected = |it: &i64| deliveries_of(*it).any(|(_, at)| enqueues_of(*it).all(|(op, _)| op.index > *at));
    let is_duplicated = |it: &i64| !is_unexpected(it) && deliveries_of(*it).count() > enqueues_of(*it).count();
    let lost = fewest_left(&left, &began("dequeue"));
    (is_missing, (lost, (0..MESSAGES).filter(is_unexpected).collect(), (0..MESSAGES).filter(is_duplicated).collect()))
}

fn sorted<'a>(messages: impl Iterator<Item = &'a Value>) -> Vec<i64> {
    let mut messages: Vec<_> = messages.filter_map(Value::as_int).collect();
    messages.sort_unstable();
    messages
}

#[test]
fn the_queue_checker_agrees_with_the_oracle() {
    let service = |rng: &mut Rng| Queue {
        messages: Vec::new(),
        mistakes: one_of(rng, &[0.05, 0.3]),
        has_batches: rng.random_bool(0.3),
    };
    let judge = |history: &History| {
        let report = queue::check(history, &[EXACTLY_ONCE.to_owned()]).map_err(|error| error.to_string())?;
        let (is_missing, expected) = oracle(history);
        let unexpected = sorted(report.unexpected.iter().map(|it| &it.message));
        let found = (report.lost_count, unexpected, sorted(report.duplicated.iter().map(|(message, _)| message)));
        let is_false_pass = is_missing && report.verdict() == Verdict::True;
        if found != expected
            || is_false_pass
            || (report.verdict() == Verdict::False) == (expected == (0, vec![], vec![]))
        {
            return Err(format!("found {report:#?}, expected {expected:?}"));
        }
        Ok(report.paragraphs().iter().map(|it| it.anomaly).chain([report.verdict().word()]).collect())
    };
    run_differential(24, service, judge, &["valid", "unknown", "lost", "unexpected", "duplicated"]);
}

#[test]
fn a_correct_queue_is_never_invalid() {
    let judge = |history: &History| {
        let report = queue::check(history, &[EXACTLY_ONCE.to_owned()]).map_err(|error| error.to_string())?;
        if report.verdict() == Verdict::False { Err(format!("{report:#?}")) } else { Ok(vec![report.verdict().word()]) }
    };
    run_differential(
        40,
        |rng| Queue { messages: Vec::new(), mistakes: 0.0, has_batches: rng.random_bool(0.3) },
        judge,
        &["valid", "unknown"],
    );
}
