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

/// Returns the candidate regression tests for a minimal plan. Those that replace lost messages with a partition come
/// first, because they depend least on the program's message types.
pub(super) fn of_plan(minimal: &TestConfig) -> Vec<TestConfig> {
    let forms = with_partition(minimal).into_iter().chain([minimal.clone()]);
    // `with_margin` prolongs the faults, which may hide the failure, so each plan is also offered without it.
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

/// Returns a copy of the test that can still run after the user has changed the program. Preemption steps are removed,
/// because they name code addresses. Each other step is marked as optional if it is allowed to have no effect.
fn portable(test: &TestConfig) -> TestConfig {
    let convert = |step: &ScenarioStep| {
        let is_optional = match &step.action {
            // Without such steps, the seed chooses where threads are preempted.
            ScenarioAction::Preempt { .. } => return None,
            // A step for a message between nodes is required. Otherwise, renaming the message type would silently
            // disable the step and hide the bug. Services, whose indices follow those of the nodes, have fixed message
            // types, so their steps may stay optional.
            ScenarioAction::Message { link, .. } => {
                let involves_service = link.from.max(link.to) >= test.nodes.len();
                step.is_optional && involves_service
            }
            // These faults apply to any program, but a repaired program may send nothing for them to drop.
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

/// Replaces the steps that drop single messages between nodes with one partition of the same links, so that the plan
/// does not depend on their message types. Returns `None` if the plan has no such step or already has a partition.
fn with_partition(plan: &TestConfig) -> Option<TestConfig> {
    let nodes = &plan.nodes;
    let (lost, others): (Vec<_>, Vec<_>) =
        plan.scenario.steps().iter().cloned().partition(|step| lossy_link(step, nodes).is_some());
    // Starting a second partition would end the existing one.
    if others.iter().any(|step| step.action.fault().is_some_and(Fault::cuts)) {
        return None;
    }
    let partition = partition_covering(&lost, nodes)?;
    Some(with_steps(plan, partition.into_iter().chain(others)))
}

/// Returns the steps that cut the links of the `lost` messages at the first loss, and heal them `FAULT_MARGIN` after
/// the last. Returns `None` if no message is lost.
fn partition_covering(lost: &[ScenarioStep], nodes: &[String]) -> Option<[ScenarioStep; 2]> {
    let start = lost.first()?.at;
    let end = lost.last()?.at + FAULT_MARGIN;

    let links: BTreeSet<_> = lost.iter().filter_map(|step| lossy_link(step, nodes)).collect();
    let link_list = Vec::from_iter(links).join(", ");
    let cut = ScenarioAction::parse(&format!("cut {link_list}"), nodes).ok()?;
    let heal = ScenarioAction::parse("heal", nodes).ok()?;
    Some([ScenarioStep::of(start, cut, nodes), ScenarioStep::of(end, heal, nodes)])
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
