//! Lets system calls run in the kernel, and corrects their results: PIDs, remaining timeouts and signal information.

use std::io;

use libc::pid_t;
use rustix::io::Errno;

use super::decide::{P_PIDFD, is_reaped};
use crate::ptrace::Tracer;
use crate::ptrace::host::registers::{ArgumentChange, Call, calls};
use crate::ptrace::host::siginfo::{self, Layout, SIGINFO, SIGNALFD_SIGINFO};
use crate::ptrace::records::process::{
    AtExit, Parked, PidLocation, ProcessId, ProcessState, Resume, Thread, ThreadId, ThreadState, Waiting,
};
use gossip_gloomers_runtime::time::Time;

/// The kernel's internal error code that restarts a call if the signal handler has `SA_RESTART`, and otherwise becomes
/// `EINTR`.
const ERESTARTSYS: i32 = 512;
/// The index of the pointer to an address, a buffer or a message among the arguments of a socket call.
const POINTER_ARGUMENT: usize = 1;
/// An address that no process can access.
const INVALID_POINTER: u64 = u64::MAX;

/// The way in which a system call ends for the program.
enum CallEnding {
    /// The program is to see this result.
    Returns(i64),
    /// The thread's registers are set already, for example to repeat the call.
    RegistersSet,
}

impl AtExit {
    /// Returns whether the action has anything to do after a call with this result.
    fn applies_to(self, result: i64) -> bool {
        match self {
            Self::Started(_) | Self::CorrectSiginfo { .. } => result > 0,
            Self::Awaited { .. } | Self::Accepted { .. } | Self::AcceptedReal => result >= 0,
            // Even after a failure, the memory may hold a real ID that the tracer has put there.
            Self::TranslatePid(location) => result >= 0 || matches!(location, PidLocation::Memory(_)),
            Self::Copied => result == -i64::from(libc::EXDEV),
            // Failed connection attempts, which the C library routinely makes, do not affect determinism.
            Self::Connected { .. } => result == 0 || result == -i64::from(libc::EINPROGRESS),
            Self::Listening { .. } => result == 0,
            Self::Interrupted { .. }
            | Self::Filtered
            | Self::Mapped
            | Self::Opened(_)
            | Self::Renewing(_)
            | Self::WriteRemaining { .. }
            | Self::Note(_) => true,
            Self::Nothing => false,
        }
    }

    /// Returns whether the action finishes a call of the tracer, and restores the registers of the program's own call.
    const fn restores_registers(self) -> bool {
        matches!(self, Self::Filtered | Self::Mapped | Self::Opened(_) | Self::Renewing(_))
    }
}

impl Tracer {
    /// Prepares a call that the kernel is about to run. `due` is the call's deadline if it was parked.
    pub(crate) fn pass_to_kernel(&mut self, thread: ThreadId, call: &Call, due: Option<Time>) -> io::Result<()> {
        let Thread { process, node, .. } = self.threads[thread];
        let reads_signals = self.nodes[node].reads_signals;
        match (call.number, call.arguments) {
            (libc::SYS_wait4 | libc::SYS_waitid, _) => self.enter_wait(thread, call),
            (libc::SYS_accept | libc::SYS_accept4, _) => self.enter_accept(thread, call),
            // `ppoll` needs no such handling, because C libraries hide its remaining timeout from the program.
            (calls::SYS_select | libc::SYS_pselect6, _) => self.enter_select(thread, call, due),
            (calls::SYS_epoll_wait | libc::SYS_epoll_pwait | libc::SYS_epoll_pwait2, [fd, ..]) if reads_signals => {
                self.on_epoll(thread, fd as i32)
            }
            (libc::SYS_read, [fd, ..]) if reads_signals && self.is_signalfd(process, fd as i32) => {
                self.enter_signalfd_read(thread, call)
            }
            (libc::SYS_rt_sigtimedwait, [_, address, ..]) if address != 0 => {
                self.pass_until_exit(thread, call, AtExit::CorrectSiginfo { address, layout: SIGINFO }, None)
            }
            // The kernel may refuse a copy only because `/tmp` is an overlay.
            (libc::SYS_copy_file_range, _) if self.files.sandbox().has_namespaces() => {
                self.pass_until_exit(thread, call, AtExit::Copied, None)
            }
            _ => Ok(()),
        }
    }

