//! Finds the minimal cause of a failure by rerunning the test with fewer faults.
//!
//! In virtual time, a test can be replayed with a single change; each such rerun is called an experiment. A failed test
//! is first rerun without any faults, then with smaller and smaller subsets of its faults. The search removes whole
//! faults first (a partition, a kill, all random message loss), and then replaces each fault that drops or duplicates
//! messages with one fault per affected message. The result is a minimal set: the test fails with it, but not if any
//! one member is removed. The set is stored as a scenario, so anyone can replay the last experiment.
//!
//! If the test fails without any faults, the search instead tries fewer operations and nodes, starting with the fewest,
//! and then different latencies. In both cases, it finally leaves out jitter, thread switches and power loss.

mod consequences;
mod delays;
mod faults;
mod machine;
mod minimize;
mod trace;

use crate::limits::{EarlyStop, Limits};
use crate::shrink::{MachineFault, Scope, shrink};
use crate::trials::{SearchAborted, Trials, TryVariant};
pub use delays::NeededLatency;
pub use faults::InjectedFault;
use faults::{Incident, single_messages, suspected, whole_faults};
use gossip_gloomers_runtime::time::Duration;
use gossip_gloomers_simulator::runner::{Outcome, TestConfig};
use gossip_gloomers_simulator::scenario::Scenario;
use minimize::{Minimized, ddmin};
pub use trace::{OperationSummary, Trace};

/// The maximum number of individual messages to report in place of the partition that dropped them. A longer list
/// explains less than the partition does.
const MAX_MESSAGES: usize = 3;

/// With more candidate messages than this, it pays to shorten the test before minimizing them.
const SHORTENING_THRESHOLD: usize = 32;

/// The offsets to try when removing one message fault may have shifted the sequence numbers of the others.
const SHIFTS: [i32; 4] = [-1, 1, -2, 2];

/// The maximum number of messages to minimize individually. More would take too long.
const MAX_CANDIDATE_MESSAGES: usize = 2_000;

/// The conditions that a failure depends on.
#[derive(Debug, Clone, PartialEq)]
pub struct Cause {
    /// The required faults, in time order. Empty if the test fails without faults, or if the cause is not
    /// [known](Self::is_known).
    pub needs: Vec<InjectedFault>,
    /// The faults of the simulated machines that are required too.
    pub machine_faults: Vec<MachineFault>,
    /// Whether every machine fault of the test was left out in an experiment.
    pub are_machine_faults_known: bool,
    /// Whether removing any one fault makes this failure disappear. If there are no faults, whether a test without
    /// faults was seen to fail.
    pub is_minimal: bool,
    /// Whether every variant that did not reproduce the failure was valid.
    pub others_are_valid: bool,
    /// The failing test with only the required faults.
    pub config: TestConfig,
    /// The trace of the test in `config`.
    pub trace: Trace,
    /// How the failure depends on latency. Only determined if the test fails without faults.
    pub latency: Option<NeededLatency>,
    /// How the test in `config` differs from the original, apart from its faults and its time limit.
    pub deviation: Deviation,
    /// The reason why the search ended before it had finished, if it did.
    pub early_stop: Option<EarlyStop>,
    /// A limit on the number of experiments with which the search would go on for at least twice as long.
    pub doubled_runs: usize,
    /// The number of experiments that were run.
    pub runs: usize,
}

/// How the test that demonstrates a cause differs from the original failed test.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Deviation {
    /// There is no difference that affects the description of the cause.
    None,
    /// A message that a required fault affects is sent at a different time, or has a different type.
    Messages,
    /// The test has fewer operations.
    Operations,
}

impl Cause {
    /// Returns whether the test is known to fail without any fault.
    #[must_use]
    pub const fn needs_no_fault(&self) -> bool {
        self.needs.is_empty() && self.machine_faults.is_empty() && self.are_machine_faults_known
    }

    /// Returns whether any experiment reproduced the failure before the search ended.
    #[must_use]
    pub const fn is_known(&self) -> bool {
        self.is_minimal || !self.needs.is_empty()
    }
}

/// Searches for the minimal cause of a failed test, within `limits`.
///
/// `suspects` are message IDs; faults that affected those messages are tried first. Returns `None` if the failure does
/// not reproduce when the same faults are replayed at the same times.
pub fn find(
    config: &TestConfig,
    outcome: &Outcome,
    suspects: &[u64],
    try_variant: &TryVariant<'_, Trace>,
    limits: Limits,
) -> Option<Cause> {
    let mut search = CauseSearch::new(config, try_variant, limits);
    let mut cause = fewest_faults(&mut search, config, outcome, suspects)?;
    if cause.is_minimal {
        search.add_machine_faults(&mut cause, config);
    }
    Some(cause)
}

