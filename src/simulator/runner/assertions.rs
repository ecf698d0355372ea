//! Adds the programs' assertions to the result of a test.

use gossip_gloomers_runtime::time::Time;

use super::{ClientFailure, Outcome, Remark, TestError};
use crate::cluster::OwnCluster;
use crate::cluster::assertions::Assertions;

/// Adds the assertions of a test that has ended. They include those that were made after the history was closed.
///
/// A test that could not start has no outcome, so its error names the first violation.
pub(super) fn add(result: Result<Outcome, TestError>, cluster: &mut dyn OwnCluster) -> Result<Outcome, TestError> {
    match result {
        Ok(mut outcome) => {
            let assertions = cluster.take_assertions(Time::from_nanos(outcome.journal.zero_ns()));
            let reached = assertions.iter().flat_map(|all| all.known.values()).filter(|it| it.is_reached).count();
            outcome.extended.remarks.extend((reached > 0).then_some(Remark::AssertionsReached(reached)));
            outcome.extended.remarks.extend(assertions.iter().flat_map(Assertions::notes).map(Remark::Reported));
            outcome.extended.assertions = assertions;
            Ok(outcome)
        }
        Err(mut error) => {
            if let TestError::Unready { what, .. } | TestError::Client(ClientFailure { what, .. }, _) = &mut error
                && let Some(assertions) = cluster.take_assertions(Time::ZERO)
                && let Some(first) = assertions.violations.first()
            {
                *what = format!("{}. Before that, {}", what.trim_end_matches('.'), first.in_full());
            }
            Err(error)
        }
    }
}
