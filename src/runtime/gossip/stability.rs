//! Causal stability: which operations every replica holds, so that no operation concurrent with them can still appear.
//!
//! An operation is causally stable once every replica holds it: every later operation has it in its causal past. A
//! replica may act on that when it also holds all operations that the replicas had made until then. A hub that all
//! nodes follow knows both: what a follower has acknowledged, and, if the message with that acknowledgement was
//! complete, that it holds everything that the follower held. So what is stable is a prefix of the hub's log. The hub
//! tells it like anything else; a follower adopts it as soon as it holds all that the hub held.
//!
//! Each incarnation appends an operation as it joins, and nothing is stable that does not include the joins of the
//! latest incarnation of every node, because the state of a dead incarnation is gone. So once its own join is stable, a
//! new incarnation holds everything that was ever stable. While there is no hub that all nodes follow, as in a
//! partition, nothing becomes stable.

use smallvec::SmallVec;

use super::log::Origin;
use super::log::{Log, Position, Slot};
use super::message::Message;
use super::{Event, OWN, Replica, Tick};
use crate::node::{Node, Peer};
use crate::outbox::Outbox;
use crate::time::Time;

/// The operation by which an incarnation joins; no view has one like it.
const JOIN: &[u8] = b"[]";

/// The operations known to be stable. Only a node that asks for it tracks them, but what others have found counts
/// before.
#[derive(Debug, Default)]
pub(super) struct Stability {
    /// By slot, the highest stable number.
    numbers: Vec<u32>,
    /// The number of changes of `numbers`.
    pub version: u64,
    /// As a hub: the position up to which operations are stable.
    decided: Position,
    /// By node, its latest incarnation that has joined, and the position of its join.
    joined: Vec<(u64, Position)>,
    /// The number of the operation by which this incarnation joins, if it tracks stability.
    join: Option<u32>,
}

impl Stability {
    pub(super) const fn decided(&self) -> Position {
        self.decided
    }

    /// Whether this replica takes part in finding out what is stable.
    pub(super) const fn is_tracked(&self) -> bool {
        self.join.is_some()
    }

    /// By slot, the highest stable number.
    pub(super) fn numbers(&self) -> &[u32] {
        &self.numbers
    }

    /// The highest stable number of an origin; 0 if there is none.
    pub(super) fn number(&self, slot: Slot) -> u32 {
        self.numbers.get(slot as usize).copied().unwrap_or_default()
    }

    /// See [`Replicated::has_caught_up`](super::Replicated::has_caught_up).
    pub(super) fn has_caught_up(&self) -> bool {
        self.join.is_some_and(|join| self.number(OWN) >= join)
    }

    fn raise(&mut self, slot: Slot, to: u32) {
        let index = slot as usize;
        if self.numbers.len() <= index {
            self.numbers.resize(index + 1, 0);
        }
        let number = &mut self.numbers[index];
        self.version += u64::from(*number < to);
        *number = to.max(*number);
    }

    /// As a hub, finds the stable numbers of each origin: all nodes hold the operations below a position.
    fn decide(&mut self, log: &Log, common: Position) {
        // An operation that was lost on the way has a higher position than later ones of its origin, and those are not
        // stable before it.
        let mut ends: SmallVec<[u32; 32]> = SmallVec::from_elem(u32::MAX, log.origins());
        for (run, _) in log.runs(common..log.end()) {
            let end = &mut ends[run.slot as usize];
            *end = run.first.min(*end);
        }
        for (run, _) in log.runs(self.decided..common) {
            self.raise(run.slot, log.held().numbers(run.slot).last_below(ends[run.slot as usize]));
        }
        self.decided = common;
    }

    /// Records the joins in a range of positions.
    fn on_operations(&mut self, log: &Log, range: std::ops::Range<Position>) {
        for (run, part) in log.runs(range) {
            let Origin { node, incarnation } = log.origin(run.slot);
            if let Some(joined) = self.joined.get_mut(node as usize).filter(|joined| joined.0 < incarnation)
                && let Some((_, at)) = log.texts(part.clone()).zip(part).find(|(text, _)| *text == JOIN)
            {
                *joined = (incarnation, at);
            }
        }
    }
}

