//! An oracle that observes every message, and so can check what each replica holds, acknowledges and sends.
//!
//! A replica must hold exactly the operations that it has appended or received in its current incarnation. Checking
//! this after every delivery shows that merging is commutative, associative and idempotent.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use gossip_gloomers::time::Time;

use crate::decode::GossipMessage;
use crate::recording_node::{OpId, RecordingNode};
use crate::routes::Routes;

/// One replica's knowledge about a peer.
#[derive(Debug, Default, Clone)]
struct PeerView {
    incarnation: u64,
    /// Operations that the peer is known to hold, because its current incarnation sent them or listed them in a digest.
    held: BTreeSet<OpId>,
}

impl PeerView {
    fn on_incarnation(&mut self, incarnation: u64) {
        if incarnation > self.incarnation {
            *self = Self { incarnation, ..Self::default() };
        }
    }
}

/// The expected state of one replica in its current incarnation.
#[derive(Debug, Default)]
struct Replica {
    incarnation: Option<u64>,
    appended: u32,
    held: BTreeSet<OpId>,
    others: Vec<PeerView>,
}

/// The expected state of all replicas, and statistics.
#[derive(Debug, Default)]
pub(crate) struct Oracle {
    replicas: Vec<Replica>,
    /// All operations ever appended.
    appended: BTreeMap<OpId, i64>,
    /// Operations that no running replica holds.
    lost: BTreeSet<OpId>,
    /// When each operation was appended, and when it last reached a replica that did not hold it.
    times: BTreeMap<OpId, (Time, Time)>,
    routes: Routes,
    pub(crate) messages: usize,
    /// The number of messages that contained the sender's whole log although the receiver held at least half of it.
    pub(crate) redundant: usize,
    /// The total number of operations in all messages.
    pub(crate) carried: usize,
}

impl Oracle {
    pub(crate) fn new(nodes: usize) -> Self {
        Self { replicas: (0..nodes).map(|_| Replica::default()).collect(), ..Self::default() }
    }

    pub(crate) fn appended(&self) -> usize {
        self.appended.len()
    }

    pub(crate) fn on_start(&mut self, node: usize, incarnation: u64) {
        let others = vec![PeerView::default(); self.replicas.len()];
        self.replicas[node] = Replica { incarnation: Some(incarnation), others, ..Replica::default() };
    }

    /// Marks operations as lost if only this replica held them. A message still in transit may recover them later.
    pub(crate) fn on_kill(&mut self, node: usize) {
        let killed = std::mem::take(&mut self.replicas[node]);
        let held = |id: &OpId| self.replicas.iter().any(|replica| replica.held.contains(id));
        self.lost.extend(killed.held.into_iter().filter(|id| !held(id)));
    }

    pub(crate) fn on_append(&mut self, node: usize, operation: i64, now: Time) {
        let replica = &mut self.replicas[node];
        replica.appended += 1;
        let id = (to_u32(node), replica.incarnation.expect("the node is running"), replica.appended);
        replica.held.insert(id);
        self.appended.insert(id, operation);
        self.times.insert(id, (now, now));
    }

