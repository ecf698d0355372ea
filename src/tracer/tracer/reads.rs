//! Calls that read: from pipes and sockets, when there is something; from timers and random devices, what the tracer
//! makes of them.

use std::io;
use std::os::fd::OwnedFd;

use rand::Rng as _;
use rustix::event::PollFlags;
use rustix::fs::{FileType, OFlags, major, minor};
use rustix::net::sockopt::{Timeout, socket_timeout};

use super::Tracer;
use super::decide::FREE_POLLS;
use super::process::{Decision, OnTimeout, Parked, State, Thread, ThreadId, Waiting};
use super::registers::Call;

/// The flag of a socket call that does not block.
const DONT_WAIT: u64 = libc::MSG_DONTWAIT as u64;
/// The maximum of buffers that one call fills (`UIO_MAXIOV`), and of random bytes that it gets.
const MAX_BUFFERS: u64 = 1024;
const MAX_RANDOM: u64 = 1 << 20;

/// Whether a call is `read` or `readv`, which also read timers.
fn is_read(call: &Call) -> bool {
    matches!(call.number, libc::SYS_read | libc::SYS_readv)
}

impl Tracer {
    /// `read` and its relatives.
    pub(super) fn read_call(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let Thread { process, node, .. } = self.threads[thread];
        let number = call.arguments[0] as i32;
        let Some(descriptor) = self.processes[process].descriptor(number)? else { return Ok(Decision::Pass) };
        if is_read(call) {
            if is_random_device(&descriptor) {
                return self.read_random(thread, call);
            }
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
        if self.is_ready(thread, &wanted)? {
            self.reset_backoff(thread);
            return Ok(Decision::Pass);
        }
        let flags = match call.number {
            libc::SYS_recvfrom => call.arguments[3],
            libc::SYS_recvmsg => call.arguments[2],
            _ => 0,
        };
        let status = rustix::fs::fcntl_getfl(&wanted[0].0).unwrap_or(OFlags::empty());
        if status.contains(OFlags::NONBLOCK) || flags & DONT_WAIT != 0 {
            return Ok(self.back_off(thread, FREE_POLLS, Decision::Pass));
        }
        if status & OFlags::ACCMODE == OFlags::WRONLY {
            // The kernel knows what is wrong.
            return Ok(Decision::Pass);
        }
        self.reset_backoff(thread);
        let timeout = socket_timeout(&wanted[0].0, Timeout::Recv).ok().flatten();
        let due = timeout.map(|timeout| self.node_time(node) + timeout);
        let on_timeout = OnTimeout::Return(-i64::from(libc::EAGAIN));
        Ok(Decision::Park(Waiting::Descriptors(wanted), due, on_timeout, None))
    }

    /// `pread64` and its relatives, which never wait.
    pub(super) fn read_at_call(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let descriptor = self.processes[self.threads[thread].process].descriptor(call.arguments[0] as i32)?;
        if descriptor.is_some_and(|descriptor| is_random_device(&descriptor)) {
            return self.read_random(thread, call);
        }
        Ok(Decision::Pass)
    }

    /// The buffers that a call of `read`, `write` or a relative names: their addresses and lengths.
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

    /// A read from `/dev/random` or `/dev/urandom`.
    fn read_random(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        self.reset_backoff(thread);
        let mut sum = 0;
        for (address, length) in self.buffers(thread, call)? {
            sum += self.fill_random(thread, address, length)?;
        }
        Ok(Decision::Return(sum))
    }

    /// Writes random bytes from the seed into the memory of a program; returns how many.
    pub(super) fn fill_random(&mut self, thread: ThreadId, address: u64, length: u64) -> io::Result<i64> {
        let Thread { process, node, .. } = self.threads[thread];
        let length = length.min(MAX_RANDOM);
        let mut bytes = vec![0; usize::try_from(length).unwrap_or_default()];
        self.nodes[node].rng.fill_bytes(&mut bytes);
        self.processes[process].memory.write(address, &bytes)?;
        Ok(length.cast_signed())
    }

    /// Resumes a thread whose descriptor is ready: its call runs, unless it reads a timer.
    pub(super) fn run_readable(&mut self, thread: ThreadId) -> io::Result<()> {
        if let State::Parked(Parked { call, waiting: Waiting::Descriptors(wanted), .. }) = &self.threads[thread].state
            && is_read(call)
            && self.timer_of(&wanted[0].0).is_some()
        {
            return self.run_again(thread);
        }
        self.let_run(thread).map(drop)
    }
}

/// Whether a descriptor is `/dev/random` or `/dev/urandom`.
fn is_random_device(descriptor: &OwnedFd) -> bool {
    let is_one = |file: rustix::fs::Stat| {
        FileType::from_raw_mode(file.st_mode) == FileType::CharacterDevice
            && (major(file.st_rdev) == 1 && matches!(minor(file.st_rdev), 8 | 9))
    };
    rustix::fs::fstat(descriptor).is_ok_and(is_one)
}
