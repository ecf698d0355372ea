//! A model of `futex(2)`, with private and shared futexes and FIFO wait queues.

use std::io;
use std::ops::Range;

use super::{Memory, ProcessId, ThreadId};

/// The operations, as in `linux/futex.h`.
const WAIT: i32 = 0;
const WAKE: i32 = 1;
const REQUEUE: i32 = 3;
const CMP_REQUEUE: i32 = 4;
const WAKE_OP: i32 = 5;
const LOCK_PI: i32 = 6;
const UNLOCK_PI: i32 = 7;
const TRYLOCK_PI: i32 = 8;
const WAIT_BITSET: i32 = 9;
const WAKE_BITSET: i32 = 10;
const LOCK_PI2: i32 = 13;
/// Flags that are combined with the operation.
const PRIVATE: i32 = 128;
const REALTIME: i32 = 256;
const REALTIME_WAIT_BITSET: i32 = REALTIME | WAIT_BITSET;
const REALTIME_LOCK_PI2: i32 = REALTIME | LOCK_PI2;
/// The bitset that matches every waiter (`FUTEX_BITSET_MATCH_ANY`).
const ANY: u32 = u32::MAX;
/// The fields of a robust or priority-inheritance futex word: the owner's TID (`FUTEX_TID_MASK`), `FUTEX_OWNER_DIED`
/// and `FUTEX_WAITERS`.
const OWNER: u32 = 0x3fff_ffff;
const OWNER_DIED: u32 = 0x4000_0000;
const WAITERS: u32 = 0x8000_0000;
/// The maximum number of robust list entries processed when a thread exits, as in the kernel (`ROBUST_LIST_LIMIT`).
const MAX_LOCKS: usize = 2048;
/// The bit that marks a robust list entry as a priority-inheritance futex.
const PI_ENTRY: u64 = 1;
/// The offsets of `futex_offset` and `list_op_pending` in `struct robust_list_head`.
const HEAD_FUTEX_OFFSET: u64 = 8;
const HEAD_PENDING: u64 = 16;
/// The bits of the fields that the macro `FUTEX_OP` packs into the last argument of `FUTEX_WAKE_OP`.
const OP_COMPARAND: Range<u32> = 0..12;
const OP_OPERAND: Range<u32> = 12..24;
const OP_COMPARISON: Range<u32> = 24..28;
const OP_OPERATION: Range<u32> = 28..32;

/// Identifies a futex.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FutexKey {
    /// A futex at an address in one process.
    Private(ProcessId, u64),
    /// A futex at an offset in a mapped file or in memory shared by a node's processes.
    Shared { node: usize, device: u64, file: u64, offset: u64 },
}

/// The thread that calls `futex`, with the virtual TID that identifies it as a lock owner.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Caller {
    pub(crate) process: ProcessId,
    pub(crate) thread: ThreadId,
    pub(crate) tid: u32,
}

/// A thread that is blocked on a futex.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Waiter {
    caller: Caller,
    key: FutexKey,
    address: u64,
    /// The bitset that selects which wake-ups apply to this waiter.
    bits: u32,
    /// The value of the futex word when the wait began.
    word: u32,
}

impl Waiter {
    /// Returns whether the futex word still has its original value. A wait that restarts after a signal must check
    /// this, because it has missed any wake-ups that happened while it was interrupted.
    pub(crate) fn can_restart(&self, memory: &impl Memory) -> bool {
        memory.read_u32(self.address).is_ok_and(|word| word == self.word)
    }
}

/// The timeout of a futex wait. The variants hold the address of a `timespec` in the tracee.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FutexTimeout {
    Never,
    After(u64),
    /// An absolute time on the clock with the given ID.
    Until(u64, i32),
}

/// The result of a `futex` call.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum FutexOutcome {
    /// The call returns this value and wakes these threads.
    Return(i64, Vec<ThreadId>),
    /// The calling thread blocks.
    Wait(Waiter, FutexTimeout),
}

