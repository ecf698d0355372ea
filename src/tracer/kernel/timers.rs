//! A model of the timers that programs create with `alarm`, `setitimer`, `timer_create` and `timerfd_create`.

use std::collections::BTreeMap;

use super::ProcessId;
use super::clocks::Clocks;
use gossip_gloomers_runtime::time::{Duration, Time};

/// The minimum interval between two wake-ups caused by the same timer. More frequent expirations are counted but wake
/// no thread, because a timer with a period of one nanosecond would otherwise stall the run.
const MIN_PERIOD: Duration = Duration::from_micros(50);
/// The maximum number of POSIX timers per process.
const MAX_TIMERS: i32 = 1_000;

/// How a program has stated the expiration of a timer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TimerMode {
    /// As a time on the timer's clock.
    Absolute,
    /// As a delay from now.
    Relative,
}

/// Identifies a timer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum TimerId {
    /// The timer shared by `alarm` and `setitimer`.
    Alarm(ProcessId),
    /// A POSIX timer from `timer_create`, with its per-process ID.
    Posix(ProcessId, i32),
    /// A timerfd.
    Descriptor(u32),
}

/// How a timer notifies its program when it expires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Notification {
    Nothing,
    /// Sends a signal with a value to a process, or to the thread with the given virtual TID.
    Signal {
        process: ProcessId,
        thread: Option<i32>,
        signal: i32,
        value: u64,
    },
    /// Makes a timerfd readable. The fields record where the timerfd was last seen; the process may since have closed
    /// that file descriptor while duplicates remain open.
    Readable {
        process: ProcessId,
        fd: i32,
    },
}

/// A timer, whose times are measured on its node's local clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Timer {
    pub(crate) node: usize,
    /// The next expiration, or `None` if the timer is disarmed.
    pub(crate) due: Option<Time>,
    pub(crate) interval: Duration,
    /// The number of expirations since the timer was last read or its signal was last accepted.
    expirations: u64,
    /// The overrun count when the timer's signal was last accepted.
    pub(crate) overrun: i32,
    pub(crate) notification: Notification,
    /// The ID of the clock that absolute expiration times refer to.
    pub(crate) clock: i32,
    /// Whether the timer is set to an absolute wall-clock time, and therefore follows jumps of that clock.
    follows_wall_clock: bool,
}

impl Timer {
    /// Creates a disarmed timer.
    pub(crate) fn new(node: usize, notification: Notification, clock: i32) -> Self {
        Self {
            node,
            due: None,
            interval: Duration::ZERO,
            expirations: 0,
            overrun: 0,
            notification,
            clock,
            follows_wall_clock: false,
        }
    }

    /// Returns this timer with a new expiration and interval, and with its counts reset.
    pub(crate) fn set(self, due: Option<Time>, interval: Duration, mode: TimerMode) -> Self {
        let has_wall_clock = matches!(self.clock, libc::CLOCK_REALTIME | libc::CLOCK_REALTIME_ALARM);
        let follows_wall_clock = mode == TimerMode::Absolute && has_wall_clock;
        Self { due, interval, follows_wall_clock, expirations: 0, overrun: 0, ..self }
    }

    /// Returns the time until the next expiration, or zero if the timer is disarmed.
    pub(crate) fn left(&self, node_time: Time) -> Duration {
        // Zero would tell the program that the timer is disarmed.
        self.due.map_or(Duration::ZERO, |due| due.since(node_time).max(Duration::from_nanos(1)))
    }

    /// Counts the expirations up to `node_time`, and moves `due` past them. Returns whether there were any.
    fn advance_to(&mut self, node_time: Time) -> bool {
        let Some(due) = self.due.filter(|due| *due <= node_time) else { return false };
        if self.interval.is_zero() {
            self.expirations = self.expirations.saturating_add(1);
            self.due = None;
            return true;
        }

        let saturate = |number: u128| u64::try_from(number).unwrap_or(u64::MAX);
        let interval_ns = self.interval.as_nanos();
        let expirations = 1 + node_time.since(due).as_nanos() / interval_ns;
        self.expirations = self.expirations.saturating_add(saturate(expirations));
        self.due = Some(due + Duration::from_nanos(saturate(interval_ns * expirations)));
        true
    }
}

/// A timer that has just expired.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Expired {
    pub(crate) id: TimerId,
    pub(crate) timer: Timer,
    /// The number of earlier expirations since the timer's signal was last accepted.
    pub(crate) before: u64,
}

/// The timers of all nodes.
#[derive(Debug, Default)]
pub(crate) struct Timers {
    by_id: BTreeMap<TimerId, Timer>,
    /// The next expiration of each armed timer, in true time.
    wake_times: BTreeMap<TimerId, Time>,
    /// The number of timerfd IDs allocated so far.
    descriptors: u32,
}

