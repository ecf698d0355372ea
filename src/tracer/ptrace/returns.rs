//! Lets system calls run in the kernel, and corrects their results: PIDs, remaining timeouts and signal information.

use std::io;

use libc::pid_t;
use rustix::io::Errno;

use super::Tracer;
use super::process::{AtExit, Parked, PidLocation, ProcessState, Resume, Thread, ThreadId, ThreadState, Waiting};
use super::registers::{ArgumentChange, Call, calls};
use super::siginfo::{self, SIGINFO, SIGNALFD_SIGINFO};
use gossip_gloomers_runtime::time::Time;

/// The `waitid` ID type that selects a child by pidfd.
const P_PIDFD: u64 = 3;
/// The kernel's internal error code that restarts a call if the signal handler has `SA_RESTART`, and otherwise becomes
/// `EINTR`.
const ERESTARTSYS: i32 = 512;

impl Tracer {
    /// Lets a call run in the kernel, and arranges any correction of its result. `due` is the call's deadline if it was
    /// parked.
    pub(super) fn enter(&mut self, thread: ThreadId, call: &Call, due: Option<Time>) -> io::Result<()> {
        let Thread { process, node, .. } = self.threads[thread];
        let [first, second, third, ..] = call.arguments;
        let (at_exit, change) = match call.number {
            libc::SYS_wait4 => (AtExit::Awaited { info: None }, self.translate_awaited_pid(thread, call)),
            libc::SYS_waitid => (AtExit::Awaited { info: Some(third) }, self.translate_awaited_pid(thread, call)),
            libc::SYS_rt_sigtimedwait if second != 0 => (AtExit::CorrectSiginfo { address: second, at: SIGINFO }, None),
            libc::SYS_read if self.nodes[node].reads_signals && self.is_signalfd(process, first as i32) => {
                self.processes[process].reported = 0;
                (AtExit::CorrectSiginfo { address: second, at: SIGNALFD_SIGINFO }, None)
            }
            calls::SYS_epoll_wait | libc::SYS_epoll_pwait | libc::SYS_epoll_pwait2
                if self.nodes[node].reads_signals =>
            {
                self.on_epoll(thread, first as i32)?;
                return Ok(());
            }
            // `ppoll` needs no correction, because C libraries hide its remaining timeout from the program.
            calls::SYS_select | libc::SYS_pselect6 => match self.timeout_of(thread, call)? {
                Some(whole) => (AtExit::WriteRemaining { due: due.unwrap_or(whole) }, None),
                None => return Ok(()),
            },
            libc::SYS_copy_file_range if self.sandbox.has_namespaces() => (AtExit::Copied, None),
            libc::SYS_accept | libc::SYS_accept4 => match self.simulated_listener(thread, call) {
                Some(listener) => (AtExit::Accepted { listener, place: [second, third] }, Some((1, 0))),
                None => (AtExit::AcceptedReal, None),
            },
            _ => return Ok(()),
        };
        self.pass_until_exit(thread, call, at_exit, change)
    }

    /// Lets a parked call run in the kernel, and returns its parked state.
    pub(super) fn let_run(&mut self, thread: ThreadId) -> io::Result<Option<Parked>> {
        if let ThreadState::Parked(Parked { waiting: Waiting::Connection(_) | Waiting::Operation(_), .. }) =
            self.threads[thread].state
        {
            // The kernel does not know about these waits. Only a signal ends them early.
            return self.interrupt(thread).map(|()| None);
        }
        if let ThreadState::Parked(Parked { call, due, .. }) = &self.threads[thread].state {
            let (call, due) = (*call, due.map(|due| due.node_time));
            self.enter(thread, &call, due)?;
        }
        Ok(self.make_ready(thread, Resume::Continue))
    }

    /// Ends a simulated `connect`, send or receive because of a signal.
    fn interrupt(&mut self, thread: ThreadId) -> io::Result<()> {
        let Some(Parked { call, due, waiting, .. }) = self.make_ready(thread, Resume::Continue) else { return Ok(()) };
        if let Waiting::Connection(connection) = waiting {
            self.stop_waiting_for(connection);
        }
        if let Waiting::Operation(operation) = waiting
            && let result = operation.result(Errno::AGAIN)
            && (result > 0 || operation.has(libc::MSG_DONTWAIT))
        {
            self.threads[thread].state = ThreadState::Ready(Resume::Return(result));
            return Ok(());
        }
        // The kernel restarts only a call that it has run. With an invalid pointer, the call has no effect.
        self.pass_until_exit(thread, &call, AtExit::Interrupted { restarts: due.is_none() }, Some((1, u64::MAX)))
    }

    /// Returns the argument change that replaces the virtual PID or process group ID in a wait call with the real one.
    fn translate_awaited_pid(&self, thread: ThreadId, call: &Call) -> ArgumentChange {
        let index = usize::from(call.number == libc::SYS_waitid);
        if index == 1 && call.arguments[0] == P_PIDFD {
            return None;
        }
        let number = call.arguments[index].cast_signed() as pid_t;
        let found = self.process_by_virtual_pid(self.threads[thread].node, number.checked_abs()?)?;
        let pid = self.processes[found].pid;
        Some((index, i64::from(if number < 0 { -pid } else { pid }).cast_unsigned()))
    }

