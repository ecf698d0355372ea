//! Programs on a simulated clock: unmodified processes whose system calls are trapped if they wait, or ask for the time
//! or for random bytes.
//!
//! They run under ptrace, one thread at a time over all nodes, in an order that follows from a seed. Computing takes no
//! time; when every thread waits, the host advances the clock to the next event. A [`Tracer`] knows nothing of what the
//! programs say to each other: its host has their stdin and stdout. `docs/programs-in-virtual-time.md` of the
//! repository says what is exact and what is not.
//!
//! It is the only crate of gossip-gloomers with unsafe code, which is in one file.

pub mod clock;
#[cfg(all(target_os = "linux", any(target_arch = "aarch64", target_arch = "x86_64")))]
mod kernel;
#[cfg(all(target_os = "linux", any(target_arch = "aarch64", target_arch = "x86_64")))]
mod network;
#[cfg(all(target_os = "linux", any(target_arch = "aarch64", target_arch = "x86_64")))]
mod ptrace;
#[cfg(all(test, target_os = "linux", any(target_arch = "aarch64", target_arch = "x86_64")))]
#[path = "../../tests/skip.rs"]
mod skip;

#[cfg(all(target_os = "linux", any(target_arch = "aarch64", target_arch = "x86_64")))]
pub use network::{DrawDelay, Fate, Links, Transfer};
#[cfg(all(target_os = "linux", any(target_arch = "aarch64", target_arch = "x86_64")))]
pub use ptrace::{Pace, Status, Tracer, block_stops, explain_refusal, prepare, prepare_with_disk, prepare_with_pace};
