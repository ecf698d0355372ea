//! `--excuse-faults`: findings that the faults can cause in a correct program do not fail a test.
//!
//! A swarm draws faults that are harsher than any that a user would choose, so it always judges this way.

use std::any::Any;
use std::borrow::Cow;

use super::discount::{discounted, has_kills, loses_its_quorum, until_all_is_lost};
use super::results::report;
use super::{Check, CheckOutcome, Layout, Results, evidence};
use crate::check::txn::Anomaly;
use crate::check::{CheckError, CheckReport, Options, Verdict};
use crate::history::History;
use crate::runner::{Convergence, Outcome, RequestResult, TestConfig};
use crate::workload::{LossOnKill, WorkloadKind};

/// The number of declined requests up to which chance explains that none succeeded. One `cas` in five finds the value
/// that it expects, so a correct register declines this many in a row with a probability of 2 in 100 million.
const MAX_DECLINED: usize = 80;

/// The workload's check of a history from which the losses of killed nodes may have been discounted.
pub struct Excused<'a> {
    /// The history that Maelstrom's checker was given.
    pub(super) history: Cow<'a, History>,
    /// The report of that checker.
    pub report: Box<dyn CheckReport>,
    /// The report whose strict checks count, if they needed another history.
    pub(super) strict_report: Option<Box<dyn CheckReport>>,
}

impl TestConfig {
    /// Whether a killed node may lose what only it had. A node with a disk may not.
    pub const fn excuses_kills(&self) -> bool {
        self.rules.excuses_faults && !self.durable && !self.power_loss
    }
}

/// Runs the workload's checker. With a `layout`, it first discounts what killed nodes may have lost.
pub fn check_after_kills<'a>(
    workload: WorkloadKind,
    history: &'a History,
    options: &Options,
    layout: Option<Layout<'_>>,
) -> Excused<'a> {
    let (judged, strictly_judged) = match (layout.filter(|_| has_kills(history)), workload.descriptor().swarm.loss) {
        (None, _) | (_, LossOnKill::Nothing) => (Cow::Borrowed(history), None),
        (Some(layout), LossOnKill::Order) => (Cow::Borrowed(history), Some(discounted(history, layout))),
        (Some(layout), LossOnKill::Values) => (Cow::Owned(discounted(history, layout)), None),
        (Some(layout), LossOnKill::Everything) => (Cow::Owned(until_all_is_lost(history, layout)), None),
    };
    let strict_report = strictly_judged.map(|history| report(workload, &history, options));
    Excused { report: report(workload, &judged, options), strict_report, history: judged }
}

/// Turns the findings that the faults excuse into passes, or into unknown verdicts where nothing was checked.
pub(super) fn apply(checks: &mut [CheckOutcome], outcome: &Outcome, config: &TestConfig, results: &Results) {
    for check in checks {
        match excuse(check, outcome, config, results) {
            Some(Verdict::True) => *check = CheckOutcome::of(check.check, &[], &[]),
            Some(verdict) => check.verdict = verdict,
            None => {}
        }
    }
}

/// The verdict that a check has once the faults are allowed for; `None` if they change nothing.
fn excuse(check: &CheckOutcome, outcome: &Outcome, config: &TestConfig, results: &Results) -> Option<Verdict> {
    let Outcome { history, extended, requests, .. } = outcome;
    let operations = requests.requests.iter().filter(|request| request.f.is_some());
    let declined = |f| operations.clone().filter(|it| it.f == Some(f) && it.result == RequestResult::Declined).count();
    let declined = || results.stats.never_succeeded().map(|(f, _)| declined(f));
    let loss = if config.excuses_kills() { config.workload.descriptor().swarm.loss } else { LossOnKill::Nothing };
    let may_stop = || loss == LossOnKill::Everything && loses_its_quorum(history, Layout::of(config));
    let is_muting = is_muted_by_faults(outcome, config) && may_follow_from_silence(check.check, config.workload);
    match (check.check, check.verdict) {
        (_, Verdict::True) => None,
        _ if is_muting => Some(Verdict::Unknown),
        // Every write may have been discounted. The comparison of the replicas has still checked them.
        (Check::Workload, Verdict::Unknown) => {
            let is_undecidable = (&*results.workload as &dyn Any).is::<CheckError>();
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

/// Whether a node was muted for a late reply that a fault or the network may have delayed.
///
/// Maelstrom mutes a node that replies to a client which has timed out. A paused program cannot know that it has, and a
/// node with a disk may be paused while it stores its reply.
fn is_muted_by_faults(outcome: &Outcome, config: &TestConfig) -> bool {
    let may_reply_late = config.subject.program().is_some() || config.durable;
    let was_delayed = outcome.requests.fault_free.had_faults() || config.latency.mean_ms > 0;
    may_reply_late && was_delayed && outcome.extended.muted.first().is_some_and(|muted| muted.late_reply)
}

/// Whether a correct cluster can fail this check once one of its nodes is no longer heard. It can lose values that
/// way, but it cannot repeat an id or break linearizability.
fn may_follow_from_silence(check: Check, workload: WorkloadKind) -> bool {
    if matches!(check, Check::Workload | Check::Gloomers) {
        return workload.descriptor().data.has_final_state();
    }
    !matches!(check, Check::Completed | Check::Races)
}
