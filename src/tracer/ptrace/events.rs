//! Handles ptrace stops: system calls, signals, and the creation, `execve` and exit of threads and processes.

use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::fs::MetadataExt as _;

use libc::{c_int, pid_t};

use super::file_calls::{FileCall, FollowUp};
use super::memory::Memory;
use super::points::Points;
use super::process::{
    AtExit, Deadline, Decision, Parked, Process, ProcessId, ProcessState, Resume, Thread, ThreadId, ThreadState,
    Waiting,
};
use super::registers::{CLONE_CHILD_TID, Call, NO_CALL};
use super::system::{self, EXIT_STOP, NO_EVENT, Until, WaitMode, Waited, ptrace_event};
use super::work::Work;
use super::{Tracer, UnreadOutputs, ignore_no_such_thread};
use crate::kernel::descriptors::WakeReason;
use crate::kernel::polling::Polling;
use gossip_gloomers_runtime::time::Time;

/// Flags of `clone`.
const CLONE_PARENT_SETTID: u64 = libc::CLONE_PARENT_SETTID as u64;
const CLONE_CHILD_SETTID: u64 = libc::CLONE_CHILD_SETTID as u64;
const CLONE_THREAD: u64 = libc::CLONE_THREAD as u64;
/// The set-user-ID bit of a file's mode.
const SET_USER_ID: u32 = 0o4000;
/// The start of `e_ident` in a 32-bit ELF file: the magic number and `ELFCLASS32`.
const ELF32_IDENT: [u8; 5] = *b"\x7fELF\x01";

/// The arguments of a call that creates a thread or a process.
#[derive(Default)]
struct CloneArguments {
    flags: u64,
    /// The address for the new TID in the child's memory.
    child_tid: u64,
    /// The address for the new TID in the parent's memory.
    parent_tid: u64,
}

impl CloneArguments {
    /// Offsets in `struct clone_args`.
    const FLAGS_OFFSET: u64 = 0;
    const CHILD_TID_OFFSET: u64 = 16;
    const PARENT_TID_OFFSET: u64 = 24;

    /// Reads the arguments of `clone` or `clone3`. `fork` and `vfork` have none.
    fn read(call: &Call, memory: &Memory) -> io::Result<Self> {
        Ok(match (call.number, call.arguments) {
            (libc::SYS_clone, [flags, _, parent_tid, ..]) => {
                Self { flags, child_tid: call.arguments[CLONE_CHILD_TID], parent_tid }
            }
            (libc::SYS_clone3, [address, ..]) => Self {
                flags: memory.read_u64(address + Self::FLAGS_OFFSET)?,
                child_tid: memory.read_u64(address + Self::CHILD_TID_OFFSET)?,
                parent_tid: memory.read_u64(address + Self::PARENT_TID_OFFSET)?,
            },
            _ => Self::default(),
        })
    }
}

impl Tracer {
    /// Handles a thread's wait status. Returns how to resume the thread, or `None` if it must not be resumed now.
    pub(super) fn on_stop(&mut self, thread: ThreadId, status: c_int) -> io::Result<Option<Resume>> {
        self.mark_unread(thread);
        if !libc::WIFSTOPPED(status) {
            self.on_gone(thread, status)?;
            return Ok(None);
        }
        let handled = match (libc::WSTOPSIG(status), ptrace_event(status)) {
            (libc::SIGTRAP, libc::PTRACE_EVENT_SECCOMP) => self.on_call(thread),
            _ if status == EXIT_STOP => self.on_call_exit(thread),
            (
                libc::SIGTRAP,
                event @ (libc::PTRACE_EVENT_CLONE | libc::PTRACE_EVENT_FORK | libc::PTRACE_EVENT_VFORK),
            ) => self.on_start(thread, event),
            (libc::SIGTRAP, libc::PTRACE_EVENT_EXEC) => self.on_exec(thread),
            (libc::SIGTRAP, libc::PTRACE_EVENT_EXIT) => self.on_exit(thread).map(|()| None),
            (signal, NO_EVENT) => self.on_signal(thread, signal),
            (_, _) => Ok(Some(Resume::Continue)),
        };
        // ptrace requests fail for a thread that was killed while stopped. A later wait reports its exit.
        handled.or_else(|error| ignore_no_such_thread(error).map(|()| Some(Resume::Continue)))
    }

