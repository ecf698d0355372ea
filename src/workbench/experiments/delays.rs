//! Which messages must be late, where a test needs no fault but has latencies that vary.
//!
//! It is run with a constant latency. If it does not fail then, each message is given the latency that it had drawn, by
//! a step of the scenario, and as many of these steps are left out as possible.

use super::things::{Incident, single_messages};
use super::{Search, Thing};
use crate::network::{Latency, Shape};
use crate::runner::TestConfig;
use crate::shrink::FEWEST_OPERATIONS;

/// What a failure needs of the latency.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NeededLatency {
    /// That it is long enough: the test is valid with the first, and fails with the second, in milliseconds.
    Between([u64; 2]),
    /// That it varies: the test does not fail like this if it is constant.
    Varying,
}

/// More late or early messages than this explain no more than that latencies vary.
const MAX_LATE: usize = 6;

/// Latencies that differ by less than one in so many are not told apart.
const PRECISION: u64 = 16;

/// No time-out is shorter than the round trip at this latency, in milliseconds: what needs less is a race.
const SHORTEST: u64 = 4;

/// With how many seeds the whole test must be valid before a latency is called short enough.
const SEEDS: u64 = 3;

impl Search<'_> {
    /// What the test needs of the latency, and the messages that must be late or early if they are few; `delays` are
    /// those that it had. The search goes on with the test that shows it.
    pub(super) fn needed_latency(
        &mut self,
        whole: &TestConfig,
        delays: &[Incident],
    ) -> (Option<NeededLatency>, Vec<Thing>) {
        let drawn = self.base.latency;
        if drawn.shape != Shape::Constant {
            (self.base.latency.shape, self.trials.others_are_valid) = (Shape::Constant, true);
            match self.first_failing(&[Vec::new()]) {
                Ok(Some(_)) => {}
                Ok(None) => {
                    let late = self.late_messages(delays);
                    if late.is_empty() {
                        self.base.latency = drawn;
                    }
                    return (Some(NeededLatency::Varying), late);
                }
                Err(_) => {
                    self.base.latency = drawn;
                    return (None, Vec::new());
                }
            }
        }
        // A time-out that is too short shows in the first few operations.
        let between = if self.course(&[]).deeds.is_empty() { None } else { self.least_latency() };
        let between = between.filter(|[passes, _]| *passes >= SHORTEST);
        let between = between.filter(|[passes, _]| {
            (self.base.rate <= FEWEST_OPERATIONS && self.course(&[]).times_out) || self.is_enough(whole, passes / 2)
        });
        (between.map(NeededLatency::Between), Vec::new())
    }

    /// A smallest set of these delays with which the test fails; nothing if it is large, or was not found.
    fn late_messages(&mut self, delays: &[Incident]) -> Vec<Thing> {
        let all = single_messages(&[], delays, &self.base.nodes);
        if all.is_empty() || self.first_failing(std::slice::from_ref(&all)) != Ok(Some(0)) {
            return Vec::new();
        }
        let found = self.fewest_messages(all);
        if found.is_complete && found.things.len() <= MAX_LATE { found.things } else { Vec::new() }
    }

    /// The constant latency with which the test is valid, and a little more, with which it fails: a time-out that is
    /// shorter than the round trip shows itself in that. Nothing if it fails without any, too, or in another way.
    fn least_latency(&mut self) -> Option<[u64; 2]> {
        let (mut passes, mut fails) = (0, self.base.latency.mean_ms);
        let mut next = (fails > 0).then_some(0)?;
        let is_valid = loop {
            self.trials.others_are_valid = true;
            self.base.latency = Latency { shape: Shape::Constant, mean_ms: next };
            match self.first_failing(&[Vec::new()]) {
                Ok(Some(_)) => fails = next,
                Ok(None) if self.trials.others_are_valid => passes = next,
                Ok(None) => break false,
                Err(_) => break next > 0,
            }
            if fails - passes <= 1 + fails / PRECISION {
                break fails > 0;
            }
            next = passes.midpoint(fails);
        };
        self.base.latency.mean_ms = fails;
        is_valid.then_some([passes, fails])
    }

    /// Whether the whole test is valid with this latency, also with other seeds. If it is not even with half of what
    /// the smallest test can take, a short latency only makes a race less likely.
    fn is_enough(&mut self, whole: &TestConfig, mean_ms: u64) -> bool {
        let latency = Latency { shape: Shape::Constant, mean_ms };
        let with = |more| TestConfig { latency, seed: whole.seed.wrapping_add(more), ..whole.clone() };
        self.trials.others_are_valid = true;
        self.trials.first_failing(&(0..SEEDS).map(with).collect::<Vec<_>>()) == Ok(None) && self.trials.others_are_valid
    }
}
