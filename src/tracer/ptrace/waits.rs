//! Calls that wait for descriptors or for time. Readiness is checked without consuming anything.

use std::io;
use std::os::fd::OwnedFd;

use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::Tracer;
use super::decide::FREE_POLLS;
use super::process::{Decision, OnTimeout, Parked, State, Thread, ThreadId, Waiting};
use super::registers::{Call, calls};
use crate::kernel::descriptors::{self, Kind, News, Outcome, Patience};
use gossip_gloomers_runtime::time::{Duration, Time};

/// `FD_SETSIZE`, the limit of `select`.
const MAX_SELECTED: usize = 1024;
/// `TIMER_ABSTIME`.
const ABSOLUTE: u64 = 1;

impl Tracer {
    pub(super) fn epoll_call(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let [descriptor, _, most, timeout, mask, _] = call.arguments;
        let process = self.threads[thread].process;
        let due = if call.number == libc::SYS_epoll_pwait2 {
            self.relative(thread, timeout)?
        } else {
            self.after_ms(thread, timeout)
        };
        let mask = if call.number == calls::SYS_epoll_wait { 0 } else { mask };
        match self.processes[process].descriptor(descriptor as i32)? {
            // The kernel knows what is wrong.
            None => Ok(Decision::Pass),
            Some(_) if most as i32 <= 0 => Ok(Decision::Pass),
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
            (self.relative(thread, timeout)?, mask)
        };
        let process = &self.processes[self.threads[thread].process];
        let mut bytes = vec![0; usize::try_from(count.min(1 << 20)).unwrap_or_default() * 8];
        process.memory.read_into(entries, &mut bytes)?;
        let mut wanted = Vec::new();
        for entry in bytes.chunks_exact(8) {
            let number = i32::from_ne_bytes([entry[0], entry[1], entry[2], entry[3]]);
            let events = u16::from_ne_bytes([entry[4], entry[5]]);
            if number >= 0 {
                // A closed descriptor is an event, too (POLLNVAL).
                let Some(descriptor) = process.descriptor(number)? else { return Ok(Decision::Pass) };
                wanted.push((descriptor, PollFlags::from_bits_retain(events)));
            }
        }
        self.wait_for_descriptors(thread, wanted, due, OnTimeout::NoEvents { entries, count }, mask)
    }

    pub(super) fn select_call(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let [count, reads, writes, errors, _, mask] = call.arguments;
        let count = usize::try_from(count).unwrap_or_default().min(MAX_SELECTED);
        let process = &self.processes[self.threads[thread].process];
        let due = self.timeout_of(thread, call)?;
        let has_mask = call.number == libc::SYS_pselect6 && mask != 0;
        let mask = if has_mask { process.memory.read_u64(mask)? } else { 0 };
        let bytes = count.div_ceil(64) * 8;
        let mut wanted = Vec::new();
        for (set, flags) in [(reads, PollFlags::IN), (writes, PollFlags::OUT), (errors, PollFlags::PRI)] {
            let mut bits = vec![0; if set == 0 { 0 } else { bytes }];
            process.memory.read_into(set, &mut bits)?;
            for number in (0..count).filter(|number| bits.get(number / 8).is_some_and(|b| b >> (number % 8) & 1 == 1)) {
                let number = i32::try_from(number).unwrap_or(-1);
                let Some(descriptor) = process.descriptor(number)? else { return Ok(Decision::Pass) };
                wanted.push((descriptor, flags));
            }
        }
        let sets = [reads, writes, errors];
        self.wait_for_descriptors(thread, wanted, due, OnTimeout::NoneSelected { sets, bytes }, mask)
    }

    /// Parks a thread until a descriptor is ready, unless one is or the call does not block.
    fn wait_for_descriptors(
        &mut self,
        thread: ThreadId,
        wanted: Vec<(OwnedFd, PollFlags)>,
        due: Option<Time>,
        on_timeout: OnTimeout,
        mask: u64,
    ) -> io::Result<Decision> {
        let Thread { process, node, .. } = self.threads[thread];
        self.exchange_at_once()?;
        let patience = due.map_or(Patience::Endless, Patience::Until);
        let outcome = descriptors::call(self.is_ready(thread, &wanted)?, patience, self.node_time(node));
        let has_mask = mask != 0 && outcome != Outcome::Runs;
        let mask = if has_mask { Some(self.processes[process].memory.read_u64(mask)?) } else { None };
        // A pending signal may no longer be blocked.
        self.nodes[node].signalled |= has_mask;
        Ok(self.carry_out(thread, outcome, Waiting::Descriptors(wanted, Kind::Other), on_timeout, mask))
    }

