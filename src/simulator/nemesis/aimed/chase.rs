//! The nemesis of `--chase-leaders`, which cuts off every new leader and lets the previous one return.
//!
//! Such a series leaves the logs with unfinished work from several terms, as in figure 8 of the Raft paper. A leader is
//! recognized by the type of message that the busiest node sent most often before the chase.

use std::ops::RangeInclusive;

use chacha20::ChaCha8Rng;
use gossip_gloomers_runtime::time::{Duration, Time};
use rand::RngExt as _;

use super::traffic::{ObservedKind, ObservedTraffic, Recipient, Sent};
use super::{INSTANT, Scale};
use crate::nemesis::partition::{BlockedDirections, isolation};
use crate::nemesis::{Fault, FaultEffect, NemesisAction};

/// One in this many leaders may serve clients for an interval, so that they see the damage.
const SPARED_ONE_IN: u32 = 6;

/// Out of five leaders that are not spared, this many are cut off at once.
const CUT_AT_ONCE_IN_FIVE: u32 = 3;

/// The numbers of answers with which a leader can repair only a part of a follower's log.
const ANSWERS: RangeInclusive<u32> = 2..=3;

/// The number of intervals for which a leader is cut off if no other node takes over.
const MAX_INTERVALS: u32 = 4;

/// The answers that a new leader may get before it is cut off.
#[derive(Debug)]
struct AllowedAnswers {
    /// The index of their type, which is that of the first message to the leader.
    kind: Option<usize>,
    remaining: u32,
}

#[derive(Debug)]
pub(super) struct Chase {
    scale: Scale,
    /// A one-way partition is preferred, because the leader then gets the answers that are in flight.
    fault: Fault,
    /// The index of the type of message that a leader sends.
    leader_kind: usize,
    /// The node that was cut off last.
    previous: usize,
    /// Its successor, once that is known.
    next: Option<usize>,
    /// `None` unless the successor is cut off after a number of answers.
    answers: Option<AllowedAnswers>,
    /// When the successor is cut off, or else the busiest node.
    pub(super) due: Time,
}

impl Chase {
    /// Starts a chase. The busiest node is assumed to be the leader, and is due to be cut off right after `now`.
    ///
    /// Returns `None` if `faults` includes no partition, or if the nodes have not sent each other any messages.
    pub(super) fn start(faults: &[Fault], scale: Scale, traffic: &ObservedTraffic, now: Time) -> Option<Self> {
        let fault = [Fault::OneWay, Fault::Partition].into_iter().find(|fault| faults.contains(fault))?;
        let leader = traffic.busiest(now)?;
        let leader_kind = traffic.most_frequent_kind(leader)?;
        Some(Self {
            scale,
            fault,
            leader_kind,
            previous: leader,
            next: Some(leader),
            answers: None,
            due: now + INSTANT,
        })
    }

    /// Takes note of a message, which may reveal the next leader or be an answer to it.
    pub(super) fn observe(&mut self, sent: &Sent, kind: ObservedKind, now: Time, rng: &mut ChaCha8Rng) {
        if let Some(leader) = self.next {
            if sent.to == Recipient::Node(leader) && !sent.is_cut {
                self.count_answer(kind.index, now);
            }
            return;
        }

        let starts_to_lead = kind.is_change && kind.index == self.leader_kind;
        if starts_to_lead && sent.from != self.previous {
            self.on_new_leader(sent.from, now, rng);
        }
    }

    /// Counts a message to the new leader. The cut becomes due with the last allowed answer.
    fn count_answer(&mut self, kind: usize, now: Time) {
        let Some(answers) = &mut self.answers else { return };
        // The first message to the leader decides which type counts as an answer.
        if answers.kind.is_some_and(|answer_kind| answer_kind != kind) {
            return;
        }
        answers.kind = Some(kind);
        answers.remaining -= 1;
        if answers.remaining == 0 {
            self.answers = None;
            self.due = now + INSTANT;
        }
    }

    /// Draws when a new leader is cut off: at once, after a few answers, or at the latest after an interval.
    fn on_new_leader(&mut self, leader: usize, now: Time, rng: &mut ChaCha8Rng) {
        self.next = Some(leader);
        let at_once = now + INSTANT;
        let after_interval = at_once + self.scale.interval;

        if rng.random_ratio(1, SPARED_ONE_IN) {
            // A spared leader serves clients for the whole interval, so that they see any damage.
            self.due = after_interval;
        } else if rng.random_ratio(CUT_AT_ONCE_IN_FIVE, 5) {
            self.due = at_once;
        } else {
            // `count_answer` brings the cut forward once the leader has had these answers.
            self.answers = Some(AllowedAnswers { kind: None, remaining: rng.random_range(ANSWERS) });
            self.due = after_interval;
        }
    }

    /// Returns a partition that isolates the current leader, and the maximum duration of that partition. Resets the
    /// chase to wait for the next leader.
    pub(super) fn cut(&mut self, traffic: &ObservedTraffic, now: Time) -> (NemesisAction, Duration) {
        // If no new leader was recognized, fall back to the busiest node, and then to the previous victim.
        let victim = self.next.or_else(|| traffic.busiest(now)).unwrap_or(self.previous);
        let length = self.scale.interval * MAX_INTERVALS;

        self.previous = victim;
        self.next = None;
        self.answers = None;
        // If no node takes over, the next cut follows one interval after the end of this one.
        self.due = now + INSTANT + length + self.scale.interval;

        let directions = if self.fault == Fault::OneWay { BlockedDirections::One } else { BlockedDirections::Both };
        let grudges = isolation(self.scale.hosts.nodes, victim, directions);
        (NemesisAction::start(self.fault, FaultEffect::Partition(grudges)), length)
    }
}
