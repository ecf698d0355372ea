//! Explains why a node lacks a value: it never received the value, or forgot it.

use gossip_gloomers_runtime::time::Duration;
use gossip_gloomers_simulator::network::{Fate, MessageRecord};

use super::{FirstReceipt, Journey};
use crate::evidence::Evidence;
use crate::evidence::faults::{Outage, OutageKind, PartitionSpan};
use crate::explain::requests::describe_fate;
use crate::explain::{Claim, ExplanationStep, StepFact};
use crate::words::{counted, list, seconds, subject_and_verb, times};

/// The shortest gap in socket traffic that is reported. It is longer than typical heartbeat intervals.
const MIN_SILENCE: Duration = Duration::from_secs(1);

/// The maximum number of steps about undelivered messages.
const MAX_GROUPS: usize = 4;

impl<'a> Journey<'a> {
    /// Returns the messages with the value that were sent to a node, in send order.
    fn carriers_to(&self, node: &str) -> impl DoubleEndedIterator<Item = &'a MessageRecord> {
        self.carriers.iter().copied().filter(move |record| &*record.dest == node)
    }

    /// Explains why a node had not received the value by `until_us`. `phrase` refers to the value.
    pub(in crate::explain) fn explain_missing(
        &self,
        evidence: &Evidence<'_>,
        node: &str,
        phrase: &str,
        until_us: i64,
    ) -> Vec<ExplanationStep> {
        let has_failed = |record: &&MessageRecord| evidence.us(record.sent) <= until_us && !record.has_arrived();
        if let Some(last_attempt) = self.carriers_to(node).rfind(has_failed) {
            let mut steps = undelivered_steps(evidence, self.carriers_to(node).filter(has_failed), phrase);
            steps.push(self.step_after_failure(evidence, last_attempt));
            return steps;
        }

        // No message to this node failed, so show how far the value got, and where it stopped.
        let mut steps = self.holder_steps(evidence, phrase);
        let to_unreached = self.carriers.iter().copied().filter(|record| self.first_receipt(&record.dest).is_none());
        steps.extend(undelivered_steps(evidence, to_unreached.filter(has_failed), phrase));
        steps.push(self.step_without_failure(evidence, node));
        steps
    }

    /// Says why a node lacked the value although no message to it failed: a copy came too late, or none is recorded.
    fn step_without_failure(&self, evidence: &Evidence<'_>, node: &str) -> ExplanationStep {
        if let Some(late) = self.carriers_to(node).next() {
            too_late_step(evidence, late)
        } else if evidence.has_socket_data() {
            self.socket_silence_step(evidence, node).unwrap_or_else(|| StepFact::OwnSockets.step())
        } else {
            self.never_sent_step(evidence, node)
        }
    }

    /// Says what followed the last failed attempt to send the value to a node: a copy that came too late, or nothing.
    fn step_after_failure(&self, evidence: &Evidence<'_>, attempt: &MessageRecord) -> ExplanationStep {
        let node = &*attempt.dest;
        let is_retry = |record: &MessageRecord| (record.sent, record.id) > (attempt.sent, attempt.id);
        if let Some(late) = self.carriers_to(node).find(|it| is_retry(it) || it.has_arrived()) {
            return too_late_step(evidence, late);
        }

        let sent_us = evidence.us(attempt.sent);
        let healed_us = dropping_partition(evidence, attempt).and_then(|partition| partition.to_us);
        let when = if healed_us.is_some() { " after the partition healed" } else { "" };
        let sentence = format!("The value was never resent to {node}{when}.");
        self.not_sent_step(evidence, node, sent_us, sentence).at(healed_us.unwrap_or(sent_us))
    }

    /// Returns when the partition that dropped the last attempt healed, given the step from `step_after_failure`. That
    /// step has the time of the healing if there was one, and otherwise the time of the attempt.
    pub(in crate::explain) fn healing_time_us(not_sent_step: &ExplanationStep, last_attempt_us: i64) -> Option<i64> {
        not_sent_step.time_us.filter(|us| *us > last_attempt_us)
    }

    /// Says which nodes the value reached, and that none of them sent it to `node`.
    fn never_sent_step(&self, evidence: &Evidence<'_>, node: &str) -> ExplanationStep {
        let since_us = self.holders.values().map(|receipt| evidence.us(receipt.time)).min().unwrap_or_default();
        let holders: Vec<_> = self.holders.keys().filter(|name| evidence.is_node(name)).collect();

        let reached = if holders.is_empty() { "no node".to_owned() } else { list(holders) };
        let sentence = format!("The value reached {reached} but was never sent to {node}.");
        self.not_sent_step(evidence, node, since_us, sentence).at(since_us)
    }

    /// Returns a step with the sentence `full_claim`, which says that the value was not sent to a node after
    /// `since_us`. If the run cannot prove that claim, the step says why instead.
    fn not_sent_step(&self, evidence: &Evidence<'_>, node: &str, since_us: i64, full_claim: String) -> ExplanationStep {
        if evidence.is_truncated() {
            return StepFact::JournalIncomplete.step();
        }

        // A message of another type may have carried the value in a form that we cannot recognize.
        let known_types: Vec<_> = self.carriers_to(node).map(MessageRecord::kind).collect();
        if evidence.has_untraceable_messages(node, since_us, &known_types) {
            let is_visible = !self.carriers.is_empty();
            return StepFact::OtherMessages { node: node.to_owned(), since_us, is_visible }.step();
        }

        let sentence = if evidence.setting.has_ended_early() {
            format!("The test ended early, while {node} still lacked the value.")
        } else {
            full_claim
        };
        ExplanationStep::new(Claim::NotSent, sentence).on(node)
    }

    /// Reports for how long no socket data reached `node` from the value's holder. Returns `None` unless exactly one
    /// holder uses sockets, and the journal proves a long gap.
    fn socket_silence_step(&self, evidence: &Evidence<'_>, node: &str) -> Option<ExplanationStep> {
        let (holder, receipt) = self.sole_holder_with_sockets(evidence)?;
        let transfers = evidence.journal.transfers();
        let on_link = transfers.iter().filter(|transfer| &*transfer.src == holder && &*transfer.dest == node);
        let next_arrival = on_link.flat_map(MessageRecord::arrivals).filter(|at| *at >= receipt.time).min();
        let how_long = match next_arrival {
            Some(at) if at.since(receipt.time) < MIN_SILENCE => return None,
            Some(at) => format!("until {}", seconds(evidence.us(at))),
            None if evidence.journal.are_transfers_truncated() => return None,
            None => "for the rest of the test".to_owned(),
        };

        let sentence = format!("No socket data from {holder} reached {node} {how_long}.");
        Some(ExplanationStep::new(Claim::NotSent, sentence).on(node).at(evidence.us(receipt.time)))
    }

    /// Returns the holder that sent socket data, and its receipt of the value, if there is exactly one such holder.
    fn sole_holder_with_sockets(&self, evidence: &Evidence<'_>) -> Option<(&'a str, FirstReceipt<'a>)> {
        let uses_sockets = |name: &str| evidence.journal.transfers().iter().any(|transfer| &*transfer.src == name);
        let holders: Vec<_> = self.holders.iter().filter(|(name, _)| uses_sockets(name)).collect();
        let [(&holder, &receipt)] = holders[..] else { return None };
        Some((holder, receipt))
    }

    /// Explains how a node that had received the value lost it by `until_us`. `phrase` refers to the value.
    pub(in crate::explain) fn explain_forgotten(
        &self,
        evidence: &Evidence<'_>,
        node: &str,
        phrase: &str,
        until_us: i64,
    ) -> Vec<ExplanationStep> {
        let Some(receipt) = self.first_receipt(node) else { return Vec::new() };
        let kills: Vec<_> = evidence.faults().kills_overlapping(node, evidence.us(receipt.time), until_us).collect();
        let mut steps = vec![receipt.step(evidence, phrase)];
        steps.extend(kills.iter().map(|kill| ExplanationStep::outage(evidence, kill)));

        if evidence.has_socket_data() {
            // The node may have passed the value on to another node, in data that is not recorded.
            steps.push(StepFact::OwnSockets.step());
        } else if let Some(last_kill) = kills.last() {
            steps.extend(self.steps_after_kill(evidence, last_kill, until_us));
        } else if evidence.faults().outages.iter().any(|outage| outage.stop == OutageKind::Killed) {
            // The run has kills, so rule them out as the cause.
            steps.push(StepFact::NotKilled { node: node.to_owned() }.step());
        }
        steps
    }

    /// Shows that a killed node got the value back, or else that it did not, and who else had the value by `until_us`.
    fn steps_after_kill(&self, evidence: &Evidence<'_>, kill: &Outage, until_us: i64) -> Vec<ExplanationStep> {
        let restarted_us = kill.to_us.unwrap_or(until_us);
        if let Some(step) = self.received_again(evidence, &kill.node, restarted_us) {
            return vec![step];
        }
        let mut steps = vec![self.not_received_again(evidence, &kill.node, restarted_us)];
        steps.extend(self.other_holders_step(evidence, &kill.node, until_us));
        steps
    }

    /// Returns a step for the last message that delivered the value to a node after its restart.
    fn received_again(&self, evidence: &Evidence<'_>, node: &str, restarted_us: i64) -> Option<ExplanationStep> {
        let message = self.carriers_to(node).rfind(|it| it.arrivals().any(|at| evidence.us(at) > restarted_us))?;
        let arrived_us = evidence.us(message.arrivals().last()?);
        let sentence = format!("{node} received the value again (message {}).", message.id);
        Some(ExplanationStep::new(Claim::Had, sentence).at(arrived_us).on(node).with_messages([message.id]))
    }

    /// Says how often the value was sent in vain to a node after its restart.
    fn not_received_again(&self, evidence: &Evidence<'_>, node: &str, restarted_us: i64) -> ExplanationStep {
        let attempts = self.carriers_to(node).filter(|record| evidence.us(record.sent) > restarted_us).count();
        let sentence = if attempts == 0 {
            format!("The value was never resent to {node} after that.")
        } else {
            format!("After that, {node} was sent the value in {}, but never received it.", counted(attempts, "message"))
        };
        self.not_sent_step(evidence, node, restarted_us, sentence).at(restarted_us)
    }

    /// Names the other nodes that had the value and survived until `until_us`, or else those that were killed.
    fn other_holders_step(&self, evidence: &Evidence<'_>, node: &str, until_us: i64) -> Option<ExplanationStep> {
        let mut killed = Vec::new();
        let mut survivors = Vec::new();
        for (&holder, receipt) in &self.holders {
            let received_us = evidence.us(receipt.time);
            if holder == node || !evidence.is_node(holder) || received_us > until_us {
                continue;
            }
            if evidence.faults().kills_overlapping(holder, received_us, until_us).next().is_some() {
                killed.push(holder.to_owned());
            } else {
                survivors.push(holder.to_owned());
            }
        }

        if !survivors.is_empty() {
            Some(StepFact::HoldersSurvived { nodes: survivors }.step())
        } else if !killed.is_empty() {
            Some(StepFact::HoldersKilled { nodes: killed }.step())
        } else {
            None
        }
    }
}