    /// The decision for a call that may wait for descriptors.
    pub(super) fn carry_out(
        &mut self,
        thread: ThreadId,
        outcome: Outcome,
        waiting: Waiting,
        on_timeout: OnTimeout,
        mask: Option<u64>,
    ) -> Decision {
        let decision = match outcome {
            Outcome::Polls => return self.back_off(thread, FREE_POLLS, Decision::Pass),
            Outcome::Runs => Decision::Pass,
            Outcome::Waits(due) => Decision::Park(waiting, due, on_timeout, mask),
        };
        self.reset_backoff(thread);
        decision
    }

    /// When a call of `select` times out, if it does.
    pub(super) fn timeout_of(&self, thread: ThreadId, call: &Call) -> io::Result<Option<Time>> {
        let Thread { process, node, .. } = self.threads[thread];
        match call.arguments[4] {
            0 => Ok(None),
            timeout if call.number == calls::SYS_select => {
                let (seconds, micros) = self.processes[process].memory.read_pair(timeout)?;
                Ok(Some(self.node_time(node) + microseconds(seconds, micros)))
            }
            timeout => self.relative(thread, timeout),
        }
    }

    /// Writes into the time-out of a call of `select` what remains of it.
    pub(super) fn show_left(&self, thread: ThreadId, call: &Call, due: Time) -> io::Result<()> {
        let Thread { process, node, .. } = self.threads[thread];
        let (address, unit) = (call.arguments[4], if call.number == calls::SYS_select { 1_000 } else { 1 });
        if address == 0 {
            return Ok(());
        }
        let left = due.since(self.node_time(node));
        let fraction = i64::from(left.subsec_nanos() / unit);
        self.processes[process].memory.write_pair(address, (left.as_secs().cast_signed(), fraction))
    }

    /// The deadline of a time-out in milliseconds; `None` if it is negative.
    fn after_ms(&self, thread: ThreadId, timeout: u64) -> Option<Time> {
        let milliseconds = u64::try_from(timeout as i32).ok()?;
        Some(self.node_time(self.threads[thread].node) + Duration::from_millis(milliseconds))
    }

    /// Resumes the parked threads of a node for which a descriptor is ready; returns whether there were any.
    pub(super) fn recheck_descriptors(&mut self, node: usize, news: News) -> io::Result<bool> {
        let mut ready = Vec::new();
        for thread in self.threads_of(node) {
            if let State::Parked(Parked { waiting: Waiting::Descriptors(wanted, kind), .. }) =
                &self.threads[thread].state
                && news.concerns(*kind)
                && self.is_ready(thread, wanted)?
            {
                ready.push(thread);
            }
        }
        for thread in &ready {
            self.run_readable(*thread)?;
        }
        Ok(!ready.is_empty())
    }

    /// `nanosleep` and `clock_nanosleep`.
    pub(super) fn sleep_call(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let node = self.threads[thread].node;
        let due = if call.number == libc::SYS_nanosleep {
            self.relative(thread, call.arguments[0])?
        } else if call.arguments[1] & ABSOLUTE == 0 {
            self.relative(thread, call.arguments[2])?
        } else {
            self.absolute(thread, call.arguments[2], call.arguments[0] as i32)?
        };
        if due.is_some_and(|due| due <= self.node_time(node)) {
            return Ok(self.back_off(thread, FREE_POLLS, Decision::Return(0)));
        }
        self.reset_backoff(thread);
        Ok(Decision::Park(Waiting::Time, due, OnTimeout::Return(0), None))
    }
}

/// Whether a call sleeps until a time of day.
pub(super) fn is_until_time_of_day(call: &Call) -> bool {
    let [clock, flags, ..] = call.arguments;
    call.number == libc::SYS_clock_nanosleep && clock as i32 == libc::CLOCK_REALTIME && flags & ABSOLUTE != 0
}

/// Whether any of these events is ready.
pub(super) fn is_ready(wanted: &[(OwnedFd, PollFlags)]) -> io::Result<bool> {
    let mut entries: Vec<_> = wanted.iter().map(|(descriptor, flags)| PollFd::new(descriptor, *flags)).collect();
    let ready = rustix::io::retry_on_intr(|| poll(&mut entries, Some(&Timespec { tv_sec: 0, tv_nsec: 0 })))?;
    Ok(ready > 0)
}

/// A `timeval` as a duration.
pub(super) fn microseconds(seconds: i64, micros: i64) -> Duration {
    let whole = Duration::from_secs(u64::try_from(seconds).unwrap_or_default());
    whole.saturating_add(Duration::from_micros(u64::try_from(micros).unwrap_or_default()))
}
