//! Renders the minimal plan of a failure as an explanation, as a results entry and as a file that reproduces it.

use std::fs;
use std::io::Write as _;
use std::path::Path;

use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_diagnosis::explain::words::counted;
use gossip_gloomers_diagnosis::explain::{Explanation, ExplanationStep, ReportLine, Topic};
use gossip_gloomers_diagnosis::limits::EarlyStop;
use gossip_gloomers_diagnosis::shrink::{Reproduction, Shrunk};
use gossip_gloomers_runtime::time::Duration;
use gossip_gloomers_simulator::config::options::TestCommand;
use gossip_gloomers_simulator::nemesis::{ActiveFaults, FaultTransition};
use gossip_gloomers_simulator::network::jitter::Jitter;
use gossip_gloomers_simulator::network::{MessageFault, Shape};
use gossip_gloomers_simulator::runner::TestConfig;
use gossip_gloomers_simulator::scenario::{Scenario, ScenarioAction, ScenarioStep, format_duration};
use serde_json::Value as Json;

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

/// Writes the plan and its explanation to the run's folder.
pub fn explain(shrunk: &Shrunk, store: &mut RunFolder) -> ExplainedPlan {
    let config = &shrunk.minimal.config;
    let toml = config.scenario.to_toml();
    // The same seed must produce the same command, so the command cannot refer to the run's timestamped folder.
    let command = config.command(Some(&store.share(PLAN, &toml)));
    // A plan cannot refer to a node whose name contains a space or a separator.
    let can_be_run = Scenario::parse(&toml, &config.nodes).is_ok();
    let command = if can_be_run { Some(command) } else { None };
    let explanation = Explanation { command: command.as_ref().map(TestCommand::to_string), ..explanation(shrunk) };
    store.write(PLAN, |file| {
        let summary = Explanation { steps: Vec::new(), ..explanation.clone() };
        let text = ReportLine::texts(&summary.lines(usize::MAX)).join("\n");
        text.lines().try_for_each(|line| writeln!(file, "# {}", line.trim_start()))?;
        write!(file, "\n{toml}")
    });
    store.write(EXPLANATION, |file| Ok(serde_json::to_writer(file, &explanation)?));
    ExplainedPlan { explanation, command }
}

/// A fault of a plan, with the step that starts it and the step that ends it, if there is one.
struct PlannedFault<'a>(&'a ScenarioStep, Option<&'a ScenarioStep>);

/// Returns the faults and the choices of a plan, in order.
fn faults(scenario: &Scenario) -> Vec<PlannedFault<'_>> {
    let (steps, mut faults) = (scenario.steps(), Vec::new());
    for (index, step) in steps.iter().enumerate().filter(|(_, step)| step.action.is_fault()) {
        let ScenarioAction::Fault(start) = &step.action else {
            faults.push(PlannedFault(step, None));
            continue;
        };
        let FaultTransition::Begins(fault) = start.transition else { continue };
        let mut active = ActiveFaults::default();
        active.apply(start);
        let end = steps[index..].iter().find(|later| {
            if let ScenarioAction::Fault(action) = &later.action
                && active.has_any_ended_by(action)
            {
                active.apply(action);
            }
            !active.has(fault.family())
        });
        faults.push(PlannedFault(step, end));
    }
    faults
}

/// Describes the options with which a test has random faults in addition to the steps of its plan.
fn random_faults(minimal: &Reproduction) -> Vec<String> {
    let config = &minimal.config;
    let TestConfig { jitter, processors, loss, duplication, late, latency, power_loss, .. } = *config;
    let has_switches = config.scenario.steps().iter().any(|it| matches!(it.action, ScenarioAction::Preempt { .. }));
    let all = [
        (jitter != Jitter::None, "messages and system calls take a random time".to_owned()),
        (processors > 1 && !has_switches, "threads are switched in the middle of their code".to_owned()),
        (minimal.follows_cut, "a minority is cut off after the plan".to_owned()),
        (power_loss, "each kill is a power failure, which can undo unsynced writes".to_owned()),
        (loss > 0.0, format!("traffic between servers is dropped with probability {loss}")),
        (duplication > 0.0, format!("messages between servers are duplicated with probability {duplication}")),
        (late > 0.0, format!("messages between servers are postponed with probability {late}")),
        (latency.shape != Shape::Constant, "the latency varies at random".to_owned()),
    ];
    all.into_iter().filter_map(|(applies, description)| applies.then_some(description)).collect()
}

