//! Dispatches trapped system calls, and rechecks or times out the calls that are blocked.

use std::io;

use super::interfaces::INTERFACE_REQUESTS;
use super::process::{Decision, OnTimeout, Parked, ProcessState, Resume, Thread, ThreadId, ThreadState, Waiting};
use super::registers::{Call, calls};
use super::{Tracer, path_calls};
use crate::kernel::descriptors::WakeReason;
use crate::kernel::polling::{FREE_POLLS, FREE_READS, Polling};
use gossip_gloomers_runtime::time::{Duration, Time};

/// The options and ID types of `waitid`.
const WNOHANG: u64 = 1;
const WEXITED: u64 = 4;
const P_PID: u64 = 1;
const P_PIDFD: u64 = 3;

impl Tracer {
    /// Decides how to handle the system call that a thread is about to enter.
    pub(super) fn decide(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let Thread { process, node, .. } = self.threads[thread];
        if let Some(decision) = self.machine_call(thread, call)? {
            return Ok(decision);
        }
        Ok(match call.number {
            libc::SYS_futex => return self.futex(thread, call),
            libc::SYS_read
            | libc::SYS_readv
            | libc::SYS_recvfrom
            | libc::SYS_recvmsg
            | libc::SYS_recvmmsg
            | libc::SYS_accept
            | libc::SYS_accept4 => return self.read_call(thread, call),
            calls::SYS_epoll_wait | libc::SYS_epoll_pwait | libc::SYS_epoll_pwait2 => {
                return self.epoll_call(thread, call);
            }
            calls::SYS_poll | libc::SYS_ppoll => return self.poll_call(thread, call),
            calls::SYS_select | libc::SYS_pselect6 => return self.select_call(thread, call),
            libc::SYS_nanosleep | libc::SYS_clock_nanosleep => return self.sleep_call(thread, call),
            libc::SYS_clock_gettime
            | libc::SYS_gettimeofday
            | calls::SYS_time
            | libc::SYS_times
            | libc::SYS_getrusage
            | libc::SYS_sysinfo => return self.clock_call(thread, call),
            libc::SYS_pread64 | libc::SYS_preadv | libc::SYS_preadv2 => return self.read_at_call(thread, call),
            libc::SYS_adjtimex | libc::SYS_clock_adjtime => return self.adjust_call(thread, call),
            libc::SYS_clock_settime | libc::SYS_settimeofday => Decision::Return(-i64::from(libc::EPERM)),
            libc::SYS_sched_yield => self.back_off(thread, FREE_READS, Decision::Yield),
            libc::SYS_wait4 | libc::SYS_waitid => self.wait_call(thread, call),
            calls::SYS_pause | libc::SYS_rt_sigsuspend | libc::SYS_rt_sigtimedwait => {
                return self.await_signal(thread, call);
            }
            libc::SYS_restart_syscall => self.restart(thread),
            libc::SYS_getrandom => Decision::Return(self.fill_random(thread, call.arguments[0], call.arguments[1])?),
            libc::SYS_socket
            | libc::SYS_bind
            | libc::SYS_listen
            | libc::SYS_shutdown
            | libc::SYS_connect
            | libc::SYS_getsockname
            | libc::SYS_getpeername
            | libc::SYS_getsockopt
            | libc::SYS_setsockopt
            | libc::SYS_ioctl => return self.socket_call(thread, call),
            libc::SYS_write | libc::SYS_writev | libc::SYS_sendto | libc::SYS_sendmsg | libc::SYS_sendmmsg => {
                return self.send_call(thread, call);
            }
            libc::SYS_io_uring_setup => {
                self.nodes[node].missed = Some("io_uring");
                Decision::Return(-i64::from(libc::ENOSYS))
            }
            libc::SYS_ptrace => {
                self.nondeterminism
                    .refused(&self.names[node], "tried to use ptrace, which is unavailable in virtual time");
                Decision::Return(-i64::from(libc::EPERM))
            }
            libc::SYS_getcpu => {
                for address in &call.arguments[..2] {
                    if *address != 0 {
                        self.processes[process].memory.write(*address, &[0; 4])?;
                    }
                }
                Decision::Return(0)
            }
            libc::SYS_sched_getaffinity if call.arguments[1] >= 8 => {
                let cpus = u64::MAX >> (64 - self.switches.cpus);
                self.processes[process].memory.write(call.arguments[2], &cpus.to_ne_bytes())?;
                Decision::Return(8)
            }
            libc::SYS_sched_setaffinity => Decision::Return(0),
            calls::SYS_alarm | libc::SYS_setitimer | libc::SYS_getitimer => return self.alarm_call(thread, call),
            libc::SYS_timer_create
            | libc::SYS_timer_settime
            | libc::SYS_timer_gettime
            | libc::SYS_timer_getoverrun
            | libc::SYS_timer_delete => return self.timer_call(thread, call),
            libc::SYS_timerfd_settime | libc::SYS_timerfd_gettime => return self.timerfd_call(thread, call),
            libc::SYS_kill
            | libc::SYS_tkill
            | libc::SYS_tgkill
            | libc::SYS_rt_sigqueueinfo
            | libc::SYS_rt_tgsigqueueinfo
            | libc::SYS_pidfd_send_signal => return self.kill_call(thread, call),
            libc::SYS_pwrite64 | libc::SYS_pwritev | libc::SYS_pwritev2 => return self.write_call(thread, call),
            libc::SYS_sync | libc::SYS_syncfs | libc::SYS_msync | libc::SYS_fsync | libc::SYS_fdatasync => {
                return self.sync_call(thread, call);
            }
            calls::SYS_dup2 | libc::SYS_dup3 => return self.redirect_call(thread, call),
            libc::SYS_fcntl => return self.fcntl_call(thread, call),
            calls::SYS_signalfd | libc::SYS_signalfd4 => {
                self.nodes[node].reads_signals = true;
                Decision::Pass
            }
            // The C library makes this call after all libraries are loaded and before their code runs.
            libc::SYS_set_tid_address => {
                self.replace_loaded_device(process);
                self.pid_call(thread, call)
            }
            _ => self.pid_call(thread, call),
        })
    }

