//! A model of `futex(2)`, with private and shared futexes and FIFO wait queues.

use std::io;

use super::{Memory, ProcessId, ThreadId};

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

/// All futex waiters, in order of arrival.
#[derive(Debug, Default)]
pub(crate) struct Futexes(Vec<Waiter>);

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
        let [address, operation, value, fourth, other, last] = arguments.map(Argument);
        let operation = operation.int();
        let clock = if operation & REALTIME == 0 { libc::CLOCK_MONOTONIC } else { libc::CLOCK_REALTIME };
        let key_at = |Argument(address)| {
            if operation & PRIVATE == 0 { memory.word(address) } else { FutexKey::Private(caller.process, address) }
        };
        let key = key_at(address);
        let failed = |error: i32| Ok(FutexOutcome::Return(-i64::from(error), Vec::new()));
        let woken = |woken: Vec<ThreadId>| Ok(FutexOutcome::Return(count(woken.len()), woken));
        match operation & !(PRIVATE | REALTIME) {
            operation @ (WAIT | WAIT_BITSET) => {
                let word = memory.read_u32(address.0)?;
                if word != value.word() {
                    return failed(libc::EAGAIN);
                }
                let timeout = match (operation, fourth.0) {
                    (_, 0) => FutexTimeout::Never,
                    (WAIT, timeout) => FutexTimeout::After(timeout),
                    (_, timeout) => FutexTimeout::Until(timeout, clock),
                };
                let bits = if operation == WAIT { ANY } else { last.word() };
                Ok(FutexOutcome::Wait(Waiter { caller, key, address: address.0, bits, word }, timeout))
            }
            WAKE => woken(self.wake(key, value.count(), ANY)),
            WAKE_BITSET => woken(self.wake(key, value.count(), last.word())),
            operation @ (REQUEUE | CMP_REQUEUE) => {
                if operation == CMP_REQUEUE && memory.read_u32(address.0)? != last.word() {
                    return failed(libc::EAGAIN);
                }
                let first = self.wake(key, value.count(), ANY);
                let moved = self.requeue(key, (key_at(other), other.0), fourth.count());
                let counted = first.len() + if operation == CMP_REQUEUE { moved } else { 0 };
                Ok(FutexOutcome::Return(count(counted), first))
            }
            WAKE_OP => {
                let before = memory.read_u32(other.0)?;
                let (after, also) = wake_op(last.word(), before);
                memory.write_u32(other.0, after)?;
                let mut all = self.wake(key, value.count(), ANY);
                if also {
                    all.extend(self.wake(key_at(other), fourth.count(), ANY));
                }
                woken(all)
            }
            operation @ (LOCK_PI | LOCK_PI2 | TRYLOCK_PI) => {
                let word = memory.read_u32(address.0)?;
                match word & OWNER {
                    0 => {
                        memory.write_u32(address.0, word | caller.tid)?;
                        return woken(Vec::new());
                    }
                    owner if owner == caller.tid => return failed(libc::EDEADLK),
                    _ if operation == TRYLOCK_PI => return failed(libc::EAGAIN),
                    _ => {}
                }
                // Setting `WAITERS` forces the owner to unlock through a system call.
                let word = word | WAITERS;
                memory.write_u32(address.0, word)?;
                let clock = if operation == LOCK_PI { libc::CLOCK_REALTIME } else { clock };
                let timeout = if fourth.0 == 0 { FutexTimeout::Never } else { FutexTimeout::Until(fourth.0, clock) };
                Ok(FutexOutcome::Wait(Waiter { caller, key, address: address.0, bits: ANY, word }, timeout))
            }
            UNLOCK_PI => {
                memory.write_u32(address.0, self.next_owner(key))?;
                let next = self.wake(key, 1, ANY);
                Ok(FutexOutcome::Return(0, next))
            }
            _ => failed(libc::ENOSYS),
        }
    }

    /// Adds a waiter at the back of the queue.
    pub(crate) fn wait(&mut self, waiter: Waiter) {
        self.0.push(waiter);
    }

    /// Removes a thread that has timed out, been interrupted by a signal, or exited.
    pub(crate) fn forget(&mut self, thread: ThreadId) {
        self.0.retain(|waiter| waiter.caller.thread != thread);
    }

    /// Removes and returns up to `count` of a futex's waiters, considering only those whose bitsets intersect `bits`.
    fn wake(&mut self, key: FutexKey, count: usize, bits: u32) -> Vec<ThreadId> {
        let mut woken = Vec::new();
        self.0.retain(|waiter| {
            let stays = woken.len() >= count || waiter.key != key || waiter.bits & bits == 0;
            if !stays {
                woken.push(waiter.caller.thread);
            }
            stays
        });
        woken
    }

    /// Moves up to `count` waiters to the back of another futex's queue, and returns how many were moved.
    fn requeue(&mut self, from: FutexKey, (key, address): (FutexKey, u64), count: usize) -> usize {
        let mut moved = Vec::new();
        self.0.retain(|waiter| {
            let stays = moved.len() >= count || waiter.key != from;
            if !stays {
                moved.push(Waiter { key, address, ..*waiter });
            }
            stays
        });
        let count = moved.len();
        self.0.append(&mut moved);
        count
    }

    /// Returns the value that a priority-inheritance futex word takes when its owner releases it.
    fn next_owner(&self, key: FutexKey) -> u32 {
        let mut waiters = self.0.iter().filter(|waiter| waiter.key == key);
        let next = waiters.next().map_or(0, |next| next.caller.tid);
        next | if waiters.next().is_some() { WAITERS } else { 0 }
    }

    /// Wakes the threads waiting on the futex word that the kernel cleared when a thread of `process` exited
    /// (`CLONE_CHILD_CLEARTID`).
    pub(crate) fn after_exit(&mut self, process: ProcessId, memory: &impl Memory) -> Vec<ThreadId> {
        let mut woken = Vec::new();
        self.0.retain(|Waiter { caller, key, word, .. }| {
            let is_cleared = matches!(key, FutexKey::Private(owner, address) if *owner == process
                && *word != 0 && memory.read_u32(*address).is_ok_and(|word| word == 0));
            if is_cleared {
                woken.push(caller.thread);
            }
            !is_cleared
        });
        woken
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

    /// Walks a `robust_list_head`, which holds a circular list of entries, the offset from each entry to its futex
    /// word, and the lock that the thread was in the middle of acquiring or releasing.
    fn walk_robust_list(
        &mut self,
        tid: u32,
        list: u64,
        memory: &impl Memory,
        woken: &mut Vec<ThreadId>,
    ) -> io::Result<()> {
        let (futex_offset, pending) = (memory.read_u64(list.wrapping_add(8))?, memory.read_u64(list.wrapping_add(16))?);
        let mut release = |entry: u64| {
            let address = (entry & !PI_ENTRY).wrapping_add(futex_offset);
            let word = memory.read_u32(address)?;
            if word & OWNER == tid {
                let key = memory.word(address);
                let successor = if entry & PI_ENTRY == 0 { word & WAITERS } else { self.next_owner(key) };
                memory.write_u32(address, successor | OWNER_DIED)?;
                woken.extend(self.wake(key, 1, ANY));
            }
            io::Result::Ok(())
        };
        let mut entry = memory.read_u64(list)?;
        for _ in 0..MAX_LOCKS {
            if entry & !PI_ENTRY == list {
                break;
            }
            let next = memory.read_u64(entry & !PI_ENTRY)?;
            if entry != pending {
                release(entry)?;
            }
            entry = next;
        }
        if pending == 0 { Ok(()) } else { release(pending) }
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

/// Evaluates a `FUTEX_WAKE_OP` operation. Returns the new value of the second futex word, and whether to wake its
/// waiters too.
fn wake_op(code: u32, before: u32) -> (u32, bool) {
    let signed = |field: u32| (field << 20).cast_signed() >> 20;
    let (operation, comparison) = (code >> 28 & 7, code >> 24 & 15);
    let (operand, compared) = (signed(code >> 12 & 0xfff), signed(code & 0xfff));
    let operand = if code >> 31 == 1 { 1 << (operand & 31) } else { operand.cast_unsigned() };
    let after = match operation {
        0 => operand,
        1 => before.wrapping_add(operand),
        2 => before | operand,
        3 => before & !operand,
        _ => before ^ operand,
    };
    let before = before.cast_signed();
    let also = match comparison {
        0 => before == compared,
        1 => before != compared,
        2 => before < compared,
        3 => before <= compared,
        4 => before > compared,
        _ => before >= compared,
    };
    (after, also)
}

#[cfg(test)]
mod tests;
