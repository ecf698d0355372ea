//! Checks that each node stores its writes and replicates them, as challenges 5 and 6 require.
//!
//! Maelstrom accepts a transaction that reads nothing, because it could precede every write. It also accepts nodes that
//! each keep a log of their own, as long as their offsets differ.

mod accesses;

use std::collections::BTreeMap;

use gossip_gloomers_checker::history::{History, Op, OpKind};
use gossip_gloomers_checker::quote::truncate_chars;
use gossip_gloomers_runtime::time::Duration;

use super::check_outcome::{NOTHING_REPLICATED, NOTHING_STORED, violation};
use super::{Check, CheckOutcome, Layout};
use crate::runner::{Convergence, FinalRegister, Outcome, RequestLog, RequestResult, TestConfig};
use crate::workload::{Data, is_final_poll};
use accesses::{Version, polled_log, read_count, read_versions, written_versions};

/// The minimum number of reads needed to conclude that a write would have been read. A register is written 16 times
/// before it is retired, so only one read in 17 precedes the first write.
const MIN_READS: usize = 100;

/// A node must have had this long without a fault before it fails for replicating nothing, unless no message was sent.
const MIN_TIME_TO_REPLICATE: Duration = Duration::from_secs(4);

/// The maximum number of characters that are quoted from a poll's result.
const MAX_QUOTE: usize = 40;

/// Returns the `Replication` check of a test with logs or registers.
pub(super) fn check(outcome: &Outcome, config: &TestConfig) -> CheckOutcome {
    let mut spread = WriteSpread::of(&outcome.history, Layout::of(config));
    let data = config.workload.descriptor().data;
    // A correct node may show a write only after the history has ended.
    spread.add_final_registers(&outcome.extended.final_registers);
    // Maelstrom's own checker reports the messages of a log that no poll returned.
    if data == Data::Versions && spread.stores_nothing() {
        return failure(NOTHING_STORED, spread.describe_lack_of_storage());
    }

    // The count of messages ends with the history, but a replicated write proves a later message.
    let has_sent_messages = outcome.counts.servers.send > 0 || spread.has_replication();
    let mut result = CheckOutcome::of(Check::Replication, &[], &[]);
    for (node, name) in config.nodes.iter().enumerate() {
        let Some(example) = spread.missing_write(node, data, &outcome.extended.final_registers) else {
            continue;
        };
        // Nodes that sent messages may have tried to replicate, so they fail only after enough reads and enough time.
        if has_sent_messages && !spread.has_enough_reads_for(node) {
            continue;
        }

        let finding = describe_lack_of_replication(name, outcome);
        if !has_sent_messages || had_time_to_replicate(&outcome.requests, node) {
            let why = format!("{finding}, although the challenge requires replication. {example}");
            return failure(NOTHING_REPLICATED, why);
        }
        let why = format!(
            "{finding}, but that node had little time without a fault; try another seed, or raise --time-limit"
        );
        result = CheckOutcome::unknown(Check::Replication, "not-checked", why);
    }
    result
}

/// Says that the writes of a node were seen on no other node. If the replicas are equal, those writes may have been
/// replicated and have lost against other writes.
fn describe_lack_of_replication(node: &str, outcome: &Outcome) -> String {
    if outcome.extended.convergence == Some(Convergence::Equal) {
        format!("no other node ever returned a write of {node}")
    } else {
        format!("no value was replicated from {node}")
    }
}

fn failure(anomaly: &'static str, why: String) -> CheckOutcome {
    CheckOutcome::of(Check::Replication, &[violation(anomaly, why)], &["history.txt"])
}

/// Returns whether, after some write on `node`, the main phase went on for [`MIN_TIME_TO_REPLICATE`] without a fault.
fn had_time_to_replicate(log: &RequestLog, node: usize) -> bool {
    let main_phase = &log.requests[..log.main_phase];
    let Some(last) = main_phase.last() else { return false };
    let mut writes =
        main_phase.iter().filter(|it| it.node == Some(node) && it.is_write && it.result == RequestResult::Success);
    writes.any(|write| {
        let deadline = write.sent + MIN_TIME_TO_REPLICATE;
        deadline <= last.ended && log.fault_free.covers(write.sent..deadline, Duration::ZERO)
    })
}

