//! Delta debugging: finds a minimal subset that still fails.

use crate::trials::SearchAborted;

/// A function that returns the index of the first failing set.
pub(super) type FirstFailing<'a, T> = dyn FnMut(&[Vec<T>]) -> Result<Option<usize>, SearchAborted> + 'a;

/// The number of candidate sets to build at a time, since each may be large.
const BATCH: usize = 8;

/// The result of minimizing a set.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Minimized<T> {
    pub(super) elements: Vec<T>,
    /// Whether no single element can be removed. False if the search ended before that was established.
    pub(super) is_complete: bool,
}

/// Removes as many elements as possible from `elements`, which must fail as a whole.
///
/// Tries to remove halves, then quarters, and so on down to single elements, starting from the end. After each
/// successful removal it continues with the remaining elements.
pub(super) fn ddmin<T: Clone>(mut elements: Vec<T>, first_failing: &mut FirstFailing<'_, T>) -> Minimized<T> {
    let mut parts = 2;
    while elements.len() > 1 {
        parts = parts.min(elements.len());
        let bound = |part: usize| part * elements.len() / parts;
        let without = |part: usize| [&elements[..bound(part)], &elements[bound(part + 1)..]].concat();
        let order: Vec<usize> = (0..parts).rev().collect();
        let mut smaller = None;
        for some in order.chunks(BATCH) {
            let mut sets: Vec<Vec<T>> = some.iter().map(|part| without(*part)).collect();
            match first_failing(&sets) {
                Err(SearchAborted) => return Minimized { elements, is_complete: false },
                Ok(Some(index)) => {
                    smaller = Some(sets.swap_remove(index));
                    break;
                }
                Ok(None) => {}
            }
        }
        match smaller {
            Some(smaller) => {
                elements = smaller;
                parts = (parts - 1).max(2);
            }
            None if parts == elements.len() => break,
            None => parts *= 2,
        }
    }
    Minimized { elements, is_complete: true }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_result_fails_and_is_minimal(
            count in 1_usize..200,
            needed in prop::collection::vec(any::<prop::sample::Index>(), 1..6),
        ) {
            let mut needed: Vec<usize> = needed.iter().map(|index| index.index(count)).collect();
            needed.sort_unstable();
            needed.dedup();
            let mut runs = 0;
            let found = ddmin((0..count).collect(), &mut |sets: &[Vec<usize>]| {
                runs += sets.len();
                Ok(sets.iter().position(|set| needed.iter().all(|one| set.contains(one))))
            });
            prop_assert_eq!(found, Minimized { elements: needed.clone(), is_complete: true });
            prop_assert!(runs <= 4 * (needed.len() + 1) * 10 * needed.len() + 20, "{} runs", runs);
        }
    }

    #[test]
    fn either_of_two_causes_is_enough() {
        let mut fails = |sets: &[Vec<u32>]| Ok(sets.iter().position(|set| set.contains(&3) || set.contains(&70)));
        assert_eq!(ddmin((0..100).collect(), &mut fails), Minimized { elements: vec![3], is_complete: true });
    }

    #[test]
    fn an_aborted_search_is_marked_incomplete() {
        let mut left = 3;
        let found = ddmin((0..100).collect(), &mut |sets: &[Vec<u32>]| {
            left -= 1;
            if left == 0 { Err(SearchAborted) } else { Ok(sets.iter().position(|set| set.contains(&99))) }
        });
        assert_eq!(found, Minimized { elements: (75..100).collect(), is_complete: false });
    }
}