    /// Corrects the result of a call, finishes its work on files, and starts its delay. Returns `None` if the thread
    /// has to wait.
    fn on_call_exit(&mut self, thread: ThreadId) -> io::Result<Option<Resume>> {
        let Some(resume) = self.on_call_end(thread)? else { return Ok(None) };
        let Some(resume) = self.finish_file_call(thread, resume)? else { return Ok(None) };
        Ok(self.hold_for_delay(thread, resume))
    }

    /// Finishes a call that the tracer has answered with `result` while the thread is still at the call's entry.
    /// Returns how to resume the thread, or `None` if it has to wait.
    ///
    /// This is an optimization that avoids a second ptrace stop. Where it does not apply, the thread just continues,
    /// and any remaining work is done at the call's exit.
    fn finish_skipped_call(&mut self, thread: ThreadId, result: i64) -> io::Result<Option<Resume>> {
        let state = &self.threads[thread];
        if !state.has_work_at_exit() {
            return Ok(Some(Resume::Continue));
        }

        // All work except for delays and follow-ups on the disk needs the registers at the call's exit.
        let file_call_needs_registers = match state.file_call {
            None | Some(FileCall { original: None, follow_up: Some(FollowUp::Disk(_)), .. }) => false,
            Some(_) => true,
        };
        if file_call_needs_registers || state.at_exit.is_some() || self.log.is_some() {
            return Ok(Some(Resume::Continue));
        }
        // An avoided stop still counts toward preemption. If it would trigger one, the thread has to really stop.
        let is_stop_saved = self.count_saved_stop(thread);
        if !is_stop_saved {
            return Ok(Some(Resume::Continue));
        }

        let resume = match self.threads[thread].file_call.take().and_then(|call| call.follow_up) {
            Some(FollowUp::Disk(call)) => self.finish_disk_call(thread, call, result, Resume::Continue)?,
            _ => Some(Resume::Continue),
        };
        Ok(resume.and_then(|resume| self.hold_for_delay(thread, resume)))
    }

    /// Handles the entry of a trapped call. Returns `None` if the thread must not be resumed now.
    fn on_call(&mut self, thread: ThreadId) -> io::Result<Option<Resume>> {
        let tid = self.threads[thread].tid;
        let call = Call::read(tid)?;
        self.count_work(self.threads[thread].node, Work::Call(call.number));
        // If the call is replaced by the `mmap` of the counter page, the thread makes it again afterwards.
        if self.map_page(thread, &call)? {
            return Ok(Some(Resume::Continue));
        }

        self.threads[thread].last_call = call.number;
        self.threads[thread].entered = Some(call);
        // The tracer may carry out the call itself, long before the next stop.
        self.mark_unread(thread);
        // A system call shows that the thread is not stuck in the loop of Go's sweeper.
        self.threads[thread].sweeping = Polling::default();

        // Either step may make the thread install the filter for stdout in place of its call.
        if let Some(decision) = self.guard_standard_streams(thread, &call)? {
            return self.apply_entry_decision(thread, &call, decision);
        }
        if let Some(decision) = self.pace_call(thread, &call)? {
            return self.apply_entry_decision(thread, &call, decision);
        }
        match self.decide(thread, &call) {
            Ok(decision) => self.apply_entry_decision(thread, &call, decision),
            // Let the call run, so that the kernel reports the error.
            Err(error) if is_bad_pointer(&error) => Ok(Some(Resume::Continue)),
            Err(error) => Err(error),
        }
    }

    /// Carries out the decision about a call at its entry. Returns `None` if the thread must not be resumed now.
    fn apply_entry_decision(
        &mut self,
        thread: ThreadId,
        call: &Call,
        decision: Decision,
    ) -> io::Result<Option<Resume>> {
        let Thread { tid, node, .. } = self.threads[thread];
        match decision {
            Decision::Pass => {
                self.pass_to_kernel(thread, call, None)?;
                Ok(Some(Resume::Continue))
            }
            Decision::Return(value) => {
                call.skip(tid, value)?;
                self.finish_skipped_call(thread, value)
            }
            Decision::PassUntilExit(at_exit, change) => {
                self.pass_until_exit(thread, call, at_exit, change)?;
                Ok(Some(Resume::Continue))
            }
            Decision::Yield => {
                self.nodes[node].yields += 1;
                self.make_ready(thread, Resume::Return(0));
                Ok(None)
            }
            Decision::Park { waiting, due: requested_end, on_timeout, mask } => {
                if matches!(waiting, Waiting::Time) {
                    // A sleep already includes wake-up latency.
                    self.threads[thread].delay = None;
                }
                let due = requested_end.map(|end| self.deadline_for_parking(thread, call, end));
                if matches!(waiting, Waiting::Descriptors(..)) {
                    self.on_polled(thread);
                }
                self.park(thread, Parked { call: *call, waiting, due, on_timeout, mask });
                Ok(None)
            }
        }
    }

