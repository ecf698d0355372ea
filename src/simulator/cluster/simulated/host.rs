//! The machine of an in-process node: its clock, its disk and its process.

use std::collections::VecDeque;

use chacha20::ChaCha8Rng;
use gossip_gloomers_runtime::engine::StateMachine;
use gossip_gloomers_runtime::storage::{Batch, MemoryLog};
use gossip_gloomers_runtime::time::{Duration, Time};
use gossip_gloomers_runtime::wire::PADDING;
use gossip_gloomers_tracer::clock::Clock;

use crate::cluster::DiskFault;
use crate::cluster::facts::FactChecker;
use crate::network::jitter::Delays;

/// The capacity in bytes to which a node's output buffer shrinks after it is drained.
const OUTPUT_CAPACITY: usize = 1 << 10;

/// The simulated machine that a node runs on, which persists across restarts.
pub(super) struct NodeHost {
    pub(super) clock: Clock,
    /// How far the wall clock has jumped forward. A process reads the wall clock only when it starts.
    pub(super) wall_clock_offset: Duration,
    /// How far the wall clock has been set back.
    pub(super) wall_clock_back: Duration,
    /// The lag with which lines and timers are handled.
    pub(super) lag: Duration,
    /// The simulated delay of the next wake-up.
    pub(super) wake_up_delay: Duration,
    pub(super) disk: HostDisk,
    pub(super) process: Option<NodeProcess>,
}

impl NodeHost {
    pub(super) fn new(log: Option<MemoryLog>) -> Self {
        Self {
            clock: Clock::ACCURATE,
            wall_clock_offset: Duration::ZERO,
            wall_clock_back: Duration::ZERO,
            lag: Duration::ZERO,
            wake_up_delay: Duration::ZERO,
            disk: HostDisk { log, fault: None, has_returned_error: false, fault_count: 0 },
            process: None,
        }
    }
}

/// A node's disk, which survives restarts.
pub(super) struct HostDisk {
    /// The contents; `None` if the nodes have no disks.
    pub(super) log: Option<MemoryLog>,
    pub(super) fault: Option<DiskFault>,
    /// Whether a write of the current process, or of the last one, failed because of `fault`.
    pub(super) has_returned_error: bool,
    /// The number of writes that faults have failed or blocked.
    pub(super) fault_count: u64,
}

pub(super) struct NodeProcess {
    pub(super) machine: Box<dyn StateMachine>,
    /// When the process started, on the node's own clock.
    pub(super) started: Time,
    /// The time of this process's entry in `wake_ups`.
    pub(super) wake_up: Option<Time>,
    pub(super) state: ProcessState,
    /// The unread lines, each with the time at which it will be read unless the process is paused.
    pub(super) pipe: VecDeque<(Time, Vec<u8>)>,
    /// If a write is waiting for a stalled disk, the position in the output from which lines depend on that write.
    pub(super) held_from: Option<usize>,
}

/// The state of a simulated process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ProcessState {
    Running,
    /// The process is waiting for its disk until this time. Its batch is not durable until then, and its output is
    /// held back.
    Syncing(Time),
    Paused,
    /// The process will be killed in the middle of its next wake-up, or will find its disk full at that point.
    KillPending,
    /// A write has failed. The process exits as soon as its error replies have been sent.
    WriteFailed,
}

impl ProcessState {
    /// Returns whether the process has not been killed.
    pub(super) const fn is_alive(self) -> bool {
        !matches!(self, Self::KillPending | Self::WriteFailed)
    }
}

impl NodeProcess {
    /// Creates a running process. `started` is the time on the node's own clock.
    pub(super) fn new(machine: Box<dyn StateMachine>, started: Time) -> Self {
        Self { machine, started, wake_up: None, state: ProcessState::Running, pipe: VecDeque::new(), held_from: None }
    }

    pub(super) fn has_line_due(&self, now: Time) -> bool {
        self.next_read().is_some_and(|due| due <= now)
    }

    /// Feeds the state machine the lines that are due. `age` is the time since its start, on the node's own clock.
    pub(super) fn read_due_lines(&mut self, now: Time, age: Time) {
        while self.has_line_due(now)
            && let Some((_, mut line)) = self.pipe.pop_front()
        {
            let length = line.len();
            line.resize(length + PADDING, 0);
            self.machine.on_lines(&mut line, length, age);
        }
    }

