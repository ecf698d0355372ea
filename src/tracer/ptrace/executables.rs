//! Reads executables and the vDSO, to find their functions and the places for patches and breakpoints.
//!
//! This folder changes no state of the tracer, apart from the caches that are passed to it.

pub(super) mod breakpoints;
pub(super) mod elf;
mod go_functions;
pub(super) mod preemption_points;
pub(super) mod vdso;
