//! Runs unmodified programs on a simulated clock by trapping the system calls that block, read the time or return
//! random bytes.
//!
//! The programs run under ptrace, one thread at a time across all nodes, in an order determined by a seed. Computation
//! takes no virtual time. When every thread is blocked, the caller advances the clock to the next event. A [`Tracer`]
//! does not interpret the programs' messages; the caller owns their stdin and stdout.
//! `docs/virtual-time.md` in the repository describes what is deterministic and what is not.
//!
//! This is the only gossip-gloomers crate with unsafe code, all of which is in the module `ptrace::host::system`.

pub mod clock;
#[cfg(all(target_os = "linux", any(target_arch = "aarch64", target_arch = "x86_64")))]
mod damage;
pub mod folders;
#[cfg(all(target_os = "linux", any(target_arch = "aarch64", target_arch = "x86_64")))]
mod kernel;
#[cfg(all(target_os = "linux", any(target_arch = "aarch64", target_arch = "x86_64")))]
mod network;
pub mod observer;
#[cfg(all(target_os = "linux", any(target_arch = "aarch64", target_arch = "x86_64")))]
mod ptrace;

#[cfg(all(target_os = "linux", any(target_arch = "aarch64", target_arch = "x86_64")))]
pub use network::{DelaySampler, Links, PacketFault, Transfer, TransferOutcome};
#[cfg(all(target_os = "linux", any(target_arch = "aarch64", target_arch = "x86_64")))]
pub use ptrace::{
    CapturedWrite, CpuSample, LoggedCall, Pace, Status, StderrSpan, Tracer, UnreadOutputs, block_sigchld,
    unblock_sigchld_on_spawn, withhold_descriptors,
};

/// The system cannot trace programs. The text says why, and what the user can do.
#[derive(Debug)]
pub struct TracingRefused(String);

impl std::fmt::Display for TracingRefused {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for TracingRefused {}

/// Damage to the files in the folder of a node that is not running.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Damage {
    /// What happens to the files.
    pub kind: DamageKind,
    /// The seed that chooses the file and the position in it.
    pub seed: u32,
    /// The file or folder that the damage is limited to, relative to the node's folder.
    pub path: Option<String>,
}

/// A way in which files are damaged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DamageKind {
    /// One bit of one file is inverted.
    BitFlip,
    /// One file loses its end.
    Truncate,
    /// All files and folders are removed.
    Wipe,
}

/// A fault of the disk that holds a node's folder.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskFault {
    /// Reads, writes and syncs fail with `EIO`.
    Error,
    /// A call that needs more space fails with `ENOSPC`.
    Full,
    /// Syncs fail with `EIO`.
    SyncError,
    /// Writes and syncs block until the fault ends.
    Stall,
}

/// The suspension of a thread at one instruction of its executable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Switch {
    /// The address of the instruction in the executable file.
    pub address: u64,
    /// The first bytes of the code at that address. A program that has other code there has changed, and the address
    /// may be in the middle of one of its instructions.
    pub code: u64,
    /// The time for which the thread is suspended.
    pub length: gossip_gloomers_runtime::time::Duration,
}

/// Whether the races between a node's threads had a chance to occur.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Threads {
    /// No process has run with several threads since its node started up.
    #[default]
    Single,
    /// A process has run with several threads, but no thread has been preempted.
    NotPreempted,
    /// A thread has been preempted between two system calls.
    Preempted,
}
