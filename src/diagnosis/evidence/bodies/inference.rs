//! Tells the fields that carry the clients' values from those that only hold the same numbers.
//!
//! Maelstrom's values are 0, 1, 2 and so on, and so are indexes, lengths and sequence numbers. A field therefore counts
//! only if its sender could have had each value that it names. A counter that stays behind the values passes that test
//! too, so the run must also confirm the field in one of these ways:
//!
//! - The workload's protocol defines it.
//! - A node showed a value to a client after this field had brought it there, and no better field explains that.
//! - It mostly names values that its sender has just got, and that no other field takes to the receiver. This finds the
//!   field even if its receiver drops the values.
//! - It is a set of most of those values, as in a node that sends its whole state.
//! - It often names a value whose predecessor the sender lacks. A counter would hit the missing one just as often.
//!
//! The fields are judged one by one, best first, so that a field gets no credit for the work of another.

use std::cmp::Reverse;

use foldhash::fast::FixedState;
use gossip_gloomers_simulator::services::Services;

use super::survey::{ClientValues, Field, FirstMoments, ItemId, Mention};
use crate::evidence::scalars::Keying;

type HashSet<T> = std::collections::HashSet<T, FixedState>;

/// At most one scalar in this many may be something that no client ever sent, such as a value that a node invented.
const TOLERANCE: usize = 100;

/// The number of values with a missing predecessor that confirm a field. Each one halves a counter's chance.
const MIN_GAPS: usize = 8;

/// A field that is not confirmed may still hold retries, unless one of its mentions in this many is old news.
const OLD_NEWS_RATIO: usize = 4;

/// Keeps the `fields` in which every sender could have had each value, from a client or through one of those fields.
/// Returns when each host could first have had each item.
pub(super) fn keep_possible(fields: &mut Vec<Field>, values: &ClientValues) -> FirstMoments {
    fields.retain(|field| field.unknown * TOLERANCE <= field.scalars);
    loop {
        let mut receipts = values.given.clone();
        for field in fields.iter() {
            field.add_arrivals_to(&mut receipts);
        }

        // The reply of a service does not repeat the key, so a keyed value cannot be followed out of a service.
        let service_count = if values.keying == Keying::Keyed { Services::NAMES.len() } else { 0 };
        let is_possible = |&Mention { src, item, sent, .. }: &Mention| {
            receipts.is_before(src, item, sent) || (0..service_count).any(|it| receipts.is_before(it, item, sent))
        };

        // A field that goes may have been another field's only source.
        let count_before = fields.len();
        fields.retain(|field| field.mentions.iter().all(is_possible));
        if fields.len() == count_before {
            return receipts;
        }
    }
}

/// The fields that a run confirms, and those that it leaves in doubt.
pub(super) struct SortedFields {
    pub(super) confirmed: Vec<Field>,
    pub(super) doubtful: Vec<Field>,
    /// Whether the confirmed fields account for every value that a node has shown to a client.
    pub(super) explains_reads: bool,
}

/// Sorts the possible `fields`. `possible` comes from [`keep_possible`], and `shown` from the replies to clients.
pub(super) fn confirm(
    mut fields: Vec<Field>,
    values: &ClientValues,
    possible: &FirstMoments,
    shown: &FirstMoments,
) -> SortedFields {
    let mut knowledge = Knowledge {
        values,
        predecessors: values.predecessors(),
        possible,
        shown,
        received: values.given.clone(),
        sent_to: FirstMoments::default(),
    };
    fields.sort_by_cached_key(|field| {
        let signs = knowledge.signs_of(field);
        // An index or a constant may have the same signs as the values, but it is also sent when there are none.
        (!field.is_defined, Reverse(signs.score), field.scalars, !field.path.ends_with(']'))
    });

    let mut confirmed = Vec::new();
    let mut doubtful = Vec::new();
    for field in fields {
        let signs = knowledge.signs_of(&field);
        let mentions = field.mentions.len();
        // Once the values have one way to travel, another needs better evidence.
        let (is_needed, has_gaps) = if confirmed.is_empty() {
            (signs.shown > 0, signs.gaps >= MIN_GAPS)
        } else {
            (signs.shown_as_first > 0, signs.gaps >= MIN_GAPS && signs.ignored == 0)
        };
        let is_prompt = 2 * signs.prompt_news >= mentions;
        let is_state = knowledge.is_whole_set(&field) && 2 * signs.prompt >= mentions;
        if field.is_defined || is_needed || is_prompt || is_state || has_gaps {
            knowledge.add(&field);
            confirmed.push(field);
        } else if signs.old_news * OLD_NEWS_RATIO < mentions {
            doubtful.push(field);
        }
    }
    SortedFields { confirmed, doubtful, explains_reads: shown.all_follow(&knowledge.received) }
}

