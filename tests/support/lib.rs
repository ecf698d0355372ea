//! Helpers that several test programs share.
//!
//! The benchmarks include two of these files by their paths, so that they need not build this crate's dependencies.

#![allow(
    missing_docs,
    clippy::missing_errors_doc,
    clippy::missing_panics_doc,
    clippy::must_use_candidate,
    clippy::new_without_default,
    clippy::return_self_not_must_use,
    reason = "these lints are for published interfaces, and a helper fails its test by panicking"
)]

// The benchmarks know the runtime by the name that users see.
extern crate gossip_gloomers_runtime as gossip_gloomers;

pub mod allocations;
pub mod bare_node;
pub mod binary;
pub mod built;
pub mod cluster;
pub mod corpus;
pub mod earlier;
pub mod executables;
pub mod golden;
pub mod gossip_meta;
pub mod host;
pub mod main_phase;
pub mod patience;
pub mod prose;
pub mod protocol;
pub mod recordings;
pub mod rng;
pub mod run;
pub mod seeds;
pub mod skip;
pub mod tools;
