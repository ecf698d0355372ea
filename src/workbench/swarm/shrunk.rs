//! The minimal plan of a failing seed, as a swarm's report has it.

use gossip_gloomers_diagnosis::explain::ReportLine;
use gossip_gloomers_diagnosis::findings::{MAX_CAUSE_LINES, MAX_LINES};
use gossip_gloomers_diagnosis::regression::Regression;
use gossip_gloomers_diagnosis::shrink::Shrunk;
use gossip_gloomers_diagnosis::words::list;
use gossip_gloomers_simulator::judge::{FailureKind, KnownKinds, Signature};
use gossip_gloomers_simulator::nemesis::Fault;
use gossip_gloomers_simulator::network::MessageFault;
use gossip_gloomers_simulator::runner::TestConfig;
use gossip_gloomers_simulator::scenario::ScenarioAction;
use serde::{Deserialize, Serialize};

use super::replay::Replay;
use super::rows::{Rows, markdown_command, markdown_paragraph};
use super::seeds::SwarmCase;
use crate::report::cause;
use crate::report::challenges::Challenge;
use crate::report::regression::RegressionOffer;

/// The only fault that the Gossip Glomers challenges use.
const USED_BY_CHALLENGES: Fault = Fault::Partition;

/// The result of shrinking a failed test.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShrunkCase {
    #[serde(flatten)]
    pub case: SwarmCase,
    /// A description of the shrunk test's failure.
    pub failure: String,
    /// The signature of the failure that the command reproduces. Absent in reports from earlier releases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signature: Option<Signature>,
    /// The kinds of that failure. Absent in reports from earlier releases, so use [`Self::kinds_of_first_failure`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub kinds: Vec<FailureKind>,
    /// The number of runs used for shrinking.
    pub tries: usize,
    /// The faults that the shrunk test needs and that the challenges never inject.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub extra_faults: Vec<ExtraFault>,
    /// The names of such faults in the plan if the search stopped early, so that they may be needless.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub untried_faults: Vec<String>,
    /// The challenges that the user's program may be a solution to, unless the swarm has named one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub challenges: Vec<String>,
    /// The text of the plan that the command runs. Absent in reports from earlier releases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plan: Option<String>,
    /// The regression test. Absent in reports from earlier releases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub regression: Option<RegressionOffer>,
    /// The kind of failure that was preserved. Absent in reports from earlier releases, as are the next two fields.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kind: Option<FailureKind>,
    /// The lines that explain the finding of that kind, with its hints.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub finding: Vec<String>,
    /// The lines that describe the plan.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cause: Vec<String>,
}

/// A fault that a shrunk test needs, but that a solution to the challenges does not have to tolerate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExtraFault {
    /// The name of the fault.
    pub fault: String,
    /// The `gloomers swarm` option that disables the fault.
    pub left_out_by: String,
}

impl ExtraFault {
    fn of_nemesis(fault: Fault) -> Self {
        Self { fault: fault.name().to_owned(), left_out_by: format!("--nemesis {}", USED_BY_CHALLENGES.name()) }
    }

    /// Describes a fault of single messages, whose probability this `option` sets.
    fn of_option(option: &str) -> Self {
        Self { fault: option.to_owned(), left_out_by: format!("--{option} 0") }
    }
}

impl ShrunkCase {
    /// Describes the result of a search for this `kind`. Returns `None` if its minimal test does not fail.
    pub(super) fn of(
        kind: &FailureKind,
        shrunk: &Shrunk,
        regression: &Regression,
        replay: &Replay,
        known: &KnownKinds,
    ) -> Option<Self> {
        let Shrunk { minimal, early_stop, runs, .. } = shrunk;
        let failure = minimal.failure.as_ref()?;
        let config = &minimal.config;
        let plan = config.scenario.to_toml();

        // Faults beyond those of the challenges matter only for nodes that speak the challenges' protocol.
        let faults = if config.guarantees().speaks_maelstrom { extra_faults(config) } else { Vec::new() };
        let (needed_faults, untried_faults) = match early_stop {
            None => (faults, Vec::new()),
            // A search that stopped early has not shown that the failure needs these faults.
            Some(_) => (Vec::new(), faults.into_iter().map(|it| it.fault).collect()),
        };

        Some(Self {
            case: SwarmCase::of(config, &replay.with_plan(&plan)),
            failure: failure.to_string(),
            signature: Some(failure.signature()),
            kinds: failure.kinds.clone(),
            tries: *runs,
            extra_faults: needed_faults,
            untried_faults,
            challenges: possible_challenges(config),
            plan: Some(plan),
            regression: Some(RegressionOffer::of(regression, replay.root(), known)),
            kind: Some(kind.clone()),
            finding: ReportLine::texts(&minimal.finding.lines(MAX_LINES)),
            cause: ReportLine::texts(&cause::explanation(shrunk).lines(MAX_CAUSE_LINES)),
        })
    }

    /// Returns the kinds of the failure that the shrunk test's report starts with.
    pub(super) fn kinds_of_first_failure(&self) -> Vec<FailureKind> {
        match &self.signature {
            // A report from an earlier release has only the signature.
            Some(signature) if self.kinds.is_empty() => signature.stored_kinds(),
            Some(_) | None => self.kinds.clone(),
        }
    }

