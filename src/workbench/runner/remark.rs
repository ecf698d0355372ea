//! Remarks: facts about a run that are worth knowing and do not change its verdict.

use std::fmt;

use crate::check::Caveat;

/// A remark on a run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Remark {
    /// A program ran in virtual time, and the real clock decided nothing.
    Exact,
    /// The nemesis partitioned the network, but no message was dropped.
    PartitionsDroppedNothing,
    /// The workload looks for races, but its operations ran one after the other.
    NoOverlap(OverlapRemedy),
    /// A part of the requested property was not checked.
    NotChecked(Caveat),
    /// A sentence from the cluster, the network, the run's folder or the explanations, which is only passed on.
    Reported(String),
}

/// The option that makes operations overlap.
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
    /// Whether reports for people show it. They say how to repeat an exact run instead of [`Remark::Exact`].
    pub fn is_shown(&self) -> bool {
        *self != Self::Exact
    }
}

impl fmt::Display for Remark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Exact => f.write_str("the real clock decided nothing: the same seed gives the same test"),
            Self::PartitionsDroppedNothing => {
                f.write_str("no partition dropped any message: test with more nodes, or for longer")
            }
            Self::NoOverlap(remedy) => {
                let remedy = match remedy {
                    OverlapRemedy::Concurrency => "add clients with --concurrency",
                    OverlapRemedy::Jitter => "let operations take time with --jitter quiet",
                    OverlapRemedy::Rate => "raise --rate",
                };
                write!(f, "no two operations overlapped, so this test could not find a race between them; {remedy}")
            }
            Self::NotChecked(caveat) => caveat.fmt(f),
            Self::Reported(sentence) => f.write_str(sentence),
        }
    }
}
