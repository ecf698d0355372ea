//! Checks that a run exercised the nodes enough to reveal the bugs that its workload looks for.

use gossip_gloomers_checker::check::{BasicAnomaly, CheckReport, Violation, txn};
use gossip_gloomers_checker::history::OpKind;
use gossip_gloomers_runtime::time::Duration;

use super::check_outcome::{NO_SUCCESS, UNREAD_WRITES, violation};
use super::failure::describe;
use super::{Check, CheckOutcome, FailureKind, KindSource, Mode, Results, progress};
use crate::cluster::Threads;
use crate::nemesis::FaultSpans;
use crate::network::jitter::Jitter;
use crate::runner::{Outcome, OverlapRemedy, Remark, RequestResult, TestConfig, is_flood};
use crate::scenario::{ScenarioAction, ScenarioStep};

/// Returns an undecided check if a step that a plan requires had no effect.
pub(super) fn plan_steps(outcome: &Outcome, config: &TestConfig) -> Option<CheckOutcome> {
    let step = outcome.extended.missed_step.as_ref()?;
    let is_switch = |it: &ScenarioStep| matches!(it.action, ScenarioAction::Preempt { .. }) && it.describe() == *step;
    let advice = if config.scenario.steps().iter().any(is_switch) {
        "such a step fits only one build, so check a changed program with `gloomers regress`"
    } else {
        "adapt the step, or give it `optional = true`"
    };
    let why = format!("{step} had no effect, so this run did not test what the plan describes; {advice}");
    Some(CheckOutcome::undecided(Check::Plan, "step-without-effect", why))
}

/// Fails if the test was cut short.
pub(super) fn completion(outcome: &Outcome) -> CheckOutcome {
    let cut_short = outcome.aborted_by.as_ref().map(|error| {
        let (anomaly, description) = describe(error);
        violation(anomaly, format!("the test was cut short: {description}"))
    });
    // A flood that cuts a long test short may let a small one run to its end.
    let refined = outcome.aborted_by.iter().filter(|it| is_flood(it)).map(|_| FailureKind::of(Check::Flood, ""));
    let crash = |error| FailureKind::of_unready(KindSource::Check(Check::Completed), error);
    let refined = refined.chain(outcome.aborted_by.as_ref().and_then(crash));
    let check = CheckOutcome::of(Check::Completed, cut_short.as_slice(), &["report.html", "node-logs"]);
    CheckOutcome { refined: refined.collect(), ..check }
}

/// Returns an undecided check if the test has a swarm's rules, and the nodes served nothing until its faults were over.
pub(super) fn main_phase(outcome: &Outcome, mode: Mode) -> Option<CheckOutcome> {
    if !mode.excuses_faults || mode.is_plan || outcome.requests.main_phase == 0 || first_success(outcome).is_some() {
        return None;
    }
    let requests = &outcome.requests.requests[..outcome.requests.main_phase];
    let what = if requests.iter().any(|it| it.result == RequestResult::Success) { "write" } else { "operation" };
    let why = format!(
        "no {what} succeeded in the main phase, so no fault met a working cluster; if the nodes need time to \
         start, raise --time-limit or set --warm-up"
    );
    Some(CheckOutcome::undecided(Check::Evidence, "no-success-in-main-phase", why))
}

/// Returns when the first write of the main phase succeeded, or the first operation if none is known to be a write. A
/// node that has only served reads has nothing to lose.
pub(super) fn first_success(Outcome { requests: log, .. }: &Outcome) -> Option<Duration> {
    let requests = &log.requests[..log.main_phase];
    let has_writes = requests.iter().any(|it| it.is_write);
    requests.iter().find(|it| it.result == RequestResult::Success && it.is_write == has_writes).map(|it| it.ended)
}

/// Returns whether a fault was active in the main phase after an operation had succeeded. In a test with a nemesis,
/// only the faults of the nemesis count.
pub fn had_fault_while_serving(outcome: &Outcome, config: &TestConfig) -> bool {
    let (Some(first), Some((end, _))) = (first_success(outcome), outcome.recording.main_phase_end) else {
        return false;
    };
    if config.nemesis.is_empty() {
        let has_duplicates = config.duplication > 0.0 || config.late > 0.0;
        return has_duplicates || !outcome.requests.fault_free.covers(first..end, Duration::ZERO);
    }
    FaultSpans::of(&outcome.history).all().iter().any(|span| span.overlaps(first, end))
}

