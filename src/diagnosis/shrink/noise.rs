//! Shrinks a failure that needs faults and depends on its seed, as one with several elections does. One message less
//! shifts every later random draw, so a large removal or another seed almost always loses such a failure.

use gossip_gloomers_runtime::time::Duration;
use gossip_gloomers_simulator::network::jitter::Jitter;
use gossip_gloomers_simulator::network::{Delivery, Shape};
use gossip_gloomers_simulator::runner::TestConfig;

use super::edits::{Class, SMALL, retain};
use super::passes::CUTS;
use super::search::{Search, Searched};

/// The size of a quiet test. Tests of 3 s had too few elections.
const QUIET_NODES: usize = 3;
const QUIET_LENGTH: Duration = Duration::from_secs(8);
const QUIET_RATE: f64 = 10.0;

/// The number of seeds with which a quiet test is tried, and their distance from the seed of the failed test.
const QUIET_SEEDS: u64 = 80;
const SEED_OFFSET: u64 = 1_000;

/// The number of failures of quiet tests from which the smallest is chosen.
const QUIET_FAILURES: usize = 3;

/// The work that such a failure may spend in addition to the budget of the search: about half a minute.
const EXTRA_WORK: u64 = 30_000_000;

/// The classes of steps in the order in which they are swept, each with the number that is removed at a time.
const SWEEPS: [(Class, usize); 4] =
    [(Class::Operation, 8), (Class::Operation, 3), (Class::Fault, 1), (Class::Operation, 1)];

/// Returns a short test with the nemesis of `test`, but without its random latency, loss and jitter. The nemesis still
/// reacts to the elections, which the faults of a plan do not.
pub(super) fn quiet_test(test: &TestConfig, min_nodes: usize) -> Option<TestConfig> {
    let count = test.nodes.len().min(QUIET_NODES.max(min_nodes));
    let mut quiet = TestConfig { nodes: test.nodes[..count].to_vec(), ..test.clone() };
    if test.guarantees().is_bound_to_node {
        quiet.concurrency = test.concurrency.div_ceil(test.nodes.len()) * count;
    }
    (quiet.rate, quiet.time_limit) = (test.rate.min(QUIET_RATE), test.time_limit.min(test.warm_up + QUIET_LENGTH));
    (quiet.loss, quiet.duplication, quiet.latency.shape, quiet.delivery) = (0.0, 0.0, Shape::Constant, Delivery::Free);
    (quiet.jitter, quiet.has_instant_logs, quiet.processors, quiet.limits) = (Jitter::None, false, 1, None);
    (!test.nemesis.is_empty() && test.scenario.is_empty()).then_some(quiet)
}

impl Search<'_> {
    /// Returns whether the best plan is still long, and has faults.
    pub(super) fn may_be_noisy(&self) -> bool {
        self.operations() > SMALL && Class::Fault.count(&self.best.plan) > 0 && !self.rules.is_flood
    }

    /// Looks for the failure in a quiet test, keeps the smaller plan, and sweeps it.
    pub(super) fn reduce_noise(&mut self) -> Searched {
        self.trials.add_work(EXTRA_WORK);
        (self.seeds, self.max_parts) = (1, usize::MAX);
        let mut smallest = self.best.clone();
        let result = self.counted("quiet test", |search| {
            let Some(quiet) = search.quiet.clone() else { return Ok(()) };
            let with_seed =
                |offset| TestConfig { seed: quiet.seed.wrapping_add(SEED_OFFSET + offset), ..quiet.clone() };
            for _ in 0..QUIET_FAILURES {
                // The seeds that have already been run are skipped.
                if smallest.operations.len() <= SMALL || !search.restart_from((0..QUIET_SEEDS).map(with_seed))? {
                    break;
                }
                search.alternatives.push((quiet.clone(), search.best.work));
                let cut = CUTS.iter().try_for_each(|pass| (pass.run)(search).map(drop));
                if search.best.complexity < smallest.complexity {
                    smallest = search.best.clone();
                }
                cut?;
            }
            Ok(())
        });
        self.best = smallest;
        result?;
        self.alternatives.push((self.best.config.clone(), self.best.work));
        self.counted("sweep", |search| SWEEPS.into_iter().try_for_each(|(class, size)| search.sweep(class, size)))
    }

    /// Tries to remove each run of `size` steps once, starting with the last, whose removal changes the least.
    fn sweep(&mut self, class: Class, size: usize) -> Searched {
        let mut end = class.count(&self.best.plan);
        while end > 0 {
            let removed = end.saturating_sub(size)..end;
            self.attempt([retain(&self.best.plan, class, |index| !removed.contains(&index))])?;
            end = removed.start.min(class.count(&self.best.plan));
        }
        Ok(())
    }
}
