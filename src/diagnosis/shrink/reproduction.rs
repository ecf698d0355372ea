//! The data that the shrinker keeps of a run that has the finding.

use std::collections::{BTreeMap, BTreeSet};

use gossip_gloomers_checker::history::{OpKind, Process};
use gossip_gloomers_runtime::time::{Duration, Time};
use gossip_gloomers_simulator::cluster::{Switch, Threads};
use gossip_gloomers_simulator::judge::Failure;
use gossip_gloomers_simulator::network::{Fate, Link, MessageFault, MessageRecord};
use gossip_gloomers_simulator::plan::{FinishedRun, Messages};
use gossip_gloomers_simulator::runner::{Outcome, TestConfig};
use gossip_gloomers_simulator::scenario::{MessageChoice, ScenarioAction, ScenarioStep};
use gossip_gloomers_simulator::services::Services;

use super::edits::{OperationFacts, normalized, operations};
use super::order::Complexity;
use super::summaries::summaries;
use super::target::RegressionTarget;
use crate::diagnose::FinishedTest;
use crate::evidence::ClientOp;
use crate::explain::{Explanation, ExplanationStep, Topic};

/// A plan with at most this many steps for single messages has them in their [open](Messages::Open) form.
const MAX_OPEN_STEPS: usize = 8;

/// The maximum number of steps for single messages that replace random faults. A search has too few runs to reduce a
/// longer list, so the seed keeps drawing those faults until the test is smaller.
const MAX_LISTED_STEPS: usize = 200;

/// The maximum number of messages that are tried one by one in place of the partitions that dropped them.
const MAX_PARTITIONED: usize = 16;

/// The maximum number of messages that are delayed one by one in place of jitter.
const MAX_DELAYED: usize = 10;

/// A run that has the finding.
#[derive(Debug, Clone)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts about a run")]
pub struct Reproduction {
    /// The test as it was run, with a plan.
    pub config: TestConfig,
    /// The failure, if the test is invalid.
    pub failure: Option<Failure>,
    /// The explanation of the finding, without source lines.
    pub finding: Explanation,
    /// Whether the finding follows the cut of a minority, which is no step of the plan.
    pub follows_cut: bool,
    /// Whether the finding is a crash that may need the checks after the history.
    pub(crate) is_late_crash: bool,
    /// A description of each operation, if there are only a few.
    pub summaries: Vec<String>,
    /// For the first `stale` steps of the test, by their indices, the time of the request that the step selected.
    pub stale_times: BTreeMap<usize, Duration>,
    /// The facts for a regression test. They are kept only in real time, where a further run would take long.
    pub(crate) target: Option<RegressionTarget>,
    /// The sort key of `config`.
    pub(super) complexity: Complexity,
    /// The indices of the steps of `config` that are faults and had no effect.
    pub(super) idle_steps: Vec<usize>,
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
    /// The first messages that servers sent to nodes, counted from the first operation, each with its link.
    pub(super) first_messages: Vec<(Link, MessageChoice)>,
    /// A step for each suspension of a thread.
    pub(super) switches: Vec<ScenarioStep>,
    /// Whether a program had several threads.
    pub(super) has_threads: bool,
    /// Whether an operation has an unknown outcome, as after a timeout.
    pub(super) has_indeterminate: bool,
    /// Whether an operation failed with an error that a correct node does not return in normal operation.
    pub(super) has_unexpected_errors: bool,
    pub(super) work: u64,
    /// Whether a final failure ended the run early.
    pub(super) is_settled: bool,
}