    /// Returns the deadline of a call that asks to wait until `requested_end` on its node's clock.
    fn deadline_for_parking(&mut self, thread: ThreadId, call: &Call, requested_end: Time) -> Deadline {
        let end = self.extend_polling_sleep(thread, call, requested_end);
        self.clocks.due_from(self.threads[thread].node, self.now, end)
    }

    /// Takes a node's next virtual ID. Processes and threads share one sequence.
    fn take_virtual_id(&mut self, node: usize) -> pid_t {
        let id = self.nodes[node].next_pid;
        self.nodes[node].next_pid += 1;
        id
    }

    /// Adds a process whose first thread is stopped.
    pub(super) fn add_process(&mut self, node: usize, pid: pid_t, parent: Option<ProcessId>) -> io::Result<ThreadId> {
        let virtual_pid = self.take_virtual_id(node);
        let mut process = Process::new(node, pid, virtual_pid, self.now)?;
        process.parent = parent;
        if let Some(parent) = parent {
            // The child has a copy of its parent's memory, with all patches, and inherits its seccomp filters.
            let parent = &self.processes[parent];
            process.clock_table = parent.clock_table;
            process.table = parent.table;
            process.points = parent.points.clone();
            process.breakpoints.clone_from(&parent.breakpoints);
            process.sweeper = parent.sweeper;
            process.traps_stdout = parent.traps_stdout;
            process.traps_all_writes = parent.traps_all_writes;
            process.watched.clone_from(&parent.watched);
            process.random_instructions.clone_from(&parent.random_instructions);
        }

        let id = self.processes.len();
        self.processes.push(process);
        self.nodes[node].processes.push(id);
        Ok(self.add_thread(id, pid, virtual_pid))
    }

    fn add_thread(&mut self, process: ProcessId, tid: pid_t, virtual_tid: pid_t) -> ThreadId {
        self.count_work(self.processes[process].node, Work::Spawn);
        let thread = self.threads.len();
        self.threads.push(Thread {
            tid,
            virtual_tid,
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
            last_call: NO_CALL,
        });
        self.processes[process].threads.push(thread);
        self.by_tid.insert(tid, thread);
        self.watch_random_instructions(thread);
        thread
    }

    /// Handles a thread that has created a thread or a process. Returns `None` if `vfork` suspends the creator.
    fn on_start(&mut self, thread: ThreadId, event: c_int) -> io::Result<Option<Resume>> {
        let Thread { tid, process, .. } = self.threads[thread];
        let new_tid = pid_t::try_from(system::event_message(tid)?).expect("the kernel reports the new thread's TID");
        let has_stopped_already = self.early.remove(&new_tid);
        if !has_stopped_already {
            await_first_stop(new_tid)?;
        }

        let arguments = CloneArguments::read(&Call::read(tid)?, &self.processes[process].memory)?;
        let is_vfork = event == libc::PTRACE_EVENT_VFORK;
        if is_vfork {
            // The child shares its parent's memory, and must not inherit the breakpoints there.
            self.take_breakpoints(process);
        }
        let spawned = self.add_clone(process, new_tid, &arguments)?;
        self.show_wake(thread, spawned);
        self.make_ready(spawned, Resume::Continue);
        // The creator's call must return the virtual ID too.
        self.threads[thread].at_exit = Some((AtExit::Started(self.threads[spawned].virtual_tid), None));

        if is_vfork {
            self.suspend_vfork_caller(thread, self.threads[spawned].process)?;
            return Ok(None);
        }
        Ok(Some(Resume::Continue))
    }

