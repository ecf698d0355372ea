//! The handlers in the table of system calls that are too short for a module of their own.

#![expect(clippy::unnecessary_wraps, reason = "all handlers in the table of system calls have one type")]

use std::io;

use rustix::io::Errno;

use crate::kernel::polling::FREE_READS;
use crate::ptrace::Tracer;
use crate::ptrace::files::CLONE_REQUESTS;
use crate::ptrace::host::registers::Call;
use crate::ptrace::machine::interfaces::INTERFACE_REQUESTS;
use crate::ptrace::records::process::{Decision, Parked, ThreadId, Waiting};

/// The flags with which `clone` creates a namespace or an untraced process.
pub(super) const UNUSUAL_CLONE_FLAGS: i32 = libc::CLONE_UNTRACED
    | libc::CLONE_NEWNS
    | libc::CLONE_NEWIPC
    | libc::CLONE_NEWPID
    | libc::CLONE_NEWNET
    | libc::CLONE_NEWUSER;

impl Tracer {
    pub(super) fn on_list(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        self.list_call(thread, call)
    }

    pub(super) fn on_uname(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        self.uname_call(thread, call)
    }

    pub(super) fn on_wait(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        Ok(self.wait_call(thread, call))
    }

    pub(super) fn on_ioctl(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let request = call.arguments[1] as u32;
        if INTERFACE_REQUESTS.contains(&request) {
            self.interface_call(thread, call)
        } else if CLONE_REQUESTS.contains(&request) {
            self.with_files(thread, |files, caller| files.resize_call(caller, call))
        } else {
            self.socket_call(thread, call)
        }
    }

    pub(super) fn on_ipc_get(&mut self, thread: ThreadId, _: &Call) -> io::Result<Decision> {
        self.nondeterminism.unsealed.shares_ipc(&self.names[self.threads[thread].node]);
        Ok(Decision::Pass)
    }

    /// Notes a `clone` that creates a namespace or an untraced process.
    pub(super) fn on_clone(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let remark = "The tracer does not support a process that has its own namespaces or asks not to be traced.";
        if call.arguments[0] as i32 & UNUSUAL_CLONE_FLAGS != 0 {
            self.note_unsimulated(thread, call.number, remark);
        }
        Ok(Decision::Pass)
    }

    /// Handles a call that may close a standard stream, for which [`Tracer::guard_standard_streams`] has prepared.
    #[expect(clippy::unused_self, reason = "all handlers in the table of system calls have one type")]
    pub(super) fn on_close(&mut self, _: ThreadId, _: &Call) -> io::Result<Decision> {
        Ok(Decision::Pass)
    }

    pub(super) fn on_yield(&mut self, thread: ThreadId, _: &Call) -> io::Result<Decision> {
        Ok(self.back_off(thread, FREE_READS, Decision::Yield))
    }

    /// Handles `restart_syscall`, which resumes a call that a signal interrupted.
    pub(super) fn on_restart(&mut self, thread: ThreadId, _: &Call) -> io::Result<Decision> {
        let interrupted = self.threads[thread].interrupted.take();
        // The kernel itself restarts a call that the tracer had not parked.
        let Some(Parked { waiting, due, on_timeout, mask, .. }) = interrupted else { return Ok(Decision::Pass) };

        // Like a new futex wait, a restarted one fails if the futex word has changed.
        if let Waiting::Futex(waiter) = &waiting
            && !self.can_restart(waiter, thread)
        {
            return Ok(Decision::failure(Errno::AGAIN));
        }
        Ok(Decision::Park { waiting, due: due.map(|due| due.node_time), on_timeout, mask })
    }

    pub(super) fn on_getrandom(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let [buffer, length, ..] = call.arguments;
        self.fill_random(thread, buffer, length).map(Decision::Return)
    }

    pub(super) fn on_signalfd(&mut self, thread: ThreadId, _: &Call) -> io::Result<Decision> {
        self.nodes[self.threads[thread].node].reads_signals = true;
        Ok(Decision::Pass)
    }

    /// Refuses `io_uring_setup` without a note, because Node.js and others only probe for it.
    pub(super) fn on_io_uring_setup(&mut self, thread: ThreadId, _: &Call) -> io::Result<Decision> {
        self.nodes[self.threads[thread].node].missed = Some("io_uring");
        Ok(Decision::failure(Errno::NOSYS))
    }

    pub(super) fn on_ptrace(&mut self, thread: ThreadId, _: &Call) -> io::Result<Decision> {
        let node = &self.names[self.threads[thread].node];
        self.nondeterminism.record_refusal(node, "tried to use ptrace, which is unavailable in virtual time");
        Ok(Decision::failure(Errno::PERM))
    }

    /// Handles `getcpu`. Every thread appears to run on the first CPU.
    pub(super) fn on_getcpu(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let [cpu_pointer, numa_node_pointer, ..] = call.arguments;
        for address in [cpu_pointer, numa_node_pointer].into_iter().filter(|address| *address != 0) {
            self.processes[self.threads[thread].process].memory.write(address, &0_u32.to_ne_bytes())?;
        }
        Ok(Decision::Return(0))
    }

    /// Handles `sched_getaffinity`. Every thread may run on all simulated CPUs.
    pub(super) fn on_get_affinity(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        const MASK_BYTES: u64 = 8;
        let [_, capacity, buffer, ..] = call.arguments;
        if capacity < MASK_BYTES {
            // The kernel reports the error.
            return Ok(Decision::Pass);
        }
        let one_bit_per_cpu = u64::MAX >> (64 - self.switches.cpus);
        self.processes[self.threads[thread].process].memory.write(buffer, &one_bit_per_cpu.to_ne_bytes())?;
        Ok(Decision::Return(MASK_BYTES.cast_signed()))
    }

    #[expect(clippy::unused_self, reason = "all handlers in the table of system calls have one type")]
    pub(super) fn on_set_affinity(&mut self, _: ThreadId, _: &Call) -> io::Result<Decision> {
        Ok(Decision::Return(0))
    }
}