    /// Handles the system calls that concern the node's own files, name and interfaces. Returns `None` for others.
    fn machine_call(&mut self, thread: ThreadId, call: &Call) -> io::Result<Option<Decision>> {
        if let Some((paths, effect)) = path_calls::of(call.number) {
            return self.path_call(thread, call, paths, effect).map(Some);
        }
        Ok(Some(match call.number {
            libc::SYS_fstat | libc::SYS_fstatfs => self.descriptor_status_call(thread, call),
            libc::SYS_getcwd => self.getcwd_call(thread, call)?,
            libc::SYS_getdents64 => self.list_call(thread, call)?,
            libc::SYS_ftruncate | libc::SYS_fallocate => self.resize_call(thread, call)?,
            libc::SYS_mmap => self.map_call(thread, call)?,
            libc::SYS_uname => self.uname_call(thread, call)?,
            libc::SYS_sethostname => Decision::Return(-i64::from(libc::EPERM)),
            libc::SYS_ioctl if INTERFACE_REQUESTS.contains(&(call.arguments[1] as u32)) => {
                self.interface_call(thread, call)?
            }
            libc::SYS_capget | libc::SYS_capset => self.capability_call(thread, call)?,
            libc::SYS_shmget | libc::SYS_semget | libc::SYS_msgget => {
                self.nondeterminism.shares_ipc(&self.names[self.threads[thread].node]);
                Decision::Pass
            }
            libc::SYS_bind | libc::SYS_connect if !self.sandbox.has_namespaces() => {
                return self.redirect_socket_path(thread, call).map(|()| None);
            }
            libc::SYS_readv | libc::SYS_pread64 | libc::SYS_preadv | libc::SYS_preadv2 => {
                return self.failed_read(thread, call);
            }
            libc::SYS_read => {
                return self
                    .failed_read(thread, call)?
                    .map_or_else(|| self.netlink_call(thread, call), |it| Ok(Some(it)));
            }
            libc::SYS_socket
            | libc::SYS_write
            | libc::SYS_sendto
            | libc::SYS_sendmsg
            | libc::SYS_recvfrom
            | libc::SYS_recvmsg => {
                return self.netlink_call(thread, call);
            }
            _ => return Ok(None),
        }))
    }

