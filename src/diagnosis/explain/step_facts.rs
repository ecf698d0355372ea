//! Steps that summarize more than one operation or message, each with its data and its sentence.

use gossip_gloomers_simulator::cluster::facts::FactReport;
use gossip_gloomers_simulator::cluster::{DiskFault, disk_fault_effect};
use gossip_gloomers_simulator::nemesis::Fault;
use gossip_gloomers_simulator::network::QuotedMessage;
use serde::Serialize;

use crate::explain::facts::{
    MessageAt, MessageFrom, NodeAdds, OutcomeCount, PollExchange, QuotedOp, Transaction, TypeCount, facts,
};
use crate::explain::{Outage, PartitionSpan};
use crate::words::{NodeList, counted, duration, list, seconds, singular_or_plural};

facts! {
    /// The fact behind a [remark](super::Claim::Remark). "The value" means the value being explained.
    pub enum StepFact {
        /// A statement without data, such as a result of the experiments, which rerun variants of a failed test.
        Note { #[serde(skip)] text: String } => text,
        /// The number of partitions and outages that the steps omit. It is stored as a note.
        #[serde(rename = "note")]
        OmittedFaults { #[serde(skip)] count: usize } => format!("Not shown: {}.", counted(*count, "more fault")),
        /// The journal was truncated before the messages that a claim would need.
        JournalIncomplete => "The run was too long to record every message, so other messages may have been sent.",

        // Nodes that crashed, were muted or are stuck.

        /// The heading of an excerpt from a node's stderr.
        Stderr { node: String, is_empty: bool } =>
            format!("{node} wrote{}", if *is_empty { " nothing to stderr." } else { " to stderr:" }),
        /// A line of an excerpt from a node's stderr.
        StderrLine { line: String } => format!("  {}", line.replace('\t', "    ")),
        /// The location of a node's complete stderr output.
        LogFile { node: String } => format!("The full output is in node-logs/{node}.log in the run's folder."),
        /// The first report of a data race.
        RaceReported { node: String, time_us: i64 } =>
            format!("{node} reported the race. Both stack traces are in node-logs/{node}.log in the run's folder."),
        /// The first violation of an assertion. `others` are the hosts that violated it later.
        AssertionViolated { node: String, others: Vec<String> } => {
            let others = if others.is_empty() { String::new() } else { format!(" Later, so did {}.", list(others)) };
            format!("{node} violated the assertion.{others}")
        },
        /// One of two reports of a fact that break its rule.
        FactReported { key: String, report: FactReport } => format!("{}.", report.describe(key)),
        /// A node did not reply to some requests. If `is_silent` is set, it sent no reply at all after its exception.
        UnansweredRequests { node: String, count: usize, is_silent: bool } =>
            format!("{node} left {} without a reply.", counted(*count, "client request")),
        /// The nodes sent no reply after the requests in the preceding steps.
        AnsweredNobody { nodes: NodeList } => format!("After that, {nodes} sent no more replies."),
        /// The line that caused a node to be muted.
        InvalidOutput { node: String, reason: String, line: String } => format!("{node} printed {reason}: {line}"),
        /// The rule that an invalid output line breaks.
        OutputRule =>
            "Each line on stdout must be one JSON message, such as \
             {\"src\":\"n1\",\"dest\":\"n2\",\"body\":{\"type\":\"…\"}}, whose src and dest exist. Print anything else \
             to stderr.",
        /// The number of messages that a node printed while muted, and the first of them.
        Unheard { count: usize, message_type: Option<String>, to: String, time_us: i64 } => {
            let kind = message_type.as_ref().map_or_else(|| "a message".to_owned(), |kind| format!("`{kind}`"));
            match count {
                1 => format!("The only message it printed after being muted ({kind} to {to}) was ignored."),
                _ => format!(
                    "The {count} messages it printed after being muted were ignored, starting with {kind} to {to}."
                ),
            }
        },

        // Disks and clocks.

        /// A node's disk had an injected fault from the step's time on.
        DiskFault {
            node: String,
            #[serde(serialize_with = "disk_fault_name")] fault: DiskFault,
            until_us: Option<i64>,
        } =>
            format!(
                "{node}'s disk {} until {}.",
                disk_fault_effect(*fault),
                until_us.map_or_else(|| "the end of the history".to_owned(), seconds)
            ),
        /// A node's wall clock jumped back at the step's time.
        ClockBack { node: String, back_us: i64 } =>
            format!("{node}'s wall clock was set back by {}.", duration(*back_us)),

        // One operation.

        /// The node was serving other requests at the same time.
        ConcurrentRequests { node: String } =>
            format!("{node} was also handling other requests, so the messages below may belong to those."),
        /// The node sent more messages during the operation than are listed.
        MoreMessages { node: String, count: usize, until_us: i64 } => format!(
            "{node} sent {} to other nodes and services by {}.",
            counted(*count, "more message"),
            seconds(*until_us)
        ),
        /// The node was muted before the operation completed.
        MutedBeforeAnswer { node: String, time_us: i64 } =>
            format!("{node} was muted, so everything it printed afterward was ignored."),
        /// The node crashed before the operation completed.
        ExitedBeforeAnswer { node: String, time_us: i64, status: String } =>
            format!("{node} crashed at {} ({status}) without replying.", seconds(*time_us)),
        /// The journal has no reply to the request. A late reply is not in the journal if it muted the node.
        NeverAnswered { node: String, request: u64 } => format!("{node} sent no reply while the client was waiting."),

        // One node.

        /// A partition, possibly one-way, affected the node.
        CutOff { cut: PartitionSpan } => format!("It was affected by {}.", cut.describe()),
        /// The node was muted.
        Muted { time_us: i64, reason: String } =>
            format!("It was muted (ignored from then on) because it printed {reason}."),
        /// The messages of one type sent by or to the node.
        Traffic { node: String, is_sender: bool, message_type: String, count: usize, arrived: usize } => format!(
            "Messages of type `{message_type}` {} {node}: {count} sent, {arrived} delivered.",
            if *is_sender { "from" } else { "to" }
        ),
        /// The operations of the node's clients.
        Outcomes { node: String, counts: Vec<OutcomeCount> } => {
            let has_info = counts.iter().any(|it| it.outcome == "info");
            let meaning = if has_info { " (info: outcome unknown)" } else { "" };
            let counts = counts.iter().map(|OutcomeCount { f, outcome, count }| format!("{count} × {f} {outcome}"));
            format!("Client operations on {node}: {}{meaning}.", counts.collect::<Vec<_>>().join(", "))
        },

        // The traffic of a stall.

        /// The period that proved a stall. It had no fault, except that the nodes in `cut_off` were unreachable.
        StalledPeriod { from_us: i64, to_us: i64, cut_off: Vec<String> } => {
            let faults = if cut_off.is_empty() { "no fault".to_owned() } else { format!("{} cut off", list(cut_off)) };
            let period = format!("{} to {}, with {faults}", seconds(*from_us), seconds(*to_us));
            format!("Server messages by type, {period}. Each row has the fields of its last message:")
        },
        /// The messages of one type that servers kept sending in that period.
        KeptSending { senders: NodeList, receivers: NodeList, count: usize, last: QuotedMessage } => {
            format!("{} -> {}  {count} × {}", senders.compact(), receivers.compact(), last.short_body())
        },
        /// The nodes sent nothing to a server between this message and the end of that period.
        FellSilent { nodes: NodeList, last: QuotedMessage } => {
            format!("{} went silent after {} -> {} {}", nodes.compact(), last.src, last.dest, last.short_body())
        },
        /// The nodes sent nothing to a server in the whole test.
        NeverSent { nodes: NodeList } => format!("{nodes} never sent a message to a server."),
        /// The first message from a server that a node received after it had fallen silent.
        InputAfterSilence { input: QuotedMessage } => {
            format!("{}'s next input, from {}: {}", input.dest, input.src, input.short_body())
        },

        // The path of a value.

        /// No value can be recognized in the messages between nodes.
        ValuesNotVisible => "No values could be recognized in the messages between nodes.",
        /// Like `ValuesNotVisible`, but worded for the explanation of a lost value.
        LossNotTraceable =>
            "No values could be recognized in the messages between nodes. The program may be sending deltas or \
             encoding its state.",
        /// No log entry can be recognized in the messages between nodes.
        LogsNotVisible => "No log entries could be recognized in the messages between nodes.",
        /// The nodes communicate over sockets, whose content is not recorded.
        OwnSockets => "The value cannot be traced, because the data on the nodes' own sockets is not recorded.",
        /// A node sent socket data to `peers` during the operation `op`.
        SocketPeers { node: String, op: u64, peers: Vec<String> } =>
            format!("During operation {op}, {node} sent socket data to {}.", list(peers)),
        /// A partition, possibly one-way, was active between two steps.
        Partition { cut: PartitionSpan } => format!("The network was split by {}.", cut.describe()),
        /// There are more groups of undelivered messages than are listed.
        MoreFailures { count: usize } =>
            format!("Not shown: {} of undelivered messages.", counted(*count, "more group")),
        /// More nodes received the value than are listed.
        MoreHolders { count: usize } => format!("{} received it later.", counted(*count, "more node")),
        /// A node was sent messages that may carry the value in another form. `is_visible` is set if the value appears
        /// in any message between servers.
        OtherMessages { node: String, since_us: i64, is_visible: bool } => format!(
            "Other messages were sent to {node} after {}, but the value does not appear in {}.",
            seconds(*since_us),
            if *is_visible { "any that arrived" } else { "any message between servers" }
        ),
        /// A node sent the value although the journal does not show the node receiving it.
        UnknownSource { node: String, sent: MessageAt } => format!(
            "{node} sent the value (message {}), although it does not appear in any message that {node} had received.",
            sent.message
        ),
        /// A node lacks a value that it received, and none of the test's kills explains that.
        NotKilled { node: String } => format!("{node} was not killed between receiving the value and the read."),
        /// All other nodes that had the value were killed too.
        HoldersKilled { nodes: Vec<String> } => format!(
            "The value had also reached {}, which {} killed too.",
            list(nodes),
            singular_or_plural(nodes.len(), "was", "were")
        ),
        /// These nodes had the value and were not killed.
        HoldersSurvived { nodes: Vec<String> } => format!(
            "The value had also reached {}, which {} not killed afterward.",
            list(nodes),
            singular_or_plural(nodes.len(), "was", "were")
        ),
        /// A node returned a number as a string, or vice versa.
        WrongJsonType { node: String, returned: String, value: String } =>
            format!("{node} returned {returned} instead of {value}. These are different JSON values."),
        /// The fates of the messages sent to a node, and the first few whose content never arrived. `resent` counts the
        /// undelivered messages whose content arrived in another message.
        Deliveries {
            node: String,
            since_us: i64,
            count: usize,
            arrived: usize,
            refused: usize,
            lost: usize,
            resent: usize,
            failed: Vec<u64>,
        } => format!(
            "Starting at {}, {node} was sent {}: {arrived} delivered, {refused} dropped by partitions and {lost} \
             dropped by the network.{}",
            seconds(*since_us),
            counted(*count, "message"),
            describe_undelivered(count - arrived, *resent, failed)
        ),
        /// The messages in which a node received the value.
        Received { node: String, from: Vec<MessageFrom> } => format!(
            "{node} received it from {}.",
            list(from.iter().map(|MessageFrom { node, message }| format!("{node} (message {message})")))
        ),
        /// No add of the value succeeded.
        NeverAcknowledged => "The value was not acknowledged in this run, so reads are not required to include it.",
        /// Every read after the acknowledgment contains the value.
        InEveryRead => "Every read that started after the acknowledgment includes the value.",

        // The cost of a valid run.

        /// The last node to receive the value, and a breakdown of the delay.
        LastArrival {
            node: String,
            time_us: i64,
            hops: usize,
            in_transit_us: i64,
            held_us: i64,
            longest_hold_us: i64,
            longest_holder: String,
            /// The IDs of the messages that took the value from the first node to the last, one for each hop.
            path: Vec<u64>,
        } => format!(
            "{node} was the last to receive the value, after {}. The value spent {} in transit and {} waiting on {}.",
            counted(*hops, "hop"),
            duration(*in_transit_us),
            duration(*held_us),
            match hops {
                1 => longest_holder.clone(),
                _ => format!("nodes. The longest wait was {}, on {longest_holder}", duration(*longest_hold_us)),
            }
        ),
        /// The most frequent message types between servers. In a long run, only messages up to `until_us` are counted.
        MessagesPerOperation {
            operations: usize,
            until_us: Option<i64>,
            counts: Vec<TypeCount>,
            #[serde(skip)] omitted: usize,
        } => {
            let more = if *omitted > 0 { format!(" and {}", counted(*omitted, "more type")) } else { String::new() };
            let each = counts.iter().map(|it| format!("{} `{}`", quotient(it.count, *operations), it.message_type));
            let until = until_us.map_or_else(String::new, |until| format!(" (up to {})", seconds(until)));
            format!("Messages between servers per operation{until}: {}{more}.", each.collect::<Vec<_>>().join(", "))
        },
        /// The total number of `copies` sent for a sample of `values`, and how many of those copies were `redundant`.
        Copies { values: usize, copies: usize, redundant: usize, needed_per_value: usize } => format!(
            "On average, a value was sent in {} messages between servers; {needed_per_value} would be enough to reach \
             every node. Of the messages sent, {} went to nodes that got the value from another message.",
            quotient(*copies, *values),
            quotient(*redundant, *values)
        ),
        /// The mean message size in the first 20% and the last 20% of the messages of one type.
        GrowingMessages { message_type: String, first_bytes: usize, last_bytes: usize } => format!(
            "`{message_type}` messages grew from an average of {first_bytes} bytes at the start to {last_bytes} at the \
             end."
        ),

        // Key-value services. Here, a message's time is when the service handled the request.

        /// A read returned an old `value`, or found no key, although `writer` had changed the key `age_us` earlier.
        StaleRead {
            node: String,
            service: String,
            key: String,
            value: Option<String>,
            reply: MessageAt,
            writer: String,
            age_us: i64,
        } => format!(
            "{service} returned {} for {node}'s read of {key} (message {}), although {writer} had {} {} earlier.",
            value.as_deref().unwrap_or("error 20"),
            reply.message,
            if value.is_some() { "overwritten that value" } else { "created the key" },
            duration(*age_us)
        ),
        /// A write replaced a value that it should not have.
        Overwrite {
            node: String,
            service: String,
            key: String,
            value: String,
            write: MessageAt,
            old_value: String,
            old_writer: String,
            old_write: MessageAt,
            fault: BadWrite,
        } => format!(
            "{node} wrote {value} to {key} in {service} (message {}), overwriting the {old_value} that {old_writer} \
             wrote {old_write}. {}.",
            write.message,
            fault.describe(node)
        ),

        // Counters, logs and registers.

        /// The acknowledged adds, grouped by node.
        AcknowledgedAdds { shares: Vec<NodeAdds>, sum: i64 } => if shares.is_empty() {
            "No add was acknowledged.".to_owned()
        } else {
            let share =
                |NodeAdds { node, adds, sum }: &NodeAdds| format!("{sum} from {} on {node}", counted(*adds, "add"));
            format!("The total consists of {}.", list(shares.iter().map(share)))
        },
        /// Adds that timed out or never completed.
        IndeterminateAdds { count: usize } =>
            format!("{} had an unknown outcome and may or may not count.", counted(*count, "more add")),
        /// A poll of one log, and an excerpt of its reply.
        Polled { poll: PollExchange, body: String } => format!("{poll} and replied {body} (message {}).", poll.reply),
        /// No poll returned this log entry, either at all or at this offset.
        NotPolled { value: String, offset: Option<i64> } => format!(
            "No poll returned value {value}{} in this log.",
            offset.map_or_else(String::new, |offset| format!(" at offset {offset}"))
        ),
        /// None of the non-empty polls returned this log entry. `polls` is their count.
        InNoPoll { value: String, polls: usize } => match polls {
            0 => "No poll that succeeded returned anything. A poll succeeds only if its commit does too.".to_owned(),
            1 => format!("The only non-empty poll did not return value {value} in this log."),
            _ => format!("None of the {polls} non-empty polls returned value {value} in this log."),
        },
        /// The values that a register could have held before the operation that cannot be linearized.
        PossibleValues { key: String, values: Vec<String> } => format!(
            "The operations that had completed by then leave key {key} at {}.",
            values.join(" or ")
        ),

        // Transactions.

        /// One transaction completed before another was invoked.
        RealTimeOrder { before: Transaction, after: Transaction, ended_us: i64, began_us: i64 } => format!(
            "{before} must precede {after}: {before} completed at {}, before {after} was invoked at {}.",
            seconds(*ended_us),
            seconds(*began_us)
        ),
        /// A dependency whose `kind` is `ww`, `wr`, `rw` or `process`. The version `next` of `key` followed the version
        /// `value`, and `micro_ops` holds the indices of the micro-operations that prove the dependency. The checker
        /// supplies the description.
        Dependency {
            before: Transaction,
            after: Transaction,
            kind: &'static str,
            key: Option<String>,
            value: Option<String>,
            next: Option<String>,
            micro_ops: [Option<usize>; 2],
            #[serde(skip)] words: String,
        } => format!("{before} must precede {after}: {words}."),
        /// The transactions `T1` to `T<length>` form a cycle.
        Cycle { length: usize } => format!("{}.", describe_cycle(*length)),
        /// One line of the checker's description of an anomaly. The first line lists the `transactions` involved.
        CheckerLine { transactions: Vec<QuotedOp>, #[serde(skip)] words: String } => words,
        /// The first elements at which the lists read by `T1` and `T2` differ.
        Fork { elements: [String; 2] } =>
            format!("The lists first differ where T1 has {} and T2 has {}.", elements[0], elements[1]),
    }
}

/// The reason why a write should not have replaced the previous value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "type", rename_all = "kebab-case")]
#[allow(missing_docs, reason = "the comment of a variant describes its fields")]
pub enum BadWrite {
    /// The write was a cas that expected a different value, `from`.
    StaleSwap { from: String },
    /// The node's last read (`reply`) had returned a different `value`, or had found no key.
    LostUpdate { value: Option<String>, reply: MessageAt },
    /// The node had received no client request since the message `init`.
    InitRace { init: u64 },
    /// The write lowered a counter, possibly after a `restart` of its node.
    Fall { restart: Option<Outage> },
}

impl BadWrite {
    fn describe(&self, node: &str) -> String {
        match self {
            Self::StaleSwap { from } => format!("The cas succeeded although it expected {from}"),
            Self::LostUpdate { value: Some(value), reply } => format!("{node} had read {value} {reply}"),
            Self::LostUpdate { value: None, reply } => format!("{node} had found the key missing {reply}"),
            Self::InitRace { init } => format!("{node} had received no client request since init (message {init})"),
            Self::Fall { restart: None } => "This lowered the value".to_owned(),
            Self::Fall { restart: Some(restart) } => {
                format!("This lowered the value. {}, and had not read the key since", restart.describe())
            }
        }
    }
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference to the field")]
fn disk_fault_name<S: serde::Serializer>(fault: &DiskFault, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(Fault::Disk(*fault).name())
}

/// Says how many of the `undelivered` messages were `resent` successfully, and names the `failed` ones. Each sentence
/// starts with a space.
fn describe_undelivered(undelivered: usize, resent: usize, failed: &[u64]) -> String {
    let copies = match resent {
        0 => String::new(),
        _ if resent == undelivered => " The content of every undelivered message arrived in another one.".to_owned(),
        _ => format!(" The content of {} arrived in another one.", counted(resent, "undelivered message")),
    };
    let missing = match failed {
        [] => String::new(),
        some if some.len() + resent < undelivered => {
            let others = if resent > 0 { "other " } else { "" };
            format!(" The first {others}messages that did not arrive were {}.", list(some))
        }
        [only] => format!(" Message {only} did not arrive."),
        all => format!(" Messages {} did not arrive.", list(all)),
    };
    copies + &missing
}

/// Describes a cycle of transactions, such as `T1 → T2 → T1 is a dependency cycle`.
pub(super) fn describe_cycle(length: usize) -> String {
    let names: Vec<_> = (1..=length).chain([1]).map(|number| format!("T{number}")).collect();
    format!("{} is a dependency cycle", names.join(" → "))
}

/// Formats a quotient, rounded to one decimal place. A divisor of zero counts as one.
fn quotient(dividend: usize, divisor: usize) -> String {
    let tenths = (10 * dividend + divisor / 2) / divisor.max(1);
    format!("{}.{}", tenths / 10, tenths % 10)
}
