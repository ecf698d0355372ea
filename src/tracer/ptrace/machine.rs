//! The machine that a node sees: its `/proc`, host name and network interfaces, its randomness and its stack address.
//!
//! Besides the records, this folder changes only the caches `devices` and `random_instructions`.

mod identity;
pub(super) mod interfaces;
mod mount_table;
mod procfs;
pub(super) mod random_device;
mod random_instructions;
mod stack;
