//! Non-blocking I/O on a program's pipes, keeping the last lines of its output.

use std::cell::RefCell;
use std::io::{self, Read as _, Write as _};

use gossip_gloomers_runtime::time::Time;
use mio::unix::pipe::{Receiver, Sender};

use super::log::Log;
use super::recent_lines::RecentLines;
use crate::cluster::assertions::NoticeFilter;
use crate::cluster::crash_output::MAX_STDERR_LINE;
use crate::network::LineSplitter;

/// The number of 64 KiB reads that is enough to drain any pipe: Linux limits a pipe's capacity to 1 MiB.
pub(in crate::cluster) const READS_TO_DRAIN: usize = 16;

/// The result of [`flush`].
pub(in crate::cluster) struct Flushed {
    /// The number of bytes written.
    pub(in crate::cluster) bytes: usize,
    /// Whether the pipe was full.
    pub(in crate::cluster) is_full: bool,
}

/// Writes as much of the queue as the pipe accepts. If the reader has closed the pipe, drops the pipe and the queue.
pub(in crate::cluster) fn flush(stdin: &mut Option<Sender>, queue: &mut Vec<u8>) -> Flushed {
    let Some(pipe) = stdin else {
        queue.clear();
        return Flushed { bytes: 0, is_full: false };
    };

    let mut bytes = 0;
    while bytes < queue.len() {
        match pipe.write(&queue[bytes..]) {
            Ok(count) => bytes += count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
            Err(_) => {
                *stdin = None;
                queue.clear();
                return Flushed { bytes, is_full: false };
            }
        }
    }
    queue.drain(..bytes);
    Flushed { bytes, is_full: !queue.is_empty() }
}

/// A node's stdout or stderr.
pub(in crate::cluster) struct OutputPipe {
    pub(in crate::cluster) pipe: Option<Receiver>,
    /// Whether there may be more to read.
    pub(in crate::cluster) ready: bool,
    pub(in crate::cluster) lines: LineSplitter,
    pub(in crate::cluster) recent: RecentLines,
    notices: Option<NoticeFilter>,
}

impl OutputPipe {
    fn new(pipe: Option<Receiver>, lines: LineSplitter) -> Self {
        Self { pipe, ready: false, lines, recent: RecentLines::default(), notices: None }
    }

    /// Creates a program's stdout. If the program's assertions are collected, the notices of its SDK are left out.
    pub(in crate::cluster) fn stdout(pipe: Option<Receiver>, has_assertions: bool) -> Self {
        Self { notices: has_assertions.then(NoticeFilter::default), ..Self::new(pipe, LineSplitter::default()) }
    }

    /// Creates a program's stderr, whose long lines are truncated.
    pub(in crate::cluster) fn stderr(pipe: Option<Receiver>) -> Self {
        Self::new(pipe, LineSplitter::up_to(MAX_STDERR_LINE))
    }

    /// Reads stderr into a node's log. Returns the number of bytes read.
    pub(in crate::cluster) fn read_stderr(
        &mut self,
        max_reads: usize,
        chunk: &mut [u8],
        log: &mut Log,
        now: Time,
    ) -> usize {
        let mut count = 0;
        // Both callbacks write to the log, but never at the same time.
        let log = RefCell::new(log);
        let write = |bytes: &[u8]| {
            count += bytes.len();
            log.borrow_mut().write(now, bytes);
        };
        self.read(max_reads, chunk, write, |line| log.borrow_mut().capture.record_line(now, line));

        if self.pipe.is_none() {
            let log = log.into_inner();
            log.capture.finish(now, log.last_writer);
        }
        count
    }

    /// Reads at most `max_reads` times into `chunk`, and passes on both the raw bytes and the lines that they complete.
    /// `ready` stays set if there may be more. The pipe is closed at its end or after an error.
    pub(in crate::cluster) fn read(
        &mut self,
        max_reads: usize,
        chunk: &mut [u8],
        mut on_bytes: impl FnMut(&[u8]),
        mut on_line: impl FnMut(&[u8]),
    ) {
        let mut handle_line = |line: &[u8]| {
            if let Some(notices) = &mut self.notices
                && notices.try_consume(line)
            {
                return;
            }
            self.recent.keep(line);
            on_line(line);
        };

        self.ready = self.pipe.is_some();
        let Some(pipe) = &mut self.pipe else { return };
        for _ in 0..max_reads {
            match pipe.read(chunk) {
                Ok(count @ 1..) => {
                    on_bytes(&chunk[..count]);
                    self.lines.feed(&chunk[..count], &mut handle_line);
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    self.ready = false;
                    return;
                }
                Ok(0) | Err(_) => {
                    self.lines.finish(&mut handle_line);
                    self.close();
                    return;
                }
            }
        }
    }

    pub(in crate::cluster) fn close(&mut self) {
        self.pipe = None;
        self.ready = false;
    }
}
