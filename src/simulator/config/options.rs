//! The table of the options that describe a test, with one row for each option.
//!
//! Parsing, help, shell completion, range checks, configuration files, a swarm's fixed values and the printed command
//! all follow from the rows. Options are read and printed in the order of the rows. Printed commands are stored in
//! reports, so that order must not change.

mod checks;
mod definition;
mod faults;
mod load;
mod network;
mod overrides;
mod programs;
mod table;
mod values;

pub use definition::{Command, Group, TestOption};
pub use load::NODE_OPTIONS;
pub use overrides::{InvalidValue, Overrides, WorkloadChoice};
pub use table::{TestCommand, all, named};
pub use values::{BareNumber, Refusal, duration};
