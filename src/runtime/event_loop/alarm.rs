//! A timerfd that replaces the poll's timeout while a node is busy. It exists only on Linux.
//!
//! For each wait with a timeout, the event loop reads the clock, and the kernel starts and cancels a timer. A timerfd
//! keeps running from one wait to the next, but setting it costs a system call. The alarm is therefore set only when
//! input keeps arriving before the deadline.

use super::nonblocking::has_linux_io;
use crate::time::Time;
use mio::Registry;
use std::io;
use std::time::Duration;

/// The alarm is set after this many waits in a row that did not time out. A follower in challenge 3d waits only a few
/// times for each deadline, and an alarm for every deadline raises its CPU time by a tenth.
const WAITS_BEFORE_ALARM: u32 = 16;

/// A kernel timer that mio reports with the token [`ALARM`](super::ALARM).
#[derive(Debug, Default)]
pub(super) struct Alarm {
    /// Whether the system has timerfds.
    is_available: bool,
    /// The timerfd, which is created on first use.
    #[cfg(target_os = "linux")]
    fd: Option<std::os::fd::OwnedFd>,
    /// The time for which the alarm is set, until mio reports that it has rung.
    rings_at: Option<Time>,
    /// The number of waits with a timeout since one timed out or the alarm was set.
    waits: u32,
}

impl Alarm {
    pub(super) fn new() -> Self {
        Self { is_available: has_linux_io(), ..Self::default() }
    }

    /// Returns the timeout of a wait for `deadline`, or `None` if the alarm will end the wait in time. The alarm is
    /// never postponed, so it may end the wait early.
    pub(super) fn timeout(
        &mut self,
        deadline: Time,
        now: impl FnOnce() -> Time,
        registry: &Registry,
    ) -> Option<Duration> {
        if self.rings_at.is_some_and(|at| at <= deadline) {
            return None;
        }
        let delay = deadline.since(now());
        // A delay of zero would disarm the timerfd.
        if self.waits >= WAITS_BEFORE_ALARM && !delay.is_zero() {
            self.waits = 0;
            // The alarm is only an optimization. If the system refuses it, the timeout still works.
            if self.is_available && self.set(delay, registry).is_ok() {
                self.rings_at = Some(deadline);
                return None;
            }
        }
        self.waits += 1;
        Some(delay)
    }

    /// Records that the alarm has rung. The timerfd is not read, because mio is edge-triggered.
    pub(super) fn on_ring(&mut self) {
        self.rings_at = None;
    }

    /// Records that a wait has timed out.
    pub(super) fn on_timeout(&mut self) {
        self.waits = 0;
    }

    #[cfg(target_os = "linux")]
    #[cold]
    fn set(&mut self, delay: Duration, registry: &Registry) -> io::Result<()> {
        use mio::{Interest, unix::SourceFd};
        use rustix::time::{self, Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec};
        use std::os::fd::AsRawFd;

        let fd = if let Some(fd) = &self.fd {
            fd
        } else {
            let fd = time::timerfd_create(TimerfdClockId::Monotonic, TimerfdFlags::CLOEXEC)?;
            registry.register(&mut SourceFd(&fd.as_raw_fd()), super::ALARM, Interest::READABLE)?;
            self.fd.insert(fd)
        };
        let it_value = delay.try_into().expect("a `Time` has fewer than 2^63 seconds");
        let once = Itimerspec { it_interval: Timespec::default(), it_value };
        time::timerfd_settime(fd, TimerfdTimerFlags::empty(), &once)?;
        Ok(())
    }

    #[cfg(not(target_os = "linux"))]
    #[expect(clippy::unused_self, reason = "the signature is the same as on Linux")]
    fn set(&mut self, _: Duration, _: &Registry) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use super::*;
    use mio::Poll;

    /// Returns how many of `waits` waits for a deadline in `ms` milliseconds get a timeout.
    fn timeouts(alarm: &mut Alarm, poll: &Poll, ms: u64, waits: u32) -> u32 {
        let mut wait = || alarm.timeout(Time::from_millis(ms), || Time::ZERO, poll.registry());
        (0..waits).map(|_| u32::from(wait().is_some())).sum()
    }

    fn start() -> (Alarm, Poll) {
        (Alarm { is_available: true, ..Alarm::default() }, Poll::new().expect("epoll is available"))
    }

    #[test]
    fn the_alarm_replaces_timeouts_only_for_deadlines_that_it_meets() {
        let (mut alarm, poll) = start();
        assert_eq!(timeouts(&mut alarm, &poll, 50, 100), WAITS_BEFORE_ALARM);
        assert_eq!(timeouts(&mut alarm, &poll, 60, 100), 0);
        assert_eq!(timeouts(&mut alarm, &poll, 40, 100), WAITS_BEFORE_ALARM);
        alarm.on_ring();
        assert_eq!(timeouts(&mut alarm, &poll, 60, 100), WAITS_BEFORE_ALARM);
    }

    #[test]
    fn a_node_with_few_waits_per_deadline_sets_no_alarm() {
        let (mut alarm, poll) = start();
        for ms in 1..5 {
            assert_eq!(timeouts(&mut alarm, &poll, ms, WAITS_BEFORE_ALARM), WAITS_BEFORE_ALARM);
            alarm.on_timeout();
        }
    }

    #[test]
    fn an_expired_deadline_sets_no_alarm() {
        let (mut alarm, poll) = start();
        assert_eq!(timeouts(&mut alarm, &poll, 0, 100), 100);
    }
}
