//! Checks that a queue delivers its messages first in, first out.
//!
//! If messages are unique, a queue is linearizable unless a message is delivered while another, whose enqueue succeeded
//! before the first one's began, must still be in the queue (Henzinger, Sezgin and Vafeiadis, *Aspect-oriented
//! linearizability proofs*, 2013). No search is needed. Only the first delivery of a message has a place in the order,
//! and a dequeue that finds the queue empty is not checked, as with Knossos's `fifo-queue`.

use super::EXACTLY_ONCE;
use super::tracks::{Blind, Track, Tracks};
use crate::check::{AnomalyKind, BasicAnomaly, Paragraph, Violation, quoted};
use crate::edn::Value;
use crate::history::History;

const ANOMALY: AnomalyKind = AnomalyKind::Basic(BasicAnomaly::OutOfOrder);

/// The result of checking the order. Operations are identified by the index of their completion.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct OrderReport {
    /// The messages that were overtaken, in the order in which that happened.
    pub overtaken: Vec<Overtaken>,
    /// The first message that was overtaken unless the given indeterminate operation had received it before.
    pub maybe_redelivered: Option<(Overtaken, u64)>,
    /// The first message that was enqueued several times, and is therefore left out.
    pub repeated: Option<Value>,
    /// Whether no delivered message had to follow another.
    pub is_vacuous: bool,
}

/// A message that was still in the queue when a later message was delivered.
#[derive(Debug, Clone, PartialEq)]
pub struct Overtaken {
    /// The message.
    pub message: Value,
    enqueue: u64,
    /// The first operation that returned the message.
    delivery: Option<u64>,
    later: Value,
    later_enqueue: u64,
    later_delivery: u64,
    /// Whether an indeterminate operation may have taken this message in time, but only in place of another.
    has_rival: bool,
}

/// A message that was delivered ahead of another.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Overtaker {
    /// The position of the completion that returned the message.
    end: usize,
    id: usize,
}

/// A message that no known operation can have taken before a later message was delivered.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Late {
    /// The position of the first completion that returned a later message.
    deadline: usize,
    id: usize,
    by: Overtaker,
}

/// Returns the position at which the only enqueue of a message began, unless the message was delivered before that.
fn enqueued_at(track: &Track) -> Option<usize> {
    let [start] = track.possible[..] else { return None };
    track.deliveries.first().is_none_or(|end| start < *end).then_some(start)
}

pub(super) fn check(history: &History, tracks: &Tracks, is_exactly_once: bool) -> OrderReport {
    let (late, is_vacuous) = late_messages(history, tracks);
    let (values, index) = (tracks.messages.values(), |at: usize| history.ops()[at].index);
    let repeated = values.iter().zip(&tracks.all).find(|(_, track)| track.possible.len() > 1);
    let mut report = OrderReport { repeated: repeated.map(|(it, _)| it.clone()), is_vacuous, ..OrderReport::default() };
    let is_delivered = |id: usize| !tracks.all[id].deliveries.is_empty();
    // A blind operation may have taken a message in time. If the message is delivered later, it was delivered twice.
    let may_be_taken = |id: usize| !is_exactly_once || !is_delivered(id);
    let deadlines = late.iter().filter(|late| may_be_taken(late.id)).map(|late| late.deadline);
    let mut takers = Blind::assign(&tracks.blind, deadlines).into_iter();
    for &Late { deadline, id, by } in &late {
        let (track, later) = (&tracks.all[id], tracks.all[by.id].possible[0]);
        let overtaken = Overtaken {
            message: values[id].clone(),
            enqueue: index(track.acknowledged[0]),
            delivery: track.deliveries.first().copied().map(index),
            later: values[by.id].clone(),
            later_enqueue: index(history.partner(later).unwrap_or(later)),
            later_delivery: index(by.end),
            has_rival: may_be_taken(id) && tracks.blind.first().is_some_and(|blind| blind.start < deadline),
        };
        match may_be_taken(id).then(|| takers.next().expect("each deadline has an entry")).flatten() {
            None => report.overtaken.push(overtaken),
            Some(taker) if is_delivered(id) => {
                report.maybe_redelivered.get_or_insert((overtaken, index(taker.end)));
            }
            // The check for lost messages covers a message that is never delivered.
            Some(_) => {}
        }
    }
    report
}

