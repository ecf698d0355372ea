//! Handles the system calls that sleep or wait for file descriptors. Readiness is checked without consuming any data.

use std::io;

use rustix::event::PollFlags;

use crate::kernel::descriptors::{self, Blocking, DescriptorKind, WaitOutcome, WakeReason};
use crate::kernel::polling::FREE_POLLS;
use crate::ptrace::Tracer;
use crate::ptrace::host::memory::Memory;
use crate::ptrace::host::readiness::PollEvent;
use crate::ptrace::host::registers::{Call, calls};
use crate::ptrace::records::process::{Decision, OnTimeout, Process, Thread, ThreadId, ThreadState, Waiting};
use gossip_gloomers_runtime::time::{Duration, Time};

/// `FD_SETSIZE`, the limit of `select`.
const MAX_SELECTED: usize = 1024;
/// `TIMER_ABSTIME` and `TFD_TIMER_ABSTIME`.
pub(crate) const ABSOLUTE: u64 = 1;
/// The index of the timeout among the arguments of `select` and `pselect6`.
const SELECT_TIMEOUT_ARGUMENT: usize = 4;
/// The maximum number of entries that are read for `poll`.
const MAX_POLLED: u64 = 1 << 20;
/// The size of `struct pollfd`.
const POLLFD_BYTES: usize = size_of::<libc::pollfd>();

/// A struct of the kernel that holds seconds and a fraction of a second.
#[derive(Debug, Clone, Copy)]
pub(crate) enum TimeFormat {
    Timespec,
    Timeval,
}

impl TimeFormat {
    /// Returns the struct's two fields for a duration.
    pub(crate) fn encode(self, duration: Duration) -> (i64, i64) {
        let fraction = match self {
            Self::Timespec => duration.subsec_nanos(),
            Self::Timeval => duration.subsec_micros(),
        };
        (duration.as_secs().cast_signed(), fraction.into())
    }
}

impl Tracer {
    /// Handles `epoll_wait`, `epoll_pwait` and `epoll_pwait2`.
    pub(crate) fn epoll_call(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let [fd, _, max_events, timeout, mask_argument, _] = call.arguments;
        let process = self.threads[thread].process;
        let due = if call.number == libc::SYS_epoll_pwait2 {
            self.read_relative_time(thread, timeout)?
        } else {
            self.deadline_after_ms(thread, timeout)
        };
        let mask_address = if call.number == calls::SYS_epoll_wait { 0 } else { mask_argument };

        // If the arguments are invalid, let the kernel report the error.
        let Some(epoll) = self.processes[process].shared_descriptor(fd as i32)? else { return Ok(Decision::Pass) };
        if max_events as i32 <= 0 {
            return Ok(Decision::Pass);
        }
        self.wait_for_descriptors(thread, vec![(epoll, PollFlags::IN)], due, OnTimeout::Return(0), mask_address)
    }

    /// Handles `poll` and `ppoll`.
    pub(crate) fn poll_call(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let [entries, count, timeout, mask_argument, ..] = call.arguments;
        let (due, mask_address) = if call.number == calls::SYS_poll {
            // `poll` takes its timeout in milliseconds, and has no signal mask.
            (self.deadline_after_ms(thread, timeout), 0)
        } else {
            (self.read_relative_time(thread, timeout)?, mask_argument)
        };

        let process = &self.processes[self.threads[thread].process];
        let mut pollfds = vec![[0; POLLFD_BYTES]; count.min(MAX_POLLED) as usize];
        process.memory.read_into(entries, pollfds.as_flattened_mut())?;

        let mut wanted = Vec::new();
        // The kernel ignores entries with a negative file descriptor.
        for (fd, events) in pollfds.into_iter().map(decode_pollfd).filter(|(fd, _)| *fd >= 0) {
            // A closed file descriptor also counts as an event (`POLLNVAL`).
            let Some(descriptor) = process.shared_descriptor(fd)? else { return Ok(Decision::Pass) };
            wanted.push((descriptor, events));
        }
        self.wait_for_descriptors(thread, wanted, due, OnTimeout::NoEvents { entries, count }, mask_address)
    }

