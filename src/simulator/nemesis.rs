//! The nemesis, which decides when to inject and heal faults (protocol §11).
//!
//! Each kind of fault is a stream of operations that alternately start and stop it. Kills and pauses share one stream,
//! which picks one of the two at random each time, and so do the two kinds of partition and the disk faults. The
//! nemesis only makes decisions: the runner applies each [`FaultEffect`] and records the result.

mod aimed;
mod links;
mod named;
mod partition;
mod target;
mod timing_faults;

use std::collections::BTreeSet;

use chacha20::ChaCha8Rng;
use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_runtime::time::Duration;
use rand::RngExt as _;

use crate::cluster::{Damage, DamageKind, DiskFault, Skew};

pub use aimed::{AimedNemesis, INSTANT, Recipient, Scale, Sent};
pub use named::{Hosts, host_name};
pub use partition::{Grudges, Partition};
pub use target::Target;
pub(super) use timing_faults::{back_value, lag_value, skew_back_value, skew_value};

/// The name in the history of the event in which a node exits after an injected disk error.
pub const FAIL_STOP: &str = "fail-stop";
/// The name in the history of the operation that restarts such nodes.
pub const RESTART: &str = "restart";
/// The key under which a kill in the history lists, for each node, the changes that the power failure undid.
pub const UNDONE: &str = "undone";
/// The key under which an operation in the history describes, for each node, the damage to its files.
pub const DAMAGED: &str = "damaged";
/// The name in the history of the event in which a node exits as `--allow-exit` permits.
pub const LEAVE: &str = "leave";

/// The effect of a nemesis operation on the cluster. Partitions, pauses and kills can also affect client programs,
/// whose indices follow those of the nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FaultEffect {
    /// The network is partitioned: each node drops messages from the senders listed at its index.
    Partition(Grudges),
    /// All partitions are healed.
    Heal,
    /// These nodes are paused.
    Pause(Vec<usize>),
    /// All paused nodes are resumed.
    Resume,
    /// These nodes are killed.
    Kill(Vec<usize>),
    /// All killed nodes are restarted.
    Restart,
    /// Each of these nodes handles its input and timers with the given lag.
    Slow(Vec<(usize, Duration)>),
    /// All nodes return to normal speed.
    EndSlow,
    /// These nodes' clocks are changed.
    Skew(Vec<(usize, Skew)>),
    /// All clocks return to their true rate. No clock is set back.
    EndSkew,
    /// One node's clock changes its rate, and its wall clock is set back for good. Only a scenario has this effect.
    SkewBack { node: usize, faster_ppm: i32, back: Duration },
    /// These nodes' wall clocks are set back, each by the given time.
    ClockBack(Vec<(usize, Duration)>),
    /// The wall clocks that [`FaultEffect::ClockBack`] set back jump forward by the same time.
    EndClockBack,
    /// These nodes' disks fail in this way, in place of any earlier disk fault.
    Disk(DiskFault, Vec<usize>),
    /// The disks that fail in this way work again.
    EndDisk(DiskFault),
    /// Messages to each node from the senders listed at its index are kept. All other links are released.
    Hold(Grudges),
    /// All held messages enter the network.
    Release,
    /// Messages to each node from the senders listed at its index take this much longer, in place of any earlier lag.
    Lag(Grudges, Duration),
    /// All links return to their normal latency.
    EndLag,
    /// These nodes are killed if they are running, and their files are damaged.
    Damage(Damage, Vec<usize>),
}

impl FaultEffect {
    /// Returns the number of client programs that a test with this many nodes needs for the effect.
    pub fn needed_clients(&self, nodes: usize) -> usize {
        if let Self::Kill(victims) | Self::Pause(victims) = self {
            return victims.iter().max().map_or(0, |last| (last + 1).saturating_sub(nodes));
        }
        if let Self::Partition(grudges) = self { grudges.len().saturating_sub(nodes) } else { 0 }
    }
}

/// One nemesis operation.
#[derive(Debug, Clone, PartialEq)]
pub struct NemesisAction {
    /// The fault that the operation starts or stops, which determines its name in the history.
    pub transition: FaultTransition,
    /// The value recorded in the history when the operation is invoked.
    pub invocation_value: Value,
    /// The effect on the cluster.
    pub effect: FaultEffect,
}

