//! Checks that a queue delivers every acknowledged message and invents none, like Jepsen's `total-queue`.
//!
//! The order of deliveries is not checked. Unlike Jepsen's checker, this one reports a message as lost only if no
//! correct queue could have produced the history: the final drain began after the message was acknowledged, and no
//! indeterminate operation can have taken it.

use super::interner::Interner;
use super::{Caveat, CheckReport, MAX_EXAMPLES, Paragraph, Verdict, Violation, in_words, quoted};
use crate::edn::Value;
use crate::history::{History, Op, OpKind};

/// The consistency model that makes duplicate deliveries invalid.
pub const EXACTLY_ONCE: &str = "exactly-once";
/// The names that `--consistency-models` accepts for a queue. The first is the default.
pub const MODELS: [&str; 2] = ["at-least-once", EXACTLY_ONCE];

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
    /// The number of other successful enqueues whose message no operation returned. They may still be in the queue.
    pub remaining_count: usize,
    /// The number of indeterminate dequeues that do not name their message. Each may have taken any one message.
    pub blind_dequeue_count: usize,
    /// The first indeterminate drain, which may have taken any number of messages.
    pub indeterminate_drain: Option<u64>,
    /// The messages that were delivered before any enqueue could have added them.
    pub unexpected: Vec<Unexpected>,
    /// The messages that were delivered more often than they can have been enqueued, each with its deliveries.
    pub duplicated: Vec<(Value, Vec<u64>)>,
    /// Whether duplicates make the history invalid.
    pub is_exactly_once: bool,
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

/// The operations on one message, as history positions. Equal values are copies of the same message.
#[derive(Default)]
struct Track {
    /// The completion of the first enqueue, or its invocation if it has none.
    first_enqueue: Option<usize>,
    /// The invocations of the enqueues that did not fail, in ascending order.
    possible: Vec<usize>,
    /// The completions of the successful enqueues, in ascending order.
    acknowledged: Vec<usize>,
    /// The completions of the successful operations that returned the message, in ascending order.
    deliveries: Vec<usize>,
    /// The number of times that indeterminate operations reported the message.
    maybe_delivered: usize,
}

#[derive(Default)]
struct Tracks {
    messages: Interner,
    all: Vec<Track>,
}

impl Tracks {
    fn of(&mut self, message: &Value) -> &mut Track {
        let id = self.messages.intern(message);
        self.all.resize_with(self.messages.values().len(), Track::default);
        &mut self.all[id]
    }

    /// Records that an indeterminate operation reported `message`. Returns false if no client enqueued that value.
    fn maybe_deliver(&mut self, message: &Value) -> bool {
        let track = self.messages.of(message).map(|id| &mut self.all[id]);
        track.filter(|track| track.first_enqueue.is_some()).map(|track| track.maybe_delivered += 1).is_some()
    }
}

