//! Parses the sends, polls and assignments of a history, interning keys and messages. Also finds the anomalies that do
//! not depend on log order.

use std::cell::OnceCell;
use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::mem::take;
use std::sync::Arc;

use super::anomaly::UnseenInLog;
use super::{CasesByAnomaly, CheckError, LogAnomaly, LogCase, UnseenMessages};
use crate::check::interner::Interner;
use crate::check::quoted;
use crate::edn::Value;
use crate::history::{History, Op, OpKind, Process};

/// The maximum number of unseen messages per log that the results list.
const MAX_UNSEEN: usize = 32;

/// Identifies a message as `(key ID, value ID)`.
pub(super) type MessageId = (usize, usize);

/// The position of a consumer that has seen no message of a log. Real offsets start at 0.
pub(super) const NO_OFFSET: i64 = -1;

/// A message that was sent or polled, and its offset if that is known.
#[derive(Debug, Clone, Copy)]
pub(super) struct OffsetAndMessage {
    pub(super) offset: Option<i64>,
    pub(super) message: usize,
}

/// The messages that an operation sent to one log, or polled from it, in that order.
#[derive(Debug)]
pub(super) struct LogBatch {
    pub(super) key: usize,
    pub(super) entries: Vec<OffsetAndMessage>,
}

impl LogBatch {
    pub(super) fn messages(&self) -> impl DoubleEndedIterator<Item = usize> {
        self.entries.iter().map(|entry| entry.message)
    }

    fn message_ids(&self) -> impl Iterator<Item = MessageId> {
        self.entries.iter().map(|entry| (self.key, entry.message))
    }

    fn highest_offset(&self) -> Option<i64> {
        self.entries.iter().filter_map(|entry| entry.offset).max()
    }
}

/// A completed operation.
#[derive(Debug)]
pub(super) struct LogOp<'a> {
    pub(super) completion: &'a Op,
    pub(super) process: u64,
    /// The history position of the invocation.
    pub(super) begin: usize,
    /// The history position of the completion.
    pub(super) end: usize,
    /// True if the operation sends or polls, and false if it assigns or subscribes.
    pub(super) is_txn: bool,
    /// One batch per log, in order of first appearance. The same holds for `polls`.
    pub(super) sends: Vec<LogBatch>,
    pub(super) polls: Vec<LogBatch>,
    pub(super) assigned: Vec<usize>,
    shared: OnceCell<Arc<Op>>,
}

impl LogOp<'_> {
    /// Returns a copy of the operation that all cases share. A final poll covers every log, so one copy per case would
    /// take quadratic time and memory.
    pub(super) fn shared_completion(&self) -> Arc<Op> {
        Arc::clone(self.shared.get_or_init(|| Arc::new(self.completion.clone())))
    }

    pub(super) fn is(&self, kind: OpKind) -> bool {
        self.completion.kind == kind
    }

    pub(super) fn reads(&self) -> impl Iterator<Item = MessageId> {
        self.polls.iter().flat_map(LogBatch::message_ids)
    }

    pub(super) fn writes(&self) -> impl Iterator<Item = MessageId> {
        self.sends.iter().flat_map(LogBatch::message_ids)
    }

    /// Returns the key and the highest offset of each batch. A poll that returned no messages has [`NO_OFFSET`].
    pub(super) fn highest_offsets(&self) -> impl Iterator<Item = (usize, i64)> {
        let polled = self.polls.iter().map(|batch| (batch.key, batch.highest_offset().unwrap_or(NO_OFFSET)));
        let sent = self.sends.iter().filter_map(|batch| Some((batch.key, batch.highest_offset()?)));
        polled.chain(sent)
    }
}

/// The completed operations of a history, indexed by the messages that they sent and polled.
#[derive(Default)]
pub(super) struct LogHistory<'a> {
    pub(super) ops: Vec<LogOp<'a>>,
    pub(super) keys: Interner,
    pub(super) messages: Interner,
    /// The index in `ops` of the operation that sent each message.
    pub(super) writers: BTreeMap<MessageId, usize>,
    /// The indices in `ops` of the operations that polled each message.
    pub(super) readers: BTreeMap<MessageId, Vec<usize>>,
    /// The messages returned by successful polls.
    pub(super) seen: BTreeSet<MessageId>,
}

