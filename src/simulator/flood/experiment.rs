//! Decides whether steady traffic is a flood.
//!
//! Periodic gossip and polling can have the same rate as an endless loop. An experiment tells them apart: the network
//! stops delivering to the nodes. Timers go on sending, whereas a loop in which each message causes the next stops.
//! The nodes have no jitter meanwhile, so even slow nodes finish their backlog at once. If they fall silent, a
//! [`Sample`] of the held messages shows whether they pass messages on without a pause.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use gossip_gloomers_runtime::time::{Duration, Time};

use super::replies::{AnsweredReply, ReplyChains};
use super::sample::{Sample, has_cycle};
use super::traffic::{Content, MIN_PAUSE, Meter, RefusedCall, TOKENS_PER_LINK, WINDOW, Window};
use crate::network::{Message, Network};

/// The time that the nodes get for the messages that they already have. It exceeds the stalls of a busy machine.
const SETTLING: Duration = Duration::from_millis(50);
/// Traffic has stopped if it falls by this factor. The rest may be heartbeats, or retries after a timeout.
const MIN_DECLINE: u32 = 8;
/// Messages that never recur may be waves that a slow timer starts, so they must stop completely for this long.
const LONG_SILENCE: Duration = Duration::from_secs(2);
/// A backlog is at most the messages of this many seconds, each passed on to every node. More messages come from a
/// thread that never pauses, which would stop the clock without jitter.
const MAX_BACKLOG_SECONDS: usize = 4;
/// Loops end by themselves if one in this many of the messages that have recently been repeating is gone.
const REPEATS_PER_ENDED: usize = 5;

/// Traffic that keeps itself going, without clients, timers or faults.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SlowFlood {
    /// This many messages per second circulate between the nodes.
    Messages(u32),
    /// The nodes forward this many messages per second in a cycle. This was confirmed before the end of the test.
    Forwarding(u32),
    /// A service refuses this many requests per second, such as this one.
    Refusals(u32, RefusedCall),
    /// This reply started an endless exchange of replies.
    Replies(AnsweredReply),
    /// A node polls an unchanged value, as the text describes.
    Polls(String),
}

impl SlowFlood {
    /// Returns whether the flood is a final failure of a running test. Other floods have to outlast the test.
    pub(crate) const fn is_confirmed(&self) -> bool {
        matches!(self, Self::Forwarding(_))
    }

    /// Returns the name of the anomaly.
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Messages(_) | Self::Forwarding(_) | Self::Replies(_) => "circulating-messages",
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
            Self::Forwarding(rate) => write!(f, "messages kept circulating between them, {rate} per second"),
            Self::Refusals(rate, it) => {
                write!(f, "{IDLE}, {} kept sending requests that a service refused, {rate} per second; {it}", it.node)
            }
            Self::Replies(first) => write!(f, "{first}, {IDLE}"),
            Self::Polls(description) => f.write_str(description),
        }
    }
}

/// The point of a test at which an experiment runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Occasion {
    /// A link is disturbed, so a loop may end with that fault.
    DuringFault,
    DuringTest,
    AfterTest,
}

/// The result of an experiment.
#[derive(Debug, Default)]
pub(super) struct ExperimentResult {
    pub(super) flood: Option<SlowFlood>,
    /// Whether the traffic may be a loop that a later experiment confirms.
    pub(super) is_open: bool,
}

/// The parts of a test that an experiment reads.
pub(super) struct Surroundings<'a> {
    pub(super) network: &'a Network,
    pub(super) replies: &'a ReplyChains,
    pub(super) meter: &'a Meter,
    pub(super) latency: Duration,
    /// The longest time for which an experiment waits for the nodes' calls to time out.
    pub(super) max_hold: Duration,
}

/// An undelivered message from a node, other than an answer.
struct Held {
    id: u64,
    link: [usize; 2],
    fingerprint: u64,
    is_call: bool,
}

/// The traffic before an experiment.
#[derive(Debug)]
struct Baseline {
    /// The number of watched messages per second.
    rate: u32,
    /// Whether most of the watched messages had been sent before.
    recurs: bool,
    /// Whether more different messages take turns on the links than tokens explain.
    is_cycling: bool,
    /// Whether the links pass on more different messages than tokens explain, however few are in flight at once.
    has_many_contents: bool,
    /// The links that kept repeating a message while most messages got no answer.
    unanswered_links: BTreeSet<[usize; 2]>,
}

/// A period without deliveries.
#[derive(Debug)]
pub(super) struct Experiment {
    nodes: usize,
    occasion: Occasion,
    pub(super) began: Time,
    /// The length of the silence that shows that the traffic has stopped, and the end of that silence.
    silence: Duration,
    end: Time,
    suspected: SlowFlood,
    baseline: Baseline,
    /// The node whose requests to services are watched, or `None` if the messages between nodes are.
    caller: Option<usize>,
    /// The number of messages while the nodes were settling.
    backlog: usize,
    /// The number of watched messages during the silence, and the number that a stopped loop may have.
    sent: u32,
    max_sent: u32,
    /// The watched messages since the nodes have settled, which only timers can have sent, with their counts.
    timed: BTreeMap<Content, usize>,
    /// Whether the held messages [show short hops](Self::has_short_hops).
    had_short_hops: bool,
    /// Whether the suspects of the sample are more than tokens.
    has_many_suspects: bool,
    sample: Option<Sample>,
}

