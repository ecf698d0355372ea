//! Remarks: notes about a run that are worth knowing but do not affect its verdict.

use std::collections::BTreeMap;
use std::fmt;

use gossip_gloomers_checker::check::Caveat;
use gossip_gloomers_checker::quote::quote;
use gossip_gloomers_checker::words::singular_or_plural;
use gossip_gloomers_runtime::time::Duration;

use super::fault_summary::IneffectiveFault;
use crate::cluster::warnings::Warning;

/// A remark on a run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Remark {
    /// A program ran in virtual time and never depended on the real clock.
    Exact,
    /// A requested fault or a step of the scenario did nothing.
    NoEffect(IneffectiveFault),
    /// This many further faults or steps did nothing.
    MoreWithoutEffect(usize),
    /// The main phase was ended early, because endless loops of messages made the test expensive.
    Shortened,
    /// A test that did not pass had replayed messages.
    Replays,
    /// The test ran a plan that has no steps.
    EmptyPlan,
    /// The check for floods stopped the deliveries for this long in all, before the history was complete.
    DeliveriesHeld(Duration),
    /// The workload looks for races, but no two operations were concurrent.
    NoOverlap(OverlapRemedy),
    /// A program with several threads passed, but `--processors` was 1.
    NotPreempted,
    /// A program with several threads passed, and `--processors` found no point at which to preempt it.
    NoPreemptionPoint,
    /// A majority served no writes without the other nodes, which the test does not require. Holds the description.
    MajorityStalled(String),
    /// A part of the requested property was not checked.
    NotChecked(Caveat),
    /// Nodes exited after injected disk errors. Holds the first exits, each with its status, and the number of others.
    FailStops(Vec<NodeEvent>, usize),
    /// Power failures undid changes. Holds the first failures, each with its changes, and the number of others.
    PowerFailures(Vec<NodeEvent>, usize),
    /// Files were damaged. Holds the first cases, each with its description, and the number of others.
    Damage(Vec<NodeEvent>, usize),
    /// Nodes exited as `--allow-exit` permits. Holds the first exits and the number of others.
    Departures(Vec<NodeEvent>, usize),
    /// These nodes were killed because they had outlived a dead thread.
    StoppedForDeadThread(Vec<String>),
    /// Programs wrote this warning or stack trace to stderr.
    Logged(Warning),
    /// This many facts were checked. Also holds the numbers for the first names.
    FactsChecked(usize, BTreeMap<String, usize>),
    /// The programs reached this many different assertions.
    AssertionsReached(usize),
    /// A preformatted message from the cluster, the network, the run's folder or the explanations.
    Reported(String),
}

/// Something that a fault did to a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeEvent {
    /// The node's ID.
    pub node: String,
    /// The time, measured from the start of the history.
    pub at: Duration,
    /// Phrases that describe the event.
    pub details: Vec<String>,
}

