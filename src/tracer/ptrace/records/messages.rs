//! The arguments of the system calls that send or receive, in one form for `write`, `sendmsg`, `recvmmsg` and the rest.

use std::io;
use std::ops::Range;
use std::os::fd::OwnedFd;

use rustix::io::Errno;

use crate::network::{Control, Cookie};
use crate::ptrace::host::memory::{MAX_TRANSFER, MAX_VECTOR, Memory};
use crate::ptrace::host::registers::Call;
use gossip_gloomers_runtime::time::Time;

/// The size of `struct sockaddr_storage`, which limits every address.
const MAX_NAME_BYTES: usize = 128;
/// The sizes of `struct msghdr`, `struct mmsghdr` and `struct cmsghdr`.
const MSGHDR_SIZE: usize = 56;
const MMSGHDR_SIZE: u64 = 64;
const CMSGHDR_SIZE: usize = 16;
/// The offsets of the fields of `struct msghdr`.
pub(crate) const MSGHDR_NAME: u64 = 0;
pub(crate) const MSGHDR_NAMELEN: u64 = 8;
pub(crate) const MSGHDR_IOV: u64 = 16;
pub(crate) const MSGHDR_CONTROLLEN: u64 = 40;
const MSGHDR_FLAGS: u64 = 48;
/// The size of a pointer or a length in these structures.
const WORD_BYTES: usize = 8;

/// Converts the failure of an access to a tracee's memory.
pub(crate) fn fault(_: io::Error) -> Errno {
    Errno::FAULT
}

/// Reads a socket address of `length` bytes from a tracee.
pub(crate) fn read_name(memory: &Memory, address: u64, length: u64) -> Result<Vec<u8>, Errno> {
    // The kernel takes the length as an `int`.
    let Ok(length @ 0..=MAX_NAME_BYTES) = usize::try_from(length as i32) else { return Err(Errno::INVAL) };
    let mut bytes = vec![0; length];
    memory.read_into(address, &mut bytes).map_err(fault)?;
    Ok(bytes)
}

/// Writes the socket address `name` to a tracee's buffer at `address`. The integer at `length_address` holds the
/// buffer's size, which limits the write. It is then set to the full length of `name`.
pub(crate) fn write_name(memory: &Memory, name: &[u8], address: u64, length_address: u64) -> Result<(), Errno> {
    let capacity = memory.read_u32(length_address).map_err(fault)?.cast_signed();
    let capacity = usize::try_from(capacity).map_err(|_| Errno::INVAL)?;
    memory.write(address, &name[..capacity.min(name.len())]).map_err(fault)?;
    memory.write(length_address, &(name.len() as u32).to_ne_bytes()).map_err(fault)
}

/// One message in a tracee's memory.
#[derive(Debug, Default)]
pub(crate) struct Message {
    /// The address of the `msghdr`, if the call has one.
    header: Option<u64>,
    /// The address of the peer's name, or 0.
    name_address: u64,
    /// The length of that name. Only a send uses it.
    name_length: u64,
    /// The address at which a receive stores the length of that name.
    name_length_address: u64,
    /// The address and length of each buffer.
    buffers: Vec<(u64, usize)>,
    /// The address and length of the buffer for control messages.
    control_address: u64,
    control_length: usize,
}

impl Message {
    /// Reads the `msghdr` at `header`.
    fn read(memory: &Memory, header: u64, sends: bool) -> Result<Self, Errno> {
        let mut words = [[0; WORD_BYTES]; MSGHDR_SIZE / WORD_BYTES];
        memory.read_into(header, words.as_flattened_mut()).map_err(fault)?;
        let [name, padded_name_length, vector, buffer_count, control_address, control_length, _flags] =
            words.map(u64::from_ne_bytes);
        if buffer_count > MAX_VECTOR {
            return Err(Errno::MSGSIZE);
        }

        // Like the kernel, a send ignores an empty name and cuts one that is too long.
        let name_length = u64::from(padded_name_length as u32).min(MAX_NAME_BYTES as u64);
        let name_address = if sends && name_length == 0 { 0 } else { name };
        Ok(Self {
            header: Some(header),
            name_address,
            name_length,
            name_length_address: header + MSGHDR_NAMELEN,
            buffers: read_vector(memory, vector, buffer_count)?,
            control_address,
            control_length: control_length as usize,
        })
    }

