//! The state behind an [`Outbox`](super::Outbox), and the operations on it that the runtime uses.

use std::collections::HashMap;
use std::sync::Arc;

use foldhash::fast::FixedState;

use super::calls::{PendingCall, Unsent};
use super::capacity::Usage;
use super::exit::Checkpoint;
use super::init_ok::OpenInit;
use super::interrupt::Interrupt;
use super::retries::Retries;
use super::start_number::StartNumber;
use super::{Counters, MAX_WAIT, Names, Output, REPLY_WITHIN, peer_ids};
use crate::node::ReplyTo;
use crate::storage::Batch;
use crate::time::{Duration, Time};
use crate::wheel::{EntryKey, Wheel};
use crate::wire::ErrorCode;

/// For this long after a suspension ends, incoming lines are assumed to have been sent during the suspension. A pipe
/// holds only part of the backlog, and on a busy machine the rest can arrive up to half a second later.
const BACKLOG_WINDOW: Duration = Duration::from_millis(600);

/// An event scheduled in the timer wheel. Calls are identified by their `msg_id`.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Due<T> {
    Timer(T),
    /// The end of a call without a response: its timeout, or the reason why it was not sent.
    Call(i64, Option<Unsent>),
    Retry(i64),
    StartQuestion,
    Settled,
}

/// The component that is allowed to compact the write-ahead log by taking a snapshot.
#[derive(Debug)]
enum SnapshotOwner {
    /// The node takes its own snapshots.
    Node,
    /// The node's replicated log takes the snapshots. The node's own records are kept here and rewritten with each
    /// snapshot.
    ReplicatedLog(Vec<Vec<u8>>),
    /// The write-ahead log is never compacted.
    Disabled,
}

/// A time during which the node's process did not run.
#[derive(Debug, Clone, Copy)]
struct Suspension {
    /// The last wake-up before the suspension.
    since: Time,
    /// Until this time, input counts as having been sent during the suspension.
    backlog_until: Time,
}

/// The state of an outbox whose timers have the type `T`, and whose calls have the type `C`.
#[derive(Debug)]
pub(crate) struct Core<T, C> {
    pub(super) output: Output,
    /// The time at which input last arrived. Lines with the same arrival time form one input batch.
    batch: Time,
    last_suspension: Option<Suspension>,
    /// The earliest time at which a message in the current input batch may have arrived.
    received: Time,
    pub(super) wheel: Wheel<Due<T>>,
    /// Until this time, the node watches for a suspension even if the wheel is empty.
    watch_until: Time,
    /// The pending calls by `msg_id`. The node chooses these keys itself, so they need no random hash function.
    pub(super) calls: HashMap<i64, PendingCall<C>, FixedState>,
    /// The sum of the pending calls' shares of the limits.
    pub(super) usage: Usage,
    /// Whether the log says that a call has exceeded those limits.
    pub(super) has_logged_call_limit: bool,
    pub(super) retries: Retries,
    pub(super) next_call: i64,
    /// Whether the network has Maelstrom's services.
    pub(crate) has_services: bool,
    pub(super) start_number: StartNumber<T>,
    /// Data that must be durable before the output is written. `None` if the node has no storage.
    pub(super) unsaved: Option<Batch>,
    snapshots: SnapshotOwner,
    /// The lines of the facts that the host has not taken yet.
    pub(super) facts: Vec<u8>,
    pub(super) checkpoint: Checkpoint,
    pub(super) open_init: Option<OpenInit>,
    pub(super) interrupt: Arc<Interrupt>,
    /// The timer that an interrupt makes due.
    pub(super) interrupt_timer: Option<T>,
}

impl<T: Copy, C: Copy> Core<T, C> {
    pub(crate) fn new(first_call: i64, seed: u64, unsaved: Option<Batch>) -> Self {
        Self {
            output: Output::new(),
            batch: Time::ZERO,
            last_suspension: None,
            received: Time::ZERO,
            wheel: Wheel::new(),
            watch_until: Time::ZERO,
            calls: HashMap::default(),
            usage: Usage::default(),
            has_logged_call_limit: false,
            retries: Retries::new(seed),
            next_call: first_call,
            has_services: false,
            start_number: StartNumber::Unasked,
            unsaved,
            snapshots: SnapshotOwner::Node,
            facts: Vec::new(),
            checkpoint: Checkpoint::default(),
            open_init: None,
            interrupt: Arc::default(),
            interrupt_timer: None,
        }
    }

