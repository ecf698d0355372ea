//! The anomalies of the kafka workload, with their results in Maelstrom's format and their descriptions.

use std::sync::Arc;

pub use crate::check::anomaly_kind::LogAnomaly;
use crate::check::quoted;
use crate::edn::Value;
use crate::history::Op;
use crate::quote::quote;
use crate::words::{singular_or_plural, whole_list};

/// The maximum number of values in a sentence.
const MAX_LISTED: usize = 8;

impl LogAnomaly {
    /// Returns whether a valid history may have this anomaly. Jepsen also allows write cycles, which this checker does
    /// not search for.
    #[must_use]
    pub const fn is_allowed(self) -> bool {
        matches!(self, Self::IntSendSkip)
    }

    /// Returns whether the anomaly involves skipped messages. For these anomalies, the results show the largest skips.
    pub(super) const fn is_skip(self) -> bool {
        matches!(self, Self::IntPollSkip | Self::IntSendSkip | Self::PollSkip)
    }

    /// Returns how many cases the results show after sorting them by size, or `None` to show all cases unsorted. The
    /// limits are those of Maelstrom's results.
    pub(super) const fn max_shown(self) -> Option<usize> {
        match self {
            Self::AbortedRead
            | Self::PrecommittedRead
            | Self::LostWrite
            | Self::EmptyGraph
            | Self::CycleExists
            | Self::Unseen => None,
            Self::Duplicate | Self::InconsistentOffsets => Some(32),
            Self::RealtimeCycle
            | Self::IntNonmonotonicPoll
            | Self::IntNonmonotonicSend
            | Self::IntPollSkip
            | Self::IntSendSkip
            | Self::NonmonotonicPoll
            | Self::NonmonotonicSend
            | Self::PollSkip => Some(8),
        }
    }
}

/// One occurrence of an anomaly, with the operations that prove it.
#[allow(missing_docs, reason = "the fields are described on the variants and named after the keys in the results")]
#[derive(Debug, Clone, PartialEq)]
pub enum LogCase {
    /// A message whose send failed, and the poll that returned it.
    AbortedRead { key: Value, value: Value, writer: Op, reader: Arc<Op> },
    /// A message that was polled before it was sent.
    RealtimeCycle { key: Value, value: Value, sent: Op, polled: Op },
    /// The indices of the operations that depend on each other.
    CycleExists { indices: Vec<u64> },
    /// The dependency graph has no edges.
    EmptyGraph,
    /// A message and its offsets.
    Duplicate { key: Value, value: Value, offsets: Vec<i64> },
    /// An offset, its position among the log's known offsets, and the messages reported at that offset.
    InconsistentOffsets { key: Value, offset: i64, index: usize, values: Vec<Value> },
    /// A message that was never polled, its position in the log, and the last message that was polled.
    LostWrite { key: Value, value: Value, index: usize, max_read_index: usize, writer: Op, max_read: Option<Arc<Op>> },
    /// A message that a transaction both sends and polls.
    PrecommittedRead { key: Value, value: Value, op: Op },
    /// Two messages out of order.
    Sequence(MessagePair),
    /// All messages that were never polled.
    Unseen(UnseenMessages),
}

/// Two messages that should be adjacent in the log, or at least in the given order.
#[derive(Debug, Clone, PartialEq)]
pub struct MessagePair {
    /// The key of the log.
    pub key: Value,
    /// The two messages.
    pub values: [Value; 2],
    /// The distance in the log from the first message to the second. It should be 1.
    pub delta: i64,
    /// The messages that lie between the two in the log.
    pub skipped: Vec<Value>,
    /// The operation that contains both messages, or one operation for each message.
    pub ops: Vec<Op>,
}

/// Messages that were acknowledged but not polled by the time of the last successful send or poll.
#[derive(Debug, Clone, PartialEq)]
pub struct UnseenMessages {
    /// The time of the last successful send or poll, in nanoseconds.
    pub time: i64,
    /// The logs that have unseen messages, sorted by key.
    pub by_key: Vec<UnseenInLog>,
}

/// The unseen messages of one log.
#[derive(Debug, Clone, PartialEq)]
pub struct UnseenInLog {
    /// The log's key.
    pub key: Value,
    /// The number of unseen messages.
    pub count: usize,
    /// The first few of those messages.
    pub first_messages: Vec<Value>,
}

impl LogCase {
    /// Returns the number of errors that this case stands for.
    pub(super) fn count(&self) -> usize {
        if let Self::Unseen(unseen) = self { unseen.by_key.iter().map(|log| log.count).sum() } else { 1 }
    }