/// A kind of fault that the nemesis can inject.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// The network is partitioned.
    Partition,
    /// Messages from some nodes to others are dropped, but not those in the other direction.
    OneWay,
    /// Nodes are paused and resumed.
    Pause,
    /// Nodes are killed and restarted.
    Kill,
    /// Nodes handle input and timers late.
    Slow,
    /// Clocks run at a wrong rate, or wall clocks jump forward.
    Skew,
    /// Wall clocks jump back, and forward again when the fault ends.
    ClockBack,
    /// Disks fail.
    Disk(DiskFault),
    /// Messages on some links are kept, and delivered when the fault ends.
    Hold,
    /// Messages on some links take longer.
    Lag,
    /// Nodes are killed, and restarted with damaged files.
    Damage(DamageKind),
    /// Client programs are cut off from nodes.
    ClientPartition,
    /// Client programs are paused and resumed.
    ClientPause,
    /// Client programs are killed and restarted.
    ClientKill,
}

impl Fault {
    /// Formats faults as the value of `--nemesis`.
    pub fn list(faults: &[Self]) -> String {
        faults.iter().map(|fault| fault.name()).collect::<Vec<_>>().join(",")
    }

    /// All kinds of fault, in the order in which they are healed at the end of a test.
    pub const ALL: [Self; 19] = {
        let [partition, one_way, pause, kill, slow, skew] = Self::STANDARD;
        let [error, full, sync_error, stall] = Self::OF_DISKS;
        let [bit_flip, truncate, wipe] = Self::OF_FILES;
        let [client_partition, client_pause, client_kill] = Self::OF_CLIENTS;
        [
            partition,
            one_way,
            pause,
            kill,
            slow,
            skew,
            Self::ClockBack,
            error,
            full,
            sync_error,
            stall,
            Self::Hold,
            Self::Lag,
            bit_flip,
            truncate,
            wipe,
            client_partition,
            client_pause,
            client_kill,
        ]
    };

    /// The faults that a swarm draws even if `--nemesis` does not name them. Stored seeds depend on this list.
    pub const STANDARD: [Self; 6] = [Self::Partition, Self::OneWay, Self::Pause, Self::Kill, Self::Slow, Self::Skew];

    /// The disk faults.
    pub const OF_DISKS: [Self; 4] = [
        Self::Disk(DiskFault::Error),
        Self::Disk(DiskFault::Full),
        Self::Disk(DiskFault::SyncError),
        Self::Disk(DiskFault::Stall),
    ];

    /// The faults that damage files.
    pub const OF_FILES: [Self; 3] =
        [Self::Damage(DamageKind::BitFlip), Self::Damage(DamageKind::Truncate), Self::Damage(DamageKind::Wipe)];

    /// The faults of client programs.
    pub const OF_CLIENTS: [Self; 3] = [Self::ClientPartition, Self::ClientPause, Self::ClientKill];

