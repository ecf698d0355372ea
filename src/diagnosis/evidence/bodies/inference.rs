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
//! - It is a set that its sender keeps up to date and sends again and again, and is not an acknowledgment.
//! - It often names a value whose predecessor the sender lacks. A counter would hit the missing one just as often.
//! - It only repeats what another field has sent on the same link, as retries do, and skips the values in between.
//!
//! The fields are judged one by one, best first, so that a field gets no credit for the work of another.

use std::cmp::Reverse;

use foldhash::fast::FixedState;
use gossip_gloomers_simulator::services::Services;

use super::survey::{ClientValues, Field, FirstMoments, HostId, ItemId, Mention};
use crate::evidence::scalars::Keying;

type HashSet<T> = std::collections::HashSet<T, FixedState>;

/// At most one scalar in this many may be something that no client ever sent, such as a value that a node invented.
const TOLERANCE: usize = 100;

/// The number of values with a missing predecessor that confirm a field. Each one halves a counter's chance.
const MIN_GAPS: usize = 8;

/// The same for a field that only repeats, and a predecessor that was not sent on the link. Far more values are
/// missing from a link than from a node, so a counter has fewer chances to come that far.
const MIN_SKIPS: usize = 3;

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
        sent_on: HashSet::default(),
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
        if signs.confirm(&field, values.keying, &confirmed) {
            knowledge.add(&field);
            confirmed.push(field);
        } else if signs.leave_doubt() {
            doubtful.push(field);
        }
    }
    SortedFields { confirmed, doubtful, explains_reads: shown.all_follow(&knowledge.received) }
}

/// The numbers of a field's mentions that speak for or against it.
#[derive(Default)]
struct Signs {
    total: usize,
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
    /// The sender got the value before the receiver, and no confirmed field of the same message brings it as news.
    outward: usize,
    /// A confirmed field sends the value on the same link, and has already sent it to the receiver.
    resent: usize,
    /// No confirmed field sends the value's predecessor on the same link. Each value counts once.
    skips: usize,
}

impl Signs {
    /// Returns whether the signs confirm a field, after the better fields that are already `confirmed`.
    fn confirm(&self, field: &Field, keying: Keying, confirmed: &[Field]) -> bool {
        let is_needed = if confirmed.is_empty() { self.shown > 0 } else { self.shown_as_first > 0 };
        if field.is_defined || is_needed || 2 * self.prompt_news >= self.total {
            return true;
        }

        // The offsets of a log often equal its values, and go round for other reasons. So a further field counts only
        // if its receivers keep the values.
        if keying == Keying::Keyed && !confirmed.is_empty() && self.ignored > 0 {
            return false;
        }
        let is_set = keying == Keying::Unkeyed && field.longest > 1 && !field.repeats;
        let is_resent = field.scalars >= 2 * self.total;
        let is_state = is_set && is_resent && 2 * self.prompt >= self.total && 4 * self.outward >= self.total;
        let is_retry = self.resent == self.total && self.skips >= MIN_SKIPS;
        is_state || is_retry || self.gaps >= MIN_GAPS
    }

    /// Returns whether a field that is not confirmed may hold retries, because its receivers so often lack the value.
    fn leave_doubt(&self) -> bool {
        let news = self.total - self.old_news;
        if self.resent == self.total { 4 * news >= self.total } else { 4 * news > 3 * self.total }
    }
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
    /// The sender, the receiver and the item of each mention in the confirmed fields.
    sent_on: HashSet<(HostId, HostId, ItemId)>,
}

impl Knowledge<'_> {
    fn add(&mut self, confirmed: &Field) {
        confirmed.add_arrivals_to(&mut self.received);
        for &Mention { item, src, dest, sent, .. } in &confirmed.mentions {
            self.sent_to.add(dest, item, sent);
            self.sent_on.insert((src, dest, item));
        }
    }

    fn signs_of(&self, field: &Field) -> Signs {
        // Without keys, a list that repeats a number is likely to hold deltas or a version vector.
        let may_be_news = !field.repeats || self.values.keying == Keying::Keyed;

        let mut signs = Signs { total: field.mentions.len(), ..Signs::default() };
        let mut shown = FirstMoments::default();
        let mut prompt_news = FirstMoments::default();
        let mut after_gap = HashSet::default();
        let mut after_skip = HashSet::default();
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
            if first_sent != Some(sent) && self.is_sender_first(mention) {
                signs.outward += 1;
            }
            if first_sent.is_some_and(|first| first < sent) && self.sent_on.contains(&(src, dest, item)) {
                signs.resent += 1;
                if self.predecessors[item].is_some_and(|lower| !self.sent_on.contains(&(src, dest, lower))) {
                    after_skip.insert(item);
                }
            }
        }
        Signs { score: shown.count() + prompt_news.count(), gaps: after_gap.len(), skips: after_skip.len(), ..signs }
    }

    /// Returns whether the sender had sent the receiver no message of this type since it got the value.
    fn is_first_opportunity(&self, mention: &Mention) -> bool {
        let Some(receipt) = self.possible.get(mention.src, mention.item) else { return false };
        mention.previous_message.is_none_or(|previous| previous < receipt.time)
    }

    /// Returns whether the sender had the value before the receiver, unlike in an acknowledgment.
    fn is_sender_first(&self, &Mention { item, src, dest, .. }: &Mention) -> bool {
        self.possible.get(dest, item).is_none_or(|at_receiver| self.possible.is_before(src, item, at_receiver))
    }

    /// Returns whether the receiver lacked the value until the instant of the mention. Within that instant, an index
    /// may come just before the value.
    fn is_ahead_of_receiver(&self, mention: &Mention) -> bool {
        let at_receiver = self.possible.get(mention.dest, mention.item);
        at_receiver.is_none_or(|it| it.time >= mention.sent.time) && self.is_sender_first(mention)
    }

    fn explains_read(&self, &Mention { item, dest, arrival, .. }: &Mention) -> bool {
        let (Some(arrival), Some(shown)) = (arrival, self.shown.get(dest, item)) else { return false };
        arrival < shown && !self.received.is_before(dest, item, shown)
    }
}
