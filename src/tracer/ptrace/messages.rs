//! The arguments of the system calls that send or receive, in one form for `write`, `sendmsg`, `recvmmsg` and the rest.

use std::io;
use std::os::fd::OwnedFd;

use rustix::io::Errno;

use super::memory::Memory;
use super::registers::Call;
use crate::network::{Control, Cookie};
use gossip_gloomers_runtime::time::Time;

/// The maximum number of messages per call, and of buffers per message (`UIO_MAXIOV`).
const MAX_VECTOR: u64 = 1024;
/// The maximum number of bytes that one call transfers (`MAX_RW_COUNT`).
const MAX_BYTES: usize = 0x7fff_f000;
/// The size of `struct sockaddr_storage`, which limits every address.
const MAX_NAME_BYTES: usize = 128;
/// The sizes of `struct msghdr`, `struct mmsghdr` and `struct cmsghdr`.
const MSGHDR_SIZE: usize = 56;
const MMSGHDR_SIZE: u64 = 64;
const CMSGHDR_SIZE: usize = 16;
/// The offsets of `msg_namelen`, `msg_controllen` and `msg_flags` in `struct msghdr`.
const NAME_LENGTH_AT: u64 = 8;
const CONTROL_LENGTH_AT: u64 = 40;
const FLAGS_AT: u64 = 48;

/// Converts the failure of an access to a tracee's memory.
pub(super) fn fault(_: io::Error) -> Errno {
    Errno::FAULT
}

/// Reads a socket address of `length` bytes from a tracee.
pub(super) fn read_name(memory: &Memory, address: u64, length: u64) -> Result<Vec<u8>, Errno> {
    let length = usize::try_from(length as i32).ok().filter(|length| *length <= MAX_NAME_BYTES);
    let mut bytes = vec![0; length.ok_or(Errno::INVAL)?];
    memory.read_into(address, &mut bytes).map_err(fault)?;
    Ok(bytes)
}

/// Writes a socket address to a tracee's buffer. `length` points to the buffer's size, which limits the write and is
/// then set to the full size of the address.
pub(super) fn write_name(memory: &Memory, name: &[u8], address: u64, length: u64) -> Result<(), Errno> {
    let capacity = usize::try_from(memory.read_u32(length).map_err(fault)?.cast_signed()).map_err(|_| Errno::INVAL)?;
    memory.write(address, &name[..capacity.min(name.len())]).map_err(fault)?;
    memory.write(length, &(name.len() as u32).to_ne_bytes()).map_err(fault)
}

/// One message in a tracee's memory.
#[derive(Debug, Default)]
pub(super) struct Message {
    /// The address of the `msghdr`, if the call has one.
    header: Option<u64>,
    /// The address of the peer's name, or 0, and the name's length. For a receive, the second is the length's address.
    name: (u64, u64),
    /// The address and length of each buffer.
    buffers: Vec<(u64, usize)>,
    /// The address and length of the buffer for control messages.
    control: (u64, usize),
}

impl Message {
    /// Reads a `msghdr`.
    fn at(memory: &Memory, header: u64, sends: bool) -> Result<Self, Errno> {
        let bytes: [u8; MSGHDR_SIZE] = memory.read(header).map_err(fault)?;
        let field = |index: usize| u64::from_ne_bytes(bytes.as_chunks().0[index]);
        if field(3) > MAX_VECTOR {
            return Err(Errno::MSGSIZE);
        }
        let name = match field(1) as u32 {
            _ if !sends => (field(0), header + NAME_LENGTH_AT),
            0 => (0, 0),
            length => (field(0), u64::from(length).min(MAX_NAME_BYTES as u64)),
        };
        let control = (field(4), field(5) as usize);
        Ok(Self { header: Some(header), name, buffers: read_vector(memory, field(2), field(3))?, control })
    }

    /// Returns the total length of the buffers.
    pub(super) fn length(&self) -> usize {
        self.buffers.iter().fold(0, |sum: usize, (_, length)| sum.saturating_add(*length)).min(MAX_BYTES)
    }

