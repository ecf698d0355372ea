//! Integration tests of the workbench: the `gloomers` command, its verdicts and reports, and programs in virtual time.

mod challenges;
mod command_line;
mod example_faults;
mod explain;
mod golden;
mod programs;
mod report;
mod services;
mod simulation;
mod virtual_time;