/// Returns a step for a message that carried the value but did not deliver it in time.
fn too_late_step(evidence: &Evidence<'_>, record: &MessageRecord) -> ExplanationStep {
    let MessageRecord { id, src, dest, .. } = record;
    let outcome = match record.arrivals().next() {
        Some(at) => format!("it arrived too late, at {}", seconds(evidence.us(at))),
        None => "it did not arrive in time".to_owned(),
    };
    let sentence = format!("{src} sent the value to {dest} (message {id}), but {outcome}.");
    ExplanationStep::sent(evidence, record, sentence).on(src)
}

/// Returns the partition that dropped a message, if one did.
fn dropping_partition<'e>(evidence: &'e Evidence<'_>, record: &MessageRecord) -> Option<&'e PartitionSpan> {
    let Some(&(time, Fate::Partitioned)) = record.fates.first() else { return None };
    evidence.faults().partition_at(&record.src, &record.dest, evidence.us(time))
}

/// Returns the outage of the receiver that kept a message from arriving, if one did.
fn blocking_outage<'e>(evidence: &'e Evidence<'_>, record: &'e MessageRecord) -> Option<&'e Outage> {
    match record.fates.first() {
        // The message was still in flight when the test ended.
        None => evidence.faults().outages_of(&record.dest, evidence.end_us(), evidence.end_us()).next(),
        Some(&(time, Fate::Discarded)) => {
            let discarded_us = evidence.us(time);
            evidence.faults().kills_overlapping(&record.dest, discarded_us, discarded_us).next()
        }
        Some(_) => None,
    }
}

