//! Checks the wheel against a sorted set over millions of random operations.

use super::{LEVELS, MAX_RESCAN, SLOTS, Wheel};
use crate::time::{Duration, Time};
use fastrand::Rng;
use proptest::prelude::*;
use std::collections::{BTreeMap, BTreeSet};

/// A wheel paired with a sorted set that serves as its reference model.
#[derive(Default)]
struct CheckedWheel {
    wheel: Wheel<u64>,
    sorted: BTreeSet<(Time, u64)>,
    count: u64,
    now: Time,
}

impl CheckedWheel {
    fn arm(&mut self, at: Time) {
        self.wheel.arm(at, self.count);
        self.sorted.insert((at, self.count));
        self.count += 1;
        self.check();
    }

    /// Pops up to `limit` entries that are due at `now`, and returns how many were popped.
    fn pop(&mut self, now: Time, limit: usize) -> usize {
        self.now = now;
        for popped in 0..limit {
            let next = self.sorted.iter().next().copied().filter(|&(at, _)| at <= now);
            assert_eq!(self.wheel.pop(now), next);
            let Some(next) = next else { return popped };
            self.sorted.remove(&next);
            self.check();
        }
        limit
    }

    fn check(&self) {
        assert_eq!(self.wheel.len(), self.sorted.len());
        assert_eq!(self.wheel.is_empty(), self.sorted.is_empty());
        assert_eq!(self.wheel.deadline(), self.sorted.iter().next().map(|&(at, _)| at));
    }
}

/// Returns a duration whose nanoseconds have at most `max_bits` bits. Every bit length is equally likely.
fn random_duration(random: &mut Rng, max_bits: u64) -> Duration {
    let bits = random.u64(..=max_bits);
    if bits == 0 { Duration::ZERO } else { Duration::from_nanos(random.u64(..) >> (64 - bits)) }
}

/// Runs `ops` random operations. Timer delays have up to `delay_bits` bits and clock jumps up to `jump_bits`. One in
/// `past_one_in` deadlines is in the past.
fn long_schedule(seed: u64, ops: u32, delay_bits: u64, jump_bits: u64, past_one_in: u64) {
    let mut random = Rng::with_seed(seed);
    let mut checked = CheckedWheel::default();
    for _ in 0..ops {
        if random.bool() {
            let delay = random_duration(&mut random, delay_bits);
            let at = if random.u64(..past_one_in) == 0 { checked.now - delay } else { checked.now + delay };
            checked.arm(at);
        } else {
            let jump = random_duration(&mut random, jump_bits);
            let limit = random.usize(..4);
            checked.pop(checked.now + jump, limit);
        }
    }
    checked.pop(Time::from_nanos(u64::MAX), usize::MAX);
    assert!(checked.wheel.is_empty());
}

#[derive(Debug, Clone)]
enum WheelOp {
    Arm(u64),
    Pop(u64, usize),
}

fn op() -> impl Strategy<Value = WheelOp> {
    let instant = || prop_oneof![0..70_u64, 4_000..4_200_u64, any::<u64>(), (u64::MAX - 70)..=u64::MAX];
    prop_oneof![
        instant().prop_map(WheelOp::Arm),
        (instant(), 0..5_usize).prop_map(|(now, limit)| WheelOp::Pop(now, limit))
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 60, ..ProptestConfig::default() })]

    #[test]
    fn entries_pop_in_sorted_order_over_millions_of_random_operations(
        seed: u64, delay_bits in 1..50_u64, jump_bits in 1..50_u64, past_one_in in 2..1000_u64,
    ) {
        long_schedule(seed, 50_000, delay_bits, jump_bits, past_one_in);
    }
}

proptest! {
    #[test]
    fn entries_pop_in_sorted_order_even_if_time_goes_backward(
        ops in prop::collection::vec(op(), 0..200),
    ) {
        let mut checked = CheckedWheel::default();
        for op in ops {
            match op {
                WheelOp::Arm(at) => checked.arm(Time::from_nanos(at)),
                WheelOp::Pop(now, limit) => {
                    checked.pop(Time::from_nanos(now), limit);
                }
            }
        }
        checked.pop(Time::from_nanos(u64::MAX), usize::MAX);
        prop_assert!(checked.wheel.is_empty());
    }
}

#[test]
fn equal_deadlines_pop_in_arming_order_across_levels() {
    let mut checked = CheckedWheel::default();
    let at = Time::from_millis(5_000);
    for now in [0, 1, 4_000, 4_900, 4_999, 5_000] {
        checked.arm(Time::from_millis(now));
        checked.arm(at);
        checked.pop(Time::from_millis(now), 1);
    }
    assert_eq!(checked.pop(at, usize::MAX), 6);
}

