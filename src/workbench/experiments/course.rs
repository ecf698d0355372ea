//! What is kept of a test that failed: the messages that did not arrive once or in the usual time, and what clients
//! did, if that is little.

use std::fmt::Write as _;

use super::Incident;
use crate::edn::Value;
use crate::history::{Op, OpKind, Process};
use crate::quote::cut;
use crate::runner::{Outcome, TestConfig};
use gossip_gloomers_runtime::time::Duration;

/// Of a test with more operations that changed or brought anything, only the number of all is kept.
const MOST_DEEDS: usize = 12;

/// The maximum length of an operation in words.
const MAX_CHARS: usize = 160;

/// The course of a test that failed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Course {
    pub(super) incidents: Vec<Incident>,
    pub(super) delays: Vec<Incident>,
    /// How many operations clients began.
    pub operations: usize,
    /// Whether they are few, and one of them never had a clear answer.
    pub(super) times_out: bool,
    /// Each of them that changed or brought anything, unless they are many.
    pub deeds: Vec<Deed>,
}

/// An operation of a client, and what came of it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Deed {
    /// When it ended, or else began.
    pub at: Duration,
    /// `add 4 on n0`, or `read on n1: 3`.
    pub words: String,
}

impl Course {
    /// That of a test.
    #[must_use]
    pub fn of(outcome: &Outcome, config: &TestConfig) -> Self {
        let told = outcome.history.pairs().filter(|(_, end)| !end.is_some_and(is_idle));
        let mut deeds: Vec<_> = told.take(MOST_DEEDS + 1).map(|(begin, end)| deed(config, begin, end)).collect();
        deeds.sort_by_key(|deed| deed.at);
        if deeds.len() > MOST_DEEDS {
            deeds.clear();
        }
        let (incidents, delays) = (Incident::all(&outcome.journal), Incident::delays(&outcome.journal, config));
        let times_out = !deeds.is_empty() && outcome.history.client_ops().any(|(_, op)| op.kind == OpKind::Info);
        Self { incidents, delays, times_out, operations: outcome.history.invocation_count(), deeds }
    }
}

/// Whether it is one of the many polls of logs that brought nothing, or is only about who polls which.
fn is_idle(end: &Op) -> bool {
    let is_empty = |list: &Value| list.items().is_some_and(|mut items| items.next().is_none());
    let brings_nothing = |step: &Value| {
        let logs = step.items().and_then(|mut parts| parts.nth(1));
        logs.is_some_and(|logs| logs.entries().is_some_and(|logs| logs.iter().all(|(_, log)| is_empty(log))))
    };
    let mut steps = end.value.items().into_iter().flatten();
    matches!(&*end.f, "assign" | "crash") || end.f == "poll" && steps.all(|step| brings_nothing(&step))
}

fn deed(config: &TestConfig, begin: &Op, end: Option<&Op>) -> Deed {
    let node = match begin.process {
        Process::Client(process) => usize::try_from(process).unwrap_or_default() % config.concurrency,
        Process::Nemesis => 0,
    };
    let node = &config.nodes[node % config.nodes.len()];
    let ok = end.filter(|end| end.kind == OpKind::Ok);
    let is_told = !begin.value.is_nil() && ok.is_none_or(|end| end.value == begin.value);
    let mut words = begin.f.to_string();
    if is_told {
        write!(words, " {}", begin.value.to_json()).expect("a string takes everything");
    }
    write!(words, " on {node}").expect("a string takes everything");
    let result = match (ok, end) {
        (Some(_), _) if is_told => String::new(),
        (Some(end), _) => format!(": {}", end.value.to_json()),
        (None, Some(end)) => {
            let error = end.error.as_ref().map_or_else(String::new, |error| format!(" ({})", error.to_json()));
            format!(": {}{error}", end.kind.name())
        }
        (None, None) => ", without an end".to_owned(),
    };
    let at = end.unwrap_or(begin).time.max(0).unsigned_abs();
    Deed { at: Duration::from_nanos(at), words: cut(&format!("{words}{result}"), MAX_CHARS) }
}
