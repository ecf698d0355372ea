//! Adapts the checks to a test that has a plan, so that the plan can serve as a regression test.
//!
//! Such a test must not pass if one of its faults never happened. Nor must it fail or stay undecided just because it
//! has too few operations for the rules that Maelstrom applies to long tests.

use gossip_gloomers_checker::check::Verdict;
use gossip_gloomers_checker::check::txn::Anomaly;

use super::checks::violation;
use super::{Check, CheckOutcome, Results, evidence};
use crate::runner::{Outcome, Remark, RequestResult, TestConfig};
use crate::workload::Data;

/// The number of operations of one type from which a plan fails if none succeeds, whatever the reason.
const MIN_ATTEMPTS: usize = 10;

/// Adds the check of a plan's faults, and passes the checks that fail only because the plan is small.
pub(super) fn apply(checks: &mut Vec<CheckOutcome>, outcome: &Outcome, config: &TestConfig, results: &Results) {
    let is_chance = |f: &str| {
        let attempts = outcome.history.pairs().filter(|(invocation, _)| invocation.f == f).count();
        // The requests of client programs have no type, and a client decides for itself what a failure means.
        let mut requests = outcome.requests.requests.iter().filter(|request| request.f == Some(f));
        attempts < MIN_ATTEMPTS && (config.has_faults() || requests.all(|it| it.result == RequestResult::Declined))
    };
    let are_failures_chance = results.stats.never_succeeded().all(|(f, _)| is_chance(f));
    let has_empty_set = config.workload.descriptor().data == Data::Set
        && outcome.history.client_ops().all(|(_, op)| op.f == "read")
        && results.check_error().is_none();
    for check in checks.iter_mut() {
        let passes = match (check.check, check.verdict) {
            (Check::Stats, _) => are_failures_chance,
            (Check::Evidence, _) => are_failures_chance && check.anomalies == [evidence::NO_SUCCESS],
            (Check::Workload, Verdict::Unknown) if has_empty_set => true,
            (Check::Workload, _) => check.anomalies == [Anomaly::EmptyGraph.name()],
            _ => false,
        };
        if passes {
            *check = CheckOutcome::of(check.check, &[], &[]);
        }
    }
    let required = |remark: &Remark| {
        if let Remark::NoEffect(fault) = remark { fault.is_required.then(|| fault.request.clone()) } else { None }
    };
    if let Some(step) = outcome.extended.remarks.iter().find_map(required) {
        let sentence = format!(
            "{step} had no effect, so this run did not test what the plan describes; adapt the step, or give it \
             `optional = true`"
        );
        let failed = CheckOutcome::of(Check::Plan, &[violation("step-without-effect", sentence)], &[]);
        checks.push(CheckOutcome { verdict: Verdict::Unknown, ..failed });
    }
}