    /// Returns the data that must be durable before the output is written.
    pub(crate) const fn unsaved(&mut self) -> Option<&mut Batch> {
        self.unsaved.as_mut()
    }

    /// Disables compaction. From now on, the node's snapshots are stored as ordinary records.
    pub(crate) fn disable_compaction(&mut self) {
        if let Some(unsaved) = &mut self.unsaved {
            unsaved.demote_snapshot();
            self.snapshots = SnapshotOwner::Disabled;
        }
    }

    /// Hands compaction over to the node's replicated log. The node's own records, both those in `stored` and all later
    /// ones, are retained so that the log can write them again with each snapshot.
    pub(crate) fn delegate_compaction(&mut self, mut stored: Vec<Vec<u8>>) {
        if let Some(unsaved) = &mut self.unsaved {
            unsaved.demote_snapshot();
            stored.extend(unsaved.records().map(<[u8]>::to_vec));
            self.snapshots = SnapshotOwner::ReplicatedLog(stored);
        }
    }

    /// Like [`unsaved`](Self::unsaved), but also returns the node's own retained records.
    pub(crate) fn unsaved_and_retained(&mut self) -> Option<(&mut Batch, &[Vec<u8>])> {
        let kept = if let SnapshotOwner::ReplicatedLog(kept) = &self.snapshots { &kept[..] } else { &[] };
        Some((self.unsaved.as_mut()?, kept))
    }

    pub(crate) const fn is_durable(&self) -> bool {
        self.unsaved.is_some()
    }

    /// See [`Outbox::persist`](super::Outbox::persist).
    pub(crate) fn persist(&mut self, record: &[u8]) {
        if let Some(unsaved) = &mut self.unsaved {
            unsaved.push(record);
            if let SnapshotOwner::ReplicatedLog(kept) = &mut self.snapshots {
                kept.push(record.to_vec());
            }
        }
    }

    /// See [`Outbox::persist_snapshot`](super::Outbox::persist_snapshot).
    pub(crate) fn persist_snapshot(&mut self, state: Vec<u8>) {
        match &mut self.snapshots {
            SnapshotOwner::Node => {
                if let Some(unsaved) = &mut self.unsaved {
                    unsaved.replace(state);
                }
            }
            SnapshotOwner::ReplicatedLog(kept) => {
                kept.clear();
                self.persist(&state);
            }
            SnapshotOwner::Disabled => self.persist(&state),
        }
    }

    /// Starts a new batch of input, unless `now` is the arrival time of the current batch.
    pub(crate) fn on_lines(&mut self, now: Time) {
        peer_ids::select(&self.output.names);
        if now != self.batch {
            self.batch = now;
            let earliest_arrival = if self.wakes_regularly() { self.output.now } else { now };
            self.wake(now);
            self.received = match self.last_suspension {
                Some(suspension) if now <= suspension.backlog_until => suspension.since,
                Some(_) | None => earliest_arrival,
            };
        }
        self.output.now = now;
    }

    /// Keeps the node waking up for a while after a call has ended or a timer was canceled. A node whose only deadlines
    /// are those of its calls and timeouts thus also detects a suspension between two of them.
    pub(super) fn keep_watching(&mut self) {
        self.watch_until = self.output.now + REPLY_WITHIN;
    }

    /// Returns whether the node's next wake-up is due within [`MAX_WAIT`].
    fn wakes_regularly(&self) -> bool {
        !self.wheel.is_empty() || self.output.now < self.watch_until
    }

    /// Advances the clock. A node with timers wakes up at least every [`MAX_WAIT`], so a much longer gap indicates a
    /// suspension.
    fn wake(&mut self, now: Time) {
        if self.wakes_regularly() && now > self.output.now + 2 * MAX_WAIT {
            self.last_suspension = Some(Suspension { since: self.output.now, backlog_until: now + BACKLOG_WINDOW });
        }
        self.output.now = now;
    }

