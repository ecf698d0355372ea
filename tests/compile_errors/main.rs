//! Checks the compiler's error messages for incorrectly written nodes. Each program has a `.stderr` file with the
//! expected errors.
//!
//! The wording differs between compiler versions, so the test is skipped unless the compiler is [`COMPILER`]. The
//! programs are built against a separate copy of the library, so even `cargo test --workspace` leaves them out. Run
//! `cargo test --package compile-errors --features trybuild`, with `TRYBUILD=overwrite` to update the expected errors.

use std::process::Command;

const COMPILER: &str = "rustc 1.100.";

#[test]
fn incorrect_nodes_get_helpful_compile_errors() {
    let rustc = std::env::var_os("RUSTC").unwrap_or_else(|| "rustc".into());
    let version = Command::new(rustc).arg("--version").output().expect("a compiler runs");
    let version = String::from_utf8_lossy_owned(version.stdout);
    if !version.starts_with(COMPILER) {
        test_support::skip::skip("the compile error tests", &COMPILER.trim_end_matches('.').replace(' ', "-"));
        return;
    }
    let programs = trybuild::TestCases::new();
    programs.compile_fail("programs/*.rs");
    // A passing program makes trybuild build all programs instead of only checking them. That is necessary because a
    // missing handler is detected only during code generation.
    programs.pass("../../examples/first_node/echo.rs");
}
