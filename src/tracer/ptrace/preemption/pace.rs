//! Makes system calls take time, so that the operations of a program's threads overlap as on a real machine.
//!
//! Without delays, a thread runs until it blocks and no time passes meanwhile, so no other thread runs between two of
//! its calls. A delayed call executes immediately, and its thread is then held at the call's exit. The call has taken
//! effect by then, so nothing that other threads do during the delay can make it block.

use std::io;

use crate::network::DelaySampler;
use crate::ptrace::Tracer;
use crate::ptrace::dispatch::syscalls;
use crate::ptrace::host::registers::Call;
use crate::ptrace::records::process::{Decision, Resume, Thread, ThreadId, ThreadState};
use gossip_gloomers_runtime::time::Duration;

/// A thread that wakes up this soon counts as active, whatever delay a logger would get. This covers a thread that
/// polls, as Go's monitor does with sleeps of 20 µs.
const MIN_LOOKAHEAD: Duration = Duration::from_micros(100);

/// The I/O delays of the simulated machine.
pub struct Pace {
    /// The time that a packet spends in the network stacks. It applies on the loopback too, and is added to a link's
    /// latency.
    pub packet: DelaySampler,
    /// The duration of `fsync` and related calls.
    pub sync: DelaySampler,
    /// The delay after a system call that does I/O, blocks or wakes another thread. It is often zero.
    pub call: DelaySampler,
    /// Whether logging takes no time, even if another thread could run meanwhile.
    pub has_instant_logs: bool,
}

impl std::fmt::Debug for Pace {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Pace").finish_non_exhaustive()
    }
}

/// The part of a [`Pace`] that applies to system calls.
pub(crate) struct CallPace {
    call: DelaySampler,
    /// The sample of `call` for the next call that may be delayed.
    next_delay: Duration,
    has_instant_logs: bool,
}

impl CallPace {
    /// Returns the delay of the current call unless it is zero, and samples the delay of the next call.
    fn take_delay(&mut self) -> Option<Duration> {
        let delay = self.next_delay;
        self.next_delay = (self.call)();
        if delay.is_zero() { None } else { Some(delay) }
    }
}

impl Tracer {
    /// Makes packets and system calls take time from now on. By default they take no time.
    pub fn set_pace(&mut self, Pace { packet, sync, mut call, has_instant_logs }: Pace) {
        self.network.set_packet_delay(packet);
        self.files.sync_delay = Some(sync);
        self.pace = Some(CallPace { next_delay: call(), call, has_instant_logs });
    }

    /// Makes packets and system calls take no time from now on.
    pub fn clear_pace(&mut self) {
        self.network.set_packet_delay(Box::new(|| Duration::ZERO));
        self.files.sync_delay = None;
        self.pace = None;
    }

    /// Returns whether a thread's node has started up and has other threads, whose operations could overlap its own.
    fn is_concurrent(&self, thread: ThreadId) -> bool {
        let Thread { process, node, .. } = self.threads[thread];
        let node = &self.nodes[node];
        let has_other_threads = node.processes.len() > 1 || self.processes[process].threads.len() > 1;
        !node.is_starting && has_other_threads
    }

    /// Returns whether a thread's calls may be delayed.
    fn is_paced(&self, thread: ThreadId) -> bool {
        self.pace.is_some() && self.is_concurrent(thread)
    }

    /// Samples the delay of the system call that a thread has entered. Returns a decision if the thread must first
    /// install the filter for stdout, so that writes to stdout can be delayed too.
    ///
    /// A call that cannot be delayed, such as a logger's `getpid`, has no influence on the delays of later calls.
    pub(crate) fn pace_call(&mut self, thread: ThreadId, call: &Call) -> io::Result<Option<Decision>> {
        self.threads[thread].delay = None;
        if !self.may_delay(thread, call) {
            return Ok(None);
        }
        let is_logging = self.track_logging(thread, call);
        let may_take_time = self.count_paced_call(self.threads[thread].node, is_logging);
        if !may_take_time {
            return Ok(None);
        }
        if is_logging && !self.may_delay_logging(thread) {
            return Ok(None);
        }

        let filter_installation = self.trap_stdout(thread, call)?;
        if filter_installation.is_some() {
            return Ok(filter_installation);
        }
        self.threads[thread].delay = self.sample_call_delay(thread, call);
        Ok(None)
    }

    /// Samples a call's jitter and its delay for waking another thread, and returns the longer one, if there is any.
    fn sample_call_delay(&mut self, thread: ThreadId, call: &Call) -> Option<Duration> {
        let jitter = self.pace.as_mut().and_then(CallPace::take_delay);
        let wake_delay = self.switches.sample_wake_delay(self.threads[thread].node, call, self.now);
        jitter.max(wake_delay)
    }

    /// Returns whether the run has delays, and they apply to this thread and this kind of call.
    fn may_delay(&self, thread: ThreadId, call: &Call) -> bool {
        let has_delays = self.pace.is_some() || self.switches.cpus > 1;
        has_delays && self.is_concurrent(thread) && syscalls::find(call.number).is_some_and(|row| row.is_paced)
    }

    /// Returns whether a thread's logging takes time. It does only if another thread could run meanwhile.
    fn may_delay_logging(&self, thread: ThreadId) -> bool {
        let Some(pace) = &self.pace else { return false };
        !pace.has_instant_logs && self.may_be_overtaken(thread, self.now + pace.next_delay.max(MIN_LOOKAHEAD))
    }

    /// Adds a packet delay to a read from a Unix socket that the program created itself. Such data bypasses the
    /// simulated network, which delays all other packets.
    pub(crate) fn sample_receive_delay(&mut self, thread: ThreadId) {
        if self.is_paced(thread) {
            self.threads[thread].delay = Some(self.network.sample_packet_delay());
        }
    }

    /// Begins the delay of a call that the kernel is going to skip, if nothing else needs a stop at the call's exit.
    /// Returns whether the thread is now held.
    pub(crate) fn hold_skipped_call(&mut self, thread: ThreadId, resume: Resume) -> bool {
        let Thread { at_exit, delay, .. } = &self.threads[thread];
        let is_skipped = matches!(resume, Resume::Return(_));
        let stops_at_exit = at_exit.is_some() || self.files.has_work(thread) || self.log.is_some();
        let holds_now = is_skipped && delay.is_some() && !stops_at_exit;
        if holds_now {
            self.hold_for_delay(thread, resume);
        }
        holds_now
    }

    /// Holds a thread at the exit of its system call if the call has a delay. Otherwise returns `resume`.
    pub(crate) fn hold_for_delay(&mut self, thread: ThreadId, resume: Resume) -> Option<Resume> {
        let Some(delay) = self.threads[thread].delay.take() else { return Some(resume) };
        self.threads[thread].state = ThreadState::Ready(resume);
        self.schedule.add_at(thread, self.now + delay);
        None
    }
}
