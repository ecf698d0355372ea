//! Integration tests of the workbench: the `gloomers` command, its verdicts and reports, and programs in virtual time.

mod binary;
mod challenges;
mod command_line;
mod earlier_examples;
mod executables;
mod explain;
mod golden;
mod programs;
mod report;
mod services;
mod simulation;
mod tools;
mod transcripts;
mod virtual_time;
