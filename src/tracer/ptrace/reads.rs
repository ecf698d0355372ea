//! Handles the system calls that read. Reads from pipes and sockets block until data is available, and reads from
//! timerfds and random devices are emulated.

use std::io;
use std::os::fd::OwnedFd;
use std::rc::Rc;

use rand::Rng as _;
use rustix::event::PollFlags;
use rustix::fs::{FileType, OFlags, major, minor};
use rustix::io::Errno;
use rustix::net::sockopt::{Timeout, socket_timeout};

use super::process::{Decision, OnTimeout, Parked, Resume, Thread, ThreadId, ThreadState, Waiting};
use super::registers::Call;
use super::{Tracer, ignore_no_such_thread};
use crate::kernel::descriptors::{self, Blocking, DescriptorKind, WakeReason};
use crate::network::{RECEIVE_TIMEOUT, SocketId};
use gossip_gloomers_runtime::time::{Duration, Time};

/// The flag that makes a single socket call nonblocking.
const DONT_WAIT: u64 = libc::MSG_DONTWAIT as u64;
/// The maximum number of buffers in one vectored call (`UIO_MAXIOV`).
const MAX_BUFFERS: u64 = 1024;
/// The maximum number of random bytes written to one buffer.
const MAX_RANDOM: u64 = 1 << 20;

/// Returns whether a call is `read` or `readv`, the calls that can read a timerfd.
fn is_read(call: &Call) -> bool {
    matches!(call.number, libc::SYS_read | libc::SYS_readv)
}

impl Tracer {
    /// Handles `read`, `recvfrom`, `accept` and related calls.
    pub(super) fn read_call(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let Thread { process, node, .. } = self.threads[thread];
        let fd = call.arguments[0] as i32;
        let Some(descriptor) = self.processes[process].shared_descriptor(fd)? else { return Ok(Decision::Pass) };
        let is_stdin = self.processes[process].is_stdin(fd);
        let kind = if is_stdin { DescriptorKind::Input } else { self.kind_of(node, &descriptor) };
        let socket = if kind == DescriptorKind::Socket { self.locate(thread, call, &descriptor) } else { None };
        if let Some(id) = socket {
            let accepts = matches!(call.number, libc::SYS_accept | libc::SYS_accept4);
            let handle = if accepts { Self::accept_call } else { Self::socket_operation };
            return handle(self, thread, call, Rc::into_inner(descriptor).expect("only stdin is shared"), id);
        }
        if call.number == libc::SYS_read && call.arguments[2] == 0 {
            return Ok(Decision::Pass);
        }
        if is_read(call) && kind == DescriptorKind::Random {
            return self.read_random(thread, call);
        }
        if is_read(call) && kind == DescriptorKind::Other {
            let buffers = if self.timer_of(&descriptor).is_some() { self.buffers(thread, call)? } else { Vec::new() };
            if buffers.first().is_some_and(|(_, length)| *length >= 8)
                && let Some(expired @ 1..) = self.read_timer(thread, &descriptor)
            {
                self.reset_backoff(thread);
                self.processes[process].memory.write(buffers[0].0, &expired.to_ne_bytes())?;
                return Ok(Decision::Return(8));
            }
        }
        let wanted = vec![(descriptor, PollFlags::IN)];
        self.exchange_at_once()?;
        let now = self.node_time(node);
        let is_ready = kind == DescriptorKind::File || self.is_ready(thread, &wanted)?;
        let blocking = if is_ready { Blocking::Never } else { blocking(call, &wanted[0].0, kind, now) };
        if kind == DescriptorKind::Socket && (is_ready || blocking != Blocking::Never) {
            self.sample_receive_delay(thread);
        }
        let (waiting, on_timeout) = (Waiting::Descriptors(wanted, kind), OnTimeout::Return(-i64::from(libc::EAGAIN)));
        Ok(self.decide_wait(thread, descriptors::call(is_ready, blocking, now), waiting, on_timeout, None))
    }

