//! The types shared by [hints](super::Hint) and [remarks](super::StepFact), which together are called facts, and the
//! macro that declares both.
//!
//! Field names follow one convention. A name ending in `_us` is in microseconds, and times count from the start of the
//! history. `op` is an index into the history, and a message is identified by its ID in the journal. Keys and values
//! are stored as JSON text because they may be truncated.

use std::fmt::{self, Display, Formatter};

use gossip_gloomers_simulator::network::MessageRecord;
use serde::Serialize;

use crate::evidence::Evidence;
use crate::words::{duration, seconds};

/// Declares an enum of facts together with a sentence for each variant. The sentence can use the variant's fields by
/// name. In JSON, `type` holds the name of the variant.
macro_rules! facts {
    (
        $(#[$meta:meta])*
        pub enum $name:ident {$(
            $(#[$doc:meta])*
            $variant:ident $({ $($(#[$field_meta:meta])* $field:ident: $type:ty),+ $(,)? })? => $sentence:expr,
        )+}
    ) => {
        $(#[$meta])*
        #[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
        #[serde(tag = "type", rename_all = "kebab-case")]
        #[allow(missing_docs, reason = "the comment and the sentence of a variant describe its fields")]
        pub enum $name {
            $($(#[$doc])* $variant $({ $($(#[$field_meta])* $field: $type),+ })?,)+
        }

        impl $name {
            /// Returns the fact as English text.
            #[must_use]
            #[allow(unused_variables, reason = "a sentence need not mention every field")]
            pub fn sentence(&self) -> String {
                match self {
                    $(Self::$variant $({ $($field),+ })? => String::from($sentence),)+
                }
            }
        }
    };
}

pub(super) use facts;

/// A message and a time, which is the send time unless the fact says otherwise.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct MessageAt {
    pub(super) message: u64,
    pub(super) time_us: i64,
}

impl Evidence<'_> {
    /// Returns a message's ID and send time.
    pub(super) fn when(&self, record: &MessageRecord) -> MessageAt {
        MessageAt { message: record.id, time_us: self.us(record.sent) }
    }
}

impl Display for MessageAt {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "at {} (message {})", seconds(self.time_us), self.message)
    }
}

/// A message and its sender.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct MessageFrom {
    pub(super) node: String,
    pub(super) message: u64,
}

/// A node's request to a key-value service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ServiceCall {
    pub(super) node: String,
    pub(super) service: String,
    pub(super) key: String,
    pub(super) message: u64,
}

/// A poll of one log, with its request and its reply.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct PollExchange {
    pub(super) node: String,
    pub(super) log: String,
    /// The requested offset.
    pub(super) from: i64,
    pub(super) request: u64,
    pub(super) reply: u64,
}

impl Display for PollExchange {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let Self { node, log, from, request, .. } = self;
        write!(f, "{node} was polled for log {log} from offset {from} (message {request})")
    }
}

/// A reply that no other server confirmed: no message sent after the request's arrival had reached the node. The node
/// may have asked nobody, or have taken an older message for the answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct LocalReply {
    pub(super) node: String,
    pub(super) request: u64,
    pub(super) reply: u64,
    pub(super) took_us: i64,
}

impl Display for LocalReply {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let Self { node, request, reply, took_us } = self;
        write!(
            f,
            "{node} replied {} after the request arrived (messages {request} and {reply}), and had received no \
             message that a server sent in that time",
            duration(*took_us)
        )
    }
}

/// Proof that a node had a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Witness {
    /// The node sent the value in this message.
    Message(u64),
    /// The node returned the value in this read.
    Op(u64),
}

/// One value in a batch that a node received.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct BatchValue {
    pub(super) value: String,
    /// Whether the node's last read contains the value.
    pub(super) is_read: bool,
    /// Whether the node had already received the value before the batch.
    pub(super) was_known: bool,
}

/// The acknowledged adds of one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct NodeAdds {
    pub(super) node: String,
    pub(super) adds: usize,
    pub(super) sum: i64,
}

/// The number of messages of one type.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct TypeCount {
    pub(super) message_type: String,
    pub(super) count: usize,
}

/// The number of operations with a given name and outcome (`ok`, `fail`, `info` or `unfinished`).
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct OutcomeCount {
    pub(super) f: String,
    pub(super) outcome: &'static str,
    pub(super) count: usize,
}

/// A transaction and its label in an explanation, such as `T1`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Transaction {
    pub(super) number: usize,
    pub(super) op: u64,
}

impl Display for Transaction {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "T{}", self.number)
    }
}

/// An operation and its value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct QuotedOp {
    pub(super) op: u64,
    pub(super) value: String,
}
