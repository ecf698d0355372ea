//! Tests of the log and its digests.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::*;

#[test]
fn operations_are_found_by_their_numbers() {
    let mut log = Log::default();
    let indices = [1, 2].map(|node| log.intern(Origin { node, incarnation: 1 }));
    // The index and sequence number of each operation, in log order.
    let order = [(0, 1), (0, 2), (1, 7), (0, 5), (1, 8), (0, 3), (0, 4), (0, 6)];
    for (index, number) in order {
        log.insert(indices[index], number, None, std::iter::once(&b"7"[..]));
    }
    for (index, start, end) in (0..2).flat_map(|index| (1..9).flat_map(move |a| (a..10).map(move |b| (index, a, b)))) {
        let expected = (0..).zip(order).filter(|(_, (at, number))| *at == index && (start..end).contains(number));
        let mut expected: Vec<Position> = expected.map(|(position, _)| position).collect();

        let mut set = Digest::default();
        set.insert(indices[index], start..end);
        for lowest in 0..=log.end() {
            expected.retain(|position| *position >= lowest);
            assert_eq!(log.positions_of(&set, lowest).flatten().collect::<Vec<_>>(), expected, "{set:?} from {lowest}");
        }
    }
}

#[test]
fn origins_that_share_a_cache_entry_keep_their_own_indices() {
    let mut log = Log::default();
    let colliding = 1 + u32::try_from(CACHED_ORIGINS).expect("the cache is small");
    let origins = [(1, 1), (colliding, 1), (1, 2), (2, 1)].map(|(node, incarnation)| Origin { node, incarnation });
    for _ in 0..2 {
        assert_eq!(origins.map(|origin| log.intern(origin)), [0, 1, 2, 3]);
    }
}

#[test]
fn operations_without_effect_are_omitted() {
    let mut log = Log::default();
    let index = log.intern(Origin { node: 0, incarnation: 1 });
    let texts =
        |log: &Log| String::from_utf8(log.effective().flatten().copied().collect()).expect("the text is valid JSON");
    assert_eq!(texts(&log), "");
    log.insert(index, 1, None, ["1", "22", "333", "\"4\""].into_iter().map(str::as_bytes));
    assert_eq!(texts(&log), ",1,22,333,\"4\"");
    log.apply(0, |_, number, _| number % 2 == 0);
    assert_eq!(texts(&log), ",22,\"4\"");
    assert_eq!(log.effective_len(), 2);
    log.apply(3, |_, _, _| false);
    assert_eq!(texts(&log), ",22");
}

const ORIGINS: OriginIndex = 3;
const END: u32 = 12;

proptest! {
    #[test]
    fn a_digest_behaves_as_a_set_of_operations(
        ranges in prop::collection::vec((0..ORIGINS, 1..END, 0..4_u32), 0..12),
        (index, start, length) in (0..ORIGINS + 1, 1..END, 0..4_u32),
    ) {
        let (mut digest, mut set) = (Digest::default(), BTreeSet::new());
        for (index, start, length) in ranges {
            digest.insert(index, start..start + length);
            set.extend((start..start + length).map(|number| (index, number)));
        }
        let (numbers, has) = (digest.numbers(index), |number: u32| set.contains(&(index, number)));
        prop_assert_eq!(numbers.covers(&(start..start + length)), (start..start + length).all(has));
        prop_assert_eq!(numbers.end(), (1..2 * END).rfind(|number| has(*number)).unwrap_or_default() + 1);
        let listed = digest.iter().flat_map(|(index, numbers)| {
            numbers.ranges().flatten().filter(|number| *number > 0).map(move |number| (index, number))
        });
        prop_assert_eq!(digest.len(), set.len());
        prop_assert_eq!(listed.collect::<BTreeSet<_>>(), set);
    }
}
