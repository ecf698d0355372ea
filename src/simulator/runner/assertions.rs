//! Adds the programs' assertions to the result of a test.

use gossip_gloomers_runtime::time::Time;

use super::{ClientFailure, Outcome, Remark, TestError};
use crate::cluster::Cluster;

/// Adds the assertions of a test that has ended. They include those that were made after the history was closed.
pub(super) fn add(outcome: &mut Outcome, cluster: &mut dyn Cluster) {
    let Some(assertions) = cluster.take_assertions(Time::from_nanos(outcome.journal.zero_ns())) else { return };

    let remarks = &mut outcome.extended.remarks;
    let reached = assertions.known.values().filter(|usage| usage.is_reached).count();
    if reached > 0 {
        remarks.push(Remark::AssertionsReached(reached));
    }
    remarks.extend(assertions.notes().into_iter().map(Remark::Reported));
    outcome.extended.assertions = Some(assertions);
}

/// Names the first violation in the error of a test that could not start, because such a test has no outcome.
pub(super) fn add_to_error(error: &mut TestError, cluster: &mut dyn Cluster) {
    if let TestError::Unready { what, .. } | TestError::Client(ClientFailure { what, .. }, _) = error
        && let Some(assertions) = cluster.take_assertions(Time::ZERO)
        && let Some(first) = assertions.violations.first()
    {
        *what = format!("{}. Before that, {}", what.trim_end_matches('.'), first.in_full());
    }
}