    /// Lets `select` or `pselect6` run, and has the remaining time corrected if the call has a timeout.
    fn enter_select(&mut self, thread: ThreadId, call: &Call, due: Option<Time>) -> io::Result<()> {
        let Some(full_timeout) = self.select_deadline(thread, call)? else { return Ok(()) };
        self.pass_until_exit(thread, call, AtExit::WriteRemaining { due: due.unwrap_or(full_timeout) }, None)
    }

    /// Lets a read from a signalfd run, and has the information about its signals corrected.
    fn enter_signalfd_read(&mut self, thread: ThreadId, call: &Call) -> io::Result<()> {
        // After this read, an edge-triggered `epoll` may report the same signals again.
        self.processes[self.threads[thread].process].reported = 0;
        let [_, address, ..] = call.arguments;
        self.pass_until_exit(thread, call, AtExit::CorrectSiginfo { address, layout: SIGNALFD_SIGINFO }, None)
    }

    /// Lets `wait4` or `waitid` run with the real ID of the child, and has the reported ID translated back.
    fn enter_wait(&mut self, thread: ThreadId, call: &Call) -> io::Result<()> {
        let info = match (call.number, call.arguments) {
            (libc::SYS_waitid, [_, _, info, ..]) => Some(info),
            _ => None,
        };
        let real_id = self.translate_awaited_pid(thread, call);
        self.pass_until_exit(thread, call, AtExit::Awaited { info }, real_id)
    }

    /// Lets `accept` run, and has the new connection examined when it returns.
    fn enter_accept(&mut self, thread: ThreadId, call: &Call) -> io::Result<()> {
        let Some(listener) = self.simulated_listener(thread, call) else {
            return self.pass_until_exit(thread, call, AtExit::AcceptedReal, None);
        };
        // The kernel gets a null pointer, because the tracer writes the peer's simulated address itself.
        let [_, address, length, ..] = call.arguments;
        let null_address = ArgumentChange { index: POINTER_ARGUMENT, value: 0 };
        self.pass_until_exit(thread, call, AtExit::Accepted { listener, place: [address, length] }, Some(null_address))
    }

    /// Lets a parked call run in the kernel, and returns its parked state. A simulated socket call is interrupted
    /// instead, and `None` is returned.
    pub(crate) fn let_run(&mut self, thread: ThreadId) -> io::Result<Option<Parked>> {
        if let ThreadState::Parked(Parked { call, due, ref waiting, .. }) = self.threads[thread].state {
            // The kernel does not know about these waits. Only a signal ends them early.
            if matches!(waiting, Waiting::Connection(_) | Waiting::Operation(_)) {
                self.interrupt(thread)?;
                return Ok(None);
            }
            self.pass_to_kernel(thread, &call, due.map(|due| due.node_time))?;
        }
        Ok(self.make_ready(thread, Resume::Continue))
    }

    /// Ends a simulated `connect`, send or receive because of a signal.
    fn interrupt(&mut self, thread: ThreadId) -> io::Result<()> {
        let parked = self.make_ready(thread, Resume::Continue);
        let Some(Parked { call, due, waiting, .. }) = parked else { return Ok(()) };
        if let Waiting::Connection(connection) = waiting {
            self.stop_waiting_for(connection);
        } else if let Waiting::Operation(operation) = waiting {
            // A call that has already moved some data, or that may not block, returns normally.
            let result = operation.result(Errno::AGAIN);
            if result > 0 || operation.has(libc::MSG_DONTWAIT) {
                self.threads[thread].state = ThreadState::Ready(Resume::Return(result));
                return Ok(());
            }
        }

        // A socket call with a timeout is never restarted. See signal(7).
        let at_exit = AtExit::Interrupted { restarts: due.is_none() };
        // The kernel restarts only a call that it has run. With an invalid pointer, the call has no effect.
        let invalid_pointer = ArgumentChange { index: POINTER_ARGUMENT, value: INVALID_POINTER };
        self.pass_until_exit(thread, &call, at_exit, Some(invalid_pointer))
    }

