//! Decides which findings a node explains that was muted through no fault of its own.
//!
//! Maelstrom mutes a node that replies to a client after the client has timed out. A paused program cannot know about
//! the timeout, and a node with a disk may be paused while it persists its reply. All later output of a muted node is
//! ignored, so the nodes that depend on it may stop working, and values may never reach all nodes.

use gossip_gloomers_checker::check::Verdict;

use super::{AnomalyRow, Check, CheckOutcome, Disturbance, Mode, Premise, Subject, progress};
use crate::network::{Endpoint, Journal};
use crate::runner::{Outcome, RequestLog, TestConfig};
use crate::services::Services;

/// A test in which faults or latency may have got a node muted.
pub(super) struct Muting<'a> {
    outcome: &'a Outcome,
    config: &'a TestConfig,
    /// The first of those nodes.
    pub(super) node: &'a str,
    /// The requests to the nodes that are not muted and do not depend on a muted node.
    independent: RequestLog,
}

impl<'a> Muting<'a> {
    /// Returns `None` unless a node was muted for a late reply that a fault or the network may have delayed.
    pub(super) fn of(outcome: &'a Outcome, config: &'a TestConfig, mode: Mode) -> Option<Self> {
        // A challenge's only fault is a partition, which delays no reply to a client unless the node waits for a peer.
        let may_reply_late = (config.has_programs() || config.durable) && !mode.is_challenge;
        let was_delayed = outcome.requests.fault_free.had_faults() || config.latency.mean_ms > 0;
        if !mode.excuses_faults || !may_reply_late || !was_delayed {
            return None;
        }
        let late = outcome.extended.muted.iter().filter(|muted| muted.late_reply);
        let muted: Vec<_> =
            late.filter_map(|muted| config.nodes.iter().position(|node| **node == *muted.node)).collect();
        let node = &config.nodes[*muted.first()?];
        let is_affected = connected(muted, &outcome.journal, config.nodes.len() + Services::NAMES.len());
        let mut independent = outcome.requests.clone();
        independent.requests.retain(|request| request.node.is_some_and(|node| !is_affected[node]));
        Some(Self { outcome, config, node, independent })
    }

    /// Returns whether the muting explains all findings of a check that did not pass. If it explains only some stalls,
    /// the check is reduced to the others.
    pub(super) fn excuses(&self, check: &mut CheckOutcome) -> bool {
        if check.check.needs(Premise::NoMuting) {
            return true;
        }
        match (check.check, check.check.row().subject) {
            (Check::Muted, _) => self.outcome.extended.muted.iter().all(|muted| muted.late_reply),
            (Check::Progress, _) => {
                let unexplained = progress::check(&self.independent, self.config);
                let is_explained = unexplained.verdict() == Verdict::True;
                if !is_explained {
                    *check = unexplained;
                }
                is_explained
            }
            (_, Subject::History) => {
                self.config.workload.descriptor().data.has_final_state()
                    && check.anomalies.iter().all(|anomaly| AnomalyRow::of(*anomaly).may_follow(Disturbance::Muting))
            }
            (_, Subject::Successes) => self.independent.requests.iter().all(|it| it.result.is_served()),
            (_, Subject::Requested | Subject::Cluster | Subject::Run) => false,
        }
    }
}

/// Returns for each node and service whether a path of messages, in either direction, connects it to one of `nodes`.
fn connected(mut nodes: Vec<usize>, journal: &Journal, receivers: usize) -> Vec<bool> {
    let mut peers = vec![Vec::new(); receivers];
    for (from, to, _) in journal.links() {
        if let (Endpoint::Receiver(from), Endpoint::Receiver(to)) = (from, to) {
            peers[from].push(to);
            peers[to].push(from);
        }
    }
    let mut is_connected = vec![false; receivers];
    while let Some(node) = nodes.pop() {
        is_connected[node] = true;
        nodes.append(&mut peers[node]);
    }
    is_connected
}