    /// Handles `accept` on a simulated socket. The kernel runs the call once a connection is waiting.
    fn accept_call(&mut self, thread: ThreadId, _: &Call, socket: OwnedFd, id: SocketId) -> io::Result<Decision> {
        self.exchange_at_once()?;
        let (state, now) = (self.network.socket(id), self.node_time(self.threads[thread].node));
        if !state.is_listening() {
            return Ok(Decision::failure(if state.is_datagram { Errno::OPNOTSUPP } else { Errno::INVAL }));
        }
        let blocking = match state.options.timeout(RECEIVE_TIMEOUT) {
            _ if rustix::fs::fcntl_getfl(&socket)?.contains(OFlags::NONBLOCK) => Blocking::Never,
            Some(Duration::ZERO) if !state.can_accept() => return Ok(Decision::failure(Errno::AGAIN)),
            timeout => timeout.map_or(Blocking::Forever, |timeout| Blocking::Until(now + timeout)),
        };
        let outcome = descriptors::call(state.can_accept(), blocking, now);
        let waiting = Waiting::Descriptors(vec![(socket.into(), PollFlags::IN)], DescriptorKind::Socket);
        Ok(self.decide_wait(thread, outcome, waiting, OnTimeout::Return(-i64::from(libc::EAGAIN)), None))
    }

    /// Returns whether a node is blocked on its stdin, and its other threads wait only for each other, with no timeout.
    #[must_use]
    pub fn waits_only_for_input(&self, node: usize) -> bool {
        let mut is_reading = false;
        for thread in self.threads_of(node) {
            let ThreadState::Parked(Parked { waiting, due: None, .. }) = &self.threads[thread].state else {
                return false;
            };
            if matches!(waiting, Waiting::Descriptors(_, DescriptorKind::Input)) {
                is_reading = true;
            } else if !matches!(waiting, Waiting::Futex(_) | Waiting::Child(_)) {
                return false;
            }
        }
        is_reading
    }

    /// Classifies one of a node's file descriptors.
    pub(super) fn kind_of(&self, node: usize, descriptor: &OwnedFd) -> DescriptorKind {
        let Ok(file) = rustix::fs::fstat(descriptor) else { return DescriptorKind::Other };
        let is_random = major(file.st_rdev) == 1 && matches!(minor(file.st_rdev), 8 | 9);
        match FileType::from_raw_mode(file.st_mode) {
            // Some kernels also report timerfds and similar objects as regular files, but with a size of zero.
            FileType::RegularFile | FileType::Directory if file.st_size > 0 => DescriptorKind::File,
            FileType::CharacterDevice if is_random => DescriptorKind::Random,
            FileType::Socket => DescriptorKind::Socket,
            _ if self.nodes[node].input == Some((file.st_dev, file.st_ino)) => DescriptorKind::Input,
            FileType::RegularFile
            | FileType::Directory
            | FileType::CharacterDevice
            | FileType::BlockDevice
            | FileType::Symlink
            | FileType::Fifo
            | FileType::Unknown => DescriptorKind::Other,
        }
    }

    /// Handles `pread64` and related calls, which never block.
    pub(super) fn read_at_call(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let Thread { process, node, .. } = self.threads[thread];
        let descriptor = self.processes[process].descriptor(call.arguments[0] as i32)?;
        if descriptor.is_some_and(|descriptor| self.kind_of(node, &descriptor) == DescriptorKind::Random) {
            return self.read_random(thread, call);
        }
        Ok(Decision::Pass)
    }

