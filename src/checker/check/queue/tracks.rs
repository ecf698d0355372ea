//! Collects the operations on each message of a queue, and tells batches from messages that are lists.

use std::borrow::Cow;

use super::QueueReport;
use crate::check::interner::Interner;
use crate::check::{CheckReport as _, Verdict, quoted};
use crate::edn::Value;
use crate::history::{History, Op, OpKind};

/// The operations on one message, as history positions. Equal values are copies of the same message.
#[derive(Default)]
pub(super) struct Track {
    /// The completion of the first enqueue, or its invocation if it has none.
    pub(super) first_enqueue: Option<usize>,
    /// The invocations of the enqueues that did not fail, in ascending order.
    pub(super) possible: Vec<usize>,
    /// The completions of the successful enqueues, in ascending order.
    pub(super) acknowledged: Vec<usize>,
    /// The completions of the successful operations that returned the message, in ascending order.
    pub(super) deliveries: Vec<usize>,
    /// The invocations of the indeterminate operations that report having received the message.
    pub(super) receipts: Vec<usize>,
}

/// A successful dequeue or drain.
pub(super) struct Delivery {
    /// The position of the invocation.
    pub(super) start: usize,
    /// The position of the completion.
    pub(super) end: usize,
    /// The IDs of the returned messages.
    pub(super) messages: Vec<usize>,
    /// Whether the order of `messages` has a meaning, which it lacks in a set.
    pub(super) is_ordered: bool,
}

/// An indeterminate operation that may have taken messages which it does not name, at any time after its invocation.
pub(super) struct Blind {
    /// The position of the invocation.
    pub(super) start: usize,
    /// The position of the completion, or of the invocation if there is none.
    pub(super) end: usize,
    /// Whether the operation may have taken any number of messages, and not just one.
    pub(super) is_unlimited: bool,
}

impl Blind {
    /// Matches as many messages as possible with operations that can have taken them. Each message is given by the
    /// position by which it had left the queue, in ascending order. Returns the operation for each message.
    pub(super) fn assign(all: &[Self], deadlines: impl Iterator<Item = usize>) -> Vec<Option<&Self>> {
        let mut unused = all;
        let take = |deadline| {
            let (first, others) = unused.split_first().filter(|(first, _)| first.start < deadline)?;
            unused = if first.is_unlimited { unused } else { others };
            Some(first)
        };
        deadlines.map(take).collect()
    }
}

/// The operations of a history, by message.
#[derive(Default)]
pub(super) struct Tracks {
    pub(super) messages: Interner,
    /// The track of each message, by the message's ID.
    pub(super) all: Vec<Track>,
    /// The successful dequeues and drains, in completion order.
    pub(super) deliveries: Vec<Delivery>,
    /// The blind operations, in invocation order.
    pub(super) blind: Vec<Blind>,
    /// The number of messages that clients tried to enqueue. These messages have the lowest IDs.
    enqueued: usize,
    /// Whether any of those messages is a list.
    has_lists: bool,
    /// Whether any dequeue returned a batch.
    has_batches: bool,
    /// The first returned list that is both a message and a list of messages.
    double_meaning: Option<Value>,
}

impl Tracks {
    pub(super) fn of(history: &History) -> Self {
        let (ops, mut tracks) = (history.ops(), Self::default());
        let invocations = || history.client_ops().filter(|(_, op)| op.kind == OpKind::Invoke);
        for (position, op) in invocations().filter(|(_, op)| op.f == "enqueue") {
            let (id, end) = (tracks.intern(&op.value), history.partner(position));
            let (track, outcome) = (&mut tracks.all[id], end.map_or(OpKind::Info, |at| ops[at].kind));
            track.first_enqueue.get_or_insert(end.unwrap_or(position));
            track.possible.extend((outcome != OpKind::Fail).then_some(position));
            track.acknowledged.extend(end.filter(|_| outcome == OpKind::Ok));
            tracks.has_lists |= op.value.items().is_some();
        }
        tracks.enqueued = tracks.all.len();
        tracks.all.iter_mut().for_each(|track| track.acknowledged.sort_unstable());
        for (end, op) in history.client_ops().filter(|(_, op)| op.kind == OpKind::Ok && op.f != "enqueue") {
            let start = history.partner(end).expect("checkers get only histories in which every completion is paired");
            let messages: Vec<_> = tracks.returned(op).iter().map(|message| tracks.intern(message)).collect();
            for id in &messages {
                tracks.all[*id].deliveries.push(end);
            }
            tracks.deliveries.push(Delivery { start, end, messages, is_ordered: !matches!(op.value, Value::Set(_)) });
        }
        for (start, op) in invocations().filter(|(_, op)| op.f != "enqueue") {
            let end = history.partner(start).unwrap_or(start);
            if matches!(ops[end].kind, OpKind::Invoke | OpKind::Info) {
                // A completion that only repeats its invocation holds an argument, such as the size of a batch.
                let has_receipt = !ops[end].value.same(&op.value) && tracks.receive(&ops[end], start, end);
                let is_unlimited = op.f == "drain";
                tracks.blind.extend((is_unlimited || !has_receipt).then_some(Blind { start, end, is_unlimited }));
            }
        }
        // A history does not record how large a batch can be.
        tracks.blind.iter_mut().for_each(|blind| blind.is_unlimited |= tracks.has_batches);
        tracks
    }

    fn intern(&mut self, message: &Value) -> usize {
        let id = self.messages.intern(message);
        self.all.resize_with(self.messages.values().len(), Track::default);
        id
    }

    fn is_enqueued(&self, value: &Value) -> bool {
        self.messages.of(value).is_some_and(|id| id < self.enqueued)
    }

