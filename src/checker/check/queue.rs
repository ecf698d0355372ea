//! Checks that a queue delivers every acknowledged message and invents none, like Jepsen's `total-queue`, and on
//! request that it delivers them in order.
//!
//! Unlike Jepsen's checker, this one reports a message as lost only if no correct queue could have produced the
//! history: the final drain began after the message was acknowledged, and no indeterminate operation can have taken it.
//! If such an operation may have taken it, the verdict is unknown.
//!
//! Jepsen's checker also accepts the delivery of a message whose enqueue failed or began later. This one does not.

mod order;
mod tracks;

pub use order::Overtaken;
use tracks::{Blind, BlindTakers, Track, Tracks};

use super::{
    AnomalyKind, BasicAnomaly, Caveat, CheckError, CheckReport, MAX_EXAMPLES, Paragraph, Verdict, Violation, in_words,
    quoted,
};
use crate::edn::Value;
use crate::history::{History, Op, OpKind};
use crate::words::singular_or_plural;

/// The consistency model that makes duplicate deliveries invalid.
pub const EXACTLY_ONCE: &str = "exactly-once";
/// The consistency model in which messages are delivered in the order of their enqueues.
pub const FIFO: &str = "fifo";
/// The names that `--consistency-models` accepts for a queue. The first is the default.
pub const MODELS: [&str; 3] = ["at-least-once", EXACTLY_ONCE, FIFO];

/// The result of checking a queue. Operations are identified by the index of their completion if they have one.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct QueueReport {
    /// The number of enqueues.
    pub attempt_count: usize,
    /// The number of successful enqueues.
    pub acknowledged_count: usize,
    /// The number of messages that successful dequeues and drains returned.
    pub delivered_count: usize,
    /// The successful drain that began last.
    pub final_drain: Option<u64>,
    /// The number of successful enqueues that completed before the final drain began.
    pub due_count: usize,
    /// The messages of those enqueues that no operation returned, each with its enqueue, in history order.
    pub missing: Vec<MissingMessage>,
    /// The number of missing messages that indeterminate operations cannot account for.
    pub lost_count: usize,
    /// The number of other successful enqueues whose message no operation returned. They may still be in the queue.
    pub remaining_count: usize,
    /// The first indeterminate operation that may have taken a missing message.
    pub excuse: Option<Op>,
    /// The first indeterminate operation that began too late to have taken a missing message.
    pub late_excuse: Option<Op>,
    /// The messages that were delivered before any enqueue could have added them.
    pub unexpected: Vec<Unexpected>,
    /// The messages that were delivered more often than they can have been enqueued.
    pub duplicated: Vec<DuplicatedMessage>,
    /// Whether duplicates make the history invalid.
    pub is_exactly_once: bool,
    /// The result of checking the order, if that was requested.
    pub order: Option<order::OrderReport>,
}

/// An acknowledged message that no operation returned.
#[derive(Debug, Clone, PartialEq)]
pub struct MissingMessage {
    /// The message.
    pub message: Value,
    /// The index of the completion that acknowledged it.
    pub enqueue: u64,
}

/// A message that was delivered more often than it can have been enqueued.
#[derive(Debug, Clone, PartialEq)]
pub struct DuplicatedMessage {
    /// The message.
    pub message: Value,
    /// The indices of the completions that delivered it.
    pub deliveries: Vec<u64>,
}

/// A message that was delivered although it was not in the queue.
#[derive(Debug, Clone, PartialEq)]
pub struct Unexpected {
    /// The message.
    pub message: Value,
    /// The first operation that returned the message.
    pub delivery: u64,
    /// The first enqueue of the message, which failed or began after the delivery.
    pub enqueue: Option<Op>,
}

/// A successful drain that shows an empty queue, as history positions.
struct FinalDrain {
    invocation: usize,
    completion: usize,
}

