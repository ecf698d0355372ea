//! What the aimed nemesis learns from the network: which node is the busiest, and which has changed its messages.

use std::collections::HashMap;

use gossip_gloomers_runtime::time::{Duration, Time};

/// The maximum number of message types that are told apart. A program may put a number into each `type`.
pub(super) const MAX_KINDS: usize = 64;

/// The receiver of a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Recipient {
    Node(usize),
    Client,
    Service,
}

/// A message that a node sent.
#[derive(Debug, Clone)]
pub struct Sent {
    pub at: Time,
    pub from: usize,
    pub to: Recipient,
    /// The `type` of the message. It is empty for data on a socket.
    pub kind: String,
    /// Whether a partition blocks the link.
    pub is_cut: bool,
}

#[derive(Debug)]
pub(super) struct ObservedTraffic {
    /// The time after which a silence counts as a change, and over which a node's activity is averaged.
    window: Duration,
    /// The index of each type of message between nodes, in the order of first use.
    kinds: HashMap<String, usize>,
    /// How often each node has sent each of those types, and when it last did.
    by_sender: HashMap<(usize, usize), (u64, Time)>,
    /// For each node, a count of its messages that decays with time, and the time of that count.
    activity: Vec<(f64, Time)>,
}

impl ObservedTraffic {
    pub(super) fn new(nodes: usize, window: Duration) -> Self {
        let window = window.max(Duration::from_micros(1));
        Self { window, kinds: HashMap::new(), by_sender: HashMap::new(), activity: vec![(0.0, Time::ZERO); nodes] }
    }

    /// Returns the number of types that nodes have sent to each other.
    pub(super) fn kinds(&self) -> usize {
        self.kinds.len()
    }

    /// Counts a message. Returns the index of its type, and whether its sender had not sent that type for a while.
    pub(super) fn record(&mut self, sent: &Sent) -> (Option<usize>, bool) {
        if sent.to == Recipient::Client {
            return (None, false);
        }
        // A leader that is cut off goes on sending, but it no longer matters to the others.
        self.activity[sent.from] = (self.activity_of(sent.from, sent.at) + f64::from(!sent.is_cut), sent.at);
        if sent.to != Recipient::Service && self.kinds.len() < MAX_KINDS && !self.kinds.contains_key(&sent.kind) {
            self.kinds.insert(sent.kind.clone(), self.kinds.len());
        }
        let Some(&kind) = self.kinds.get(&sent.kind) else { return (None, false) };
        let (count, last) = self.by_sender.entry((sent.from, kind)).or_insert((0, sent.at));
        let is_change = *count == 0 || sent.at.since(*last) >= self.window;
        (*count, *last) = (*count + 1, sent.at);
        (Some(kind), is_change)
    }

    /// Returns the index of the type that a node has sent most often, unless the nodes have sent each other nothing.
    pub(super) fn most_frequent_kind(&self, node: usize) -> Option<usize> {
        (0..self.kinds()).max_by_key(|kind| self.by_sender.get(&(node, *kind)).map(|(count, _)| count))
    }

    fn activity_of(&self, node: usize, now: Time) -> f64 {
        let (count, counted_at) = self.activity[node];
        // This is close to an exponential decay, and unlike `exp` it is the same on every platform.
        let divisor = 1.0 + now.since(counted_at).div_duration_f64(self.window) / 4.0;
        count / (divisor * divisor * divisor * divisor)
    }

    /// Returns the node that has lately sent the most messages to other servers, unless none has sent any.
    pub(super) fn busiest(&self, now: Time) -> Option<usize> {
        let counts = (0..self.activity.len()).map(|node| (node, self.activity_of(node, now)));
        counts.filter(|(_, count)| *count > 0.0).max_by(|a, b| a.1.total_cmp(&b.1)).map(|(node, _)| node)
    }
}
