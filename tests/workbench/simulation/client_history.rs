//! Extracts acknowledged writes and successful reads from a history, along with the nodes that served them.

use std::collections::BTreeSet;

use gossip_gloomers::simulation::{Op, OpKind, Process};

use crate::simulation::fixture::Outcome;

/// Nanoseconds per millisecond.
pub(crate) const MS: i64 = 1_000_000;

/// A read that succeeded.
pub(crate) struct Read {
    pub(crate) node: usize,
    pub(crate) invoked: i64,
    pub(crate) seen: BTreeSet<i64>,
    pub(crate) label: String,
}

fn node_of(op: &Op, nodes: usize) -> usize {
    match op.process {
        Process::Client(process) => usize::try_from(process).expect("process IDs are small") % nodes,
        Process::Nemesis => unreachable!("only client operations are passed in"),
    }
}

/// Returns each acknowledged value with the node it was written to and the time of the acknowledgment.
pub(crate) fn acknowledged(outcome: &Outcome) -> Vec<(i64, usize, i64)> {
    let ops = outcome.history().ops().iter();
    ops.filter(|op| op.f != "read" && op.is_client() && op.kind == OpKind::Ok)
        .map(|op| (op.value.as_int().expect("values are integers"), node_of(op, outcome.nodes), op.time))
        .collect()
}

pub(crate) fn reads(outcome: &Outcome) -> Vec<Read> {
    let pairs = outcome.history().pairs().filter(|(invocation, _)| invocation.f == "read");
    pairs
        .filter_map(|(invocation, completion)| {
            Some((invocation, completion.filter(|completion| completion.kind == OpKind::Ok)?))
        })
        .map(|(invocation, completion)| Read {
            node: node_of(invocation, outcome.nodes),
            invoked: invocation.time,
            seen: completion.value.items().into_iter().flatten().filter_map(|value| value.as_int()).collect(),
            label: format!("{:?} at {} ms", invocation.process, invocation.time / MS),
        })
        .collect()
}