    /// Returns the messages in the completion of a dequeue or a drain. A dequeue of nil found the queue empty.
    fn returned(&mut self, op: &Op) -> Vec<Value> {
        if op.f == "drain" {
            return op.value.items().into_iter().flatten().flat_map(|it| self.unpacked(&it)).collect();
        }
        let is_batch = self.is_batch(&op.value);
        let messages = if op.value.is_nil() { Vec::new() } else { self.unpacked(&op.value) };
        // The value of an indeterminate dequeue may also be an error, such as `[:timeout "…"]`.
        self.has_batches |= is_batch && (op.kind == OpKind::Ok || messages.iter().all(|it| self.is_enqueued(it)));
        messages
    }

    /// Returns whether a returned value is a list of messages. If clients enqueue lists, a list that has nothing in
    /// common with the enqueued messages is an invented message.
    fn is_batch(&self, value: &Value) -> bool {
        let Some(mut items) = value.items() else { return false };
        !self.has_lists || !self.is_enqueued(value) && (items.len() == 0 || items.any(|it| self.is_enqueued(&it)))
    }

    /// Returns the messages of a batch, or else the value itself.
    fn unpacked(&mut self, value: &Value) -> Vec<Value> {
        if self.is_batch(value) {
            // A client may fill a short batch with nil, which is no message.
            return value.items().into_iter().flatten().filter(|it| !it.is_nil()).map(Cow::into_owned).collect();
        }
        if value.items().is_some_and(|mut items| items.all(|it| self.is_enqueued(&it))) {
            self.double_meaning.get_or_insert_with(|| value.clone());
        }
        vec![value.clone()]
    }

    /// Records the messages that an indeterminate completion names. Returns false if it names none that a client had
    /// begun to enqueue.
    fn receive(&mut self, op: &Op, start: usize, end: usize) -> bool {
        let mut has_any = false;
        for message in self.returned(op) {
            let track = self.messages.of(&message).map(|id| &mut self.all[id]);
            if let Some(track) = track.filter(|track| track.possible.first().is_some_and(|at| *at < end)) {
                track.receipts.push(start);
                has_any = true;
            }
        }
        has_any
    }

    /// Returns the reason why the lists in the history may not mean what `report` took them for.
    pub(super) fn doubt(&self, history: &History, report: &QueueReport) -> Option<String> {
        let is_valid = report.verdict() == Verdict::True;
        if let Some(list) = self.double_meaning.as_ref().filter(|_| self.has_batches || !is_valid) {
            return Some(format!(
                "the returned list {} may be one message or a batch of messages, because clients enqueued both the \
                 list and each of its elements. Use messages that are not lists.",
                quoted(list)
            ));
        }
        if is_valid {
            return None;
        }
        self.has_lists.then(|| self.doubt_about_lists(history, report)).flatten().or_else(|| {
            let mut invented = report.unexpected.iter().filter(|it| it.enqueue.is_none());
            let (wrapper, message) = invented.find_map(|it| Some((it, self.undelivered_within(&it.message)?)))?;
            Some(format!(
                "operation {} returned {}, which no client enqueued, but which contains the message {}. Return the \
                 messages as they were enqueued, alone or in a list.",
                wrapper.delivery,
                quoted(&wrapper.message),
                quoted(&message)
            ))
        })
    }

    /// Returns a message within a list or a map, such as `{:offset 0, :body 7}`, that was not delivered otherwise.
    fn undelivered_within(&self, value: &Value) -> Option<Value> {
        let of_map = value.entries().into_iter().flatten().map(|(_, it)| Cow::Borrowed(it));
        value.items().into_iter().flatten().chain(of_map).find_map(|part| {
            let is_undelivered = self.messages.of(&part).is_some_and(|id| self.all[id].deliveries.is_empty());
            if is_undelivered { Some(part.into_owned()) } else { self.undelivered_within(&part) }
        })
    }

    /// Returns the reason why the enqueued lists may not be messages.
    fn doubt_about_lists(&self, history: &History, report: &QueueReport) -> Option<String> {
        let is_keyed =
            |op: &Op| op.value.items().is_some_and(|it| it.len() == 2 && it.last().is_some_and(|it| it.is_nil()));
        if let Some((op, _)) = history.pairs().find(|(op, _)| op.f != "enqueue" && is_keyed(op)) {
            return Some(format!(
                "the {} at index {} has the value {}, so the history seems to have a queue for each key. Check each \
                 queue in a history of its own, without the keys.",
                op.f,
                op.index,
                quoted(&op.value)
            ));
        }
        self.split_list(report).map(|part| {
            format!(
                "{} was returned, but was enqueued only within a list, so the enqueues seem to be batches. Report an \
                 enqueue for each message.",
                quoted(&part)
            )
        })
    }

    /// Returns an element of an enqueued list that was delivered alone or in another list.
    fn split_list(&self, report: &QueueReport) -> Option<Value> {
        let (mut parts, enqueued) = (Interner::default(), &self.messages.values()[..self.enqueued]);
        for part in enqueued.iter().filter_map(Value::items).flatten() {
            parts.intern(&part);
        }
        // Messages such as `[producer number]` share their elements, but the messages of batches are unique.
        let are_unique =
            parts.values().len() == enqueued.iter().filter_map(Value::items).map(|it| it.len()).sum::<usize>();
        let is_part = |value: &Value| parts.of(value).is_some();
        let first_part = |message: &Value| match message.items() {
            Some(mut items) if are_unique => {
                items.all(|it| is_part(&it)).then(|| message.items()?.next())?.map(Cow::into_owned)
            }
            Some(_) => None,
            None => is_part(message).then(|| message.clone()),
        };
        report.unexpected.iter().filter(|it| it.enqueue.is_none()).find_map(|it| first_part(&it.message))
    }
}
