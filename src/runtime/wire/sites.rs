//! A table of the source lines at which the latest messages were sent, for `gloomers` to read from the node's memory.
//!
//! The event loop writes messages in batches, so the stack at a `write` call does not show where a message came from.
//! The table is filled only in a process that `gloomers` has started. Its name and layout are an interface to
//! `src/inspector/send_sites.rs`, also that of other releases, so a new layout needs a new name.

use std::panic::Location;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};

/// A place in the source code of a program.
pub(crate) type Site = &'static Location<'static>;

/// The number of messages in the table. In a larger batch, the first messages get no source line.
const MAX_SITES: usize = 2048;

/// The line number of a message that the runtime itself has sent.
const SENT_BY_RUNTIME: usize = 0;

/// A ring with one row for each message: the CRC-32 and the length of its line, the address and the length of the
/// source file's name, and the line number.
#[used]
static GLOOMERS_SEND_SITES_V1: [[AtomicUsize; 5]; MAX_SITES] =
    [const { [const { AtomicUsize::new(0) }; 5] }; MAX_SITES];
static RECORDED: AtomicUsize = AtomicUsize::new(0);
static IS_ENABLED: AtomicBool = AtomicBool::new(false);

/// Starts to fill the table.
pub(crate) fn enable() {
    IS_ENABLED.store(true, Relaxed);
}

#[inline]
pub(super) fn is_enabled() -> bool {
    IS_ENABLED.load(Relaxed)
}

/// Adds a message to the table. `line` includes its newline.
#[cold]
pub(super) fn record(line: &[u8], site: Site) {
    let runtime_folder = file!().strip_suffix("wire/sites.rs").expect("this is the path of this file");
    let file = site.file();
    let line_number = if file.starts_with(runtime_folder) { SENT_BY_RUNTIME } else { site.line() as usize };
    let checksum = crc32fast::hash(line) as usize;

    // `gloomers` reads the columns in this order.
    let columns = [checksum, line.len(), file.as_ptr().addr(), file.len(), line_number];
    let recorded = RECORDED.fetch_add(1, Relaxed);
    let row = &GLOOMERS_SEND_SITES_V1[recorded % MAX_SITES];
    for (cell, value) in row.iter().zip(columns) {
        cell.store(value, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_keeps_the_latest_messages() {
        let has_length = |length| GLOOMERS_SEND_SITES_V1.iter().any(|row| row[1].load(Relaxed) == length);
        record(b"first\n", Location::caller());
        (1..MAX_SITES).for_each(|_| record(b"\n", Location::caller()));
        assert!(has_length(6));
        record(b"\n", Location::caller());
        assert!(!has_length(6));
    }
}
