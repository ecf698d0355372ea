//! Renders the cause of a failure as an explanation, as a results entry and as a scenario that reproduces it.

use std::fs;
use std::io::Write as _;
use std::path::Path;

use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_diagnosis::experiments::{Cause, Deviation, InjectedFault, NeededLatency, OperationSummary};
use gossip_gloomers_diagnosis::explain::words::counted;
use gossip_gloomers_diagnosis::explain::{Explanation, ExplanationStep, ReportLine, Topic};
use gossip_gloomers_diagnosis::limits::EarlyStop;
use gossip_gloomers_runtime::time::Duration;
use gossip_gloomers_simulator::scenario::{Scenario, ScenarioStep, format_duration};
use serde_json::Value as Json;

use super::store::RunFolder;

/// The start of the title if the test fails without any fault.
const NO_FAULT: &str = "the failure occurs without injected faults";

/// The start of the title if the search ended before it had left out every machine fault.
const NO_NETWORK_FAULT: &str = "the failure occurs without network faults, kills or pauses";

/// The file in a run's folder that holds the scenario.
const SCENARIO: &str = "cause.toml";

/// The file in a run's folder that holds the explanation.
pub const EXPLANATION: &str = "cause.json";

/// Writes the scenario and its explanation to the run's folder. Returns the explanation, which includes the command
/// that runs the scenario.
pub fn explain(cause: &Cause, store: &mut RunFolder) -> Explanation {
    let toml = cause.config.scenario.to_toml();
    // The same seed must produce the same command, so the command cannot refer to the run's timestamped folder.
    let file = (!cause.config.scenario.steps().is_empty()).then(|| store.share(SCENARIO, &toml));
    let command = cause.config.command(file.as_deref());
    // A scenario file cannot refer to a node whose name contains a space or a separator.
    let can_be_run = cause.is_known() && Scenario::parse(&toml, &cause.config.nodes).is_ok();
    let explanation = Explanation { command: can_be_run.then_some(command), ..explanation(cause) };
    store.write(SCENARIO, |file| {
        let text = ReportLine::texts(&explanation.lines(usize::MAX)).join("\n");
        text.lines().try_for_each(|line| writeln!(file, "# {line}"))?;
        write!(file, "\n{toml}")
    });
    store.write(EXPLANATION, |file| Ok(serde_json::to_writer(file, &explanation)?));
    explanation
}

