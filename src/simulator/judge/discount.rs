//! Discounts the replies of nodes that were later killed, by treating those replies as indeterminate.
//!
//! Nodes keep the replicated log in memory, so an operation that was stored only on a killed node is lost, even if that
//! node acknowledged it or returned it in a read. A completion from a node that is later killed therefore becomes
//! indeterminate (`:info`), which every checker handles. Only operations that began after the node was last killed are
//! kept, because a reply that arrives after a kill may have been sent before it.
//!
//! The order of a register's values can be lost in the same way: after its node restarts, a process may see a key
//! revert to the value that the other nodes have. Maelstrom does not infer such orders, so for transactions only the
//! extended checks use the discounted history.

use std::collections::BTreeMap;

use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::history::{History, Op, OpKind, Process};

use crate::nemesis::{Fault, FaultSpans, SpanKind};
use crate::runner::TestConfig;

/// The nodes and the number of client threads, which together determine the node that an operation was sent to.
#[derive(Debug, Clone, Copy)]
pub struct Layout<'a> {
    /// The names of the nodes.
    pub nodes: &'a [String],
    /// The number of client threads.
    pub concurrency: usize,
}

impl<'a> Layout<'a> {
    /// Returns the layout of a test.
    pub fn of(config: &'a TestConfig) -> Self {
        Self { nodes: &config.nodes, concurrency: config.concurrency }
    }

    /// Returns the index of the node that an operation was sent to, or `None` for a nemesis operation.
    pub fn node_of(self, op: &Op) -> Option<usize> {
        let Process::Client(process) = op.process else { return None };
        let thread = usize::try_from(process).ok()? % self.concurrency;
        Some(thread % self.nodes.len())
    }
}

/// Returns whether the nemesis killed any node.
pub(super) fn has_kills(history: &History) -> bool {
    !kills(history).is_empty()
}

/// Returns a copy of the history in which successful operations on nodes that were later killed are indeterminate.
pub(super) fn discounted(history: &History, layout: Layout<'_>) -> History {
    let killed: BTreeMap<_, _> = kills(history).into_iter().collect();
    let discount = |(position, op): (usize, &Op)| {
        let last_kill = layout.node_of(op).and_then(|node| killed.get(layout.nodes[node].as_str()));
        match history.partner(position) {
            Some(invocation) if op.kind == OpKind::Ok && last_kill.is_some_and(|last| invocation < *last) => Op {
                kind: OpKind::Info,
                value: history.ops()[invocation].value.clone(),
                error: Some(Value::keyword("killed-later")),
                ..op.clone()
            },
            Some(_) | None => op.clone(),
        }
    };
    history.ops().iter().enumerate().map(discount).collect()
}

/// Yields, for each position in the history, the number of nodes that have lost their state and whether any node still
/// holds a write. A killed node counts as recovered once it has completed a request that it received after its restart.
fn state_loss(history: &History, layout: Layout<'_>) -> impl Iterator<Item = (usize, bool)> {
    let (mut has_replied, mut last_kill) = (vec![false; layout.nodes.len()], vec![None; layout.nodes.len()]);
    let mut kills = kills(history).into_iter().peekable();
    history.ops().iter().enumerate().map(move |(position, op)| {
        let invocation = history.partner(position);
        if let Some(node) = layout.node_of(op).filter(|node| op.kind == OpKind::Ok && invocation >= last_kill[*node]) {
            has_replied[node] = true;
        }
        let victims = std::iter::from_fn(|| kills.next_if(|(_, killed_at)| *killed_at <= position));
        for node in victims.filter_map(|(name, _)| layout.nodes.iter().position(|node| *node == name)) {
            (has_replied[node], last_kill[node]) = (false, Some(position));
        }
        let without_state =
            last_kill.iter().zip(&has_replied).filter(|(kill, has_replied)| kill.is_some() && !**has_replied);
        (without_state.count(), has_replied.contains(&true))
    })
}

/// Returns whether at least half of the nodes had lost their state at the same time. No quorum is then guaranteed to
/// hold every acknowledged write, so a strongly consistent cluster is right to stop permanently.
pub(super) fn loses_quorum(history: &History, layout: Layout<'_>) -> bool {
    state_loss(history, layout).any(|(without_state, _)| 2 * without_state >= layout.nodes.len())
}

/// Truncates the history at the point where every node has lost its state.
pub(super) fn until_total_state_loss(history: &History, layout: Layout<'_>) -> History {
    let mut had_state = false;
    let all_lost = state_loss(history, layout)
        .position(|(_, has_state)| std::mem::replace(&mut had_state, has_state) && !has_state);
    let end = all_lost.unwrap_or(history.ops().len());
    let truncate = |(position, op): (usize, &Op)| {
        let invocation = history.partner(position).map_or(position, |partner| partner.min(position));
        let is_late = position >= end && op.is_client();
        let lost = Op { kind: OpKind::Info, value: history.ops()[invocation].value.clone(), error: None, ..op.clone() };
        if is_late { (invocation < end).then_some(lost) } else { Some(op.clone()) }
    };
    history.ops().iter().enumerate().filter_map(truncate).collect()
}

/// Returns each kill of a node with its position in the history, in order. An exit after a disk error counts as a kill.
fn kills(history: &History) -> Vec<(String, usize)> {
    let spans = FaultSpans::of(history);
    let kills = spans.all().iter().filter(|span| span.is_kill && span.kind != SpanKind::Injected(Fault::ClientKill));
    kills.filter_map(|span| Some((span.host.clone()?, span.start.position))).collect()
}

