//! Separates the output of the threads that share a node's stderr into whole lines and whole tracebacks.

use std::collections::BTreeMap;

use gossip_gloomers_runtime::time::Time;

use super::printable;
use super::tracebacks::{MAX_THREADS, Piece, Tracebacks};
use crate::network::LineSplitter;

/// The length in bytes at which lines on stderr are truncated.
pub(in crate::cluster) const MAX_STDERR_LINE: usize = 64 << 10;

/// The thread that wrote some bytes, and its process. Only virtual time knows them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::cluster) struct Writer {
    pub(in crate::cluster) thread: usize,
    pub(in crate::cluster) process: usize,
}

/// The unfinished output of one node.
#[derive(Default)]
pub(in crate::cluster) struct Untangler {
    /// The writers that are in the middle of a line.
    lines: BTreeMap<Option<Writer>, LineSplitter>,
    tracebacks: Tracebacks,
}

impl Untangler {
    /// Consumes a writer's next bytes, and passes on the pieces that they complete.
    pub(in crate::cluster) fn feed(
        &mut self,
        at: Time,
        writer: Option<Writer>,
        bytes: &[u8],
        emit: &mut dyn FnMut(Piece<'_>),
    ) {
        let thread = writer.map(|writer| writer.thread);
        let mut lines = self.lines.remove(&writer).unwrap_or_else(|| LineSplitter::up_to(MAX_STDERR_LINE));
        lines.feed(bytes, |line| self.tracebacks.read(at, thread, &printable(line), emit));

        // Only a writer in the middle of a line is remembered. At the limit, another one's partial line is dropped.
        if !lines.unfinished().is_empty() {
            self.tracebacks.note_partial_line();
            if self.lines.len() == MAX_THREADS {
                self.lines.pop_first();
            }
            self.lines.insert(writer, lines);
        }
    }

    /// Returns whether a writer is in the middle of a line.
    pub(in crate::cluster) fn is_in_line(&self, writer: Option<Writer>) -> bool {
        self.lines.contains_key(&writer)
    }

    /// Returns whether the latest traceback is still held back.
    pub(in crate::cluster) fn awaits_error(&self) -> bool {
        self.tracebacks.awaits_error()
    }
}