impl Reproduction {
    /// Extracts the data from a run. `finding` is the preserved explanation. Unless the run `is_variant` of a
    /// recorded plan, its own recording becomes its test.
    pub(super) fn from_run(
        finished: &FinishedTest<'_>,
        finding: &Explanation,
        failure: Option<Failure>,
        is_variant: bool,
    ) -> Self {
        let run = FinishedRun { config: finished.config, outcome: &finished.outcome };
        let FinishedRun { config, outcome } = run;
        let recorded = run.to_plan(Messages::Seeded);
        let plan = normalized(&recorded);
        let has_needless_end =
            outcome.extended.settled_at.is_some() && recorded.scenario.operations() < config.scenario.operations();
        let test = if is_variant && !has_needless_end { config.clone() } else { recorded };
        let in_periods = run.to_plan(Messages::InPeriods);
        let message_steps = in_periods.scenario.steps().iter().filter(|it| !it.action.is_timed()).count();
        let is_short = message_steps <= MAX_OPEN_STEPS;
        let listed = if is_short {
            run.to_plan(Messages::Open)
        } else if message_steps <= MAX_LISTED_STEPS {
            in_periods
        } else {
            plan.clone()
        };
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
        let follows_cut = finished.follows_cut(finding);
        Self {
            follows_cut,
            is_late_crash: finding.topic == Topic::Crashed && (follows_cut || outcome.has_late_crash()),
            target: None,
            complexity: Complexity::of(&test),
            idle_steps: idle_steps(run, &test),
            stale_times: stale_times(run, &test),
            config: test,
            failure,
            finding: finding.clone(),
            summaries: summaries(outcome, config),
            listed: normalized(&listed),
            without_partitions: can_replace_partitions.then(|| normalized(&run.to_plan(Messages::WithoutPartitions))),
            with_fault_free_period: run.with_fault_free_period(Messages::Seeded).as_ref().map(normalized),
            operations: facts(run, &plan, finding),
            first_messages: first_messages(run, &plan),
            plan,
            cited_nodes: named.filter_map(|name| config.nodes.iter().position(|node| node == name)).collect(),
            switches: outcome.recording.switches.iter().filter_map(switch).collect(),
            has_threads: outcome.threads != Threads::Single,
            has_indeterminate: outcome.history.client_ops().any(|(_, op)| op.kind == OpKind::Info),
            has_unexpected_errors: outcome.extended.errors.iter().any(|error| !error.is_expected),
            work: outcome.work,
            is_settled: outcome.extended.settled_at.is_some(),
        }
    }
}

/// Finds the requests of the `stale` steps that select the next message of a type.
fn stale_times(run: FinishedRun<'_>, test: &TestConfig) -> BTreeMap<usize, Duration> {
    let journal = &run.outcome.journal;
    let time = |step: &ScenarioStep| {
        let ScenarioAction::Message {
            link,
            choice: MessageChoice::OfType(kind, 1),
            message_fault: MessageFault::Stale(_),
        } = &step.action
        else {
            return None;
        };
        let node = test.nodes.get(link.from)?;
        let timed = journal.records().iter().filter(|it| it.id >= run.outcome.recording.first_timed_message);
        let on_link = timed.filter(|it| *it.src == **node && *it.dest == *Services::SEQUENTIAL);
        let of_type = on_link.filter(|it| it.kind().as_ref() == Some(kind));
        of_type.map(|it| it.sent.since(journal.zero())).find(|sent| *sent >= step.at)
    };
    let steps = test.scenario.steps().iter().enumerate();
    steps.filter_map(|(index, step)| Some((index, time(step)?))).take(MAX_OPEN_STEPS).collect()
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
    let length = outcome.recording.main_phase_end.map_or(usize::MAX, |end| end.history_length) as u64;
    let mut pairs: Vec<_> = ClientOp::all_in(&outcome.history).filter(|it| it.invocation.index < length).collect();
    pairs.sort_by_key(|it| it.invocation.index);
    let time = |nanoseconds: i64| Duration::from_nanos(nanoseconds.unsigned_abs());
    for (position, operation) in pairs.into_iter().enumerate() {
        let Process::Client(process) = operation.invocation.process else {
            unreachable!("only client operations are paired")
        };
        let own = process % config.concurrency as u64;
        let is_own_turn =
            |step: &&ScenarioStep| matches!(step.action, ScenarioAction::Turn { client, .. } if client as u64 == own);
        let earlier = &steps[..steps.partition_point(|step| step.at <= time(operation.invocation.time))];
        let owner =
            if config.guarantees().obeys_generator { Some(position) } else { earlier.iter().rposition(is_own_turn) };
        if let Some(facts) = owner.and_then(|owner| facts.get_mut(owner)) {
            facts.end = time(operation.last_entry().time);
            facts.is_cited |= operation.entries().any(|op| cited.contains(&op.index));
        }
    }
    if !facts.iter().any(|facts| facts.is_cited) {
        for (at, node) in finding.steps.iter().flat_map(|step| events(outcome, finding.topic, step)) {
            let earlier = &steps[..steps.partition_point(|step| step.at <= at)];
            let node = config.nodes.iter().position(|name| name == node);
            let is_on_node =
                |it: &&ScenarioStep| matches!(it.action, ScenarioAction::Invoke { node: own, .. } if Some(own) == node);
            if let Some(index) = earlier.iter().rposition(is_on_node).or(earlier.len().checked_sub(1)) {
                facts[index].is_cited = true;
            }
        }
    }
    facts
}

