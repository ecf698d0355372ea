//! Handles the system calls that sleep or wait for file descriptors. Readiness is checked without consuming any data.

use std::io;
use std::os::fd::OwnedFd;

use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::Tracer;
use super::process::{Decision, OnTimeout, Parked, PollEvent, Thread, ThreadId, ThreadState, Waiting};
use super::registers::{Call, calls};
use crate::kernel::descriptors::{self, Blocking, DescriptorKind, WaitOutcome, WakeReason};
use crate::kernel::polling::FREE_POLLS;
use gossip_gloomers_runtime::time::{Duration, Time};

/// `FD_SETSIZE`, the limit of `select`.
const MAX_SELECTED: usize = 1024;
/// `TIMER_ABSTIME`.
const ABSOLUTE: u64 = 1;

impl Tracer {
    pub(super) fn epoll_call(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let [descriptor, _, max_events, timeout, mask, _] = call.arguments;
        let process = self.threads[thread].process;
        let due = if call.number == libc::SYS_epoll_pwait2 {
            self.read_relative_time(thread, timeout)?
        } else {
            self.after_ms(thread, timeout)
        };
        let mask = if call.number == calls::SYS_epoll_wait { 0 } else { mask };
        match self.processes[process].shared_descriptor(descriptor as i32)? {
            // The arguments are invalid, so let the kernel report the error.
            None => Ok(Decision::Pass),
            Some(_) if max_events as i32 <= 0 => Ok(Decision::Pass),
            Some(descriptor) => {
                let wanted = vec![(descriptor, PollFlags::IN)];
                self.wait_for_descriptors(thread, wanted, due, OnTimeout::Return(0), mask)
            }
        }
    }

    pub(super) fn poll_call(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let [entries, count, timeout, mask, ..] = call.arguments;
        let (due, mask) = if call.number == calls::SYS_poll {
            (self.after_ms(thread, timeout), 0)
        } else {
            (self.read_relative_time(thread, timeout)?, mask)
        };
        let process = &self.processes[self.threads[thread].process];
        let mut bytes = vec![0; count.min(1 << 20) as usize * 8];
        process.memory.read_into(entries, &mut bytes)?;
        let mut wanted = Vec::new();
        for entry in bytes.chunks_exact(8) {
            let fd = i32::from_ne_bytes([entry[0], entry[1], entry[2], entry[3]]);
            let events = u16::from_ne_bytes([entry[4], entry[5]]);
            if fd >= 0 {
                // A closed file descriptor also counts as an event (`POLLNVAL`).
                let Some(descriptor) = process.shared_descriptor(fd)? else { return Ok(Decision::Pass) };
                wanted.push((descriptor, PollFlags::from_bits_retain(events)));
            }
        }
        self.wait_for_descriptors(thread, wanted, due, OnTimeout::NoEvents { entries, count }, mask)
    }

    pub(super) fn select_call(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let [count, reads, writes, errors, _, mask] = call.arguments;
        let count = (count as usize).min(MAX_SELECTED);
        let process = &self.processes[self.threads[thread].process];
        let due = self.timeout_of(thread, call)?;
        let has_mask = call.number == libc::SYS_pselect6 && mask != 0;
        let mask = if has_mask { process.memory.read_u64(mask)? } else { 0 };
        let bytes = count.div_ceil(64) * 8;
        let mut wanted = Vec::new();
        for (set, flags) in [(reads, PollFlags::IN), (writes, PollFlags::OUT), (errors, PollFlags::PRI)] {
            let mut bits = vec![0; if set == 0 { 0 } else { bytes }];
            process.memory.read_into(set, &mut bits)?;
            for fd in (0..count).filter(|fd| bits.get(fd / 8).is_some_and(|b| b >> (fd % 8) & 1 == 1)) {
                let fd = i32::try_from(fd).expect("the count is at most `MAX_SELECTED`");
                let Some(descriptor) = process.shared_descriptor(fd)? else { return Ok(Decision::Pass) };
                wanted.push((descriptor, flags));
            }
        }
        let sets = [reads, writes, errors];
        self.wait_for_descriptors(thread, wanted, due, OnTimeout::NoneSelected { sets, bytes }, mask)
    }

    /// Parks a thread until a file descriptor is ready, unless one already is or the call is nonblocking.
    fn wait_for_descriptors(
        &mut self,
        thread: ThreadId,
        wanted: Vec<PollEvent>,
        due: Option<Time>,
        on_timeout: OnTimeout,
        mask: u64,
    ) -> io::Result<Decision> {
        let Thread { process, node, .. } = self.threads[thread];
        self.exchange_at_once()?;
        let blocking = due.map_or(Blocking::Forever, Blocking::Until);
        let outcome = descriptors::call(self.is_ready(thread, &wanted)?, blocking, self.node_time(node));
        let has_mask = mask != 0 && outcome != WaitOutcome::Runs;
        let mask = if has_mask { Some(self.processes[process].memory.read_u64(mask)?) } else { None };
        // The call's mask may unblock a signal that is already pending.
        self.nodes[node].signaled |= has_mask;
        Ok(self.decide_wait(thread, outcome, Waiting::Descriptors(wanted, DescriptorKind::Other), on_timeout, mask))
    }

