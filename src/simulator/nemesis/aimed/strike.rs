//! Draws a strike: the few faults that the aimed nemesis injects at one moment, with their victims and their ends.

use chacha20::ChaCha8Rng;
use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_runtime::time::Duration;
use rand::RngExt as _;
use rand::seq::{IndexedRandom as _, SliceRandom as _};

use super::Scale;
use crate::cluster::DiskFault;
use crate::nemesis::{Fault, FaultEffect, FaultTransition, Grudges, Hosts, NemesisAction, links, timing_faults};

/// The maximum number of faults that are drawn for one strike.
const MAX_FAULTS: usize = 3;

const STALL: Fault = Fault::Disk(DiskFault::Stall);

/// The time for which a node stays down if it is to be back at once.
const RESTART_DELAY: Duration = Duration::from_millis(1);

/// The nodes that a strike may aim at.
#[derive(Debug, Clone, Copy)]
pub(super) struct Focus {
    /// The node whose message set off the strike, or else the central node.
    pub(super) subject: usize,
    /// The receiver of that message, if it is a node.
    pub(super) peer: Option<usize>,
    /// The busiest node, or one that has reported a role.
    pub(super) central: usize,
}

/// Returns how often a fault is drawn, relative to the others. Most deep bugs need several changes of leader.
pub(super) fn weight(fault: Fault) -> usize {
    match fault {
        Fault::Partition => 5,
        Fault::Kill => 3,
        Fault::OneWay => 2,
        Fault::Pause
        | Fault::Slow
        | Fault::Skew
        | Fault::ClockBack
        | Fault::Disk(_)
        | Fault::Hold
        | Fault::Lag
        | Fault::Damage(_)
        | Fault::ClientPartition
        | Fault::ClientPause
        | Fault::ClientKill => 1,
    }
}

pub(super) struct Strike<'a> {
    faults: &'a [Fault],
    scale: &'a Scale,
    rng: &'a mut ChaCha8Rng,
    /// The actions, each with its time from the start of the strike. Every fault is followed by its end.
    pub(super) actions: Vec<(Duration, NemesisAction)>,
    /// The time for which no other strike may disturb this one.
    pub(super) undisturbed: Duration,
}

