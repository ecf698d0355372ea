//! The table of faults, with one row for each fault.
//!
//! The values of `--nemesis` and its help, the steps of scenarios, the names in the history, the draws of both nemeses
//! and of the swarm, the requirements of a test and the summary of a fault's effects all follow from the rows.

use gossip_gloomers_checker::edn::Value;

use super::draw::Draw;
use super::effect::{Family, FaultEffect};
use super::partition::{BlockedDirections, Partition};
use super::{links, timing_faults};
use crate::cluster::{DamageKind, DiskFault};

/// A kind of fault that the nemesis can inject.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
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
    /// Disks fail in this way. A node may exit after a disk error, and is restarted when the fault ends.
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

/// What a test must have to inject a fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Prerequisite {
    Nothing,
    VirtualTime,
    /// Virtual time, and nodes with disks.
    Disks,
    /// Virtual time, and nodes that are programs with files.
    Files,
    ClientPrograms,
}

/// The names for the start and for the end of a fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TransitionNames {
    pub start: &'static str,
    pub end: &'static str,
}

/// A row of the table.
#[derive(Debug, Clone, Copy)]
pub struct FaultSpec {
    /// The name in `--nemesis`.
    pub name: &'static str,
    /// The names in the history of the operations that start and end the fault.
    pub operations: TransitionNames,
    /// The commands of the steps that start and end the fault. Several faults can share a command.
    pub commands: TransitionNames,
    /// The syntax and the meaning of those steps, for the prompt's help.
    pub usage: &'static [(&'static str, &'static str)],
    pub family: Family,
    pub needs: Prerequisite,
    /// The first fault of the random nemesis's stream that injects this fault.
    pub(super) stream: Fault,
    /// Whether that stream ends this fault before it starts another one.
    pub(super) is_exclusive: bool,
    /// Draws the value of the invocation in the history, and the effect.
    pub(super) draw: fn(&mut Draw<'_>) -> (Value, FaultEffect),
    /// Draws an effect around one node, for the aimed nemesis. If it is `None`, that nemesis uses `draw`.
    pub(super) aim: Option<fn(&mut Draw<'_>, usize) -> FaultEffect>,
    /// How often the aimed nemesis draws the fault, relative to the others.
    pub(super) weight: usize,
    /// In how many of five aimed tests a swarm allows the fault, if the fault applies to them.
    pub swarm_fifths: u32,
    /// The unit in which the fault's effects are counted.
    pub unit: &'static str,
    /// The explanation for a fault that was injected and had no effect.
    pub why_idle: &'static str,
}

impl Fault {
    /// All kinds of fault, in the order in which they are healed at the end of a test.
    pub const ALL: [Self; FAULTS.len()] = FAULTS;
}

/// Defines [`FAULTS`] and [`Fault::spec`] from one list.
macro_rules! table {
    ($($variant:ident $(($kind:path))? => $spec:expr,)*) => {
        const FAULTS: [Fault; [$(stringify!($variant)),*].len()] = [$(Fault::$variant $(($kind))?),*];

        impl Fault {
            /// Returns the fault's row.
            #[doc(hidden)]
            pub const fn spec(self) -> FaultSpec {
                match self {
                    $(Self::$variant $(($kind))? => $spec,)*
                }
            }
        }
    };
}

// Stored seeds depend on the order, so a new row goes at the end.
table! {
    Partition => FaultSpec {
        name: "partition",
        operations: TransitionNames { start: "start-partition", end: "stop-partition" },
        commands: TransitionNames { start: "cut", end: "heal" },
        usage: &[
            ("cut A B | C", "partition the network; nodes that are not listed can still reach all nodes"),
            ("heal", "end the partition"),
        ],
        family: Family::Partition,
        needs: Prerequisite::Nothing,
        stream: Fault::Partition,
        is_exclusive: true,
        // The only node of a cluster can be separated from nothing but its clients.
        draw: |draw| match (draw.hosts.nodes, draw.hosts.clients) {
            (1, 1..) => draw.client_partition(),
            _ => draw.partition(Partition::random),
        },
        aim: Some(|draw, node| FaultEffect::Partition(draw.links_around(node, BlockedDirections::Both))),
        // Most deep bugs need several changes of leader.
        weight: 5,
        swarm_fifths: 4,
        unit: "message",
        why_idle: "it dropped no message",
    },
    OneWay => FaultSpec {
        name: "one-way",
        operations: TransitionNames { start: "start-one-way", end: "stop-one-way" },
        usage: &[(
            "cut A > B C",
            "drop messages from A to B and C, but not the reverse; separate multiple one-way cuts with commas",
        )],
        draw: |draw| draw.partition(Partition::random_one_way),
        aim: Some(|draw, node| FaultEffect::Partition(draw.links_around(node, BlockedDirections::One))),
        weight: 2,
        swarm_fifths: 3,
        ..like(Fault::Partition)
    },
    Pause => FaultSpec {
        name: "pause",
        operations: TransitionNames { start: "pause", end: "resume" },
        commands: TransitionNames { start: "pause", end: "resume" },
        usage: &[("pause A B", "pause these nodes"), ("resume", "resume all paused nodes")],
        family: Family::Pause,
        needs: Prerequisite::Nothing,
        stream: Fault::Pause,
        is_exclusive: false,
        draw: |draw| draw.nodes(|_, nodes| FaultEffect::Pause(nodes)),
        aim: Some(|draw, node| FaultEffect::Pause(draw.group_around(node))),
        weight: 1,
        swarm_fifths: 1,
        unit: "time",
        why_idle: "it met no running node",
    },
    Kill => FaultSpec {
        name: "kill",
        operations: TransitionNames { start: "kill", end: "start" },
        commands: TransitionNames { start: "kill", end: "start" },
        usage: &[
            ("kill A B", "kill these nodes; cut, kill and pause also take client programs, such as c0"),
            ("start", "restart all killed nodes"),
        ],
        family: Family::Kill,
        draw: |draw| draw.nodes(|_, nodes| FaultEffect::Kill(nodes)),
        aim: Some(|draw, node| FaultEffect::Kill(draw.group_around(node))),
        weight: 3,
        swarm_fifths: 4,
        why_idle: "it met no node that was up",
        ..like(Fault::Pause)
    },
    Slow => FaultSpec {
        name: "slow",
        operations: TransitionNames { start: "start-slow", end: "stop-slow" },
        commands: TransitionNames { start: "slow", end: "end-slow" },
        usage: &[("slow A 200ms", "delay this node's input and timers"), ("end-slow", "end all slowdowns")],
        family: Family::Slow,
        needs: Prerequisite::VirtualTime,
        stream: Fault::Slow,
        draw: |draw| draw.nodes(|draw, nodes| FaultEffect::Slow(timing_faults::lags(nodes, draw.rng))),
        aim: Some(|draw, node| FaultEffect::Slow(timing_faults::lags(vec![node], draw.rng))),
        why_idle: "it left the speed and the clocks of the nodes as they were",
        ..like(Fault::Pause)
    },
    Skew => FaultSpec {
        name: "skew",
        operations: TransitionNames { start: "start-skew", end: "stop-skew" },
        commands: TransitionNames { start: "skew", end: "end-skew" },
        usage: &[
            ("skew A 1.05 +60s", "run this node's clock at this rate and move its wall clock, + or -"),
            ("end-skew", "run all clocks at their normal rate"),
        ],
        family: Family::Skew,
        stream: Fault::Skew,
        draw: |draw| {
            draw.nodes(|draw, nodes| FaultEffect::Skew(timing_faults::skews(nodes, draw.max_drift_ppm, draw.rng)))
        },
        aim: Some(|draw, node| {
            FaultEffect::Skew(timing_faults::opposed_skews(node, draw.hosts.nodes, draw.max_drift_ppm, draw.rng))
        }),
        swarm_fifths: 3,
        ..like(Fault::Slow)
    },
    ClockBack => FaultSpec {
        name: "clock-back",
        operations: TransitionNames { start: "start-clock-back", end: "stop-clock-back" },
        commands: TransitionNames { start: "clock-back", end: "end-clock-back" },
        usage: &[
            ("clock-back A 1s", "set this node's wall clock back"),
            ("end-clock-back", "set those clocks forward again"),
        ],
        family: Family::ClockBack,
        stream: Fault::ClockBack,
        draw: |draw| draw.nodes(|draw, nodes| FaultEffect::ClockBack(timing_faults::jumps_back(nodes, draw.rng))),
        ..like(Fault::Slow)
    },
    Disk(DiskFault::Error) => FaultSpec {
        name: "disk-error",
        operations: TransitionNames { start: "start-disk-error", end: "stop-disk-error" },
        commands: TransitionNames { start: "disk-error", end: "end-disk-error" },
        usage: &[
            ("disk-error A B", "fail reads and writes of these nodes' files with EIO"),
            ("end-disk-error", "end that fault; likewise end-disk-full, end-fsync-error and end-disk-stall"),
        ],
        family: Family::Disk(DiskFault::Error),
        needs: Prerequisite::Disks,
        stream: Fault::Disk(DiskFault::Error),
        is_exclusive: true,
        draw: |draw| draw.nodes(|_, nodes| FaultEffect::Disk(DiskFault::Error, nodes)),
        unit: "disk operation",
        why_idle: "it failed or blocked no disk operation",
        ..like(Fault::Slow)
    },
    Disk(DiskFault::Full) => FaultSpec {
        name: "disk-full",
        operations: TransitionNames { start: "start-disk-full", end: "stop-disk-full" },
        commands: TransitionNames { start: "disk-full", end: "end-disk-full" },
        usage: &[("disk-full A B", "fail these nodes' writes with ENOSPC")],
        family: Family::Disk(DiskFault::Full),
        draw: |draw| draw.nodes(|_, nodes| FaultEffect::Disk(DiskFault::Full, nodes)),
        ..like(Fault::Disk(DiskFault::Error))
    },
    Disk(DiskFault::SyncError) => FaultSpec {
        name: "fsync-error",
        operations: TransitionNames { start: "start-fsync-error", end: "stop-fsync-error" },
        commands: TransitionNames { start: "fsync-error", end: "end-fsync-error" },
        usage: &[("fsync-error A B", "fail their syncs with EIO")],
        family: Family::Disk(DiskFault::SyncError),
        draw: |draw| draw.nodes(|_, nodes| FaultEffect::Disk(DiskFault::SyncError, nodes)),
        ..like(Fault::Disk(DiskFault::Error))
    },
    Disk(DiskFault::Stall) => FaultSpec {
        name: "disk-stall",
        operations: TransitionNames { start: "start-disk-stall", end: "stop-disk-stall" },
        commands: TransitionNames { start: "disk-stall", end: "end-disk-stall" },
        usage: &[("disk-stall A B", "block their writes and syncs")],
        family: Family::Disk(DiskFault::Stall),
        draw: |draw| draw.nodes(|_, nodes| FaultEffect::Disk(DiskFault::Stall, nodes)),
        aim: Some(|draw, node| FaultEffect::Disk(DiskFault::Stall, draw.group_around(node))),
        swarm_fifths: 3,
        ..like(Fault::Disk(DiskFault::Error))
    },
    Hold => FaultSpec {
        name: "hold",
        operations: TransitionNames { start: "start-hold", end: "stop-hold" },
        commands: TransitionNames { start: "hold", end: "release" },
        usage: &[
            ("hold A > B C", "keep the messages on these links, which are written as for cut; release all other links"),
            ("release", "let all held messages enter the network, in order"),
        ],
        family: Family::Hold,
        stream: Fault::Hold,
        draw: |draw| draw.links(|_, held| FaultEffect::Hold(held)),
        aim: Some(|draw, node| FaultEffect::Hold(draw.links_around(node, BlockedDirections::One))),
        why_idle: "it held no message",
        ..like(Fault::Partition)
    },
    Lag => FaultSpec {
        name: "lag",
        operations: TransitionNames { start: "start-lag", end: "stop-lag" },
        commands: TransitionNames { start: "lag", end: "end-lag" },
        usage: &[
            ("lag A > B C by 200ms", "add this time to the latency of these links, which are written as for cut"),
            ("end-lag", "end the lag"),
        ],
        family: Family::Lag,
        stream: Fault::Lag,
        draw: |draw| draw.links(|draw, lagging| FaultEffect::Lag(lagging, links::random_lag(draw.rng))),
        aim: Some(|draw, node| {
            FaultEffect::Lag(draw.links_around(node, BlockedDirections::One), links::random_lag(draw.rng))
        }),
        why_idle: "it delayed no message",
        ..like(Fault::Partition)
    },
    Damage(DamageKind::BitFlip) => FaultSpec {
        name: "bit-flip",
        operations: TransitionNames { start: "bit-flip", end: "start" },
        commands: TransitionNames { start: "bit-flip", end: "start" },
        usage: &[("bit-flip A seed 7", "kill these nodes and flip one bit of a file; the seed is optional")],
        needs: Prerequisite::Files,
        stream: Fault::Damage(DamageKind::BitFlip),
        // Nodes must run to meet their damage.
        is_exclusive: true,
        draw: |draw| draw.damage(DamageKind::BitFlip),
        why_idle: "it damaged no file",
        ..like(Fault::Kill)
    },
    Damage(DamageKind::Truncate) => FaultSpec {
        name: "truncate",
        operations: TransitionNames { start: "truncate", end: "start" },
        commands: TransitionNames { start: "truncate", end: "start" },
        usage: &[("truncate A in PATH", "likewise, but cut off a file's end; `in PATH` limits any damage to PATH")],
        draw: |draw| draw.damage(DamageKind::Truncate),
        ..like(Fault::Damage(DamageKind::BitFlip))
    },
    Damage(DamageKind::Wipe) => FaultSpec {
        name: "wipe",
        operations: TransitionNames { start: "wipe", end: "start" },
        commands: TransitionNames { start: "wipe", end: "start" },
        usage: &[("wipe A B", "kill these nodes and remove their files; `start` restarts them")],
        draw: |draw| draw.damage(DamageKind::Wipe),
        ..like(Fault::Damage(DamageKind::BitFlip))
    },
    ClientPartition => FaultSpec {
        name: "client-partition",
        operations: TransitionNames { start: "start-client-partition", end: "stop-partition" },
        needs: Prerequisite::ClientPrograms,
        draw: |draw| draw.client_partition(),
        ..like(Fault::Partition)
    },
    ClientPause => FaultSpec {
        name: "client-pause",
        operations: TransitionNames { start: "client-pause", end: "resume" },
        needs: Prerequisite::ClientPrograms,
        stream: Fault::ClientPause,
        draw: |draw| draw.clients(FaultEffect::Pause),
        why_idle: "it met no running client",
        ..like(Fault::Pause)
    },
    ClientKill => FaultSpec {
        name: "client-kill",
        operations: TransitionNames { start: "client-kill", end: "start" },
        needs: Prerequisite::ClientPrograms,
        stream: Fault::ClientPause,
        draw: |draw| draw.clients(FaultEffect::Kill),
        why_idle: "it met no client that was up",
        ..like(Fault::Kill)
    },
}

/// Returns the defaults for a row that resembles the row of `fault`.
const fn like(fault: Fault) -> FaultSpec {
    FaultSpec { usage: &[], aim: None, weight: 1, swarm_fifths: 1, ..fault.spec() }
}