    /// Converts the model's outcome for a call on file descriptors into a decision.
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
            WaitOutcome::Waits(due) => Decision::Park(waiting, due, on_timeout, mask),
        };
        self.reset_backoff(thread);
        decision
    }

    /// Returns the deadline of a `select` or `pselect6` call, if it has a timeout.
    pub(super) fn timeout_of(&self, thread: ThreadId, call: &Call) -> io::Result<Option<Time>> {
        let Thread { process, node, .. } = self.threads[thread];
        match call.arguments[4] {
            0 => Ok(None),
            timeout if call.number == calls::SYS_select => {
                let (seconds, micros) = self.processes[process].memory.read_pair(timeout)?;
                Ok(Some(self.node_time(node) + microseconds(seconds, micros)))
            }
            timeout => self.read_relative_time(thread, timeout),
        }
    }

    /// Writes the remaining time back to the timeout argument of `select` or `pselect6`.
    pub(super) fn write_remaining(&self, thread: ThreadId, call: &Call, due: Time) -> io::Result<()> {
        let Thread { process, node, .. } = self.threads[thread];
        let (address, unit) = (call.arguments[4], if call.number == calls::SYS_select { 1_000 } else { 1 });
        if address == 0 {
            return Ok(());
        }
        let left = due.since(self.node_time(node));
        let fraction = i64::from(left.subsec_nanos() / unit);
        self.processes[process].memory.write_pair(address, (left.as_secs().cast_signed(), fraction))
    }

    /// Returns the deadline for a timeout in milliseconds, or `None` if the timeout is negative and therefore infinite.
    fn after_ms(&self, thread: ThreadId, timeout: u64) -> Option<Time> {
        let milliseconds = u64::try_from(timeout as i32).ok()?;
        Some(self.node_time(self.threads[thread].node) + Duration::from_millis(milliseconds))
    }

    /// Records that a thread's file descriptors have just been polled, so that no further poll is needed until a thread
    /// runs. That does not hold if the tracer may move data in the meantime for other threads, signals or sockets.
    pub(super) fn on_polled(&mut self, thread: ThreadId) {
        let Thread { process, node, .. } = self.threads[thread];
        let is_alone = self.nodes[node].processes.len() == 1 && self.processes[process].threads.len() == 1;
        let is_quiet = !self.nodes[node].reads_signals && self.network.is_idle() && self.untracked.is_empty();
        self.last_polled = (is_alone && is_quiet).then_some(thread);
    }

    /// Continues a node's parked calls whose file descriptors are ready, and returns whether there were any.
    pub(super) fn recheck_descriptors(&mut self, node: usize, wake_reason: WakeReason) -> io::Result<bool> {
        let (mut ready, mut any) = (Vec::new(), false);
        for thread in self.threads_of(node) {
            any |= self.continue_events_call(thread)?;
            if self.continue_operation(thread)? {
                // The data that has moved may be the event for which an earlier thread waits.
                self.nodes[node].wake_reason.add(WakeReason::Activity);
                any = true;
            }
            if let ThreadState::Parked(Parked { waiting: Waiting::Descriptors(wanted, kind), .. }) =
                &self.threads[thread].state
                && wake_reason.affects(*kind)
                && self.last_polled != Some(thread)
                && self.is_ready(thread, wanted)?
            {
                ready.push(thread);
            }
        }
        for thread in &ready {
            self.run_readable(*thread)?;
        }
        // The data on stdin stays there until a thread runs, however many threads the node has.
        if let [thread] = ready[..]
            && let Some(Parked { waiting: Waiting::Descriptors(_, DescriptorKind::Input), .. }) =
                self.threads[thread].woken
            && self.untracked.is_empty()
        {
            self.last_polled = Some(thread);
        }
        Ok(any || !ready.is_empty())
    }

    /// Handles `nanosleep` and `clock_nanosleep`.
    pub(super) fn sleep_call(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let node = self.threads[thread].node;
        let due = if call.number == libc::SYS_nanosleep {
            self.read_relative_time(thread, call.arguments[0])?
        } else if call.arguments[1] & ABSOLUTE == 0 {
            self.read_relative_time(thread, call.arguments[2])?
        } else {
            self.read_absolute_time(thread, call.arguments[2], call.arguments[0] as i32)?
        };
        if due.is_some_and(|due| due <= self.node_time(node)) {
            return Ok(self.back_off(thread, FREE_POLLS, Decision::Return(0)));
        }
        self.reset_backoff(thread);
        Ok(Decision::Park(Waiting::Time, due, OnTimeout::Return(0), None))
    }
}

/// Returns whether a call sleeps until an absolute wall-clock time.
pub(super) fn has_wall_clock_deadline(call: &Call) -> bool {
    let [clock, flags, ..] = call.arguments;
    call.number == libc::SYS_clock_nanosleep && clock as i32 == libc::CLOCK_REALTIME && flags & ABSOLUTE != 0
}

/// Returns whether any of these poll events is ready.
pub(super) fn is_ready(wanted: &[PollEvent]) -> io::Result<bool> {
    let mut entries: Vec<_> = wanted.iter().map(|(descriptor, flags)| PollFd::new(descriptor, *flags)).collect();
    let ready = rustix::io::retry_on_intr(|| poll(&mut entries, Some(&Timespec { tv_sec: 0, tv_nsec: 0 })))?;
    Ok(ready > 0)
}

/// Returns whether a file has room for a write of `PIPE_BUF` bytes, or would fail it at once.
pub(super) fn is_writable(file: &OwnedFd) -> bool {
    let mut entries = [PollFd::new(file, PollFlags::OUT)];
    rustix::io::retry_on_intr(|| poll(&mut entries, Some(&Timespec::default()))) != Ok(0)
}

/// Converts a `timeval` to a duration. Negative fields count as zero.
pub(super) fn microseconds(seconds: i64, micros: i64) -> Duration {
    let whole = Duration::from_secs(u64::try_from(seconds).unwrap_or_default());
    whole.saturating_add(Duration::from_micros(u64::try_from(micros).unwrap_or_default()))
}
