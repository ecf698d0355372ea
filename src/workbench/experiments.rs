//! Which faults a failure needs, found by running the test again without some of them.
//!
//! In virtual time a test can be repeated with one thing changed. A failed one is run again without any fault, then
//! with fewer and fewer: first whole faults (a partition, a kill, all random losses), then single messages in the place
//! of those faults that drop or repeat them. What is left is a smallest set: with it the test fails, and without any
//! one of its members it is valid. It is a scenario, so anybody can repeat the last experiment.
//!
//! A test that needs no fault is tried with fewer operations and nodes instead, the fewest first, and then with
//! other latencies.

mod course;
mod delays;
mod minimize;
mod sequels;
mod things;

use crate::runner::{Outcome, TestConfig};
use crate::scenario::Scenario;
use crate::shrink::{Scope, shrink};
use crate::trials::{Limits, Over, Trials, TryVariant};
pub use course::{Course, Deed};
pub use delays::NeededLatency;
use gossip_gloomers_runtime::time::Duration;
use minimize::{Smallest, smallest};
pub use things::Thing;
use things::{Incident, single_messages, suspected, whole_faults};

/// The counted work that the experiments on one failure may do: about ten seconds on an idle machine. A limit in real
/// time would make the cause depend on the machine's load.
pub const MAX_WORK: u64 = 12_000_000;

/// How many there are at most, unless another number is asked for.
pub const MAX_RUNS: usize = 200;

/// More single messages than this explain less than the partition that dropped them.
const MAX_MESSAGES: usize = 3;

/// With more single messages than this, it pays to look for a shorter test first.
const MANY: usize = 32;

/// By how many places a message is looked for whose number another one has changed.
const SHIFTS: [i32; 4] = [-1, 1, -2, 2];

/// More single messages than this are not told apart: it would take too long.
const MOST_TOLD_APART: usize = 2_000;

/// What a failure needs.
#[derive(Debug, Clone, PartialEq)]
pub struct Cause {
    /// By time. Nothing if the test fails without any fault, or if [nothing is known](Self::is_known).
    pub needs: Vec<Thing>,
    /// Whether the test does not fail like this without any one of them; if there are none, whether any test without
    /// faults was seen to fail.
    pub is_smallest: bool,
    /// Whether every test that did not fail like this was valid.
    pub else_valid: bool,
    /// The test with these alone, which fails.
    pub config: TestConfig,
    /// What happened in it.
    pub course: Course,
    /// What it needs of the latency; only if no fault is needed.
    pub latency: Option<NeededLatency>,
    /// How that test differs from the one that was asked for, beside its faults and its end.
    pub differs: Difference,
    /// Whether the work or the runs were used up before all had been tried.
    pub is_cut_short: bool,
    /// How often the test was run.
    pub runs: usize,
}

/// How the test that shows a cause differs from the one that failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Difference {
    /// In nothing that its cause names.
    None,
    /// A message that it needs is sent at another time, or is of another type.
    Messages,
    /// It has fewer operations.
    Operations,
}

impl Cause {
    /// Whether any experiment failed before the search was cut short.
    #[must_use]
    pub const fn is_known(&self) -> bool {
        self.is_smallest || !self.needs.is_empty()
    }
}

