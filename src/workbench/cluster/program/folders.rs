//! The nodes' data folders, whose contents survive a kill and restart.

use std::path::PathBuf;

use crate::cluster::shutdown;

/// The environment variable that holds the path of a node's data folder.
pub(super) const DATA_DIR_VARIABLE: &str = "GLOOMERS_NODE_DIR";

/// The parent folder of the data folders of one test.
#[derive(Debug)]
pub enum Folders {
    /// The folder is kept after the test.
    Kept(PathBuf),
    /// The folder is removed when this value is dropped.
    Temporary(PathBuf),
}

impl Folders {
    /// Picks a new temporary path. All such paths have the same length, because the path is passed to the program and
    /// its length affects the program's memory layout.
    pub fn temporary() -> Self {
        let name = format!("gloomers-{:016x}", rand::random::<u64>());
        let root = std::env::temp_dir().join(name);
        shutdown::mark(&root);
        Self::Temporary(root)
    }

    pub(crate) fn of(&self, node: &str) -> PathBuf {
        let (Self::Kept(root) | Self::Temporary(root)) = self;
        root.join(super::file_name(node))
    }
}

impl Drop for Folders {
    fn drop(&mut self) {
        if let Self::Temporary(root) = self {
            std::fs::remove_dir_all(&*root).ok();
            shutdown::unmark(root);
        }
    }
}
