//! `--excuse-faults`: findings that the faults can cause in a correct program do not fail a test.
//!
//! A swarm draws faults that are harsher than any that a user would choose, so it always judges this way.

use std::borrow::Cow;

use super::discount::{discounted, has_kills, until_all_is_lost};
use super::results::report;
use super::{Check, CheckOutcome, Layout, Results, evidence};
use crate::check::txn::Anomaly;
use crate::check::{CheckReport, Options, Verdict};
use crate::history::History;
use crate::test::{Outcome, RequestResult, TestConfig};
use crate::workload::{LossOnKill, WorkloadKind};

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

/// Turns the failures that the faults excuse into passes, or into unknown verdicts where nothing was checked.
pub(super) fn apply(checks: &mut [CheckOutcome], outcome: &Outcome, config: &TestConfig, results: &Results) {
    // Maelstrom mutes a node that replies to a client which has timed out. A paused program cannot know that, and a
    // node with a disk may be paused while it stores its reply. The rest of such a run shows nothing about the node.
    let may_reply_late = config.subject.program().is_some() || config.durable;
    let is_unfairly_muted = may_reply_late && outcome.extended.muted.first().is_some_and(|muted| muted.late_reply);
    let requests = &outcome.requests.requests;
    let was_declined = |f| requests.iter().any(|it| it.f == Some(f) && it.result == RequestResult::Declined);
    for check in checks.iter_mut().filter(|check| check.verdict == Verdict::False) {
        if is_unfairly_muted && check.check != Check::Completed {
            check.verdict = Verdict::Unknown;
        } else if check.check == Check::Stats && results.stats.never_succeeded().all(|(f, _)| was_declined(f)) {
            // In a short test every `cas` may find another value.
            *check = CheckOutcome::of(Check::Stats, &[], &[]);
        } else if check.check == Check::Stats || check.anomalies == [Anomaly::EmptyGraph.name()] {
            // The nodes may have been down throughout. If they still do not work afterwards, another check fails.
            check.verdict = Verdict::Unknown;
        } else if check.anomalies == [evidence::NO_SUCCESS]
            && requests.iter().any(|request| request.f.is_some() && request.result == RequestResult::Success)
        {
            // Operations succeeded in the fault-free period after the history.
            check.verdict = Verdict::Unknown;
        }
    }
}
