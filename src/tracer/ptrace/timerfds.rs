//! Timer descriptors. The kernel's timer is armed with a time that has passed when ours expires, so that every way to
//! wait for it works; its count is never read.
//!
//! Descriptors are duplicated and inherited, so a timer needs an identity of its own: it is stored where all of them
//! see it, as the interval of the kernel's timer.

use std::io;
use std::os::fd::OwnedFd;

use rustix::time::{Itimerspec, TimerfdTimerFlags, Timespec, timerfd_gettime, timerfd_settime};

use super::Tracer;
use super::process::{Decision, ProcessId, Thread, ThreadId, find_descriptor};
use super::registers::Call;
use crate::kernel::timers::{Effect, Timer, TimerId};

/// A time that has passed, on every clock: a descriptor whose timer is set to it is readable at once.
const PAST: Timespec = Timespec { tv_sec: 0, tv_nsec: 1 };
const NEVER: Timespec = Timespec { tv_sec: 0, tv_nsec: 0 };
/// The interval in seconds that stands for identity 0: no such period ever ends, and the kernel still takes those of
/// all others.
const FIRST_INTERVAL: i64 = 1 << 32;

impl Tracer {
    /// `timerfd_settime` and `timerfd_gettime`.
    pub(super) fn timerfd_call(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let Thread { process, node, .. } = self.threads[thread];
        let [number, second, third, fourth, ..] = call.arguments;
        let number = number as i32;
        let Some(descriptor) = self.processes[process].descriptor(number)? else { return Ok(Decision::Pass) };
        let Some(clock) = self.timer_clock(process, number) else { return Ok(Decision::Pass) };
        let known = self.timer_of(&descriptor);
        let new = Timer::new(node, Effect::Readable { process, number }, clock);
        let timer = known.and_then(|which| self.timers.get(which)).unwrap_or(new);
        if call.number == libc::SYS_timerfd_gettime {
            self.write_times(process, second, &timer, 1)?;
            return Ok(Decision::Return(0));
        }
        let set = self.read_times(thread, third, second, timer)?;
        if fourth != 0 {
            self.write_times(process, fourth, &timer, 1)?;
        }
        let which = known.unwrap_or_else(|| self.timers.new_descriptor());
        set_real(&descriptor, which, NEVER);
        self.arm(which, set);
        if set.due.is_some_and(|due| due <= self.node_time(node)) {
            self.fire_timers()?;
        }
        Ok(Decision::Return(0))
    }

    /// The clock of a timer descriptor.
    fn timer_clock(&self, process: ProcessId, number: i32) -> Option<i32> {
        let pid = self.processes[process].pid;
        let text = std::fs::read_to_string(format!("/proc/{pid}/fdinfo/{number}")).ok()?;
        text.lines().find_map(|line| line.strip_prefix("clockid: ")?.parse().ok())
    }

    /// The timer that a descriptor reads, if it is one and was ever set.
    pub(super) fn timer_of(&self, descriptor: &OwnedFd) -> Option<TimerId> {
        if !self.timers.has_descriptors() {
            return None;
        }
        let interval = timerfd_gettime(descriptor).ok()?.it_interval.tv_sec;
        Some(TimerId::Descriptor(u32::try_from(interval.checked_sub(FIRST_INTERVAL)?).ok()?))
    }

    /// The descriptors of a timer become readable. If none is open any more, the timer is forgotten.
    pub(super) fn make_readable(&mut self, which: TimerId) {
        let Some(Timer { node, effect: Effect::Readable { process, number }, .. }) = self.timers.get(which) else {
            return;
        };
        let is_it = |descriptor: &OwnedFd| self.timer_of(descriptor) == Some(which);
        let found = find_descriptor(&self.processes, &self.nodes[node].processes, (process, number), is_it);
        let Some((process, number, descriptor)) = found else { return self.timers.forget(which) };
        set_real(&descriptor, which, PAST);
        self.timers.move_to(which, process, number);
    }

    /// A read of a timer descriptor: how often it has expired, if it has. `None` if it is no such descriptor.
    pub(super) fn read_timer(&mut self, thread: ThreadId, descriptor: &OwnedFd) -> Option<u64> {
        let which = self.timer_of(descriptor)?;
        let node_time = self.node_time(self.threads[thread].node);
        let expired = self.timers.take(which, node_time);
        if expired > 0 {
            set_real(descriptor, which, NEVER);
        }
        Some(expired)
    }
}

/// Sets the kernel's timer behind a descriptor, so that this is readable, or not.
fn set_real(descriptor: &OwnedFd, which: TimerId, at: Timespec) {
    let TimerId::Descriptor(identity) = which else { return };
    let interval = Timespec { tv_sec: FIRST_INTERVAL + i64::from(identity), tv_nsec: 0 };
    let times = Itimerspec { it_interval: interval, it_value: at };
    // If it is no timer any more, nothing has to happen.
    timerfd_settime(descriptor, TimerfdTimerFlags::ABSTIME, &times).ok();
}