    /// Handles `restart_syscall`, which resumes a call that a signal interrupted.
    fn restart(&mut self, thread: ThreadId) -> Decision {
        match self.threads[thread].interrupted.take() {
            Some(Parked { waiting: Waiting::Futex(waiter), .. }) if !self.can_restart(&waiter, thread) => {
                Decision::Return(-i64::from(libc::EAGAIN))
            }
            Some(Parked { waiting, due, on_timeout, mask, .. }) => {
                Decision::Park(waiting, due.map(|due| due.node_time), on_timeout, mask)
            }
            None => Decision::Pass,
        }
    }

    /// Handles an empty poll. Returns `decision` unchanged at first. After `free_polls` consecutive empty polls, delays
    /// the call instead.
    pub(super) fn back_off(&mut self, thread: ThreadId, free_polls: u32, decision: Decision) -> Decision {
        let node = self.threads[thread].node;
        let Some(backoff) = self.threads[thread].polling.on_empty_poll(free_polls) else { return decision };
        let on_timeout = match decision {
            Decision::Return(value) => OnTimeout::Return(value),
            Decision::Yield => OnTimeout::Return(0),
            Decision::Pass | Decision::PassUntilExit(..) | Decision::Park(..) => OnTimeout::Run,
        };
        Decision::Park(Waiting::Time, Some(self.node_time(node) + backoff), on_timeout, None)
    }

    /// Resets the backoff of a thread that has done something other than poll.
    pub(super) fn reset_backoff(&mut self, thread: ThreadId) {
        self.threads[thread].polling = Polling::default();
    }

    /// Handles `wait4` and `waitid`.
    fn wait_call(&mut self, thread: ThreadId, call: &Call) -> Decision {
        let process = self.threads[thread].process;
        let is_wait4 = call.number == libc::SYS_wait4;
        let options = call.arguments[if is_wait4 { 2 } else { 3 }];
        let Ok(wanted) = self.awaited(thread, call) else { return Decision::Return(-i64::from(libc::ECHILD)) };
        let waits_for_end = is_wait4 || options & WEXITED != 0;
        match self.children(process, wanted) {
            Children::Alive if options & WNOHANG != 0 || !waits_for_end => {
                self.back_off(thread, FREE_POLLS, Decision::Pass)
            }
            Children::Alive => {
                self.reset_backoff(thread);
                Decision::Park(Waiting::Child(wanted), None, OnTimeout::Run, None)
            }
            Children::Ended | Children::None => Decision::Pass,
        }
    }

    /// Returns the real PID of the child that a call waits for, or `None` if it waits for any child.
    fn awaited(&self, thread: ThreadId, call: &Call) -> Result<Option<i32>, NoSuchChild> {
        let node = self.threads[thread].node;
        let [kind, second, ..] = call.arguments;
        let found = match (call.number, kind) {
            (libc::SYS_wait4, number) if number as i32 > 0 => self.process_by_virtual_pid(node, number as i32),
            (libc::SYS_waitid, P_PID) => self.process_by_virtual_pid(node, second as i32),
            (libc::SYS_waitid, P_PIDFD) => self.process_of_descriptor(thread, second as i32),
            // The call waits for any child, or for any child in a process group.
            _ => return Ok(None),
        };
        found.map(|found| Some(self.processes[found].pid)).ok_or(NoSuchChild)
    }

