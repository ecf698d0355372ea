//! Waits for events in real time, so that a slow or busy machine makes a test take longer but does not make it fail.

#![expect(clippy::disallowed_methods, reason = "the tests wait for other threads and processes")]

use std::thread;
use std::time::{Duration, Instant};

/// How long a test waits for any event before it reports a hang.
pub const HANG_LIMIT: Duration = Duration::from_mins(2);

/// The factors by which [`with_slack`] stretches time. With the last one, a test of two seconds takes about as long as
/// [`HANG_LIMIT`].
const SLACKS: [u32; 4] = [1, 4, 16, 64];

/// Calls `poll` until it returns a value.
///
/// # Panics
/// After [`HANG_LIMIT`].
#[track_caller]
pub fn poll_until<T>(event: &str, mut poll: impl FnMut() -> Option<T>) -> T {
    let start = Instant::now();
    loop {
        if let Some(value) = poll() {
            return value;
        }
        assert!(start.elapsed() < HANG_LIMIT, "timed out waiting for {event}");
        thread::sleep(Duration::from_millis(10));
    }
}

/// Calls `attempt` with ever more slack, which is the factor for its time limits, until the machine `had_time` for what
/// the test needs. Returns the last attempt in any case, so the caller's assertions still decide.
///
/// `had_time` must not ask for the right result if a bug could give the wrong result only now and then.
pub fn with_slack<T>(mut attempt: impl FnMut(u32) -> T, had_time: impl Fn(&T) -> bool) -> T {
    let [earlier @ .., last] = SLACKS;
    earlier.into_iter().map(&mut attempt).find(had_time).unwrap_or_else(|| attempt(last))
}
