//! Runs a program as a filter: writes its input, and collects its output until it exits.
//!
//! All three pipes are served by one poll loop, so the program may read and write in any order, or not read at all. Its
//! exit is polled, because `SIGCHLD` is blocked while tracers run, and a child that it leaves behind may keep the pipes
//! open.

use std::io::{self, Read as _, Write as _};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, ExitStatus, Stdio};
use std::time::Instant;

use gossip_gloomers_runtime::time::Duration;
use mio::unix::pipe::{Receiver, Sender};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use rustix::process::{Pid, Signal, kill_process_group};

use super::reaper::Reaper;
use super::{READ_SIZE, interrupts};
use crate::cluster::program::executable::spawn_prepared;
use crate::cluster::program::output::READS_TO_DRAIN;
use crate::cluster::traced::unblock_sigchld_on_spawn;

/// The maximum size of a filter's stdout, which is kept in memory by each thread of a swarm.
const MAX_STDOUT: usize = 16 << 20;
/// The number of bytes that are kept from the end of stderr: enough for a stack trace.
const MAX_STDERR: usize = 8 << 10;
/// The longest wait for the pipes, after which the loop looks for an exit, a signal and the time limit.
const POLL_INTERVAL: Timespec = Timespec { tv_sec: 0, tv_nsec: 2_000_000 };

/// The reason why a filter has no usable output. Each message is worded to follow the program's name.
#[derive(Debug, thiserror::Error)]
pub enum FilterError {
    #[error("could not be run: {0}")]
    Io(#[from] io::Error),
    #[error("failed ({0})")]
    Failed(ExitStatus),
    #[error("did not finish within {} s", .0.as_secs_f64())]
    TimedOut(Duration),
    #[error("printed more than {} MiB", MAX_STDOUT >> 20)]
    TooMuchOutput,
    #[error("was interrupted")]
    Interrupted,
}

/// The output of a filter.
#[derive(Debug)]
pub struct Filtered {
    /// The whole of stdout, if the program exited with status 0.
    pub stdout: Result<Vec<u8>, FilterError>,
    /// The end of stderr.
    pub stderr: Vec<u8>,
}

/// Runs `program` on the lines of `input` for at most `limit` of real time. No member of its process group survives.
pub fn run(program: &Path, input: impl Iterator<Item = String>, limit: Duration) -> Filtered {
    match FilterProcess::start(program) {
        Ok(mut filter) => {
            let stdout = filter.finish(input, limit);
            Filtered { stdout, stderr: std::mem::take(&mut filter.stderr) }
        }
        Err(error) => Filtered { stdout: Err(error.into()), stderr: Vec::new() },
    }
}

/// A running filter, whose process group is killed when this value is dropped.
struct FilterProcess {
    process: Child,
    /// Whether the process has been reaped, after which its ID may be reused.
    is_reaped: bool,
    /// Kills the group if gloomers exits first.
    reaper: Option<Reaper>,
    stderr: Vec<u8>,
}

impl FilterProcess {
    /// Starts the program in its own process group, with a reaper if one can be started.
    fn start(program: &Path) -> io::Result<Self> {
        let mut reaper = Reaper::start().ok();
        // A bare file name would be looked up on the PATH.
        let (process, _) = spawn_prepared(&std::path::absolute(program)?, |command| {
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).process_group(0);
            unblock_sigchld_on_spawn(command);
        })?;
        if let Some(reaper) = &mut reaper {
            reaper.watch(Pid::from_child(&process));
        }
        Ok(Self { process, is_reaped: false, reaper, stderr: Vec::new() })
    }

    /// Serves the pipes until the program exits, kills the rest of its process group, and returns its stdout. The end
    /// of its stderr is kept in `self.stderr`, even after an error.
    fn finish(&mut self, mut input: impl Iterator<Item = String>, limit: Duration) -> Result<Vec<u8>, FilterError> {
        let started = Instant::now();
        let mut pipes = FilterPipes::take_from(&mut self.process)?;
        let mut unwritten = Vec::new();
        let mut stdout = Vec::new();
        loop {
            // Check for the exit before reading, so that no output from before the exit is missed.
            let has_exited = self.has_exited()?;
            let reads = if has_exited { READS_TO_DRAIN } else { 1 };
            for _ in 0..reads {
                pipes.read_outputs(&mut stdout, &mut self.stderr)?;
            }

            if stdout.len() > MAX_STDOUT {
                return Err(FilterError::TooMuchOutput);
            }
            if has_exited {
                let status = self.kill()?;
                return if status.success() { Ok(stdout) } else { Err(FilterError::Failed(status)) };
            }
            // An uncaught signal ends this process by itself. Returning an error then could print a verdict first.
            if interrupts::is_raised() && interrupts::is_caught() {
                return Err(FilterError::Interrupted);
            }
            if started.elapsed() >= limit {
                return Err(FilterError::TimedOut(limit));
            }

            write(&mut pipes.stdin, &mut unwritten, &mut input)?;
            pipes.wait()?;
        }
    }

