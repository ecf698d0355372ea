//! The workbench of gossip-gloomers: what `maelstrom test` does, without a JVM.
//!
//! A module depends on those above it in this list.

#![forbid(unsafe_code)]
#![expect(unreachable_pub, reason = "public among the modules of the workbench")]
#![cfg_attr(not(feature = "command"), allow(dead_code, unused_imports, reason = "the test kit needs a part of it"))]

mod edn;
mod format;
mod json;
mod quote;
mod terminal;
mod text_file;

mod history;
mod network;
mod services;

mod cluster;
mod nemesis;

mod check;

mod generator;
mod scenario;
mod workload;

mod runner;

mod judge;

#[cfg(feature = "command")]
mod explain;

#[cfg(feature = "command")]
mod workers;

#[cfg(feature = "command")]
mod trials;

#[cfg(feature = "command")]
mod shrink;

#[cfg(feature = "command")]
mod experiments;

mod report;

#[cfg(feature = "command")]
mod swarm;

#[cfg(feature = "command")]
mod cli;
pub mod simulation;

#[cfg(feature = "command")]
pub use cli::main;
