//! Aborts a run in which a node computes or logs without ever waiting, however many nodes do the same.
//!
//! A loop whose system calls take virtual time is aborted only if it logs. Three other parts let a correct loop see
//! time pass: `kernel/polling.rs` for empty polls, `clock_budget.rs` for reads of the clock, and `spins.rs` for a
//! thread that waits for another one. Change these rules only for a false alarm on a real program.
//!
//! Each node has its own limits on the work that it does before all threads are blocked again. Time is forced forward
//! meanwhile, because the node may be waiting for the clock. The first node that stays busy gets most of the turns, so
//! that it reaches its limit before the other busy nodes have cost much. They are deferred but not stopped, because the
//! first node may be spinning until one of them replies.
//!
//! An endless loop may go unnoticed while another thread of its node keeps printing messages, because a correct node
//! that spins looks the same.
//!
//! Only counted events decide which node runs, so the run stays deterministic. The CPU time can only abort it.

use std::collections::VecDeque;
use std::io;

use gossip_gloomers_runtime::time::Duration;

use super::stalls::{MAX_BUSY_STEPS, SPIN_CPU};
use crate::ptrace::records::process::{Resume, Thread, ThreadId};
use crate::ptrace::{TICK_MS, Tracer};

/// The CPU time that [`MAX_BUSY_STEPS`] stand for. It is a limit of its own, for a loop that causes few steps.
const MAX_CPU_TIME: Duration = SPIN_CPU.saturating_mul(MAX_BUSY_STEPS);
/// That limit while a node starts, which may include compiling its program.
const MAX_STARTUP_CPU_TIME: Duration = Duration::from_mins(1);

/// The virtual time that passes on each preemption.
const SPIN_STEP: Duration = Duration::from_millis(10);
/// A node is preempted after this many ptrace stops, which take about 200 ms of real time.
const STOP_LIMIT: u32 = 20_000;
/// A preemption caused by `STOP_LIMIT` counts as this many steps.
const STOP_LIMIT_STEPS: u32 = 3;
/// The output on stderr that counts as one step, so that 100 MiB of logs without a wait abort the run. A full pipe
/// takes the tracer 40 ms to notice, and as long to read.
const LOGGED_BYTES_PER_STEP: u64 = 1 << 20;
/// A node counts as busy after this many turns, even if each of them ends with its thread blocked.
const TURNS_OF_BUSY_NODE: u32 = 10_000;
/// The system calls of a node take no more virtual time once it has logged this often without waiting or printing a
/// message. The delays would otherwise keep its loop running for the whole test. A correct node merely ends sooner.
const MAX_PACED_LOGS: u32 = 5_000;
/// A node counts as polling once it has made this many other calls with delays, without waiting or printing a message.
const PACED_CALLS_OF_POLLING_NODE: u32 = 1_000;
/// One deferred node runs after each such number of rounds of the first busy node.
const ROUNDS_PER_DEFERRED_NODE: u32 = 4;

/// The work of a node since all threads were last blocked.
#[derive(Default)]
pub(crate) struct Computation {
    /// The number of ptrace stops since the node was last preempted for them.
    stops: u32,
    turns: u32,
    /// The weighted number of preemptions.
    pub(crate) steps: u32,
    paced: PacedCalls,
    /// Whether the node has printed a message, which shows that it makes progress.
    has_printed: bool,
    /// The number of bytes that have been read from the node's stderr.
    logged_bytes: u64,
    /// The number of bytes that the node had written to stderr at the last call of [`Tracer::take_has_logged`].
    logged_at_last_check: u64,
    /// The node's CPU time at the first measurement.
    first_cpu_time: Option<Duration>,
    /// The CPU time from the first measurement to the latest.
    cpu_time: Duration,
}

/// The calls of a node that could be delayed, since it last waited or printed a message. A delay is no wait.
#[derive(Default, Clone, Copy, PartialEq, Eq)]
struct PacedCalls {
    logs: u32,
    others: u32,
}

impl PacedCalls {
    const fn have_reached_limit(self) -> bool {
        self.logs > MAX_PACED_LOGS
    }

    /// Returns whether the calls come from a loop that waits for something, such as a file, by asking again and again.
    const fn are_polls(self) -> bool {
        self.logs == 0 && self.others >= PACED_CALLS_OF_POLLING_NODE
    }
}

/// The nodes that stay busy.
#[derive(Default)]
pub(crate) struct BusyNodes {
    first: Option<usize>,
    /// The number of times that the first node has been found busy.
    rounds: u32,
    /// The other busy nodes, in the order in which they may run again. Their output is not read meanwhile.
    deferred: VecDeque<usize>,
}

impl BusyNodes {
    pub(crate) fn defers(&self, node: usize) -> bool {
        self.deferred.contains(&node)
    }
}

/// The thread that was running at one of the regular ticks of real time.
#[derive(Debug, Clone, Copy)]
pub struct CpuSample {
    /// The index of the thread's node.
    pub node: usize,
    /// Whether the thread was in a loop that polls without sleeping.
    pub is_polling: bool,
}