impl Replica {
    /// See [`Replicated::track_stability`](super::Replicated::track_stability).
    pub(super) fn track_stability<N: Node<Timer: From<Tick>>>(&mut self, out: &mut Outbox<N>) {
        self.stability.join = Some(self.next_number());
        self.stability.joined = vec![(0, 0); self.links.len()];
        self.stability.on_operations(&self.log, 0..self.log.end());
        self.append(JOIN, out);
    }

    /// Records new operations.
    pub(super) fn on_joins(&mut self, range: std::ops::Range<Position>) {
        if self.stability.is_tracked() {
            self.stability.on_operations(&self.log, range);
        }
    }

    /// As the hub of all nodes, finds what all of them hold.
    pub(super) fn decide_stable(&mut self) {
        if !self.stability.is_tracked() || !self.is_hub() {
            return;
        }
        let is_joined = self.peers().all(|peer| self.is_follower(peer));
        let common = self.peers().map(|peer| self.links[peer].common).min().unwrap_or(self.log.end());
        let Self { stability, links, log, .. } = self;
        let mut joined = stability.joined.iter().zip(links.iter());
        let includes_joins =
            joined.all(|((joined, at), link)| *joined >= link.incarnation && *joined > 0 && *at < common);
        if !is_joined || !includes_joins || common <= stability.decided {
            return;
        }
        stability.decide(log, common);
    }

    /// Adopts what a peer has found to be stable.
    pub(super) fn on_stable(&mut self, message: &Message<'_>) {
        for (origin, number) in message.stable().filter(|(origin, _)| (origin.node as usize) < self.links.len()) {
            self.stability.raise(self.log.slot(origin), number);
        }
    }

    /// Called when this replica holds everything that a peer has held. The hub finds out what is stable now.
    pub(super) fn on_complete(&mut self, peer: Peer, now: Time) {
        if self.stability.is_tracked() {
            self.links[peer].common = self.links[peer].outbound.acked.watermark();
            let before = self.stability.version;
            self.decide_stable();
            if self.stability.version > before {
                self.deadlines.by(Event::Round, self.rounds.next(now));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A log of one origin with operations in this order.
    fn log(numbers: &[u32]) -> Log {
        let mut log = Log::default();
        let slot = log.slot(Origin { node: 0, incarnation: 1 });
        for number in numbers {
            log.insert((slot, *number), None, std::iter::once(&b"7"[..]));
        }
        log
    }

    #[test]
    fn an_operation_is_not_stable_before_an_earlier_one_that_arrived_later() {
        let log = log(&[1, 2, 5, 3, 4, 6]);
        let mut stability = Stability::default();
        let numbers = (1..=6).map(|common| {
            stability.decide(&log, common);
            stability.number(0)
        });
        assert_eq!(numbers.collect::<Vec<_>>(), [1, 2, 2, 3, 5, 6]);
    }

    #[test]
    fn an_incarnation_has_joined_by_its_join_and_by_nothing_before() {
        let mut log = Log::default();
        let slot = log.slot(Origin { node: 0, incarnation: 5 });
        let mut stability = Stability { joined: vec![(0, 0)], ..Stability::default() };
        for (number, text, joined) in [(1, &b"7"[..], (0, 0)), (2, JOIN, (5, 1)), (3, JOIN, (5, 1))] {
            let end = log.end();
            log.insert((slot, number), None, std::iter::once(text));
            stability.on_operations(&log, end..log.end());
            assert_eq!(stability.joined, [joined]);
        }
    }

    #[test]
    fn operations_whose_predecessors_died_with_their_node_become_stable() {
        let mut stability = Stability::default();
        stability.decide(&log(&[1, 4, 5]), 3);
        assert_eq!(stability.number(0), 5);
    }
}
