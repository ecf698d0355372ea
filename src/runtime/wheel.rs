//! The timer wheel: a priority queue of deadlines.
//!
//! This is a hierarchical wheel (Varghese and Lauck 1987) with a tick of one nanosecond. Eleven levels of 64 slots
//! cover the whole range of [`Time`], so there is no overflow list and deadlines are never rounded.
//!
//! The wheel maintains these invariants:
//!
//! - The cursor never moves backward. Entries in `due` expire exactly at the cursor, and entries in `slots` after it.
//! - An entry's level is the position of the highest base-64 digit in which its deadline differs from the cursor. As a
//!   result, equal deadlines share a slot, and the lowest occupied slot holds the earliest entries.
//! - Entries are appended to their list, so entries with equal deadlines stay in the order in which they were armed.
//! - The `occupied` and `levels` bitmaps mark exactly the non-empty slots and levels.
//!
//! Popping moves the cursor straight to the earliest deadline, however far away it is, and redistributes only that
//! deadline's slot over the lower levels. Arming costs a few instructions. An entry moves at most once per level, and
//! in practice about twice in total. Deadlines before the cursor go into a separate heap; a host with a monotonic clock
//! never arms such deadlines.
//!
//! The lists are doubly linked, so the runtime can cancel an entry in constant time.

#[cfg(test)]
mod tests;

use crate::time::Time;
use std::cmp::{Ordering, Reverse};
use std::collections::BinaryHeap;

/// Number of deadline bits that each level covers.
const DIGIT_BITS: u32 = 6;
/// Number of slots per level, chosen so that a level's bitmap fits in a `u64`.
const SLOTS: usize = 1 << DIGIT_BITS;
/// Number of levels needed to cover a 64-bit deadline.
const LEVELS: usize = u64::BITS.div_ceil(DIGIT_BITS) as usize;
/// The entry index that marks the end of a list.
const NIL: u32 = u32::MAX;
/// Maximum number of entries that a cancellation inspects to find the new earliest deadline of their slot.
const MAX_RESCAN: usize = 8;

/// A queue of values ordered by deadline. Values with equal deadlines are popped in the order they were armed.
///
/// There is no public way to cancel an entry, so ignore obsolete entries when you pop them. Memory is reused, so the
/// wheel allocates only when it holds more entries than ever before.
///
/// ```
/// # use gossip_gloomers_runtime as gossip_gloomers;
/// use gossip_gloomers::time::Time;
/// use gossip_gloomers::wheel::Wheel;
///
/// let mut wheel = Wheel::new();
/// wheel.arm(Time::from_millis(20), "second");
/// wheel.arm(Time::from_millis(10), "first");
/// assert_eq!(wheel.deadline(), Some(Time::from_millis(10)));
/// assert_eq!(wheel.pop(Time::from_millis(15)), Some((Time::from_millis(10), "first")));
/// assert_eq!(wheel.pop(Time::from_millis(15)), None);
/// ```
#[derive(Debug)]
pub struct Wheel<T> {
    entries: Vec<Entry<T>>,
    /// Head of the free list in `entries`.
    free: u32,
    len: usize,
    /// The wheel's current position, in nanoseconds. No deadline in `due` or `slots` is earlier.
    cursor: u64,
    /// Entries whose deadline equals the cursor.
    due: List,
    slots: Box<[[Slot; SLOTS]; LEVELS]>,
    /// For each level, a bitmap of its non-empty slots.
    occupied: [u64; LEVELS],
    /// Bitmap of the non-empty levels.
    levels: u16,
    /// Entries armed with a deadline before the cursor, as (deadline, sequence number, entry index).
    overdue: BinaryHeap<Reverse<(u64, u64, u32)>>,
    /// Sequence number for the next entry in `overdue`, which breaks ties between equal deadlines.
    overdue_sequence: u64,
}

/// Identifies an entry until it is popped or canceled.
#[derive(Debug, Clone, Copy)]
pub(crate) struct EntryKey(u32);

#[derive(Debug)]
struct Entry<T> {
    at: u64,
    previous: u32,
    next: u32,
    payload: T,
}

#[derive(Debug, Clone, Copy)]
struct List {
    head: u32,
    tail: u32,
}

#[derive(Debug, Clone, Copy)]
struct Slot {
    list: List,
    /// The earliest deadline in the list, or the even earlier deadline of an entry that was canceled.
    earliest: u64,
}

impl List {
    const EMPTY: Self = Self { head: NIL, tail: NIL };

    /// Makes the entry at `index` the tail of this list.
    #[inline]
    fn append<T>(&mut self, index: u32, entries: &mut [Entry<T>]) {
        let entry = &mut entries[index as usize];
        entry.previous = self.tail;
        entry.next = NIL;

        if self.tail == NIL {
            self.head = index;
        } else {
            entries[self.tail as usize].next = index;
        }
        self.tail = index;
    }

