//! Handles ptrace stops: system calls, signals, and the creation, `execve` and exit of threads and processes.

use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::fs::MetadataExt as _;

use libc::{c_int, pid_t};

use super::file_calls::{FileCall, FollowUp};
use super::memory::Memory;
use super::points::Points;
use super::process::{
    AtExit, Decision, Parked, Process, ProcessId, ProcessState, Resume, Thread, ThreadId, ThreadState, Waiting,
};
use super::registers::{CLONE_CHILD_TID, Call};
use super::system::{self, EXIT_STOP, Until, Waited};
use super::work::Work;
use super::{Tracer, UnreadOutputs, ignore_no_such_thread};
use crate::kernel::descriptors::WakeReason;
use crate::kernel::polling::Polling;

/// Flags of `clone`.
const CLONE_PARENT_SETTID: u64 = libc::CLONE_PARENT_SETTID as u64;
const CLONE_CHILD_SETTID: u64 = libc::CLONE_CHILD_SETTID as u64;
const CLONE_THREAD: u64 = libc::CLONE_THREAD as u64;
/// The set-user-ID bit of a file's mode.
const SET_USER_ID: u32 = 0o4000;

impl Tracer {
    /// Handles a thread's wait status. Returns how to resume the thread, or `None` if it must not be resumed now.
    pub(super) fn on_stop(&mut self, thread: ThreadId, status: c_int) -> io::Result<Option<Resume>> {
        self.mark_unread(thread);
        if !libc::WIFSTOPPED(status) {
            self.on_gone(thread, status)?;
            return Ok(None);
        }
        let handled = match (libc::WSTOPSIG(status), status >> 16) {
            (libc::SIGTRAP, libc::PTRACE_EVENT_SECCOMP) => self.on_call(thread),
            _ if status == EXIT_STOP => self.on_call_exit(thread),
            (
                libc::SIGTRAP,
                event @ (libc::PTRACE_EVENT_CLONE | libc::PTRACE_EVENT_FORK | libc::PTRACE_EVENT_VFORK),
            ) => self.on_start(thread, event),
            (libc::SIGTRAP, libc::PTRACE_EVENT_EXEC) => self.on_exec(thread),
            (libc::SIGTRAP, libc::PTRACE_EVENT_EXIT) => self.on_exit(thread).map(|()| None),
            (libc::SIGTRAP, libc::PTRACE_EVENT_VFORK_DONE) => Ok(Some(Resume::Continue)),
            (signal, 0) => self.on_signal(thread, signal),
            (_, _) => Ok(Some(Resume::Continue)),
        };
        // ptrace requests fail for a thread that was killed while stopped. A later wait reports its exit.
        handled.or_else(|error| ignore_no_such_thread(error).map(|()| Some(Resume::Continue)))
    }

    fn on_call_exit(&mut self, thread: ThreadId) -> io::Result<Option<Resume>> {
        let Some(resume) = self.on_call_end(thread)? else { return Ok(None) };
        Ok(self.finish_file_call(thread, resume)?.and_then(|resume| self.hold_for_delay(thread, resume)))
    }

    /// Does the work for the exit of a call that the kernel is going to skip, if possible, to save a stop.
    fn finish_skipped_call(&mut self, thread: ThreadId, result: i64) -> io::Result<Option<Resume>> {
        let state = &self.threads[thread];
        let needs_registers = state.at_exit.is_some()
            || self.log.is_some()
            || !matches!(
                state.file_call,
                None | Some(FileCall { original: None, follow_up: Some(FollowUp::Disk(_)), .. })
            );
        if needs_registers || !state.has_work_at_exit() || !self.count_saved_stop(thread) {
            return Ok(Some(Resume::Continue));
        }
        let resume = match self.threads[thread].file_call.take().and_then(|call| call.follow_up) {
            Some(FollowUp::Disk(call)) => self.finish_disk_call(thread, call, result, Resume::Continue)?,
            _ => Some(Resume::Continue),
        };
        Ok(resume.and_then(|resume| self.hold_for_delay(thread, resume)))
    }

