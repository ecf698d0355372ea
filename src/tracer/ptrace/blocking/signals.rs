//! Handles signals. The real kernel delivers them: when a signal is pending for a parked thread, the tracer lets the
//! thread enter its system call, and the kernel interrupts that call.

use std::io;
use std::os::fd::AsRawFd as _;
use std::sync::Mutex;

use libc::{c_int, pid_t};
use rustix::event::PollFlags;

use super::waits::TimeFormat;
use crate::kernel::descriptors::WakeReason;
use crate::kernel::signals::{Signals, bit};
use crate::ptrace::host::proc_text::read_proc_text;
use crate::ptrace::host::readiness::{self, PollEvent};
use crate::ptrace::host::registers::{Call, CycleCounter, calls};
use crate::ptrace::host::siginfo::{self, Layout, SIGINFO, SIZE, SignalInfo};
use crate::ptrace::host::system;
use crate::ptrace::records::process::{
    Decision, OnTimeout, Parked, Process, ProcessId, ProcessState, Resume, Thread, ThreadId, ThreadState, Waiting,
};
use crate::ptrace::{Tracer, ignore_no_such_thread};

/// The PIDs with which `kill` addresses the caller's process group, and all processes.
const OWN_GROUP: pid_t = 0;
const ALL_PROCESSES: pid_t = -1;
/// The flags of `clock_nanosleep` for a relative time.
const RELATIVE_SLEEP: u64 = 0;

/// The arguments of `kill` or a related call.
struct KillArguments {
    /// The virtual ID of the receiving thread, process or process group.
    target: pid_t,
    signal: c_int,
    /// The address of the caller's `siginfo_t`, or 0 if there is none.
    info_address: u64,
}

impl Tracer {
    /// Handles a signal-delivery-stop. Returns how to resume the thread, or `None` if its turn has ended.
    ///
    /// Signals that the tracer has caused itself, such as those of emulated instructions, are not delivered.
    pub(crate) fn on_signal(&mut self, thread: ThreadId, signal: c_int) -> io::Result<Option<Resume>> {
        match signal {
            libc::SIGSEGV => {
                let was_emulated = self.emulate_cycle_counter(thread)?;
                if was_emulated { Ok(Some(Resume::Continue)) } else { self.forward_signal(thread, signal) }
            }
            libc::SIGTRAP => self.on_sigtrap(thread),
            // The tracer uses `SIGSTOP` to preempt threads. It is never delivered, because a thread in a group-stop
            // could not be traced further.
            libc::SIGSTOP => {
                self.preempt(thread)?;
                Ok(None)
            }
            // These signals could cause a group-stop too.
            libc::SIGTSTP | libc::SIGTTIN | libc::SIGTTOU => Ok(Some(Resume::Continue)),
            _ => self.forward_signal(thread, signal),
        }
    }

    /// Handles a `SIGTRAP`. The program gets the signal only if none of the tracer's breakpoints has caused it.
    fn on_sigtrap(&mut self, thread: ThreadId) -> io::Result<Option<Resume>> {
        let was_emulated = self.emulate_random_instruction(thread)?;
        if was_emulated {
            return Ok(Some(Resume::Continue));
        }
        if self.is_in_sweeper(thread)? {
            return self.on_sweeper_round(thread);
        }
        match self.take_hit_breakpoint(thread)? {
            Some(breakpoint) => self.on_switch_breakpoint(thread, breakpoint),
            None => self.forward_signal(thread, libc::SIGTRAP),
        }
    }

    /// Delivers a signal to the program, after correcting its information and the sleep that it has interrupted.
    fn forward_signal(&mut self, thread: ThreadId, signal: c_int) -> io::Result<Option<Resume>> {
        self.correct_delivery(thread)?;
        if let Some(interrupted) = self.threads[thread].interrupted.take() {
            self.correct_remaining_sleep(thread, &interrupted)?;
        }
        Ok(Some(Resume::Signal(signal)))
    }

    /// Overwrites the remaining time of an interrupted sleep, which the kernel has computed from the real clock.
    fn correct_remaining_sleep(&self, thread: ThreadId, interrupted: &Parked) -> io::Result<()> {
        let Parked { call, due: Some(due), .. } = interrupted else { return Ok(()) };
        let Some(address) = remaining_time_address(call) else { return Ok(()) };
        let Thread { process, node, .. } = self.threads[thread];
        let remaining = due.node_time.since(self.node_time(node));
        self.processes[process].memory.write_pair(address, TimeFormat::Timespec.encode(remaining))
    }