/// Checks a history whose operations are all well-formed enqueues, dequeues and drains.
///
/// # Errors
/// Fails if the verdict depends on a guess about what the lists in the history stand for.
pub fn check(history: &History, models: &[String]) -> Result<QueueReport, CheckError> {
    let has_model = |name| models.iter().any(|model| model == name);
    let tracks = Tracks::of(history);
    let mut report = QueueReport {
        attempt_count: history.pairs().filter(|(op, _)| op.f == "enqueue").count(),
        acknowledged_count: tracks.by_id.iter().map(|track| track.acknowledged.len()).sum(),
        delivered_count: tracks.by_id.iter().map(|track| track.deliveries.len()).sum(),
        is_exactly_once: has_model(EXACTLY_ONCE),
        ..QueueReport::default()
    };

    report.record_missing(history, &tracks);
    for (message, track) in tracks.by_message() {
        report.record_wrong_deliveries(history, message, track);
    }
    if has_model(FIFO) {
        report.order = Some(order::check(history, &tracks, report.is_exactly_once));
    }

    // Whether an ambiguous list matters depends on the verdict, so the report must be complete by now.
    match tracks.ambiguity(history, &report) {
        Some(reason) => Err(CheckError::Ambiguous(reason)),
        None => Ok(report),
    }
}

/// Returns the successful drains that are trusted to have emptied the queue, in invocation order.
///
/// A fault may hide messages from a drain, so not every drain counts. If the history marks any drain as final, only the
/// marked drains count. Otherwise, the last drain counts, and so does every drain that began after the last fault.
fn final_drains(history: &History) -> Vec<FinalDrain> {
    let ops = history.ops();
    let invocations = || history.client_ops().filter(|(_, op)| op.f == "drain" && op.kind == OpKind::Invoke);

    let mut drains = Vec::new();
    for (invocation, _) in invocations() {
        if let Some(completion) = history.partner(invocation)
            && ops[completion].kind == OpKind::Ok
        {
            drains.push(FinalDrain { invocation, completion });
        }
    }

    if invocations().any(|(_, op)| op.is_final()) {
        drains.retain(|drain| ops[drain.invocation].is_final());
    } else if let Some(last_fault) = ops.iter().rposition(|op| !op.is_client()) {
        let last_drain = drains.pop();
        drains.retain(|drain| drain.invocation > last_fault);
        drains.extend(last_drain);
    }
    drains
}

/// Returns the position by which each message had left the queue: the first completion of a drain that began after the
/// message was acknowledged. Such a drain must exist.
fn deadlines(drains: &[FinalDrain], acknowledgments: impl Iterator<Item = usize>) -> Vec<usize> {
    // For each drain, the earliest completion among it and the drains that began later.
    let first_ends = suffix_minima(drains.iter().map(|drain| drain.completion).collect());

    let first_drain_after = |position| drains.partition_point(|drain| drain.invocation < position);
    acknowledgments.map(|position| first_ends[first_drain_after(position)]).collect()
}

/// Replaces each value with the minimum of that value and all later ones.
fn suffix_minima<T: Ord + Copy>(mut values: Vec<T>) -> Vec<T> {
    for index in (1..values.len()).rev() {
        values[index - 1] = values[index - 1].min(values[index]);
    }
    values
}