/// Checks a history whose operations are all well-formed enqueues, dequeues and drains.
#[must_use]
pub fn check(history: &History, models: &[String]) -> QueueReport {
    let ops = history.ops();
    let mut tracks = track_definite_operations(history);
    let mut report = QueueReport {
        attempt_count: history.pairs().filter(|(op, _)| op.f == "enqueue").count(),
        is_exactly_once: models.iter().any(|model| model == EXACTLY_ONCE),
        ..QueueReport::default()
    };
    for (invocation, completion) in history.pairs().filter(|(_, end)| end.is_none_or(|end| end.kind == OpKind::Info)) {
        let reported = completion.map(|op| &op.value);
        if invocation.f == "dequeue" && !reported.is_some_and(|message| tracks.maybe_deliver(message)) {
            report.blind_dequeue_count += 1;
        } else if invocation.f == "drain" {
            report.indeterminate_drain.get_or_insert(completion.unwrap_or(invocation).index);
            for message in reported.and_then(Value::items).into_iter().flatten() {
                tracks.maybe_deliver(&message);
            }
        }
    }
    let drain = final_drain(history);
    report.final_drain = drain.map(|(_, completion)| ops[completion].index);
    let is_due = |acknowledged: usize| drain.is_some_and(|(invocation, _)| acknowledged < invocation);
    for (message, track) in tracks.messages.values().iter().zip(&tracks.all) {
        report.acknowledged_count += track.acknowledged.len();
        report.delivered_count += track.deliveries.len();
        report.due_count += track.acknowledged.iter().filter(|at| is_due(**at)).count();
        // Deliveries are attributed to the earliest copies, which leaves the fewest copies missing.
        for &at in track.acknowledged.iter().skip(track.deliveries.len() + track.maybe_delivered) {
            if is_due(at) {
                report.missing.push((message.clone(), ops[at].index));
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
    report.missing.sort_by_key(|(_, enqueue)| *enqueue);
    report
}

/// Records every enqueue and every successful delivery. A dequeue that returns nil found the queue empty.
fn track_definite_operations(history: &History) -> Tracks {
    let (ops, mut tracks) = (history.ops(), Tracks::default());
    for (position, op) in history.client_ops() {
        let partner = history.partner(position);
        match (&*op.f, op.kind) {
            ("enqueue", OpKind::Invoke) => {
                let track = tracks.of(&op.value);
                track.first_enqueue.get_or_insert(partner.unwrap_or(position));
                track.possible.extend(partner.is_none_or(|at| ops[at].kind != OpKind::Fail).then_some(position));
            }
            ("enqueue", OpKind::Ok) => {
                let invocation = partner.expect("checkers get only histories in which every completion is paired");
                tracks.of(&ops[invocation].value).acknowledged.push(position);
            }
            ("dequeue", OpKind::Ok) if !op.value.is_nil() => tracks.of(&op.value).deliveries.push(position),
            ("drain", OpKind::Ok) => {
                for message in op.value.items().into_iter().flatten() {
                    tracks.of(&message).deliveries.push(position);
                }
            }
            _ => {}
        }
    }
    tracks
}

/// Returns the positions of the invocation and the completion of the successful drain that began last. If any drain is
/// marked as final, the others do not count, because a fault may have hidden messages from them.
fn final_drain(history: &History) -> Option<(usize, usize)> {
    let drains = || history.client_ops().filter(|(_, op)| op.f == "drain" && op.kind == OpKind::Invoke);
    let has_marks = drains().any(|(_, op)| op.is_final());
    let completed = drains().filter(|(_, op)| op.is_final() == has_marks);
    let completed = completed.filter_map(|(invocation, _)| Some((invocation, history.partner(invocation)?)));
    completed.filter(|(_, completion)| history.ops()[*completion].kind == OpKind::Ok).last()
}

impl QueueReport {
    /// Returns the number of missing messages that indeterminate operations cannot account for.
    #[must_use]
    pub const fn lost_count(&self) -> usize {
        if self.indeterminate_drain.is_some() { 0 } else { self.missing.len().saturating_sub(self.blind_dequeue_count) }
    }

    /// Returns the reason why the history gives no evidence about loss.
    fn gap(&self) -> Option<Violation> {
        let reason = match (self.final_drain, self.indeterminate_drain) {
            _ if self.acknowledged_count == 0 => "no enqueue succeeded".to_owned(),
            (None, _) if self.remaining_count > 0 => {
                "no final drain succeeded, and messages may still be in the queue".to_owned()
            }
            (Some(_), _) if self.remaining_count > 0 && self.due_count == 0 => {
                "no enqueue succeeded before the last successful drain began".to_owned()
            }
            (_, Some(drain)) if !self.missing.is_empty() => {
                format!("a drain with an unknown outcome (operation {drain}) may have taken the missing messages")
            }
            _ => return None,
        };
        Some(Violation::unchecked("message loss", &reason))
    }

    fn lost(&self) -> Option<Violation> {
        let (count, messages) = (self.lost_count(), self.missing.iter().map(|(message, _)| message));
        if count == self.missing.len() {
            let words = ["acknowledged message was lost", "acknowledged messages were lost"];
            return Violation::listed("lost", words, count, messages);
        }
        let listed = Violation::listed("lost", ["acknowledged messages"; 2], self.missing.len(), messages)?;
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
        let blind = (self.blind_dequeue_count > 0).then(|| {
            format!("Dequeues with an unknown outcome may have taken {} of the messages.", self.blind_dequeue_count)
        });
        let lines = [title].into_iter().chain(enqueues).chain([drained]).chain(blind);
        Some(Paragraph::new("lost", lines).with_ops(examples.map(|(_, op)| *op).chain([drain])))
    }

    /// Returns the duplicates that make the history invalid.
    fn forbidden_duplicates(&self) -> &[(Value, Vec<u64>)] {
        if self.is_exactly_once { &self.duplicated } else { &[] }
    }

    fn anomalies(&self) -> Vec<Violation> {
        let unexpected = Violation::listed(
            "unexpected",
            ["message was delivered without being enqueued", "messages were delivered without being enqueued"],
            self.unexpected.len(),
            self.unexpected.iter().map(|it| &it.message),
        );
        let duplicated = Violation::listed(
            "duplicated",
            ["message was duplicated", "messages were duplicated"],
            self.forbidden_duplicates().len(),
            self.forbidden_duplicates().iter().map(|(message, _)| message),
        );
        [self.lost(), unexpected, duplicated].into_iter().flatten().collect()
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
        Value::record([
            ("valid?", self.verdict().to_value()),
            ("attempt-count", Value::count(self.attempt_count)),
            ("acknowledged-count", Value::count(self.acknowledged_count)),
            ("delivered-count", Value::count(self.delivered_count)),
            ("lost-count", Value::count(self.lost_count())),
            ("unexpected-count", Value::count(self.unexpected.len())),
            ("duplicated-count", Value::count(self.duplicated.len())),
            ("missing", messages(&mut self.missing.iter().map(|(message, _)| message))),
            ("unexpected", messages(&mut self.unexpected.iter().map(|it| &it.message))),
            ("duplicated", messages(&mut self.duplicated.iter().map(|(message, _)| message))),
            in_words(self),
        ])
    }

    fn violations(&self) -> Vec<Violation> {
        let anomalies = self.anomalies();
        if anomalies.is_empty() { self.gap().into_iter().collect() } else { anomalies }
    }

    fn caveats(&self) -> Vec<Caveat> {
        let unless_explained = |count| if self.gap().is_none() { count } else { 0 };
        let maybe_taken = unless_explained(if self.lost_count() == 0 { self.missing.len() } else { 0 });
        let (remaining, duplicated) = (unless_explained(self.remaining_count), self.duplicated.len());
        let caveats = [
            (maybe_taken > 0).then_some(Caveat::MaybeDequeued(maybe_taken)),
            (remaining > 0).then_some(Caveat::EnqueuedAfterDrain(remaining)),
            (duplicated > 0 && !self.is_exactly_once).then_some(Caveat::AllowedDuplicates(duplicated, EXACTLY_ONCE)),
        ];
        caveats.into_iter().flatten().collect()
    }

    fn paragraphs(&self) -> Vec<Paragraph> {
        let unexpected = self.unexpected.iter().take(MAX_EXAMPLES).map(Unexpected::paragraph);
        let duplicated = self.forbidden_duplicates().iter().take(MAX_EXAMPLES).map(duplicate_paragraph);
        self.lost_paragraph().into_iter().chain(unexpected).chain(duplicated).collect()
    }
}

#[cfg(test)]
mod tests;
