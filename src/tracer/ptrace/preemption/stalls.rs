//! Keeps a run from hanging on threads that do not stop on their own, because they are computing or are blocked in an
//! untrapped system call.

mod watch;

use std::io;

use libc::pid_t;

use super::spins::Activity;
use crate::kernel::descriptors::WakeReason;
use crate::ptrace::dispatch::syscalls;
use crate::ptrace::events::exits_alone;
use crate::ptrace::host::proc_text::read_proc_text;
use crate::ptrace::host::registers::NO_CALL;
use crate::ptrace::host::system::{self, INTERRUPTED, WaitMode, Waited};
use crate::ptrace::records::process::{Resume, Thread, ThreadId, ThreadState};
use crate::ptrace::{Tracer, UnreadOutputs, ignore_no_such_thread};
use gossip_gloomers_runtime::time::Duration;
pub(crate) use watch::SPIN_CPU;
use watch::{BlockedCall, SchedulerSample, StallWatch};

/// The number of busy steps after which the run is aborted. A step stands for about [`SPIN_CPU`] of real time.
pub(super) const MAX_BUSY_STEPS: u32 = 100;
/// The CPU time after which a thread is preempted even if it seems to make progress, because it may be counting while
/// it spins. Once a run has had a preemption, it is inexact anyway, and [`SPIN_CPU`] applies instead.
const MAX_COMPUTATION: Duration = Duration::from_secs(4);
/// The maximum real time that a thread may spend in uninterruptible sleep, waiting for a device.
const MAX_DEVICE_WAIT: Duration = Duration::from_secs(10);

/// A value that is never a valid TID.
const NO_THREAD: pid_t = 0;
/// The ID with which a wait accepts any thread.
const ANY_THREAD: pid_t = -1;

impl Tracer {
    /// Waits for a running thread to stop, and returns its wait status. Returns `None` if the thread is no longer
    /// running, for example because it blocked in an untrapped call.
    pub(crate) fn wait_for(&mut self, thread: ThreadId) -> io::Result<Option<i32>> {
        let expects_stray_stop = self.threads[thread].has_stray_stop;
        let status = self.watch_until_stop(thread)?;
        let is_stray_stop = expects_stray_stop && status == Some(INTERRUPTED);
        if !is_stray_stop {
            return Ok(status);
        }

        // This `SIGSTOP` is left over from an earlier examination, and must not preempt the thread.
        self.threads[thread].has_stray_stop = false;
        self.resume(thread, Resume::Continue)?;
        self.watch_until_stop(thread)
    }

    /// Waits for a running thread to stop, and checks on it at every tick. Returns its wait status, or `None` if it has
    /// ceased to run without a stop.
    fn watch_until_stop(&mut self, thread: ThreadId) -> io::Result<Option<i32>> {
        let mut watch = StallWatch::new();
        loop {
            let status = self.wait_for_stop_or_tick(thread, &mut watch)?;
            if status.is_some() {
                return Ok(status);
            }
            // The events that were handled at the tick may have ended the thread's turn.
            if !matches!(self.threads[thread].state, ThreadState::Running) {
                return Ok(None);
            }

            // Without a sample, the thread has exited, which a later wait reports.
            let Some(sample) = self.scheduler_sample(thread) else { continue };
            // A leader ends without a handled stop only if its process was killed. No wait reports that until all other
            // threads are reaped.
            let Thread { tid, process, .. } = self.threads[thread];
            if sample.is_zombie() && tid == self.processes[process].pid {
                self.reap_process(process)?;
                return Ok(None);
            }
            watch.record(&sample);
            self.sample_cpu(thread);
            if watch.stays_asleep() {
                self.leave_in_untrapped_call(thread);
                return Ok(None);
            }
            if watch.device_wait > MAX_DEVICE_WAIT {
                return Err(self.stuck(thread, "has been waiting for a device", MAX_DEVICE_WAIT));
            }
            if watch.is_examination_due() || self.reached_limit(self.threads[thread].node).is_some() {
                let status = self.examine_computation(thread, &mut watch)?;
                if status.is_some() {
                    return Ok(status);
                }
            }
        }
    }

