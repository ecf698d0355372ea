//! The oracle's view of the operations in a kafka history.

use std::borrow::Cow;
use std::collections::BTreeMap;

use crate::check::tests::differential::integers;
use crate::edn::Value;
use crate::history::{History, Op, OpKind};

pub(super) const KEYS: [&str; 2] = ["a", "b"];

/// The position of a consumer that has seen no message of a log.
pub(super) const BEFORE_FIRST_OFFSET: i64 = -1;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LoggedMessage {
    pub(super) offset: i64,
    pub(super) message: i64,
}

impl LoggedMessage {
    fn parse(pair: &Value) -> Self {
        let [offset, message] = integers(pair)[..] else { panic!("not an offset and a message: {pair}") };
        Self { offset, message }
    }

    pub(super) fn to_value(self) -> Value {
        Value::ints(vec![self.offset, self.message])
    }
}

pub(super) struct OracleSend {
    pub(super) key: String,
    pub(super) message: i64,
    /// The offset, if the send was acknowledged.
    pub(super) offset: Option<i64>,
}

impl OracleSend {
    /// Parses `[[:send key message]]` or `[[:send key [offset message]]]`.
    pub(super) fn parse(txn: &Value) -> Self {
        let [_, key, sent] = &only_step(txn)[..] else { panic!("not a send: {txn}") };
        let key = parse_key(key);
        match integers(sent)[..] {
            [message] => Self { key, message, offset: None },
            [offset, message] => Self { key, message, offset: Some(offset) },
            _ => panic!("not a message: {sent}"),
        }
    }
}

/// Parses `[[:poll {key [[offset message] …]}]]`. An unsuccessful poll has no map.
fn parse_poll(txn: &Value) -> BTreeMap<String, Vec<LoggedMessage>> {
    let mut polled = BTreeMap::new();
    if let [_, Value::Map(logs)] = &only_step(txn)[..] {
        for (key, pairs) in logs {
            polled.insert(parse_key(key), elements(pairs).iter().map(LoggedMessage::parse).collect());
        }
    }
    polled
}

fn parse_key(key: &Value) -> String {
    key.as_str().expect("a key").to_owned()
}

fn elements(list: &Value) -> Vec<Value> {
    list.items().expect("a list").map(Cow::into_owned).collect()
}

/// Returns the parts of a transaction's only micro-operation.
fn only_step(txn: &Value) -> Vec<Value> {
    elements(&elements(txn)[0])
}

/// A completed send, poll or assign.
pub(super) struct CompletedOp<'a> {
    pub(super) invocation: &'a Op,
    pub(super) completion: &'a Op,
    pub(super) sent: Option<OracleSend>,
    /// The messages that a successful poll returned, by key.
    pub(super) polled: BTreeMap<String, Vec<LoggedMessage>>,
    assigned: Vec<String>,
}

impl<'a> CompletedOp<'a> {
    fn new(invocation: &'a Op, completion: &'a Op) -> Self {
        let mut op = Self { invocation, completion, sent: None, polled: BTreeMap::new(), assigned: Vec::new() };
        match &*completion.f {
            "send" => op.sent = Some(OracleSend::parse(&completion.value)),
            "poll" => op.polled = parse_poll(&completion.value),
            "assign" => op.assigned = elements(&completion.value).iter().map(parse_key).collect(),
            other => unreachable!("a log has no operation {other}"),
        }
        op
    }

    pub(super) fn is(&self, kind: OpKind) -> bool {
        self.completion.kind == kind
    }

    pub(super) fn is_assign(&self) -> bool {
        self.completion.f == "assign"
    }

    /// Returns whether this is an `assign` that leaves out `key`.
    pub(super) fn unassigns(&self, key: &str) -> bool {
        self.is_assign() && !self.assigned.iter().any(|assigned| assigned == key)
    }

    pub(super) fn sent_to(&self, key: &str) -> Option<&OracleSend> {
        self.sent.as_ref().filter(|sent| sent.key == key)
    }

    pub(super) fn sends(&self, key: &str, message: i64) -> bool {
        self.sent_to(key).is_some_and(|sent| sent.message == message)
    }

    pub(super) fn polled_from(&self, key: &str) -> &[LoggedMessage] {
        self.polled.get(key).map_or(&[], Vec::as_slice)
    }

    pub(super) fn polls(&self, key: &str, message: i64) -> bool {
        self.polled_from(key).iter().any(|polled| polled.message == message)
    }

    /// Returns the highest offset that this operation saw for `key`, or [`BEFORE_FIRST_OFFSET`] if it polled the key
    /// and got no messages.
    pub(super) fn highest_offset(&self, key: &str) -> Option<i64> {
        match self.polled.get(key) {
            Some(messages) => Some(messages.iter().map(|it| it.offset).max().unwrap_or(BEFORE_FIRST_OFFSET)),
            None => self.sent_to(key)?.offset,
        }
    }
}

/// Returns the completed operations, in order of completion.
pub(super) fn completed_ops(history: &History) -> Vec<CompletedOp<'_>> {
    let mut ops: Vec<_> = history
        .pairs()
        .filter_map(|(invocation, completion)| Some(CompletedOp::new(invocation, completion?)))
        .collect();
    ops.sort_by_key(|op| op.completion.index);
    ops
}