/// Finds what a failed test needs in order to fail, within the limits. The `suspects` are numbers of messages; those
/// that did not arrive are tried first. `None` if the test does not fail again when the same happens at the same times.
pub fn find(
    config: &TestConfig,
    outcome: &Outcome,
    suspects: &[u64],
    try_variant: &TryVariant<'_, Course>,
    limits: Limits,
) -> Option<Cause> {
    let mut search = Search::new(config, try_variant, limits);
    let incidents = Incident::all(&outcome.journal);
    let faults = whole_faults(config, outcome, &incidents);
    if faults.is_empty() {
        return Some(search.smallest_test(Course::of(outcome, config)));
    }
    let suspects = suspected(suspects, outcome, &incidents, &config.nodes);
    let mut sets = vec![Vec::new(), suspects, faults];
    sets.dedup();
    let Ok(place) = search.first_failing(&sets) else { return Some(search.cause(&[], false)) };
    let place = place?;
    if place == 0 {
        return Some(search.smallest_test(search.course(&[])));
    }
    let mut found = search.fewest_messages(sets.swap_remove(place));
    // What a fault did to messages, message by message.
    if found.is_complete && found.things.iter().any(Thing::is_several) {
        let messages = single_messages(&found.things, &search.course(&found.things).incidents, &config.nodes);
        if messages.len() <= MOST_TOLD_APART
            && let Ok(Some(_)) = search.first_failing(std::slice::from_ref(&messages))
        {
            let whole = search.base.time_limit;
            let messages = search.of_the_beginning(messages);
            let single = search.fewest_messages(messages);
            let before: usize = found.things.iter().map(Thing::count).sum();
            if single.is_complete && single.things.len() <= before.max(MAX_MESSAGES) {
                found = single;
            } else {
                search.base.time_limit = whole;
            }
        }
    }
    if found.is_complete {
        search.shorten(&found.things);
    }
    Some(search.cause(&found.things, found.is_complete))
}

/// The test without any fault; requests of its scenario are no faults.
fn without_faults(config: &TestConfig) -> TestConfig {
    let requests = config.scenario.steps().iter().filter(|step| !things::is_fault(step)).cloned();
    let scenario = Scenario::of(requests);
    TestConfig { nemesis: Vec::new(), loss: 0.0, duplication: 0.0, scenario, ..config.clone() }
}

struct Search<'a> {
    base: TestConfig,
    trials: Trials<'a, Course>,
}

impl<'a> Search<'a> {
    fn new(config: &TestConfig, try_variant: &'a TryVariant<'a, Course>, limits: Limits) -> Self {
        Self { base: without_faults(config), trials: Trials::new(try_variant, limits) }
    }

    /// The test in which exactly these things go wrong.
    fn with(&self, things: &[Thing]) -> TestConfig {
        let steps = things.iter().flat_map(|thing| thing.steps.iter().cloned());
        let scenario = Scenario::of(self.base.scenario.steps().iter().cloned().chain(steps));
        TestConfig { scenario, ..self.base.clone() }
    }

    /// The place of the first of these sets with which the test fails; an error if that is not known.
    fn first_failing(&mut self, sets: &[Vec<Thing>]) -> Result<Option<usize>, Over> {
        let tests: Vec<_> = sets.iter().map(|set| self.with(set)).collect();
        self.trials.first_failing(&tests)
    }

    fn minimize(&mut self, things: Vec<Thing>) -> Smallest<Thing> {
        smallest(things, &mut |sets| self.first_failing(sets))
    }

    /// Goes on with an eighth, a quarter or half of the test, if that needs some of these things, and returns them:
    /// they are fewer, and each experiment is shorter.
    fn of_the_beginning(&mut self, things: Vec<Thing>) -> Vec<Thing> {
        let whole = self.base.time_limit;
        if things.len() <= MANY || !self.base.scenario.steps().is_empty() {
            return things;
        }
        for limit in [8, 4, 2].map(|parts| Duration::from_secs(whole.as_secs().div_ceil(parts))) {
            let is_within = |thing: &&Thing| thing.steps.iter().all(|step| step.at < limit);
            let mut sets = [Vec::new(), things.iter().filter(is_within).cloned().collect()];
            self.base.time_limit = limit;
            let else_valid = self.trials.others_are_valid;
            if limit < whole && self.first_failing(&sets) == Ok(Some(1)) {
                return std::mem::take(&mut sets[1]);
            }
            self.trials.others_are_valid = else_valid;
        }
        self.base.time_limit = whole;
        things
    }

