//! The list of all checks, with their names and their order of cause and effect.

/// The checks of a run. Maelstrom's checks come first, in the order of its results map, followed by the
/// [added checks](Self::ADDED), the other checks that options turn on, and three checks for stored histories. The rest
/// are [strict](Self::is_strict).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Check {
    /// Plots, which are always valid.
    Perf,
    /// The timeline, which is always valid.
    Timeline,
    /// [`Results::exceptions`](super::Results::exceptions)
    Exceptions,
    /// [`Results::stats`](super::Results::stats)
    Stats,
    /// [`Results::availability`](super::Results::availability)
    Availability,
    /// [`Results::net`](super::Results::net)
    Net,
    /// [`Results::workload`](super::Results::workload)
    Workload,
    /// The program that `--checker` names.
    Checker,
    /// [`Results::assertions`](super::Results::assertions)
    Assertions,
    /// [`Results::facts`](super::Results::facts)
    Facts,
    /// Whether the threads of a node kept their messages on separate lines, in a test with several processors.
    Threads,
    /// Whether a majority of the nodes served requests without the others, under `--availability majority`.
    Majority,
    /// Whether the run stayed within the numeric limits of its challenge.
    Limits,
    /// Whether the nodes stored and replicated the writes of transactions, under `--challenge-rules`.
    Replication,
    /// Whether every fault of a plan took effect.
    Plan,
    /// Whether a stored history is free of `CheckReport::requested_violations`.
    Reads,
    /// Whether a stored history, or that of client programs, gave the checker anything to check.
    Coverage,
    /// The findings of a stored run's strict checks that need more than its history.
    Run,
    /// The workload checks that Maelstrom does not have; see `CheckReport::extended_verdict`.
    Gloomers,
    /// Whether the replicas had converged at the end.
    Converged,
    /// Whether no node was muted for printing an invalid line.
    Muted,
    /// Whether no node printed anything after a message on the same line.
    Unread,
    /// Whether no node reported a data race.
    Races,
    /// Whether the test ran to completion.
    Completed,
    /// Whether the run gave the checker anything to check.
    Evidence,
    /// Whether the nodes' traffic died down once the clients were idle.
    Flood,
    /// Whether the nodes kept serving clients once all faults had healed.
    Progress,
    /// Whether all final reads succeeded and returned the same values.
    FinalReads,
}

impl Check {
    /// The checks that options add to a test; see [`Results::added`](super::Results::added).
    pub const ADDED: [Self; 1] = [Self::Checker];

    const ALL: [Self; 28] = [
        Self::Perf,
        Self::Timeline,
        Self::Exceptions,
        Self::Stats,
        Self::Availability,
        Self::Net,
        Self::Workload,
        Self::Checker,
        Self::Assertions,
        Self::Facts,
        Self::Threads,
        Self::Plan,
        Self::Reads,
        Self::Coverage,
        Self::Run,
        Self::Gloomers,
        Self::Converged,
        Self::Muted,
        Self::Unread,
        Self::Races,
        Self::Completed,
        Self::Evidence,
        Self::Flood,
        Self::Progress,
        Self::FinalReads,
        Self::Majority,
        Self::Limits,
        Self::Replication,
    ];

    /// Returns the check with this [name](Self::name).
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|check| check.name() == name)
    }

    /// Returns the name used in results and reports.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Perf => "perf",
            Self::Timeline => "timeline",
            Self::Exceptions => "exceptions",
            Self::Stats => "stats",
            Self::Availability => "availability",
            Self::Net => "net",
            Self::Workload => "workload",
            Self::Checker => "checker",
            Self::Assertions => "assertions",
            Self::Facts => "facts",
            Self::Threads => "threads",
            Self::Majority => "majority",
            Self::Limits => "limits",
            Self::Replication => "replication",
            Self::Plan => "plan",
            Self::Reads => "reads",
            Self::Coverage => "coverage",
            Self::Run => "run",
            Self::Gloomers => "gloomers",
            Self::Converged => "converged",
            Self::Muted => "muted",
            Self::Unread => "unread",
            Self::Races => "races",
            Self::Completed => "completed",
            Self::Evidence => "evidence",
            Self::Flood => "flood",
            Self::Progress => "progress",
            Self::FinalReads => "final-reads",
        }
    }

    /// Returns whether the check affects the verdict only with `--strict`.
    pub const fn is_strict(self) -> bool {
        use Check::{Completed, Converged, Evidence, FinalReads, Flood, Gloomers, Muted, Progress, Races, Unread};
        matches!(
            self,
            Gloomers | Converged | Muted | Unread | Races | Completed | Evidence | Flood | Progress | FinalReads
        )
    }

    /// Returns whether the check is a requirement of a challenge that Maelstrom leaves to the reader.
    pub const fn is_of_challenge(self) -> bool {
        matches!(self, Self::Limits | Self::Replication)
    }

    /// The checks in which the workload's checker looks for anomalies in the history.
    pub const OF_HISTORY: [Self; 2] = [Self::Workload, Self::Gloomers];

    /// Returns whether failing this check adds a caveat to a valid verdict, even without `--strict`.
    pub const fn is_caveat(self) -> bool {
        matches!(self, Self::Completed | Self::Evidence | Self::Flood | Self::Progress)
    }

    /// Returns the word that replaces "valid" if this check is the [caveat](Self::is_caveat) of a run.
    pub const fn caveat_word(self) -> &'static str {
        if matches!(self, Self::Flood) {
            "flooded"
        } else if matches!(self, Self::Progress) {
            "stalled"
        } else {
            "inconclusive"
        }
    }

    /// Orders failed checks so that a cause comes before its effects: a muted node loses values, and lost values make
    /// replicas differ.
    pub(super) const fn rank(self) -> u8 {
        match self {
            Self::Assertions | Self::Facts | Self::Completed => 0,
            Self::Muted => 1,
            Self::Races | Self::Threads => 2,
            Self::Workload | Self::Checker => 3,
            Self::Flood | Self::Progress | Self::Run => 4,
            Self::Reads | Self::Gloomers | Self::Majority => 5,
            Self::Converged | Self::Replication => 6,
            Self::Evidence | Self::Coverage => 7,
            Self::FinalReads => 8,
            Self::Stats => 9,
            Self::Availability => 10,
            Self::Unread | Self::Plan | Self::Limits => 11,
            Self::Perf | Self::Timeline | Self::Exceptions | Self::Net => 12,
        }
    }
}
