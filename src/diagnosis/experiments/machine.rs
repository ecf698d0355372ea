//! Determines which faults of the simulated machines a failure needs: jitter, thread switches or power loss.

use gossip_gloomers_simulator::runner::TestConfig;

use super::{Cause, CauseSearch, without_faults};
use crate::shrink::{MachineFault, SEEDS};

/// Leaving out one fault gets half as much work as the main search for the minimal test, and then a quarter for the
/// original test. These budgets are separate from that of the main search, which a race often exhausts.
const WORK_DIVISORS: [u64; 2] = [2, 4];

impl CauseSearch<'_> {
    /// Adds the machine faults without which the failure does not occur to a minimal cause.
    ///
    /// Leaving one out changes the whole schedule, so a single test may pass by chance. A fault therefore counts as
    /// needed only if the `original` test does not fail without it either, for as many seeds as the budget allows.
    pub(super) fn add_machine_faults(&mut self, cause: &mut Cause, original: &TestConfig) {
        let whole = if cause.needs.is_empty() { without_faults(original) } else { original.clone() };
        let with_seed = |more| TestConfig { seed: whole.seed.wrapping_add(more), ..whole.clone() };
        let mut tests: Vec<_> = std::iter::once(cause.config.clone()).chain((0..SEEDS).map(with_seed)).collect();
        // Jitter comes last, because the other faults may have no effect without it.
        for fault in MachineFault::ALL.into_iter().rev() {
            let mut without = tests.clone();
            for test in &mut without {
                fault.remove_from(test);
            }
            if without == tests {
                continue;
            }
            self.trials.others_are_valid = true;
            self.trials.renew_budget(WORK_DIVISORS[0]);
            let Ok(minimal) = self.trials.first_failing(&without[..1]) else {
                (cause.are_machine_faults_known, cause.early_stop) = (false, self.trials.early_stop);
                break;
            };
            let is_valid_without = self.trials.others_are_valid;
            self.trials.renew_budget(WORK_DIVISORS[1]);
            if minimal.is_some() || matches!(self.trials.first_failing(&without), Ok(Some(_))) {
                tests = without;
            } else {
                cause.machine_faults.push(fault);
                cause.others_are_valid &= is_valid_without;
            }
        }
        cause.runs = self.trials.runs;
    }
}
