//! Hints: short statements of the facts in a run that matter most for an anomaly.
//!
//! A hint states what the run shows. It does not name a programming mistake, because different mistakes leave the same
//! traces, and it does not rest on numbers that may match by coincidence.

use serde::{Serialize, Serializer};

use crate::explain::Outage;
use crate::explain::facts::{BatchValue, LocalReply, MessageAt, PollExchange, ServiceCall, Witness, facts};
use crate::words::{counted, duration, seconds};

facts! {
    /// A notable fact of a run. "The value" means the value being explained.
    pub enum Hint {
        /// The nodes must agree, but did not communicate during the test.
        NoCommunication { has_ended_early: bool } => if *has_ended_early {
            "the nodes replied before any message had passed between them or to a service."
        } else {
            "no node sent a message to another node or to a service."
        },
        /// A node replied to a client after the client's timeout, and was muted as a result.
        LateReply { node: String, client: String, time_us: i64 } => format!(
            "{node} replied to {client} at {}, but {client} had already timed out. Maelstrom mutes (ignores) a node \
             for that.",
            seconds(*time_us)
        ),

        // Sets.

        /// A restarted broadcast node got no new `topology`, and sent the other nodes at most replies.
        NoTopology { node: String, restarted_us: i64 } => format!(
            "{node} restarted at {} and has since received no `topology` and sent no request to another node. \
             Maelstrom sends `topology` only once; --reliable-setup repeats it.",
            seconds(*restarted_us)
        ),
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
            "{node} had the value at {} ({}) but not at {} (operation {op}). In between, it received other \
             values, first in {sender}'s `{message_type}` message {replacement}.",
            seconds(*had_us),
            match witness {
                Witness::Message(message) => format!("message {message}"),
                Witness::Op(op) => format!("operation {op}"),
            },
            seconds(*lacked_us)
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
        /// A node received the value from another node and was not killed, but never returned the value.
        NeverReturned { node: String, sender: String, message_type: String, delivery: MessageAt } => format!(
            "{node} received the value in {sender}'s `{message_type}` message {delivery}, but no read on {node} \
             returned it."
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

        /// Writes replaced a value that differed from the value that their node had last read.
        LostUpdates { count: usize } =>
            format!("{} replaced a value other than the one that the node had last read.", counted(*count, "write")),
        /// Cas requests succeeded although their expected value had already been replaced.
        StaleSwaps { count: usize } =>
            format!("{} succeeded although the expected value had been replaced.", counted(*count, "cas request")),
        /// Nodes overwrote another node's value during startup.
        InitRaces { count: usize } => format!(
            "{} replaced another node's value before the writing node had received any client request.",
            counted(*count, "write")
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
            "{} reported a key as missing after it had been written, which seq-kv and lww-kv are allowed to do. To \
             get the current value from seq-kv, first do a write that changes something.",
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
                "in the same message".to_owned()
            } else {
                format!("only in message {last_message}")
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
        /// Two cas requests succeeded during one add.
        AddedTwice {
            node: String,
            delta: i64,
            op: u64,
            first: MessageAt,
            second: MessageAt,
            first_took_us: Option<i64>,
        } => format!(
            "during one add of {delta} (operation {op}), {node} sent two successful cas requests that each added \
             {delta}, {first} and {second}. The reply to the first {}.",
            first_took_us.map_or_else(|| "never arrived".to_owned(), |us| format!("took {}", duration(us)))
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
                format!("It had generated {first} to {last} but continued with {next}")
            }
        ),
        /// A node's IDs increase with time, and two requests fell within one clock tick.
        IdsFromClock { node: String, per_second: i64, apart_us: i64 } => format!(
            "a number in {node}'s IDs increases by {per_second} per second, and the duplicates were generated only {} \
             apart.",
            duration(*apart_us)
        ),
        /// All `count` IDs look like large integers that were converted to a float and printed.
        IdsAreFloats { count: usize } => format!(
            "each of the {count} IDs exceeds 2^53 and is the shortest form of a 64-bit float. Neighboring integers of \
             that size round to the same float, as they do in `Reply` of Maelstrom's Go library."
        ),
        /// Two nodes generate the same sequence.
        SameIdsOnEachNode { count: usize, nodes: [String; 2] } => format!(
            "{} and {} generated the same first {}, in the same order.",
            nodes[0],
            nodes[1],
            counted(*count, "ID")
        ),

        // Logs.

        /// Two nodes each assigned the same offset locally, although another send (`forwarded_op`) did involve a second
        /// server.
        TwoOwners { nodes: [String; 2], ops: [u64; 2], forwarded_op: u64 } => format!(
            "{} and {} each assigned this offset without a new message from another server (operations {} and {}). \
             Other sends, such as operation {forwarded_op}, did involve another server.",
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
        /// A poll returned `offset`, but failed because the node then refused the client's commit.
        CommitRefused { poll: PollExchange, offset: i64, refusal: MessageAt } => format!(
            "{} had returned offset {offset} to this client, but then refused its `commit_offsets` {refusal}. That \
             fails the whole poll, although the client has moved on. Retry the commit, or reply with an indefinite \
             error such as 13.",
            poll.node
        ),
        /// A poll's reply started at the offset `first`, which is below the requested offset.
        OffsetsTooEarly { poll: PollExchange, first: i64 } =>
            format!("{poll}, but its reply starts at offset {first} (message {}).", poll.reply),
        /// A poll returned the offset `low` right after `high`.
        OffsetsOutOfOrder { poll: PollExchange, high: i64, low: i64, is_sorted_as_text: bool } => format!(
            "{poll} and returned offset {low} after {high} (message {}).{}",
            poll.reply,
            if *is_sorted_as_text { " The offsets in that reply are in alphabetical order." } else { "" }
        ),

        // Registers.

        /// A node replied to a read without a newer message from a server, after a write on another node.
        StaleReplica { answer: LocalReply } => format!("{answer}."),
        /// A node acknowledged a write without a newer message from a server.
        UnconfirmedWrite { answer: LocalReply } => format!("{answer}."),
        /// An operation failed with a definite error, but the history is linearizable only if it took effect.
        FalseDefiniteError { node: String, f: String, error: String, op: u64 } => format!(
            "{node} replied to a {f} with {error} (operation {op}), which means that it had no effect. The history up \
             to that point would be linearizable if it had taken effect."
        ),
        /// During a cas, a node read the key from a service and then wrote it unconditionally.
        CasAsReadAndWrite { node: String, service: String, op: u64, read: u64, write: u64 } => format!(
            "during a client's cas (operation {op}), {node} read the key (message {read}) and then wrote it (message \
             {write}). {service} can handle other requests in between."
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
    }
}

impl Hint {
    /// Returns whether the hint says that the nodes failed to do something which they might still have done later.
    pub(super) const fn needs_whole_run(&self) -> bool {
        matches!(
            self,
            Self::NoRetry { .. } | Self::GaveUp { .. } | Self::NotPassedOn { .. } | Self::NeverReturned { .. }
        )
    }

    /// Returns the IDs of the messages from nodes that the hint names.
    #[must_use]
    pub fn messages(&self) -> Vec<u64> {
        match self {
            Self::ValueReplaced { replacement: only, .. }
            | Self::NotPassedOn { batch: only, .. }
            | Self::NeverReturned { delivery: only, .. }
            | Self::ValueNeverStored { cas: only, .. }
            | Self::WrittenBeforeAbort { write: only, .. }
            | Self::CasToSameValue { cas: only, .. }
            | Self::WriteOfSameValue { write: only, .. }
            | Self::CommitRefused { refusal: only, .. }
            | Self::IdAfterFailedCas { cas: only, .. } => vec![only.message],
            Self::ReadsOfEarlierAttempt { failed: first, succeeded: second, .. }
            | Self::AddedTwice { first, second, .. } => vec![first.message, second.message],
            Self::PartOfBatch { message, .. } | Self::CasCreatedKey { call: Some(ServiceCall { message, .. }) } => {
                vec![*message]
            }
            Self::KeyByKey { first, last, between } => vec![first.message, last.message, between.message],
            Self::PartOfTransaction { seen_message: first, last_message: second, .. }
            | Self::CasAsReadAndWrite { read: first, write: second, .. } => vec![*first, *second],
            Self::PollAcrossGap { poll, .. }
            | Self::OffsetLeftOut { poll, .. }
            | Self::OffsetsTooEarly { poll, .. }
            | Self::OffsetsOutOfOrder { poll, .. } => vec![poll.reply],
            Self::StaleReplica { answer } | Self::UnconfirmedWrite { answer } => vec![answer.reply],
            Self::NoCommunication { .. }
            | Self::LateReply { .. }
            | Self::NoTopology { .. }
            | Self::ReplyBeforeReplication { .. }
            | Self::NoRetry { .. }
            | Self::GaveUp { .. }
            | Self::LostUpdates { .. }
            | Self::StaleSwaps { .. }
            | Self::InitRaces { .. }
            | Self::FallingCounter { .. }
            | Self::StaleReads { .. }
            | Self::StaleMissingKeys { .. }
            | Self::IdsRepeatAfterRestart { .. }
            | Self::IdsFromClock { .. }
            | Self::IdsAreFloats { .. }
            | Self::SameIdsOnEachNode { .. }
            | Self::TwoOwners { .. }
            | Self::FalseDefiniteError { .. }
            | Self::CasNeverRefused { .. }
            | Self::CasCreatedKey { call: None } => Vec::new(),
        }
    }

    /// Returns the hint's name in reports. Several variants may share a name.
    #[must_use]
    pub const fn pattern(&self) -> &'static str {
        match self {
            Self::NoCommunication { has_ended_early: false } => "nodes never communicate",
            Self::NoCommunication { has_ended_early: true } => "replies without coordination",
            Self::LateReply { .. } => "reply after the client's timeout",
            Self::NoTopology { .. } => "no topology after a restart",
            Self::ValueReplaced { .. } => "value disappeared from a node",
            Self::ReplyBeforeReplication { .. } => "reply before replication",
            Self::NotPassedOn { .. } => "value not forwarded",
            Self::NeverReturned { .. } => "value received but never returned",
            Self::PartOfBatch { .. } => "batch only partly returned",
            Self::NoRetry { .. } => "dropped message not retried",
            Self::GaveUp { .. } => "retries stopped",
            Self::LostUpdates { .. } => "unread value overwritten",
            Self::StaleSwaps { .. } => "cas against stale state",
            Self::InitRaces { .. } => "value overwritten during startup",
            Self::FallingCounter { .. } => "counter decreased",
            Self::StaleReads { .. } | Self::StaleMissingKeys { .. } => "stale read from a service",
            Self::ValueNeverStored { .. } | Self::IdAfterFailedCas { .. } => "acknowledged after a failed cas",
            Self::WrittenBeforeAbort { .. } => "aborted transaction left a write",
            Self::ReadsOfEarlierAttempt { .. } => "reply omits a stored value",
            Self::KeyByKey { .. } => "keys not accessed atomically",
            Self::PartOfTransaction { .. } => "intermediate write replicated",
            Self::CasToSameValue { .. } => "no-op cas does not refresh seq-kv",
            Self::WriteOfSameValue { .. } => "no-op write does not refresh seq-kv",
            Self::AddedTwice { .. } => "two increments during one add",
            Self::IdsRepeatAfterRestart { .. } => "IDs repeat after a restart",
            Self::IdsFromClock { .. } => "IDs advance with the clock",
            Self::IdsAreFloats { .. } => "IDs have the precision of a float",
            Self::SameIdsOnEachNode { .. } => "nodes generate the same IDs",
            Self::TwoOwners { .. } => "two nodes assigned one offset",
            Self::PollAcrossGap { .. } => "poll skipped a pending send",
            Self::OffsetLeftOut { .. } => "poll skipped an offset",
            Self::CommitRefused { .. } => "refused commit hid a poll",
            Self::OffsetsTooEarly { .. } => "poll starts before the requested offset",
            Self::OffsetsOutOfOrder { .. } => "offsets out of order",
            Self::StaleReplica { .. } => "read not confirmed",
            Self::UnconfirmedWrite { .. } => "write not confirmed",
            Self::FalseDefiniteError { .. } => "a failed operation would explain the result",
            Self::CasAsReadAndWrite { .. } => "cas is not atomic",
            Self::CasCreatedKey { .. } => "cas succeeded on a missing key",
            Self::CasNeverRefused { .. } => "no cas failed",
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
