//! Which faults a failure needs, found by running the test again without some of them.
//!
//! In virtual time a test can be repeated with one thing changed. A failed one is run again without any fault, then
//! with fewer and fewer: first whole faults (a partition, a kill, all random losses), then single messages in the place
//! of those faults that drop or repeat them. What is left is a smallest set: with it the test fails, and without any
//! one of its members it is valid. It is a scenario, so anybody can repeat the last experiment.
//!
//! A test that needs no fault is tried with fewer operations and nodes instead, the fewest first.

mod course;
mod minimise;
mod smaller;
mod things;

use crate::scenario::Scenario;
use crate::test::{Outcome, TestConfig};
use crate::workers::{IsCancelled, parallel_map};
pub use course::{Course, Deed};
use gossip_gloomers_runtime::time::Duration;
use minimise::{Over, Smallest, smallest};
pub use things::Thing;
use things::{Incident, single_messages, suspected, whole_faults};

/// How long experiments may take, unless they are told otherwise.
pub const MOST_TIME: Duration = Duration::from_secs(10);

/// How many there are at most, unless another number is asked for.
pub const MOST_RUNS: usize = 200;

/// More single messages than this explain less than the partition that dropped them.
const MOST_MESSAGES: usize = 3;

/// More single messages than this are not told apart: it would take too long.
const MOST_TOLD_APART: usize = 2_000;

/// How a repeated test ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Trial {
    /// It is valid.
    Valid,
    /// It failed as the first one did.
    Fails(Course),
    /// It failed in another way, or could not be decided.
    Otherwise,
}

/// Runs a test; `None` if it was not run to its end.
pub type Run<'a> = dyn Fn(&TestConfig) -> Option<Trial> + Sync + 'a;

/// What a failure needs.
#[derive(Debug, Clone, PartialEq)]
pub struct Cause {
    /// By time. Nothing if the test fails without any fault, or if [nothing is known](Self::is_known).
    pub needs: Vec<Thing>,
    /// Whether the test does not fail like this without any one of them.
    pub is_smallest: bool,
    /// Whether every test that did not fail like this was valid.
    pub else_valid: bool,
    /// The test with these alone, which fails.
    pub config: TestConfig,
    /// What happened in it.
    pub course: Course,
    /// A latency with which it does not fail like this, and its own, in milliseconds; only if no fault is needed.
    pub latency_ms: Option<[u64; 2]>,
    /// Whether the time or the runs were used up before all had been tried.
    pub is_cut_short: bool,
    /// How often the test was run.
    pub runs: usize,
}

impl Cause {
    /// Whether any experiment failed before the search was cut short.
    #[must_use]
    pub const fn is_known(&self) -> bool {
        self.is_smallest || !self.needs.is_empty()
    }
}

