//! Checks after a test in virtual time whether the nodes keep flooding the network although no client is active.
//!
//! Periodic gossip and heartbeats can have the same rate as messages that circulate. An experiment tells them apart:
//! the network stops delivering. Timers go on sending, whereas circulating messages stop at once. The history is closed
//! by then, so the experiment changes none of Maelstrom's results.

use std::collections::BTreeSet;
use std::fmt;

use gossip_gloomers_runtime::time::Duration;

use super::echoes::Echoes;
use super::flood::{FloodDetector, is_reply};
use super::{Test, TestError};

/// The traffic is measured in [`WINDOWS`] windows of this length, and the quietest one counts.
const WINDOW: Duration = Duration::from_millis(250);
const WINDOWS: u32 = 4;
/// The lowest rate of circulating messages that is a flood, per second.
const MIN_MESSAGE_RATE: u32 = 100;
/// The lowest rate of one node's refused requests that is a flood, per second. A node that polls missing keys every
/// 5 ms stays below it.
const MIN_REFUSAL_RATE: u32 = 250;
/// The number of messages per link that may circulate on purpose, as tokens or as heartbeats without a pause.
const MESSAGES_PER_LINK: usize = 2;
/// The time that a node may take to pass a message on.
const MAX_REACTION: Duration = Duration::from_millis(10);

/// Traffic that does not end although no client is active and no fault is in effect.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SlowFlood {
    /// The nodes pass messages to each other without end, at this rate per second.
    Circulation(u32),
    /// Services refuse the requests of this node at this rate per second.
    Refusals(String, u32),
}

impl SlowFlood {
    /// Returns the name of the anomaly.
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Circulation(_) => "circulating-messages",
            Self::Refusals(..) => "refused-requests",
        }
    }
}

impl fmt::Display for SlowFlood {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the nodes flood the network: while no client was active, ")?;
        match self {
            Self::Circulation(rate) => write!(f, "messages kept circulating between them, {rate} per second"),
            Self::Refusals(node, rate) => {
                write!(f, "{node} kept sending requests that a service refused, {rate} per second")
            }
        }
    }
}

/// The lowest rates of several windows, per second.
struct Rates {
    messages: u32,
    /// The rate of refused requests, for each node.
    refusals: Vec<u32>,
}

impl Test<'_> {
    /// Looks for a slow flood. `has_recovered` is whether the clients' last writes were followed by a recovery period.
    /// The test cannot continue afterwards.
    pub(super) fn find_slow_flood(&mut self, has_recovered: bool) -> Result<Option<SlowFlood>, TestError> {
        let now = self.testbed.router.cluster.now();
        if !self.detector().has_dense_traffic(now, WINDOW * WINDOWS) {
            return Ok(None);
        }
        let Some(Rates { messages, refusals }) = self.steady_rates()? else { return Ok(None) };
        if !has_recovered {
            self.recover()?;
            return self.find_slow_flood(true);
        }
        let most_refused = self.config.nodes.iter().zip(refusals).rev().max_by_key(|(_, rate)| *rate);
        if let Some((node, rate)) = most_refused.filter(|(_, rate)| *rate >= MIN_REFUSAL_RATE) {
            return Ok(Some(SlowFlood::Refusals(node.clone(), rate)));
        }
        // Nodes that retry on a short timeout go on sending during the experiment, but their echoes give them away.
        let has_echoes = self.detector().echoes.as_ref().is_some_and(Echoes::is_circulating);
        Ok((has_echoes || self.stops_without_delivery(messages)?).then_some(SlowFlood::Circulation(messages)))
    }

    fn detector(&mut self) -> &mut FloodDetector {
        self.testbed.router.flood.as_mut().expect("a test in virtual time has a flood detector")
    }

    /// Measures the traffic. Returns `None` as soon as it is too light for a flood.
    fn steady_rates(&mut self) -> Result<Option<Rates>, TestError> {
        let mut lowest = Rates { messages: u32::MAX, refusals: vec![u32::MAX; self.config.nodes.len()] };
        for _ in 0..WINDOWS {
            self.detector().begin_tally(lowest.refusals.len());
            self.idle_for(WINDOW)?;
            let (now, tally) = (self.testbed.router.cluster.now(), self.detector().take_tally());
            lowest.messages = lowest.messages.min(tally.messages.saturating_mul(WINDOWS));
            let retries_at_once = self.detector().echoes.as_ref().is_some_and(Echoes::has_endless_refusal);
            for (node, lowest) in lowest.refusals.iter_mut().enumerate() {
                *lowest = tally.refusals(node, retries_at_once).saturating_mul(WINDOWS).min(*lowest);
            }
            let is_heavy =
                lowest.messages >= MIN_MESSAGE_RATE || lowest.refusals.iter().any(|rate| *rate >= MIN_REFUSAL_RATE);
            if !is_heavy || !self.detector().has_dense_traffic(now, WINDOW) {
                return Ok(None);
            }
        }
        Ok(Some(lowest))
    }

    /// Stops all deliveries, and returns whether the nodes stop sending too. `rate` is their rate before.
    ///
    /// If each message causes the next, about `rate` times the latency are in flight, and no more are added. Timers add
    /// at least one window's worth of messages to those.
    fn stops_without_delivery(&mut self, rate: u32) -> Result<bool, TestError> {
        let latency = Duration::from_millis(self.config.latency.mean_ms);
        self.testbed.router.is_holding_messages = true;
        self.idle_for(latency + WINDOW + 5 * MAX_REACTION)?;
        let network = &self.testbed.router.network;
        let in_flight = (0..self.config.nodes.len()).flat_map(|node| network.in_flight(node));
        let held: Vec<_> = in_flight.map(|(_, message)| message).filter(|message| !is_reply(&message.body)).collect();
        let links: BTreeSet<_> = held.iter().map(|message| (&message.src, &message.dest)).collect();
        let max_held = ((latency * 3 / 2 + MAX_REACTION) * rate).as_secs();
        Ok(held.len() > MESSAGES_PER_LINK * links.len() && held.len() as u64 <= max_held)
    }
}
