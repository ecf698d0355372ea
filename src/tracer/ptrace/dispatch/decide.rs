//! Dispatches trapped system calls, and rechecks or times out the calls that are blocked.

use std::io;

use rustix::io::Errno;

use super::syscalls::{self, Support};
use crate::kernel::descriptors::WakeReason;
use crate::kernel::polling::FREE_POLLS;
use crate::ptrace::Tracer;
use crate::ptrace::blocking::waits::clear_poll_events;
use crate::ptrace::host::memory::Memory;
use crate::ptrace::host::registers::Call;
use crate::ptrace::records::process::{
    Decision, OnTimeout, Parked, Process, ProcessId, ProcessState, Resume, Thread, ThreadId, ThreadState, Waiting,
};
use gossip_gloomers_runtime::time::Time;

/// The options and ID types of `waitid`.
const WNOHANG: u64 = 1;
const WEXITED: u64 = 4;
const P_PID: u64 = 1;
pub(super) const P_PIDFD: u64 = 3;

/// Returns whether an ended process has been reaped. A zombie still has its folder in `/proc`.
pub(crate) fn is_reaped(pid: libc::pid_t) -> bool {
    matches!(std::fs::exists(format!("/proc/{pid}")), Ok(false))
}

/// Returns whether a call to `wait4` or `waitid` blocks until a child exits.
fn blocks_until_exit(call: &Call) -> bool {
    let [_, _, wait4_options, waitid_options, ..] = call.arguments;
    if call.number == libc::SYS_wait4 {
        wait4_options & WNOHANG == 0
    } else {
        waitid_options & WNOHANG == 0 && waitid_options & WEXITED != 0
    }
}

/// Empties the descriptor sets of `select` at these addresses, which may be null. Each set is `bytes` long.
fn clear_select_sets(memory: &Memory, sets: [u64; 3], bytes: usize) -> io::Result<()> {
    for set in sets.into_iter().filter(|set| *set != 0) {
        memory.write(set, &vec![0; bytes])?;
    }
    Ok(())
}

impl Tracer {
    /// Decides how to handle the system call that a thread is about to enter.
    pub(crate) fn decide(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let Some(row) = syscalls::find(call.number) else { return Ok(self.refuse_missing(thread, call)) };
        for special_case in row.special_cases {
            if let Some(decision) = special_case(self, thread, call)? {
                return Ok(decision);
            }
        }
        match row.support {
            Support::Handled(handler) | Support::Refused(handler) => handler(self, thread, call),
            Support::Files(handler) => self.with_files(thread, |files, caller| handler(files, caller, call)),
            Support::Paths(paths, effect) => self.path_call(thread, call, paths, effect),
            Support::Noted => Ok(Decision::noted(row.remark)),
            Support::Missing => Ok(self.refuse_missing(thread, call)),
            // These calls are trapped only to guard stdout, or by a filter that the program has installed.
            Support::Untrapped | Support::Harmless | Support::NotedIfItBlocks => Ok(Decision::Pass),
            Support::Fails(errno) => Ok(Decision::Return(-i64::from(errno))),
        }
    }

    fn refuse_missing(&mut self, thread: ThreadId, call: &Call) -> Decision {
        let remark = if self.nondeterminism.needs_virtual_time {
            "It failed with ENOSYS, as on an older kernel"
        } else {
            "It failed with ENOSYS, as on an older kernel; if this matters, run it without --virtual-time"
        };
        self.note_unsimulated(thread, call.number, remark);
        Decision::failure(Errno::NOSYS)
    }

    /// Records that a thread has made the system call `number`, which is not simulated.
    pub(super) fn note_unsimulated(&mut self, thread: ThreadId, number: i64, remark: &'static str) {
        self.nondeterminism.record_unsimulated(&self.names[self.threads[thread].node], syscalls::name(number), remark);
    }

