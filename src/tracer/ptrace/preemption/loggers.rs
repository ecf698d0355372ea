//! Recognizes the system calls of a logger, and decides whether a delay after one could expose a race.
//!
//! A log line may be the only system call between a racy read and its write, so it must be able to take time. But each
//! delay shifts the rest of the run, and a failure should still occur when it is replayed with more logging. A logger
//! is therefore delayed only if another thread of its node could run meanwhile.

use std::os::fd::{AsRawFd as _, OwnedFd};
use std::path::Path;

use crate::kernel::descriptors::DescriptorKind;
use crate::ptrace::Tracer;
use crate::ptrace::dispatch::filter::WRITES;
use crate::ptrace::host::proc_text::read_proc_text;
use crate::ptrace::host::readiness;
use crate::ptrace::host::registers::Call;
use crate::ptrace::records::process::{NodeOutput, Parked, Thread, ThreadId, ThreadState, Waiting};
use gossip_gloomers_runtime::time::Time;

impl Tracer {
    /// Returns whether a call writes to the node's stderr or loads the time zone, which loggers do for their first
    /// timestamp. Remembers whether the thread has opened a time zone, so that its next reads are recognized too.
    pub(super) fn track_logging(&mut self, thread: ThreadId, call: &Call) -> bool {
        if WRITES.contains(&call.number) {
            let [fd, ..] = call.arguments;
            return self.is_stderr(thread, fd as i32);
        }

        let process = &self.processes[self.threads[thread].process];
        let path = match (call.number, call.arguments) {
            (libc::SYS_openat, [_, path_pointer, ..]) => process.memory.read_path(path_pointer).ok(),
            (libc::SYS_read, [fd, ..]) if self.threads[thread].is_loading_time_zone => process.path_of(fd as i32),
            // Other calls neither start nor end the loading of a time zone.
            _ => return false,
        };
        let loads_time_zone = path.is_some_and(|path| is_time_zone(&path));
        self.threads[thread].is_loading_time_zone = loads_time_zone;
        loads_time_zone
    }

    /// Returns whether one of a thread's file descriptors refers to the pipe that is its node's stderr.
    pub(crate) fn is_stderr(&self, thread: ThreadId, fd: i32) -> bool {
        let Thread { process, node, .. } = self.threads[thread];
        if let Some(output) = self.processes[process].known_output(fd) {
            return output == NodeOutput::Stderr;
        }
        let Ok(Some(file)) = self.processes[process].descriptor(fd) else { return false };
        let Ok(status) = rustix::fs::fstat(file) else { return false };
        self.nodes[node].is_output(NodeOutput::Stderr, &status)
    }

    /// Returns whether another thread of the same node may run if `thread` is held until `end`.
    pub(super) fn may_be_overtaken(&self, thread: ThreadId, end: Time) -> bool {
        let node = self.threads[thread].node;
        let others = || self.threads_of(node).into_iter().filter(|other| *other != thread);
        let may_get_signal = self.nodes[node].signaled || self.nodes[node].owns_descriptors;
        may_get_signal
            || self.timers.next(|owner| owner == node).is_some_and(|due| due <= end)
            || others().any(|other| self.may_run_by(other, end))
            // This check comes last, because it takes many system calls.
            || others().any(|other| self.may_get_event(other))
    }

    /// Returns whether a thread may run by `end` without being woken by a thread, a timer or a signal of its node.
    /// Waits for files other than stdin are left to [`Tracer::may_get_event`].
    fn may_run_by(&self, thread: ThreadId, end: Time) -> bool {
        let ThreadState::Parked(Parked { waiting, due, .. }) = &self.threads[thread].state else { return true };
        if due.is_some_and(|due| due.at <= end) {
            return true;
        }
        match waiting {
            Waiting::Time | Waiting::Futex(_) | Waiting::Child(_) | Waiting::Signals(_) => false,
            Waiting::Operation(_) | Waiting::AioEvents(_) | Waiting::Connection(_) => true,
            Waiting::Descriptors(_, kind) => *kind == DescriptorKind::Input,
        }
    }

    /// Returns whether a thread waits for a file that is ready, or that may get input from outside its node.
    fn may_get_event(&self, thread: ThreadId) -> bool {
        let ThreadState::Parked(Parked { waiting: Waiting::Descriptors(wanted, _), .. }) = &self.threads[thread].state
        else {
            return false;
        };
        wanted.iter().any(|(file, _)| self.receives_input(thread, file)) || readiness::is_ready(wanted).unwrap_or(true)
    }

    /// Returns whether a file is the node's stdin or a socket, or an epoll that may watch one of them.
    fn receives_input(&self, thread: ThreadId, file: &OwnedFd) -> bool {
        let Thread { process, node, .. } = self.threads[thread];
        let is_input =
            |file: &OwnedFd| matches!(self.kind_of(node, file), DescriptorKind::Input | DescriptorKind::Socket);
        if is_input(file) {
            return true;
        }

        // A descriptor that cannot be examined and a nested epoll both count as possible input.
        watched_by(file).into_iter().any(|fd| {
            let Ok(Some(watched)) = self.processes[process].descriptor(fd) else { return true };
            is_input(&watched) || !watched_by(&watched).is_empty()
        })
    }
}

fn is_time_zone(path: &Path) -> bool {
    path == Path::new("/etc/localtime") || path.iter().any(|part| part == "zoneinfo")
}

/// Returns the file descriptors that an epoll watches, or none for another kind of file.
fn watched_by(file: &OwnedFd) -> Vec<i32> {
    let text = read_proc_text(format!("/proc/self/fdinfo/{}", file.as_raw_fd())).unwrap_or_default();
    // Each watched file has a line of the form `tfd: FD events: ...`.
    text.lines()
        .filter_map(|line| line.strip_prefix("tfd:"))
        .filter_map(|fields| fields.split_ascii_whitespace().next())
        .filter_map(|fd| fd.parse().ok())
        .collect()
}
