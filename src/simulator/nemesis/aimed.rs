//! The nemesis of `--aim-faults`, which strikes at the moments and the nodes that the network shows to matter.
//!
//! It repeats two steps. It waits for a moment, such as a node that starts to send a new type of message, and then
//! injects a few faults around that node. It knows nothing about the meaning of any message. Each test prefers its own
//! moments and faults, so that a rare sequence, such as restarting every voter, gets a whole test.

mod chase;
mod schedule;
mod strike;
mod traffic;

use chacha20::ChaCha8Rng;
use gossip_gloomers_runtime::time::{Duration, Time};
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;

use super::{Fault, FaultEffect, Hosts, NemesisAction};
use crate::network::log_uniform_ms;
use chase::Chase;
use schedule::Schedule;
use strike::{Strike, StrikeTargets};
use traffic::ObservedTraffic;

pub use traffic::{Recipient, Sent};

/// The shortest delay between an event and a reaction to it. A plan performs a step at a time, and that time must order
/// the step after the event.
pub const INSTANT: Duration = Duration::from_micros(1);

/// The limit of [`Scale::short`] in a test with a long interval.
const MAX_SHORT: Duration = Duration::from_secs(10);

/// The facts about a test that the nemesis scales its faults to.
#[derive(Debug, Clone, Copy)]
pub struct Scale {
    pub hosts: Hosts,
    /// The mean time between two strikes.
    pub interval: Duration,
    /// The mean latency between servers.
    pub latency: Duration,
    /// The largest error of a clock's rate, in parts per million.
    pub max_drift_ppm: i32,
    /// Whether a killed node keeps its data, so that killing a majority can test something.
    pub is_durable: bool,
}

impl Scale {
    /// Draws a time within which a few messages travel back and forth.
    fn round_trips(&self, rng: &mut ChaCha8Rng) -> Duration {
        INSTANT + (self.latency + Duration::from_millis(1)).mul_f64(rng.random_range(0.0..4.0))
    }

    /// Draws a time from a millisecond to the interval, with the same chance for each order of magnitude.
    fn short(&self, rng: &mut ChaCha8Rng) -> Duration {
        let most = self.interval.min(MAX_SHORT).as_millis().max(1);
        log_uniform_ms([1, u32::try_from(most).expect("the time is bounded")], rng)
    }
}

/// A kind of moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Trigger {
    /// A random time.
    Timer,
    /// A node sends a type of message that it has not sent for a while.
    Change,
    /// A node sends a message to another node.
    Send,
    /// A node replies to a client.
    Reply,
}

/// The moment that the nemesis waits for.
#[derive(Debug)]
struct Ambush {
    trigger: Trigger,
    /// The index of the type of message to wait for, if it matters.
    kind: Option<usize>,
    /// Earlier messages do not count.
    from: Time,
    /// When the nemesis strikes. A message that it waits for moves this time forward.
    at: Time,
    /// The sender and the receiver of that message.
    found: Option<(usize, Option<usize>)>,
}

/// The aimed nemesis of one test.
#[derive(Debug)]
pub struct AimedNemesis {
    scale: Scale,
    rng: ChaCha8Rng,
    /// The faults and the triggers to draw from. Those that this test prefers are listed several times.
    faults: Vec<Fault>,
    triggers: Vec<Trigger>,
    /// The type of message that this test keeps returning to.
    favorite: Option<usize>,
    traffic: ObservedTraffic,
    /// The nodes that have been killed, if the nodes have no disks.
    killed: Vec<usize>,
    /// The chase that replaces all other strikes, if this test has one.
    chase: Option<Chase>,
    /// `None` before the nemesis has started, and during a chase.
    ambush: Option<Ambush>,
    /// The actions of earlier strikes that are still to come.
    scheduled: Schedule,
}

impl AimedNemesis {
    /// Creates a nemesis that injects these faults, of which there must be at least one.
    pub fn new(faults: &[Fault], scale: Scale, mut rng: ChaCha8Rng) -> Self {
        assert!(!faults.is_empty(), "a nemesis has a fault to inject");
        let mut listed = Vec::new();
        for fault in Fault::ALL.into_iter().filter(|fault| faults.contains(fault)) {
            listed.extend(std::iter::repeat_n(fault, fault.spec().weight * rng.random_range(1..=3)));
        }
        let mut triggers = vec![Trigger::Timer];
        for (trigger, most) in [(Trigger::Timer, 3), (Trigger::Change, 8), (Trigger::Send, 2), (Trigger::Reply, 2)] {
            triggers.extend(std::iter::repeat_n(trigger, rng.random_range(0..=most)));
        }
        let traffic = ObservedTraffic::new(scale.hosts.nodes, scale.interval.mul_f64(rng.random_range(0.2..0.6)));
        let (killed, scheduled) = Default::default();
        Self {
            scale,
            rng,
            faults: listed,
            triggers,
            favorite: None,
            traffic,
            killed,
            chase: None,
            ambush: None,
            scheduled,
        }
    }

    pub const fn has_started(&self) -> bool {
        self.ambush.is_some() || self.chase.is_some()
    }

    /// Starts to wait for the first moment.
    pub fn start(&mut self, now: Time) {
        self.ambush = Some(self.draw_ambush(now, true));
    }

