//! Draws a strike: the few faults that the aimed nemesis injects at one moment, with their victims and their ends.

use chacha20::ChaCha8Rng;
use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_runtime::time::Duration;
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;

use super::Scale;
use crate::cluster::DiskFault;
use crate::nemesis::draw::Draw;
use crate::nemesis::{Fault, FaultEffect, FaultTransition, NemesisAction};

/// The maximum number of faults that are drawn for one strike.
const MAX_FAULTS: usize = 3;

const STALL: Fault = Fault::Disk(DiskFault::Stall);

/// The time for which a node stays down if it is to be back at once.
const RESTART_DELAY: Duration = Duration::from_millis(1);

/// The nodes that a strike may aim at.
#[derive(Debug, Clone, Copy)]
pub(super) struct StrikeTargets {
    /// The node whose message set off the strike, or else the central node.
    pub(super) subject: usize,
    /// The receiver of that message, if it is a node.
    pub(super) peer: Option<usize>,
    /// The busiest node, or one that has reported a role.
    pub(super) central: usize,
}

/// Returns the senders that each node drops if `node` is cut off. With `is_mute`, that node still receives.
pub(super) fn isolation(nodes: usize, node: usize, is_mute: bool) -> Vec<Vec<usize>> {
    let mut grudges = vec![vec![node]; nodes];
    grudges[node] = (0..nodes).filter(|other| *other != node && !is_mute).collect();
    grudges
}

pub(super) struct Strike<'a> {
    faults: &'a [Fault],
    scale: &'a Scale,
    rng: &'a mut ChaCha8Rng,
    /// The faults, each with its time from the start of the strike and its length.
    pub(super) actions: Vec<(Duration, NemesisAction, Duration)>,
    /// The time for which no other strike may disturb this one.
    pub(super) undisturbed: Duration,
}

impl<'a> Strike<'a> {
    pub(super) fn draw(faults: &'a [Fault], focus: StrikeTargets, scale: &'a Scale, rng: &'a mut ChaCha8Rng) -> Self {
        let mut strike = Self { faults, scale, rng, actions: Vec::new(), undisturbed: Duration::ZERO };
        match (strike.rng.random_range(0..4), focus.peer) {
            (0, Some(peer)) if strike.allows(Fault::Kill) => strike.break_promise(focus.subject, peer),
            (1, _) if strike.allows(Fault::Skew) => strike.strand(focus.central),
            (2, _) if strike.allows(Fault::Kill) && strike.allows(STALL) && strike.rng.random() => {
                strike.kill_during_sync(focus.central);
            }
            _ => strike.add_random_faults(focus),
        }
        strike
    }

    fn add_random_faults(&mut self, focus: StrikeTargets) {
        let (mut at, mut drawn) = (Duration::ZERO, Vec::<Fault>::new());
        for _ in 0..self.rng.random_range(1..=MAX_FAULTS) {
            let fault = *self.faults.choose(self.rng).expect("a nemesis has a fault");
            if drawn.iter().any(|other| *other == fault || other.cuts() && fault.cuts()) {
                continue;
            }
            drawn.push(fault);
            let victim = match self.rng.random_range(0..10) {
                0 => self.rng.random_range(0..self.scale.hosts.nodes),
                1 | 2 => focus.peer.unwrap_or(focus.subject),
                3 => focus.central,
                _ => focus.subject,
            };
            self.add(fault, victim, at);
            if self.rng.random_ratio(1, 3) {
                at += self.scale.round_trips(self.rng);
            }
        }
    }

    fn add(&mut self, fault: Fault, victim: usize, at: Duration) {
        let mut length = self.length();
        let effect = match fault.spec().aim {
            _ if fault == Fault::Kill && !self.scale.is_durable => FaultEffect::Kill(vec![victim]),
            // With a single node, a partition cuts off the client programs.
            Some(aim) if !fault.cuts() || self.scale.hosts.nodes > 1 => aim(&mut self.choices(), victim),
            Some(_) | None => fault.begin(&mut self.choices()).effect,
        };
        if fault == Fault::Kill {
            length = self.downtime();
        } else if fault == Fault::Skew {
            length += self.scale.interval;
        }
        self.inject(fault, effect, at, length);
    }

