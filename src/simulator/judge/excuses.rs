//! Decides which findings a correct program can have too, under `--excuse-faults` and in a plan.
//!
//! A swarm generates harsher faults than a user would choose, so it always uses that option. A plan has too few
//! operations for the rules that Maelstrom applies to long tests.

use std::borrow::Cow;

use gossip_gloomers_checker::check::txn::Anomaly;
use gossip_gloomers_checker::check::{CheckReport, CheckerOptions, Verdict};
use gossip_gloomers_checker::history::History;
use gossip_gloomers_runtime::time::Duration;

use super::check_outcome::{CheckOutcome, CheckResult, Excuse, NO_SUCCESS, UNREAD_WRITES};
use super::check_table::Check;
use super::discount::{discounted, has_kills, loses_quorum, until_total_state_loss};
use super::muting::Muting;
use super::results::report;
use super::{Layout, Mode, Results};
use crate::cluster::facts::Facts;
use crate::nemesis::{FaultSpan, FaultSpans};
use crate::runner::{Convergence, Outcome, RECOVERY, RequestRecord, RequestResult, TestConfig};
use crate::workload::{Data, LossOnKill, WorkloadKind};

/// The maximum number of declined requests, with no successes, that can be attributed to chance. A request is declined
/// if it gets an expected error, such as a `cas` mismatch. One `cas` in five finds its expected value, so a correct
/// register declines this many in a row with a probability of 2 in 100 million.
const MAX_DECLINED: usize = 80;

/// The same limit for a plan without `--excuse-faults`. Such a plan runs once, not with thousands of seeds.
const MAX_DECLINED_IN_PLAN: usize = 9;

/// The result of checking a history after discounting the data that killed nodes may have lost.
pub struct Excused<'a> {
    /// The history that was passed to the workload's checker.
    pub(super) history: Cow<'a, History>,
    /// The checker's report.
    pub report: Box<dyn CheckReport>,
    /// The report for the strict checks, if they needed a different history.
    pub(super) strict_report: Option<Box<dyn CheckReport>>,
}

impl Excused<'_> {
    fn has_anomaly(&self) -> bool {
        self.report.verdict() == Verdict::False || self.report.extended_verdict() == Some(Verdict::False)
    }
}

impl TestConfig {
    /// Returns whether a killed node is allowed to lose data that no other node had. This is never allowed for a node
    /// with a disk, nor if the operations cannot be attributed to a node.
    pub const fn excuses_kills(&self) -> bool {
        self.rules.excuses_faults && self.guarantees().is_bound_to_node && !self.has_disks()
    }
}

/// Checks `history`. If that has no anomaly but `with_trials` has one, returns the result of the latter, which is the
/// history followed by the trials of a majority.
pub fn check_with_trials<'a>(
    workload: WorkloadKind,
    history: &'a History,
    with_trials: Option<&'a History>,
    options: &CheckerOptions,
    layout: Option<Layout<'_>>,
) -> Excused<'a> {
    let checked = check_after_kills(workload, history, options, layout);
    let Some(with_trials) = with_trials else { return checked };
    if checked.has_anomaly() {
        return checked;
    }
    let whole = check_after_kills(workload, with_trials, options, layout);
    if whole.has_anomaly() { whole } else { checked }
}

/// Runs the workload's checker. With a `layout`, it first discounts what killed nodes may have lost.
fn check_after_kills<'a>(
    workload: WorkloadKind,
    history: &'a History,
    options: &CheckerOptions,
    layout: Option<Layout<'_>>,
) -> Excused<'a> {
    let loss = if has_kills(history) { workload.descriptor().swarm.loss } else { LossOnKill::Nothing };
    let (judged, strictly_judged) = match (layout, loss) {
        (None, _) | (_, LossOnKill::Nothing) => (Cow::Borrowed(history), None),
        (Some(layout), LossOnKill::Order) => (Cow::Borrowed(history), Some(discounted(history, layout))),
        (Some(layout), LossOnKill::Values) => (Cow::Owned(discounted(history, layout)), None),
        (Some(layout), LossOnKill::Everything) => (Cow::Owned(until_total_state_loss(history, layout)), None),
    };
    let strict_report = strictly_judged.map(|history| report(workload, &history, options));
    Excused { report: report(workload, &judged, options), strict_report, history: judged }
}

