//! The data that the shrinker keeps of a run that has the finding.

use std::collections::BTreeSet;

use gossip_gloomers_checker::history::{OpKind, Process};
use gossip_gloomers_runtime::time::{Duration, Time};
use gossip_gloomers_simulator::cluster::Switch;
use gossip_gloomers_simulator::judge::Failure;
use gossip_gloomers_simulator::network::Fate;
use gossip_gloomers_simulator::plan::{FinishedRun, Messages};
use gossip_gloomers_simulator::runner::TestConfig;
use gossip_gloomers_simulator::scenario::{ScenarioAction, ScenarioStep};

use super::edits::{normalized, operations};
use super::summaries::summaries;
use crate::explain::Explanation;

/// A plan with at most this many steps for single messages has them in their [open](Messages::Open) form.
const MAX_OPEN_STEPS: usize = 8;

/// The maximum number of messages that are tried one by one in place of the partitions that dropped them.
const MAX_PARTITIONED: usize = 16;

/// A run that has the finding.
#[derive(Debug, Clone)]
pub struct Reproduction {
    /// The test as it was run.
    pub config: TestConfig,
    /// The failure, if the test is invalid.
    pub failure: Option<Failure>,
    /// A description of each operation, if there are only a few.
    pub summaries: Vec<String>,
    /// The plan that repeats the run exactly, with the seed choosing what the test's own plan leaves open.
    pub(super) plan: TestConfig,
    /// The same plan with a step for each message that was lost, repeated, late or answered from a stale state.
    pub(super) listed: TestConfig,
    /// The listed plan with single lost messages in place of its partitions, if there are only a few.
    pub(super) without_partitions: Option<TestConfig>,
    /// The plan that also lists the operations of the fault-free period, if the history has them.
    pub(super) with_fault_free_period: Option<TestConfig>,
    /// The facts about each operation of the plan.
    pub(super) operations: Vec<OperationFacts>,
    /// The nodes that the explanation of the finding mentions.
    pub(super) cited_nodes: Vec<usize>,
    /// A step for each suspension of a thread.
    pub(super) switches: Vec<ScenarioStep>,
    /// Whether an operation has an unknown outcome, as after a timeout.
    pub(super) has_indeterminate: bool,
    /// Whether an operation failed with an error that a correct node does not return in normal operation.
    pub(super) has_unexpected_errors: bool,
    pub(super) work: u64,
}

/// What became of an operation or a turn.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct OperationFacts {
    /// The time of the completion.
    pub(super) end: Duration,
    /// Whether the explanation of the finding mentions it.
    pub(super) is_cited: bool,
}

impl Reproduction {
    /// Extracts the data from a run. `finding` is the run's first explanation.
    pub(super) fn of(run: FinishedRun<'_>, finding: &Explanation, failure: Option<Failure>) -> Self {
        let FinishedRun { config, outcome } = run;
        let plan = normalized(&run.to_plan(Messages::Seeded));
        let in_periods = run.to_plan(Messages::InPeriods);
        let is_short = in_periods.scenario.steps().iter().filter(|it| !it.action.is_timed()).count() <= MAX_OPEN_STEPS;
        let is_partitioned = |fates: &[(_, Fate)]| fates.iter().any(|(_, fate)| *fate == Fate::Partitioned);
        let partitioned = outcome.journal.records().iter().filter(|record| is_partitioned(&record.fates)).count();
        let can_replace_partitions =
            is_short && (1..=MAX_PARTITIONED).contains(&partitioned) && run.can_list_messages();
        let named = finding.steps.iter().filter_map(|step| step.node.as_ref());
        let switch = |&(at, node, switch): &(Time, usize, Switch)| {
            let at = at.since(outcome.journal.zero());
            (node < config.nodes.len())
                .then(|| ScenarioStep::of(at, ScenarioAction::Preempt { node, switch }, &config.nodes))
        };
        Self {
            config: config.clone(),
            failure,
            summaries: summaries(outcome, config),
            listed: normalized(&if is_short { run.to_plan(Messages::Open) } else { in_periods }),
            without_partitions: can_replace_partitions.then(|| normalized(&run.to_plan(Messages::WithoutPartitions))),
            with_fault_free_period: run.with_fault_free_period(Messages::Seeded).as_ref().map(normalized),
            operations: facts(run, &plan, finding),
            plan,
            cited_nodes: named.filter_map(|name| config.nodes.iter().position(|node| node == name)).collect(),
            switches: outcome.recording.switches.iter().filter_map(switch).collect(),
            has_indeterminate: outcome.history.client_ops().any(|(_, op)| op.kind == OpKind::Info),
            has_unexpected_errors: outcome.extended.errors.iter().any(|error| !error.is_expected),
            work: outcome.work,
        }
    }
}

/// Returns the facts about each operation of a run's `plan`.
fn facts(
    FinishedRun { config, outcome }: FinishedRun<'_>,
    plan: &TestConfig,
    finding: &Explanation,
) -> Vec<OperationFacts> {
    let cited: BTreeSet<u64> = finding.steps.iter().filter_map(|step| step.op).collect();
    let steps: Vec<_> = operations(plan).collect();
    let mut facts: Vec<_> = steps.iter().map(|step| OperationFacts { end: step.at, is_cited: false }).collect();
    let length = outcome.recording.main_phase_end.map_or(usize::MAX, |(_, length)| length) as u64;
    let mut pairs: Vec<_> = outcome.history.pairs().filter(|(begin, _)| begin.index < length).collect();
    pairs.sort_by_key(|(begin, _)| begin.index);
    let time = |nanoseconds: i64| Duration::from_nanos(nanoseconds.unsigned_abs());
    for (position, (begin, end)) in pairs.into_iter().enumerate() {
        let Process::Client(process) = begin.process else { unreachable!("only client operations are paired") };
        let own = process % config.concurrency as u64;
        let is_own_turn =
            |step: &&ScenarioStep| matches!(step.action, ScenarioAction::Turn { client, .. } if client as u64 == own);
        let earlier = &steps[..steps.partition_point(|step| step.at <= time(begin.time))];
        let owner =
            if config.guarantees().obeys_generator { Some(position) } else { earlier.iter().rposition(is_own_turn) };
        if let Some(facts) = owner.and_then(|owner| facts.get_mut(owner)) {
            facts.end = time(end.unwrap_or(begin).time);
            facts.is_cited |= std::iter::once(begin).chain(end).any(|op| cited.contains(&op.index));
        }
    }
    facts
}
