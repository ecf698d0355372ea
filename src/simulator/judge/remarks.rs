//! The remarks that tell the user which bugs a test could not have found. They never affect the verdict.

use gossip_gloomers_checker::check::{Verdict, txn};
use gossip_gloomers_checker::history::OpKind;

use super::{Assessment, Mode};
use crate::cluster::Threads;
use crate::network::jitter::Jitter;
use crate::runner::{Outcome, OverlapRemedy, Remark, TestConfig};

/// Returns the remarks on what a finished test did not exercise or did not check.
pub(super) fn collect(outcome: &Outcome, config: &TestConfig, mode: Mode, assessment: &Assessment) -> Vec<Remark> {
    let mut remarks = Vec::new();
    if config.workload.descriptor().data.needs_overlap() && is_sequential(outcome) {
        remarks.push(Remark::NoOverlap(overlap_remedy(config, mode)));
    }

    let models = &config.consistency_models;
    let has_chosen_models = models.iter().any(|model| model != txn::DEFAULT_MODEL);
    if has_chosen_models && let Some(caveat) = config.workload.unused_models(models) {
        remarks.push(Remark::NotChecked(caveat));
    }
    remarks.extend(assessment.results.workload.caveats().into_iter().map(Remark::NotChecked));

    if !assessment.is_valid() && outcome.journal.has_replays() {
        remarks.push(Remark::Replays);
    }

    // A pass says nothing about data races between threads that were never preempted.
    if assessment.verdict == Verdict::True && outcome.threads == Threads::NotPreempted {
        remarks.push(if config.processors == 1 { Remark::NotPreempted } else { Remark::NoPreemptionPoint });
    }
    remarks
}

/// Returns whether the main phase had several requests, and no two of them overlapped.
fn is_sequential(outcome: &Outcome) -> bool {
    let log = &outcome.requests;
    let requests = &log.requests[..log.main_phase];
    // Requests are sorted by completion time, so a request that overlaps any earlier one also overlaps its predecessor.
    let follow_each_other = requests.is_sorted_by(|earlier, later| earlier.ended <= later.sent);
    if requests.len() < 2 || !follow_each_other {
        return false;
    }

    // Without latency and jitter, overlapping requests can start and end at the same instant. Their times then look
    // sequential, and only the order of the history's entries reveals the overlap.
    !has_overlap_in_history(outcome)
}

/// Returns whether a client operation of the main phase was invoked while another one was open.
fn has_overlap_in_history(outcome: &Outcome) -> bool {
    let ops = outcome.history.ops();
    let main_phase_length = outcome.recording.main_phase_end.map_or(ops.len(), |end| end.history_length);
    let mut has_open_operation = false;
    for op in ops.iter().take(main_phase_length).filter(|op| op.is_client()) {
        let is_invocation = op.kind == OpKind::Invoke;
        if is_invocation && has_open_operation {
            return true;
        }
        has_open_operation = is_invocation;
    }
    false
}

/// Returns the option that would most likely make operations overlap.
fn overlap_remedy(config: &TestConfig, mode: Mode) -> OverlapRemedy {
    if config.concurrency == 1 {
        OverlapRemedy::Concurrency
    } else if mode.is_virtual && config.jitter == Jitter::None {
        OverlapRemedy::Jitter
    } else {
        OverlapRemedy::Rate
    }
}
