//! Tests the futex model by interleaving the steps of C library locks, without any real process.

use std::cell::RefCell;
use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;

/// The memory of one process.
#[derive(Debug, Default)]
struct FakeMemory(RefCell<BTreeMap<u64, u32>>);

impl FakeMemory {
    fn get(&self, address: u64) -> u32 {
        self.0.borrow().get(&address).copied().unwrap_or(0)
    }

    fn swap(&self, address: u64, value: u32) -> u32 {
        self.0.borrow_mut().insert(address, value).unwrap_or(0)
    }

    fn set_u64(&self, address: u64, value: u64) {
        self.swap(address, u32::try_from(value).expect("test values fit in 32 bits"));
    }
}

impl Memory for FakeMemory {
    fn read_u32(&self, address: u64) -> io::Result<u32> {
        Ok(self.get(address))
    }

    fn read_u64(&self, address: u64) -> io::Result<u64> {
        Ok(u64::from(self.get(address)) | u64::from(self.get(address + 4)) << 32)
    }

    fn write_u32(&self, address: u64, value: u32) -> io::Result<()> {
        self.swap(address, value);
        Ok(())
    }

    fn word(&self, address: u64) -> FutexKey {
        FutexKey::Private(0, address)
    }
}

const LOCK: u64 = 0x1000;

fn caller(thread: ThreadId) -> Caller {
    Caller { process: 0, thread, tid: 100 + u32::try_from(thread).expect("tests use few threads") }
}

/// Calls `futex`. If the thread blocks, enqueues it and returns `None`.
fn call(
    futexes: &mut Futexes,
    thread: ThreadId,
    arguments: [u64; 6],
    memory: &FakeMemory,
) -> Option<(i64, Vec<ThreadId>)> {
    match futexes.call(caller(thread), arguments, memory).expect("all memory can be read") {
        FutexOutcome::Return(result, woken) => Some((result, woken)),
        FutexOutcome::Wait(waiter, _) => {
            futexes.wait(waiter);
            None
        }
    }
}

fn operation(operation: i32) -> u64 {
    u64::from(operation.cast_unsigned())
}

/// A thread's next step in a mutex whose word is 0 when free, 1 when locked, and 2 when locked with possible waiters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum MutexStep {
    Try,
    Contend,
    Sleep,
    Asleep,
    Inside,
    Unlock,
    Wake,
    Done,
}

proptest! {
    /// No interleaving leaves all threads asleep while the mutex is free, or lets two threads hold it.
    #[test]
    fn no_wake_up_is_lost(threads in 2..6_usize, order in prop::collection::vec(0..6_usize, 0..200)) {
        let (memory, mut futexes) = (FakeMemory::default(), Futexes::default());
        let mut steps = vec![MutexStep::Try; threads];
        let rest = (0..threads).cycle().take(threads * 100);
        for thread in order.into_iter().map(|thread| thread % threads).chain(rest) {
            steps[thread] = match steps[thread] {
                MutexStep::Try if memory.get(LOCK) == 0 => {
                    memory.swap(LOCK, 1);
                    MutexStep::Inside
                }
                MutexStep::Try => MutexStep::Contend,
                MutexStep::Contend if memory.swap(LOCK, 2) == 0 => MutexStep::Inside,
                MutexStep::Contend => MutexStep::Sleep,
                MutexStep::Sleep => match call(&mut futexes, thread, [LOCK, operation(WAIT), 2, 0, 0, 0], &memory) {
                    Some((result, _)) => {
                        prop_assert_eq!(result, -i64::from(libc::EAGAIN));
                        MutexStep::Contend
                    }
                    None => MutexStep::Asleep,
                },
                MutexStep::Inside => {
                    let holders = steps.iter().filter(|step| matches!(step, MutexStep::Inside | MutexStep::Unlock));
                    prop_assert_eq!(holders.count(), 1);
                    MutexStep::Unlock
                }
                MutexStep::Unlock if memory.swap(LOCK, 0) == 2 => MutexStep::Wake,
                MutexStep::Wake => {
                    let woken = call(&mut futexes, thread, [LOCK, operation(WAKE | PRIVATE), 1, 0, 0, 0], &memory);
                    for woken in woken.expect("the call does not block").1 {
                        steps[woken] = MutexStep::Contend;
                    }
                    MutexStep::Done
                }
                MutexStep::Unlock | MutexStep::Done => MutexStep::Done,
                MutexStep::Asleep => MutexStep::Asleep,
            };
        }
        prop_assert!(steps.iter().all(|step| *step == MutexStep::Done), "{steps:?}");
    }

    /// A priority-inheritance lock passes to its waiters in FIFO order, and its word names the owner.
    #[test]
    fn a_lock_passes_to_its_waiters_in_fifo_order(order in Just((0..6_usize).collect::<Vec<_>>()).prop_shuffle()) {
        let (memory, mut futexes) = (FakeMemory::default(), Futexes::default());
        for thread in &order {
            let at_once = call(&mut futexes, *thread, [LOCK, operation(LOCK_PI), 0, 0, 0, 0], &memory).is_some();
            prop_assert_eq!(at_once, *thread == order[0]);
        }
        for (index, thread) in order.iter().enumerate() {
            let waiters = if index > 0 && index + 1 == order.len() || order.len() == 1 { 0 } else { WAITERS };
            prop_assert_eq!(memory.get(LOCK), caller(*thread).tid | waiters);
            let unlocked = call(&mut futexes, *thread, [LOCK, operation(UNLOCK_PI), 0, 0, 0, 0], &memory);
            let next: Vec<_> = order.get(index + 1).copied().into_iter().collect();
            prop_assert_eq!(unlocked.expect("the call does not block").1, next);
        }
        prop_assert_eq!(memory.get(LOCK), 0);
    }
}

