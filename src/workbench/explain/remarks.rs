//! The steps of an explanation that are about more than one operation or message, each with its data and its sentence.

use serde::Serialize;

use crate::explain::facts::{MessageAt, MessageFrom, OutcomeCount, QuotedOp, Share, Transaction, TypeCount, facts};
use crate::explain::words::{NodeList, counted, duration, list, seconds};
use crate::explain::{Cut, Outage};

facts! {
    /// The fact of a [remark](super::Claim::Remark). "The value" is that of the explanation.
    pub enum Remark {
        /// A statement about other runs than this one, such as a result of the experiments.
        Note { #[serde(skip)] text: String } => text,
        /// The journal lacks the messages that a claim would need.
        JournalIncomplete => "The run is too long for all messages to be kept: what else was sent is not known.",

        // Nodes that crashed, were muted or are stuck.

        /// The heading of the excerpt from the stderr of a node.
        Stderr { node: String, is_empty: bool } =>
            format!("{node} wrote{}", if *is_empty { " nothing to stderr." } else { " to stderr:" }),
        /// A line of that excerpt.
        StderrLine { line: String } => format!("  {}", line.replace('\t', "    ")),
        /// The place of the whole stderr of a node.
        LogFile { node: String } => format!("All that it wrote is in the run's node-logs/{node}.log."),
        /// The first report of a data race.
        RaceReported { node: String, time_us: i64 } => format!(
            "{node} reported it at {}; both stacks are in the run's node-logs/{node}.log.",
            seconds(*time_us)
        ),
        /// A node left requests unanswered. If it `is_silent`, it answered none after its exception.
        UnansweredRequests { node: String, count: usize, is_silent: bool } =>
            format!("Requests of clients that {node} never answered: {count}."),
        /// The nodes sent no reply after the requests of the preceding steps.
        AnsweredNobody { nodes: NodeList } => format!("{nodes} answered nobody after that."),
        /// The line for which a node was muted.
        InvalidOutput { node: String, reason: String, line: String } => format!("{node} printed {reason}: {line}"),
        /// The rule that such a line breaks.
        OutputRule =>
            "Every line on stdout must be one message, a JSON object such as \
             {\"src\":\"n1\",\"dest\":\"n2\",\"body\":{\"type\":\"…\"}}, to and from somebody who exists; all else \
             belongs on stderr.",
        /// The number of messages that a muted node printed, and the first of them.
        Unheard { count: usize, message_type: Option<String>, to: String, time_us: i64 } => format!(
            "Nobody heard the {} that it printed afterwards, the first of them {} to {to} at {}.",
            counted(*count, "message"),
            message_type.as_deref().unwrap_or("message"),
            seconds(*time_us)
        ),

        // One operation.

        /// The node was serving other requests at the same time.
        ConcurrentRequests { node: String } =>
            format!("{node} had other requests, too; what follows may be for those."),
        /// The node sent more messages during the operation than are listed.
        MoreMessages { node: String, count: usize, until_us: i64 } => format!(
            "{node} sent {} to other nodes and services by {}.",
            counted(*count, "more message"),
            seconds(*until_us)
        ),
        /// The node was muted before the operation ended.
        MutedBeforeAnswer { node: String, time_us: i64 } =>
            format!("Nothing that {node} printed after {} was read: it was muted.", seconds(*time_us)),
        /// The node exited before the operation ended.
        ExitedBeforeAnswer { node: String, time_us: i64, status: String } =>
            format!("{node} ended by itself at {} ({status}), without an answer.", seconds(*time_us)),
        /// The node never replied to the request.
        NeverAnswered { node: String, request: u64 } => format!("{node} never answered it."),

        // One node.

        /// A partition or a one-way cut affected the node.
        CutOff { cut: Cut } => format!("It was cut off by {}.", cut.in_words()),
        /// The node was muted.
        Muted { time_us: i64, reason: String } =>
            format!("It was muted at {}: it printed {reason}.", seconds(*time_us)),
        /// The messages of one type from or to the node.
        Traffic { node: String, is_sender: bool, message_type: String, count: usize, arrived: usize } => format!(
            "It {} {}, of which {arrived} arrived.",
            if *is_sender { "sent" } else { "was sent" },
            counted(*count, &format!("{message_type} message"))
        ),
        /// The operations of the node's clients.
        Outcomes { node: String, counts: Vec<OutcomeCount> } => {
            let counts = counts.iter().map(|OutcomeCount { f, outcome, count }| format!("{count} × {f} {outcome}"));
            format!("Operations of its clients: {}.", counts.collect::<Vec<_>>().join(", "))
        },

        // The path of a value.

        /// No message between nodes shows any value.
        ValuesNotVisible => "No message between nodes shows the values in its body.",
        /// The same, where a value is lost.
        LossNotTraceable =>
            "No message between nodes shows the values in its body (the program may send differences, or encode its \
             state).",
        /// The entries of logs cannot be recognized in the messages between nodes.
        LogsNotVisible => "No message between nodes shows the messages of logs in its body.",
        /// The nodes communicate over sockets, whose content is not recorded.
        OwnSockets => "No message shows how it goes from one node to another: they talk over sockets of their own.",
        /// More groups of messages failed than are listed.
        MoreFailures { count: usize } =>
            format!("{} that failed are not shown.", counted(*count, "further group of messages")),
        /// More nodes received the value than are listed.
        MoreHolders { count: usize } => format!("{} had it later.", counted(*count, "further node")),
        /// A node received messages that may hold the value in another form. The value `is_visible` if any message
        /// between servers shows it.
        OtherMessages { node: String, since_us: i64, is_visible: bool } => format!(
            "{node} was sent other messages after {}; {} shows the value.",
            seconds(*since_us),
            if *is_visible { "none that arrived" } else { "no message between servers" }
        ),
        /// A node sent the value without having visibly received it.
        UnknownSource { node: String, sent: MessageAt } =>
            format!("{node} sent it {sent}, though no message that shows the value had brought it there."),
        /// A node lost the value without being killed.
        NotKilled { node: String } =>
            format!("{node} was not killed after that: it did not keep the value, or does not return it."),
        /// All other nodes that had the value were killed too.
        HoldersKilled { nodes: Vec<String> } => format!("The same happened to {}, which had it, too.", list(nodes)),
        /// These nodes had the value and were not killed.
        HoldersSurvived { nodes: Vec<String> } =>
            format!("It had also reached {}, where no kill followed.", list(nodes)),
        /// A node returned the value as a string, or the reverse.
        WrongJsonType { node: String, returned: String, value: String } =>
            format!("{node} returned {returned} instead, which is another JSON value than {value}."),
        /// The fates of the messages to a node, and the first ones that did not arrive.
        Deliveries {
            node: String,
            since_us: i64,
            count: usize,
            arrived: usize,
            refused: usize,
            lost: usize,
            failed: Vec<u64>,
        } => format!(
            "From {} on, {node} was sent {}: {arrived} arrived, {refused} were dropped by partitions, {lost} were lost \
             at random.{}",
            seconds(*since_us),
            counted(*count, "message"),
            match &failed[..] {
                [] => String::new(),
                [only] => format!(" Message {only} did not arrive."),
                all => format!(" Messages {} did not arrive.", list(all)),
            }
        ),
        /// The messages that brought a node the value.
        Received { node: String, from: Vec<MessageFrom> } => format!(
            "{node} was given it by {}.",
            list(from.iter().map(|MessageFrom { node, message }| format!("{node} (message {message})")))
        ),
        /// No add of the value succeeded.
        NeverAcknowledged => "It was never acknowledged, so no read must have it.",
        /// No read after the acknowledgement lacks the value.
        InEveryRead => "Every read that began after it was acknowledged has it.",

        // The cost of a valid run.

        /// The last node to receive the value, and where the time went.
        LastArrival {
            node: String,
            time_us: i64,
            hops: usize,
            in_transit_us: i64,
            held_us: i64,
            longest_hold_us: i64,
            longest_holder: String,
        } => format!(
            "It came to {node} last, at {}, over {}: {} on the way, and {} held by the nodes before, the longest {} by \
             {longest_holder}.",
            seconds(*time_us),
            counted(*hops, "hop"),
            duration(*in_transit_us),
            duration(*held_us),
            duration(*longest_hold_us)
        ),
        /// The most frequent messages between servers. The journal of a long run is complete only until some time.
        MessagesPerOperation { operations: usize, until_us: Option<i64>, counts: Vec<TypeCount> } => {
            let each = counts.iter().map(|it| format!("{} of {}", quotient(it.count, *operations), it.message_type));
            let until = until_us.map_or_else(String::new, |until| format!(", until {}", seconds(until)));
            format!("Messages between servers for each operation{until}: {}.", each.collect::<Vec<_>>().join(", "))
        },
        /// How many `copies` of some `values` were sent in total, and how many of these were `redundant`.
        Copies { values: usize, copies: usize, redundant: usize, needed_per_value: usize } => format!(
            "A value was in {} messages between servers, where {needed_per_value} bring it to every node; {} went to \
             nodes that were given it by another one.",
            quotient(*copies, *values),
            quotient(*redundant, *values)
        ),
        /// The mean size of a type of message in the first and in the last fifth of them.
        GrowingMessages { message_type: String, first_bytes: usize, last_bytes: usize } => format!(
            "{message_type} messages have {first_bytes} bytes on average at the beginning and {last_bytes} at the end."
        ),

        // Key-value services. The time of a message is when the service handled the call.

        /// A read returned a `value`, or none, that `writer` had replaced `age_us` earlier.
        StaleRead {
            node: String,
            service: String,
            key: String,
            value: Option<String>,
            reply: MessageAt,
            writer: String,
            age_us: i64,
        } => format!(
            "{service} answered {node}'s read of {key} at {} with {} (message {}), though {writer} had {} {} before.",
            seconds(reply.time_us),
            value.as_deref().unwrap_or("error 20"),
            reply.message,
            if value.is_some() { "replaced that" } else { "written it" },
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
            fault: WriteFault,
        } => format!(
            "{node} wrote {value} to {key} of {service} {write} over {old_value}, which {old_writer} had written \
             {old_write}: {}.",
            fault.in_words(node)
        ),

        // Counters, logs and registers.

        /// The acknowledged adds by node.
        AcknowledgedAdds { shares: Vec<Share>, sum: i64 } => if shares.is_empty() {
            "No add was acknowledged.".to_owned()
        } else {
            let share = |Share { node, adds, sum }: &Share| format!("{sum} by {} on {node}", counted(*adds, "add"));
            format!("Acknowledged were {}, in all {sum}.", list(shares.iter().map(share)))
        },
        /// Adds that timed out or never ended.
        IndeterminateAdds { count: usize } =>
            format!("{} of unknown outcome may count or not.", counted(*count, "further add")),
        /// No poll returned a message of the log, or none at this offset.
        NotPolled { value: String, offset: Option<i64> } => format!(
            "No poll brought {value}{}.",
            offset.map_or_else(String::new, |offset| format!(" at offset {offset}"))
        ),
        /// None of the `polls` that returned anything returned this message of the log.
        InNoPoll { value: String, polls: usize } => match polls {
            0 => "No poll brought anything.".to_owned(),
            _ => format!("None of the {} that brought something brought {value}.", counted(*polls, "poll")),
        },
        /// The values that a register can have had before the operation that no order explains.
        PossibleValues { key: String, values: Vec<String> } =>
            format!("Whatever the order, key {key} was {} by then.", values.join(" or ")),

        // Transactions.

        /// One transaction ended before another began.
        RealTimeOrder { before: Transaction, after: Transaction, ended_us: i64, began_us: i64 } => format!(
            "{before} comes before {after}: {before} ended at {}, before {after} began at {}.",
            seconds(*ended_us),
            seconds(*began_us)
        ),
        /// A dependency of the `kind` `ww`, `wr`, `rw` or `process`. `micro_ops` are the positions in both transactions
        /// that show it: in `key`, `next` followed `value`. The checker supplies the words.
        Dependency {
            before: Transaction,
            after: Transaction,
            kind: &'static str,
            key: Option<String>,
            value: Option<String>,
            next: Option<String>,
            micro_ops: [Option<usize>; 2],
            #[serde(skip)] words: String,
        } => format!("{before} comes before {after}: {words}."),
        /// The transactions `T1` to `T<length>` form a cycle.
        Cycle { length: usize } => format!("{}.", cycle_in_words(*length)),
        /// A line in which the checker describes an anomaly. The first line has the `transactions` involved.
        CheckerLine { transactions: Vec<QuotedOp>, #[serde(skip)] words: String } => words,
        /// The first elements in which the lists of `T1` and `T2` differ.
        Fork { elements: [String; 2] } =>
            format!("They differ where T1 has {} and T2 has {}.", elements[0], elements[1]),
    }
}

/// Why a write should not have replaced the previous value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "type", rename_all = "kebab-case")]
#[allow(missing_docs, reason = "the comment of a variant describes its fields")]
pub enum WriteFault {
    /// It was a cas `from` another value.
    StaleSwap { from: String },
    /// The last `reply` to a read of its node had another `value`, or none.
    LostUpdate { value: Option<String>, reply: MessageAt },
    /// Its node had received nothing from clients since the message `init`.
    InitRace { init: u64 },
    /// It lowered a counter, possibly after a `restart` of its node.
    Fall { restart: Option<Outage> },
}

impl WriteFault {
    fn in_words(&self, node: &str) -> String {
        match self {
            Self::StaleSwap { from } => format!("its cas from {from} succeeded"),
            Self::LostUpdate { value: Some(value), reply } => format!("{node} had read {value} {reply}"),
            Self::LostUpdate { value: None, reply } => format!("{node} had found no such key {reply}"),
            Self::InitRace { init } => format!("{node} had been asked nothing since init (message {init})"),
            Self::Fall { restart: None } => "the number fell".to_owned(),
            Self::Fall { restart: Some(restart) } => {
                format!("the number fell; {}, and had not read it since", restart.in_words())
            }
        }
    }
}

/// `T1 before T2 before T1, so no order explains them`
pub(super) fn cycle_in_words(length: usize) -> String {
    let names: Vec<_> = (1..=length).chain([1]).map(|number| format!("T{number}")).collect();
    format!("{}, so no order explains them", names.join(" before "))
}

/// A quotient with one decimal.
fn quotient(count: usize, of: usize) -> String {
    let tenths = (10 * count + of / 2) / of.max(1);
    format!("{}.{}", tenths / 10, tenths % 10)
}
