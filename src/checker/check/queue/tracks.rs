//! Collects the operations on each message of a queue, and tells batches from messages that are lists.

use std::borrow::Cow;

use super::{QueueReport, Unexpected};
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

impl Track {
    /// Returns whether an enqueue that did not fail began before `position`.
    pub(super) fn may_be_enqueued_before(&self, position: usize) -> bool {
        self.possible.first().is_some_and(|invocation| *invocation < position)
    }

    pub(super) const fn is_delivered(&self) -> bool {
        !self.deliveries.is_empty()
    }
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

/// The blind operations that can still have taken a message, in invocation order.
pub(super) struct BlindTakers<'a> {
    unused: &'a [Blind],
}

impl<'a> BlindTakers<'a> {
    pub(super) const fn new(operations: &'a [Blind]) -> Self {
        Self { unused: operations }
    }

    /// Returns an operation that can have taken a message before the position `deadline`, and uses the operation up
    /// unless it is unlimited. Calls with ascending deadlines match as many messages as possible.
    pub(super) fn claim(&mut self, deadline: usize) -> Option<&'a Blind> {
        let (earliest, later) = self.unused.split_first()?;
        if earliest.start >= deadline {
            return None;
        }
        if !earliest.is_unlimited {
            self.unused = later;
        }
        Some(earliest)
    }
}

/// The operations of a history, by message.
#[derive(Default)]
pub(super) struct Tracks {
    pub(super) messages: Interner,
    /// The track of each message, by the message's ID.
    pub(super) by_id: Vec<Track>,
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
    /// Whether any dequeue returned a message that was not in a batch.
    has_single_messages: bool,
    /// The first returned list that is both a message and a list of messages.
    double_meaning: Option<Value>,
}

impl Tracks {
    /// Groups the operations of a history by message.
    pub(super) fn of(history: &History) -> Self {
        let mut tracks = Self::default();
        // Enqueues come first, because they decide whether a returned list is a message or a batch. Indeterminate
        // operations come last, because the other dequeues show whether they may have taken a whole batch.
        tracks.record_enqueues(history);
        tracks.record_deliveries(history);
        tracks.record_indeterminate(history);
        tracks
    }

    /// Iterates over the messages and their tracks, in the order of their IDs.
    pub(super) fn by_message(&self) -> impl Iterator<Item = (&Value, &Track)> {
        self.messages.values().iter().zip(&self.by_id)
    }

    /// Records every enqueue in the track of its message, creating the track if needed. Also notes how many distinct
    /// messages there are, and whether any is a list. An enqueue that never completed has an unknown outcome, and its
    /// invocation stands in for its completion.
    fn record_enqueues(&mut self, history: &History) {
        for (start, op) in history.client_ops().filter(|(_, op)| op.kind == OpKind::Invoke && op.f == "enqueue") {
            let end = history.partner(start).unwrap_or(start);
            let outcome = history.ops()[end].kind;
            self.has_lists |= op.value.items().is_some();

            let id = self.intern(&op.value);
            let track = &mut self.by_id[id];
            track.first_enqueue.get_or_insert(end);
            if outcome != OpKind::Fail {
                track.possible.push(start);
            }
            if outcome == OpKind::Ok {
                track.acknowledged.push(end);
            }
        }

        self.enqueued = self.by_id.len();
        // Concurrent enqueues may complete in another order than they began.
        for track in &mut self.by_id {
            track.acknowledged.sort_unstable();
        }
    }

    /// Records the successful dequeues and drains.
    fn record_deliveries(&mut self, history: &History) {
        for (end, op) in history.client_ops().filter(|(_, op)| op.kind == OpKind::Ok && op.f != "enqueue") {
            let start = history.partner(end).expect("checkers get only histories in which every completion is paired");
            let mut messages = Vec::new();
            for message in self.read_messages(op) {
                let id = self.intern(&message);
                self.by_id[id].deliveries.push(end);
                messages.push(id);
            }
            self.deliveries.push(Delivery { start, end, messages, is_ordered: !matches!(op.value, Value::Set(_)) });
        }
    }

