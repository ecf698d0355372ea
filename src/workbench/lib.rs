//! The top layer of the workbench: the test kit for Rust nodes, and the `gloomers` command.
//!
//! Outside of tests, a module depends only on modules that are declared above it.

#![forbid(unsafe_code)]
#![cfg_attr(feature = "command", expect(unreachable_pub, reason = "`pub` marks the items that the modules share"))]

pub mod simulation;

#[cfg(feature = "command")]
use gossip_gloomers_simulator::judge::exit_status;
#[cfg(feature = "command")]
mod time_limit;

#[cfg(feature = "command")]
mod report;

#[cfg(feature = "command")]
mod swarm;

#[cfg(feature = "command")]
mod cli;

#[cfg(feature = "command")]
pub use cli::main;