impl QueueReport {
    /// Classifies the acknowledged messages that no operation returned, and stores the final drain.
    ///
    /// A message is *due* if it was acknowledged before the final drain began. A due message that was not returned is
    /// *missing*, and is also counted as *lost* unless an operation with an unknown outcome may have taken it. Other
    /// unreturned messages are counted as *remaining* in the queue.
    fn record_missing(&mut self, history: &History, tracks: &Tracks) {
        let ops = history.ops();
        let drains = final_drains(history);
        self.final_drain = drains.last().map(|drain| ops[drain.completion].index);
        let is_due = |acknowledgment: usize| drains.last().is_some_and(|drain| acknowledgment < drain.invocation);

        let mut missing = Vec::new();
        for (message, track) in tracks.by_message() {
            self.due_count += track.acknowledged.iter().filter(|position| is_due(**position)).count();
            // Deliveries are attributed to the earliest copies, which leaves the fewest copies missing.
            let taken_copies = track.deliveries.len() + track.receipts.len();
            for &position in track.acknowledged.iter().skip(taken_copies) {
                if is_due(position) {
                    missing.push((position, message));
                } else {
                    self.remaining_count += 1;
                }
            }
        }
        missing.sort_by_key(|(position, _)| *position);

        let deadlines = deadlines(&drains, missing.iter().map(|(position, _)| *position));
        self.record_losses_and_excuses(history, &tracks.blind, &deadlines);
        self.missing = missing
            .into_iter()
            .map(|(position, message)| MissingMessage { message: message.clone(), enqueue: ops[position].index })
            .collect();
    }

    /// Adds the missing messages that are certainly lost to `lost_count`.
    ///
    /// `deadlines` has, in ascending order, the history position by which each missing message had left the queue. A
    /// message is excused if one of the `blind` operations, whose outcomes are unknown, can have taken it by then. For
    /// the report, this also stores the first blind operation that began before the last deadline, and the first after
    /// it.
    fn record_losses_and_excuses(&mut self, history: &History, blind: &[Blind], deadlines: &[usize]) {
        let Some(&last_deadline) = deadlines.last() else { return };
        let mut takers = BlindTakers::new(blind);
        for &deadline in deadlines {
            let taker = takers.claim(deadline);
            if taker.is_none() {
                self.lost_count += 1;
            }
        }

        let last_entry = |op: &Blind| history.ops()[op.end].clone();
        self.excuse = blind.iter().find(|op| op.start < last_deadline).map(last_entry);
        self.late_excuse = blind.iter().find(|op| op.start > last_deadline).map(last_entry);
    }

    /// Records `message` as unexpected if it was delivered before any enqueue of it began. Otherwise, records it as
    /// duplicated if it has more deliveries than enqueues. Failed enqueues do not count.
    fn record_wrong_deliveries(&mut self, history: &History, message: &Value, track: &Track) {
        let ops = history.ops();
        let Some(&first_delivery) = track.deliveries.first() else { return };
        if !track.may_be_enqueued_before(first_delivery) {
            self.unexpected.push(Unexpected {
                message: message.clone(),
                delivery: ops[first_delivery].index,
                enqueue: track.first_enqueue.map(|position| ops[position].clone()),
            });
        } else if track.deliveries.len() > track.possible.len() {
            let deliveries = track.deliveries.iter().map(|position| ops[*position].index).collect();
            self.duplicated.push(DuplicatedMessage { message: message.clone(), deliveries });
        }
    }

    /// Returns the reason why the history cannot be called valid, even if it has no anomaly.
    fn gap(&self) -> Option<Violation> {
        let unchecked = |reason| Some(Violation::unchecked("message loss", reason));
        if self.acknowledged_count == 0 {
            return unchecked("no enqueue succeeded");
        }
        if self.remaining_count > 0 && self.final_drain.is_none() {
            return unchecked("no final drain succeeded, and messages may still be in the queue");
        }
        if self.remaining_count > 0 && self.due_count == 0 {
            return unchecked("no enqueue succeeded before the last successful drain began");
        }
        self.possible_loss().or_else(|| self.order.as_ref()?.gap())
    }

    /// Counts and lists the missing messages, which `words` describe in the singular and in the plural.
    fn list_missing(&self, anomaly: AnomalyKind, words: [&str; 2]) -> Option<Violation> {
        Violation::listed(anomaly, words, self.missing.len(), self.missing.iter().map(|it| &it.message))
    }