    /// Records the dequeues and drains with an unknown outcome.
    ///
    /// Each message that such an operation reports is recorded as a *receipt*. The operation is recorded as *blind* if
    /// it may have taken messages without reporting them. This applies to every drain, and to a dequeue without a
    /// receipt.
    fn record_indeterminate(&mut self, history: &History) {
        for (start, op) in history.client_ops().filter(|(_, op)| op.kind == OpKind::Invoke && op.f != "enqueue") {
            let end = history.partner(start).unwrap_or(start);
            let last_entry = &history.ops()[end];
            if matches!(last_entry.kind, OpKind::Ok | OpKind::Fail) {
                continue;
            }

            // A value that only repeats the invocation is an argument, such as the size of a batch, and not a message.
            let repeats_argument = last_entry.value.same(&op.value);
            let has_receipt = if repeats_argument { false } else { self.record_receipts(last_entry, start, end) };

            let is_drain = op.f == "drain";
            if is_drain || !has_receipt {
                self.blind.push(Blind { start, end, is_unlimited: is_drain });
            }
        }

        // Only the other dequeues show whether the clients take batches, and nothing shows how large a batch can be.
        let may_take_batches = self.has_batches || !self.has_single_messages;
        if may_take_batches {
            for blind in &mut self.blind {
                blind.is_unlimited = true;
            }
        }
    }

    fn intern(&mut self, message: &Value) -> usize {
        let id = self.messages.intern(message);
        self.by_id.resize_with(self.messages.values().len(), Track::default);
        id
    }

    fn is_enqueued(&self, value: &Value) -> bool {
        self.messages.id_of(value).is_some_and(|id| id < self.enqueued)
    }

    /// Returns the messages in the completion of a dequeue or a drain. A nil value means that the queue was empty.
    ///
    /// Sets `has_batches` or `has_single_messages` for a dequeue, and `double_meaning` if a returned list is ambiguous.
    fn read_messages(&mut self, op: &Op) -> Vec<Value> {
        if op.f == "drain" {
            let Some(items) = op.value.items() else { return Vec::new() };
            return items.flat_map(|item| self.unpack(&item)).collect();
        }
        if op.value.is_nil() {
            return Vec::new();
        }

        let messages = self.unpack(&op.value);
        // The value of an indeterminate dequeue may also be an error, such as `[:timeout "…"]`.
        let may_be_error = op.kind != OpKind::Ok && messages.iter().any(|it| !self.is_enqueued(it));
        if may_be_error {
            return messages;
        }
        if self.is_batch(&op.value) {
            self.has_batches = true;
        } else {
            self.has_single_messages = true;
        }
        messages
    }

    /// Returns whether a returned value is a list of messages. If clients enqueue lists, a list that has nothing in
    /// common with the enqueued messages is an invented message.
    fn is_batch(&self, value: &Value) -> bool {
        let Some(mut items) = value.items() else { return false };
        if !self.has_lists {
            return true;
        }
        if self.is_enqueued(value) {
            return false;
        }
        items.len() == 0 || items.any(|it| self.is_enqueued(&it))
    }

    /// Returns the messages in `value`: its elements if it is a batch, and otherwise the value itself.
    ///
    /// A list is ambiguous if it counts as one message although each of its elements was enqueued, too. The first such
    /// list is stored in `double_meaning`.
    fn unpack(&mut self, value: &Value) -> Vec<Value> {
        if self.is_batch(value) {
            // A client may fill a short batch with nil, which is no message.
            return value.items().into_iter().flatten().filter(|it| !it.is_nil()).map(Cow::into_owned).collect();
        }
        if value.items().is_some_and(|mut items| items.all(|it| self.is_enqueued(&it))) {
            self.double_meaning.get_or_insert_with(|| value.clone());
        }
        vec![value.clone()]
    }

    /// Records a receipt for each message in `op`, the completion of an operation with an unknown outcome. `start` and
    /// `end` are the history positions of that operation. Values that cannot have been enqueued by `end` are ignored.
    /// Returns whether any receipt was recorded.
    fn record_receipts(&mut self, op: &Op, start: usize, end: usize) -> bool {
        let mut has_receipt = false;
        for message in self.read_messages(op) {
            let Some(id) = self.messages.id_of(&message) else { continue };
            let track = &mut self.by_id[id];
            if track.may_be_enqueued_before(end) {
                track.receipts.push(start);
                has_receipt = true;
            }
        }
        has_receipt
    }

