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
use gossip_gloomers_runtime::time::Duration;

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

/// The kill of a node.
struct RecordedKill {
    node: String,
    /// The position of the kill in the history.
    position: usize,
}

/// The state that a node holds, as far as the history shows.
#[derive(Clone, Copy, PartialEq, Eq)]
enum HeldState {
    /// The node has neither completed a request nor been killed.
    Initial,
    /// The node has completed a request that it received after its last start.
    Present,
    /// The node was killed at this position of the history, and has completed no later request.
    Lost { killed_at: usize },
}

/// Returns whether the nemesis killed any node.
pub(super) fn has_kills(history: &History) -> bool {
    !kills(history).is_empty()
}

/// Returns a copy of the history in which successful operations on nodes that were later killed are indeterminate.
pub(super) fn discounted(history: &History, layout: Layout<'_>) -> History {
    // The kills are in order, so the map keeps the last one of each node.
    let last_kills: BTreeMap<_, _> = kills(history).into_iter().map(|kill| (kill.node, kill.position)).collect();

    let mut ops = Vec::with_capacity(history.ops().len());
    for (position, op) in history.ops().iter().enumerate() {
        if op.kind == OpKind::Ok
            && let Some(node) = layout.node_of(op)
            && let Some(&killed_at) = last_kills.get(&layout.nodes[node])
            && let Some(invoked_at) = history.partner(position)
            && invoked_at < killed_at
        {
            let error = Some(Value::keyword("killed-later"));
            ops.push(Op { error, ..indeterminate(op, &history.ops()[invoked_at]) });
        } else {
            ops.push(op.clone());
        }
    }
    History::from_iter(ops)
}

/// Returns a completion without its result.
fn indeterminate(completion: &Op, invocation: &Op) -> Op {
    Op { kind: OpKind::Info, value: invocation.value.clone(), error: None, ..completion.clone() }
}

/// Returns whether a successful operation, invoked at this position, shows that its node holds state. One that began
/// before the node's kill does not, because the reply may have been sent before the kill too.
fn proves_state(invoked_at: Option<usize>, previous: HeldState) -> bool {
    match previous {
        HeldState::Initial | HeldState::Present => true,
        HeldState::Lost { killed_at } => invoked_at.is_some_and(|position| position >= killed_at),
    }
}

/// Follows the state of each node through the history, and calls `condition` after each entry. Returns the first
/// position at which the condition holds.
fn first_position_where(
    history: &History,
    layout: Layout<'_>,
    mut condition: impl FnMut(&[HeldState]) -> bool,
) -> Option<usize> {
    let mut states = vec![HeldState::Initial; layout.nodes.len()];
    let mut pending_kills = kills(history).into_iter().peekable();
    for (position, op) in history.ops().iter().enumerate() {
        if op.kind == OpKind::Ok
            && let Some(node) = layout.node_of(op)
            && proves_state(history.partner(position), states[node])
        {
            states[node] = HeldState::Present;
        }

        while let Some(kill) = pending_kills.next_if(|kill| kill.position <= position) {
            if let Some(node) = layout.nodes.iter().position(|name| *name == kill.node) {
                states[node] = HeldState::Lost { killed_at: position };
            }
        }

        if condition(&states) {
            return Some(position);
        }
    }
    None
}

/// Returns the first time at which at least half of the nodes had lost their state. No quorum is then guaranteed to
/// hold every acknowledged write, so a strongly consistent cluster is right to stop permanently.
pub(super) fn quorum_loss(history: &History, layout: Layout<'_>) -> Option<Duration> {
    let lost_at = first_position_where(history, layout, |states| {
        let lost = states.iter().filter(|state| matches!(state, HeldState::Lost { .. })).count();
        2 * lost >= states.len()
    })?;
    Some(Duration::from_nanos(history.ops()[lost_at].time.unsigned_abs()))
}

/// Ends the clients' operations at the point where the last node that held any state has lost it. Operations that are
/// open at that point become indeterminate. The entries of the nemesis are all kept.
pub(super) fn until_total_state_loss(history: &History, layout: Layout<'_>) -> History {
    let end = total_state_loss(history, layout).unwrap_or(history.ops().len());
    let mut ops = Vec::with_capacity(history.ops().len());
    for (position, op) in history.ops().iter().enumerate() {
        if position < end || !op.is_client() {
            ops.push(op.clone());
        } else if let Some(invoked_at) = history.partner(position)
            && invoked_at < end
        {
            ops.push(indeterminate(op, &history.ops()[invoked_at]));
        }
    }
    History::from_iter(ops)
}

/// Returns the first position at which no node holds any state, although one did before.
fn total_state_loss(history: &History, layout: Layout<'_>) -> Option<usize> {
    let mut ever_had_state = false;
    first_position_where(history, layout, |states| {
        let has_state = states.contains(&HeldState::Present);
        ever_had_state |= has_state;
        ever_had_state && !has_state
    })
}

/// Returns each kill of a node with its position in the history, in order. An exit after a disk error counts as a kill.
fn kills(history: &History) -> Vec<RecordedKill> {
    let spans = FaultSpans::of(history);
    let kills = spans.all().iter().filter(|span| span.is_kill && span.kind != SpanKind::Injected(Fault::ClientKill));
    kills.filter_map(|span| Some(RecordedKill { node: span.host.clone()?, position: span.start.position })).collect()
}

#[cfg(test)]
mod tests {
    use OpKind::{Info, Invoke, Ok};
    use gossip_gloomers_checker::check::txn::check_register;
    use gossip_gloomers_checker::check::{CheckReport as _, CheckerOptions, Verdict};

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
        assert_eq!([2, 3].map(|count| quorum_loss(&history, layout(count))), [Some(Duration::from_nanos(4)), None]);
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
            let options =
                CheckerOptions { consistency_models: vec!["read-uncommitted".to_owned()], ..CheckerOptions::default() };
            check_register(history, &options).expect("judged").extended_verdict()
        };
        assert_eq!(extended(&history), Some(Verdict::False), "reading 1 after 2 is a G0 anomaly");
        assert_eq!(extended(&discounted(&history, Layout::of(&options))), Some(Verdict::True));
    }
}
