//! Parses the sends, polls and assignments of a history, interning keys and messages. Also finds the anomalies that do
//! not depend on log order.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use super::{CasesByAnomaly, CheckError, LogAnomaly, LogCase, UnseenMessages};
use crate::check::interner::Interner;
use crate::check::quoted;
use crate::edn::Value;
use crate::history::{History, Op, OpKind, Process};

/// The maximum number of unseen messages per log that the results list.
const MAX_UNSEEN: usize = 32;

/// Identifies a message as `(key ID, value ID)`.
pub(super) type MessageId = (usize, usize);

/// The `(offset, message)` pairs of an operation, grouped by key in order of first appearance.
pub(super) type Pairs = Vec<(usize, Vec<(Option<i64>, usize)>)>;

/// A completed operation.
#[derive(Debug)]
pub(super) struct LogOp<'a> {
    pub(super) op: &'a Op,
    pub(super) process: u64,
    /// The history positions of the invocation and the completion.
    pub(super) span: (usize, usize),
    /// True if the operation sends or polls, and false if it assigns or subscribes.
    pub(super) is_txn: bool,
    pub(super) sends: Pairs,
    pub(super) polls: Pairs,
    pub(super) assigned: Vec<usize>,
    shared: OnceCell<Arc<Op>>,
}

impl LogOp<'_> {
    /// Returns a copy of the operation that all cases share. A final poll covers every log, so one copy per case would
    /// take quadratic time and memory.
    pub(super) fn shared_op(&self) -> Arc<Op> {
        Arc::clone(self.shared.get_or_init(|| Arc::new(self.op.clone())))
    }

    pub(super) fn is(&self, kind: OpKind) -> bool {
        self.op.kind == kind
    }
    pub(super) fn reads(&self) -> impl Iterator<Item = MessageId> {
        message_ids(&self.polls)
    }
    pub(super) fn writes(&self) -> impl Iterator<Item = MessageId> {
        message_ids(&self.sends)
    }

    /// Returns the highest offset that the operation saw in each log, or -1 if its poll of a log returned no messages.
    pub(super) fn highest(&self) -> impl Iterator<Item = (usize, i64)> {
        let highest = |pairs: &[(Option<i64>, usize)]| pairs.iter().filter_map(|(offset, _)| *offset).max();
        let polled = self.polls.iter().map(move |(key, pairs)| (*key, highest(pairs).unwrap_or(-1)));
        polled.chain(self.sends.iter().filter_map(move |(key, pairs)| Some((*key, highest(pairs)?))))
    }
}

fn message_ids(pairs: &Pairs) -> impl Iterator<Item = MessageId> {
    pairs.iter().flat_map(|(key, pairs)| pairs.iter().map(|(_, message)| (*key, *message)))
}

/// The completed operations of a history, indexed by the messages that they sent and polled.
#[derive(Default)]
pub(super) struct LogHistory<'a> {
    pub(super) steps: Vec<LogOp<'a>>,
    pub(super) keys: Interner,
    pub(super) messages: Interner,
    /// The index in `steps` of the operation that sent each message.
    pub(super) writers: BTreeMap<MessageId, usize>,
    /// The indices in `steps` of the operations that polled each message.
    pub(super) readers: BTreeMap<MessageId, Vec<usize>>,
    /// The messages returned by successful polls.
    pub(super) seen: BTreeSet<MessageId>,
}

impl<'a> LogHistory<'a> {
    pub(super) fn of(history: &'a History) -> Result<Self, CheckError> {
        let mut record = Self::default();
        for (position, op) in history.client_ops().filter(|(_, op)| op.kind != OpKind::Invoke) {
            let (Some(invocation), Process::Client(process)) = (history.partner(position), op.process) else {
                continue;
            };
            let is_txn = matches!(&*op.f, "send" | "poll" | "txn");
            if !is_txn && !matches!(&*op.f, "assign" | "subscribe") {
                continue;
            }
            let mut step = LogOp {
                op,
                process,
                span: (invocation, position),
                is_txn,
                sends: Vec::new(),
                polls: Vec::new(),
                assigned: Vec::new(),
                shared: OnceCell::new(),
            };
            for part in op.value.items().into_iter().flatten() {
                if is_txn {
                    record.micro_op(&part, &mut step)?;
                } else {
                    step.assigned.push(record.keys.intern(&part));
                }
            }
            step.sends = group_by_key(step.sends);
            step.polls = group_by_key(step.polls);
            record.steps.push(step);
        }
        record.connect()?;
        Ok(record)
    }