    /// Removes the entry at `index`, which must be in this list.
    #[inline]
    fn unlink<T>(&mut self, index: u32, entries: &mut [Entry<T>]) {
        let Entry { previous, next, .. } = entries[index as usize];

        let link_to_entry = if previous == NIL { &mut self.head } else { &mut entries[previous as usize].next };
        assert!(*link_to_entry == index, "the entry must be in the list");
        *link_to_entry = next;

        if next == NIL {
            self.tail = previous;
        } else {
            entries[next as usize].previous = previous;
        }
    }
}

impl Slot {
    const EMPTY: Self = Self { list: List::EMPTY, earliest: u64::MAX };

    /// Makes `earliest` exact again, unless the list has more than [`MAX_RESCAN`] entries. It must have at least one.
    fn update_earliest<T>(&mut self, entries: &[Entry<T>]) {
        let mut earliest = u64::MAX;
        let mut index = self.list.head;
        for _ in 0..MAX_RESCAN {
            let entry = &entries[index as usize];
            earliest = earliest.min(entry.at);
            if entry.next == NIL {
                self.earliest = earliest;
                return;
            }
            index = entry.next;
        }
    }
}

impl<T: Copy> Wheel<T> {
    /// Creates an empty wheel.
    #[must_use]
    pub fn new() -> Self {
        Self::with_capacity(0)
    }

    /// Creates an empty wheel that can hold `capacity` entries without allocating.
    #[must_use]
    pub fn with_capacity(capacity: usize) -> Self {
        Self {
            entries: Vec::with_capacity(capacity),
            free: NIL,
            len: 0,
            cursor: 0,
            due: List::EMPTY,
            slots: Box::new([[Slot::EMPTY; SLOTS]; LEVELS]),
            occupied: [0; LEVELS],
            levels: 0,
            overdue: BinaryHeap::new(),
            overdue_sequence: 0,
        }
    }

    /// Returns the number of armed entries.
    #[must_use]
    pub fn len(&self) -> usize {
        self.len
    }

    /// Returns whether the wheel has no entries.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Adds an entry with the deadline `at`, which may be in the past.
    ///
    /// Takes O(1) time, or O(log n) if `at` is earlier than an entry that has already been popped.
    ///
    /// # Panics
    ///
    /// Panics if the wheel would hold more than `u32::MAX` entries.
    pub fn arm(&mut self, at: Time, payload: T) {
        self.arm_with_key(at, payload);
    }

    /// Like [`arm`](Self::arm), but returns the key with which the entry can be canceled.
    pub(crate) fn arm_with_key(&mut self, at: Time, payload: T) -> EntryKey {
        let at = at.as_nanos();
        let index = self.allocate(Entry { at, previous: NIL, next: NIL, payload });
        self.len += 1;
        if at < self.cursor {
            self.overdue.push(Reverse((at, self.overdue_sequence, index)));
            self.overdue_sequence += 1;
        } else {
            self.place(index, at);
        }
        EntryKey(index)
    }

    /// Returns the earliest deadline, or `None` if the wheel is empty.
    #[must_use]
    pub fn deadline(&self) -> Option<Time> {
        if let Some(&Reverse((at, ..))) = self.overdue.peek() {
            return Some(Time::from_nanos(at));
        }
        if self.due.head != NIL {
            return Some(Time::from_nanos(self.cursor));
        }
        let (level, digit) = self.first_slot()?;
        Some(Time::from_nanos(self.slots[level][digit].earliest))
    }

    /// Removes and returns the earliest entry and its deadline, if that deadline is at or before `now`.
    #[expect(clippy::missing_panics_doc, reason = "only a broken internal invariant can panic")]
    pub fn pop(&mut self, now: Time) -> Option<(Time, T)> {
        let now = now.as_nanos();
        let index = if self.overdue.is_empty() { self.pop_due(now)? } else { self.pop_overdue(now)? };
        let Entry { at, payload, .. } = self.entries[index as usize];
        assert!(at <= now, "a timer must not fire before its deadline");
        self.release(index);
        Some((Time::from_nanos(at), payload))
    }

    /// Removes an entry that is still in the wheel.
    ///
    /// If the entry was the earliest in a [crowded](MAX_RESCAN) slot, [`deadline`](Self::deadline) can still return its
    /// time. A `pop` at that time finds nothing, and spreads the slot over the lower levels.
    pub(crate) fn cancel(&mut self, EntryKey(index): EntryKey) {
        let at = self.entries[index as usize].at;
        match at.cmp(&self.cursor) {
            Ordering::Less => self.overdue.retain(|&Reverse((_, _, other))| other != index),
            Ordering::Equal => self.due.unlink(index, &mut self.entries),
            Ordering::Greater => {
                let (level, digit) = self.slot_of(at);
                let slot = &mut self.slots[level][digit];
                slot.list.unlink(index, &mut self.entries);
                if slot.list.head == NIL {
                    self.clear_slot(level, digit);
                } else if slot.earliest == at {
                    slot.update_earliest(&self.entries);
                }
            }
        }
        self.release(index);
    }

