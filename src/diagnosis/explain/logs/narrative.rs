//! Words the anomalies of a log: their titles, and the steps about sends and polls.

use std::collections::HashSet;

use gossip_gloomers_checker::check::kafka::{LogCase, MessagePair};
use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::history::{Op, OpKind};

use super::entries::{PolledEntry, assigned_offset, polled_entries, sent_entries};
use super::index::LogIndex;
use super::polls::{self, Poll};
use crate::evidence::OpTime as _;
use crate::explain::journey::Journey;
use crate::explain::{ExplanationStep, StepFact, sort_by_time};
use crate::words::{list, unquoted};

/// The maximum number of operations listed for one log entry.
const MAX_LISTED: usize = 2;

/// Returns the title of a case that is about these `messages` of the log `key`, or `None` if it is about no entry.
pub(super) fn title(case: &LogCase, key: &Value, messages: &[Value]) -> Option<String> {
    let log = unquoted(key);
    let values = list(messages.iter().map(unquoted));
    let entry = format!("value {values} in log {log}");

    Some(match case {
        LogCase::InconsistentOffsets { offset, .. } => format!("offset {offset} of log {log} holds values {values}"),
        LogCase::Duplicate { offsets, .. } => format!("{entry} was reported at offsets {}", list(offsets)),
        LogCase::LostWrite { max_read: Some(_), .. } => format!("{entry} was lost: polls moved past it"),
        LogCase::LostWrite { max_read: None, .. } => format!("{entry} was lost: no poll returned it"),
        LogCase::AbortedRead { .. } => format!("{entry} was polled although its send failed"),
        LogCase::RealtimeCycle { .. } => format!("{entry} was polled before it was sent"),
        LogCase::PrecommittedRead { .. } => format!("{entry} was polled by the operation that sent it"),
        LogCase::Unseen(_) => format!("{entry} was acknowledged but never polled"),
        LogCase::Sequence(pair) => {
            let [first, second] = pair.values.each_ref().map(unquoted);
            if pair.skipped.is_empty() {
                format!("in log {log}, value {second} followed {first}, although its offset is not higher")
            } else {
                format!("in log {log}, value {second} directly followed {first}, skipping {values}")
            }
        }
        LogCase::CycleExists { .. } | LogCase::EmptyGraph => return None,
    })
}

/// Builds the steps about one log.
pub(super) struct LogNarrator<'a> {
    pub(super) index: &'a LogIndex<'a>,
    pub(super) key: &'a Value,
    /// The path of the first entry that the polls missed, if there is one and it can be traced.
    pub(super) journey: Option<&'a Journey<'a>>,
}

/// A poll that should have returned the entry at `offset`.
#[derive(Clone, Copy)]
struct BlamedPoll<'a> {
    poll: &'a Poll<'a>,
    offset: i64,
}

