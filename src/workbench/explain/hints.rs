//! The common bugs that an explanation can point to, each with its evidence and its description.

use std::collections::BTreeMap;

use serde::{Serialize, Serializer};

use crate::explain::Outage;
use crate::explain::facts::{
    BatchValue, Fold, IdParts, LocalReply, MessageAt, MessageFrom, PollExchange, ServiceCall, Weight, Witness, facts,
};
use crate::explain::words::{counted, duration, list, seconds, times};

facts! {
    /// A common bug and the evidence for it. "The value" means the value being explained.
    pub enum Hint {
        /// The nodes must agree, but never communicated.
        NoCommunication => "no node sent a message to another node or to a service.",
        /// A node replied to a client after the client's timeout, and was muted as a result.
        LateReply { node: String, client: String, time_us: i64 } => format!(
            "{node} replied to {client} at {}, but {client} had already timed out. Reply in time or not at all.",
            seconds(*time_us)
        ),

        // Sets.

        /// The value 0 is the only one affected among `count` acknowledged values.
        OnlyZeroLost { count: usize } =>
            format!("of {count} values, only the value 0 is affected. Many languages treat 0 as false."),
        /// A node had the value, received other values from `sender`, and then omitted the value from the read `op`.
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
            "{node} had the value at {} ({}) but not at {} (operation {op}). In between it received sets without the \
             value, starting with {sender}'s `{message_type}` message {replacement}. Merge incoming values \
             into the existing set instead of replacing it.",
            seconds(*had_us),
            match witness {
                Witness::Message(message) => format!("message {message}"),
                Witness::Op(op) => format!("operation {op}"),
            },
            seconds(*lacked_us)
        ),
        /// A node sent `copies` of the value to some nodes, but sent nothing except replies to the nodes in `left_out`.
        NeighborLeftOut {
            node: String,
            since_us: i64,
            copies: BTreeMap<String, usize>,
            left_out: Vec<String>,
            has_topology: bool,
        } => format!(
            "{node} received the value at {} and {}. During the whole test it sent nothing but replies to {}{}.",
            seconds(*since_us),
            if copies.is_empty() {
                "did not forward it".to_owned()
            } else {
                format!("sent it to {}", list(copies.iter().map(|(to, count)| format!("{to} {}", times(*count)))))
            },
            list(left_out),
            match (has_topology, left_out.len()) {
                (false, _) => "",
                (true, 1) => ", its neighbor in the topology",
                (true, _) => ", its neighbors in the topology",
            }
        ),
        /// A node acknowledged the value and was killed before any other node received the value.
        ReplyBeforeReplication { node: String, replied_us: i64, killed_us: i64 } => format!(
            "{node} replied at {}, before any message with the value had reached another node, and was killed at {}.",
            seconds(*replied_us),
            seconds(*killed_us)
        ),
        /// A node had the value but omitted it from a later `batch` to a node that never received the value.
        NotPassedOn { node: String, since_us: i64, to: String, message_type: String, batch: MessageAt } => format!(
            "{node} received the value at {}, but it does not appear in its `{message_type}` message to {to} \
             {batch} or in any other message to {to}.",
            seconds(*since_us)
        ),
        /// The value reached a node after the node sent a `batch` and before the reply to that batch (`answer`)
        /// arrived.
        DroppedWithAnswer { node: String, to: String, message_type: String, batch: MessageAt, answer: MessageAt } =>
            format!(
                "{node} received the value after it sent `{message_type}` to {to} {batch}, but before the reply \
                 arrived {answer}. Other values that were never forwarded also arrived while a reply was pending. \
                 When a reply arrives, remove only the values that it acknowledges from the send queue."
            ),
        /// A node gave up after `tries` attempts, although another message (`longer`) was retried more often. `answer`
        /// is a reply from a different receiver, if there was one.
        RetriesEndedEarly {
            node: String,
            to: String,
            tries: usize,
            longer: MessageFrom,
            answer: Option<MessageFrom>,
        } => format!(
            "{node} sent the value to {to} {} without success and then stopped. The program can retry more often \
             than that, as {} did with message {}.{}",
            times(*tries),
            longer.node,
            longer.message,
            answer.as_ref().map_or_else(String::new, |MessageFrom { node, message }| format!(
                " A different receiver, {node}, did acknowledge the value (message {message}). Track acknowledgments \
                 separately for each receiver."
            ))
        ),
        /// A node received the value in `count` messages. The most recent ones held sets no larger than the node's own
        /// set.
        SmallerSetsIgnored { node: String, count: usize, largest_size: usize, own_size: usize } => format!(
            "{node} received the value in {count} messages. The last of them held at most {largest_size} values, and \
             {node} has {own_size}. A set can contain new values even if it is no larger than the node's own."
        ),
        /// A node kept only some of the values in a message.
        PartOfBatch { node: String, message: u64, values: Vec<BatchValue> } => {
            let describe = |BatchValue { value, is_read, was_known }: &BatchValue| match (is_read, was_known) {
                (false, _) => format!("{value} (missing)"),
                (true, true) => format!("{value} (already known)"),
                (true, false) => format!("{value} (kept)"),
            };
            let values = values.iter().map(describe).collect::<Vec<_>>().join(", ");
            format!("{node}'s last read has only some of the values that it received in message {message}: {values}.")
        },
        /// `count` nodes each sent the value once, and none of the messages arrived.
        NoRetry { to: String, count: usize } => match count {
            1 => format!("the only message that carried the value to {to} did not arrive, and it was never resent."),
            _ => format!("{count} nodes each sent the value to {to} once. No copy arrived, and no node retried."),
        },
        /// The value was sent `count` times, including retries, and none of the messages arrived.
        GaveUp { to: String, count: usize, last_us: i64, healed_us: Option<i64> } => format!(
            "{count} messages to {to} failed to arrive. The last attempt was at {}{}.",
            seconds(*last_us),
            healed_us.map_or_else(String::new, |healed| format!(
                ", {} before the partition healed",
                duration(healed - last_us)
            ))
        ),

        // Key-value services.

        /// Writes overwrote a value that their node had not read.
        LostUpdates { count: usize } => format!(
            "{} overwrote a value that was written after the node's read. Use cas, and retry when it fails.",
            counted(*count, "write")
        ),
        /// Cas requests succeeded although their expected value had already been replaced.
        StaleSwaps { count: usize } =>
            format!("{} succeeded although the expected value had been replaced.", counted(*count, "cas request")),
        /// Nodes overwrote another node's value during startup.
        InitRaces { count: usize } => format!(
            "{} overwrote another node's value. Create the key with a cas from the initial value and \
             create_if_not_exists, and reply to init only after that completes.",
            counted(*count, "initial write")
        ),
        /// Writes lowered a counter that should only grow.
        FallingCounter { count: usize } =>
            format!("{} lowered a stored number, although no add is negative.", counted(*count, "write")),
        /// Reads from a service returned a value that had already been replaced.
        StaleReads { count: usize } => format!(
            "{} returned an old value, which seq-kv and lww-kv are allowed to do. To get the current value from \
             seq-kv, first do a write that changes something.",
            counted(*count, "service read")
        ),
        /// Reads from a service did not find a key that had already been written.
        StaleMissingKeys { count: usize } => format!(
            "{} reported a key as missing after it had been written, which seq-kv and lww-kv are allowed to do. If \
             the key must exist, retry the read.",
            counted(*count, "service read")
        ),
        /// A node acknowledged a value although the cas that should have stored it had failed.
        ValueNeverStored { node: String, key: String, value: String, cas: MessageAt, op: u64 } => format!(
            "{node} tried to store {value} for key {key} with a cas {cas}, which failed. No other request stored the \
             value, but {node} acknowledged it (operation {op})."
        ),

        // Transactions.

        /// A transaction stored a value and then failed.
        WrittenBeforeAbort { node: String, key: String, value: String, service: String, write: MessageAt, op: u64 } =>
            format!(
                "{node} stored {value} for key {key} in {service} {write}. It then replied with a definite error, \
                 which means that the transaction had no effect (operation {op})."
            ),
        /// A transaction was retried, but returned the reads from the failed attempt.
        ReadsOfEarlierAttempt {
            node: String,
            failed: MessageAt,
            succeeded: MessageAt,
            key: String,
            value: String,
            op: u64,
        } => format!(
            "{node}'s cas {failed} failed, and its retry {succeeded} succeeded. The retry includes {value} for key \
             {key}, but the reply omits it, just like the first attempt (operation {op})."
        ),
        /// Another transaction's request was handled between two requests of one transaction.
        KeyByKey { first: ServiceCall, last: ServiceCall, between: ServiceCall } => {
            let [a, b, c] = [first, last, between].map(|call| format!("{} (message {})", call.key, call.message));
            format!(
                "{} accessed {a} and {b} in separate requests to {}. In between, {} accessed {c} for another \
                 transaction. Only a single request is atomic.",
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
            "{node} received {seen} for key {key} in message {seen_message}. The same transaction's final write, \
             {last}, arrived {}.",
            if seen_message == last_message {
                format!("in the same message, but {node} kept the earlier value")
            } else {
                format!("only in message {last_message}. Send all writes of a transaction together")
            }
        ),

        // Counters.

        /// A node tried to refresh its view of seq-kv with a cas that changes nothing.
        CasToSameValue { node: String, value: String, cas: MessageAt } => format!(
            "{node}'s cas from {value} to {value} {cas} changes nothing. It does not count as a write, so seq-kv may \
             check it against the same stale state."
        ),
        /// A node tried to refresh its view of seq-kv with a write that changes nothing.
        WriteOfSameValue { node: String, key: String, write: MessageAt } => format!(
            "{node}'s write to {key} {write} stored the value that the key already had, so seq-kv may still return \
             stale data. Write a different value each time."
        ),
        /// The read is too low by exactly the sum of the adds whose cas failed. `op` is the first of these adds, and
        /// `refusal` is the reply to its cas.
        AddsAfterFailedCas { missing: i64, count: usize, op: u64, refusal: u64 } => format!(
            "the read is short by {missing}, which is the total of {} acknowledged right after a failed cas. The first \
             is operation {op} (message {refusal}).",
            counted(*count, "add")
        ),
        /// The read is too low by exactly the sum of the adds that arrived during a write. `op` is the first of these
        /// adds.
        AddsDuringFlush { missing: i64, count: usize, op: u64, write: u64 } => format!(
            "the read is short by {missing}, which is the total of {} acknowledged while the node was storing earlier \
             adds. The first is operation {op} (message {write}).",
            counted(*count, "add")
        ),
        /// Two cas requests succeeded for one add.
        AddedTwice {
            node: String,
            delta: i64,
            op: u64,
            first: MessageAt,
            second: MessageAt,
            first_took_us: Option<i64>,
        } => format!(
            "{node} applied one add of {delta} (operation {op}) with two successful cas requests, {first} and \
             {second}. The reply to the first {}. A cas may take effect even if no reply arrives.",
            first_took_us.map_or_else(|| "never arrived".to_owned(), |us| format!("took {}", duration(us)))
        ),
        /// Every final read equals the sum of the adds when they are counted as `weight` describes.
        WeightedSum { weight: Weight } => format!("every final read equals {}.", match weight {
            Weight::OwnOnly => "the sum of the node's own adds only",
            Weight::NonNegative => "the sum of the non-negative adds only",
            Weight::OthersNonNegative => "the sum of all adds except the negative adds on other nodes",
            Weight::Absolute => "the sum of the absolute values of the adds",
            Weight::One => "the number of adds, regardless of their deltas",
            Weight::OwnTwice => "the sum of all adds, with the node's own adds counted twice",
            Weight::OthersTwice => "the sum of all adds, with the adds on other nodes counted twice",
        }),
        /// Every final read omits the adds whose node was later killed.
        SumSinceKill =>
            "every final read omits exactly the adds whose node was later killed. A killed node loses everything it \
             had in memory.",
        /// Every final read combines the numbers at `path` in messages from other nodes. The remaining fields give an
        /// example: `node` computes `folded` for `sender`, although the sum of the sender's adds is `actual`.
        SumOfMessages {
            fold: Fold,
            message_type: String,
            path: String,
            node: String,
            sender: String,
            folded: i64,
            actual: i64,
        } => format!(
            "every final read equals the node's own adds plus {} `{path}` in each other node's `{message_type}` \
             messages. By that rule {node} counts {folded} for {sender}, but {sender}'s adds total {actual}.",
            match fold {
                Fold::Last => "the last",
                Fold::Highest => "the highest",
                Fold::Sum => "the sum of every",
            }
        ),

        // Unique IDs.

        /// A node returned the ID even though its cas had failed.
        IdAfterFailedCas { node: String, cas: MessageAt, op: u64 } =>
            format!("{node}'s cas {cas} failed, but {node} returned the ID without retrying (operation {op})."),
        /// A node generated IDs from `first` to `last`, was killed, and continued with `next`.
        IdsRepeatAfterRestart { outage: Outage, first: String, last: String, next: String } => format!(
            "between the two duplicates, {}. {}.",
            outage.describe(),
            if next == first {
                format!("It then started over from its first ID, {next}")
            } else {
                format!("It had generated {first} to {last} but continued with {next}, so its saved state was outdated")
            }
        ),
        /// The ID can be split into a node and a counter in two ways.
        IdWithoutSeparator { splits: [IdParts; 2] } => {
            let [one, other] = splits.each_ref().map(|IdParts { node, rest }| format!("{node} followed by {rest}"));
            format!("the ID can be read as {one} or as {other}. Put a separator between the node and the counter.")
        },
        /// A node's IDs increase with time, and two requests fell within one clock tick.
        IdsFromClock { node: String, per_second: i64, apart_us: i64 } => format!(
            "a number in {node}'s IDs increases by {per_second} per second, and the duplicates were generated only {} \
             apart.",
            duration(*apart_us)
        ),
        /// The IDs look random, and their range is too small for so many IDs.
        IdsFromSmallRange { count: usize, least: u32, most: u32 } => format!(
            "all {} look random and lie between {least} and {most}. Random numbers from a range of size N start to \
             repeat after about sqrt(N) picks.",
            counted(*count, "ID")
        ),
        /// Two nodes generate the same sequence.
        SameIdsOnEachNode { count: usize, nodes: [String; 2] } => format!(
            "{} and {} generated the same first {}, in the same order.",
            nodes[0],
            nodes[1],
            counted(*count, "ID")
        ),
        /// All IDs above 2^53 are exactly representable as floats.
        IdsRounded { count: usize } => format!(
            "all {} above 2^53 have only the precision of a float. They may have been rounded, as happens in \
             JavaScript or with untyped JSON in Go. Send large IDs as strings.",
            counted(*count, "ID")
        ),

        // Logs.

        /// Two nodes each assigned the same offset locally, although another send (`forwarded_op`) did involve a second
        /// server.
        TwoOwners { nodes: [String; 2], ops: [u64; 2], forwarded_op: u64 } => format!(
            "{} and {} each assigned this offset without waiting for another server (operations {} and {}). Other \
             sends, such as operation {forwarded_op}, did involve another server. All nodes must agree on which node \
             owns a log.",
            nodes[0], nodes[1], ops[0], ops[1]
        ),
        /// A poll skipped `offset`, whose send was still in progress, and returned the later offset `next`.
        PollAcrossGap { poll: PollExchange, offset: i64, next: i64 } => format!(
            "{poll} and returned offset {next} but not {offset} (message {}). The send for offset {offset} had not \
             completed when the poll started. A poll must stop at the first gap.",
            poll.reply
        ),
        /// A poll skipped the acknowledged `offset` and returned the later offset `next`.
        OffsetLeftOut { poll: PollExchange, offset: i64, next: i64 } =>
            format!("{poll} and returned offset {next} but not {offset} (message {}).", poll.reply),
        /// A poll's reply started at the offset `first`, which is below the requested offset.
        OffsetsTooEarly { poll: PollExchange, first: i64, is_renumbered: bool } => format!(
            "{poll}, but its reply starts at offset {first} (message {}).{}",
            poll.reply,
            if *is_renumbered { " Offsets count from the start of the log, not the start of the reply." } else { "" }
        ),
        /// A poll returned the offset `low` right after `high`.
        OffsetsOutOfOrder { poll: PollExchange, high: i64, low: i64, is_sorted_as_text: bool } => format!(
            "{poll} and returned offset {low} after {high} (message {}).{}",
            poll.reply,
            if *is_sorted_as_text { " The offsets are sorted as strings instead of numbers." } else { "" }
        ),

        // Registers.

        /// A key vanished after a write of 0, and no operation ever observed the value 0.
        ZeroNeverFound => "no read or cas ever found the value 0 in any key. Many languages treat 0 as false.",
        /// A node served a read from its local state after a write on another node.
        StaleReplica { answer: LocalReply } => format!("{answer}. It used its local state, which may be stale."),
        /// A node acknowledged a write without waiting for another node.
        UnconfirmedWrite { answer: LocalReply } => format!("{answer}. No other node can have confirmed the write."),
        /// An operation failed with a definite error, but the history is linearizable only if it took effect.
        FalseDefiniteError { node: String, f: String, error: String, op: u64 } => format!(
            "{node} replied to a {f} with {error} (operation {op}), which means that it had no effect. The history up \
             to that point is linearizable if it did take effect. When the outcome is unknown, reply with error 0 or \
             13, or do not reply."
        ),
        /// A node implemented a cas as a read and an unconditional write.
        CasAsReadAndWrite { node: String, service: String, op: u64, read: u64, write: u64 } => format!(
            "{node} implemented a cas (operation {op}) as a read (message {read}) followed by a write (message \
             {write}). {service} can handle other requests in between, so use its cas operation instead."
        ),
        /// A cas succeeded on a missing key, possibly through a `call` with `create_if_not_exists`.
        CasCreatedKey { call: Option<ServiceCall> } => format!(
            "the key did not exist{}. A cas on a missing key must fail with error 20.",
            call.as_ref().map_or_else(String::new, |ServiceCall { node, service, message, .. }| format!(
                ", and {node} called {service} with create_if_not_exists (message {message})"
            ))
        ),
        /// No cas failed its comparison.
        CasNeverRefused { accepted: usize } =>
            format!("{} succeeded, and none failed its comparison.", counted(*accepted, "cas operation")),
        /// No cas that expected the value `from` failed its comparison, although some that expected other values did.
        CasFromValueNeverRefused { from: String, accepted: usize, others_refused: usize } => format!(
            "{} expecting {from} succeeded and none failed, while {others_refused} expecting other values failed.",
            counted(*accepted, "cas operation")
        ),
    }
}

