//! Implements `--excuse-faults`, which ignores findings that the injected faults can cause even in a correct program.
//!
//! A swarm generates harsher faults than a user would choose, so it always uses this option.

use std::borrow::Cow;

use gossip_gloomers_checker::check::txn::Anomaly;
use gossip_gloomers_checker::check::{CheckReport, CheckerOptions, Verdict};
use gossip_gloomers_checker::history::History;

use super::discount::{discounted, has_kills, loses_quorum, until_total_state_loss};
use super::muting::Muting;
use super::results::report;
use super::{Check, CheckOutcome, Layout, Results, evidence};
use crate::runner::{Convergence, Outcome, RequestResult, TestConfig};
use crate::workload::{LossOnKill, WorkloadKind};

/// The maximum number of declined requests, with no successes, that can be attributed to chance. A request is declined
/// if it gets an expected error, such as a `cas` mismatch. One `cas` in five finds its expected value, so a correct
/// register declines this many in a row with a probability of 2 in 100 million.
const MAX_DECLINED: usize = 80;

/// The result of checking a history after discounting the data that killed nodes may have lost.
pub struct Excused<'a> {
    /// The history that was passed to the workload's checker.
    pub(super) history: Cow<'a, History>,
    /// The checker's report.
    pub report: Box<dyn CheckReport>,
    /// The report for the strict checks, if they needed a different history.
    pub(super) strict_report: Option<Box<dyn CheckReport>>,
}

impl TestConfig {
    /// Returns whether a killed node is allowed to lose data that no other node had. This is never allowed for a node
    /// with a disk, nor if the operations cannot be attributed to a node.
    pub const fn excuses_kills(&self) -> bool {
        self.rules.excuses_faults && self.guarantees().is_bound_to_node && !self.durable && !self.power_loss
    }
}

/// Runs the workload's checker. With a `layout`, it first discounts what killed nodes may have lost.
pub fn check_after_kills<'a>(
    workload: WorkloadKind,
    history: &'a History,
    options: &CheckerOptions,
    layout: Option<Layout<'_>>,
) -> Excused<'a> {
    let (judged, strictly_judged) = match (layout.filter(|_| has_kills(history)), workload.descriptor().swarm.loss) {
        (None, _) | (_, LossOnKill::Nothing) => (Cow::Borrowed(history), None),
        (Some(layout), LossOnKill::Order) => (Cow::Borrowed(history), Some(discounted(history, layout))),
        (Some(layout), LossOnKill::Values) => (Cow::Owned(discounted(history, layout)), None),
        (Some(layout), LossOnKill::Everything) => (Cow::Owned(until_total_state_loss(history, layout)), None),
    };
    let strict_report = strictly_judged.map(|history| report(workload, &history, options));
    Excused { report: report(workload, &judged, options), strict_report, history: judged }
}

/// Changes excusable findings to passes, or to unknown verdicts where nothing was checked.
pub(super) fn apply(checks: &mut [CheckOutcome], outcome: &Outcome, config: &TestConfig, results: &Results) {
    let muting = Muting::of(outcome, config);
    for check in checks {
        if check.verdict != Verdict::True && muting.as_ref().is_some_and(|muting| muting.excuses(check)) {
            check.verdict = Verdict::Unknown;
            continue;
        }
        match excuse(check, outcome, config, results) {
            Some(Verdict::True) => *check = CheckOutcome::of(check.check, &[], &[]),
            Some(verdict) => check.verdict = verdict,
            None => {}
        }
    }
}

/// Returns a check's verdict after allowing for the faults, or `None` if the verdict is unchanged.
fn excuse(check: &CheckOutcome, outcome: &Outcome, config: &TestConfig, results: &Results) -> Option<Verdict> {
    let Outcome { history, extended, requests, .. } = outcome;
    let operations = requests.requests.iter().filter(|request| request.f.is_some());
    let count_declined =
        |f| operations.clone().filter(|it| it.f == Some(f) && it.result == RequestResult::Declined).count();
    let declined = || results.stats.never_succeeded().map(|(f, _)| count_declined(f));
    let loss = if config.excuses_kills() { config.workload.descriptor().swarm.loss } else { LossOnKill::Nothing };
    let may_stop = || loss == LossOnKill::Everything && loses_quorum(history, Layout::of(config));
    match (check.check, check.verdict) {
        (_, Verdict::True) => None,
        // Discounting may have left the checker no writes to check, but the replica comparison still covered them.
        (Check::Workload, Verdict::Unknown) => {
            let is_undecidable = results.check_error().is_some();
            let was_discounted = loss == LossOnKill::Values && has_kills(history) && !is_undecidable;
            (was_discounted && extended.convergence == Some(Convergence::Equal)).then_some(Verdict::True)
        }
        (Check::Workload, _) => (check.anomalies == [Anomaly::EmptyGraph.name()]).then_some(Verdict::Unknown),
        (Check::Stats, _) if declined().any(|count| count > MAX_DECLINED) => None,
        (Check::Stats, _) if declined().all(|count| count > 0) => Some(Verdict::True),
        // The nodes may have been down throughout. If they still do not work afterwards, the progress check fails.
        (Check::Stats, _) => Some(Verdict::Unknown),
        (Check::Evidence, _) if check.anomalies == [evidence::NO_SUCCESS] => {
            (operations.clone().any(|it| it.result == RequestResult::Success) || may_stop()).then_some(Verdict::Unknown)
        }
        (Check::Progress, _) => may_stop().then_some(Verdict::True),
        _ => None,
    }
}
