//! The operations of clients, and the searches of the history.

use std::collections::HashMap;
use std::ops::RangeInclusive;

use gossip_gloomers_checker::history::{History, Op, OpKind};

use super::Evidence;
use super::times::OpTime as _;

/// One operation of a client, which has one or two entries in the history.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ClientOp<'a> {
    pub(crate) invocation: &'a Op,
    /// `None` if the operation was still open when the test ended.
    pub(crate) completion: Option<&'a Op>,
}

impl<'a> ClientOp<'a> {
    /// Returns the operations of a history, in the order of their invocations.
    pub(crate) fn all_in(history: &'a History) -> impl Iterator<Item = Self> {
        history.pairs().map(|(invocation, completion)| Self { invocation, completion })
    }

    /// Returns the operation whose invocation is at this position in the history.
    pub(crate) fn at_position(history: &'a History, position: usize) -> Self {
        let entries = history.ops();
        Self { invocation: &entries[position], completion: history.partner(position).map(|it| &entries[it]) }
    }

    /// Returns the operation's function, such as `read`.
    pub(crate) fn name(self) -> &'a str {
        &self.invocation.f
    }

    /// Returns the completion if the operation succeeded.
    pub(crate) fn success(self) -> Option<&'a Op> {
        self.completion.filter(|it| it.kind == OpKind::Ok)
    }

    pub(crate) fn has_succeeded(self) -> bool {
        self.success().is_some()
    }

    /// Returns whether the operation failed definitely. An unknown outcome does not count.
    pub(crate) fn has_failed(self) -> bool {
        self.completion.is_some_and(|it| it.kind == OpKind::Fail)
    }

    /// Returns the invocation, followed by the completion if there is one.
    pub(crate) fn entries(self) -> impl Iterator<Item = &'a Op> {
        std::iter::once(self.invocation).chain(self.completion)
    }

    /// Returns the completion, or the invocation of an open operation.
    pub(crate) fn last_entry(self) -> &'a Op {
        self.completion.unwrap_or(self.invocation)
    }

    pub(crate) fn start_us(self) -> i64 {
        self.invocation.time_us()
    }

    /// Returns the time of the completion, or `i64::MAX` for an open operation.
    pub(crate) fn end_us(self) -> i64 {
        self.completion.map_or(i64::MAX, Op::time_us)
    }

    pub(crate) fn span_us(self) -> RangeInclusive<i64> {
        self.start_us()..=self.end_us()
    }
}

/// The last successful read on a node.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LastRead<'a> {
    pub(crate) node: &'a str,
    /// The completion of the read.
    pub(crate) read: &'a Op,
}

/// Maps the index of each invocation and completion to the invocation's position in the history.
fn invocation_positions(history: &History) -> HashMap<u64, usize> {
    let mut positions = HashMap::new();
    for (position, _) in history.client_ops().filter(|(_, op)| op.kind == OpKind::Invoke) {
        for op in ClientOp::at_position(history, position).entries() {
            positions.entry(op.index).or_insert(position);
        }
    }
    positions
}

impl<'a> Evidence<'a> {
    /// Returns the operations of the clients, in the order of their invocations.
    pub(crate) fn operations(&self) -> impl Iterator<Item = ClientOp<'a>> + use<'a> {
        ClientOp::all_in(self.history)
    }

    /// Returns the operations with this function, such as `read`.
    pub(crate) fn operations_named(&self, name: &str) -> impl Iterator<Item = ClientOp<'a>> {
        self.operations().filter(move |op| op.name() == name)
    }

    /// Returns the operation whose invocation or completion has this index.
    pub(crate) fn operation(&self, index: u64) -> Option<ClientOp<'a>> {
        let positions = self.invocation_positions.get_or_init(|| invocation_positions(self.history));
        Some(ClientOp::at_position(self.history, *positions.get(&index)?))
    }

    /// Returns the entry of a client or of the nemesis that has this index.
    pub(crate) fn history_entry(&self, index: u64) -> Option<&'a Op> {
        self.history.ops().iter().find(|op| op.index == index)
    }

    /// Returns the invocations of the clients, in history order.
    pub(crate) fn invocations(&self) -> impl Iterator<Item = &'a Op> + use<'a> {
        self.history.ops().iter().filter(|op| op.is_invocation())
    }

    /// Returns the completions of the successful operations, in history order.
    pub(crate) fn successes(&self) -> impl DoubleEndedIterator<Item = &'a Op> + Clone + use<'a> {
        self.history.ops().iter().filter(|op| op.is_client() && op.kind == OpKind::Ok)
    }

    /// Returns the completions of the operations that were invoked after a time, in the order of their invocations.
    pub(crate) fn completions_invoked_after(&self, us: i64) -> impl Iterator<Item = &'a Op> + use<'a> {
        self.operations().filter(move |op| op.start_us() > us).filter_map(|op| op.completion)
    }

    /// Returns whether no client asked to add a negative number to a counter.
    pub(crate) fn has_only_increments(&self) -> bool {
        self.invocations().filter_map(|op| op.value.as_int()).all(|delta| delta >= 0)
    }

    /// Returns the last successful read of each node that has one, in cluster order.
    pub(crate) fn last_reads(&self) -> Vec<LastRead<'a>> {
        let mut last_by_node = HashMap::new();
        for read in self.successes().filter(|op| op.f == "read") {
            let node = self.node_of(read);
            last_by_node.insert(node, LastRead { node, read });
        }
        self.setting.nodes.iter().filter_map(|node| last_by_node.get(node.as_str())).copied().collect()
    }

    /// Returns the node of the operation whose invocation or completion has this index, and the interval from its
    /// invocation to its completion or to the end of the history, in microseconds.
    pub fn extent_of(&self, index: u64) -> Option<(&'a str, RangeInclusive<i64>)> {
        let operation = self.operation(index)?;
        let end_us = operation.end_us().min(self.end_us());
        Some((self.node_of(operation.invocation), operation.start_us()..=end_us))
    }
}
