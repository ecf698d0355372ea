//! Judges whether a majority of the nodes served requests while the others were cut off.

use super::checks::violation;
use super::{Check, CheckOutcome};
use crate::runner::{MajorityResult, MajorityTrial, Outcome, Remark, TestConfig};

/// Returns the check of a test with `--availability majority`.
pub(super) fn check(outcome: &Outcome, config: &TestConfig) -> Option<CheckOutcome> {
    if !config.needs_majority {
        return None;
    }
    let undecided = |why: &str| {
        let why = format!("it was not checked whether a majority serves requests, because {why}");
        CheckOutcome::undecided(Check::Majority, "not-checked", why)
    };
    Some(match &outcome.extended.majority {
        None => undecided("the test ended early"),
        Some(trial) => match trial.result {
            MajorityResult::Served => CheckOutcome::of(Check::Majority, &[], &[]),
            MajorityResult::Stalled { .. } => {
                CheckOutcome::of(Check::Majority, &[violation("not-served", describe(trial))], &["node-logs"])
            }
            MajorityResult::TooFewReads(0) => undecided("the clients sent its nodes no read-only request"),
            MajorityResult::TooFewReads(reads) => {
                undecided(&format!("its nodes served no read, but the clients sent them only {reads}"))
            }
            MajorityResult::Muted => undecided("a node was muted"),
            MajorityResult::NotAsked => undecided("none of its nodes had a client; raise --concurrency"),
        },
    })
}

/// Returns a remark if the majority stalled in a test that does not require it to serve.
pub(super) fn remark(outcome: &Outcome, config: &TestConfig) -> Option<Remark> {
    let has_stalled = |trial: &&MajorityTrial| matches!(trial.result, MajorityResult::Stalled { .. });
    let trial = outcome.extended.majority.as_ref().filter(has_stalled).filter(|_| !config.needs_majority)?;
    Some(Remark::MajorityStalled(describe(trial)))
}

fn describe(MajorityTrial { minority, result }: &MajorityTrial) -> String {
    let MajorityResult::Stalled { requests, duration, has_written } = result else {
        unreachable!("only a stall is described")
    };
    let (minority, seconds) = (minority.join(", "), duration.as_secs());
    let unserved = if *has_written { "reads" } else { "writes" };
    format!(
        "with {minority} cut off and no other fault, the majority did not serve {unserved} within {seconds} s and \
         {requests} requests"
    )
}
