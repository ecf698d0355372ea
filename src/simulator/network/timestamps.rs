//! Converts times to the unit in which reports store them.

use gossip_gloomers_runtime::time::Time;

/// Returns a time in whole microseconds. The result is signed, so that a later origin can be subtracted from it.
pub(crate) fn micros(time: Time) -> i64 {
    i64::try_from(time.as_nanos() / 1000).expect("u64::MAX / 1000 fits in an i64")
}