    /// Returns whether this test was shrunk for this `kind` of failure.
    pub(super) fn preserves(&self, kind: &FailureKind) -> bool {
        if let Some(preserved_kind) = &self.kind {
            return preserved_kind == kind;
        }
        // A report from an earlier release has at most the signature. Without that, no kind can be ruled out.
        self.signature.as_ref().is_none_or(|signature| signature.stored_kinds().contains(kind))
    }

    /// Returns the names of the plan's faults that no challenge uses.
    pub(super) fn extra_fault_names(&self) -> Vec<String> {
        self.extra_faults.iter().map(|it| &it.fault).chain(&self.untried_faults).cloned().collect()
    }

    /// Writes the rows that offer the regression test, and the notes.
    pub(super) fn write_advice(&self, rows: &mut Rows) {
        if let Some(RegressionOffer { summary, command, .. }) = &self.regression {
            rows.add("  regression", summary);
            if let Some(command) = command {
                rows.add_command(command);
            }
        }
        for note in self.notes() {
            rows.add("  note", note);
        }
    }

    /// Formats the offer of the regression test, and the notes.
    pub(super) fn advice_to_markdown(&self) -> String {
        let mut text = String::new();
        if let Some(RegressionOffer { summary, command, .. }) = &self.regression {
            text += &markdown_paragraph(summary);
            if let Some(command) = command {
                text += &markdown_command(command);
            }
        }
        for note in self.notes() {
            text += &markdown_paragraph(&note);
        }
        text
    }

    /// Returns the notes on how to stay within a challenge, or else on how to leave out each extra fault.
    fn notes(&self) -> Vec<String> {
        if !self.challenges.is_empty() {
            let ids = self.challenges.join(" or ");
            return vec![format!("To test only what a challenge asks, use --challenge {ids}.")];
        }
        self.extra_faults
            .iter()
            .map(|ExtraFault { fault, left_out_by }| {
                format!("If the nodes need not tolerate the {fault} fault, disable it with {left_out_by}.")
            })
            .collect()
    }
}

/// Returns the challenges that the user's program may be a solution to, unless the swarm has named one.
pub(super) fn possible_challenges(config: &TestConfig) -> Vec<String> {
    let may_be_solution = config.guarantees().speaks_maelstrom && config.has_programs() && !config.has_challenge_rules;
    if may_be_solution { Challenge::ids_of(config.workload) } else { Vec::new() }
}

/// Returns the clause for a failure's first line that names its faults outside the challenges, if it has any.
pub(super) fn extra_fault_clause(verb: &str, faults: &[String]) -> Option<String> {
    if faults.is_empty() {
        return None;
    }
    Some(format!("{verb} {}, which no challenge uses", list(faults)))
}

/// Returns the faults of a test that go beyond the challenges, which use only partitions.
pub(super) fn extra_faults(config: &TestConfig) -> Vec<ExtraFault> {
    let nemesis_faults = Fault::ALL.into_iter().filter(|fault| has_extra_nemesis_fault(config, *fault));
    nemesis_faults.map(ExtraFault::of_nemesis).chain(extra_message_faults(config)).collect()
}

/// Returns whether a step of the test begins this `fault`, and the nodes may not be meant to tolerate it.
fn has_extra_nemesis_fault(config: &TestConfig, fault: Fault) -> bool {
    // A user who gives a program a disk means it to survive a kill.
    let is_intended = fault == Fault::Kill && config.has_programs() && config.has_disks();
    !fault.cuts() && !is_intended && actions(config).any(|action| action.begins(fault))
}

/// Returns the test's faults of single messages that no partition can cause.
fn extra_message_faults(config: &TestConfig) -> Vec<ExtraFault> {
    let is_repeat = |fault| matches!(fault, MessageFault::Duplicated | MessageFault::RepeatedAfter(_));
    let is_postponement = |fault| matches!(fault, MessageFault::Postponed(_));

    let mut faults = Vec::new();
    // A step that drops a message between nodes does not count, because a partition could drop it too. No partition
    // separates a node from a service.
    if config.loss > 0.0 || drops_service_message(config) {
        faults.push(ExtraFault::of_option("loss"));
    }
    if config.duplication > 0.0 || config.old_copies > 0.0 || message_faults(config).any(is_repeat) {
        faults.push(ExtraFault::of_option("duplication"));
    }
    if config.scenario.has_replays() {
        faults.push(ExtraFault::of_option("old-copies"));
    }
    if config.late > 0.0 || message_faults(config).any(is_postponement) {
        faults.push(ExtraFault::of_option("late"));
    }
    faults
}

fn actions(config: &TestConfig) -> impl Iterator<Item = &ScenarioAction> {
    config.scenario.steps().iter().map(|step| &step.action)
}

/// Returns the faults that the test's steps apply to single messages.
fn message_faults(config: &TestConfig) -> impl Iterator<Item = MessageFault> {
    actions(config).filter_map(|action| {
        let ScenarioAction::Message { message_fault, .. } = action else { return None };
        Some(*message_fault)
    })
}

/// Returns whether a step of the test drops a message from or to a service. Services are numbered after the nodes.
fn drops_service_message(config: &TestConfig) -> bool {
    actions(config).any(|action| {
        let ScenarioAction::Message { link, message_fault: MessageFault::Dropped, .. } = action else { return false };
        link.from >= config.nodes.len() || link.to >= config.nodes.len()
    })
}