    /// Looks up a fault by its name on the command line.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|fault| fault.name() == name)
    }

    /// Returns the name used on the command line.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Partition => "partition",
            Self::OneWay => "one-way",
            Self::Pause => "pause",
            Self::Kill => "kill",
            Self::Slow => "slow",
            Self::Skew => "skew",
            Self::ClockBack => "clock-back",
            Self::Disk(DiskFault::Error) => "disk-error",
            Self::Disk(DiskFault::Full) => "disk-full",
            Self::Disk(DiskFault::SyncError) => "fsync-error",
            Self::Disk(DiskFault::Stall) => "disk-stall",
            Self::Hold => "hold",
            Self::Lag => "lag",
            Self::Damage(DamageKind::BitFlip) => "bit-flip",
            Self::Damage(DamageKind::Truncate) => "truncate",
            Self::Damage(DamageKind::Wipe) => "wipe",
            Self::ClientPartition => "client-partition",
            Self::ClientPause => "client-pause",
            Self::ClientKill => "client-kill",
        }
    }

    /// Returns the names in the history of the operations that start and stop this fault.
    #[must_use]
    pub const fn operations(self) -> (&'static str, &'static str) {
        match self {
            Self::Partition => ("start-partition", "stop-partition"),
            Self::OneWay => ("start-one-way", "stop-one-way"),
            Self::Pause => ("pause", "resume"),
            Self::Kill => ("kill", "start"),
            Self::Slow => ("start-slow", "stop-slow"),
            Self::Skew => ("start-skew", "stop-skew"),
            Self::ClockBack => ("start-clock-back", "stop-clock-back"),
            Self::Disk(DiskFault::Error) => ("start-disk-error", "stop-disk-error"),
            Self::Disk(DiskFault::Full) => ("start-disk-full", "stop-disk-full"),
            Self::Disk(DiskFault::SyncError) => ("start-fsync-error", "stop-fsync-error"),
            Self::Disk(DiskFault::Stall) => ("start-disk-stall", "stop-disk-stall"),
            Self::Hold => ("start-hold", "stop-hold"),
            Self::Lag => ("start-lag", "stop-lag"),
            Self::Damage(_) | Self::ClientKill => (self.name(), "start"),
            Self::ClientPartition => ("start-client-partition", "stop-partition"),
            Self::ClientPause => (self.name(), "resume"),
        }
    }

    /// Returns the fault whose end also ends this one. For example, one restart ends all kinds of kill.
    #[must_use]
    pub const fn family(self) -> Self {
        match self {
            Self::Partition | Self::OneWay | Self::ClientPartition => Self::Partition,
            Self::Pause | Self::ClientPause => Self::Pause,
            Self::Kill | Self::Damage(_) | Self::ClientKill => Self::Kill,
            Self::Slow | Self::Skew | Self::ClockBack | Self::Disk(_) | Self::Hold | Self::Lag => self,
        }
    }

    /// Returns whether this fault applies only to the user's programs: to their files, or to client programs.
    pub const fn needs_programs(self) -> bool {
        matches!(self, Self::Damage(_) | Self::ClientPartition | Self::ClientPause | Self::ClientKill)
    }

    /// Returns whether this fault requires virtual time.
    #[must_use]
    pub const fn is_virtual(self) -> bool {
        matches!(self, Self::Slow | Self::Skew | Self::ClockBack | Self::Disk(_) | Self::Damage(_))
    }

    /// Returns whether this fault makes disks fail.
    pub const fn is_of_disks(self) -> bool {
        matches!(self, Self::Disk(_))
    }

    /// Returns whether this fault partitions the network. Only one partition is active at a time, since a new partition
    /// would replace the previous one.
    #[must_use]
    pub const fn cuts(self) -> bool {
        matches!(self.family(), Self::Partition)
    }

    /// Returns whether this fault makes the messages on some links late.
    pub const fn delays_links(self) -> bool {
        matches!(self, Self::Hold | Self::Lag)
    }
}

/// The start or the end of a fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FaultTransition {
    /// The fault is injected.
    Begins(Fault),
    /// The fault is healed.
    Ends(Fault),
}

impl FaultTransition {
    /// Parses the name of a nemesis operation in the history.
    pub fn of(f: &str) -> Option<Self> {
        let turns = Fault::ALL.into_iter().flat_map(|fault| [Self::Begins(fault), Self::Ends(fault)]);
        turns.into_iter().find(|turn| turn.name() == f)
    }

    /// Returns the name of the nemesis operation in the history.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Begins(fault) => fault.operations().0,
            Self::Ends(fault) => fault.operations().1,
        }
    }

    /// Returns the fault that starts or ends.
    pub const fn fault(self) -> Fault {
        let (Self::Begins(fault) | Self::Ends(fault)) = self;
        fault
    }
}

/// The nemesis of one test.
#[derive(Debug)]
pub struct Nemesis {
    streams: Vec<Vec<FaultState>>,
    /// The largest error of a clock's rate, in parts per million.
    max_drift_ppm: i32,
}

/// A fault, and whether it is active.
#[derive(Debug, Clone)]
struct FaultState {
    fault: Fault,
    active: bool,
}

