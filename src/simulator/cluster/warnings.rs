//! A bounded summary of the warnings and errors that the nodes of one test logged.

use std::collections::BTreeSet;
use std::fmt;

use gossip_gloomers_checker::quote::quote;
use gossip_gloomers_runtime::time::Duration;

use super::crash_output::cause;
use crate::network::Journal;

/// The maximum number of different warnings that are kept, so that a report fits on a screen. The earliest are kept,
/// because a cause precedes its effects.
const MAX_WARNINGS: usize = 8;

/// A node and a moment in its run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Occurrence {
    pub node: String,
    /// The time since the start of the history; zero while the nodes are starting.
    pub at: Duration,
}

impl fmt::Display for Occurrence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {:.3} s", self.node, self.at.as_secs_f64())
    }
}

/// The warnings whose texts differ only in their numbers, such as client IDs and counters.
#[derive(Debug)]
pub struct Warning {
    /// The text of the first warning, escaped and truncated.
    pub text: String,
    /// Where the first warning was logged; `None` if a user's own cluster ran the node.
    pub first: Option<Occurrence>,
    pub count: usize,
    pub nodes: BTreeSet<String>,
}

/// The warnings of one test.
#[derive(Debug, Default)]
pub struct Warnings {
    /// At most [`MAX_WARNINGS`] warnings, the earliest first.
    pub kept: Vec<Warning>,
    /// The number of warnings that resemble none in `kept`.
    pub omitted: usize,
    /// The number of lines of stderr that were not searched, because the journal was full.
    pub unread_lines: usize,
}

impl Warnings {
    pub(super) fn add(&mut self, text: &str, occurrence: Option<Occurrence>) {
        let text = quote(text);
        let node = occurrence.as_ref().map(|it| it.node.clone());
        if let Some(same) = self.kept.iter_mut().find(|it| without_digits(&it.text).eq(without_digits(&text))) {
            same.count += 1;
            same.nodes.extend(node);
        } else if self.kept.len() < MAX_WARNINGS {
            self.kept.push(Warning { text, first: occurrence, count: 1, nodes: node.into_iter().collect() });
        } else {
            self.omitted += 1;
        }
    }

    /// Adds the warnings that programs wrote to stderr in the runtime's format, and the causes of their stack traces.
    pub fn add_stderr(&mut self, journal: &Journal) {
        let mut found = Vec::new();
        for (node, stderr) in journal.stderr() {
            for (at, line) in stderr.times.iter().zip(stderr.text.lines()) {
                found.extend(warning_in(line).map(|text| (*at, node, text.to_owned())));
            }
            let causes = stderr.traces.iter().filter_map(|(at, lines)| Some((*at, node, cause(lines)?)));
            // An error line also counts as a trace, and was found above.
            found.extend(causes.filter(|(.., cause)| warning_in(cause).is_none()));
            self.unread_lines += stderr.left;
        }
        found.sort_by_key(|(at, ..)| *at);
        for (at, node, text) in found {
            self.add(&text, Some(Occurrence { node: node.to_string(), at: at.since(journal.zero()) }));
        }
    }
}

/// Returns the text of a line that the runtime's logger would print for a warning or an error.
fn warning_in(line: &str) -> Option<&str> {
    line.strip_prefix("warning: ").or_else(|| line.strip_prefix("error: "))
}

fn without_digits(text: &str) -> impl Iterator<Item = u8> {
    text.bytes().filter(|byte| !byte.is_ascii_digit())
}