    /// Handles `select` and `pselect6`.
    pub(crate) fn select_call(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let [count, reads, writes, errors, _, mask_argument] = call.arguments;
        let count = (count as usize).min(MAX_SELECTED);
        let process = &self.processes[self.threads[thread].process];
        let due = self.select_deadline(thread, call)?;
        // The last argument of `pselect6` points to a struct that starts with the address of the signal mask.
        let has_mask = call.number == libc::SYS_pselect6 && mask_argument != 0;
        let mask_address = if has_mask { process.memory.read_u64(mask_argument)? } else { 0 };

        let sets = [reads, writes, errors];
        // Let the kernel report a closed file descriptor.
        let Some(wanted) = read_fd_sets(process, sets, count)? else { return Ok(Decision::Pass) };
        let on_timeout = OnTimeout::NoneSelected { sets, bytes: fd_set_bytes(count) };
        self.wait_for_descriptors(thread, wanted, due, on_timeout, mask_address)
    }

    /// Parks a thread until a file descriptor is ready, unless one already is or the call is nonblocking.
    /// `mask_address` points to the signal mask that applies during the wait, or is 0.
    fn wait_for_descriptors(
        &mut self,
        thread: ThreadId,
        wanted: Vec<PollEvent>,
        due: Option<Time>,
        on_timeout: OnTimeout,
        mask_address: u64,
    ) -> io::Result<Decision> {
        let Thread { process, node, .. } = self.threads[thread];
        // The poll must see the data that the node has just sent to itself.
        self.exchange_at_once()?;
        let blocking = due.map_or(Blocking::Forever, Blocking::Until);
        let is_ready = self.is_ready(thread, &wanted)?;
        let outcome = descriptors::call(is_ready, blocking, self.node_time(node));

        // If the call runs at once, the kernel applies the mask.
        let mut mask = None;
        if mask_address != 0 && outcome != WaitOutcome::Runs {
            mask = Some(self.processes[process].memory.read_u64(mask_address)?);
            // The mask may unblock a signal that is already pending.
            self.nodes[node].signaled = true;
        }

        // The file descriptors may be of different kinds. Only a read records a specific one.
        let waiting = Waiting::Descriptors(wanted, DescriptorKind::Other);
        Ok(self.decide_wait(thread, outcome, waiting, on_timeout, mask))
    }

    /// Converts the model's outcome for a call on file descriptors into a decision. A thread that polls in vain backs
    /// off, and any other outcome resets its backoff.
    pub(super) fn decide_wait(
        &mut self,
        thread: ThreadId,
        outcome: WaitOutcome,
        waiting: Waiting,
        on_timeout: OnTimeout,
        mask: Option<u64>,
    ) -> Decision {
        let decision = match outcome {
            WaitOutcome::Polls => return self.back_off(thread, FREE_POLLS, Decision::Pass),
            WaitOutcome::Runs => Decision::Pass,
            WaitOutcome::Waits(due) => Decision::Park { waiting, due, on_timeout, mask },
        };
        self.threads[thread].reset_backoff();
        decision
    }

    /// Returns the deadline of a `select` or `pselect6` call, if it has a timeout.
    pub(crate) fn select_deadline(&self, thread: ThreadId, call: &Call) -> io::Result<Option<Time>> {
        let Thread { process, node, .. } = self.threads[thread];
        match call.arguments[SELECT_TIMEOUT_ARGUMENT] {
            0 => Ok(None),
            timeout if call.number == calls::SYS_select => {
                let (seconds, micros) = self.processes[process].memory.read_pair(timeout)?;
                Ok(Some(self.node_time(node) + microseconds(seconds, micros)))
            }
            timeout => self.read_relative_time(thread, timeout),
        }
    }

    /// Writes the remaining time back to the timeout argument of `select` or `pselect6`.
    pub(crate) fn write_remaining(&self, thread: ThreadId, call: &Call, due: Time) -> io::Result<()> {
        let Thread { process, node, .. } = self.threads[thread];
        let address = call.arguments[SELECT_TIMEOUT_ARGUMENT];
        if address == 0 {
            return Ok(());
        }
        let left = due.since(self.node_time(node));
        let format = if call.number == calls::SYS_select { TimeFormat::Timeval } else { TimeFormat::Timespec };
        self.processes[process].memory.write_pair(address, format.encode(left))
    }

