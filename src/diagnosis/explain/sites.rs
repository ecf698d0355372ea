//! The places in a program's source code that explanations point to.

use std::fmt::{self, Display, Formatter};

use serde::{Deserialize, Serialize};

use crate::evidence::place::Place;
use crate::words::{counted, seconds, singular_or_plural};

/// The reason why no line is shown as the origin of a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "reason", rename_all = "kebab-case")]
pub enum NoOrigin {
    /// All the types of message that were sampled, apart from perhaps `init_ok`, pass through the same lines.
    Shared {
        /// The number of types that pass through the lines.
        types: usize,
    },
    /// The message may have come from the writing thread or from the thread that woke it.
    EitherThread,
    /// The writing thread had no frame in the program's own code.
    Library,
    /// One system call wrote several lines.
    Buffered,
    /// The write was not found, or its stack was not read.
    Uninspected,
}

impl Display for NoOrigin {
    /// Continues a sentence that starts with the message. The places follow, if the reason has any.
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Shared { types } => write!(f, "has no line of its own: {types} types of message pass through"),
            Self::EitherThread => f.write_str("was written to stdout at"),
            Self::Library => f.write_str("has no source line: the thread that wrote it was running only library code."),
            Self::Buffered => f.write_str("has no source line: one write flushed it together with other lines."),
            Self::Uninspected => f.write_str("has no source line: the write that sent it could not be inspected."),
        }
    }
}

/// The event that happened at a [`Site`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "kebab-case")]
#[allow(missing_docs, reason = "the comment of a variant describes its fields")]
pub enum SiteEvent {
    /// A node wrote the message with this ID and type.
    Sent { message: u64, message_type: Option<String> },
    /// A thread woke the thread that writes a node's messages, which then wrote this one.
    Woken { message: u64, message_type: Option<String> },
    /// A node wrote a message whose origin is not known. The places, if any, are those of the writing thread.
    Written {
        message: u64,
        message_type: Option<String>,
        #[serde(flatten)]
        reason: NoOrigin,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        woken_at: Option<Place>,
    },
    /// The origin of a message is not known, but only one line of the node's script spells out its type.
    Spelled { message: u64, message_type: String },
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
    /// A host wrote the first or the second report of a violation. `fact` is its kind, such as `agree leader`.
    Reported { node: String, fact: String, is_first: bool },
    /// No node ran any of the `lines` lines of code that start at the place.
    Unreached { lines: usize },
}

impl SiteEvent {
    /// Returns whether the event tells the reader nothing new after an earlier event at the same place.
    fn repeats(&self, earlier: &Self) -> bool {
        match (self, earlier) {
            (Self::Sent { message_type, .. }, Self::Sent { message_type: earlier_type, .. })
            | (Self::Woken { message_type, .. }, Self::Woken { message_type: earlier_type, .. }) => {
                message_type == earlier_type
            }
            (
                Self::Written { reason, woken_at, .. },
                Self::Written { reason: earlier_reason, woken_at: earlier_woken_at, .. },
            ) => {
                let has_new_place = woken_at.is_some() && woken_at != earlier_woken_at;
                reason == earlier_reason && !has_new_place
            }
            (Self::Switched { .. }, Self::Switched { .. }) => true,
            _ => false,
        }
    }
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
    /// Returns the ID of the message that the site is about, if it is about one.
    #[must_use]
    #[expect(clippy::wildcard_enum_match_arm, reason = "the other events are not about a message")]
    pub const fn message(&self) -> Option<u64> {
        match self.event {
            SiteEvent::Sent { message, .. }
            | SiteEvent::Woken { message, .. }
            | SiteEvent::Written { message, .. }
            | SiteEvent::Spelled { message, .. } => Some(message),
            _ => None,
        }
    }

    /// Returns the place that the site's message came from, if it is known. This is never a place that all messages
    /// pass through.
    #[must_use]
    pub fn origin(&self) -> Option<&Place> {
        if matches!(self.event, SiteEvent::Sent { .. } | SiteEvent::Woken { .. }) { self.places.first() } else { None }
    }

    /// Returns whether the site adds nothing to an earlier one, so that a printed explanation can omit it.
    pub(super) fn repeats(&self, earlier: &Self) -> bool {
        self.event.repeats(&earlier.event) && self.places == earlier.places
    }

    /// Returns one line of text for each place, or the reason why there is no place.
    pub fn lines(&self) -> impl Iterator<Item = String> {
        let mut lines = self.place_lines();
        if let SiteEvent::Written { woken_at, .. } = &self.event {
            if self.places.is_empty() {
                // The introduction of this event says why it has no place.
                lines.push(self.introduction());
            }
            if let Some(place) = woken_at {
                lines.push(format!("  in a thread that was woken at {place}"));
            }
        }
        lines.into_iter()
    }

    /// Returns a line with the event and its place, and an indented line for each further place.
    fn place_lines(&self) -> Vec<String> {
        let Some((place, outer_places)) = self.places.split_first() else { return Vec::new() };
        let relation = if matches!(self.event, SiteEvent::Unreached { .. }) { "within" } else { "called from" };
        let mut lines = vec![format!("{} {place}", self.introduction())];
        lines.extend(outer_places.iter().map(|outer| format!("  {relation} {outer}")));
        lines
    }

    /// Describes the event in words that the first place can follow.
    fn introduction(&self) -> String {
        match &self.event {
            SiteEvent::Sent { message, message_type } => {
                format!("{} was sent at", subject(*message, message_type.as_deref()))
            }
            SiteEvent::Woken { message, message_type } => {
                format!("{} was written by a thread that was woken at", subject(*message, message_type.as_deref()))
            }
            SiteEvent::Written { message, message_type, reason, .. } => {
                format!("{} {reason}", subject(*message, message_type.as_deref()))
            }
            SiteEvent::Spelled { message_type, .. } => format!("The script sets the type `{message_type}` at"),
            SiteEvent::Switched { node, .. } => format!("During the operation, a thread of {node} was suspended at"),
            SiteEvent::Unreached { lines } => format!("{} never ran, starting at", counted(*lines, "line")),
            SiteEvent::Waiting { node, time_us, count, task } => {
                let verb = singular_or_plural(*count, "waits", "wait");
                format!("At {}, {} of {node} {verb} at", seconds(*time_us), counted(*count, task))
            }
            SiteEvent::Computing { node } => format!("{node} was computing at"),
            SiteEvent::Exited { node } => format!("{node} ended at"),
            SiteEvent::Printed { .. } => "The line was printed at".to_owned(),
            SiteEvent::Asserted { .. } => "The assertion is at".to_owned(),
            SiteEvent::Reported { node, is_first, .. } => {
                format!("{node} wrote the {} report at", if *is_first { "first" } else { "second" })
            }
            SiteEvent::Failed { node } => format!("The error on {node} occurred at"),
        }
    }
}

/// Names a message at the start of a sentence.
fn subject(message: u64, message_type: Option<&str>) -> String {
    message_type.map_or_else(|| format!("Message {message}"), |kind| format!("`{kind}` (message {message})"))
}

/// Serializes each site with its lines of text.
pub(super) fn serialize<S: serde::Serializer>(sites: &[Site], serializer: S) -> Result<S::Ok, S::Error> {
    #[derive(Serialize)]
    struct DescribedSite<'a> {
        #[serde(flatten)]
        site: &'a Site,
        lines: Vec<String>,
    }
    serializer.collect_seq(sites.iter().map(|site| DescribedSite { site, lines: site.lines().collect() }))
}