/// The circumstances of a test that can excuse a finding.
pub(super) struct Excuses<'a> {
    outcome: &'a Outcome,
    config: &'a TestConfig,
    results: &'a Results,
    mode: Mode,
    /// Whether the nodes stalled without an excuse.
    has_stalled: bool,
    /// What a killed node may lose.
    loss: LossOnKill,
    muting: Option<Muting<'a>>,
}

impl<'a> Excuses<'a> {
    pub(super) fn of(
        outcome: &'a Outcome,
        config: &'a TestConfig,
        mode: Mode,
        results: &'a Results,
        progress: &CheckOutcome,
    ) -> Self {
        let loss = if config.excuses_kills() { config.workload.descriptor().swarm.loss } else { LossOnKill::Nothing };
        let muting = Muting::of(outcome, config, mode);
        let excuses = Self { outcome, config, results, mode, has_stalled: false, loss, muting };
        Self { has_stalled: excuses.review(progress.clone()).result == CheckResult::Failed, ..excuses }
    }

    /// Returns the outcome with its excuse, if it has one.
    pub(super) fn review(&self, mut check: CheckOutcome) -> CheckOutcome {
        if check.result == CheckResult::Passed || !(self.mode.excuses_faults || self.mode.is_plan) {
            return check;
        }
        let excuse = match &self.muting {
            Some(muting) if muting.excuses(&mut check) => Some(Excuse::Disturbed(format!(
                "the faults or the latency, which may have made {} reply late",
                muting.node
            ))),
            Some(_) | None => self.excuse(&check),
        };
        CheckOutcome { result: excuse.map_or(check.result, CheckResult::Excused), ..check }
    }

    fn excuse(&self, check: &CheckOutcome) -> Option<Excuse> {
        let Outcome { history, extended, .. } = self.outcome;
        let has_empty_graph = check.anomaly_names() == [Anomaly::EmptyGraph.name()];
        let has_only_reads = || {
            self.config.workload.descriptor().data == Data::Set && history.client_ops().all(|(_, op)| op.f == "read")
        };
        let lacks_writes = check.result == CheckResult::Undecided && self.results.check_error().is_none();
        let has_converged = extended.convergence == Some(Convergence::Equal);
        match (check.check, &*check.anomaly_names()) {
            (Check::Workload, _) if self.mode.is_plan && (has_empty_graph || lacks_writes && has_only_reads()) => {
                Some(Excuse::SmallPlan)
            }
            // Discounting may have left the checker no writes to check, but the replica comparison still covered them.
            (Check::Workload, _) if lacks_writes && self.loss == LossOnKill::Values && has_converged => {
                self.kills().map(Excuse::LostState)
            }
            (Check::Workload, _) if has_empty_graph => Some(Excuse::TooFewSuccesses),
            (Check::Evidence, [NO_SUCCESS]) if !self.mode.is_plan && !self.outcome.requests.has_success() => {
                self.lost_quorum().map(Excuse::Disturbed)
            }
            (Check::Stats, _) | (Check::Evidence, [NO_SUCCESS]) => self.no_success(),
            (Check::Facts, _) if extended.facts.as_ref().is_some_and(Facts::fail_only_to_converge) => {
                self.lost_quorum().map(Excuse::LostState)
            }
            (Check::Progress | Check::Majority, _) | (Check::Evidence, [UNREAD_WRITES]) => {
                self.lost_quorum().map(Excuse::LostState)
            }
            _ => None,
        }
    }

    /// Returns the weakest excuse among the types of operation that never succeeded, if each type has one.
    fn no_success(&self) -> Option<Excuse> {
        if self.has_stalled {
            return None;
        }
        let excuses = self.results.stats.never_succeeded().map(|(f, counts)| self.no_success_of(f, counts.all()));
        let weakest = excuses.collect::<Option<Vec<_>>>()?.into_iter().max_by_key(|it| it.verdict() != Verdict::True);
        let has_evidence = if self.mode.is_plan { self.has_tested_plan() } else { self.results.stats.total.ok > 0 };
        Some(match weakest {
            _ if has_evidence => weakest.unwrap_or(Excuse::SmallPlan),
            Some(Excuse::Recovered(fault) | Excuse::Disturbed(fault)) => Excuse::Disturbed(fault),
            Some(_) | None => self.lost_quorum().map_or(Excuse::TooFewSuccesses, Excuse::Disturbed),
        })
    }

