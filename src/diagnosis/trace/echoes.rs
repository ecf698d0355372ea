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
    pub(super) fn new<'a>(stderr: &Stderr, messages: impl Iterator<Item = &'a MessageRecord>) -> Self {
        let lines = || stderr.text.lines().filter_map(split);
        let max_bytes = 2 * lines().map(|(_, rest)| rest.len()).max().unwrap_or_default();
        let is_loggable = |record: &&MessageRecord| {
            stderr.times.last().is_some_and(|last| record.sent <= *last + MAX_LEAD) && record.body_length() <= max_bytes
        };
        let messages: Vec<_> = messages.filter(is_loggable).collect();
        let names: BTreeSet<&str> = messages.iter().flat_map(|record| [&*record.src, &*record.dest]).collect();
        let hosts = names.into_iter().flat_map(words).collect();
        let filler = FILLER.split_whitespace().collect();
        let mut echoes = Self { filler, labels: HashSet::new(), hosts, contents: HashSet::new() };
        let content = |record: &&MessageRecord| echoes.content(&record.body_prefix(max_bytes));
        let is_init = |record: &&&MessageRecord| matches!(record.kind().as_deref(), Some("init" | "init_ok"));
        let inits: Vec<_> = messages.iter().filter(is_init).take(2).map(content).collect();
        let contents = messages.iter().map(content).collect();
        let labels = lines().filter(|(_, rest)| inits.contains(&echoes.content(rest))).take(inits.len());
        let labels = labels.flat_map(|(label, _)| words(label)).collect();
        (echoes.labels, echoes.contents) = (labels, contents);
        echoes
    }

    pub(super) fn is_echo(&self, line: &str) -> bool {
        // A word that starts with a digit is part of a timestamp.
        let is_routine = |word: String| {
            word.starts_with(|first: char| first.is_ascii_digit())
                || self.is_filler(&word)
                || self.labels.contains(&word)
        };
        split(line)
            .is_some_and(|(label, rest)| words(label).all(is_routine) && self.contents.contains(&self.content(rest)))
    }

    fn is_filler(&self, word: &str) -> bool {
        self.filler.contains(word) || self.hosts.contains(word)
    }

    /// Returns the words of a message that do not depend on its notation.
    fn content(&self, text: &str) -> BTreeSet<String> {
        let (mut content, mut follows_id) = (BTreeSet::new(), false);
        for word in words(text).filter(|word| !self.is_filler(word)) {
            let is_number_of_id = follows_id && word.bytes().all(|byte| byte.is_ascii_digit());
            follows_id = IDS.contains(&&*word);
            if !follows_id && !is_number_of_id && word != "type" {
                content.insert(word);
            }
        }
        content
    }
}

/// Splits a line into its label and the rest, if it has a brace.
fn split(line: &str) -> Option<(&str, &str)> {
    line.find('{').map(|brace| line.split_at(brace))
}

/// Returns the words of a text in a form in which `read_ok` and `ReadOk` are equal.
fn words(text: &str) -> impl Iterator<Item = String> {
    let words = text.split(|letter: char| !letter.is_alphanumeric() && letter != '_');
    words.filter(|word| !word.is_empty()).map(|word| word.replace('_', "").to_lowercase())
}
