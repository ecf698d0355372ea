//! The nemesis of `--chase-leaders`, which cuts off every new leader and lets the previous one return.
//!
//! Such a series leaves the logs with unfinished work from several terms, as in figure 8 of the Raft paper. A leader is
//! recognized by the type of message that the busiest node sent most often before the chase.

use std::ops::RangeInclusive;

use chacha20::ChaCha8Rng;
use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_runtime::time::{Duration, Time};
use rand::RngExt as _;

use super::strike::isolation;
use super::traffic::{ObservedTraffic, Recipient, Sent};
use super::{INSTANT, Scale};
use crate::nemesis::{Fault, FaultEffect, FaultTransition, NemesisAction};

/// One in this many leaders may serve clients for an interval, so that they see the damage.
const SPARED_ONE_IN: u32 = 6;

/// The numbers of answers with which a leader can repair only a part of a follower's log.
const ANSWERS: RangeInclusive<u32> = 2..=3;

/// The number of intervals for which a leader is cut off if no other node takes over.
const MAX_INTERVALS: u32 = 4;

#[derive(Debug)]
pub(super) struct Chase {
    scale: Scale,
    /// A one-way partition is preferred, because the leader then gets the answers that are in flight.
    fault: Fault,
    /// The index of the type of message that a leader sends.
    kind: usize,
    /// The node that was cut off last.
    previous: usize,
    /// Its successor, once that is known.
    next: Option<usize>,
    /// The type of the first message to the successor, and the number of such answers that it may still get.
    answers: Option<(Option<usize>, u32)>,
    /// When the successor is cut off, or else the busiest node.
    pub(super) due: Time,
}

impl Chase {
    /// Returns `None` if no fault is a partition, or if the nodes have not sent each other any messages.
    pub(super) fn start(faults: &[Fault], scale: Scale, traffic: &ObservedTraffic, now: Time) -> Option<Self> {
        let fault = [Fault::OneWay, Fault::Partition].into_iter().find(|fault| faults.contains(fault))?;
        let leader = traffic.busiest(now)?;
        let kind = traffic.most_frequent_kind(leader)?;
        Some(Self { scale, fault, kind, previous: leader, next: Some(leader), answers: None, due: now + INSTANT })
    }

    /// Takes note of a message. `is_change` is whether its sender had not sent this `kind` for a while.
    pub(super) fn observe(&mut self, sent: &Sent, kind: usize, is_change: bool, now: Time, rng: &mut ChaCha8Rng) {
        if is_change && kind == self.kind && self.next.is_none() && sent.from != self.previous {
            self.on_new_leader(sent.from, now, rng);
        } else if let Some((wanted, left)) = &mut self.answers
            && self.next.map(Recipient::Node) == Some(sent.to)
            && !sent.is_cut
            && *wanted.get_or_insert(kind) == kind
        {
            *left -= 1;
            if *left == 0 {
                (self.answers, self.due) = (None, now + INSTANT);
            }
        }
    }

    fn on_new_leader(&mut self, leader: usize, now: Time, rng: &mut ChaCha8Rng) {
        (self.next, self.due) = (Some(leader), now + INSTANT + self.scale.interval);
        if rng.random_ratio(1, SPARED_ONE_IN) {
            return;
        }
        if rng.random_ratio(3, 5) {
            self.due = now + INSTANT;
        } else {
            self.answers = Some((None, rng.random_range(ANSWERS)));
        }
    }

    /// Returns the partition that is due and its longest duration, and starts to wait for the next leader.
    pub(super) fn cut(&mut self, traffic: &ObservedTraffic, now: Time) -> (NemesisAction, Duration) {
        self.previous = self.next.take().or_else(|| traffic.busiest(now)).unwrap_or(self.previous);
        let length = self.scale.interval * MAX_INTERVALS;
        (self.answers, self.due) = (None, now + INSTANT + length + self.scale.interval);
        let grudges = isolation(self.scale.hosts.nodes, self.previous, self.fault == Fault::OneWay);
        let transition = FaultTransition::Begins(self.fault);
        (NemesisAction { transition, invocation_value: Value::Nil, effect: FaultEffect::Partition(grudges) }, length)
    }
}