    fn on_call(&mut self, thread: ThreadId) -> io::Result<Option<Resume>> {
        let tid = self.threads[thread].tid;
        let call = Call::of(tid)?;
        self.count_work(self.threads[thread].node, Work::Call(call.number));
        if self.map_page(thread, &call)? {
            return Ok(Some(Resume::Continue));
        }
        self.threads[thread].last_call = call.number;
        self.threads[thread].entered = Some(call);
        // The tracer may carry out the call itself, long before the next stop.
        self.mark_unread(thread);
        self.threads[thread].sweeping = Polling::default();
        let preparation = match self.guard_standard_streams(thread, &call)? {
            None => self.pace_call(thread, &call)?,
            guarded => guarded,
        };
        let decision = preparation.map_or_else(|| self.decide(thread, &call), Ok);
        let (waiting, due, on_timeout, mask) = match decision {
            // An argument points to invalid memory. Let the call run so that the kernel reports the error.
            Err(error) if matches!(error.raw_os_error(), Some(libc::EIO | libc::EFAULT)) => {
                return Ok(Some(Resume::Continue));
            }
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(Some(Resume::Continue)),
            Err(error) => return Err(error),
            Ok(Decision::Pass) => {
                self.enter(thread, &call, None)?;
                return Ok(Some(Resume::Continue));
            }
            Ok(Decision::Return(value)) => {
                call.skip(tid, value)?;
                return self.finish_skipped_call(thread, value);
            }
            Ok(Decision::PassUntilExit(at_exit, change)) => {
                self.pass_until_exit(thread, &call, at_exit, change)?;
                return Ok(Some(Resume::Continue));
            }
            Ok(Decision::Yield) => {
                self.nodes[self.threads[thread].node].yields += 1;
                self.make_ready(thread, Resume::Return(0));
                return Ok(None);
            }
            Ok(Decision::Park(waiting, due, on_timeout, mask)) => (waiting, due, on_timeout, mask),
        };
        if matches!(waiting, Waiting::Time) {
            // A sleep already includes wake-up latency.
            self.threads[thread].delay = None;
        }
        let due = due.map(|due| self.extend_polling_sleep(thread, &call, due));
        let due = due.map(|node_time| self.clocks.due_from(self.threads[thread].node, self.now, node_time));
        if matches!(waiting, Waiting::Descriptors(..)) {
            self.on_polled(thread);
        }
        self.park(thread, Parked { call, waiting, due, on_timeout, mask });
        Ok(None)
    }

    /// Adds a process whose first thread is stopped.
    pub(super) fn add_process(&mut self, node: usize, pid: pid_t, parent: Option<ProcessId>) -> io::Result<ThreadId> {
        let state = &mut self.nodes[node];
        let number = state.next_pid;
        state.next_pid += 1;
        let mut process = Process::new(node, pid, number, self.now)?;
        process.parent = parent;
        if let Some(parent) = parent {
            let parent = &self.processes[parent];
            (process.clock_table, process.table) = (parent.clock_table, parent.table);
            (process.points, process.breakpoints) = (parent.points.clone(), parent.breakpoints.clone());
            process.sweeper = parent.sweeper;
            (process.traps_stdout, process.traps_all_writes) = (parent.traps_stdout, parent.traps_all_writes);
            process.watched.clone_from(&parent.watched);
            process.random_instructions.clone_from(&parent.random_instructions);
        }
        let id = self.processes.len();
        self.processes.push(process);
        self.nodes[node].processes.push(id);
        Ok(self.add_thread(id, pid, number))
    }

    fn add_thread(&mut self, process: ProcessId, tid: pid_t, number: pid_t) -> ThreadId {
        self.count_work(self.processes[process].node, Work::Spawn);
        let thread = self.threads.len();
        self.threads.push(Thread {
            tid,
            virtual_tid: number,
            process,
            node: self.processes[process].node,
            state: ThreadState::Running,
            interrupted: None,
            woken: None,
            at_exit: None,
            file_call: None,
            has_stray_stop: false,
            is_loading_time_zone: false,
            entered: None,
            delay: None,
            replaced: None,
            polling: Polling::default(),
            sweeping: Polling::default(),
            last_call: -1,
        });
        self.processes[process].threads.push(thread);
        self.by_tid.insert(tid, thread);
        self.watch_random_instructions(thread);
        thread
    }

    fn on_start(&mut self, thread: ThreadId, event: c_int) -> io::Result<Option<Resume>> {
        let Thread { tid, process, node, .. } = self.threads[thread];
        let new = pid_t::try_from(system::event_message(tid)?).expect("the kernel reports the new thread's TID");
        if !self.early.remove(&new) {
            while system::wait(new, true)? == Waited::Nothing {}
        }
        let call = Call::of(tid)?;
        let memory = &self.processes[process].memory;
        let (flags, for_child, for_parent) = match call.number {
            libc::SYS_clone => (call.arguments[0], call.arguments[CLONE_CHILD_TID], call.arguments[2]),
            libc::SYS_clone3 => {
                let field = |at| memory.read_u64(call.arguments[0] + at);
                (field(0)?, field(16)?, field(24)?)
            }
            _ => (0, 0, 0),
        };
        if event == libc::PTRACE_EVENT_VFORK {
            self.take_breakpoints(process);
        }
        let spawned = if flags & CLONE_THREAD == 0 {
            self.add_process(node, new, Some(process))?
        } else {
            let number = self.nodes[node].next_pid;
            self.nodes[node].next_pid += 1;
            self.add_thread(process, new, number)
        };
        let number = self.threads[spawned].virtual_tid;
        if flags & CLONE_PARENT_SETTID != 0 {
            self.processes[process].memory.write(for_parent, &number.to_ne_bytes())?;
        }
        if flags & CLONE_CHILD_SETTID != 0 {
            let child = self.threads[spawned].process;
            self.processes[child].memory.write(for_child, &number.to_ne_bytes())?;
        }
        self.show_wake(thread, spawned);
        self.make_ready(spawned, Resume::Continue);
        self.threads[thread].at_exit = Some((AtExit::Started(number), None));
        if event == libc::PTRACE_EVENT_VFORK {
            let child = self.threads[spawned].process;
            self.processes[child].vfork_caller = Some(thread);
            self.processes[child].points = Points::default();
            self.threads[thread].state = ThreadState::InVfork;
            self.resume(thread, Resume::Continue)?;
            return Ok(None);
        }
        Ok(Some(Resume::Continue))
    }

