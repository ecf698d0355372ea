//! The only allowed way to skip a test, as enforced by `tests/repository/tidy.rs`.
//!
//! A doctest cannot be skipped this way, because rustdoc hides the output of passing tests. Mark it `no_run`, and test
//! the behavior elsewhere.

use std::io::Write as _;

/// Reports that the test of `subject` cannot run without `prerequisite`, such as `python3` or `ptrace`.
///
/// The scripts in `.ci` fail if they see this report, unless the machine is meant to lack the prerequisite.
pub fn skip(subject: &str, prerequisite: &str) {
    assert!(!prerequisite.contains(' '), "the scripts in .ci list prerequisites as words");
    // The harness names the thread of a test after the test.
    let test = std::thread::current().name().map_or_default(|name| format!("{name}: "));
    // Write to stderr directly, because the test harness captures `eprintln!`. Start with a newline, because the
    // harness or another test may be in the middle of a line.
    let line = format!("\nskipped: {test}{subject}: needs {prerequisite}\n");
    std::io::stderr().write_all(line.as_bytes()).expect("stderr is writable");
}
