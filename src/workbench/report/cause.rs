//! What a failure needs, as an explanation and as a scenario that repeats it.

use std::fs;
use std::io::Write as _;
use std::path::Path;

use serde_json::Value as Json;

use super::store::RunFolder;
use crate::edn::Value;
use crate::experiments::{Cause, Deed, Difference, NeededLatency, Thing};
use crate::explain::words::counted;
use crate::explain::{Explanation, Line, Step, Topic};
use crate::scenario::{Scenario, ScenarioStep, in_words};
use gossip_gloomers_runtime::time::Duration;

/// How the title begins if the test fails by itself.
const NO_FAULT: &str = "it takes no injected fault";

/// The files of a run with the scenario, and with its explanation.
const SCENARIO: &str = "cause.toml";
pub const EXPLANATION: &str = "cause.json";

/// Writes the scenario and its explanation, which has the command that runs it, and returns that.
pub fn explain(cause: &Cause, store: &mut RunFolder) -> Explanation {
    let scenario = &cause.config.scenario;
    // The run's own folder is named after the wall clock, and the same seed must give the same command.
    let file = (!scenario.steps().is_empty()).then(|| store.share(SCENARIO, &scenario.to_toml()));
    let command = cause.config.command(file.as_deref());
    // A scenario file cannot name a node whose name has a space or a separator in it.
    let can_be_run = cause.is_known() && Scenario::parse(&scenario.to_toml(), &cause.config.nodes).is_ok();
    let explanation = Explanation { command: can_be_run.then_some(command), ..explanation(cause) };
    store.write(SCENARIO, |file| {
        let text = Line::texts(&explanation.lines(usize::MAX)).join("\n");
        text.lines().try_for_each(|line| writeln!(file, "# {line}"))?;
        write!(file, "\n{}", cause.config.scenario.to_toml())
    });
    store.write(EXPLANATION, |file| Ok(serde_json::to_writer(file, &explanation)?));
    explanation
}

fn explanation(cause: &Cause) -> Explanation {
    let Cause { needs, is_smallest, else_valid, config, course, latency, differs, is_cut_short, runs } = cause;
    let passes = if *else_valid { "is valid" } else { "does not fail like this" };
    let operations = if course.deeds.is_empty() || !needs.is_empty() { course.operations } else { course.deeds.len() };
    let test = format!("a test of {} on {}", counted(operations, "operation"), counted(config.nodes.len(), "node"));
    let title = match (needs.len(), is_smallest) {
        (0, false) => "not found".to_owned(),
        (0, true) if *differs == Difference::Operations => {
            format!("{NO_FAULT}: {test} fails in the same way")
        }
        (0, true) => format!("{NO_FAULT}; no smaller test was found that fails in the same way"),
        (1, true) if needs[0].count() > 1 => {
            format!("it takes some of these messages, which were not told apart; without them, the same test {passes}")
        }
        (1, true) => format!("it takes one thing; without it, the same test {passes}"),
        (count, true) => format!("it takes {count} things together; without any one of them, the same test {passes}"),
        (count, false) => format!("of all that went wrong, this is enough ({count}); less may do"),
    };
    let step = |at: Duration, words: &str| Step::remark(words).at(i64::try_from(at.as_micros()).unwrap_or(i64::MAX));
    let mut steps: Vec<_> = needs.iter().map(|need| step(need.at, &need.words)).collect();
    if needs.is_empty() {
        steps.extend(course.deeds.iter().map(|Deed { at, words }| step(*at, words)));
        let idle = course.operations - course.deeds.len();
        if idle > 0 && !steps.is_empty() {
            steps.push(Step::remark(format!("{} brought nothing.", counted(idle, "further operation"))));
        }
    }
    let mean = config.latency.mean_ms;
    steps.extend(latency.map(|latency| {
        Step::remark(match latency {
            NeededLatency::Between([passes, fails]) => format!(
                "This test is valid with a latency of {passes} ms, and fails with {fails} ms, a round trip of {} ms.",
                2 * fails
            ),
            NeededLatency::Varying if needs.is_empty() => {
                format!("With a constant latency of {mean} ms, it does not fail like this.")
            }
            NeededLatency::Varying => format!("That is in {test}, in which all others have a latency of {mean} ms."),
        })
    }));
    if *differs == Difference::Messages {
        steps.push(Step::remark(
            "Times and types are those of the test that this command runs, in which nothing else goes wrong.",
        ));
    }
    if *is_cut_short {
        steps
            .push(Step::remark(format!("The search was not finished: it had to end after {}.", counted(*runs, "run"))));
    }
    Explanation::new(Topic::Cause { needs_no_fault: needs.is_empty() && *is_smallest }, title, steps)
}

/// The same for programs, in the results.
pub fn to_edn(Cause { needs, is_smallest, config, course, is_cut_short, runs, .. }: &Cause, command: &str) -> Value {
    let step = |step: &ScenarioStep| {
        Value::record([("at", Value::str(in_words(step.at))), ("do", Value::str(step.text.as_str()))])
    };
    let need = |Thing { words, steps, .. }: &Thing| {
        let steps = Value::Vector(steps.iter().map(step).collect());
        Value::record([("what", Value::str(words.as_str())), ("steps", steps)])
    };
    let deeds = course.deeds.iter().filter(|_| needs.is_empty()).map(|deed| deed.words.clone());
    let operations = Some(deeds.collect::<Vec<_>>()).filter(|deeds| !deeds.is_empty());
    let entries = [
        ("needs", Value::Vector(needs.iter().map(need).collect())),
        ("smallest", (*is_smallest).into()),
        ("time-limit", Value::str(in_words(config.time_limit))),
        ("runs", Value::count(*runs)),
        ("finished", (!is_cut_short).into()),
        ("command", Value::str(command)),
    ];
    Value::record(entries.into_iter().chain(operations.map(|deeds| ("operations", Value::lines(deeds)))))
}

/// The explanation that a stored run has, if experiments were made.
pub fn stored(run: &Path) -> Option<Explanation> {
    let stored: Json = serde_json::from_slice(&fs::read(run.join(EXPLANATION)).ok()?).ok()?;
    let text = |text: &Json| text.as_str().map(str::to_owned);
    let step = |step: &Json| Some(Step { time_us: step["time_us"].as_i64(), ..Step::remark(text(&step["sentence"])?) });
    let steps = stored["steps"].as_array()?.iter().map(step).collect::<Option<_>>()?;
    // Earlier releases did not store this key.
    let topic = Topic::Cause { needs_no_fault: stored["needs_no_fault"] == true };
    Some(Explanation { command: text(&stored["command"]), ..Explanation::new(topic, text(&stored["title"])?, steps) })
}