/// Fails if the checker had nothing to check. The check is undecided if acknowledged writes could not be read back.
pub(super) fn check(outcome: &Outcome, config: &TestConfig, results: &Results, has_stalled: bool) -> CheckOutcome {
    let log = &outcome.requests;
    // Final operations that the client chose may fail for a good reason, such as an empty queue.
    // The reads that `--read-back` adds to other workloads cannot fail this check, only the progress check.
    let needs_final_reads = config.guarantees().obeys_generator && config.workload.descriptor().data.has_final_state();
    let final_phase = if needs_final_reads { &log.requests[log.final_phase.clone()] } else { &[] };
    // Question the cluster's recovery only if `--check-progress` did not test it and the progress check found no stall.
    let may_recover = !has_stalled && !config.rules.checks_progress;
    let missing = if results.stats.total.ok == 0 {
        Some(violation(NO_SUCCESS, "no operation succeeded, so nothing was checked".to_owned()))
    } else if !final_phase.is_empty() && final_phase.iter().all(|request| request.result != RequestResult::Success) {
        let sentence = "no final read succeeded, so there is no evidence that acknowledged writes survived";
        Some(violation("no-final-read", sentence.to_owned()))
    } else if may_recover && let Some(since) = progress::unserved_after_heal(log, config) {
        let since = since.as_secs_f64();
        let sentence = format!(
            "no operation succeeded after {since:.2} s, even once the faults had healed; \
             use --check-progress to test whether the cluster recovers"
        );
        Some(violation("no-success-after-heal", sentence))
    } else {
        contradiction(results)
    };
    if let (None, [first, others @ ..]) = (&missing, &log.unserved_reads[..]) {
        let keys = if others.is_empty() { "1 key".to_owned() } else { format!("{} keys", others.len() + 1) };
        let why = format!("the acknowledged writes to {keys} could not be read back: no node served the final {first}");
        return CheckOutcome::undecided(Check::Evidence, UNREAD_WRITES, why);
    }
    CheckOutcome::of(Check::Evidence, missing.as_slice(), &["history.txt", "report.html", "node-logs"])
}

/// Describes the replies that kept the checker from reaching a verdict, if any did.
pub(super) fn contradiction(results: &Results) -> Option<Violation> {
    let error = results.check_error().filter(|error| error.is_contradiction())?;
    let sentence = format!("the replies cannot be checked: {error}");
    Some(Violation { anomaly: BasicAnomaly::UncheckableReplies.into(), count: 1, sentence })
}

/// Returns a remark for each part of the requested property that was not checked.
pub(super) fn unchecked(report: &dyn CheckReport, config: &TestConfig) -> impl Iterator<Item = Remark> {
    let models = &config.consistency_models;
    let is_default = models.iter().all(|model| model == txn::DEFAULT_MODEL);
    let unused = config.workload.unused_models(models).filter(|_| !is_default);
    unused.into_iter().chain(report.caveats()).map(Remark::NotChecked)
}

/// Returns a remark if the workload looks for races but no two requests in the main phase overlapped.
pub(super) fn missing_overlap(outcome: &Outcome, config: &TestConfig, mode: Mode) -> Option<Remark> {
    let requests = &outcome.requests.requests[..outcome.requests.main_phase];
    // Requests are sorted by completion time, so a request that overlaps any earlier one also overlaps its predecessor.
    let overlaps = requests.windows(2).any(|pair| pair[1].sent < pair[0].ended);
    // Without latency and jitter, only the history shows that operations of the same instant overlap.
    let length = outcome.recording.main_phase_end.map_or(usize::MAX, |(_, length)| length);
    let kinds = || outcome.history.ops().iter().take(length).filter(|op| op.is_client()).map(|op| op.kind);
    let overlaps = overlaps || kinds().zip(kinds().skip(1)).any(|pair| pair == (OpKind::Invoke, OpKind::Invoke));
    if overlaps || requests.len() < 2 || !config.workload.descriptor().data.needs_overlap() {
        return None;
    }
    Some(Remark::NoOverlap(if config.concurrency == 1 {
        OverlapRemedy::Concurrency
    } else if mode.is_virtual && config.jitter == Jitter::None {
        OverlapRemedy::Jitter
    } else {
        OverlapRemedy::Rate
    }))
}

/// Fails if a node with several threads wrote two messages on one line, in a test with several processors. Such a test
/// looks for races, and it depends on chance whether the ignored message also causes an anomaly in the history.
pub(super) fn joined_messages(outcome: &Outcome, config: &TestConfig) -> Option<CheckOutcome> {
    if config.processors == 1 || outcome.threads == Threads::Single {
        return None;
    }
    let joined = outcome.extended.trailing_text.iter().find(|text| text.first.starts_with('{'))?;
    let sentence = format!("{} wrote two messages on one line, so the second one was ignored", joined.node);
    Some(CheckOutcome::of(Check::Threads, &[violation("joined-messages", sentence)], &["node-logs"]))
}

/// Returns a remark if a node had several threads, but the test could not have found a data race between them.
pub(super) fn missing_preemption(outcome: &Outcome, config: &TestConfig) -> Option<Remark> {
    let remark = if config.processors == 1 { Remark::NotPreempted } else { Remark::NoPreemptionPoint };
    (outcome.threads == Threads::NotPreempted).then_some(remark)
}
