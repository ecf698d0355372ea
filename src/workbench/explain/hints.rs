//! The known mistakes that an explanation can point to, each with its evidence and its sentence.

use std::collections::BTreeMap;

use serde::{Serialize, Serializer};

use crate::explain::Outage;
use crate::explain::facts::{
    BatchValue, Fold, IdParts, LocalAnswer, MessageAt, MessageFrom, PollExchange, ServiceCall, Weight, Witness, facts,
};
use crate::explain::words::{counted, duration, list, seconds, times};

facts! {
    /// A known mistake and the evidence for it. "The value" is that of the explanation.
    pub enum Hint {
        /// The nodes must agree, but never communicated.
        NoCommunication => "no node sent a message to another node or to a service.",
        /// A node answered a client after its timeout, and was muted for that.
        LateReply { node: String, client: String, time_us: i64 } => format!(
            "{node} answered {client} at {}, but {client} had stopped waiting: answer in time, or not at all.",
            seconds(*time_us)
        ),

        // Sets.

        /// 0 is the only one of `count` acknowledged values that is affected.
        OnlyZeroLost { count: usize } =>
            format!("of {count} values nothing is wrong with any other; many languages take 0 for false."),
        /// A node had the value, received other values from `sender`, and then lacked it in the read `op`.
        ValueReplaced {
            node: String,
            had_us: i64,
            witness: Witness,
            op: u64,
            lacked_us: i64,
            sender: String,
            message_type: String,
            replacement: MessageAt,
        } => format!(
            "{node} still had it at {} ({}) and no longer at {} (operation {op}). In between it was given values \
             without this one, first by {sender}'s {message_type} {replacement}: add what arrives to what is there.",
            seconds(*had_us),
            match witness {
                Witness::Message(message) => format!("message {message}"),
                Witness::Op(op) => format!("operation {op}"),
            },
            seconds(*lacked_us)
        ),
        /// A node sent `copies` of the value to some nodes, and never anything but replies to those `left_out`.
        NeighborLeftOut {
            node: String,
            since_us: i64,
            copies: BTreeMap<String, usize>,
            left_out: Vec<String>,
            has_topology: bool,
        } => format!(
            "{node} had it from {} on, and sent it to {}. In the whole test it sent nothing but answers to {}{}.",
            seconds(*since_us),
            list(copies.iter().map(|(to, count)| format!("{to} {}", times(*count)))),
            list(left_out),
            if *has_topology { ", which the topology names for it" } else { "" }
        ),
        /// A node acknowledged the value, and was killed before another node had it.
        ReplyBeforeReplication { node: String, replied_us: i64, killed_us: i64 } => format!(
            "{node} replied at {}, before any message with the value had reached another node, and was killed at {}.",
            seconds(*replied_us),
            seconds(*killed_us)
        ),
        /// A node had the value, and left it out of a later `batch` to a node that never got it.
        NotPassedOn { node: String, since_us: i64, to: String, message_type: String, batch: MessageAt } => format!(
            "{node} had it from {} on. Its {message_type} to {to} {batch} does not show it, nor does any other message \
             to {to}.",
            seconds(*since_us)
        ),
        /// The value reached a node between its `batch` and the arrival of the `answer`.
        DroppedWithAnswer { node: String, to: String, message_type: String, batch: MessageAt, answer: MessageAt } =>
            format!(
                "it came to {node} between its {message_type} to {to} {batch} and the answer {answer}, as did others \
                 that were not passed on: an answer confirms only what was sent."
            ),
        /// A node stopped after some `tries`, although a `longer` series of retries exists. Another receiver may have
        /// sent an `answer`.
        RetriesEndedEarly {
            node: String,
            to: String,
            tries: usize,
            longer: MessageFrom,
            answer: Option<MessageFrom>,
        } => format!(
            "{node} sent it to {to} {} in vain, though {} went on longer with another message ({}).{}",
            times(*tries),
            longer.node,
            longer.message,
            answer.as_ref().map_or_else(String::new, |MessageFrom { node, message }| format!(
                " {node} did answer for it (message {message}): each receiver must confirm for itself."
            ))
        ),
        /// `count` messages brought a node the value, the last ones in sets no larger than its own.
        SmallerSetsIgnored { node: String, count: usize, largest_size: usize, own_size: usize } => format!(
            "{count} messages brought it to {node}, the last ones among at most {largest_size} values, and {node} has \
             {own_size}: a set that is no larger may still have something new."
        ),
        /// A node kept only some values of a message.
        PartOfBatch { node: String, message: u64, values: Vec<BatchValue> } => {
            let describe = |BatchValue { value, is_read, was_known }: &BatchValue| match (is_read, was_known) {
                (false, _) => format!("{value} (lacking)"),
                (true, true) => format!("{value} (given before)"),
                (true, false) => format!("{value} (there)"),
            };
            let values = values.iter().map(describe).collect::<Vec<_>>().join(", ");
            format!("message {message} brought {node} these, of which its last read has only some: {values}.")
        },
        /// `count` nodes each sent the value once, and no message arrived.
        NoRetry { to: String, count: usize } => match count {
            1 => format!("the one message that carried it to {to} did not arrive, and no other followed."),
            _ => format!("{count} nodes sent it to {to} once each, in vain, and no other message followed."),
        },
        /// The value was sent `count` times, retries included, and no message arrived.
        GaveUp { to: String, count: usize, last_us: i64, healed_us: Option<i64> } => format!(
            "{count} messages to {to} failed, the last at {}{}; none followed.",
            seconds(*last_us),
            healed_us.map_or_else(String::new, |healed| format!(", {} before the heal", duration(healed - last_us)))
        ),

        // Key-value services.

        /// Writes overwrote a value that their node had not read.
        LostUpdates { count: usize } => format!(
            "{} overwrote what was written after the read: use cas, and try again when it fails.",
            counted(*count, "write")
        ),
        /// Calls of cas succeeded from a value that had been replaced.
        StaleSwaps { count: usize } =>
            format!("{} of cas succeeded from a value that was replaced.", counted(*count, "call")),
        /// Nodes that were starting overwrote another node's value.
        InitRaces { count: usize } => format!(
            "{} overwrote another node's value: create the key with a cas from the initial value and \
             create_if_not_exists, and answer init when that is done.",
            counted(*count, "initial write")
        ),
        /// Writes lowered a counter that should only grow.
        FallingCounter { count: usize } =>
            format!("{} made a number smaller, though no add is negative.", counted(*count, "write")),
        /// Reads of a service returned a value that had been replaced.
        StaleReads { count: usize } => format!(
            "{} of a service came from the past, as seq-kv and lww-kv may answer: seq-kv answers with what is current \
             after a write that changes something.",
            counted(*count, "answer")
        ),
        /// Reads of a service missed a key that had been written.
        StaleMissingKeys { count: usize } => format!(
            "{} of a service said that a key does not exist, though it had been written, as seq-kv and lww-kv may \
             answer: where a key must exist, ask again.",
            counted(*count, "answer")
        ),
        /// A node acknowledged a value after the cas that was to store it had failed.
        ValueNeverStored { node: String, key: String, value: String, cas: MessageAt, op: u64 } => format!(
            "{node}'s cas with {value} for key {key} {cas} failed, and no call stored it, but {node} acknowledged it \
             (operation {op})."
        ),

        // Transactions.

        /// A transaction stored a value and then failed.
        WrittenBeforeAbort { node: String, key: String, value: String, service: String, write: MessageAt, op: u64 } =>
            format!(
                "{node} stored {value} for key {key} in {service} {write}, and then answered with an error that says \
                 that nothing happened (operation {op})."
            ),
        /// A transaction was retried, but returned the reads of the attempt that failed.
        ReadsOfEarlierAttempt {
            node: String,
            failed: MessageAt,
            succeeded: MessageAt,
            key: String,
            value: String,
            op: u64,
        } => format!(
            "{node}'s cas {failed} failed. The one that succeeded {succeeded} has {value} for key {key}, but the \
             answer lacks it, as the first attempt did (operation {op})."
        ),
        /// A call of another transaction came between two calls of one transaction.
        KeyByKey { first: ServiceCall, last: ServiceCall, between: ServiceCall } => {
            let [a, b, c] = [first, last, between].map(|call| format!("{} (message {})", call.key, call.message));
            format!(
                "{} asked {} for {a} and for {b} by separate calls, and between them came one of {} for {c}: only a \
                 single call is atomic.",
                first.node, first.service, between.node
            )
        },
        /// A node exposed a value that the same transaction overwrote with its `last` write.
        PartOfTransaction {
            node: String,
            key: String,
            seen: String,
            seen_message: u64,
            last: String,
            last_message: u64,
        } => format!(
            "{node} was given {seen} of key {key} by message {seen_message}, and the {last} that the same transaction \
             wrote last {}.",
            if seen_message == last_message {
                "by the same one, but kept the earlier".to_owned()
            } else {
                format!("only by message {last_message}: send the writes of a transaction together")
            }
        ),

        // Counters.

        /// A node tried to refresh its view of seq-kv with a cas that changes nothing.
        CasToSameValue { node: String, value: String, cas: MessageAt } => format!(
            "{node}'s cas from {value} to the same value {cas} changes nothing, so that seq-kv may compare it with the \
             same old state: it is no write."
        ),
        /// A node tried to refresh its view of seq-kv with a write that changes nothing.
        WriteOfSameValue { node: String, key: String, write: MessageAt } => format!(
            "{node}'s write to {key} {write} changes nothing, since that had the same value, so that seq-kv may still \
             answer from the past: write another value each time."
        ),
        /// The read lacks exactly the adds whose cas failed. `op` is the first, and `refusal` the reply to its cas.
        AddsAfterFailedCas { missing: i64, count: usize, op: u64, refusal: u64 } => format!(
            "the read lacks {missing}, the sum of {} acknowledged right after a cas had failed; the first is operation \
             {op} (message {refusal}).",
            counted(*count, "add")
        ),
        /// The read lacks exactly the adds that arrived during a write. `op` is the first.
        AddsDuringFlush { missing: i64, count: usize, op: u64, write: u64 } => format!(
            "the read lacks {missing}, the sum of {} acknowledged while the node was storing earlier ones; the first \
             is operation {op} (message {write}).",
            counted(*count, "add")
        ),
        /// Two calls of cas succeeded for one add.
        AddedTwice {
            node: String,
            delta: i64,
            op: u64,
            first: MessageAt,
            second: MessageAt,
            first_took_us: Option<i64>,
        } => format!(
            "for one add of {delta} (operation {op}), {node}'s cas {first} succeeded, and so did another {second}. The \
             answer to the first {}; a cas without an answer may have happened.",
            first_took_us.map_or_else(|| "never came".to_owned(), |us| format!("came after {}", duration(us)))
        ),
        /// Every final read is the sum of the adds under this weight.
        WeightedSum { weight: Weight } => format!("each final read is the sum of {}.", match weight {
            Weight::OwnOnly => "the adds of the node's own clients alone",
            Weight::NonNegative => "the adds that are not negative",
            Weight::OthersNonNegative => "all adds but the negative ones of other nodes",
            Weight::Absolute => "the adds without their signs",
            Weight::One => "1 for each add, whatever its delta",
            Weight::OwnTwice => "all adds, with the node's own counted twice",
            Weight::OthersTwice => "all adds, with those of other nodes counted twice",
        }),
        /// Every final read lacks the adds that preceded a kill of their node.
        SumSinceKill =>
            "each final read is the sum of the adds after which their node was not killed: a killed node keeps nothing \
             in memory.",
        /// Every final read folds the numbers at `path` in messages of other nodes. For example, `node` arrives at
        /// `folded` for `sender`, whose adds come to `actual`.
        SumOfMessages {
            fold: Fold,
            message_type: String,
            path: String,
            node: String,
            sender: String,
            folded: i64,
            actual: i64,
        } => format!(
            "each final read is the node's own adds and, for each other node, {} `{path}` that its {message_type} \
             messages brought: for {node} that of {sender} is {folded}, but {sender}'s adds come to {actual}.",
            match fold {
                Fold::Last => "the last",
                Fold::Highest => "the highest",
                Fold::Sum => "the sum of every",
            }
        ),

        // Unique ids.

        /// A node returned the id although its cas had failed.
        IdAfterFailedCas { node: String, cas: MessageAt, op: u64 } =>
            format!("{node}'s cas {cas} failed, and it gave the id without asking again (operation {op})."),
        /// A node generated ids from `first` to `last`, was killed, and continued with `next`.
        IdsRepeatAfterRestart { outage: Outage, first: String, last: String, next: String } => format!(
            "{}, between the two. {}.",
            outage.in_words(),
            if next == first {
                format!("It began again with {next}, as at its first start")
            } else {
                format!("It had come from {first} to {last}, and went on with {next}: what it had kept was behind")
            }
        ),
        /// The id can be split into a node and a count in two ways.
        IdWithoutSeparator { splits: [IdParts; 2] } => {
            let [one, other] = splits.each_ref().map(|IdParts { node, rest }| format!("{node} followed by {rest}"));
            format!("it is both {one} and {other}: put a separator between the node and its count.")
        },
        /// The ids of a node grow with the time, and two requests fell into one tick.
        IdsFromClock { node: String, per_second: i64, apart_us: i64 } => format!(
            "a number in {node}'s ids goes up by {per_second} each second, and it was given twice within {}.",
            duration(*apart_us)
        ),
        /// The ids look random, and their range is too small for their count.
        IdsFromSmallRange { count: usize, least: u32, most: u32 } => format!(
            "all {} are from {least} to {most}, in no order: numbers that are drawn at random repeat after about the \
             square root of their range.",
            counted(*count, "id")
        ),
        /// Two nodes generate the same sequence.
        SameIdsOnEachNode { count: usize, nodes: [String; 2] } => format!(
            "the first {} of {} are those of {}, in the same order.",
            counted(*count, "id"),
            nodes[0],
            nodes[1]
        ),
        /// All ids above 2^53 are exactly representable as floats.
        IdsRounded { count: usize } => format!(
            "all {} above 2^53 have no more digits than a float keeps. If they were made with more, they lost them as \
             floats (in JavaScript, or in Go without a type): send such ids as strings.",
            counted(*count, "id")
        ),

        // Logs.

        /// Two nodes each assigned the offset locally, although the send `forwarded_op` involved another node.
        TwoOwners { nodes: [String; 2], ops: [u64; 2], forwarded_op: u64 } => format!(
            "{} and {} each gave this offset before anyone could tell them anything (operations {} and {}), while for \
             other sends, such as operation {forwarded_op}, a node first hears from another: all must agree on whose a \
             log is.",
            nodes[0], nodes[1], ops[0], ops[1]
        ),
        /// A poll skipped an `offset` whose send was still in progress, and returned the `next` one.
        PollAcrossGap { poll: PollExchange, offset: i64, next: i64 } => format!(
            "{poll}, and answered with offset {next}, but not with {offset} (message {}), whose send was not over when \
             the poll began: a poll must end at the first gap.",
            poll.reply
        ),
        /// A poll skipped an acknowledged `offset`, and returned the `next` one.
        OffsetLeftOut { poll: PollExchange, offset: i64, next: i64 } =>
            format!("{poll}, and answered with offset {next}, but not with {offset} (message {}).", poll.reply),
        /// A poll returned a `first` offset below the requested one.
        OffsetsTooEarly { poll: PollExchange, first: i64, is_renumbered: bool } => format!(
            "{poll}, and its answer begins with offset {first} (message {}){}.",
            poll.reply,
            if *is_renumbered { ": offsets count from the beginning of the log, not of the answer" } else { "" }
        ),
        /// A poll returned the offset `low` right after `high`.
        OffsetsOutOfOrder { poll: PollExchange, high: i64, low: i64, is_sorted_as_text: bool } => format!(
            "{poll}, and its answer has offset {low} after {high} (message {}){}.",
            poll.reply,
            if *is_sorted_as_text { ": they are sorted as texts, not as numbers" } else { "" }
        ),

        // Registers.

        /// A key vanished after a write of 0, and no operation ever found that value.
        ZeroNeverFound => "no read or cas ever found 0 in any key; many languages take 0 for false.",
        /// A node answered a read from its own state after a write on another node.
        StaleReplica { answer: LocalAnswer } => format!("{answer}: it answered from its own state, which may be old."),
        /// A node acknowledged a write without waiting for another node.
        UnconfirmedWrite { answer: LocalAnswer } => format!("{answer}: no other node can have confirmed it."),
        /// An operation failed with a definite error, but the history is linearizable only if it took effect.
        FalseDefiniteError { node: String, f: String, error: String, op: u64 } => format!(
            "{node} answered a {f} with {error} (operation {op}), which says that it did not happen; if it did, an \
             order explains all operations until then. The answer for what may have happened is error 0 or 13, or none."
        ),
        /// A node implemented a cas as a read and an unconditional write.
        CasAsReadAndWrite { node: String, service: String, op: u64, read: u64, write: u64 } => format!(
            "{node} carried out a cas (operation {op}) as a read (message {read}) and a write (message {write}), \
             between which {service} may serve others: use its cas."
        ),
        /// A cas succeeded on a missing key, possibly through a `call` with `create_if_not_exists`.
        CasCreatedKey { call: Option<ServiceCall> } => format!(
            "the key had no value{}: the answer to such a cas is error 20.",
            call.as_ref().map_or_else(String::new, |ServiceCall { node, service, message, .. }| format!(
                ", and {node} asked {service} with create_if_not_exists (message {message})"
            ))
        ),
        /// No cas failed its comparison.
        CasNeverRefused { accepted: usize } => format!("{accepted} succeeded, and none was refused."),
        /// No cas from one value failed its comparison, although others did.
        CasFromValueNeverRefused { from: String, accepted: usize, others_refused: usize } => format!(
            "{accepted} from {from} succeeded, and none was refused, though {others_refused} from other values were."
        ),
    }
}

