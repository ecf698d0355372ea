//! Differential tests that compare the checkers with naive oracles on random valid and invalid histories.
//!
//! Each oracle implements the definitions in protocol §12 and §13 as directly as possible, regardless of speed, and
//! shares no checking logic with its checker. Both use the same report types and the `history` and `edn` modules, so
//! these tests can miss a bug in that code, such as in the pairing of invocations with completions.
//!
//! By default, a few hundred histories are generated per workload; set `SEEDS=100000` for more. A failure prints the
//! seed and the history, and `FIRST_SEED=N SEEDS=1` reproduces it.

mod banks;
mod calls;
mod commits;
mod counters;
mod fifo;
mod generate;
mod lock_models;
mod locks;
mod logs;
mod queues;
pub(in crate::check) mod registers;
mod requests;
mod sets;
mod txn;

use std::collections::BTreeSet;

use crate::check::{CheckError, CheckReport, Verdict};
use crate::edn::Value;
use crate::history::History;
pub(in crate::check) use generate::generate;
use generate::{Rng, Service};

/// The default number of histories per workload.
const SEEDS: u64 = 400;

/// Coverage is asserted only with at least this many seeds, because a shorter run may miss a rare kind of history.
const MIN_SEEDS_FOR_COVERAGE: u64 = 5_000;

/// The result of comparing a checker with its oracle on one history: either labels for the cases that the history
/// covers, such as `valid` or `lost`, or a description of the mismatch.
type Agreement = Result<Vec<&'static str>, String>;

/// Generates histories with fewer than `operation_limit` operations, and panics if `judge` finds a mismatch in one of
/// them. In a long run, `judge` must also return each of the `required_labels` at least once.
fn run_differential<S: Service>(
    operation_limit: usize,
    new_service: impl Fn(&mut Rng) -> S,
    judge: impl Fn(&History) -> Agreement,
    required_labels: &[&str],
) {
    let first_seed = number_from_env("FIRST_SEED").unwrap_or(0);
    let seed_count = number_from_env("SEEDS").unwrap_or(SEEDS);

    let mut covered = BTreeSet::new();
    for seed in first_seed..first_seed + seed_count {
        let history = generate(seed, operation_limit, &new_service);
        match judge(&history) {
            Ok(labels) => covered.extend(labels),
            Err(mismatch) => {
                let mut text = Vec::new();
                history.write_edn(&mut text).expect("writing to memory cannot fail");
                panic!("seed {seed}: {mismatch}\n{}", String::from_utf8_lossy(&text));
            }
        }
    }

    if seed_count >= MIN_SEEDS_FOR_COVERAGE {
        let missing: Vec<_> = required_labels.iter().filter(|label| !covered.contains(*label)).collect();
        assert!(missing.is_empty(), "no history covered {missing:?}; covered: {covered:?}");
    }
}

fn number_from_env(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    Some(text.parse().expect("a number"))
}

/// Compares a checker's report and verdict with the oracle's. `expected` is `None` if the checker should return an
/// error.
fn compare<R: CheckReport + PartialEq>(found: Result<R, CheckError>, expected: Option<(Verdict, R)>) -> Agreement {
    let found = found.ok().map(|report| (report.verdict(), report));
    if found != expected {
        return Err(format!("found {found:#?}, expected {expected:#?}"));
    }
    Ok(vec![expected.map_or("error", |(verdict, _)| verdict.word())])
}

/// Accepts any verdict but `invalid`, for the history of a correct service.
fn require_not_invalid(found: Result<impl CheckReport, CheckError>) -> Agreement {
    match found {
        Ok(report) if report.verdict() != Verdict::False => Ok(vec![report.verdict().word()]),
        other => Err(format!("{other:#?}")),
    }
}

/// Returns the names of a report's anomalies and of its verdict.
fn coverage_labels(report: &impl CheckReport) -> Vec<&'static str> {
    let mut labels: Vec<_> = report.paragraphs().iter().map(|paragraph| paragraph.anomaly).collect();
    labels.push(report.verdict().word());
    labels
}

/// Returns the integers in a collection. A single integer counts as a collection of one.
fn integers(value: &Value) -> Vec<i64> {
    match value.items() {
        Some(items) => items.filter_map(|item| item.as_int()).collect(),
        None => Vec::from_iter(value.as_int()),
    }
}

/// Returns a copy of `items` without the item at `index`.
fn without<T: Clone>(items: &[T], index: usize) -> Vec<T> {
    [&items[..index], &items[index + 1..]].concat()
}

/// Returns a matrix in which `[from][to]` is true if a non-empty path leads from `from` to `to` (Warshall's
/// algorithm).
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
