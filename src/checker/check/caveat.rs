//! Caveats, which tell the user which parts of a requested property were not checked.

use std::fmt;

use super::brief_list;

/// A part of a requested property that was not checked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Caveat {
    /// A consistency model is checked only partially or not at all. The name is spelled as the user gave it.
    Model(String, ModelGap),
    /// Consistency models were requested for the named workload, which has no transactions.
    UnusedModels(&'static str),
    /// Consistency models other than linearizability were requested for registers.
    OnlyLinearizability,
    /// A counter's adds have too many possible sums, so some reads were only checked against the minimum and maximum.
    CounterRange,
    /// Reads of these keys do not identify a unique writer, so the visibility guarantees were not checked for them.
    AmbiguousKeys(Vec<String>),
    /// A consistency model was requested that is not among the listed models of the named workload.
    OtherModels(&'static str, &'static [&'static str]),
    /// The names of the locks were read as this clause says, because they are not simply the values of the invocations.
    LockNames(&'static str),
    /// The owners of re-entrant locks are this many client threads, which were inferred from the process numbers.
    OwnersAreThreads(u64),
    /// Acquires returned numbers, which only the named model checks as fencing tokens.
    IgnoredTokens(&'static str),
    /// The order of a queue was to be checked, but every order of its deliveries is legal.
    NoOrderedMessages,
    /// This many undelivered messages do not count as lost, because they were acknowledged after the final drain began.
    EnqueuedAfterDrain(usize),
    /// This many messages were duplicated, which the queue's consistency model allows and the named model forbids.
    AllowedDuplicates(usize, &'static str),
}

/// The part of a consistency model that is not checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ModelGap {
    /// The whole model. The field names a stronger model that can be checked instead.
    Everything(&'static str),
    /// The order of writes to different keys.
    AcrossKeys,
    /// Reads of register values whose version order cannot be inferred from the history.
    UnorderedValues,
    /// Whether a single order of all operations explains the list reads. The field names a stronger model whose check
    /// searches for such an order.
    TotalOrder(&'static str),
    /// The order of writes to registers. The field names a stronger model that checks more of that order, but not all.
    RegisterOrder(&'static str),
    /// Reads of aborted writes, because an aborted write was retried with the same value.
    AbortedReads,
    /// Causal dependencies that pass through a third process, because the history is too large.
    Transitivity,
    /// Causal visibility: a transaction that observes another must also observe its predecessors.
    Causality,
    /// An anomaly that the checker does not search for, identified by Adya's name for it.
    Anomaly(&'static str),
}

impl fmt::Display for Caveat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Model(model, gap) => gap.describe(model, f),
            Self::UnusedModels(workload) => {
                write!(f, "the consistency model has no effect: the {workload} workload has no transactions")
            }
            Self::OnlyLinearizability => {
                f.write_str("the consistency model has no effect: lin-kv is always checked for linearizability")
            }
            Self::AmbiguousKeys(keys) => write!(
                f,
                "nil or a repeated value was written to these keys, so their reads were not checked for missed or \
                 reordered writes: {}",
                brief_list(keys, ", ")
            ),
            Self::OtherModels(workload, models) => {
                write!(f, "the {workload} workload ignores all consistency models except {}", models.join(", "))
            }
            Self::LockNames(naming) => write!(f, "the check assumed that {naming}"),
            Self::OwnersAreThreads(count) => write!(
                f,
                "processes whose numbers differ by a multiple of {count} count as one owner, because each began after \
                 the one before had crashed"
            ),
            Self::IgnoredTokens(model) => write!(
                f,
                "the numbers that the acquires returned were ignored; if they are fencing tokens, check them with \
                 --consistency-models {model}"
            ),
            Self::NoOrderedMessages => f.write_str(
                "the history says nothing about the order of the queue, because no delivered message was enqueued \
                 after another enqueue had succeeded",
            ),
            Self::EnqueuedAfterDrain(count) => write!(
                f,
                "{count} of the messages may still be in the queue, because no successful drain began after their \
                 enqueue"
            ),
            Self::AllowedDuplicates(count, model) => write!(
                f,
                "the queue duplicated {count} of the messages, which is a failure only with --consistency-models \
                 {model}"
            ),
            Self::CounterRange => f.write_str(
                "the adds have too many possible sums, so some reads were only checked against the minimum and \
                 maximum sum",
            ),
        }
    }
}

/// The opening shared by the caveats about the order of operations.
const EACH_READ: &str = "each read is checked against the writes that it must or must not see, but the checker \
    does not search for an order of operations across all keys";

impl ModelGap {
    /// Writes the sentence that says which part of `model` is not checked.
    fn describe(self, model: &str, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let reason: &str = match self {
            Self::Everything(stronger) => {
                return write!(
                    f,
                    "{model} is not checked for this workload; request the stronger model {stronger} instead"
                );
            }
            Self::AcrossKeys => "the order of writes to different keys is not checked",
            Self::UnorderedValues => {
                "a stale read of a register is detected only if the history proves that the returned value is \
                 older than the missed one"
            }
            Self::TotalOrder(stronger) => {
                &format!("{EACH_READ}. Use the stronger model {stronger} to check that order")
            }
            Self::RegisterOrder(stronger) => &format!(
                "{EACH_READ}. A stale read is detected only if the history proves the order of the values. The \
                 stronger model {stronger} with --strict detects more violations, though still not all of them \
                 for registers"
            ),
            Self::AbortedReads => {
                "an aborted write was retried with the same value, so reads of aborted writes are not checked"
            }
            Self::Transitivity => {
                "the history is too large to follow dependencies through a third process, so those are not checked"
            }
            Self::Causality => {
                "the checker does not verify that a transaction which observes another also observes its causal \
                 predecessors"
            }
            Self::Anomaly(name) => &format!("Adya's {name} anomaly is not checked"),
        };
        write!(f, "{model} is only partially checked: {reason}")
    }
}
