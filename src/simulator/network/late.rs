//! Keeps messages out of the network for a while: those on a held or lagging link, and those that are postponed.
//!
//! A kept message is in no receiver's queue. It therefore holds up no other message, and survives a restart of its
//! receiver. Its latency starts when it enters the network, and partitions apply to it from then on.

use std::collections::BTreeMap;

use chacha20::ChaCha8Rng;
use gossip_gloomers_runtime::time::{Duration, Time};
use rand::RngExt as _;

use super::Shape;
use super::fault::{Faults, MessageFault};
use super::inbox::LinkOrder;
use super::jitter::stream;
use super::link::Link;
use super::{Fate, Message, Network};

/// The ID of the random stream reserved for `--late`.
const LATE_STREAM: u64 = 102;

/// The range of the time by which `--late` postpones a message, in milliseconds: from less than a heartbeat to several
/// election timeouts.
const LATE_MS: [u32; 2] = [20, 4_000];

/// Draws a whole number of milliseconds between two bounds, so that each order of magnitude is equally likely.
pub fn log_uniform_ms([min, max]: [u32; 2], rng: &mut ChaCha8Rng) -> Duration {
    // Accepting a candidate with a probability of `min / ms` needs no floating-point function that varies by platform.
    loop {
        let ms = rng.random_range(min..=max);
        if rng.random_ratio(min, ms) {
            return Duration::from_millis(ms.into());
        }
    }
}

/// One copy of a message that has yet to enter the network.
#[derive(Debug, Clone)]
pub(super) struct KeptMessage {
    pub(super) message: Message,
    latency: Duration,
}

impl KeptMessage {
    pub(super) fn new(message: Message, now: Time) -> Self {
        Self { latency: message.deadline.since(now), message }
    }
}

/// A postponed message's place among those that are due at the same time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct QueuePlace(u64);

/// The messages that a network keeps.
#[derive(Debug)]
pub(super) struct LateMessages {
    /// Whether a message must wait for the earlier ones on its link.
    keeps_order: bool,
    /// Whether steps give single messages other latencies, as they do in the plan of a run with random latency.
    has_listed_latencies: bool,
    /// The probability that a message is postponed.
    share: f64,
    rng: ChaCha8Rng,
    /// The messages that wait for a time, ordered by that time and then by the order in which they were kept.
    postponed: BTreeMap<(Time, QueuePlace), KeptMessage>,
    /// The number of places that have been reserved.
    places: u64,
    /// The messages that wait for a release, in order.
    held: Vec<KeptMessage>,
    /// The number of messages that were postponed at random.
    pub(super) drawn: u64,
}

impl LateMessages {
    pub(super) fn new(seed: u64) -> Self {
        let rng = stream(seed, LATE_STREAM);
        Self {
            keeps_order: false,
            has_listed_latencies: false,
            share: 0.0,
            rng,
            postponed: BTreeMap::new(),
            places: 0,
            held: Vec::new(),
            drawn: 0,
        }
    }

    /// Adds random lateness to the random `faults` of a message, unless it is dropped. The message counts as late once,
    /// whether it is postponed, its copy is, or both.
    pub(super) fn draw(&mut self, faults: &mut Faults) {
        if self.share == 0.0 || faults.contains(&MessageFault::Dropped) {
            return;
        }

        let mut is_late = false;
        // Half of the duplicates arrive late.
        if faults[..] == [MessageFault::Duplicated] && self.rng.random() {
            faults[0] = MessageFault::RepeatedAfter(log_uniform_ms(LATE_MS, &mut self.rng));
            is_late = true;
        }
        if self.rng.random_bool(self.share) {
            faults.push(MessageFault::Postponed(log_uniform_ms(LATE_MS, &mut self.rng)));
            is_late = true;
        }
        if is_late {
            self.drawn += 1;
        }
    }

    /// Returns when the next postponed message is due to enter the network.
    pub(super) fn next(&self) -> Option<Time> {
        self.postponed.first_key_value().map(|((at, _), _)| *at)
    }

    /// Stops postponing at random, and makes all postponed messages due, in their order.
    pub(super) fn end(&mut self) {
        self.share = 0.0;
        for kept in std::mem::take(&mut self.postponed).into_values() {
            self.postpone(kept, Time::ZERO);
        }
    }

    /// Returns when the last postponed message of a link is due to enter the network.
    fn last_on(&self, link: Link) -> Option<Time> {
        self.postponed.iter().rev().find(|(_, kept)| kept.message.link() == Some(link)).map(|((at, _), _)| *at)
    }

    fn postpone(&mut self, kept: KeptMessage, until: Time) {
        let place = self.reserve_place();
        self.postpone_in_place(kept, until, place);
    }

    /// Returns a place after those of all messages that have been postponed so far.
    pub(super) const fn reserve_place(&mut self) -> QueuePlace {
        self.places += 1;
        QueuePlace(self.places)
    }

