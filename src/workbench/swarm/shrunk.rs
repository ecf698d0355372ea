//! The minimal plan of a failing seed, as a swarm's report has it.

use gossip_gloomers_diagnosis::explain::ReportLine;
use gossip_gloomers_diagnosis::findings::{MAX_CAUSE_LINES, MAX_LINES};
use gossip_gloomers_diagnosis::regression::Regression;
use gossip_gloomers_diagnosis::shrink::Shrunk;
use gossip_gloomers_diagnosis::words::list;
use gossip_gloomers_simulator::judge::{Failure, FailureKind, KnownKinds, Signature};
use gossip_gloomers_simulator::nemesis::Fault;
use gossip_gloomers_simulator::network::MessageFault;
use gossip_gloomers_simulator::runner::TestConfig;
use gossip_gloomers_simulator::scenario::ScenarioAction;
use serde::{Deserialize, Serialize};

use super::replay::Replay;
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
    /// The kinds of that failure. Absent in reports from earlier releases, so use [`Self::first_kinds`].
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

impl ShrunkCase {
    pub(super) fn of(
        kind: &FailureKind,
        shrunk @ Shrunk { minimal, early_stop, runs, .. }: &Shrunk,
        regression: &Regression,
        replay: &Replay,
        known: &KnownKinds,
    ) -> Option<Self> {
        let (Failure { kinds, signature, description: failure, .. }, config) =
            (minimal.failure.clone()?, &minimal.config);
        let plan = config.scenario.to_toml();
        let speaks_maelstrom = config.guarantees().speaks_maelstrom;
        let extra = extra_faults(config).into_iter().filter(|_| speaks_maelstrom);
        let (extra_faults, untried): (Vec<_>, Vec<_>) = extra.partition(|_| early_stop.is_none());
        Some(Self {
            case: SwarmCase::of(config, &replay.with_plan(&plan)),
            failure,
            signature: Some(signature),
            kinds,
            tries: *runs,
            extra_faults,
            untried_faults: untried.into_iter().map(|it| it.fault).collect(),
            challenges: possible_challenges(config),
            plan: Some(plan),
            regression: Some(RegressionOffer::of(regression, replay.root(), known)),
            kind: Some(kind.clone()),
            finding: ReportLine::texts(&minimal.finding.lines(MAX_LINES)),
            cause: ReportLine::texts(&cause::explanation(shrunk).lines(MAX_CAUSE_LINES)),
        })
    }

    /// Returns the kinds of the failure that the shrunk test's report starts with.
    pub(super) fn first_kinds(&self) -> Vec<FailureKind> {
        let stored = self.signature.iter().filter(|_| self.kinds.is_empty()).flat_map(Signature::stored_kinds);
        self.kinds.iter().cloned().chain(stored).collect()
    }

    /// Returns the names of the plan's faults that no challenge uses.
    pub(super) fn extra_fault_names(&self) -> Vec<String> {
        self.extra_faults.iter().map(|it| &it.fault).chain(&self.untried_faults).cloned().collect()
    }

    /// Returns the notes on how to stay within a challenge, or else on how to leave out each extra fault.
    pub(super) fn notes(&self) -> impl Iterator<Item = String> {
        let ids = Some(self.challenges.join(" or ")).filter(|ids| !ids.is_empty());
        let faults = self.extra_faults.iter().filter(|_| self.challenges.is_empty());
        faults
            .map(|ExtraFault { fault, left_out_by }| {
                format!("If the nodes need not tolerate the {fault} fault, disable it with {left_out_by}.")
            })
            .chain(ids.map(|ids| format!("To test only what a challenge asks, use --challenge {ids}.")))
    }
}

/// Returns the challenges that the user's program may be a solution to, unless the swarm has named one.
pub(super) fn possible_challenges(config: &TestConfig) -> Vec<String> {
    let may_be_solution = config.guarantees().speaks_maelstrom && config.has_programs() && !config.has_challenge_rules;
    if may_be_solution { Challenge::ids_of(config.workload) } else { Vec::new() }
}

/// Returns the clause for a failure's first line that names its faults outside the challenges, if it has any.
pub(super) fn extra_fault_clause(verb: &str, faults: &[String]) -> Option<String> {
    (!faults.is_empty()).then(|| format!("{verb} {}, which no challenge uses", list(faults)))
}

/// Returns the faults of a test that no partition could replace. A partition can drop a message too.
pub(super) fn extra_faults(config: &TestConfig) -> Vec<ExtraFault> {
    let steps = || config.scenario.steps().iter().map(|step| &step.action);
    let injects = |fault: &Fault| steps().any(|action| action.begins(*fault));
    let extra = |fault: &str, left_out_by| ExtraFault { fault: fault.to_owned(), left_out_by };
    // A user who gives a program a disk means it to survive a kill.
    let is_intended = |fault: Fault| fault == Fault::Kill && config.has_programs() && config.has_disks();
    let of_nemesis = Fault::ALL.into_iter().filter(|fault| !fault.cuts() && !is_intended(*fault)).filter(injects);
    let of_nemesis = of_nemesis.map(|fault| extra(fault.name(), format!("--nemesis {}", USED_BY_CHALLENGES.name())));
    let has = |action| {
        steps().any(|it| matches!(it, ScenarioAction::Message { message_fault, .. } if message_fault.name() == action))
    };
    // No partition separates a node from a service.
    let is_service_lost = steps().any(|it| {
        let ScenarioAction::Message { link, message_fault: MessageFault::Dropped, .. } = it else { return false };
        link.from.max(link.to) >= config.nodes.len()
    });
    let random = [
        ("loss", is_service_lost || config.loss > 0.0),
        ("duplication", has("repeat") || config.duplication > 0.0),
        ("late", has("postpone") || config.late > 0.0),
    ];
    of_nemesis
        .chain(random.into_iter().filter(|(_, has)| *has).map(|(name, _)| extra(name, format!("--{name} 0"))))
        .collect()
}