/// Returns the time and the node of each event that a step of an explanation mentions. The event behind a flood is the
/// first copy of its message.
fn events<'a>(outcome: &'a Outcome, topic: Topic, step: &'a ExplanationStep) -> Vec<(Duration, &'a str)> {
    let records = outcome.journal.records();
    let sending = |id: &u64| {
        let cited = records.iter().find(|record| record.id == *id)?;
        let is_copy = |it: &&MessageRecord| it.header.fingerprint == cited.header.fingerprint;
        let first = if topic == Topic::Flood { records.iter().find(is_copy)? } else { cited };
        Some((first.sent.since(outcome.journal.zero()), &*first.src))
    };
    if step.messages.is_empty() && step.op.is_none() {
        // The time of a step is rounded down.
        let at = step.time_us.and_then(|us| u64::try_from(us).ok()).map(|us| Duration::from_micros(us + 1));
        return Vec::from_iter(at.zip(step.node.as_deref()));
    }
    step.messages.iter().filter_map(sending).collect()
}

fn idle_steps(run: FinishedRun<'_>, test: &TestConfig) -> Vec<usize> {
    let mut missed: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for step in &run.outcome.recording.idle_steps {
        missed.entry(step.at).or_default().push(step);
    }
    let is_idle = |step: &ScenarioStep| {
        let was_recorded_as_idle = step.is_optional && step.action.is_timed();
        was_recorded_as_idle || missed.get(&step.at).is_some_and(|steps| steps.contains(&step))
    };
    let steps = test.scenario.steps().iter().enumerate();
    steps.filter(|(_, step)| step.action.is_fault() && is_idle(step)).map(|(index, _)| index).collect()
}

fn first_messages(run: FinishedRun<'_>, plan: &TestConfig) -> Vec<(Link, MessageChoice)> {
    let (journal, nodes) = (&run.outcome.journal, || plan.nodes.iter().map(String::as_str));
    let start = journal.zero() + operations(plan).next().map_or(Duration::ZERO, |step| step.at);
    let mut counts = BTreeMap::new();
    let select = |record: &MessageRecord| {
        let from = nodes().chain(Services::NAMES).position(|name| *name == *record.src)?;
        let link = Link { from, to: nodes().position(|name| *name == *record.dest)? };
        let kind = record.kind()?;
        let nth = *counts.entry((link, kind.clone())).and_modify(|count| *count += 1).or_insert(1);
        Some((link, MessageChoice::OfType(kind, nth)))
    };
    journal.records().iter().filter(|record| record.sent >= start).filter_map(select).take(MAX_DELAYED).collect()
}