impl FutexOutcome {
    fn failure(error: i32) -> Self {
        Self::Return(-i64::from(error), Vec::new())
    }

    /// The call wakes these threads, and returns their number.
    fn woken(threads: Vec<ThreadId>) -> Self {
        Self::Return(count(threads.len()), threads)
    }
}

/// A `futex` call. The values are named as in `futex(2)`, and their meaning depends on the operation.
struct FutexCall {
    caller: Caller,
    /// The operation without its flags.
    operation: i32,
    is_private: bool,
    /// The clock that the flags select for an absolute timeout.
    clock: i32,
    address: u64,
    second_address: u64,
    /// The address of a `timespec`. It shares its argument with `val2`.
    timeout_address: u64,
    val: Argument,
    val2: Argument,
    val3: Argument,
}

impl FutexCall {
    fn decode(caller: Caller, [address, operation, val, timeout_or_val2, second_address, val3]: [u64; 6]) -> Self {
        let operation = Argument(operation).int();
        Self {
            caller,
            operation: operation & !(PRIVATE | REALTIME),
            is_private: operation & PRIVATE != 0,
            clock: if operation & REALTIME == 0 { libc::CLOCK_MONOTONIC } else { libc::CLOCK_REALTIME },
            address,
            second_address,
            timeout_address: timeout_or_val2,
            val: Argument(val),
            val2: Argument(timeout_or_val2),
            val3: Argument(val3),
        }
    }

    fn key_at(&self, address: u64, memory: &impl Memory) -> FutexKey {
        if self.is_private { FutexKey::Private(self.caller.process, address) } else { memory.word(address) }
    }

    /// Returns the call's timeout. As in Linux, only that of `WAIT` is relative, and `LOCK_PI` ignores the clock flag.
    fn timeout(&self) -> FutexTimeout {
        if self.timeout_address == 0 {
            return FutexTimeout::Never;
        }
        match self.operation {
            WAIT => FutexTimeout::After(self.timeout_address),
            LOCK_PI => FutexTimeout::Until(self.timeout_address, libc::CLOCK_REALTIME),
            _ => FutexTimeout::Until(self.timeout_address, self.clock),
        }
    }

    /// Blocks the caller if the futex word has the value `val`.
    fn wait(&self, key: FutexKey, bits: u32, memory: &impl Memory) -> io::Result<FutexOutcome> {
        let Self { caller, address, .. } = *self;
        let word = memory.read_u32(address)?;
        if word != self.val.word() {
            return Ok(FutexOutcome::failure(libc::EAGAIN));
        }
        Ok(FutexOutcome::Wait(Waiter { caller, key, address, bits, word }, self.timeout()))
    }

    /// Takes a priority-inheritance lock, or blocks the caller if another thread owns the lock.
    fn lock(&self, key: FutexKey, memory: &impl Memory) -> io::Result<FutexOutcome> {
        let Self { caller, address, .. } = *self;
        let word = memory.read_u32(address)?;
        let owner = word & OWNER;
        if owner == 0 {
            memory.write_u32(address, word | caller.tid)?;
            return Ok(FutexOutcome::Return(0, Vec::new()));
        }
        if owner == caller.tid {
            return Ok(FutexOutcome::failure(libc::EDEADLK));
        }
        if self.operation == TRYLOCK_PI {
            return Ok(FutexOutcome::failure(libc::EAGAIN));
        }

        // Setting `WAITERS` forces the owner to unlock through a system call.
        let word = word | WAITERS;
        memory.write_u32(address, word)?;
        Ok(FutexOutcome::Wait(Waiter { caller, key, address, bits: ANY, word }, self.timeout()))
    }
}

/// All futex waiters, in order of arrival.
#[derive(Debug, Default)]
pub(crate) struct Futexes {
    waiters: Vec<Waiter>,
}

