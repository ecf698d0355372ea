//! Edits that move the steps of a plan in time.

use std::collections::BTreeMap;

use gossip_gloomers_runtime::time::Duration;
use gossip_gloomers_simulator::runner::TestConfig;
use gossip_gloomers_simulator::scenario::ScenarioStep;

use super::edits::{OperationFacts, operations, with_steps};

/// The lengths to which idle time is cut. The longer one leaves time for a round of gossip.
const GAPS: [Duration; 2] = [SHORT_GAP, LONG_GAP];
const SHORT_GAP: Duration = Duration::from_millis(100);
const LONG_GAP: Duration = Duration::from_secs(1);

/// The units to which times are rounded.
const UNITS: [Duration; 3] = [Duration::from_millis(100), Duration::from_millis(10), Duration::from_millis(1)];

/// The old and the new time of a step.
#[derive(Clone, Copy, Default)]
struct StepMove {
    from: Duration,
    to: Duration,
}

/// Returns the test with each timed step moved to the time that `new_time` returns for it, in order. A step for a
/// single message moves with the latest timed step.
fn with_step_times(test: &TestConfig, mut new_time: impl FnMut(&ScenarioStep) -> Duration) -> TestConfig {
    let mut latest = StepMove::default();
    let mut steps = Vec::new();
    for step in test.scenario.steps() {
        if step.action.is_timed() {
            latest = StepMove { from: step.at, to: new_time(step) };
        }
        let shift = |at: Duration| (at + latest.to).saturating_sub(latest.from);
        steps.push(ScenarioStep { at: shift(step.at), until: step.until.map(shift), ..step.clone() });
    }
    with_steps(test, steps)
}

/// Returns the test with the time before its first step cut to `lead`, and each later gap changed by `new_gap`.
fn with_gaps(test: &TestConfig, lead: Duration, new_gap: impl Fn(Duration) -> Duration) -> TestConfig {
    let mut previous = None;
    with_step_times(test, |step| {
        let at = match previous {
            Some(StepMove { from, to }) => to + new_gap(step.at.saturating_sub(from)),
            None => step.at.min(lead),
        };
        previous = Some(StepMove { from: step.at, to: at });
        at
    })
}

/// Returns the test in which steps that follow each other closely are exactly `spacing` apart.
pub(super) fn evenly_spaced(test: &TestConfig, spacing: Duration) -> TestConfig {
    with_gaps(test, Duration::MAX, |gap| if gap < SHORT_GAP { spacing } else { gap })
}

/// Counts each gap before a timed step once for each of the [`GAPS`] that it exceeds. Unlike the length of the test,
/// this measure never grows when times are rounded.
pub(super) fn count_long_gaps(test: &TestConfig) -> usize {
    let mut count = 0;
    let mut previous = Duration::ZERO;
    for step in test.scenario.steps().iter().filter(|step| step.action.is_timed()) {
        let gap = step.at.saturating_sub(previous);
        count += GAPS.iter().filter(|limit| gap > **limit).count();
        previous = step.at;
    }
    count
}

/// Counts the time of each step once for each of the [`UNITS`] that it is not a multiple of.
pub(super) fn count_digits(test: &TestConfig) -> usize {
    let digits = |at: Duration| UNITS.iter().filter(|unit| !at.as_nanos().is_multiple_of(unit.as_nanos())).count();
    test.scenario.steps().iter().map(|step| digits(step.at)).sum()
}

/// Returns variants with less idle time, shortest first. The nodes may need the time before the first step to elect a
/// leader, so some variants keep it.
pub(super) fn with_less_idle_time(test: &TestConfig) -> [TestConfig; 5] {
    const UNCUT: Duration = Duration::MAX;
    [(SHORT_GAP, SHORT_GAP), (UNCUT, SHORT_GAP), (SHORT_GAP, LONG_GAP), (UNCUT, LONG_GAP), (SHORT_GAP, UNCUT)]
        .map(|(lead, max_gap)| with_gaps(test, lead, |gap| gap.min(max_gap)))
}

/// Returns the test that starts soon, and has no more idle time between its steps than a round of gossip needs.
pub(super) fn with_time_for_gossip(test: &TestConfig) -> TestConfig {
    with_gaps(test, SHORT_GAP, |gap| gap.min(LONG_GAP))
}

/// Returns variants with rounded times, roundest first.
pub(super) fn with_round_times(test: &TestConfig) -> [TestConfig; 3] {
    UNITS.map(|unit| with_step_times(test, |step| nearest_multiple(step.at, unit)))
}

fn nearest_multiple(time: Duration, unit: Duration) -> Duration {
    let raised = time + unit / 2;
    let excess_ns = u64::try_from(raised.as_nanos() % unit.as_nanos()).expect("the unit is below a second");
    raised.saturating_sub(Duration::from_nanos(excess_ns))
}

/// Returns the test in which each operation starts at the same instant as an earlier one that it overlapped. Without
/// jitter, operations take no time and overlap only in this way. `facts` has an entry for each operation.
pub(super) fn with_overlaps_aligned(test: &TestConfig, facts: &[OperationFacts]) -> TestConfig {
    let mut new_start_by_old = BTreeMap::new();
    // The span of the latest operation that keeps its own start.
    let mut anchor = Duration::ZERO..Duration::ZERO;
    for (step, operation) in operations(test).zip(facts) {
        if anchor.end <= step.at {
            anchor = step.at..operation.end;
        }
        new_start_by_old.insert(step.at, anchor.start);
    }

    with_step_times(test, |step| match new_start_by_old.get(&step.at) {
        Some(&new_start) if step.action.is_operation() => new_start,
        _ => step.at,
    })
}

/// Returns the test in which all operations start together with the first.
pub(super) fn all_at_once(test: &TestConfig) -> TestConfig {
    at_one_instant(test, 0)
}

/// Returns the test in which all operations from the one at index `from` start at the same instant.
pub(super) fn at_one_instant(test: &TestConfig, from: usize) -> TestConfig {
    let instant = operations(test).nth(from).map_or(Duration::MAX, |step| step.at);
    with_step_times(test, |step| if step.action.is_operation() { step.at.min(instant) } else { step.at })
}