impl CpuSample {
    /// The real time that one sample stands for.
    pub const INTERVAL: Duration = Duration::from_millis(TICK_MS);
}

impl Tracer {
    /// Returns the samples since the previous call. They depend on the machine, so they must never influence a run.
    pub fn take_cpu_samples(&mut self) -> impl Iterator<Item = CpuSample> {
        self.cpu_samples.drain(..)
    }

    /// Records that the caller has read bytes from a node's stderr.
    pub fn count_logged(&mut self, node: usize, bytes: usize) {
        self.nodes[node].computation.logged_bytes += bytes as u64;
    }

    /// Records that a node has printed a line to its stdout. Its first line ends its startup, and
    /// [`Pace::call`](crate::ptrace::Pace::call) applies from then until the node is restarted.
    ///
    /// The system calls made during startup depend on search paths and caches, such as Python's `__pycache__`. If they
    /// consumed random delays, the first run of a seed would differ from the second.
    pub fn count_line(&mut self, node: usize) {
        let node = &mut self.nodes[node];
        node.computation.paced = PacedCalls::default();
        node.computation.has_printed = true;
        if node.is_starting {
            node.is_starting = false;
            // The time for starting must not count toward the lower limit that applies from now on.
            node.computation.first_cpu_time = None;
            node.computation.cpu_time = Duration::ZERO;
        }
    }

    /// Returns the number of bytes that a node has logged since it last waited. That may include the bytes which it
    /// logged just before.
    #[must_use]
    pub fn logged_bytes(&self, node: usize) -> u64 {
        self.nodes[node].computation.logged_bytes
    }

    /// Returns the node that aborted the run by never waiting.
    #[must_use]
    pub fn spinning_node(&self) -> Option<usize> {
        self.spinning.map(|thread| self.threads[thread].node)
    }

    /// Advances time after a busy thread has been interrupted, and reschedules the thread.
    pub(crate) fn preempt(&mut self, thread: ThreadId) -> io::Result<()> {
        self.nondeterminism.preemptions += 1;
        self.switches.on_spin(self.threads[thread].node, self.now);
        self.force_time_forward(thread, 1)?;
        self.make_ready(thread, Resume::Continue);
        // The thread may be waiting for one that is due now. A caller with frequent events would never wake that one.
        self.wake_due()
    }

    /// Counts a ptrace stop, and returns whether time was advanced, as it is if a node stops very often at one instant.
    pub(crate) fn count_stop(&mut self, thread: ThreadId) -> io::Result<bool> {
        let stops = &mut self.nodes[self.threads[thread].node].computation.stops;
        *stops += 1;
        if *stops < STOP_LIMIT {
            return Ok(false);
        }
        *stops = 0;
        self.force_time_forward(thread, STOP_LIMIT_STEPS)?;
        Ok(true)
    }

    /// Counts a stop that a thread does not have to make, so that a busy thread is preempted at the same point either
    /// way. Returns false, and counts nothing, if this stop would preempt the thread.
    pub(crate) fn count_saved_stop(&mut self, thread: ThreadId) -> bool {
        let stops = &mut self.nodes[self.threads[thread].node].computation.stops;
        let can_save = *stops + 1 < STOP_LIMIT;
        if can_save {
            *stops += 1;
        }
        can_save
    }

    /// Counts a turn of one of a node's threads.
    pub(crate) fn count_turn(&mut self, node: usize) {
        let turns = &mut self.nodes[node].computation.turns;
        *turns += 1;
        if turns.is_multiple_of(TURNS_OF_BUSY_NODE) {
            self.on_busy(node);
        }
    }

    /// Counts a call that could be delayed, and returns whether the node's calls may still take time.
    pub(super) fn count_paced_call(&mut self, node: usize, is_logging: bool) -> bool {
        let paced = &mut self.nodes[node].computation.paced;
        let count = if is_logging { &mut paced.logs } else { &mut paced.others };
        *count = count.saturating_add(1);
        !paced.have_reached_limit()
    }

    /// Returns whether a node has written to its stderr since the previous call.
    pub(crate) fn take_has_logged(&mut self, node: usize) -> bool {
        let node = &mut self.nodes[node];
        let logged = node.computation.logged_bytes + node.stderr.unread_bytes();
        let logged_before = std::mem::replace(&mut node.computation.logged_at_last_check, logged);
        logged > logged_before
    }

    /// Advances virtual time although `thread` is still runnable, and charges its node `steps` for that. Fails if the
    /// node has reached a limit.
    fn force_time_forward(&mut self, thread: ThreadId, steps: u32) -> io::Result<()> {
        let node = self.threads[thread].node;
        self.nodes[node].computation.steps += steps;
        self.check_limits(thread)?;
        self.now = self.now + SPIN_STEP;
        self.preempted = true;
        self.on_busy(node);
        Ok(())
    }

