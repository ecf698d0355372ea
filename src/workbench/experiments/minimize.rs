//! Delta debugging: a smallest part of a set that still fails.

use crate::trials::Over;

/// Returns the place of the first of these sets that fails.
pub(super) type FirstFailing<'a, T> = dyn FnMut(&[Vec<T>]) -> Result<Option<usize>, Over> + 'a;

/// How many sets are made at a time: each may be large.
const BATCH: usize = 8;

/// What is left of a set.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Smallest<T> {
    pub(super) things: Vec<T>,
    /// Whether no single one can be left out. It is false if the search was over before that was known.
    pub(super) is_complete: bool,
}

/// Leaves out as much of `things`, which fail together, as it can.
///
/// Leaves out halves, then quarters, and so on to single things, the last ones first; after each success it goes on
/// with what is left.
pub(super) fn smallest<T: Clone>(mut things: Vec<T>, first_failing: &mut FirstFailing<'_, T>) -> Smallest<T> {
    let mut parts = 2;
    while things.len() > 1 {
        parts = parts.min(things.len());
        let bound = |part: usize| part * things.len() / parts;
        let without = |part: usize| [&things[..bound(part)], &things[bound(part + 1)..]].concat();
        let order: Vec<usize> = (0..parts).rev().collect();
        let mut smaller = None;
        for some in order.chunks(BATCH) {
            let mut sets: Vec<Vec<T>> = some.iter().map(|part| without(*part)).collect();
            match first_failing(&sets) {
                Err(Over) => return Smallest { things, is_complete: false },
                Ok(Some(place)) => {
                    smaller = Some(sets.swap_remove(place));
                    break;
                }
                Ok(None) => {}
            }
        }
        match smaller {
            Some(smaller) => {
                things = smaller;
                parts = (parts - 1).max(2);
            }
            None if parts == things.len() => break,
            None => parts *= 2,
        }
    }
    Smallest { things, is_complete: true }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn what_is_left_fails_and_nothing_of_it_can_be_left_out(
            count in 1_usize..200,
            needed in prop::collection::vec(any::<prop::sample::Index>(), 1..6),
        ) {
            let mut needed: Vec<usize> = needed.iter().map(|index| index.index(count)).collect();
            needed.sort_unstable();
            needed.dedup();
            let mut runs = 0;
            let found = smallest((0..count).collect(), &mut |sets: &[Vec<usize>]| {
                runs += sets.len();
                Ok(sets.iter().position(|set| needed.iter().all(|one| set.contains(one))))
            });
            prop_assert_eq!(found, Smallest { things: needed.clone(), is_complete: true });
            prop_assert!(runs <= 4 * (needed.len() + 1) * 10 * needed.len() + 20, "{} runs", runs);
        }
    }

    #[test]
    fn either_of_two_causes_is_enough() {
        let mut fails = |sets: &[Vec<u32>]| Ok(sets.iter().position(|set| set.contains(&3) || set.contains(&70)));
        assert_eq!(smallest((0..100).collect(), &mut fails), Smallest { things: vec![3], is_complete: true });
    }

    #[test]
    fn a_search_that_is_over_says_so() {
        let mut left = 3;
        let found = smallest((0..100).collect(), &mut |sets: &[Vec<u32>]| {
            left -= 1;
            if left == 0 { Err(Over) } else { Ok(sets.iter().position(|set| set.contains(&99))) }
        });
        assert_eq!(found, Smallest { things: (75..100).collect(), is_complete: false });
    }
}
