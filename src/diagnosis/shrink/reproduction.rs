//! The data that the shrinker keeps of a run that has the finding.

use std::collections::{BTreeMap, BTreeSet};

use gossip_gloomers_checker::history::{Op, OpKind, Process};
use gossip_gloomers_runtime::time::Duration;
use gossip_gloomers_simulator::cluster::Threads;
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
    /// Whether `config` comes from a variant that has failed as a plan, or only records a test.
    pub(super) source: PlanSource,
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

/// The origin of the plan in [`Reproduction::config`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PlanSource {
    /// The recording of the run becomes its test.
    Recording,
    /// The run is of an edited plan, which is kept unless the run ended before its last operation.
    Variant,
}

impl PlanSource {
    /// Chooses between the test that was run and the plan that was `recorded` from the run.
    fn choose_test(self, run: FinishedRun<'_>, recorded: TestConfig) -> TestConfig {
        // If the failure ended the run early, it did not need the remaining operations, which the recording omits.
        let has_ended_early = run.outcome.extended.settled_at.is_some();
        let has_needless_end = has_ended_early && recorded.scenario.operations() < run.config.scenario.operations();
        if self == Self::Recording || has_needless_end { recorded } else { run.config.clone() }
    }
}

impl Reproduction {
    /// Extracts what the search needs from a run whose failure `finding` explains.
    pub(super) fn from_run(
        finished: &FinishedTest<'_>,
        finding: &Explanation,
        failure: Option<Failure>,
        source: PlanSource,
    ) -> Self {
        let FinishedTest { config, ref outcome, .. } = *finished;
        let run = FinishedRun { config, outcome };
        let recorded = run.to_plan(Messages::Seeded);
        let plan = normalized(&recorded);
        let ListedPlans { listed, without_partitions } = ListedPlans::new(run, &plan);

        let kept_test = source.choose_test(run, recorded);
        let follows_cut = finished.follows_cut(finding);
        Self {
            failure,
            finding: finding.clone(),
            cited_nodes: cited_nodes(config, finding),
            follows_cut,
            is_late_crash: finding.topic == Topic::Crashed && (follows_cut || outcome.has_late_crash()),
            target: None,

            // The test that is reported if this run stays the best.
            source,
            complexity: Complexity::of(&kept_test),
            idle_steps: idle_steps(run, &kept_test),
            stale_times: stale_times(run, &kept_test),
            config: kept_test,

            // The plans from which the passes make variants.
            listed,
            without_partitions,
            with_fault_free_period: run.with_fault_free_period(Messages::Seeded).as_ref().map(normalized),
            operations: operation_facts(run, &plan, finding),
            first_messages: first_messages(run, &plan),
            plan,

            summaries: summaries(outcome, config),
            switches: switch_steps(run),
            has_threads: outcome.threads != Threads::Single,
            has_indeterminate: outcome.history.client_ops().any(|(_, op)| op.kind == OpKind::Info),
            has_unexpected_errors: outcome.extended.errors.iter().any(|error| !error.is_expected),
            work: outcome.work,
            is_settled: outcome.extended.settled_at.is_some(),
        }
    }
}

/// The plans of a run that have steps for single messages. See the fields of [`Reproduction`].
struct ListedPlans {
    listed: TestConfig,
    without_partitions: Option<TestConfig>,
}

impl ListedPlans {
    /// Builds plans that replace the run's random message faults with explicit steps. If there are few steps, they are
    /// open-ended, which is easier to read. If there are more, each is limited to a period. If there are too many to
    /// shrink, the `seeded` plan is used, which still draws the faults at random.
    fn new(run: FinishedRun<'_>, seeded: &TestConfig) -> Self {
        let in_periods = run.to_plan(Messages::InPeriods);
        let message_steps = in_periods.scenario.steps().iter().filter(|it| !it.action.is_timed()).count();
        if message_steps <= MAX_OPEN_STEPS {
            Self { listed: normalized(&run.to_plan(Messages::Open)), without_partitions: without_partitions(run) }
        } else if message_steps <= MAX_LISTED_STEPS {
            Self { listed: normalized(&in_periods), without_partitions: None }
        } else {
            Self { listed: normalized(seeded), without_partitions: None }
        }
    }
}

/// Returns the plan with single lost messages in place of its partitions, if those dropped only a few.
fn without_partitions(run: FinishedRun<'_>) -> Option<TestConfig> {
    let is_partitioned = |record: &&MessageRecord| record.fates.iter().any(|(_, fate)| *fate == Fate::Partitioned);
    let dropped = run.outcome.journal.records().iter().filter(is_partitioned).count();
    if dropped == 0 || dropped > MAX_PARTITIONED || !run.can_list_messages() {
        return None;
    }
    Some(normalized(&run.to_plan(Messages::WithoutPartitions)))
}

fn cited_nodes(config: &TestConfig, finding: &Explanation) -> Vec<usize> {
    let names = finding.steps.iter().filter_map(|step| step.node.as_ref());
    names.filter_map(|name| config.nodes.iter().position(|node| node == name)).collect()
}