    /// Samples the running thread and measures its node's CPU time, if there has been a tick since the last sample.
    pub(crate) fn sample_cpu(&mut self, thread: ThreadId) {
        if self.ticks.count() == self.sampled_tick {
            return;
        }

        let Thread { node, polling, .. } = self.threads[thread];
        let is_polling = polling.is_backing_off() || self.nodes[node].computation.paced.are_polls();
        self.cpu_samples.push(CpuSample { node, is_polling });
        let total = self.total_cpu_time(node);
        let computation = &mut self.nodes[node].computation;
        let first = *computation.first_cpu_time.get_or_insert(total);
        computation.cpu_time = total.saturating_sub(first);

        // Measuring thousands of zombies can outlast a tick, which must not make the next sample due at once.
        self.sampled_tick = self.ticks.count();
    }

    /// Returns the time limit that a node has reached, if any.
    pub(super) fn reached_limit(&self, node: usize) -> Option<Duration> {
        let Computation { steps, logged_bytes, cpu_time, .. } = self.nodes[node].computation;
        if u64::from(steps) + logged_bytes / LOGGED_BYTES_PER_STEP >= MAX_BUSY_STEPS.into() {
            return Some(MAX_CPU_TIME);
        }
        let max_cpu_time = if self.nodes[node].is_starting { MAX_STARTUP_CPU_TIME } else { MAX_CPU_TIME };
        (cpu_time >= max_cpu_time).then_some(max_cpu_time)
    }

    /// Fails if the node of a stopped thread has reached a limit.
    pub(crate) fn check_limits(&mut self, thread: ThreadId) -> io::Result<()> {
        let Some(limit) = self.reached_limit(self.threads[thread].node) else { return Ok(()) };
        self.spinning = Some(thread);
        Err(self.stuck(thread, "has been computing without blocking", limit))
    }

    /// Ends a round of a node that stays busy. Any node but the first is deferred.
    fn on_busy(&mut self, node: usize) {
        let first = *self.busy_nodes.first.get_or_insert(node);
        if node != first {
            if !self.busy_nodes.defers(node) {
                self.busy_nodes.deferred.push_back(node);
            }
            return;
        }

        self.busy_nodes.rounds += 1;
        if self.busy_nodes.rounds.is_multiple_of(ROUNDS_PER_DEFERRED_NODE) {
            self.resume_deferred_node();
        }
    }

    /// Lets the node run that has been deferred longest, and returns it.
    fn resume_deferred_node(&mut self) -> Option<usize> {
        let node = self.busy_nodes.deferred.pop_front()?;
        self.schedule.add(std::mem::take(&mut self.nodes[node].held));
        Some(node)
    }

    /// Handles the moment at which no thread is ready. Returns whether a deferred node goes on at this instant.
    pub(crate) fn on_all_blocked(&mut self) -> io::Result<bool> {
        // A node that waits for room for its output has not stopped working.
        let mut writers = Vec::new();
        for thread in self.threads_blocked_on_output() {
            let node = self.threads[thread].node;
            self.check_blocked_writer(thread)?;
            if !writers.contains(&node) {
                writers.push(node);
                self.on_busy(node);
            }
        }

        let is_first_busy = self.busy_nodes.first.is_some_and(|first| writers.contains(&first));
        if !is_first_busy {
            self.busy_nodes.first = self.resume_deferred_node();
            if self.busy_nodes.first.is_some() {
                return Ok(true);
            }
        }
        if self.has_ready_threads() {
            return Ok(true);
        }
        self.end_computations(&writers);
        Ok(false)
    }

    /// Fails if the node of a thread that is blocked on its output has reached a limit.
    fn check_blocked_writer(&mut self, thread: ThreadId) -> io::Result<()> {
        if self.reached_limit(self.threads[thread].node).is_some() {
            // Only a stopped thread shows its stack.
            self.stop_for_examination(thread)?;
        }
        self.check_limits(thread)
    }

    /// Restarts the counts of the nodes that are waiting. Those are all but the `writers` and the deferred nodes.
    ///
    /// A delay is no wait, so a node keeps its steps across one, unless it has printed a message. It does not keep its
    /// CPU time, which a correct loop that polls adds up too.
    fn end_computations(&mut self, writers: &[usize]) {
        for (index, node) in self.nodes.iter_mut().enumerate() {
            if writers.contains(&index) || self.busy_nodes.defers(index) {
                continue;
            }
            let is_in_delay = || self.schedule.delayed().any(|thread| self.threads[thread].node == index);
            let Computation { paced, steps, has_printed, .. } = std::mem::take(&mut node.computation);
            let kept_steps = if has_printed { 0 } else { steps };
            let has_counts_to_keep = paced != PacedCalls::default() || kept_steps > 0;
            if has_counts_to_keep && is_in_delay() {
                node.computation.paced = paced;
                node.computation.steps = kept_steps;
            }
            node.yields = 0;
        }
    }
}
