//! The tracer's records of threads, processes, unfinished calls and sources of nondeterminism.
//!
//! Only `parking` has methods of the tracer. It changes a thread's state, together with `schedule`, `futexes` and
//! `last_polled`. The other modules define the records that the later folders change.

pub(super) mod caller;
pub(super) mod messages;
pub(super) mod nondeterminism;
mod parking;
pub(super) mod process;
mod unsealed;
