//! Checks that a queue delivers its messages first in, first out.
//!
//! If messages are unique, a queue is linearizable unless a message is delivered while another, whose enqueue succeeded
//! before the first one's began, must still be in the queue (Henzinger, Sezgin and Vafeiadis, *Aspect-oriented
//! linearizability proofs*, 2013). No search is needed. Only the first delivery of a message has a place in the order,
//! and a dequeue that finds the queue empty is not checked, as with Knossos's `fifo-queue`.

use super::tracks::{BlindTakers, Track, Tracks};
use super::{EXACTLY_ONCE, suffix_minima};
use crate::check::{AnomalyKind, BasicAnomaly, Paragraph, Violation, quoted};
use crate::edn::Value;
use crate::history::History;

const ANOMALY: AnomalyKind = AnomalyKind::Basic(BasicAnomaly::OutOfOrder);

/// A message that was overtaken, unless an indeterminate operation had received it before.
#[derive(Debug, Clone, PartialEq)]
pub struct PossibleRedelivery {
    /// The violation that results if no such operation received the message.
    pub overtaken: Overtaken,
    /// The index of that operation.
    pub taker: u64,
}

/// The result of checking the order. Operations are identified by the index of their completion.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct OrderReport {
    /// The messages that were overtaken, in the order in which that happened.
    pub overtaken: Vec<Overtaken>,
    /// The first message that was overtaken unless an indeterminate operation had received it before.
    pub maybe_redelivered: Option<PossibleRedelivery>,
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
    /// The first operation that returned any later message.
    deadline: u64,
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

/// The only enqueue of a message. Enqueues are ordered by their start.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct SoleEnqueue {
    /// The position of the invocation.
    start: usize,
    /// The ID of the message.
    id: usize,
}

/// The evidence about when a message left the queue.
struct MessageRemoval {
    /// The earliest position at which a known operation can have taken the message, or `usize::MAX` if none can. A
    /// batch that lists a later message first does not count.
    earliest: usize,
    /// The position at which the first delivery began.
    first_start: Option<usize>,
    /// A later message that precedes this one in the batch of its first delivery.
    batch_overtaker: Option<Overtaker>,
}

/// Returns the position at which the only enqueue of a message began, unless the message was delivered before that.
fn enqueued_at(track: &Track) -> Option<usize> {
    let [start] = track.possible[..] else { return None };
    let is_premature = track.deliveries.first().is_some_and(|end| *end < start);
    if is_premature { None } else { Some(start) }
}

/// Finds the messages that were overtaken by a message that was enqueued later.
///
/// A message is *late* if no known operation can have taken it before the later message was delivered. It is excused if
/// a *blind* operation may have taken it in time: a dequeue or drain whose outcome and messages are unknown.
pub(super) fn check(history: &History, tracks: &Tracks, is_exactly_once: bool) -> OrderReport {
    let successors = first_successors(tracks);
    let late_messages = late_messages(&successors, &removals(tracks));
    let repeated = tracks.by_message().find(|(_, track)| track.possible.len() > 1);
    let mut report = OrderReport {
        repeated: repeated.map(|(message, _)| message.clone()),
        is_vacuous: successors.iter().all(Option::is_none),
        ..OrderReport::default()
    };

    let mut takers = BlindTakers::new(&tracks.blind);
    for late in &late_messages {
        let mut overtaken = Overtaken::new(history, tracks, late);
        let is_delivered = tracks.by_id[late.id].is_delivered();
        if is_exactly_once && is_delivered {
            // No blind operation can have taken the message, because it would then have been delivered twice.
            report.overtaken.push(overtaken);
            continue;
        }

        // A blind operation that began in time could have taken this message in place of another.
        overtaken.has_rival = tracks.blind.first().is_some_and(|blind| blind.start < late.deadline);
        match takers.claim(late.deadline) {
            None => report.overtaken.push(overtaken),
            Some(blind) if is_delivered => {
                let taker = history.ops()[blind.end].index;
                report.maybe_redelivered.get_or_insert(PossibleRedelivery { overtaken, taker });
            }
            // The check for lost messages covers a message that is never delivered.
            Some(_) => {}
        }
    }
    report
}

/// Returns the first delivery of a successor of each message, indexed by message ID.
///
/// B is a *successor* of A if the enqueue of B began after the enqueue of A had succeeded, so a FIFO queue must deliver
/// A first. Only messages with a single enqueue are considered. An entry is `None` if no successor was delivered.
fn first_successors(tracks: &Tracks) -> Vec<Option<Overtaker>> {
    let mut delivered = Vec::new();
    for (id, track) in tracks.by_id.iter().enumerate() {
        if let (Some(start), Some(&end)) = (enqueued_at(track), track.deliveries.first()) {
            delivered.push((start, Overtaker { end, id }));
        }
    }
    delivered.sort_unstable();

    // For each enqueue, keep the first delivery of its message or of any message that was enqueued later.
    let (enqueue_starts, deliveries): (Vec<usize>, Vec<Overtaker>) = delivered.into_iter().unzip();
    let first_deliveries = suffix_minima(deliveries);

    let mut successors = vec![None; tracks.by_id.len()];
    for (id, track) in tracks.by_id.iter().enumerate() {
        if enqueued_at(track).is_some()
            && let Some(acknowledged) = track.acknowledged.first()
        {
            let next_enqueue = enqueue_starts.partition_point(|start| start < acknowledged);
            successors[id] = first_deliveries.get(next_enqueue).copied();
        }
    }
    successors
}

