//! The guarantees that each kind of client gives.

/// The properties of a test's clients that the runner, the judge and the reports rely on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "each is an independent guarantee")]
pub struct Guarantees {
    /// Each client thread sends all its requests to one node, so an operation can be attributed to that node.
    pub is_bound_to_node: bool,
    /// Each invocation is exactly one operation of the generator's choice. Otherwise it is a turn, in which the client
    /// chooses any number of operations, including the final ones.
    pub obeys_generator: bool,
    /// Every invocation ends within a timeout, even while a fault is active.
    pub times_out: bool,
    /// The clients and nodes speak Maelstrom's protocol, so Maelstrom can run the same test and its verdict, message
    /// counts and challenges apply.
    pub speaks_maelstrom: bool,
}

impl Guarantees {
    /// The guarantees of the built-in clients.
    pub const BUILT_IN: Self =
        Self { is_bound_to_node: true, obeys_generator: true, times_out: true, speaks_maelstrom: true };

    /// The guarantees of client programs, which may do anything.
    pub const PROGRAMS: Self =
        Self { is_bound_to_node: false, obeys_generator: false, times_out: false, speaks_maelstrom: false };
}

impl Default for Guarantees {
    fn default() -> Self {
        Self::BUILT_IN
    }
}
