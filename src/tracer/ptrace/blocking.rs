//! The system calls that wait for time, data, a lock, a child or a signal, and those that send signals or take PIDs.
//!
//! Besides the records, this folder changes `futexes` and `last_polled`.

mod futex;
pub(super) mod pids;
mod reads;
pub(super) mod signals;
pub(super) mod waits;
