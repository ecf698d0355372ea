//! The requests of a replica's own clients, from their arrival to their answer.

use super::MAX_PAYLOAD;
use super::queue::Queue;
use crate::node::ReplyTo;
use crate::round_trip::RoundTrip;
use crate::time::{Duration, Time};

/// No process has so many reads, whose numbers begin with its own.
const MAX_READS: u64 = 1 << 40;

/// How many of the latest commands are sent again with newer ones, in case they were lost or overtaken.
const OVERLAP: u64 = 64;

/// The wait for an answer before anything is known of the network, and the bounds of every such wait.
const FIRST_WAIT: Duration = Duration::from_millis(300);
const SHORTEST_WAIT: Duration = Duration::from_millis(50);
const LONGEST_WAIT: Duration = Duration::from_secs(1);

/// A client's request.
#[derive(Debug, Clone, Copy, Hash)]
pub(super) struct Request {
    /// Whom to answer.
    pub(super) from: ReplyTo,
    /// When it came.
    since: Time,
    /// Whether it still waits for its answer.
    is_open: bool,
    /// The number of a read; 0 before it has one. The reads that are sent together share it.
    read: u64,
}

/// A request that has waited too long.
#[derive(Debug, Clone, Copy)]
pub(super) struct Expired {
    /// Whom to tell.
    pub(super) from: ReplyTo,
    /// Whether it may take effect yet.
    pub(super) is_indefinite: bool,
}

/// The requests.
#[derive(Debug, Clone, Hash)]
pub(super) struct Requests {
    /// The incarnation of the process.
    pub(super) process: u64,
    /// Commands that have not been applied here.
    commands: Queue<Request>,
    /// The number of the first of them, and of the last that was sent to the leader, or appended by this one.
    first: u64,
    sent: u64,
    /// The number of the last command that any leader may have got.
    exposed: u64,
    /// Whether there is a new leader, to whom everything must be sent again.
    restarts: bool,
    reads: Queue<Request>,
    /// The number of the latest reads, and of the latest that are confirmed.
    pub(super) asked: u64,
    confirmed: u64,
    /// A read without a client: a node that has lost its state knows with its answer that it has caught up.
    recovery: u64,
    /// What the round trip is measured with: a command, a read, and when they were sent.
    probe: Option<(u64, u64, Time)>,
    round_trip: RoundTrip,
    /// How often the wait has been doubled.
    attempts: u32,
    /// When the latest command took effect, or when the first was sent after a pause; and the same of reads, whose
    /// answers say nothing of commands that were lost.
    active: [Time; 2],
}

/// The places of commands and reads in [`Requests::active`].
const COMMANDS: usize = 0;
const READS: usize = 1;

