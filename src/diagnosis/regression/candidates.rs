//! The tests that may serve as the regression test of a failure. None of them depends on one build of the program.

use std::collections::BTreeSet;

use gossip_gloomers_runtime::time::Duration;
use gossip_gloomers_simulator::nemesis::Fault;
use gossip_gloomers_simulator::network::{Link, MessageFault};
use gossip_gloomers_simulator::runner::TestConfig;
use gossip_gloomers_simulator::scenario::{ScenarioAction, ScenarioStep};

use crate::limits::CostedTest;
use crate::margin::{FAULT_MARGIN, with_margin, with_steps};

/// The number of operations in the shortened form of a long test.
const SHORT_TEST_OPERATIONS: f64 = 200.0;

/// Returns the forms of a minimal plan, starting with the one that knows least about the program.
pub(super) fn of_plan(minimal: &TestConfig) -> Vec<TestConfig> {
    let forms = with_partition(minimal).into_iter().chain([minimal.clone()]);
    // The margin changes the timing, so the failure may need the plan without it.
    let mut plans: Vec<_> = forms.flat_map(|plan| [with_margin(&plan), plan]).map(|plan| portable(&plan)).collect();
    plans.dedup();
    plans
}

/// Returns the whole failed test as a candidate, preceded by a shorter form if it is long and has no nemesis or steps.
/// `work` is the work of its run.
///
/// Unlike a plan, such a test has other operations and faults with each seed. It can therefore find a bug that needs
/// many attempts, or a fault aimed at the leader.
pub(super) fn of_whole_test(original: &TestConfig, work: u64) -> Vec<CostedTest> {
    // Outside a plan, a required step that matches no message goes unnoticed, so the test could pass by mistake.
    if original.scenario.plan().is_none() && needs_message(original) {
        return Vec::new();
    }

    let whole = CostedTest { config: portable(original), work };
    let operations = original.rate * original.time_limit.as_secs_f64();
    let is_long = operations > 2.0 * SHORT_TEST_OPERATIONS;
    if is_long && original.nemesis.is_empty() && original.scenario.is_empty() {
        vec![shortened(&whole), whole]
    } else {
        vec![whole]
    }
}

/// Returns the test with just enough whole milliseconds for [`SHORT_TEST_OPERATIONS`].
fn shortened(CostedTest { config, work }: &CostedTest) -> CostedTest {
    const MS_PER_SECOND: f64 = 1e3;

    let length_ms = (SHORT_TEST_OPERATIONS * MS_PER_SECOND / config.rate).ceil();
    let time_limit = Duration::from_secs_f64(length_ms / MS_PER_SECOND);
    let times_shorter = u64::try_from(config.time_limit.as_nanos() / time_limit.as_nanos()).unwrap_or(u64::MAX);
    CostedTest { config: TestConfig { time_limit, ..config.clone() }, work: work / times_shorter.max(1) }
}

/// Returns whether a fixed program may not pass the test. A whole test can find other bugs, and a step for a message
/// has no effect if the fix no longer sends that message.
pub(super) fn has_drawback(test: &TestConfig) -> bool {
    test.scenario.plan().is_none() || needs_message(test)
}

/// Returns whether the test has a required step for a single message.
pub(super) fn needs_message(test: &TestConfig) -> bool {
    test.scenario.steps().iter().any(|it| matches!(it.action, ScenarioAction::Message { .. }) && !it.is_optional)
}

/// Returns the test with steps that suit a changed program: removes preemptions, which name addresses, and decides
/// which steps may stay without effect.
fn portable(test: &TestConfig) -> TestConfig {
    let convert = |step: &ScenarioStep| {
        let is_optional = match &step.action {
            // Without such steps, the seed chooses where threads are preempted.
            ScenarioAction::Preempt { .. } => return None,
            // A step between nodes becomes required, or renaming its message would let the bug pass. The messages of
            // services, which are numbered after the nodes, cannot be renamed.
            ScenarioAction::Message { link, .. } => {
                let involves_service = link.from.max(link.to) >= test.nodes.len();
                step.is_optional && involves_service
            }
            // Any program is exposed to these faults, although a fixed one may have no message for a partition to drop.
            ScenarioAction::Fault(_) | ScenarioAction::Loss(_) => true,
            ScenarioAction::Aimed(_)
            | ScenarioAction::Send { .. }
            | ScenarioAction::Invoke { .. }
            | ScenarioAction::Turn { .. }
            | ScenarioAction::Wait => step.is_optional,
        };
        Some(ScenarioStep { is_optional, ..step.clone() })
    };
    with_steps(test, test.scenario.steps().iter().filter_map(convert))
}

