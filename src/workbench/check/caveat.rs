//! The limits of a check: the parts of a requested property that a checker does not examine.

use std::fmt;

use super::verdict::brief_list;

/// A part of a requested property that was not checked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Caveat {
    /// A consistency model, named as the user spelled it, is checked only in part or not at all.
    Model(String, ModelGap),
    /// Consistency models were requested for the workload of this name, which has no transactions.
    UnusedModels(&'static str),
    /// Consistency models other than linearizability were requested for registers.
    OnlyLinearizability,
    /// A counter's adds have too many distinct sums, so that some reads were compared only with their range.
    CounterRange,
    /// A read of these keys does not identify its writer, so the guarantees were not checked for them.
    AmbiguousKeys(Vec<String>),
}

/// The part of a consistency model that is not checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ModelGap {
    /// The whole model. The check of the named, stronger model covers it.
    Everything(&'static str),
    /// The order of writes to different keys.
    AcrossKeys,
    /// Reads of registers whose values the history does not order.
    UnorderedValues,
    /// Whether some order of all operations explains the reads of lists. The named, stronger model checks that.
    TotalOrder(&'static str),
    /// The order of writes to registers, which even the named, stronger model checks only in part.
    RegisterOrder(&'static str),
    /// Reads of aborted writes, because such a write was repeated.
    AbortedReads,
    /// Causal dependencies that pass through a third process, because the history is too large.
    Transitivity,
    /// The order in which a transaction sees different transactions.
    Causality,
    /// An anomaly that the checker does not search for, by Adya's name.
    Anomaly(&'static str),
}

impl fmt::Display for Caveat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Model(model, gap) => gap.describe(model, f),
            Self::UnusedModels(workload) => {
                write!(f, "--consistency-models has no effect: the workload {workload} has no transactions")
            }
            Self::OnlyLinearizability => {
                f.write_str("--consistency-models has no effect: lin-kv is always checked for linearizability")
            }
            Self::AmbiguousKeys(keys) => write!(
                f,
                "nil or a repeated value was written to these keys, so their reads were not checked for missed or \
                 reordered writes: {}",
                brief_list(keys, ", ")
            ),
            Self::CounterRange => f.write_str(
                "the adds have too many distinct sums, so some reads were only checked to lie between the least and \
                 the greatest sum",
            ),
        }
    }
}

/// The start of the notes on the order of operations.
const EACH_READ: &str = "each read is compared with the writes that it must or cannot see, but whether some order of \
                         the operations on all keys explains the reads is not checked";

impl ModelGap {
    fn describe(self, model: &str, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !matches!(self, Self::Everything(_)) {
            write!(f, "{model} is checked only in part: ")?;
        }
        match self {
            Self::Everything(stronger) => {
                write!(f, "{model} is not checked for this workload; request the stronger model {stronger} instead")
            }
            Self::AcrossKeys => f.write_str("the order of writes to different keys is not checked"),
            Self::UnorderedValues => f.write_str(
                "an old value of a register is detected only if the history shows that it is older than the value \
                 that the read missed",
            ),
            Self::TotalOrder(stronger) => write!(f, "{EACH_READ}; the stronger model {stronger} checks that"),
            Self::RegisterOrder(stronger) => write!(
                f,
                "{EACH_READ}, and an old value is detected only if the history shows that it is older; the stronger \
                 model {stronger} detects more violations with --strict, but for registers not all"
            ),
            Self::AbortedReads => f.write_str(
                "a write of an aborted transaction was repeated, so reads of aborted writes are not checked",
            ),
            Self::Transitivity => f.write_str(
                "the history is too large to follow dependencies through a third process, so those are not checked",
            ),
            Self::Causality => f.write_str(
                "whether a transaction that sees another one also sees the transactions before that one is not checked",
            ),
            Self::Anomaly(name) => write!(f, "Adya's anomaly {name} is not checked"),
        }
    }
}
