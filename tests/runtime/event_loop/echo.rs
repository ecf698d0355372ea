//! The state machine used by the event loop tests, and helpers that run it on a thread.

use gossip_gloomers::engine::StateMachine;
use gossip_gloomers::event_loop;
use gossip_gloomers::time::{Duration, Time};
use gossip_gloomers::wire::PADDING;
use std::io::{self, Read, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, channel};
use std::thread;
use test_support::patience::{HANG_LIMIT, poll_until};

/// The state of an [`Echo`] that a test can read while its event loop is running.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    /// The number of deadlines that have fired.
    pub(crate) ticks: AtomicUsize,
    /// The largest size that the output buffer has reached, in bytes.
    pub(crate) peak: AtomicUsize,
}

/// Waits until a counter of [`Progress`] is at least `minimum`.
#[track_caller]
pub(crate) fn await_count(counter: &AtomicUsize, minimum: usize) {
    poll_until("the event loop to make progress", || (counter.load(Ordering::Relaxed) >= minimum).then_some(()));
}

/// A state machine that echoes each line and can set periodic deadlines.
#[derive(Debug, Default)]
pub(crate) struct Echo {
    output: Vec<u8>,
    /// A prefix for each output line.
    pub(crate) prompt: &'static str,
    /// Whether each line is also reported with `eprintln!`, as `received`.
    pub(crate) logs: bool,
    /// The interval between deadlines, or `None` for no deadlines.
    period: Option<Duration>,
    next: Time,
    /// The deadline that a line has set with [`Echo::ARM_TIMER`].
    armed: Option<Time>,
    /// The times at which deadlines fired.
    pub(crate) ticks: Vec<Time>,
    /// How many times `output` was called. The event loop calls it a few times per iteration.
    pub(crate) output_calls: usize,
    /// The largest size that the output buffer reached, in bytes.
    pub(crate) peak: usize,
    /// The size of the most recent input buffer, in bytes.
    pub(crate) buffer: usize,
    /// The lengths of the lines that were skipped as too long.
    pub(crate) oversize: Vec<u64>,
    pub(crate) progress: Arc<Progress>,
}

impl Echo {
    /// A line that sets a distant deadline. The next other line makes that deadline due.
    pub(crate) const ARM_TIMER: &str = "arm a timer";

    /// Creates a state machine with a deadline every `ms` milliseconds, which forces the event loop to poll.
    pub(crate) fn ticking(ms: u64) -> Self {
        Self { period: Some(Duration::from_millis(ms)), ..Self::default() }
    }
}

impl StateMachine for Echo {
    fn on_lines(&mut self, buffer: &mut [u8], lines: usize, now: Time) {
        assert!(lines > 0, "called without lines");
        assert_eq!(buffer[lines - 1], b'\n', "a line is incomplete");
        assert!(buffer.len() >= lines + PADDING, "the buffer has no padding for in-place parsing");
        let mut start = 0;
        for newline in memchr::memchr_iter(b'\n', &buffer[..lines]) {
            let line = &buffer[std::mem::replace(&mut start, newline + 1)..=newline];
            self.output.extend_from_slice(self.prompt.as_bytes());
            self.output.extend_from_slice(line);
            if self.logs {
                eprintln!("received");
            }
            if line.starts_with(Self::ARM_TIMER.as_bytes()) {
                self.armed = Some(now + HANG_LIMIT);
            } else {
                self.armed = self.armed.and(Some(now));
            }
        }
        // Overwrite the input, as in-place parsing would.
        buffer[..lines].fill(b'\n');
        self.peak = self.peak.max(self.output.len());
        self.progress.peak.store(self.peak, Ordering::Relaxed);
        self.buffer = buffer.len();
    }

    fn on_deadline(&mut self, now: Time) {
        assert!(self.next_deadline().is_some_and(|at| at <= now), "fired early");
        self.ticks.push(now);
        self.progress.ticks.store(self.ticks.len(), Ordering::Relaxed);
        self.armed = None;
        self.next = now + self.period.unwrap_or_default();
    }

    fn next_deadline(&self) -> Option<Time> {
        self.period.map(|_| self.next).or(self.armed)
    }

    fn output(&mut self) -> &mut Vec<u8> {
        self.output_calls += 1;
        &mut self.output
    }

    fn on_oversize(&mut self, length: u64) {
        self.oversize.push(length);
    }
}

/// A handle to an event loop that is running on another thread.
#[derive(Debug)]
pub(crate) struct RunningLoop(Receiver<(io::Result<()>, Echo)>);

/// Runs the event loop for `echo` on a new thread, which takes ownership of the descriptors.
pub(crate) fn serve(input: impl Into<OwnedFd>, output: impl Into<OwnedFd>, mut echo: Echo) -> RunningLoop {
    let (input, output) = (input.into(), output.into());
    let (done, result) = channel();
    thread::spawn(move || {
        let served = event_loop::serve(input.as_fd(), output.as_fd(), &mut echo);
        drop((input, output));
        done.send((served, echo)).expect("the test is waiting for the result");
    });
    RunningLoop(result)
}

impl RunningLoop {
    /// Waits for the event loop to return, and returns its result and the state machine.
    pub(crate) fn join(self) -> (io::Result<()>, Echo) {
        self.0.recv_timeout(HANG_LIMIT).expect("the event loop returns")
    }

    /// Waits for the event loop to return successfully, and returns the state machine.
    pub(crate) fn finish(self) -> Echo {
        let (served, echo) = self.join();
        served.expect("the event loop succeeds");
        echo
    }
}

/// Returns the write end of a pipe that nobody reads.
pub(crate) fn broken_pipe() -> io::PipeWriter {
    let (_, mut output) = io::pipe().expect("a pipe is available");
    // A process that another test starts at this moment holds the read end until it calls `exec`.
    while output.write(b"\n").is_ok() {}
    output
}

/// Writes all of `bytes` from a thread, then closes the descriptor.
pub(crate) fn write_all(mut to: impl Write + Send + 'static, bytes: Vec<u8>) {
    thread::spawn(move || to.write_all(&bytes));
}

/// Reads until the other end is closed.
pub(crate) fn read_all(mut from: impl Read) -> Vec<u8> {
    let mut bytes = Vec::new();
    from.read_to_end(&mut bytes).expect("the read succeeds");
    bytes
}

/// Returns `count` distinct lines of about 100 bytes each.
pub(crate) fn numbered_lines(count: usize) -> Vec<u8> {
    let mut lines = Vec::new();
    for number in 0..count {
        let digits = number.to_string();
        lines.extend_from_slice(&[b'0'; 100][digits.len()..]);
        lines.extend_from_slice(digits.as_bytes());
        lines.push(b'\n');
    }
    lines
}

/// Asserts that the bytes are equal, without printing megabytes.
pub(crate) fn assert_same(got: &[u8], expected: &[u8]) {
    let differs = || got.iter().zip(expected).position(|(a, b)| a != b);
    assert!(got == expected, "{} bytes instead of {}, first difference at {:?}", got.len(), expected.len(), differs());
}