    /// As [`Self::minimize`]. One message may be needed only since it changes the numbers of others, which are then
    /// enough without it, by other numbers.
    fn fewest_messages(&mut self, things: Vec<Thing>) -> Smallest<Thing> {
        let found = self.minimize(things);
        let count = found.things.len();
        if !found.is_complete || !(2..=MAX_MESSAGES).contains(&count) {
            return found;
        }
        let without = |(by, out): (i32, usize)| {
            let others = found.things.iter().enumerate().filter(|(place, _)| *place != out);
            others.map(|(_, thing)| thing.shifted(by, &self.base.nodes)).collect::<Option<Vec<_>>>()
        };
        let choices = SHIFTS.into_iter().flat_map(|by| (0..count).map(move |out| (by, out)));
        let (mut sets, else_valid): (Vec<_>, _) = (choices.filter_map(without).collect(), self.trials.others_are_valid);
        let place = self.first_failing(&sets);
        self.trials.others_are_valid = else_valid;
        if let Ok(Some(place)) = place { self.fewest_messages(sets.swap_remove(place)) } else { found }
    }

    /// Ends the test sooner, if it then fails in the same way.
    fn shorten(&mut self, things: &[Thing]) {
        let steps = things.iter().flat_map(|thing| &thing.steps).chain(self.base.scenario.steps());
        let last = steps.map(|step| step.at).max().unwrap_or_default();
        let limits = [1, 2, 4, 8].map(|more| Duration::from_secs(last.as_secs() + more));
        let limits: Vec<_> = limits.into_iter().filter(|limit| *limit < self.base.time_limit).collect();
        let tests: Vec<_> = limits.iter().map(|limit| TestConfig { time_limit: *limit, ..self.with(things) }).collect();
        let Ok(Some(place)) = self.trials.first_failing(&tests) else { return };
        let without_one = |place: usize| [&things[..place], &things[place + 1..]].concat();
        let smaller: Vec<_> = (0..things.len()).map(without_one).collect();
        let whole = std::mem::replace(&mut self.base.time_limit, limits[place]);
        if self.first_failing(&smaller) != Ok(None) {
            self.base.time_limit = whole;
        }
    }

    /// The smallest test that fails without any fault, and what it needs of the latency; `whole` is the course of
    /// the whole one.
    fn smallest_test(&mut self, whole: Course) -> Cause {
        self.trials.assume_failure(self.base.clone(), whole);
        let whole = self.base.clone();
        // A smaller test would end before the scenario's requests are due.
        if whole.scenario.steps().is_empty() {
            self.base = shrink(whole.clone(), Scope::Size, &mut self.trials).config;
        }
        let differs = if self.base == whole { Difference::None } else { Difference::Operations };
        let (latency, late) = self.needed_latency(&whole, &self.course(&[]).delays);
        Cause { latency, differs, ..self.cause(&late, true) }
    }

    /// What happened in the test with these things, which has failed.
    fn course(&self, things: &[Thing]) -> Course {
        self.trials.failure_of(&self.with(things)).cloned().unwrap_or_default()
    }

    fn cause(&self, things: &[Thing], is_smallest: bool) -> Cause {
        let (config, course) = (self.with(things), self.course(things));
        let happened = [&course.incidents[..], &course.delays].concat();
        let told = |thing: &Thing| thing.as_in(&happened, &config.nodes).unwrap_or_else(|| thing.clone());
        let mut needs: Vec<_> = things.iter().map(told).collect();
        let is_retold = things.iter().zip(&needs).any(|(thing, need)| thing.at != need.at || thing.kind != need.kind);
        let differs = if is_retold { Difference::Messages } else { Difference::None };
        needs.sort_by_key(|need| need.at);
        let Trials { runs, others_are_valid: else_valid, is_cut_short, .. } = self.trials;
        Cause { needs, is_smallest, else_valid, config, course, latency: None, differs, is_cut_short, runs }
    }
}

#[cfg(test)]
mod tests;
