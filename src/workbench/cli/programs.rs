//! Clusters of a program in virtual time, for tests that are run many at a time and leave no files.

use std::io;
use std::path::PathBuf;

use crate::cluster::program::Launch;
use crate::cluster::traced::{TracedCluster, block_stops};

/// The executable.
pub(super) struct Programs(PathBuf);

impl Programs {
    /// Threads that are started from now on may have clusters.
    pub(super) fn new(program: PathBuf) -> Self {
        block_stops();
        Self(program)
    }

    /// The nodes of one test; `durable` if they keep what they store when they are killed.
    pub(super) fn cluster(
        &self,
        names: Vec<String>,
        seed: u64,
        arguments: &[String],
        durable: bool,
    ) -> io::Result<TracedCluster> {
        TracedCluster::new(Launch { durable, ..Launch::new(self.0.clone(), arguments.to_vec()) }, names, seed)
    }
}
