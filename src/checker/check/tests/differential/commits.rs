//! Differential tests for kafka's committed offsets. The oracle compares every listed offset with every commit. No
//! correct way of storing offsets may cause a false positive.

use std::collections::BTreeMap;

use rand::RngExt as _;

use super::generate::{Rng, Service, generate, one_of};
use super::{integers, run_differential};
use crate::check::kafka::{self, commits};
use crate::check::testing::run;
use crate::edn::Value;
use crate::history::{History, Op, OpKind, Process};

/// The key of the only log.
const KEY: i64 = 9;

/// Clients commit the offsets below this number.
const OFFSET_COUNT: i64 = 5;

/// The offsets of the log's messages. They start at 1 and have a gap, as the protocol allows. No client commits the
/// last one.
const MESSAGES: [i64; 4] = [1, 2, 4, OFFSET_COUNT];

const SUCCESS_RATE: f64 = 0.8;

/// The probability that [`Design::Broken`] mishandles an operation.
const MISTAKE_RATE: f64 = 0.3;

/// How two nodes store the committed offset of one log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Design {
    /// Each node keeps the highest committed offset and receives the other node's commits after a delay.
    Highest,
    /// A shared store keeps the most recently committed offset.
    LastShared,
    /// Each node keeps the most recently committed offset and receives the other node's commits after a delay.
    LastReplicated,
    /// Like [`Self::LastReplicated`], but a node lists the offset after the committed one.
    ListsNext,
    /// A buggy design in which nodes drop commits and list random offsets.
    Broken,
}

/// Two simulated nodes. They return a completion's extra fields as the completion's value, and [`as_recorded`] later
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
        self.held[node] = match self.held[node] {
            Some(held) if self.design == Design::Highest => Some(held.max(offset)),
            _ => Some(offset),
        };
    }

    /// Stores an offset on `node`, and passes it on to the other node.
    fn commit(&mut self, node: usize, offset: i64) {
        let other_node = 1 - node;
        self.store(node, offset);
        if self.design == Design::LastShared {
            self.store(other_node, offset);
        } else {
            self.in_flight[other_node].push(offset);
        }
    }

    /// Delivers a random number of the commits in flight to `node`, oldest first.
    fn receive_commits(&mut self, node: usize, rng: &mut Rng) {
        while !self.in_flight[node].is_empty() && rng.random() {
            let offset = self.in_flight[node].remove(0);
            self.store(node, offset);
        }
    }

    /// Executes an `assign`, which lists the offset that `node` holds, or a random offset if the node `is_buggy`.
    fn assign(&self, node: usize, is_buggy: bool, rng: &mut Rng) -> Value {
        // A wrong offset may lie just below the log, or behind the message that no client commits.
        let mut listed = if is_buggy { Some(rng.random_range(-1..=OFFSET_COUNT + 1)) } else { self.held[node] };
        if self.design == Design::ListsNext {
            listed = listed.map(|offset| offset + 1);
        }
        Value::record([(commits::LISTED, offset_map(listed)), (commits::NODE, Value::count(node))])
    }

    /// Executes a `poll` that tries to commit a random offset. Returns the outcome and a record of that offset.
    ///
    /// If `is_buggy` is set, the node drops the commit even if it acknowledges it. Otherwise, an acknowledged commit
    /// always takes effect, and an unacknowledged one does so half of the time.
    fn poll(&mut self, node: usize, is_buggy: bool, rng: &mut Rng) -> (OpKind, Value) {
        let offset = rng.random_range(0..OFFSET_COUNT);
        let is_acknowledged = rng.random_bool(SUCCESS_RATE);
        let takes_effect = !is_buggy && (is_acknowledged || rng.random());
        if takes_effect {
            self.commit(node, offset);
        }

        // The generator discards the value of an indeterminate operation. Return a failure instead, which `as_recorded`
        // may turn into a timeout.
        let kind = if is_acknowledged { OpKind::Ok } else { OpKind::Fail };
        (kind, Value::record([(commits::ATTEMPTED, offset_map(Some(offset)))]))
    }
}

/// Returns the node that a client talks to.
fn node_of(process: Process) -> usize {
    let Process::Client(id) = process else { panic!("the nemesis talks to no node") };
    usize::from(id % 2 == 1)
}

