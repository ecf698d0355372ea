//! The requests of clients with their results, and the periods without faults: the judge's evidence of progress.
//!
//! The history cannot serve for this. It does not tell a timeout from an error reply in every workload, it has
//! operations that never reach a node, and it ends before the replicas are compared.

use std::collections::BTreeSet;
use std::ops::Range;

use crate::nemesis::{Fault, Turn};
use crate::workload::Data;
use crate::workload::client::Reason;
use gossip_gloomers_runtime::time::Duration;

/// The requests of one test. Times are those of the history.
#[derive(Debug, Clone, Default)]
pub struct RequestLog {
    /// All requests, in the order in which they ended.
    pub requests: Vec<RequestRecord>,
    /// The number of requests of the main phase, which come first.
    pub main_phase: usize,
    /// The positions of the requests of the final phase.
    pub final_phase: Range<usize>,
    /// The periods in which no fault was active.
    pub fault_free: FaultFree,
    /// The death of a node, or another error, after the history was closed.
    pub aborted: Option<String>,
}

impl RequestLog {
    /// The result of each node's last request for each kind of operation.
    pub(super) fn last_results(&self) -> impl Iterator<Item = RequestResult> {
        let mut seen = BTreeSet::new();
        self.requests.iter().rev().filter(move |it| seen.insert((it.node, it.f))).map(|request| request.result)
    }
}

/// One request of a client to a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RequestRecord {
    /// The index of the node.
    pub node: usize,
    /// The operation that the request belongs to; `None` for a request that compares the replicas.
    pub f: Option<&'static str>,
    /// When the client sent it.
    pub sent: Duration,
    /// When the reply arrived or the client gave up.
    pub ended: Duration,
    /// How it ended.
    pub result: RequestResult,
}

/// How a request ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RequestResult {
    /// The node served it.
    Success,
    /// The node executed it, and the error is its regular result, as for a `cas` that finds another value.
    Declined,
    /// The node replied with another definite error, as a follower does that leaves requests to its leader.
    Refused,
    /// The node replied with an indefinite error, such as `crash`, or with a malformed body.
    Error,
    /// No reply arrived in time.
    Timeout,
}

impl RequestResult {
    /// The result of a request that did not succeed; `is_regular` recognizes the codes of regular results.
    pub(super) fn of_failure(reason: &Reason, is_regular: impl Fn(i64) -> bool) -> Self {
        match reason {
            Reason::TimeoutHints(_) => Self::Timeout,
            Reason::Error { code: Some(code), .. } if is_regular(*code) => Self::Declined,
            _ if reason.is_definite() => Self::Refused,
            Reason::Error { .. } | Reason::Malformed { .. } => Self::Error,
        }
    }

    /// Whether a working node can give this result every time, in a workload of this kind of data.
    pub const fn is_healthy(self, data: Data) -> bool {
        self.is_served() || matches!(self, Self::Refused) && data.may_have_leader()
    }

    /// Whether the node executed the request.
    pub const fn is_served(self) -> bool {
        matches!(self, Self::Success | Self::Declined)
    }
}

/// A source of faults that can be switched on and off.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Source {
    Nemesis(Fault),
    /// Random loss or duplication.
    Network,
    /// A scenario's step for a single message.
    Message,
}

/// Tracks the periods of a test in which no fault is active.
#[derive(Debug, Clone, Default)]
pub struct FaultFree {
    active: Vec<Source>,
    /// When the last fault healed; `None` before the first fault.
    healed: Option<Duration>,
    /// The periods that a fault has ended: the heal with which each began, if any, and its end.
    past: Vec<(Option<Duration>, Duration)>,
}

impl FaultFree {
    /// Records that the nemesis begins or ends a fault.
    pub fn on_turn(&mut self, turn: Turn, now: Duration) {
        // Both kinds of partition replace each other, and either heal restores the whole network.
        let fault = if turn.fault() == Fault::OneWay { Fault::Partition } else { turn.fault() };
        self.set(Source::Nemesis(fault), matches!(turn, Turn::Begins(_)), now);
    }

    /// Records whether the network loses or duplicates messages at random from now on.
    pub fn on_network(&mut self, is_faulty: bool, now: Duration) {
        self.set(Source::Network, is_faulty, now);
    }

    /// Records a fault that hits a single message.
    pub fn on_message(&mut self, now: Duration) {
        self.set(Source::Message, true, now);
        self.set(Source::Message, false, now);
    }

    fn set(&mut self, source: Source, is_active: bool, now: Duration) {
        let was_free = self.active.is_empty();
        self.active.retain(|other| *other != source);
        self.active.extend(is_active.then_some(source));
        match (was_free, self.active.is_empty()) {
            (true, false) => self.past.push((self.healed, now)),
            (false, true) => self.healed = Some(now),
            (true, true) | (false, false) => {}
        }
    }

    /// Whether no fault was active during `span`, or within `margin` before it.
    pub fn covers(&self, span: Range<Duration>, margin: Duration) -> bool {
        let first_to_reach = self.past.get(self.past.partition_point(|(_, end)| *end < span.end));
        let healed = first_to_reach.map(|(healed, _)| *healed).or(self.active.is_empty().then_some(self.healed));
        healed.is_some_and(|healed| healed.is_none_or(|healed| healed + margin <= span.start))
    }

    /// Whether the test has had any fault.
    pub const fn had_faults(&self) -> bool {
        !self.past.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_span_is_fault_free_only_a_margin_after_the_last_of_overlapping_faults() {
        let at = Duration::from_secs;
        let mut free = FaultFree::default();
        free.on_turn(Turn::Begins(Fault::OneWay), at(5));
        free.on_network(true, at(6));
        free.on_turn(Turn::Ends(Fault::Partition), at(7));
        free.on_network(false, at(8));
        free.on_turn(Turn::Ends(Fault::Kill), at(9));
        free.on_message(at(30));
        free.on_turn(Turn::Begins(Fault::Pause), at(50));
        let covers = |from, to| free.covers(at(from)..at(to), at(10));
        assert!(covers(0, 5) && covers(18, 30) && covers(40, 45));
        assert!(!covers(4, 6) && !covers(17, 20) && !covers(29, 31) && !covers(39, 45) && !covers(70, 71));
    }
}