impl LogNarrator<'_> {
    /// Returns the steps of a case that is about these `messages`.
    pub(super) fn case_steps(&self, case: &LogCase, messages: &[Value]) -> Vec<ExplanationStep> {
        match case {
            LogCase::InconsistentOffsets { offset, values, .. } => {
                let mut steps = Vec::new();
                for value in values {
                    steps.extend(self.send_steps(value));
                    steps.extend(self.poll_steps(value, Some(*offset)));
                }
                steps
            }
            LogCase::Duplicate { value, offsets, .. } => {
                let mut steps = self.send_steps(value);
                steps.extend(offsets.iter().flat_map(|offset| self.poll_steps(value, Some(*offset))));
                steps
            }
            LogCase::AbortedRead { value, reader, .. } => {
                let mut steps = self.send_steps(value);
                steps.push(self.event_step(reader, &format!("A poll returned value {}", unquoted(value))));
                steps
            }
            LogCase::RealtimeCycle { sent, polled, .. } => {
                vec![self.event_step(polled, "The poll completed"), self.event_step(sent, "The send completed")]
            }
            LogCase::PrecommittedRead { op, .. } => vec![self.event_step(op, "The operation completed")],
            LogCase::Sequence(pair) => self.sequence_steps(pair),
            LogCase::LostWrite { value, max_read: Some(furthest_poll), .. } => {
                self.passed_over_steps(value, furthest_poll)
            }
            LogCase::LostWrite { value, max_read: None, .. } => self.unseen_steps(value),
            LogCase::Unseen(_) => messages.iter().flat_map(|message| self.unseen_steps(message)).collect(),
            LogCase::CycleExists { .. } | LogCase::EmptyGraph => Vec::new(),
        }
    }

    fn event_step(&self, op: &Op, event: &str) -> ExplanationStep {
        ExplanationStep::from_op(self.index.evidence, op, |node| format!("{event} on {node}"))
    }

    /// Lists the sends of an entry and the offsets that they were assigned.
    fn send_steps(&self, message: &Value) -> Vec<ExplanationStep> {
        let entry = format!("value {} for log {}", unquoted(message), unquoted(self.key));
        let mut steps = Vec::new();
        for send in self.index.sends(self.key, message).into_iter().take(MAX_LISTED) {
            let op = send.last_entry();
            let verb = match op.kind {
                OpKind::Ok => "acknowledged",
                OpKind::Fail => "rejected",
                OpKind::Info | OpKind::Invoke => "gave no definite reply to",
            };
            steps.push(ExplanationStep::from_op(self.index.evidence, op, |node| {
                match assigned_offset(op, self.key, message) {
                    Some(offset) => format!("{node} {verb} {entry} at offset {offset}"),
                    None => format!("{node} {verb} {entry}"),
                }
            }));
        }
        steps
    }

    fn polled_step(&self, entry: &PolledEntry<'_>) -> ExplanationStep {
        ExplanationStep::from_op(self.index.evidence, entry.op, |node| {
            format!("A poll on {node} returned value {} at offset {}", unquoted(&entry.message), entry.offset)
        })
    }

    /// Lists the first poll on each node that returned a message, at `offset` if that is given. If there is none and
    /// the test ran to its end, says so.
    pub(super) fn poll_steps(&self, message: &Value, offset: Option<i64>) -> Vec<ExplanationStep> {
        let evidence = self.index.evidence;
        let is_wanted =
            |entry: &&PolledEntry<'_>| entry.message == *message && offset.is_none_or(|at| at == entry.offset);
        let mut listed_nodes = HashSet::new();
        let mut steps = Vec::new();
        for entry in self.index.polled(self.key).filter(is_wanted) {
            let is_first_on_node = listed_nodes.insert(evidence.node_of(entry.op));
            if is_first_on_node {
                steps.push(self.polled_step(entry));
            }
            if steps.len() == MAX_LISTED {
                break;
            }
        }

        if steps.is_empty() && !evidence.setting.has_ended_early() {
            steps.push(StepFact::NotPolled { value: unquoted(message), offset }.step());
        }
        steps
    }

    /// Explains operations that skipped entries or went backward: first the skipped entries, and then the operations.
    fn sequence_steps(&self, pair: &MessagePair) -> Vec<ExplanationStep> {
        let mut steps = self.skipped_entry_steps(pair);
        steps.extend(self.pair_operation_steps(pair));
        steps
    }

    /// Shows the sends of the entries between a pair's values, and why the node that skipped them lacked the first.
    fn skipped_entry_steps(&self, pair: &MessagePair) -> Vec<ExplanationStep> {
        let MessagePair { skipped, ops, .. } = pair;
        let mut steps: Vec<_> = skipped.iter().take(MAX_LISTED).flat_map(|message| self.send_steps(message)).collect();

        // Only the first skipped entry is traced. The last operation has the value after the gap.
        if let Some(traced_message) = skipped.first()
            && let Some(skipping_op) = ops.last()
        {
            steps.extend(self.missing_receipt_steps(traced_message, skipping_op));
        }
        steps
    }

    /// Describes a pair's operations in order. The pair's second value is the one out of sequence, and belongs to the
    /// last operation, so only that operation's reply is quoted.
    fn pair_operation_steps(&self, pair: &MessagePair) -> Vec<ExplanationStep> {
        let MessagePair { values: [_, misplaced_value], ops, .. } = pair;
        let Some((last_op, earlier_ops)) = ops.split_last() else { return Vec::new() };

        let mut steps: Vec<_> = earlier_ops.iter().map(|op| self.activity_step(pair, op)).collect();
        // A reply precedes the completion of its operation.
        steps.extend(self.quote_reply(last_op, misplaced_value));
        steps.push(self.activity_step(pair, last_op));
        steps
    }

    /// Says which process ran one of a pair's operations, and what it polled or sent.
    fn activity_step(&self, pair: &MessagePair, op: &Op) -> ExplanationStep {
        let process = op.process.to_value();
        let activity = describe_activity(pair, op);
        ExplanationStep::from_op(self.index.evidence, op, |node| format!("Process {process} on {node} {activity}"))
    }

    /// Shows why a traced message had not reached an operation's node by its completion. Returns no steps if it had.
    fn missing_receipt_steps(&self, message: &Value, completion: &Op) -> Vec<ExplanationStep> {
        let Some(journey) = self.journey else { return Vec::new() };
        let evidence = self.index.evidence;
        let node = evidence.node_of(completion);
        let until_us = completion.time_us();

        if journey.first_receipt(node).is_some_and(|receipt| evidence.us(receipt.time) <= until_us) {
            return Vec::new();
        }
        journey.explain_missing(evidence, node, &value_phrase(message), until_us)
    }

    /// Quotes the reply to a poll around a message that it returned.
    fn quote_reply(&self, completion: &Op, message: &Value) -> Option<ExplanationStep> {
        let poll = self.index.polls(self.key).iter().find(|poll| poll.end.index == completion.index)?;
        let entry = polled_entries(completion).into_iter().find(|it| it.key == *self.key && it.message == *message)?;
        Some(poll.step(self.index.evidence, entry.offset))
    }

    /// Explains an acknowledged entry that no poll returned, although `furthest_poll` moved past it.
    fn passed_over_steps(&self, message: &Value, furthest_poll: &Op) -> Vec<ExplanationStep> {
        // The furthest poll may not have asked for the entry's offset, whereas the blamed poll did.
        let (skipping_poll, omission) = match self.blamed_poll(message) {
            Some(blamed) => (blamed.poll.end, self.blamed_poll_steps(message, blamed)),
            None => (furthest_poll, vec![self.progress_step(furthest_poll, &value_phrase(message))]),
        };
        let replication = self.never_received_steps(message, skipping_poll);
        self.never_polled_steps(message, replication, omission)
    }

    /// Explains an acknowledged entry that no poll returned, where the checker names no poll that moved past it.
    fn unseen_steps(&self, message: &Value) -> Vec<ExplanationStep> {
        let replication = match self.journey {
            Some(journey) => journey.holder_steps(self.index.evidence, &value_phrase(message)),
            None => self.untraceable_steps(),
        };
        let omission = match self.blamed_poll(message) {
            Some(blamed) => self.blamed_poll_steps(message, blamed),
            None => Vec::from_iter(self.last_poll_step()),
        };
        self.never_polled_steps(message, replication, omission)
    }

    /// Assembles the account of an entry that no poll returned. The `replication` steps show how far the entry spread,
    /// and the `omission` steps show a poll that lacked it.
    fn never_polled_steps(
        &self,
        message: &Value,
        replication: Vec<ExplanationStep>,
        omission: Vec<ExplanationStep>,
    ) -> Vec<ExplanationStep> {
        let mut steps = self.send_steps(message);
        steps.extend(self.steps_after_acknowledgment(message));
        steps.extend(replication);
        sort_by_time(&mut steps);

        // The steps about the polls conclude the account, whatever their times.
        steps.extend(omission);
        steps.push(StepFact::InNoPoll { value: unquoted(message), polls: self.index.nonempty_polls }.step());
        steps
    }

    /// Finds the poll that most clearly should have returned an acknowledged entry.
    fn blamed_poll(&self, message: &Value) -> Option<BlamedPoll<'_>> {
        let acknowledgment = self.index.acknowledgment(self.key, message)?;
        let offset = assigned_offset(acknowledgment, self.key, message)?;
        let poll = polls::most_to_blame(self.index.polls(self.key), offset, acknowledgment.time)?;
        Some(BlamedPoll { poll, offset })
    }

    /// Shows what may have erased an acknowledged entry: another value at its offset, or a kill of its node.
    fn steps_after_acknowledgment(&self, message: &Value) -> Vec<ExplanationStep> {
        let evidence = self.index.evidence;
        let Some(acknowledgment) = self.index.acknowledgment(self.key, message) else { return Vec::new() };
        let offset = assigned_offset(acknowledgment, self.key, message);
        let node = evidence.node_of(acknowledgment);

        let mut steps = Vec::new();
        if let Some(rival) = self.index.polled(self.key).find(|it| Some(it.offset) == offset && it.message != *message)
        {
            steps.push(self.polled_step(rival));
        }
        if let Some(kill) = evidence.faults().kill_of(node, acknowledgment.time_us(), i64::MAX) {
            steps.push(ExplanationStep::outage(evidence, kill));
        }
        steps
    }

    /// Shows why an entry never reached the node of a poll. Returns no steps if the entry reached it at any time.
    fn never_received_steps(&self, message: &Value, poll: &Op) -> Vec<ExplanationStep> {
        let Some(journey) = self.journey else { return self.untraceable_steps() };
        let evidence = self.index.evidence;
        let node = evidence.node_of(poll);
        if journey.first_receipt(node).is_some() {
            return Vec::new();
        }
        journey.explain_missing(evidence, node, &value_phrase(message), poll.time_us())
    }

    /// Remarks that entries cannot be recognized in the messages between nodes, if there are any such messages.
    fn untraceable_steps(&self) -> Vec<ExplanationStep> {
        let may_be_replicated = self.index.evidence.has_messages_between_nodes();
        if may_be_replicated { vec![StepFact::LogsNotVisible.step()] } else { Vec::new() }
    }

    /// Quotes a blamed poll, and says that it did not return the message.
    fn blamed_poll_steps(&self, message: &Value, BlamedPoll { poll, offset }: BlamedPoll<'_>) -> Vec<ExplanationStep> {
        let evidence = self.index.evidence;
        let phrase = value_phrase(message);
        let sentence = |node: &str| format!("That poll on {node} did not return {phrase}");
        vec![poll.step(evidence, offset), ExplanationStep::from_op(evidence, poll.end, sentence)]
    }

    /// Quotes the log's last poll, which shows the offset that the clients asked for in the end.
    fn last_poll_step(&self) -> Option<ExplanationStep> {
        let last_poll = self.index.polls(self.key).last()?;
        Some(last_poll.step(self.index.evidence, last_poll.exchange.from))
    }

    /// Says how far a poll got in the log without returning the value that `phrase` refers to.
    fn progress_step(&self, poll: &Op, phrase: &str) -> ExplanationStep {
        let offsets = polled_entries(poll).into_iter().filter(|it| it.key == *self.key).map(|it| it.offset);
        let progress = match offsets.max() {
            Some(offset) => format!("reached offset {offset}"),
            None => "moved on".to_owned(),
        };
        let sentence = |node: &str| format!("A poll on {node} {progress} without returning {phrase}");
        ExplanationStep::from_op(self.index.evidence, poll, sentence)
    }
}

