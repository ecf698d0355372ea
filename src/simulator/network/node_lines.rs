//! Accepts the lines that nodes print, and mutes a node after an invalid one (protocol §1.7).

use std::borrow::Cow;
use std::collections::VecDeque;
use std::rc::Rc;

use gossip_gloomers_checker::quote::quote;
use gossip_gloomers_runtime::time::Time;

use super::{BadLine, Message, MuteRecord, Network, Receiver, line};

/// The number of lines that are kept from a node's output after an invalid line.
const TRACE_LINES: usize = 3;
/// The maximum length of each of those lines, in bytes.
const TRACE_BYTES: usize = 200;

/// A node whose output is ignored because it printed an invalid line (protocol §1.7).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Muted {
    /// The node's ID.
    pub node: Rc<str>,
    /// The offending line, shortened and escaped.
    pub line: String,
    /// The reason why the line is invalid.
    pub reason: BadLine,
    /// Whether the line was addressed to a client that had already been replaced.
    pub late_reply: bool,
}

impl Muted {
    /// Describes the event in one sentence.
    #[must_use]
    pub fn in_words(&self) -> String {
        format!("Node {} was muted (ignored from then on) because it printed {}: {}", self.node, self.reason, self.line)
    }

    fn to_record(&self, at: Time) -> MuteRecord {
        let unknown = if let BadLine::UnknownDest(name) | BadLine::UnknownSrc(name) = &self.reason {
            Some(name.clone())
        } else {
            None
        };
        MuteRecord {
            at,
            node: Rc::clone(&self.node),
            line: self.line.clone(),
            reason: self.reason.to_string(),
            unknown,
            is_second_init_ok: self.reason == BadLine::SecondInitOk,
        }
    }
}

/// A node that printed extra text after a message on the same line. The extra text is ignored (protocol §1.7).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TrailingText {
    /// The node's ID.
    pub node: Rc<str>,
    /// The number of such lines.
    pub lines: usize,
    /// The extra text on the first such line, shortened and escaped.
    pub first: String,
}

impl TrailingText {
    /// Formats a warning for the user.
    pub fn describe(&self) -> String {
        let Self { node, lines, first } = self;
        let lines = if *lines == 1 { "on one line".to_owned() } else { format!("on {lines} lines") };
        format!("Node {node} printed extra text after a message {lines}. The text was ignored. First case: {first}")
    }
}

/// The last lines that a node printed after an invalid line. They are kept because the invalid line may be the start of
/// a stack trace, and explains little on its own.
#[derive(Debug, Default)]
pub(super) struct MutedOutput {
    lines: VecDeque<String>,
    /// Whether the node has since printed a line that looks like a message, after which no more lines are kept.
    has_trace_ended: bool,
}

impl MutedOutput {
    /// Adds a line of a possible stack trace, of which only the last [`TRACE_LINES`] lines are kept. The trace ends for
    /// good at the first line that looks like a JSON message, because the node has then resumed its normal output.
    fn add_trace_line(&mut self, line: &[u8]) {
        let looks_like_message = line.starts_with(b"{");
        if looks_like_message {
            self.has_trace_ended = true;
        }
        if self.has_trace_ended {
            return;
        }

        if self.lines.len() == TRACE_LINES {
            self.lines.pop_front();
        }
        self.lines.push_back(printable_excerpt(line));
    }
}

/// Returns the first [`TRACE_BYTES`] bytes of a line as text, with spaces in place of control characters.
fn printable_excerpt(line: &[u8]) -> String {
    let excerpt = &line[..line.len().min(TRACE_BYTES)];
    let printable = String::from_utf8_lossy(excerpt).replace(char::is_control, " ");
    printable.trim_end().to_owned()
}

