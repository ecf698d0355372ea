//! The nodes' clocks, and the conversion of local deadlines to the times at which threads wake up.

use crate::clock::{Clock, EPOCH_US};
use gossip_gloomers_runtime::time::{Duration, Time};

/// The initial value of the monotonic clocks. It is nonzero because some programs use zero to mean "never".
const UPTIME: Duration = Duration::from_secs(1_000);

/// Linux's default timer slack. A wait that is shorter than this also ends at most this late, because the CPU does not
/// go to sleep. This matters for Go, which on a single CPU sleeps twice for 20 µs before it handles a message.
const TIMER_SLACK: Duration = Duration::from_micros(50);

/// A deadline, both in the node's local time (`node_time`) and in the run's true time (`at`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Deadline {
    pub(crate) node_time: Time,
    pub(crate) at: Time,
}

#[derive(Debug, Clone, Copy)]
struct NodeClocks {
    clock: Clock,
    /// How far the wall clock has been set forward.
    ahead: Duration,
    /// How far the wall clock has been set back.
    back: Duration,
    /// How late timers fire because of an injected slowdown.
    lag: Duration,
    /// How late timers fire because of simulated wake-up latency.
    wake_latency: Duration,
}

/// The clocks of all nodes.
pub(crate) struct Clocks {
    nodes: Vec<NodeClocks>,
    /// Maps a node and a scheduled wake-up time to the actual wake-up time, which is later if the node's machine is
    /// stalled.
    stalled: Box<dyn Fn(usize, Time) -> Time>,
}

impl Clocks {
    /// Creates accurate clocks for `nodes` nodes.
    pub(crate) fn new(nodes: usize) -> Self {
        let zero = Duration::ZERO;
        let accurate = NodeClocks { clock: Clock::ACCURATE, ahead: zero, back: zero, lag: zero, wake_latency: zero };
        Self { nodes: vec![accurate; nodes], stalled: Box::new(|_, at| at) }
    }

    /// Returns a node's local time, measured from the start of the run.
    pub(crate) fn time(&self, node: usize, now: Time) -> Time {
        self.nodes[node].clock.at(now)
    }

    /// Like [`Clocks::due`], for a wait that starts at `now`. Short waits get less wake-up latency.
    pub(crate) fn due_from(&self, node: usize, now: Time, node_time: Time) -> Deadline {
        let wake_latency = self.nodes[node].wake_latency;
        let is_short = node_time.since(self.time(node, now)) < TIMER_SLACK;
        self.due_after(node, node_time, if is_short { wake_latency.min(TIMER_SLACK) } else { wake_latency })
    }

    /// Returns the deadline for a wait until the node's clock reads `node_time`.
    pub(crate) fn due(&self, node: usize, node_time: Time) -> Deadline {
        self.due_after(node, node_time, self.nodes[node].wake_latency)
    }

    /// Returns the deadline for `node_time`, delayed by the node's lag, by `wake_latency` and by any stall.
    fn due_after(&self, node: usize, node_time: Time, wake_latency: Duration) -> Deadline {
        let NodeClocks { clock, lag, .. } = self.nodes[node];
        let scheduled = clock.true_time_of(node_time) + lag + wake_latency;
        Deadline { node_time, at: (self.stalled)(node, scheduled) }
    }

    /// Returns the node's `CLOCK_MONOTONIC` in nanoseconds.
    pub(crate) fn monotonic_ns(&self, node: usize, now: Time) -> u64 {
        (self.time(node, now) + UPTIME).as_nanos()
    }

    /// Returns the node's `CLOCK_REALTIME` in nanoseconds since the Unix epoch.
    pub(crate) fn real_ns(&self, node: usize, now: Time) -> u64 {
        let NodeClocks { ahead, back, .. } = self.nodes[node];
        (self.time(node, now) + Duration::from_micros(EPOCH_US) + ahead - back).as_nanos()
    }

    /// Reads the node's clock with the ID `clock`, in nanoseconds. Returns `None` for CPU-time clocks and unknown IDs.
    pub(crate) fn reading(&self, node: usize, now: Time, clock: i32) -> Option<u64> {
        match clock {
            libc::CLOCK_REALTIME | libc::CLOCK_REALTIME_COARSE | libc::CLOCK_REALTIME_ALARM | libc::CLOCK_TAI => {
                Some(self.real_ns(node, now))
            }
            libc::CLOCK_MONOTONIC
            | libc::CLOCK_MONOTONIC_RAW
            | libc::CLOCK_MONOTONIC_COARSE
            | libc::CLOCK_BOOTTIME
            | libc::CLOCK_BOOTTIME_ALARM => Some(self.monotonic_ns(node, now)),
            _ => None,
        }
    }