    /// Returns the deadline for a timeout in milliseconds, or `None` if the timeout is negative and therefore infinite.
    fn deadline_after_ms(&self, thread: ThreadId, timeout: u64) -> Option<Time> {
        let milliseconds = u64::try_from(timeout as i32).ok()?;
        Some(self.node_time(self.threads[thread].node) + Duration::from_millis(milliseconds))
    }

    /// Notes in `last_polled` that a thread's file descriptors have just been polled, so that the next poll can be
    /// skipped. Clears the note instead if other threads, signals or network traffic could change the poll's result.
    pub(crate) fn on_polled(&mut self, thread: ThreadId) {
        let Thread { process, node, .. } = self.threads[thread];
        let is_alone = self.nodes[node].processes.len() == 1 && self.processes[process].threads.len() == 1;
        let is_quiet = !self.nodes[node].reads_signals && self.network.is_idle() && self.untracked.is_empty();
        self.last_polled = if is_alone && is_quiet { Some(thread) } else { None };
    }

    /// Continues a node's parked calls whose file descriptors are ready, and returns whether there were any.
    pub(crate) fn recheck_descriptors(&mut self, node: usize, wake_reason: WakeReason) -> io::Result<bool> {
        let mut ready = Vec::new();
        let mut has_continued = false;
        for thread in self.threads_of(node) {
            let has_progressed = self.continue_emulated_io(thread)?;
            has_continued |= has_progressed;
            if self.has_become_ready(thread, wake_reason)? {
                ready.push(thread);
            }
        }

        // Waking a thread can consume an event, as a timerfd read does, so all threads are polled first.
        for thread in &ready {
            self.run_readable(*thread)?;
        }

        // With several ready threads, one may take another's data, so each has to poll again.
        if let [only_thread] = ready[..] {
            self.skip_next_poll_of_stdin(only_thread);
        }
        Ok(has_continued || !ready.is_empty())
    }

    /// Continues the `io_getevents` or the transfer in which a thread is parked. Returns whether it made progress.
    fn continue_emulated_io(&mut self, thread: ThreadId) -> io::Result<bool> {
        let has_events = self.with_files(thread, |files, caller| files.has_awaited_events(caller));
        if has_events {
            self.run_again(thread)?;
        }
        let has_transferred = self.continue_operation(thread)?;
        if has_transferred {
            // The data that has moved may be the event for which another thread waits.
            self.nodes[self.threads[thread].node].wake_reason.add(WakeReason::Activity);
        }
        Ok(has_events || has_transferred)
    }

    /// Skips the second poll before a thread's turn if the thread was woken to read stdin. The data stays there until
    /// some thread runs, which only an untracked thread can do unnoticed.
    fn skip_next_poll_of_stdin(&mut self, thread: ThreadId) {
        let Some(woken) = &self.threads[thread].woken else { return };
        let reads_stdin = matches!(woken.waiting, Waiting::Descriptors(_, DescriptorKind::Input));
        if reads_stdin && self.untracked.is_empty() {
            self.last_polled = Some(thread);
        }
    }

    /// Returns whether a thread is parked on a file descriptor that is now ready. Polls only if that may have changed.
    fn has_become_ready(&self, thread: ThreadId, wake_reason: WakeReason) -> io::Result<bool> {
        let ThreadState::Parked(parked) = &self.threads[thread].state else { return Ok(false) };
        let Waiting::Descriptors(wanted, kind) = &parked.waiting else { return Ok(false) };
        // `last_polled` names a thread only for as long as the result of its latest poll holds.
        let is_poll_outdated = self.last_polled != Some(thread);
        if is_poll_outdated && wake_reason.affects(*kind) { self.is_ready(thread, wanted) } else { Ok(false) }
    }