/// Returns a step for each suspension of a thread in a node. Those in client programs are left out.
fn switch_steps(FinishedRun { config, outcome }: FinishedRun<'_>) -> Vec<ScenarioStep> {
    let mut steps = Vec::new();
    for &(time, node, switch) in &outcome.recording.switches {
        if node < config.nodes.len() {
            let at = time.since(outcome.journal.zero());
            steps.push(ScenarioStep::of(at, ScenarioAction::Preempt { node, switch }, &config.nodes));
        }
    }
    steps
}

/// Maps the indices of the first `stale` steps to the times of their requests.
fn stale_times(run: FinishedRun<'_>, test: &TestConfig) -> BTreeMap<usize, Duration> {
    let steps = test.scenario.steps().iter().enumerate();
    let times = steps.filter_map(|(index, step)| Some((index, stale_request_time(run.outcome, test, step)?)));
    times.take(MAX_OPEN_STEPS).collect()
}

/// If this is a `stale` step that selects the next request of a type, returns when that request was sent.
fn stale_request_time(outcome: &Outcome, test: &TestConfig, step: &ScenarioStep) -> Option<Duration> {
    let ScenarioAction::Message { link, choice, message_fault: MessageFault::Stale(_) } = &step.action else {
        return None;
    };
    let MessageChoice::OfType(kind, 1) = choice else { return None };
    let node = test.nodes.get(link.from)?;
    next_sequential_request(outcome, node, kind, step.at)
}

/// Returns when a node first sent a request of this type to the sequential store, at or after the plan's time `start`.
fn next_sequential_request(outcome: &Outcome, node: &str, kind: &str, start: Duration) -> Option<Duration> {
    let journal = &outcome.journal;
    journal
        .records()
        .iter()
        .filter(|record| record.id >= outcome.recording.first_timed_message)
        .filter(|record| &*record.src == node && &*record.dest == Services::SEQUENTIAL)
        .filter(|record| record.kind().as_deref() == Some(kind))
        .map(|record| record.sent.since(journal.zero()))
        .find(|sent| *sent >= start)
}

/// Returns, for each operation of a run's `plan`, when it ended and whether the `finding` cites it. If the finding
/// cites none of them, the operations that precede its events count as cited.
fn operation_facts(run: FinishedRun<'_>, plan: &TestConfig, finding: &Explanation) -> Vec<OperationFacts> {
    let steps: Vec<_> = operations(plan).collect();
    let cited_entries = finding.steps.iter().filter_map(|step| step.op).collect();
    let mut facts = facts_from_history(run, &steps, &cited_entries);
    if !facts.iter().any(|it| it.is_cited) {
        for index in operations_before_events(run, &steps, finding) {
            facts[index].is_cited = true;
        }
    }
    facts
}

/// Returns, for each step, when its last operation ended and whether it produced one of the history's `cited_entries`.
/// A step without an operation in the history ends when it starts.
fn facts_from_history(
    run: FinishedRun<'_>,
    steps: &[&ScenarioStep],
    cited_entries: &BTreeSet<u64>,
) -> Vec<OperationFacts> {
    let mut facts: Vec<_> = steps.iter().map(|step| OperationFacts { end: step.at, is_cited: false }).collect();
    // A built-in client has a step for each operation, but a client program may perform several in one turn.
    let has_turns = !run.config.guarantees().obeys_generator;
    for (position, operation) in main_phase_operations(run.outcome).into_iter().enumerate() {
        let step_index = if has_turns { turn_index(run.config, steps, operation.invocation) } else { Some(position) };
        if let Some(step_facts) = step_index.and_then(|index| facts.get_mut(index)) {
            step_facts.end = plan_time(operation.last_entry());
            step_facts.is_cited |= operation.entries().any(|entry| cited_entries.contains(&entry.index));
        }
    }
    facts
}

/// Returns, for each event that the `finding` cites, the index of the operation that precedes it.
fn operations_before_events(run: FinishedRun<'_>, operations: &[&ScenarioStep], finding: &Explanation) -> Vec<usize> {
    let events = finding.steps.iter().flat_map(|step| cited_events(run.outcome, finding.topic, step));
    events.filter_map(|event| event.preceding_operation(run.config, operations)).collect()
}

/// Returns the operations that were invoked in the main phase, in that order.
fn main_phase_operations(outcome: &Outcome) -> Vec<ClientOp<'_>> {
    let end = outcome.recording.main_phase_end.map_or(u64::MAX, |end| end.history_length as u64);
    let mut operations: Vec<_> = ClientOp::all_in(&outcome.history).filter(|it| it.invocation.index < end).collect();
    operations.sort_by_key(|it| it.invocation.index);
    operations
}

/// Returns the time of an entry of the history, as the steps of a plan count it.
const fn plan_time(op: &Op) -> Duration {
    Duration::from_nanos(op.time.unsigned_abs())
}

