//! The gossip-gloomers workbench: the equivalent of `maelstrom test`, without a JVM.
//!
//! Outside of tests, a module depends only on modules that are declared above it.

#![forbid(unsafe_code)]
#![expect(unreachable_pub, reason = "`pub` marks the items that the workbench's modules share")]
#![cfg_attr(not(feature = "command"), allow(dead_code, unused_imports, reason = "the test kit uses only some items"))]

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
#[cfg_attr(
    not(all(target_os = "linux", any(target_arch = "aarch64", target_arch = "x86_64"))),
    allow(dead_code, reason = "only traced programs can be replayed")
)]
mod locate;

#[cfg(feature = "command")]
mod workers;

#[cfg(feature = "command")]
mod trials;

#[cfg(feature = "command")]
mod shrink;

#[cfg(feature = "command")]
mod experiments;

mod report;

pub mod simulation;

#[cfg(feature = "command")]
mod swarm;

#[cfg(feature = "command")]
mod cli;

#[cfg(feature = "command")]
pub use cli::main;
