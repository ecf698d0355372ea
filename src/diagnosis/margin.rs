//! Lets the faults of a plan outlast its operations.

use gossip_gloomers_runtime::time::Duration;
use gossip_gloomers_simulator::nemesis::{Family, Fault};
use gossip_gloomers_simulator::runner::TestConfig;
use gossip_gloomers_simulator::scenario::{Scenario, ScenarioAction, ScenarioStep};

/// How long a fault outlasts the last operation that meets it, and a partition the messages that it replaces. A program
/// that starts to send on a timer then still meets the fault. The margin covers two hops at the usual intervals of
/// gossip, and it leaves a node that retries enough time to reply before its client gives up.
pub(crate) const FAULT_MARGIN: Duration = Duration::from_secs(2);

/// Returns the plan in which each fault lasts for [`FAULT_MARGIN`] after the last operation that starts during it.
pub(crate) fn with_margin(plan: &TestConfig) -> TestConfig {
    let (mut steps, mut shift) = (Vec::new(), Duration::ZERO);
    // For each family of faults that is active, the time of its last operation.
    let mut active: Vec<(Family, Option<Duration>)> = Vec::new();
    for step in plan.scenario.steps() {
        let family = step.action.fault().map(Fault::family);
        let own = active.iter().position(|(active, _)| Some(*active) == family);
        if let Some((_, Some(last))) = own.map(|index| active.remove(index)) {
            shift = shift.max((last + FAULT_MARGIN).saturating_sub(step.at));
        }
        let at = step.at + shift;
        if step.action.is_operation() {
            for (_, last) in &mut active {
                *last = Some(at);
            }
        }
        let begun = step.action.fault().filter(|fault| step.action.begins(*fault)).map(Fault::family);
        active.extend(
            begun.filter(|it| it.is_of_links() || matches!(it, Family::Kill | Family::Pause)).map(|it| (it, None)),
        );
        steps.push(ScenarioStep { at, until: step.until.map(|until| until + shift), ..step.clone() });
    }
    let end = active.iter().filter_map(|(_, last)| Some((*last)? + FAULT_MARGIN)).max();
    let end = end.filter(|end| steps.iter().all(|step| !step.action.is_timed() || step.at < *end));
    steps.extend(end.map(|end| ScenarioStep::of(end, ScenarioAction::Wait, &plan.nodes)));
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
