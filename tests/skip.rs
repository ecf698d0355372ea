//! The one way to skip a test. `tests/tidy.rs` forbids any other.
//!
//! A documentation test cannot skip, because rustdoc hides all output of one that passes. Mark it `no_run`, and test
//! its claim elsewhere.

use std::io::Write as _;

/// Lists the prerequisites that are known to be present, separated by spaces. `.ci/machine` sets it.
const REQUIRED: &str = "TESTS_REQUIRE";

/// Reports that the test of `subject` cannot run without `prerequisite`, such as `python3` or `ptrace`.
///
/// `.ci/run` repeats the line in its closing list.
///
/// # Panics
/// If [`REQUIRED`] lists the prerequisite: then the test or the product is broken, not the machine.
#[track_caller]
pub(crate) fn skip(subject: &str, prerequisite: &str) {
    let required = std::env::var(REQUIRED).unwrap_or_default();
    assert!(
        !required.split_whitespace().any(|name| name == prerequisite),
        "{subject} cannot be tested without {prerequisite}, but {REQUIRED} says that it is present"
    );
    // The harness captures `eprintln!`, but not this. It may be in the middle of a line, and other tests write too.
    let line = format!("\nskipped: {subject}: needs {prerequisite}\n");
    std::io::stderr().write_all(line.as_bytes()).expect("stderr is writable");
}
