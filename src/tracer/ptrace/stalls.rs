//! Keeps a run from hanging on threads that do not stop on their own, because they are computing or are blocked in an
//! untrapped system call. Also collects the resulting warnings about nondeterminism.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Instant;

use libc::pid_t;
use rustix::net::SocketAddrAny;

use super::process::{Resume, Thread, ThreadId, ThreadState};
use super::registers::NO_CALL;
use super::spins::Activity;
use super::system::{self, INTERRUPTED, WaitMode, Waited};
use super::unsealed::Unsealed;
use super::{Tracer, UnreadOutputs, ignore_no_such_thread, syscalls};
use crate::kernel::descriptors::WakeReason;
use gossip_gloomers_runtime::time::Duration;

/// The CPU time after which a thread that makes no trapped system call is first examined, and preempted if it spins.
/// The time until the next examination doubles.
const SPIN_CPU: Duration = Duration::from_millis(100);
/// The CPU time after which a thread is preempted even if it seems to make progress, because it may be counting while
/// it spins. Once a run has had a preemption, it is inexact anyway, and [`SPIN_CPU`] applies instead.
const MAX_COMPUTATION: Duration = Duration::from_secs(4);
/// The virtual time that passes on each preemption, because the thread may be waiting for the clock to advance.
const SPIN_STEP: Duration = Duration::from_millis(10);
/// A node is also preempted after this many ptrace stops at one instant, which take about 200 ms of real time.
const BUSY_STOPS: u32 = 20_000;
/// A preemption caused by `BUSY_STOPS` counts as this many ordinary preemptions.
const BUSY_STEPS: u32 = 3;
/// The number of preemptions without blocking after which the run is aborted.
const MAX_BUSY_STEPS: u32 = 100;
/// The number of consecutive checks that must find a thread asleep in the kernel before the tracer moves on without it.
const ASLEEP_CHECKS: u32 = 2;
/// The maximum real time that a thread may spend in uninterruptible sleep, waiting for a device.
const MAX_DEVICE_WAIT: Duration = Duration::from_secs(10);

/// The warning for a system that does not allow disabling address space layout randomization.
const ADDRESSES_VARY: &str = "this system does not allow disabling address randomization (personality); Docker allows \
                              it only with --security-opt seccomp=unconfined. A node whose messages depend on memory \
                              addresses, such as the order of a table keyed by pointers, may behave differently in \
                              runs with the same seed";

/// The warning for a program whose random number instructions cannot all be intercepted.
const HARDWARE_RANDOMNESS: &str = "a program may get random numbers from the CPU (RDRAND, RDSEED) that cannot be \
                                   intercepted, because it does so in more than four places or the system has no \
                                   hardware breakpoints. The same seed may not reproduce this test";

/// The number of system calls that one note names. A program that probes the kernel may try hundreds.
const MAX_NAMED_CALLS: usize = 8;

/// A value that is never a valid TID.
const NO_THREAD: pid_t = 0;
/// The ID with which a wait accepts any thread.
const ANY_THREAD: pid_t = -1;
/// The letters in `/proc/PID/stat` for interruptible and uninterruptible sleep.
const ASLEEP: char = 'S';
const IN_DEVICE_WAIT: char = 'D';

/// The ways in which a run depended on real time or on the outside world.
#[derive(Debug, Clone, Default)]
pub(super) struct Nondeterminism {
    /// The number of times that a busy thread was preempted.
    interrupted: u64,
    /// The number of times that a thread blocked in an untrapped system call.
    untrapped: u64,
    /// The most recent such system call.
    call: Option<i64>,
    /// Whether address space layout randomization could not be disabled.
    pub(super) addresses_vary: bool,
    /// Whether a program may have received random numbers from the CPU.
    pub(super) has_hardware_randomness: bool,
    /// Descriptions of the nodes' interactions with the outside world.
    external: BTreeSet<String>,
    /// The real sockets on which nodes listen.
    listening: BTreeSet<(String, SocketAddrAny)>,
    /// Whether the test cannot run in real time, so that no message may advise that.
    pub(super) needs_virtual_time: bool,
    /// Descriptions of the operations that were denied to programs.
    refused: BTreeSet<String>,
    /// For each remark about calls that are not simulated, the first node that made such a call, and their names.
    unsimulated: BTreeMap<&'static str, (String, BTreeSet<String>)>,
    pub(super) unsealed: Unsealed,
}