fn explanation(cause: &Cause) -> Explanation {
    let Cause { needs, machine_faults, is_minimal, config, trace, latency, deviation, .. } = cause;
    let passes = if cause.others_are_valid { "passes" } else { "does not fail in this way" };
    let operations =
        if trace.summaries.is_empty() || !needs.is_empty() { trace.operations } else { trace.summaries.len() };
    let test = format!("a test with {} on {}", counted(operations, "operation"), counted(config.nodes.len(), "node"));
    let no_fault = if cause.are_machine_faults_known { NO_FAULT } else { NO_NETWORK_FAULT };
    let title = match (needs.len() + machine_faults.len(), is_minimal) {
        (0, false) => "not found".to_owned(),
        (0, true) if *deviation == Deviation::Operations => format!("{no_fault}. Even {test} fails this way."),
        (0, true) => format!("{no_fault}. No smaller test was found that fails this way."),
        (1, true) if needs.iter().any(|need| need.count() > 1) => {
            format!(
                "one or more of these message faults cause the failure, but they were not tested individually. \
                 Without them, the test {passes}."
            )
        }
        (1, true) => format!("this fault reproduces the failure. Without it, the test {passes}."),
        (count, true) => {
            format!("these {count} faults together reproduce the failure. If one is removed, the test {passes}.")
        }
        (1, false) => "this fault reproduces the failure, but it may not be minimal.".to_owned(),
        (count, false) => format!("these {count} faults reproduce the failure, but fewer may be enough."),
    };
    let step = |at: Duration, description: &str| {
        ExplanationStep::remark(description).at(i64::try_from(at.as_micros()).unwrap_or(i64::MAX))
    };
    let mut steps: Vec<_> = needs.iter().map(|need| step(need.at, &need.description)).collect();
    steps.extend(machine_faults.iter().map(|fault| ExplanationStep::remark(fault.describe(config))));
    if needs.is_empty() {
        if !machine_faults.is_empty() && *deviation == Deviation::Operations {
            steps.push(ExplanationStep::remark(format!("Even {test} fails this way.")));
        }
        steps.extend(trace.summaries.iter().map(|OperationSummary { at, description }| step(*at, description)));
        let idle = trace.operations - trace.summaries.len();
        if idle > 0 && !trace.summaries.is_empty() {
            steps.push(ExplanationStep::remark(format!(
                "Not shown: {} that returned no data.",
                counted(idle, "more operation")
            )));
        }
    }
    let mean = config.latency.mean_ms;
    steps.extend(latency.map(|latency| {
        ExplanationStep::remark(match latency {
            NeededLatency::Between([passes, fails]) => format!(
                "This test passes with a latency of {passes} ms and fails with {fails} ms (a round trip of {} ms).",
                2 * fails
            ),
            NeededLatency::Varying if needs.is_empty() => {
                format!("With a constant latency of {mean} ms, the test does not fail in this way.")
            }
            NeededLatency::Varying => format!("This happens in {test}, where all other messages take {mean} ms."),
        })
    }));
    if *deviation == Deviation::Messages {
        steps.push(ExplanationStep::remark(
            "Times and message numbers refer to the minimal test, which has no other faults.",
        ));
    }
    steps.extend(describe_early_stop(cause).map(ExplanationStep::remark));
    Explanation::new(Topic::Cause { needs_no_fault: cause.needs_no_fault() }, title, steps)
}

/// Says why the search ended before it had finished, and how to let it go on.
fn describe_early_stop(cause: &Cause) -> Option<String> {
    let stopped = format!("The search stopped early, after {}.", counted(cause.runs, "run"));
    let reason = match cause.early_stop? {
        EarlyStop::Canceled => return Some(stopped),
        EarlyStop::Runs => "It reached its limit on runs.",
        EarlyStop::Work => "The runs used up its budget of CPU time.",
        EarlyStop::StartupWork => "Starting the programs took too much CPU time.",
    };
    Some(format!("{stopped} {reason} To search for longer, use --experiments {}.", cause.doubled_runs))
}

/// Returns the machine-readable form of a cause, for the results map.
pub fn to_edn(cause: &Cause, command: &str) -> Value {
    let Cause { needs, machine_faults, is_minimal, config, trace, early_stop, runs, .. } = cause;
    let step = |step: &ScenarioStep| {
        Value::record([("at", Value::str(format_duration(step.at))), ("do", Value::str(step.text.as_str()))])
    };
    let need = |InjectedFault { description, steps, .. }: &InjectedFault| {
        let steps = Value::Vector(steps.iter().map(step).collect());
        Value::record([("what", Value::str(description.as_str())), ("steps", steps)])
    };
    let summaries = trace.summaries.iter().filter(|_| needs.is_empty()).map(|summary| summary.description.clone());
    let operations = Some(summaries.collect::<Vec<_>>()).filter(|summaries| !summaries.is_empty());
    let entries = [
        ("needs", Value::Vector(needs.iter().map(need).collect())),
        ("smallest", (*is_minimal).into()),
        ("time-limit", Value::str(format_duration(config.time_limit))),
        ("runs", Value::count(*runs)),
        ("finished", early_stop.is_none().into()),
        ("command", Value::str(command)),
    ];
    let machine = Some(machine_faults.iter().map(|fault| fault.describe(config)).collect::<Vec<_>>());
    let lists = [("machine-faults", machine.filter(|faults| !faults.is_empty())), ("operations", operations)];
    Value::record(entries.into_iter().chain(lists.into_iter().filter_map(|(key, all)| Some((key, Value::lines(all?))))))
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
