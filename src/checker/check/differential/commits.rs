//! Differential tests for kafka's committed offsets. The oracle compares every listed offset with every commit. No
//! correct way of storing offsets may cause a false positive.

use std::collections::BTreeMap;

use rand::RngExt as _;

use super::generate::{Rng, Service, generate, one_of};
use super::run_differential;
use crate::check::kafka::{self, commits};
use crate::edn::Value;
use crate::history::{History, Op, OpKind, Process};

/// How two nodes store the committed offset of one log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Design {
    /// Each node keeps the highest committed offset and receives the other node's commits after a delay.
    Highest,
    /// A shared store keeps the most recently committed offset.
    LastShared,
    /// Each node keeps the most recently committed offset and receives the other node's commits after a delay.
    LastReplicated,
    /// A buggy design in which nodes drop commits and list random offsets.
    Broken,
}

/// Two simulated nodes. They return a completion's extra fields as the completion's value, and [`with_fields`] later
/// moves those fields to `Op::extra`.
struct Offsets {
    design: Design,
    held: [Option<i64>; 2],
    /// The commits in flight to each node.
    in_flight: [Vec<i64>; 2],
}

impl Offsets {
    const fn new(design: Design) -> Self {
        Self { design, held: [None; 2], in_flight: [Vec::new(), Vec::new()] }
    }

    fn store(&mut self, node: usize, offset: i64) {
        let kept = self.held[node].filter(|_| self.design == Design::Highest);
        self.held[node] = kept.max(Some(offset));
    }
}

fn of_key(offset: Option<i64>) -> Value {
    Value::Map(offset.map(|offset| (Value::Int(9), Value::Int(offset))).into_iter().collect())
}

impl Service for Offsets {
    fn request(&mut self, _: u64, rng: &mut Rng) -> (&'static str, Value) {
        (one_of(rng, &["assign", "poll"]), Value::Nil)
    }

    fn perform(&mut self, process: u64, f: &str, _: &Value, rng: &mut Rng) -> (OpKind, Value) {
        let node = usize::from(process % 2 == 1);
        while !self.in_flight[node].is_empty() && rng.random() {
            let offset = self.in_flight[node].remove(0);
            self.store(node, offset);
        }
        let is_buggy = self.design == Design::Broken && rng.random_bool(0.3);
        if f == "assign" {
            let listed = if is_buggy { Some(rng.random_range(-1..6)) } else { self.held[node] };
            return (
                OpKind::Ok,
                Value::record([(commits::LISTED, of_key(listed)), (commits::NODE, Value::count(node))]),
            );
        }
        let (offset, is_acknowledged) = (rng.random_range(0..5), rng.random_bool(0.8));
        if !is_buggy && (is_acknowledged || rng.random()) {
            self.store(node, offset);
            if self.design == Design::LastShared {
                self.store(1 - node, offset);
            } else {
                self.in_flight[1 - node].push(offset);
            }
        }
        // The generator discards the value of an indeterminate operation. Return a failure instead, which `with_fields`
        // may turn into a timeout.
        let kind = if is_acknowledged { OpKind::Ok } else { OpKind::Fail };
        (kind, Value::record([(commits::ATTEMPTED, of_key(Some(offset)))]))
    }
}

/// Rewrites a history into the form that real clients record. Failures at even indices become timeouts, and some
/// `assign` operations do not ask for the key that the node lists.
fn with_fields(history: &History) -> History {
    let asks_for_key = |op: &Op| op.f == "assign" && !op.index.is_multiple_of(5);
    let recorded = |op: &Op| Op {
        kind: if op.kind == OpKind::Fail && op.index.is_multiple_of(2) { OpKind::Info } else { op.kind },
        value: if asks_for_key(op) { Value::ints(vec![9]) } else { Value::Vector(Vec::new()) },
        extra: op.value.entries().unwrap_or_default().to_vec(),
        ..op.clone()
    };
    history.ops().iter().map(recorded).collect()
}

/// Maps the index of each wrong `assign` to its anomaly.
type AnomalyByIndex = BTreeMap<u64, &'static str>;

fn checked(history: &History) -> AnomalyByIndex {
    let report = kafka::check(history).expect("well formed");
    report.wrong_offsets.iter().map(|wrong| (wrong.index, wrong.anomaly().name())).collect()
}

fn oracle(history: &History) -> AnomalyByIndex {
    let offset = |op: &Op, field| op.extra(field)?.entry(&Value::Int(9))?.as_int();
    let pairs =
        |f: &'static str| history.pairs().filter_map(move |(begin, end)| Some((begin, end.filter(|_| begin.f == f)?)));
    // The checker learns which node a process talks to from the process's first `assign`.
    let is_local = |poll: &Op, list: &Op| {
        let parity = |op: &Op| if let Process::Client(process) = op.process { process % 2 } else { 2 };
        parity(poll) == parity(list)
            && pairs("assign").any(|(_, it)| it.process == poll.process && it.index < poll.index)
    };
    let anomaly = |(requested, list): (&Op, &Op)| {
        if history.pairs().any(|(begin, end)| begin.f == "poll" && end.is_none() && begin.index < list.index) {
            return None;
        }
        let listed = offset(list, commits::LISTED);
        let seen = listed.unwrap_or(0).max(0);
        let sources = || {
            pairs("poll")
                .filter(|(begin, end)| begin.index < list.index && offset(end, commits::ATTEMPTED) == Some(seen))
        };
        if seen > 0 && sources().count() == 0 {
            return Some((list.index, "invented-commit"));
        }
        let has_asked_for_key = list.value.items().into_iter().flatten().next().is_some();
        if !has_asked_for_key {
            return None;
        }
        let is_forgotten = |(begin, end): (&Op, &Op)| {
            let is_older = |(_, source): (&Op, &Op)| {
                source.kind == OpKind::Ok && source.index < begin.index && (listed.is_none() || is_local(source, list))
            };
            let is_known = end.kind == OpKind::Ok && end.index < requested.index && is_local(end, list);
            is_known && offset(end, commits::ATTEMPTED) > Some(seen) && sources().all(is_older)
        };
        pairs("poll").any(is_forgotten).then_some((list.index, "forgotten-commit"))
    };
    pairs("assign").filter_map(anomaly).collect()
}

#[test]
fn the_commit_checker_agrees_with_the_oracle() {
    let judge = |history: &History| {
        let history = with_fields(history);
        let (found, expected) = (checked(&history), oracle(&history));
        if found == expected { Ok(found.into_values().collect()) } else { Err(format!("{found:?}, not {expected:?}")) }
    };
    run_differential(30, |_| Offsets::new(Design::Broken), judge, &["invented-commit", "forgotten-commit"]);
}

#[test]
fn only_nodes_that_drop_or_invent_commits_are_reported() {
    for design in [Design::Highest, Design::LastShared, Design::LastReplicated, Design::Broken] {
        let is_reported =
            |seed: &u64| !checked(&with_fields(&generate(*seed, 60, |_| Offsets::new(design)))).is_empty();
        let reported: Vec<u64> = (0..300).filter(is_reported).collect();
        let is_right = if design == Design::Broken { reported.len() > 150 } else { reported.is_empty() };
        assert!(is_right, "{design:?}: seeds {reported:?}");
    }
}
