//! The kinds of node that a test can run.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::Server;
use crate::cluster::simulated::SimulatedCluster;

/// The implementation under test.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum NodeSource {
    /// The built-in node for the workload.
    #[default]
    Builtin,
    /// An executable, with its path as the user gave it.
    Program(PathBuf),
    /// A server that only client programs can talk to.
    Server(Server),
    /// In-process nodes supplied by the test kit or by a test. These cannot be selected on the command line.
    Engines(ClusterFactory),
}

/// Creates a simulated cluster from the node count, the seed and the nodes' arguments.
#[derive(Clone)]
pub struct ClusterFactory(pub(crate) Arc<CreateCluster>);

type CreateCluster = dyn Fn(usize, u64, &[String]) -> Result<SimulatedCluster, String> + Send + Sync;

impl PartialEq for ClusterFactory {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for ClusterFactory {}

impl fmt::Debug for ClusterFactory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClusterFactory")
    }
}

impl NodeSource {
    /// Returns in-process nodes that `create` builds from the node count, the seed and the nodes' arguments.
    pub fn engines(
        create: impl Fn(usize, u64, &[String]) -> Result<SimulatedCluster, String> + Send + Sync + 'static,
    ) -> Self {
        Self::Engines(ClusterFactory(Arc::new(create)))
    }

    /// Returns the path of the executable if the nodes are an external program.
    pub fn program(&self) -> Option<&Path> {
        if let Self::Program(path) = self { Some(path) } else { None }
    }
}
