//! Emulates timerfds. When the simulated timer expires, the tracer sets the real timer to a time in the past, so that
//! every way of waiting for the file descriptor works. The real expiration count is never read.
//!
//! File descriptors can be duplicated and inherited, so each timer needs its own ID. The ID is stored in the real
//! timer's interval, where it is visible through every duplicate.

use std::io;
use std::os::fd::OwnedFd;

use rustix::event::{PollFd, PollFlags, poll};
use rustix::time::{Itimerspec, TimerfdTimerFlags, Timespec, timerfd_gettime, timerfd_settime};

use super::Tracer;
use super::process::{Decision, ProcessId, Thread, ThreadId, find_descriptor};
use super::registers::Call;
use super::waits::TimeFormat;
use crate::kernel::timers::{Notification, Timer, TimerId};

/// A time in the past on every clock. A timerfd set to it becomes readable at the next timer interrupt.
const PAST: Timespec = Timespec { tv_sec: 0, tv_nsec: 1 };
const NEVER: Timespec = Timespec { tv_sec: 0, tv_nsec: 0 };
/// The longest wait for a timer interrupt, which usually takes microseconds. The limit only rules out a hang.
const MAX_INTERRUPT_DELAY: Timespec = Timespec { tv_sec: 10, tv_nsec: 0 };
/// The interval that encodes ID 0, in seconds. It is so long that it never elapses, but short enough that the kernel
/// accepts the intervals of all other IDs.
const FIRST_INTERVAL: i64 = 1 << 32;

impl Tracer {
    /// Handles `timerfd_settime` and `timerfd_gettime`.
    pub(super) fn timerfd_call(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let Thread { process, node, .. } = self.threads[thread];
        let fd = call.arguments[0] as i32;
        let Some(descriptor) = self.processes[process].descriptor(fd)? else { return Ok(Decision::Pass) };
        let Some(clock) = self.timer_clock(process, fd) else { return Ok(Decision::Pass) };

        // A timerfd gets its ID when it is first set. Until then it is disarmed.
        let known_id = self.timer_of(&descriptor);
        let disarmed = Timer::new(node, Notification::Readable { process, fd }, clock);
        let timer = known_id.and_then(|id| self.timers.get(id)).unwrap_or(disarmed);
        if call.number == libc::SYS_timerfd_gettime {
            let [_, setting_address, ..] = call.arguments;
            self.write_timer_setting(process, setting_address, &timer, TimeFormat::Timespec)?;
            return Ok(Decision::Return(0));
        }

        let updated = self.exchange_timer_setting(thread, call, timer)?;
        let id = known_id.unwrap_or_else(|| self.timers.new_descriptor());
        // The real timer stores the ID, and stays unreadable until the simulated one expires.
        set_real(&descriptor, id, NEVER);
        self.arm(id, updated);
        if updated.due.is_some_and(|due| due <= self.node_time(node)) {
            self.fire_timers()?;
        }
        Ok(Decision::Return(0))
    }

    /// Returns the clock ID of a timerfd, or `None` for any other file descriptor.
    fn timer_clock(&self, process: ProcessId, fd: i32) -> Option<i32> {
        let pid = self.processes[process].pid;
        let text = std::fs::read_to_string(format!("/proc/{pid}/fdinfo/{fd}")).ok()?;
        text.lines().find_map(|line| line.strip_prefix("clockid: ")?.parse().ok())
    }

    /// Returns the timer behind a file descriptor, if it is a timerfd that has ever been set.
    pub(super) fn timer_of(&self, descriptor: &OwnedFd) -> Option<TimerId> {
        if !self.timers.has_descriptors() {
            return None;
        }
        let interval = timerfd_gettime(descriptor).ok()?.it_interval.tv_sec;
        Some(TimerId::Descriptor(u32::try_from(interval.checked_sub(FIRST_INTERVAL)?).ok()?))
    }

    /// Makes a timerfd readable, or deletes its timer if all of its file descriptors have been closed.
    pub(super) fn make_readable(&mut self, id: TimerId) {
        let Some(Timer { node, notification: Notification::Readable { process, fd }, .. }) = self.timers.get(id) else {
            return;
        };
        let is_match = |descriptor: &OwnedFd| self.timer_of(descriptor) == Some(id);
        let found = find_descriptor(&self.processes, &self.nodes[node].processes, (process, fd), is_match);
        let Some((process, fd, descriptor)) = found else { return self.timers.forget(id) };
        set_real(&descriptor, id, PAST);
        self.timers.move_to(id, process, fd);
    }

    /// Emulates a timerfd read, and returns the number of expirations. Returns `None` for any other file descriptor.
    pub(super) fn read_timer(&mut self, thread: ThreadId, descriptor: &OwnedFd) -> Option<u64> {
        let id = self.timer_of(descriptor)?;
        let node_time = self.node_time(self.threads[thread].node);
        let expired = self.timers.take(id, node_time);
        if expired > 0 {
            set_real(descriptor, id, NEVER);
        }
        Some(expired)
    }
}

/// Sets the real timer behind a timerfd: to [`PAST`] to make it readable, or to [`NEVER`] to disarm it.
fn set_real(descriptor: &OwnedFd, id: TimerId, expiration: Timespec) {
    let TimerId::Descriptor(identity) = id else { unreachable!("only timerfds have a real timer") };
    // The interval is too long to elapse, and only stores the timer's ID.
    let interval = Timespec { tv_sec: FIRST_INTERVAL + i64::from(identity), tv_nsec: 0 };
    let times = Itimerspec { it_interval: interval, it_value: expiration };
    // If the file descriptor is no longer a timerfd, there is nothing to do.
    if timerfd_settime(descriptor, TimerfdTimerFlags::ABSTIME, &times).is_ok() && expiration == PAST {
        // The timerfd becomes readable only at the next timer interrupt, which can be late in a virtual machine. Wait
        // for it, so that virtual time does not advance in the meantime.
        let mut entries = [PollFd::new(descriptor, PollFlags::IN)];
        rustix::io::retry_on_intr(|| poll(&mut entries, Some(&MAX_INTERRUPT_DELAY))).ok();
    }
}

#[cfg(test)]
mod tests {
    use rustix::time::{TimerfdClockId, TimerfdFlags, timerfd_create};

    use super::*;

    #[test]
    fn an_expired_timerfd_is_readable_at_once() {
        let descriptor = timerfd_create(TimerfdClockId::Monotonic, TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC);
        let descriptor = descriptor.expect("create a timerfd");
        for _ in 0..1_000 {
            set_real(&descriptor, TimerId::Descriptor(0), PAST);
            assert_eq!(rustix::io::read(&descriptor, &mut [0; 8]), Ok(8));
        }
    }
}
