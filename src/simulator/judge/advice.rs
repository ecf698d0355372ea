//! The checks that never affect a verdict, but warn that a pass shows less than it seems to.

use gossip_gloomers_checker::quote::quote;

use super::check_outcome::violation;
use super::{Check, CheckOutcome, Mode};
use crate::network::{Fate, SECOND_INIT_OK};
use crate::runner::{Outcome, RequestRecord, RequestResult, TestConfig};

/// Warns if most requests of the main phase timed out. A plan is exempt, because it may consist only of such requests.
pub(super) fn timeouts(outcome: &Outcome, config: &TestConfig, mode: Mode) -> Option<CheckOutcome> {
    let log = &outcome.requests;
    let main_requests = &log.requests[..log.main_phase];
    let has_timed_out = |request: &&RequestRecord| request.result == RequestResult::Timeout;
    let main_timeouts = main_requests.iter().filter(has_timed_out).count();
    if mode.is_plan || main_timeouts <= main_requests.len() / 2 {
        return None;
    }

    // The history consists of the first `recorded` requests. Quote its figures if most of those timed out too.
    let history_timeouts: Vec<_> = log.requests.iter().take(log.recorded).filter(has_timed_out).collect();
    let requests = if history_timeouts.len() > log.recorded / 2 {
        format!("{} of {} requests", history_timeouts.len(), log.recorded)
    } else {
        format!("in the main phase, {main_timeouts} of {} requests", main_requests.len())
    };

    let first = history_timeouts.first()?;
    let dropped = describe_dropped(first, outcome, config).unwrap_or_default();
    let sentence = format!("{requests} got no reply in time{dropped}");
    Some(CheckOutcome::of(Check::Timeouts, &[violation("timeouts", sentence)], &[]))
}

/// Returns a clause about the first message from a request's node, or reply to that node, that was dropped while the
/// request waited.
fn describe_dropped(request: &RequestRecord, outcome: &Outcome, config: &TestConfig) -> Option<String> {
    let node = config.nodes[request.node?].as_str();
    let test_start = outcome.journal.zero();
    let waiting = (test_start + request.sent)..(test_start + request.ended);

    let mut sent_meanwhile = outcome.journal.records().iter().filter(|message| waiting.contains(&message.sent));
    let message = sent_meanwhile.find(|message| {
        let is_from_node = *message.src == *node;
        let is_reply_to_node = *message.dest == *node && message.header.is_reply();
        let was_dropped = matches!(message.fates[..], [(_, Fate::Partitioned | Fate::Lost)]);
        was_dropped && (is_from_node || is_reply_to_node)
    })?;

    Some(format!(
        "; while the first one waited on {node}, `{}` from {} to {} was dropped (message {})",
        quote(message.header.kind_or_empty()),
        message.src,
        message.dest,
        message.id
    ))
}

/// Warns of a second `init_ok` that happened to arrive before its client left.
pub(super) fn init_replies(outcome: &Outcome) -> Option<CheckOutcome> {
    let node = outcome.extended.repeated_init_ok.as_ref()?;
    let sentence = format!("{node} may be muted (ignored) in another run, because it printed {SECOND_INIT_OK}");
    Some(CheckOutcome::of(Check::InitReplies, &[violation("second-init-ok", sentence)], &[]))
}
