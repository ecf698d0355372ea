//! Judges whether a majority of the nodes served requests while the others were cut off.

use super::check_outcome::violation;
use super::{Check, CheckOutcome};
use crate::runner::{MajorityResult, MajorityTrial, Outcome, Remark, TestConfig};

/// Returns the check of a test with `--availability majority`.
pub(super) fn check(outcome: &Outcome, config: &TestConfig) -> Option<CheckOutcome> {
    if !config.needs_majority {
        return None;
    }
    let Some(trial) = &outcome.extended.majority else { return Some(not_checked("the test ended early")) };

    Some(match trial.result {
        MajorityResult::Served if count_cut_off(trial) < config.nodes.len() => {
            not_checked("not every node was cut off")
        }
        MajorityResult::Served => CheckOutcome::of(Check::Majority, &[], &[]),
        MajorityResult::Stalled { .. } => {
            CheckOutcome::of(Check::Majority, &[violation("not-served", describe_stall(trial))], &["node-logs"])
        }
        MajorityResult::TooFewReads(0) => not_checked("the clients sent its nodes no read-only request"),
        MajorityResult::TooFewReads(reads) => {
            not_checked(&format!("its nodes served no read, but the clients sent them only {reads}"))
        }
        MajorityResult::Muted => not_checked("a node was muted (ignored from then on)"),
        MajorityResult::NotAsked => not_checked("none of its nodes had a client; raise --concurrency"),
    })
}

fn not_checked(reason: &str) -> CheckOutcome {
    let why = format!("it was not checked whether a majority serves requests, because {reason}");
    CheckOutcome::unknown(Check::Majority, "not-checked", why)
}

/// Returns a remark that names the minorities of a passed check, or a stall that the test allows.
pub(super) fn remark(outcome: &Outcome, config: &TestConfig) -> Option<Remark> {
    let trial = outcome.extended.majority.as_ref()?;
    if config.needs_majority && trial.result == MajorityResult::Served {
        let minorities: Vec<_> = trial.earlier.iter().chain([&trial.minority]).map(|it| it.join(" and ")).collect();
        let sequence = minorities.join(", then ");
        return Some(Remark::Reported(format!("the majority served while these nodes were cut off: {sequence}")));
    }
    if !config.needs_majority && matches!(trial.result, MajorityResult::Stalled { .. }) {
        return Some(Remark::MajorityStalled(describe_stall(trial)));
    }
    None
}

/// Returns the number of nodes that were cut off in this trial and the earlier ones.
fn count_cut_off(trial: &MajorityTrial) -> usize {
    trial.earlier.iter().flatten().chain(&trial.minority).count()
}

/// Describes a trial in which the majority stalled. Panics if the trial has another result.
fn describe_stall(trial: &MajorityTrial) -> String {
    let MajorityResult::Stalled { requests, duration, has_written } = trial.result else {
        unreachable!("only a stall is described")
    };
    let minority = trial.minority.join(", ");
    let seconds = duration.as_secs();
    let unserved = if has_written { "reads" } else { "writes" };
    format!(
        "with {minority} cut off and no other fault, the majority did not serve {unserved} within {seconds} s and \
         {requests} requests"
    )
}