impl<'a> Strike<'a> {
    pub(super) fn draw(faults: &'a [Fault], focus: Focus, scale: &'a Scale, rng: &'a mut ChaCha8Rng) -> Self {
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

    fn add_random_faults(&mut self, focus: Focus) {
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
        let effect = match fault {
            // With a single node, a partition cuts off the client programs.
            Fault::Partition | Fault::OneWay if self.scale.hosts.nodes == 1 => self.random_effect(fault),
            Fault::Hold => FaultEffect::Hold(self.links(victim, false)),
            Fault::Lag => FaultEffect::Lag(self.links(victim, false), links::random_lag(self.rng)),
            Fault::Partition => FaultEffect::Partition(self.links(victim, true)),
            Fault::OneWay => FaultEffect::Partition(self.links(victim, false)),
            Fault::Kill => {
                let victims = if self.scale.is_durable { self.group(victim) } else { vec![victim] };
                return self.kill(victims, at);
            }
            Fault::Pause => FaultEffect::Pause(self.group(victim)),
            Fault::Slow => FaultEffect::Slow(timing_faults::lags(vec![victim], self.rng)),
            Fault::Skew => {
                length += self.scale.interval;
                let Scale { hosts: Hosts { nodes, .. }, max_drift_ppm, .. } = *self.scale;
                FaultEffect::Skew(timing_faults::opposed_skews(victim, nodes, max_drift_ppm, self.rng))
            }
            STALL => FaultEffect::Disk(DiskFault::Stall, self.group(victim)),
            Fault::ClockBack
            | Fault::Disk(_)
            | Fault::Damage(_)
            | Fault::ClientPartition
            | Fault::ClientPause
            | Fault::ClientKill => self.random_effect(fault),
        };
        self.inject(fault, effect, at, length);
    }

    fn random_effect(&mut self, fault: Fault) -> FaultEffect {
        fault.begin(self.scale.hosts, self.scale.max_drift_ppm, self.rng).effect
    }

    fn allows(&self, fault: Fault) -> bool {
        self.faults.contains(&fault)
    }

    /// Cuts a node off from all others, if the test has partitions. With `is_mute`, it still receives, if possible.
    fn isolate(&mut self, node: usize, is_mute: bool, at: Duration) {
        let is_mute = self.allows(Fault::OneWay) && (is_mute || !self.allows(Fault::Partition));
        let fault = if is_mute { Fault::OneWay } else { Fault::Partition };
        let mut grudges = vec![vec![node]; self.scale.hosts.nodes];
        grudges[node] = if is_mute { Vec::new() } else { self.others(node) };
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
        self.actions.push((at, NemesisAction { transition, invocation_value: Value::Nil, effect }));
        self.actions.push((at + length, fault.end()));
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
    fn kill(&mut self, victims: Vec<usize>, at: Duration) {
        let length = match self.rng.random_range(0..4) {
            0 => self.length(),
            1 => self.scale.short(self.rng),
            _ => RESTART_DELAY,
        };
        self.inject(Fault::Kill, FaultEffect::Kill(victims), at, length);
    }

    /// A sync takes too little time to be hit by chance, so the disks stall until the nodes are killed.
    fn kill_during_sync(&mut self, victim: usize) {
        let stalled = if self.scale.hosts.nodes > 1 && self.rng.random_ratio(3, 4) {
            self.others(victim)
        } else {
            self.group(victim)
        };
        let length = self.scale.interval.mul_f64(self.rng.random_range(0.0..0.5)) + self.scale.round_trips(self.rng);
        let everyone = self.scale.is_durable && self.rng.random_ratio(1, 3);
        if !everyone && !stalled.contains(&victim) {
            // The victim still has what the others lose.
            self.isolate(victim, false, length);
        }
        let killed = if everyone { (0..self.scale.hosts.nodes).collect() } else { stalled.clone() };
        self.kill(killed, length);
        self.inject(STALL, FaultEffect::Disk(DiskFault::Stall, stalled), Duration::ZERO, length);
        self.undisturbed = length + self.scale.interval / 2;
    }

    fn others(&self, victim: usize) -> Vec<usize> {
        (0..self.scale.hosts.nodes).filter(|node| *node != victim).collect()
    }

    /// Draws the victims of a process fault, in ascending order: mostly the victim alone.
    fn group(&mut self, victim: usize) -> Vec<usize> {
        match self.rng.random_range(0..10) {
            0 => (0..self.scale.hosts.nodes).collect(),
            1 if self.scale.hosts.nodes > 1 => self.others(victim),
            2 => self.minority(victim),
            _ => vec![victim],
        }
    }

    /// Returns the victim and as many other nodes as make the largest minority, in ascending order.
    fn minority(&mut self, victim: usize) -> Vec<usize> {
        let mut nodes = self.others(victim);
        nodes.shuffle(self.rng);
        nodes.truncate((self.scale.hosts.nodes / 2).saturating_sub(1));
        nodes.push(victim);
        nodes.sort_unstable();
        nodes
    }

    /// Draws the links between the victim's side and some or all of the other nodes.
    fn links(&mut self, victim: usize, is_symmetric: bool) -> Grudges {
        let side = if self.rng.random() { self.minority(victim) } else { vec![victim] };
        let mut others: Vec<_> = (0..self.scale.hosts.nodes).filter(|node| !side.contains(node)).collect();
        if others.len() > 1 && self.rng.random_ratio(1, 3) {
            // The nodes that are left out bridge the two sides.
            others.shuffle(self.rng);
            others.truncate(self.rng.random_range(1..others.len()));
            others.sort_unstable();
        }
        let is_outgoing = self.rng.random_ratio(2, 3);
        let mut grudges = vec![Vec::new(); self.scale.hosts.nodes];
        for (senders, receivers, is_affected) in [(&side, &others, is_outgoing), (&others, &side, !is_outgoing)] {
            for receiver in receivers.iter().filter(|_| is_affected || is_symmetric) {
                grudges[*receiver].clone_from(senders);
            }
        }
        grudges
    }
}