    /// Emulates the instruction at which a thread has stopped if it reads the cycle counter. Returns whether it did.
    fn emulate_cycle_counter(&mut self, thread: ThreadId) -> io::Result<bool> {
        let Thread { tid, process, node, .. } = self.threads[thread];
        let call = Call::read(tid)?;
        let Some(instruction) = CycleCounter::at(&self.processes[process].memory, call.position()) else {
            return Ok(false);
        };
        call.count_cycles(tid, instruction, self.monotonic_ns(node))?;
        Ok(true)
    }

    /// Wakes each parked thread of a node that has a pending signal, so that the kernel interrupts its call and
    /// delivers the signal. Returns whether any thread was woken.
    pub(crate) fn deliver_signals(&mut self, node: usize) -> io::Result<bool> {
        let mut has_woken = false;
        // A signal to a process wakes only one of its threads, which `threads_of` lists together.
        let mut current_process = None;
        let mut claimed_signals = 0;
        for thread in self.threads_of(node) {
            let process = self.threads[thread].process;
            if current_process != Some(process) {
                current_process = Some(process);
                claimed_signals = 0;
            }
            has_woken |= self.interrupt_if_signaled(thread, &mut claimed_signals)?;
        }
        Ok(has_woken)
    }

    /// Wakes a parked thread if a pending signal interrupts its call, and returns whether it did. `claimed_signals`
    /// collects the signals to the whole process that have woken a thread, and so wake no other.
    fn interrupt_if_signaled(&mut self, thread: ThreadId, claimed_signals: &mut u64) -> io::Result<bool> {
        let ThreadState::Parked(parked) = &self.threads[thread].state else { return Ok(false) };
        let Some(mut signals) = self.signals(thread) else { return Ok(false) };
        signals.blocked = parked.mask.unwrap_or(signals.blocked);
        let awaited = if let Waiting::Signals(set) = parked.waiting { set } else { 0 };

        let is_interrupted = signals.claim_interruption(awaited, claimed_signals);
        if is_interrupted {
            // Skip the delay, during which another thread could accept the signal.
            self.threads[thread].delay = None;
            self.threads[thread].interrupted = self.let_run(thread)?;
        }
        Ok(is_interrupted)
    }

    /// Handles `kill` and related calls. Signals can reach only processes on the same node.
    pub(crate) fn kill_call(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let Thread { node, process, .. } = self.threads[thread];
        let Some(KillArguments { target, signal, info_address }) = self.kill_arguments(thread, call) else {
            // The call has a pidfd that refers to none of the node's processes, so there is no ID to translate.
            return Ok(Decision::Pass);
        };
        let is_for_thread = matches!(call.number, libc::SYS_tkill | libc::SYS_tgkill | libc::SYS_rt_tgsigqueueinfo);
        let info = if info_address == 0 {
            let code = if is_for_thread { libc::SI_TKILL } else { libc::SI_USER };
            SignalInfo::by_process(code, self.processes[process].virtual_pid)
        } else {
            SignalInfo(self.processes[process].memory.read(info_address)?)
        };

        let sent = if is_for_thread {
            self.kill_thread(node, target, signal, info)
        } else {
            self.kill_process(process, target, signal, info)
        };
        // The signal may interrupt a parked call, or make a `signalfd` readable.
        self.nodes[node].signaled = true;
        self.nodes[node].wake_reason.add(WakeReason::Activity);

        Ok(Decision::Return(match sent {
            Ok(()) => 0,
            Err(error) => -i64::from(error.raw_os_error().unwrap_or(libc::ESRCH)),
        }))
    }

    /// Decodes `kill` or a related call. Returns `None` for a pidfd that refers to none of the node's processes.
    fn kill_arguments(&self, thread: ThreadId, call: &Call) -> Option<KillArguments> {
        let (target, signal, info_address) = match (call.number, call.arguments) {
            (libc::SYS_kill | libc::SYS_tkill, [id, signal, ..]) => (id as pid_t, signal, 0),
            (libc::SYS_tgkill, [_, tid, signal, ..]) => (tid as pid_t, signal, 0),
            (libc::SYS_rt_tgsigqueueinfo, [_, tid, signal, info, ..]) => (tid as pid_t, signal, info),
            (libc::SYS_rt_sigqueueinfo, [pid, signal, info, ..]) => (pid as pid_t, signal, info),
            // The call is `pidfd_send_signal`.
            (_, [pidfd, signal, info, ..]) => {
                let process = self.process_of_descriptor(thread, pidfd as i32)?;
                (self.processes[process].virtual_pid, signal, info)
            }
        };
        Some(KillArguments { target, signal: signal as c_int, info_address })
    }