    /// Returns whether the nodes served an operation of the plan. If every operation met an active fault, or there are
    /// none, failing may be all that the plan asks for. It is then enough that the nodes served operations afterwards.
    fn has_tested_plan(&self) -> bool {
        let met_fault =
            |it: &RequestRecord| !self.outcome.requests.fault_free.covers(it.sent..it.ended, Duration::ZERO);
        self.recorded().any(|request| request.result.is_served())
            || self.recorded().all(met_fault) && self.has_result(RequestResult::is_served)
    }

    /// Returns the requests of the history. The log goes on with those of the fault-free period.
    fn recorded(&self) -> impl Iterator<Item = &RequestRecord> {
        self.outcome.requests.requests.iter().take(self.outcome.requests.recorded)
    }

    /// Returns whether any operation had such a result, also after the end of the history.
    fn has_result(&self, is_wanted: fn(RequestResult) -> bool) -> bool {
        self.outcome.requests.requests.iter().any(|request| request.f.is_some() && is_wanted(request.result))
    }

    /// Returns the excuse for a type of operation that failed in all of its `attempts`.
    fn no_success_of(&self, f: &str, attempts: usize) -> Option<Excuse> {
        let (log, is_lenient) = (&self.outcome.requests, self.mode.excuses_faults);
        let limit = if is_lenient { MAX_DECLINED } else { MAX_DECLINED_IN_PLAN };
        let fallback = if is_lenient { Some(Excuse::TooFewSuccesses) } else { None };
        if !self.config.guarantees().obeys_generator {
            // The requests of client programs have no type, and a client decides for itself what a failure means.
            let is_small_plan = self.mode.is_plan && attempts <= MAX_DECLINED_IN_PLAN;
            return if is_small_plan { Some(Excuse::SmallPlan) } else { fallback };
        }
        let recorded = || self.recorded().filter(|request| request.f == Some(f));
        let declined = recorded().filter(|request| request.result == RequestResult::Declined).count();
        let failed: Vec<_> = recorded().filter(|request| !request.result.is_served()).collect();
        if declined > limit {
            return None;
        }
        if declined > 0 && (is_lenient || failed.is_empty()) {
            return Some(Excuse::Chance);
        }
        let may_be_electing = |request: &RequestRecord| {
            request.sent < RECOVERY && request.result.is_healthy(self.config.workload.descriptor().data)
        };
        let is_disturbed = |request: &RequestRecord| !log.fault_free.covers(request.sent..request.ended, RECOVERY);
        let is_explained = |request: &&RequestRecord| is_disturbed(request) || may_be_electing(request);
        let Some(last) = failed.last() else { return fallback };
        if !failed.iter().all(is_explained) {
            return fallback;
        }
        let has_recovered =
            log.requests.iter().any(|it| it.f == Some(f) && it.sent >= last.sent && it.result.is_served());
        let fault =
            if is_disturbed(failed[0]) { self.fault_of(failed[0]) } else { "the start of the nodes".to_owned() };
        Some(if self.mode.is_plan && has_recovered { Excuse::Recovered(fault) } else { Excuse::Disturbed(fault) })
    }

    /// Describes the kills if so many nodes lost their state that a strongly consistent cluster is right to stop.
    pub(super) fn lost_quorum(&self) -> Option<String> {
        let is_lost =
            self.loss == LossOnKill::Everything && loses_quorum(&self.outcome.history, Layout::of(self.config));
        if is_lost { self.kills() } else { None }
    }

    /// Describes the kills, if there were any.
    fn kills(&self) -> Option<String> {
        let spans = FaultSpans::of(&self.outcome.history);
        let mut kills = spans.all().iter().filter(|span| span.is_kill);
        Some(match (kills.next()?, kills.count()) {
            (only, 0) => only.to_string(),
            (first, more) => format!("{first} and {more} more"),
        })
    }

    /// Describes a fault that was active during a request or shortly before it, preferably one of the request's node.
    fn fault_of(&self, RequestRecord { node, sent, ended, .. }: &RequestRecord) -> String {
        let spans = FaultSpans::of(&self.outcome.history);
        let recent = spans.all().iter().filter(|span| span.overlaps(sent.saturating_sub(RECOVERY), *ended));
        let is_on_node = |span: &FaultSpan| node.is_some_and(|node| span.hosts().contains(&&*self.config.nodes[node]));
        let closest = recent.max_by_key(|span| (span.overlaps(*sent, *ended), is_on_node(span)));
        // Faults of single messages have no span.
        closest.map_or_else(|| "the injected message faults".to_owned(), ToString::to_string)
    }
}