    /// Moves the cursor to the earliest deadline and redistributes the slot that contains it. Returns `None` if nothing
    /// is due by `now`.
    fn advance(&mut self, now: u64) -> Option<()> {
        let (level, digit) = self.first_slot()?;
        let slot = self.slots[level][digit];
        if slot.earliest > now {
            return None;
        }

        assert!(slot.earliest > self.cursor, "the cursor must move forward");
        self.cursor = slot.earliest;
        self.clear_slot(level, digit);

        let mut index = slot.list.head;
        while index != NIL {
            let Entry { at, next, .. } = self.entries[index as usize];
            self.place(index, at);
            index = next;
        }
        debug_assert!(self.bitmaps_agree(), "`levels` must mark exactly the levels that have an occupied slot");
        Some(())
    }

    /// Makes a slot empty, without touching the entries of its list.
    fn clear_slot(&mut self, level: usize, digit: usize) {
        self.slots[level][digit] = Slot::EMPTY;
        self.occupied[level] &= !(1 << digit);
        if self.occupied[level] == 0 {
            self.levels &= !(1 << level);
        }
    }

    fn bitmaps_agree(&self) -> bool {
        self.occupied.iter().enumerate().all(|(level, slots)| (*slots != 0) == (self.levels & (1 << level) != 0))
    }

    /// Returns the level and digit of the lowest occupied slot, which holds the earliest entries.
    fn first_slot(&self) -> Option<(usize, usize)> {
        if self.levels == 0 {
            return None;
        }
        let level = self.levels.trailing_zeros() as usize;
        Some((level, self.occupied[level].trailing_zeros() as usize))
    }

    /// Returns the level and digit of the slot for a deadline after the cursor.
    #[expect(clippy::cast_possible_truncation, reason = "the digit is in the lowest bits")]
    fn slot_of(&self, at: u64) -> (usize, usize) {
        let level = (at ^ self.cursor).ilog2() / DIGIT_BITS;
        let digit = (at >> (level * DIGIT_BITS)) as usize % SLOTS;
        (level as usize, digit)
    }

    /// Appends an entry to the list that its deadline belongs in.
    fn place(&mut self, index: u32, at: u64) {
        assert!(at >= self.cursor, "an entry before the cursor belongs in the overdue heap");
        let list = if at == self.cursor {
            &mut self.due
        } else {
            let (level, digit) = self.slot_of(at);
            self.occupied[level] |= 1 << digit;
            self.levels |= 1 << level;
            let slot = &mut self.slots[level][digit];
            slot.earliest = slot.earliest.min(at);
            &mut slot.list
        };
        list.append(index, &mut self.entries);
    }

    /// Unlinks the earliest entry of the lists and returns its index, if it is due by `now`.
    fn pop_due(&mut self, now: u64) -> Option<u32> {
        // One step is enough, unless the cursor stops at the deadline of a canceled entry.
        while self.due.head == NIL {
            self.advance(now)?;
        }
        if self.cursor > now {
            return None;
        }
        let index = self.due.head;
        self.due.unlink(index, &mut self.entries);
        Some(index)
    }

    /// Removes the earliest entry of the `overdue` heap and returns its index, if it is due by `now`.
    fn pop_overdue(&mut self, now: u64) -> Option<u32> {
        let &Reverse((at, _, index)) = self.overdue.peek()?;
        if at > now {
            return None;
        }
        self.overdue.pop();
        Some(index)
    }

    /// Adds an entry that has left its list to the free list.
    fn release(&mut self, index: u32) {
        self.entries[index as usize].next = self.free;
        self.free = index;
        self.len -= 1;
        if self.len == 0 {
            let is_drained = self.levels == 0 && self.due.head == NIL && self.overdue.is_empty();
            assert!(is_drained, "the wheel holds more entries than its length indicates");
        }
    }

    /// Stores an entry, reusing a free one if possible, and returns its index.
    fn allocate(&mut self, entry: Entry<T>) -> u32 {
        if self.free == NIL {
            let index = u32::try_from(self.entries.len()).unwrap_or(NIL);
            assert!(index != NIL, "four billion pending timers indicate a leak");
            self.entries.push(entry);
            return index;
        }

        let index = self.free;
        let unused = &mut self.entries[index as usize];
        self.free = unused.next;
        *unused = entry;
        index
    }
}

impl<T: Copy> Default for Wheel<T> {
    fn default() -> Self {
        Self::new()
    }
}
