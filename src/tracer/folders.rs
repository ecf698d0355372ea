//! The layout of the files that are private to a run. It is the same in every run.

/// The folder in which programs see the run's files.
pub const TMP: &str = "/tmp";
/// The subfolder of the tracer's folder that holds what the run has written to [`TMP`].
pub const TREE: &str = "tmp";

/// The working directory of all nodes, relative to [`TMP`].
pub const WORK: &str = ".gloomers/work";
/// The parent of the nodes' folders, relative to [`TMP`].
pub const NODES: &str = ".gloomers/nodes";
/// The parent of the folders that the nodes see as `/dev/shm`, relative to [`TMP`].
pub const MEMORY: &str = ".gloomers/shm";
/// The folder of the tracer's own files, relative to [`TMP`].
pub const SYSTEM: &str = ".gloomers/system";
/// The folder of the files whose writes the tracer captures, relative to [`TMP`].
pub const CAPTURED: &str = ".gloomers/system/captured";

/// Converts a node ID to a file name.
#[must_use]
pub fn file_name(node: &str) -> String {
    if matches!(node, "." | "..") { node.replace('.', "_") } else { node.replace(['/', '\0'], "_") }
}
