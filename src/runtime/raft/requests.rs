//! Tracks the requests of a replica's own clients, from arrival to reply.

use std::ops::Range;

use super::limits::MAX_PAYLOAD;
use super::queue::Queue;
use crate::node::ReplyTo;
use crate::round_trip::RoundTrip;
use crate::time::{Duration, Time};

/// Upper bound on the number of reads per process. Read numbers start at the process's incarnation, so incarnations
/// this far apart never share a read number.
const MAX_READS: u64 = 1 << 40;

/// Epochs beyond this number share the read numbers of earlier ones, so that those stay below
/// [`NUMBERS_END`](super::message::NUMBERS_END).
const EPOCHS_WITH_OWN_BLOCKS: u64 = 1 << 20;

/// Maximum number of earlier commands that are resent along with new ones, in case they were lost or reordered.
const OVERLAP: u64 = 64;

/// The retry timeout before any round trip has been measured.
const INITIAL_RETRY_TIMEOUT: Duration = Duration::from_millis(300);

/// Bounds on the retry timeout, including backoff.
const MIN_RETRY_TIMEOUT: Duration = Duration::from_millis(50);
const MAX_RETRY_TIMEOUT: Duration = Duration::from_secs(1);

/// Maximum number of times that the retry timeout doubles. This takes even the shortest timeout to its upper bound.
const MAX_BACKOFF_EXPONENT: u32 = 5;

/// Stands for the absence of a read number, here and in messages. It is less than every read number.
pub(super) const NO_READ: u64 = 0;

/// Whether a request may change the state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RequestKind {
    /// A command that is appended to the log, and applied on every node.
    Command,
    /// A read-only command, which only the client's node executes.
    Read,
}

/// Why requests are submitted to the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Attempt {
    /// The requests are new.
    First,
    /// The requests have timed out, or the leader has changed. The leader then asks all followers.
    Retry,
}

/// The requests that go to the leader together.
#[derive(Debug)]
pub(super) struct Submission {
    /// The sequence numbers of the commands.
    pub(super) commands: Range<u64>,
    /// The latest read number, or [`NO_READ`] if no read is waiting.
    pub(super) read: u64,
}

/// A submission whose round trip is being measured. It ends when both the command and the read have completed.
#[derive(Debug, Clone, Copy, Hash)]
struct TimedSubmission {
    last_command: u64,
    last_read: u64,
    sent_at: Time,
}

/// A client's request.
#[derive(Debug, Clone, Copy, Hash)]
pub(super) struct Request {
    /// The client to reply to.
    pub(super) from: ReplyTo,
    /// When the request arrived.
    arrived_at: Time,
    /// Whether the client is still waiting for a reply.
    awaits_reply: bool,
    /// The read number, or [`NO_READ`] until the read is sent. Reads that are sent together share a number.
    read_number: u64,
}

/// A request that must be failed because its result is not available.
#[derive(Debug, Clone, Copy)]
pub(super) struct Expired {
    /// The client to reply to.
    pub(super) from: ReplyTo,
    /// Whether the request may have taken effect, or may still do so.
    pub(super) is_indefinite: bool,
}

/// The pending commands and reads of this node's clients.
#[derive(Debug, Clone, Hash)]
pub(super) struct Requests {
    /// The incarnation of this process.
    pub(super) process: u64,
    /// Commands that this replica has not applied yet, in order of sequence number.
    commands: Queue<Request>,
    /// The sequence number of the first command in `commands`.
    first_pending: u64,
    /// The sequence number of the last command sent to the current leader. At least `first_pending - 1`.
    last_sent: u64,
    /// The highest sequence number that any leader may have received. Later commands can still fail with a definite
    /// error.
    max_sent: u64,
    /// Whether the leader has changed, so that all pending requests must be sent again.
    must_resend: bool,
    reads: Queue<Request>,
    /// The latest read number assigned.
    pub(super) last_read: u64,
    /// The latest read number confirmed by a quorum.
    confirmed_read: u64,
    /// The number of the recovery read, or [`NO_READ`]. That read has no client. Once it is confirmed, the node has
    /// caught up.
    recovery_read: u64,
    timed_submission: Option<TimedSubmission>,
    round_trip: RoundTrip,
    /// The number of consecutive timeouts. Each one doubles the retry timeout.
    timeouts: u32,
    /// When the retry timeout of the commands started: at the latest completion or timeout, or at the first send after
    /// an idle period.
    command_timeout_start: Time,
    /// When the retry timeout of the reads started. Reads have their own timeout, because a completed read does not
    /// show that earlier commands arrived.
    read_timeout_start: Time,
}