impl Timers {
    pub(crate) fn get(&self, id: TimerId) -> Option<Timer> {
        self.by_id.get(&id).copied()
    }

    /// Stores the new state of a timer and schedules it.
    pub(crate) fn arm(&mut self, id: TimerId, timer: Timer, clocks: &Clocks) {
        self.by_id.insert(id, timer);
        if let Some(due) = timer.due {
            self.wake_times.insert(id, clocks.due(timer.node, due).at);
        } else {
            self.wake_times.remove(&id);
        }
    }

    /// Returns the lowest POSIX timer ID that `process` is not using.
    pub(crate) fn free_posix_id(&self, process: ProcessId) -> Option<i32> {
        (0..MAX_TIMERS).find(|number| !self.by_id.contains_key(&TimerId::Posix(process, *number)))
    }

    /// Allocates the ID of a timerfd.
    pub(crate) fn new_descriptor(&mut self) -> TimerId {
        self.descriptors += 1;
        TimerId::Descriptor(self.descriptors)
    }

    /// Returns whether any program has set a timerfd.
    pub(crate) fn has_descriptors(&self) -> bool {
        self.descriptors > 0
    }

    /// Records the process and file descriptor through which a timerfd can now be reached.
    pub(crate) fn move_to(&mut self, id: TimerId, process: ProcessId, fd: i32) {
        if let Some(timer) = self.by_id.get_mut(&id) {
            timer.notification = Notification::Readable { process, fd };
        }
    }

    /// Returns the earliest expiration on the nodes that `can_run` accepts.
    pub(crate) fn next(&self, can_run: impl Fn(usize) -> bool) -> Option<Time> {
        let can_expire = |id| self.by_id.get(id).is_some_and(|timer| can_run(timer.node));
        self.wake_times.iter().filter(|(id, _)| can_expire(id)).map(|(_, at)| *at).min()
    }

    /// Expires and returns the due timers on the nodes that `can_run` accepts, and rearms the periodic ones.
    pub(crate) fn expire(&mut self, now: Time, clocks: &Clocks, can_run: impl Fn(usize) -> bool) -> Vec<Expired> {
        let due: Vec<_> = self.wake_times.iter().filter(|(_, at)| **at <= now).map(|(id, _)| *id).collect();
        let mut expired = Vec::new();
        for id in due {
            let Some(timer) = self.get(id).filter(|timer| can_run(timer.node)) else { continue };
            let expiration = self.fire(id, timer, now, clocks);
            expired.extend(expiration);
        }
        expired
    }

    /// Counts the expirations of a due timer and rearms it. Returns `None` if the program has read the timer, which
    /// counted them already.
    fn fire(&mut self, id: TimerId, mut timer: Timer, now: Time, clocks: &Clocks) -> Option<Expired> {
        let earlier_expirations = timer.expirations;
        let has_expired = timer.advance_to(clocks.time(timer.node, now));
        self.arm(id, timer, clocks);
        if !has_expired {
            // The timer must not be due again at this instant.
            self.postpone_wake_up(id, now + Duration::from_nanos(1));
            return None;
        }

        // Limit the rate of wake-ups, or a timer with a tiny period would stall the run.
        self.postpone_wake_up(id, now + MIN_PERIOD);
        Some(Expired { id, timer, before: earlier_expirations })
    }

    /// Keeps an armed timer from waking a thread before `earliest`.
    fn postpone_wake_up(&mut self, id: TimerId, earliest: Time) {
        if let Some(wake_time) = self.wake_times.get_mut(&id) {
            *wake_time = earliest.max(*wake_time);
        }
    }

    /// Records that a timer's signal is being sent, and discards the earlier expirations, whose number is `before`. The
    /// program ignored their signal, so they must not be reported as overruns.
    pub(crate) fn on_signal(&mut self, id: TimerId, before: u64) {
        if let Some(timer) = self.by_id.get_mut(&id) {
            timer.expirations -= before;
        }
    }

    /// Returns and resets a timer's expiration count, including the periods that have elapsed since it last fired.
    /// Returns zero if the timer has not fired.
    pub(crate) fn take_expirations(&mut self, id: TimerId, node_time: Time) -> u64 {
        let Some(timer) = self.by_id.get_mut(&id) else { return 0 };
        let has_fired = timer.expirations > 0;
        if !has_fired {
            return 0;
        }
        timer.advance_to(node_time);
        std::mem::take(&mut timer.expirations)
    }

    /// Records that a process has accepted a POSIX timer's signal, and returns the overrun count.
    pub(crate) fn accept(&mut self, process: ProcessId, number: i32, node_time: Time) -> i32 {
        let Some(timer) = self.by_id.get_mut(&TimerId::Posix(process, number)) else { return 0 };
        timer.advance_to(node_time);
        let expirations = std::mem::take(&mut timer.expirations);
        // The signal itself stands for one expiration.
        timer.overrun = i32::try_from(expirations.saturating_sub(1)).unwrap_or(i32::MAX);
        timer.overrun
    }

