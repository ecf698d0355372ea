//! End-to-end tests of real processes through the command line: verdicts, exit codes, files and message counts.
//!
//! These tests run in real time, so they assert nothing about the speed of the machine. A run that was too short for a
//! test's purpose is repeated with more time, and figures such as messages per operation are checked in virtual time.

#[path = "../binary.rs"]
mod binary;
mod broken;
mod disks;
#[path = "../executables.rs"]
mod executables;
mod faults;
mod healthy;
mod host;
mod interruption;
mod limit;
#[path = "../main_phase.rs"]
mod main_phase;
#[path = "../patience.rs"]
mod patience;
#[path = "../prose.rs"]
mod prose;
mod run;
mod scenario;
#[path = "../skip.rs"]
mod skip;
mod threads;
#[path = "../tools.rs"]
mod tools;
