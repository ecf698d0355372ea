//! Lets the faults of a plan outlast its operations.

use gossip_gloomers_runtime::time::Duration;
use gossip_gloomers_simulator::nemesis::Family;
use gossip_gloomers_simulator::runner::TestConfig;
use gossip_gloomers_simulator::scenario::{Scenario, ScenarioAction, ScenarioStep};

/// How long a fault outlasts the last operation that meets it, and a partition the messages that it replaces. A program
/// that starts to send on a timer then still meets the fault. The margin covers two hops at the usual intervals of
/// gossip, and it leaves a node that retries enough time to reply before its client gives up.
pub(crate) const FAULT_MARGIN: Duration = Duration::from_secs(2);

/// A fault that has begun and has not ended yet.
struct LastingFault {
    family: Family,
    /// The time until which the fault must last, once an operation has met it.
    earliest_end: Option<Duration>,
}

/// The faults that need a margin and are active at some point of a plan. There is at most one of each family.
#[derive(Default)]
struct LastingFaults {
    active: Vec<LastingFault>,
}

impl LastingFaults {
    /// Returns the earliest time for an action that ends or replaces a fault which an operation has met.
    fn earliest_time_for(&self, action: &ScenarioAction) -> Option<Duration> {
        let family = action.fault()?.family();
        self.active.iter().find(|it| it.family == family)?.earliest_end
    }

    /// Returns the earliest time at which all active faults may end, if an operation has met any of them.
    fn earliest_end_of_all(&self) -> Option<Duration> {
        self.active.iter().filter_map(|fault| fault.earliest_end).max()
    }

    /// Updates the active faults for an action at time `at`. A fault action ends the active fault of the same family,
    /// and may start a new one. An operation requires all active faults to last for another `FAULT_MARGIN`.
    fn apply(&mut self, action: &ScenarioAction, at: Duration) {
        if let Some(fault) = action.fault() {
            let family = fault.family();
            self.active.retain(|it| it.family != family);
            let needs_margin = family.is_of_links() || matches!(family, Family::Kill | Family::Pause);
            if needs_margin && action.begins(fault) {
                self.active.push(LastingFault { family, earliest_end: None });
            }
        } else if action.is_operation() {
            for fault in &mut self.active {
                fault.earliest_end = Some(at + FAULT_MARGIN);
            }
        }
    }
}

/// Returns the plan in which each fault lasts for [`FAULT_MARGIN`] after the last operation that starts during it.
/// A step that would end a fault sooner is delayed, and all later steps with it.
pub(crate) fn with_margin(plan: &TestConfig) -> TestConfig {
    let mut steps = Vec::new();
    let mut delay = Duration::ZERO;
    let mut faults = LastingFaults::default();
    for step in plan.scenario.steps() {
        if let Some(earliest) = faults.earliest_time_for(&step.action) {
            delay = delay.max(earliest.saturating_sub(step.at));
        }
        let at = step.at + delay;
        faults.apply(&step.action, at);
        steps.push(ScenarioStep { at, until: step.until.map(|until| until + delay), ..step.clone() });
    }

    // The remaining faults end with the last timed step, so a final wait prolongs them.
    let last_timed = steps.iter().filter(|step| step.action.is_timed()).map(|step| step.at).max();
    if let Some(end) = faults.earliest_end_of_all()
        && last_timed.is_none_or(|at| at < end)
    {
        steps.push(ScenarioStep::of(end, ScenarioAction::Wait, &plan.nodes));
    }
    with_steps(plan, steps.into_iter())
}

/// Returns the test with other steps, and without the limits of a challenge, which apply only to the original.
pub(crate) fn with_steps(test: &TestConfig, steps: impl Iterator<Item = ScenarioStep>) -> TestConfig {
    let scenario = match test.scenario.plan() {
        Some(settings) => Scenario::plan_of(steps, settings.clone()),
        None => Scenario::of(steps),
    };
    TestConfig { scenario, limits: None, ..test.clone() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fault_outlasts_its_last_operation() {
        let nodes = TestConfig::numbered_nodes(3);
        let times = |steps: &[&str]| {
            let step = |(text, ms): (&&str, u64)| {
                let text = text.replace("write", r#"invoke n0 {"type":"broadcast","message":1}"#);
                ScenarioStep::of(Duration::from_millis(ms), ScenarioAction::parse(&text, &nodes).expect(&text), &nodes)
            };
            let scenario = Scenario::of(steps.iter().zip((100..).step_by(100)).map(step));
            let plan = with_margin(&TestConfig { scenario, nodes: nodes.clone(), ..TestConfig::default() });
            plan.scenario.steps().iter().map(|step| step.at.as_millis()).collect::<Vec<_>>()
        };
        assert_eq!(times(&["cut n0 | n1", "write"]), [100, 200, 2200]);
        assert_eq!(times(&["kill n1", "write", "start n1", "write"]), [100, 200, 2200, 2300]);
        assert_eq!(times(&["write", "kill n0", "start n0"]), [100, 200, 300]);
    }
}
