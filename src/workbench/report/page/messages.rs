//! Encodes every message in the journal for the HTML report, in delta-encoded columns that compress well.

use std::collections::HashMap;
use std::hash::Hash;

use gossip_gloomers_checker::edn::{DeltaEncoder, Ints};
use gossip_gloomers_checker::quote::truncate_chars;
use gossip_gloomers_simulator::network::{Fate, Journal, MessageRecord};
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
    /// The list's offset in the body, in UTF-16 code units.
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

        let mut columns = Self {
            total: outcome.counts.all.msg + journal.ignored_messages().len() + journal.transfers().len(),
            fates: Fate::ALL.iter().map(|fate| fate.name()).collect(),
            ..Self::default()
        };
        columns.add_headers(&records, journal);
        columns.add_flights(&records, journal);
        (columns, Bodies::of(&records))
    }

    /// Fills the columns of IDs, send times, endpoints and types.
    ///
    /// IDs and send times are stored as differences from the previous message. Endpoints and types are stored as
    /// indices into `self.names` and `self.types`, which are filled here too.
    fn add_headers(&mut self, records: &[&'a MessageRecord], journal: &Journal) {
        let mut names = Interner::default();
        let mut types = Interner::default();
        let mut previous_id = 0;
        let mut previous_sent_us = 0;
        for record in records {
            let id = record.id.cast_signed();
            self.id.push(id - previous_id);
            previous_id = id;

            let sent_us = journal.us(record.sent);
            self.sent_us.push(sent_us - previous_sent_us);
            previous_sent_us = sent_us;

            self.src.push(names.intern(&*record.src));
            self.dest.push(names.intern(&*record.dest));
            self.kind.push(types.intern(record.header.kind.as_deref().unwrap_or("?")));
        }
        self.names = names.values;
        self.types = types.values.iter().map(|kind| truncate_chars(kind, MAX_VALUE_CHARS)).collect();
    }

    /// Fills the columns with the time in flight and the fate of each message, and of its duplicate.
    fn add_flights(&mut self, records: &[&MessageRecord], journal: &Journal) {
        for (index, record) in records.iter().enumerate() {
            let original = EncodedFlight::of_copy(record, 0, journal);
            self.took_us.push(original.took_us);
            self.fate.push(original.fate);
            if record.is_duplicated {
                let duplicate = EncodedFlight::of_copy(record, 1, journal);
                self.again.push((index, duplicate.took_us, duplicate.fate));
            }
        }
    }
}

/// The time in flight and the fate of one copy of a message.
struct EncodedFlight {
    took_us: i64,
    /// A 1-based index into [`Fate::ALL`].
    fate: usize,
}

impl EncodedFlight {
    const STILL_IN_FLIGHT: Self = Self { took_us: 0, fate: 0 };

    /// Encodes the original of a message if `copy` is 0, and its duplicate if `copy` is 1.
    fn of_copy(record: &MessageRecord, copy: usize, journal: &Journal) -> Self {
        let Some(&(ended, fate)) = record.fates.get(copy) else { return Self::STILL_IN_FLIGHT };
        Self { took_us: journal.us(ended) - journal.us(record.sent), fate: 1 + fate_index(fate) }
    }
}

impl Bodies {
    /// Encodes the message bodies, one per line. The long lists in them are stored separately, as deltas.
    ///
    /// The lists keep their order until they have used up a shared budget of [`MAX_ELEMENTS`]. Further lists are sorted
    /// first, which makes their deltas smaller, and have a second budget of the same size.
    fn of(records: &[&MessageRecord]) -> Self {
        let mut original_encoder = DeltaEncoder::up_to(MAX_ELEMENTS);
        let mut sorted_encoder = DeltaEncoder::up_to(MAX_ELEMENTS);
        let mut chunks = ChunkWriter::default();

        let mut texts = String::new();
        let mut lists = Vec::new();
        for (index, record) in records.iter().enumerate() {
            chunks.write(&record.body, &mut texts);
            texts.push('\n');

            let Some(array) = record.array.as_deref() else { continue };
            let list = array.list();
            // An encoder returns `None` at its limit. If both do, the page gets only the length of the list.
            let (delta, is_sorted) = match original_encoder.encode(&record.src, list) {
                Some(delta) => (Some(delta), false),
                None => (sorted_encoder.encode(&record.src, &sorted_copy(list)), true),
            };
            lists.push(LongList {
                message: index,
                // JavaScript indexes strings by UTF-16 code units.
                at: record.body[..array.offset()].encode_utf16().count(),
                length: list.len(),
                is_sorted,
                grown: delta.map(|delta| (delta.shared_len, joined(&delta.added))),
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
        if index > 0 {
            text.push(',');
        }
        text.push_str(itoa::Buffer::new().format(*element));
    }
    text
}

fn fate_index(fate: Fate) -> usize {
    Fate::ALL.iter().position(|other| *other == fate).expect("ALL lists every fate")
}

/// Assigns indices to distinct values in order of first occurrence.
struct Interner<T> {
    values: Vec<T>,
    indices: HashMap<T, usize>,
}

impl<T> Default for Interner<T> {
    fn default() -> Self {
        Self { values: Vec::new(), indices: HashMap::new() }
    }
}

impl<T: Clone + Eq + Hash> Interner<T> {
    fn intern(&mut self, value: T) -> usize {
        *self.indices.entry(value).or_insert_with_key(|value| {
            self.values.push(value.clone());
            self.values.len() - 1
        })
    }
}
