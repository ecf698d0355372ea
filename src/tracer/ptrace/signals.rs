//! Handles signals. The real kernel delivers them: when a signal is pending for a parked thread, the tracer lets the
//! thread enter its system call, and the kernel interrupts that call.

use std::io;
use std::os::fd::AsRawFd as _;
use std::sync::Mutex;

use libc::{c_int, pid_t};
use rustix::event::PollFlags;

use super::process::{
    Decision, OnTimeout, Parked, PollEvent, Process, ProcessId, ProcessState, Resume, Thread, ThreadId, ThreadState,
    Waiting,
};
use super::registers::{Call, CycleCounter, calls};
use super::siginfo::{self, CODE_DISGUISE, Layout, SIGINFO, SIZE, SignalInfo};
use super::system;
use super::waits;
use super::{Tracer, ignore_no_such_thread};
use crate::kernel::descriptors::WakeReason;
use crate::kernel::signals::{Signals, bit};

impl Tracer {
    /// Handles a signal-delivery-stop.
    pub(super) fn on_signal(&mut self, thread: ThreadId, signal: c_int) -> io::Result<Option<Resume>> {
        let Thread { process, .. } = self.threads[thread];
        match signal {
            libc::SIGSEGV if self.read_cycles(thread)? => return Ok(Some(Resume::Continue)),
            // The tracer uses `SIGSTOP` to preempt threads. It is never delivered, because a thread in a group-stop
            // could not be traced further.
            libc::SIGSTOP => {
                self.preempt(thread)?;
                return Ok(None);
            }
            libc::SIGTRAP if self.emulate_random_instruction(thread)? => return Ok(Some(Resume::Continue)),
            libc::SIGTRAP if self.is_in_sweeper(thread)? => return self.on_sweeper_round(thread),
            libc::SIGTRAP => {
                if let Some(breakpoint) = self.on_trap(thread)? {
                    return self.step(thread, breakpoint);
                }
            }
            libc::SIGTSTP | libc::SIGTTIN | libc::SIGTTOU => return Ok(Some(Resume::Continue)),
            _ => {}
        }
        self.correct_delivery(thread)?;
        // The kernel computed the remaining time of an interrupted sleep from the real clock, so overwrite it.
        if let Some(Parked { call, due: Some(due), .. }) = self.threads[thread].interrupted.take()
            && let Some(left_at) = match call.number {
                libc::SYS_nanosleep => Some(call.arguments[1]),
                libc::SYS_clock_nanosleep if call.arguments[1] == 0 => Some(call.arguments[3]),
                _ => None,
            }
            && left_at != 0
        {
            let left = due.node_time.since(self.node_time(self.threads[thread].node));
            let left = (left.as_secs().cast_signed(), left.subsec_nanos().into());
            self.processes[process].memory.write_pair(left_at, left)?;
        }
        Ok(Some(Resume::Signal(signal)))
    }

    /// Emulates the instruction at which a thread has stopped if it reads the cycle counter. Returns whether it did.
    fn read_cycles(&mut self, thread: ThreadId) -> io::Result<bool> {
        let Thread { tid, process, node, .. } = self.threads[thread];
        let call = Call::of(tid)?;
        let Some(instruction) = CycleCounter::at(&self.processes[process].memory, call.position()) else {
            return Ok(false);
        };
        call.count_cycles(tid, instruction, self.monotonic_ns(node))?;
        Ok(true)
    }

    /// Lets a node's parked threads enter their calls if they have a pending signal. Returns whether there were any.
    pub(super) fn deliver_signals(&mut self, node: usize) -> io::Result<bool> {
        let (mut any, mut taken) = (false, (usize::MAX, 0));
        for thread in self.threads_of(node) {
            let Thread { process, state: ThreadState::Parked(parked), .. } = &self.threads[thread] else { continue };
            if taken.0 != *process {
                taken = (*process, 0);
            }
            let Some(mut signals) = self.signals(thread) else { continue };
            signals.blocked = parked.mask.unwrap_or(signals.blocked);
            let awaited = if let Waiting::Signals(set) = parked.waiting { set } else { 0 };
            if signals.wake(awaited, &mut taken.1) {
                // The kernel will interrupt the call. Skip the delay, during which another thread could accept the
                // signal.
                self.threads[thread].delay = None;
                self.threads[thread].interrupted = self.let_run(thread)?;
                any = true;
            }
        }
        Ok(any)
    }

