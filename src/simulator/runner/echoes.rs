//! Recognizes endless loops of messages while the clients are still active, so that a slow flood need not run for the
//! whole test.
//!
//! A node *echoes* a message if it sends the same content right after that content arrived, or right after a service
//! refused it. A *chain* is a series of such echoes. Timers can imitate an echo, but jitter soon breaks a chain of such
//! coincidences, so chains are followed only in tests with jitter.

use std::collections::{HashMap, VecDeque};

use gossip_gloomers_runtime::time::{Duration, Time};

use crate::workload::client::TIMEOUT;

/// The longest time between an arrival and its echo. It exceeds the stalls of a busy machine.
const MAX_REACTION: Duration = Duration::from_millis(50);
/// The longest mean time between an arrival and its echo in an endless chain.
const MAX_MEAN_REACTION: Duration = Duration::from_millis(3);
/// A chain is endless after this many hops more than there are nodes.
const EXTRA_HOPS: u32 = 30;
/// The number of endless chains per node that are no flood. A token may circulate on purpose.
const CHAINS_PER_NODE: usize = 2;
/// A chain has ended if its latest message was sent this long ago.
const MAX_SILENCE: Duration = Duration::from_secs(2);
/// The time between two counts of the chains.
const COUNT_INTERVAL: Duration = Duration::from_millis(250);
/// The work per count, in approximate microseconds of CPU time, from which a flood is too expensive to let it grow. At
/// this cost, a test of 20 s takes more than 7 s.
const MAX_WORK_PER_COUNT: u64 = 60_000;

/// A series of echoes.
#[derive(Debug, Clone, Copy)]
struct Chain {
    content: u64,
    is_refused: bool,
    began: Time,
    /// When the latest message was sent or delivered.
    latest: Time,
    hops: u32,
    /// The total time between arrivals and their echoes.
    reactions: Duration,
}

/// The endless chains at one moment.
#[derive(Debug, Clone, Copy, Default)]
struct Census {
    at: Time,
    work: u64,
    /// The number of messages that go from node to node without end.
    circulating: usize,
    /// The number of requests that a service has refused for longer than a client waits.
    refused: usize,
    is_expensive: bool,
}

/// The chains of one test.
#[derive(Debug)]
pub(crate) struct Echoes {
    nodes: usize,
    /// The chains whose latest message is in flight, by the ID of that message.
    in_flight: HashMap<u64, Chain>,
    /// The chains whose latest message has arrived, by node and content, oldest first.
    arrived: HashMap<(usize, u64), VecDeque<Chain>>,
    census: Census,
}

impl Echoes {
    pub(crate) fn new(nodes: usize) -> Self {
        Self { nodes, in_flight: HashMap::new(), arrived: HashMap::new(), census: Census::default() }
    }

    /// Records that a node sent the message `id`, whose content has the given hash.
    pub(crate) fn on_send(&mut self, node: usize, id: u64, content: u64, now: Time) {
        let mut arrived = self.arrived.get_mut(&(node, content));
        let cause =
            std::iter::from_fn(|| arrived.as_mut()?.pop_front()).find(|it| now.since(it.latest) <= MAX_REACTION);
        let chain = match cause {
            Some(it) => Chain { hops: it.hops + 1, reactions: it.reactions + now.since(it.latest), latest: now, ..it },
            None => Chain { content, is_refused: false, began: now, latest: now, hops: 0, reactions: Duration::ZERO },
        };
        self.in_flight.insert(id, chain);
    }

    /// Records that a service handled a request. `refusal` is the ID of the reply, if the reply is an error.
    pub(crate) fn on_served(&mut self, request: u64, refusal: Option<u64>) {
        if let Some((chain, reply)) = self.in_flight.remove(&request).zip(refusal) {
            self.in_flight.insert(reply, Chain { is_refused: true, ..chain });
        }
    }

    /// Records that the message `id` was delivered to a node.
    pub(crate) fn on_delivery(&mut self, node: usize, id: u64, now: Time) {
        if let Some(chain) = self.in_flight.remove(&id) {
            self.arrived.entry((node, chain.content)).or_default().push_back(Chain { latest: now, ..chain });
        }
    }

