//! The clocks of all nodes: what they show, and when a thread that waits for a time goes on.

use crate::clock::{Clock, EPOCH_US};
use gossip_gloomers_runtime::time::{Duration, Time};

/// What monotonic clocks show at the start of a run: some programs use zero for "never".
const UPTIME: Duration = Duration::from_secs(1_000);

/// A wait shorter than this ends at most this late: it is the timer slack of Linux, and the processor stays awake.
/// With one processor, Go waits twice for 20 µs before it handles a message.
const TIMER_SLACK: Duration = Duration::from_micros(50);

/// A deadline, on the clock of a node and in the time of the run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Due {
    pub(crate) node_time: Time,
    pub(crate) at: Time,
}

/// The clocks of a node.
#[derive(Debug, Clone, Copy)]
struct NodeClocks {
    clock: Clock,
    /// How far its wall clock was set forward.
    ahead: Duration,
    /// How late its timers fire, because the node is slow and because of the simulated delay of wake-ups.
    lag: Duration,
    waking: Duration,
}

/// The clocks of all nodes.
pub(crate) struct Clocks {
    nodes: Vec<NodeClocks>,
    /// When a node does what it would do at some time.
    stalled: Box<dyn Fn(usize, Time) -> Time>,
}

impl Clocks {
    /// Those of this many nodes, all accurate.
    pub(crate) fn new(nodes: usize) -> Self {
        let zero = Duration::ZERO;
        let accurate = NodeClocks { clock: Clock::ACCURATE, ahead: zero, lag: zero, waking: zero };
        Self { nodes: vec![accurate; nodes], stalled: Box::new(|_, at| at) }
    }

    /// What the clock of a node shows, from the start of the run.
    pub(crate) fn time(&self, node: usize, now: Time) -> Time {
        self.nodes[node].clock.at(now)
    }

    /// When a thread goes on that waits from `now` until the clock of its node shows a time.
    pub(crate) fn due_from(&self, node: usize, now: Time, node_time: Time) -> Due {
        let waking = self.nodes[node].waking;
        let is_short = node_time.since(self.time(node, now)) < TIMER_SLACK;
        self.due_after(node, node_time, if is_short { waking.min(TIMER_SLACK) } else { waking })
    }

    /// When a thread goes on that waits until the clock of its node shows a time.
    pub(crate) fn due(&self, node: usize, node_time: Time) -> Due {
        self.due_after(node, node_time, self.nodes[node].waking)
    }

    fn due_after(&self, node: usize, node_time: Time, waking: Duration) -> Due {
        let NodeClocks { clock, lag, .. } = self.nodes[node];
        Due { node_time, at: (self.stalled)(node, clock.when(node_time) + lag + waking) }
    }

    /// Nanoseconds on the clock of a node that counts from its start.
    pub(crate) fn monotonic_ns(&self, node: usize, now: Time) -> u64 {
        (self.time(node, now) + UPTIME).as_nanos()
    }

    /// Nanoseconds since 1970 on the clock of a node.
    pub(crate) fn real_ns(&self, node: usize, now: Time) -> u64 {
        EPOCH_US * 1_000 + (self.time(node, now) + self.nodes[node].ahead).as_nanos()
    }

    /// What a node's clock of this number shows, in nanoseconds; `None` if it is none that shows the time.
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

    /// Changes the rate of a node's clocks by this many millionths, and sets its time of day forward.
    pub(crate) fn skew(&mut self, node: usize, now: Time, faster_ppm: i32, ahead: Duration) {
        self.nodes[node].clock.run(now, faster_ppm);
        self.nodes[node].ahead += ahead;
    }

    /// How late the threads of a slow node go on.
    pub(crate) fn slow(&mut self, node: usize, lag: Duration) {
        self.nodes[node].lag = lag;
    }

    /// How late they go on for other reasons.
    pub(crate) fn set_waking(&mut self, node: usize, waking: Duration) {
        self.nodes[node].waking = waking;
    }

    /// Makes what a node would do at some time happen at another.
    pub(crate) fn set_stalls(&mut self, stalled: impl Fn(usize, Time) -> Time + 'static) {
        self.stalled = Box::new(stalled);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_time_of_day_jumps_and_the_time_since_the_start_does_not() {
        let (now, second) = (Time::from_millis(5_000), Duration::from_secs(1));
        let mut clocks = Clocks::new(2);
        let before = (clocks.real_ns(1, now), clocks.monotonic_ns(1, now));
        clocks.skew(1, now, 0, second);
        assert_eq!((clocks.real_ns(1, now), clocks.monotonic_ns(1, now)), (before.0 + 1_000_000_000, before.1));
        assert_eq!(clocks.reading(0, now, libc::CLOCK_REALTIME), Some(before.0));
        assert_eq!(clocks.reading(0, now, libc::CLOCK_THREAD_CPUTIME_ID), None);
    }

    #[test]
    fn a_short_wait_is_late_by_the_timer_slack_at_most() {
        let (now, waking) = (Time::from_millis(7), Duration::from_millis(1));
        let mut clocks = Clocks::new(1);
        clocks.set_waking(0, waking);
        for (wait, late) in [(TIMER_SLACK / 2, TIMER_SLACK), (TIMER_SLACK, waking)] {
            assert_eq!(clocks.due_from(0, now, now + wait).at, now + wait + late);
        }
    }

    proptest! {
        #[test]
        fn nobody_goes_on_before_the_clock_shows_the_time(
            faster_ppm in -50_000_i32..50_000, lag in 0..1_000_000_u64, wanted in 0..10_000_000_000_u64,
        ) {
            let mut clocks = Clocks::new(1);
            clocks.skew(0, Time::ZERO, faster_ppm, Duration::ZERO);
            let (wanted, lag) = (Time::from_nanos(wanted), Duration::from_nanos(lag));
            let due = clocks.due(0, wanted).at;
            prop_assert!(clocks.time(0, due) >= wanted);
            clocks.slow(0, lag);
            prop_assert_eq!(clocks.due(0, wanted).at, due + lag);
        }
    }
}