    /// Adds `remark` about a call that is not simulated to the run's notes, if the call has succeeded or timed out.
    /// Any other call has had no effect.
    pub(super) fn on_noted_call_end(&mut self, thread: ThreadId, remark: &'static str, result: i64) {
        let errno = result.wrapping_neg() as i32;
        // `semtimedop` reports a timeout as `EAGAIN`.
        let has_timed_out = matches!(errno, libc::EAGAIN | libc::ETIMEDOUT);
        if result >= 0 || has_timed_out {
            self.note_unsimulated(thread, self.threads[thread].last_call, remark);
        }
    }

    /// Calls [`Thread::back_off`] with the current time on the thread's node.
    pub(crate) fn back_off(&mut self, thread: ThreadId, free_polls: u32, decision: Decision) -> Decision {
        let node_time = self.node_time(self.threads[thread].node);
        self.threads[thread].back_off(node_time, free_polls, decision)
    }

    /// Reads a relative `timespec` from the tracee, and returns the local time at which it ends. Returns `None` for a
    /// null pointer.
    pub(crate) fn read_relative_time(&self, thread: ThreadId, address: u64) -> io::Result<Option<Time>> {
        let Thread { process, node, .. } = self.threads[thread];
        Ok(self.processes[process].memory.read_duration(address)?.map(|duration| self.node_time(node) + duration))
    }

    /// Handles `wait4` and `waitid`.
    pub(super) fn wait_call(&mut self, thread: ThreadId, call: &Call) -> Decision {
        let process = self.threads[thread].process;
        let Ok(wanted) = self.awaited_pid(thread, call) else { return Decision::failure(Errno::CHILD) };
        match self.poll_children(process, wanted) {
            // Only the exit of a child wakes a parked call, so any other wait is treated as a poll.
            Children::Alive if !blocks_until_exit(call) => self.back_off(thread, FREE_POLLS, Decision::Pass),
            Children::Alive => {
                self.threads[thread].reset_backoff();
                Decision::Park { waiting: Waiting::Child(wanted), due: None, on_timeout: OnTimeout::Run, mask: None }
            }
            Children::Ended | Children::None => Decision::Pass,
        }
    }

    /// Returns the real PID of the child that a call waits for, or `None` if it waits for any child.
    fn awaited_pid(&self, thread: ThreadId, call: &Call) -> Result<Option<i32>, NoSuchChild> {
        let node = self.threads[thread].node;
        let child = match (call.number, call.arguments) {
            (libc::SYS_wait4, [pid, ..]) if pid as i32 > 0 => self.process_by_virtual_pid(node, pid as i32),
            (libc::SYS_waitid, [P_PID, pid, ..]) => self.process_by_virtual_pid(node, pid as i32),
            (libc::SYS_waitid, [P_PIDFD, fd, ..]) => self.process_of_descriptor(thread, fd as i32),
            // The call waits for any child, or for any child in a process group.
            _ => return Ok(None),
        };
        let child = child.ok_or(NoSuchChild)?;
        Ok(Some(self.processes[child].pid))
    }

    /// Returns the combined state of a process's children, or only of the child with the real PID `wanted`.
    /// Forgets the children that the kernel has already reaped.
    fn poll_children(&mut self, process: ProcessId, wanted: Option<i32>) -> Children {
        let node = self.processes[process].node;
        let mut found = Children::None;
        for child in self.nodes[node].processes.clone() {
            let Process { pid, parent, state, .. } = self.processes[child];
            let is_awaited = parent == Some(process) && wanted.is_none_or(|wanted| pid == wanted);
            if !is_awaited {
                continue;
            }
            match state {
                // If the parent ignores `SIGCHLD`, the kernel reaps the child immediately.
                ProcessState::Zombie(status) if is_reaped(pid) => {
                    self.forget_process(child, status);
                }
                ProcessState::Zombie(_) => return Children::Ended,
                ProcessState::Alive => found = Children::Alive,
                ProcessState::Reaped(_) => {}
            }
        }
        found
    }

