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
            "dequeue" if happens => self.messages.pop().unwrap_or_default(),
            "drain" if happens => self.messages.drain(..).collect(),
            _ => requested.clone(),
        };
        (kind, value)
    }
}

/// Returns the fewest messages that remain after each of `dequeues` dequeues has taken any one of them.
fn fewest_left(messages: &[i64], dequeues: usize) -> usize {
    let without = |taken: usize| fewest_left(&[&messages[..taken], &messages[taken + 1..]].concat(), dequeues - 1);
    if dequeues == 0 { messages.len() } else { (0..messages.len()).map(without).min().unwrap_or_default() }
}

/// Returns the number of lost messages, the unexpected messages and the duplicated messages.
fn oracle(history: &History) -> (usize, Vec<i64>, Vec<i64>) {
    let with = |f: &str, kinds: &[OpKind]| -> Vec<(&Op, Option<&Op>)> {
        let kind = |end: Option<&Op>| end.map_or(OpKind::Info, |end| end.kind);
        history.pairs().filter(|(op, end)| op.f == f && kinds.contains(&kind(*end))).collect()
    };
    let mut deliveries: Vec<(i64, u64)> = Vec::new();
    for end in ["dequeue", "drain"].iter().flat_map(|f| with(f, &[OpKind::Ok])).filter_map(|(_, end)| end) {
        let drained = end.value.items().into_iter().flatten().filter_map(|message| message.as_int());
        deliveries.extend(drained.chain(end.value.as_int()).map(|message| (message, end.index)));
    }
    let drain_began = with("drain", &[OpKind::Ok]).iter().map(|(op, _)| op.index).max().unwrap_or_default();
    let due =
        with("enqueue", &[OpKind::Ok]).into_iter().filter(|(_, end)| end.is_some_and(|it| it.index < drain_began));
    let mut left: Vec<i64> = due.filter_map(|(op, _)| op.value.as_int()).collect();
    for (message, _) in &deliveries {
        if let Some(index) = left.iter().position(|other| other == message) {
            left.remove(index);
        }
    }
    if !with("drain", &[OpKind::Info]).is_empty() {
        left.clear();
    }
    let enqueues = with("enqueue", &[OpKind::Ok, OpKind::Info]);
    let enqueues_of = |message: i64| enqueues.iter().filter(move |(op, _)| op.value == Value::Int(message));
    let deliveries_of = |message: i64| deliveries.iter().filter(move |(other, _)| *other == message);
    let is_unexpected = |it: &i64| deliveries_of(*it).any(|(_, at)| enqueues_of(*it).all(|(op, _)| op.index > *at));
    let is_duplicated = |it: &i64| !is_unexpected(it) && deliveries_of(*it).count() > enqueues_of(*it).count();
    let lost = fewest_left(&left, with("dequeue", &[OpKind::Info]).len());
    (lost, (0..MESSAGES).filter(is_unexpected).collect(), (0..MESSAGES).filter(is_duplicated).collect())
}

fn sorted<'a>(messages: impl Iterator<Item = &'a Value>) -> Vec<i64> {
    let mut messages: Vec<_> = messages.filter_map(Value::as_int).collect();
    messages.sort_unstable();
    messages
}

#[test]
fn the_queue_checker_agrees_with_the_oracle() {
    let service = |rng: &mut Rng| Queue { messages: Vec::new(), mistakes: one_of(rng, &[0.05, 0.3]) };
    let judge = |history: &History| {
        let (report, expected) = (queue::check(history, &[EXACTLY_ONCE.to_owned()]), oracle(history));
        let unexpected = sorted(report.unexpected.iter().map(|it| &it.message));
        let found = (report.lost_count(), unexpected, sorted(report.duplicated.iter().map(|(message, _)| message)));
        if found != expected || (report.verdict() == Verdict::False) == (expected == (0, vec![], vec![])) {
            return Err(format!("found {report:#?}, expected {expected:?}"));
        }
        Ok(report.paragraphs().iter().map(|it| it.anomaly).chain([report.verdict().word()]).collect())
    };
    run_differential(24, service, judge, &["valid", "unknown", "lost", "unexpected", "duplicated"]);
}

#[test]
fn a_correct_queue_is_never_invalid() {
    let judge = |history: &History| {
        let report = queue::check(history, &[EXACTLY_ONCE.to_owned()]);
        if report.verdict() == Verdict::False { Err(format!("{report:#?}")) } else { Ok(vec![report.verdict().word()]) }
    };
    run_differential(40, |_| Queue { messages: Vec::new(), mistakes: 0.0 }, judge, &["valid", "unknown"]);
}
