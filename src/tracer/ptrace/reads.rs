//! Calls that read: from pipes and sockets, when there is something; from timers and random devices, what the tracer
//! makes of them.

use std::io;
use std::os::fd::OwnedFd;

use rand::Rng as _;
use rustix::event::PollFlags;
use rustix::fs::{FileType, OFlags, major, minor};
use rustix::net::sockopt::{Timeout, socket_timeout};

use super::Tracer;
use super::process::{Decision, OnTimeout, Parked, State, Thread, ThreadId, Waiting};
use super::registers::Call;
use crate::kernel::descriptors::{self, Kind, Patience};
use gossip_gloomers_runtime::time::Time;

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
        let kind = self.kind_of(node, &descriptor);
        if is_read(call) && kind == Kind::Random {
            return self.read_random(thread, call);
        }
        if is_read(call) && kind == Kind::Other {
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
        let is_ready = kind == Kind::File || self.is_ready(thread, &wanted)?;
        let patience = if is_ready { Patience::None } else { patience(call, &wanted[0].0, kind, now) };
        if kind == Kind::Socket && (is_ready || patience != Patience::None) {
            self.draw_receive_delay(thread, &wanted[0].0);
        }
        let (waiting, on_timeout) = (Waiting::Descriptors(wanted, kind), OnTimeout::Return(-i64::from(libc::EAGAIN)));
        Ok(self.carry_out(thread, descriptors::call(is_ready, patience, now), waiting, on_timeout, None))
    }

    /// What a descriptor of a node is open for.
    fn kind_of(&self, node: usize, descriptor: &OwnedFd) -> Kind {
        let Ok(file) = rustix::fs::fstat(descriptor) else { return Kind::Other };
        let is_random = major(file.st_rdev) == 1 && matches!(minor(file.st_rdev), 8 | 9);
        match FileType::from_raw_mode(file.st_mode) {
            // Some kernels call timers and the like regular files, too, but without a size.
            FileType::RegularFile | FileType::Directory if file.st_size > 0 => Kind::File,
            FileType::CharacterDevice if is_random => Kind::Random,
            FileType::Socket => Kind::Socket,
            _ if self.nodes[node].input == Some((file.st_dev, file.st_ino)) => Kind::Input,
            FileType::RegularFile
            | FileType::Directory
            | FileType::CharacterDevice
            | FileType::BlockDevice
            | FileType::Symlink
            | FileType::Fifo
            | FileType::Unknown => Kind::Other,
        }
    }

    /// `pread64` and its relatives, which never wait.
    pub(super) fn read_at_call(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let Thread { process, node, .. } = self.threads[thread];
        let descriptor = self.processes[process].descriptor(call.arguments[0] as i32)?;
        if descriptor.is_some_and(|descriptor| self.kind_of(node, &descriptor) == Kind::Random) {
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
        if let State::Parked(Parked { call, waiting: Waiting::Descriptors(wanted, _), .. }) =
            &self.threads[thread].state
            && is_read(call)
            && self.timer_of(&wanted[0].0).is_some()
        {
            return self.run_again(thread);
        }
        self.let_run(thread).map(drop)
    }
}

/// How long a call waits that reads a descriptor at this time.
fn patience(call: &Call, descriptor: &OwnedFd, kind: Kind, now: Time) -> Patience {
    let flags = match call.number {
        libc::SYS_recvfrom => call.arguments[3],
        libc::SYS_recvmsg => call.arguments[2],
        _ => 0,
    };
    let status = rustix::fs::fcntl_getfl(descriptor).unwrap_or(OFlags::empty());
    // A read of what is only open for writing fails at once.
    if status.contains(OFlags::NONBLOCK) || flags & DONT_WAIT != 0 || status & OFlags::ACCMODE == OFlags::WRONLY {
        return Patience::None;
    }
    let timeout = if kind == Kind::Socket { socket_timeout(descriptor, Timeout::Recv).ok().flatten() } else { None };
    timeout.map_or(Patience::Endless, |timeout| Patience::Until(now + timeout))
}
