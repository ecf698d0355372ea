//! Takes the CPU away from a thread that does not wait, to expose races and to keep a run from hanging.
//!
//! Besides the records, this folder changes `now`, `schedule`, `preempted`, `switches`, `busy_nodes`, `pace`,
//! `spinning`, `untracked`, `early`, `ticks` and the CPU samples. `pace` also sets the delays of `network` and
//! `files`.

pub(super) mod busy_nodes;
pub(super) mod cpu_time;
mod go_runtime;
mod loggers;
pub(super) mod pace;
mod spins;
mod stalls;
pub(super) mod switches;