/// Returns the late messages, sorted by deadline. Both arguments are indexed by message ID.
///
/// The deadline of a message is the first delivery of a message that was enqueued after it. The message is late if no
/// known operation can have removed it by then.
fn late_messages(successors: &[Option<Overtaker>], removals: &[MessageRemoval]) -> Vec<Late> {
    let mut late = Vec::new();
    for (id, removal) in removals.iter().enumerate() {
        let Some(successor) = successors[id] else { continue };
        let deadline = successor.end;
        if removal.earliest < deadline {
            continue;
        }
        // The order within the first delivery matters only if that delivery began in time.
        let began_in_time = removal.first_start.is_some_and(|start| start < deadline);
        let by = match removal.batch_overtaker {
            Some(overtaker) if began_in_time => overtaker,
            _ => successor,
        };
        late.push(Late { deadline, id, by });
    }
    late.sort_unstable();
    late
}

/// Returns the evidence about when each message left the queue, indexed by message ID.
fn removals(tracks: &Tracks) -> Vec<MessageRemoval> {
    let mut removals = Vec::with_capacity(tracks.by_id.len());
    for track in &tracks.by_id {
        // An indeterminate operation that names the message may have taken it as soon as it began.
        let earliest = track.receipts.iter().copied().min().unwrap_or(usize::MAX);
        removals.push(MessageRemoval { earliest, first_start: None, batch_overtaker: None });
    }

    for delivery in &tracks.deliveries {
        // Among the messages so far in this batch, the enqueue that began last.
        let mut newest: Option<SoleEnqueue> = None;
        for &id in &delivery.messages {
            let track = &tracks.by_id[id];
            let removal = &mut removals[id];
            if let Some(ahead) = newest
                && track.acknowledged.first().is_some_and(|end| *end < ahead.start)
            {
                // Behind a later message, this one is in order only if another operation has taken it in time.
                if removal.first_start.is_none() {
                    removal.batch_overtaker = Some(Overtaker { end: delivery.end, id: ahead.id });
                }
            } else {
                removal.earliest = removal.earliest.min(delivery.start);
            }
            removal.first_start.get_or_insert(delivery.start);

            // In an unordered batch, no message is ahead of another.
            if delivery.is_ordered
                && let Some(start) = enqueued_at(track)
            {
                newest = newest.max(Some(SoleEnqueue { start, id }));
            }
        }
    }
    removals
}

impl OrderReport {
    pub(super) fn violation(&self) -> Option<Violation> {
        let title = self.overtaken.first()?.title();
        let count = self.overtaken.len();
        let sentence = if count == 1 { title } else { format!("{title} ({count} messages were overtaken)") };
        Some(Violation { anomaly: ANOMALY, count, sentence })
    }

    /// Returns the reason why the order cannot be called valid, even if no message was certainly overtaken.
    pub(super) fn gap(&self) -> Option<Violation> {
        if let Some(PossibleRedelivery { overtaken, taker }) = &self.maybe_redelivered {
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
    /// Looks up the operations on a late message and on its overtaker. Each of the two has exactly one enqueue.
    fn new(history: &History, tracks: &Tracks, late: &Late) -> Self {
        let op_index = |position: usize| history.ops()[position].index;
        let track = &tracks.by_id[late.id];
        let later_start = tracks.by_id[late.by.id].possible[0];
        Self {
            message: tracks.messages[late.id].clone(),
            enqueue: op_index(track.acknowledged[0]),
            delivery: track.deliveries.first().copied().map(op_index),
            later: tracks.messages[late.by.id].clone(),
            later_enqueue: op_index(history.partner(later_start).unwrap_or(later_start)),
            later_delivery: op_index(late.by.end),
            deadline: op_index(late.deadline),
            has_rival: false,
        }
    }

    fn overtaking(&self) -> String {
        format!("message {} overtook message {}", quoted(&self.later), quoted(&self.message))
    }

    fn title(&self) -> String {
        let rival = if self.has_rival { ", or another message was overtaken in its place" } else { "" };
        format!("{}{rival}", self.overtaking())
    }

    /// Explains the anomaly with the enqueues and the deliveries of both messages.
    pub(super) fn paragraph(&self) -> Paragraph {
        let Self { enqueue, later_enqueue, later_delivery, deadline, .. } = *self;
        let message = quoted(&self.message);
        let later = quoted(&self.later);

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
        let mut lines = vec![self.title(), enqueued, delivered];
        let mut ops = vec![enqueue, later_enqueue, later_delivery];
        ops.extend(self.delivery);
        if deadline != later_delivery {
            lines.push(format!(
                "No operation that returned {message} in order had begun when operation {deadline} returned a later \
                 message."
            ));
            ops.push(deadline);
        }
        if self.has_rival {
            let line = "Too few operations with an unknown outcome had begun to have taken all the overtaken messages.";
            lines.push(line.to_owned());
        }
        Paragraph::new(ANOMALY.name(), lines).with_ops(ops)
    }
}
