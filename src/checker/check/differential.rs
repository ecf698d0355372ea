//! Differential tests that compare the checkers with naive oracles on random valid and invalid histories.
//!
//! Each oracle implements the definitions in protocol §12 and §13 as directly as possible, regardless of speed, and
//! shares no code with its checker. By default, a few hundred histories are generated per workload; set `SEEDS=100000`
//! for more. A failure prints the seed and the history, and `FIRST_SEED=N SEEDS=1` reproduces it.

mod banks;
mod commits;
mod counters;
mod fifo;
mod generate;
mod lock_models;
mod locks;
mod logs;
mod queues;
pub(super) mod registers;
mod requests;
mod sets;
mod txn;

use std::collections::BTreeSet;

use super::{CheckError, CheckReport, Verdict};
use crate::history::History;
pub(super) use generate::generate;
use generate::{Rng, Service};

/// The default number of histories per workload.
const SEEDS: u64 = 400;

/// Coverage is asserted only with at least this many seeds, because a shorter run may miss a rare kind of history.
const MIN_SEEDS_FOR_COVERAGE: u64 = 5_000;

/// Generates histories with fewer than `operations` operations and calls `judge` on each.
///
/// `judge` compares the checker with the oracle. It returns either coverage labels for the history or a description of
/// the mismatch. In a long run, every label in `kinds` must occur.
fn run_differential<S: Service>(
    operations: usize,
    service: impl Fn(&mut Rng) -> S,
    judge: impl Fn(&History) -> Result<Vec<&'static str>, String>,
    kinds: &[&str],
) {
    let number = |name, default| std::env::var(name).map_or(default, |text| text.parse().expect("a number"));
    let (first, count) = (number("FIRST_SEED", 0), number("SEEDS", SEEDS));
    let mut found = BTreeSet::new();
    for seed in first..first + count {
        let history = generate(seed, operations, &service);
        match judge(&history) {
            Ok(kinds) => found.extend(kinds),
            Err(difference) => {
                let mut text = Vec::new();
                history.write_edn(&mut text).expect("writing to memory cannot fail");
                panic!("seed {seed}: {difference}\n{}", String::from_utf8_lossy(&text));
            }
        }
    }
    if count >= MIN_SEEDS_FOR_COVERAGE {
        let missing: Vec<_> = kinds.iter().filter(|kind| !found.contains(*kind)).collect();
        assert!(missing.is_empty(), "no history covered {missing:?}; covered: {found:?}");
    }
}

/// Compares a checker's report and verdict with the oracle's. `expected` is `None` if the checker should return an
/// error.
fn compare<R: CheckReport + PartialEq>(
    found: Result<R, CheckError>,
    expected: Option<(Verdict, R)>,
) -> Result<Vec<&'static str>, String> {
    let found = found.ok().map(|report| (report.verdict(), report));
    if found != expected {
        return Err(format!("found {found:#?}, expected {expected:#?}"));
    }
    Ok(vec![expected.map_or("error", |(verdict, _)| verdict.word())])
}

/// Returns a matrix in which `[from][to]` is true if a non-empty path leads from `from` to `to`.
fn transitive_closure(count: usize, edge: impl Fn(usize, usize) -> bool) -> Vec<Vec<bool>> {
    let mut paths: Vec<Vec<bool>> = (0..count).map(|from| (0..count).map(|to| edge(from, to)).collect()).collect();
    for via in 0..count {
        for from in 0..count {
            for to in 0..count {
                paths[from][to] |= paths[from][via] && paths[via][to];
            }
        }
    }
    paths
}
