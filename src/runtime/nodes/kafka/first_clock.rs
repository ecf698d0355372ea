//! The *first clock* of a process, from which it counts for every key, and the records that keep it on a disk.
//!
//! A node that has lost its state cannot see the clocks of the messages that were lost with it, so it starts above
//! them. A new data directory says that the first clock is unknown, until the node knows every surviving offset that it
//! has assigned before. Operations alone would not show that, because the node stores them while it catches up.

use crate::node::Node;
use crate::outbox::Outbox;
use crate::storage::Stored;

/// The first clock is the start number times this. That is above the clocks of all lost messages, unless a key has more
/// messages than this. A greater step would cost memory in a checker that indexes arrays by offset.
const CLOCKS_PER_START: u64 = 1024;

/// The start of both records. It is followed by a number, or by [`UNKNOWN`].
const PREFIX: &str = "first clock ";
const UNKNOWN: &str = "unknown";

/// Returns the first clock of the process with this start number.
pub(super) const fn of(start_number: u64) -> u64 {
    start_number.saturating_mul(CLOCKS_PER_START)
}

/// Stores the first clock, or that it is unknown.
pub(super) fn store<N: Node>(first_clock: Option<u64>, out: &mut Outbox<N>) {
    let record = match first_clock {
        Some(clock) => format!("{PREFIX}{clock}"),
        None => format!("{PREFIX}{UNKNOWN}"),
    };
    out.persist(record.as_bytes());
}

/// Returns the stored first clock, or `None` if the node may have assigned offsets that its directory lacks.
/// `has_operations` says whether the directory holds any operation.
pub(super) fn restore(stored: &Stored, has_operations: bool) -> Option<u64> {
    let latest = stored.records().filter_map(|record| record.strip_prefix(PREFIX.as_bytes())).last();
    match latest {
        Some(value) => std::str::from_utf8(value).ok()?.parse().ok(),
        // Releases up to `48a8999b` stored neither record, and took any operation as proof of a complete directory.
        None => has_operations.then_some(0),
    }
}
