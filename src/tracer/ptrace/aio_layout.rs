//! The requests and the ring of events of Linux AIO, as they lie in a program's memory.

use super::memory::Memory;

/// The operations of a request (`IOCB_CMD_*`).
pub(super) const READ: u64 = 0;
pub(super) const WRITE: u64 = 1;
pub(super) const FSYNC: u64 = 2;
pub(super) const FDATASYNC: u64 = 3;
const POLL: u16 = 5;
pub(super) const READ_VECTOR: u64 = 7;
pub(super) const WRITE_VECTOR: u64 = 8;
/// The maximum number of buffers in a request (`UIO_MAXIOV`).
const MAX_BUFFERS: u64 = 1024;

/// The size of `struct io_event`, and the offsets of its request's address and of its result.
pub(super) const EVENT_BYTES: u64 = 32;
pub(super) const EVENT_REQUEST: u64 = 8;
pub(super) const EVENT_RESULT: u64 = 16;

/// A `struct iocb`.
#[derive(Clone, Copy)]
pub(super) struct Request(pub(super) [u8; 64]);

impl Request {
    /// Reads the little-endian field of `length` bytes at `offset`.
    fn field(&self, offset: usize, length: usize) -> u64 {
        self.0[offset..offset + length].iter().rev().fold(0, |number, byte| number << 8 | u64::from(*byte))
    }

    pub(super) fn options(&self) -> i32 {
        self.field(12, 4) as i32
    }

    pub(super) fn operation(&self) -> u64 {
        self.field(16, 2)
    }

    pub(super) fn fd(&self) -> u64 {
        self.field(20, 4)
    }

    pub(super) fn offset(&self) -> u64 {
        self.field(40, 8)
    }

    /// Returns the address and the length of each buffer.
    pub(super) fn buffers(&self, memory: &Memory) -> Option<Vec<(u64, u64)>> {
        let (address, count) = (self.field(24, 8), self.field(32, 8));
        if !matches!(self.operation(), READ_VECTOR | WRITE_VECTOR) {
            return Some(vec![(address, count)]);
        }
        let buffer = |index: u64| memory.read_pair(address.wrapping_add(16 * index)).ok();
        let buffers = (count <= MAX_BUFFERS).then_some(0..count)?.map(buffer);
        buffers.map(|it| it.map(|(address, length)| (address.cast_unsigned(), length.cast_unsigned()))).collect()
    }

    /// Returns a request with the same file, tag and notification that completes at once and has no effect.
    pub(super) fn without_effect(mut self) -> Self {
        self.0[12..16].fill(0);
        self.0[16..18].copy_from_slice(&POLL.to_le_bytes());
        self.0[24..48].fill(0);
        self.0[24..26].copy_from_slice(&(libc::POLLIN | libc::POLLOUT).to_le_bytes());
        self
    }

    /// Returns whether the fields that a sync does not use are zero, as the kernel requires.
    pub(super) fn is_plain_sync(&self) -> bool {
        self.options() == 0 && self.0[24..48].iter().all(|byte| *byte == 0)
    }
}

/// The state of a `struct aio_ring`, whose address is the ID of its context. The program takes events at the head.
#[derive(Debug, Clone, Copy)]
pub(super) struct Ring {
    pub(super) address: u64,
    pub(super) slots: u32,
    head: u32,
    pub(super) tail: u32,
}

impl Ring {
    const MAGIC: u32 = 0xa10a_10a1;
    pub(super) const HEAD: u64 = 8;

    /// Returns `None` if there is no ring at the address.
    pub(super) fn read(memory: &Memory, address: u64) -> Option<Self> {
        let header: [u8; 20] = memory.read(address).ok()?;
        let word = |index: usize| u32::from_ne_bytes(header[4 * index..][..4].try_into().expect("a word has 4 bytes"));
        let (slots, head, tail) = (word(1), word(2), word(3));
        (word(4) == Self::MAGIC && head < slots && tail < slots).then_some(Self { address, slots, head, tail })
    }

    /// Returns the slots from `first` up to the tail.
    pub(super) fn slots_from(self, first: u32) -> impl Iterator<Item = u32> {
        (first..self.slots).chain(0..first).take_while(move |slot| *slot != self.tail)
    }

    /// Returns the slots of the events that the program has not taken.
    pub(super) fn waiting(self) -> impl Iterator<Item = u32> {
        self.slots_from(self.head)
    }

    /// Returns the address of an event. The header takes the space of one event.
    pub(super) fn event(self, slot: u32) -> u64 {
        self.address + EVENT_BYTES * (u64::from(slot) + 1)
    }
}

/// A call of `io_submit` that is running in the kernel.
pub(super) struct Submission {
    /// The ring before the call.
    pub(super) ring: Ring,
    /// The address of each request, and its original contents if the tracer carries it out.
    pub(super) requests: Vec<(u64, Option<Request>)>,
}