    /// Returns the combined state of a process's children, or only of the child with the real PID `wanted`.
    fn children(&mut self, process: usize, wanted: Option<i32>) -> Children {
        let node = self.processes[process].node;
        let mut found = Children::None;
        for child in self.nodes[node].processes.clone() {
            let other = &self.processes[child];
            if other.parent != Some(process) || wanted.is_some_and(|wanted| other.pid != wanted) {
                continue;
            }
            match other.state {
                // If the parent ignores `SIGCHLD`, the kernel reaps the child immediately.
                ProcessState::Zombie(status) if !std::fs::exists(format!("/proc/{}", other.pid)).unwrap_or(true) => {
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
    pub(super) fn recheck(&mut self) -> io::Result<bool> {
        let mut any = false;
        for node in 0..self.nodes.len() {
            if self.nodes[node].paused || self.nodes[node].wake_reason == WakeReason::Nothing {
                continue;
            }
            let wake_reason = std::mem::take(&mut self.nodes[node].wake_reason);
            if std::mem::take(&mut self.nodes[node].signaled) || self.nodes[node].owns_descriptors {
                any |= self.deliver_signals(node)?;
            }
            any |= self.recheck_descriptors(node, wake_reason)?;
            for thread in self.threads_of(node) {
                let Thread {
                    process, state: ThreadState::Parked(Parked { waiting: Waiting::Child(wanted), .. }), ..
                } = self.threads[thread]
                else {
                    continue;
                };
                if !matches!(self.children(process, wanted), Children::Alive) {
                    self.let_run(thread)?;
                    any = true;
                }
            }
        }
        Ok(any)
    }

    /// Dispatches a parked thread's system call again.
    pub(super) fn run_again(&mut self, thread: ThreadId) -> io::Result<()> {
        let ThreadState::Parked(Parked { call, .. }) = &self.threads[thread].state else { return Ok(()) };
        let call = *call;
        self.cancel_deadline(thread);
        match self.decide(thread, &call)? {
            Decision::PassUntilExit(at_exit, change) => {
                self.pass_until_exit(thread, &call, at_exit, change)?;
                self.make_ready(thread, Resume::Continue);
            }
            Decision::Return(value) => drop(self.make_ready(thread, Resume::Return(value))),
            Decision::Pass | Decision::Yield | Decision::Park(..) => drop(self.let_run(thread)?),
        }
        Ok(())
    }

    /// Times out the call of a parked thread.
    pub(super) fn expire(&mut self, thread: ThreadId) -> io::Result<()> {
        if let ThreadState::Parked(Parked { waiting: Waiting::Connection(connection), .. }) = self.threads[thread].state
        {
            self.stop_waiting_for(connection);
        }
        let Thread { process, node, state: ThreadState::Parked(Parked { call, on_timeout, .. }), .. } =
            self.threads[thread]
        else {
            return Ok(());
        };
        let memory = &self.processes[process].memory;
        let resume = match on_timeout {
            OnTimeout::Run => return self.let_run(thread).map(drop),
            OnTimeout::Return(value) => Resume::Return(value),
            OnTimeout::ReturnTime => Resume::Return(self.write_time(thread, &call).ok().flatten().unwrap_or_default()),
            OnTimeout::NoEvents { entries, count } => {
                for entry in 0..count {
                    memory.write(entries + entry * 8 + 6, &[0; 2])?;
                }
                Resume::Return(0)
            }
            OnTimeout::NoneSelected { sets, bytes } => {
                for set in sets.into_iter().filter(|set| *set != 0) {
                    memory.write(set, &vec![0; bytes])?;
                }
                self.write_remaining(thread, &call, self.node_time(node))?;
                Resume::Return(0)
            }
        };
        self.make_ready(thread, resume);
        Ok(())
    }

    /// Reads a relative `timespec` from the tracee, and returns the local time at which it ends. Returns `None` for a
    /// null pointer.
    pub(super) fn read_relative_time(&self, thread: ThreadId, address: u64) -> io::Result<Option<Time>> {
        if address == 0 {
            return Ok(None);
        }
        let Thread { process, node, .. } = self.threads[thread];
        let (seconds, nanos) = self.processes[process].memory.read_pair(address)?;
        if seconds < 0 || !(0..1_000_000_000).contains(&nanos) {
            return Err(io::Error::from_raw_os_error(libc::EFAULT));
        }
        Ok(Some(
            self.node_time(node)
                + Duration::new(seconds.cast_unsigned(), u32::try_from(nanos).expect("the range was checked above")),
        ))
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
