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

use crate::kernel::descriptors::{self, Blocking, DescriptorKind, WakeReason};
use crate::network::{RECEIVE_TIMEOUT, SocketId};
use crate::ptrace::host::memory::TraceeBuffer;
use crate::ptrace::host::registers::Call;
use crate::ptrace::records::messages::message_flags;
use crate::ptrace::records::process::{Decision, OnTimeout, Parked, Resume, Thread, ThreadId, ThreadState, Waiting};
use crate::ptrace::{Tracer, ignore_no_such_thread};
use gossip_gloomers_runtime::time::{Duration, Time};

/// The end of a read or an `accept` whose timeout has expired.
const FAIL_WITH_EAGAIN: OnTimeout = OnTimeout::Return(-(libc::EAGAIN as i64));
/// The maximum number of random bytes written to one buffer.
const MAX_RANDOM: u64 = 1 << 20;
/// The size of the number of expirations that a read from a timerfd returns.
const EXPIRATIONS_BYTES: u64 = 8;
/// The device numbers of `/dev/random` and `/dev/urandom`.
const RANDOM_MAJOR: u32 = 1;
const RANDOM_MINORS: [u32; 2] = [8, 9];

/// Returns whether a call is `read` or `readv`, the calls that can read a timerfd.
fn is_read(call: &Call) -> bool {
    matches!(call.number, libc::SYS_read | libc::SYS_readv)
}

impl Tracer {
    /// Handles `read`, `recvfrom`, `accept` and related calls.
    pub(crate) fn read_call(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let Thread { process, node, .. } = self.threads[thread];
        let fd = call.arguments[0] as i32;
        let Some(descriptor) = self.processes[process].shared_descriptor(fd)? else { return Ok(Decision::Pass) };
        let is_stdin = self.processes[process].is_stdin(fd);
        let kind = if is_stdin { DescriptorKind::Input } else { self.kind_of(node, &descriptor) };

        let simulated_socket =
            if kind == DescriptorKind::Socket { self.record_socket_location(thread, call, &descriptor) } else { None };
        let Some(id) = simulated_socket else { return self.read_descriptor(thread, call, descriptor, kind) };

        let socket = Rc::into_inner(descriptor).expect("only stdin is shared");
        match call.number {
            libc::SYS_accept | libc::SYS_accept4 => self.accept_call(thread, socket, id),
            _ => self.socket_operation(thread, call, socket, id),
        }
    }

    /// Handles a read from anything but a simulated socket. Random devices and expired timerfds are emulated.
    fn read_descriptor(
        &mut self,
        thread: ThreadId,
        call: &Call,
        descriptor: Rc<OwnedFd>,
        kind: DescriptorKind,
    ) -> io::Result<Decision> {
        let [_, _, length, ..] = call.arguments;
        // A read of no bytes never blocks.
        if call.number == libc::SYS_read && length == 0 {
            return Ok(Decision::Pass);
        }
        if is_read(call) && kind == DescriptorKind::Random {
            return self.read_random(thread, call);
        }
        if is_read(call) && kind == DescriptorKind::Other {
            let emulated = self.read_expired_timerfd(thread, call, &descriptor)?;
            if let Some(decision) = emulated {
                return Ok(decision);
            }
        }
        self.read_when_ready(thread, call, descriptor, kind)
    }

    /// Emulates a read from a timerfd that has expired. Returns `None` for any other file descriptor, and if the call's
    /// first buffer is too small.
    fn read_expired_timerfd(
        &mut self,
        thread: ThreadId,
        call: &Call,
        descriptor: &OwnedFd,
    ) -> io::Result<Option<Decision>> {
        if self.timer_of(descriptor).is_none() {
            return Ok(None);
        }
        let buffers = call.buffers(&self.processes[self.threads[thread].process].memory)?;
        let Some(&TraceeBuffer { address, length }) = buffers.first() else { return Ok(None) };
        if length < EXPIRATIONS_BYTES {
            return Ok(None);
        }

        // Reading the timer resets its count, so the buffer is checked first.
        let expirations = self.read_timer(thread, descriptor).unwrap_or(0);
        if expirations == 0 {
            return Ok(None);
        }
        self.threads[thread].reset_backoff();
        self.processes[self.threads[thread].process].memory.write(address, &expirations.to_ne_bytes())?;
        Ok(Some(Decision::Return(EXPIRATIONS_BYTES.cast_signed())))
    }

    /// Leaves a read to the kernel, but parks the thread for as long as the read would block there.
    fn read_when_ready(
        &mut self,
        thread: ThreadId,
        call: &Call,
        descriptor: Rc<OwnedFd>,
        kind: DescriptorKind,
    ) -> io::Result<Decision> {
        // The poll must see the data that the node has just sent to itself.
        self.exchange_at_once()?;
        let now = self.node_time(self.threads[thread].node);
        let wanted = (descriptor, PollFlags::IN);
        // A regular file never blocks, so it needs no poll.
        let is_ready = kind == DescriptorKind::File || self.is_ready(thread, std::slice::from_ref(&wanted))?;
        let (descriptor, _) = &wanted;
        let blocking = if is_ready { Blocking::Never } else { blocking(call, descriptor, kind, now) };

        // A real socket bypasses the simulated network, so its data gets the packet delay here.
        let may_receive = is_ready || blocking != Blocking::Never;
        if kind == DescriptorKind::Socket && may_receive {
            self.sample_receive_delay(thread);
        }

        let outcome = descriptors::call(is_ready, blocking, now);
        Ok(self.decide_wait(thread, outcome, Waiting::Descriptors(vec![wanted], kind), FAIL_WITH_EAGAIN, None))
    }