    fn with_buffer(address: u64, length: u64) -> Self {
        Self { buffers: vec![(address, length as usize)], ..Self::default() }
    }

    /// Returns the total length of the buffers.
    pub(crate) fn length(&self) -> usize {
        self.buffers.iter().fold(0, |sum: usize, (_, length)| sum.saturating_add(*length)).min(MAX_TRANSFER as usize)
    }

    /// Returns whether the message has neither a destination nor control messages.
    pub(crate) const fn is_plain(&self) -> bool {
        self.name_address == 0 && self.control_length == 0
    }

    /// Returns the destination of a message to send, if it has one.
    pub(crate) fn destination(&self, memory: &Memory) -> Result<Option<Vec<u8>>, Errno> {
        if self.name_address == 0 {
            return Ok(None);
        }
        read_name(memory, self.name_address, self.name_length).map(Some)
    }

    /// Splits `count` bytes of the message from `offset` on among its buffers. For each buffer, calls `copy` with an
    /// address in the tracee and the part of `0..count` that belongs there, which may be empty.
    fn for_each_piece(
        &self,
        offset: usize,
        count: usize,
        mut copy: impl FnMut(u64, Range<usize>) -> io::Result<()>,
    ) -> Result<(), Errno> {
        let mut left_to_skip = offset;
        let mut copied = 0;
        for &(address, length) in &self.buffers {
            let skipped = left_to_skip.min(length);
            left_to_skip -= skipped;

            let piece_length = (length - skipped).min(count - copied);
            copy(address.wrapping_add(skipped as u64), copied..copied + piece_length).map_err(fault)?;
            copied += piece_length;
        }
        Ok(())
    }

    /// Reads up to `limit` bytes of the message from `offset` on.
    pub(crate) fn gather(&self, memory: &Memory, offset: usize, limit: usize) -> Result<Vec<u8>, Errno> {
        let mut bytes = vec![0; limit.min(self.length() - offset)];
        self.for_each_piece(offset, bytes.len(), |address, range| memory.read_into(address, &mut bytes[range]))?;
        Ok(bytes)
    }

    /// Writes as many of `bytes` as fit to the message's buffers from `offset` on.
    pub(crate) fn scatter(&self, memory: &Memory, offset: usize, bytes: &[u8]) -> Result<(), Errno> {
        self.for_each_piece(offset, bytes.len(), |address, range| memory.write(address, &bytes[range]))
    }

    /// Writes a received datagram and its metadata, and returns the number of bytes of `payload` that fit.
    pub(crate) fn write_datagram(
        &self,
        memory: &Memory,
        payload: &[u8],
        name: &[u8],
        controls: &[Control],
        flags: i32,
    ) -> Result<usize, Errno> {
        self.scatter(memory, 0, payload)?;
        let copied = payload.len().min(self.length());
        let flags = if copied < payload.len() { flags | libc::MSG_TRUNC } else { flags };
        self.write_metadata(memory, name, controls, flags)?;
        Ok(copied)
    }

    /// Reports that a received message has no sender, control messages or flags.
    pub(crate) fn write_empty_metadata(&self, memory: &Memory) -> Result<(), Errno> {
        self.write_metadata(memory, &[], &[], 0)
    }

    /// Writes the sender's name, the control messages and the flags of a received message.
    fn write_metadata(&self, memory: &Memory, name: &[u8], controls: &[Control], flags: i32) -> Result<(), Errno> {
        if self.name_address != 0 {
            write_name(memory, name, self.name_address, self.name_length_address)?;
        }
        let Some(header) = self.header else { return Ok(()) };

        let capacity = if self.control_address == 0 { 0 } else { self.control_length };
        let EncodedControls { bytes, is_truncated } = encode_controls(controls, capacity);
        let flags = if is_truncated { flags | libc::MSG_CTRUNC } else { flags };
        memory.write(self.control_address, &bytes).map_err(fault)?;
        memory.write(header + MSGHDR_CONTROLLEN, &bytes.len().to_ne_bytes()).map_err(fault)?;
        memory.write(header + MSGHDR_FLAGS, &flags.to_ne_bytes()).map_err(fault)
    }

