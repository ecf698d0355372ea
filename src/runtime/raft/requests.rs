//! Tracks the requests of a replica's own clients, from arrival to reply.

use super::limits::MAX_PAYLOAD;
use super::queue::Queue;
use crate::node::ReplyTo;
use crate::round_trip::RoundTrip;
use crate::time::{Duration, Time};

/// Upper bound on the number of reads per process. Read numbers start at the process's incarnation, so incarnations
/// this far apart never share a read number.
const MAX_READS: u64 = 1 << 40;

/// Maximum number of earlier commands that are resent along with new ones, in case they were lost or reordered.
const OVERLAP: u64 = 64;

/// The retry timeout before any round trip has been measured.
const INITIAL_RETRY_TIMEOUT: Duration = Duration::from_millis(300);

/// Bounds on the retry timeout, including backoff.
const MIN_RETRY_TIMEOUT: Duration = Duration::from_millis(50);
const MAX_RETRY_TIMEOUT: Duration = Duration::from_secs(1);

/// A client's request.
#[derive(Debug, Clone, Copy, Hash)]
pub(super) struct Request {
    /// The client to reply to.
    pub(super) from: ReplyTo,
    /// When the request arrived.
    since: Time,
    /// Whether the client is still waiting for a reply.
    is_open: bool,
    /// The read number, or 0 until the read is sent. Reads that are sent together share a number.
    read: u64,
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
    first: u64,
    /// The sequence number of the last command sent to the current leader. At least `first - 1`.
    sent: u64,
    /// The highest sequence number that any leader may have received. Later commands can still fail with a definite
    /// error.
    max_sent: u64,
    /// Whether the leader has changed, so that all pending requests must be sent again.
    must_resend: bool,
    reads: Queue<Request>,
    /// The latest read number assigned.
    pub(super) last_read: u64,
    /// The latest read number confirmed by a quorum.
    confirmed: u64,
    /// The number of the recovery read, or 0. That read has no client. Once it is confirmed, the node has caught up.
    recovery: u64,
    /// The round trip being measured: the last command and the last read in a report, and the time when the report was
    /// sent.
    timed_request: Option<(u64, u64, Time)>,
    round_trip: RoundTrip,
    /// The number of consecutive timeouts. Each one doubles the retry timeout.
    attempts: u32,
    /// When the retry timeout started, for commands and for reads: at the latest completion, or at the first send after
    /// an idle period. The two are separate because a completed read does not show that earlier commands arrived.
    active: [Time; 2],
}

/// Indices into [`Requests::active`].
const COMMANDS: usize = 0;
const READS: usize = 1;

impl Requests {
    pub(super) fn new(process: u64) -> Self {
        Self {
            process,
            commands: Queue::new(),
            first: 1,
            sent: 0,
            max_sent: 0,
            must_resend: false,
            reads: Queue::new(),
            // Read numbers must be greater than those of the node's earlier processes.
            last_read: process,
            confirmed: 0,
            recovery: 0,
            timed_request: None,
            round_trip: RoundTrip::default(),
            attempts: 0,
            active: [Time::ZERO; 2],
        }
    }

    pub(super) fn len(&self) -> usize {
        self.commands.len() + self.reads.len()
    }

    pub(super) const fn bytes(&self) -> usize {
        self.commands.bytes() + self.reads.bytes()
    }

    pub(super) fn push(&mut self, from: ReplyTo, text: &[u8], reads: bool, now: Time) {
        let request = Request { from, since: now, is_open: true, read: 0 };
        if reads { self.reads.push(request, text) } else { self.commands.push(request, text) }
    }

    /// Starts the recovery read.
    pub(super) const fn recover(&mut self, now: Time) {
        self.last_read += 1;
        self.recovery = self.last_read;
        self.active[READS] = now;
    }

    /// Returns whether the recovery read has been confirmed.
    pub(super) const fn has_recovered(&self) -> bool {
        self.recovery > 0 && self.recovery <= self.confirmed
    }

    /// Returns whether any request still has to be sent to the leader.
    pub(super) fn has_unsent(&mut self) -> bool {
        self.must_resend
            || self.first + self.commands.len() as u64 > self.sent + 1
            || self.reads.tags().next_back().is_some_and(|last| last.read == 0)
    }

    /// Returns whether any commands are in flight, and whether any reads are.
    fn in_flight(&self) -> [bool; 2] {
        let reads = self.recovery > self.confirmed || self.reads.get(0).is_some_and(|(first, _)| first.read > 0);
        [self.sent >= self.first, reads]
    }

