//! Delta debugging: the order in which parts of a list are removed.

use std::ops::Range;

/// Removes as many elements of a list as possible. `length` is its initial length. `remove_first` tries to remove each
/// of the given ranges in turn, stops at the first success, and returns the length of the list after that.
///
/// The whole list is tried first, then halves, quarters and so on, starting from the end. The list is split into at
/// most `max_parts` parts. With `usize::MAX`, no single element of the result can be removed.
pub(super) fn ddmin<E>(
    mut length: usize,
    max_parts: usize,
    mut remove_first: impl FnMut(Vec<Range<usize>>) -> Result<Option<usize>, E>,
) -> Result<(), E> {
    let mut parts = 1;
    while length > 0 {
        let finest_split = length.min(max_parts);
        parts = parts.min(finest_split);
        let new_length = remove_first(ranges_from_end(length, parts))?;
        match new_length {
            Some(remaining) => {
                // One part is gone. If only one remains, it is split in two.
                length = remaining;
                parts = (parts - 1).max(2);
            }
            None if parts == finest_split => break,
            None => parts *= 2,
        }
    }
    Ok(())
}

/// Splits `0..length` into `parts` ranges of nearly equal size, and returns the last range first.
fn ranges_from_end(length: usize, parts: usize) -> Vec<Range<usize>> {
    let start_of = |part: usize| part * length / parts;
    (0..parts).rev().map(|part| start_of(part)..start_of(part + 1)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the elements that remain of 0 to 99, and the number of removals that were tried.
    fn minimize(needed: &[usize], max_parts: usize) -> (Vec<usize>, usize) {
        let (mut list, mut tries) = ((0..100).collect::<Vec<_>>(), 0);
        let Ok(()) = ddmin::<!>(list.len(), max_parts, |mut ranges| {
            let is_needless = |range: &Range<usize>| !list[range.clone()].iter().any(|it| needed.contains(it));
            let found = ranges.iter().position(is_needless);
            tries += found.map_or(ranges.len(), |index| index + 1);
            Ok(found.map(|index| {
                list.drain(ranges.swap_remove(index));
                list.len()
            }))
        });
        (list, tries)
    }

    #[test]
    fn exactly_the_needed_elements_remain() {
        for needed in [&[][..], &[0], &[99], &[3, 4], &[1, 50, 98], &[10, 20, 30, 40, 50]] {
            let (left, tries) = minimize(needed, usize::MAX);
            assert!(left == needed && tries <= 1 + 20 * needed.len(), "{left:?} after {tries} tries");
        }
    }

    #[test]
    fn a_limit_on_the_parts_ends_the_search_early() {
        assert_eq!(minimize(&[10, 30, 60, 90], 4), ((0..100).collect::<Vec<_>>(), 7));
    }
}
