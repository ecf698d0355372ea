//! The checks of a run, and the outcome of each: a result, a reason, and the files that contain details.

use std::fmt;

use gossip_gloomers_checker::check::{Verdict, Violation};
use gossip_gloomers_checker::edn::Value;

/// The anomaly name used when the replicas could not be compared, for example because a node did not reply.
pub(super) const NOT_COMPARED: &str = "not-compared";

/// The anomaly name for a history in which no operation succeeded.
pub(super) const NO_SUCCESS: &str = "no-operation-succeeded";

/// The anomaly name for acknowledged writes whose final read no node served.
pub(super) const UNREAD_WRITES: &str = "unread-writes";

/// The checks of a run. Maelstrom's checks come first, in the order of its results map, followed by the
/// [added checks](Self::ADDED), the other checks that options turn on, and three checks for stored histories. The rest
/// are [strict](Self::is_strict).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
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
            Self::Reads | Self::Gloomers => 5,
            Self::Converged => 6,
            Self::Evidence | Self::Coverage => 7,
            Self::FinalReads => 8,
            Self::Stats => 9,
            Self::Availability => 10,
            Self::Unread | Self::Plan => 11,
            Self::Perf | Self::Timeline | Self::Exceptions | Self::Net => 12,
        }
    }
}

/// The result of one check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CheckResult {
    Passed,
    Failed,
    /// The check could not be made or could not decide.
    Undecided,
    /// The check did not pass, but a correct program can have the same finding.
    Excused(Excuse),
}

impl From<Verdict> for CheckResult {
    fn from(verdict: Verdict) -> Self {
        match verdict {
            Verdict::True => Self::Passed,
            Verdict::False => Self::Failed,
            Verdict::Unknown => Self::Undecided,
        }
    }
}

/// The reason why a finding does not count against a program. A string describes the fault that explains the finding.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Excuse {
    /// The nodes served the operations, and declined few enough for that to be chance.
    Chance,
    /// The rule is meant for long tests, and the test is a small plan.
    SmallPlan,
    /// The operations failed because of a fault, and the nodes served such operations later.
    Recovered(String),
    /// Killed nodes lost their state, which a node without a disk may do.
    LostState(String),
    /// A fault kept the test from checking the property.
    Disturbed(String),
    /// Too few operations succeeded to check the property.
    TooFewSuccesses,
    /// The user stopped the test before its faults had healed, so a value that appears lost may only be delayed.
    Stopped,
}

impl Excuse {
    /// Returns what an excused check contributes to the verdict. A check that did not happen is unknown.
    pub const fn verdict(&self) -> Verdict {
        match self {
            Self::Chance | Self::SmallPlan | Self::Recovered(_) | Self::LostState(_) => Verdict::True,
            Self::Disturbed(_) | Self::TooFewSuccesses | Self::Stopped => Verdict::Unknown,
        }
    }
}

impl fmt::Display for Excuse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Chance => f.write_str("that can be chance"),
            Self::SmallPlan => f.write_str("a plan may be too small for this rule"),
            Self::Recovered(fault) => write!(f, "excused by {fault}; the nodes served such operations later"),
            Self::LostState(fault) => write!(f, "excused by {fault}, because the nodes have no disks"),
            Self::Disturbed(fault) => write!(f, "excused by {fault}"),
            Self::TooFewSuccesses => f.write_str("too few operations succeeded for a verdict"),
            Self::Stopped => f.write_str("not counted, because the test was stopped"),
        }
    }
}

/// The outcome of one check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CheckOutcome {
    /// The check.
    pub check: Check,
    pub result: CheckResult,
    /// The names of the anomalies that the check found.
    pub anomalies: Vec<&'static str>,
    /// The reason why the check did not pass; empty if it passed.
    pub why: String,
    /// The files in the run's folder that contain details.
    pub look_at: Vec<String>,
}

impl CheckOutcome {
    /// Returns an outcome that is a failure if there are any violations.
    pub(super) fn of(check: Check, violations: &[Violation], look_at: &[&str]) -> Self {
        Self {
            check,
            result: Verdict::from(violations.is_empty()).into(),
            anomalies: violations.iter().map(|violation| violation.anomaly).collect(),
            why: violations.iter().map(|violation| &*violation.sentence).collect::<Vec<_>>().join("; "),
            look_at: look_at.iter().map(|name| (*name).to_owned()).collect(),
        }
    }

    /// Returns the outcome of a check that could not be made.
    pub(super) fn undecided(check: Check, anomaly: &'static str, why: String) -> Self {
        Self { result: CheckResult::Undecided, ..Self::of(check, &[violation(anomaly, why)], &[]) }
    }

    /// Returns what the check contributes to the verdict.
    pub const fn verdict(&self) -> Verdict {
        match &self.result {
            CheckResult::Passed => Verdict::True,
            CheckResult::Failed => Verdict::False,
            CheckResult::Undecided => Verdict::Unknown,
            CheckResult::Excused(excuse) => excuse.verdict(),
        }
    }

    /// Returns the reason, followed by the excuse if there is one.
    pub fn reason(&self) -> String {
        self.with_excuse(&self.why)
    }

    /// Like [`reason`](Self::reason), but shortened to a few words if the summary prints the details elsewhere.
    pub fn brief(&self) -> String {
        self.with_excuse(match (self.check, &*self.anomalies) {
            (Check::Muted, _) => "a node was muted",
            (Check::Unread, _) => "a node printed extra output after a message",
            (Check::Converged, [NOT_COMPARED]) => "the replicas could not be compared",
            (Check::Converged, _) => "the replicas differ",
            _ => &self.why,
        })
    }

    fn with_excuse(&self, why: &str) -> String {
        let CheckResult::Excused(excuse) = &self.result else { return why.to_owned() };
        format!("{why} ({excuse})")
    }

    pub(super) fn to_edn(&self) -> Value {
        let anomalies = Value::Vector(self.anomalies.iter().map(|anomaly| Value::str(*anomaly)).collect());
        Value::record([
            ("check", self.check.name().into()),
            ("anomalies", anomalies),
            ("why", Value::str(self.reason())),
        ])
    }
}

/// Creates a single occurrence of an anomaly.
pub(super) const fn violation(anomaly: &'static str, sentence: String) -> Violation {
    Violation { anomaly, count: 1, sentence }
}