    /// Describes the missing messages if indeterminate operations may have taken all of them.
    fn possible_loss(&self) -> Option<Violation> {
        if self.lost_count > 0 {
            return None;
        }
        let Op { f, index, .. } = self.excuse.as_ref()?;

        let words = ["acknowledged message may be lost", "acknowledged messages may be lost"];
        let listed = self.list_missing(AnomalyKind::Other("possibly-lost"), words)?;
        let sentence = format!(
            "{}. No operation returned {them}, but a {f} with an unknown outcome, such as operation {index}, may have \
             taken {them}. The outcomes of those operations would decide it: report one as fail if it cannot have \
             removed a message for good, as when the client acknowledges each message and acknowledged none. \
             Otherwise, give it the messages that the client received as its value",
            listed.sentence,
            them = singular_or_plural(listed.count, "it", "them")
        );
        Some(Violation { sentence, ..listed })
    }

    /// Describes the missing messages if at least one of them is certainly lost.
    fn lost(&self) -> Option<Violation> {
        let count = self.lost_count;
        if count == 0 {
            return None;
        }
        let anomaly = BasicAnomaly::LostMessage.into();
        if count == self.missing.len() {
            return self.list_missing(anomaly, ["acknowledged message was lost", "acknowledged messages were lost"]);
        }

        // Indeterminate operations may have taken some of the messages, but the history does not show which.
        let listed = self.list_missing(anomaly, ["acknowledged message", "acknowledged messages"])?;
        let sentence = format!("the queue lost at least {count} of these {}", listed.sentence);
        Some(Violation { anomaly, count, sentence })
    }

    /// Explains the loss with the first few enqueues and the final drain, if any message is certainly lost.
    fn lost_paragraph(&self) -> Option<Paragraph> {
        let drain = self.final_drain?;
        let mut lines = vec![self.lost()?.sentence];
        let mut ops = vec![drain];
        for MissingMessage { message, enqueue } in self.missing.iter().take(MAX_EXAMPLES) {
            lines.push(format!("Operation {enqueue} enqueued {}.", quoted(message)));
            ops.push(*enqueue);
        }
        let missing = singular_or_plural(self.missing.len(), "the message", "the messages");
        lines.push(format!(
            "The final drain (operation {drain}) began later and succeeded, but no operation returned {missing}."
        ));

        let excused = self.missing.len() - self.lost_count;
        if excused > 0 {
            lines.push(format!("Operations with an unknown outcome may have taken {excused} of the messages."));
        }
        if let Some(Op { f, index, .. }) = &self.late_excuse {
            lines.push(format!(
                "A {f} with an unknown outcome (operation {index}) began only after a drain had emptied the queue."
            ));
        }
        Some(Paragraph::new("lost", lines).with_ops(ops))
    }

    /// Iterates over the delivered messages that no client tried to enqueue.
    fn invented(&self) -> impl Iterator<Item = &Unexpected> {
        self.unexpected.iter().filter(|it| it.enqueue.is_none())
    }

    /// Returns whether only indeterminate operations stand between the history and the loss of a message.
    #[must_use]
    pub fn may_have_lost(&self) -> bool {
        self.possible_loss().is_some()
    }

    /// Returns the messages that later messages overtook.
    #[must_use]
    pub fn overtaken(&self) -> &[Overtaken] {
        self.order.as_ref().map_or(&[], |order| &order.overtaken)
    }

    /// Returns the duplicates that make the history invalid.
    fn forbidden_duplicates(&self) -> &[DuplicatedMessage] {
        if self.is_exactly_once { &self.duplicated } else { &[] }
    }

    fn anomalies(&self) -> Vec<Violation> {
        let unexpected = Violation::listed(
            BasicAnomaly::UnexpectedMessage.into(),
            ["message was delivered without being enqueued", "messages were delivered without being enqueued"],
            self.unexpected.len(),
            self.unexpected.iter().map(|it| &it.message),
        );
        let duplicated = Violation::listed(
            BasicAnomaly::DuplicateMessage.into(),
            ["message was duplicated", "messages were duplicated"],
            self.forbidden_duplicates().len(),
            self.forbidden_duplicates().iter().map(|it| &it.message),
        );
        let out_of_order = self.order.as_ref().and_then(order::OrderReport::violation);
        [self.lost(), unexpected, duplicated, out_of_order].into_iter().flatten().collect()
    }
}

