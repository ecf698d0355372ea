//! The limits of a search among the variants of a test: a number of runs, and a budget of estimated CPU time ("work").
//!
//! Work is counted, not measured, so a search ends at the same point on an idle and on a busy machine. One unit is
//! roughly a microsecond on an idle machine.
//!
//! Starting the programs has an allowance of its own. Its cost depends on wrapper scripts, version managers and search
//! paths, none of which matter to the failure, so it must not take runs away from the search. Only a search that is
//! both long and slow to start is ended for that reason.

use std::ops::RangeInclusive;

use gossip_gloomers_simulator::runner::TestConfig;

/// The default limit on the number of runs in the search for a cause.
pub const MAX_RUNS: usize = 200;

/// The work that the search for a cause may spend after the programs have started: from about ten seconds to a minute
/// and a half.
const WORK: RangeInclusive<u64> = 12_000_000..=90_000_000;

/// Within that range, the search may spend this many times the work of the failed test, so that a server that is
/// expensive to run can lose its needless faults too.
const WHOLE_RUNS: u64 = 20;

/// The work of the search after a confirmed flood. Each run is expensive, and the failed one already shows the loop.
const FLOOD_WORK: u64 = 3_000_000;

/// The work that the search for a cause may spend on starting programs, once it has had [`MIN_RUNS`]: about a minute.
const MAX_STARTUP_WORK: u64 = 60_000_000;

/// The number of runs that the search for a cause gets however slowly the programs start. This is enough to narrow a
/// few partitions down to one message.
const MIN_RUNS: usize = 40;

/// A test, and the work that one run of it is expected to take.
#[derive(Debug, Clone)]
pub struct CostedTest {
    pub config: TestConfig,
    pub work: u64,
}

/// The work of one or several runs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Cost {
    /// The work after the programs have started, including the checkers' work.
    pub work: u64,
    /// The work of starting and restarting the programs.
    pub startup_work: u64,
}

/// The work that a search may spend.
#[derive(Debug, Clone, Copy)]
pub struct Budget {
    /// The maximum total [`Cost::work`]. A run that exceeds it is stopped.
    pub work: u64,
    /// The total [`Cost::startup_work`] at which no further run begins.
    pub startup_work: u64,
    /// The number of runs that begin even if `startup_work` is used up.
    pub min_runs: usize,
}

/// The limits of a search.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// The maximum number of runs.
    pub runs: usize,
    /// The work that those runs may spend.
    pub budget: Budget,
    /// The number of variants that run at the same time.
    pub threads: usize,
}

/// The reason why a search ended before it had finished.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EarlyStop {
    /// The caller canceled the search.
    Canceled,
    /// The search ran in real time, where it tries only its first guesses.
    RealTime,
    /// The search reached [`Limits::runs`].
    Runs,
    /// The search used up [`Budget::work`].
    Work,
    /// The search used up [`Budget::startup_work`].
    StartupWork,
}

impl Limits {
    /// Returns the limits of a search for a cause with at most `runs` runs. Above [`MAX_RUNS`], the budget grows in
    /// proportion, so that a single option lifts every limit. `test_work` is the work of the failed test.
    pub fn for_cause(runs: usize, threads: usize, test_work: u64) -> Self {
        Self::with_work(runs, threads, test_work.saturating_mul(WHOLE_RUNS).clamp(*WORK.start(), *WORK.end()))
    }

    /// Like [`Self::for_cause`], for a test with a confirmed flood.
    pub fn for_flood(runs: usize, threads: usize) -> Self {
        Self::with_work(runs, threads, FLOOD_WORK)
    }

    /// Returns the limits of a search with a budget of `work`. Above `MAX_RUNS` runs, the budget grows in proportion.
    fn with_work(runs: usize, threads: usize, work: u64) -> Self {
        let funded_runs = runs.max(MAX_RUNS);
        let scale = |base_work: u64| (base_work / MAX_RUNS as u64).saturating_mul(funded_runs as u64);
        let budget = Budget {
            work: scale(work),
            startup_work: scale(MAX_STARTUP_WORK),
            min_runs: funded_runs.saturating_mul(MIN_RUNS) / MAX_RUNS,
        };
        Self { runs, budget, threads }
    }

