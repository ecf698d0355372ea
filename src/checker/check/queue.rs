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
use tracks::{Blind, Tracks};

use super::{
    AnomalyKind, BasicAnomaly, Caveat, CheckError, CheckReport, MAX_EXAMPLES, Paragraph, Verdict, Violation, in_words,
    quoted,
};
use crate::edn::Value;
use crate::history::{History, Op, OpKind};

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
    pub missing: Vec<(Value, u64)>,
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
    /// The messages that were delivered more often than they can have been enqueued, each with its deliveries.
    pub duplicated: Vec<(Value, Vec<u64>)>,
    /// Whether duplicates make the history invalid.
    pub is_exactly_once: bool,
    /// The result of checking the order, if that was requested.
    pub order: Option<order::OrderReport>,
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

/// Checks a history whose operations are all well-formed enqueues, dequeues and drains.
///
/// # Errors
/// Fails if the verdict depends on a guess about what the lists in the history stand for.
pub fn check(history: &History, models: &[String]) -> Result<QueueReport, CheckError> {
    let (ops, tracks) = (history.ops(), Tracks::of(history));
    let has = |name| models.iter().any(|model| model == name);
    let mut report = QueueReport {
        attempt_count: history.pairs().filter(|(op, _)| op.f == "enqueue").count(),
        is_exactly_once: has(EXACTLY_ONCE),
        order: has(FIFO).then(|| order::check(history, &tracks, has(EXACTLY_ONCE))),
        ..QueueReport::default()
    };
    let drains = final_drains(history);
    report.final_drain = drains.last().map(|(_, completion)| ops[*completion].index);
    let mut missing = Vec::new();
    for (message, track) in tracks.messages.values().iter().zip(&tracks.all) {
        let is_due = |acknowledged: usize| drains.last().is_some_and(|(invocation, _)| acknowledged < *invocation);
        report.acknowledged_count += track.acknowledged.len();
        report.delivered_count += track.deliveries.len();
        report.due_count += track.acknowledged.iter().filter(|at| is_due(**at)).count();
        // Deliveries are attributed to the earliest copies, which leaves the fewest copies missing.
        for &at in track.acknowledged.iter().skip(track.deliveries.len() + track.receipts.len()) {
            if is_due(at) {
                missing.push((at, message));
            } else {
                report.remaining_count += 1;
            }
        }
        let Some(&delivery) = track.deliveries.first() else { continue };
        if track.possible.first().is_none_or(|invocation| delivery < *invocation) {
            let enqueue = track.first_enqueue.map(|at| ops[at].clone());
            report.unexpected.push(Unexpected { message: message.clone(), delivery: ops[delivery].index, enqueue });
        } else if track.deliveries.len() > track.possible.len() {
            report.duplicated.push((message.clone(), track.deliveries.iter().map(|at| ops[*at].index).collect()));
        }
    }
    missing.sort_by_key(|(acknowledged, _)| *acknowledged);
    report.excuse_missing(history, &tracks.blind, &deadlines(&drains, missing.iter().map(|(at, _)| *at)));
    report.missing = missing.into_iter().map(|(at, message)| (message.clone(), ops[at].index)).collect();
    match tracks.doubt(history, &report) {
        Some(doubt) => Err(CheckError::Ambiguous(doubt)),
        None => Ok(report),
    }
}

/// Returns the positions of the invocation and the completion of each successful drain that shows an empty queue, in
/// invocation order. A fault may hide messages from a drain. So if any drain is marked as final, the others do not
/// count, and an unmarked drain counts only if it is the last one or began after the last operation of the nemesis.
fn final_drains(history: &History) -> Vec<(usize, usize)> {
    let drains = || history.client_ops().filter(|(_, op)| op.f == "drain" && op.kind == OpKind::Invoke);
    let has_marks = drains().any(|(_, op)| op.is_final());
    let completed = drains().filter(|(_, op)| op.is_final() == has_marks);
    let completed = completed.filter_map(|(invocation, _)| Some((invocation, history.partner(invocation)?)));
    let mut drains: Vec<_> = completed.filter(|(_, end)| history.ops()[*end].kind == OpKind::Ok).collect();
    let (last, last_fault) = (drains.last().copied(), history.ops().iter().rposition(|op| !op.is_client()));
    drains.retain(|drain| has_marks || Some(*drain) == last || Some(drain.0) > last_fault);
    drains
}

