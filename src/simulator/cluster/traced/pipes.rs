//! The standard streams of a traced program, and the input that is queued for it.

use std::collections::VecDeque;
use std::io;
use std::process::Child;

use gossip_gloomers_runtime::time::Time;
use mio::unix::pipe::{Receiver, Sender};

use crate::cluster::program::output::{OutputPipe, flush};

/// The pipe capacity in bytes: the most that Linux grants unprivileged users, because we cannot read while a program
/// runs.
pub(super) const PIPE_CAPACITY: usize = 1 << 20;
/// The number of unread bytes at which a node stops accepting input, like a real-time process whose stdin pipe is full.
const MAX_UNREAD: usize = 64 << 10;

pub(super) struct Pipes {
    stdin: Option<Sender>,
    /// The queued input lines, each with the time at which it is due.
    pub(super) lines: VecDeque<(Time, Vec<u8>)>,
    /// The bytes that are due but have not been written to stdin yet.
    outgoing: Vec<u8>,
    /// Whether anything has been written to stdin.
    was_fed: bool,
    pub(super) stdout: OutputPipe,
    pub(super) stderr: OutputPipe,
}

impl Pipes {
    /// Takes the pipes of a new process, makes them non-blocking, and enlarges them if the system allows it.
    pub(super) fn take_from(process: &mut Child, has_assertions: bool) -> io::Result<Self> {
        let stdin = process.stdin.take().map(Sender::from);
        let stdout = process.stdout.take().map(Receiver::from);
        let stderr = process.stderr.take().map(Receiver::from);

        if let Some(pipe) = &stdin {
            pipe.set_nonblocking(true)?;
            rustix::pipe::fcntl_setpipe_size(pipe, PIPE_CAPACITY).ok();
        }
        for pipe in [&stdout, &stderr].into_iter().flatten() {
            pipe.set_nonblocking(true)?;
            rustix::pipe::fcntl_setpipe_size(pipe, PIPE_CAPACITY).ok();
        }

        Ok(Self {
            stdin,
            lines: VecDeque::new(),
            outgoing: Vec::new(),
            was_fed: false,
            stdout: OutputPipe::stdout(stdout, has_assertions),
            stderr: OutputPipe::stderr(stderr),
        })
    }

    pub(super) fn accepts_input(&self) -> bool {
        let queued_bytes: usize = self.lines.iter().map(|(_, line)| line.len()).sum();
        queued_bytes + self.outgoing.len() < MAX_UNREAD
    }

    pub(super) fn next_line_due(&self) -> Option<Time> {
        self.lines.front().map(|(due, _)| *due)
    }

    /// Hands the lines that are due to the next [`Self::flush_input`]. Returns whether there were any.
    pub(super) fn release_due_lines(&mut self, now: Time) -> bool {
        let length_before = self.outgoing.len();
        while self.next_line_due().is_some_and(|due| due <= now)
            && let Some((_, line)) = self.lines.pop_front()
        {
            self.outgoing.extend_from_slice(&line);
        }
        self.outgoing.len() > length_before
    }

    /// Writes as much of the released input as stdin accepts. Returns whether anything was written.
    pub(super) fn flush_input(&mut self) -> bool {
        if self.outgoing.is_empty() {
            return false;
        }
        let flushed = flush(&mut self.stdin, &mut self.outgoing);
        let has_written = flushed.bytes > 0;
        self.was_fed |= has_written;
        has_written
    }

    /// Returns whether something was written to stdin, and the program has read all of it.
    pub(super) fn has_consumed_input(&self) -> bool {
        let Some(stdin) = &self.stdin else { return false };
        self.was_fed && rustix::io::ioctl_fionread(stdin) == Ok(0)
    }

    /// Closes the pipes, and discards the queued input.
    pub(super) fn close(&mut self) {
        self.stdin = None;
        self.lines.clear();
        self.outgoing.clear();
        self.stdout.close();
        self.stderr.close();
    }
}