/// Searches for the fewest injected faults that reproduce the failure, or for the smallest test if it needs none.
fn fewest_faults(
    search: &mut CauseSearch<'_>,
    config: &TestConfig,
    outcome: &Outcome,
    suspects: &[u64],
) -> Option<Cause> {
    let incidents = Incident::all(&outcome.journal);
    let all = whole_faults(config, outcome, &incidents);
    if all.is_empty() {
        return Some(search.minimal_test(Trace::of(outcome, config)));
    }
    let suspects = suspected(suspects, outcome, &incidents, &config.nodes);
    let mut sets = vec![Vec::new(), suspects, all];
    sets.dedup();
    let Ok(index) = search.first_failing(&sets) else { return Some(search.cause(&[], false)) };
    let index = index?;
    if index == 0 {
        return Some(search.minimal_test(search.trace(&[])));
    }
    let mut found = search.fewest_messages(sets.swap_remove(index));
    // Narrow each fault down to the individual messages that it affected.
    if found.is_complete && found.elements.iter().any(InjectedFault::affects_several_messages) {
        let messages = single_messages(&found.elements, &search.trace(&found.elements).incidents, &config.nodes);
        if messages.len() <= MAX_CANDIDATE_MESSAGES
            && let Ok(Some(_)) = search.first_failing(std::slice::from_ref(&messages))
        {
            let whole = search.base.time_limit;
            let messages = search.restrict_to_prefix(messages);
            let single = search.fewest_messages(messages);
            let before: usize = found.elements.iter().map(InjectedFault::count).sum();
            if single.is_complete && single.elements.len() <= before.max(MAX_MESSAGES) {
                found = single;
            } else {
                search.base.time_limit = whole;
            }
        }
    }
    if found.is_complete {
        search.shorten(&found.elements);
    }
    Some(search.cause(&found.elements, found.is_complete))
}

/// Returns the test without any faults. Client requests in its scenario are kept.
fn without_faults(config: &TestConfig) -> TestConfig {
    let requests = config.scenario.steps().iter().filter(|step| !faults::is_fault(step)).cloned();
    let scenario = Scenario::of(requests);
    TestConfig { nemesis: Vec::new(), warm_up: Duration::ZERO, loss: 0.0, duplication: 0.0, scenario, ..config.clone() }
}

/// The state of the search for a cause. `base` is the test without faults, which the search may shorten or shrink.
struct CauseSearch<'a> {
    base: TestConfig,
    trials: Trials<'a, Trace>,
}

impl<'a> CauseSearch<'a> {
    fn new(config: &TestConfig, try_variant: &'a TryVariant<'a, Trace>, limits: Limits) -> Self {
        Self { base: without_faults(config), trials: Trials::new(try_variant, limits) }
    }

    /// Returns the test with exactly these faults.
    fn with(&self, faults: &[InjectedFault]) -> TestConfig {
        let steps = faults.iter().flat_map(|fault| fault.steps.iter().cloned());
        let scenario = Scenario::of(self.base.scenario.steps().iter().cloned().chain(steps));
        TestConfig { scenario, ..self.base.clone() }
    }

    /// Returns the index of the first set of faults that reproduces the failure, or an error if the search ended first.
    fn first_failing(&mut self, sets: &[Vec<InjectedFault>]) -> Result<Option<usize>, SearchAborted> {
        let tests: Vec<_> = sets.iter().map(|set| self.with(set)).collect();
        self.trials.first_failing(&tests)
    }

    fn minimize(&mut self, faults: Vec<InjectedFault>) -> Minimized<InjectedFault> {
        ddmin(faults, &mut |sets| self.first_failing(sets))
    }

    /// Shortens the test to an eighth, a quarter or half of its length, if the shorter test still fails with the faults
    /// that fall within it, but not without them. Returns the remaining faults. This leaves fewer candidates and makes
    /// each experiment faster.
    fn restrict_to_prefix(&mut self, faults: Vec<InjectedFault>) -> Vec<InjectedFault> {
        let whole = self.base.time_limit;
        if faults.len() <= SHORTENING_THRESHOLD || !self.base.scenario.steps().is_empty() {
            return faults;
        }
        for limit in [8, 4, 2].map(|parts| Duration::from_secs(whole.as_secs().div_ceil(parts))) {
            let is_within = |fault: &&InjectedFault| fault.steps.iter().all(|step| step.at < limit);
            let mut sets = [Vec::new(), faults.iter().filter(is_within).cloned().collect()];
            self.base.time_limit = limit;
            let others_are_valid = self.trials.others_are_valid;
            if limit < whole && self.first_failing(&sets) == Ok(Some(1)) {
                return std::mem::take(&mut sets[1]);
            }
            self.trials.others_are_valid = others_are_valid;
        }
        self.base.time_limit = whole;
        faults
    }

