//! The messages of the page, all that the journal has, in columns that compress well: numbers as differences.

use std::collections::HashMap;
use std::hash::Hash;

use serde::Serialize;

use super::MAX_VALUE_CHARS;
use super::pieces::Pieces;
use crate::edn::{Growth, Ints};
use crate::network::{Fate, MessageRecord};
use crate::quote::cut;
use crate::runner::Outcome;

/// How many elements of long lists are stored as they were sent; later lists are sorted, so that the same values in
/// another order add nothing, and of these as many elements are stored.
const MAX_ELEMENTS: usize = 2_000_000;

/// Messages in columns, in the order of sending.
#[derive(Serialize, Default)]
pub(super) struct Messages<'a> {
    /// How many there were; those that are missing here are missing in the journal.
    total: usize,
    names: Vec<&'a str>,
    types: Vec<String>,
    /// What may have become of a message; without one it was under way at the end.
    fates: Vec<&'static str>,
    /// Differences from the message before.
    id: Vec<i64>,
    sent_us: Vec<i64>,
    src: Vec<usize>,
    dest: Vec<usize>,
    kind: Vec<usize>,
    /// How long the message was under way, and its fate, by its place in `fates` from one.
    took_us: Vec<i64>,
    fate: Vec<usize>,
    /// The same of second copies, with the index of the message.
    again: Vec<(usize, i64, usize)>,
}

/// A long list of integers, which is left out of the body of a message.
#[derive(Serialize)]
pub(super) struct LongList {
    /// The index of the message.
    message: usize,
    /// Where in the body the list begins, in units of UTF-16, as scripts count.
    at: usize,
    length: usize,
    is_sorted: bool,
    /// How many elements to keep of the last list of its sender that is sorted or not, too, and the text of those that
    /// follow. A script would round large numbers.
    grown: Option<(usize, String)>,
}

/// The bodies of messages: their texts, a line each, without the long lists.
pub(super) struct Bodies {
    pub(super) texts: String,
    pub(super) lists: Vec<LongList>,
}

impl<'a> Messages<'a> {
    /// The messages, and their bodies.
    pub(super) fn of(outcome: &'a Outcome) -> (Self, Bodies) {
        let journal = &outcome.journal;
        let mut passages: Vec<&MessageRecord> =
            journal.passages().iter().chain(journal.unheard()).chain(journal.transfers()).collect();
        passages.sort_by_key(|passage| passage.sent);
        let mut messages = Self {
            total: outcome.counts.all.msg + journal.unheard().len() + journal.transfers().len(),
            fates: Fate::ALL.iter().map(|fate| fate.name()).collect(),
            ..Self::default()
        };
        let (mut names, mut types) = (Distinct::default(), Distinct::default());
        let (mut last_id, mut last_sent) = (0, 0);
        for (index, passage) in passages.iter().enumerate() {
            let (id, sent) = (passage.id.cast_signed(), journal.us(passage.sent));
            messages.id.push(id - last_id);
            messages.sent_us.push(sent - last_sent);
            (last_id, last_sent) = (id, sent);
            messages.src.push(names.place(&*passage.src));
            messages.dest.push(names.place(&*passage.dest));
            messages.kind.push(types.place(passage.kind().unwrap_or("?".into())));
            let copy = |number: usize| match passage.fates.get(number) {
                Some((at, fate)) => (journal.us(*at) - sent, 1 + place_of(*fate)),
                None => (0, 0),
            };
            let (took, fate) = copy(0);
            messages.took_us.push(took);
            messages.fate.push(fate);
            if passage.twice {
                let (took, fate) = copy(1);
                messages.again.push((index, took, fate));
            }
        }
        messages.names = names.all;
        messages.types = types.all.iter().map(|kind| cut(kind, MAX_VALUE_CHARS)).collect();
        (messages, Bodies::of(&passages))
    }
}

impl Bodies {
    fn of(passages: &[&MessageRecord]) -> Self {
        let (mut as_sent, mut sorted) = (Growth::up_to(MAX_ELEMENTS), Growth::up_to(MAX_ELEMENTS));
        let (mut texts, mut lists, mut pieces) = (String::new(), Vec::new(), Pieces::default());
        for (message, passage) in passages.iter().enumerate() {
            pieces.write(&passage.body, &mut texts);
            texts.push('\n');
            let Some(array) = passage.array.as_deref() else { continue };
            let (list, (at, _)) = (array.list(), array.place());
            let grown = as_sent.of(&passage.src, list);
            let is_sorted = grown.is_none();
            let grown = grown.or_else(|| sorted.of(&passage.src, &in_order(list)));
            lists.push(LongList {
                message,
                at: passage.body[..at].encode_utf16().count(),
                length: list.len(),
                is_sorted,
                grown: grown.map(|(keep, new)| (keep, joined(&new))),
            });
        }
        Self { texts, lists }
    }
}

fn in_order(list: &Ints) -> Ints {
    let mut elements: Vec<i64> = list.iter().collect();
    elements.sort_unstable();
    elements.into()
}

fn joined(elements: &[i64]) -> String {
    let mut text = String::new();
    for (place, element) in elements.iter().enumerate() {
        text.push_str(if place > 0 { "," } else { "" });
        text.push_str(itoa::Buffer::new().format(*element));
    }
    text
}

fn place_of(fate: Fate) -> usize {
    Fate::ALL.iter().position(|other| *other == fate).unwrap_or_default()
}

/// Values in the order in which they first occur.
struct Distinct<T> {
    all: Vec<T>,
    places: HashMap<T, usize>,
}

impl<T> Default for Distinct<T> {
    fn default() -> Self {
        Self { all: Vec::new(), places: HashMap::new() }
    }
}

impl<T: Clone + Eq + Hash> Distinct<T> {
    fn place(&mut self, value: T) -> usize {
        *self.places.entry(value).or_insert_with_key(|value| {
            self.all.push(value.clone());
            self.all.len() - 1
        })
    }
}
