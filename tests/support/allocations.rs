//! A global allocator that counts allocations per thread, so that tests can run in parallel.

#![expect(unsafe_code, reason = "a global allocator cannot be implemented in safe code")]

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

thread_local! {
    /// The number of allocations made by this thread.
    static COUNT: Cell<u64> = const { Cell::new(0) };
    /// Bytes allocated and not yet freed by this thread. The count wraps around if this thread frees memory that other
    /// threads allocated.
    static HELD: Cell<usize> = const { Cell::new(0) };
    /// Bytes in the new blocks that this thread has allocated. Resizing a block does not count.
    static NEW: Cell<usize> = const { Cell::new(0) };
    /// The highest value of `HELD` since [`peak_bytes`] was last called. It is signed, because `HELD` wraps around.
    static PEAK: Cell<isize> = const { Cell::new(0) };
}

struct Counting;

impl Counting {
    fn count(allocations: u64, allocated: usize, freed: usize) {
        // A thread that is exiting may already have destroyed its counters.
        COUNT.try_with(|count| count.set(count.get() + allocations)).ok();
        HELD.try_with(|held| held.set(held.get().wrapping_add(allocated).wrapping_sub(freed))).ok();
        if let Ok(held) = HELD.try_with(Cell::get) {
            PEAK.try_with(|peak| peak.set(peak.get().max(held.cast_signed()))).ok();
        }
        if freed == 0 {
            NEW.try_with(|new| new.set(new.get().wrapping_add(allocated))).ok();
        }
    }
}

// SAFETY: all calls are forwarded to the system allocator; counting does not allocate.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        Self::count(1, layout.size(), 0);
        // SAFETY: the caller upholds the same contract.
        unsafe { System.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        Self::count(1, layout.size(), 0);
        // SAFETY: as above.
        unsafe { System.alloc_zeroed(layout) }
    }

    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        Self::count(1, size, layout.size());
        // SAFETY: as above.
        unsafe { System.realloc(pointer, layout, size) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        Self::count(0, 0, layout.size());
        // SAFETY: as above.
        unsafe { System.dealloc(pointer, layout) }
    }
}

#[global_allocator]
static ALLOCATOR: Counting = Counting;

/// Returns the number of allocations that this thread has made so far.
pub fn allocation_count() -> u64 {
    COUNT.get()
}

/// Runs a closure and returns the number of allocations that it made.
pub fn allocations(run: impl FnOnce()) -> u64 {
    let before = allocation_count();
    run();
    allocation_count() - before
}

/// Runs a closure and returns the size of the new blocks that it allocated, in bytes.
pub fn new_bytes(run: impl FnOnce()) -> usize {
    let before = NEW.get();
    run();
    NEW.get().wrapping_sub(before)
}

/// Runs a closure and returns the most bytes that it held at once, including capacity that it never used.
pub fn peak_bytes(run: impl FnOnce()) -> usize {
    let before = HELD.get().cast_signed();
    PEAK.set(before);
    run();
    PEAK.get().abs_diff(before)
}

/// Drops a value and returns the number of heap bytes that were freed.
pub fn heap_size<T>(value: T) -> usize {
    let before = HELD.get();
    drop(value);
    before.wrapping_sub(HELD.get())
}

#[test]
fn allocations_and_bytes_are_counted() {
    assert_eq!(allocations(|| drop(std::hint::black_box(Box::new(7)))), 1);
    assert_eq!(allocations(|| ()), 0);
    assert_eq!(heap_size(std::hint::black_box(vec![7_u8; 1000])), 1000);
    assert_eq!(heap_size(7), 0);
    assert_eq!(peak_bytes(|| (1..=3).for_each(|len| drop(std::hint::black_box(vec![7_u8; len])))), 3);
    assert_eq!(new_bytes(|| std::hint::black_box(vec![7_u8; 1000]).push(7)), 1000);
}