/// Where and why a message failed to arrive.
#[derive(PartialEq)]
struct DeliveryObstacle<'a> {
    src: &'a str,
    dest: &'a str,
    fate: Option<Fate>,
    partition: Option<&'a PartitionSpan>,
}

/// Groups undelivered messages by the obstacle that they met, in order of first occurrence. No group is empty.
fn group_by_obstacle<'a>(
    evidence: &Evidence<'_>,
    records: impl Iterator<Item = &'a MessageRecord>,
) -> Vec<Vec<&'a MessageRecord>> {
    let mut groups: Vec<(DeliveryObstacle<'_>, Vec<&MessageRecord>)> = Vec::new();
    for record in records {
        let obstacle = DeliveryObstacle {
            src: &record.src,
            dest: &record.dest,
            fate: record.fates.first().map(|(_, fate)| *fate),
            partition: dropping_partition(evidence, record),
        };
        match groups.iter_mut().find(|(known, _)| *known == obstacle) {
            Some((_, attempts)) => attempts.push(record),
            None => groups.push((obstacle, vec![record])),
        }
    }
    groups.into_iter().map(|(_, attempts)| attempts).collect()
}

/// Lists undelivered messages, with one step for all that met the same obstacle.
fn undelivered_steps<'a>(
    evidence: &Evidence<'_>,
    records: impl Iterator<Item = &'a MessageRecord>,
    phrase: &str,
) -> Vec<ExplanationStep> {
    let groups = group_by_obstacle(evidence, records);
    let mut steps: Vec<_> =
        groups.iter().take(MAX_GROUPS).map(|attempts| attempts_step(evidence, attempts, phrase)).collect();
    if groups.len() > MAX_GROUPS {
        steps.push(StepFact::MoreFailures { count: groups.len() - MAX_GROUPS }.step());
    }
    steps
}

