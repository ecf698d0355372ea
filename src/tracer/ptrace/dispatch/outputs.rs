//! Tracks whether a node's stdout and stderr need to be read. Most turns of a Go node's threads write nothing.
//!
//! The tracer can rule out a write only in a process that has the [filter for stdout](super::redirects) and both of its
//! original outputs. Such a process stops before every write, and keeps both pipes from reaching their end.
//!
//! Only one thread runs at a time, so the number of bytes in the pipe between two turns shows who wrote to stderr.

use std::io;
use std::os::fd::{AsFd as _, OwnedFd};
use std::process::Child;

use rustix::fs::Stat;

use crate::ptrace::host::registers::calls;
use crate::ptrace::records::process::{NodeOutput, ProcessState, Thread, ThreadId};
use crate::ptrace::{NodeState, Tracer};

/// The outputs that a node may have written to or closed since they were last read.
#[derive(Debug, Clone, Copy, Default)]
pub struct UnreadOutputs {
    /// Whether stdout may have changed.
    pub stdout: bool,
    /// Whether stderr may have changed.
    pub stderr: bool,
}

impl UnreadOutputs {
    /// Both stdout and stderr.
    pub const BOTH: Self = Self { stdout: true, stderr: true };
}

/// The bytes that one thread has written to its node's stderr. They end where the next span starts.
#[derive(Debug, Clone, Copy)]
pub struct StderrSpan {
    /// The number of unread bytes before the span.
    pub start: usize,
    /// A number that identifies the thread among all threads of the run.
    pub thread: usize,
    /// A number that identifies the thread's process, for [`Tracer::has_exited`].
    pub process: usize,
}

/// The writers of the unread bytes in a node's stderr.
#[derive(Default)]
pub(crate) struct StderrWriters {
    pipe: Option<OwnedFd>,
    /// Only the last span can be empty, so the pipe's capacity bounds their number.
    spans: Vec<StderrSpan>,
}

impl StderrWriters {
    pub(crate) fn of(program: &Child) -> io::Result<Self> {
        let pipe = program.stderr.as_ref().map(|pipe| pipe.as_fd().try_clone_to_owned()).transpose()?;
        Ok(Self { pipe, spans: Vec::new() })
    }

    pub(crate) fn unread_bytes(&self) -> u64 {
        // `FIONREAD` does not fail on an open pipe.
        self.pipe.as_ref().map_or(0, |pipe| rustix::io::ioctl_fionread(pipe).unwrap_or(0))
    }
}

impl NodeState {
    /// Returns whether a file is the pipe of this output of the node.
    pub(crate) fn is_output(&self, output: NodeOutput, file: &Stat) -> bool {
        self.outputs.get(output as usize) == Some(&(file.st_dev, file.st_ino))
    }

    /// Returns whether a file is the pipe of the node's stdout or stderr.
    pub(crate) fn is_any_output(&self, file: &Stat) -> bool {
        self.outputs.contains(&(file.st_dev, file.st_ino))
    }
}

impl Tracer {
    /// Returns who wrote the bytes in a node's stderr, which the caller must then empty. Bytes before the first span
    /// come from a thread that was blocked on the full pipe.
    pub fn take_stderr_spans(&mut self, node: usize) -> impl Iterator<Item = StderrSpan> {
        self.nodes[node].stderr.spans.drain(..)
    }

    /// Returns whether the process of a [`StderrSpan`] has exited.
    #[must_use]
    pub fn has_exited(&self, process: usize) -> bool {
        self.processes[process].state != ProcessState::Alive
    }

    /// Records that the next bytes in the node's stderr pipe come from `thread`, which is about to run.
    ///
    /// Each span names a thread and the offset in the pipe's unread data at which its output starts. No span is added
    /// if the thread cannot write to stderr now, if stderr is not piped, or if the thread owns the last span already.
    pub(crate) fn begin_stderr_span(&mut self, thread: ThreadId) {
        let Thread { process, node, .. } = self.threads[thread];
        if !self.changeable_outputs(thread).stderr {
            return;
        }
        let stderr = &mut self.nodes[node].stderr;
        if stderr.pipe.is_none() || stderr.spans.last().is_some_and(|last| last.thread == thread) {
            return;
        }

        // Avoid the `ioctl` if the pipe must be empty. Every writer has a span, except for untracked threads.
        let is_pipe_empty = stderr.spans.is_empty() && self.untracked.is_empty();
        let start = if is_pipe_empty { 0 } else { stderr.unread_bytes() as usize };
        // Drop the previous span if its thread has written nothing.
        stderr.spans.pop_if(|last| last.start == start);
        stderr.spans.push(StderrSpan { start, thread, process });
    }

    /// Returns `None` if a node has not run since the previous call, or must not go on yet. Otherwise returns whether
    /// the node may have written to or closed its stdout and its stderr.
    pub fn take_unread(&mut self, node: usize) -> Option<UnreadOutputs> {
        // A thread that is blocked on a full pipe would go on as soon as the pipe is read.
        if self.busy_nodes.defers(node) && !self.untracked.is_empty() {
            return None;
        }
        let state = &mut self.nodes[node];
        let has_run = std::mem::take(&mut state.has_run);
        if !has_run {
            return None;
        }
        let unread = std::mem::take(&mut state.unread);
        // A thread that is blocked on a full pipe goes on writing without a stop.
        Some(if self.untracked.is_empty() { unread } else { UnreadOutputs::BOTH })
    }

    /// Marks the outputs that a thread may change as unread.
    pub(crate) fn mark_unread(&mut self, thread: ThreadId) {
        let UnreadOutputs { stdout, stderr } = self.changeable_outputs(thread);
        let unread = &mut self.nodes[self.threads[thread].node].unread;
        unread.stdout |= stdout;
        unread.stderr |= stderr;
    }

    /// Returns which of stdout and stderr a thread may change before its next trapped call.
    ///
    /// If all writes are trapped, only the thread's latest call can do so. When in doubt, the answer is both.
    fn changeable_outputs(&self, thread: ThreadId) -> UnreadOutputs {
        let Thread { process, entered, .. } = &self.threads[thread];
        let process = &self.processes[*process];
        let Some(call) = entered else { return UnreadOutputs::BOTH };
        let sees_every_change =
            process.traps_all_writes && process.known_outputs.stdout && process.known_outputs.stderr;
        if !sees_every_change {
            return UnreadOutputs::BOTH;
        }

        match call.number {
            libc::SYS_write | libc::SYS_writev => match process.known_output(call.arguments[0] as i32) {
                Some(NodeOutput::Stdout) => UnreadOutputs { stdout: true, stderr: false },
                Some(NodeOutput::Stderr) => UnreadOutputs { stdout: false, stderr: true },
                None => UnreadOutputs::BOTH,
            },
            // These are the frequent calls that write to no file.
            libc::SYS_futex
            | libc::SYS_nanosleep
            | libc::SYS_clock_nanosleep
            | libc::SYS_sched_yield
            | libc::SYS_read
            | libc::SYS_getrandom
            | libc::SYS_epoll_pwait
            | calls::SYS_epoll_wait => UnreadOutputs::default(),
            _ => UnreadOutputs::BOTH,
        }
    }
}
