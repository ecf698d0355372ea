//! The trace that the cause search keeps for a failed experiment: the dropped, duplicated and delayed messages, and the
//! client operations if there are only a few.

use std::fmt::Write as _;

use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::history::{Op, OpKind, Process};
use gossip_gloomers_checker::quote::truncate_chars;
use gossip_gloomers_runtime::time::Duration;
use gossip_gloomers_simulator::judge::Layout;
use gossip_gloomers_simulator::runner::{Outcome, TestConfig};

use super::Incident;

/// The maximum number of operations to describe. For a larger test, only the count is kept.
const MAX_SUMMARIES: usize = 12;

/// The maximum length of an operation's description, in characters.
const MAX_CHARS: usize = 160;

/// The trace of a failed test.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Trace {
    pub(super) incidents: Vec<Incident>,
    pub(super) delays: Vec<Incident>,
    /// The number of operations that clients invoked.
    pub operations: usize,
    /// Whether the operations are few enough to describe, and one of them was indeterminate.
    pub(super) has_indeterminate: bool,
    /// The operations that changed or returned data. Empty if there are more than [`MAX_SUMMARIES`].
    pub summaries: Vec<OperationSummary>,
}

/// A client operation and its result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OperationSummary {
    /// The completion time, or the invocation time if the operation never completed.
    pub at: Duration,
    /// A description such as `add 4 on n0` or `read on n1: 3`. With client programs, it is `add 4 by c0`.
    pub description: String,
}

impl Trace {
    /// Extracts the trace from a test's outcome.
    #[must_use]
    pub fn of(outcome: &Outcome, config: &TestConfig) -> Self {
        let relevant = outcome.history.pairs().filter(|(_, end)| !end.is_some_and(is_idle));
        let mut summaries: Vec<_> =
            relevant.take(MAX_SUMMARIES + 1).map(|(begin, end)| summarize(config, begin, end)).collect();
        summaries.sort_by_key(|summary| summary.at);
        if summaries.len() > MAX_SUMMARIES {
            summaries.clear();
        }
        let (incidents, delays) = (Incident::all(&outcome.journal), Incident::delays(&outcome.journal, config));
        let has_indeterminate =
            !summaries.is_empty() && outcome.history.client_ops().any(|(_, op)| op.kind == OpKind::Info);
        Self { incidents, delays, has_indeterminate, operations: outcome.history.invocation_count(), summaries }
    }
}

/// Returns whether a kafka operation is an empty poll, or only changes which keys a client polls.
fn is_idle(end: &Op) -> bool {
    let is_empty = |list: &Value| list.items().is_some_and(|mut items| items.next().is_none());
    let returns_nothing = |step: &Value| {
        let logs = step.items().and_then(|mut parts| parts.nth(1));
        logs.is_some_and(|logs| logs.entries().is_some_and(|logs| logs.iter().all(|(_, log)| is_empty(log))))
    };
    let mut steps = end.value.items().into_iter().flatten();
    matches!(&*end.f, "assign" | "crash") || end.f == "poll" && steps.all(|step| returns_nothing(&step))
}

fn summarize(config: &TestConfig, begin: &Op, end: Option<&Op>) -> OperationSummary {
    let Process::Client(process) = begin.process else { unreachable!("only client operations are paired") };
    let place = if config.guarantees().is_bound_to_node {
        format!("on {}", config.nodes[Layout::of(config).node_of(begin).expect("the process is a client")])
    } else {
        format!("by c{}", process % config.concurrency as u64)
    };
    let ok = end.filter(|end| end.kind == OpKind::Ok);
    let shows_argument = !begin.value.is_nil() && ok.is_none_or(|end| end.value == begin.value);
    let mut description = begin.f.to_string();
    if shows_argument {
        write!(description, " {}", begin.value.to_json()).expect("writing to a String cannot fail");
    }
    write!(description, " {place}").expect("writing to a String cannot fail");
    let result = match (ok, end) {
        (Some(_), _) if shows_argument => String::new(),
        (Some(end), _) if end.value.is_nil() && !config.guarantees().obeys_generator => ": ok".to_owned(),
        (Some(end), _) => format!(": {}", end.value.to_json()),
        (None, Some(end)) => {
            let error = end.error.as_ref().map_or_else(String::new, |error| format!(" ({})", error.to_json()));
            format!(": {}{error}", end.kind.name())
        }
        (None, None) => ", never completed".to_owned(),
    };
    let at = end.unwrap_or(begin).time.max(0).unsigned_abs();
    OperationSummary {
        at: Duration::from_nanos(at),
        description: truncate_chars(&format!("{description}{result}"), MAX_CHARS),
    }
}
