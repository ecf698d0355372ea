//! End-to-end tests of real processes through the command line: verdicts, exit codes, files and message counts.
//!
//! These tests run in real time, so they assert nothing about the speed of the machine. A run that was too short for a
//! test's purpose is repeated with more time, and figures such as messages per operation are checked in virtual time.

#[path = "../../programs/broken.rs"]
mod broken;
mod disks;
mod faults;
mod healthy;
mod host;
mod interruption;
mod limit;
mod run;
mod scenario;
mod threads;
