//! Integration tests of nodes as programs: their storage, their command lines, and how they handle invalid input.

mod handler_allocations;
mod hostile_input;
mod long_transactions;
mod node_help;
mod old_objects;
mod process;
mod storage;
#[cfg(feature = "simulation")]
mod transcripts;
