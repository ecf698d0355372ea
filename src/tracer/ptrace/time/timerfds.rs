//! Emulates timerfds. When the simulated timer expires, the tracer sets the real timer to a time in the past, so that
//! every way of waiting for the file descriptor works. The real expiration count is never read.
//!
//! File descriptors can be duplicated and inherited, so each timer needs its own ID. The ID is stored in the real
//! timer's interval, where it is visible through every duplicate.

use std::io;
use std::os::fd::OwnedFd;

use rustix::event::{PollFd, PollFlags, poll};
use rustix::time::{Itimerspec, TimerfdTimerFlags, Timespec, timerfd_gettime, timerfd_settime};

use crate::kernel::timers::{Notification, Timer, TimerId};
use crate::ptrace::Tracer;
use crate::ptrace::blocking::waits::TimeFormat;
use crate::ptrace::host::proc_text::read_proc_text;
use crate::ptrace::host::registers::Call;
use crate::ptrace::records::process::{Decision, ProcessId, Thread, ThreadId, find_descriptor};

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
    pub(crate) fn timerfd_call(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let Thread { process, node, .. } = self.threads[thread];
        let fd = call.arguments[0] as i32;
        // If the file descriptor is closed or is not a timerfd, let the kernel report the error.
        let Some(descriptor) = self.processes[process].descriptor(fd)? else { return Ok(Decision::Pass) };
        let Some(clock) = self.timer_clock(process, fd) else { return Ok(Decision::Pass) };

        // A timerfd gets its ID when it is first set. Until then it is disarmed.
        let known_id = self.timer_of(&descriptor);
        let disarmed = Timer::new(node, Notification::Readable { process, fd }, clock);
        let timer = known_id.and_then(|id| self.timers.get(id)).unwrap_or(disarmed);
        if call.number == libc::SYS_timerfd_gettime {
            let [_, setting_address, ..] = call.arguments;
            self.write_timer_setting(process, setting_address, &timer, TimeFormat::Timespec)?;
        } else {
            let updated = self.exchange_timer_setting(thread, call, timer)?;
            let id = match known_id {
                Some(id) => id,
                None => self.timers.new_descriptor(),
            };
            self.arm_timerfd(node, &descriptor, id, updated)?;
        }
        Ok(Decision::Return(0))
    }

    /// Gives a timerfd a new setting, and expires it at once if it is due on the clock of `node`.
    fn arm_timerfd(&mut self, node: usize, descriptor: &OwnedFd, id: TimerId, timer: Timer) -> io::Result<()> {
        // The real timer stores the ID, and stays unreadable until the simulated one expires.
        disarm_real_timer(descriptor, id);
        self.arm(id, timer);
        if timer.due.is_some_and(|due| due <= self.node_time(node)) {
            self.fire_timers()?;
        }
        Ok(())
    }

    /// Returns the clock ID of a timerfd, or `None` for any other file descriptor.
    fn timer_clock(&self, process: ProcessId, fd: i32) -> Option<i32> {
        let pid = self.processes[process].pid;
        let text = read_proc_text(format!("/proc/{pid}/fdinfo/{fd}")).ok()?;
        text.lines().find_map(|line| line.strip_prefix("clockid: ")?.parse().ok())
    }

    /// Returns the timer behind a file descriptor, if it is a timerfd that has ever been set.
    pub(crate) fn timer_of(&self, descriptor: &OwnedFd) -> Option<TimerId> {
        if !self.timers.has_descriptors() {
            return None;
        }
        // The real timer's interval stores the ID, so that every duplicate of the file descriptor shows it.
        let real_setting = timerfd_gettime(descriptor).ok()?;
        id_from_interval(real_setting.it_interval)
    }

    /// Makes a timerfd readable, or deletes its timer if all of its file descriptors have been closed.
    pub(super) fn make_readable(&mut self, id: TimerId) {
        let Some(Timer { node, notification: Notification::Readable { process, fd }, .. }) = self.timers.get(id) else {
            return;
        };
        let is_match = |descriptor: &OwnedFd| self.timer_of(descriptor) == Some(id);
        match find_descriptor(&self.processes, &self.nodes[node].processes, (process, fd), is_match) {
            Some((current_process, current_fd, descriptor)) => {
                expire_real_timer(&descriptor, id);
                self.timers.move_to(id, current_process, current_fd);
            }
            None => self.timers.forget(id),
        }
    }

    /// Emulates a timerfd read, and returns the number of expirations. Returns `None` for any other file descriptor.
    pub(crate) fn read_timer(&mut self, thread: ThreadId, descriptor: &OwnedFd) -> Option<u64> {
        let id = self.timer_of(descriptor)?;
        let node_time = self.node_time(self.threads[thread].node);
        let expired = self.timers.take_expirations(id, node_time);
        if expired > 0 {
            disarm_real_timer(descriptor, id);
        }
        Some(expired)
    }
}

/// Encodes a timerfd's ID as an interval that is too long to elapse.
fn interval_from_id(id: TimerId) -> Timespec {
    let TimerId::Descriptor(number) = id else { unreachable!("only timerfds have a real timer") };
    Timespec { tv_sec: FIRST_INTERVAL + i64::from(number), tv_nsec: 0 }
}

/// Reverses `interval_from_id`. Returns `None` for an interval that encodes no ID.
fn id_from_interval(interval: Timespec) -> Option<TimerId> {
    let number = interval.tv_sec.checked_sub(FIRST_INTERVAL)?;
    u32::try_from(number).ok().map(TimerId::Descriptor)
}

/// Sets the real timer behind a timerfd, and stores `id` in it.
fn set_real_timer(descriptor: &OwnedFd, id: TimerId, expiration: Timespec) -> rustix::io::Result<()> {
    let setting = Itimerspec { it_interval: interval_from_id(id), it_value: expiration };
    timerfd_settime(descriptor, TimerfdTimerFlags::ABSTIME, &setting).map(drop)
}

/// Makes a timerfd unreadable. Does nothing to any other file descriptor.
fn disarm_real_timer(descriptor: &OwnedFd, id: TimerId) {
    set_real_timer(descriptor, id, NEVER).ok();
}

/// Makes a timerfd readable. Does nothing to any other file descriptor.
fn expire_real_timer(descriptor: &OwnedFd, id: TimerId) {
    let result = set_real_timer(descriptor, id, PAST);
    if result.is_ok() {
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
            expire_real_timer(&descriptor, TimerId::Descriptor(0));
            assert_eq!(rustix::io::read(&descriptor, &mut [0; 8]), Ok(8));
        }
    }
}