    /// Returns whether the message has neither a destination nor control messages.
    pub(super) const fn is_plain(&self) -> bool {
        self.name.0 == 0 && self.control.1 == 0
    }

    /// Returns the destination of a message to send, if it has one.
    pub(super) fn destination(&self, memory: &Memory) -> Result<Option<Vec<u8>>, Errno> {
        (self.name.0 != 0).then(|| read_name(memory, self.name.0, self.name.1)).transpose()
    }

    /// Returns the pieces of memory that hold `count` bytes of the message from `offset` on, each as its address and
    /// its range within those bytes.
    fn pieces(&self, mut offset: usize, count: usize) -> impl Iterator<Item = (u64, std::ops::Range<usize>)> {
        let mut end = 0;
        self.buffers.iter().map(move |(address, length)| {
            let (skipped, start) = (offset.min(*length), end);
            offset -= skipped;
            end += (length - skipped).min(count - start);
            (address.wrapping_add(skipped as u64), start..end)
        })
    }

    /// Reads up to `limit` bytes of the message from `offset` on.
    pub(super) fn gather(&self, memory: &Memory, offset: usize, limit: usize) -> Result<Vec<u8>, Errno> {
        let mut bytes = vec![0; limit.min(self.length() - offset)];
        for (address, range) in self.pieces(offset, bytes.len()) {
            memory.read_into(address, &mut bytes[range]).map_err(fault)?;
        }
        Ok(bytes)
    }

    /// Writes as many of `bytes` as fit to the message's buffers from `offset` on.
    pub(super) fn scatter(&self, memory: &Memory, offset: usize, bytes: &[u8]) -> Result<(), Errno> {
        self.pieces(offset, bytes.len()).try_for_each(|(at, range)| memory.write(at, &bytes[range]).map_err(fault))
    }

    /// Writes the sender's name, the control messages and the flags of a received message.
    pub(super) fn describe(&self, memory: &Memory, name: &[u8], controls: &[Control], flags: i32) -> Result<(), Errno> {
        if self.name.0 != 0 {
            write_name(memory, name, self.name.0, self.name.1)?;
        }
        let Some(header) = self.header else { return Ok(()) };
        let (mut bytes, mut flags) = (Vec::new(), flags);
        let capacity = if self.control.0 == 0 { 0 } else { self.control.1 };
        for (level, kind, data) in controls {
            let length = (CMSGHDR_SIZE + data.len()).min(capacity - bytes.len());
            if length < CMSGHDR_SIZE + data.len() {
                flags |= libc::MSG_CTRUNC;
            }
            if length >= CMSGHDR_SIZE {
                let head = [&length.to_ne_bytes()[..], &level.to_ne_bytes(), &kind.to_ne_bytes()].concat();
                bytes.extend(head.iter().chain(data).take(length));
                bytes.resize(bytes.len().next_multiple_of(size_of::<usize>()).min(capacity), 0);
            }
        }
        memory.write(self.control.0, &bytes).map_err(fault)?;
        memory.write(header + CONTROL_LENGTH_AT, &bytes.len().to_ne_bytes()).map_err(fault)?;
        memory.write(header + FLAGS_AT, &flags.to_ne_bytes()).map_err(fault)
    }

    /// Writes the number of bytes transferred to the `mmsghdr` that holds the message.
    pub(super) fn write_count(&self, memory: &Memory, count: usize) -> Result<(), Errno> {
        let at = self.header.expect("each message of a batch has a header") + MSGHDR_SIZE as u64;
        memory.write(at, &(count as u32).to_ne_bytes()).map_err(fault)
    }
}

