//! Access to the real kernel and to stopped threads: system calls, memory, registers and the text files of `/proc`.
//!
//! This folder changes no state of the tracer.

pub(super) mod affinity;
pub(super) mod memory;
pub(super) mod memory_map;
pub(super) mod proc_text;
pub(super) mod readiness;
pub(super) mod registers;
pub(super) mod siginfo;
pub(super) mod system;
pub(super) mod ticks;