impl Network {
    /// Parses and sends a line that `node` printed, given without its newline.
    ///
    /// An invalid line mutes the node and returns an error. Later lines from a muted node are ignored and return
    /// `None`.
    pub fn accept(&mut self, node: usize, line: &[u8], now: Time) -> Result<Option<Message>, &Muted> {
        if let Some(output) = &mut self.receivers[node].muted {
            output.add_trace_line(line);
            if let Some(journal) = &mut self.journal {
                journal.record_ignored(line, self.next_id, now);
            }
            return Ok(None);
        }

        // Plain validation is much faster than the lossy conversion.
        let line = match str::from_utf8(line) {
            Ok(text) => Cow::Borrowed(text),
            Err(_) => String::from_utf8_lossy(line),
        };
        match self.send_line(node, &line, now) {
            Ok(message) => Ok(Some(message)),
            Err(reason) => Err(self.mute(node, &line, reason, now)),
        }
    }

    /// Sends the message on a line of `node`, and notes the mistakes that Maelstrom tolerates.
    fn send_line(&mut self, node: usize, line: &str, now: Time) -> Result<Message, BadLine> {
        let envelope = line::parse_with(line, &mut self.lists)?;
        let message = self.route(Some(node), &envelope.src, &envelope.dest, envelope.body, envelope.array, now)?;

        if !envelope.rest.is_empty() {
            self.count_trailing_text(node, envelope.rest);
        }
        let Receiver { name, spoofed_src, .. } = &mut self.receivers[node];
        if spoofed_src.is_none() && message.src != *name {
            *spoofed_src = Some(Rc::clone(&message.src));
        }
        self.init_replies.on_sent(name, &message);
        Ok(message)
    }

    /// Ignores the output of `node` from now on, because it printed the invalid `line`.
    fn mute(&mut self, node: usize, line: &str, reason: BadLine, now: Time) -> &Muted {
        let late_reply = matches!(&reason, BadLine::UnknownDest(dest) if self.may_have_timed_out(dest));
        let receiver = &mut self.receivers[node];
        receiver.muted = Some(MutedOutput::default());

        let muted = Muted { node: Rc::clone(&receiver.name), line: quote(line), reason, late_reply };
        if let Some(journal) = &mut self.journal {
            journal.record_mute(muted.to_record(now));
        }
        self.muted.push(muted);
        self.muted.last().expect("an entry was just pushed")
    }

    fn count_trailing_text(&mut self, node: usize, rest: &str) {
        let name = &self.receivers[node].name;
        match self.unread.iter_mut().find(|unread| unread.node == *name) {
            Some(unread) => unread.lines += 1,
            None => self.unread.push(TrailingText { node: Rc::clone(name), lines: 1, first: quote(rest) }),
        }
    }

    /// Returns the muted nodes, in the order in which they were muted.
    pub fn muted(&self) -> &[Muted] {
        &self.muted
    }

    /// Returns a remark for each node that sent a message with another participant's name as `src`.
    pub fn spoofing_remarks(&self) -> impl Iterator<Item = String> {
        self.receivers.iter().filter_map(|Receiver { name, spoofed_src, .. }| {
            let other = spoofed_src.as_ref()?;
            Some(format!("{name} sent messages with src set to {other}, so replies go to {other}, as in Maelstrom"))
        })
    }

    /// Returns a remark for each muted node. The remark quotes the last lines that the node printed after its invalid
    /// line.
    pub fn traces(&self) -> impl Iterator<Item = String> {
        self.receivers.iter().filter_map(|receiver| {
            let lines = &receiver.muted.as_ref()?.lines;
            if lines.is_empty() {
                return None;
            }
            let last_lines: Vec<&str> = lines.iter().map(String::as_str).collect();
            Some(format!("the output that muted {} ends with: {}", receiver.name, last_lines.join(" / ")))
        })
    }

    /// Returns the reason why a node is currently muted, if it is.
    pub fn muted_now(&self, node: usize) -> Option<&Muted> {
        let receiver = &self.receivers[node];
        // A restart unmutes a node, so it may have been muted several times.
        if receiver.muted.is_some() { self.muted.iter().rfind(|muted| muted.node == receiver.name) } else { None }
    }

    /// Returns the nodes that printed extra text after a message, in order of first occurrence.
    pub fn unread(&self) -> &[TrailingText] {
        &self.unread
    }
}