    /// Returns the text of the pending command with this sequence number.
    pub(super) fn command(&self, number: u64) -> Option<&[u8]> {
        let index = usize::try_from(number.checked_sub(self.first)?).ok()?;
        self.commands.get(index).map(|(_, text)| text)
    }

    /// Marks requests as sent. Returns the half-open range of commands to send to the leader, and the latest read
    /// number (0 if no read is waiting). The range may overlap earlier ones. If `again` is set, it starts at the oldest
    /// pending command.
    pub(super) fn send(&mut self, again: bool, now: Time) -> ((u64, u64), u64) {
        let in_flight = self.in_flight();
        for (active, _) in self.active.iter_mut().zip(in_flight).filter(|(_, is_in_flight)| !is_in_flight) {
            *active = now;
        }
        if self.reads.tags().next_back().is_some_and(|last| last.read == 0) {
            self.last_read += 1;
            for read in self.reads.tags().rev().take_while(|read| read.read == 0) {
                read.read = self.last_read;
            }
        }
        let commands = self.choose(again || self.must_resend);
        assert!(self.first <= commands.0 && commands.0 <= commands.1, "only pending commands are sent");
        self.must_resend = false;
        self.sent = commands.1 - 1;
        self.max_sent = self.max_sent.max(self.sent);
        let read = if self.reads.is_empty() && self.recovery <= self.confirmed { 0 } else { self.last_read };
        if self.timed_request.is_none() && self.has_in_flight() {
            self.timed_request = Some((self.sent, read, now));
        }
        (commands, read)
    }

    fn choose(&self, again: bool) -> (u64, u64) {
        let end = self.first + self.commands.len() as u64;
        let new = self.first.max(self.sent + 1);
        let index = |number: u64| usize::try_from(number - self.first).unwrap_or(usize::MAX);
        let fits = |start: u64| start < end && start + self.commands.fitting(index(start), MAX_PAYLOAD) as u64 >= end;
        let start = if again { self.first } else { self.first.max(new.saturating_sub(OVERLAP)) };
        let start = if again || fits(start) { start } else { new };
        if start >= end {
            return (end, end);
        }
        (start, start + self.commands.fitting(index(start), MAX_PAYLOAD) as u64)
    }

    /// Like [`Self::send`], but for the leader's own clients, so the message size limit does not apply.
    pub(super) fn send_to_self(&mut self, now: Time) -> ((u64, u64), u64) {
        let (_, read) = self.send(false, now);
        self.sent = self.first + self.commands.len() as u64 - 1;
        self.max_sent = self.max_sent.max(self.sent);
        ((self.first, self.sent + 1), read)
    }

    /// Marks all requests as unsent, because the leader has changed.
    pub(super) fn on_new_leader(&mut self) {
        self.must_resend = self.has_in_flight();
        self.sent = self.first - 1;
        self.timed_request = None;
    }

    /// Returns whether the next report repeats requests that were sent to an earlier leader.
    pub(super) const fn must_resend(&self) -> bool {
        self.must_resend
    }

    /// Returns whether any request is in flight.
    pub(super) fn has_in_flight(&self) -> bool {
        self.in_flight().contains(&true)
    }

    /// Returns the time at which the requests in flight are retransmitted.
    pub(super) fn retry_at(&self) -> Time {
        // Allow 1.5 times the mean, because the first few samples underestimate the deviation.
        let usual = |(mean, deviation): (Duration, Duration)| mean * 3 / 2 + 4 * deviation;
        let expected = self.round_trip.measured().map_or(INITIAL_RETRY_TIMEOUT, usual);
        let in_flight = self.active.iter().zip(self.in_flight()).filter(|(_, is_in_flight)| *is_in_flight);
        let active = in_flight.map(|(active, _)| *active).min().unwrap_or(self.active[COMMANDS]);
        active + (expected.max(MIN_RETRY_TIMEOUT) * (1 << self.attempts.min(5))).min(MAX_RETRY_TIMEOUT)
    }

    /// Records a retry timeout, and backs off.
    pub(super) const fn on_timeout(&mut self, now: Time) {
        self.attempts += 1;
        self.active = [now; 2];
        self.timed_request = None;
    }

    fn on_completion(&mut self, kind: usize, now: Time) {
        self.attempts = 0;
        self.active[kind] = now;
        let Some((command, read, sent)) = self.timed_request else { return };
        if command < self.first && read <= self.confirmed {
            self.timed_request = None;
            self.round_trip.on_sample(now.since(sent), now);
        }
    }

