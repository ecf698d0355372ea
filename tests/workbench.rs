//! Integration tests of the workbench: the `gloomers` command, its verdicts and reports, and programs in virtual time.

mod binary;
mod challenges;
mod command_line;
mod earlier_examples;
mod executables;
mod explain;
mod golden;
mod main_phase;
mod patience;
mod programs;
mod prose;
#[path = "../src/runtime/tests/protocol.rs"]
mod protocol;
mod recordings;
mod report;
mod services;
mod simulation;
mod skip;
mod tools;
mod transcripts;
mod virtual_time;
