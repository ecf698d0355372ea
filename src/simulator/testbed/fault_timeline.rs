//! Tracks when faults are active, to find the periods in which the cluster is expected to make progress.

use std::ops::Range;

use gossip_gloomers_runtime::time::Duration;

use crate::nemesis::{Family, Fault, FaultTransition};

/// A source of faults that can be switched on and off.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FaultSource {
    Nemesis(Family),
    /// Random loss, duplication or lateness.
    Network,
    /// Messages that have been sent and have yet to enter the network.
    Kept,
    /// A fault without a duration.
    Instant,
}

impl FaultSource {
    /// The end of a fault ends all faults of its family.
    const fn of(fault: Fault) -> Self {
        Self::Nemesis(fault.family())
    }
}

/// Tracks the periods of a test in which no fault is active.
#[derive(Debug, Clone, Default)]
pub struct FaultTimeline {
    active: Vec<FaultSource>,
    /// When the last fault healed; `None` before the first fault.
    healed: Option<Duration>,
    /// The completed fault-free periods, in order.
    past: Vec<FaultFreeSpan>,
}

#[derive(Debug, Clone, Copy)]
struct FaultFreeSpan {
    /// `None` for the period before the first fault.
    start: Option<Duration>,
    end: Duration,
}

impl FaultTimeline {
    /// Records that the nemesis injects or heals a fault.
    pub fn on_transition(&mut self, transition: FaultTransition, now: Duration) {
        let is_active = matches!(transition, FaultTransition::Begins(_));
        self.set(FaultSource::of(transition.fault()), is_active, now);
    }

    /// Records whether the network drops, duplicates or postpones messages at random from now on.
    pub fn on_network(&mut self, is_faulty: bool, now: Duration) {
        self.set(FaultSource::Network, is_faulty, now);
    }

    /// Records whether the network keeps any message from now on.
    pub fn on_kept_messages(&mut self, are_kept: bool, now: Duration) {
        self.set(FaultSource::Kept, are_kept, now);
    }

    /// Records a fault without a duration: one that affects a single message, or the restart after a fail-stop.
    pub fn on_instant(&mut self, now: Duration) {
        self.set(FaultSource::Instant, true, now);
        self.set(FaultSource::Instant, false, now);
    }

    /// Switches a source of faults on or off, which may end or begin a fault-free period.
    fn set(&mut self, source: FaultSource, is_active: bool, now: Duration) {
        let was_free = self.active.is_empty();
        self.active.retain(|other| *other != source);
        if is_active {
            self.active.push(source);
        }

        let is_free = self.active.is_empty();
        if was_free && !is_free {
            self.past.push(FaultFreeSpan { start: self.healed, end: now });
        } else if !was_free && is_free {
            self.healed = Some(now);
        }
    }

    /// Returns whether no fault was active during `span` or within `margin` before it.
    pub fn covers(&self, span: Range<Duration>, margin: Duration) -> bool {
        // Only the first fault-free period that lasts until the end of the span can contain it.
        let index = self.past.partition_point(|period| period.end < span.end);
        let period_start = match self.past.get(index) {
            Some(period) => period.start,
            None if self.active.is_empty() => self.healed,
            None => return false,
        };
        // The period before the first fault has no start, and needs no margin.
        period_start.is_none_or(|start| start + margin <= span.start)
    }

    /// Returns when all faults were last healed, or `None` if there has been none.
    pub const fn healed_at(&self) -> Option<Duration> {
        self.healed
    }

    /// Returns whether any fault has been injected.
    pub const fn had_faults(&self) -> bool {
        !self.past.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_span_is_fault_free_only_a_margin_after_the_last_of_overlapping_faults() {
        let at = Duration::from_secs;
        let mut free = FaultTimeline::default();
        free.on_transition(FaultTransition::Begins(Fault::OneWay), at(5));
        free.on_network(true, at(6));
        free.on_transition(FaultTransition::Ends(Fault::Partition), at(7));
        free.on_network(false, at(8));
        free.on_transition(FaultTransition::Ends(Fault::Kill), at(9));
        free.on_instant(at(30));
        free.on_transition(FaultTransition::Begins(Fault::Pause), at(50));
        let covers = |from, to| free.covers(at(from)..at(to), at(10));
        assert!(covers(0, 5) && covers(18, 30) && covers(40, 45));
        assert!(!covers(4, 6) && !covers(17, 20) && !covers(29, 31) && !covers(39, 45) && !covers(70, 71));
    }
}