/// Returns a map from the log's key to its offset, or an empty map if the log has no offset.
fn offset_map(offset: Option<i64>) -> Value {
    match offset {
        Some(offset) => Value::Map(vec![(Value::Int(KEY), Value::Int(offset))]),
        None => Value::Map(Vec::new()),
    }
}

impl Service for Offsets {
    fn request(&mut self, _: u64, rng: &mut Rng) -> (&'static str, Value) {
        (one_of(rng, &["assign", "poll"]), Value::Nil)
    }

    /// Delivers some of the commits in flight to the node, and then executes the request.
    fn perform(&mut self, process: u64, f: &str, _: &Value, rng: &mut Rng) -> (OpKind, Value) {
        let node = node_of(Process::Client(process));
        self.receive_commits(node, rng);

        let is_buggy = self.design == Design::Broken && rng.random_bool(MISTAKE_RATE);
        match f {
            "assign" => (OpKind::Ok, self.assign(node, is_buggy, rng)),
            "poll" => self.poll(node, is_buggy, rng),
            _ => unreachable!("no client requests {f}"),
        }
    }
}

/// Rewrites a generated history into the form that real clients record: the fields that [`Offsets`] returned as a value
/// move to `Op::extra`, and the value becomes the list of requested keys.
///
/// For variety, failures at even indices become timeouts, and a fifth of the `assign` operations request no key. The
/// sends of the [`MESSAGES`] are added at the end.
fn as_recorded(history: &History) -> History {
    let mut recorded = History::default();
    for op in history.ops() {
        let times_out = op.kind == OpKind::Fail && op.index.is_multiple_of(2);
        let asks_for_key = op.f == "assign" && !op.index.is_multiple_of(5);
        recorded.push(Op {
            kind: if times_out { OpKind::Info } else { op.kind },
            value: if asks_for_key { Value::ints(vec![KEY]) } else { Value::Vector(Vec::new()) },
            extra: op.value.entries().unwrap_or_default().to_vec(),
            ..op.clone()
        });
    }
    let sends = MESSAGES.map(|offset| format!("99 ok send [[:send {KEY} [{offset} {offset}]]]"));
    for op in run(&sends).ops() {
        recorded.push(op.clone());
    }
    recorded
}

/// Maps the index of each wrong `assign` to its anomaly.
type AnomalyByIndex = BTreeMap<u64, &'static str>;

fn checked(history: &History) -> AnomalyByIndex {
    let report = kafka::check(history).expect("well formed");
    report.wrong_offsets.iter().map(|wrong| (wrong.index, wrong.anomaly().name())).collect()
}

/// A completed `poll`, which commits an offset, or `assign`, which lists the committed offset.
struct OffsetCall<'a> {
    invocation: &'a Op,
    completion: &'a Op,
}

impl OffsetCall<'_> {
    /// Returns the log's offset in one of the completion's extra fields.
    fn offset(&self, field: &str) -> Option<i64> {
        self.completion.extra(field)?.entry(&Value::Int(KEY))?.as_int()
    }

    /// Returns the offset that an `assign` listed. A missing or negative offset counts as 0.
    fn start_offset(&self) -> i64 {
        self.offset(commits::LISTED).unwrap_or(0).max(0)
    }

    /// Returns whether this call was acknowledged before `other` was invoked.
    fn precedes(&self, other: &Self) -> bool {
        self.completion.kind == OpKind::Ok && self.completion.index < other.invocation.index
    }
}

fn completed_calls<'a>(history: &'a History, f: &str) -> Vec<OffsetCall<'a>> {
    history
        .pairs()
        .filter(|(invocation, _)| invocation.f == f)
        .filter_map(|(invocation, completion)| Some(OffsetCall { invocation, completion: completion? }))
        .collect()
}

/// Returns whether `poll` is known to have used the same node as `assign`. The checker learns which node a process
/// talks to from the process's first `assign`.
fn is_on_same_node(history: &History, poll: &OffsetCall<'_>, assign: &OffsetCall<'_>) -> bool {
    let process = poll.invocation.process;
    let assigns = completed_calls(history, "assign");
    let is_node_known = assigns.iter().any(|it| it.invocation.process == process && it.precedes(poll));
    is_node_known && node_of(process) == node_of(assign.invocation.process)
}