    /// Starts a chase in place of the usual strikes. Returns whether the faults and the traffic so far allow one.
    pub fn start_chase(&mut self, now: Time) -> bool {
        self.chase = Chase::start(&self.faults, self.scale, &self.traffic, now);
        self.chase.is_some()
    }

    /// Takes note of a message. If it is the awaited one, the strike becomes due shortly after `now`.
    pub fn observe(&mut self, sent: &Sent, now: Time) {
        let (kind, is_change) = self.traffic.record(sent);
        if let (Some(chase), Some(kind)) = (&mut self.chase, kind) {
            chase.observe(sent, kind, is_change, now, &mut self.rng);
        }
        let Some(ambush) = self.ambush.as_mut().filter(|it| it.found.is_none() && it.from <= sent.at) else { return };
        let is_awaited = match (ambush.trigger, sent.to) {
            (Trigger::Reply, Recipient::Client) | (Trigger::Send, Recipient::Node(_)) => true,
            (Trigger::Change, Recipient::Node(_)) => is_change && ambush.kind.is_none_or(|wanted| Some(wanted) == kind),
            _ => false,
        };
        if is_awaited {
            let peer = if let Recipient::Node(node) = sent.to { Some(node) } else { None };
            ambush.found = Some((sent.from, peer));
            ambush.at = now
                + match self.rng.random_range(0..5) {
                    0 | 1 => INSTANT,
                    2 | 3 => self.scale.round_trips(&mut self.rng),
                    _ => INSTANT + self.scale.interval.mul_f64(self.rng.random_range(0.0..0.5)),
                };
        }
    }

    /// Returns when the next action is due.
    pub fn due(&self) -> Option<Time> {
        self.scheduled
            .due()
            .into_iter()
            .chain(self.ambush.as_ref().map(|it| it.at))
            .chain(self.chase.as_ref().map(|it| it.due))
            .min()
    }

    /// Returns the next action that is due by `now`. `roles` lists the nodes of each role that they have reported.
    pub fn next_action(&mut self, now: Time, roles: impl FnOnce() -> Vec<Vec<usize>>) -> Option<NemesisAction> {
        if let Some(ambush) = self.ambush.take_if(|ambush| ambush.at <= now) {
            let undisturbed = self.strike(now, ambush.found, &roles());
            self.ambush = Some(self.draw_ambush(now + undisturbed, false));
        }
        if let Some(chase) = self.chase.as_mut().filter(|chase| chase.due <= now) {
            let (cut, length) = chase.cut(&self.traffic, now);
            self.scheduled.add(now, cut, length);
        }
        self.scheduled.take(now)
    }

    fn draw_ambush(&mut self, now: Time, is_first: bool) -> Ambush {
        let Self { scale, rng, .. } = self;
        let trigger = *self.triggers.choose(rng).expect("the timer is always listed");
        // The changes that a strike causes are the interesting ones.
        let rest = if trigger == Trigger::Change && rng.random_ratio(3, 4) {
            INSTANT
        } else if is_first || rng.random_ratio(1, 4) {
            scale.short(rng)
        } else {
            INSTANT + scale.interval.mul_f64(rng.random_range(0.2..1.8))
        };
        let any = (self.traffic.kinds() > 0).then(|| rng.random_range(0..self.traffic.kinds()));
        let kind = if rng.random() { any } else { self.favorite.or(any) };
        self.favorite = self.favorite.or(kind);
        let patience = if trigger == Trigger::Timer { Duration::ZERO } else { scale.interval.mul_f64(1.5) };
        Ambush { trigger, kind, from: now + rest, at: now + rest + patience, found: None }
    }

    /// Without disks, a kill excuses the loss of what its node knew, so the same minority takes all the kills.
    fn may_kill(&mut self, host: usize) -> bool {
        let nodes = self.scale.hosts.nodes;
        if self.scale.is_durable || host >= nodes || self.killed.contains(&host) {
            return true;
        }
        let has_room = self.killed.len() < ((nodes - 1) / 2).max(1);
        self.killed.extend(has_room.then_some(host));
        has_room
    }

    /// Schedules the actions of a strike. Returns the time for which no other strike may follow.
    fn strike(&mut self, now: Time, found: Option<(usize, Option<usize>)>, roles: &[Vec<usize>]) -> Duration {
        let Self { scale, rng, .. } = self;
        let holder = roles.choose(rng).and_then(|nodes| nodes.choose(rng)).filter(|_| rng.random());
        let central = holder.copied().or_else(|| self.traffic.busiest(now));
        let central = central.unwrap_or_else(|| rng.random_range(0..scale.hosts.nodes));
        let (subject, peer) = found.unwrap_or((central, None));
        let Strike { actions, undisturbed, .. } =
            Strike::draw(&self.faults, StrikeTargets { subject, peer, central }, scale, rng);
        for (after, mut action, length) in actions {
            if let FaultEffect::Kill(victims) = &mut action.effect {
                victims.retain(|victim| self.may_kill(*victim));
                if victims.is_empty() {
                    continue;
                }
            }
            self.scheduled.add(now + after, action, length);
        }
        undisturbed
    }
}

#[cfg(test)]
mod tests;