    /// Sets a node's clock drift in parts per million, and moves its wall clock forward by `ahead`.
    pub(crate) fn skew(&mut self, node: usize, now: Time, faster_ppm: i32, ahead: Duration) {
        self.nodes[node].clock.set_drift(now, faster_ppm);
        self.nodes[node].ahead += ahead;
    }

    /// Sets a node's wall clock back by `back`, but not to before the Unix epoch. Returns how far the clock moved.
    pub(crate) fn set_back(&mut self, node: usize, now: Time, back: Duration) -> Duration {
        let back = back.min(Duration::from_nanos(self.real_ns(node, now)));
        self.nodes[node].back += back;
        back
    }

    /// Sets the delay that an injected slowdown adds to each of the node's wake-ups.
    pub(crate) fn set_lag(&mut self, node: usize, lag: Duration) {
        self.nodes[node].lag = lag;
    }

    /// Sets the node's normal wake-up latency.
    pub(crate) fn set_wake_latency(&mut self, node: usize, wake_latency: Duration) {
        self.nodes[node].wake_latency = wake_latency;
    }

    /// Sets the function that postpones wake-ups while a node's machine is stalled.
    pub(crate) fn set_stalls(&mut self, stalled: impl Fn(usize, Time) -> Time + 'static) {
        self.stalled = Box::new(stalled);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_wall_clock_jump_does_not_affect_the_monotonic_clock() {
        let (now, second) = (Time::from_millis(5_000), Duration::from_secs(1));
        let mut clocks = Clocks::new(2);
        let before = (clocks.real_ns(1, now), clocks.monotonic_ns(1, now));
        clocks.skew(1, now, 0, second);
        assert_eq!((clocks.real_ns(1, now), clocks.monotonic_ns(1, now)), (before.0 + 1_000_000_000, before.1));
        assert_eq!(clocks.reading(0, now, libc::CLOCK_REALTIME), Some(before.0));
        assert_eq!(clocks.reading(0, now, libc::CLOCK_THREAD_CPUTIME_ID), None);
    }

    #[test]
    fn a_wall_clock_goes_back_no_further_than_the_epoch() {
        let (now, second) = (Time::from_millis(500), Duration::from_secs(1));
        let mut clocks = Clocks::new(1);
        let before = (clocks.real_ns(0, now), clocks.monotonic_ns(0, now));
        assert_eq!(clocks.set_back(0, now, second), second);
        assert_eq!((clocks.real_ns(0, now), clocks.monotonic_ns(0, now)), (before.0 - 1_000_000_000, before.1));
        clocks.set_back(0, now, Duration::MAX);
        assert_eq!((clocks.real_ns(0, now), clocks.real_ns(0, now + second)), (0, 1_000_000_000));
    }

    #[test]
    fn a_short_wait_is_late_by_at_most_the_timer_slack() {
        let (now, wake_latency) = (Time::from_millis(7), Duration::from_millis(1));
        let mut clocks = Clocks::new(1);
        clocks.set_wake_latency(0, wake_latency);
        for (wait, late) in [(TIMER_SLACK / 2, TIMER_SLACK), (TIMER_SLACK, wake_latency)] {
            assert_eq!(clocks.due_from(0, now, now + wait).at, now + wait + late);
        }
    }

    proptest! {
        #[test]
        fn no_thread_wakes_before_its_local_deadline(
            faster_ppm in -50_000_i32..50_000, lag in 0..1_000_000_u64, wanted in 0..10_000_000_000_u64,
        ) {
            let mut clocks = Clocks::new(1);
            clocks.skew(0, Time::ZERO, faster_ppm, Duration::ZERO);
            let (wanted, lag) = (Time::from_nanos(wanted), Duration::from_nanos(lag));
            let due = clocks.due(0, wanted).at;
            prop_assert!(clocks.time(0, due) >= wanted);
            clocks.set_lag(0, lag);
            prop_assert_eq!(clocks.due(0, wanted).at, due + lag);
        }
    }
}
