//! What the compiler says of a mistaken node: each program's errors are in the file beside it.
//!
//! Each version of the compiler words its errors in its own way. These are those of [`COMPILER`]; with another, the
//! test is skipped. The programs are built with a library of their own, so this runs only without the workbench, which
//! takes minutes to build: `cargo test --no-default-features --test mistakes`, with `TRYBUILD=overwrite` to rewrite
//! them.

#[path = "../skip.rs"]
mod skip;

use std::process::Command;

const COMPILER: &str = "rustc 1.95.";

#[test]
#[cfg_attr(feature = "workbench", ignore = "it would build the workbench again: cargo test --no-default-features")]
fn mistakes_are_named_by_the_compiler() {
    let rustc = std::env::var_os("RUSTC").unwrap_or_else(|| "rustc".into());
    let version = Command::new(rustc).arg("--version").output().expect("a compiler runs");
    let version = String::from_utf8_lossy(&version.stdout).into_owned();
    if !version.starts_with(COMPILER) {
        skip::skip("the compiler's messages about mistakes", COMPILER.trim_end_matches('.'));
        return;
    }
    let programs = trybuild::TestCases::new();
    programs.compile_fail("tests/mistakes/programs/*.rs");
    // Since a program must link, all are built and not only checked: a handler is missed when the engine is generated.
    programs.pass("examples/first_node/echo.rs");
}