    /// Lets a call run with an argument changed, and records what to do when it returns.
    pub(super) fn pass_until_exit(
        &mut self,
        thread: ThreadId,
        call: &Call,
        at_exit: AtExit,
        change: ArgumentChange,
    ) -> io::Result<()> {
        let former = change.map(|(index, _)| (index, call.arguments[index]));
        if change.is_some() {
            call.change(self.threads[thread].tid, change)?;
        }
        self.threads[thread].at_exit = Some((at_exit, former));
        Ok(())
    }

    /// Handles the exit of a system call.
    pub(super) fn on_call_end(&mut self, thread: ThreadId) -> io::Result<Option<Resume>> {
        let Thread { tid, process, .. } = self.threads[thread];
        let Some((at_exit, former)) = self.threads[thread].at_exit.take() else { return Ok(Some(Resume::Continue)) };
        let call = Call::of(tid)?;
        let mut result = call.result();
        match at_exit {
            AtExit::Started(number) if result > 0 => result = number.into(),
            AtExit::TranslatePid(place) if result >= 0 || matches!(place, PidLocation::Memory(_)) => {
                result = self.make_virtual(thread, place, result)?;
            }
            AtExit::Interrupted { restarts } if self.signals(thread).is_some_and(|signals| signals.wake(0, &mut 0)) => {
                result = -i64::from(if restarts { ERESTARTSYS } else { libc::EINTR });
            }
            // If another thread has accepted the signal, an interrupted thread goes on waiting.
            AtExit::Interrupted { .. } => {
                self.threads[thread].entered.expect("the thread is in a call").restart(tid)?;
                return Ok(Some(Resume::Continue));
            }
            AtExit::Filtered => {
                self.processes[process].traps_all_writes = result == 0;
                self.threads[thread].entered.expect("the thread is in a call").restart(tid)?;
                return Ok(Some(Resume::Continue));
            }
            AtExit::Mapped => {
                self.on_mapped(thread, result)?;
                return Ok(Some(Resume::Continue));
            }
            AtExit::Opened(family) => {
                self.on_opened(thread, family, result)?;
                return Ok(Some(Resume::Continue));
            }
            AtExit::Renewing(socket) => {
                self.on_renewing(thread, socket, result)?;
                return Ok(Some(Resume::Continue));
            }
            AtExit::Accepted { listener, place } if result >= 0 => self.on_accepted(thread, listener, place, result),
            AtExit::Awaited { info } => result = self.on_awaited(thread, info, result)?,
            AtExit::CorrectSiginfo { address, at } => {
                let length = if at.is_signalfd() { usize::try_from(result).unwrap_or(0) } else { siginfo::SIZE };
                if result > 0 {
                    self.correct_in_memory(process, address, length, at)?;
                }
            }
            AtExit::WriteRemaining { due } => self.write_remaining(thread, &call, due)?,
            // Failed connection attempts, which the C library routinely makes, do not affect determinism.
            AtExit::Connected { socket } if result == 0 || result == -i64::from(libc::EINPROGRESS) => {
                self.on_connected(thread, socket);
            }
            AtExit::Listening { socket } if result == 0 => self.on_listening(thread, socket),
            AtExit::Note(remark) => self.on_noted_call_end(thread, remark, result),
            AtExit::Copied if result == -i64::from(libc::EXDEV) => result = self.on_copy_refused(thread),
            AtExit::AcceptedReal if result >= 0 => self.on_accepted_real(thread, result as i32),
            AtExit::Started(_)
            | AtExit::TranslatePid(_)
            | AtExit::Accepted { .. }
            | AtExit::AcceptedReal
            | AtExit::Copied
            | AtExit::Connected { .. }
            | AtExit::Listening { .. }
            | AtExit::Nothing => {}
        }
        if former.is_some() || result != call.result() {
            call.finish(tid, result, former)?;
        }
        Ok(Some(Resume::Continue))
    }

    /// Translates the child's PID after a successful `wait4` or `waitid`. Returns the call's new result.
    fn on_awaited(&mut self, thread: ThreadId, info: Option<u64>, result: i64) -> io::Result<i64> {
        let Thread { process, node, .. } = self.threads[thread];
        // `wait4` returns the PID, whereas `waitid` writes it to a `siginfo_t`.
        let pid = match info {
            _ if result < 0 => 0,
            Some(info) if info != 0 => self.processes[process].memory.read_u32(info + 16)?.cast_signed(),
            Some(_) => 0,
            None => pid_t::try_from(result).expect("wait4 returns a PID"),
        };
        let Some(child) = self.process_by_pid(node, pid) else { return Ok(result) };
        let number = self.processes[child].virtual_pid;
        if let Some(info) = info {
            self.processes[process].memory.write(info + 16, &number.to_ne_bytes())?;
        }
        if let ProcessState::Zombie(status) = self.processes[child].state
            && !std::fs::exists(format!("/proc/{pid}")).unwrap_or(true)
        {
            self.forget_process(child, status);
        }
        Ok(if info.is_none() { number.into() } else { result })
    }
}
