//! Encodes every message in the journal for the HTML report, in delta-encoded columns that compress well.

use std::collections::HashMap;
use std::hash::Hash;

use gossip_gloomers_checker::edn::{DeltaEncoder, Ints};
use gossip_gloomers_checker::quote::truncate_chars;
use gossip_gloomers_simulator::network::{Fate, MessageRecord};
use gossip_gloomers_simulator::runner::Outcome;
use serde::Serialize;

use super::MAX_VALUE_CHARS;
use super::chunks::ChunkWriter;

/// The maximum number of elements of long lists to store in their original order. Once this limit is reached, lists are
/// sorted before they are encoded, so that a reordering of the same values costs nothing. The sorted lists have a
/// separate limit of the same size.
const MAX_ELEMENTS: usize = 2_000_000;

/// The messages in columnar form, in send order.
#[derive(Serialize, Default)]
pub(super) struct MessageColumns<'a> {
    /// The number of messages sent, including any that did not fit in the journal.
    total: usize,
    names: Vec<&'a str>,
    types: Vec<String>,
    /// The names of the possible fates. A message without a fate was still in flight when the test ended.
    fates: Vec<&'static str>,
    /// The IDs. Like the send times, each is stored as a delta from the previous message.
    id: Vec<i64>,
    sent_us: Vec<i64>,
    src: Vec<usize>,
    dest: Vec<usize>,
    kind: Vec<usize>,
    /// The time in flight. `fate` is a 1-based index into `fates`, or 0 for none.
    took_us: Vec<i64>,
    fate: Vec<usize>,
    /// The message index, time in flight and fate of each duplicate.
    again: Vec<(usize, i64, usize)>,
}

/// A long list of integers, which is stored separately from its message body.
#[derive(Serialize)]
pub(super) struct LongList {
    /// The index of the message.
    message: usize,
    /// The list's offset in the body, in UTF-16 code units because JavaScript indexes strings that way.
    at: usize,
    length: usize,
    is_sorted: bool,
    /// A delta against the sender's previous list with the same `is_sorted`: the number of elements to keep, and the
    /// elements to append. The elements are text because JavaScript would round large numbers.
    grown: Option<(usize, String)>,
}

/// The message bodies, one per line, with their long lists stored separately.
pub(super) struct Bodies {
    pub(super) texts: String,
    pub(super) lists: Vec<LongList>,
}

impl<'a> MessageColumns<'a> {
    /// Encodes the messages of a run and their bodies.
    pub(super) fn of(outcome: &'a Outcome) -> (Self, Bodies) {
        let journal = &outcome.journal;
        let mut records: Vec<&MessageRecord> =
            journal.records().iter().chain(journal.ignored_messages()).chain(journal.transfers()).collect();
        records.sort_by_key(|record| record.sent);
        let mut messages = Self {
            total: outcome.counts.all.msg + journal.ignored_messages().len() + journal.transfers().len(),
            fates: Fate::ALL.iter().map(|fate| fate.name()).collect(),
            ..Self::default()
        };
        let (mut names, mut types) = (Interner::default(), Interner::default());
        let (mut last_id, mut last_sent) = (0, 0);
        for (index, record) in records.iter().enumerate() {
            let (id, sent) = (record.id.cast_signed(), journal.us(record.sent));
            messages.id.push(id - last_id);
            messages.sent_us.push(sent - last_sent);
            (last_id, last_sent) = (id, sent);
            messages.src.push(names.intern(&*record.src));
            messages.dest.push(names.intern(&*record.dest));
            messages.kind.push(types.intern(record.header.kind.as_deref().unwrap_or("?")));
            let copy = |number: usize| match record.fates.get(number) {
                Some((at, fate)) => (journal.us(*at) - sent, 1 + fate_index(*fate)),
                None => (0, 0),
            };
            let (took, fate) = copy(0);
            messages.took_us.push(took);
            messages.fate.push(fate);
            if record.is_duplicated {
                let (took, fate) = copy(1);
                messages.again.push((index, took, fate));
            }
        }
        messages.names = names.all;
        messages.types = types.all.iter().map(|kind| truncate_chars(kind, MAX_VALUE_CHARS)).collect();
        (messages, Bodies::of(&records))
    }
}

impl Bodies {
    fn of(records: &[&MessageRecord]) -> Self {
        let (mut as_sent, mut sorted) = (DeltaEncoder::up_to(MAX_ELEMENTS), DeltaEncoder::up_to(MAX_ELEMENTS));
        let (mut texts, mut lists, mut chunks) = (String::new(), Vec::new(), ChunkWriter::default());
        for (message, record) in records.iter().enumerate() {
            chunks.write(&record.body, &mut texts);
            texts.push('\n');
            let Some(array) = record.array.as_deref() else { continue };
            let list = array.list();
            let at = array.offset();
            let grown = as_sent.encode(&record.src, list);
            let is_sorted = grown.is_none();
            let grown = grown.or_else(|| sorted.encode(&record.src, &sorted_copy(list)));
            lists.push(LongList {
                message,
                at: record.body[..at].encode_utf16().count(),
                length: list.len(),
                is_sorted,
                grown: grown.map(|delta| (delta.shared_len, joined(&delta.added))),
            });
        }
        Self { texts, lists }
    }
}

fn sorted_copy(list: &Ints) -> Ints {
    let mut elements: Vec<i64> = list.iter().collect();
    elements.sort_unstable();
    elements.into()
}

fn joined(elements: &[i64]) -> String {
    let mut text = String::new();
    for (index, element) in elements.iter().enumerate() {
        text.push_str(if index > 0 { "," } else { "" });
        text.push_str(itoa::Buffer::new().format(*element));
    }
    text
}

fn fate_index(fate: Fate) -> usize {
    Fate::ALL.iter().position(|other| *other == fate).expect("ALL lists every fate")
}

/// Assigns indices to distinct values in order of first occurrence.
struct Interner<T> {
    all: Vec<T>,
    indices: HashMap<T, usize>,
}

impl<T> Default for Interner<T> {
    fn default() -> Self {
        Self { all: Vec::new(), indices: HashMap::new() }
    }
}

impl<T: Clone + Eq + Hash> Interner<T> {
    fn intern(&mut self, value: T) -> usize {
        *self.indices.entry(value).or_insert_with_key(|value| {
            self.all.push(value.clone());
            self.all.len() - 1
        })
    }
}