/// Formats events as `n0 at 1.20 s (details)`, followed by the number of other events.
fn list(events: &[NodeEvent], more: usize) -> String {
    let mut parts = Vec::new();
    for NodeEvent { node, at, details } in events {
        parts.push(format!("{node} at {:.2} s ({})", at.as_secs_f64(), details.join(", ")));
    }
    if more > 0 {
        parts.push(format!("and {more} more in history.edn"));
    }
    parts.join("; ")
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

/// The maximum number of faults without an effect that are named. A recorded plan may have thousands of steps.
const MAX_WITHOUT_EFFECT: usize = 20;

impl Remark {
    /// Returns the remarks on the faults that had no effect. Those that a plan requires come first.
    pub(crate) fn of_ineffective(mut faults: Vec<IneffectiveFault>) -> Vec<Self> {
        faults.sort_by_key(|fault| !fault.is_required);
        let omitted = faults.len().saturating_sub(MAX_WITHOUT_EFFECT);
        let mut remarks: Vec<_> = faults.into_iter().take(MAX_WITHOUT_EFFECT).map(Self::NoEffect).collect();
        if omitted > 0 {
            remarks.push(Self::MoreWithoutEffect(omitted));
        }
        remarks
    }

    /// Returns whether the remark is about a faulty disk, of which a correct program complains on stderr.
    pub const fn explains_complaints(&self) -> bool {
        matches!(self, Self::FailStops(..) | Self::Damage(..))
    }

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
            Self::NoEffect(fault) => fault.fmt(f),
            Self::MoreWithoutEffect(count) => write!(f, "{count} more of the scenario's steps had no effect"),
            Self::DeliveriesHeld(time) => write!(
                f,
                "the nodes repeated many messages, so deliveries were stopped for {} ms to check for a flood",
                time.as_millis()
            ),
            Self::Shortened => {
                f.write_str("the main phase was ended early, because the nodes repeated messages without pause")
            }
            Self::Replays => f.write_str(
                "old messages were replayed, like copies that were already past a cut; if your transport never \
                 duplicates a message, test with --old-copies 0 and without `replay` steps",
            ),
            Self::EmptyPlan => f.write_str("the plan has no steps, so the main phase had no operations"),
            Self::NoOverlap(remedy) => {
                let remedy = match remedy {
                    OverlapRemedy::Concurrency => "add clients with --concurrency",
                    OverlapRemedy::Jitter => "use --jitter quiet so that operations take time",
                    OverlapRemedy::Rate => "raise --rate",
                };
                write!(f, "no two operations overlapped, so this test could not find a race between them; {remedy}")
            }
            Self::NotPreempted => f.write_str("threads were not preempted; --processors 2 looks for data races"),
            Self::NoPreemptionPoint => f.write_str(
                "no thread was preempted between system calls, so data races may be hidden; --processors needs an \
                 executable with symbols, and does not reach libraries or JIT-compiled code",
            ),
            Self::MajorityStalled(description) => write!(
                f,
                "{description}; a fixed primary need not survive that, but consensus must, and --availability \
                 majority requires it"
            ),
            Self::NotChecked(caveat) => caveat.fmt(f),
            Self::FailStops(first, more) => {
                write!(f, "nodes exited after injected disk errors, which is not a crash: {}", list(first, *more))
            }
            Self::PowerFailures(first, more) => {
                write!(f, "simulated power failures undid unsynced changes on {}", list(first, *more))
            }
            Self::Damage(first, more) => write!(f, "faults damaged the files of {}", list(first, *more)),
            Self::Departures(first, more) => {
                write!(f, "nodes left the test, which --allow-exit permits: {}", list(first, *more))
            }
            Self::StoppedForDeadThread(nodes) => {
                write!(f, "the strict rules count the dead thread as a crash, so gloomers stopped {}", nodes.join(", "))
            }
            Self::Logged(warning) => write_warning(f, warning),
            Self::FactsChecked(total, by_name) => write_fact_counts(f, *total, by_name),
            Self::AssertionsReached(count) => write!(f, "the programs reached {count} of their assertions"),
            Self::Reported(sentence) => f.write_str(sentence),
        }
    }
}

/// Writes a warning with the first node that logged it, and the number of other nodes that did.
fn write_warning(f: &mut fmt::Formatter<'_>, warning: &Warning) -> fmt::Result {
    match &warning.first {
        Some(first) => write!(f, "on stderr of {first}")?,
        None => f.write_str("on stderr of a node")?,
    }
    if warning.nodes.len() > 1 {
        write!(f, ", and of {} more", warning.nodes.len() - 1)?;
    }
    write!(f, ": {}", warning.text)
}

/// Writes a sentence such as `5 facts were checked: 3 × leader, 2 more`.
fn write_fact_counts(f: &mut fmt::Formatter<'_>, total: usize, by_name: &BTreeMap<String, usize>) -> fmt::Result {
    let mut parts: Vec<_> = by_name.iter().map(|(name, count)| format!("{count} × {}", quote(name))).collect();
    let unnamed = total - by_name.values().sum::<usize>();
    if unnamed > 0 {
        parts.push(format!("{unnamed} more"));
    }
    let facts_were = singular_or_plural(total, "fact was", "facts were");
    write!(f, "{total} {facts_were} checked: {}", parts.join(", "))
}
