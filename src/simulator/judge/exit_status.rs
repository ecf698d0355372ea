//! The exit statuses of the `gloomers` command (protocol §4.7).

use gossip_gloomers_checker::check::Verdict;

use super::assessment::EarlyEnd;
use crate::runner::TestError;

/// Every test was valid.
pub const VALID: u8 = 0;
/// A test was invalid.
pub const INVALID: u8 = 1;
/// A test's verdict was unknown.
pub const UNKNOWN: u8 = 2;
/// `--check-determinism` found that two runs of a test differ.
pub const NONDETERMINISTIC: u8 = 3;
/// The user pressed Ctrl-C.
pub const INTERRUPTED: u8 = 130;
/// The arguments are invalid.
pub const BAD_ARGUMENTS: u8 = 254;
/// A test could not run to completion.
pub const BROKEN: u8 = 255;

/// Returns the exit status for a verdict.
pub const fn status_of(verdict: Verdict) -> u8 {
    match verdict {
        Verdict::True => VALID,
        Verdict::False => INVALID,
        Verdict::Unknown => UNKNOWN,
    }
}

/// Returns the exit status of a test that `error` ended early.
pub const fn status_of_error(error: &TestError) -> u8 {
    status_of_early_end(EarlyEnd::of(error))
}

pub(super) const fn status_of_early_end(end: EarlyEnd) -> u8 {
    match end {
        EarlyEnd::Interrupted => INTERRUPTED,
        EarlyEnd::Stopped => UNKNOWN,
        EarlyEnd::Aborted => BROKEN,
    }
}