    /// Returns the address and length of each buffer passed to `read`, `write` or a related call.
    pub(super) fn buffers(&self, thread: ThreadId, call: &Call) -> io::Result<Vec<(u64, u64)>> {
        let [_, address, length, ..] = call.arguments;
        if matches!(call.number, libc::SYS_read | libc::SYS_pread64 | libc::SYS_write | libc::SYS_pwrite64) {
            return Ok(vec![(address, length)]);
        }
        let memory = &self.processes[self.threads[thread].process].memory;
        let buffer = |index: u64| {
            let at = address + index * 16;
            Ok((memory.read_u64(at)?, memory.read_u64(at + 8)?))
        };
        (0..length.min(MAX_BUFFERS)).map(buffer).collect()
    }

    /// Emulates a read from `/dev/random` or `/dev/urandom`.
    fn read_random(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        self.reset_backoff(thread);
        let mut sum = 0;
        for (address, length) in self.buffers(thread, call)? {
            sum += self.fill_random(thread, address, length)?;
        }
        Ok(Decision::Return(sum))
    }

    /// Fills a tracee's buffer with random bytes derived from the seed, and returns the number of bytes written.
    pub(super) fn fill_random(&mut self, thread: ThreadId, address: u64, length: u64) -> io::Result<i64> {
        let Thread { process, node, .. } = self.threads[thread];
        let length = length.min(MAX_RANDOM);
        let mut bytes = vec![0; length as usize];
        self.nodes[node].rng.fill_bytes(&mut bytes);
        self.processes[process].memory.write(address, &bytes)?;
        Ok(length.cast_signed())
    }

    /// Resumes a thread whose file descriptor is ready. A timerfd read and a `splice` are handled again; any other
    /// call runs in the kernel.
    pub(super) fn run_readable(&mut self, thread: ThreadId) -> io::Result<()> {
        if let ThreadState::Parked(Parked { call, waiting: Waiting::Descriptors(wanted, _), .. }) =
            &self.threads[thread].state
            && (is_read(call) && self.timer_of(&wanted[0].0).is_some() || call.number == libc::SYS_splice)
        {
            return self.run_again(thread);
        }
        self.threads[thread].woken = self.make_ready(thread, Resume::Continue);
        self.on_polled(thread);
        Ok(())
    }

    /// Returns whether a thread that is about to run still can. If another thread has taken the event for which it was
    /// woken, it is parked again, because it would block in the kernel.
    pub(super) fn confirm_wake(&mut self, thread: ThreadId) -> io::Result<bool> {
        let Some(parked) = self.threads[thread].woken.take() else { return Ok(true) };
        if let Waiting::Descriptors(wanted, _) = &parked.waiting
            && self.last_polled != Some(thread)
            && !self.is_ready(thread, wanted)?
        {
            // A signal may have been sent while the thread was not parked.
            let state = &mut self.nodes[self.threads[thread].node];
            state.signaled = true;
            state.wake_reason.add(WakeReason::Activity);
            self.park(thread, parked);
            return Ok(false);
        }
        self.enter(thread, &parked.call, parked.due.map(|due| due.node_time)).or_else(ignore_no_such_thread)?;
        Ok(true)
    }
}

/// Returns how long a read that starts at `now` may block.
fn blocking(call: &Call, descriptor: &OwnedFd, kind: DescriptorKind, now: Time) -> Blocking {
    let flags = match call.number {
        libc::SYS_recvfrom | libc::SYS_recvmmsg => call.arguments[3],
        libc::SYS_recvmsg => call.arguments[2],
        _ => 0,
    };
    let status = rustix::fs::fcntl_getfl(descriptor).unwrap_or(OFlags::empty());
    // Reading a write-only file descriptor fails immediately.
    if status.contains(OFlags::NONBLOCK) || flags & DONT_WAIT != 0 || status & OFlags::ACCMODE == OFlags::WRONLY {
        return Blocking::Never;
    }
    let timeout =
        if kind == DescriptorKind::Socket { socket_timeout(descriptor, Timeout::Recv).ok().flatten() } else { None };
    timeout.map_or(Blocking::Forever, |timeout| Blocking::Until(now + timeout))
}