impl Nemesis {
    /// Creates a nemesis that injects the given kinds of fault. With an empty list, it does nothing.
    pub fn new(faults: &[Fault], max_drift_ppm: i32) -> Self {
        let stream = |shared: &[Fault]| -> Vec<FaultState> {
            let wanted = shared.iter().filter(|fault| faults.contains(fault));
            wanted.map(|fault| FaultState { fault: *fault, active: false }).collect()
        };
        let shared: [&[Fault]; 10] = [
            &[Fault::Partition, Fault::OneWay, Fault::ClientPartition],
            &[Fault::Pause, Fault::Kill],
            &[Fault::Slow],
            &[Fault::Skew],
            &[Fault::ClockBack],
            &Fault::OF_DISKS,
            &[Fault::Hold],
            &[Fault::Lag],
            &Fault::OF_FILES,
            &[Fault::ClientPause, Fault::ClientKill],
        ];
        let mut streams = shared.map(stream).to_vec();
        streams.retain(|states| !states.is_empty());
        Self { streams, max_drift_ppm }
    }

    /// Returns the number of operation streams, each of which is scheduled independently.
    pub fn streams(&self) -> usize {
        self.streams.len()
    }

    /// Returns the next operation of a stream, which starts a fault or ends an active one.
    pub fn next_action(&mut self, stream: usize, hosts: Hosts, rng: &mut ChaCha8Rng) -> NemesisAction {
        let states = &mut self.streams[stream];
        let chosen = rng.random_range(0..states.len());
        // A new partition or disk fault would replace the active one, so the active one ends first. Damage is followed
        // by a restart, because nodes must run to meet it.
        let is_exclusive = |fault: Fault| fault.cuts() || matches!(fault, Fault::Disk(_) | Fault::Damage(_));
        let must_end = |state: &FaultState| state.active && is_exclusive(state.fault);
        let chosen = states.iter().position(must_end).unwrap_or(chosen);
        let FaultState { fault, active } = &mut states[chosen];
        *active = !*active;
        if *active { fault.begin(hosts, self.max_drift_ppm, rng) } else { fault.end() }
    }

    /// Returns whether the nemesis injects this kind of fault.
    pub fn has(&self, fault: Fault) -> bool {
        self.streams.iter().flatten().any(|state| state.fault == fault)
    }
}

impl Fault {
    fn begin(self, hosts: Hosts, max_drift_ppm: i32, rng: &mut ChaCha8Rng) -> NemesisAction {
        let (turn, count) = (FaultTransition::Begins(self), hosts.nodes);
        if let Some((invocation_value, effect)) = self.draw_for_programs(hosts, rng) {
            return NemesisAction { transition: turn, invocation_value, effect };
        }
        if self.cuts() {
            let partition = if self == Self::OneWay { Partition::random_one_way(rng) } else { Partition::random(rng) };
            let wanted = Value::keyword(partition.name());
            return NemesisAction {
                transition: turn,
                invocation_value: wanted,
                effect: FaultEffect::Partition(partition.grudges(count, rng)),
            };
        }
        if self.delays_links() {
            let (shape, links) = links::random_links(count, rng);
            let effect = if self == Self::Hold {
                FaultEffect::Hold(links)
            } else {
                FaultEffect::Lag(links, links::random_lag(rng))
            };
            return NemesisAction { transition: turn, invocation_value: shape, effect };
        }
        let target = Target::random(rng);
        let victims = target.victims(count, rng);
        let effect = match self {
            Self::Slow => FaultEffect::Slow(timing_faults::lags(victims, rng)),
            Self::Skew => FaultEffect::Skew(timing_faults::skews(victims, max_drift_ppm, rng)),
            Self::ClockBack => FaultEffect::ClockBack(timing_faults::jumps_back(victims, rng)),
            Self::Disk(fault) => FaultEffect::Disk(fault, victims),
            Self::Kill => FaultEffect::Kill(victims),
            Self::Pause => FaultEffect::Pause(victims),
            Self::Partition
            | Self::OneWay
            | Self::Hold
            | Self::Lag
            | Self::Damage(_)
            | Self::ClientPartition
            | Self::ClientPause
            | Self::ClientKill => unreachable!("these faults are handled above"),
        };
        NemesisAction { transition: turn, invocation_value: target.to_value(), effect }
    }

