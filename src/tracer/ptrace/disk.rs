//! The state of a node's disk, which holds the files in the node's folder.

use chacha20::ChaCha8Rng;

use super::contents::Contents;
use super::names::Names;
use crate::DiskFault;
use crate::kernel::ThreadId;

/// A node's disk.
#[derive(Default)]
pub(super) struct Disk {
    /// The changes that have not been synced, if power failures are simulated.
    pub(super) cache: Option<Cache>,
    pub(super) fault: Option<DiskFault>,
    /// Whether the node's program has been given an error because of a fault.
    pub(super) has_failed: bool,
    /// The threads that wait for the end of [`DiskFault::Stall`].
    pub(super) stalled: Vec<ThreadId>,
}

/// The changes that a power failure can undo.
pub(super) struct Cache {
    pub(super) contents: Contents,
    pub(super) names: Names,
    pub(super) rng: ChaCha8Rng,
}