    /// Applies `moved` to the expirations of a node's absolute wall-clock timers, after that clock has jumped. The
    /// caller must then reschedule the node's timers.
    pub(crate) fn follow_wall_clock(&mut self, node: usize, moved: impl Fn(Time) -> Time) {
        for timer in self.by_id.values_mut().filter(|timer| timer.follows_wall_clock && timer.node == node) {
            timer.due = timer.due.map(&moved);
        }
    }

    /// Recomputes the true expiration times of a node's timers.
    pub(crate) fn reschedule(&mut self, node: usize, clocks: &Clocks) {
        let on_node = self.by_id.iter().filter(|(_, timer)| timer.node == node);
        let timers: Vec<_> = on_node.map(|(id, timer)| (*id, *timer)).collect();
        for (id, timer) in timers {
            self.arm(id, timer, clocks);
        }
    }

    /// Deletes the timers of a process that has exited.
    pub(crate) fn forget_process(&mut self, process: ProcessId) {
        self.forget(TimerId::Alarm(process));
        self.forget_posix(process);
    }

    /// Deletes a process's POSIX timers, which do not survive `execve`.
    pub(crate) fn forget_posix(&mut self, process: ProcessId) {
        let ids = TimerId::Posix(process, 0)..=TimerId::Posix(process, MAX_TIMERS);
        let posix: Vec<_> = self.by_id.range(ids).map(|(id, _)| *id).collect();
        for id in posix {
            self.forget(id);
        }
    }

    pub(crate) fn forget(&mut self, id: TimerId) {
        self.by_id.remove(&id);
        self.wake_times.remove(&id);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const WHICH: TimerId = TimerId::Posix(0, 0);

    fn timer(first: u64, interval: u64) -> Timer {
        let new = Timer::new(0, Notification::Nothing, libc::CLOCK_MONOTONIC);
        new.set(Some(Time::from_nanos(first)), Duration::from_nanos(interval), TimerMode::Relative)
    }

    #[test]
    fn a_timer_without_an_interval_expires_once() {
        let (clocks, mut timers) = (Clocks::new(1), Timers::default());
        timers.arm(WHICH, timer(5, 0), &clocks);
        assert_eq!(timers.next(|_| true), Some(Time::from_nanos(5)));
        assert!(timers.expire(Time::from_nanos(4), &clocks, |_| true).is_empty());
        assert!(timers.expire(Time::from_nanos(5), &clocks, |_| false).is_empty(), "the node is paused");
        assert_eq!(timers.expire(Time::from_nanos(9), &clocks, |_| true).len(), 1);
        assert_eq!((timers.take_expirations(WHICH, Time::from_nanos(9)), timers.next(|_| true)), (1, None));
    }

    #[test]
    fn a_wall_clock_jump_moves_only_absolute_timers() {
        let (second, wall_timer) = (Duration::from_secs(1), Timer::new(0, Notification::Nothing, libc::CLOCK_REALTIME));
        for (mode, moved) in [(TimerMode::Absolute, 0), (TimerMode::Relative, 1_000)] {
            let mut timers = Timers::default();
            let set = wall_timer.set(Some(Time::from_millis(1_000)), Duration::ZERO, mode);
            timers.arm(WHICH, set, &Clocks::new(1));
            timers.follow_wall_clock(0, |due| due - second);
            assert_eq!(timers.get(WHICH).and_then(|timer| timer.due), Some(Time::from_millis(moved)));
        }
    }

    proptest! {
        /// Each expiration is reported once, either by an accepted signal or in its overrun count.
        #[test]
        fn no_expiration_is_lost_or_reported_twice(
            first in 1..1_000_000_u64,
            interval in 1..1_000_000_u64,
            checks in prop::collection::vec((1..3_000_000_u64, any::<bool>()), 1..50),
        ) {
            let (clocks, mut timers) = (Clocks::new(1), Timers::default());
            timers.arm(WHICH, timer(first, interval), &clocks);
            let (mut now, mut reported, mut is_pending) = (Time::ZERO, 0, false);
            for (later, is_taken) in checks {
                now = now + Duration::from_nanos(later);
                is_pending |= !timers.expire(now, &clocks, |_| true).is_empty();
                if is_taken && is_pending {
                    reported += 1 + u64::try_from(timers.accept(0, 0, now)).expect("overruns are not negative");
                    is_pending = false;
                }
            }
            let all = now.as_nanos().checked_sub(first).map_or(0, |late| late / interval + 1);
            let unreported = timers.take_expirations(WHICH, now);
            // Expirations within the last `MIN_PERIOD` may not have been reported yet.
            let unseen = 50_000 / interval + 1;
            let counted = reported + unreported;
            prop_assert!(counted <= all && counted + unseen >= all, "{reported} + {unreported} of {all}");
        }
    }
}