    fn choices(&mut self) -> Draw<'_> {
        Draw { hosts: self.scale.hosts, max_drift_ppm: self.scale.max_drift_ppm, rng: self.rng }
    }

    fn allows(&self, fault: Fault) -> bool {
        self.faults.contains(&fault)
    }

    /// Cuts a node off from all others, if the test has partitions. With `is_mute`, it still receives, if possible.
    fn isolate(&mut self, node: usize, is_mute: bool, at: Duration) {
        let is_mute = self.allows(Fault::OneWay) && (is_mute || !self.allows(Fault::Partition));
        let fault = if is_mute { Fault::OneWay } else { Fault::Partition };
        let grudges = isolation(self.scale.hosts.nodes, node, is_mute);
        if self.allows(fault) {
            let length = self.scale.interval.mul_f64(self.rng.random_range(1.0..3.0));
            self.inject(fault, FaultEffect::Partition(grudges), at, length);
        }
    }

    /// Restarts a node right after it has told `peer` something, and silences the peer, which could remind it.
    fn break_promise(&mut self, node: usize, peer: usize) {
        let at = if self.allows(Fault::OneWay) { Duration::ZERO } else { self.scale.round_trips(self.rng) };
        self.isolate(peer, true, at);
        self.inject(Fault::Kill, FaultEffect::Kill(vec![node]), at, RESTART_DELAY);
        self.undisturbed = self.scale.interval;
    }

    /// Cuts off a node whose clock drifts, so that it and the others disagree about how long it has been silent.
    fn strand(&mut self, node: usize) {
        self.add(Fault::Skew, node, Duration::ZERO);
        self.isolate(node, false, Duration::ZERO);
        self.undisturbed = self.scale.interval;
    }

    fn inject(&mut self, fault: Fault, effect: FaultEffect, at: Duration, length: Duration) {
        let transition = FaultTransition::Begins(fault);
        self.actions.push((at, NemesisAction { transition, invocation_value: Value::Nil, effect }, length));
    }

    /// Draws the length of a fault. Most outlast the next strike, whose partition then replaces this one directly.
    fn length(&mut self) -> Duration {
        if self.rng.random_ratio(1, 5) {
            self.scale.short(self.rng)
        } else {
            self.scale.interval.mul_f64(self.rng.random_range(0.5..3.0))
        }
    }

    /// Most nodes are back at once, while the others still act on what those nodes have said.
    fn downtime(&mut self) -> Duration {
        match self.rng.random_range(0..4) {
            0 => self.length(),
            1 => self.scale.short(self.rng),
            _ => RESTART_DELAY,
        }
    }

    /// A sync takes too little time to be hit by chance, so the disks stall until the nodes are killed.
    fn kill_during_sync(&mut self, victim: usize) {
        let stalled = if self.scale.hosts.nodes > 1 && self.rng.random_ratio(3, 4) {
            self.choices().others(victim)
        } else {
            self.choices().group_around(victim)
        };
        let length = self.scale.interval.mul_f64(self.rng.random_range(0.0..0.5)) + self.scale.round_trips(self.rng);
        let everyone = self.scale.is_durable && self.rng.random_ratio(1, 3);
        if !everyone && !stalled.contains(&victim) {
            // The victim still has what the others lose.
            self.isolate(victim, false, length);
        }
        let killed = if everyone { (0..self.scale.hosts.nodes).collect() } else { stalled.clone() };
        let downtime = self.downtime();
        self.inject(Fault::Kill, FaultEffect::Kill(killed), length, downtime);
        self.inject(STALL, FaultEffect::Disk(DiskFault::Stall, stalled), Duration::ZERO, length);
        self.undisturbed = length + self.scale.interval / 2;
    }
}
