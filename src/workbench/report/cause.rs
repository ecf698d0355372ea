//! Renders the minimal plan of a failure as an explanation, as a results entry and as a file that reproduces it.

use std::fs;
use std::io::{self, Write};
use std::path::Path;

use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::words::counted;
use gossip_gloomers_diagnosis::explain::{Explanation, ExplanationStep, ReportLine, Topic};
use gossip_gloomers_diagnosis::limits::EarlyStop;
use gossip_gloomers_diagnosis::shrink::{LatencyThreshold, Reproduction, Shrunk};
use gossip_gloomers_runtime::time::Duration;
use gossip_gloomers_simulator::config::options::TestCommand;
use gossip_gloomers_simulator::nemesis::{ActiveFaults, FaultTransition, NemesisAction};
use gossip_gloomers_simulator::network::jitter::Jitter;
use gossip_gloomers_simulator::network::{MessageFault, Shape};
use gossip_gloomers_simulator::runner::TestConfig;
use gossip_gloomers_simulator::scenario::{Scenario, ScenarioAction, ScenarioStep, format_duration};
use serde_json::Value as Json;

use super::plan_unit;
use super::regression::RegressionOffer;
use super::store::RunFolder;

/// The file in a run's folder that holds the plan.
pub const PLAN: &str = "cause.toml";

/// The file in a run's folder that holds the explanation.
pub const EXPLANATION: &str = "cause.json";

/// The maximum number of steps that an explanation lists. The file has them all.
const MAX_STEPS: usize = 100;

/// If a plan with faults has more operations than this, its explanation lists only the other steps.
const MAX_OPERATIONS_BESIDE_FAULTS: usize = 24;

/// The explanation of a minimal plan, with the command that it quotes.
pub struct ExplainedPlan {
    pub explanation: Explanation,
    /// The command that runs the plan, unless the plan cannot be run.
    pub command: Option<TestCommand>,
}

/// Writes the plan and its explanation to the run's folder, and shares a copy of the plan for the command to read.
pub fn explain(shrunk: &Shrunk, store: &mut RunFolder) -> ExplainedPlan {
    let config = &shrunk.minimal.config;
    let toml = config.scenario.to_toml();
    // The same seed must produce the same command, so the command cannot refer to the run's timestamped folder.
    let shared_plan = store.share(PLAN, &toml);
    // A plan cannot refer to a node whose name contains a space or a separator.
    let can_be_run = Scenario::parse(&toml, &config.nodes).is_ok();
    let command = if can_be_run { Some(config.command(Some(&shared_plan))) } else { None };
    let explanation = Explanation { command: command.as_ref().map(TestCommand::to_string), ..explanation(shrunk) };

    store.write(PLAN, |file| write_plan(file, &explanation, &toml));
    store.write(EXPLANATION, |file| Ok(serde_json::to_writer(file, &explanation)?));
    ExplainedPlan { explanation, command }
}

/// Writes a plan below a comment that has its explanation, without the list of steps.
fn write_plan(mut file: impl Write, explanation: &Explanation, toml: &str) -> io::Result<()> {
    let summary = Explanation { steps: Vec::new(), ..explanation.clone() };
    let comment = ReportLine::texts(&summary.lines(usize::MAX)).join("\n");
    for line in comment.lines() {
        writeln!(file, "# {}", line.trim_start())?;
    }
    write!(file, "\n{toml}")
}

/// A fault of a plan, with the step that starts it and the step that ends it, if there is one.
struct PlannedFault<'a> {
    start: &'a ScenarioStep,
    end: Option<&'a ScenarioStep>,
}

impl PlannedFault<'_> {
    fn to_edn(&self) -> Value {
        let mut description = describe(self.start);
        let mut steps = vec![self.start];
        if let Some(end) = self.end {
            description = format!("{description} (until {:.2} s)", end.at.as_secs_f64());
            steps.push(end);
        }
        Value::record([
            ("what", Value::str(description)),
            ("steps", Value::Vector(steps.into_iter().map(step_to_edn).collect())),
        ])
    }
}

fn step_to_edn(step: &ScenarioStep) -> Value {
    Value::record([("at", Value::str(format_duration(step.at))), ("do", Value::str(step.text.as_str()))])
}

/// Returns the faults of a plan in order of their start, each paired with the step that ends it.
fn faults(scenario: &Scenario) -> Vec<PlannedFault<'_>> {
    let steps = scenario.steps();
    let mut faults = Vec::new();
    for (index, step) in steps.iter().enumerate() {
        if let ScenarioAction::Fault(action) = &step.action {
            if matches!(action.transition, FaultTransition::Begins(_)) {
                faults.push(PlannedFault { start: step, end: ending_step(action, &steps[index..]) });
            }
        } else if step.action.is_fault() {
            // The other kinds, such as a lost message, consist of a single step.
            faults.push(PlannedFault { start: step, end: None });
        }
    }
    faults
}