    /// Returns the kernel's view of a thread, or `None` if the thread has exited.
    fn scheduler_sample(&self, thread: ThreadId) -> Option<SchedulerSample> {
        let Thread { tid, process, .. } = self.threads[thread];
        SchedulerSample::read(self.processes[process].pid, tid)
    }

    /// Returns the wait status of a running thread once it stops. If a tick comes first, handles the pending events of
    /// other threads, and returns `None`.
    fn wait_for_stop_or_tick(&mut self, thread: ThreadId, watch: &mut StallWatch) -> io::Result<Option<i32>> {
        let tid = self.threads[thread].tid;
        loop {
            match self.ticks.wait(tid, WaitMode::Block)? {
                // A tick has interrupted the wait.
                Waited::Nothing => break,
                Waited::Changed(_, status) => {
                    let was_only_for_log = self.absorb_stop(thread, status)?;
                    if !was_only_for_log {
                        return Ok(Some(status));
                    }
                    watch.record_awake();
                    // The thread may stop so often that no tick interrupts a wait.
                    let has_ticked = self.ticks.take();
                    if has_ticked {
                        break;
                    }
                }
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
        let stays_deterministic = call.is_some_and(|call| self.waits_for_output_room(thread, call));
        if !stays_deterministic {
            self.nondeterminism.untrapped_calls += 1;
            self.nondeterminism.last_untrapped_call = number.map(syscalls::name);
        }
    }

    /// Examines a thread that has been computing. Returns its wait status if it stays stopped, which is
    /// [`INTERRUPTED`] if it has to be preempted. Otherwise schedules the next examination.
    fn examine_computation(&mut self, thread: ThreadId, watch: &mut StallWatch) -> io::Result<Option<i32>> {
        let patience = self.patience(thread);
        let may_continue = watch.computed < patience && self.reached_limit(self.threads[thread].node).is_none();
        match self.examine(thread, may_continue)? {
            Activity::Stopped(status) => Ok(Some(status)),
            // The watch goes on until a later wait reports what has become of the thread.
            Activity::Gone => {
                watch.schedule_examination(patience);
                Ok(None)
            }
            Activity::Computes if may_continue => {
                watch.discount_examination(self.scheduler_sample(thread));
                watch.schedule_examination(patience);
                self.resume(thread, Resume::Continue)?;
                Ok(None)
            }
            Activity::Spins | Activity::Computes => {
                // There is at least one busy step, and `preempt` adds that one.
                self.nodes[self.threads[thread].node].computation.steps += watch.busy_steps() - 1;
                Ok(Some(INTERRUPTED))
            }
        }
    }

    /// Returns how long a thread that seems to make progress may compute before it is preempted.
    fn patience(&self, thread: ThreadId) -> Duration {
        let node = self.threads[thread].node;
        if self.nondeterminism.preemptions > 0 {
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
    fn waits_for_output_room(&self, thread: ThreadId, call: BlockedCall) -> bool {
        let process = &self.processes[self.threads[thread].process];
        let Ok(Some(descriptor)) = process.descriptor(call.first_argument as i32) else { return false };
        self.simulated_socket_id(&descriptor).is_some() || self.writes_output(thread, call)
    }

    /// Returns whether a thread's call writes to its node's stdout or stderr.
    fn writes_output(&self, thread: ThreadId, call: BlockedCall) -> bool {
        if !matches!(call.number, libc::SYS_write | libc::SYS_writev) {
            return false;
        }
        let Thread { process, node, .. } = self.threads[thread];
        let Ok(Some(descriptor)) = self.processes[process].descriptor(call.first_argument as i32) else { return false };
        rustix::fs::fstat(descriptor).is_ok_and(|file| self.nodes[node].is_any_output(&file))
    }

    /// Returns the threads that are blocked because their node's stdout or stderr is full.
    pub(super) fn threads_blocked_on_output(&self) -> Vec<ThreadId> {
        let is_blocked_on_output = |thread: &ThreadId| {
            let Thread { tid, process, .. } = self.threads[*thread];
            BlockedCall::read(self.processes[process].pid, tid).is_some_and(|call| self.writes_output(*thread, call))
        };
        self.untracked.iter().copied().filter(is_blocked_on_output).collect()
    }

    /// Builds the error for a run that makes no progress.
    pub(super) fn stuck(&self, thread: ThreadId, activity: &str, duration: Duration) -> io::Error {
        let Thread { node, process, tid, virtual_tid, last_call, .. } = self.threads[thread];
        let process = &self.processes[process];
        let name = read_proc_text(format!("/proc/{}/task/{tid}/comm", process.pid)).unwrap_or_default();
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
            if !was_only_for_log {
                self.on_background_event(thread, tid, status)?;
            }
        }
        Ok(None)
    }

    /// Handles an event that `tid` has reported outside its thread's turn. A thread that dies with its process, or
    /// in the `execve` of another thread, runs on at once.
    fn on_background_event(&mut self, thread: ThreadId, tid: pid_t, status: i32) -> io::Result<()> {
        let is_exiting = libc::WIFSTOPPED(status) && system::ptrace_event(status) == libc::PTRACE_EVENT_EXIT;
        // The question fails only for a thread that has been killed.
        if is_exiting && !exits_alone(tid).unwrap_or(false) {
            system::resume(tid, system::Until::NextEvent, 0).or_else(ignore_no_such_thread)
        } else {
            self.handle_stop_and_reschedule(thread, status)
        }
    }

    /// Handles a thread's stop. If the thread can go on, it does so in a later turn.
    fn handle_stop_and_reschedule(&mut self, thread: ThreadId, status: i32) -> io::Result<()> {
        let resume = self.on_stop(thread, status)?;
        if let Some(resume) = resume {
            self.make_ready(thread, resume);
        }
        Ok(())
    }

    /// Waits until each untracked thread that has woken up in the kernel has stopped. Returns whether any thread is
    /// then ready, or false if none was untracked.
    pub(crate) fn await_untracked(&mut self) -> io::Result<bool> {
        if self.untracked.is_empty() {
            return Ok(false);
        }
        self.handle_thread_events(WaitMode::Poll, NO_THREAD)?;

        let candidates = std::mem::take(&mut self.untracked);
        for thread in candidates {
            // An event may have shown meanwhile that the thread has stopped or exited.
            if matches!(self.threads[thread].state, ThreadState::Untracked) {
                self.recheck_untracked(thread)?;
            }
        }
        Ok(self.has_ready_threads())
    }

    /// Puts a thread back among the untracked ones if it is asleep, and otherwise waits for its next stop.
    fn recheck_untracked(&mut self, thread: ThreadId) -> io::Result<()> {
        // Even a sleeping thread may have run and blocked again since the node's output was last read.
        let node = &mut self.nodes[self.threads[thread].node];
        node.wake_reason.add(WakeReason::Activity);
        node.has_run = true;
        node.unread = UnreadOutputs::BOTH;

        if self.scheduler_sample(thread).is_some_and(|sample| sample.is_asleep()) {
            self.untracked.insert(thread);
            return Ok(());
        }
        self.threads[thread].state = ThreadState::Running;
        match self.wait_for(thread)? {
            Some(status) => self.handle_stop_and_reschedule(thread, status),
            None => Ok(()),
        }
    }

    /// Describes the untrapped system call in which one of a node's threads is blocked, if any.
    #[must_use]
    pub fn describe_untrapped_call(&self, node: usize) -> Option<String> {
        let mut blocked_threads = self.untracked.iter().map(|thread| &self.threads[*thread]);
        let Thread { process, virtual_tid, last_call, .. } = blocked_threads.find(|thread| thread.node == node)?;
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
        match (self.files.describe_missing_file(node), feature) {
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
    pub(crate) fn detect_outside_kills(&mut self) -> io::Result<bool> {
        let has_ticked = self.ticks.take();
        if !has_ticked {
            return Ok(false);
        }
        self.handle_thread_events(WaitMode::Poll, NO_THREAD)?;
        Ok(self.has_ready_threads() || self.nodes.iter().any(|node| node.signaled))
    }
}