impl Requests {
    pub(super) fn new(process: u64) -> Self {
        Self {
            process,
            commands: Queue::new(),
            first: 1,
            sent: 0,
            exposed: 0,
            restarts: false,
            reads: Queue::new(),
            // Numbers of a later process must be greater.
            asked: process,
            confirmed: 0,
            recovery: 0,
            probe: None,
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

    /// Asks for the answer to a read without a client.
    pub(super) const fn recover(&mut self, now: Time) {
        self.asked += 1;
        self.recovery = self.asked;
        self.active[READS] = now;
    }

    /// Whether that read is answered.
    pub(super) const fn has_recovered(&self) -> bool {
        self.recovery > 0 && self.recovery <= self.confirmed
    }

    /// Whether something has not been sent to the leader.
    pub(super) fn has_news(&mut self) -> bool {
        self.restarts
            || self.first + self.commands.len() as u64 > self.sent + 1
            || self.reads.tags().next_back().is_some_and(|last| last.read == 0)
    }

    /// Whether commands, and whether reads, that were sent wait for their answer.
    fn awaited(&self) -> [bool; 2] {
        let reads = self.recovery > self.confirmed || self.reads.get(0).is_some_and(|(first, _)| first.read > 0);
        [self.sent >= self.first, reads]
    }

    /// The text of a command.
    pub(super) fn command(&self, number: u64) -> Option<&[u8]> {
        let index = usize::try_from(number.checked_sub(self.first)?).ok()?;
        self.commands.get(index).map(|(_, text)| text)
    }

    /// The commands to send to the leader, from a number to one that is not sent, and the number of the latest read, 0
    /// if none waits. Those that were sent before may be among them; all are, as far as they fit, if it is done
    /// `again`.
    pub(super) fn send(&mut self, again: bool, now: Time) -> ((u64, u64), u64) {
        let awaited = self.awaited();
        for (active, _) in self.active.iter_mut().zip(awaited).filter(|(_, is_awaited)| !is_awaited) {
            *active = now;
        }
        if self.reads.tags().next_back().is_some_and(|last| last.read == 0) {
            self.asked += 1;
            for read in self.reads.tags().rev().take_while(|read| read.read == 0) {
                read.read = self.asked;
            }
        }
        let commands = self.choose(again || self.restarts);
        self.restarts = false;
        self.sent = commands.1 - 1;
        self.exposed = self.exposed.max(self.sent);
        let read = if self.reads.is_empty() && self.recovery <= self.confirmed { 0 } else { self.asked };
        if self.probe.is_none() && self.waits() {
            self.probe = Some((self.sent, read, now));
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

    /// As [`Self::send`], at the leader itself, where all commands go into the log.
    pub(super) fn send_here(&mut self, now: Time) -> ((u64, u64), u64) {
        let (_, read) = self.send(false, now);
        self.sent = self.first + self.commands.len() as u64 - 1;
        self.exposed = self.exposed.max(self.sent);
        ((self.first, self.sent + 1), read)
    }

    /// Nothing that was sent counts, because there is another leader.
    pub(super) fn on_leader(&mut self) {
        self.restarts = self.waits();
        self.sent = self.first - 1;
        self.probe = None;
    }

    /// Whether what is sent next was sent to another leader before.
    pub(super) const fn restarts(&self) -> bool {
        self.restarts
    }

    /// Whether an answer is awaited.
    pub(super) fn waits(&self) -> bool {
        self.awaited().contains(&true)
    }

    /// When what has not been answered by then is sent again.
    pub(super) fn retry_at(&self) -> Time {
        // Half a round trip more than the mean: the first few say nothing of how much they vary.
        let usual = |(mean, deviation): (Duration, Duration)| mean * 3 / 2 + 4 * deviation;
        let expected = self.round_trip.measured().map_or(FIRST_WAIT, usual);
        let awaited = self.active.iter().zip(self.awaited()).filter(|(_, is_awaited)| *is_awaited);
        let active = awaited.map(|(active, _)| *active).min().unwrap_or(self.active[COMMANDS]);
        active + (expected.max(SHORTEST_WAIT) * (1 << self.attempts.min(5))).min(LONGEST_WAIT)
    }

    /// No answer came in time.
    pub(super) const fn on_silence(&mut self, now: Time) {
        self.attempts += 1;
        self.active = [now; 2];
        self.probe = None;
    }

    fn on_answer(&mut self, kind: usize, now: Time) {
        self.attempts = 0;
        self.active[kind] = now;
        let Some((command, read, sent)) = self.probe else { return };
        if command < self.first && read <= self.confirmed {
            self.probe = None;
            self.round_trip.on_sample(now.since(sent), now);
        }
    }

    /// This process comes after another, which the clock need not show: it may have been set back. Its numbers of reads
    /// are greater than all of the other's; and as their lower part is still that of its start, no other has them.
    pub(super) fn follow(&mut self, former: u64) {
        if self.process < former.saturating_add(MAX_READS) {
            let start = self.process % MAX_READS;
            self.process = (former / MAX_READS + 2).saturating_mul(MAX_READS).saturating_add(start);
        }
        self.asked = self.process;
    }

    /// An earlier process of this node may have had a greater number, which only the others know if its disk was lost:
    /// then this one takes a greater one. Nobody has accepted what it has sent under the old one. Returns whether it
    /// did.
    pub(super) fn overtake(&mut self, former: u64) -> bool {
        if former <= self.process {
            return false;
        }
        self.follow(former);
        self.on_leader();
        (self.first, self.sent, self.exposed) = (1, 0, 0);
        // A confirmation for an earlier process may be greater than their numbers.
        self.reads.tags().for_each(|read| read.read = 0);
        true
    }

    /// A command of this process takes effect; returns whom to answer.
    pub(super) fn apply(&mut self, number: u64, now: Time) -> Option<ReplyTo> {
        if number != self.first {
            return None;
        }
        self.first += 1;
        self.sent = self.sent.max(number);
        let request = self.commands.pop()?;
        self.on_answer(COMMANDS, now);
        request.is_open.then_some(request.from)
    }

    /// Removes a command that took effect in a snapshot, so that its answer is not known; returns whom to tell.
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

    /// Reads up to this number may be answered from the state of this moment.
    pub(super) fn confirm(&mut self, read: u64, now: Time) {
        if read > self.confirmed && read <= self.asked {
            self.confirmed = read;
            self.on_answer(READS, now);
        }
    }

    /// Removes a read that may be answered, after `answer` has got it.
    pub(super) fn answer_read(&mut self, answer: impl FnOnce(ReplyTo, &[u8])) -> bool {
        let confirmed = self.confirmed;
        let Some((read, text)) = self.reads.get(0).filter(|(read, _)| (1..=confirmed).contains(&read.read)) else {
            return false;
        };
        answer(read.from, text);
        self.reads.pop();
        true
    }

    /// When the oldest request came that waits for its answer.
    pub(super) fn oldest(&mut self) -> Option<Time> {
        let command = self.commands.tags().find(|command| command.is_open).map(|command| command.since);
        let read = self.reads.tags().next().map(|read| read.since);
        command.into_iter().chain(read).min()
    }

    /// Gives up a request that came so long ago. A command that was sent is kept, since it must arrive before the later
    /// ones.
    pub(super) fn expire(&mut self, patience: Duration, now: Time) -> Option<Expired> {
        if self.reads.tags().next().is_some_and(|read| read.since + patience <= now) {
            return self.reads.pop().map(|read| Expired { from: read.from, is_indefinite: false });
        }
        let (index, command) = self.commands.tags().enumerate().find(|(_, command)| command.is_open)?;
        if command.since + patience > now {
            return None;
        }
        let is_indefinite = self.first + index as u64 <= self.exposed;
        let expired = Expired { from: command.from, is_indefinite };
        if is_indefinite {
            command.is_open = false;
        } else {
            self.commands.remove(index);
        }
        Some(expired)
    }

    /// The numbers that matter, for the message of a failed test.
    #[cfg(test)]
    pub(super) fn describe(&self) -> String {
        let Self { process, first, sent, asked, confirmed, recovery, active, .. } = self;
        let (commands, reads) = (self.commands.len(), self.reads.len());
        format!(
            "process {process}: {commands} commands from {first}, sent {sent}; {reads} reads up to {asked}, \
             confirmed {confirmed}, recovery {recovery}; active {active:?}"
        )
    }
}