    /// Returns a number of runs for which [`Self::for_cause`] at least doubles every limit.
    pub fn doubled_runs(&self) -> usize {
        self.runs.max(MAX_RUNS).saturating_mul(2)
    }

    /// Returns the largest share of any limit that one run of this cost uses, in parts of `whole`.
    pub fn share(&self, cost: Cost, whole: u64) -> u64 {
        let share = |used: u64, limit: u64| used.saturating_mul(whole) / limit.max(1);
        let Budget { work, startup_work, min_runs } = self.budget;

        let run_share = share(1, self.runs as u64);
        let work_share = share(cost.work, work);
        // The limit on startup work applies only after `min_runs`, so the smaller of those two shares counts.
        let startup_share = share(cost.startup_work, startup_work).min(share(1, min_runs as u64));
        run_share.max(work_share).max(startup_share)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::trials::{SearchAborted, Trial, Trials, Unfinished};
    use gossip_gloomers_simulator::runner::TestConfig;

    const MAX_WORK: u64 = *WORK.start();

    /// Returns the number of runs after which an endless search ends, and why, if each run has this cost.
    fn end_of_search(limits: Limits, work: u64, startup_work: u64) -> (usize, EarlyStop) {
        let try_variant = |_: &TestConfig, max_work| {
            let result = (Trial::<()>::Valid, Cost { work, startup_work });
            if work > max_work { Err(Unfinished::OverBudget) } else { Ok(result) }
        };
        let variant = |seed| TestConfig { seed, ..TestConfig::default() };
        let mut trials = Trials::new(&try_variant, limits);
        assert_eq!(trials.first_failing((0..500).map(variant)), Err(SearchAborted));
        (trials.runs, trials.early_stop.expect("the search was aborted"))
    }

    #[test]
    fn a_slow_start_takes_nothing_from_the_work_budget() {
        for startup_work in [0, MAX_WORK, u64::MAX] {
            assert_eq!(
                end_of_search(Limits::for_cause(MAX_RUNS, 1, 0), MAX_WORK / 30, startup_work),
                (30, EarlyStop::Work)
            );
        }
    }

    #[test]
    fn each_limit_ends_a_search_and_doubles_with_the_number_of_runs() {
        let limits = Limits::for_cause(MAX_RUNS, 1, 0);
        for (work, startup_work, runs, reason) in [
            (1, 1, MAX_RUNS, EarlyStop::Runs),
            (MAX_WORK / 10, 1, 10, EarlyStop::Work),
            (1, MAX_STARTUP_WORK / 100, 100, EarlyStop::StartupWork),
            (1, u64::MAX, MIN_RUNS, EarlyStop::StartupWork),
        ] {
            assert_eq!(end_of_search(limits, work, startup_work), (runs, reason));
            let doubled = Limits::for_cause(limits.doubled_runs(), 1, 0);
            assert_eq!(end_of_search(doubled, work, startup_work), (2 * runs, reason));
            assert_eq!(limits.share(Cost { work, startup_work }, 1_000), 1_000 / runs as u64);
        }
    }

    #[test]
    fn an_expensive_test_gets_the_work_of_twenty_runs_up_to_a_limit() {
        let runs = |work| end_of_search(Limits::for_cause(MAX_RUNS, 1, work), work, 0).0;
        assert_eq!([MAX_WORK / 4, WORK.end() / 5].map(runs), [20, 5]);
    }

    #[test]
    fn the_search_after_a_flood_has_a_small_budget_that_grows_with_the_runs() {
        let runs = |limit| end_of_search(Limits::for_flood(limit, 1), FLOOD_WORK / 3, 0).0;
        assert_eq!([MAX_RUNS, 2 * MAX_RUNS].map(runs), [3, 6]);
    }

    #[test]
    fn fewer_runs_do_not_lower_the_budget() {
        assert_eq!(end_of_search(Limits::for_cause(5, 1, 0), MAX_WORK / 5, u64::MAX), (5, EarlyStop::Runs));
    }
}