    /// Returns the changes that are not on disk yet, if there are any.
    fn pending_batch(&mut self) -> Option<&mut Batch> {
        self.machine.unsaved().filter(|batch| !batch.is_empty())
    }

    /// Writes the process's pending changes to disk. On a healthy disk, they are committed at once or after a sync
    /// delay. A disk fault stalls or fails the write, and is counted.
    ///
    /// `output_start` is the offset in the output buffer of the first line that depends on this write. A stall holds
    /// back the output from that offset on.
    pub(super) fn write(
        &mut self,
        disk: &mut HostDisk,
        output_start: usize,
        now: Time,
        delays: &mut Delays,
        rng: &mut ChaCha8Rng,
    ) {
        let Some(log) = &mut disk.log else { return };
        let Some(batch) = self.pending_batch() else { return };

        match disk.fault {
            None => {
                let synced_at = now + delays.syncing();
                if synced_at > now {
                    self.state = ProcessState::Syncing(synced_at);
                } else {
                    log.commit(batch);
                }
            }
            Some(DiskFault::Stall) => {
                self.held_from = Some(output_start);
                disk.fault_count += 1;
            }
            Some(fault @ (DiskFault::Error | DiskFault::Full | DiskFault::SyncError)) => {
                // A full disk may take a part of the batch, and a failed sync may or may not have stored it.
                if fault != DiskFault::Error {
                    log.tear(batch, rng);
                }
                self.fail_write(output_start);
                disk.has_returned_error = true;
                disk.fault_count += 1;
            }
        }
    }

    /// Writes a random part of the pending batch. Returns whether there was anything to write.
    pub(super) fn tear_write(&mut self, disk: &mut HostDisk, rng: &mut ChaCha8Rng) -> bool {
        let Some(log) = &mut disk.log else { return false };
        let Some(batch) = self.pending_batch() else { return false };
        log.tear(batch, rng);
        true
    }

    /// Replaces the output from `output_start` on with error replies, after which the process exits.
    pub(super) fn fail_write(&mut self, output_start: usize) {
        self.machine.on_unstored(output_start);
        self.state = ProcessState::WriteFailed;
    }

    /// Makes the batch for which the process is waiting durable, if there is one.
    pub(super) fn finish_sync(&mut self, disk: &mut HostDisk) {
        if let ProcessState::Syncing(_) = self.state
            && let Some(log) = &mut disk.log
            && let Some(batch) = self.machine.unsaved()
        {
            log.commit(batch);
        }
    }

    /// Returns whether the process has output to send, or must exit after a failed write.
    pub(super) fn needs_forwarding(&mut self) -> bool {
        match self.state {
            ProcessState::Syncing(_) => false,
            ProcessState::WriteFailed => true,
            ProcessState::Running | ProcessState::Paused | ProcessState::KillPending => {
                !self.machine.output().is_empty()
            }
        }
    }

    /// Removes the lines of output that depend on no stalled write, and passes each on without its newline.
    pub(super) fn drain_output(&mut self, mut on_line: impl FnMut(&[u8])) {
        let output = self.machine.output();
        let ready_bytes = self.held_from.unwrap_or(output.len());
        let mut start = 0;
        for end in memchr::memchr_iter(b'\n', &output[..ready_bytes]) {
            on_line(&output[start..end]);
            start = end + 1;
        }

        output.drain(..ready_bytes);
        output.shrink_to(OUTPUT_CAPACITY);
        // Any lines that are held back now start the buffer.
        if let Some(held_from) = &mut self.held_from {
            *held_from = 0;
        }
    }

    /// Passes on the facts that the process has reported, unless they depend on a write that is not durable.
    pub(super) fn release_facts(&mut self, checker: &FactChecker, node: usize, now: Time) {
        if self.state == ProcessState::Running
            && self.held_from.is_none()
            && let Some(lines) = self.machine.facts().filter(|lines| !lines.is_empty())
        {
            checker.read_stderr(node, now, lines);
            lines.clear();
        }
    }

    /// Returns when the process next reads a line.
    pub(super) fn next_read(&self) -> Option<Time> {
        self.pipe.front().map(|(due, _)| *due)
    }

    /// Returns when the process's next timer fires.
    pub(super) fn next_timer(&self, clock: &Clock, late: Duration) -> Option<Time> {
        let deadline = self.machine.next_deadline()?;
        Some(clock.true_time_of(self.started + deadline.since(Time::ZERO)) + late)
    }
}
