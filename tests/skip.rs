//! The only allowed way to skip a test, as enforced by `tests/tidy.rs`.
//!
//! A doctest cannot be skipped this way, because rustdoc hides the output of passing tests. Mark it `no_run`, and test
//! the behavior elsewhere.

use std::io::Write as _;

/// The environment variable that lists the prerequisites known to be present, separated by spaces. `.ci/machine` sets
/// it.
const REQUIRED: &str = "TESTS_REQUIRE";

/// Reports that the test of `subject` cannot run without `prerequisite`, such as `python3` or `ptrace`.
///
/// `.ci/run` lists all skipped tests in its final summary.
///
/// # Panics
/// If [`REQUIRED`] lists the prerequisite. In that case the machine is fine, so the test or the product is broken.
#[track_caller]
pub(crate) fn skip(subject: &str, prerequisite: &str) {
    let required = std::env::var(REQUIRED).unwrap_or_default();
    assert!(
        !required.split_whitespace().any(|name| name == prerequisite),
        "{subject} cannot be tested without {prerequisite}, but {REQUIRED} lists it as present"
    );
    // Write to stderr directly, because the test harness captures `eprintln!`. Start with a newline, because the
    // harness or another test may be in the middle of a line.
    let line = format!("\nskipped: {subject}: needs {prerequisite}\n");
    std::io::stderr().write_all(line.as_bytes()).expect("stderr is writable");
}