/// Returns the late messages in the order of their deadlines, and whether no delivered message had to follow another.
fn late_messages(history: &History, tracks: &Tracks) -> (Vec<Late>, bool) {
    let tracked = || tracks.all.iter().enumerate();
    // The delivered messages in the order of their enqueues, each with the first delivery of it or of a later one.
    let delivered =
        tracked().filter_map(|(id, it)| Some((enqueued_at(it)?, Overtaker { end: *it.deliveries.first()?, id })));
    let mut first_after: Vec<_> = delivered.collect();
    first_after.sort_unstable();
    for at in (1..first_after.len()).rev() {
        first_after[at - 1].1 = first_after[at - 1].1.min(first_after[at].1);
    }
    let (earliest, in_batch) = earliest_deliveries(history, tracks);
    let (mut late, mut is_vacuous) = (Vec::new(), true);
    for (id, track) in tracked().filter(|(_, track)| enqueued_at(track).is_some()) {
        let Some(acknowledged) = track.acknowledged.first() else { continue };
        let first = first_after.get(first_after.partition_point(|(start, _)| start < acknowledged)).map(|(_, by)| *by);
        is_vacuous &= first.is_none();
        let by = first.filter(|by| by.end < earliest[id]).or(in_batch[id]);
        late.extend(first.zip(by).map(|(first, by)| Late { deadline: first.end, id, by }));
    }
    late.sort_unstable();
    (late, is_vacuous)
}

/// Returns the earliest position at which a known operation can have taken each message, and for each message a later
/// one that precedes it in the batch of its first delivery.
fn earliest_deliveries(history: &History, tracks: &Tracks) -> (Vec<usize>, Vec<Option<Overtaker>>) {
    let received = |track: &Track| track.receipts.iter().copied().min().unwrap_or(usize::MAX);
    let mut earliest: Vec<_> = tracks.all.iter().map(received).collect();
    let (mut in_batch, mut is_seen) = (vec![None; earliest.len()], vec![false; earliest.len()]);
    for delivery in &tracks.deliveries {
        // Among the messages so far in this batch, the one whose enqueue began last.
        let mut newest = None;
        for &id in &delivery.messages {
            let track = &tracks.all[id];
            earliest[id] = earliest[id].min(newest.map_or(0, |(start, _)| start).max(delivery.start));
            let is_first = !std::mem::replace(&mut is_seen[id], true);
            let is_elsewhere = |end: &usize| *end != delivery.end && history.partner(*end) < Some(delivery.end);
            if is_first && received(track) > delivery.end && !track.deliveries.iter().any(is_elsewhere) {
                let is_later = |(start, _): &(usize, usize)| track.acknowledged.first().is_some_and(|end| end < start);
                in_batch[id] = newest.filter(is_later).map(|(_, id)| Overtaker { end: delivery.end, id });
            }
            newest = newest.max(enqueued_at(track).filter(|_| delivery.is_ordered).map(|start| (start, id)));
        }
    }
    (earliest, in_batch)
}

impl OrderReport {
    pub(super) fn violation(&self) -> Option<Violation> {
        let (title, count) = (self.overtaken.first()?.title(), self.overtaken.len());
        let sentence = if count == 1 { title } else { format!("{title} ({count} messages were overtaken)") };
        Some(Violation { anomaly: ANOMALY, count, sentence })
    }

    /// Returns the reason why the order cannot be called valid, even if no message was certainly overtaken.
    pub(super) fn gap(&self) -> Option<Violation> {
        if let Some((overtaken, taker)) = &self.maybe_redelivered {
            let sentence = format!(
                "{}, unless operation {taker}, whose outcome is unknown, had received {} before. If the queue never \
                 delivers a message twice, add the consistency model {EXACTLY_ONCE}",
                overtaken.overtaking(),
                quoted(&overtaken.message)
            );
            return Some(Violation { anomaly: AnomalyKind::Other("possibly-out-of-order"), count: 1, sentence });
        }
        let reason = format!("{} was enqueued several times", quoted(self.repeated.as_ref()?));
        Some(Violation::unchecked("the order of equal messages", &reason))
    }
}

impl Overtaken {
    fn overtaking(&self) -> String {
        format!("message {} overtook message {}", quoted(&self.later), quoted(&self.message))
    }

    fn title(&self) -> String {
        let rival = if self.has_rival { ", or another message was overtaken in its place" } else { "" };
        format!("{}{rival}", self.overtaking())
    }

    pub(super) fn paragraph(&self) -> Paragraph {
        let Self { enqueue, later_enqueue, later_delivery, .. } = *self;
        let (message, later) = (quoted(&self.message), quoted(&self.later));
        let enqueued = format!(
            "Operation {enqueue} enqueued {message} before the enqueue of {later} (operation {later_enqueue}) began."
        );
        let delivered = match self.delivery {
            None => format!("Operation {later_delivery} returned {later}, but no operation returned {message}."),
            Some(op) if op == later_delivery => format!("Operation {op} returned {later} ahead of {message}."),
            Some(op) => {
                format!("Operation {later_delivery} returned {later} before operation {op} can have taken {message}.")
            }
        };
        let rival = self.has_rival.then(|| {
            "Too few operations with an unknown outcome had begun to have taken all the overtaken messages.".to_owned()
        });
        Paragraph::new(ANOMALY.name(), [self.title(), enqueued, delivered].into_iter().chain(rival))
            .with_ops([enqueue, later_enqueue, later_delivery].into_iter().chain(self.delivery))
    }
}