    fn micro_op(&mut self, part: &Value, step: &mut LogOp<'a>) -> Result<(), CheckError> {
        let parts: Vec<_> = part.items().into_iter().flatten().collect();
        match (parts.first().and_then(|name| name.as_keyword()), &parts[..]) {
            (Some("send"), [_, key, sent]) => {
                let key = self.keys.intern(key);
                let pair: Vec<_> = sent.items().into_iter().flatten().collect();
                let (offset, message) = match &pair[..] {
                    [offset, message] => (parse_offset(offset, &self.keys[key], step.op)?, &**message),
                    _ => (None, &**sent),
                };
                step.sends.push((key, vec![(offset, self.messages.intern(message))]));
            }
            (Some("poll"), [_, polled]) => {
                for (key, pairs) in polled.entries().unwrap_or_default() {
                    let key = self.keys.intern(key);
                    let mut read = Vec::new();
                    for pair in pairs.items().into_iter().flatten() {
                        let pair: Vec<_> = pair.items().into_iter().flatten().collect();
                        let [offset, message] = &pair[..] else { continue };
                        let message = self.messages.intern(message);
                        read.push((parse_offset(offset, &self.keys[key], step.op)?, message));
                    }
                    step.polls.push((key, read));
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Finds the writer and the readers of each message.
    fn connect(&mut self) -> Result<(), CheckError> {
        for (index, step) in self.steps.iter().enumerate() {
            self.writers.extend(step.writes().map(|id| (id, index)));
            for id in step.reads() {
                self.readers.entry(id).or_default().push(index);
                if step.is(OpKind::Ok) {
                    self.seen.insert(id);
                }
            }
        }
        match self.readers.iter().find(|(id, _)| !self.writers.contains_key(id)) {
            None => Ok(()),
            Some(((key, message), readers)) => {
                let first_send = self.writers.range((*key, 0)..(*key + 1, 0)).map(|(_, step)| step).min();
                let ops =
                    first_send.into_iter().chain(readers.first()).map(|step| self.steps[*step].op.index).collect();
                let (key, message) = (&self.keys[*key], &self.messages[*message]);
                let problem = format!(
                    "a poll of key {} returned message {}, which was never sent to that key",
                    quoted(key),
                    quoted(message)
                );
                Err(CheckError::Impossible { problem, ops, key: Some(key.to_json()), value: Some(message.to_json()) })
            }
        }
    }

    pub(super) fn writer(&self, id: MessageId) -> Option<&LogOp<'a>> {
        self.writers.get(&id).map(|index| &self.steps[*index])
    }
    pub(super) fn first_reader(&self, id: MessageId) -> Option<&LogOp<'a>> {
        self.readers.get(&id).and_then(|readers| readers.first()).map(|index| &self.steps[*index])
    }

    /// Returns whether an operation's sends are known to be in the log: either it succeeded, or it is indeterminate and
    /// one of its messages was polled.
    pub(super) fn has_taken_effect(&self, step: &LogOp<'_>) -> bool {
        step.is(OpKind::Ok) || step.is(OpKind::Info) && step.writes().any(|id| self.seen.contains(&id))
    }

    /// Reports messages that were polled although their send failed.
    pub(super) fn aborted_reads(&self, errors: &mut CasesByAnomaly) {
        let failed = self.steps.iter().filter(|step| step.is(OpKind::Fail));
        let failed: BTreeSet<MessageId> = failed.flat_map(LogOp::writes).collect();
        for step in self.steps.iter().filter(|step| step.is(OpKind::Ok)) {
            for id in step.reads().filter(|id| failed.contains(id)) {
                let Some(writer) = self.writer(id) else { continue };
                errors.entry(LogAnomaly::AbortedRead).or_default().push(LogCase::AbortedRead {
                    key: self.keys[id.0].clone(),
                    value: self.messages[id.1].clone(),
                    writer: writer.op.clone(),
                    reader: step.shared_op(),
                });
            }
        }
    }

    /// Reports transactions that polled a message that they sent themselves.
    pub(super) fn precommitted_reads(&self, errors: &mut CasesByAnomaly) {
        for step in &self.steps {
            if let Some((key, message)) = step.reads().find(|id| step.writes().any(|sent| sent == *id)) {
                errors.entry(LogAnomaly::PrecommittedRead).or_default().push(LogCase::PrecommittedRead {
                    key: self.keys[key].clone(),
                    value: self.messages[message].clone(),
                    op: step.op.clone(),
                });
            }
        }
    }

    /// Returns the messages that were acknowledged but not polled by the time of the last successful send or poll.
    pub(super) fn unseen(&self) -> Result<Option<UnseenMessages>, CheckError> {
        let oks = || self.steps.iter().filter(|step| step.is_txn && step.is(OpKind::Ok));
        let mut unseen: BTreeMap<usize, BTreeSet<usize>> = BTreeMap::new();
        for (key, message) in oks().flat_map(LogOp::writes) {
            if !self.seen.contains(&(key, message)) {
                unseen.entry(key).or_default().insert(message);
            }
        }
        let Some(last) = oks().next_back() else { return Ok(None) };
        // Jepsen computes sent minus polled for each log. As a side effect, if the last successful operation is the
        // first to poll a log that has no successful send, the messages it polled count as unseen.
        let earlier = oks().rev().skip(1).flat_map(|step| step.polls.iter().chain(&step.sends));
        let earlier_keys: HashSet<usize> = earlier.map(|(key, _)| *key).collect();
        for (key, pairs) in &last.polls {
            if !earlier_keys.contains(key) && !pairs.is_empty() {
                unseen.entry(*key).or_default().extend(pairs.iter().map(|(_, message)| *message));
            }
        }
        if unseen.is_empty() {
            return Ok(None);
        }
        let keys = Value::sorted(unseen.keys().map(|key| self.keys[*key].clone()).collect())?;
        let mut by_key = Vec::new();
        for key in keys {
            let missed = self.keys.of(&key).and_then(|id| unseen.get(&id)).into_iter().flatten();
            let mut missed = Value::sorted(missed.map(|message| self.messages[*message].clone()).collect())?;
            let count = missed.len();
            missed.truncate(MAX_UNSEEN);
            by_key.push((key, count, missed));
        }
        Ok(Some(UnseenMessages { time: last.op.time, by_key }))
    }
}

/// Merges the entries that have the same key, and keeps the keys in order of first appearance.
fn group_by_key(entries: Pairs) -> Pairs {
    if entries.len() < 2 {
        return entries;
    }
    let mut grouped = Pairs::with_capacity(entries.len());
    let mut indices = HashMap::with_capacity(entries.len());
    for (key, pairs) in entries {
        let index = *indices.entry(key).or_insert(grouped.len());
        match grouped.get_mut(index) {
            Some((_, before)) => before.extend(pairs),
            None => grouped.push((key, pairs)),
        }
    }
    grouped
}

fn parse_offset(offset: &Value, key: &Value, op: &Op) -> Result<Option<i64>, CheckError> {
    if offset.is_nil() {
        return Ok(None);
    }
    offset.as_int().filter(|offset| *offset >= 0).map(Some).ok_or_else(|| {
        let index = op.index;
        let problem =
            format!("the operation completed at index {index} has an offset that is not a non-negative 64-bit integer");
        CheckError::Impossible { problem, ops: vec![index], key: Some(key.to_json()), value: Some(offset.to_json()) }
    })
}