/// Replaces the lost messages between nodes by a partition of their links, which needs no names of messages.
fn with_partition(plan: &TestConfig) -> Option<TestConfig> {
    let nodes = &plan.nodes;
    let (lost, others): (Vec<_>, Vec<_>) =
        plan.scenario.steps().iter().cloned().partition(|step| lossy_link(step, nodes).is_some());
    // A partition would replace the plan's own.
    if others.iter().any(|step| step.action.fault().is_some_and(Fault::cuts)) {
        return None;
    }
    let start = lost.first()?.at;
    let end = lost.last()?.at + FAULT_MARGIN;

    let links: BTreeSet<_> = lost.iter().filter_map(|step| lossy_link(step, nodes)).collect();
    let cut = ScenarioAction::parse(&format!("cut {}", Vec::from_iter(links).join(", ")), nodes).ok()?;
    let heal = ScenarioAction::parse("heal", nodes).ok()?;
    let partition = [ScenarioStep::of(start, cut, nodes), ScenarioStep::of(end, heal, nodes)];
    Some(with_steps(plan, partition.into_iter().chain(others)))
}

/// If a step loses a message between nodes, returns its link, such as `n0 > n1`.
fn lossy_link(step: &ScenarioStep, nodes: &[String]) -> Option<String> {
    let ScenarioAction::Message { link: Link { from, to }, message_fault: MessageFault::Dropped, .. } = step.action
    else {
        return None;
    };
    Some(format!("{} > {}", nodes.get(from)?, nodes.get(to)?))
}

#[cfg(test)]
mod tests {
    use gossip_gloomers_simulator::scenario::Scenario;

    use super::*;

    /// Returns the steps of each candidate for a plan. A question mark stands for an optional step.
    fn candidates(steps: &[&str]) -> Vec<String> {
        let nodes = TestConfig::numbered_nodes(3);
        let step = |text: &&str| {
            let action = ScenarioAction::parse(text.trim_end_matches('?'), &nodes).expect("a valid step");
            ScenarioStep { is_optional: text.ends_with('?'), ..ScenarioStep::of(Duration::ZERO, action, &nodes) }
        };
        let plan = TestConfig { scenario: Scenario::of(steps.iter().map(step)), nodes, ..TestConfig::default() };
        let text = |step: &ScenarioStep| step.text.clone() + if step.is_optional { "?" } else { "" };
        of_plan(&plan).iter().map(|it| it.scenario.steps().iter().map(text).collect::<Vec<_>>().join("; ")).collect()
    }

    #[test]
    fn lost_messages_between_nodes_are_first_tried_as_a_partition() {
        assert_eq!(
            candidates(&["wait", "lose n1 > n0 news"]),
            ["cut n1 > n0?; wait; heal?", "wait; lose n1 > n0 news"]
        );
        assert_eq!(candidates(&["lose n1 > lin-kv cas"]).len(), 1);
        assert_eq!(candidates(&["cut n0 | n2", "lose n1 > n0 news"]).len(), 1);
    }

    #[test]
    fn no_candidate_has_an_address_or_passes_because_a_message_was_renamed() {
        let steps =
            ["preempt n0 4a3f21:48894c2408488b44 for 3ms", "delay n0 > n1 a by 1s?", "delay n0 > lin-kv cas by 1s?"];
        assert_eq!(candidates(&steps), ["delay n0 > n1 a by 1s; delay n0 > lin-kv cas by 1s?"]);
    }

    #[test]
    fn a_long_test_without_faults_is_first_tried_in_a_short_form() {
        let long = TestConfig { rate: 1000.0, time_limit: Duration::from_secs(20), ..TestConfig::default() };
        let forms: Vec<_> =
            of_whole_test(&long, 500).iter().map(|it| (it.config.time_limit.as_millis(), it.work)).collect();
        assert_eq!(forms, [(200, 5), (20_000, 500)]);
    }
}
