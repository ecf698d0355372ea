//! A model of the kernel features that affect timing and ordering: scheduling, clocks, timers, futexes, signals, waits
//! on file descriptors, the space of files, and the loss of unsynced writes in a power failure.
//!
//! The model does no I/O. It takes the time, the process's memory and the readiness of file descriptors as arguments,
//! and returns the threads to wake. The `ptrace` module applies the result to the real processes.

pub(crate) mod clocks;
pub(crate) mod descriptors;
pub(crate) mod futexes;
pub(crate) mod polling;
pub(crate) mod schedule;
pub(crate) mod signals;
pub(crate) mod space;
pub(crate) mod timers;
pub(crate) mod unsynced;

use std::io;

/// An index into the tracer's process table. Indices are never reused.
pub(crate) type ProcessId = usize;
/// An index into the tracer's thread table. Indices are never reused.
pub(crate) type ThreadId = usize;

/// Access to the memory of a process that is making a system call.
pub(crate) trait Memory {
    fn read_u32(&self, address: u64) -> io::Result<u32>;
    fn read_u64(&self, address: u64) -> io::Result<u64>;
    fn write_u32(&self, address: u64, value: u32) -> io::Result<()>;
    /// Returns the key of the futex at `address`. Processes that share memory get the same key even if they map it at
    /// different addresses.
    fn word(&self, address: u64) -> futexes::FutexKey;
}
