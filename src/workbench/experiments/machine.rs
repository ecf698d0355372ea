//! Determines which faults of the simulated machines a failure needs: jitter, thread switches or power loss.

use super::{Cause, CauseSearch, MAX_WORK, without_faults};
use crate::runner::TestConfig;
use crate::shrink::{MachineFault, SEEDS};

/// The work budget for these experiments. It is separate, because a race often exhausts the budget of the main search.
const MAX_MACHINE_WORK: u64 = MAX_WORK / 2;

impl CauseSearch<'_> {
    /// Adds the machine faults without which the failure does not occur to a minimal cause.
    ///
    /// Leaving one out changes the whole schedule, so a single test may pass by chance. A fault therefore counts as
    /// needed only if the `original` test does not fail without it either, for several seeds.
    pub(super) fn add_machine_faults(&mut self, cause: &mut Cause, original: &TestConfig) {
        let whole = if cause.needs.is_empty() { without_faults(original) } else { original.clone() };
        let with_seed = |more| TestConfig { seed: whole.seed.wrapping_add(more), ..whole.clone() };
        let mut tests: Vec<_> = std::iter::once(cause.config.clone()).chain((0..SEEDS).map(with_seed)).collect();
        self.trials.renew_budget(MAX_MACHINE_WORK);
        // Jitter comes last, because the other faults may have no effect without it.
        for fault in MachineFault::ALL.into_iter().rev() {
            let mut without = tests.clone();
            without.iter_mut().for_each(|test| fault.remove_from(test));
            if without == tests {
                continue;
            }
            self.trials.others_are_valid = true;
            // The minimal test runs alone, because it usually fails and the other tests take much longer.
            let result = self.trials.first_failing(&without[..1]);
            match if result == Ok(None) { self.trials.first_failing(&without) } else { result } {
                Ok(Some(_)) => tests = without,
                Ok(None) => {
                    cause.machine_faults.push(fault);
                    cause.others_are_valid &= self.trials.others_are_valid;
                }
                Err(_) => {
                    (cause.are_machine_faults_known, cause.is_cut_short) = (false, true);
                    break;
                }
            }
        }
        cause.runs = self.trials.runs;
    }
}