/// Describes one or more messages that met the same obstacle. `phrase` refers to the value that they carried.
fn attempts_step(evidence: &Evidence<'_>, attempts: &[&MessageRecord], phrase: &str) -> ExplanationStep {
    let first @ MessageRecord { src, dest, .. } = attempts[0];
    let citation = cite_attempts(evidence, attempts);
    let they_were = subject_and_verb(attempts.len());
    let fate = describe_fate(evidence, first);
    let reason = blocking_outage(evidence, first).map_or_default(|outage| format!(": {}", outage.describe()));
    let sentence = format!("{src} sent {phrase} to {dest} {citation}. {they_were} {fate}{reason}.");

    let messages = attempts.iter().map(|record| record.id).collect();
    ExplanationStep { messages, ..ExplanationStep::sent(evidence, first, sentence).on(src) }
}

/// Cites messages by their IDs and, if there are several, by their number and their send times.
fn cite_attempts(evidence: &Evidence<'_>, attempts: &[&MessageRecord]) -> String {
    if let [only] = attempts {
        return format!("(message {})", only.id);
    }
    let send_times = list(attempts.iter().map(|record| seconds(evidence.us(record.sent))));
    let ids = list(attempts.iter().map(|record| record.id));
    format!("{}, at {send_times} (messages {ids})", times(attempts.len()))
}