    /// Sends a signal to the processes that the virtual `id` denotes in `kill`.
    fn kill_process(&mut self, sender: ProcessId, id: pid_t, signal: c_int, info: SignalInfo) -> io::Result<()> {
        let targets = self.kill_targets(sender, id);
        if targets.is_empty() {
            return Err(io::Error::from_raw_os_error(libc::ESRCH));
        }
        // The tracer reserves `SIGSTOP` for preemption.
        if signal == libc::SIGSTOP {
            return Ok(());
        }

        for target in targets {
            // A signal to a zombie has no effect.
            if self.processes[target].state == ProcessState::Alive {
                self.signal_target(sender, target, signal, info)?;
            }
        }
        Ok(())
    }

    /// Sends a signal to a live process. `SIGKILL` also releases the robust futexes of the process, and reaps it unless
    /// it is the sender.
    fn signal_target(
        &mut self,
        sender: ProcessId,
        target: ProcessId,
        signal: c_int,
        info: SignalInfo,
    ) -> io::Result<()> {
        let kills = signal == libc::SIGKILL;
        // The futexes have to be released while the process still has its memory.
        if kills {
            self.release_all_robust_futexes(target);
        }
        system::send_signal(self.processes[target].pid, None, signal, &info.to_send(signal))?;
        if kills && target != sender {
            self.reap_process(target)?;
        }
        Ok(())
    }

    /// Returns the processes on the sender's node that the virtual `id` denotes in `kill`.
    fn kill_targets(&self, sender: ProcessId, id: pid_t) -> Vec<ProcessId> {
        let Process { node, pid: sender_pid, .. } = self.processes[sender];
        let node_processes = &self.nodes[node].processes;
        let group = match id {
            1.. => return Vec::from_iter(self.process_by_virtual_pid(node, id)),
            ALL_PROCESSES => return node_processes.clone(),
            OWN_GROUP => group_of(sender_pid),
            negated_group => self.real_process_id(node, negated_group.wrapping_neg()),
        };
        node_processes.iter().copied().filter(|process| group_of(self.processes[*process].pid) == group).collect()
    }

    /// Sends a signal to the thread with the virtual `id`. `SIGSTOP`, which is reserved for preemption, is dropped.
    fn kill_thread(&self, node: usize, id: pid_t, signal: c_int, info: SignalInfo) -> io::Result<()> {
        let target = self.threads_of(node).into_iter().find(|thread| self.threads[*thread].virtual_tid == id);
        let target = target.ok_or_else(|| io::Error::from_raw_os_error(libc::ESRCH))?;
        let Thread { tid, process, .. } = self.threads[target];
        if signal == libc::SIGSTOP {
            return Ok(());
        }
        system::send_signal(self.processes[process].pid, Some(tid), signal, &info.to_send(signal))
    }

    /// Sends a thread the signal that its own system call causes.
    pub(crate) fn raise(&self, thread: ThreadId, signal: c_int) {
        let Thread { node, process, virtual_tid, .. } = self.threads[thread];
        let info = SignalInfo::by_process(libc::SI_USER, self.processes[process].virtual_pid);
        // An error means that the thread has been killed.
        self.kill_thread(node, virtual_tid, signal, info).ok();
    }

    /// Handles `pause` and `rt_sigsuspend`, which wait until a signal interrupts them.
    pub(crate) fn await_signal(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let Thread { process, node, .. } = self.threads[thread];
        // A signal that ends the wait may be pending already.
        self.nodes[node].signaled = true;

        // `pause` keeps the thread's signal mask, and `rt_sigsuspend` replaces it during the wait.
        let mask = if call.number == calls::SYS_pause {
            None
        } else {
            let [mask_address, ..] = call.arguments;
            Some(self.processes[process].memory.read_u64(mask_address)?)
        };
        // The wait is a sleep without a deadline, which only a signal can end.
        Ok(Decision::Park { waiting: Waiting::Time, due: None, on_timeout: OnTimeout::Run, mask })
    }

