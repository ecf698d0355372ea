//! End-to-end tests in virtual time, which run the built-in nodes on the workbench's network, nemesis and checkers.
//!
//! Each test uses a few seeds by default. This command uses 40:
//! `SEEDS=40 cargo test --workspace --profile thorough --test workbench simulation -- --include-ignored`

mod budgets;
mod client_history;
mod determinism;
mod facts;
mod fault_choices;
mod faults;
mod fixture;
mod halts;
mod handlers;
mod incarnations;
mod kit;
mod propagation;
mod recording_cluster;
mod reports;
