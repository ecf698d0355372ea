//! A timerfd that ends the poll at the next deadline. It exists only on Linux.
//!
//! The poll's own timeout is rounded up to whole milliseconds, whereas a timerfd is exact. Setting it costs a system
//! call, but it keeps running from one wait to the next, so the messages that arrive before the deadline cost none.

use super::nonblocking::has_linux_io;
use crate::time::Time;
use mio::Registry;
use std::io;
use std::time::Duration;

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
}

impl Alarm {
    pub(super) fn new() -> Self {
        Self { is_available: has_linux_io(), ..Self::default() }
    }

    /// Prepares a wait for `deadline`, by setting the alarm if possible. Returns the timeout that the wait needs, or
    /// `None` if the alarm will end it in time. The alarm is never postponed, so it may end the wait early.
    pub(super) fn timeout(
        &mut self,
        deadline: Time,
        now: impl FnOnce() -> Time,
        registry: &Registry,
    ) -> Option<Duration> {
        if self.rings_at.is_some_and(|rings_at| rings_at <= deadline) {
            return None;
        }

        let delay = deadline.since(now());
        // A delay of zero would disarm the timerfd.
        if !self.is_available || delay.is_zero() {
            return Some(delay);
        }

        match self.set(delay, registry) {
            Ok(()) => {
                self.rings_at = Some(deadline);
                None
            }
            // If the system refuses the timerfd, the timeout still works.
            Err(_) => Some(delay),
        }
    }

    /// Records that the alarm has rung. The timerfd is not read, because mio is edge-triggered.
    pub(super) fn on_ring(&mut self) {
        self.rings_at = None;
    }

    /// Sets the timerfd to expire once, after `delay`. The first call creates and registers it.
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

    fn start() -> (Alarm, Poll) {
        (Alarm { is_available: true, ..Alarm::default() }, Poll::new().expect("epoll is available"))
    }

    #[test]
    fn the_first_wait_for_a_deadline_uses_the_alarm() {
        let (mut alarm, poll) = start();
        for ms in [50, 60] {
            assert_eq!(alarm.timeout(Time::from_millis(ms), || Time::ZERO, poll.registry()), None);
            assert_eq!(alarm.rings_at, Some(Time::from_millis(ms)));
            alarm.on_ring();
        }
    }

    #[test]
    fn a_running_alarm_is_set_again_only_for_an_earlier_deadline() {
        let (mut alarm, poll) = start();
        alarm.timeout(Time::from_millis(50), || Time::ZERO, poll.registry());
        for ms in [50, 60] {
            let clock = || panic!("the clock is read only to set the alarm");
            assert_eq!(alarm.timeout(Time::from_millis(ms), clock, poll.registry()), None);
        }
        alarm.timeout(Time::from_millis(40), || Time::ZERO, poll.registry());
        assert_eq!(alarm.rings_at, Some(Time::from_millis(40)));
    }

    #[test]
    fn an_expired_deadline_sets_no_alarm() {
        let (mut alarm, poll) = start();
        assert_eq!(alarm.timeout(Time::ZERO, || Time::ZERO, poll.registry()), Some(Duration::ZERO));
        assert_eq!(alarm.rings_at, None);
    }

    #[test]
    fn the_wait_gets_a_timeout_if_the_alarm_cannot_be_set() {
        let (mut alarm, poll) = start();
        let (not_a_timer, _) = io::pipe().expect("a pipe is available");
        alarm.fd = Some(not_a_timer.into());
        let timeout = alarm.timeout(Time::from_millis(50), || Time::from_millis(20), poll.registry());
        assert_eq!((timeout, alarm.rings_at), (Some(Duration::from_millis(30)), None));
    }
}