    /// Returns an error message if the verdict of `report` may rest on a wrong guess about which values are messages.
    pub(super) fn ambiguity(&self, history: &History, report: &QueueReport) -> Option<String> {
        let is_valid = report.verdict() == Verdict::True;
        // If the history is valid and no dequeue returned a batch, reading each list as one message is safe.
        let does_meaning_matter = self.has_batches || !is_valid;
        if does_meaning_matter && let Some(list) = &self.double_meaning {
            return Some(format!(
                "the returned list {} may be one message or a batch of messages, because clients enqueued both the \
                 list and each of its elements. Use messages that are not lists.",
                quoted(list)
            ));
        }

        // The remaining ambiguities can only cause a false failure.
        if is_valid {
            return None;
        }
        if self.has_lists
            && let Some(reason) = self.ambiguity_of_lists(history, report)
        {
            return Some(reason);
        }
        self.ambiguity_of_envelopes(report)
    }

    /// Returns an error message if a message that seems invented may be a real message in an envelope.
    fn ambiguity_of_envelopes(&self, report: &QueueReport) -> Option<String> {
        for envelope in report.invented() {
            if let Some(message) = self.undelivered_within(&envelope.message) {
                return Some(format!(
                    "operation {} returned {}, which no client enqueued, but which contains the message {}. Return the \
                     messages as they were enqueued, alone or in a list.",
                    envelope.delivery,
                    quoted(&envelope.message),
                    quoted(&message)
                ));
            }
        }
        None
    }

    /// Returns a message within a list or a map, such as `{:offset 0, :body 7}`, that was not delivered otherwise.
    fn undelivered_within(&self, value: &Value) -> Option<Value> {
        let search = |part: &Value| match self.messages.id_of(part) {
            Some(id) if !self.by_id[id].is_delivered() => Some(part.clone()),
            _ => self.undelivered_within(part),
        };
        match value.entries() {
            Some(entries) => entries.iter().find_map(|(_, part)| search(part)),
            None => value.items()?.find_map(|part| search(&part)),
        }
    }

    /// Returns an error message if the enqueued lists seem to be `[key message]` pairs or batches. The checker treats
    /// each enqueued list as a single message, so it would misjudge such a history.
    fn ambiguity_of_lists(&self, history: &History, report: &QueueReport) -> Option<String> {
        if let Some((op, _)) = history.pairs().find(|(op, _)| op.f != "enqueue" && is_key_with_nil(&op.value)) {
            return Some(format!(
                "the {} at index {} has the value {}, so the history seems to have a queue for each key. Check each \
                 queue in a history of its own, without the keys.",
                op.f,
                op.index,
                quoted(&op.value)
            ));
        }

        let element = self.separated_element(report)?;
        Some(format!(
            "{} was returned, but was enqueued only within a list, so the enqueues seem to be batches. Report an \
             enqueue for each message.",
            quoted(&element)
        ))
    }

    /// Looks for evidence that the enqueued lists are batches and not single messages. Returns an element of such a
    /// list that was delivered outside it, either alone or regrouped. For example, returns 1 if `[1 2]` was enqueued
    /// and `1` was delivered.
    fn separated_element(&self, report: &QueueReport) -> Option<Value> {
        let enqueued = &self.messages.values()[..self.enqueued];
        let mut elements = Interner::default();
        let mut occurrences = 0;
        for element in enqueued.iter().filter_map(Value::items).flatten() {
            elements.intern(&element);
            occurrences += 1;
        }
        // Messages such as `[producer number]` share their elements, but the messages of batches are unique.
        let are_unique = elements.values().len() == occurrences;

        let is_element = |value: &Value| elements.id_of(value).is_some();
        for Unexpected { message, .. } in report.invented() {
            if let Some(items) = message.items() {
                let items: Vec<Value> = items.map(Cow::into_owned).collect();
                if are_unique && !items.is_empty() && items.iter().all(is_element) {
                    return items.into_iter().next();
                }
            } else if is_element(message) {
                return Some(message.clone());
            }
        }
        None
    }
}

/// Returns whether a value has the form `[key nil]`.
fn is_key_with_nil(value: &Value) -> bool {
    let Some(items) = value.items() else { return false };
    items.len() == 2 && items.last().is_some_and(|last| last.is_nil())
}
