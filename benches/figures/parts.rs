//! Runs the unit tests of the `figures` benchmark, which has no test harness: `cargo test --test figures-parts`.

#[path = "main.rs"]
mod figures;
