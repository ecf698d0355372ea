//! The second layer of the workbench: runs a test, in virtual or in real time, and judges the outcome.
//!
//! Outside of tests, a module depends only on modules that are declared above it.

#![forbid(unsafe_code)]
#![allow(
    missing_docs,
    unreachable_pub,
    clippy::missing_errors_doc,
    clippy::missing_panics_doc,
    clippy::must_use_candidate,
    clippy::return_self_not_must_use,
    rustdoc::private_intra_doc_links,
    reason = "`pub` marks the items that the workbench's modules and crates share, not an API for users"
)]

pub mod network;
pub mod notes;
pub mod services;

pub mod cluster;
pub mod nemesis;

pub mod generator;
pub mod scenario;
pub mod workload;

pub mod config;
pub mod flood;
mod testbed;

mod faults;
pub mod runner;

pub mod judge;
pub mod plan;
pub mod regression;
