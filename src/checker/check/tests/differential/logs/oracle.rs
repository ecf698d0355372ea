//! The definitions of kafka's anomalies. Every function takes the operations in order of completion.

use std::collections::{BTreeMap, BTreeSet};

use super::operations::{BEFORE_FIRST_OFFSET, CompletedOp, KEYS};
use crate::check::kafka::LogAnomaly;
use crate::check::tests::differential::transitive_closure;
use crate::edn::Value;
use crate::history::OpKind;

/// The errors found, each as an anomaly and a description that is identical for the checker and the oracle.
pub(super) type OracleErrors = Vec<(LogAnomaly, String)>;

/// One log, as the clients saw it.
pub(super) struct ObservedLog<'a> {
    ops: &'a [CompletedOp<'a>],
    key: &'a str,
    /// The messages that were reported at each offset.
    by_offset: BTreeMap<i64, BTreeSet<i64>>,
}

impl<'a> ObservedLog<'a> {
    /// Collects the offsets that polls and acknowledged sends reported for `key`.
    pub(super) fn new(ops: &'a [CompletedOp<'a>], key: &'a str) -> Self {
        let mut by_offset: BTreeMap<i64, BTreeSet<i64>> = BTreeMap::new();
        for op in ops {
            for polled in op.polled_from(key) {
                by_offset.entry(polled.offset).or_default().insert(polled.message);
            }
            if let Some(sent) = op.sent_to(key)
                && let Some(offset) = sent.offset
            {
                by_offset.entry(offset).or_default().insert(sent.message);
            }
        }
        Self { ops, key, by_offset }
    }

    /// Returns whether a poll returned a message that no completed operation sent.
    pub(super) fn has_unsent_message(&self) -> bool {
        self.polled_messages().any(|message| !self.ops.iter().any(|op| op.sends(self.key, message)))
    }

    pub(super) fn find_errors(&self, errors: &mut OracleErrors) {
        self.find_offset_conflicts(errors);
        self.find_lost_writes(errors);
        self.find_aborted_reads(errors);
        self.find_unseen(errors);
        self.find_jumps_within_polls(errors);
        self.find_jumps_between_polls(errors);
        self.find_nonmonotonic_sends(errors);
    }

    fn polled_messages(&self) -> impl Iterator<Item = i64> {
        self.ops.iter().flat_map(|op| op.polled_from(self.key)).map(|polled| polled.message)
    }

    /// Returns the messages that were acknowledged but never polled.
    fn unpolled_messages(&self) -> BTreeSet<i64> {
        let polled: BTreeSet<i64> = self.polled_messages().collect();
        let acknowledged = self.ops.iter().filter(|op| op.is(OpKind::Ok)).filter_map(|op| op.sent_to(self.key));
        acknowledged.map(|sent| sent.message).filter(|message| !polled.contains(message)).collect()
    }

    /// Returns the positions of a message in the log, in ascending order. Unlike offsets, positions have no gaps.
    fn positions(&self, message: i64) -> impl Iterator<Item = i64> {
        (0..)
            .zip(self.by_offset.values())
            .filter(move |(_, messages)| messages.contains(&message))
            .map(|(position, _)| position)
    }

    /// Returns the distance between the last occurrences of two messages, if both are in the log.
    fn distance(&self, from: i64, to: i64) -> Option<i64> {
        Some(self.positions(to).last()? - self.positions(from).last()?)
    }

    /// Finds offsets with several messages, and messages with several offsets.
    fn find_offset_conflicts(&self, errors: &mut OracleErrors) {
        for (offset, messages) in &self.by_offset {
            if messages.len() > 1 {
                errors.push((LogAnomaly::InconsistentOffsets, format!("{} {offset} {}", self.key, messages.len())));
            }
        }

        let messages: BTreeSet<i64> = self.by_offset.values().flatten().copied().collect();
        for message in messages {
            if self.positions(message).count() > 1 {
                errors.push((LogAnomaly::Duplicate, format!("{} {message}", self.key)));
            }
        }
    }

    /// Finds acknowledged messages that no poll returned, although a poll got at least as far in the log.
    fn find_lost_writes(&self, errors: &mut OracleErrors) {
        let polled_positions = self.polled_messages().filter_map(|message| self.positions(message).next());
        let Some(furthest_polled) = polled_positions.max() else { return };
        for message in self.unpolled_messages() {
            if self.positions(message).all(|position| position <= furthest_polled) {
                errors.push((LogAnomaly::LostWrite, format!("{} {message}", self.key)));
            }
        }
    }

    /// Finds polled messages whose send failed.
    fn find_aborted_reads(&self, errors: &mut OracleErrors) {
        for message in self.polled_messages() {
            if self.ops.iter().any(|op| op.is(OpKind::Fail) && op.sends(self.key, message)) {
                errors.push((LogAnomaly::AbortedRead, format!("{} {message}", self.key)));
            }
        }
    }

    /// Finds acknowledged messages that no poll returned.
    fn find_unseen(&self, errors: &mut OracleErrors) {
        let key = self.key;
        let mut unseen = self.unpolled_messages();

        // Jepsen quirk: if the last successful operation is the first to poll a log that has no successful send, the
        // messages it polled also count as unseen.
        let successes: Vec<_> = self.ops.iter().filter(|op| op.is(OpKind::Ok) && !op.is_assign()).collect();
        if let Some((last, earlier)) = successes.split_last() {
            let was_used_earlier = earlier.iter().any(|op| op.polled.contains_key(key) || op.sent_to(key).is_some());
            if !was_used_earlier {
                unseen.extend(last.polled_from(key).iter().map(|polled| polled.message));
            }
        }

        errors.extend(unseen.iter().map(|message| (LogAnomaly::Unseen, format!("{key} {message}"))));
    }

    /// Finds messages that are neighbors in a poll, but not in the log.
    fn find_jumps_within_polls(&self, errors: &mut OracleErrors) {
        for op in self.ops {
            let polled = op.polled_from(self.key);
            for (from, to) in polled.iter().zip(polled.iter().skip(1)) {
                let distance = self.distance(from.message, to.message).expect("polled messages are in the log");
                if distance != 1 {
                    let anomaly = if distance > 1 { LogAnomaly::IntPollSkip } else { LogAnomaly::IntNonmonotonicPoll };
                    errors.push((anomaly, format!("{} {distance}", self.key)));
                }
            }
        }
    }

    /// Finds polls that do not continue where the process's previous poll of this log ended.
    fn find_jumps_between_polls(&self, errors: &mut OracleErrors) {
        for op in self.ops {
            let Some(to) = op.polled_from(self.key).first() else { continue };
            let previous_batch = self.predecessors(op).find_map(|earlier| earlier.polled.get(self.key));
            let Some(from) = previous_batch.and_then(|batch| batch.last()) else { continue };

            let distance = self.distance(from.message, to.message).expect("polled messages are in the log");
            if distance != 1 {
                let anomaly = if distance > 1 { LogAnomaly::PollSkip } else { LogAnomaly::NonmonotonicPoll };
                errors.push((anomaly, format!("{} {distance}", self.key)));
            }
        }
    }

    /// Finds messages that do not come after the previous message that their process sent to this log.
    fn find_nonmonotonic_sends(&self, errors: &mut OracleErrors) {
        for op in self.ops.iter().filter(|op| !op.is(OpKind::Fail)) {
            let Some(sent) = op.sent_to(self.key) else { continue };
            let Some(previous) = self.predecessors(op).find_map(|earlier| earlier.sent_to(self.key)) else { continue };
            if let Some(distance) = self.distance(previous.message, sent.message)
                && distance <= 0
            {
                errors.push((LogAnomaly::NonmonotonicSend, format!("{} {distance}", self.key)));
            }
        }
    }

    /// Returns the earlier operations of `op`'s process that did not fail, latest first, back to the last `assign` that
    /// left out this log.
    fn predecessors(&self, op: &CompletedOp<'_>) -> impl Iterator<Item = &'a CompletedOp<'a>> {
        self.ops
            .iter()
            .rev()
            .skip_while(|it| it.completion.index >= op.completion.index)
            .filter(|it| it.completion.process == op.completion.process && !it.is(OpKind::Fail))
            .take_while(|it| !it.unassigns(self.key))
    }
}

