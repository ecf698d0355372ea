//! The nodes' data folders, whose contents survive a kill and restart.

use std::path::{Path, PathBuf};

use crate::cluster::shutdown;
use gossip_gloomers_tracer::folders::file_name;

/// The environment variable that holds the path of a node's data folder.
pub const DATA_DIR_VARIABLE: &str = "GLOOMERS_NODE_DIR";

/// The parent folder of the data folders of one test, or of its other files.
#[derive(Debug)]
pub enum Folders {
    /// The folder is kept after the test.
    Kept(PathBuf),
    /// The folder is removed when this value is dropped.
    Temporary(PathBuf),
}

impl Folders {
    /// Picks a new temporary path, and marks it for removal in case the process has to exit early.
    pub fn temporary() -> Self {
        let name = format!("gloomers-{:016x}", rand::random::<u64>());
        let root = std::env::temp_dir().join(name);
        shutdown::mark(&root);
        Self::Temporary(root)
    }

    pub fn root(&self) -> &Path {
        let (Self::Kept(root) | Self::Temporary(root)) = self;
        root
    }

    pub fn of(&self, node: &str) -> PathBuf {
        self.root().join(file_name(node))
    }
}

impl Drop for Folders {
    fn drop(&mut self) {
        if let Self::Temporary(root) = self {
            shutdown::remove_tree(root);
            shutdown::unmark(root);
        }
    }
}
