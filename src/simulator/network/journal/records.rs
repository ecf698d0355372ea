//! The entries of the journal: messages, socket transfers, muted and crashed nodes, and stderr output.

use std::borrow::Cow;
use std::rc::Rc;

use gossip_gloomers_checker::json;
use gossip_gloomers_runtime::time::Time;
use smallvec::SmallVec;

use crate::network::{EmbeddedList, Header};

/// The final outcome for one copy of a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    /// The message was delivered.
    Delivered,
    /// The message was dropped by a partition.
    Partitioned,
    /// The message was dropped by random or scripted message loss.
    Lost,
    /// The message was for a node that had crashed, or for a killed node, whose restart discarded it.
    Discarded,
    /// The message was never sent because its sender was muted.
    Ignored,
}

impl Fate {
    /// All fates.
    pub const ALL: [Self; 5] = [Self::Delivered, Self::Partitioned, Self::Lost, Self::Discarded, Self::Ignored];

    /// Returns the name used in reports and stored runs.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Delivered => "delivered",
            Self::Partitioned => "refused",
            Self::Lost => "lost",
            Self::Discarded => "discarded",
            Self::Ignored => "ignored",
        }
    }
}

/// The journal entry for one message.
#[derive(Debug, Clone)]
pub struct MessageRecord {
    /// The message ID.
    pub id: u64,
    /// The sender.
    pub src: Rc<str>,
    /// The receiver.
    pub dest: Rc<str>,
    /// The body as the text of a JSON object, with `array` replaced by an empty list.
    pub body: Rc<str>,
    pub header: Header,
    /// The long list of integers in the body, if there is one.
    pub array: Option<Box<EmbeddedList>>,
    /// When the message was sent.
    pub sent: Time,
    /// The time and fate of each copy. A copy without an entry was still in flight at the end of the test.
    pub fates: SmallVec<(Time, Fate), 1>,
    /// Whether the message was duplicated, so that there are two copies.
    pub is_duplicated: bool,
}

impl MessageRecord {
    /// Returns the `type` field of the body, if there is one.
    pub fn kind(&self) -> Option<String> {
        self.header.kind.as_deref().map(str::to_owned)
    }

    /// Returns a field of the body.
    pub fn member(&self, name: &str) -> Option<serde_json::Value> {
        let members = json::members(&self.body).ok()?;
        let (_, value) = members.iter().rfind(|(key, _)| key == name)?;
        json::tree(value.get()).ok()
    }

    /// Returns the body without its `msg_id`. The result is the same for a message and its retransmissions.
    #[cfg(feature = "command")]
    pub fn content(&self) -> String {
        match json::tree(&self.body) {
            Ok(serde_json::Value::Object(mut members)) => {
                members.remove("msg_id");
                serde_json::Value::Object(members).to_string()
            }
            _ => self.body.to_string(),
        }
    }

    /// Returns the time of each delivery of the message. There are at most two.
    pub fn arrivals(&self) -> impl Iterator<Item = Time> {
        self.fates.iter().filter(|(_, fate)| *fate == Fate::Delivered).map(|(at, _)| *at)
    }

    /// Returns whether the message was delivered at least once.
    #[cfg(feature = "command")]
    pub fn has_arrived(&self) -> bool {
        self.arrivals().next().is_some()
    }

    /// Returns at least the first `max_bytes` bytes of the original body.
    #[must_use]
    pub fn body_prefix(&self, max_bytes: usize) -> Cow<'_, str> {
        match &self.array {
            Some(array) => Cow::Owned(array.reinsert(&self.body, max_bytes)),
            None => Cow::Borrowed(&self.body),
        }
    }

    /// Returns the body including its long list of integers.
    #[must_use]
    pub fn full_body(&self) -> Cow<'_, str> {
        self.body_prefix(usize::MAX)
    }

    /// Returns the length of the original body, in bytes.
    #[must_use]
    pub fn body_length(&self) -> usize {
        match &self.array {
            Some(array) => array.original_length(&self.body),
            None => self.body.len(),
        }
    }
}

/// Data that one node sent to another over its own socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Transfer {
    /// The index of the sender.
    pub from: usize,
    /// The index of the receiver.
    pub to: usize,
    /// The port on the listening side of the connection.
    pub port: u16,
    /// The size of the data, in bytes.
    pub bytes: usize,
    /// When the data was sent.
    pub sent: Time,
    /// The time and fate of the transfer; `None` if it was still in flight at the end of the test.
    pub end: Option<(Time, Fate)>,
}

/// The journal entry for a node that was muted.
#[derive(Debug, Clone)]
pub struct MuteRecord {
    /// When the node was muted.
    pub at: Time,
    /// The node's ID.
    pub node: Rc<str>,
    /// The offending line, shortened and escaped.
    pub line: String,
    /// The reason why the line is invalid.
    pub reason: String,
    /// The unknown `src` or `dest`, if that was the reason.
    pub unknown: Option<String>,
    /// Whether the reason was a second reply to `init`.
    pub is_second_init_ok: bool,
}

/// The journal entry for a node that exited or crashed without being killed by the nemesis.
#[derive(Debug, Clone)]
pub struct CrashRecord {
    /// When the crash was detected.
    pub at: Time,
    /// The node's ID.
    pub node: Rc<str>,
    /// A description of the exit status.
    pub status: String,
    /// The excerpt of the node's stderr that explains the crash.
    pub stderr_excerpt: Vec<String>,
}

/// The captured stderr output of a node.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Stderr {
    /// The first lines of the output, each terminated by a newline.
    pub text: String,
    /// When each line in `text` was written.
    pub times: Vec<Time>,
    /// For each line, the number of lines that the node had printed to stdout in the same instant before it began
    /// the work that logged the line. This orders lines among messages. Earlier releases did not record it.
    pub printed_before: Vec<u32>,
    /// The number of further lines that were omitted.
    pub left: usize,
    /// Each exception, crash or data race, as its time and the lines that give a cause or a source location.
    pub traces: Vec<(Time, Vec<String>)>,
}