    /// Handles `rt_sigtimedwait`, which waits for any signal in a set.
    pub(crate) fn await_signal_in_set(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let Thread { process, node, .. } = self.threads[thread];
        // A signal that ends the wait may be pending already.
        self.nodes[node].signaled = true;

        let [set_address, _, timeout_address, ..] = call.arguments;
        let set = self.processes[process].memory.read_u64(set_address)?;
        let due = self.read_relative_time(thread, timeout_address)?;
        // With a timeout of zero, `rt_sigtimedwait` does not block in the kernel.
        if due == Some(self.node_time(node)) {
            return Ok(Decision::Pass);
        }
        let on_timeout = OnTimeout::Return(-i64::from(libc::EAGAIN));
        Ok(Decision::Park { waiting: Waiting::Signals(set), due, on_timeout, mask: None })
    }
}

/// Returns the set of signals that can be read from the signalfds among `descriptors`, or from signalfds that they
/// watch through epoll.
fn readable_signals(process: &Process, descriptors: &[PollEvent]) -> u64 {
    let mut readable = 0;
    for (descriptor, _) in descriptors {
        let path = format!("/proc/self/fdinfo/{}", descriptor.as_raw_fd());
        let fdinfo = read_proc_text(path).unwrap_or_default();
        readable |= signal_set(&fdinfo, "sigmask").unwrap_or(0);
        for watch in fdinfo.lines().filter_map(EpollWatch::parse) {
            readable |= watch.reportable_signals(process);
        }
    }
    readable
}