/// Finds what a failed test needs in order to fail, with at most so many runs on this many threads, and until
/// `is_over`. Of the `suspects`, which are numbers of messages, those that did not arrive are tried first. `None` if
/// it does not fail again when the same happens at the same times, or without any fault in a smaller test.
pub fn find(
    config: &TestConfig,
    outcome: &Outcome,
    suspects: &[u64],
    run: &Run<'_>,
    (most_runs, threads): (usize, usize),
    is_over: &IsCancelled<'_>,
) -> Option<Cause> {
    let mut search = Search::new(config, run, (most_runs, threads), is_over);
    let incidents = Incident::all(&outcome.journal);
    let faults = whole_faults(config, outcome, &incidents);
    if faults.is_empty() {
        return search.smallest_test();
    }
    let suspects = suspected(suspects, outcome, &incidents, &config.nodes);
    let mut sets = vec![Vec::new(), suspects, faults];
    sets.dedup();
    let Ok(place) = search.first_failing(&sets) else { return Some(search.cause(&[], false)) };
    let place = place?;
    if place == 0 {
        return search.smallest_test().or_else(|| Some(search.cause(&[], true)));
    }
    let mut found = search.minimise(sets.swap_remove(place));
    // What a fault did to messages, message by message.
    if found.is_complete && found.things.iter().any(Thing::is_several) {
        let messages = single_messages(&found.things, &search.course(&found.things).incidents, &config.nodes);
        if messages.len() <= MOST_TOLD_APART
            && let Ok(Some(_)) = search.first_failing(std::slice::from_ref(&messages))
        {
            let single = search.minimise(messages);
            let before: usize = found.things.iter().map(Thing::count).sum();
            if single.is_complete && single.things.len() <= before.max(MOST_MESSAGES) {
                found = single;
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
    run: &'a Run<'a>,
    runs: usize,
    most_runs: usize,
    threads: usize,
    else_valid: bool,
    /// The tests that failed.
    failed: Vec<(TestConfig, Course)>,
    /// Whether an experiment was wanted, and there was no time for it.
    is_cut_short: bool,
    is_over: &'a IsCancelled<'a>,
}

impl<'a> Search<'a> {
    fn new(
        config: &TestConfig,
        run: &'a Run<'a>,
        (most_runs, threads): (usize, usize),
        is_over: &'a IsCancelled<'a>,
    ) -> Self {
        let base = without_faults(config);
        Self {
            base,
            run,
            runs: 0,
            most_runs,
            threads,
            else_valid: true,
            failed: Vec::new(),
            is_cut_short: false,
            is_over,
        }
    }

    /// The test in which exactly these things go wrong.
    fn with(&self, things: &[Thing]) -> TestConfig {
        let steps = things.iter().flat_map(|thing| thing.steps.iter().cloned());
        let scenario = Scenario::of(self.base.scenario.steps().iter().cloned().chain(steps));
        TestConfig { scenario, ..self.base.clone() }
    }

    fn is_over(&self) -> bool {
        self.runs >= self.most_runs || (self.is_over)()
    }

    /// The place of the first of these sets with which the test fails; an error if that is not known.
    fn first_failing(&mut self, sets: &[Vec<Thing>]) -> Result<Option<usize>, Over> {
        let tests: Vec<_> = sets.iter().map(|set| self.with(set)).collect();
        self.first(&tests)
    }

    /// The place of the first of these tests that fails.
    fn first(&mut self, tests: &[TestConfig]) -> Result<Option<usize>, Over> {
        let mut done = 0;
        while done < tests.len() {
            if self.is_over() {
                self.is_cut_short = true;
                return Err(Over);
            }
            let count = self.threads.min(self.most_runs - self.runs).min(tests.len() - done);
            self.runs += count;
            let trials = parallel_map(count, tests[done..done + count].iter(), &|| false, self.run);
            self.else_valid &= !trials.contains(&Trial::Otherwise);
            let is_complete = trials.len() == count;
            for (place, trial) in (done..).zip(trials) {
                if let Trial::Fails(course) = trial {
                    self.failed.push((tests[place].clone(), course));
                    return Ok(Some(place));
                }
            }
            if !is_complete {
                self.is_cut_short = true;
                return Err(Over);
            }
            done += count;
        }
        Ok(None)
    }

    fn minimise(&mut self, things: Vec<Thing>) -> Smallest<Thing> {
        smallest(things, &mut |sets| self.first_failing(sets))
    }

    /// Ends the test sooner, if it then fails in the same way.
    fn shorten(&mut self, things: &[Thing]) {
        let steps = things.iter().flat_map(|thing| &thing.steps).chain(self.base.scenario.steps());
        let last = steps.map(|step| step.at).max().unwrap_or_default();
        let limits = [1, 2, 4, 8].map(|more| Duration::from_secs(last.as_secs() + more));
        let limits: Vec<_> = limits.into_iter().filter(|limit| *limit < self.base.time_limit).collect();
        let tests: Vec<_> = limits.iter().map(|limit| TestConfig { time_limit: *limit, ..self.with(things) }).collect();
        let Ok(Some(place)) = self.first(&tests) else { return };
        let without_one = |place: usize| [&things[..place], &things[place + 1..]].concat();
        let smaller: Vec<_> = (0..things.len()).map(without_one).collect();
        let whole = std::mem::replace(&mut self.base.time_limit, limits[place]);
        if self.first_failing(&smaller) != Ok(None) {
            self.base.time_limit = whole;
        }
    }

    /// The smallest test that fails without any fault; `None` if no smaller one does.
    fn smallest_test(&mut self) -> Option<Cause> {
        let latency_ms = self.reduce().then(|| self.least_latency())?;
        Some(Cause { latency_ms, ..self.cause(&[], true) })
    }

    /// What happened in the test with these things, which has failed.
    fn course(&self, things: &[Thing]) -> Course {
        let config = self.with(things);
        self.failed.iter().rfind(|(test, _)| *test == config).map(|(_, course)| course.clone()).unwrap_or_default()
    }

    fn cause(&self, things: &[Thing], is_smallest: bool) -> Cause {
        let (config, course) = (self.with(things), self.course(things));
        let told = |thing: &Thing| thing.as_in(&course.incidents, &config.nodes).unwrap_or_else(|| thing.clone());
        let mut needs: Vec<_> = things.iter().map(told).collect();
        needs.sort_by_key(|need| need.at);
        let &Self { runs, else_valid, is_cut_short, .. } = self;
        Cause { needs, is_smallest, else_valid, config, course, latency_ms: None, is_cut_short, runs }
    }
}

#[cfg(test)]
mod tests;