    /// Handles `kill` and related calls. Signals can reach only processes on the same node.
    pub(super) fn kill_call(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let Thread { node, process, .. } = self.threads[thread];
        let argument = |index: usize| call.arguments[index].cast_signed() as c_int;
        let own = self.processes[process].virtual_pid;
        let (target, signal, info) = match call.number {
            libc::SYS_kill | libc::SYS_tkill => (argument(0), argument(1), None),
            libc::SYS_tgkill => (argument(1), argument(2), None),
            libc::SYS_rt_tgsigqueueinfo => (argument(1), argument(2), Some(call.arguments[3])),
            libc::SYS_rt_sigqueueinfo => (argument(0), argument(1), Some(call.arguments[2])),
            _ => match self.process_of_descriptor(thread, argument(0)) {
                Some(target) => (self.processes[target].virtual_pid, argument(1), Some(call.arguments[2])),
                None => return Ok(Decision::Pass),
            },
        };
        let to_thread = matches!(call.number, libc::SYS_tkill | libc::SYS_tgkill | libc::SYS_rt_tgsigqueueinfo);
        let info = match info {
            Some(address) if address != 0 => SignalInfo(self.processes[process].memory.read(address)?),
            _ => SignalInfo::by_process(if to_thread { libc::SI_TKILL } else { libc::SI_USER }, own),
        };
        let result = if to_thread {
            self.kill_thread(node, target, signal, info)
        } else {
            self.kill_process(node, process, target, signal, info)
        };
        self.nodes[node].signaled = true;
        self.nodes[node].wake_reason.add(WakeReason::Activity);
        let error = result.err().map(|error| -i64::from(error.raw_os_error().unwrap_or(libc::ESRCH)));
        Ok(Decision::Return(error.unwrap_or(0)))
    }

    fn kill_process(&mut self, node: usize, from: usize, id: pid_t, signal: c_int, info: SignalInfo) -> io::Result<()> {
        let targets: Vec<_> = if id > 0 {
            self.process_by_virtual_pid(node, id).into_iter().collect()
        } else {
            let group = match id {
                0 => group_of(self.processes[from].pid),
                -1 => None,
                _ => self.process_by_virtual_pid(node, id.wrapping_neg()).map(|leader| self.processes[leader].pid),
            };
            let all = self.nodes[node].processes.iter().copied();
            all.filter(|process| id == -1 || group_of(self.processes[*process].pid) == group).collect()
        };
        if targets.is_empty() {
            return Err(io::Error::from_raw_os_error(libc::ESRCH));
        }
        for target in targets {
            // A signal to a zombie has no effect.
            if self.processes[target].state == ProcessState::Alive && signal != libc::SIGSTOP {
                if signal == libc::SIGKILL {
                    self.release_all_robust_futexes(target);
                }
                system::send_signal(self.processes[target].pid, None, signal, &info.to_send(signal).0)?;
                if signal == libc::SIGKILL && target != from {
                    self.reap_process(target)?;
                }
            }
        }
        Ok(())
    }

    fn kill_thread(&self, node: usize, id: pid_t, signal: c_int, info: SignalInfo) -> io::Result<()> {
        let target = self.threads_of(node).into_iter().find(|thread| self.threads[*thread].virtual_tid == id);
        let target = target.ok_or_else(|| io::Error::from_raw_os_error(libc::ESRCH))?;
        let Thread { tid, process, .. } = self.threads[target];
        if signal == libc::SIGSTOP {
            return Ok(());
        }
        system::send_signal(self.processes[process].pid, Some(tid), signal, &info.to_send(signal).0)
    }

