//! The checks that never affect a verdict, but warn that a pass shows less than it seems to.

use gossip_gloomers_checker::quote::quote;

use super::check_outcome::violation;
use super::{Check, CheckOutcome, Mode};
use crate::network::{Fate, SECOND_INIT_OK};
use crate::runner::{Outcome, RequestRecord, RequestResult, TestConfig};

/// Warns if most requests of the main phase timed out. A plan may consist only of such requests.
pub(super) fn timeouts(outcome: &Outcome, config: &TestConfig, mode: Mode) -> Option<CheckOutcome> {
    let log = &outcome.requests;
    let has_timed_out = |request: &&RequestRecord| request.result == RequestResult::Timeout;
    let in_main_phase = log.requests[..log.main_phase].iter().filter(has_timed_out).count();
    if mode.is_plan || 2 * in_main_phase <= log.main_phase {
        return None;
    }
    let unanswered: Vec<_> = log.requests.iter().take(log.recorded).filter(has_timed_out).collect();
    let dropped = describe_dropped(unanswered.first()?, outcome, config).unwrap_or_default();
    let requests = if 2 * unanswered.len() > log.recorded {
        format!("{} of {} requests", unanswered.len(), log.recorded)
    } else {
        format!("in the main phase, {in_main_phase} of {} requests", log.main_phase)
    };
    let sentence = format!("{requests} got no reply in time{dropped}");
    Some(CheckOutcome::of(Check::Timeouts, &[violation("timeouts", sentence)], &[]))
}

/// Names the first message to or from the node of a request that was dropped while the request waited.
fn describe_dropped(request: &RequestRecord, outcome: &Outcome, config: &TestConfig) -> Option<String> {
    let node = config.nodes[request.node?].as_str();
    let waiting = outcome.journal.zero() + request.sent..outcome.journal.zero() + request.ended;
    let message = outcome.journal.records().iter().find(|message| {
        waiting.contains(&message.sent)
            && (*message.src == *node || *message.dest == *node && message.header.is_reply())
            && matches!(message.fates[..], [(_, Fate::Partitioned | Fate::Lost)])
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
