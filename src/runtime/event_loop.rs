//! The event loop, built on mio. It is the only module that uses stdin, stdout or a clock. The only other module that
//! does I/O is [`storage`](crate::storage).
//!
//! On each wake-up, the loop reads from stdin, passes the complete lines to a [`StateMachine`] without copying them,
//! handles expired deadlines, and writes the output once.
//!
//! As long as no deadline is set and stdout is not full, stdin is the only event source. The loop then waits in a
//! blocking `read`, and a round trip costs two system calls. Once a deadline is set or stdout fills up, reads become
//! non-blocking, and a round trip costs three: poll, read and write. The loop returns to blocking reads when it has not
//! needed to poll for a while. Input that cannot be polled, such as a file, gets one blocking read per wake-up, and
//! deadlines are handled between reads. On Linux, a timerfd ends the poll at the next deadline.
//!
//! The loop never changes the flags of stdin or stdout, which other programs may share. On Linux that costs no system
//! call per message. On macOS, a `poll` precedes each non-blocking read or write. A pipe then gets as much of a batch
//! as it has room for, but a socket, a named pipe or a terminal gets 512 bytes per write. If stdout is the same pipe,
//! socket or terminal as stderr, writes block, so that a log line cannot split a message.
//!
//! Line length is bounded by [`MAX_LINE`](crate::wire::MAX_LINE), the work per wake-up by [`READS_PER_WAKE`], and
//! buffered output by [`PENDING_LIMIT`].

mod alarm;
mod input;
mod nonblocking;
mod output;
mod process;
#[cfg(test)]
mod tests;
mod usage;

pub(crate) use process::main_with_setup;
pub use process::{main, main_with};
pub(crate) use usage::Usage;

use crate::engine::StateMachine;
use crate::outbox::REPLY_WITHIN;
use crate::storage::Storage;
use crate::time::Time;
use alarm::Alarm;
use input::Input;
use mio::{Events, Poll, Token};
use output::Output;
use std::io::{self, Write as _};
use std::os::fd::BorrowedFd;
use std::panic::{self, AssertUnwindSafe};
use std::process::ExitCode;
use std::sync::Arc;
use std::task::Wake;
use std::time::{Duration, Instant};

/// Maximum size of the output buffer, in bytes, before the state machine is paused.
///
/// Below the limit, the loop keeps reading even if stdout is full, so the other side can write all its requests before
/// it reads any replies. At the limit, the loop handles neither input nor deadlines until it has written more than half
/// of the buffer, as if the process were blocked in `write`. An [`Engine`](crate::engine::Engine) stops in the middle
/// of a batch, so it exceeds the limit only by the output for one line or one round of timers.
pub const PENDING_LIMIT: usize = 1 << 20;

/// Maximum number of reads per wake-up. These reads cover about a megabyte of input. The limit bounds how long timers
/// and output are delayed.
pub const READS_PER_WAKE: usize = 8;

/// Maximum time for which the loop keeps running after the end of stdin, so that requests in progress get their
/// replies. It is long enough for a handler that sleeps for a second, and short enough for someone at a terminal.
pub const EXIT_GRACE: Duration = Duration::from_secs(2);

/// How long the loop keeps polling after the last deadline or blocked write. Switching to blocking reads and back costs
/// two system calls, so the delay keeps a node with occasional timers from switching on every request.
const BLOCK_AFTER: Duration = Duration::from_millis(100);

/// The mio tokens for stdin, stdout, the alarm and the waker.
const INPUT: Token = Token(0);
const OUTPUT: Token = Token(1);
const ALARM: Token = Token(2);
const WAKER: Token = Token(3);
/// The number of tokens, and therefore the most events that one poll can report.
const TOKEN_COUNT: usize = 4;

/// Runs `machine` on stdin and stdout, and returns the exit code for the process.
///
/// Any I/O error results in a failure exit code. The error is logged, unless its cause is that stdout was closed.
pub fn host<M: StateMachine>(machine: &mut M) -> ExitCode {
    exit_code(run(machine))
}

/// Like [`host`], but commits the machine's unsaved data to `storage` before each write to stdout. If a commit fails,
/// the error is logged and the loop exits without sending any message that depends on that commit.
pub fn host_durable<M: StateMachine>(machine: &mut M, storage: Storage) -> ExitCode {
    let opened = EventLoop::open(rustix::stdio::stdin(), rustix::stdio::stdout(), Some(storage));
    exit_code(opened.and_then(|event_loop| event_loop.serve(machine)))
}

/// Returns whether the output buffer has reached [`PENDING_LIMIT`].
fn is_output_full<M: StateMachine>(machine: &mut M) -> bool {
    machine.output().len() >= PENDING_LIMIT
}

/// Converts a result to an exit code. Logs an error, unless it only says that the reader has closed stdout.
fn exit_code(result: io::Result<()>) -> ExitCode {
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            if error.kind() != io::ErrorKind::BrokenPipe {
                log::error!("exiting after an I/O error on stdin, stdout or the data directory: {error}");
            }
            ExitCode::FAILURE
        }
    }
}

