//! Discounts the replies of nodes that were killed later.
//!
//! Nodes on the replicated log keep it in memory: an operation that only a killed node had is lost, though it was
//! acknowledged or read there. So a completion by a node that is killed later becomes indeterminate (`:info`), which
//! every checker handles. Replies of a node that was never killed afterwards are kept.
//!
//! The order of the values of a register can be lost in the same way: a process whose node is restarted may see a key
//! revert to what the other nodes have. Since Maelstrom does not infer such orders, only the extended checks of
//! transactions use the discounted history.

use std::collections::BTreeMap;

use crate::edn::Value;
use crate::history::{History, Op, OpKind, Process};
use crate::nemesis::{Fault, Turn};
use crate::runner::TestConfig;

/// The nodes of a test and the number of client threads, which together say where an operation went.
#[derive(Debug, Clone, Copy)]
pub struct Layout<'a> {
    /// The names of the nodes.
    pub nodes: &'a [String],
    /// The number of client threads.
    pub concurrency: usize,
}

impl<'a> Layout<'a> {
    pub(super) fn of(config: &'a TestConfig) -> Self {
        Self { nodes: &config.nodes, concurrency: config.concurrency }
    }

    /// The index of the node that an operation went to; `None` for an operation of the nemesis.
    pub(super) fn node_of(self, op: &Op) -> Option<usize> {
        let Process::Client(process) = op.process else { return None };
        let thread = usize::try_from(process).ok()? % self.concurrency;
        Some(thread % self.nodes.len())
    }
}

/// Whether the nemesis killed any node.
pub(super) fn has_kills(history: &History) -> bool {
    history.ops().iter().any(|op| victims(op).next().is_some())
}

/// The history in which successful operations on nodes that were killed later are indeterminate.
pub(super) fn discounted(history: &History, layout: Layout<'_>) -> History {
    let killed = last_kills(history);
    let discount = |(position, op): (usize, &Op)| {
        let is_killed = layout
            .node_of(op)
            .is_some_and(|node| killed.get(layout.nodes[node].as_str()).is_some_and(|last| position < *last));
        match history.partner(position).map(|partner| &history.ops()[partner]) {
            Some(invocation) if is_killed && op.kind == OpKind::Ok => Op {
                kind: OpKind::Info,
                value: invocation.value.clone(),
                error: Some(Value::keyword("killed-later")),
                ..op.clone()
            },
            Some(_) | None => op.clone(),
        }
    };
    history.ops().iter().enumerate().map(discount).collect()
}

/// For each position of the history, how many nodes have lost their memory, and whether any node remembers a write. A
/// killed node has its memory back once it has answered a request that it got after its restart.
fn memories(history: &History, layout: Layout<'_>) -> impl Iterator<Item = (usize, bool)> {
    let (mut has_answered, mut last_kill) = (vec![false; layout.nodes.len()], vec![None; layout.nodes.len()]);
    history.ops().iter().enumerate().map(move |(position, op)| {
        let begun = history.partner(position);
        if let Some(node) = layout.node_of(op).filter(|node| op.kind == OpKind::Ok && begun >= last_kill[*node]) {
            has_answered[node] = true;
        }
        for node in victims(op).filter_map(|name| layout.nodes.iter().position(|node| node == name)) {
            (has_answered[node], last_kill[node]) = (false, Some(position));
        }
        let forgetful =
            last_kill.iter().zip(&has_answered).filter(|(kill, has_answered)| kill.is_some() && !**has_answered);
        (forgetful.count(), has_answered.contains(&true))
    })
}

/// Whether half of the nodes or more were without their memory at the same time. No quorum is then certain to know
/// every acknowledged write, so a strongly consistent cluster that stops for good is right to do so.
pub(super) fn loses_its_quorum(history: &History, layout: Layout<'_>) -> bool {
    memories(history, layout).any(|(forgetful, _)| 2 * forgetful >= layout.nodes.len())
}

/// The history up to the moment when no node is left that remembers anything.
pub(super) fn until_all_is_lost(history: &History, layout: Layout<'_>) -> History {
    let mut knew = false;
    let all_lost = memories(history, layout).position(|(_, knows)| std::mem::replace(&mut knew, knows) && !knows);
    let end = all_lost.unwrap_or(history.ops().len());
    let cut = |(position, op): (usize, &Op)| {
        let begun = history.partner(position).map_or(position, |partner| partner.min(position));
        let is_late = position >= end && op.is_client();
        let lost = Op { kind: OpKind::Info, value: history.ops()[begun].value.clone(), error: None, ..op.clone() };
        if is_late { (begun < end).then_some(lost) } else { Some(op.clone()) }
    };
    history.ops().iter().enumerate().filter_map(cut).collect()
}

/// The nodes that an operation of the nemesis has killed.
fn victims(op: &Op) -> impl Iterator<Item = &str> {
    let is_kill = op.process == Process::Nemesis && Turn::of(&op.f) == Some(Turn::Begins(Fault::Kill));
    let nodes = op.value.entries().filter(|_| is_kill).unwrap_or_default();
    nodes.iter().filter_map(|(node, outcome)| node.as_str().filter(|_| outcome.as_keyword() == Some("killed")))
}

/// The position in the history at which each killed node was last killed.
fn last_kills(history: &History) -> BTreeMap<&str, usize> {
    let mut last = BTreeMap::new();
    for (position, op) in history.ops().iter().enumerate() {
        last.extend(victims(op).map(|node| (node, position)));
    }
    last
}

#[cfg(test)]
mod tests {
    use super::*;
    use OpKind::{Info, Invoke, Ok};

    use crate::check::txn::check_register;
    use crate::check::{Budget, CheckReport as _, Verdict};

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
        let options = TestConfig { nodes: TestConfig::numbered(2), ..TestConfig::default() };
        let discounted = discounted(&history, Layout::of(&options));
        let kinds: Vec<_> = discounted.ops().iter().map(|op| op.kind).collect();
        assert_eq!(kinds, [Invoke, Ok, Invoke, Info, Info, Info, Invoke, Ok]);
        assert!(discounted.ops()[3].value.is_nil());
    }

    #[test]
    fn the_order_in_which_a_killed_node_saw_values_is_discounted() {
        // n1 lost its 2 of key 5, so that its process then read the 1 of n0; its 2 of key 6 had been replicated.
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
        let options = TestConfig { nodes: TestConfig::numbered(2), concurrency: 4, ..TestConfig::default() };
        let extended = |history: &History| {
            let result = check_register(history, &["read-uncommitted".to_owned()], &Budget::Steps).expect("judged");
            result.extended_verdict()
        };
        assert_eq!(extended(&history), Some(Verdict::False), "a process that saw 2 sees 1 again: G0");
        assert_eq!(extended(&discounted(&history, Layout::of(&options))), Some(Verdict::True));
    }
}