impl<'a> LogHistory<'a> {
    /// Parses the completed operations. Fails on an invalid offset, or if a polled message was never sent.
    pub(super) fn parse(history: &'a History) -> Result<Self, CheckError> {
        let mut logs = Self::default();
        for (end, completion) in history.client_ops().filter(|(_, op)| op.kind != OpKind::Invoke) {
            let Some(begin) = history.partner(end) else { continue };
            let Process::Client(process) = completion.process else { continue };
            let is_txn = match &*completion.f {
                "send" | "poll" | "txn" => true,
                "assign" | "subscribe" => false,
                _ => continue,
            };

            let mut op = LogOp {
                completion,
                process,
                begin,
                end,
                is_txn,
                sends: Vec::new(),
                polls: Vec::new(),
                assigned: Vec::new(),
                shared: OnceCell::new(),
            };
            logs.parse_value(&mut op)?;
            logs.ops.push(op);
        }

        logs.index_messages();
        logs.reject_unsent_messages()?;
        Ok(logs)
    }

    /// Fills in the sends and polls of `op`, or the logs that it assigns, from the value of its completion.
    fn parse_value(&mut self, op: &mut LogOp<'a>) -> Result<(), CheckError> {
        for item in op.completion.value.items().into_iter().flatten() {
            if op.is_txn {
                self.parse_micro_op(&item, op)?;
            } else {
                op.assigned.push(self.keys.intern(&item));
            }
        }
        op.sends = group_by_key(take(&mut op.sends));
        op.polls = group_by_key(take(&mut op.polls));
        Ok(())
    }