/// Returns the index among `steps` of the turn in which a client program made an invocation.
fn turn_index(config: &TestConfig, steps: &[&ScenarioStep], invocation: &Op) -> Option<usize> {
    let Process::Client(process) = invocation.process else { unreachable!("only client operations are paired") };
    let invoker = process % config.concurrency as u64;
    let earlier = &steps[..steps.partition_point(|step| step.at <= plan_time(invocation))];
    earlier.iter().rposition(|it| matches!(it.action, ScenarioAction::Turn { client, .. } if client as u64 == invoker))
}

/// An event that a step of an explanation mentions.
struct CitedEvent<'a> {
    at: Duration,
    node: &'a str,
}

impl CitedEvent<'_> {
    /// Returns the index of the last of the `operations` before the event, preferably on the event's node.
    fn preceding_operation(&self, config: &TestConfig, operations: &[&ScenarioStep]) -> Option<usize> {
        let earlier = &operations[..operations.partition_point(|step| step.at <= self.at)];
        let event_node = config.nodes.iter().position(|name| name == self.node);
        let is_on_node =
            |it: &&ScenarioStep| matches!(it.action, ScenarioAction::Invoke { node, .. } if Some(node) == event_node);
        earlier.iter().rposition(is_on_node).or(earlier.len().checked_sub(1))
    }
}

/// Returns the time and the node of each event that a step cites. These are the sends of the step's messages. If the
/// step names neither a message nor an operation, its own time and node are used.
fn cited_events<'a>(outcome: &'a Outcome, topic: Topic, step: &'a ExplanationStep) -> Vec<CitedEvent<'a>> {
    if step.messages.is_empty() && step.op.is_none() {
        return Vec::from_iter(event_at_step(step));
    }
    step.messages.iter().filter_map(|id| sending(outcome, topic, *id)).collect()
}

/// Returns the event at a step's own time and node, if the step has both and does not precede the history.
fn event_at_step(step: &ExplanationStep) -> Option<CitedEvent<'_>> {
    let node = step.node.as_deref()?;
    let us = u64::try_from(step.time_us?).ok()?;
    // The time of a step is rounded down, so the event may be up to a microsecond later.
    Some(CitedEvent { at: Duration::from_micros(us + 1), node })
}

/// Returns the sending of the message with this ID. The event behind a flood is the first copy of its message.
fn sending(outcome: &Outcome, topic: Topic, id: u64) -> Option<CitedEvent<'_>> {
    let records = outcome.journal.records();
    let mut message = records.iter().find(|record| record.id == id)?;
    if topic == Topic::Flood {
        message = records.iter().find(|record| record.header.fingerprint == message.header.fingerprint)?;
    }
    Some(CitedEvent { at: message.sent.since(outcome.journal.zero()), node: &message.src })
}

/// Returns the indices of the steps of `test` that are faults and had no effect in the run.
fn idle_steps(run: FinishedRun<'_>, test: &TestConfig) -> Vec<usize> {
    let mut idle_by_time: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for step in &run.outcome.recording.idle_steps {
        idle_by_time.entry(step.at).or_default().push(step);
    }

    let is_idle = |step: &ScenarioStep| {
        // A recorded plan marks its timed steps as optional if they had no effect.
        let was_recorded_as_idle = step.is_optional && step.action.is_timed();
        was_recorded_as_idle || idle_by_time.get(&step.at).is_some_and(|steps| steps.contains(&step))
    };
    let steps = test.scenario.steps().iter().enumerate();
    steps.filter(|(_, step)| step.action.is_fault() && is_idle(step)).map(|(index, _)| index).collect()
}

/// Returns up to `MAX_DELAYED` messages that servers sent to nodes, starting at the plan's first operation. Each is
/// identified as in a scenario step: by its link, its type, and its number among such messages, counting from 1.
fn first_messages(run: FinishedRun<'_>, plan: &TestConfig) -> Vec<(Link, MessageChoice)> {
    let journal = &run.outcome.journal;
    let start = journal.zero() + operations(plan).next().map_or(Duration::ZERO, |step| step.at);
    let records = journal.records().iter().filter(|record| record.sent >= start);
    let links_and_kinds = records.filter_map(|record| Some((link_to_node(&plan.nodes, record)?, record.kind()?)));

    let mut counts = BTreeMap::new();
    let mut messages = Vec::new();
    for (link, kind) in links_and_kinds.take(MAX_DELAYED) {
        let count = counts.entry((link, kind.clone())).or_insert(0);
        *count += 1;
        messages.push((link, MessageChoice::OfType(kind, *count)));
    }
    messages
}

/// Returns the link of a message that a server sent to one of the `nodes`. Links number the services after the nodes.
fn link_to_node(nodes: &[String], record: &MessageRecord) -> Option<Link> {
    let node_names = || nodes.iter().map(String::as_str);
    let from = node_names().chain(Services::NAMES).position(|name| name == &*record.src)?;
    let to = node_names().position(|name| name == &*record.dest)?;
    Some(Link { from, to })
}