/// Returns the step that ends the fault injected by `start`, or `None` if the fault is still active after all `steps`.
fn ending_step<'a>(start: &NemesisAction, steps: &'a [ScenarioStep]) -> Option<&'a ScenarioStep> {
    let family = start.transition.fault().family();
    let mut active = ActiveFaults::default();
    active.apply(start);

    for step in steps {
        // Apply only the actions that end a fault. Otherwise a later fault of the same family would seem to prolong
        // this one.
        if let ScenarioAction::Fault(action) = &step.action
            && active.has_any_ended_by(action)
        {
            active.apply(action);
        }
        if !active.has(family) {
            return Some(step);
        }
    }
    None
}

/// Describes the options with which a test has random faults in addition to the steps of its plan.
fn random_faults(minimal: &Reproduction) -> Vec<String> {
    let config = &minimal.config;
    let TestConfig { jitter, processors, loss, duplication, late, old_copies, latency, power_loss, .. } = *config;
    let has_planned_switches =
        config.scenario.steps().iter().any(|it| matches!(it.action, ScenarioAction::Preempt { .. }));

    let mut descriptions = Vec::new();
    if jitter != Jitter::None {
        descriptions.push("messages and system calls take a random time".to_owned());
    }
    if processors > 1 && !has_planned_switches {
        descriptions.push("threads are switched in the middle of their code".to_owned());
    }
    if minimal.follows_cut {
        descriptions.push("a minority is cut off after the plan".to_owned());
    }
    if power_loss {
        descriptions.push("each kill is a power failure, which can undo unsynced writes".to_owned());
    }

    if loss > 0.0 {
        descriptions.push(format!("traffic between servers is dropped with probability {loss}"));
    }
    if duplication > 0.0 {
        descriptions.push(format!("messages between servers are duplicated with probability {duplication}"));
    }
    if late > 0.0 {
        descriptions.push(format!("messages between servers are postponed with probability {late}"));
    }
    if old_copies > 0.0 {
        descriptions.push(format!("messages between nodes are followed by an old copy with probability {old_copies}"));
    }
    if latency.shape != Shape::Constant {
        descriptions.push("the latency varies at random".to_owned());
    }
    descriptions
}

/// Returns the text of a step, with an explanation if its action is not obvious.
fn describe(step: &ScenarioStep) -> String {
    let remark = match &step.action {
        ScenarioAction::Message { message_fault: MessageFault::Stale(writes), .. } => {
            let writes = counted(usize::try_from(*writes).unwrap_or(usize::MAX), "write");
            format!("  (seq-kv may ignore the last {writes})")
        }
        ScenarioAction::Message { message_fault: MessageFault::ReplayedAfter(_), .. } => {
            "  (no cut drops this copy)".to_owned()
        }
        ScenarioAction::Preempt { .. } => "  (a thread is suspended at that instruction of this build)".to_owned(),
        ScenarioAction::Fault(_)
        | ScenarioAction::Aimed(_)
        | ScenarioAction::Message { .. }
        | ScenarioAction::Loss(_)
        | ScenarioAction::Send { .. }
        | ScenarioAction::Invoke { .. }
        | ScenarioAction::Turn { .. }
        | ScenarioAction::Wait => String::new(),
    };
    format!("{}{remark}", step.text)
}

/// Describes the plan and lists its steps.
pub fn explanation(shrunk: &Shrunk) -> Explanation {
    let minimal = &shrunk.minimal;
    let scenario = &minimal.config.scenario;
    let fault_count = faults(scenario).len();
    let random_faults = random_faults(minimal);

    let mut steps = listed_steps(minimal, fault_count);
    let omitted = scenario.steps().len() - steps.len();
    if omitted > 0 {
        steps.push(ExplanationStep::remark(format!("{PLAN} has {}.", counted(omitted, "more step"))));
    }
    for description in &random_faults {
        steps.push(ExplanationStep::remark(format!("In addition, {description}.")));
    }
    steps.extend(search_remarks(shrunk).into_iter().map(ExplanationStep::remark));

    let needs_no_fault = fault_count == 0 && random_faults.is_empty();
    Explanation::new(Topic::Cause { needs_no_fault }, title(minimal, fault_count), steps)
}

/// States the size of a plan that has `fault_count` faults.
fn title(minimal: &Reproduction, fault_count: usize) -> String {
    let config = &minimal.config;
    let operations = counted(config.scenario.operations(), plan_unit(config));
    let nodes = counted(config.nodes.len(), "node");
    let has_unplanned_faults = config.has_faults() || minimal.follows_cut;
    let faults_clause = match fault_count {
        // The test has faults outside its plan, so "no injected fault" would be wrong.
        0 if has_unplanned_faults => String::new(),
        0 => " and no injected fault".to_owned(),
        count => format!(" and {}", counted(count, "fault")),
    };
    format!("this plan reproduces the failure, with {operations}{faults_clause} on {nodes}.")
}