    /// Draws the value for the history and the effect, if this fault damages files or affects client programs.
    fn draw_for_programs(self, hosts: Hosts, rng: &mut ChaCha8Rng) -> Option<(Value, FaultEffect)> {
        // The only node of a cluster can be separated from nothing but its clients.
        if self == Self::ClientPartition || self == Self::Partition && hosts.nodes == 1 && hosts.clients > 0 {
            let (value, grudges) = hosts.draw_client_partition(rng);
            return Some((value, FaultEffect::Partition(grudges)));
        }
        if let Self::Damage(kind) = self {
            let (value, victims) = hosts.draw_damaged(rng);
            let seed = if kind == DamageKind::Wipe { 0 } else { rng.random() };
            return Some((value, FaultEffect::Damage(Damage { kind, seed, path: None }, victims)));
        }
        let (value, victims) = matches!(self, Self::ClientPause | Self::ClientKill).then(|| hosts.draw_clients(rng))?;
        Some((value, if self == Self::ClientKill { FaultEffect::Kill(victims) } else { FaultEffect::Pause(victims) }))
    }

    /// Returns the operation that heals this fault on all nodes.
    #[must_use]
    pub fn end(self) -> NemesisAction {
        let turn = FaultTransition::Ends(self);
        let effect = match self {
            Self::Partition | Self::OneWay => FaultEffect::Heal,
            Self::Pause => FaultEffect::Resume,
            Self::Kill => FaultEffect::Restart,
            Self::Slow => FaultEffect::EndSlow,
            Self::Skew => FaultEffect::EndSkew,
            Self::ClockBack => FaultEffect::EndClockBack,
            Self::Disk(fault) => FaultEffect::EndDisk(fault),
            Self::Hold => FaultEffect::Release,
            Self::Lag => FaultEffect::EndLag,
            Self::Damage(_) | Self::ClientPartition | Self::ClientPause | Self::ClientKill => {
                return self.family().end();
            }
        };
        NemesisAction {
            transition: turn,
            invocation_value: if self.cuts() || self.delays_links() { Value::Nil } else { Value::keyword("all") },
            effect,
        }
    }
}

/// Returns the history value for a partition, which maps each node to the senders whose messages it drops.
pub fn isolated(grudges: &[Vec<usize>], nodes: &[String]) -> Value {
    Value::Vector(vec![Value::keyword("isolated"), senders_by_node(grudges, nodes)])
}