#[cfg(test)]
mod tests {
    use OpKind::{Info, Invoke, Ok};
    use gossip_gloomers_checker::check::txn::check_register;
    use gossip_gloomers_checker::check::{CheckReport as _, SearchBudget, Verdict};

    use super::*;

    #[test]
    fn replies_of_a_node_before_its_last_kill_are_indeterminate() {
        let history: History = "
            {:index 0, :time 1, :type :invoke, :process 0, :f :broadcast, :value 7}
            {:index 1, :time 2, :type :ok, :process 0, :f :broadcast, :value 7}
            {:index 2, :time 3, :type :invoke, :process 3, :f :read, :value nil}
            {:index 3, :time 4, :type :ok, :process 3, :f :read, :value [7]}
            {:index 4, :time 5, :type :info, :process :nemesis, :f :kill, :value :one}
            {:index 5, :time 5, :type :info, :process :nemesis, :f :kill, :value {\"n1\" :killed, \"n0\" :not-running}}
            {:index 6, :time 6, :type :invoke, :process 1, :f :read, :value nil}
            {:index 7, :time 7, :type :ok, :process 1, :f :read, :value []}"
            .parse()
            .expect("a history");
        let options = TestConfig { nodes: TestConfig::numbered_nodes(2), ..TestConfig::default() };
        let discounted = discounted(&history, Layout::of(&options));
        let kinds: Vec<_> = discounted.ops().iter().map(|op| op.kind).collect();
        assert_eq!(kinds, [Invoke, Ok, Invoke, Info, Info, Info, Invoke, Ok]);
        assert!(discounted.ops()[3].value.is_nil());
    }

    #[test]
    fn a_reply_that_was_in_flight_when_its_node_was_killed_is_indeterminate() {
        let history: History = "
            {:index 0, :time 1, :type :invoke, :process 0, :f :add, :value 7}
            {:index 1, :time 2, :type :info, :process :nemesis, :f :kill, :value {\"n0\" :killed}}
            {:index 2, :time 3, :type :ok, :process 0, :f :add, :value 7}"
            .parse()
            .expect("a history");
        let options = TestConfig { nodes: TestConfig::numbered_nodes(2), ..TestConfig::default() };
        assert_eq!(discounted(&history, Layout::of(&options)).ops()[2].kind, Info);
    }

    #[test]
    fn the_history_ends_once_no_node_has_its_state() {
        let history: History = "
            {:index 0, :time 1, :type :invoke, :process 0, :f :write, :value [0 7]}
            {:index 1, :time 2, :type :ok, :process 0, :f :write, :value [0 7]}
            {:index 2, :time 3, :type :invoke, :process 0, :f :read, :value [0 nil]}
            {:index 3, :time 4, :type :info, :process :nemesis, :f :kill, :value {\"n0\" :killed}}
            {:index 4, :time 5, :type :ok, :process 0, :f :read, :value [0 7]}
            {:index 5, :time 6, :type :invoke, :process 0, :f :read, :value [0 nil]}
            {:index 6, :time 7, :type :ok, :process 0, :f :read, :value [0 nil]}"
            .parse()
            .expect("a history");
        let nodes = TestConfig::numbered_nodes(3);
        let layout = |count| Layout { nodes: &nodes[..count], concurrency: count };
        let truncated = until_total_state_loss(&history, layout(1));
        let kinds: Vec<_> = truncated.ops().iter().map(|op| op.kind).collect();
        assert_eq!(kinds, [Invoke, Ok, Invoke, Info, Info]);
        assert_eq!(truncated.ops()[4].value, history.ops()[2].value);
        assert!(loses_quorum(&history, layout(2)) && !loses_quorum(&history, layout(3)));
    }

    #[test]
    fn the_order_in_which_a_killed_node_saw_values_is_discounted() {
        // n1 lost its write of 2 to key 5, so its process then read n0's value 1. Its write to key 6 had been
        // replicated.
        let lines = [
            "0 :invoke [[:w 5 1] [:w 6 1]]",
            "0 :ok [[:w 5 1] [:w 6 1]]",
            "1 :invoke [[:w 5 2] [:w 6 2]]",
            "1 :ok [[:w 5 2] [:w 6 2]]",
            "2 :invoke [[:r 6 nil]]",
            "2 :ok [[:r 6 1]]",
            "2 :invoke [[:r 6 nil]]",
            "2 :ok [[:r 6 2]]",
            "kill",
            "1 :invoke [[:r 5 nil]]",
            "1 :ok [[:r 5 1]]",
        ];
        let line = |(index, line): (usize, &&str)| {
            let op = match line.splitn(3, ' ').collect::<Vec<_>>()[..] {
                [process, kind, value] => format!(":type {kind}, :process {process}, :f :txn, :value {value}"),
                _ => ":type :info, :process :nemesis, :f :kill, :value {\"n1\" :killed}".to_owned(),
            };
            format!("{{:index {index}, :time {index}, {op}}}\n")
        };
        let history: History = lines.iter().enumerate().map(line).collect::<String>().parse().expect("a history");
        let options = TestConfig { nodes: TestConfig::numbered_nodes(2), concurrency: 4, ..TestConfig::default() };
        let extended = |history: &History| {
            let result =
                check_register(history, &["read-uncommitted".to_owned()], &SearchBudget::Steps).expect("judged");
            result.extended_verdict()
        };
        assert_eq!(extended(&history), Some(Verdict::False), "reading 1 after 2 is a G0 anomaly");
        assert_eq!(extended(&discounted(&history, Layout::of(&options))), Some(Verdict::True));
    }
}
