//! Recognizes the log lines that only repeat a message, in whichever notation a library prints it.
//!
//! Such a line has a label, and then, from the first brace on, the words of a message that the node sent or was sent.
//! The label must say nothing of its own, so `dropping {…}` is no echo.

use std::collections::{BTreeSet, HashSet};

use gossip_gloomers_runtime::time::Duration;
use gossip_gloomers_simulator::network::{MessageRecord, Stderr};

/// The words that libraries put into labels, and that notations add to a message.
const FILLER: &str = "received receive receiving recv rx got read input in sent send sending tx wrote write output out \
                      reply replying request response from to info debug trace message msg src dest dst body payload \
                      extra some none null nil object string number array bool";

/// The names of the fields whose numbers identify a message. A notation may print them although they are absent.
const IDS: [&str; 3] = ["id", "msgid", "inreplyto"];

/// A node may log a message this long before it is sent.
const MAX_LEAD: Duration = Duration::from_secs(1);

/// A message is compared with log lines only if it is at most this many times as long as the longest logged one.
const MAX_LENGTH_RATIO: usize = 2;

/// The messages of one node, in the form in which log lines are compared with them.
pub(super) struct Echoes {
    filler: HashSet<&'static str>,
    /// The words of the labels with which the node logs `init`, and so presumably every message.
    labels: HashSet<String>,
    /// The sender and the receiver of any message. They are not part of its content.
    hosts: HashSet<String>,
    contents: HashSet<BTreeSet<String>>,
}

impl Echoes {
    /// Indexes those of a node's `messages` that its `stderr` may repeat.
    pub(super) fn new<'a>(stderr: &Stderr, messages: impl Iterator<Item = &'a MessageRecord>) -> Self {
        let longest_logged = stderr.text.lines().filter_map(split_label).map(|(_, body)| body.len()).max();
        let max_bytes = MAX_LENGTH_RATIO * longest_logged.unwrap_or_default();
        let loggable: Vec<_> = messages
            .filter(|record| stderr.times.last().is_some_and(|last| record.sent <= *last + MAX_LEAD))
            .filter(|record| record.body_length() <= max_bytes)
            .collect();
        let host_names: BTreeSet<&str> = loggable.iter().flat_map(|record| [&*record.src, &*record.dest]).collect();

        // The contents and the labels come last, because `content` needs the filler and the hosts.
        let mut echoes = Self {
            filler: FILLER.split_whitespace().collect(),
            hosts: host_names.into_iter().flat_map(words).collect(),
            labels: HashSet::new(),
            contents: HashSet::new(),
        };
        echoes.contents = loggable.iter().map(|record| echoes.content(&record.body_prefix(max_bytes))).collect();
        echoes.labels = echoes.init_labels(stderr, &loggable, max_bytes);
        echoes
    }

    /// Returns the words of the labels with which the node logged its first `init` and the reply.
    fn init_labels(&self, stderr: &Stderr, messages: &[&MessageRecord], max_bytes: usize) -> HashSet<String> {
        const INIT_TYPES: [&str; 2] = ["init", "init_ok"];

        let init_contents: Vec<_> = messages
            .iter()
            .filter(|record| record.kind().is_some_and(|kind| INIT_TYPES.contains(&&*kind)))
            .take(INIT_TYPES.len())
            .map(|record| self.content(&record.body_prefix(max_bytes)))
            .collect();
        stderr
            .text
            .lines()
            .filter_map(split_label)
            .filter(|(_, body)| init_contents.contains(&self.content(body)))
            .take(init_contents.len())
            .flat_map(|(label, _)| words(label))
            .collect()
    }

    /// Returns whether a log line consists of a routine label and one of the node's messages.
    pub(super) fn is_echo(&self, line: &str) -> bool {
        let Some((label, body)) = split_label(line) else { return false };
        let has_routine_label = words(label).all(|word| {
            let is_timestamp = word.starts_with(|first: char| first.is_ascii_digit());
            is_timestamp || self.is_filler(&word) || self.labels.contains(&word)
        });
        has_routine_label && self.contents.contains(&self.content(body))
    }

    fn is_filler(&self, word: &str) -> bool {
        self.filler.contains(word) || self.hosts.contains(word)
    }

    /// Returns the words of a message that do not depend on its notation.
    fn content(&self, text: &str) -> BTreeSet<String> {
        let mut content = BTreeSet::new();
        let mut remaining = words(text).filter(|word| !self.is_filler(word)).peekable();
        while let Some(word) = remaining.next() {
            if IDS.contains(&&*word) {
                // Skip the number of the ID too, if it has one.
                remaining.next_if(|next| next.bytes().all(|byte| byte.is_ascii_digit()));
            } else if word != "type" {
                content.insert(word);
            }
        }
        content
    }
}

/// Splits a line into its label and the rest, if it has a brace.
fn split_label(line: &str) -> Option<(&str, &str)> {
    line.find('{').map(|brace| line.split_at(brace))
}

/// Returns the words of a text in a form in which `read_ok` and `ReadOk` are equal.
fn words(text: &str) -> impl Iterator<Item = String> {
    let words = text.split(|letter: char| !letter.is_alphanumeric() && letter != '_');
    words.filter(|word| !word.is_empty()).map(|word| word.replace('_', "").to_lowercase())
}
