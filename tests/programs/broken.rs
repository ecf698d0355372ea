//! The definitions that the tests share with the node in `broken_node.rs`.

/// Number of requests that are handled correctly before a delayed bug triggers.
pub(crate) const GOOD_REQUESTS: u64 = 5;

/// A line that is not a message.
pub(crate) const GARBAGE: &str = "Segmentation fault (not really)";

/// The last line of the crash output that starts with [`GARBAGE`].
pub(crate) const LAST_GARBAGE_LINE: &str = "no such page";

/// The exit status of a node that exits early.
pub(crate) const EXIT_STATUS: i32 = 3;

/// The environment variable that names a Unix socket, to which every process of a node stays connected until it exits.
pub(crate) const WITNESS_VARIABLE: &str = "GLOOMERS_TEST_WITNESS";