/// Returns the text of a step, with an explanation if its action is not obvious.
fn describe(step: &ScenarioStep) -> String {
    let remark = match &step.action {
        ScenarioAction::Message { message_fault: MessageFault::Stale(writes), .. } => {
            let writes = counted(usize::try_from(*writes).unwrap_or(usize::MAX), "write");
            format!("  (seq-kv may ignore the last {writes})")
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
    let config = &shrunk.minimal.config;
    let (faults, random) = (faults(&config.scenario).len(), random_faults(&shrunk.minimal));
    let unit = if config.guarantees().obeys_generator { "operation" } else { "turn" };
    let (operations, nodes) = (counted(config.scenario.operations(), unit), counted(config.nodes.len(), "node"));
    let faults_clause = match faults {
        0 if config.has_faults() || shrunk.minimal.follows_cut => String::new(),
        0 => " and no injected fault".to_owned(),
        count => format!(" and {}", counted(count, "fault")),
    };
    let title = format!("this plan reproduces the failure, with {operations}{faults_clause} on {nodes}.");
    let step = |(index, step): (usize, &ScenarioStep)| {
        // A step may wait for many seconds, as it does for a final read.
        let at = shrunk.minimal.stale_times.get(&index).unwrap_or(&step.at);
        ExplanationStep::remark(describe(step)).at(i64::try_from(at.as_micros()).unwrap_or(i64::MAX))
    };
    let lists_operations = faults == 0 || config.scenario.operations() <= MAX_OPERATIONS_BESIDE_FAULTS;
    let listed =
        config.scenario.steps().iter().enumerate().filter(|(_, it)| lists_operations || !it.action.is_operation());
    let mut steps: Vec<_> = listed.take(MAX_STEPS).map(step).collect();
    steps.sort_by_key(|step| step.time_us);
    let omitted = config.scenario.steps().len() - steps.len();
    let rest = || format!("{PLAN} has {}.", counted(omitted, "more step"));
    let mut remarks = Vec::from_iter((omitted > 0).then(rest));
    remarks.extend(random.iter().map(|description| format!("In addition, {description}.")));
    remarks.extend(shrunk.latency_threshold.map(|[passes, fails]| {
        let round_trip = format!("a round trip of {} ms", 2 * fails);
        format!("This test passes with a latency of {passes} ms and fails with {fails} ms ({round_trip}).")
    }));
    remarks.extend((!shrunk.is_reduced).then(|| format!("The search kept most of the {unit}s.")));
    remarks.extend(describe_early_stop(shrunk));
    steps.extend(remarks.into_iter().map(ExplanationStep::remark));
    Explanation::new(Topic::Cause { needs_no_fault: faults == 0 && random.is_empty() }, title, steps)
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
pub fn to_edn(
    Shrunk { minimal, early_stop, runs, is_reduced, .. }: &Shrunk,
    command: &str,
    regression: &RegressionOffer,
) -> Value {
    let scenario = &minimal.config.scenario;
    let step = |step: &ScenarioStep| {
        Value::record([("at", Value::str(format_duration(step.at))), ("do", Value::str(step.text.as_str()))])
    };
    let need = |PlannedFault(start, end): PlannedFault<'_>| {
        let until = end.map(|end| format!(" (until {:.2} s)", end.at.as_secs_f64())).unwrap_or_default();
        let steps = Value::Vector(std::iter::once(start).chain(end).map(step).collect());
        Value::record([("what", Value::str(describe(start) + &until)), ("steps", steps)])
    };
    let length = Duration::from_secs(scenario.steps().last().map_or(0, |step| step.at.as_secs()) + 1);
    let entries = [
        ("needs", Value::Vector(faults(scenario).into_iter().map(need).collect())),
        ("smallest", (early_stop.is_none() && *is_reduced).into()),
        ("time-limit", Value::str(format_duration(length))),
        ("runs", Value::count(*runs)),
        ("finished", early_stop.is_none().into()),
        ("command", Value::str(command)),
        ("regression", regression.to_edn()),
        ("plan", Value::Vector(scenario.steps().iter().map(step).collect())),
    ];
    let lists = [("machine-faults", random_faults(minimal)), ("operations", minimal.summaries.clone())];
    let lists = lists.into_iter().filter(|(_, all)| !all.is_empty()).map(|(key, all)| (key, Value::lines(all)));
    Value::record(entries.into_iter().chain(lists))
}

/// Reads the explanation of the cause from a run's folder. Returns `None` if no experiments were run.
pub fn stored(run: &Path) -> Option<Explanation> {
    let stored: Json = serde_json::from_slice(&fs::read(run.join(EXPLANATION)).ok()?).ok()?;
    let text = |text: &Json| text.as_str().map(str::to_owned);
    let step = |step: &Json| {
        Some(ExplanationStep { time_us: step["time_us"].as_i64(), ..ExplanationStep::remark(text(&step["sentence"])?) })
    };
    let steps = stored["steps"].as_array()?.iter().map(step).collect::<Option<_>>()?;
    // Earlier releases did not store `needs_no_fault`, so a missing key counts as false.
    let topic = Topic::Cause { needs_no_fault: stored["needs_no_fault"] == true };
    Some(Explanation { command: text(&stored["command"]), ..Explanation::new(topic, text(&stored["title"])?, steps) })
}