/// Returns a history value that maps each node to the senders listed at its index.
pub fn senders_by_node(grudges: &[Vec<usize>], nodes: &[String]) -> Value {
    let name = |index: usize| Value::Str(host_name(nodes, index).into());
    // The sets are sorted, so that the value does not depend on how the partition was written or drawn.
    let refused =
        |senders: &Vec<usize>| Value::Set(BTreeSet::from_iter(senders).into_iter().map(|&it| name(it)).collect());
    let refusals = grudges.iter().enumerate().map(|(node, senders)| (name(node), refused(senders)));
    Value::Map(refusals.collect())
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng as _;

    use super::*;

    const HOSTS: Hosts = Hosts { nodes: 5, clients: 0, damaged_minority: None };

    fn actions(faults: &[Fault], stream: usize) -> Vec<NemesisAction> {
        let mut nemesis = Nemesis::new(faults, 50_000);
        let mut rng = ChaCha8Rng::seed_from_u64(5);
        (0..40).map(|_| nemesis.next_action(stream, HOSTS, &mut rng)).collect()
    }

    fn names(actions: &[NemesisAction]) -> Vec<&str> {
        actions.iter().map(|action| action.transition.name()).collect()
    }

    #[test]
    fn operation_names_round_trip() {
        let mut rng = ChaCha8Rng::seed_from_u64(5);
        for fault in Fault::ALL {
            assert_eq!(
                FaultTransition::of(fault.begin(HOSTS, 0, &mut rng).transition.name()),
                Some(FaultTransition::Begins(fault))
            );
            assert_eq!(FaultTransition::of(fault.operations().1), Some(fault.end().transition));
        }
        assert_eq!(FaultTransition::of("start-nothing"), None);
    }

    #[test]
    fn starts_and_stops_alternate() {
        for action in actions(&[Fault::Partition], 0).chunks(2) {
            assert_eq!(names(action), ["start-partition", "stop-partition"]);
            assert!(matches!(
                (&action[0].invocation_value, &action[0].effect),
                (Value::Keyword(_), FaultEffect::Partition(_))
            ));
            assert_eq!((&action[1].invocation_value, &action[1].effect), (&Value::Nil, &FaultEffect::Heal));
        }
        for action in actions(&[Fault::Kill], 0).chunks(2) {
            assert_eq!(names(action), ["kill", "start"]);
            assert_eq!(
                (&action[1].invocation_value, &action[1].effect),
                (&Value::keyword("all"), &FaultEffect::Restart)
            );
        }
    }

    #[test]
    fn kill_and_pause_share_a_stream_in_which_each_alternates() {
        let actions = actions(&[Fault::Kill, Fault::Partition, Fault::Pause], 1);
        for pair in [["pause", "resume"], ["kill", "start"]] {
            let ours: Vec<_> = names(&actions).into_iter().filter(|f| pair.contains(f)).collect();
            assert!(ours.len() > 10 && ours.iter().zip(pair.iter().cycle()).all(|(f, wanted)| f == wanted), "{ours:?}");
        }
    }

    #[test]
    fn only_one_partition_is_active_at_a_time() {
        let actions = actions(&[Fault::OneWay, Fault::Partition], 0);
        for action in actions.chunks(2) {
            assert!(
                matches!((&action[0].effect, &action[1].effect), (FaultEffect::Partition(_), FaultEffect::Heal)),
                "{action:?}"
            );
            assert_eq!(
                action[0].transition.name().strip_prefix("start-"),
                action[1].transition.name().strip_prefix("stop-")
            );
        }
        assert!(["start-partition", "start-one-way"].iter().all(|f| names(&actions).contains(f)));
    }

    #[test]
    fn only_one_disk_fault_is_active_at_a_time() {
        let actions = actions(&Fault::OF_DISKS, 0);
        for action in actions.chunks(2) {
            assert_eq!(action[1].transition, FaultTransition::Ends(action[0].transition.fault()));
        }
        assert!(Fault::OF_DISKS.iter().all(|fault| names(&actions).contains(&fault.operations().0)));
    }

    #[test]
    fn slow_and_skew_faults_have_separate_streams() {
        for action in actions(&[Fault::Slow, Fault::Pause], 1).chunks(2) {
            assert_eq!(names(action), ["start-slow", "stop-slow"]);
            assert!(matches!((&action[0].effect, &action[1].effect), (FaultEffect::Slow(_), FaultEffect::EndSlow)));
        }
        for action in actions(&Fault::ALL, 3).chunks(2) {
            assert_eq!(names(action), ["start-skew", "stop-skew"]);
            assert!(matches!((&action[0].effect, &action[1].effect), (FaultEffect::Skew(_), FaultEffect::EndSkew)));
        }
    }

    #[test]
    fn the_history_lists_the_blocked_senders_of_every_node() {
        let nodes = ["n0", "n1"].map(str::to_owned);
        assert_eq!(isolated(&[vec![1], vec![]], &nodes).to_string(), "[:isolated {\"n0\" #{\"n1\"}, \"n1\" #{}}]");
    }

    #[test]
    fn faults_that_exclude_each_other_share_a_stream() {
        let streams = |faults: &[Fault]| Nemesis::new(faults, 50_000).streams();
        assert_eq!((streams(&[]), streams(&[Fault::Partition]), streams(&Fault::ALL)), (0, 1, 10));
        assert_eq!(streams(&[Fault::Kill, Fault::Partition, Fault::Pause]), 2);
        let nemesis = Nemesis::new(&[Fault::Kill], 0);
        assert!(nemesis.has(Fault::Kill) && !nemesis.has(Fault::Pause));
    }
}
