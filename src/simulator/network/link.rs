//! Identifies a link between two hosts or services, and a message on such a link.

/// One direction between two hosts or services. Links are ordered by sender, and then by receiver.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Link {
    /// The index of the sender.
    pub from: usize,
    /// The index of the receiver.
    pub to: usize,
}

/// Identifies a message between servers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct MessagePosition {
    pub link: Link,
    /// The message's sequence number on the link, starting at 1.
    pub number: u32,
}

/// Returns whether the sender or the receiver is a client, judging only by the first character of each name (protocol
/// §1.1).
pub(super) fn touches_client(src: &str, dest: &str) -> bool {
    src.starts_with('c') || dest.starts_with('c')
}
