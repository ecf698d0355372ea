//! The checks that never affect a verdict, but warn that a pass shows less than it seems to.

use gossip_gloomers_checker::quote::quote;

use super::check_outcome::violation;
use super::{Check, CheckOutcome, Mode};
use crate::network::{Fate, SECOND_INIT_OK};
use crate::runner::{Outcome, RequestRecord, RequestResult, TestConfig};

/// Warns if most requests of the main phase timed out. A plan is exempt, because it may consist only of such requests.
pub(super) fn timeouts(outcome: &Outcome, config: &TestConfig, mode: Mode) -> Option<CheckOutcome> {
    if mode.is_plan {
        return None;
    }
    let log = &outcome.requests;
    let main_phase_share = describe_majority_of_timeouts(&log.requests, log.main_phase)?;
    let first_timeout = log.requests.iter().take(log.recorded).find(|it| it.result == RequestResult::Timeout)?;

    // Quote the figures of the whole history if most of its requests timed out too.
    let share = match describe_majority_of_timeouts(&log.requests, log.recorded) {
        Some(history_share) => history_share,
        None => format!("in the main phase, {main_phase_share}"),
    };
    let dropped = describe_dropped(first_timeout, outcome, config).unwrap_or_default();
    let sentence = format!("{share} got no reply in time{dropped}");
    Some(CheckOutcome::of(Check::Timeouts, &[violation("timeouts", sentence)], &[]))
}

/// Returns a phrase such as "7 of 9 requests" if more than half of the first `count` requests timed out.
fn describe_majority_of_timeouts(requests: &[RequestRecord], count: usize) -> Option<String> {
    let timeouts = requests.iter().take(count).filter(|it| it.result == RequestResult::Timeout).count();
    if timeouts > count / 2 { Some(format!("{timeouts} of {count} requests")) } else { None }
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