    /// Resumes the thread that created `process` with `vfork`. Call this once parent and child no longer share memory.
    fn resume_vfork_caller(&mut self, process: ProcessId) -> io::Result<()> {
        let Some(vfork_caller) = self.processes[process].vfork_caller.take() else { return Ok(()) };
        if !matches!(self.threads[vfork_caller].state, ThreadState::InVfork) {
            return Ok(());
        }
        loop {
            match system::wait(self.threads[vfork_caller].tid, true)? {
                Waited::Nothing => {}
                Waited::NoChild => return Ok(()),
                Waited::Changed(_, status) => {
                    if let Some(resume) = self.on_stop(vfork_caller, status)? {
                        self.make_ready(vfork_caller, resume);
                    }
                    return Ok(());
                }
            }
        }
    }

    fn on_exec(&mut self, thread: ThreadId) -> io::Result<Option<Resume>> {
        let Thread { tid, process, .. } = self.threads[thread];
        let former = pid_t::try_from(system::event_message(tid)?).expect("the kernel reports the former TID");
        // A thread that calls `execve` takes over the TID of the thread group leader.
        let thread = match self.by_tid.get(&former) {
            Some(&former) if former != thread => {
                self.remove_thread(thread);
                self.threads[former].tid = tid;
                self.threads[former].state = ThreadState::Running;
                former
            }
            Some(_) | None => thread,
        };
        if former != tid {
            self.by_tid.remove(&former);
            self.by_tid.insert(tid, thread);
            self.make_ready(thread, Resume::Continue);
        }
        for other in std::mem::take(&mut self.processes[process].threads) {
            if other != thread {
                self.remove_thread(other);
            }
        }
        self.processes[process].threads.push(thread);
        self.threads[thread].virtual_tid = self.processes[process].virtual_pid;
        self.threads[thread].file_call = None;
        self.timers.forget_posix(process);
        self.on_program(process)?;
        self.resume_vfork_caller(process)?;
        // If the TID changed, the tracer is waiting on the wrong thread. The right thread was made ready above instead.
        Ok((former == tid).then_some(Resume::Continue))
    }

    /// Sets up a process that has called `execve` and is stopped before its first instruction.
    pub(super) fn on_program(&mut self, process: ProcessId) -> io::Result<()> {
        let Process { pid, node, .. } = self.processes[process];
        self.count_work(node, Work::Exec);
        self.processes[process].memory = Memory::of(pid)?;
        let mut header = [0; 5];
        let program = format!("/proc/{pid}/exe");
        let is_read = File::open(&program).and_then(|mut file| file.read_exact(&mut header));
        let is_32_bit = is_read.is_ok() && header == *b"\x7fELF\x01";
        let name = &self.names[node];
        if is_32_bit {
            let path = std::fs::read_link(&program).unwrap_or_default();
            let advice = self.nondeterminism.advice("; run it without --virtual-time");
            return Err(io::Error::other(format!(
                "{name}: {} is a 32-bit program, and virtual time supports only 64-bit system calls{advice}",
                path.display()
            )));
        }
        let owner = std::fs::metadata(&program).ok().filter(|file| file.mode() & SET_USER_ID != 0);
        if owner.is_some_and(|file| file.uid() != rustix::process::geteuid().as_raw()) {
            self.nondeterminism
                .refused(name, "executed a set-user-ID program, which ran without its owner's privileges");
        }
        self.replace_clock(process)?;
        self.find_standard_streams(process);
        self.patch_go_runtime(process);
        self.watch_instructions(process);
        Ok(())
    }