    /// Returns the argument change that replaces the virtual PID or process group ID in a wait call with the real one.
    /// Returns `None` if the ID names none of the node's processes, such as -1 for any child, or is a pidfd.
    fn translate_awaited_pid(&self, thread: ThreadId, call: &Call) -> Option<ArgumentChange> {
        // `wait4` takes the ID first, and `waitid` takes it after its type.
        let id_index = match call.number {
            libc::SYS_waitid if call.arguments[0] == P_PIDFD => return None,
            libc::SYS_waitid => 1,
            _ => 0,
        };

        // A negative ID denotes a process group.
        let virtual_id = call.arguments[id_index] as pid_t;
        let unsigned_id = virtual_id.checked_abs()?;
        let pid = self.real_process_id(self.threads[thread].node, unsigned_id)?;
        let real_id = if virtual_id < 0 { -pid } else { pid };
        Some(ArgumentChange { index: id_index, value: i64::from(real_id).cast_unsigned() })
    }

    /// Lets a call run with an argument changed, and records what to do when it returns.
    pub(crate) fn pass_until_exit(
        &mut self,
        thread: ThreadId,
        call: &Call,
        at_exit: AtExit,
        change: Option<ArgumentChange>,
    ) -> io::Result<()> {
        let original_argument = change.map(|change| ArgumentChange { value: call.arguments[change.index], ..change });
        if change.is_some() {
            call.change(self.threads[thread].tid, change)?;
        }
        self.threads[thread].at_exit = Some((at_exit, original_argument));
        Ok(())
    }

    /// Carries out the action that was recorded for the exit of a system call, if any, and restores the argument that
    /// the tracer has changed.
    pub(crate) fn on_call_end(&mut self, thread: ThreadId) -> io::Result<()> {
        let tid = self.threads[thread].tid;
        let Some((at_exit, original_argument)) = self.threads[thread].at_exit.take() else {
            return Ok(());
        };
        let call = Call::read(tid)?;
        let ending = self.run_exit_action(thread, &call, at_exit)?;
        if let CallEnding::Returns(result) = ending {
            let changes_registers = original_argument.is_some() || result != call.result();
            if changes_registers {
                call.finish(tid, result, original_argument)?;
            }
        }
        Ok(())
    }

    /// Carries out `at_exit`, if it applies to the call's result.
    fn run_exit_action(&mut self, thread: ThreadId, call: &Call, at_exit: AtExit) -> io::Result<CallEnding> {
        let mut result = call.result();
        if !at_exit.applies_to(result) {
            return Ok(CallEnding::Returns(result));
        }

        match at_exit {
            AtExit::Interrupted { restarts } => return self.end_interrupted_call(thread, restarts),

            // These actions restore the registers.
            AtExit::Filtered => self.finish_stdout_filter(thread, result)?,
            AtExit::Mapped => self.on_mapped(thread, result)?,
            AtExit::Opened(family) => self.on_opened(thread, family, result)?,
            AtExit::Renewing(socket) => self.on_renewing(thread, socket, result)?,

            // These actions replace the result.
            AtExit::Started(virtual_id) => result = virtual_id.into(),
            AtExit::TranslatePid(location) => result = self.make_virtual(thread, location, result)?,
            AtExit::Awaited { info: None } => result = self.finish_wait4(thread, result),
            AtExit::Copied => result = self.with_files(thread, |files, caller| files.on_copy_refused(caller)),

            // These actions keep the result.
            AtExit::Awaited { info: Some(info) } => self.finish_waitid(thread, info)?,
            AtExit::Accepted { listener, place } => self.on_accepted(thread, listener, place, result),
            AtExit::CorrectSiginfo { address, layout } => self.finish_signal_read(thread, address, layout, result)?,
            AtExit::WriteRemaining { due } => self.write_remaining(thread, call, due)?,
            AtExit::Connected { socket } => self.on_connected(thread, socket),
            AtExit::Listening { socket } => self.on_listening(thread, socket),
            AtExit::Note(remark) => self.on_noted_call_end(thread, remark, result),
            AtExit::AcceptedReal => self.on_accepted_real(thread, result as i32),
            AtExit::Nothing => {}
        }
        Ok(if at_exit.restores_registers() { CallEnding::RegistersSet } else { CallEnding::Returns(result) })
    }

