//! Decides whether a node has room for another task.
//!
//! During a partition, tasks that wait for a peer pile up. If they could take every place, two nodes would refuse each
//! other's requests after the partition too, and none of those tasks could ever end. Each [`TaskKind`] therefore has
//! some places that the other kinds cannot take.

use std::cell::Cell;

use crate::outbox::{MAX_CALLS_FOR_PEER_RETRIES, MAX_CALLS_FOR_SERVING_PEERS};

/// Maximum number of unfinished tasks. Without room for its task, a request gets the error "temporarily unavailable",
/// and [`spawn`](super::Context::spawn) fails.
///
/// The last 1,024 places are reserved, so that background tasks cannot lock out requests, and clients cannot lock out
/// peers. Clients and peers each always have room for 64 handlers and 64 background tasks. Each unacknowledged message
/// of [`send_with_retry`](super::Context::send_with_retry) counts as a task, and those messages may hold 232 MiB.
pub const MAX_TASKS: usize = 1 << 16;

/// The number of variants of [`TaskKind`].
const KINDS: usize = 4;

/// A kind with fewer tasks than this always gets another. Few places are enough, because most handlers end at once.
const GUARANTEED_PLACES: usize = 64;

/// Once the node has this many tasks, a request needs a guaranteed place.
const HANDLER_LIMIT: usize = MAX_TASKS - KINDS * GUARANTEED_PLACES;

/// Once the node has this many tasks, a background task needs a guaranteed place.
const BACKGROUND_LIMIT: usize = MAX_TASKS - 1024;

// If each waiting task has one retried call, `spawn` must fail before the new task's call would, because only that
// failure reaches the request.
const _: () = assert!(BACKGROUND_LIMIT + 2 * GUARANTEED_PLACES <= MAX_CALLS_FOR_PEER_RETRIES);

// Handlers must run out of retried calls before they run out of places, so that requests without a call are still
// served. The handlers of peers have the larger quota.
const _: () = assert!(MAX_CALLS_FOR_PEER_RETRIES < MAX_CALLS_FOR_SERVING_PEERS);
const _: () = assert!(MAX_CALLS_FOR_SERVING_PEERS < HANDLER_LIMIT);

/// The purpose of a task.
#[derive(Debug, Clone, Copy, Default)]
pub(super) enum TaskKind {
    ClientHandler,
    PeerHandler,
    /// A spawned task or a retried send, which belongs to a client's request or to no request.
    #[default]
    Background,
    /// A spawned task or a retried send, which belongs to a peer's request.
    PeerBackground,
}

/// The numbers of a node's unfinished tasks.
#[derive(Default)]
pub(super) struct TaskCounts {
    total: Cell<usize>,
    by_kind: [Cell<usize>; KINDS],
}

impl TaskCounts {
    pub(super) const fn total(&self) -> usize {
        self.total.get()
    }

    #[inline]
    pub(super) fn has_room_for(&self, kind: TaskKind) -> bool {
        let limit = match kind {
            TaskKind::ClientHandler | TaskKind::PeerHandler => HANDLER_LIMIT,
            TaskKind::Background | TaskKind::PeerBackground => BACKGROUND_LIMIT,
        };
        self.total() < limit || self.by_kind[kind as usize].get() < GUARANTEED_PLACES
    }

    #[inline]
    pub(super) fn add(&self, kind: TaskKind) {
        assert!(self.total() < MAX_TASKS, "the caller must check the number of tasks");
        self.total.update(|count| count + 1);
        self.by_kind[kind as usize].update(|count| count + 1);
    }

    #[inline]
    pub(super) fn remove(&self, kind: TaskKind) {
        self.total.update(|count| count - 1);
        self.by_kind[kind as usize].update(|count| count - 1);
    }

    pub(super) fn reset(&self) {
        self.total.set(0);
        for count in &self.by_kind {
            count.set(0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::TaskKind::{Background, ClientHandler, PeerBackground, PeerHandler};
    use super::*;

    #[test]
    fn every_kind_gets_its_places_whichever_kind_fills_the_node_first() {
        let mut kinds: [_; KINDS] = [ClientHandler, PeerHandler, Background, PeerBackground];
        for _ in 0..KINDS {
            kinds.rotate_left(1);
            let counts = TaskCounts::default();
            for kind in kinds {
                let before = counts.total();
                while counts.has_room_for(kind) {
                    counts.add(kind);
                }
                assert!(counts.total() - before >= GUARANTEED_PLACES, "{kind:?} in {kinds:?}");
            }
        }
    }

    #[test]
    fn the_first_kind_stops_exactly_at_its_limit_and_the_next_at_its_guaranteed_places() {
        for (first, limit, next) in
            [(ClientHandler, MAX_TASKS - 256, PeerHandler), (Background, MAX_TASKS - 1024, PeerBackground)]
        {
            let counts = TaskCounts::default();
            for (kind, total) in [(first, limit), (next, limit + GUARANTEED_PLACES)] {
                while counts.has_room_for(kind) {
                    counts.add(kind);
                }
                assert_eq!(counts.total(), total, "{kind:?}");
            }
        }
    }
}