    /// Rechecks the blocked threads of every node with new activity, and returns whether any became ready.
    pub(crate) fn recheck(&mut self) -> io::Result<bool> {
        let mut has_woken = false;
        for node in 0..self.nodes.len() {
            if !self.nodes[node].paused && self.nodes[node].wake_reason != WakeReason::Nothing {
                has_woken |= self.recheck_node(node)?;
            }
        }
        Ok(has_woken)
    }

    /// Consumes a node's record of new activity, and rechecks its blocked threads. Returns whether any became ready.
    fn recheck_node(&mut self, node: usize) -> io::Result<bool> {
        let wake_reason = std::mem::take(&mut self.nodes[node].wake_reason);
        let was_signaled = std::mem::take(&mut self.nodes[node].signaled);

        let mut has_woken = false;
        // The kernel signals the owner of a file descriptor without any trapped call.
        if was_signaled || self.nodes[node].owns_descriptors {
            has_woken |= self.deliver_signals(node)?;
        }
        has_woken |= self.recheck_descriptors(node, wake_reason)?;
        has_woken |= self.recheck_waits_for_children(node)?;
        Ok(has_woken)
    }

    /// Wakes a node's threads whose wait for a child is over, and returns whether there were any.
    fn recheck_waits_for_children(&mut self, node: usize) -> io::Result<bool> {
        let mut has_woken = false;
        for thread in self.threads_of(node) {
            let ThreadState::Parked(Parked { waiting: Waiting::Child(wanted), .. }) = self.threads[thread].state else {
                continue;
            };
            let children = self.poll_children(self.threads[thread].process, wanted);
            if children != Children::Alive {
                self.let_run(thread)?;
                has_woken = true;
            }
        }
        Ok(has_woken)
    }

    /// Dispatches a parked thread's system call again, and makes the thread ready. A call that would wait
    /// once more is left to the kernel.
    pub(crate) fn run_again(&mut self, thread: ThreadId) -> io::Result<()> {
        let ThreadState::Parked(Parked { call, .. }) = &self.threads[thread].state else { return Ok(()) };
        let call = *call;
        self.cancel_deadline(thread);
        match self.decide(thread, &call)? {
            Decision::PassUntilExit(at_exit, change) => {
                self.pass_until_exit(thread, &call, at_exit, change)?;
                self.make_ready(thread, Resume::Continue);
            }
            Decision::Return(value) => {
                self.make_ready(thread, Resume::Return(value));
            }
            Decision::Pass | Decision::Yield | Decision::Park { .. } => {
                self.let_run(thread)?;
            }
        }
        Ok(())
    }

    /// Times out the call of a parked thread.
    pub(crate) fn expire(&mut self, thread: ThreadId) -> io::Result<()> {
        let Thread { process, node, .. } = self.threads[thread];
        let ThreadState::Parked(parked) = &self.threads[thread].state else { return Ok(()) };
        let Parked { call, on_timeout, .. } = *parked;
        if let Waiting::Connection(connection) = parked.waiting {
            self.stop_waiting_for(connection);
        }

        // Unless the kernel runs the call, the tracer writes the outputs of a timeout itself.
        let memory = &self.processes[process].memory;
        let resume = match on_timeout {
            OnTimeout::Run => return self.let_run(thread).map(drop),
            OnTimeout::Return(value) => Resume::Return(value),
            OnTimeout::ReturnTime => {
                // The same write has already succeeded at the entry of the call, so its errors are ignored.
                let result = self.write_time(thread, &call).unwrap_or(None);
                Resume::Return(result.unwrap_or(0))
            }
            OnTimeout::NoEvents { entries, count } => {
                clear_poll_events(memory, entries, count)?;
                Resume::Return(0)
            }
            OnTimeout::NoneSelected { sets, bytes } => {
                clear_select_sets(memory, sets, bytes)?;
                self.write_remaining(thread, &call, self.node_time(node))?;
                Resume::Return(0)
            }
        };
        self.make_ready(thread, resume);
        Ok(())
    }
}

/// The error for a wait on a process that does not exist.
struct NoSuchChild;

/// The combined state of a process's children.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Children {
    None,
    Alive,
    /// At least one child has exited and has not been reaped.
    Ended,
}