    /// Returns the size by which the cases of one anomaly are sorted.
    #[expect(clippy::wildcard_enum_match_arm, reason = "all other cases keep their order")]
    pub(super) fn rank(&self) -> i64 {
        let size = match self {
            Self::Duplicate { offsets, .. } => offsets.len(),
            Self::InconsistentOffsets { values, .. } => values.len(),
            _ => 0,
        };
        size.cast_signed() as i64
    }

    /// Converts the case to Maelstrom's format.
    pub(super) fn to_edn(&self, anomaly: LogAnomaly) -> Value {
        match self {
            Self::AbortedRead { key, value, writer, reader } => Value::record([
                ("key", key.clone()),
                ("value", value.clone()),
                ("writer", writer.to_value()),
                ("reader", reader.to_value()),
            ]),
            Self::RealtimeCycle { key, value, sent, polled } => {
                let steps = vec![
                    Value::record([("type", Value::keyword("wr")), ("key", key.clone()), ("value", value.clone())]),
                    Value::record([("type", Value::keyword("realtime"))]),
                ];
                Value::record([
                    ("cycle", Value::Vector(vec![sent.to_value(), polled.to_value(), sent.to_value()])),
                    ("steps", Value::List(steps)),
                    ("type", Value::keyword(anomaly.name())),
                ])
            }
            Self::CycleExists { indices } => {
                let subgraph = ["union", "ww", "wwp", "wr", "wrp", "realtime"].map(Value::keyword);
                Value::record([
                    ("type", Value::keyword(anomaly.name())),
                    ("not", Value::keyword(MODEL)),
                    ("subgraph", Value::Vector(subgraph.into())),
                    ("scc-size", Value::count(indices.len())),
                    ("scc", Value::Set(indices.iter().map(|index| Value::Int(index.cast_signed())).collect())),
                ])
            }
            Self::EmptyGraph => true.into(),
            Self::Duplicate { key, value, offsets } => Value::record([
                ("key", key.clone()),
                ("value", value.clone()),
                ("count", Value::count(offsets.len())),
                ("offsets", Value::ints(offsets.clone())),
            ]),
            Self::InconsistentOffsets { key, offset, index, values } => Value::record([
                ("key", key.clone()),
                ("offset", Value::Int(*offset)),
                ("index", Value::count(*index)),
                ("values", Value::Set(values.clone())),
            ]),
            Self::LostWrite { key, value, index, max_read_index, writer, max_read } => Value::record([
                ("key", key.clone()),
                ("value", value.clone()),
                ("index", Value::count(*index)),
                ("max-read-index", Value::count(*max_read_index)),
                ("writer", writer.to_value()),
                ("max-read", max_read.as_deref().map_or(Value::Nil, Op::to_value)),
            ]),
            Self::PrecommittedRead { key, value, op } => {
                Value::record([("op", op.to_value()), ("key", key.clone()), ("value", value.clone())])
            }
            Self::Sequence(sequence) => sequence.to_edn(anomaly),
            Self::Unseen(unseen) => unseen.to_edn(),
        }
    }

    /// Describes the case in one sentence. Unseen messages get one sentence per log.
    pub(super) fn sentences(&self, anomaly: LogAnomaly) -> Vec<String> {
        let sentence = match self {
            Self::AbortedRead { key, value, writer, reader } => {
                let key = plain(key);
                let value = plain(value);
                let writer = writer.process.to_value();
                let reader = reader.process.to_value();
                format!(
                    "key {key}: process {reader} polled message {value}, although its send by process {writer} failed"
                )
            }
            Self::RealtimeCycle { key, value, .. } => {
                let key = plain(key);
                let value = plain(value);
                format!("key {key}: a poll returned message {value} before its send was invoked")
            }
            Self::CycleExists { indices } => {
                let count = indices.len();
                format!("{count} operations form a dependency cycle, which {MODEL} prohibits")
            }
            Self::EmptyGraph => "no poll returned a message, so there are no dependencies to check".to_owned(),
            Self::Duplicate { key, value, offsets } => {
                let offsets: Vec<_> = offsets.iter().copied().map(Value::Int).collect();
                format!("key {}: message {} was reported at offsets {}", plain(key), plain(value), list(&offsets))
            }
            Self::InconsistentOffsets { key, offset, values, .. } => {
                let both = if values.len() == 2 { "both " } else { "" };
                format!("key {}: offset {offset} holds {both}messages {}", plain(key), list(values))
            }
            Self::LostWrite { key, value, writer, .. } => {
                let key = plain(key);
                let value = plain(value);
                let writer = writer.process.to_value();
                format!(
                    "key {key}: process {writer} sent message {value}, but no poll returned it, although later \
                     messages were polled"
                )
            }
            Self::PrecommittedRead { key, value, op } => {
                let key = plain(key);
                let value = plain(value);
                let process = op.process.to_value();
                format!("key {key}: process {process} polled message {value} in the same transaction that sent it")
            }
            Self::Sequence(sequence) => sequence.sentence(anomaly),
            Self::Unseen(unseen) => return unseen.sentences().collect(),
        };
        vec![sentence]
    }
}

