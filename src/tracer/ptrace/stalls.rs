//! Keeps a run from hanging on threads that do not stop on their own, because they are computing or are blocked in an
//! untrapped system call. Also collects the resulting warnings about nondeterminism.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Instant;

use libc::pid_t;
use rustix::net::SocketAddrAny;

use super::process::{Resume, Thread, ThreadId, ThreadState};
use super::spins::Activity;
use super::system::{self, INTERRUPTED, Waited};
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
        let times = |count: u64| if count == 1 { "once".to_owned() } else { format!("{count} times") };
        let mut sentences = Vec::new();
        if self.interrupted > 0 {
            let times = times(self.interrupted);
            sentences.push(format!("a thread that may have been spinning was interrupted {times}"));
        }
        if self.untrapped > 0 {
            let call = self.call.map_or_else(|| "unknown".into(), syscalls::name);
            sentences.push(format!(
                "a thread blocked {} in a system call that is not simulated ({call})",
                times(self.untrapped)
            ));
        }
        sentences.extend(self.external.iter().cloned());
        let inexact = (!sentences.is_empty()).then(|| {
            let sentences = sentences.join(", ");
            format!("this test depended on real time, so the same seed may not reproduce it: {sentences}")
        });
        let addresses = self.addresses_vary.then(|| ADDRESSES_VARY.to_owned());
        let randomness = self.has_hardware_randomness.then(|| HARDWARE_RANDOMNESS.to_owned());
        let unsimulated = self.unsimulated.iter().map(|(remark, (node, calls))| {
            let (calls, remark) = (calls.iter().cloned().collect::<Vec<_>>().join(", "), remark.trim_end_matches('.'));
            format!("{node} made a system call that is not simulated ({calls}). {remark}")
        });
        inexact
            .into_iter()
            .chain(addresses)
            .chain(randomness)
            .chain(self.refused.iter().cloned().chain(self.unsealed.notes()))
            .chain(unsimulated)
            .collect()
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
        self.threads[thread].has_stray_stop = false;
        self.resume(thread, Resume::Continue)?;
        self.watch_until_stop(thread)
    }

    /// Implements [`Tracer::wait_for`], but also returns a stop that is left over from an examination.
    fn watch_until_stop(&mut self, thread: ThreadId) -> io::Result<Option<i32>> {
        let Thread { tid, process, .. } = self.threads[thread];
        let (mut since, mut asleep, mut device, mut next_examination) = (None, 0, None, SPIN_CPU);
        loop {
            match self.ticks.wait(tid, true)? {
                Waited::Changed(_, status) if self.absorb_stop(thread, status)? => {
                    // The thread may stop so often that no tick interrupts a wait.
                    asleep = 0;
                    if !self.ticks.take() {
                        continue;
                    }
                }
                Waited::Changed(_, status) => return Ok(Some(status)),
                Waited::Nothing => {}
                Waited::NoChild => {
                    if let Some(status) = self.collect(true, tid)? {
                        return Ok(Some(status));
                    }
                }
            }
            // The thread may have stopped just after the timer tick. The timing of ticks must not affect whether the
            // thread is resumed immediately.
            if let Some(status) = self.collect(false, tid)? {
                return Ok(Some(status));
            }
            if !matches!(self.threads[thread].state, ThreadState::Running) {
                return Ok(None);
            }
            let pid = self.processes[process].pid;
            let Some((state, used)) = state_and_cpu_time(pid, tid) else { continue };
            asleep = if state == 'S' { asleep + 1 } else { 0 };
            if asleep >= ASLEEP_CHECKS {
                self.threads[thread].state = ThreadState::Untracked;
                self.untracked.insert(thread);
                let call = call_of(pid, tid);
                self.threads[thread].last_call = call.map_or(-1, |(number, _)| number);
                if !call.is_some_and(|call| self.is_writing(thread, call)) {
                    self.nondeterminism.untrapped += 1;
                    self.nondeterminism.call = call.map(|(number, _)| number);
                }
                return Ok(None);
            }
            if state == 'D' {
                #[expect(clippy::disallowed_methods, reason = "real devices work in real time")]
                let now = Instant::now();
                if now - *device.get_or_insert(now) > MAX_DEVICE_WAIT {
                    return Err(self.stuck(thread, "has been waiting for a device", MAX_DEVICE_WAIT.as_secs()));
                }
            }
            let computed = used.saturating_sub(*since.get_or_insert(used));
            if computed < next_examination {
                continue;
            }
            let patience = self.patience(thread);
            match self.examine(thread, computed < patience)? {
                Activity::Stopped(status) => return Ok(Some(status)),
                Activity::Gone => {}
                Activity::Computes if computed < patience => {
                    // The single steps have used CPU time too, which is not part of the computation.
                    since = state_and_cpu_time(pid, tid).map(|(_, used)| used.saturating_sub(computed));
                    self.resume(thread, Resume::Continue)?;
                }
                Activity::Spins | Activity::Computes => {
                    // The preemption itself counts as one step.
                    let steps = (next_examination.as_millis() / SPIN_CPU.as_millis()) as u32 - 1;
                    self.nodes[self.threads[thread].node].busy_steps += steps;
                    return Ok(Some(INTERRUPTED));
                }
            }
            next_examination = patience.min(2 * next_examination);
        }
    }

    /// Returns how long a thread that seems to make progress may compute before it is preempted.
    fn patience(&self, thread: ThreadId) -> Duration {
        let node = self.threads[thread].node;
        if self.nondeterminism.interrupted > 0 {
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
    fn is_writing(&self, thread: ThreadId, (number, descriptor): (i64, u64)) -> bool {
        let Thread { process, node, .. } = self.threads[thread];
        let descriptor = self.processes[process].descriptor(descriptor as i32).ok().flatten();
        if descriptor.as_ref().is_some_and(|descriptor| self.simulated(descriptor).is_some()) {
            return true;
        }
        let is_write = matches!(number, libc::SYS_write | libc::SYS_writev);
        let file = descriptor.filter(|_| is_write).and_then(|descriptor| rustix::fs::fstat(descriptor).ok());
        file.is_some_and(|file| self.nodes[node].outputs.contains(&(file.st_dev, file.st_ino)))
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
        *stops += u32::from(can_save);
        can_save
    }

    /// Advances time although a thread is still runnable. `steps` counts toward [`MAX_BUSY_STEPS`].
    fn pass_time(&mut self, thread: ThreadId, steps: u32) -> io::Result<()> {
        let state = &mut self.nodes[self.threads[thread].node];
        state.busy_steps += steps;
        if state.busy_steps >= MAX_BUSY_STEPS {
            self.busy = Some(thread);
            return Err(self.stuck(
                thread,
                "has been computing without blocking",
                (SPIN_CPU * MAX_BUSY_STEPS).as_secs(),
            ));
        }
        self.now = self.now + SPIN_STEP;
        self.preempted = true;
        Ok(())
    }

    /// Builds the error for a run that makes no progress.
    fn stuck(&self, thread: ThreadId, what: &str, seconds: u64) -> io::Error {
        let Thread { node, process, tid, virtual_tid, last_call, .. } = self.threads[thread];
        let process = &self.processes[process];
        let name = std::fs::read_to_string(format!("/proc/{}/task/{tid}/comm", process.pid)).unwrap_or_default();
        let (node, number, name) = (&self.names[node], process.virtual_pid, name.trim());
        let call = syscalls::name(last_call);
        let advice = self.nondeterminism.advice(". If it busy-waits for the clock, run it without --virtual-time");
        io::Error::other(format!(
            "{node}: thread {virtual_tid} of process {number} ({name}) {what} for {seconds} s, which keeps virtual \
             time from advancing. Its last system call was {call}{advice}",
        ))
    }

    /// Handles the pending events of threads other than `running`, first waiting for an event if `block` is set.
    /// Returns the wait status of `running` if it has stopped.
    fn collect(&mut self, block: bool, running: pid_t) -> io::Result<Option<i32>> {
        let mut block = block;
        while let Waited::Changed(tid, status) = self.ticks.wait(-1, block)? {
            block = false;
            let Some(&thread) = self.by_tid.get(&tid) else {
                // This is a new thread. Its parent's clone event will follow, and the handler for that event looks the
                // thread up in `early`.
                self.early.insert(tid);
                continue;
            };
            let is_absorbed = self.absorb_stop(thread, status)?;
            if tid == running {
                return Ok((!is_absorbed).then_some(status));
            } else if is_absorbed {
                continue;
            }
            if libc::WIFSTOPPED(status) && status >> 16 == libc::PTRACE_EVENT_EXIT {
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
        self.collect(false, NO_THREAD)?;
        for thread in std::mem::take(&mut self.untracked) {
            let Thread { tid, process, node, state: ThreadState::Untracked, .. } = self.threads[thread] else {
                continue;
            };
            // The thread may have run and blocked again since the node's output was last read.
            let state = &mut self.nodes[node];
            state.wake_reason.add(WakeReason::Activity);
            (state.has_run, state.unread) = (true, UnreadOutputs::BOTH);
            if state_and_cpu_time(self.processes[process].pid, tid).is_some_and(|(state, _)| state == 'S') {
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
        let number = self.processes[*process].virtual_pid;
        let call = syscalls::name(*last_call);
        let advice = self.nondeterminism.advice("; run without --virtual-time");
        Some(format!("thread {virtual_tid} of process {number} is blocked in {call}, which takes real time{advice}"))
    }

    /// Describes a file that a node missed or an unsupported feature that it tried to use, as a clause to append to its
    /// failure message. Many programs only probe for such a thing and then do without it.
    #[must_use]
    pub fn describe_unsupported_feature(&self, node: usize) -> Option<String> {
        let missed = self.nodes[node].missed.map(|missed| {
            format!("it had also asked for {missed}, which is unavailable in virtual time and may be unrelated")
        });
        self.describe_missing_file(node).into_iter().chain(missed).reduce(|file, feature| format!("{file}; {feature}"))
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
        self.collect(false, NO_THREAD)?;
        Ok(self.has_ready_threads() || self.nodes.iter().any(|state| state.signaled))
    }
}

/// Returns a thread's state letter from `/proc` and its CPU time.
fn state_and_cpu_time(pid: pid_t, tid: pid_t) -> Option<(char, Duration)> {
    let folder = format!("/proc/{pid}/task/{tid}");
    let stat = std::fs::read_to_string(format!("{folder}/stat")).ok()?;
    let state = stat.rsplit_once(") ")?.1.chars().next()?;
    let used = std::fs::read_to_string(format!("{folder}/schedstat")).ok()?;
    let used = used.split(' ').next()?.parse().ok()?;
    Some((state, Duration::from_nanos(used)))
}

/// Returns the number and first argument of the system call in which a thread is blocked.
fn call_of(pid: pid_t, tid: pid_t) -> Option<(i64, u64)> {
    let text = std::fs::read_to_string(format!("/proc/{pid}/task/{tid}/syscall")).ok()?;
    let mut words = text.split(' ');
    let number = words.next()?.parse().ok()?;
    Some((number, u64::from_str_radix(words.next()?.trim_start_matches("0x"), 16).ok()?))
}