/// Reads an array of `iovec`.
fn read_vector(memory: &Memory, address: u64, count: u64) -> Result<Vec<(u64, usize)>, Errno> {
    if count > MAX_VECTOR {
        return Err(Errno::INVAL);
    }
    let mut words = vec![[0; 8]; 2 * count as usize];
    memory.read_into(address, words.as_flattened_mut()).map_err(fault)?;
    let buffer = |[start, length]: &[[u8; 8]; 2]| {
        let length = usize::try_from(i64::from_ne_bytes(*length)).map_err(|_| Errno::INVAL)?;
        Ok((u64::from_ne_bytes(*start), length))
    };
    words.as_chunks().0.iter().map(buffer).collect()
}

/// The file to which an [`Operation`] applies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Channel {
    /// The simulated socket with this cookie.
    Simulated(Cookie),
    Pipe,
    UnixSocket,
}

/// A send or a receive that the tracer carries out, and its progress.
#[derive(Debug)]
pub(super) struct Operation {
    /// A duplicate of the file descriptor, which keeps the file open as a call in the kernel would.
    pub(super) file: OwnedFd,
    pub(super) channel: Channel,
    pub(super) sends: bool,
    /// The `MSG_*` flags. `MSG_DONTWAIT` is also set if the file is nonblocking.
    pub(super) flags: i32,
    pub(super) messages: Vec<Message>,
    /// Whether the call returns a number of messages instead of a number of bytes.
    pub(super) is_batch: bool,
    /// The local time after which `recvmmsg` waits for no further message.
    pub(super) batch_deadline: Option<Time>,
    /// The number of messages that are complete.
    pub(super) finished: usize,
    /// The number of bytes transferred of the current message.
    pub(super) done: usize,
}

impl Operation {
    /// Reads the arguments of a call that sends or receives.
    pub(super) fn of(call: &Call, memory: &Memory, file: OwnedFd, channel: Channel) -> Result<Self, Errno> {
        let [_, second, third, fourth, fifth, sixth] = call.arguments;
        let sends = matches!(
            call.number,
            libc::SYS_write | libc::SYS_writev | libc::SYS_sendto | libc::SYS_sendmsg | libc::SYS_sendmmsg
        );
        let single = |name| vec![Message { name, buffers: vec![(second, third as usize)], ..Message::default() }];
        let (messages, flags) = match call.number {
            libc::SYS_read | libc::SYS_write => (single((0, 0)), 0),
            libc::SYS_recvfrom | libc::SYS_sendto => (single((fifth, sixth)), fourth),
            libc::SYS_readv | libc::SYS_writev => {
                (vec![Message { buffers: read_vector(memory, second, third)?, ..Message::default() }], 0)
            }
            libc::SYS_recvmsg | libc::SYS_sendmsg => (vec![Message::at(memory, second, sends)?], third),
            _ => {
                let message = |index| Message::at(memory, second.wrapping_add(index * MMSGHDR_SIZE), sends);
                ((0..u64::from(third as u32).min(MAX_VECTOR)).map(message).collect::<Result<_, _>>()?, fourth)
            }
        };
        let is_nonblocking = rustix::fs::fcntl_getfl(&file)?.contains(rustix::fs::OFlags::NONBLOCK);
        let flags = flags as i32 | if is_nonblocking { libc::MSG_DONTWAIT } else { 0 };
        let is_batch = matches!(call.number, libc::SYS_recvmmsg | libc::SYS_sendmmsg);
        Ok(Self { file, channel, sends, flags, messages, is_batch, batch_deadline: None, finished: 0, done: 0 })
    }

    pub(super) const fn has(&self, flag: i32) -> bool {
        self.flags & flag != 0
    }

    /// Returns the message in progress.
    pub(super) fn message(&self) -> &Message {
        &self.messages[self.finished]
    }

    /// Returns the call's result if it ends now because of `error`. A call that has transferred something succeeds.
    pub(super) fn result(&self, error: Errno) -> i64 {
        let count = if self.is_batch { self.finished + usize::from(self.done > 0) } else { self.done };
        if count > 0 { count.cast_signed() as i64 } else { -i64::from(error.raw_os_error()) }
    }
}
