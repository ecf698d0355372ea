//! The folders of nodes, which keep their files when they are killed.

use std::path::PathBuf;

/// The variable by which a node finds its folder.
pub(super) const VARIABLE: &str = "GLOOMERS_NODE_DIR";

/// Where the folders of one test are.
#[derive(Debug)]
pub enum Folders {
    /// They stay after the test.
    Kept(PathBuf),
    /// They are removed when this is dropped.
    Temporary(PathBuf),
}

impl Folders {
    /// New ones. Their paths all have one length, on which the addresses in a program depend.
    pub fn temporary() -> Self {
        let name = format!("gloomers-{:016x}", rand::random::<u64>());
        Self::Temporary(std::env::temp_dir().join(name))
    }

    pub(in crate::cluster) fn of(&self, node: &str) -> PathBuf {
        let (Self::Kept(root) | Self::Temporary(root)) = self;
        root.join(super::file_name(node))
    }
}

impl Drop for Folders {
    fn drop(&mut self) {
        if let Self::Temporary(root) = self {
            std::fs::remove_dir_all(root).ok();
        }
    }
}