    /// Sends a thread the signal that its own system call causes.
    pub(super) fn raise(&self, thread: ThreadId, signal: c_int) {
        let Thread { node, process, virtual_tid, .. } = self.threads[thread];
        let info = SignalInfo::by_process(libc::SI_USER, self.processes[process].virtual_pid);
        // An error means that the thread has been killed.
        self.kill_thread(node, virtual_tid, signal, info).ok();
    }

    /// Handles `pause`, `rt_sigsuspend` and `rt_sigtimedwait`.
    pub(super) fn await_signal(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let Thread { process, node, .. } = self.threads[thread];
        let memory = &self.processes[process].memory;
        self.nodes[node].signaled = true;
        Ok(match call.number {
            calls::SYS_pause => Decision::Park(Waiting::Time, None, OnTimeout::Run, None),
            libc::SYS_rt_sigsuspend => {
                let mask = memory.read_u64(call.arguments[0])?;
                Decision::Park(Waiting::Time, None, OnTimeout::Run, Some(mask))
            }
            _ => {
                let set = memory.read_u64(call.arguments[0])?;
                let timeout = self.read_relative_time(thread, call.arguments[2])?;
                if timeout == Some(self.node_time(node)) {
                    return Ok(Decision::Pass);
                }
                Decision::Park(Waiting::Signals(set), timeout, OnTimeout::Return(-i64::from(libc::EAGAIN)), None)
            }
        })
    }
}

/// Returns the set of signals that can be read from the signalfds among `descriptors`, or from signalfds that they
/// watch through epoll.
fn read_as_signals(process: &Process, descriptors: &[PollEvent]) -> u64 {
    let Process { pid, reported, .. } = *process;
    let read = |path: String| std::fs::read_to_string(path).unwrap_or_default();
    let signals = |text: &str| {
        let mask = text.lines().find_map(|line| u64::from_str_radix(line.strip_prefix("sigmask:\t")?, 16).ok());
        mask.unwrap_or_default()
    };
    let own = descriptors.iter().map(|(descriptor, _)| read(format!("/proc/self/fdinfo/{}", descriptor.as_raw_fd())));
    own.fold(0, |set, text| {
        // An epoll's fdinfo has one line per watched file descriptor: `tfd: 5 events: 80000019 ...`.
        let watched = text.lines().filter_map(|line| {
            let mut words = line.strip_prefix("tfd:")?.split_ascii_whitespace();
            let (fd, events) = (words.next()?, u32::from_str_radix(words.nth(1)?, 16).ok()?.cast_signed());
            let old = if events & libc::EPOLLET == 0 { 0 } else { reported };
            (events & libc::EPOLLIN != 0).then(|| signals(&read(format!("/proc/{pid}/fdinfo/{fd}"))) & !old)
        });
        watched.fold(set | signals(&text), |set, more| set | more)
    })
}

impl Tracer {
    /// Returns whether a signal is pending for a process or any of its threads.
    pub(super) fn is_pending(&self, process: ProcessId, signal: c_int) -> bool {
        let mut signals = self.processes[process].threads.iter().filter_map(|thread| self.signals(*thread));
        signals.any(|signals| signals.pending() & bit(signal) != 0)
    }