    fn has_exited(&self) -> io::Result<bool> {
        Ok(super::child::peek_exit(Pid::from_child(&self.process))?.is_some())
    }

    /// Kills the process group, and returns the exit status of the process.
    fn kill(&mut self) -> io::Result<ExitStatus> {
        if !self.is_reaped {
            self.is_reaped = true;
            kill_process_group(Pid::from_child(&self.process), Signal::KILL).ok();
            self.process.kill().ok();
            // The reaper must stop before `wait` frees the group's ID for reuse.
            self.reaper = None;
        }
        self.process.wait()
    }
}

impl Drop for FilterProcess {
    fn drop(&mut self) {
        self.kill().ok();
    }
}

/// The standard streams of a filter. Each is `None` once it is closed.
struct FilterPipes {
    stdin: Option<Sender>,
    stdout: Option<Receiver>,
    stderr: Option<Receiver>,
}

impl FilterPipes {
    /// Takes the pipes of a new process, and makes them non-blocking.
    fn take_from(process: &mut Child) -> io::Result<Self> {
        let stdin = process.stdin.take().map(Sender::from);
        let stdout = process.stdout.take().map(Receiver::from);
        let stderr = process.stderr.take().map(Receiver::from);

        if let Some(pipe) = &stdin {
            pipe.set_nonblocking(true)?;
        }
        for pipe in [&stdout, &stderr].into_iter().flatten() {
            pipe.set_nonblocking(true)?;
        }
        Ok(Self { stdin, stdout, stderr })
    }

    /// Appends the waiting output to `stdout` and `stderr`. Only the last [`MAX_STDERR`] bytes of `stderr` are kept.
    fn read_outputs(&mut self, stdout: &mut Vec<u8>, stderr: &mut Vec<u8>) -> io::Result<()> {
        read(&mut self.stdout, stdout)?;
        read(&mut self.stderr, stderr)?;
        stderr.drain(..stderr.len().saturating_sub(MAX_STDERR));
        Ok(())
    }

    /// Waits until a pipe is ready or a signal arrives, but at most for [`POLL_INTERVAL`].
    fn wait(&self) -> io::Result<()> {
        let mut descriptors = Vec::new();
        if let Some(pipe) = &self.stdin {
            descriptors.push(PollFd::new(pipe, PollFlags::OUT));
        }
        for pipe in [&self.stdout, &self.stderr].into_iter().flatten() {
            descriptors.push(PollFd::new(pipe, PollFlags::IN));
        }

        match poll(&mut descriptors, Some(&POLL_INTERVAL)) {
            Ok(_) | Err(Errno::INTR) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}

/// Appends the bytes that are waiting in a pipe, at most [`READ_SIZE`]. Closes the pipe at its end.
fn read(pipe: &mut Option<Receiver>, bytes: &mut Vec<u8>) -> io::Result<()> {
    let Some(open) = pipe else { return Ok(()) };
    match open.take(READ_SIZE as u64).read_to_end(bytes) {
        // An open pipe with fewer bytes would have returned `WouldBlock`.
        Ok(count) if count < READ_SIZE => *pipe = None,
        Err(error) if error.kind() != io::ErrorKind::WouldBlock => return Err(error),
        Ok(_) | Err(_) => {}
    }
    Ok(())
}

/// Writes as much of the input as the pipe accepts at once. Closes the pipe after the last line, or if the program has
/// closed its end.
fn write(
    pipe: &mut Option<Sender>,
    unwritten: &mut Vec<u8>,
    input: &mut impl Iterator<Item = String>,
) -> io::Result<()> {
    let Some(open) = pipe else { return Ok(()) };
    while unwritten.len() < READ_SIZE
        && let Some(line) = input.next()
    {
        unwritten.extend_from_slice(line.as_bytes());
        unwritten.push(b'\n');
    }
    if unwritten.is_empty() {
        *pipe = None;
        return Ok(());
    }

    match open.write(unwritten) {
        Ok(count) => {
            unwritten.drain(..count);
        }
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => *pipe = None,
        Err(error) if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted) => {}
        Err(error) => return Err(error),
    }
    Ok(())
}