/// Polls for the `wanted` events, and discards the `SIGCHLD` that each ptrace stop sends to the tracer.
fn poll_without_own_sigchld(wanted: &[PollEvent]) -> io::Result<bool> {
    // Tracers on other threads share this process's pending `SIGCHLD`, so only one of them may consume it at a time.
    static SIGCHLD_LOCK: Mutex<()> = Mutex::new(());
    let _guard = SIGCHLD_LOCK.lock();
    while readiness::is_ready(wanted)? {
        // If the tracer had a `SIGCHLD`, that alone may have made a `signalfd` ready, so poll again.
        let had_sigchld = system::take_signal(libc::SIGCHLD);
        if !had_sigchld {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Parses the set of signals that a file in `/proc` lists under `key`.
fn signal_set(text: &str, key: &str) -> Option<u64> {
    let value = text.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix(":\t"))?;
    u64::from_str_radix(value, 16).ok()
}

/// A file descriptor that an epoll watches.
struct EpollWatch<'a> {
    fd: &'a str,
    events: c_int,
}

impl<'a> EpollWatch<'a> {
    /// Parses a line of an epoll's fdinfo, such as `tfd: 5 events: 80000019 ...`.
    fn parse(line: &'a str) -> Option<Self> {
        let mut words = line.strip_prefix("tfd:")?.split_ascii_whitespace();
        let fd = words.next()?;
        let events = u32::from_str_radix(words.nth(1)?, 16).ok()?;
        Some(Self { fd, events: events.cast_signed() })
    }

    /// Returns the set of signals that the watch would report, which is empty unless it waits to read a `signalfd`.
    fn reportable_signals(&self, process: &Process) -> u64 {
        if self.events & libc::EPOLLIN == 0 {
            return 0;
        }
        let fdinfo = read_proc_text(format!("/proc/{}/fdinfo/{}", process.pid, self.fd)).unwrap_or_default();
        let signals = signal_set(&fdinfo, "sigmask").unwrap_or(0);
        // An edge-triggered watch reports each signal only once.
        let is_edge_triggered = self.events & libc::EPOLLET != 0;
        if is_edge_triggered { signals & !process.reported } else { signals }
    }
}

impl Tracer {
    /// Returns whether a signal is pending for a process or any of its threads.
    pub(crate) fn is_pending(&self, process: ProcessId, signal: c_int) -> bool {
        let mut signals = self.processes[process].threads.iter().filter_map(|thread| self.signals(*thread));
        signals.any(|signals| signals.pending() & bit(signal) != 0)
    }

    /// Returns a thread's signal sets, or `None` if the thread has exited.
    pub(crate) fn signals(&self, thread: ThreadId) -> Option<Signals> {
        let Thread { tid, process, .. } = self.threads[thread];
        let text = read_proc_text(format!("/proc/{}/task/{tid}/status", self.processes[process].pid)).ok()?;
        let set = |key| signal_set(&text, key);
        Some(Signals {
            own: set("SigPnd")?,
            shared: set("ShdPnd")?,
            blocked: set("SigBlk")?,
            ignored: set("SigIgn")?,
            caught: set("SigCgt")?,
        })
    }

    /// Returns whether any of these poll events is ready for a thread.
    ///
    /// A `signalfd` reports the signals of the thread that polls it, which here is the tracer. The tracee's pending
    /// signals are therefore looked up separately, and the `SIGCHLD` that each ptrace stop sends to the tracer is
    /// discarded.
    pub(crate) fn is_ready(&self, thread: ThreadId, wanted: &[PollEvent]) -> io::Result<bool> {
        let Thread { process, node, .. } = self.threads[thread];
        if !self.nodes[node].reads_signals {
            return readiness::is_ready(wanted);
        }
        let pending = self.signals(thread).map_or(0, |signals| signals.pending());
        if pending != 0 && pending & readable_signals(&self.processes[process], wanted) != 0 {
            return Ok(true);
        }
        poll_without_own_sigchld(wanted)
    }

    /// Records the pending signals that an `epoll` wait is about to report, so that edge-triggered watches report them
    /// only once.
    pub(crate) fn on_epoll(&mut self, thread: ThreadId, fd: i32) -> io::Result<()> {
        let pending = self.signals(thread).map_or(0, |signals| signals.pending());
        let process = &mut self.processes[self.threads[thread].process];
        if pending != 0
            && let Some(queue) = process.shared_descriptor(fd)?
        {
            process.reported |= pending & readable_signals(process, &[(queue, PollFlags::IN)]);
        }
        Ok(())
    }

    /// Returns whether a file descriptor is a `signalfd`.
    pub(crate) fn is_signalfd(&self, process: ProcessId, fd: i32) -> bool {
        let text = read_proc_text(format!("/proc/{}/fdinfo/{fd}", self.processes[process].pid));
        text.is_ok_and(|text| text.contains("sigmask:"))
    }
}

impl Tracer {
    /// Corrects the information for a signal that a process is accepting: its code, overrun count, or child PID and CPU
    /// times.
    pub(super) fn correct_siginfo(&mut self, process: ProcessId, info: &mut [u8; SIZE], layout: Layout) {
        let code = siginfo::read(info, layout.code);
        let is_from_kernel = code > 0;
        if let Some(original_code) = siginfo::undisguised(code) {
            siginfo::write(info, layout.code, original_code);
        } else if code == libc::SI_TIMER {
            let overrun = self.accept_timer(process, siginfo::read(info, layout.timer));
            siginfo::write(info, layout.overrun, overrun);
        } else if is_from_kernel && siginfo::read(info, siginfo::SIGNAL) == libc::SIGCHLD {
            self.correct_sigchld(info, layout);
        }
    }

    /// Replaces the child's real PID with its virtual one, and its CPU times with zero.
    fn correct_sigchld(&self, info: &mut [u8; SIZE], layout: Layout) {
        let child_pid = siginfo::read(info, layout.sender);
        // The kernel reuses PIDs, so the newest process counts.
        if let Some(child) = self.processes.iter().rfind(|child| child.pid == child_pid) {
            siginfo::write(info, layout.sender, child.virtual_pid);
        }
        info[layout.times..layout.times + siginfo::TIMES_BYTES].fill(0);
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
    pub(crate) fn correct_in_memory(
        &mut self,
        process: ProcessId,
        address: u64,
        length: usize,
        layout: Layout,
    ) -> io::Result<()> {
        for start in (0..length / SIZE).map(|index| address + (index * SIZE) as u64) {
            let mut info = self.processes[process].memory.read(start)?;
            self.correct_siginfo(process, &mut info, layout);
            self.processes[process].memory.write(start, &info)?;
        }
        Ok(())
    }
}

/// Returns the address at which a call wants its remaining time. Only a relative sleep can ask for that.
const fn remaining_time_address(call: &Call) -> Option<u64> {
    match (call.number, call.arguments) {
        (libc::SYS_nanosleep, [_, address, ..]) | (libc::SYS_clock_nanosleep, [_, RELATIVE_SLEEP, _, address, ..])
            if address != 0 =>
        {
            Some(address)
        }
        _ => None,
    }
}

/// Returns the real process group ID of a process.
fn group_of(pid: pid_t) -> Option<pid_t> {
    let pid = rustix::process::Pid::from_raw(pid)?;
    rustix::process::getpgid(Some(pid)).ok().map(rustix::process::Pid::as_raw_pid)
}

/// Kills a process, which may already have exited.
pub(crate) fn kill_if_alive(pid: pid_t) {
    system::signal_process(pid, libc::SIGKILL).or_else(ignore_no_such_thread).ok();
}