    /// Advances the clock to handle expired deadlines, and returns the number of entries in the wheel.
    pub(crate) fn on_deadline(&mut self, now: Time) -> usize {
        self.assert_invariants();
        peer_ids::select(&self.output.names);
        self.wake(now);
        self.handle_interrupt();
        self.wheel.len()
    }

    /// Checks the invariants listed in the [outbox](super)'s documentation, in constant time.
    pub(super) fn assert_invariants(&self) {
        assert!(self.calls.len() <= self.wheel.len(), "every pending call must have a deadline");
        assert!(!self.calls.is_empty() || self.usage == Usage::default(), "only pending calls count toward limits");
        assert!(!self.output.settled || self.output.held.is_empty(), "no message may be held back after settling");
    }

    /// Removes and returns the next event that is due.
    pub(crate) fn next_due(&mut self) -> Option<Due<T>> {
        self.wheel.pop(self.output.now).map(|(_, due)| due)
    }

    /// Returns the next wake-up time, which is at most [`MAX_WAIT`] from now, or `None` if the node needs none.
    pub(crate) fn next_deadline(&self) -> Option<Time> {
        if !self.wakes_regularly() {
            return None;
        }
        let deadline = self.wheel.deadline().unwrap_or(self.watch_until);
        let max_wait = if self.interrupt.is_raised() { Duration::ZERO } else { MAX_WAIT };
        Some(deadline.min(self.output.now + max_wait))
    }

    /// Returns the part of the outbox that does not depend on the node type.
    pub(crate) const fn output(&mut self) -> &mut Output {
        &mut self.output
    }

    /// Returns the lines that the host will write at the end of the wake-up.
    pub(crate) const fn lines(&mut self) -> &mut Vec<u8> {
        &mut self.output.lines
    }

    /// Sets the node IDs of the cluster.
    pub(crate) fn set_names(&mut self, names: Names) {
        self.output.names = Arc::new(names);
        peer_ids::select(&self.output.names);
    }

    /// Schedules [`Due::Settled`].
    pub(crate) fn settle_after(&mut self, after: Duration) {
        self.wheel.arm(self.output.now + after, Due::Settled);
    }

    pub(crate) const fn is_settled(&self) -> bool {
        self.output.settled
    }

    /// Releases the messages held back for peers and services. Returns `false` if they had already been released.
    pub(crate) fn settle(&mut self) -> bool {
        if self.output.settled {
            return false;
        }
        self.output.settled = true;
        self.output.lines.append(&mut self.output.held);
        true
    }

    /// Returns the reply address for a message in the current input batch, or `None` if the sender's ID is longer than
    /// [`MAX_CLIENT_ID`](crate::node::MAX_CLIENT_ID).
    #[inline]
    pub(crate) fn reply_to(&self, src: &str, msg_id: Option<i64>) -> Option<ReplyTo> {
        Some(ReplyTo { sender: self.output.names.sender(src)?, msg_id, received: self.received })
    }

    pub(crate) const fn counters(&self) -> Counters {
        self.output.counters
    }

    pub(crate) const fn counters_mut(&mut self) -> &mut Counters {
        &mut self.output.counters
    }

    /// Replies with an indefinite error because the node's storage has failed.
    #[cold]
    pub(crate) fn reply_storage_failed(&mut self, to: ReplyTo) {
        self.output.reply_error(to, ErrorCode::CRASH, "the node is exiting because its storage has failed");
    }

    /// Sets a timer, and returns the key with which it can be canceled.
    pub(crate) fn arm(&mut self, delay: Duration, timer: T) -> EntryKey {
        self.wheel.arm_with_key(self.output.now + delay, Due::Timer(timer))
    }

    /// Cancels a timer that has not fired.
    pub(crate) fn cancel_timer(&mut self, key: EntryKey) {
        self.wheel.cancel(key);
        self.keep_watching();
    }
}