impl Nondeterminism {
    /// Returns whether the run is deterministic. Address randomization is ignored because it affects few programs.
    pub(super) fn is_none(&self) -> bool {
        self.interrupted == 0 && self.untrapped == 0 && self.external.is_empty() && !self.has_hardware_randomness
    }

    /// Records that a node did something whose outcome may depend on the outside world.
    pub(super) fn record_external(&mut self, node: &str, what: &str) {
        self.external.insert(format!("{node} {what}{}", self.advice("; run it in real time")));
    }

    /// Returns `advice`, which recommends real time, or nothing if the test cannot run in real time.
    pub(super) const fn advice(&self, advice: &'static str) -> &'static str {
        if self.needs_virtual_time { "" } else { advice }
    }

    /// Records that a node listens on a real socket.
    pub(super) fn listens(&mut self, node: &str, at: SocketAddrAny) {
        self.listening.insert((node.to_owned(), at));
    }

    /// Returns whether a node itself listens at the address to which it has connected.
    pub(super) fn connects_to_itself(&self, node: &str, at: &SocketAddrAny) -> bool {
        self.listening.contains(&(node.to_owned(), at.clone()))
    }

    /// Records that an operation was denied to a node.
    pub(super) fn refused(&mut self, node: &str, what: &str) {
        let advice = self.advice("; if this matters, run it without --virtual-time");
        self.refused.insert(format!("{node} {what}{advice}"));
    }

    /// Records that a node made a system call that is not simulated. `remark` explains the consequence.
    pub(super) fn unsimulated(&mut self, node: &str, call: i64, remark: &'static str) {
        let (first, calls) = self.unsimulated.entry(remark).or_insert_with(|| (node.to_owned(), BTreeSet::new()));
        if first == node && calls.len() < MAX_NAMED_CALLS {
            calls.insert(syscalls::name(call));
        }
    }

    /// Returns the warnings to show to the user.
    pub(super) fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        let reasons = self.real_time_reasons().join(", ");
        if !reasons.is_empty() {
            warnings.push(format!("this test depended on real time, so the same seed may not reproduce it: {reasons}"));
        }
        if self.addresses_vary {
            warnings.push(ADDRESSES_VARY.to_owned());
        }
        if self.has_hardware_randomness {
            warnings.push(HARDWARE_RANDOMNESS.to_owned());
        }

        warnings.extend(self.refused.iter().cloned());
        warnings.extend(self.unsealed.notes());
        for (remark, (node, calls)) in &self.unsimulated {
            let calls = calls.iter().cloned().collect::<Vec<_>>().join(", ");
            let remark = remark.trim_end_matches('.');
            warnings.push(format!("{node} made a system call that is not simulated ({calls}). {remark}"));
        }
        warnings
    }

    /// Returns a clause for each way in which the run depended on real time.
    fn real_time_reasons(&self) -> Vec<String> {
        let how_often = |count: u64| if count == 1 { "once".to_owned() } else { format!("{count} times") };
        let mut reasons = Vec::new();
        if self.interrupted > 0 {
            let times = how_often(self.interrupted);
            reasons.push(format!("a thread that may have been spinning was interrupted {times}"));
        }
        if self.untrapped > 0 {
            let times = how_often(self.untrapped);
            let call = self.call.map(syscalls::name);
            let call = call.as_deref().unwrap_or("unknown");
            reasons.push(format!("a thread blocked {times} in a system call that is not simulated ({call})"));
        }
        reasons.extend(self.external.iter().cloned());
        reasons
    }
}

/// The signs of a stall that a running thread has shown since it was resumed.
struct StallWatch {
    /// The number of consecutive checks that have found the thread asleep.
    asleep_checks: u32,
    /// When the thread was first found waiting for a device.
    device_wait_start: Option<Instant>,
    /// The thread's CPU time from which the length of its computation is measured.
    computation_start: Option<Duration>,
    /// The length of the computation at which the thread is examined next.
    next_examination: Duration,
}