impl Futexes {
    /// Executes a `futex` system call.
    ///
    /// # Errors
    ///
    /// Fails if an argument points to memory that cannot be read or written.
    pub(crate) fn call(
        &mut self,
        caller: Caller,
        arguments: [u64; 6],
        memory: &impl Memory,
    ) -> io::Result<FutexOutcome> {
        let call = FutexCall::decode(caller, arguments);
        let key = call.key_at(call.address, memory);
        let bitset = if matches!(call.operation, WAIT_BITSET | WAKE_BITSET) { call.val3.word() } else { ANY };

        match call.operation {
            WAIT | WAIT_BITSET => call.wait(key, bitset, memory),
            WAKE | WAKE_BITSET => Ok(FutexOutcome::woken(self.wake(key, call.val.count(), bitset))),
            REQUEUE | CMP_REQUEUE => self.wake_and_requeue(&call, key, memory),
            WAKE_OP => self.modify_and_wake(&call, key, memory),
            LOCK_PI | LOCK_PI2 | TRYLOCK_PI => call.lock(key, memory),
            UNLOCK_PI => self.unlock(call.address, key, memory),
            _ => Ok(FutexOutcome::failure(libc::ENOSYS)),
        }
    }

    /// Releases the priority-inheritance lock at `address`, which passes straight to its first waiter.
    fn unlock(&mut self, address: u64, key: FutexKey, memory: &impl Memory) -> io::Result<FutexOutcome> {
        memory.write_u32(address, self.word_after_unlock(key))?;
        let woken = self.wake(key, 1, ANY);
        Ok(FutexOutcome::Return(0, woken))
    }

    /// Wakes up to `val` waiters, and moves up to `val2` others to the second futex. `CMP_REQUEUE` first checks that
    /// the futex word is `val3`, and its result also counts the moved waiters.
    fn wake_and_requeue(&mut self, call: &FutexCall, key: FutexKey, memory: &impl Memory) -> io::Result<FutexOutcome> {
        let compares = call.operation == CMP_REQUEUE;
        if compares && memory.read_u32(call.address)? != call.val3.word() {
            return Ok(FutexOutcome::failure(libc::EAGAIN));
        }

        let woken = self.wake(key, call.val.count(), ANY);
        let second_key = call.key_at(call.second_address, memory);
        let moved = self.requeue(key, second_key, call.second_address, call.val2.count());
        let reported = if compares { woken.len() + moved } else { woken.len() };
        Ok(FutexOutcome::Return(count(reported), woken))
    }

    /// Implements `FUTEX_WAKE_OP`. It changes the second futex word, and wakes up to `val` waiters of the first futex.
    /// Depending on the word's former value, it also wakes up to `val2` waiters of the second.
    fn modify_and_wake(&mut self, call: &FutexCall, key: FutexKey, memory: &impl Memory) -> io::Result<FutexOutcome> {
        let operation = WakeOperation(call.val3.word());
        let former = memory.read_u32(call.second_address)?;
        memory.write_u32(call.second_address, operation.apply(former))?;

        let mut woken = self.wake(key, call.val.count(), ANY);
        if operation.wakes_second_futex(former) {
            let second_key = call.key_at(call.second_address, memory);
            woken.extend(self.wake(second_key, call.val2.count(), ANY));
        }
        Ok(FutexOutcome::woken(woken))
    }

    /// Adds a waiter at the back of the queue.
    pub(crate) fn wait(&mut self, waiter: Waiter) {
        self.waiters.push(waiter);
    }

    /// Removes a thread that has timed out, been interrupted by a signal, or exited.
    pub(crate) fn forget(&mut self, thread: ThreadId) {
        self.waiters.retain(|waiter| waiter.caller.thread != thread);
    }