/// Returns whether `poll` may have made a commit that covers the message at `offset` before `assign` ended.
fn covers(poll: &OffsetCall<'_>, offset: i64, assign: &OffsetCall<'_>) -> bool {
    poll.invocation.index < assign.completion.index && poll.offset(commits::ATTEMPTED) >= Some(offset)
}

/// Returns the offsets of the messages that a client skips if it starts where `assign` says.
fn skipped_messages(assign: &OffsetCall<'_>) -> Vec<i64> {
    MESSAGES.into_iter().filter(|offset| *offset < assign.start_offset()).collect()
}

/// Returns the polls whose commit may have led to the offset that `assign` listed.
fn sources<'a>(history: &'a History, assign: &OffsetCall<'_>) -> Vec<OffsetCall<'a>> {
    let mut polls = completed_calls(history, "poll");
    polls.retain(|poll| {
        poll.invocation.index < assign.completion.index
            && poll.offset(commits::ATTEMPTED).is_some_and(|offset| offset <= assign.start_offset())
            && skipped_messages(assign).into_iter().all(|offset| covers(poll, offset, assign))
    });
    polls
}

/// Returns whether `assign` shows that its node forgot the commit made by `poll`.
///
/// That is the case if the node acknowledged the commit and later listed a lower offset. The exception is that a commit
/// of the lower offset may have arrived in between, which legally replaces the higher one.
fn forgets(history: &History, assign: &OffsetCall<'_>, poll: &OffsetCall<'_>) -> bool {
    let is_higher = poll.offset(commits::ATTEMPTED).is_some_and(|offset| offset > assign.start_offset());
    let must_be_visible = poll.precedes(assign) && is_on_same_node(history, poll, assign);
    if !is_higher || !must_be_visible {
        return false;
    }

    let lists_offset = assign.offset(commits::LISTED).is_some();
    let may_replace_commit = |source: &OffsetCall<'_>| {
        // A commit on the other node may arrive at any time, but it cannot explain an empty listing.
        let may_arrive_late = lists_offset && !is_on_same_node(history, source, assign);
        may_arrive_late || !source.precedes(poll)
    };
    !sources(history, assign).iter().any(may_replace_commit)
}

/// Finds each `assign` that skips a message which nobody committed, or that forgets a commit.
fn oracle(history: &History) -> AnomalyByIndex {
    let polls = completed_calls(history, "poll");
    let unfinished_poll =
        history.pairs().find(|(invocation, completion)| invocation.f == "poll" && completion.is_none());

    let mut anomalies = AnomalyByIndex::new();
    for assign in completed_calls(history, "assign") {
        let index = assign.completion.index;
        // A poll without a completion may have committed any offset.
        if unfinished_poll.is_some_and(|(invocation, _)| invocation.index < index) {
            continue;
        }

        let asks_for_key = integers(&assign.completion.value).contains(&KEY);
        let is_uncommitted = |offset| !polls.iter().any(|poll| covers(poll, offset, &assign));
        if skipped_messages(&assign).into_iter().any(is_uncommitted) {
            anomalies.insert(index, "invented-commit");
        } else if asks_for_key && polls.iter().any(|poll| forgets(history, &assign, poll)) {
            anomalies.insert(index, "forgotten-commit");
        }
    }
    anomalies
}

#[test]
fn the_commit_checker_agrees_with_the_oracle() {
    let judge = |history: &History| {
        let history = as_recorded(history);
        let found = checked(&history);
        let expected = oracle(&history);
        if found == expected { Ok(found.into_values().collect()) } else { Err(format!("{found:?}, not {expected:?}")) }
    };
    run_differential(30, |_| Offsets::new(Design::Broken), judge, &["invented-commit", "forgotten-commit"]);
}

#[test]
fn only_nodes_that_drop_or_invent_commits_are_reported() {
    for design in [Design::Highest, Design::LastShared, Design::LastReplicated, Design::ListsNext, Design::Broken] {
        let mut reported_seeds = Vec::new();
        for seed in 0..300 {
            let history = as_recorded(&generate(seed, 60, |_| Offsets::new(design)));
            if !checked(&history).is_empty() {
                reported_seeds.push(seed);
            }
        }

        if design == Design::Broken {
            assert!(reported_seeds.len() > 150, "most seeds should fail, but only {reported_seeds:?} do");
        } else {
            assert!(reported_seeds.is_empty(), "{design:?}: seeds {reported_seeds:?}");
        }
    }
}