impl StallWatch {
    const fn new() -> Self {
        Self { asleep_checks: 0, device_wait_start: None, computation_start: None, next_examination: SPIN_CPU }
    }

    /// Records that the thread waits for a device, and returns the real time since it was first found to do so.
    fn record_device_wait(&mut self) -> Duration {
        #[expect(clippy::disallowed_methods, reason = "real devices work in real time")]
        let now = Instant::now();
        let start = *self.device_wait_start.get_or_insert(now);
        now - start
    }
}

impl Tracer {
    /// Waits for a running thread to stop, and returns its wait status. Returns `None` if the thread is no longer
    /// running, for example because it blocked in an untrapped call.
    pub(super) fn wait_for(&mut self, thread: ThreadId) -> io::Result<Option<i32>> {
        let expects_stray_stop = self.threads[thread].has_stray_stop;
        let status = self.watch_until_stop(thread)?;
        if !expects_stray_stop || status != Some(INTERRUPTED) {
            return Ok(status);
        }

        // This `SIGSTOP` is left over from an earlier examination, and must not preempt the thread.
        self.threads[thread].has_stray_stop = false;
        self.resume(thread, Resume::Continue)?;
        self.watch_until_stop(thread)
    }

    /// Implements [`Tracer::wait_for`], but also returns a stop that is left over from an examination.
    fn watch_until_stop(&mut self, thread: ThreadId) -> io::Result<Option<i32>> {
        let Thread { tid, process, .. } = self.threads[thread];
        let mut watch = StallWatch::new();
        loop {
            if let Some(status) = self.wait_for_stop_or_tick(thread, &mut watch)? {
                return Ok(Some(status));
            }
            if !matches!(self.threads[thread].state, ThreadState::Running) {
                return Ok(None);
            }

            // The thread has not stopped, so it is blocked in the kernel, waits for a device, or computes.
            let Some(sample) = SchedulerSample::read(self.processes[process].pid, tid) else { continue };
            watch.asleep_checks = if sample.state == ASLEEP { watch.asleep_checks + 1 } else { 0 };
            if watch.asleep_checks >= ASLEEP_CHECKS {
                self.leave_in_untrapped_call(thread);
                return Ok(None);
            }

            if sample.state == IN_DEVICE_WAIT {
                let waited = watch.record_device_wait();
                if waited > MAX_DEVICE_WAIT {
                    return Err(self.stuck(thread, "has been waiting for a device", MAX_DEVICE_WAIT));
                }
            }

            if let Some(status) = self.examine_when_due(thread, sample.cpu_time, &mut watch)? {
                return Ok(Some(status));
            }
        }
    }

    /// Returns the wait status of a running thread once it stops. If a tick comes first, handles the pending events of
    /// other threads, and returns `None`.
    fn wait_for_stop_or_tick(&mut self, thread: ThreadId, watch: &mut StallWatch) -> io::Result<Option<i32>> {
        let tid = self.threads[thread].tid;
        loop {
            match self.ticks.wait(tid, WaitMode::Block)? {
                Waited::Changed(_, status) => {
                    let was_only_for_log = self.absorb_stop(thread, status)?;
                    if !was_only_for_log {
                        return Ok(Some(status));
                    }
                    watch.asleep_checks = 0;
                    // The thread may stop so often that no tick interrupts a wait.
                    if self.ticks.take() {
                        break;
                    }
                }
                Waited::Nothing => break,
                // The thread no longer exists under its ID, so wait for an event of any thread.
                Waited::NoChild => match self.handle_thread_events(WaitMode::Block, tid)? {
                    Some(status) => return Ok(Some(status)),
                    None => break,
                },
            }
        }

        // The thread may have stopped just after the timer tick. The timing of ticks must not affect whether the
        // thread is resumed immediately.
        self.handle_thread_events(WaitMode::Poll, tid)
    }

    /// Moves on without a thread that is asleep in the kernel. That makes the run nondeterministic, unless the thread
    /// only waits for room for its output.
    fn leave_in_untrapped_call(&mut self, thread: ThreadId) {
        let Thread { tid, process, .. } = self.threads[thread];
        self.threads[thread].state = ThreadState::Untracked;
        self.untracked.insert(thread);

        let call = BlockedCall::read(self.processes[process].pid, tid);
        let number = call.map(|call| call.number);
        self.threads[thread].last_call = number.unwrap_or(NO_CALL);
        if !call.is_some_and(|call| self.is_writing(thread, call)) {
            self.nondeterminism.untrapped += 1;
            self.nondeterminism.call = number;
        }
    }