impl Experiment {
    /// Begins an experiment on the traffic that is heavy in all `windows`, if there is any.
    pub(super) fn begin(windows: &[Window], nodes: usize, occasion: Occasion, now: Time) -> Option<Self> {
        let last = windows.last()?;
        let refusals = |node| windows.iter().map(|it| Some(it.heavy_refusals(node)?.0)).collect::<Option<Vec<_>>>();
        let (caller, counts) = (0..nodes).find_map(|node| Some((Some(node), refusals(node)?))).or_else(|| {
            let counts = windows.iter().map(|it| it.has_heavy_messages().then_some(it.messages));
            Some((None, counts.collect::<Option<_>>()?))
        })?;
        let refusal = caller.and_then(|node| last.heavy_refusals(node)).map(|(_, refusal)| refusal.clone());

        let length: Duration = windows.iter().map(|it| it.length).sum();
        let rate = u128::from(counts.iter().sum::<u32>()) * 1_000 / length.as_millis();
        let rate = rate.try_into().unwrap_or(u32::MAX);
        let baseline = Baseline {
            rate,
            recurs: caller.is_some() || last.recurs(),
            is_cycling: last.is_cycling(),
            // A node that makes its calls one after the other also has many contents, but only one in flight.
            has_many_contents: last.is_cycling() && !last.is_answered(),
            unanswered_links: if last.is_answered() { BTreeSet::new() } else { last.rapid_links.clone() },
        };

        // During the test, the first window may have only the start of a loop.
        let usual_count = if occasion == Occasion::AfterTest { counts.iter().min()? } else { counts.last()? };
        let silence = if !baseline.recurs {
            LONG_SILENCE
        } else if occasion == Occasion::AfterTest {
            WINDOW
        } else {
            // A slow timer's bursts can keep slow nodes busy without a break.
            WINDOW.max(last.period() * 3 / 2)
        };
        Some(Self {
            nodes,
            occasion,
            began: now,
            silence,
            end: now + SETTLING + silence,
            suspected: refusal.map_or(SlowFlood::Messages(rate), |refusal| SlowFlood::Refusals(rate, refusal)),
            max_sent: if baseline.recurs { usual_count / MIN_DECLINE } else { 0 },
            baseline,
            caller,
            backlog: 0,
            sent: 0,
            timed: BTreeMap::new(),
            had_short_hops: false,
            has_many_suspects: false,
            sample: None,
        })
    }

    pub(super) fn on_send(&mut self, link @ [from, to]: [usize; 2], message: &Message, now: Time) {
        let is_watched = self.caller.map_or(to < self.nodes, |caller| from == caller && to >= self.nodes);
        if let Some(sample) = &mut self.sample {
            if is_watched {
                sample.on_send(link, message, now);
            }
        } else if now.since(self.began) < SETTLING {
            self.backlog += 1;
        } else if is_watched {
            self.sent += 1;
            *self.timed.entry((link, message.header.fingerprint)).or_default() += 1;
        }
    }

    pub(super) fn on_delivery(&mut self, node: usize, message: &Message, now: Time) {
        if let Some(sample) = &mut self.sample {
            sample.on_delivery(node, message, now);
        }
    }

    /// Returns whether nothing may be delivered to a node now.
    pub(super) fn holds(&self, node: usize, now: Time) -> bool {
        let Some(sample) = &self.sample else { return true };
        now >= sample.end || sample.next_delivery(node).is_some_and(|next| now < next)
    }

    /// Returns the time of the next step.
    pub(super) fn due(&self, now: Time) -> Time {
        let Some(sample) = &self.sample else { return self.end };
        let deliveries = (0..self.nodes).filter_map(|node| sample.next_delivery(node));
        deliveries.filter(|next| *next > now).fold(sample.end, Time::min)
    }

    /// Takes the step that is due. Returns the result once it is certain. Timers end the experiment early.
    pub(super) fn advance(&mut self, test: &Surroundings<'_>, now: Time) -> Option<ExperimentResult> {
        if let Some(sample) = &self.sample {
            return if now >= sample.end { Some(self.conclude(sample)) } else { None };
        }
        if self.backlog > MAX_BACKLOG_SECONDS * self.baseline.rate as usize * self.nodes {
            return Some(ExperimentResult::default());
        }

        if self.sent > self.max_sent {
            let has_time = now.since(self.began) + self.silence <= test.max_hold;
            if !has_time || !self.has_cycle_of_waiting_calls(test) {
                return Some(ExperimentResult::default());
            }
            self.sent = 0;
            self.end = now + self.silence;
        } else if now >= self.end {
            if self.caller.is_some() {
                return Some(ExperimentResult { flood: Some(self.suspected.clone()), is_open: false });
            }
            let held = self.held(test);
            if self.occasion != Occasion::AfterTest && have_loops_ended(&held, test.meter) {
                return Some(ExperimentResult { flood: None, is_open: true });
            }
            self.begin_sample(held, test, now);
        }
        None
    }

