//! Remembers the configurations from which the search failed, and the shortages of timed-out calls that it met there.

use std::hash::Hash;

use crate::check::{IdMap, to_u32};

/// A point in the search, apart from the timed-out calls that were used to reach it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Point<S> {
    /// The index of the acknowledged call that completes next.
    pub(super) completing: usize,
    pub(super) state: S,
    /// The mask of open acknowledged calls that are already linearized.
    pub(super) done: u128,
}

/// A [`Point`] without the padding that a `u128` requires.
type Key<S> = (u32, S, (u64, u64));

impl<S: Copy> Point<S> {
    #[expect(clippy::cast_possible_truncation, reason = "each cast keeps one half")]
    fn key(&self) -> Key<S> {
        (to_u32(self.completing), self.state, ((self.done >> 64) as u64, self.done as u64))
    }
}

/// A condition for a failure: at least `used` calls of `pool` are already linearized.
#[derive(Debug, Clone, Copy)]
pub(super) struct Shortage {
    pub(super) pool: usize,
    pub(super) used: usize,
}

/// A failure that recurs whenever all of its shortages hold.
struct Failure {
    shortages: Box<[Shortage]>,
    /// The index of the previous failure at the same point.
    previous: Option<u32>,
}

/// The index of the failure that has no shortages.
const UNCONDITIONAL: u32 = 0;

/// The failures at each point.
pub(super) struct Memo<S> {
    /// The index of the latest failure at each point.
    latest: IdMap<Key<S>, u32>,
    /// All failures. The first has no shortages, and is shared by all points that fail unconditionally.
    failures: Vec<Failure>,
    shortages: usize,
}

impl<S: Copy + Eq + Hash> Memo<S> {
    pub(super) fn new() -> Self {
        let failures = vec![Failure { shortages: Box::default(), previous: None }];
        Self { latest: IdMap::default(), failures, shortages: 0 }
    }

    /// Returns the number of points, failures and shortages. For a register, each takes at most 40 bytes.
    pub(super) fn entries(&self) -> usize {
        self.latest.len() + self.failures.len() + self.shortages
    }

    /// Records that the search fails from `point` whenever all `shortages` hold. A failure without shortages replaces
    /// the earlier ones.
    pub(super) fn insert(&mut self, point: &Point<S>, shortages: &[Shortage]) {
        if shortages.is_empty() {
            self.latest.insert(point.key(), UNCONDITIONAL);
        } else {
            let previous = self.latest.insert(point.key(), to_u32(self.failures.len()));
            self.failures.push(Failure { shortages: shortages.into(), previous });
            self.shortages += shortages.len();
        }
    }

    /// Returns the shortages of each failure at `point`, starting with the latest failure.
    pub(super) fn failures(&self, point: &Point<S>) -> impl Iterator<Item = &[Shortage]> + use<'_, S> {
        let lookup = |index: u32| &self.failures[index as usize];
        let latest = self.latest.get(&point.key()).copied().map(lookup);
        std::iter::successors(latest, move |later| later.previous.map(lookup)).map(|failure| &*failure.shortages)
    }
}
