//! Regression tests: saved failures that hold everything but the programs, and that run with several seeds.
//!
//! `gloomers regress`, a swarm's corpus and the test kit all read a [`SavedTest`], bind it to their programs, and let
//! [`RegressionTest::decide`] combine its runs.

pub mod corpus;
mod file;
mod folder;
mod saved;
mod verdict;

pub use folder::{NamedTest, read_all};
pub use saved::{MAX_REPETITIONS, RegressionTest, SavedTest};
pub use verdict::RegressionResult;

pub use crate::judge::{Need, RunVerdict};

#[cfg(test)]
mod tests;
