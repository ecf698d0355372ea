//! Keeps the last lines of a program's output, for a crash report.

use std::collections::VecDeque;

use crate::cluster::crash_output::printable;

/// The number of lines kept from each of stdout and stderr for a crash report.
const TAIL_LINES: usize = 32;
/// The maximum length of a kept line, in bytes.
const MAX_TAIL_LINE_BYTES: usize = 1_000;

/// The last lines of a stream.
#[derive(Default)]
pub(in crate::cluster) struct RecentLines(VecDeque<Vec<u8>>);

impl RecentLines {
    /// Keeps the start of a line. If the queue is full, the oldest line is dropped and its buffer is reused.
    pub(super) fn keep(&mut self, line: &[u8]) {
        let line = &line[..line.len().min(MAX_TAIL_LINE_BYTES)];
        let mut kept =
            if self.0.len() == TAIL_LINES { self.0.pop_front().expect("the queue is full") } else { Vec::new() };
        kept.clear();
        kept.extend_from_slice(line);
        self.0.push_back(kept);
    }

    pub(in crate::cluster) fn lines(&self) -> Vec<String> {
        self.0.iter().map(|line| printable(line)).collect()
    }
}