    /// Like [`Self::minimize`], but also removes a message fault that only matters because it shifts the sequence
    /// numbers of other messages. The remaining faults then reproduce the failure with adjusted sequence numbers.
    fn fewest_messages(&mut self, faults: Vec<InjectedFault>) -> Minimized<InjectedFault> {
        let found = self.minimize(faults);
        let count = found.elements.len();
        if !found.is_complete || !(2..=MAX_MESSAGES).contains(&count) {
            return found;
        }
        let without = |(by, out): (i32, usize)| {
            let others = found.elements.iter().enumerate().filter(|(index, _)| *index != out);
            others.map(|(_, fault)| fault.shifted(by, &self.base.nodes)).collect::<Option<Vec<_>>>()
        };
        let choices = SHIFTS.into_iter().flat_map(|by| (0..count).map(move |out| (by, out)));
        let (mut sets, others_are_valid): (Vec<_>, _) =
            (choices.filter_map(without).collect(), self.trials.others_are_valid);
        let index = self.first_failing(&sets);
        self.trials.others_are_valid = others_are_valid;
        if let Ok(Some(index)) = index { self.fewest_messages(sets.swap_remove(index)) } else { found }
    }

    /// Lowers the time limit, provided that the test still fails in the same way and still needs every fault.
    fn shorten(&mut self, faults: &[InjectedFault]) {
        let steps = faults.iter().flat_map(|fault| &fault.steps).chain(self.base.scenario.steps());
        let last = steps.map(|step| step.at).max().unwrap_or_default();
        let limits = [1, 2, 4, 8].map(|more| Duration::from_secs(last.as_secs() + more));
        let limits: Vec<_> = limits.into_iter().filter(|limit| *limit < self.base.time_limit).collect();
        let tests: Vec<_> = limits.iter().map(|limit| TestConfig { time_limit: *limit, ..self.with(faults) }).collect();
        let Ok(Some(index)) = self.trials.first_failing(&tests) else { return };
        let without_one = |index: usize| [&faults[..index], &faults[index + 1..]].concat();
        let smaller: Vec<_> = (0..faults.len()).map(without_one).collect();
        let whole = std::mem::replace(&mut self.base.time_limit, limits[index]);
        if self.first_failing(&smaller) != Ok(None) {
            self.base.time_limit = whole;
        }
    }

    /// Finds the minimal test that fails without faults, and how its failure depends on latency. `whole` is the trace
    /// of the full-size test.
    fn minimal_test(&mut self, whole: Trace) -> Cause {
        self.trials.assume_failure(self.base.clone(), whole);
        let whole = self.base.clone();
        // A smaller test would end before the scenario's requests are due.
        if whole.scenario.steps().is_empty() {
            self.base = shrink(whole.clone(), Scope::Size, &mut self.trials).config;
        }
        let deviation = if self.base == whole { Deviation::None } else { Deviation::Operations };
        let (latency, late) = self.needed_latency(&whole, &self.trace(&[]).delays);
        Cause { latency, deviation, ..self.cause(&late, true) }
    }

    /// Returns the trace of the failed experiment that had these faults.
    fn trace(&self, faults: &[InjectedFault]) -> Trace {
        self.trials.failure_of(&self.with(faults)).cloned().unwrap_or_default()
    }

    fn cause(&self, faults: &[InjectedFault], is_minimal: bool) -> Cause {
        let (config, trace) = (self.with(faults), self.trace(faults));
        let observed = [&trace.incidents[..], &trace.delays].concat();
        let as_observed =
            |fault: &InjectedFault| fault.as_observed(&observed, &config.nodes).unwrap_or_else(|| fault.clone());
        let mut needs: Vec<_> = faults.iter().map(as_observed).collect();
        let has_changed = faults.iter().zip(&needs).any(|(fault, need)| fault.at != need.at || fault.kind != need.kind);
        let deviation = if has_changed { Deviation::Messages } else { Deviation::None };
        needs.sort_by_key(|need| need.at);
        let Trials { runs, others_are_valid, early_stop, limits, .. } = self.trials;
        Cause {
            needs,
            machine_faults: Vec::new(),
            are_machine_faults_known: is_minimal,
            is_minimal,
            others_are_valid,
            config,
            trace,
            latency: None,
            deviation,
            early_stop,
            doubled_runs: limits.doubled_runs(),
            runs,
        }
    }
}

#[cfg(test)]
mod tests;