    /// Returns a thread's signal sets, or `None` if the thread has exited.
    pub(super) fn signals(&self, thread: ThreadId) -> Option<Signals> {
        let Thread { tid, process, .. } = self.threads[thread];
        let text = std::fs::read_to_string(format!("/proc/{}/task/{tid}/status", self.processes[process].pid)).ok()?;
        let set = |name: &str| {
            let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(":\t"))?;
            u64::from_str_radix(value, 16).ok()
        };
        let (own, shared) = (set("SigPnd")?, set("ShdPnd")?);
        Some(Signals { own, shared, blocked: set("SigBlk")?, ignored: set("SigIgn")?, caught: set("SigCgt")? })
    }

    /// Returns whether any of these poll events is ready for a thread.
    ///
    /// A `signalfd` reports the signals of the thread that polls it, which here is the tracer. The tracee's pending
    /// signals are therefore looked up separately, and the `SIGCHLD` that each ptrace stop sends to the tracer is
    /// discarded.
    pub(super) fn is_ready(&self, thread: ThreadId, wanted: &[PollEvent]) -> io::Result<bool> {
        static TAKING: Mutex<()> = Mutex::new(());
        let Thread { process, node, .. } = self.threads[thread];
        if !self.nodes[node].reads_signals {
            return waits::is_ready(wanted);
        }
        let pending = self.signals(thread).map_or(0, |signals| signals.pending());
        if pending != 0 && pending & read_as_signals(&self.processes[process], wanted) != 0 {
            return Ok(true);
        }
        // Tracers on other threads share this process's pending `SIGCHLD`, so only one of them may consume it at a
        // time.
        let _alone = TAKING.lock();
        while waits::is_ready(wanted)? {
            if !system::take_signal(libc::SIGCHLD) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Records the pending signals that an `epoll` wait is about to report, so that edge-triggered watches report them
    /// only once.
    pub(super) fn on_epoll(&mut self, thread: ThreadId, fd: i32) -> io::Result<()> {
        let pending = self.signals(thread).map_or(0, |signals| signals.pending());
        let process = &mut self.processes[self.threads[thread].process];
        if pending != 0
            && let Some(queue) = process.shared_descriptor(fd)?
        {
            process.reported |= pending & read_as_signals(process, &[(queue, PollFlags::IN)]);
        }
        Ok(())
    }

    /// Returns whether a file descriptor is a `signalfd`.
    pub(super) fn is_signalfd(&self, process: ProcessId, fd: i32) -> bool {
        let text = std::fs::read_to_string(format!("/proc/{}/fdinfo/{fd}", self.processes[process].pid));
        text.is_ok_and(|text| text.contains("sigmask:"))
    }
}

impl Tracer {
    /// Corrects the information for a signal that a process is accepting: its code, overrun count, or child PID and CPU
    /// times.
    pub(super) fn correct_siginfo(&mut self, process: ProcessId, info: &mut [u8; SIZE], at: Layout) {
        match siginfo::read(info, at.code) {
            disguised if disguised < CODE_DISGUISE / 2 => siginfo::write(info, at.code, disguised - CODE_DISGUISE),
            libc::SI_TIMER => {
                let overrun = self.accept_timer(process, siginfo::read(info, at.timer));
                siginfo::write(info, at.overrun, overrun);
            }
            1.. if siginfo::read(info, 0) == libc::SIGCHLD => {
                if let Some(child) =
                    self.processes.iter().rev().find(|child| child.pid == siginfo::read(info, at.sender))
                {
                    siginfo::write(info, at.sender, child.virtual_pid);
                }
                info[at.times..at.times + 16].fill(0);
            }
            _ => {}
        }
    }

    /// Corrects the `siginfo_t` of the signal that is about to be delivered to a stopped thread.
    pub(super) fn correct_delivery(&mut self, thread: ThreadId) -> io::Result<()> {
        let tid = self.threads[thread].tid;
        let mut info = system::signal_info(tid)?;
        let before = info;
        self.correct_siginfo(self.threads[thread].process, &mut info, SIGINFO);
        if info == before { Ok(()) } else { system::set_signal_info(tid, &info) }
    }

    /// Corrects the signal information that a system call wrote to the `length` bytes at `address`.
    pub(super) fn correct_in_memory(
        &mut self,
        process: ProcessId,
        address: u64,
        length: usize,
        at: Layout,
    ) -> io::Result<()> {
        for start in (0..length / SIZE).map(|index| address + (index * SIZE) as u64) {
            let mut info = self.processes[process].memory.read(start)?;
            self.correct_siginfo(process, &mut info, at);
            self.processes[process].memory.write(start, &info)?;
        }
        Ok(())
    }
}

/// Returns the real process group ID of a process.
fn group_of(pid: pid_t) -> Option<pid_t> {
    let pid = rustix::process::Pid::from_raw(pid)?;
    rustix::process::getpgid(Some(pid)).ok().map(rustix::process::Pid::as_raw_pid)
}

/// Kills a process, which may already have exited.
pub(super) fn kill_if_alive(pid: pid_t) {
    system::signal_process(pid, libc::SIGKILL).or_else(ignore_no_such_thread).ok();
}
