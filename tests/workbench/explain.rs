//! Tests that failures are explained step by step, and that the run's stored files support every claim.
//!
//! Each test program has one deliberate bug and runs in virtual time, so all times and message IDs are deterministic.
//! The tests are skipped with a notice if Python is missing or the system forbids ptrace.
#![cfg(all(target_os = "linux", any(target_arch = "aarch64", target_arch = "x86_64")))]

pub(crate) mod citations;
mod expected;
mod last_screen;
mod lookalikes;
mod minimal_test;
mod misleading;
mod mistakes;
mod oracle;
mod programs;
mod run;
mod sets;
mod shrinking;
mod slow_start;
mod source_lines;
mod trace;
mod unread_fields;
mod workloads;

use oracle::Oracle;
pub(crate) use run::source;
use run::{Run, is_possible};

/// Checks every explanation of a program across many seeds.
fn claims_hold(program: &str, options: &str, seeds: u64) {
    if !is_possible() {
        return;
    }
    let mut checked = 0;
    for seed in 1..=seeds {
        let run = Run::of(program, options, seed);
        let oracle = Oracle::of(&run);
        checked += run.explanations(&[]).iter().map(|explanation| oracle.check(explanation)).sum::<usize>();
    }
    assert!(checked as u64 >= 2 * seeds, "only {checked} claims were checked");
}