    /// Handles `accept` on a simulated socket. The kernel runs the call once a connection is waiting.
    fn accept_call(&mut self, thread: ThreadId, socket: OwnedFd, id: SocketId) -> io::Result<Decision> {
        self.exchange_at_once()?;
        let listener = self.network.socket(id);
        if !listener.is_listening() {
            return Ok(Decision::failure(if listener.is_datagram { Errno::OPNOTSUPP } else { Errno::INVAL }));
        }

        let is_nonblocking = rustix::fs::fcntl_getfl(&socket)?.contains(OFlags::NONBLOCK);
        let timeout = listener.options.timeout(RECEIVE_TIMEOUT);
        // The timeout is only simulated, so the kernel would block instead of failing at once.
        if !is_nonblocking && timeout == Some(Duration::ZERO) && !listener.can_accept() {
            return Ok(Decision::failure(Errno::AGAIN));
        }

        let now = self.node_time(self.threads[thread].node);
        let blocking = match timeout {
            _ if is_nonblocking => Blocking::Never,
            Some(timeout) => Blocking::Until(now + timeout),
            None => Blocking::Forever,
        };
        let outcome = descriptors::call(listener.can_accept(), blocking, now);
        let waiting = Waiting::Descriptors(vec![(socket.into(), PollFlags::IN)], DescriptorKind::Socket);
        Ok(self.decide_wait(thread, outcome, waiting, FAIL_WITH_EAGAIN, None))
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
    pub(crate) fn kind_of(&self, node: usize, descriptor: &OwnedFd) -> DescriptorKind {
        let Ok(file) = rustix::fs::fstat(descriptor) else { return DescriptorKind::Other };
        let is_random = major(file.st_rdev) == RANDOM_MAJOR && RANDOM_MINORS.contains(&minor(file.st_rdev));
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
    pub(crate) fn read_at_call(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let Thread { process, node, .. } = self.threads[thread];
        let descriptor = self.processes[process].descriptor(call.arguments[0] as i32)?;
        if descriptor.is_some_and(|descriptor| self.kind_of(node, &descriptor) == DescriptorKind::Random) {
            return self.read_random(thread, call);
        }
        Ok(Decision::Pass)
    }

    /// Emulates a read from `/dev/random` or `/dev/urandom`.
    fn read_random(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        self.threads[thread].reset_backoff();
        let mut sum = 0;
        for TraceeBuffer { address, length } in call.buffers(&self.processes[self.threads[thread].process].memory)? {
            sum += self.fill_random(thread, address, length)?;
        }
        Ok(Decision::Return(sum))
    }

    /// Fills a tracee's buffer with random bytes derived from the seed, and returns the number of bytes written.
    pub(crate) fn fill_random(&mut self, thread: ThreadId, address: u64, length: u64) -> io::Result<i64> {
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
        if self.waits_in_timerfd_read_or_splice(thread) {
            return self.run_again(thread);
        }

        // Keep the parked call, so that `confirm_wake` can park the thread again if another one takes the event first.
        self.threads[thread].woken = self.make_ready(thread, Resume::Continue);
        self.on_polled(thread);
        Ok(())
    }

    fn waits_in_timerfd_read_or_splice(&self, thread: ThreadId) -> bool {
        let ThreadState::Parked(Parked { call, waiting, .. }) = &self.threads[thread].state else { return false };
        let Waiting::Descriptors(wanted, _) = waiting else { return false };
        let reads_timerfd =
            is_read(call) && wanted.first().is_some_and(|(descriptor, _)| self.timer_of(descriptor).is_some());
        reads_timerfd || call.number == libc::SYS_splice
    }

    /// Checks that the event for which a thread was woken is still there. If so, prepares its call and returns true.
    /// Otherwise parks the thread again, because its call would block in the kernel.
    pub(crate) fn confirm_wake(&mut self, thread: ThreadId) -> io::Result<bool> {
        let Some(parked) = self.threads[thread].woken.take() else { return Ok(true) };
        let is_poll_outdated = self.last_polled != Some(thread);
        if is_poll_outdated
            && let Waiting::Descriptors(wanted, _) = &parked.waiting
            && !self.is_ready(thread, wanted)?
        {
            self.park_after_lost_event(thread, parked);
            return Ok(false);
        }

        let due = parked.due.map(|due| due.node_time);
        self.pass_to_kernel(thread, &parked.call, due).or_else(ignore_no_such_thread)?;
        Ok(true)
    }

    /// Parks a woken thread again, and has its node checked for signals that were sent while it was not parked.
    fn park_after_lost_event(&mut self, thread: ThreadId, parked: Parked) {
        let node = &mut self.nodes[self.threads[thread].node];
        node.signaled = true;
        node.wake_reason.add(WakeReason::Activity);
        self.park(thread, parked);
    }
}

/// Returns how long a read that starts at `now` may block.
fn blocking(call: &Call, descriptor: &OwnedFd, kind: DescriptorKind, now: Time) -> Blocking {
    let status = rustix::fs::fcntl_getfl(descriptor).unwrap_or(OFlags::empty());
    let is_nonblocking = status.contains(OFlags::NONBLOCK) || message_flags(call) & libc::MSG_DONTWAIT != 0;
    // Reading a write-only file descriptor fails immediately.
    let is_write_only = status & OFlags::ACCMODE == OFlags::WRONLY;
    if is_nonblocking || is_write_only {
        return Blocking::Never;
    }

    if kind == DescriptorKind::Socket
        && let Ok(Some(timeout)) = socket_timeout(descriptor, Timeout::Recv)
    {
        return Blocking::Until(now + timeout);
    }
    Blocking::Forever
}