    /// Adds a thread or a process that `parent` has created. Writes its virtual TID over each real one that the kernel
    /// has stored for the program.
    fn add_clone(&mut self, parent: ProcessId, tid: pid_t, arguments: &CloneArguments) -> io::Result<ThreadId> {
        let node = self.processes[parent].node;
        let spawned = if arguments.flags & CLONE_THREAD == 0 {
            self.add_process(node, tid, Some(parent))?
        } else {
            let virtual_tid = self.take_virtual_id(node);
            self.add_thread(parent, tid, virtual_tid)
        };

        let Thread { virtual_tid, process: child, .. } = self.threads[spawned];
        if arguments.flags & CLONE_PARENT_SETTID != 0 {
            self.processes[parent].memory.write(arguments.parent_tid, &virtual_tid.to_ne_bytes())?;
        }
        if arguments.flags & CLONE_CHILD_SETTID != 0 {
            self.processes[child].memory.write(arguments.child_tid, &virtual_tid.to_ne_bytes())?;
        }
        Ok(spawned)
    }

    /// Lets a thread go on in `vfork`, where the kernel suspends it for as long as `child` shares its memory.
    fn suspend_vfork_caller(&mut self, thread: ThreadId, child: ProcessId) -> io::Result<()> {
        self.processes[child].vfork_caller = Some(thread);
        self.processes[child].points = Points::default();
        self.threads[thread].state = ThreadState::InVfork;
        self.resume(thread, Resume::Continue)
    }

