//! Remarks: notes about a run that are worth knowing but do not affect its verdict.

use std::fmt;

use crate::check::Caveat;

/// A remark on a run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Remark {
    /// A program ran in virtual time and never depended on the real clock.
    Exact,
    /// The nemesis partitioned the network, but no message was dropped.
    PartitionsDroppedNothing,
    /// The workload looks for races, but no two operations were concurrent.
    NoOverlap(OverlapRemedy),
    /// A part of the requested property was not checked.
    NotChecked(Caveat),
    /// A preformatted message from the cluster, the network, the run's folder or the explanations.
    Reported(String),
}

/// The option to change so that operations overlap.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OverlapRemedy {
    /// There is only one client thread.
    Concurrency,
    /// Operations take no virtual time.
    Jitter,
    /// Operations are too far apart.
    Rate,
}

impl Remark {
    /// Returns whether human-readable reports show this remark. Those reports show a replay command in place of
    /// [`Remark::Exact`].
    pub fn is_shown(&self) -> bool {
        *self != Self::Exact
    }
}

impl fmt::Display for Remark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Exact => f.write_str("the run never depended on the real clock, so the same seed reproduces it"),
            Self::PartitionsDroppedNothing => {
                f.write_str("the partitions did not drop any messages; try more nodes or a longer test")
            }
            Self::NoOverlap(remedy) => {
                let remedy = match remedy {
                    OverlapRemedy::Concurrency => "add clients with --concurrency",
                    OverlapRemedy::Jitter => "use --jitter quiet so that operations take time",
                    OverlapRemedy::Rate => "raise --rate",
                };
                write!(f, "no two operations overlapped, so this test could not find a race between them; {remedy}")
            }
            Self::NotChecked(caveat) => caveat.fmt(f),
            Self::Reported(sentence) => f.write_str(sentence),
        }
    }
}