/// The consistency model that a real-time cycle rules out.
const MODEL: &str = "strong-read-committed";

impl MessagePair {
    /// Converts the pair to Maelstrom's format, whose keys depend on the anomaly.
    fn to_edn(&self, anomaly: LogAnomaly) -> Value {
        let mut entries = vec![("key", self.key.clone())];
        if anomaly != LogAnomaly::PollSkip {
            entries.push(("values", self.values.iter().cloned().collect()));
        }
        entries.push(("delta", Value::Int(self.delta)));
        if anomaly.is_skip() {
            entries.push(("skipped", Value::List(self.skipped.clone())));
        }
        match &self.ops[..] {
            [op] => entries.push(("op", op.to_value())),
            ops => entries.push(("ops", Value::Vector(ops.iter().map(Op::to_value).collect()))),
        }
        Value::record(entries)
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "no other anomaly has a `MessagePair` as its case")]
    fn sentence(&self, anomaly: LogAnomaly) -> String {
        let key = plain(&self.key);
        let process = self.ops.first().map_or(Value::Nil, |op| op.process.to_value());
        let [first, second] = self.values.each_ref().map(plain);
        let skipped = list(&self.skipped);

        match anomaly {
            LogAnomaly::IntPollSkip => format!(
                "key {key}: a poll by process {process} returned messages {first} and {second}, but skipped {skipped}"
            ),
            LogAnomaly::IntNonmonotonicPoll => format!(
                "key {key}: a poll by process {process} returned message {first} and then {second}, out of log order"
            ),
            LogAnomaly::IntSendSkip => format!(
                "key {key}: the log has {skipped} between messages {first} and {second}, which process {process} sent \
                 in one transaction"
            ),
            LogAnomaly::IntNonmonotonicSend => format!(
                "key {key}: process {process} sent message {first} and then {second} in one transaction, but \
                 the log does not have them in that order"
            ),
            LogAnomaly::PollSkip => {
                format!("key {key}: process {process} skipped {skipped} between two consecutive polls")
            }
            LogAnomaly::NonmonotonicPoll => {
                format!("key {key}: process {process} polled message {first}, but its next poll went back to {second}")
            }
            LogAnomaly::NonmonotonicSend => format!(
                "key {key}: process {process} sent message {first} before {second}, but the log does not have \
                 them in that order"
            ),
            _ => unreachable!("{anomaly:?} is not about a pair of messages"),
        }
    }
}

impl UnseenMessages {
    fn to_edn(&self) -> Value {
        let counts = self.by_key.iter().map(|log| (log.key.clone(), Value::count(log.count)));
        let messages = self.by_key.iter().map(|log| (log.key.clone(), Value::List(log.first_messages.clone())));
        Value::record([
            ("time", Value::Int(self.time)),
            ("unseen", Value::Map(counts.collect())),
            ("messages", Value::Map(messages.collect())),
        ])
    }

    fn sentences(&self) -> impl Iterator<Item = String> + '_ {
        self.by_key.iter().map(|UnseenInLog { key, count, first_messages }| {
            let noun = singular_or_plural(*count, "message", "messages");
            let messages = list_start(first_messages, *count);
            format!("key {}: no poll returned the acknowledged {noun} {messages}", plain(key))
        })
    }
}

/// Formats a value for a sentence, omitting the quotes around strings.
fn plain(value: &Value) -> String {
    value.as_str().map_or_else(|| quoted(value), quote)
}

/// Formats values as an English list, such as `1, 2 and 3`.
fn list(values: &[Value]) -> String {
    list_start(values, values.len())
}

/// Formats a list of `total` values that starts with `first`. Values beyond [`MAX_LISTED`] are only counted.
fn list_start(first: &[Value], total: usize) -> String {
    if total == 0 {
        return "nothing".to_owned();
    }
    let mut items: Vec<String> = first.iter().take(MAX_LISTED).map(plain).collect();
    if total > items.len() {
        items.push(format!("{} more", total - items.len()));
    }
    whole_list(&items)
}