    /// Counts the endless chains and forgets those that have ended, if that is due. `work` is the test's total.
    ///
    /// While a node is killed or paused, the others may be waiting for a lock that it holds, so every chain restarts.
    pub(crate) fn count(&mut self, now: Time, work: u64, is_any_node_stopped: impl FnOnce() -> bool) {
        let elapsed = now.since(self.census.at);
        if elapsed < COUNT_INTERVAL {
            return;
        }
        let is_kept = !is_any_node_stopped();
        self.in_flight.retain(|_, chain| is_kept && now.since(chain.latest) <= MAX_SILENCE);
        self.arrived.retain(|_, chains| {
            chains.retain(|chain| is_kept && now.since(chain.latest) <= MAX_REACTION);
            !chains.is_empty()
        });
        let is_endless = |chain: &&Chain| {
            chain.hops.saturating_sub(EXTRA_HOPS) as usize > self.nodes
                && chain.reactions <= MAX_MEAN_REACTION * chain.hops
        };
        let endless = self.in_flight.values().chain(self.arrived.values().flatten()).filter(is_endless);
        self.census = Census {
            at: now,
            work,
            circulating: endless.clone().filter(|chain| !chain.is_refused).count(),
            refused: endless.filter(|chain| chain.is_refused && now.since(chain.began) > TIMEOUT).count(),
            is_expensive: work - self.census.work > MAX_WORK_PER_COUNT,
        };
    }

    /// Returns whether any chain is endless.
    pub(crate) const fn has_endless_chain(&self) -> bool {
        self.census.circulating + self.census.refused > 0
    }

    /// Returns whether a request has been refused and sent again at once for longer than a client waits.
    pub(crate) const fn has_endless_refusal(&self) -> bool {
        self.census.refused > 0
    }

    /// Returns whether more messages circulate than a protocol would pass around on purpose.
    pub(crate) const fn is_circulating(&self) -> bool {
        self.census.circulating > CHAINS_PER_NODE * self.nodes
    }

    /// Returns whether the chains are a flood that makes the test expensive.
    pub(crate) const fn is_expensive_flood(&self) -> bool {
        self.census.is_expensive && (self.is_circulating() || self.has_endless_refusal())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// Passes `values` messages back and forth between two nodes, `hops` times. Each hop takes 20 ms plus `reaction`.
    fn bounce(values: u64, hops: u32, reaction: Duration) -> Echoes {
        let (mut echoes, mut now) = (Echoes::new(2), Time::ZERO + COUNT_INTERVAL);
        for hop in 0..=hops as usize {
            (0..values).for_each(|value| echoes.on_send(hop % 2, value, value, now));
            now = now + 20 * MS;
            (0..values).for_each(|value| echoes.on_delivery(1 - hop % 2, value, now));
            now = now + reaction;
        }
        echoes.count(now, MAX_WORK_PER_COUNT + 1, || false);
        echoes
    }

    #[test]
    fn many_long_chains_of_prompt_echoes_are_a_flood() {
        assert!(bounce(5, EXTRA_HOPS + 3, MAX_MEAN_REACTION).is_expensive_flood());
        assert!(!bounce(5, EXTRA_HOPS + 2, MAX_MEAN_REACTION).has_endless_chain());
        assert!(!bounce(5, 100, MAX_MEAN_REACTION + MS).has_endless_chain());
        let tokens = bounce(4, 100, MS);
        assert!(tokens.has_endless_chain() && !tokens.is_expensive_flood());
    }

    #[test]
    fn a_request_that_is_refused_for_longer_than_a_client_waits_is_a_flood_unless_a_node_is_stopped() {
        let is_flood = |duration: Duration, is_stopped: bool, work_per_ms: u64| {
            let mut echoes = Echoes::new(2);
            for ms in 0..=u64::try_from(duration.as_millis()).expect("a few seconds") {
                let now = Time::from_millis(ms);
                echoes.on_send(0, 0, 7, now);
                echoes.on_served(0, Some(1));
                echoes.on_delivery(0, 1, now);
                echoes.count(now, ms * work_per_ms, || is_stopped);
            }
            echoes.is_expensive_flood()
        };
        assert!(is_flood(TIMEOUT + COUNT_INTERVAL, false, 241));
        assert!(!is_flood(TIMEOUT + COUNT_INTERVAL, false, 240));
        assert!(!is_flood(TIMEOUT, false, 1_000));
        assert!(!is_flood(2 * TIMEOUT, true, 1_000));
    }

    #[test]
    fn chains_that_have_ended_are_forgotten() {
        let mut echoes = bounce(5, 100, MS);
        echoes.on_send(0, 9, 9, echoes.census.at);
        echoes.count(echoes.census.at + MAX_SILENCE + MS, u64::MAX, || false);
        assert!(echoes.in_flight.is_empty() && echoes.arrived.is_empty() && !echoes.has_endless_chain());
    }
}