/// Runs `machine` on stdin and stdout until stdin is closed.
///
/// # Errors
///
/// See [`serve`].
pub fn run<M: StateMachine>(machine: &mut M) -> io::Result<()> {
    serve(rustix::stdio::stdin(), rustix::stdio::stdout(), machine)
}

/// Runs `machine` on `input` and `output` until the input is closed and all output has been written.
///
/// When the input ends, an [`Engine`](crate::engine::Engine) gets up to [`EXIT_GRACE`] to reply to the requests in
/// progress, and logs those that remain. If a handler panics and the program unwinds, the messages of the earlier
/// handlers are written first, unless they may depend on a record that is not synced yet.
///
/// The two descriptors must be different, but they may refer to the same open file, such as a terminal. Their flags are
/// never changed. The state machine's clock starts at zero.
///
/// # Errors
///
/// Returns any I/O error on `input` or `output`. The error is [`io::ErrorKind::BrokenPipe`] if the reader of `output`
/// has closed it.
pub fn serve<M: StateMachine>(input: BorrowedFd<'_>, output: BorrowedFd<'_>, machine: &mut M) -> io::Result<()> {
    EventLoop::open(input, output, None)?.serve(machine)
}

/// Ends a poll from another thread.
struct PollWaker(mio::Waker);

impl Wake for PollWaker {
    fn wake(self: Arc<Self>) {
        // If this fails, the poll still ends at its deadline.
        self.0.wake().ok();
    }
}

#[derive(Debug)]
struct EventLoop<'fd> {
    poll: Poll,
    events: Events,
    alarm: Alarm,
    input: Input<'fd>,
    output: Output<'fd>,
    storage: Option<Storage>,
    /// The instant that corresponds to [`Time::ZERO`].
    origin: Instant,
    /// The time at which input or deadlines were last handled.
    handled_at: Time,
    /// The time at which the loop may return to blocking reads.
    poll_until: Time,
}

impl<'fd> EventLoop<'fd> {
    /// Creates a loop whose clock starts now.
    #[expect(clippy::disallowed_methods, reason = "the event loop supplies the node's clock")]
    fn open(input: BorrowedFd<'fd>, output: BorrowedFd<'fd>, storage: Option<Storage>) -> io::Result<Self> {
        Ok(Self {
            poll: Poll::new()?,
            events: Events::with_capacity(TOKEN_COUNT),
            alarm: Alarm::new(),
            input: Input::open(input)?,
            output: Output::open(output)?,
            storage,
            origin: Instant::now(),
            handled_at: Time::ZERO,
            poll_until: Time::ZERO,
        })
    }

    /// Runs `machine` until the input has ended, and then for up to [`EXIT_GRACE`] while it owes replies.
    fn serve<M: StateMachine>(mut self, machine: &mut M) -> io::Result<()> {
        // The loop keeps a reference, because dropping the waker would discard an event that is not yet reported.
        let waker = Arc::new(PollWaker(mio::Waker::new(self.poll.registry(), WAKER)?));
        machine.set_waker(Arc::clone(&waker).into());

        let mut exit_at = None;
        loop {
            self.wake_up(machine)?;
            if !self.input.has_ended() {
                self.wait(machine)?;
                continue;
            }

            // The input has ended. The grace period starts the first time that the loop gets here.
            let exit_at = *exit_at.get_or_insert_with(|| self.now() + EXIT_GRACE);
            if !machine.owes_replies() || self.handled_at >= exit_at {
                break;
            }
            let Some(next_deadline) = machine.next_deadline() else { break };
            // While the output is full, no deadline is handled, so there is no point in waking up for one.
            let deadline = if is_output_full(machine) { None } else { Some(next_deadline.min(exit_at)) };
            self.poll_with_deadline(deadline)?;
        }

        machine.on_exit();
        self.flush_remaining(machine, None)
    }

    /// Waits until input is available, the output becomes writable, or a deadline expires.
    fn wait<M: StateMachine>(&mut self, machine: &mut M) -> io::Result<()> {
        // While the output is full, the machine gets neither input nor deadlines.
        let is_paused = is_output_full(machine);
        let deadline = if is_paused { None } else { machine.next_deadline() };

        // A blocking read is cheaper than a poll, but only input can end it.
        let has_other_event_source = deadline.is_some() || self.output.is_blocked();
        if has_other_event_source {
            self.poll_until = self.handled_at + BLOCK_AFTER;
            self.input.stop_blocking(self.poll.registry());
        } else if self.handled_at >= self.poll_until {
            self.input.resume_blocking(self.poll.registry())?;
        }

        if is_paused || !self.input.is_ready() {
            return self.poll_with_deadline(deadline);
        }

        // The input can be read now, so only check whether a blocked output has become writable.
        if self.output.is_blocked() {
            self.poll(Some(Duration::ZERO))?;
        }
        // Non-blocking reads are left to `handle`.
        if self.input.blocks() {
            self.input.read(self.poll.registry())?;
        }
        Ok(())
    }