    /// Examines a running thread if it has computed for long enough. Returns its wait status if it stays stopped,
    /// which is [`INTERRUPTED`] if it has to be preempted. Otherwise schedules the next examination.
    fn examine_when_due(
        &mut self,
        thread: ThreadId,
        cpu_time: Duration,
        watch: &mut StallWatch,
    ) -> io::Result<Option<i32>> {
        let Thread { tid, process, node, .. } = self.threads[thread];
        let start = *watch.computation_start.get_or_insert(cpu_time);
        let computed = cpu_time.saturating_sub(start);
        if computed < watch.next_examination {
            return Ok(None);
        }

        let patience = self.patience(thread);
        let may_continue = computed < patience;
        match self.examine(thread, may_continue)? {
            Activity::Stopped(status) => return Ok(Some(status)),
            Activity::Gone => {}
            Activity::Computes if may_continue => {
                // Move the start forward, so that the examination's own CPU time does not count as computation.
                let sample = SchedulerSample::read(self.processes[process].pid, tid);
                watch.computation_start = sample.map(|sample| sample.cpu_time.saturating_sub(computed));
                self.resume(thread, Resume::Continue)?;
            }
            Activity::Spins | Activity::Computes => {
                // Each `SPIN_CPU` of computation counts as a busy step. The preemption itself adds the last one.
                let busy_steps = (watch.next_examination.as_millis() / SPIN_CPU.as_millis()) as u32;
                self.nodes[node].busy_steps += busy_steps - 1;
                return Ok(Some(INTERRUPTED));
            }
        }

        // The intervals double, but the last examination comes when the patience runs out.
        watch.next_examination = patience.min(2 * watch.next_examination);
        Ok(None)
    }

    /// Returns how long a thread that seems to make progress may compute before it is preempted.
    fn patience(&self, thread: ThreadId) -> Duration {
        let node = self.threads[thread].node;
        if self.nondeterminism.interrupted > 0 {
            // The run is inexact already, so waiting gains nothing.
            SPIN_CPU
        } else if self.threads_of(node).len() > 1 || self.timers.next(|other| other == node).is_some() {
            MAX_COMPUTATION
        } else {
            // There is nothing that the thread could be waiting for.
            SPIN_CPU * MAX_BUSY_STEPS
        }
    }

    /// Returns whether a sleeping thread is blocked on its node's full output pipe or on a simulated socket. Both are
    /// drained before time advances, so the run stays deterministic.
    fn is_writing(&self, thread: ThreadId, call: BlockedCall) -> bool {
        let Thread { process, node, .. } = self.threads[thread];
        let Ok(Some(descriptor)) = self.processes[process].descriptor(call.first_argument as i32) else { return false };
        if self.simulated(&descriptor).is_some() {
            return true;
        }
        if !matches!(call.number, libc::SYS_write | libc::SYS_writev) {
            return false;
        }
        rustix::fs::fstat(descriptor).is_ok_and(|file| self.nodes[node].is_any_output(&file))
    }

    /// Advances time after a busy thread has been interrupted, and reschedules the thread.
    pub(super) fn preempt(&mut self, thread: ThreadId) -> io::Result<()> {
        self.nondeterminism.interrupted += 1;
        self.switches.on_spin(self.threads[thread].node, self.now);
        self.pass_time(thread, 1)?;
        self.make_ready(thread, Resume::Continue);
        // The thread may be waiting for one that is due now. A caller with frequent events would never wake that one.
        self.wake_due()
    }

    /// Counts a ptrace stop, and returns whether time was advanced. Time advances if a node stops very often at one
    /// instant, because the node may be waiting for the clock.
    pub(super) fn count_stop(&mut self, thread: ThreadId) -> io::Result<bool> {
        let state = &mut self.nodes[self.threads[thread].node];
        state.stops += 1;
        if state.stops < BUSY_STOPS {
            return Ok(false);
        }
        state.stops = 0;
        self.pass_time(thread, BUSY_STEPS)?;
        Ok(true)
    }

