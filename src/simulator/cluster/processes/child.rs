//! A node's process and its three non-blocking pipes.

use std::io;
use std::os::unix::process::ExitStatusExt as _;
use std::path::Path;
use std::process::ExitStatus;

use gossip_gloomers_runtime::time::Time;
use mio::unix::pipe::{Receiver, Sender};
use mio::{Interest, Registry, Token};
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, WaitIdStatus, kill_process_group, waitid};

use super::reaper::Reaper;
use crate::cluster::program::Launch;
use crate::cluster::program::executable::ExecMode;
use crate::cluster::program::log::Log;
use crate::cluster::program::output::{OutputPipe, READS_TO_DRAIN, flush};
use crate::cluster::{OutputTail, Status};

/// The number of queued bytes that triggers an immediate write: the default capacity of a Linux pipe.
const FLUSH_THRESHOLD: usize = 64 << 10;
/// The maximum number of consecutive reads from one node's stdout (1 MiB), so that a flood cannot starve other nodes.
const STDOUT_READS: usize = 16;
/// The maximum number of consecutive reads from one node's stderr, which is not urgent.
const STDERR_READS: usize = 1;

/// The pipes of a node.
#[derive(Debug, Clone, Copy)]
pub(super) enum Pipe {
    Stdin,
    Stdout,
    Stderr,
}

impl Pipe {
    const ALL: [Self; 3] = [Self::Stdin, Self::Stdout, Self::Stderr];

    /// Returns the token under which this pipe of a node is polled.
    const fn token(self, node: usize) -> Token {
        Token(node * Self::ALL.len() + self as usize)
    }

    /// Returns the node and the pipe that a [token](Self::token) stands for.
    pub(super) const fn of_token(Token(number): Token) -> (usize, Self) {
        (number / Self::ALL.len(), Self::ALL[number % Self::ALL.len()])
    }
}

/// The life cycle of a process.
#[derive(Clone, Copy)]
enum ChildState {
    Running,
    /// The process has exited but has not been reaped yet, so its process group ID cannot be reused. The group may
    /// still have other members.
    Exited(ExitStatus),
    /// The whole group has been killed, and the process has been reaped.
    Reaped(ExitStatus),
}

pub(super) struct Child {
    process: std::process::Child,
    state: ChildState,
    stdin: Option<Sender>,
    /// The bytes that have not been written to stdin yet.
    outgoing: Vec<u8>,
    /// Whether the stdin pipe is full.
    stdin_full: bool,
    pub(super) stdout: OutputPipe,
    pub(super) stderr: OutputPipe,
    pub(super) log: Log,
    exec_mode: ExecMode,
}

impl Child {
    /// Starts a node that appends to the given log.
    pub(super) fn spawn(
        launch: &Launch,
        name: &str,
        working_folder: &Path,
        assertions: Option<&Path>,
        mut log: Log,
    ) -> io::Result<Self> {
        let (mut process, exec_mode) = launch.spawn(name, working_folder, assertions)?;
        log.restart_as(process.id());
        Ok(Self {
            state: ChildState::Running,
            stdin: process.stdin.take().map(Sender::from),
            outgoing: Vec::new(),
            stdin_full: false,
            stdout: OutputPipe::stdout(process.stdout.take().map(Receiver::from), launch.assertions),
            stderr: OutputPipe::stderr(process.stderr.take().map(Receiver::from)),
            log,
            exec_mode,
            process,
        })
    }

    /// Registers the pipes for polling.
    pub(super) fn register(&mut self, registry: &Registry, node: usize) -> io::Result<()> {
        if let Some(pipe) = &mut self.stdin {
            pipe.set_nonblocking(true)?;
            registry.register(pipe, Pipe::Stdin.token(node), Interest::WRITABLE)?;
        }
        for (output, kind) in [(&mut self.stdout, Pipe::Stdout), (&mut self.stderr, Pipe::Stderr)] {
            if let Some(pipe) = &mut output.pipe {
                pipe.set_nonblocking(true)?;
                registry.register(pipe, kind.token(node), Interest::READABLE)?;
            }
        }
        Ok(())
    }

    /// Returns the process ID, which is also the ID of the process group.
    pub(super) fn group(&self) -> Pid {
        Pid::from_child(&self.process)
    }

    pub(super) fn accepts(&self) -> bool {
        !self.stdin_full
    }

    /// Queues a line for the next [`Child::flush`], or flushes immediately if the buffer is full.
    pub(super) fn deliver(&mut self, line: &[u8]) {
        self.outgoing.extend_from_slice(line);
        if self.outgoing.len() >= FLUSH_THRESHOLD {
            self.flush();
        }
    }