/// Returns up to [`MAX_STEPS`] steps of a plan, in order of time. Omits the operations if they would bury the faults.
fn listed_steps(minimal: &Reproduction, fault_count: usize) -> Vec<ExplanationStep> {
    let scenario = &minimal.config.scenario;
    let lists_operations = fault_count == 0 || scenario.operations() <= MAX_OPERATIONS_BESIDE_FAULTS;
    let candidates =
        scenario.steps().iter().enumerate().filter(|(_, step)| lists_operations || !step.action.is_operation());

    let mut listed: Vec<_> =
        candidates.take(MAX_STEPS).map(|(index, step)| explain_step(minimal, index, step)).collect();
    listed.sort_by_key(|step| step.time_us);
    listed
}

/// Describes the `step` at `index` of a plan, with the time at which it took effect.
fn explain_step(minimal: &Reproduction, index: usize, step: &ScenarioStep) -> ExplanationStep {
    // A `stale` step may wait many seconds for its request, such as a final read, so it gets the request's time.
    let time = minimal.stale_times.get(&index).unwrap_or(&step.at);
    let time_us = i64::try_from(time.as_micros()).unwrap_or(i64::MAX);
    ExplanationStep::remark(describe(step)).at(time_us)
}

/// Says which latency the failure needs, and why the plan may not be the smallest.
fn search_remarks(shrunk: &Shrunk) -> Vec<String> {
    let mut remarks = Vec::new();
    if let Some(LatencyThreshold { passing_ms, failing_ms }) = shrunk.latency_threshold {
        let round_trip_ms = 2 * failing_ms;
        remarks.push(format!(
            "This test passes with a latency of {passing_ms} ms and fails with {failing_ms} ms (a round trip of \
             {round_trip_ms} ms)."
        ));
    }
    if !shrunk.is_reduced {
        remarks.push(format!("The search kept most of the {}s.", plan_unit(&shrunk.minimal.config)));
    }
    remarks.extend(describe_early_stop(shrunk));
    remarks
}

/// Says why the search ended before it had finished.
fn describe_early_stop(shrunk: &Shrunk) -> Option<String> {
    let reason = match shrunk.early_stop? {
        EarlyStop::Canceled => "",
        EarlyStop::RealTime => " In real time it tries only its first guesses.",
        EarlyStop::Runs => " It reached its limit on runs.",
        EarlyStop::Work => " It reached its limit on simulated work.",
        EarlyStop::StartupWork => " It reached its limit on the work of starting the programs.",
    };
    Some(format!(
        "The search stopped early, after {}, so a smaller plan may exist.{reason}",
        counted(shrunk.runs, "run")
    ))
}

/// Returns the machine-readable form of a cause, for the results map.
pub fn to_edn(shrunk: &Shrunk, command: &str, regression: &RegressionOffer) -> Value {
    let minimal = &shrunk.minimal;
    let scenario = &minimal.config.scenario;
    let has_finished = shrunk.early_stop.is_none();
    let mut entries = vec![
        ("needs", Value::Vector(faults(scenario).iter().map(PlannedFault::to_edn).collect())),
        ("smallest", (has_finished && shrunk.is_reduced).into()),
        ("time-limit", Value::str(format_duration(time_limit(scenario)))),
        ("runs", Value::count(shrunk.runs)),
        ("finished", has_finished.into()),
        ("command", Value::str(command)),
        ("regression", regression.to_edn()),
        ("plan", Value::Vector(scenario.steps().iter().map(step_to_edn).collect())),
    ];

    let machine_faults = random_faults(minimal);
    if !machine_faults.is_empty() {
        entries.push(("machine-faults", Value::lines(machine_faults)));
    }
    if !minimal.summaries.is_empty() {
        entries.push(("operations", Value::lines(minimal.summaries.clone())));
    }
    Value::record(entries)
}

/// Returns the first whole second after the last step of a plan.
fn time_limit(scenario: &Scenario) -> Duration {
    let last_step_s = scenario.steps().last().map_or(0, |step| step.at.as_secs());
    Duration::from_secs(last_step_s + 1)
}

/// Reads the explanation of the cause from a run's folder. Returns `None` if the file is missing, as after a run
/// without experiments, and also if the file is unreadable or malformed.
pub fn stored(run: &Path) -> Option<Explanation> {
    let bytes = fs::read(run.join(EXPLANATION)).ok()?;
    let stored: Json = serde_json::from_slice(&bytes).ok()?;

    let mut steps = Vec::new();
    for step in stored["steps"].as_array()? {
        let sentence = step["sentence"].as_str()?.to_owned();
        steps.push(ExplanationStep { time_us: step["time_us"].as_i64(), ..ExplanationStep::remark(sentence) });
    }

    let title = stored["title"].as_str()?.to_owned();
    let command = stored["command"].as_str().map(str::to_owned);
    // Earlier releases did not store `needs_no_fault`, so a missing key counts as false.
    let topic = Topic::Cause { needs_no_fault: stored["needs_no_fault"] == true };
    Some(Explanation { command, ..Explanation::new(topic, title, steps) })
}
