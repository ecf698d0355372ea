//! The interface between a host, which does the I/O, and the code that handles its lines and deadlines.

use std::task::Waker;

use crate::logging as log;
use crate::storage::Batch;
use crate::time::Time;
use crate::wire::MAX_LINE;

/// The interface through which a host drives a node. It is usually implemented by an [`Engine`](super::Engine).
pub trait StateMachine {
    /// Handles the newline-terminated lines in `buffer[..lines]`. `lines` is a length in bytes, and is never 0.
    ///
    /// The lines may be overwritten. They are followed by at least [`PADDING`] bytes, which may belong to the next line
    /// and must be left unchanged.
    ///
    /// [`PADDING`]: crate::wire::PADDING
    fn on_lines(&mut self, buffer: &mut [u8], lines: usize, now: Time);

    /// Like [`on_lines`](Self::on_lines), but may stop after any line once the output holds `max_output` bytes or more.
    /// Returns the length of the lines that were handled, of which there is at least one. The remaining lines must be
    /// left unchanged, because the host passes them again when it has written the output.
    ///
    /// The default handles all lines.
    fn on_lines_until_full(&mut self, buffer: &mut [u8], lines: usize, now: Time, _max_output: usize) -> usize {
        self.on_lines(buffer, lines, now);
        lines
    }

    /// Handles all deadlines at or before `now`.
    fn on_deadline(&mut self, now: Time);

    /// Returns the time at which [`on_deadline`](Self::on_deadline) must next be called, if any.
    fn next_deadline(&self) -> Option<Time>;

    /// Returns the output buffer. The state machine appends complete lines, and the host writes and removes them.
    fn output(&mut self) -> &mut Vec<u8>;

    /// Returns the data that must be durable before the output is written, or `None` if there is no storage.
    fn unsaved(&mut self) -> Option<&mut Batch> {
        None
    }

    /// Returns the lines of the facts that the node has reported, or `None` if it cannot report any. The host removes
    /// them, and passes them on once the [unsaved](Self::unsaved) data is durable.
    fn facts(&mut self) -> Option<&mut Vec<u8>> {
        None
    }

    /// Called when a commit fails. The output from offset `start` onward depends on the failed commit and must not be
    /// sent. The process exits after writing the remaining output.
    fn on_unstored(&mut self, start: usize) {
        self.output().truncate(start);
    }

    /// Receives a waker that ends the host's wait for input. The host then asks for the next deadline again.
    #[doc(hidden)]
    fn set_waker(&mut self, _: Waker) {}

    /// Returns whether a request without a reply could still get one.
    #[doc(hidden)]
    fn owes_replies(&self) -> bool {
        false
    }

    /// Called once the input has ended and the host handles no further deadlines. The host then writes the output.
    #[doc(hidden)]
    fn on_exit(&mut self) {}

    /// Called after a panic in the wake-up whose output begins at offset `start`. The host discards the unsaved data,
    /// writes the output and the facts that this method leaves in place, and resumes the panic.
    #[doc(hidden)]
    fn on_panic(&mut self, start: usize) {
        self.output().truncate(start);
        if let Some(facts) = self.facts() {
            facts.clear();
        }
    }

    /// Returns a human-readable dump of the state, for debugging.
    fn debug(&self) -> String {
        String::new()
    }

    /// Called when a line of `length` bytes was skipped because it exceeds [`MAX_LINE`]. Logs an error by default.
    fn on_oversize(&mut self, length: u64) {
        log::error!("skipped a line of {length} bytes: the limit is {MAX_LINE} bytes");
    }
}