    /// Ensures that this process's incarnation and read numbers exceed those of the earlier process `former`, even if
    /// the clock was set back. The low bits still come from this process's start time, which keeps the numbers unique.
    pub(super) fn advance_past(&mut self, former: u64) {
        if self.process < former.saturating_add(MAX_READS) {
            let start = self.process % MAX_READS;
            self.process = (former / MAX_READS + 2).saturating_mul(MAX_READS).saturating_add(start);
        }
        self.last_read = self.process;
    }

    /// Switches to a greater incarnation if the log shows that an earlier process of this node had an incarnation
    /// `former` that exceeds the current one. This happens when the node loses its disk and its clock is set back. No
    /// leader has accepted the commands submitted under the replaced incarnation, so they are renumbered. Returns
    /// whether the incarnation changed.
    pub(super) fn supersede(&mut self, former: u64) -> bool {
        if former <= self.process {
            return false;
        }
        self.advance_past(former);
        self.on_new_leader();
        (self.first, self.sent, self.max_sent) = (1, 0, 0);
        // Renumber the reads too, because a confirmation meant for the earlier process could cover their old numbers.
        self.reads.tags().for_each(|read| read.read = 0);
        true
    }

    /// Records that a command of this process has been applied. Returns its client, if that client is still waiting.
    pub(super) fn apply(&mut self, number: u64, now: Time) -> Option<ReplyTo> {
        if number != self.first {
            return None;
        }
        self.first += 1;
        self.sent = self.sent.max(number);
        let request = self.commands.pop()?;
        self.on_completion(COMMANDS, now);
        request.is_open.then_some(request.from)
    }

    /// Removes the commands up to `applied`. They took effect as part of a snapshot, so their results are unknown.
    /// Returns the next client to notify.
    pub(super) fn skip(&mut self, applied: u64, now: Time) -> Option<Expired> {
        while self.first <= applied {
            if self.commands.is_empty() {
                self.first = applied.saturating_add(1);
                self.sent = self.sent.max(applied);
                return None;
            }
            if let Some(from) = self.apply(self.first, now) {
                return Some(Expired { from, is_indefinite: true });
            }
        }
        None
    }

    /// Records that the reads numbered up to `read` may be served from the committed state.
    pub(super) fn confirm(&mut self, read: u64, now: Time) {
        if read > self.confirmed && read <= self.last_read {
            self.confirmed = read;
            self.on_completion(READS, now);
        }
    }

    /// Passes the oldest confirmed read to `serve` and removes it. Returns whether there was one.
    pub(super) fn serve_read(&mut self, serve: impl FnOnce(ReplyTo, &[u8])) -> bool {
        let confirmed = self.confirmed;
        let Some((read, text)) = self.reads.get(0).filter(|(read, _)| (1..=confirmed).contains(&read.read)) else {
            return false;
        };
        serve(read.from, text);
        self.reads.pop();
        true
    }

    /// Returns the arrival time of the oldest request whose client is still waiting.
    pub(super) fn oldest(&mut self) -> Option<Time> {
        let command = self.commands.tags().find(|command| command.is_open).map(|command| command.since);
        let read = self.reads.tags().next().map(|read| read.since);
        command.into_iter().chain(read).min()
    }

    /// Expires one request that has waited for at least `patience`. A command that has been sent stays in the queue,
    /// because the leader accepts later commands only after it has accepted that command.
    pub(super) fn expire(&mut self, patience: Duration, now: Time) -> Option<Expired> {
        if self.reads.tags().next().is_some_and(|read| read.since + patience <= now) {
            return self.reads.pop().map(|read| Expired { from: read.from, is_indefinite: false });
        }
        let (index, command) = self.commands.tags().enumerate().find(|(_, command)| command.is_open)?;
        if command.since + patience > now {
            return None;
        }
        let is_indefinite = self.first + index as u64 <= self.max_sent;
        let expired = Expired { from: command.from, is_indefinite };
        if is_indefinite {
            command.is_open = false;
        } else {
            self.commands.remove(index);
        }
        Some(expired)
    }

    /// Summarizes the state for the failure message of a test.
    #[cfg(test)]
    pub(super) fn describe(&self) -> String {
        let Self { process, first, sent, last_read, confirmed, recovery, active, .. } = self;
        let (commands, reads) = (self.commands.len(), self.reads.len());
        format!(
            "process {process}: {commands} commands from {first}, sent {sent}; {reads} reads up to {last_read}, \
             confirmed {confirmed}, recovery {recovery}; active {active:?}"
        )
    }
}