impl Requests {
    pub(super) fn new(process: u64) -> Self {
        Self {
            process,
            commands: Queue::new(),
            first_pending: 1,
            last_sent: 0,
            max_sent: 0,
            must_resend: false,
            reads: Queue::new(),
            // Read numbers must be greater than those of the node's earlier processes.
            last_read: process,
            confirmed_read: NO_READ,
            recovery_read: NO_READ,
            timed_submission: None,
            round_trip: RoundTrip::default(),
            timeouts: 0,
            command_timeout_start: Time::ZERO,
            read_timeout_start: Time::ZERO,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.commands.len() + self.reads.len()
    }

    pub(super) const fn bytes(&self) -> usize {
        self.commands.bytes() + self.reads.bytes()
    }

    /// Queues a request that has just arrived.
    pub(super) fn push(&mut self, from: ReplyTo, text: &[u8], kind: RequestKind, now: Time) {
        let request = Request { from, arrived_at: now, awaits_reply: true, read_number: NO_READ };
        match kind {
            RequestKind::Command => self.commands.push(request, text),
            RequestKind::Read => self.reads.push(request, text),
        }
    }

    /// Starts the recovery read.
    pub(super) const fn start_recovery_read(&mut self, now: Time) {
        self.last_read += 1;
        self.recovery_read = self.last_read;
        self.read_timeout_start = now;
    }

    /// Returns whether the recovery read has been confirmed.
    pub(super) const fn has_recovered(&self) -> bool {
        self.recovery_read != NO_READ && self.recovery_read <= self.confirmed_read
    }

    /// Returns whether any request still has to be sent to the leader.
    pub(super) fn has_unsent(&self) -> bool {
        self.must_resend || self.has_unsent_commands() || self.has_unsent_reads()
    }

    fn has_unsent_commands(&self) -> bool {
        self.last_sent + 1 < self.pending_commands().end
    }

    fn has_unsent_reads(&self) -> bool {
        self.reads.tags().next_back().is_some_and(|newest| newest.read_number == NO_READ)
    }

    /// Returns the sequence numbers of the commands that have not been applied yet.
    fn pending_commands(&self) -> Range<u64> {
        self.first_pending..self.first_pending + self.commands.len() as u64
    }

    const fn has_commands_in_flight(&self) -> bool {
        self.last_sent >= self.first_pending
    }

    fn has_reads_in_flight(&self) -> bool {
        self.awaits_recovery_read() || self.reads.tags().next().is_some_and(|oldest| oldest.read_number != NO_READ)
    }

    const fn awaits_recovery_read(&self) -> bool {
        self.recovery_read > self.confirmed_read
    }

    /// Returns the text of the pending command with this sequence number.
    pub(super) fn command(&self, number: u64) -> Option<&[u8]> {
        let index = number.checked_sub(self.first_pending)?;
        let (_, text) = self.commands.get(usize::try_from(index).ok()?)?;
        Some(text)
    }

    /// Chooses the requests for the next message to the leader, and marks them as sent.
    pub(super) fn submit(&mut self, attempt: Attempt, now: Time) -> Submission {
        // New requests do not extend the timeout of those that are already in flight.
        if !self.has_commands_in_flight() {
            self.command_timeout_start = now;
        }
        if !self.has_reads_in_flight() {
            self.read_timeout_start = now;
        }

        let commands = self.choose_commands(attempt);
        assert!(
            self.first_pending <= commands.start && commands.start <= commands.end,
            "only pending commands are sent"
        );
        self.mark_sent(&commands);
        self.must_resend = false;

        self.number_unsent_reads();
        let has_reads = !self.reads.is_empty() || self.awaits_recovery_read();
        let read = if has_reads { self.last_read } else { NO_READ };

        // Only one round trip is measured at a time.
        if self.timed_submission.is_none() && self.has_in_flight() {
            self.timed_submission =
                Some(TimedSubmission { last_command: self.last_sent, last_read: read, sent_at: now });
        }
        Submission { commands, read }
    }

    fn mark_sent(&mut self, commands: &Range<u64>) {
        self.last_sent = commands.end - 1;
        self.max_sent = self.max_sent.max(self.last_sent);
    }

    /// Gives all unsent reads the same new read number. They are at the end of the queue.
    fn number_unsent_reads(&mut self) {
        if !self.has_unsent_reads() {
            return;
        }
        self.last_read += 1;
        for request in self.reads.tags_mut().rev().take_while(|request| request.read_number == NO_READ) {
            request.read_number = self.last_read;
        }
    }

    /// Returns the sequence numbers of the commands for the next message. A retry starts at the oldest pending command.
    fn choose_commands(&self, attempt: Attempt) -> Range<u64> {
        let pending = self.pending_commands();
        if attempt == Attempt::Retry || self.must_resend {
            return self.commands_fitting_from(pending.start);
        }

        // Recent commands are repeated in case they were lost, unless they would push new ones out of the message.
        let first_unsent = pending.start.max(self.last_sent + 1);
        let first_repeated = pending.start.max(first_unsent.saturating_sub(OVERLAP));
        let with_repeated = self.commands_fitting_from(first_repeated);
        if with_repeated.end == pending.end { with_repeated } else { self.commands_fitting_from(first_unsent) }
    }

    /// Returns the sequence numbers of as many pending commands from `start` on as fit in one message.
    fn commands_fitting_from(&self, start: u64) -> Range<u64> {
        let pending = self.pending_commands();
        if start >= pending.end {
            return pending.end..pending.end;
        }

        let index = usize::try_from(start - pending.start).expect("the command is in the queue");
        let count = self.commands.fitting(index, MAX_PAYLOAD);
        start..start + count as u64
    }

    /// Like [`Self::submit`], but for the leader's own clients, so the message size limit does not apply.
    pub(super) fn submit_to_self(&mut self, now: Time) -> Submission {
        let Submission { read, .. } = self.submit(Attempt::First, now);
        let commands = self.pending_commands();
        self.mark_sent(&commands);
        Submission { commands, read }
    }

    /// Marks all requests as unsent, because the leader has changed.
    pub(super) fn on_new_leader(&mut self) {
        self.must_resend = self.has_in_flight();
        self.last_sent = self.first_pending - 1;
        self.timed_submission = None;
    }

    /// Returns whether the next report repeats requests that were sent to an earlier leader.
    pub(super) const fn must_resend(&self) -> bool {
        self.must_resend
    }

    /// Returns whether any request is in flight.
    pub(super) fn has_in_flight(&self) -> bool {
        self.has_commands_in_flight() || self.has_reads_in_flight()
    }

    /// Returns the time at which the requests in flight are retransmitted.
    pub(super) fn retry_at(&self) -> Time {
        let start = if !self.has_reads_in_flight() {
            self.command_timeout_start
        } else if self.has_commands_in_flight() {
            self.command_timeout_start.min(self.read_timeout_start)
        } else {
            self.read_timeout_start
        };
        start + self.retry_timeout()
    }

    /// Returns the current retry timeout, which doubles with each consecutive timeout.
    fn retry_timeout(&self) -> Duration {
        let estimate = match self.round_trip.measured() {
            // As in TCP, the margin is four deviations. The mean counts 1.5 times, because the first few samples
            // underestimate the deviation.
            Some((mean, deviation)) => mean * 3 / 2 + 4 * deviation,
            None => INITIAL_RETRY_TIMEOUT,
        };
        let backoff = 1 << self.timeouts.min(MAX_BACKOFF_EXPONENT);
        (estimate.max(MIN_RETRY_TIMEOUT) * backoff).min(MAX_RETRY_TIMEOUT)
    }

    /// Records a retry timeout, and backs off.
    pub(super) const fn on_timeout(&mut self, now: Time) {
        self.timeouts += 1;
        self.command_timeout_start = now;
        self.read_timeout_start = now;
        self.timed_submission = None;
    }

    /// Records that a request has completed: restarts its retry timeout, and takes a round-trip sample if one is due.
    fn on_completion(&mut self, kind: RequestKind, now: Time) {
        self.timeouts = 0;
        match kind {
            RequestKind::Command => self.command_timeout_start = now,
            RequestKind::Read => self.read_timeout_start = now,
        }

        if let Some(timed) = self.timed_submission
            && timed.last_command < self.first_pending
            && timed.last_read <= self.confirmed_read
        {
            self.timed_submission = None;
            self.round_trip.on_sample(now.since(timed.sent_at), now);
        }
    }

    /// Replaces the high bits of this process's incarnation with an epoch from the services, before any request has
    /// been sent. A clock that is set back could repeat the incarnation or the read numbers of an earlier process, and
    /// this process would then take the results of that process's requests for its own.
    pub(super) const fn number_by_epoch(&mut self, epoch: u64) {
        // The read numbers of a process may reach into the next block of `MAX_READS`, so each epoch gets two blocks.
        let block = 2 * (epoch % EPOCHS_WITH_OWN_BLOCKS);
        self.process = block * MAX_READS + self.process % MAX_READS;
        self.last_read = self.process;
    }

    /// Ensures that this process's incarnation and read numbers exceed those of the earlier process `former`, even if
    /// the clock was set back. The low bits still come from this process's start time, which keeps the numbers unique.
    pub(super) fn advance_past(&mut self, former: u64) {
        if self.process < former.saturating_add(MAX_READS) {
            // The earlier process's read numbers may reach into the next block of `MAX_READS`, so skip that block too.
            let unused_block = former / MAX_READS + 2;
            let low_bits = self.process % MAX_READS;
            self.process = unused_block.saturating_mul(MAX_READS).saturating_add(low_bits);
        }
        self.last_read = self.process;
    }

    /// Switches to a greater incarnation, because the log shows that an earlier process of this node had an incarnation
    /// `former` that exceeds the current one. This happens when the node loses its disk and its clock is set back.
    pub(super) fn supersede(&mut self, former: u64) {
        self.advance_past(former);
        // All requests must be sent again, just as to a new leader.
        self.on_new_leader();

        // No leader has accepted the commands submitted under the replaced incarnation, so they are renumbered.
        self.first_pending = 1;
        self.last_sent = 0;
        self.max_sent = 0;

        // Renumber the reads too, because a confirmation meant for the earlier process could cover their old numbers.
        for request in self.reads.tags_mut() {
            request.read_number = NO_READ;
        }
    }

    /// Records that a command of this process has been applied. Returns its client, if that client is still waiting.
    pub(super) fn on_applied(&mut self, number: u64, now: Time) -> Option<ReplyTo> {
        // Commands are applied in order, so only the oldest pending one can have completed.
        if number != self.first_pending {
            return None;
        }

        self.first_pending += 1;
        // An applied command needs no sending, even if only an earlier leader has received it.
        self.last_sent = self.last_sent.max(number);

        let request = self.commands.pop()?;
        self.on_completion(RequestKind::Command, now);
        request.awaits_reply.then_some(request.from)
    }

    /// Removes commands up to the sequence number `applied` until it finds one whose client is still waiting, and
    /// returns that client. These commands took effect as part of a snapshot, so their results are unknown.
    pub(super) fn next_skipped(&mut self, applied: u64, now: Time) -> Option<Expired> {
        while self.first_pending <= applied {
            if self.commands.is_empty() {
                self.first_pending = applied.saturating_add(1);
                self.last_sent = self.last_sent.max(applied);
                return None;
            }
            if let Some(from) = self.on_applied(self.first_pending, now) {
                return Some(Expired { from, is_indefinite: true });
            }
        }
        None
    }

    /// Records that the reads numbered up to `read` may be served from the committed state.
    pub(super) fn confirm(&mut self, read: u64, now: Time) {
        if read > self.confirmed_read && read <= self.last_read {
            self.confirmed_read = read;
            self.on_completion(RequestKind::Read, now);
        }
    }

    /// Passes the confirmed reads to `serve`, oldest first, and removes them.
    pub(super) fn serve_reads(&mut self, mut serve: impl FnMut(ReplyTo, &[u8])) {
        while let Some((request, text)) = self.reads.get(0) {
            let is_confirmed = request.read_number != NO_READ && request.read_number <= self.confirmed_read;
            if !is_confirmed {
                break;
            }
            serve(request.from, text);
            self.reads.pop();
        }
    }

    /// Returns the arrival time of the oldest request whose client is still waiting.
    pub(super) fn oldest(&self) -> Option<Time> {
        let oldest_command = self.commands.tags().find(|command| command.awaits_reply);
        let oldest_read = self.reads.tags().next();
        oldest_command.into_iter().chain(oldest_read).map(|request| request.arrived_at).min()
    }

    /// Expires one request that has waited for at least `patience`, if there is one.
    pub(super) fn expire(&mut self, patience: Duration, now: Time) -> Option<Expired> {
        let is_overdue = |request: &Request| request.arrived_at + patience <= now;

        if self.reads.tags().next().is_some_and(is_overdue) {
            let read = self.reads.pop()?;
            return Some(Expired { from: read.from, is_indefinite: false });
        }

        let (index, command) = self.commands.tags_mut().enumerate().find(|(_, command)| command.awaits_reply)?;
        if !is_overdue(command) {
            return None;
        }

        let number = self.first_pending + index as u64;
        let was_sent = number <= self.max_sent;
        let expired = Expired { from: command.from, is_indefinite: was_sent };
        if was_sent {
            // The command stays in the queue, because the leader accepts later commands only after this one.
            command.awaits_reply = false;
        } else {
            self.commands.remove(index);
        }
        Some(expired)
    }

    /// Summarizes the state for the failure message of a test.
    #[cfg(test)]
    pub(super) fn describe(&self) -> String {
        let Self { process, first_pending, last_sent, last_read, confirmed_read, recovery_read, .. } = self;
        let commands = self.commands.len();
        let reads = self.reads.len();
        let timeout_starts = [self.command_timeout_start, self.read_timeout_start];
        format!(
            "process {process}: {commands} commands from {first_pending}, sent {last_sent}; \
             {reads} reads up to {last_read}, confirmed {confirmed_read}, recovery {recovery_read}; \
             timeouts since {timeout_starts:?}"
        )
    }
}