/// Returns the position by which each message had left the queue: the first completion of a drain that began after the
/// message was acknowledged. Such a drain must exist.
fn deadlines(drains: &[(usize, usize)], acknowledged: impl Iterator<Item = usize>) -> Vec<usize> {
    let mut first_ends: Vec<_> = drains.iter().map(|(_, completion)| *completion).collect();
    for index in (1..first_ends.len()).rev() {
        first_ends[index - 1] = first_ends[index - 1].min(first_ends[index]);
    }
    acknowledged.map(|at| first_ends[drains.partition_point(|(invocation, _)| *invocation < at)]).collect()
}

impl QueueReport {
    /// Counts the missing messages, given by their ascending `deadlines`, that no `blind` operation can have taken.
    fn excuse_missing(&mut self, history: &History, blind: &[Blind], deadlines: &[usize]) {
        let Some(last) = deadlines.last() else { return };
        self.lost_count = Blind::assign(blind, deadlines.iter().copied()).iter().filter(|it| it.is_none()).count();
        let op = |blind: &Blind| history.ops()[blind.end].clone();
        self.excuse = blind.first().filter(|blind| blind.start < *last).map(op);
        self.late_excuse = blind.iter().find(|blind| blind.start > *last).map(op);
    }

    /// Returns the reason why the history cannot be called valid, even if it has no anomaly.
    fn gap(&self) -> Option<Violation> {
        let reason = match self.final_drain {
            _ if self.acknowledged_count == 0 => "no enqueue succeeded",
            None if self.remaining_count > 0 => "no final drain succeeded, and messages may still be in the queue",
            Some(_) if self.remaining_count > 0 && self.due_count == 0 => {
                "no enqueue succeeded before the last successful drain began"
            }
            _ => return self.possible_loss().or_else(|| self.order.as_ref()?.gap()),
        };
        Some(Violation::unchecked("message loss", reason))
    }

    /// Describes the missing messages if indeterminate operations may have taken all of them.
    fn possible_loss(&self) -> Option<Violation> {
        let Op { f, index, .. } = self.excuse.as_ref().filter(|_| self.lost_count == 0)?;
        let words = ["acknowledged message may be lost", "acknowledged messages may be lost"];
        let messages = self.missing.iter().map(|(message, _)| message);
        let listed = Violation::listed(AnomalyKind::Other("possibly-lost"), words, self.missing.len(), messages)?;
        let sentence = format!(
            "{}. No operation returned {them}, but a {f} with an unknown outcome, such as operation {index}, may have \
             taken {them}. The outcomes of those operations would decide it: report one as fail if it cannot have \
             removed a message for good, as when the client acknowledges each message and acknowledged none. \
             Otherwise, give it the messages that the client received as its value",
            listed.sentence,
            them = if listed.count == 1 { "it" } else { "them" }
        );
        Some(Violation { sentence, ..listed })
    }

    fn lost(&self) -> Option<Violation> {
        let (count, messages) = (self.lost_count, self.missing.iter().map(|(message, _)| message));
        if count == self.missing.len() {
            let words = ["acknowledged message was lost", "acknowledged messages were lost"];
            return Violation::listed(BasicAnomaly::LostMessage.into(), words, count, messages);
        }
        let listed = Violation::listed(
            BasicAnomaly::LostMessage.into(),
            ["acknowledged messages"; 2],
            self.missing.len(),
            messages,
        )?;
        let sentence = format!("the queue lost at least {count} of these {}", listed.sentence);
        (count > 0).then_some(Violation { count, sentence, ..listed })
    }

