//! The mechanisms that faults are made of.

use gossip_gloomers_runtime::time::Duration;

use super::partition::Grudges;
use crate::cluster::{Damage, DiskFault, Skew};

/// The faults that share a mechanism, and therefore end in the same way. For example, a restart ends any kind of kill.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Family {
    Partition,
    Hold,
    Lag,
    Pause,
    Kill,
    Slow,
    Skew,
    ClockBack,
    Disk(DiskFault),
}

impl Family {
    /// Returns whether the faults affect links instead of hosts.
    pub const fn is_of_links(self) -> bool {
        matches!(self, Self::Partition | Self::Hold | Self::Lag)
    }

    /// Returns whether a fault of this family ends an `earlier` one on the same host, or on any links.
    pub fn replaces(self, earlier: Self) -> bool {
        match self {
            Self::Partition | Self::Hold | Self::Lag | Self::Slow | Self::Skew => earlier == self,
            Self::Disk(_) => matches!(earlier, Self::Disk(_)),
            Self::Kill => earlier == Self::Pause,
            Self::Pause | Self::ClockBack => false,
        }
    }
}

/// The effect of a nemesis operation on the cluster. Partitions, pauses and kills can also affect client programs,
/// whose indices follow those of the nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FaultEffect {
    /// The network is partitioned: each node drops messages from the senders listed at its index.
    Partition(Grudges),
    /// These nodes are paused.
    Pause(Vec<usize>),
    /// These nodes are killed.
    Kill(Vec<usize>),
    /// Each of these nodes handles its input and timers with the given lag.
    Slow(Vec<(usize, Duration)>),
    /// These nodes' clocks are changed.
    Skew(Vec<(usize, Skew)>),
    /// One node's clock changes its rate, and its wall clock is set back for good. Only a scenario has this effect.
    SkewBack { node: usize, faster_ppm: i32, back: Duration },
    /// These nodes' wall clocks are set back, each by the given time.
    ClockBack(Vec<(usize, Duration)>),
    /// These nodes' disks fail in this way, in place of any earlier disk fault.
    Disk(DiskFault, Vec<usize>),
    /// Messages to each node from the senders listed at its index are kept. All other links are released.
    Hold(Grudges),
    /// Messages to each node from the senders listed at its index take this much longer, in place of any earlier lag.
    Lag(Grudges, Duration),
    /// These nodes are killed if they are running, and their files are damaged.
    Damage(Damage, Vec<usize>),
    /// All faults of the operation's [`Family`] end.
    End,
    /// Those faults end on these hosts only.
    EndOn(Vec<usize>),
}

impl FaultEffect {
    /// Returns the hosts that the effect names. An effect on links names none.
    pub fn hosts(&self) -> Vec<usize> {
        match self {
            Self::Pause(hosts)
            | Self::Kill(hosts)
            | Self::Disk(_, hosts)
            | Self::Damage(_, hosts)
            | Self::EndOn(hosts) => hosts.clone(),
            Self::Slow(times) | Self::ClockBack(times) => times.iter().map(|(node, _)| *node).collect(),
            Self::Skew(skews) => skews.iter().map(|(node, _)| *node).collect(),
            Self::SkewBack { node, .. } => vec![*node],
            Self::Partition(_) | Self::Hold(_) | Self::Lag(..) | Self::End => Vec::new(),
        }
    }

    /// Returns whether the effect is an end that applies to this host.
    pub fn ends_on(&self, host: usize) -> bool {
        *self == Self::End || matches!(self, Self::EndOn(hosts) if hosts.contains(&host))
    }

    /// Returns the number of client programs that a test with this many nodes needs for the effect.
    pub fn needed_clients(&self, nodes: usize) -> usize {
        let needed_hosts = if let Self::Partition(grudges) = self {
            grudges.len()
        } else {
            self.hosts().into_iter().max().map_or(0, |highest| highest + 1)
        };
        needed_hosts.saturating_sub(nodes)
    }

    /// Returns the effect on a cluster of `count` nodes, or `None` if no victim is left. `new_index` returns `None`
    /// for a host that the cluster no longer has.
    pub fn renumbered(&self, count: usize, new_index: &dyn Fn(usize) -> Option<usize>) -> Option<Self> {
        Some(match self {
            Self::Partition(grudges) => Self::Partition(renumber_links(grudges, count, new_index)?),
            Self::Hold(grudges) => Self::Hold(renumber_links(grudges, count, new_index)?),
            Self::Lag(grudges, lag) => Self::Lag(renumber_links(grudges, count, new_index)?, *lag),
            Self::Pause(victims) => Self::Pause(renumber_hosts(victims, new_index)?),
            Self::Kill(victims) => Self::Kill(renumber_hosts(victims, new_index)?),
            Self::Disk(fault, victims) => Self::Disk(*fault, renumber_hosts(victims, new_index)?),
            Self::Damage(damage, victims) => Self::Damage(damage.clone(), renumber_hosts(victims, new_index)?),
            Self::Slow(lags) => Self::Slow(renumber_amounts(lags, new_index)?),
            Self::Skew(skews) => Self::Skew(renumber_amounts(skews, new_index)?),
            Self::ClockBack(jumps) => Self::ClockBack(renumber_amounts(jumps, new_index)?),
            &Self::SkewBack { node, faster_ppm, back } => Self::SkewBack { node: new_index(node)?, faster_ppm, back },
            Self::End => Self::End,
            Self::EndOn(hosts) => Self::EndOn(renumber_hosts(hosts, new_index)?),
        })
    }
}

/// Returns the new indices of the hosts that have one, or `None` if no host is left.
fn renumber_hosts(hosts: &[usize], new_index: &dyn Fn(usize) -> Option<usize>) -> Option<Vec<usize>> {
    let remaining: Vec<_> = hosts.iter().copied().filter_map(new_index).collect();
    if remaining.is_empty() { None } else { Some(remaining) }
}

/// Like [`renumber_hosts`], for nodes that each have an amount, such as a lag.
fn renumber_amounts<T: Copy>(
    amounts: &[(usize, T)],
    new_index: &dyn Fn(usize) -> Option<usize>,
) -> Option<Vec<(usize, T)>> {
    let remaining: Vec<_> = amounts.iter().filter_map(|&(node, amount)| Some((new_index(node)?, amount))).collect();
    if remaining.is_empty() { None } else { Some(remaining) }
}

/// Renumbers both ends of each link for a cluster of `count` nodes. Returns `None` if no link is left.
fn renumber_links(grudges: &Grudges, count: usize, new_index: &dyn Fn(usize) -> Option<usize>) -> Option<Grudges> {
    let mut remaining = vec![Vec::new(); count];
    for (old_receiver, senders) in grudges.iter().enumerate() {
        let Some(receiver) = new_index(old_receiver) else { continue };
        // The indices of client programs follow those of the nodes.
        if receiver >= remaining.len() {
            remaining.resize(receiver + 1, Vec::new());
        }
        remaining[receiver] = senders.iter().copied().filter_map(new_index).collect();
    }
    if remaining.iter().all(Vec::is_empty) { None } else { Some(remaining) }
}