    /// Handles a thread that is about to exit, alone or with its whole process.
    fn on_exit(&mut self, thread: ThreadId) -> io::Result<()> {
        let Thread { tid, process, .. } = self.threads[thread];
        let status = system::event_message(tid)?;
        let alone = libc::WIFEXITED(status as i32) && Call::of(tid)?.number == libc::SYS_exit;
        let Process { pid, .. } = self.processes[process];
        if alone {
            self.release_robust_futexes(thread);
        } else {
            self.show(thread, |observer, stop| observer.on_exit(stop));
            self.release_all_robust_futexes(process);
        }
        system::resume(tid, Until::NextEvent, 0).or_else(ignore_no_such_thread)?;
        let others = self.processes[process].threads.iter().any(|other| *other != thread);
        if alone && others {
            // The thread group leader cannot be reaped until all other threads have exited.
            if tid != pid {
                reap(tid)?;
                self.by_tid.remove(&tid);
            }
            self.processes[process].threads.retain(|other| *other != thread);
            self.remove_thread(thread);
            // The kernel has cleared the thread's TID futex, but cannot wake the waiters that the tracer has parked.
            self.wake_after_exit(process);
            return Ok(());
        }
        self.reap_process(process)
    }

    /// Waits for all threads of an exiting process to terminate.
    pub(super) fn reap_process(&mut self, process: ProcessId) -> io::Result<()> {
        let pid = self.processes[process].pid;
        for thread in std::mem::take(&mut self.processes[process].threads) {
            let tid = self.threads[thread].tid;
            if tid != pid {
                reap(tid)?;
                self.by_tid.remove(&tid);
            }
            self.remove_thread(thread);
        }
        let status = reap(pid)?;
        self.by_tid.remove(&pid);
        self.on_end(process, status)
    }

    fn remove_thread(&mut self, thread: ThreadId) {
        self.log_return(thread, None);
        self.stop_waiting(thread);
        // A parked call holds duplicates of the file descriptors that it waits for.
        (self.threads[thread].woken, self.threads[thread].interrupted) = (None, None);
        self.threads[thread].state = ThreadState::Gone;
    }

    /// Handles a thread that terminated without a `PTRACE_EVENT_EXIT` stop.
    fn on_gone(&mut self, thread: ThreadId, status: c_int) -> io::Result<()> {
        let Thread { tid, process, .. } = self.threads[thread];
        if tid != self.processes[process].pid {
            self.by_tid.remove(&tid);
            self.processes[process].threads.retain(|other| *other != thread);
            self.remove_thread(thread);
            if libc::WIFSIGNALED(status) {
                return self.reap_process(process);
            }
            self.wake_after_exit(process);
            return Ok(());
        }
        for thread in std::mem::take(&mut self.processes[process].threads) {
            self.remove_thread(thread);
        }
        self.by_tid.remove(&tid);
        self.on_end(process, status)
    }

    fn on_end(&mut self, process: ProcessId, status: c_int) -> io::Result<()> {
        let Process { node, parent, .. } = self.processes[process];
        self.processes[process].end(status);
        self.timers.forget_process(process);
        let state = &mut self.nodes[node];
        state.wake_reason.add(WakeReason::Activity);
        state.signaled = true;
        state.unread = UnreadOutputs::BOTH;
        if state.root == Some(process) {
            self.ended.push(node);
        }
        let awaited = parent.is_some_and(|parent| self.processes[parent].state == ProcessState::Alive);
        if !awaited {
            self.forget_process(process, status);
        }
        self.resume_vfork_caller(process)
    }

    /// Marks a process as reaped once no parent can wait for it.
    pub(super) fn forget_process(&mut self, process: ProcessId, status: c_int) {
        self.processes[process].state = ProcessState::Reaped(status);
        let node = self.processes[process].node;
        self.nodes[node].processes.retain(|other| *other != process);
    }

    /// Finds a node's process by its real PID.
    pub(super) fn process_by_pid(&self, node: usize, pid: pid_t) -> Option<ProcessId> {
        self.nodes[node].processes.iter().copied().find(|process| self.processes[*process].pid == pid)
    }

    /// Finds a node's process by its virtual PID.
    pub(super) fn process_by_virtual_pid(&self, node: usize, number: pid_t) -> Option<ProcessId> {
        self.nodes[node].processes.iter().copied().find(|process| self.processes[*process].virtual_pid == number)
    }
}

/// Waits for an exiting thread to terminate, and returns its wait status.
pub(super) fn reap(tid: pid_t) -> io::Result<c_int> {
    loop {
        match system::wait(tid, true)? {
            Waited::Nothing => {}
            Waited::NoChild => return Ok(libc::SIGKILL),
            Waited::Changed(_, status) if libc::WIFSTOPPED(status) => {
                system::resume(tid, Until::NextEvent, 0).or_else(ignore_no_such_thread)?;
            }
            Waited::Changed(_, status) => return Ok(status),
        }
    }
}
