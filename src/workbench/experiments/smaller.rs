//! The smallest test that fails without any fault: few operations, on few nodes.

use super::Search;
use crate::test::TestConfig;
use gossip_gloomers_runtime::time::Duration;

/// With how many seeds each size is tried: a smaller test takes another course.
const SEEDS: u64 = 2;

/// How many operations the smallest test has; they seldom overlap.
pub(super) const FEWEST: f64 = 2.0;

/// How many nodes are tried before all of them.
const FEW: [usize; 3] = [1, 2, 3];

/// Tests of a second: with two operations, with four and so on, each with few nodes first.
fn smaller(whole: &TestConfig) -> Vec<TestConfig> {
    let operations = whole.rate * whole.time_limit.as_secs_f64();
    let sizes = std::iter::successors(Some(FEWEST), |size| Some(2.0 * size)).take_while(|size| 2.0 * size < operations);
    let threads = (whole.concurrency / whole.nodes.len()).max(1);
    let all = whole.nodes.len();
    let counts = FEW.into_iter().filter(|count| *count < all).chain([all]);
    let with = |rate: f64, count: usize, more: u64| TestConfig {
        nodes: whole.nodes[..count].to_vec(),
        concurrency: threads * count,
        rate,
        time_limit: Duration::from_secs(1),
        seed: whole.seed.wrapping_add(more),
        ..whole.clone()
    };
    let tests =
        sizes.flat_map(|size| counts.clone().flat_map(move |count| (0..SEEDS).map(move |more| (size, count, more))));
    let tests = tests.map(|(size, count, more)| with(size, count, more));
    tests.filter(|test| test.problems().is_empty() && test.misfit().is_empty()).collect()
}

impl Search<'_> {
    /// Goes on with the smallest test that fails without any fault, if there is one.
    pub(super) fn reduce(&mut self) {
        // What a scenario asks for, it asks for at its time.
        if !self.base.scenario.steps().is_empty() {
            return;
        }
        let mut tests = smaller(&self.base);
        if let Ok(Some(place)) = self.first(&tests) {
            self.base = tests.swap_remove(place);
        }
    }
}