    /// Records whether `seccomp` has installed the filter for stdout, and makes the thread repeat its own call.
    fn finish_stdout_filter(&mut self, thread: ThreadId, result: i64) -> io::Result<()> {
        self.processes[self.threads[thread].process].traps_all_writes = result == 0;
        self.repeat_entered_call(thread)
    }

    /// Corrects the signal information at `address`: `result` bytes from a signalfd, or else one `siginfo_t`.
    fn finish_signal_read(&mut self, thread: ThreadId, address: u64, layout: Layout, result: i64) -> io::Result<()> {
        let length = if layout.is_signalfd() { usize::try_from(result).unwrap_or(0) } else { siginfo::SIZE };
        self.correct_in_memory(self.threads[thread].process, address, length, layout)
    }

    /// Ends a simulated call that a signal has interrupted. If another thread has accepted the signal meanwhile, makes
    /// the thread repeat its call instead.
    fn end_interrupted_call(&self, thread: ThreadId, restarts: bool) -> io::Result<CallEnding> {
        if !self.is_still_interrupted(thread) {
            self.repeat_entered_call(thread)?;
            return Ok(CallEnding::RegistersSet);
        }
        let error = if restarts { ERESTARTSYS } else { libc::EINTR };
        Ok(CallEnding::Returns(-i64::from(error)))
    }

    /// Returns whether a signal is pending that a thread neither blocks nor ignores.
    fn is_still_interrupted(&self, thread: ThreadId) -> bool {
        let Some(signals) = self.signals(thread) else { return false };
        // The call does not wait for specific signals, and no other thread is being woken.
        let awaited_signals = 0;
        let mut taken_signals = 0;
        signals.claim_interruption(awaited_signals, &mut taken_signals)
    }

    /// Rewinds a thread so that it repeats the call at whose entry it last stopped.
    fn repeat_entered_call(&self, thread: ThreadId) -> io::Result<()> {
        let Thread { tid, entered, .. } = self.threads[thread];
        entered.expect("the thread is in a call").restart(tid)
    }

    /// Translates the child's PID that a successful `wait4` has returned.
    fn finish_wait4(&mut self, thread: ThreadId, result: i64) -> i64 {
        let pid = pid_t::try_from(result).expect("wait4 returns a PID");
        let Some(child) = self.process_by_pid(self.threads[thread].node, pid) else { return result };
        let virtual_pid = self.processes[child].virtual_pid;
        self.forget_if_reaped(child);
        virtual_pid.into()
    }

    /// Translates the child's PID that a successful `waitid` has written to the `siginfo_t` at `info`.
    fn finish_waitid(&mut self, thread: ThreadId, info: u64) -> io::Result<()> {
        // `waitid` accepts a null pointer, and then reports no PID.
        if info == 0 {
            return Ok(());
        }

        let Thread { process, node, .. } = self.threads[thread];
        let memory = &self.processes[process].memory;
        let pid_address = info + SIGINFO.sender as u64;
        let pid = memory.read_u32(pid_address)?.cast_signed();
        if let Some(child) = self.process_by_pid(node, pid) {
            memory.write(pid_address, &self.processes[child].virtual_pid.to_ne_bytes())?;
            self.forget_if_reaped(child);
        }
        Ok(())
    }

    /// Forgets a child that a wait has reaped. With `WNOWAIT`, the child remains a zombie.
    fn forget_if_reaped(&mut self, child: ProcessId) {
        if let ProcessState::Zombie(status) = self.processes[child].state
            && is_reaped(self.processes[child].pid)
        {
            self.forget_process(child, status);
        }
    }
}