    /// Removes and returns up to `count` of a futex's waiters, considering only those whose bitsets intersect `bits`.
    fn wake(&mut self, key: FutexKey, count: usize, bits: u32) -> Vec<ThreadId> {
        let matching = self.waiters.extract_if(.., |waiter| waiter.key == key && waiter.bits & bits != 0);
        matching.take(count).map(|waiter| waiter.caller.thread).collect()
    }

    /// Moves up to `count` waiters to the back of another futex's queue, and returns how many were moved.
    fn requeue(&mut self, from: FutexKey, to: FutexKey, to_address: u64, count: usize) -> usize {
        let moved: Vec<_> = self.waiters.extract_if(.., |waiter| waiter.key == from).take(count).collect();
        self.waiters.extend(moved.iter().map(|waiter| Waiter { key: to, address: to_address, ..*waiter }));
        moved.len()
    }

    /// Returns the value that a priority-inheritance futex word takes when its owner releases it.
    fn word_after_unlock(&self, key: FutexKey) -> u32 {
        let mut waiters = self.waiters.iter().filter(|waiter| waiter.key == key);
        let Some(next_owner) = waiters.next() else { return 0 };
        let waiters_flag = if waiters.next().is_some() { WAITERS } else { 0 };
        next_owner.caller.tid | waiters_flag
    }

    /// Wakes the threads waiting on the futex word that the kernel cleared when a thread of `process` exited
    /// (`CLONE_CHILD_CLEARTID`).
    pub(crate) fn after_exit(&mut self, process: ProcessId, memory: &impl Memory) -> Vec<ThreadId> {
        let is_cleared = |waiter: &mut Waiter| {
            let FutexKey::Private(owner, address) = waiter.key else { return false };
            let was_nonzero = waiter.word != 0;
            owner == process && was_nonzero && memory.read_u32(address).is_ok_and(|word| word == 0)
        };
        self.waiters.extract_if(.., is_cleared).map(|waiter| waiter.caller.thread).collect()
    }

    /// Releases the robust futexes of an exiting thread and marks them with `OWNER_DIED`. `list` is the address of the
    /// thread's robust list. Returns the threads to wake.
    ///
    /// The kernel cannot do this itself: it looks for the real TID, but the futex words contain the virtual one.
    pub(crate) fn release_robust(&mut self, tid: u32, list: u64, memory: &impl Memory) -> Vec<ThreadId> {
        let mut woken = Vec::new();
        // Like the kernel, stop at the first entry that cannot be read.
        self.walk_robust_list(tid, list, memory, &mut woken).ok();
        woken
    }

    /// Releases the locks that the thread `tid` owns, and adds the threads to wake to `woken`.
    ///
    /// Walks a `robust_list_head`, which holds a circular list of entries, the offset from each entry to its futex
    /// word, and the lock that the thread was in the middle of acquiring or releasing.
    fn walk_robust_list(
        &mut self,
        tid: u32,
        list: u64,
        memory: &impl Memory,
        woken: &mut Vec<ThreadId>,
    ) -> io::Result<()> {
        let futex_offset = memory.read_u64(list.wrapping_add(HEAD_FUTEX_OFFSET))?;
        let pending = memory.read_u64(list.wrapping_add(HEAD_PENDING))?;

        let mut entry = memory.read_u64(list)?;
        for _ in 0..MAX_LOCKS {
            let entry_address = entry & !PI_ENTRY;
            if entry_address == list {
                break;
            }
            let next = memory.read_u64(entry_address)?;
            // The pending lock may be in the list too, and must be released only once.
            if entry != pending {
                woken.extend(self.release_robust_entry(tid, entry, futex_offset, memory)?);
            }
            entry = next;
        }

        if pending != 0 {
            woken.extend(self.release_robust_entry(tid, pending, futex_offset, memory)?);
        }
        Ok(())
    }