#[test]
fn requeued_waiters_go_behind_existing_waiters() {
    let (memory, mut futexes, other) = (FakeMemory::default(), Futexes::default(), LOCK + 64);
    for (thread, address) in [(0, LOCK), (1, LOCK), (2, other), (3, LOCK)] {
        assert_eq!(call(&mut futexes, thread, [address, operation(WAIT), 0, 0, 0, 0], &memory), None);
    }
    let requeued = call(&mut futexes, 4, [LOCK, operation(CMP_REQUEUE), 1, 9, other, 0], &memory);
    assert_eq!(requeued, Some((3, vec![0])));
    futexes.forget(1);
    assert_eq!(call(&mut futexes, 4, [other, operation(WAKE), 9, 0, 0, 0], &memory), Some((2, vec![2, 3])));
}

#[test]
fn a_bitset_wake_reaches_only_matching_waiters() {
    let (memory, mut futexes) = (FakeMemory::default(), Futexes::default());
    for (thread, bits) in [(0, 0b01), (1, 0b10), (2, 0b11)] {
        assert_eq!(call(&mut futexes, thread, [LOCK, operation(WAIT_BITSET), 0, 0, 0, bits], &memory), None);
    }
    let woken = call(&mut futexes, 3, [LOCK, operation(WAKE_BITSET), 9, 0, 0, 0b10], &memory);
    assert_eq!(woken, Some((2, vec![1, 2])));
}

#[test]
fn an_interrupted_wait_does_not_restart_if_the_word_has_changed() {
    let (memory, mut futexes) = (FakeMemory::default(), Futexes::default());
    let Ok(FutexOutcome::Wait(waiter, _)) = futexes.call(caller(0), [LOCK, operation(WAIT), 0, 0, 0, 0], &memory)
    else {
        panic!("the call should block")
    };
    assert!(waiter.can_restart(&memory));
    memory.swap(LOCK, 1);
    assert!(!waiter.can_restart(&memory));
}

#[test]
fn an_exiting_thread_releases_its_robust_locks_and_wakes_one_waiter_each() {
    const LIST: u64 = 0x2000;
    // Each futex word lies 32 bytes after its entry. The thread is in the middle of releasing the last lock.
    let (memory, mut futexes, entries) = (FakeMemory::default(), Futexes::default(), [0x3000, 0x3100, 0x3200]);
    let owned = caller(9).tid;
    for (at, value) in [
        (LIST, entries[0]),
        (LIST + 8, 32),
        (LIST + 16, entries[2]),
        (entries[0], entries[1]),
        (entries[1], entries[2]),
        (entries[2], LIST),
    ] {
        memory.set_u64(at, value);
    }
    for (thread, entry) in (0..).zip(entries) {
        let word = if thread == 1 { 77 } else { owned | WAITERS };
        memory.swap(entry + 32, word);
        for waiter in [thread * 2, thread * 2 + 1] {
            call(&mut futexes, waiter, [entry + 32, operation(WAIT), word.into(), 0, 0, 0], &memory);
        }
    }
    assert_eq!(futexes.release_robust(owned, LIST, &memory), [0, 4]);
    let words = entries.map(|entry| memory.get(entry + 32));
    assert_eq!(words, [OWNER_DIED | WAITERS, 77, OWNER_DIED | WAITERS], "another thread owns the second one");
    assert_eq!(futexes.release_robust(owned, LIST, &memory), [0; 0], "the locks are released only once");
}

#[test]
fn wake_op_changes_the_second_word_and_compares_its_former_value() {
    const SECOND: u64 = LOCK + 64;
    // The hexadecimal digits of a code are the operation, the comparison, the operand and the comparand.
    for (code, expected_word, expected_woken) in [
        (0x0000_9006, 9, vec![0, 1]), // = 9, wake if == 6
        (0x11ff_f006, 5, vec![0]),    // += -1, wake if != 6
        (0xa200_4fff, 22, vec![0]),   // |= 1 << 4, wake if < -1
        (0x3300_2006, 4, vec![0, 1]), // &= !2, wake if <= 6
        (0x4400_3fff, 5, vec![0, 1]), // ^= 3, wake if > -1
        (0x0500_0007, 0, vec![0]),    // = 0, wake if >= 7
    ] {
        let memory = FakeMemory::default();
        let mut futexes = Futexes::default();
        memory.swap(SECOND, 6);
        call(&mut futexes, 0, [LOCK, operation(WAIT), 0, 0, 0, 0], &memory);
        call(&mut futexes, 1, [SECOND, operation(WAIT), 6, 0, 0, 0], &memory);

        let outcome = call(&mut futexes, 2, [LOCK, operation(WAKE_OP), 1, 1, SECOND, code], &memory);
        assert_eq!(outcome, Some((count(expected_woken.len()), expected_woken)), "{code:#x}");
        assert_eq!(memory.get(SECOND), expected_word, "{code:#x}");
    }
}