    /// Writes the number of bytes transferred to the `mmsghdr` that holds the message.
    pub(crate) fn write_count(&self, memory: &Memory, count: usize) -> Result<(), Errno> {
        // `msg_len` follows the `msghdr`.
        let address = self.header.expect("each message of a batch has a header") + MSGHDR_SIZE as u64;
        memory.write(address, &(count as u32).to_ne_bytes()).map_err(fault)
    }
}

/// Reads an array of `iovec`.
fn read_vector(memory: &Memory, address: u64, count: u64) -> Result<Vec<(u64, usize)>, Errno> {
    if count > MAX_VECTOR {
        return Err(Errno::INVAL);
    }
    // Each entry has two words: the start of a buffer, and its length, which must not be negative.
    let mut entries = vec![[[0; WORD_BYTES]; 2]; count as usize];
    memory.read_into(address, entries.as_flattened_mut().as_flattened_mut()).map_err(fault)?;

    let mut buffers = Vec::with_capacity(entries.len());
    for [start, length] in entries {
        let length = usize::try_from(i64::from_ne_bytes(length)).map_err(|_| Errno::INVAL)?;
        buffers.push((u64::from_ne_bytes(start), length));
    }
    Ok(buffers)
}

/// Returns the `MSG_*` flags of a call that sends or receives.
pub(crate) const fn message_flags(call: &Call) -> i32 {
    match (call.number, call.arguments) {
        (libc::SYS_recvmsg | libc::SYS_sendmsg, [_, _, flags, ..])
        | (libc::SYS_recvfrom | libc::SYS_sendto | libc::SYS_recvmmsg | libc::SYS_sendmmsg, [_, _, _, flags, ..]) => {
            flags as i32
        }
        _ => 0,
    }
}

/// Reads the message of a call that sends or receives only one.
fn read_single_message(call: &Call, memory: &Memory, sends: bool) -> Result<Message, Errno> {
    match (call.number, call.arguments) {
        (libc::SYS_read | libc::SYS_write, [_, buffer, length, ..]) => Ok(Message::with_buffer(buffer, length)),
        // The last argument of `sendto` is the length of the name, and that of `recvfrom` points to the length.
        (libc::SYS_sendto, [_, buffer, length, _, name_address, name_length]) => {
            Ok(Message { name_address, name_length, ..Message::with_buffer(buffer, length) })
        }
        (libc::SYS_recvfrom, [_, buffer, length, _, name_address, name_length_address]) => {
            Ok(Message { name_address, name_length_address, ..Message::with_buffer(buffer, length) })
        }
        (libc::SYS_readv | libc::SYS_writev, [_, vector, count, ..]) => {
            Ok(Message { buffers: read_vector(memory, vector, count)?, ..Message::default() })
        }
        (libc::SYS_recvmsg | libc::SYS_sendmsg, [_, header, ..]) => Message::read(memory, header, sends),
        (number, _) => unreachable!("system call {number} does not transfer a single message"),
    }
}

/// Reads the messages of `sendmmsg` or `recvmmsg`, and ignores those beyond `MAX_VECTOR`.
fn read_batch(call: &Call, memory: &Memory, sends: bool) -> Result<Vec<Message>, Errno> {
    let [_, headers, count, ..] = call.arguments;
    let count = u64::from(count as u32).min(MAX_VECTOR);
    (0..count).map(|index| Message::read(memory, headers.wrapping_add(index * MMSGHDR_SIZE), sends)).collect()
}

/// The contents of a buffer for control messages.
struct EncodedControls {
    bytes: Vec<u8>,
    is_truncated: bool,
}