    /// Returns when each operation was appended, and how long it took to reach all replicas.
    pub(crate) fn staleness(&self) -> impl Iterator<Item = (Time, Duration)> + '_ {
        assert!(self.have_converged(0..self.replicas.len()), "every operation must have reached all replicas");
        self.times.values().map(|(appended, arrived)| (*appended, arrived.since(*appended)))
    }

    /// Checks an outgoing message: its contents must be correct, it must include no operation that the sender knows
    /// the receiver holds, and its route must not close a cycle.
    pub(crate) fn on_send(&mut self, from: usize, message: &GossipMessage) {
        let sender = &self.replicas[from];
        assert_eq!(Some(message.incarnation), sender.incarnation, "n{from} sent the wrong incarnation");
        if let Some(held) = message.held() {
            // The first comparison saves building a set if the digest is sorted.
            let is_correct = held.eq(sender.held.iter().copied())
                || message.held().is_some_and(|held| held.collect::<BTreeSet<_>>() == sender.held);
            assert!(is_correct, "n{from} sent an incorrect digest");
        }

        let known = &sender.others[message.to].held;
        for (id, operation) in message.operations_with_ids() {
            assert!(!known.contains(&id), "n{from} sent {id:?} to n{}, which is known to hold it", message.to);
            assert!(sender.held.contains(&id), "n{from} sent {id:?}, which it does not hold");
            assert_eq!(self.appended[&id], operation, "{id:?} differs from the appended operation");
        }
        if let Some((hub, parent)) = message.hub.zip(message.follows) {
            self.routes.on_route(hub, (from, message.incarnation), (parent, sender.others[parent].incarnation));
        }

        self.carried += message.carried();
        self.messages += 1;
        if self.is_redundant(from, message) {
            self.redundant += 1;
        }
    }

    /// Returns whether a message resends the sender's whole log, although the receiver holds at least half of it.
    fn is_redundant(&self, from: usize, message: &GossipMessage) -> bool {
        const MIN_LOG_LENGTH: usize = 10;
        let log = &self.replicas[from].held;
        let is_whole_log = log.len() >= MIN_LOG_LENGTH && message.carried() >= log.len();
        is_whole_log && log.intersection(&self.replicas[message.to].held).count() * 2 >= log.len()
    }

    /// Records the delivery of a message to a running node.
    pub(crate) fn on_arrival(&mut self, from: usize, message: &GossipMessage, now: Time) {
        let receiver = &mut self.replicas[message.to];
        if message.incarnation < receiver.others[from].incarnation {
            return;
        }
        receiver.others[from].on_incarnation(message.incarnation);
        receiver.others[from].held.extend(message.held().into_iter().flatten());
        for (id, _) in message.operations_with_ids() {
            receiver.others[from].held.insert(id);
            if receiver.held.insert(id) {
                self.times.entry(id).and_modify(|(_, arrived)| *arrived = now);
            }
            // An operation from a new incarnation tells the receiver that the previous incarnation has ended.
            let (node, incarnation, _) = id;
            if node as usize != message.to {
                receiver.others[node as usize].on_incarnation(incarnation);
            }
        }
        self.lost.retain(|id| !receiver.held.contains(id));
    }

    /// Checks that a replica holds as many operations as it received. With `thoroughly`, also compares their IDs and
    /// contents.
    pub(crate) fn check(&self, node: usize, recording: &RecordingNode, thoroughly: bool) {
        let held = &self.replicas[node].held;
        assert_eq!(recording.entries().len(), held.len(), "n{node} must hold exactly the received operations");
        if !thoroughly {
            return;
        }
        assert!(recording.entries().keys().eq(held), "n{node} must hold exactly the received operations");
        let logged = recording.logged();
        assert!(logged.keys().eq(held), "n{node} must log exactly the received operations");
        for (id, text) in logged.into_iter().chain(recording.entries().iter().map(|(id, text)| (*id, &**text))) {
            assert_eq!(text, self.appended[&id].to_string().as_bytes(), "n{node}: {id:?}");
        }
    }

    /// Returns whether each of these replicas holds every operation that has not been lost.
    pub(crate) fn have_converged(&self, mut nodes: impl Iterator<Item = usize>) -> bool {
        let kept = self.appended.len() - self.lost.len();
        nodes.all(|node| self.replicas[node].held.len() == kept)
    }

    /// Returns the IDs of the surviving operations that a replica is missing.
    pub(crate) fn missing(&self, node: usize) -> Vec<OpId> {
        let is_missing = |id: &&OpId| !self.lost.contains(*id) && !self.replicas[node].held.contains(*id);
        self.appended.keys().filter(is_missing).copied().collect()
    }
}

fn to_u32(index: usize) -> u32 {
    u32::try_from(index).expect("a node index fits in u32")
}