    /// Resumes the thread that created `process` with `vfork`. Call this once parent and child no longer share memory.
    fn resume_vfork_caller(&mut self, process: ProcessId) -> io::Result<()> {
        let Some(vfork_caller) = self.processes[process].vfork_caller.take() else { return Ok(()) };
        if !matches!(self.threads[vfork_caller].state, ThreadState::InVfork) {
            return Ok(());
        }
        loop {
            match system::wait(self.threads[vfork_caller].tid, WaitMode::Block)? {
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

    /// Handles a successful `execve`. The kernel reports it for the thread group's leader, whichever thread called it.
    ///
    /// Returns how to resume the leader, or `None` if another thread made the call.
    fn on_exec(&mut self, leader: ThreadId) -> io::Result<Option<Resume>> {
        let Thread { tid, process, .. } = self.threads[leader];
        let former_tid = pid_t::try_from(system::event_message(tid)?).expect("the kernel reports the former TID");
        let thread = self.take_over_leader_tid(leader, former_tid);

        // Only the calling thread survives.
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

        // `take_over_leader_tid` has made any other caller ready, so it continues in a turn of its own.
        if former_tid == tid { Ok(Some(Resume::Continue)) } else { Ok(None) }
    }

    /// Updates the thread records after `execve`, and returns the thread that made the call as `former_tid`.
    ///
    /// If that thread was not the thread group's leader, the kernel has ended the leader and given its TID to the
    /// caller. This function does the same, and makes the caller ready.
    fn take_over_leader_tid(&mut self, leader: ThreadId, former_tid: pid_t) -> ThreadId {
        let tid = self.threads[leader].tid;
        let caller = self.by_tid.get(&former_tid).copied().unwrap_or(leader);
        // The caller's record replaces the leader's. A caller without a record reuses the leader's instead.
        if caller != leader {
            self.remove_thread(leader);
            self.threads[caller].tid = tid;
            self.threads[caller].state = ThreadState::Running;
        }
        if former_tid != tid {
            self.by_tid.remove(&former_tid);
            self.by_tid.insert(tid, caller);
            self.make_ready(caller, Resume::Continue);
        }
        caller
    }

    /// Sets up a process that has called `execve` and is stopped before its first instruction.
    pub(super) fn on_program(&mut self, process: ProcessId) -> io::Result<()> {
        let Process { pid, node, .. } = self.processes[process];
        self.count_work(node, Work::Exec);
        self.processes[process].memory = Memory::open(pid)?;

        let program = format!("/proc/{pid}/exe");
        let name = &self.names[node];
        if is_32_bit(&program) {
            let path = std::fs::read_link(&program).unwrap_or_default();
            let advice = self.nondeterminism.advice("; run it without --virtual-time");
            return Err(io::Error::other(format!(
                "{name}: {} is a 32-bit program, and virtual time supports only 64-bit system calls{advice}",
                path.display()
            )));
        }
        if switches_user(&program) {
            self.nondeterminism
                .refused(name, "executed a set-user-ID program, which ran without its owner's privileges");
        }

        self.instrument_program(process)?;
        self.find_standard_streams(process);
        self.patch_go_runtime(process);
        self.watch_instructions(process);
        Ok(())
    }

    /// Handles a thread that is about to exit, alone or with its whole process.
    fn on_exit(&mut self, thread: ThreadId) -> io::Result<()> {
        let Thread { tid, process, .. } = self.threads[thread];
        let status = system::event_message(tid)?;
        let exits_alone = libc::WIFEXITED(status as i32) && Call::read(tid)?.number == libc::SYS_exit;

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
            reap(tid)?;
            self.by_tid.remove(&tid);
        }
        self.processes[process].threads.retain(|other| *other != thread);
        self.remove_thread(thread);
        // The kernel has cleared the thread's TID futex, but cannot wake the waiters that the tracer has parked.
        self.wake_after_exit(process);
        Ok(())
    }

    /// Waits for all threads of an exiting process to terminate, removes them, and records the end of the process.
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
        // The thread group's leader comes last, because it cannot be reaped before the other threads.
        let status = reap(pid)?;
        self.by_tid.remove(&pid);
        self.on_end(process, status)
    }

    fn remove_thread(&mut self, thread: ThreadId) {
        self.log_return(thread, None);
        self.stop_waiting(thread);
        // A parked call holds duplicates of the file descriptors that it waits for.
        self.threads[thread].woken = None;
        self.threads[thread].interrupted = None;
        self.threads[thread].state = ThreadState::Gone;
    }

    /// Handles a thread that terminated without a `PTRACE_EVENT_EXIT` stop.
    fn on_gone(&mut self, thread: ThreadId, status: c_int) -> io::Result<()> {
        let Thread { tid, process, .. } = self.threads[thread];
        if tid != self.processes[process].pid {
            self.by_tid.remove(&tid);
            self.processes[process].threads.retain(|other| *other != thread);
            self.remove_thread(thread);
            // A fatal signal ends all threads of the process.
            if libc::WIFSIGNALED(status) {
                return self.reap_process(process);
            }
            self.wake_after_exit(process);
            return Ok(());
        }

        // The kernel reports the thread group's leader last, so the whole process has ended.
        for thread in std::mem::take(&mut self.processes[process].threads) {
            self.remove_thread(thread);
        }
        self.by_tid.remove(&tid);
        self.on_end(process, status)
    }

    /// Records that a process has ended with this wait status.
    fn on_end(&mut self, process: ProcessId, status: c_int) -> io::Result<()> {
        let Process { node, parent, .. } = self.processes[process];
        self.processes[process].end(status);
        self.timers.forget_process(process);

        // The exit may have raised `SIGCHLD` and closed the node's outputs.
        let state = &mut self.nodes[node];
        state.wake_reason.add(WakeReason::Activity);
        state.signaled = true;
        state.unread = UnreadOutputs::BOTH;
        if state.root == Some(process) {
            self.ended.push(node);
        }

        let has_living_parent = parent.is_some_and(|parent| self.processes[parent].state == ProcessState::Alive);
        if !has_living_parent {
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

/// Returns whether an error means that an argument of a call points to invalid memory.
fn is_bad_pointer(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::EIO | libc::EFAULT)) || error.kind() == io::ErrorKind::UnexpectedEof
}

fn is_32_bit(program: &str) -> bool {
    let Ok(mut file) = File::open(program) else { return false };
    let mut ident = [0; ELF32_IDENT.len()];
    file.read_exact(&mut ident).is_ok() && ident == ELF32_IDENT
}

/// Returns whether a program is set-user-ID and belongs to another user.
fn switches_user(program: &str) -> bool {
    let Ok(status) = std::fs::metadata(program) else { return false };
    status.mode() & SET_USER_ID != 0 && status.uid() != rustix::process::geteuid().as_raw()
}

/// Waits until a new tracee has stopped for the first time.
pub(super) fn await_first_stop(tid: pid_t) -> io::Result<()> {
    while system::wait(tid, WaitMode::Block)? == Waited::Nothing {}
    Ok(())
}

/// Waits for an exiting thread to terminate, and returns its wait status.
pub(super) fn reap(tid: pid_t) -> io::Result<c_int> {
    loop {
        match system::wait(tid, WaitMode::Block)? {
            Waited::Nothing => {}
            Waited::NoChild => return Ok(libc::SIGKILL),
            Waited::Changed(_, status) if libc::WIFSTOPPED(status) => {
                system::resume(tid, Until::NextEvent, 0).or_else(ignore_no_such_thread)?;
            }
            Waited::Changed(_, status) => return Ok(status),
        }
    }
}