/// Encodes control messages in at most `capacity` bytes. Each has a `struct cmsghdr`, and is padded to whole words. A
/// message that does not fit is cut, or left out if not even its header fits.
fn encode_controls(controls: &[Control], capacity: usize) -> EncodedControls {
    let mut bytes = Vec::new();
    let mut is_truncated = false;
    for (level, kind, data) in controls {
        let room = capacity - bytes.len();
        if room < CMSGHDR_SIZE {
            return EncodedControls { bytes, is_truncated: true };
        }
        let data_length = data.len().min(room - CMSGHDR_SIZE);
        is_truncated |= data_length < data.len();

        bytes.extend((CMSGHDR_SIZE + data_length).to_ne_bytes());
        bytes.extend(level.to_ne_bytes());
        bytes.extend(kind.to_ne_bytes());
        bytes.extend(&data[..data_length]);
        let padded_length = bytes.len().next_multiple_of(WORD_BYTES);
        bytes.resize(padded_length.min(capacity), 0);
    }
    EncodedControls { bytes, is_truncated }
}

/// The file to which an [`Operation`] applies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Channel {
    /// The simulated socket with this cookie.
    Simulated(Cookie),
    Pipe,
    UnixSocket,
}

/// A send or a receive that the tracer carries out, and its progress.
#[derive(Debug)]
pub(crate) struct Operation {
    /// A duplicate of the file descriptor, which keeps the file open as a call in the kernel would.
    pub(crate) file: OwnedFd,
    pub(crate) channel: Channel,
    pub(crate) sends: bool,
    /// The `MSG_*` flags. `MSG_DONTWAIT` is also set if the file is nonblocking.
    pub(crate) flags: i32,
    pub(crate) messages: Vec<Message>,
    /// Whether the call returns a number of messages instead of a number of bytes.
    pub(crate) is_batch: bool,
    /// The local time after which `recvmmsg` waits for no further message.
    pub(crate) batch_deadline: Option<Time>,
    /// The number of messages that are complete.
    pub(crate) messages_done: usize,
    /// The number of bytes transferred of the current message.
    pub(crate) bytes_done: usize,
}

impl Operation {
    /// Reads the arguments of a call that sends or receives.
    pub(crate) fn read(call: &Call, memory: &Memory, file: OwnedFd, channel: Channel) -> Result<Self, Errno> {
        let sends = matches!(
            call.number,
            libc::SYS_write | libc::SYS_writev | libc::SYS_sendto | libc::SYS_sendmsg | libc::SYS_sendmmsg
        );
        let is_batch = matches!(call.number, libc::SYS_recvmmsg | libc::SYS_sendmmsg);
        let messages =
            if is_batch { read_batch(call, memory, sends)? } else { vec![read_single_message(call, memory, sends)?] };

        let mut flags = message_flags(call);
        if rustix::fs::fcntl_getfl(&file)?.contains(rustix::fs::OFlags::NONBLOCK) {
            flags |= libc::MSG_DONTWAIT;
        }
        Ok(Self {
            file,
            channel,
            sends,
            flags,
            messages,
            is_batch,
            batch_deadline: None,
            messages_done: 0,
            bytes_done: 0,
        })
    }

    pub(crate) const fn has(&self, flag: i32) -> bool {
        self.flags & flag != 0
    }

    /// Returns the message in progress.
    pub(crate) fn message(&self) -> &Message {
        &self.messages[self.messages_done]
    }

    /// Returns the number of bytes transferred so far. For a batch, returns the number of whole or partial messages.
    pub(crate) fn transferred(&self) -> i64 {
        let partial_messages = usize::from(self.bytes_done > 0);
        let count = if self.is_batch { self.messages_done + partial_messages } else { self.bytes_done };
        count.cast_signed() as i64
    }

    /// Returns the call's result if it ends now because of `error`. A call that has transferred something succeeds.
    pub(crate) fn result(&self, error: Errno) -> i64 {
        match self.transferred() {
            0 => -i64::from(error.raw_os_error()),
            count => count,
        }
    }
}
