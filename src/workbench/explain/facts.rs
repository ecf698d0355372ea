//! The parts that [hints](super::Hint) and [remarks](super::Remark) share, and the macro that declares both.
//!
//! Field names follow one convention. A name that ends in `_us` is in microseconds, and a time counts from the start of
//! the history. `op` is an index in the history, and a message is identified by its number in the journal. Keys and
//! values are JSON text, because they may be cut.

use std::fmt::{self, Display, Formatter};

use serde::Serialize;

use crate::explain::words::{duration, seconds};

/// Declares an enum of facts with the sentence of each variant, which can use the fields by name. In JSON, `type` is
/// the name of the variant.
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
            /// The fact in words.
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

/// A message and a time: when it was sent, unless the fact says otherwise.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct MessageAt {
    pub(super) message: u64,
    pub(super) time_us: i64,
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

/// A request of a node for a key of a service.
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
    /// The offset that was asked for.
    pub(super) from: i64,
    pub(super) request: u64,
    pub(super) reply: u64,
}

impl Display for PollExchange {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let Self { node, log, from, request, .. } = self;
        write!(f, "{node} was asked for log {log} from offset {from} on (message {request})")
    }
}

/// A reply that a node sent before any message that was sent after the request could reach it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct LocalAnswer {
    pub(super) node: String,
    pub(super) request: u64,
    pub(super) reply: u64,
    pub(super) took_us: i64,
}

impl Display for LocalAnswer {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let Self { node, request, reply, took_us } = self;
        write!(
            f,
            "{node} answered {} after the request came (messages {request} and {reply}), before anyone could tell it \
             anything",
            duration(*took_us)
        )
    }
}

/// The proof that a node had a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Witness {
    /// The node sent the value in this message.
    Message(u64),
    /// The node returned the value in this read.
    Op(u64),
}

/// A value of a batch that a node received.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct BatchValue {
    pub(super) value: String,
    /// Whether the last read of the node has it.
    pub(super) is_read: bool,
    /// Whether the node had received it before the batch.
    pub(super) was_known: bool,
}

/// An id, split into the node that generated it and the rest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct IdParts {
    pub(super) node: String,
    pub(super) rest: String,
}

/// How a broken counter may count an add.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Weight {
    /// Only adds that the reading node received count.
    OwnOnly,
    /// Negative adds are ignored.
    NonNegative,
    /// Negative adds of other nodes are ignored.
    OthersNonNegative,
    /// Signs are ignored.
    Absolute,
    /// Each add counts as 1.
    One,
    /// Adds that the reading node received count twice.
    OwnTwice,
    /// Adds of other nodes count twice.
    OthersTwice,
}

/// How a broken counter may combine the numbers that another node sends it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Fold {
    /// It keeps the last one to arrive.
    Last,
    /// It keeps the maximum.
    Highest,
    /// It adds them all.
    Sum,
}

/// The acknowledged adds of one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Share {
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

/// The number of operations with one name and outcome: `ok`, `fail`, `info` or `unfinished`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct OutcomeCount {
    pub(super) f: String,
    pub(super) outcome: &'static str,
    pub(super) count: usize,
}

/// A transaction, and the number by which an explanation calls it: `T1`.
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