    /// Counts a stop that a thread does not have to make, so that a busy thread is preempted at the same point either
    /// way. Returns false, and counts nothing, if this stop would preempt the thread.
    pub(super) fn count_saved_stop(&mut self, thread: ThreadId) -> bool {
        let stops = &mut self.nodes[self.threads[thread].node].stops;
        let can_save = *stops + 1 < BUSY_STOPS;
        if can_save {
            *stops += 1;
        }
        can_save
    }

    /// Advances virtual time by `SPIN_STEP` although `thread` is still runnable, and sets the `preempted` flag.
    ///
    /// Adds `steps` to the node's busy steps. Once they reach [`MAX_BUSY_STEPS`], records the thread in `busy` and
    /// fails instead, because the node appears to be stuck.
    fn pass_time(&mut self, thread: ThreadId, steps: u32) -> io::Result<()> {
        let state = &mut self.nodes[self.threads[thread].node];
        state.busy_steps += steps;
        if state.busy_steps >= MAX_BUSY_STEPS {
            self.busy = Some(thread);
            return Err(self.stuck(thread, "has been computing without blocking", SPIN_CPU * MAX_BUSY_STEPS));
        }
        self.now = self.now + SPIN_STEP;
        self.preempted = true;
        Ok(())
    }

    /// Builds the error for a run that makes no progress.
    fn stuck(&self, thread: ThreadId, activity: &str, duration: Duration) -> io::Error {
        let Thread { node, process, tid, virtual_tid, last_call, .. } = self.threads[thread];
        let process = &self.processes[process];
        let name = std::fs::read_to_string(format!("/proc/{}/task/{tid}/comm", process.pid)).unwrap_or_default();
        let name = name.trim();

        let node = &self.names[node];
        let pid = process.virtual_pid;
        let seconds = duration.as_secs();
        let call = syscalls::name(last_call);
        let advice = self.nondeterminism.advice(". If it busy-waits for the clock, run it without --virtual-time");
        io::Error::other(format!(
            "{node}: thread {virtual_tid} of process {pid} ({name}) {activity} for {seconds} s, which keeps virtual \
             time from advancing. Its last system call was {call}{advice}",
        ))
    }

    /// Handles the pending events of threads other than `running`. Only the first wait may block.
    /// Returns the wait status of `running` if it has stopped.
    fn handle_thread_events(&mut self, first_wait: WaitMode, running: pid_t) -> io::Result<Option<i32>> {
        let mut mode = first_wait;
        while let Waited::Changed(tid, status) = self.ticks.wait(ANY_THREAD, mode)? {
            mode = WaitMode::Poll;
            let Some(&thread) = self.by_tid.get(&tid) else {
                // This is a new thread. Its parent's clone event will follow, and the handler for that event looks the
                // thread up in `early`.
                self.early.insert(tid);
                continue;
            };

            // After a stop that was only for the log, the thread is running again.
            let was_only_for_log = self.absorb_stop(thread, status)?;
            if tid == running {
                return Ok(if was_only_for_log { None } else { Some(status) });
            }
            if was_only_for_log {
                continue;
            }

            let is_exiting = libc::WIFSTOPPED(status) && system::ptrace_event(status) == libc::PTRACE_EVENT_EXIT;
            if is_exiting {
                system::resume(tid, system::Until::NextEvent, 0).or_else(ignore_no_such_thread)?;
            } else if let Some(resume) = self.on_stop(thread, status)? {
                self.make_ready(thread, resume);
            }
        }
        Ok(None)
    }

    /// Waits until each thread that has returned from an untrapped call has stopped. Returns whether any thread is
    /// ready.
    pub(super) fn await_untracked(&mut self) -> io::Result<bool> {
        if self.untracked.is_empty() {
            return Ok(false);
        }
        self.handle_thread_events(WaitMode::Poll, NO_THREAD)?;
        for thread in std::mem::take(&mut self.untracked) {
            let Thread { tid, process, node, state: ThreadState::Untracked, .. } = self.threads[thread] else {
                continue;
            };
            // The thread may have run and blocked again since the node's output was last read.
            let state = &mut self.nodes[node];
            state.wake_reason.add(WakeReason::Activity);
            state.has_run = true;
            state.unread = UnreadOutputs::BOTH;

            let sample = SchedulerSample::read(self.processes[process].pid, tid);
            if sample.is_some_and(|sample| sample.state == ASLEEP) {
                self.untracked.insert(thread);
                continue;
            }
            self.threads[thread].state = ThreadState::Running;
            if let Some(status) = self.wait_for(thread)?
                && let Some(resume) = self.on_stop(thread, status)?
            {
                self.make_ready(thread, resume);
            }
        }
        Ok(self.has_ready_threads())
    }