impl Unexpected {
    fn paragraph(&self) -> Paragraph {
        let reason = match &self.enqueue {
            None => "which no client enqueued".to_owned(),
            Some(op) if op.kind == OpKind::Fail => format!("although its enqueue (operation {}) failed", op.index),
            Some(op) => format!("before its enqueue (operation {}) began", op.index),
        };
        let title = format!("operation {} returned {}, {reason}", self.delivery, quoted(&self.message));
        Paragraph::new("unexpected", [title]).with_ops(self.enqueue.iter().map(|op| op.index).chain([self.delivery]))
    }
}

fn duplicate_paragraph(DuplicatedMessage { message, deliveries }: &DuplicatedMessage) -> Paragraph {
    let message = quoted(message);
    let count = deliveries.len();
    let title = format!("{message} was delivered {count} times, which is more often than it was enqueued");
    Paragraph::new("duplicated", [title]).with_ops(deliveries.iter().copied().take(MAX_EXAMPLES))
}

impl CheckReport for QueueReport {
    fn verdict(&self) -> Verdict {
        Verdict::of_findings(!self.anomalies().is_empty(), self.gap().is_some())
    }

    fn to_edn(&self) -> Value {
        let mut entries = vec![
            ("valid?", self.verdict().to_value()),
            ("attempt-count", Value::count(self.attempt_count)),
            ("acknowledged-count", Value::count(self.acknowledged_count)),
            ("delivered-count", Value::count(self.delivered_count)),
            ("lost-count", Value::count(self.lost_count)),
            ("unexpected-count", Value::count(self.unexpected.len())),
            ("duplicated-count", Value::count(self.duplicated.len())),
            ("missing", self.missing.iter().map(|it| it.message.clone()).collect()),
            ("unexpected", self.unexpected.iter().map(|it| it.message.clone()).collect()),
            ("duplicated", self.duplicated.iter().map(|it| it.message.clone()).collect()),
        ];
        if let Some(order) = &self.order {
            entries.push(("out-of-order", order.overtaken.iter().map(|it| it.message.clone()).collect()));
        }
        entries.push(in_words(&self.paragraphs()));
        Value::record(entries)
    }

    fn violations(&self) -> Vec<Violation> {
        let anomalies = self.anomalies();
        if anomalies.is_empty() { self.gap().into_iter().collect() } else { anomalies }
    }

    fn caveats(&self) -> Vec<Caveat> {
        let mut caveats = Vec::new();
        if self.remaining_count > 0 && self.due_count > 0 {
            caveats.push(Caveat::EnqueuedAfterDrain(self.remaining_count));
        }
        if self.order.as_ref().is_some_and(|order| order.is_vacuous) {
            caveats.push(Caveat::NoOrderedMessages);
        }
        if !self.duplicated.is_empty() && !self.is_exactly_once {
            caveats.push(Caveat::AllowedDuplicates(self.duplicated.len(), EXACTLY_ONCE));
        }
        caveats
    }

    fn paragraphs(&self) -> Vec<Paragraph> {
        let unexpected = self.unexpected.iter().take(MAX_EXAMPLES).map(Unexpected::paragraph);
        let duplicated = self.forbidden_duplicates().iter().take(MAX_EXAMPLES).map(duplicate_paragraph);
        let overtaken = self.overtaken().iter().take(MAX_EXAMPLES).map(Overtaken::paragraph);
        self.lost_paragraph().into_iter().chain(unexpected).chain(duplicated).chain(overtaken).collect()
    }
}

#[cfg(test)]
mod tests;
