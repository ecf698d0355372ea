//! Handles the exit of threads and processes.

use std::io;

use libc::{c_int, pid_t};

use super::await_status;
use crate::kernel::descriptors::WakeReason;
use crate::ptrace::host::registers::Call;
use crate::ptrace::host::system::{self, Until};
use crate::ptrace::records::process::{Process, ProcessId, ProcessState, Thread, ThreadId, ThreadState};
use crate::ptrace::{Tracer, UnreadOutputs, ignore_no_such_thread};

impl Tracer {
    /// Handles a thread that is about to exit, alone or with its whole process.
    pub(super) fn on_exit(&mut self, thread: ThreadId) -> io::Result<()> {
        let Thread { tid, process, .. } = self.threads[thread];
        let exits_alone = exits_alone(tid)?;

        // The robust futexes have to be released before the thread resumes, while its memory still exists.
        if exits_alone {
            self.release_robust_futexes(thread);
        } else {
            self.show(thread, |observer, stop| observer.on_exit(stop));
            self.release_all_robust_futexes(process);
        }
        system::resume(tid, Until::NextEvent, 0).or_else(ignore_no_such_thread)?;

        let has_other_threads = self.processes[process].threads.iter().any(|other| *other != thread);
        if exits_alone && has_other_threads { self.reap_thread(thread) } else { self.reap_process(process) }
    }

    /// Removes a thread that has exited while other threads of its process live on.
    fn reap_thread(&mut self, thread: ThreadId) -> io::Result<()> {
        let Thread { tid, process, .. } = self.threads[thread];
        // The thread group leader cannot be reaped until all other threads have exited.
        if tid != self.processes[process].pid {
            self.reap_tid(tid)?;
        }
        self.processes[process].threads.retain(|other| *other != thread);
        self.remove_thread(thread);
        // The kernel has cleared the thread's TID futex, but cannot wake the waiters that the tracer has parked.
        self.wake_after_exit(process);
        Ok(())
    }

    /// Waits for all threads of an exiting process to terminate, removes them, and records the end of the process.
    /// Every thread must be dying already, because it is resumed without the scheduler.
    pub(crate) fn reap_process(&mut self, process: ProcessId) -> io::Result<()> {
        let pid = self.processes[process].pid;
        for thread in std::mem::take(&mut self.processes[process].threads) {
            let tid = self.threads[thread].tid;
            if tid != pid {
                self.reap_tid(tid)?;
            }
            self.remove_thread(thread);
        }
        // A thread has no record if the process died before the event of its creation was handled.
        for tid in thread_ids(pid) {
            if tid != pid {
                self.reap_tid(tid)?;
            }
        }
        // The thread group's leader comes last, because it cannot be reaped before the other threads.
        let status = self.reap_tid(pid)?;
        self.on_end(process, status)
    }

    /// Waits for an exiting thread to terminate, and forgets its TID. Returns its wait status.
    fn reap_tid(&mut self, tid: pid_t) -> io::Result<c_int> {
        let status = await_termination(tid)?;
        self.by_tid.remove(&tid);
        self.early.remove(&tid);
        Ok(status)
    }

    /// Marks a thread as gone, and ends its call and its wait. The caller updates the process's list of threads.
    pub(super) fn remove_thread(&mut self, thread: ThreadId) {
        self.log_return(thread, None);
        self.stop_waiting(thread);
        // A parked call holds duplicates of the file descriptors that it waits for.
        self.threads[thread].woken = None;
        self.threads[thread].interrupted = None;
        self.threads[thread].state = ThreadState::Gone;
    }

    /// Handles a thread that terminated without a `PTRACE_EVENT_EXIT` stop.
    pub(super) fn on_gone(&mut self, thread: ThreadId, status: c_int) -> io::Result<()> {
        let Thread { tid, process, .. } = self.threads[thread];
        self.by_tid.remove(&tid);
        if tid == self.processes[process].pid {
            return self.on_leader_gone(process, status);
        }

        self.processes[process].threads.retain(|other| *other != thread);
        self.remove_thread(thread);
        // A fatal signal ends all threads of the process.
        if libc::WIFSIGNALED(status) {
            return self.reap_process(process);
        }
        self.wake_after_exit(process);
        Ok(())
    }

    /// Ends a process whose leader has terminated. The kernel reports the leader last, so no thread is left to reap.
    fn on_leader_gone(&mut self, process: ProcessId, status: c_int) -> io::Result<()> {
        for thread in std::mem::take(&mut self.processes[process].threads) {
            self.remove_thread(thread);
        }
        self.on_end(process, status)
    }

    /// Records that a process has ended with this wait status.
    fn on_end(&mut self, process: ProcessId, status: c_int) -> io::Result<()> {
        let Process { node, parent, .. } = self.processes[process];
        self.processes[process].end(status);
        self.timers.forget_process(process);

        // The exit may have raised `SIGCHLD` and closed the node's outputs.
        let node_state = &mut self.nodes[node];
        node_state.wake_reason.add(WakeReason::Activity);
        node_state.signaled = true;
        node_state.unread = UnreadOutputs::BOTH;
        if node_state.root == Some(process) {
            self.ended.push(node);
        }

        let has_living_parent = parent.is_some_and(|parent| self.processes[parent].state == ProcessState::Alive);
        if !has_living_parent {
            self.forget_process(process, status);
        }
        self.resume_vfork_caller(process)
    }

    /// Marks a process as reaped once no parent can wait for it.
    pub(crate) fn forget_process(&mut self, process: ProcessId, status: c_int) {
        self.processes[process].state = ProcessState::Reaped(status);
        let node = self.processes[process].node;
        self.nodes[node].processes.retain(|other| *other != process);
    }
}

/// Returns whether a thread, which is stopped at its exit, ends without taking its process along.
pub(crate) fn exits_alone(tid: pid_t) -> io::Result<bool> {
    let status = system::event_message(tid)?;
    Ok(libc::WIFEXITED(status as i32) && Call::read(tid)?.number == libc::SYS_exit)
}

/// Lists the threads of a process that have not been reaped. A process that is gone has none.
fn thread_ids(pid: pid_t) -> Vec<pid_t> {
    let Ok(entries) = std::fs::read_dir(format!("/proc/{pid}/task")) else { return Vec::new() };
    entries.flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect()
}

/// Resumes an exiting thread until it has terminated, and returns its wait status. A thread that no longer exists
/// counts as killed by `SIGKILL`.
fn await_termination(tid: pid_t) -> io::Result<c_int> {
    loop {
        // Resume the thread before the first wait too. An earlier wait may have consumed its exit stop, which the
        // kernel reports only once.
        system::resume(tid, Until::NextEvent, 0).or_else(ignore_no_such_thread)?;
        let Some(status) = await_status(tid)? else { return Ok(libc::SIGKILL) };
        if !libc::WIFSTOPPED(status) {
            return Ok(status);
        }
    }
}