    fn held(&self, test: &Surroundings<'_>) -> Vec<Held> {
        let mut held = Vec::new();
        for to in 0..self.nodes {
            for (_, message @ Message { id, header, .. }) in test.network.in_flight(to) {
                if let Some(from) = message.from
                    && !test.replies.is_answer(message)
                {
                    let is_call = header.msg_id.is_some();
                    held.push(Held { id: *id, link: [from, to], fingerprint: header.fingerprint, is_call });
                }
            }
        }
        held
    }

    /// Returns whether a cycle of unanswered calls has stopped. Handlers that wait for such calls go on after their
    /// timeouts, and look like timers until the last of them has finished.
    fn has_cycle_of_waiting_calls(&self, test: &Surroundings<'_>) -> bool {
        let mut links = self.baseline.unanswered_links.clone();
        for (link, _) in self.timed.keys() {
            links.remove(link);
        }
        let has_calls = self.held(test).iter().any(|it| it.is_call && links.contains(&it.link));
        self.caller.is_none() && has_calls && has_cycle(links)
    }

    fn begin_sample(&mut self, mut held: Vec<Held>, test: &Surroundings<'_>, now: Time) {
        // A timer also explains the copies of its message that other nodes relay, unless they come back.
        let mut relayed: BTreeSet<_> = self.timed.keys().map(|(_, fingerprint)| *fingerprint).collect();
        relayed.retain(|fingerprint| !has_cycle(test.meter.links_repeating(*fingerprint)));
        held.retain(|it| !relayed.contains(&it.fingerprint));
        self.timed.retain(|(_, fingerprint), _| !relayed.contains(fingerprint));

        let has_stopped_at_once = self.end == self.began + SETTLING + self.silence;
        self.had_short_hops = has_stopped_at_once && self.has_short_hops(&held, test.latency);

        // The silence proves nothing about a message that a timer has sent, or that a slower timer may send.
        if self.baseline.recurs {
            held.retain(|it| !self.timed.contains_key(&(it.link, it.fingerprint)));
            held.retain(|it| test.meter.repeats_within((it.link, it.fingerprint), self.silence));
        }
        // The sample tells forwarding from successive calls, so it does not matter whether the messages get answers.
        // Cheap traffic after the test needs more messages, or its minimal plan would pass once they have random IDs.
        let is_expensive_cycle = self.baseline.is_cycling && self.occasion != Occasion::AfterTest;
        self.has_many_suspects = is_expensive_cycle || held.len() > self.max_tokens(&held);
        self.sample = Some(Sample::new(held.iter().map(|it| it.id).collect(), self.nodes, now));
    }

    /// Returns how many of the held messages may circulate on purpose.
    fn max_tokens(&self, held: &[Held]) -> usize {
        let links: BTreeSet<_> = held.iter().map(|it| it.link).collect();
        TOKENS_PER_LINK * if self.baseline.has_many_contents { 1 } else { links.len() }
    }

    /// Returns whether the held messages are more than tokens, and their hops took little more than the latency. This
    /// also covers loops that a sample misses, such as those with several types of message.
    ///
    /// By Little's law, their number is their rate times the duration of a hop. Nodes that sleep between a reply and
    /// their next call also fall silent, but their hops take longer.
    fn has_short_hops(&self, held: &[Held], latency: Duration) -> bool {
        let messages = held.len().saturating_sub(self.timed.values().sum());
        let max_messages = ((latency * 3 / 2 + MIN_PAUSE) * self.baseline.rate).as_secs();
        messages > self.max_tokens(held) && messages as u64 <= max_messages
    }

    fn conclude(&self, sample: &Sample) -> ExperimentResult {
        let is_forwarded = self.has_many_suspects && sample.shows_loop();
        if is_forwarded && self.occasion == Occasion::DuringTest {
            return ExperimentResult { flood: Some(SlowFlood::Forwarding(self.baseline.rate)), is_open: false };
        }

        // Calls that work off a backlog have short hops too, but they do not outlast the test.
        let may_be_backlog = self.occasion != Occasion::AfterTest && !self.baseline.has_many_contents;
        let is_flood = is_forwarded || (self.had_short_hops && !may_be_backlog);
        let flood = if is_flood { Some(self.suspected.clone()) } else { None };
        ExperimentResult { flood, is_open: !sample.has_died_down() }
    }
}

/// Returns whether repeated messages have stopped by themselves, as rumors do that each node forwards a few times. The
/// nodes are silent, so every message that still circulates is among the `held` ones.
fn have_loops_ended(held: &[Held], meter: &Meter) -> bool {
    let repeats = meter.recent_repeats();
    let circulating: BTreeSet<_> = held.iter().map(|it| it.fingerprint).collect();
    let ended = repeats.difference(&circulating).count();
    REPEATS_PER_ENDED * ended > repeats.len()
}