    /// Releases the lock of one robust list entry if the thread `tid` owns it. Returns the threads to wake.
    fn release_robust_entry(
        &mut self,
        tid: u32,
        entry: u64,
        futex_offset: u64,
        memory: &impl Memory,
    ) -> io::Result<Vec<ThreadId>> {
        let address = (entry & !PI_ENTRY).wrapping_add(futex_offset);
        let word = memory.read_u32(address)?;
        if word & OWNER != tid {
            return Ok(Vec::new());
        }

        // A priority-inheritance lock passes straight to its first waiter. Any other lock becomes free.
        let key = memory.word(address);
        let inherits_priority = entry & PI_ENTRY != 0;
        let released_word = if inherits_priority { self.word_after_unlock(key) } else { word & WAITERS };
        memory.write_u32(address, released_word | OWNER_DIED)?;
        Ok(self.wake(key, 1, ANY))
    }
}

/// Returns whether a `futex` operation takes an absolute `CLOCK_REALTIME` timeout.
pub(crate) fn has_wall_clock_deadline(operation: u64) -> bool {
    matches!(Argument(operation).int() & !PRIVATE, REALTIME_WAIT_BITSET | LOCK_PI | REALTIME_LOCK_PI2)
}

/// A system call argument, as the full 64-bit register.
#[derive(Debug, Clone, Copy)]
struct Argument(u64);

#[expect(clippy::cast_possible_truncation, reason = "the kernel also reads only the low 32 bits")]
impl Argument {
    fn int(self) -> i32 {
        self.0 as i32
    }

    fn word(self) -> u32 {
        self.0 as u32
    }

    fn count(self) -> usize {
        self.word() as usize
    }
}

fn count(threads: usize) -> i64 {
    i64::try_from(threads).expect("the number of threads fits in an i64")
}

/// The packed operation and comparison of a `FUTEX_WAKE_OP` call.
#[derive(Clone, Copy)]
struct WakeOperation(u32);

impl WakeOperation {
    fn unsigned_field(self, bits: Range<u32>) -> i32 {
        let mask = (1 << bits.len()) - 1;
        (self.0 >> bits.start).cast_signed() & mask
    }

    /// Extracts a field and extends its sign, by shifting it to the top of the word and back down.
    fn signed_field(self, bits: Range<u32>) -> i32 {
        let bits_above = u32::BITS - bits.end;
        (self.0 << bits_above).cast_signed() >> (bits_above + bits.start)
    }

    /// Returns the new value of the second futex word.
    fn apply(self, former: u32) -> u32 {
        let operation = self.unsigned_field(OP_OPERATION);
        let argument = self.signed_field(OP_OPERAND).cast_unsigned();
        let is_bit_number = operation & libc::FUTEX_OP_OPARG_SHIFT != 0;
        let operand = if is_bit_number { 1_u32.wrapping_shl(argument) } else { argument };
        match operation & !libc::FUTEX_OP_OPARG_SHIFT {
            libc::FUTEX_OP_SET => operand,
            libc::FUTEX_OP_ADD => former.wrapping_add(operand),
            libc::FUTEX_OP_OR => former | operand,
            libc::FUTEX_OP_ANDN => former & !operand,
            // `FUTEX_OP_XOR` is the only other valid operation.
            _ => former ^ operand,
        }
    }

    /// Returns whether the former value of the second futex word passes the comparison.
    fn wakes_second_futex(self, former: u32) -> bool {
        let former = former.cast_signed();
        let comparand = self.signed_field(OP_COMPARAND);
        match self.unsigned_field(OP_COMPARISON) {
            libc::FUTEX_OP_CMP_EQ => former == comparand,
            libc::FUTEX_OP_CMP_NE => former != comparand,
            libc::FUTEX_OP_CMP_LT => former < comparand,
            libc::FUTEX_OP_CMP_LE => former <= comparand,
            libc::FUTEX_OP_CMP_GT => former > comparand,
            // `FUTEX_OP_CMP_GE` is the only other valid comparison.
            _ => former >= comparand,
        }
    }
}

#[cfg(test)]
mod tests;
