//! Edits that replace the seed's decisions by steps of the plan, so that a race fails with every seed.

use gossip_gloomers_runtime::time::Duration;
use gossip_gloomers_simulator::network::jitter::Jitter;
use gossip_gloomers_simulator::network::{DeliveryMode, Link, MessageFault};
use gossip_gloomers_simulator::runner::TestConfig;
use gossip_gloomers_simulator::scenario::{MessageChoice, ScenarioAction, ScenarioStep};

use super::edits::{OperationFacts, SMALL, changed, operations, with_steps, without_faults};
use super::{hosts, times};

/// The maximum number of suspensions that are tried as steps.
const MAX_SWITCHES: usize = 48;

/// The time between racing operations once a delay decides their order. It is well below the usual timeouts.
const SPACING: Duration = Duration::from_millis(10);

/// The maximum number of operations that overtake a delayed message.
const MAX_OVERTAKING: u32 = 2;

/// Returns the test without jitter, which makes `--instant-logs` redundant.
pub(super) fn steady(test: &TestConfig) -> TestConfig {
    changed(test, |test| (test.jitter, test.has_instant_logs) = (Jitter::None, false))
}

/// Returns the test on one processor, where no thread is preempted.
pub(super) fn with_one_processor(test: &TestConfig) -> TestConfig {
    let steps = test.scenario.steps().iter().filter(|step| !matches!(step.action, ScenarioAction::Preempt { .. }));
    TestConfig { processors: 1, ..with_steps(test, steps.cloned()) }
}

/// Returns variants without jitter, most of them with simultaneous operations, and then one with the least jitter.
pub(super) fn with_less_jitter(test: &TestConfig, facts: &[OperationFacts]) -> Vec<TestConfig> {
    let mut variants = vec![test.clone(), times::with_overlaps_aligned(test, facts)];
    if facts.len() <= SMALL {
        let together = [0, facts.len().saturating_sub(2)].map(|from| times::at_one_instant(test, from));
        variants.extend([hosts::with_own_clients(&together[0]), without_faults(&together[0])]);
        variants.extend(together);
    }
    variants.iter().map(steady).chain([changed(test, |test| test.jitter = Jitter::Quiet)]).collect()
}

/// Returns variants without jitter in which one of the `messages` is so late that the next operations overtake it. In
/// the last two variants, a constant latency makes the operations overlap instead.
pub(super) fn with_pinned_order(test: &TestConfig, messages: &[(Link, MessageChoice)]) -> Vec<TestConfig> {
    let test = steady(&hosts::with_own_clients(test));
    // With held delivery, nothing can overtake the message that a receiver is waiting for.
    let spaced =
        TestConfig { delivery: test.delivery.replaced_by(DeliveryMode::Free), ..times::evenly_spaced(&test, SPACING) };
    let start = operations(&spaced).next().map_or(Duration::ZERO, |step| step.at);
    let mut variants = Vec::new();
    for overtaking in (1..=MAX_OVERTAKING).take(test.scenario.operations().max(2) - 1) {
        let latency = Duration::from_millis(test.latency.mean_ms) + SPACING * overtaking + SPACING / 2;
        variants.extend(messages.iter().cloned().map(|(link, choice)| {
            let delay = ScenarioAction::Message { link, choice, message_fault: MessageFault::Delayed(latency) };
            changed(&spaced, |it| it.scenario.add(ScenarioStep::of(start, delay, &test.nodes)))
        }));
    }
    if !messages.is_empty() {
        let slower = changed(&test, |test| test.latency.mean_ms += 1);
        variants.extend([times::at_one_instant(&slower, 0), slower]);
    }
    variants
}

/// Returns variants in which steps replace random preemption. Each step is due with the latest operation, and suspends
/// the first thread that reaches its instruction.
pub(super) fn with_listed_switches(test: &TestConfig, switches: &[ScenarioStep]) -> Vec<TestConfig> {
    let last = operations(test).last().map_or(Duration::MAX, |step| step.at + Duration::from_secs(1));
    let switches: Vec<_> = switches.iter().filter(|step| step.at <= last).cloned().collect();
    let switches = &switches[switches.len().saturating_sub(MAX_SWITCHES)..];
    let with = |test: &TestConfig, switches: &[ScenarioStep]| {
        let due = |step: &ScenarioStep| {
            let at = operations(test).map(|it| it.at).take_while(|at| *at <= step.at).last().unwrap_or_default();
            ScenarioStep { at, ..step.clone() }
        };
        with_steps(test, switches.iter().map(due).chain(test.scenario.steps().iter().cloned()))
    };
    let mut variants = vec![with(test, switches)];
    if test.scenario.operations() <= 2 * SMALL {
        let together = steady(&hosts::with_own_clients(&times::at_one_instant(test, 0)));
        variants.extend(switches.iter().rev().take(SMALL).map(|one| with(&together, std::slice::from_ref(one))));
    }
    variants
}
