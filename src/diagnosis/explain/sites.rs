//! The places in a program's source code that explanations point to.

use std::fmt::{self, Display, Formatter};

use serde::{Deserialize, Serialize};

use crate::explain::words::{counted, seconds};

/// Separates a place from the text of its source line.
pub const SOURCE_SEPARATOR: &str = "    ";

/// A line in the program's own source code.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Place {
    /// The file's path. It is relative if the file is in the folder in which the test was started.
    pub file: String,
    /// The line number, starting at 1.
    pub line: u32,
    /// The name of the function, if it is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub function: Option<String>,
    /// The text of the line, if the file could be read and is not newer than the compiled program.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
}

impl Display for Place {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.file, self.line)?;
        if let Some(function) = &self.function {
            write!(f, " in {function}")?;
        }
        self.source.as_ref().map_or(Ok(()), |source| write!(f, "{SOURCE_SEPARATOR}{source}"))
    }
}

/// The event that happened at a [`Site`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "kebab-case")]
#[allow(missing_docs, reason = "the comment of a variant describes its fields")]
pub enum SiteEvent {
    /// A node wrote the message with this ID and type.
    Sent { message: u64, message_type: Option<String> },
    /// At `time_us`, during the operation `op`, a thread of a node was suspended so that other threads could run.
    Switched { node: String, time_us: i64, op: u64 },
    /// At `time_us`, `count` tasks of a node were waiting. `task` is `thread`, `goroutine` or `coroutine`.
    Waiting { node: String, time_us: i64, count: usize, task: String },
    /// A thread was computing when the test was aborted because the thread never blocked.
    Computing { node: String },
    /// A node crashed or raised an exception, according to the stack trace that it printed.
    Failed { node: String },
    /// A node's process exited or received a fatal signal, without printing a stack trace.
    Exited { node: String },
    /// A node printed the invalid line that muted it.
    Printed { node: String },
    /// A node or a client program violated an assertion.
    Asserted { node: String },
    /// No node ran any of the `lines` lines of code that start at the place.
    Unreached { lines: usize },
}

/// An event and the place at which it happened.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Site {
    /// The event.
    #[serde(flatten)]
    pub event: SiteEvent,
    /// The place, followed by some of its callers. Unreached lines are followed by the statement that encloses them.
    pub places: Vec<Place>,
}

impl Site {
    /// Returns whether both sites are about messages of the same type from the same place, or about threads that were
    /// suspended at the same place. A printed explanation shows only the first of them.
    pub(super) fn repeats(&self, earlier: &Self) -> bool {
        let is_alike = match (&self.event, &earlier.event) {
            (SiteEvent::Sent { message_type: own, .. }, SiteEvent::Sent { message_type: other, .. }) => own == other,
            (SiteEvent::Switched { .. }, SiteEvent::Switched { .. }) => true,
            _ => false,
        };
        is_alike && self.places == earlier.places
    }

    /// Returns one line of text for each place.
    pub fn lines(&self) -> impl Iterator<Item = String> {
        let first = match &self.event {
            SiteEvent::Sent { message, message_type: Some(kind) } => {
                format!("`{kind}` (message {message}) was sent at")
            }
            SiteEvent::Sent { message, message_type: None } => format!("Message {message} was sent at"),
            SiteEvent::Switched { node, .. } => format!("During the operation, a thread of {node} was suspended at"),
            SiteEvent::Unreached { lines } => format!("{} never ran, starting at", counted(*lines, "line")),
            SiteEvent::Waiting { node, time_us, count, task } => {
                let verb = if *count == 1 { "waits" } else { "wait" };
                format!("At {}, {} of {node} {verb} at", seconds(*time_us), counted(*count, task))
            }
            SiteEvent::Computing { node } => format!("{node} was computing at"),
            SiteEvent::Exited { node } => format!("{node} ended at"),
            SiteEvent::Printed { .. } => "The line was printed at".to_owned(),
            SiteEvent::Asserted { .. } => "The assertion is at".to_owned(),
            SiteEvent::Failed { node } => format!("The error on {node} occurred at"),
        };
        let outer = if matches!(self.event, SiteEvent::Unreached { .. }) { "  within" } else { "  called from" };
        let labels = std::iter::once(first).chain(std::iter::repeat(outer.to_owned()));
        labels.zip(&self.places).map(|(label, place)| format!("{label} {place}"))
    }
}

/// Serializes each site with its lines of text.
pub(super) fn serialize<S: serde::Serializer>(sites: &[Site], serializer: S) -> Result<S::Ok, S::Error> {
    #[derive(Serialize)]
    struct Described<'a> {
        #[serde(flatten)]
        site: &'a Site,
        lines: Vec<String>,
    }
    serializer.collect_seq(sites.iter().map(|site| Described { site, lines: site.lines().collect() }))
}