    /// Writes as much of the queue as the pipe accepts. The queue is discarded if the node has closed its stdin.
    pub(super) fn flush(&mut self) {
        if !self.stdin_full {
            self.stdin_full = flush(&mut self.stdin, &mut self.outgoing).is_full;
        }
    }

    /// Handles stdin becoming writable. Returns whether the node was blocked and can now accept input again.
    pub(super) fn on_writable(&mut self) -> bool {
        let was_full = std::mem::take(&mut self.stdin_full);
        self.flush();
        was_full && !self.stdin_full
    }

    pub(super) fn read_stdout(&mut self, chunk: &mut [u8], on_line: &mut dyn FnMut(&[u8])) {
        self.stdout.read(STDOUT_READS, chunk, |_| {}, on_line);
    }

    pub(super) fn read_stderr(&mut self, chunk: &mut [u8], now: Time) {
        self.stderr.read_stderr(STDERR_READS, chunk, &mut self.log, now);
    }

    /// Returns whether the process has exited since the last call. If so, records its exit status, reads the rest of
    /// its stderr and marks its stdout as ready for reading. The process is not reaped.
    pub(super) fn poll_exit(&mut self, chunk: &mut [u8], now: Time) -> bool {
        let ChildState::Running = self.state else { return false };
        let Ok(Some(status)) = peek_exit(self.group()) else { return false };
        self.state = ChildState::Exited(status);
        self.stderr.read_stderr(READS_TO_DRAIN, chunk, &mut self.log, now);
        self.stdout.ready = true;
        true
    }

    /// Returns the last observed status of the process.
    pub(super) fn status(&self) -> Status {
        match self.state {
            ChildState::Running => Status::Alive,
            ChildState::Exited(status) | ChildState::Reaped(status) => {
                Status::Dead(self.exec_mode.describe_exit(status))
            }
        }
    }

    /// Kills the process group, even if the process itself has already exited.
    pub(super) fn kill(&mut self, reaper: Option<&mut Reaper>, chunk: &mut [u8], now: Time) {
        let earlier_status = match self.state {
            ChildState::Running => None,
            ChildState::Exited(status) => Some(status),
            ChildState::Reaped(_) => return,
        };

        kill_process_group(self.group(), Signal::KILL).ok();
        self.process.kill().ok();
        // The reaper must forget the group before `wait` frees its ID for reuse.
        if let Some(reaper) = reaper {
            reaper.forget(self.group());
        }
        let status = self.process.wait().unwrap_or_default();
        self.state = ChildState::Reaped(earlier_status.unwrap_or(status));

        // The last output is kept for the log and for crash reports, but its messages are not sent.
        self.stderr.read_stderr(READS_TO_DRAIN, chunk, &mut self.log, now);
        self.stdout.read(READS_TO_DRAIN, chunk, |_| {}, |_| {});
        self.stdin = None;
        self.stdout.close();
        self.stderr.close();
    }

    /// Sends a signal to the process group, unless the process has exited.
    pub(super) fn signal(&self, signal: Signal) {
        if let ChildState::Running = self.state {
            // This is safe even if the process has just exited, because its ID is not reused until it is reaped.
            kill_process_group(self.group(), signal).ok();
        }
    }

    pub(super) fn unfinished(&self) -> &[u8] {
        self.stdout.lines.unfinished()
    }

    pub(super) fn output_tail(&self) -> OutputTail {
        OutputTail { stdout: self.stdout.recent.lines(), stderr: self.log.capture.tail(&self.stderr.recent) }
    }
}

/// Returns the status of a child process if it has exited. It is not reaped, so that its group can still be killed.
pub(super) fn peek_exit(child: Pid) -> io::Result<Option<ExitStatus>> {
    let options = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
    match waitid(WaitId::Pid(child), options)? {
        // macOS also reports a child that is only paused.
        Some(status) if !status.stopped() => Ok(Some(exit_status(&status))),
        Some(_) | None => Ok(None),
    }
}

/// Converts the result of `waitid`, by encoding it as the status word of `wait(2)`.
fn exit_status(status: &WaitIdStatus) -> ExitStatus {
    const EXIT_CODE_SHIFT: u32 = 8;
    const CORE_DUMP_FLAG: i32 = 0x80;

    ExitStatus::from_raw(match (status.exit_status(), status.terminating_signal()) {
        (Some(code), _) => code << EXIT_CODE_SHIFT,
        (None, Some(signal)) if status.dumped() => signal | CORE_DUMP_FLAG,
        (None, Some(signal)) => signal,
        (None, None) => 0,
    })
}
