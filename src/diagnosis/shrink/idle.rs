//! Edits of the steps that had no effect. A test does not pass if a required step has none, so such a step would keep
//! even a fixed program from passing the plan.

use gossip_gloomers_runtime::time::Duration;
use gossip_gloomers_simulator::nemesis::FaultTransition;
use gossip_gloomers_simulator::network::MessageFault;
use gossip_gloomers_simulator::runner::TestConfig;
use gossip_gloomers_simulator::scenario::{Scenario, ScenarioAction, ScenarioStep};

use super::edits::{changed, normalized, with_steps};

/// Returns the test without the steps at the `idle` indices, which are sorted. If that shortens the main phase, a
/// second variant waits until its old end.
pub(super) fn without_idle_steps(test: &TestConfig, idle: &[usize]) -> Vec<TestConfig> {
    if idle.is_empty() {
        return Vec::new();
    }

    let steps = test.scenario.steps().iter().enumerate().filter_map(|(index, step)| {
        let is_idle = idle.binary_search(&index).is_ok();
        if is_idle { replacement_for_idle(step, &test.nodes) } else { Some(step.clone()) }
    });
    let reduced = normalized(&with_steps(test, steps));

    if let Some(old_end) = main_phase_end(test)
        && main_phase_end(&reduced).is_none_or(|new_end| new_end < old_end)
    {
        let mut waiting = reduced.clone();
        waiting.scenario.add(ScenarioStep::of(old_end, ScenarioAction::Wait, &test.nodes));
        return vec![reduced, waiting];
    }
    vec![reduced]
}

/// Returns the step that must replace an idle one, if any: a partition that drops nothing still ends the previous one.
fn replacement_for_idle(step: &ScenarioStep, nodes: &[String]) -> Option<ScenarioStep> {
    let ScenarioAction::Fault(action) = &step.action else { return None };
    let FaultTransition::Begins(fault) = action.transition else { return None };
    if !fault.family().is_of_links() {
        return None;
    }
    Some(ScenarioStep::of(step.at, ScenarioAction::Fault(fault.end()), nodes))
}

fn main_phase_end(test: &TestConfig) -> Option<Duration> {
    test.scenario.steps().iter().rfind(|step| step.action.is_timed()).map(|step| step.at)
}

/// Returns the test in which the steps at the `idle` indices are optional, which does not change its run. Delays become
/// optional too, because the fix of a race often removes the delayed message.
pub(super) fn with_optional_steps(test: &TestConfig, idle: &[usize]) -> TestConfig {
    let mut steps = test.scenario.steps().to_vec();
    for (index, step) in steps.iter_mut().enumerate() {
        let is_idle = idle.binary_search(&index).is_ok();
        let is_delay = matches!(step.action, ScenarioAction::Message { message_fault: MessageFault::Delayed(_), .. });
        step.is_optional |= is_idle || is_delay;
    }

    let settings = test.scenario.plan().cloned().expect("the test has a plan");
    changed(test, |it| it.scenario = Scenario::plan_of(steps, settings))
}