    /// Describes the untrapped system call in which one of a node's threads is blocked, if any.
    #[must_use]
    pub fn describe_untrapped_call(&self, node: usize) -> Option<String> {
        let Thread { process, virtual_tid, last_call, .. } =
            self.untracked.iter().map(|thread| &self.threads[*thread]).find(|thread| thread.node == node)?;
        let pid = self.processes[*process].virtual_pid;
        let call = syscalls::name(*last_call);
        let advice = self.nondeterminism.advice("; run without --virtual-time");
        Some(format!("thread {virtual_tid} of process {pid} is blocked in {call}, which takes real time{advice}"))
    }

    /// Describes a file that a node missed or an unsupported feature that it tried to use, as a clause to append to its
    /// failure message. Many programs only probe for such a thing and then do without it.
    #[must_use]
    pub fn describe_unsupported_feature(&self, node: usize) -> Option<String> {
        let feature = self.nodes[node].missed.map(|missed| {
            format!("it had also asked for {missed}, which is unavailable in virtual time and may be unrelated")
        });
        match (self.describe_missing_file(node), feature) {
            (Some(file), Some(feature)) => Some(format!("{file}; {feature}")),
            (file, feature) => file.or(feature),
        }
    }

    /// Returns whether any thread is blocked in an untrapped call, such as a write to a full pipe.
    #[must_use]
    pub fn has_untracked_threads(&self) -> bool {
        !self.untracked.is_empty()
    }

    /// Checks, at most once per tick, for processes that were killed from outside. Returns whether there is new work.
    pub(super) fn detect_outside_kills(&mut self) -> io::Result<bool> {
        if !self.ticks.take() {
            return Ok(false);
        }
        self.handle_thread_events(WaitMode::Poll, NO_THREAD)?;
        Ok(self.has_ready_threads() || self.nodes.iter().any(|state| state.signaled))
    }
}

/// A thread's state and CPU time, as the kernel's scheduler reports them.
struct SchedulerSample {
    /// A letter such as [`ASLEEP`].
    state: char,
    cpu_time: Duration,
}

impl SchedulerSample {
    /// Returns `None` if the thread has exited.
    fn read(pid: pid_t, tid: pid_t) -> Option<Self> {
        let folder = format!("/proc/{pid}/task/{tid}");
        // The file has the form `ID (COMMAND) STATE ...`, and the command may contain any character.
        let stat = std::fs::read_to_string(format!("{folder}/stat")).ok()?;
        let (_, fields) = stat.rsplit_once(") ")?;
        let state = fields.chars().next()?;

        let schedstat = std::fs::read_to_string(format!("{folder}/schedstat")).ok()?;
        let cpu_time_ns = schedstat.split(' ').next()?.parse().ok()?;
        Some(Self { state, cpu_time: Duration::from_nanos(cpu_time_ns) })
    }
}

/// The system call in which a thread is blocked.
#[derive(Clone, Copy)]
struct BlockedCall {
    number: i64,
    first_argument: u64,
}

impl BlockedCall {
    /// Reads the call in which a thread is blocked. Returns `None` if the thread is running or has exited.
    fn read(pid: pid_t, tid: pid_t) -> Option<Self> {
        let text = std::fs::read_to_string(format!("/proc/{pid}/task/{tid}/syscall")).ok()?;
        // The file starts with the call's number in decimal, followed by its arguments in hexadecimal.
        let mut words = text.split(' ');
        let number = words.next()?.parse().ok()?;
        let first_argument = u64::from_str_radix(words.next()?.trim_start_matches("0x"), 16).ok()?;
        Some(Self { number, first_argument })
    }
}