    fn lost_paragraph(&self) -> Option<Paragraph> {
        let (title, drain) = (self.lost()?.sentence, self.final_drain?);
        let examples = self.missing.iter().take(MAX_EXAMPLES);
        let enqueues = examples.clone().map(|(message, op)| format!("Operation {op} enqueued {}.", quoted(message)));
        let missing = if self.missing.len() == 1 { "the message" } else { "the messages" };
        let drained = format!(
            "The final drain (operation {drain}) began later and succeeded, but no operation returned {missing}."
        );
        let excused = self.missing.len() - self.lost_count;
        let blind = (excused > 0)
            .then(|| format!("Operations with an unknown outcome may have taken {excused} of the messages."));
        let late = self.late_excuse.as_ref().map(|Op { f, index, .. }| {
            format!("A {f} with an unknown outcome (operation {index}) began only after a drain had emptied the queue.")
        });
        let lines = [title].into_iter().chain(enqueues).chain([drained]).chain(blind).chain(late);
        Some(Paragraph::new("lost", lines).with_ops(examples.map(|(_, op)| *op).chain([drain])))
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
    fn forbidden_duplicates(&self) -> &[(Value, Vec<u64>)] {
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
            self.forbidden_duplicates().iter().map(|(message, _)| message),
        );
        [self.lost(), unexpected, duplicated, self.order.as_ref().and_then(order::OrderReport::violation)]
            .into_iter()
            .flatten()
            .collect()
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

fn duplicate_paragraph((message, deliveries): &(Value, Vec<u64>)) -> Paragraph {
    let (message, count) = (quoted(message), deliveries.len());
    let title = format!("{message} was delivered {count} times, which is more often than it was enqueued");
    Paragraph::new("duplicated", [title]).with_ops(deliveries.iter().copied().take(MAX_EXAMPLES))
}

impl CheckReport for QueueReport {
    fn verdict(&self) -> Verdict {
        Verdict::of_findings(!self.anomalies().is_empty(), self.gap().is_some())
    }

    fn to_edn(&self) -> Value {
        let messages = |all: &mut dyn Iterator<Item = &Value>| all.cloned().collect();
        let overtaken = messages(&mut self.overtaken().iter().map(|it| &it.message));
        let entries = [
            ("valid?", self.verdict().to_value()),
            ("attempt-count", Value::count(self.attempt_count)),
            ("acknowledged-count", Value::count(self.acknowledged_count)),
            ("delivered-count", Value::count(self.delivered_count)),
            ("lost-count", Value::count(self.lost_count)),
            ("unexpected-count", Value::count(self.unexpected.len())),
            ("duplicated-count", Value::count(self.duplicated.len())),
            ("missing", messages(&mut self.missing.iter().map(|(message, _)| message))),
            ("unexpected", messages(&mut self.unexpected.iter().map(|it| &it.message))),
            ("duplicated", messages(&mut self.duplicated.iter().map(|(message, _)| message))),
        ];
        let overtaken = self.order.is_some().then_some(("out-of-order", overtaken));
        Value::record(entries.into_iter().chain(overtaken).chain([in_words(&self.paragraphs())]))
    }

    fn violations(&self) -> Vec<Violation> {
        let anomalies = self.anomalies();
        if anomalies.is_empty() { self.gap().into_iter().collect() } else { anomalies }
    }

    fn caveats(&self) -> Vec<Caveat> {
        let (remaining, duplicated) = (self.remaining_count, self.duplicated.len());
        let caveats = [
            (remaining > 0 && self.due_count > 0).then_some(Caveat::EnqueuedAfterDrain(remaining)),
            self.order.as_ref().filter(|order| order.is_vacuous).map(|_| Caveat::NoOrderedMessages),
            (duplicated > 0 && !self.is_exactly_once).then_some(Caveat::AllowedDuplicates(duplicated, EXACTLY_ONCE)),
        ];
        caveats.into_iter().flatten().collect()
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
