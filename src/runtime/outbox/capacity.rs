//! The limits on a node's pending calls.

use crate::wire::REQUEST;

/// Maximum number of pending calls. Further calls fail immediately without being sent.
///
/// Retried calls to peers pile up during a partition, so they cannot take the last 768 places. A node can then still
/// call a service in order to answer its peers. The messages of
/// [`send_with_retry`](crate::tasks::Context::send_with_retry) have their own limits, and do not count.
pub const MAX_CALLS: usize = 1 << 16;

/// Maximum total size of the requests kept for retransmission, in bytes. Further calls fail without being sent.
///
/// As with [`MAX_CALLS`], calls to peers cannot take the last 32 MiB.
pub const MAX_CALL_BYTES: usize = 256 << 20;

/// The number of pending calls from which a retried call to a peer fails.
pub(crate) const MAX_CALLS_FOR_PEER_RETRIES: usize = MAX_CALLS - 768;

/// The limits that apply to a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Quota {
    /// [`MAX_CALLS`] and [`MAX_CALL_BYTES`].
    Whole,
    /// The lower limits of a retried call to a peer.
    PeerRetries,
    /// The caller has limits of its own, so the call is neither refused nor counted.
    Exempt,
}

/// A number of calls, and the size of their stored requests in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Usage {
    calls: usize,
    bytes: usize,
}

impl Usage {
    /// Adds a call that stores `bytes`, and returns the share to [release](Self::release) when the call ends. Returns
    /// `None` if the call would exceed its quota.
    #[inline]
    pub(super) fn reserve(&mut self, bytes: usize, quota: Quota) -> Option<Self> {
        let limit = match quota {
            Quota::Whole => Self { calls: MAX_CALLS, bytes: MAX_CALL_BYTES },
            // The remaining bytes hold the largest request together with its envelope.
            Quota::PeerRetries => Self { calls: MAX_CALLS_FOR_PEER_RETRIES, bytes: MAX_CALL_BYTES - 2 * REQUEST.bytes },
            Quota::Exempt => return Some(Self::default()),
        };
        if self.calls >= limit.calls || self.bytes + bytes > limit.bytes {
            return None;
        }

        self.calls += 1;
        self.bytes += bytes;
        Some(Self { calls: 1, bytes })
    }

    #[inline]
    pub(super) const fn release(&mut self, share: Self) {
        self.calls -= share.calls;
        self.bytes -= share.bytes;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_requests_are_bounded_and_calls_to_peers_leave_room_for_others() {
        let remainder = 32 << 20;
        let mut usage = Usage::default();
        let to_peers = usage.reserve(MAX_CALL_BYTES - remainder, Quota::PeerRetries).expect("the request just fits");
        assert_eq!(usage.reserve(1, Quota::PeerRetries), None);

        assert!(usage.reserve(remainder, Quota::Whole).is_some());
        assert_eq!(usage.reserve(1, Quota::Whole), None);

        usage.release(to_peers);
        assert!(usage.reserve(1, Quota::PeerRetries).is_some());
    }
}
