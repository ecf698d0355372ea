//! A model of what the kernel does for programs, as far as time and order matter: who runs next, clocks, timers,
//! locks, signals, waits for descriptors, and what a power failure leaves of files.
//!
//! It knows no process. Time, memory and what is ready are arguments, and what it returns says which threads go on; the
//! tracer carries that out.

pub(crate) mod clocks;
pub(crate) mod descriptors;
pub(crate) mod futexes;
pub(crate) mod polling;
pub(crate) mod schedule;
pub(crate) mod signals;
pub(crate) mod timers;
pub(crate) mod unsynced;

use std::io;

/// The index of a process; never reused.
pub(crate) type ProcessId = usize;
/// The index of a thread; never reused.
pub(crate) type ThreadId = usize;

/// The memory of a process, as its system calls use it.
pub(crate) trait Memory {
    fn read_u32(&self, address: u64) -> io::Result<u32>;
    fn read_u64(&self, address: u64) -> io::Result<u64>;
    fn write_u32(&self, address: u64, value: u32) -> io::Result<()>;
    /// The word at an address, which other processes may see at other addresses.
    fn word(&self, address: u64) -> futexes::Word;
}
