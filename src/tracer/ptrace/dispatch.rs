//! Dispatches system calls: their table, the filter that traps them, their handlers, their results and their log.
//!
//! Besides the records, this folder changes `log`, `work` and `startup_work`. `to_files` passes calls and faults to
//! `files`, adds the threads that a disk releases to `schedule`, and tells `network` of a power failure.

mod arguments;
pub(super) mod call_log;
mod decide;
pub(super) mod filter;
mod handlers;
pub(super) mod outputs;
mod redirects;
mod returns;
pub(super) mod syscalls;
mod to_files;
pub(super) mod work;