/// The largest scope in which any write of a node was seen.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Reach {
    /// Only the writing transaction has read its writes, if any has.
    #[default]
    Transaction,
    Node,
    Cluster,
}

/// The reads on one node, and the fate of its writes.
#[derive(Debug, Clone, Copy, Default)]
struct NodeSummary {
    read_count: usize,
    reach: Reach,
}

/// A successful operation.
#[derive(Clone, Copy)]
struct Success<'a> {
    node: usize,
    invocation: &'a Op,
    completion: &'a Op,
}

/// How far the writes of each node have spread.
struct WriteSpread<'a> {
    layout: Layout<'a>,
    /// The successful operations, in the order of their invocations.
    successes: Vec<Success<'a>>,
    /// The invocation that wrote each version, whatever its outcome.
    writers: BTreeMap<Version, &'a Op>,
    nodes: Vec<NodeSummary>,
}

impl<'a> WriteSpread<'a> {
    /// Follows each write to the reads that returned it.
    fn of(history: &'a History, layout: Layout<'a>) -> Self {
        let nodes = vec![NodeSummary::default(); layout.nodes.len()];
        let mut spread = Self { layout, successes: Vec::new(), writers: BTreeMap::new(), nodes };
        for (invocation, completion) in history.pairs() {
            spread.writers.extend(written_versions(invocation).map(|version| (version, invocation)));
            if let Some(node) = layout.node_of(invocation)
                && let Some(completion) = completion.filter(|op| op.kind == OpKind::Ok)
            {
                spread.successes.push(Success { node, invocation, completion });
            }
        }

        for Success { node, invocation, completion } in spread.successes.clone() {
            spread.nodes[node].read_count += read_count(invocation);
            for version in read_versions(completion) {
                let is_own_write = spread.writers.get(&version).is_some_and(|it| it.index == invocation.index);
                if !is_own_write {
                    spread.add_sighting(version, node);
                }
            }
        }
        spread
    }

    /// Counts the values that the nodes had after the test as read.
    fn add_final_registers(&mut self, registers: &[FinalRegister]) {
        for &FinalRegister { node, key, value } in registers {
            if let Some(value) = value {
                self.add_sighting(Version { key, value }, node);
            }
        }
    }

    /// Records that a version was read on `reader`, outside the transaction that wrote it.
    fn add_sighting(&mut self, version: Version, reader: usize) {
        let Some(writer) = self.writers.get(&version).and_then(|op| self.layout.node_of(op)) else { return };
        let scope = if writer == reader { Reach::Node } else { Reach::Cluster };
        self.nodes[writer].reach = self.nodes[writer].reach.max(scope);
    }

    /// Returns whether any write has reached another node.
    fn has_replication(&self) -> bool {
        self.nodes.iter().any(|node| node.reach == Reach::Cluster)
    }

    fn total_reads(&self) -> usize {
        self.nodes.iter().map(|node| node.read_count).sum()
    }

    /// Returns whether there were enough reads, and none of them returned the write of another transaction.
    fn stores_nothing(&self) -> bool {
        self.total_reads() >= MIN_READS && self.nodes.iter().all(|node| node.reach == Reach::Transaction)
    }

    /// Returns whether there were enough reads to show that the writes of `node` reach no other node. If no node's
    /// writes do, every read is a part of the evidence.
    fn has_enough_reads_for(&self, node: usize) -> bool {
        let irrelevant_reads = if self.has_replication() { self.nodes[node].read_count } else { 0 };
        self.total_reads() - irrelevant_reads >= MIN_READS
    }

    /// Returns the writes that a node has acknowledged, each with its completion.
    fn acknowledged_by(&self, node: usize) -> impl Iterator<Item = (Version, &'a Op)> {
        let on_node = self.successes.iter().filter(move |it| it.node == node);
        on_node.flat_map(|it| written_versions(it.invocation).map(|version| (version, it.completion)))
    }