impl Hint {
    /// The label in reports. Several variants may share one.
    #[must_use]
    pub const fn pattern(&self) -> &'static str {
        match self {
            Self::NoCommunication => "each node for itself",
            Self::LateReply { .. } => "reply after the time-out",
            Self::OnlyZeroLost { .. } | Self::ZeroNeverFound => "only 0",
            Self::ValueReplaced { .. } => "had it and lost it",
            Self::NeighborLeftOut { .. } => "a neighbor left out",
            Self::ReplyBeforeReplication { .. } => "reply before replication",
            Self::NotPassedOn { .. } => "not passed on",
            Self::DroppedWithAnswer { .. } => "dropped with an answer",
            Self::RetriesEndedEarly { .. } => "retries ended early",
            Self::SmallerSetsIgnored { .. } => "smaller sets ignored",
            Self::PartOfBatch { .. } => "part of a batch",
            Self::NoRetry { .. } => "no retry after a drop",
            Self::GaveUp { .. } => "gave up",
            Self::LostUpdates { .. } => "read-modify-write race",
            Self::StaleSwaps { .. } => "cas on an old state",
            Self::InitRaces { .. } => "init race",
            Self::FallingCounter { .. } => "a register that falls",
            Self::StaleReads { .. } | Self::StaleMissingKeys { .. } => "stale answer of a service",
            Self::ValueNeverStored { .. } | Self::AddsAfterFailedCas { .. } | Self::IdAfterFailedCas { .. } => {
                "failed cas ignored"
            }
            Self::WrittenBeforeAbort { .. } => "written before the abort",
            Self::ReadsOfEarlierAttempt { .. } => "reads of an earlier attempt",
            Self::KeyByKey { .. } => "key by key",
            Self::PartOfTransaction { .. } => "a transaction taken in part",
            Self::CasToSameValue { .. } => "cas to the same value",
            Self::WriteOfSameValue { .. } => "write of the same value",
            Self::AddsDuringFlush { .. } => "added during a flush",
            Self::AddedTwice { .. } => "added twice",
            Self::WeightedSum { .. } | Self::SumSinceKill | Self::SumOfMessages { .. } => "what the reads add up",
            Self::IdsRepeatAfterRestart { .. } => "ids repeat after a restart",
            Self::IdWithoutSeparator { .. } => "name and count run together",
            Self::IdsFromClock { .. } => "ids from a clock",
            Self::IdsFromSmallRange { .. } => "ids from a small range",
            Self::SameIdsOnEachNode { .. } => "the same ids on each node",
            Self::IdsRounded { .. } => "ids that look rounded to floats",
            Self::TwoOwners { .. } => "two owners of a log",
            Self::PollAcrossGap { .. } => "a poll across a gap",
            Self::OffsetLeftOut { .. } => "an offset left out",
            Self::OffsetsTooEarly { .. } => "offsets before the one asked for",
            Self::OffsetsOutOfOrder { .. } => "offsets out of order",
            Self::StaleReplica { .. } => "read served by a stale replica",
            Self::UnconfirmedWrite { .. } => "write acknowledged by one node alone",
            Self::FalseDefiniteError { .. } => "a definite error for what happened",
            Self::CasAsReadAndWrite { .. } => "cas as a read and a write",
            Self::CasCreatedKey { .. } => "a cas that created its key",
            Self::CasNeverRefused { .. } | Self::CasFromValueNeverRefused { .. } => "cas without a comparison",
        }
    }
}

/// Writes each hint as its label, its sentence and its fact.
pub(super) fn serialize<S: Serializer>(hints: &[Hint], serializer: S) -> Result<S::Ok, S::Error> {
    #[derive(Serialize)]
    struct Described<'a> {
        pattern: &'static str,
        sentence: String,
        fact: &'a Hint,
    }
    serializer.collect_seq(hints.iter().map(|fact| Described {
        pattern: fact.pattern(),
        sentence: fact.sentence(),
        fact,
    }))
}