    pub(super) fn postpone_in_place(&mut self, kept: KeptMessage, until: Time, place: QueuePlace) {
        self.postponed.insert((until, place), kept);
    }
}

impl Network {
    /// Sets the fraction of server messages that are postponed by a random time.
    pub const fn postpone_at_random(&mut self, share: f64) {
        self.late.share = share;
    }

    /// Keeps the messages of each link in order from now on. This is for [`Ordered`](super::Delivery::Ordered).
    pub const fn keep_order(&mut self) {
        self.late.keeps_order = true;
    }

    /// Treats the latency as random, so that a plan with `delay` steps repeats the run that it was recorded from.
    pub(crate) const fn expect_listed_latencies(&mut self) {
        self.late.has_listed_latencies = true;
    }

    /// Holds the links to each node from the senders listed at its index, and releases all other links. Returns the
    /// number of messages that were released.
    pub fn hold(&mut self, grudges: &[Vec<usize>], now: Time) -> usize {
        self.links.hold(grudges);
        let is_free =
            |kept: &mut KeptMessage| kept.message.link().is_none_or(|Link { from, to }| !self.links.is_held(from, to));
        let released: Vec<_> = self.late.held.extract_if(.., is_free).collect();
        let count = released.len();
        for kept in released {
            self.release(kept, now);
        }
        count
    }

    /// Adds `lag` to the latency of the links to each node from the senders listed at its index, and of no others.
    pub fn lag(&mut self, grudges: &[Vec<usize>], lag: Duration) {
        self.links.set_lag(grudges, lag);
    }

    /// Returns whether any message is being kept.
    pub fn keeps_messages(&self) -> bool {
        !self.late.postponed.is_empty() || !self.late.held.is_empty()
    }

    /// Returns the postponed and the held messages for `receiver`, each with its expected arrival time. The time is
    /// `None` for a held message, which waits until its link is released.
    pub fn kept_for(&self, receiver: usize) -> impl Iterator<Item = (Option<Time>, &Message)> {
        let postponed =
            self.late.postponed.iter().map(|((wait_end, _), kept)| (Some(*wait_end + kept.latency), &kept.message));
        let held = self.late.held.iter().map(|kept| (None, &kept.message));
        postponed.chain(held).filter(move |(_, message)| message.receiver == Some(receiver))
    }

    /// Passes one copy of a message on to its receiver's inbox, either now or later.
    ///
    /// The message is postponed by `wait` plus any lag of its link. If the link is held, the message is kept until the
    /// link is released. For a postponed message, `admit_due` checks for a hold when the wait ends.
    pub(super) fn admit(&mut self, message: Message, wait: Duration, now: Time) {
        let Some(link) = message.link() else {
            assert!(wait.is_zero(), "only messages between servers are postponed");
            self.push(message, now);
            return;
        };
        let wait = wait.saturating_add(self.links.take_lag(link.from, link.to));

        if self.late.keeps_order
            && let Some(predecessor_due) = self.late.last_on(link)
        {
            // The message must not overtake an earlier one that is still postponed.
            self.late.postpone(KeptMessage::new(message, now), predecessor_due.max(now + wait));
        } else if !wait.is_zero() {
            self.late.postpone(KeptMessage::new(message, now), now + wait);
        } else if self.links.is_held(link.from, link.to) {
            self.hold_or_release(KeptMessage::new(message, now), now);
        } else {
            self.push(message, now);
        }
    }

    /// Ends the wait of the postponed messages that are due by `now`.
    pub(super) fn admit_due(&mut self, now: Time) {
        while self.late.next().is_some_and(|due| due <= now) {
            let (_, kept) = self.late.postponed.pop_first().expect("a message is due");
            self.hold_or_release(kept, now);
        }
    }

    fn hold_or_release(&mut self, kept: KeptMessage, now: Time) {
        if kept.message.link().is_some_and(|Link { from, to }| self.links.is_held(from, to)) {
            self.links.count_held();
            self.late.held.push(kept);
        } else {
            self.release(kept, now);
        }
    }

    fn release(&mut self, KeptMessage { message, latency }: KeptMessage, now: Time) {
        self.push(Message { deadline: now + latency, ..message }, now);
    }

    /// Puts a message into its receiver's inbox. The test's settings determine whether it may overtake earlier messages
    /// on the same link.
    fn push(&mut self, message: Message, now: Time) {
        let receiver = message.receiver.expect("a message is addressed to a client or to a receiver");
        let has_varying_latency = self.conditions.latency.shape != Shape::Constant || self.late.has_listed_latencies;
        let order = match (self.late.keeps_order, has_varying_latency) {
            (true, _) => LinkOrder::Kept,
            (false, false) => LinkOrder::Steady,
            (false, true) => LinkOrder::Random,
        };
        self.receivers[receiver].inbox.push(message, now, order, &mut self.delays);
        // The push may have made the inbox drop messages that a partition blocks.
        self.on_inbox_changed(receiver, now, Fate::Partitioned);
    }
}

#[cfg(test)]
mod tests;
