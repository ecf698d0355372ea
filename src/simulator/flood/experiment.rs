//! Decides whether steady traffic is a flood.
//!
//! Periodic gossip and polling can have the same rate as an endless loop. An experiment tells them apart: the network
//! stops delivering to the nodes. Timers go on sending, whereas a loop in which each message causes the next stops.

use std::collections::BTreeSet;
use std::fmt;

use gossip_gloomers_runtime::time::{Duration, Time};

use super::replies::{AnsweredReply, ReplyChains};
use super::traffic::{MIN_PAUSE, RefusedCall, TOKENS_PER_LINK, WINDOW, Window};
use crate::network::{Network, client_id};

/// The time that the nodes get for the messages that they already have. It exceeds the stalls of a busy machine.
const SETTLING: Duration = Duration::from_millis(50);
/// Traffic has stopped if it falls by this factor. The rest may be heartbeats, or retries after a timeout.
const MIN_DECLINE: u32 = 8;
/// Messages that never recur may be waves that a slow timer starts, so they must stop completely for this long.
const LONG_SILENCE: Duration = Duration::from_secs(2);

/// Traffic that does not end although no client is active and no fault is in effect.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SlowFlood {
    /// This many messages per second circulate between the nodes.
    Messages(u32),
    /// A service refuses this many requests per second, such as this one.
    Refusals(u32, RefusedCall),
    /// This reply started an endless exchange of replies.
    Replies(AnsweredReply),
    /// A node polls an unchanged value, as the text describes.
    Polls(String),
}

impl SlowFlood {
    /// Returns the name of the anomaly.
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Messages(_) | Self::Replies(_) => "circulating-messages",
            Self::Refusals(..) => "refused-requests",
            Self::Polls(_) => "endless-polling",
        }
    }
}

impl fmt::Display for SlowFlood {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const IDLE: &str = "while no client was active";
        f.write_str("the nodes flood the network: ")?;
        match self {
            Self::Messages(rate) => write!(f, "{IDLE}, messages kept circulating between them, {rate} per second"),
            Self::Refusals(rate, it) => {
                write!(f, "{IDLE}, {} kept sending requests that a service refused, {rate} per second; {it}", it.node)
            }
            Self::Replies(first) => write!(f, "{first}, {IDLE}"),
            Self::Polls(description) => f.write_str(description),
        }
    }
}

/// A period without deliveries.
#[derive(Debug)]
pub(super) struct Experiment {
    nodes: usize,
    pub(super) began: Time,
    pub(super) end: Time,
    suspected: SlowFlood,
    /// The number of watched messages per second before the experiment.
    rate: u32,
    /// The node whose requests to services are watched, or `None` if the messages between nodes are.
    caller: Option<usize>,
    /// Whether the links pass on more different messages than tokens explain, however few are in flight at once.
    has_many_contents: bool,
    /// The number of watched messages since the nodes have settled, and the number that a stopped loop may have.
    sent: u32,
    max_sent: u32,
}

impl Experiment {
    /// Begins an experiment on the traffic that is heavy in all `windows`, if there is any.
    pub(super) fn begin(windows: &[Window], nodes: usize, now: Time) -> Option<Self> {
        let last = windows.last()?;
        let refusals = |node| windows.iter().map(|it| Some(it.heavy_refusals(node)?.0)).collect::<Option<Vec<_>>>();
        let (caller, counts) = (0..nodes).find_map(|node| Some((Some(node), refusals(node)?))).or_else(|| {
            let counts = windows.iter().map(|it| it.has_heavy_messages().then_some(it.messages));
            Some((None, counts.collect::<Option<_>>()?))
        })?;
        let length: Duration = windows.iter().map(|it| it.length).sum();
        let rate = u128::from(counts.iter().sum::<u32>()) * 1_000 / length.as_millis();
        let rate = rate.try_into().unwrap_or(u32::MAX);
        let refusal = caller.and_then(|node| last.heavy_refusals(node)).map(|(_, refusal)| refusal.clone());
        let recurs = caller.is_some() || 2 * last.known > last.messages;
        let (silence, max_sent) = if recurs { (WINDOW, counts.iter().min()? / MIN_DECLINE) } else { (LONG_SILENCE, 0) };
        Some(Self {
            nodes,
            began: now,
            end: now + SETTLING + silence,
            suspected: refusal.map_or(SlowFlood::Messages(rate), |refusal| SlowFlood::Refusals(rate, refusal)),
            rate,
            caller,
            // A node that makes its calls one after the other also has many contents, but only one in flight.
            has_many_contents: last.is_cycling() && !last.is_answered(),
            sent: 0,
            max_sent,
        })
    }

    pub(super) fn on_send(&mut self, [from, to]: [usize; 2], now: Time) {
        let is_watched = self.caller.map_or(to < self.nodes, |caller| from == caller && to >= self.nodes);
        self.sent += u32::from(is_watched && now.since(self.began) >= SETTLING);
    }

    /// Returns whether the result is certain. Timers end the experiment early.
    pub(super) fn is_over(&self, now: Time) -> bool {
        now >= self.end || self.sent > self.max_sent
    }

    /// Returns the flood, if the experiment has shown one.
    pub(super) fn flood(&self, network: &Network, replies: &ReplyChains, latency: Duration) -> Option<SlowFlood> {
        let is_flood =
            self.sent <= self.max_sent && (self.caller.is_some() || self.has_caught_loops(network, replies, latency));
        is_flood.then(|| self.suspected.clone())
    }

    /// Returns whether the undelivered messages are more than tokens, and were passed on without a pause.
    ///
    /// By Little's law, their number is their rate times the duration of a hop. Nodes that sleep between a reply and
    /// their next call also fall silent, but their hops take longer than the latency.
    fn has_caught_loops(&self, network: &Network, replies: &ReplyChains, latency: Duration) -> bool {
        let in_flight = (0..self.nodes).flat_map(|node| network.in_flight(node)).map(|(_, message)| message);
        let held: Vec<_> = in_flight.filter(|it| client_id(&it.src).is_none() && !replies.is_answer(it)).collect();
        let links = held.iter().map(|it| (&it.src, &it.dest)).collect::<BTreeSet<_>>().len();
        let messages = held.len().saturating_sub(self.sent as usize);
        let max_tokens = TOKENS_PER_LINK * if self.has_many_contents { 1 } else { links };
        messages > max_tokens && messages as u64 <= ((latency * 3 / 2 + MIN_PAUSE) * self.rate).as_secs()
    }
}
