//! Limits the real time that the checkers' searches may take.

use std::rc::Rc;
use std::time::{Duration, Instant};

use gossip_gloomers_checker::check::SearchBudget;

/// Returns a budget that runs out after `limit` of real time.
#[expect(clippy::disallowed_methods, reason = "no state machine is running, and the checkers read no clock themselves")]
pub fn time_limit(limit: Duration) -> SearchBudget {
    let start = Instant::now();
    SearchBudget::Timed(limit, Rc::new(move || start.elapsed() >= limit))
}