impl Hint {
    /// Returns the hint's name in reports. Several variants may share a name.
    #[must_use]
    pub const fn pattern(&self) -> &'static str {
        match self {
            Self::NoCommunication => "nodes never communicate",
            Self::LateReply { .. } => "reply after the client's timeout",
            Self::OnlyZeroLost { .. } | Self::ZeroNeverFound => "0 treated as missing",
            Self::ValueReplaced { .. } => "set replaced instead of merged",
            Self::NeighborLeftOut { .. } => "neighbor skipped",
            Self::ReplyBeforeReplication { .. } => "reply before replication",
            Self::NotPassedOn { .. } => "value not forwarded",
            Self::DroppedWithAnswer { .. } => "unsent values cleared by a reply",
            Self::RetriesEndedEarly { .. } => "retries stopped early",
            Self::SmallerSetsIgnored { .. } => "smaller sets ignored",
            Self::PartOfBatch { .. } => "batch only partly applied",
            Self::NoRetry { .. } => "dropped message not retried",
            Self::GaveUp { .. } => "gave up retrying",
            Self::LostUpdates { .. } => "read-modify-write race",
            Self::StaleSwaps { .. } => "cas against stale state",
            Self::InitRaces { .. } => "initialization race",
            Self::FallingCounter { .. } => "counter decreased",
            Self::StaleReads { .. } | Self::StaleMissingKeys { .. } => "stale read from a service",
            Self::ValueNeverStored { .. } | Self::AddsAfterFailedCas { .. } | Self::IdAfterFailedCas { .. } => {
                "failed cas ignored"
            }
            Self::WrittenBeforeAbort { .. } => "aborted transaction left a write",
            Self::ReadsOfEarlierAttempt { .. } => "reads reused from a failed attempt",
            Self::KeyByKey { .. } => "keys not accessed atomically",
            Self::PartOfTransaction { .. } => "transaction only partly applied",
            Self::CasToSameValue { .. } => "no-op cas does not refresh seq-kv",
            Self::WriteOfSameValue { .. } => "no-op write does not refresh seq-kv",
            Self::AddsDuringFlush { .. } => "adds lost during a flush",
            Self::AddedTwice { .. } => "add applied twice",
            Self::WeightedSum { .. } => "adds miscounted",
            Self::SumSinceKill => "adds lost on restart",
            Self::SumOfMessages { .. } => "counts merged incorrectly",
            Self::IdsRepeatAfterRestart { .. } => "IDs repeat after a restart",
            Self::IdWithoutSeparator { .. } => "missing separator in IDs",
            Self::IdsFromClock { .. } => "clock-based IDs collide",
            Self::IdsFromSmallRange { .. } => "random ID range too small",
            Self::SameIdsOnEachNode { .. } => "nodes generate the same IDs",
            Self::IdsRounded { .. } => "IDs possibly rounded to floats",
            Self::TwoOwners { .. } => "log has two owners",
            Self::PollAcrossGap { .. } => "poll skipped a pending send",
            Self::OffsetLeftOut { .. } => "poll skipped an offset",
            Self::OffsetsTooEarly { .. } => "poll starts before the requested offset",
            Self::OffsetsOutOfOrder { .. } => "offsets out of order",
            Self::StaleReplica { .. } => "read served by a stale replica",
            Self::UnconfirmedWrite { .. } => "write acknowledged before replication",
            Self::FalseDefiniteError { .. } => "definite error for an applied operation",
            Self::CasAsReadAndWrite { .. } => "cas is not atomic",
            Self::CasCreatedKey { .. } => "cas created a missing key",
            Self::CasNeverRefused { .. } | Self::CasFromValueNeverRefused { .. } => "cas skips its comparison",
        }
    }
}

/// Serializes each hint as its name, its sentence and its fact.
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