fn value_phrase(message: &Value) -> String {
    format!("value {}", unquoted(message))
}

/// Says what one of a pair's operations polled from the pair's log, or else what it sent to that log.
fn describe_activity(pair: &MessagePair, op: &Op) -> String {
    let MessagePair { key, values: [first_value, _], ops, .. } = pair;
    let polled: Vec<_> = polled_entries(op).into_iter().filter(|entry| entry.key == *key).collect();
    if polled.is_empty() {
        return describe_sends(op, key);
    }

    // A long list is truncated when printed, so if one poll has both values, the list starts at the first of them.
    let has_both_values = ops.len() == 1;
    let start = if has_both_values { polled.iter().position(|entry| entry.message == *first_value) } else { None };
    match start {
        None | Some(0) => format!("polled {}", list_entries(&polled)),
        Some(start) => format!("polled earlier entries, then {}", list_entries(&polled[start..])),
    }
}

/// Describes an operation that polled nothing from the log `key` by the messages that it sent there, if any.
fn describe_sends(op: &Op, key: &Value) -> String {
    let sent: Vec<_> = sent_entries(op).filter(|it| it.key == *key).map(|it| unquoted(&it.message)).collect();
    if sent.is_empty() { "polled nothing from this log".to_owned() } else { format!("sent {}", list(sent)) }
}

fn list_entries(entries: &[PolledEntry<'_>]) -> String {
    list(entries.iter().map(|entry| format!("{} (offset {})", unquoted(&entry.message), entry.offset)))
}