/// The numbers of a field's mentions that speak for or against it.
#[derive(Default)]
struct Signs {
    /// The receiver showed the value after the mention had arrived, and no confirmed field explains that.
    shown: usize,
    /// The mention counts as `shown`, and no other field can have brought the value earlier.
    shown_as_first: usize,
    /// The sender named the value at its first opportunity.
    prompt: usize,
    /// The mention is prompt, the receiver lacked the value, and no confirmed field takes it there.
    prompt_news: usize,
    /// The sum of `shown` and `prompt_news`, each of which counts once for a receiver and a value.
    score: usize,
    /// The sender lacked the value's predecessor. Each value counts once.
    gaps: usize,
    /// The mention arrived, but nothing else shows that the receiver ever had the value.
    ignored: usize,
    /// The receiver already had the value, or got it in another field of the same message.
    old_news: usize,
}

/// What is known about the hosts and the items, given the fields that are confirmed so far.
struct Knowledge<'k> {
    values: &'k ClientValues,
    predecessors: Vec<Option<ItemId>>,
    /// The receipts from clients and through any possible field.
    possible: &'k FirstMoments,
    shown: &'k FirstMoments,
    /// The receipts from clients and through the confirmed fields.
    received: FirstMoments,
    /// When a confirmed field first named an item to a host, whether or not that message arrived.
    sent_to: FirstMoments,
}

impl Knowledge<'_> {
    fn add(&mut self, confirmed: &Field) {
        confirmed.add_arrivals_to(&mut self.received);
        for mention in &confirmed.mentions {
            self.sent_to.add(mention.dest, mention.item, mention.sent);
        }
    }

    /// Returns whether one message of the field lists at least half of all values that it ever names. With keys, that
    /// may be a list of the last offset of each log, which often equals its last value.
    fn is_whole_set(&self, field: &Field) -> bool {
        let items: HashSet<ItemId> = field.mentions.iter().map(|mention| mention.item).collect();
        let is_set = self.values.keying == Keying::Unkeyed && field.longest > 1 && !field.repeats;
        is_set && 2 * field.longest >= items.len()
    }

    fn signs_of(&self, field: &Field) -> Signs {
        // Without keys, a list that repeats a number is likely to hold deltas or a version vector.
        let may_be_news = !field.repeats || self.values.keying == Keying::Keyed;

        let mut signs = Signs::default();
        let mut shown = FirstMoments::default();
        let mut prompt_news = FirstMoments::default();
        let mut after_gap = HashSet::default();
        for mention @ &Mention { item, src, dest, sent, arrival, .. } in &field.mentions {
            let first_sent = self.sent_to.get(dest, item);
            if self.is_first_opportunity(mention) {
                signs.prompt += 1;
                if may_be_news && first_sent.is_none() && self.is_ahead_of_receiver(mention) {
                    signs.prompt_news += 1;
                    prompt_news.add(dest, item, sent);
                }
            }
            if self.explains_read(mention) {
                signs.shown += 1;
                signs.shown_as_first += usize::from(self.possible.get(dest, item) == arrival);
                shown.add(dest, item, sent);
            }
            if self.predecessors[item].is_some_and(|lower| !self.possible.is_before(src, lower, sent)) {
                after_gap.insert(item);
            }
            if arrival.is_some() && self.received.get(dest, item).is_none() && self.shown.get(dest, item).is_none() {
                signs.ignored += 1;
            }
            if self.received.is_before(dest, item, sent) || first_sent == Some(sent) {
                signs.old_news += 1;
            }
        }
        Signs { score: shown.count() + prompt_news.count(), gaps: after_gap.len(), ..signs }
    }

    /// Returns whether the sender had sent the receiver no message of this type since it got the value.
    fn is_first_opportunity(&self, mention: &Mention) -> bool {
        let Some(receipt) = self.possible.get(mention.src, mention.item) else { return false };
        mention.previous_message.is_none_or(|previous| previous < receipt.time)
    }

    /// Returns whether the receiver lacked the value until the instant of the mention. Within that instant, an index
    /// may come just before the value, but an acknowledgment goes to a node that had the value before the sender.
    fn is_ahead_of_receiver(&self, &Mention { item, src, dest, sent, .. }: &Mention) -> bool {
        let Some(at_receiver) = self.possible.get(dest, item) else { return true };
        at_receiver.time >= sent.time && self.possible.is_before(src, item, at_receiver)
    }

    fn explains_read(&self, &Mention { item, dest, arrival, .. }: &Mention) -> bool {
        let (Some(arrival), Some(shown)) = (arrival, self.shown.get(dest, item)) else { return false };
        arrival < shown && !self.received.is_before(dest, item, shown)
    }
}