#[test]
fn deadlines_years_away_pop_after_a_single_clock_jump() {
    let mut checked = CheckedWheel::default();
    let year = Duration::from_hours(365 * 24);
    for years in [500, 3, 1, 40] {
        checked.arm(Time::ZERO + year * years);
    }
    checked.arm(Time::from_nanos(u64::MAX));
    assert_eq!(checked.pop(Time::ZERO + year * 2, usize::MAX), 1);
    assert_eq!(checked.pop(Time::ZERO + year * 499, usize::MAX), 2);
    assert_eq!(checked.pop(Time::from_nanos(u64::MAX), usize::MAX), 2);
}

#[test]
fn memory_is_reused() {
    let mut wheel = Wheel::with_capacity(8);
    let capacity = wheel.entries.capacity();
    for round in 0..1_000 {
        for ms in 0..8 {
            wheel.arm(Time::from_millis(round * 10 + ms), ms);
        }
        while wheel.pop(Time::from_millis(round * 10 + 7)).is_some() {}
    }
    assert_eq!(wheel.entries.capacity(), capacity);
}

#[test]
#[should_panic(expected = "the cursor must move forward")]
fn a_cursor_that_skipped_an_entry_fails_an_assertion() {
    let mut wheel = Wheel::new();
    wheel.arm(Time::from_millis(10), ());
    wheel.cursor = Time::from_millis(20).as_nanos();
    wheel.pop(Time::from_millis(30));
}

#[test]
#[should_panic(expected = "more entries than its length indicates")]
fn an_incorrect_length_fails_an_assertion() {
    let mut wheel = Wheel::new();
    wheel.arm(Time::from_millis(10), ());
    wheel.arm(Time::from_millis(20), ());
    wheel.len = 1;
    wheel.pop(Time::from_millis(10));
}

proptest! {
    #[test]
    fn canceling_entries_keeps_the_order_of_the_others(seed: u64, bits in 1..40_u64) {
        let mut random = Rng::with_seed(seed);
        let mut wheel = Wheel::new();
        let mut model = BTreeMap::new();
        let mut now = Time::ZERO;

        for number in 0..5_000 {
            let span = random_duration(&mut random, bits);
            match random.u64(..6) {
                choice @ 0..3 => {
                    let at = if choice == 0 { now - span } else { now + span };
                    model.insert((at, number), wheel.arm_with_key(at, number));
                }
                3 | 4 => {
                    let position = random.usize(..20);
                    if let Some((&entry, &key)) = model.iter().nth(position) {
                        wheel.cancel(key);
                        model.remove(&entry);
                    }
                }
                _ => {
                    now = now + span;
                    let due = model.first_entry().filter(|entry| entry.key().0 <= now);
                    let expected = due.map(|entry| entry.remove_entry().0);
                    prop_assert_eq!(wheel.pop(now), expected);
                    prop_assert!(expected.is_some() || wheel.deadline().is_none_or(|at| at > now));
                }
            }

            prop_assert_eq!(wheel.len(), model.len());
            prop_assert_eq!(wheel.deadline().is_none(), model.is_empty());
            prop_assert!(wheel.deadline() <= model.keys().next().map(|&(at, _)| at));
        }
    }
}

#[test]
fn a_canceled_entry_leaves_no_deadline_and_its_memory_is_reused() {
    let mut wheel = Wheel::new();
    for ms in 0..1_000 {
        let key = wheel.arm_with_key(Time::from_millis(ms), ());
        wheel.cancel(key);
        assert_eq!(wheel.deadline(), None);
    }
    assert_eq!(wheel.entries.len(), 1);
}

#[test]
#[should_panic(expected = "the entry must be in the list")]
fn canceling_an_entry_twice_fails_an_assertion() {
    let mut wheel = Wheel::new();
    let key = wheel.arm_with_key(Time::from_millis(10), ());
    wheel.cancel(key);
    wheel.cancel(key);
}

#[test]
fn a_canceled_deadline_is_reported_only_in_a_crowded_slot_and_only_once() {
    let canceled = Time::from_millis(2_500);
    let remaining = Time::from_millis(2_600);
    for (count, reported) in [(MAX_RESCAN, remaining), (MAX_RESCAN + 1, canceled)] {
        let mut wheel = Wheel::new();
        let key = wheel.arm_with_key(canceled, ());
        for _ in 0..count {
            wheel.arm(remaining, ());
        }

        wheel.cancel(key);
        assert_eq!(wheel.deadline(), Some(reported));
        assert_eq!(wheel.pop(canceled), None);
        assert_eq!(wheel.deadline(), Some(remaining));
    }
}

#[test]
fn every_level_spreads_its_deadlines_over_its_slots() {
    // The top level has only the four bits that the others leave.
    for level in 0..LEVELS - 1 {
        let mut wheel = Wheel::new();
        let slot_width = (SLOTS as u64).pow(u32::try_from(level).expect("there are few levels"));
        // The deadlines with the digit 0 belong to the lower levels.
        for digit in 1..SLOTS {
            wheel.arm(Time::from_nanos(digit as u64 * slot_width), ());
            assert_eq!(wheel.occupied[level].ilog2() as usize, digit, "level {level}");
        }
    }
}