/// Returns whether `first` must come before `second`, either in real time or because `second` polled its message.
fn precedes(first: &CompletedOp<'_>, second: &CompletedOp<'_>) -> bool {
    let is_earlier = first.is(OpKind::Ok) && first.completion.index < second.invocation.index;
    let is_polled = first.sent.as_ref().is_some_and(|sent| second.polls(&sent.key, sent.message));
    is_earlier || is_polled
}

/// Reports each strongly connected component of the dependency graph that has a cycle, or that the graph has no edge.
pub(super) fn find_graph_errors(ops: &[CompletedOp<'_>], errors: &mut OracleErrors) {
    let txns: Vec<_> = ops.iter().filter(|op| !op.is_assign()).collect();
    let reaches = transitive_closure(txns.len(), |from, to| precedes(txns[from], txns[to]));
    let has_edge = reaches.iter().any(|row| row.contains(&true));
    if !has_edge {
        errors.push((LogAnomaly::EmptyGraph, String::new()));
    }

    // A component is represented by its first member.
    let share_cycle = |a: usize, b: usize| reaches[a][b] && reaches[b][a];
    for txn in 0..txns.len() {
        let first_member = (0..txns.len()).find(|&other| share_cycle(txn, other));
        if first_member == Some(txn) {
            errors.push((LogAnomaly::RealtimeCycle, String::new()));
            errors.push((LogAnomaly::CycleExists, String::new()));
        }
    }
}

/// Returns the highest offset of `key` that the process of `poll` has polled in its current assignment, up to and
/// including `poll`. Returns `None` if the process does not follow that log.
fn offset_after(ops: &[CompletedOp<'_>], poll: &CompletedOp<'_>, key: &str) -> Option<i64> {
    let mut offset = None;
    for op in ops.iter().take_while(|op| op.completion.index <= poll.completion.index) {
        if op.completion.process != poll.completion.process || !op.is(OpKind::Ok) {
            continue;
        }

        if op.unassigns(key) {
            offset = None;
        } else if op.is_assign() {
            // A log that stays assigned keeps its offset.
            offset = offset.or(Some(BEFORE_FIRST_OFFSET));
        } else if op.completion.f == "poll" {
            offset = offset.max(op.highest_offset(key));
        }
    }
    offset
}

/// Returns the worst lag in nanoseconds: how long an unseen message had been in the log when a poll was invoked.
pub(super) fn worst_lag(ops: &[CompletedOp<'_>]) -> i64 {
    let mut worst = 0;
    for poll in ops.iter().filter(|op| op.completion.f == "poll" && op.is(OpKind::Ok)) {
        for key in KEYS {
            let Some(reached) = offset_after(ops, poll, key) else { continue };
            let first_beyond = ops.iter().find(|op| op.highest_offset(key).is_some_and(|offset| offset > reached));
            if let Some(first_beyond) = first_beyond {
                worst = worst.max(poll.invocation.time - first_beyond.completion.time);
            }
        }
    }
    worst
}

/// Returns the distinct errors of the indeterminate sends and polls. A missing error counts as nil.
pub(super) fn info_causes(ops: &[CompletedOp<'_>]) -> Vec<Value> {
    let mut causes = Vec::new();
    for op in ops.iter().filter(|op| op.is(OpKind::Info) && !op.is_assign()) {
        let cause = op.completion.error.clone().unwrap_or_default();
        if !causes.contains(&cause) {
            causes.push(cause);
        }
    }
    causes
}