    /// Handles the available input and the expired deadlines, unless the output is full, and then writes the output. If
    /// a handler panics, the earlier handlers' output is written before the panic continues.
    fn wake_up<M: StateMachine>(&mut self, machine: &mut M) -> io::Result<()> {
        let output_start = machine.output().len();
        if !is_output_full(machine) {
            match panic::catch_unwind(AssertUnwindSafe(|| self.handle(machine))) {
                Ok(handled) => handled?,
                Err(payload) => {
                    // The panic takes precedence over an I/O error.
                    self.write_after_panic(machine, output_start).ok();
                    panic::resume_unwind(payload);
                }
            }
        }
        self.commit_and_write(machine, output_start)
    }

    /// Writes the output that survives a panic in the wake-up whose output begins at `output_start`.
    #[cold]
    fn write_after_panic<M: StateMachine>(&mut self, machine: &mut M, output_start: usize) -> io::Result<()> {
        machine.on_panic(output_start);
        // The handler may have stored only some of its records.
        if let Some(unsaved) = machine.unsaved() {
            unsaved.discard_data();
        }
        self.commit_and_write(machine, output_start)?;
        self.flush_remaining(machine, Some(REPLY_WITHIN))
    }

    /// Finishes a wake-up: commits the machine's unsaved records, and only then writes its facts to stderr and its
    /// messages to stdout. `output_start` is the offset at which this wake-up's output begins.
    #[expect(clippy::inline_always, reason = "the call from the cold path would keep it out of the loop")]
    #[inline(always)]
    fn commit_and_write<M: StateMachine>(&mut self, machine: &mut M, output_start: usize) -> io::Result<()> {
        // Output left over from an earlier wake-up does not depend on this commit, but delaying it is harmless.
        if let Some(storage) = &mut self.storage
            && let Some(unsaved) = machine.unsaved()
            && let Err(why) = storage.commit(unsaved)
        {
            // The machine replaces the replies that depend on the lost records with errors. Try to deliver those.
            machine.on_unstored(output_start);
            self.flush_remaining(machine, Some(REPLY_WITHIN)).ok();
            return Err(io::Error::other(why));
        }

        if let Some(facts) = machine.facts()
            && !facts.is_empty()
        {
            // A node must keep running even if its log cannot be written.
            io::stderr().write_all(facts).ok();
            facts.clear();
        }
        self.output.write(machine.output(), self.poll.registry())
    }

    /// Writes the remaining output before the process exits. If stdout is full, waits at most `max_wait` for it to
    /// drain.
    fn flush_remaining<M: StateMachine>(&mut self, machine: &mut M, max_wait: Option<Duration>) -> io::Result<()> {
        let deadline = max_wait.map(|max_wait| self.now() + max_wait);
        loop {
            self.output.write(machine.output(), self.poll.registry())?;

            let time_left = deadline.map(|deadline| deadline.since(self.now()));
            let has_timed_out = time_left == Some(Duration::ZERO);
            if !self.output.is_blocked() || has_timed_out {
                return Ok(());
            }
            self.poll(time_left)?;
        }
    }

    /// Handles all input that is available without blocking, and then any expired deadlines.
    fn handle<M: StateMachine>(&mut self, machine: &mut M) -> io::Result<()> {
        let now = self.now();
        self.handled_at = now;

        // The buffer may hold lines from a blocking read, or lines that had to wait while the output was full.
        self.input.feed(machine, now);
        for _ in 0..READS_PER_WAKE {
            let can_read_without_blocking = !self.input.blocks() && self.input.is_ready();
            if !can_read_without_blocking || is_output_full(machine) {
                break;
            }
            self.input.read(self.poll.registry())?;
            self.input.feed(machine, now);
        }

        if machine.next_deadline().is_some_and(|deadline| deadline <= now) {
            machine.on_deadline(now);
        }
        Ok(())
    }

    /// Polls until an event arrives, or at most until `deadline`.
    #[inline]
    fn poll_with_deadline(&mut self, deadline: Option<Time>) -> io::Result<()> {
        let now = || Time::ZERO + self.origin.elapsed();
        let timeout = match deadline {
            Some(deadline) => self.alarm.timeout(deadline, now, self.poll.registry()),
            None => None,
        };
        self.poll(timeout)
    }

    /// Waits for events for at most `timeout`, and passes each one to its source. A signal ends the wait early.
    fn poll(&mut self, timeout: Option<Duration>) -> io::Result<()> {
        let mut polled = self.poll.poll(&mut self.events, timeout);
        if polled.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::Interrupted) {
            // A suspended process resumes here. Poll again, so that pending input is read before any timer expires.
            polled = self.poll.poll(&mut self.events, Some(Duration::ZERO));
        }
        match polled {
            Ok(()) => {}
            Err(error) if error.kind() == io::ErrorKind::Interrupted => return Ok(()),
            Err(error) => return Err(error),
        }

        for event in &self.events {
            match event.token() {
                INPUT => self.input.on_event(event),
                OUTPUT => self.output.on_writable(),
                ALARM => self.alarm.on_ring(),
                WAKER => {}
                token => unreachable!("{token:?} was never registered"),
            }
        }
        Ok(())
    }

    fn now(&self) -> Time {
        Time::ZERO + self.origin.elapsed()
    }
}
