//! Message counts (protocol §7).

/// The message counts for one group of participants.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Traffic {
    /// The number of messages sent, including those that were later dropped.
    pub send: usize,
    /// The number of messages delivered, which excludes those that were dropped or still in flight at the end.
    pub recv: usize,
    /// The number of distinct messages.
    pub msg: usize,
}

/// The message counts of a test, in total and split into client and server traffic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Counts {
    /// All messages.
    pub all: Traffic,
    /// The messages whose source or destination begins with `c`.
    pub clients: Traffic,
    /// The messages between nodes, or between nodes and services.
    pub servers: Traffic,
}