    /// Says that no write was read, with a read that missed an earlier write on its own node, if there is one.
    fn describe_lack_of_storage(&self) -> String {
        let finding = "no write was ever read, although the challenge requires a read to return the current value";
        let mut first_writes: BTreeMap<(usize, i64), &Op> = BTreeMap::new();
        for &Success { node, invocation, completion } in &self.successes {
            for key in accesses::keys_read_as_null(completion) {
                if let Some(write) = first_writes.get(&(node, key))
                    && write.index < invocation.index
                {
                    let name = &self.layout.nodes[node];
                    return format!(
                        "{finding}. {name} acknowledged a write to key {key} (operation {}), and then returned null \
                         for that key (operation {})",
                        write.index, completion.index
                    );
                }
            }
            for Version { key, .. } in written_versions(invocation) {
                first_writes.entry((node, key)).or_insert(completion);
            }
        }
        finding.to_owned()
    }

    /// Describes a reply of another node that lacks a write of `node`. Returns `None` if there is no such reply, or if
    /// any write of `node` has reached another node.
    fn missing_write(&self, node: usize, data: Data, registers: &[FinalRegister]) -> Option<String> {
        if self.nodes[node].reach == Reach::Cluster {
            return None;
        }
        if data == Data::Logs { self.missing_message(node) } else { self.missing_value(node, registers) }
    }

    /// Describes the first message that `node` acknowledged, and a final poll on another node, which lacks it.
    fn missing_message(&self, node: usize) -> Option<String> {
        let (Version { key, value }, send) = self.acknowledged_by(node).next()?;
        let poll = self.successes.iter().find(|it| it.node != node && is_final_poll(it.invocation))?;

        let [sender, reader] = [node, poll.node].map(|index| &self.layout.nodes[index]);
        let result = match polled_log(poll.completion, key) {
            Some(entries) => truncate_chars(&entries.to_json(), MAX_QUOTE),
            None => "nothing".to_owned(),
        };
        Some(format!(
            "{sender} acknowledged value {value} for log {key} (operation {}), but a final poll on {reader} returned \
             {result} for that log (operation {})",
            send.index, poll.completion.index
        ))
    }

    /// Describes a write of `node` that another node lacked after the test.
    ///
    /// Replicated writes may all have lost against the writes of other nodes. A write therefore counts only if `node`
    /// itself still has it, or if `node` stores none of its writes.
    fn missing_value(&self, node: usize, registers: &[FinalRegister]) -> Option<String> {
        let NodeSummary { read_count, reach } = self.nodes[node];
        let stores_nothing = reach == Reach::Transaction && read_count >= MIN_READS;
        let (own, others): (Vec<&FinalRegister>, Vec<_>) = registers.iter().partition(|it| it.node == node);
        let kept_values: BTreeMap<_, _> = own.iter().map(|it| (it.key, it.value)).collect();
        let other_registers: BTreeMap<_, _> = others.iter().map(|it| (it.key, *it)).collect();

        let mut examples = Vec::new();
        for (version, write) in self.acknowledged_by(node) {
            let is_kept = kept_values.get(&version.key) == Some(&Some(version.value));
            if let Some(other) = other_registers.get(&version.key)
                && (is_kept || stores_nothing)
            {
                examples.push((version, write, *other));
            }
        }

        // A key without any value is the clearest example.
        let (Version { key, value }, write, other) = examples.into_iter().min_by_key(|(.., it)| it.value.is_some())?;
        let [writer, reader] = [node, other.node].map(|index| &self.layout.nodes[index]);
        let result = other.value.map_or_else(|| "null".to_owned(), |value| value.to_string());
        Some(format!(
            "{writer} acknowledged value {value} for key {key} (operation {}), but {reader} returned {result} for that \
             key after the test",
            write.index
        ))
    }
}

#[cfg(test)]
mod tests;
