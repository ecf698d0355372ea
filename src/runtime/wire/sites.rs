//! A table of the source lines at which the latest messages were sent, for `gloomers` to read from the node's memory.
//!
//! The event loop writes messages in batches, so the stack at a `write` call does not show where a message came from.
//! The table is filled only in a process that `gloomers` runs in virtual time. Its name and layout are an interface to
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

/// The record of one message. `gloomers` reads the fields in this order.
#[repr(C)]
struct Row {
    /// The CRC-32 of the message's line.
    checksum: AtomicUsize,
    message_length: AtomicUsize,
    /// The address and the length of the source file's name.
    file_address: AtomicUsize,
    file_length: AtomicUsize,
    line_number: AtomicUsize,
}

impl Row {
    const fn empty() -> Self {
        Self {
            checksum: AtomicUsize::new(0),
            message_length: AtomicUsize::new(0),
            file_address: AtomicUsize::new(0),
            file_length: AtomicUsize::new(0),
            line_number: AtomicUsize::new(0),
        }
    }
}

/// A ring with one row for each message.
#[used]
static GLOOMERS_SEND_SITES_V1: [Row; MAX_SITES] = [const { Row::empty() }; MAX_SITES];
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

/// Adds a message to the table, in place of the oldest one if the table is full. `message` includes its newline.
#[cold]
pub(super) fn record(message: &[u8], site: Site) {
    let runtime_folder = file!().strip_suffix("wire/sites.rs").expect("this is the path of this file");
    let file = site.file();
    let line_number = if file.starts_with(runtime_folder) { SENT_BY_RUNTIME } else { site.line() as usize };

    let recorded = RECORDED.fetch_add(1, Relaxed);
    let row = &GLOOMERS_SEND_SITES_V1[recorded % MAX_SITES];
    row.checksum.store(crc32fast::hash(message) as usize, Relaxed);
    row.message_length.store(message.len(), Relaxed);
    row.file_address.store(file.as_ptr().addr(), Relaxed);
    row.file_length.store(file.len(), Relaxed);
    row.line_number.store(line_number, Relaxed);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_keeps_the_latest_messages() {
        let has_length = |length| GLOOMERS_SEND_SITES_V1.iter().any(|row| row.message_length.load(Relaxed) == length);
        record(b"first\n", Location::caller());
        (1..MAX_SITES).for_each(|_| record(b"\n", Location::caller()));
        assert!(has_length(6));
        record(b"\n", Location::caller());
        assert!(!has_length(6));
    }
}