    /// Adds a `[:send key sent]` or a `[:poll {key pairs}]` to `op`. Any other micro-operation is ignored.
    fn parse_micro_op(&mut self, micro_op: &Value, op: &mut LogOp<'a>) -> Result<(), CheckError> {
        let parts: Vec<_> = micro_op.items().into_iter().flatten().collect();
        match &parts[..] {
            [f, key, sent] if f.as_keyword() == Some("send") => {
                op.sends.push(self.parse_send(key, sent, op.completion)?);
            }
            [f, polled] if f.as_keyword() == Some("poll") => {
                for (key, pairs) in polled.entries().unwrap_or_default() {
                    op.polls.push(self.parse_poll(key, pairs, op.completion)?);
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Parses the value of a send, which is `[offset message]`, or just the message if the offset is unknown.
    fn parse_send(&mut self, key: &Value, sent: &Value, completion: &Op) -> Result<LogBatch, CheckError> {
        let key = self.keys.intern(key);
        let entry = match self.parse_pair(key, sent, completion)? {
            Some(entry) => entry,
            None => OffsetAndMessage { offset: None, message: self.messages.intern(sent) },
        };
        Ok(LogBatch { key, entries: vec![entry] })
    }

    /// Parses the `[offset message]` pairs that a poll returned for one log. Items that are not pairs are ignored.
    fn parse_poll(&mut self, key: &Value, pairs: &Value, completion: &Op) -> Result<LogBatch, CheckError> {
        let key = self.keys.intern(key);
        let mut entries = Vec::new();
        for pair in pairs.items().into_iter().flatten() {
            if let Some(entry) = self.parse_pair(key, &pair, completion)? {
                entries.push(entry);
            }
        }
        Ok(LogBatch { key, entries })
    }

    /// Parses `[offset message]`. Returns `None` if the value is not a pair, and fails if the offset is invalid.
    fn parse_pair(
        &mut self,
        key: usize,
        pair: &Value,
        completion: &Op,
    ) -> Result<Option<OffsetAndMessage>, CheckError> {
        let parts: Vec<_> = pair.items().into_iter().flatten().collect();
        let [offset, message] = &parts[..] else { return Ok(None) };
        let offset = parse_offset(offset, &self.keys[key], completion)?;
        Ok(Some(OffsetAndMessage { offset, message: self.messages.intern(message) }))
    }

    /// Finds the writer and the readers of each message, and the messages that a successful poll has `seen`.
    fn index_messages(&mut self) {
        for (index, op) in self.ops.iter().enumerate() {
            self.writers.extend(op.writes().map(|id| (id, index)));
            for id in op.reads() {
                self.readers.entry(id).or_default().push(index);
                if op.is(OpKind::Ok) {
                    self.seen.insert(id);
                }
            }
        }
    }

    /// Fails if a polled message was never sent. The error cites the first send to that log, and the first such poll.
    fn reject_unsent_messages(&self) -> Result<(), CheckError> {
        let unsent = self.readers.iter().find(|(id, _)| !self.writers.contains_key(id));
        let Some((&(key_id, message_id), readers)) = unsent else { return Ok(()) };

        let sends_to_log = self.writers.range((key_id, 0)..=(key_id, usize::MAX));
        let first_send = sends_to_log.map(|(_, writer)| writer).min();
        let cited = [first_send, readers.first()];
        let ops = cited.into_iter().flatten().map(|index| self.ops[*index].completion.index).collect();

        let key = &self.keys[key_id];
        let message = &self.messages[message_id];
        let problem = format!(
            "a poll of key {} returned message {}, which was never sent to that key",
            quoted(key),
            quoted(message)
        );
        Err(CheckError::Impossible { problem, ops, key: Some(key.to_json()), value: Some(message.to_json()) })
    }

    pub(super) fn writer(&self, id: MessageId) -> Option<&LogOp<'a>> {
        self.writers.get(&id).map(|index| &self.ops[*index])
    }

    pub(super) fn first_reader(&self, id: MessageId) -> Option<&LogOp<'a>> {
        self.readers.get(&id).and_then(|readers| readers.first()).map(|index| &self.ops[*index])
    }

    /// Returns whether an operation's sends are known to be in the log: either it succeeded, or it is indeterminate and
    /// one of its messages was polled.
    pub(super) fn has_taken_effect(&self, op: &LogOp<'_>) -> bool {
        op.is(OpKind::Ok) || (op.is(OpKind::Info) && op.writes().any(|id| self.seen.contains(&id)))
    }

    /// Reports messages that were polled although their send failed.
    pub(super) fn aborted_reads(&self, errors: &mut CasesByAnomaly) {
        let failed_ops = self.ops.iter().filter(|op| op.is(OpKind::Fail));
        let aborted: BTreeSet<MessageId> = failed_ops.flat_map(LogOp::writes).collect();

        for op in self.ops.iter().filter(|op| op.is(OpKind::Ok)) {
            for (key, message) in op.reads().filter(|id| aborted.contains(id)) {
                let Some(writer) = self.writer((key, message)) else { continue };
                errors.entry(LogAnomaly::AbortedRead).or_default().push(LogCase::AbortedRead {
                    key: self.keys[key].clone(),
                    value: self.messages[message].clone(),
                    writer: writer.completion.clone(),
                    reader: op.shared_completion(),
                });
            }
        }
    }

    /// Reports transactions that polled a message that they sent themselves.
    pub(super) fn precommitted_reads(&self, errors: &mut CasesByAnomaly) {
        for op in &self.ops {
            if let Some((key, message)) = op.reads().find(|id| op.writes().any(|sent| sent == *id)) {
                errors.entry(LogAnomaly::PrecommittedRead).or_default().push(LogCase::PrecommittedRead {
                    key: self.keys[key].clone(),
                    value: self.messages[message].clone(),
                    op: op.completion.clone(),
                });
            }
        }
    }

    fn successful_txns(&self) -> impl DoubleEndedIterator<Item = &LogOp<'a>> {
        self.ops.iter().filter(|op| op.is_txn && op.is(OpKind::Ok))
    }

    /// Returns the messages that were acknowledged but not polled by the time of the last successful send or poll.
    pub(super) fn unseen(&self) -> Result<Option<UnseenMessages>, CheckError> {
        let Some(last) = self.successful_txns().next_back() else { return Ok(None) };
        let mut unseen: BTreeMap<usize, BTreeSet<usize>> = BTreeMap::new();
        for (key, message) in self.successful_txns().flat_map(LogOp::writes) {
            if !self.seen.contains(&(key, message)) {
                unseen.entry(key).or_default().insert(message);
            }
        }

        // This reproduces a quirk of how Jepsen subtracts polled from sent messages: if the last successful operation
        // is the first to use a log, the messages that it polled from that log count as unseen.
        for batch in self.polls_of_unused_logs(last) {
            unseen.entry(batch.key).or_default().extend(batch.messages());
        }

        if unseen.is_empty() {
            return Ok(None);
        }
        self.summarize_unseen(&unseen, last.completion.time).map(Some)
    }

    /// Returns the non-empty batches that `op` polled from logs which no earlier successful operation had used.
    fn polls_of_unused_logs<'op>(&self, op: &'op LogOp<'_>) -> Vec<&'op LogBatch> {
        let earlier_ops = self.successful_txns().take_while(|earlier| earlier.end < op.end);
        let earlier_batches = earlier_ops.flat_map(|earlier| earlier.polls.iter().chain(&earlier.sends));
        let used_keys: HashSet<usize> = earlier_batches.map(|batch| batch.key).collect();
        op.polls.iter().filter(|batch| !used_keys.contains(&batch.key) && !batch.entries.is_empty()).collect()
    }

    /// Counts the unseen messages of each log, and lists the lowest few. Fails if keys or messages cannot be sorted.
    fn summarize_unseen(
        &self,
        unseen: &BTreeMap<usize, BTreeSet<usize>>,
        time: i64,
    ) -> Result<UnseenMessages, CheckError> {
        let sorted_keys = Value::sorted(unseen.keys().map(|id| self.keys[*id].clone()).collect())?;
        let mut by_key = Vec::new();
        for key in sorted_keys {
            let message_ids = self.keys.id_of(&key).and_then(|id| unseen.get(&id)).into_iter().flatten();
            let mut messages = Value::sorted(message_ids.map(|id| self.messages[*id].clone()).collect())?;
            let count = messages.len();
            messages.truncate(MAX_UNSEEN);
            by_key.push(UnseenInLog { key, count, first_messages: messages });
        }
        Ok(UnseenMessages { time, by_key })
    }
}

/// Merges the batches that have the same key, and keeps the keys in order of first appearance.
fn group_by_key(batches: Vec<LogBatch>) -> Vec<LogBatch> {
    if batches.len() < 2 {
        return batches;
    }

    let mut grouped: Vec<LogBatch> = Vec::with_capacity(batches.len());
    let mut index_by_key: HashMap<usize, usize> = HashMap::with_capacity(batches.len());
    for batch in batches {
        match index_by_key.entry(batch.key) {
            Entry::Occupied(index) => grouped[*index.get()].entries.extend(batch.entries),
            Entry::Vacant(index) => {
                index.insert(grouped.len());
                grouped.push(batch);
            }
        }
    }
    grouped
}

/// Parses an offset, where nil means unknown. `key` and `completion` are needed only for the error.
fn parse_offset(offset: &Value, key: &Value, completion: &Op) -> Result<Option<i64>, CheckError> {
    if offset.is_nil() {
        return Ok(None);
    }
    if let Some(valid @ 0..) = offset.as_int() {
        return Ok(Some(valid));
    }

    let index = completion.index;
    let problem =
        format!("the operation completed at index {index} has an offset that is not a non-negative 64-bit integer");
    Err(CheckError::Impossible { problem, ops: vec![index], key: Some(key.to_json()), value: Some(offset.to_json()) })
}
