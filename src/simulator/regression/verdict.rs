//! Combines the runs of a regression test into its result.

use std::fmt;

use gossip_gloomers_checker::check::Verdict;

use super::saved::RegressionTest;
use crate::judge::{FailureKind, RunVerdict};

/// The number of runs that must pass, if a test has that many. The others may be unknown, because with some seeds a
/// step misses its message. The repetitions are chosen so that more than ten runs are expected to reach the bug.
const MIN_PASSED: u32 = 7;
/// At least one in this many runs must pass, too.
const MAX_RUNS_PER_PASS: u32 = 10;

/// The result of a regression test, which is that of the run that decided it.
#[derive(Debug, Clone)]
pub struct RegressionResult<T> {
    pub run_verdict: RunVerdict,
    pub seed: u64,
    /// The caller's data of that run.
    pub data: T,
    /// The number of runs that were performed.
    pub runs: u32,
    /// The number of those runs that passed.
    pub passed: u32,
}

impl RegressionTest {
    /// Combines the verdicts of the [runs](Self::runs), in their order, and takes no further verdict after a failure.
    /// Returns `None` if the verdicts end before the result is known.
    ///
    /// A failed or broken repetition decides at once. Otherwise the first pass stands for the test if enough
    /// repetitions passed, and the first unknown one if not.
    pub fn decide<T>(&self, verdicts: impl IntoIterator<Item = (RunVerdict, T)>) -> Option<RegressionResult<T>> {
        let mut results = (0..).zip(verdicts).map(|(index, (verdict, data))| self.result_of_run(index, verdict, data));
        let mut passed = 0;
        let mut first_passed = None;
        let mut first_unknown = None;
        for _ in 0..self.repetitions {
            let result = results.next()?;
            match result.run_verdict {
                RunVerdict::Failed(_) | RunVerdict::Unknown { is_broken: true, .. } => {
                    return Some(RegressionResult { passed, ..result });
                }
                RunVerdict::Unknown { .. } => {
                    first_unknown.get_or_insert(result);
                }
                RunVerdict::Passed { .. } => {
                    passed += 1;
                    first_passed.get_or_insert(result);
                }
            }
        }

        // The remaining runs rotate the nodes. They can fail the test, but do not count towards a pass.
        for _ in 0..self.rotations() {
            let result = results.next()?;
            if fails_in_rotation(&result.run_verdict) {
                return Some(RegressionResult { passed, ..result });
            }
        }

        // Every repetition passed or was unknown, so too few passes imply an unknown one.
        let deciding = if passed >= self.needed_passes() { first_passed } else { first_unknown };
        Some(RegressionResult { runs: self.repetitions, passed, ..deciding.expect("a test has at least one run") })
    }

    /// Returns the result of a test that ends with the run at `index`. The caller fills in the number of passes.
    fn result_of_run<T>(&self, index: u32, run_verdict: RunVerdict, data: T) -> RegressionResult<T> {
        RegressionResult { run_verdict, seed: self.seed_of(index), data, runs: index + 1, passed: 0 }
    }

    fn needed_passes(&self) -> u32 {
        MIN_PASSED.clamp(self.repetitions / MAX_RUNS_PER_PASS, self.repetitions)
    }
}

/// Returns whether the verdict of a rotation fails the test. A mere lack of success does not, because a node may refuse
/// the part of another, and the plan's steps may miss their messages then.
fn fails_in_rotation(verdict: &RunVerdict) -> bool {
    verdict.failure().is_some_and(|failure| !failure.kinds.iter().all(FailureKind::is_lack_of_success))
}

impl<T> RegressionResult<T> {
    pub const fn verdict(&self) -> Verdict {
        match self.run_verdict {
            RunVerdict::Passed { .. } => Verdict::True,
            RunVerdict::Failed(_) => Verdict::False,
            RunVerdict::Unknown { .. } => Verdict::Unknown,
        }
    }

    /// Returns the result as one word.
    pub const fn word(&self) -> &'static str {
        match self.run_verdict {
            RunVerdict::Passed { .. } => "passed",
            RunVerdict::Failed(_) => "failed",
            RunVerdict::Unknown { .. } => "unknown",
        }
    }
}

/// Formats the details that follow the [word](Self::word).
impl<T> fmt::Display for RegressionResult<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { seed, runs, passed, .. } = *self;
        match &self.run_verdict {
            RunVerdict::Passed { .. } if runs == 1 => {
                f.write_str("only 1 run, which may miss a bug that depends on the seed")
            }
            RunVerdict::Passed { .. } if runs == passed => write!(f, "{runs} runs"),
            RunVerdict::Passed { .. } => write!(f, "{runs} runs, {} of them unknown", runs - passed),
            RunVerdict::Failed(failure) => write!(f, "seed {seed}: {failure}"),
            RunVerdict::Unknown { reason, .. } => write!(f, "seed {seed}: {reason}"),
        }?;
        if matches!(self.run_verdict, RunVerdict::Passed { has_idle_partition: true }) {
            write!(f, "; the plan's partition dropped no message in seed {seed}, so check the fix with a swarm too")?;
        }
        Ok(())
    }
}
