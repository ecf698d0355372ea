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
    filler: FillerWords,
    /// The words of the labels with which the node logs `init`, and so presumably every message.
    labels: HashSet<String>,
    contents: HashSet<BTreeSet<String>>,
}

impl Echoes {
    /// Indexes those of a node's `messages` that its `stderr` may repeat.
    pub(super) fn new<'a>(stderr: &Stderr, messages: impl Iterator<Item = &'a MessageRecord>) -> Self {
        // A message is skipped if it is too late or too long for any line of the log to repeat it.
        let max_bytes = MAX_LENGTH_RATIO * longest_logged_body(stderr);
        let is_in_time = |sent| stderr.times.last().is_some_and(|last_line| sent <= *last_line + MAX_LEAD);
        let loggable: Vec<_> = messages.filter(|it| is_in_time(it.sent) && it.body_length() <= max_bytes).collect();

        let filler = FillerWords::new(&loggable);
        let content_of = |record: &MessageRecord| filler.strip_from(&record.body_prefix(max_bytes));
        let contents = loggable.iter().copied().map(content_of).collect();

        // A node presumably logs every message with the labels that it uses for `init` and the reply.
        let init_contents: Vec<_> = init_exchange(&loggable).map(content_of).collect();
        let labels = label_words(stderr, &filler, &init_contents);
        Self { filler, labels, contents }
    }

    /// Returns whether a log line consists of a routine label and one of the node's messages.
    pub(super) fn is_echo(&self, line: &str) -> bool {
        let Some((label, body)) = split_label(line) else { return false };
        let has_routine_label = words(label).all(|word| {
            let is_timestamp = word.starts_with(|first: char| first.is_ascii_digit());
            is_timestamp || self.filler.contains(&word) || self.labels.contains(&word)
        });
        has_routine_label && self.contents.contains(&self.filler.strip_from(body))
    }
}

/// Returns the length in bytes of the longest text that follows a label, or 0 if there is none.
fn longest_logged_body(stderr: &Stderr) -> usize {
    stderr.text.lines().filter_map(split_label).map(|(_, body)| body.len()).max().unwrap_or_default()
}

/// Returns a node's first `init` and the reply.
fn init_exchange<'a>(messages: &[&'a MessageRecord]) -> impl Iterator<Item = &'a MessageRecord> {
    const INIT_TYPES: [&str; 2] = ["init", "init_ok"];

    let is_init = |record: &&MessageRecord| record.kind().is_some_and(|kind| INIT_TYPES.contains(&kind.as_str()));
    messages.iter().copied().filter(is_init).take(INIT_TYPES.len())
}

/// Returns the words in the labels of the first lines that log any of these `contents`.
fn label_words(stderr: &Stderr, filler: &FillerWords, contents: &[BTreeSet<String>]) -> HashSet<String> {
    let labeled_lines = stderr.text.lines().filter_map(split_label);
    let matching_lines = labeled_lines.filter(|(_, body)| contents.contains(&filler.strip_from(body)));
    matching_lines.take(contents.len()).flat_map(|(label, _)| words(label)).collect()
}

/// The words that are no part of a message's content.
struct FillerWords {
    notation: HashSet<&'static str>,
    /// The sender and the receiver of any message.
    hosts: HashSet<String>,
}

impl FillerWords {
    fn new(messages: &[&MessageRecord]) -> Self {
        let host_names: BTreeSet<&str> = messages.iter().flat_map(|record| [&*record.src, &*record.dest]).collect();
        Self { notation: FILLER.split_whitespace().collect(), hosts: host_names.into_iter().flat_map(words).collect() }
    }

    fn contains(&self, word: &str) -> bool {
        self.notation.contains(word) || self.hosts.contains(word)
    }

    /// Returns the content of a printed message: its words without the filler, the IDs and the field name `type`.
    fn strip_from(&self, text: &str) -> BTreeSet<String> {
        let mut content = BTreeSet::new();
        let mut remaining = words(text).filter(|word| !self.contains(word)).peekable();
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