    /// Handles `nanosleep` and `clock_nanosleep`.
    pub(crate) fn sleep_call(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let node = self.threads[thread].node;
        let due = match (call.number, call.arguments) {
            (libc::SYS_nanosleep, [duration_address, ..]) => self.read_relative_time(thread, duration_address)?,
            (_, [clock, flags, time_address, ..]) if flags & ABSOLUTE != 0 => {
                self.read_absolute_time(thread, time_address, clock as i32)?
            }
            (_, [_, _, duration_address, ..]) => self.read_relative_time(thread, duration_address)?,
        };

        // A sleep that takes no time counts as polling.
        if due.is_some_and(|due| due <= self.node_time(node)) {
            return Ok(self.back_off(thread, FREE_POLLS, Decision::Return(0)));
        }
        self.threads[thread].reset_backoff();
        Ok(Decision::Park { waiting: Waiting::Time, due, on_timeout: OnTimeout::Return(0), mask: None })
    }
}

/// Returns the fields `fd` and `events` of a `struct pollfd`, which ends with two bytes for `revents`.
fn decode_pollfd(bytes: [u8; POLLFD_BYTES]) -> (i32, PollFlags) {
    let [fd @ .., events_0, events_1, _, _] = bytes;
    (i32::from_ne_bytes(fd), PollFlags::from_bits_retain(u16::from_ne_bytes([events_0, events_1])))
}

/// Clears `revents` in each `struct pollfd` of the array at `entries`.
pub(crate) fn clear_poll_events(memory: &Memory, entries: u64, count: u64) -> io::Result<()> {
    const REVENTS_OFFSET: u64 = std::mem::offset_of!(libc::pollfd, revents) as u64;
    for index in 0..count {
        let entry = entries + index * POLLFD_BYTES as u64;
        memory.write(entry + REVENTS_OFFSET, &0_i16.to_ne_bytes())?;
    }
    Ok(())
}

/// Reads the events that `select` awaits on the first `count` file descriptors, given the addresses of its three sets.
/// Returns `None` if a set contains a closed file descriptor.
fn read_fd_sets(
    process: &Process,
    [reads, writes, errors]: [u64; 3],
    count: usize,
) -> io::Result<Option<Vec<PollEvent>>> {
    let mut wanted = Vec::new();
    for (address, events) in [(reads, PollFlags::IN), (writes, PollFlags::OUT), (errors, PollFlags::PRI)] {
        if address == 0 {
            continue;
        }
        let mut set = vec![0; fd_set_bytes(count)];
        process.memory.read_into(address, &mut set)?;
        for fd in (0..count).filter(|fd| is_in_fd_set(&set, *fd)) {
            let fd = i32::try_from(fd).expect("the count is at most `MAX_SELECTED`");
            let Some(descriptor) = process.shared_descriptor(fd)? else { return Ok(None) };
            wanted.push((descriptor, events));
        }
    }
    Ok(Some(wanted))
}

/// Returns the size of an `fd_set`, which has one bit for each of `count` file descriptors, in whole words.
const fn fd_set_bytes(count: usize) -> usize {
    count.div_ceil(u64::BITS as usize) * size_of::<u64>()
}

/// Like `FD_ISSET`. A file descriptor beyond the end of the set is not in it.
fn is_in_fd_set(set: &[u8], fd: usize) -> bool {
    set.get(fd / 8).is_some_and(|byte| byte & (1 << (fd % 8)) != 0)
}

/// Returns whether a call sleeps until an absolute wall-clock time.
pub(crate) fn has_wall_clock_deadline(call: &Call) -> bool {
    let [clock, flags, ..] = call.arguments;
    call.number == libc::SYS_clock_nanosleep && clock as i32 == libc::CLOCK_REALTIME && flags & ABSOLUTE != 0
}

/// Converts a `timeval` to a duration. Negative fields count as zero.
pub(crate) fn microseconds(seconds: i64, micros: i64) -> Duration {
    let whole = Duration::from_secs(u64::try_from(seconds).unwrap_or_default());
    whole.saturating_add(Duration::from_micros(u64::try_from(micros).unwrap_or_default()))
}
