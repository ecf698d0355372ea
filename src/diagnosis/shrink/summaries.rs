//! Describes the operations of a minimal test in one line each, for the results.

use std::fmt::Write as _;

use gossip_gloomers_checker::history::Process;
use gossip_gloomers_checker::quote::truncate_chars;
use gossip_gloomers_simulator::judge::Layout;
use gossip_gloomers_simulator::runner::{Outcome, TestConfig};

use crate::evidence::ClientOp;

/// The maximum number of operations to describe. A larger test gets no description.
const MAX_SUMMARIES: usize = 12;

/// The maximum length of an operation's description, in characters.
const MAX_CHARS: usize = 160;

/// Returns descriptions such as `add 4 on n0` or `read on n1: 3`, in the order of completion. With client programs, a
/// description is `add 4 by c0`.
pub(super) fn summaries(outcome: &Outcome, config: &TestConfig) -> Vec<String> {
    let mut pairs: Vec<_> = ClientOp::all_in(&outcome.history).take(MAX_SUMMARIES + 1).collect();
    if pairs.len() > MAX_SUMMARIES {
        return Vec::new();
    }
    pairs.sort_by_key(|it| it.last_entry().time);
    pairs.into_iter().map(|operation| summarize(config, operation)).collect()
}

fn summarize(config: &TestConfig, operation: ClientOp<'_>) -> String {
    let ClientOp { invocation: begin, completion: end } = operation;
    let Process::Client(process) = begin.process else { unreachable!("only client operations are paired") };
    let place = if config.guarantees().is_bound_to_node {
        format!("on {}", config.nodes[Layout::of(config).node_of(begin).expect("the process is a client")])
    } else {
        format!("by c{}", process % config.concurrency as u64)
    };
    let ok = operation.success();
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
        (None, None) => ", still open at the end".to_owned(),
    };
    truncate_chars(&format!("{description}{result}"), MAX_CHARS)
}
