//! A counter backed by seq-kv. Each node stores the sum of its own adds under its own key, and reads return the total.
//!
//! A node is the only writer of its key, so writes never conflict. All pending adds are committed in a single
//! compare-and-set from the last stored value. They are acknowledged only once they are stored, so acknowledged adds
//! survive a crash. Each stored value includes a version and the incarnation that wrote it, so values never repeat.
//! This means that a delayed write from an earlier incarnation cannot overwrite a later write, and that a node whose
//! write timed out can read its key to find out whether the write took effect. Until an incarnation has
//! committed, a delayed write from an earlier one can still take effect, so until then it refreshes its own key too.
//!
//! Reads are served immediately from the last known sums. The other nodes' sums are refreshed periodically. A refresh
//! always follows a write by this node, because seq-kv may otherwise return stale values (protocol §8.3).
//!
//! A commit costs two messages. With `n` nodes, a refresh costs 2(n - 1) messages, plus two more if nothing has been
//! committed since the previous refresh, and another two until the incarnation's first commit.

use serde::{Deserialize, Serialize};

use crate::kv::{self, IfMissing, KvClient, Policy, Repetition, SEQ_KV, Swap};
use crate::node::{Node, NodeContext, Peer, ReplyTo, Response};
use crate::outbox::Outbox;
use crate::requests;
use crate::time::{Duration, Time};
use crate::wire::ErrorCode;

/// Minimum time between refreshes in a cluster of up to four nodes. In larger clusters, the minimum grows with the
/// number of nodes, up to [`MAX_INTERVAL`], so that the total message rate grows only linearly.
pub const MIN_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum time between refreshes. The interval doubles up to this limit while refreshes find no changes.
pub const MAX_INTERVAL: Duration = Duration::from_secs(3);

/// Maximum number of requests that may wait for seq-kv. Further requests are rejected.
pub const MAX_WAITING: usize = 1 << 16;

/// The seq-kv client. No value is ever written twice, so every request is safe to retransmit.
const STORE: KvClient = SEQ_KV.with_policy(Policy { repetition: Repetition::Detected, ..kv::DEFAULT_POLICY });

requests! {
    /// Requests to a counter.
    #[derive(Debug)]
    pub enum Request<'a> {
        /// Add `delta` to the counter.
        "add" => Add { delta: i64 },
        /// Read the total.
        "read" => Read {},
    }
}

/// A call to seq-kv.
#[derive(Debug, Clone, Copy)]
pub enum Call {
    /// Store the new sum.
    Commit,
    /// Write a unique value, so that the reads that follow are not stale.
    Freshen,
    /// Read a node's sum.
    Read(Peer),
}

/// The value under a node's key: the sum of its adds, a version number, and the incarnation that wrote it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
struct VersionedSum(i64, u64, u64);

impl VersionedSum {
    /// Adopts `found` if it has a higher version, and returns whether it did. A missing key counts as version 0.
    fn advance(&mut self, found: Self) -> bool {
        let is_later = found.1 > self.1;
        if is_later {
            *self = found;
        }
        is_later
    }
}

/// The state of the node's own key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CommitState {
    /// The stored value is unknown, because an earlier incarnation may have written to the key or because a commit
    /// failed.
    Unknown,
    /// The stored value is known, and no commit is in progress.
    Idle,
    /// A commit of this value is in progress.
    Committing(VersionedSum),
}

/// A g-counter node.
#[derive(Debug)]
pub struct GCounter {
    me: Peer,
    incarnation: u64,
    keys: Box<[Box<str>]>,
    /// The latest known value of each node's key.
    known: Box<[VersionedSum]>,
    commit_state: CommitState,
    /// Whether this incarnation has stored a value.
    has_committed: bool,
    /// A commit whose outcome is unknown.
    indefinite: Option<VersionedSum>,
    adds: Vec<(ReplyTo, i64)>,
    committing: Vec<(ReplyTo, i64)>,
    /// Reads that are waiting for the first successful refresh. `None` once that refresh has completed.
    reads: Option<Vec<ReplyTo>>,
    refresh: Refresh,
}

/// The periodic refresh of the other nodes' sums.
#[derive(Debug)]
struct Refresh {
    min_interval: Duration,
    interval: Duration,
    started: Time,
    /// The time at which the next refresh is due.
    next: Time,
    /// The number of pending calls.
    outstanding: usize,
    /// The key that [`Call::Freshen`] writes to. `writes` counts those writes.
    scratch: Box<str>,
    writes: u64,
    /// Whether a commit has succeeded since the last refresh.
    fresh: bool,
    /// Whether the current refresh has found a new value.
    found_new: bool,
    /// Whether a call in the current refresh has failed.
    failed: bool,
}

impl GCounter {
    fn own(&mut self) -> &mut VersionedSum {
        &mut self.known[self.me.index()]
    }

    fn total(&self) -> i64 {
        self.known.iter().fold(0, |sum, stored| sum.saturating_add(stored.0))
    }

    /// Starts committing the pending adds, unless a commit is in progress. The adds from a failed commit are retried
    /// without any newer adds, because the failed attempt may still take effect and must then be indistinguishable from
    /// the retry.
    fn commit(&mut self, out: &mut Outbox<Self>) {
        if self.commit_state != CommitState::Idle {
            return;
        }
        if self.committing.is_empty() {
            std::mem::swap(&mut self.committing, &mut self.adds);
        }
        if self.committing.is_empty() {
            return;
        }
        let from = *self.own();
        let sum = self.committing.iter().fold(from.0, |sum, (_, delta)| sum.saturating_add(*delta));
        let to = VersionedSum(sum, from.1 + 1, self.incarnation);
        self.commit_state = CommitState::Committing(to);
        STORE.cas(&*self.keys[self.me.index()], (from, to), IfMissing::Create, Call::Commit, out);
    }

    fn on_commit(&mut self, response: Response<'_>, out: &mut Outbox<Self>) {
        let CommitState::Committing(to) = self.commit_state else {
            unreachable!("a commit is in progress until its response")
        };
        if kv::swapped(response) == Ok(Swap::Done) {
            self.refresh.fresh = true;
            self.committed(to, out);
        } else {
            // The value is unknown even after a definite error, because seq-kv may have compared against stale data.
            self.commit_state = CommitState::Unknown;
            self.indefinite = Some(to);
            self.start_refresh(out);
        }
    }

    fn committed(&mut self, stored: VersionedSum, out: &mut Outbox<Self>) {
        *self.own() = stored;
        (self.commit_state, self.has_committed) = (CommitState::Idle, true);
        for (from, _) in self.committing.drain(..) {
            out.reply(from, "add_ok").end();
        }
        self.commit(out);
    }

    /// Starts a refresh, unless one is in progress.
    fn start_refresh(&mut self, out: &mut Outbox<Self>) {
        let is_alone = self.keys.len() == 1 && self.commit_state != CommitState::Unknown;
        if self.refresh.outstanding > 0 || is_alone {
            return;
        }
        self.refresh.started = out.now();
        (self.refresh.found_new, self.refresh.failed) = (false, false);
        if std::mem::take(&mut self.refresh.fresh) && self.commit_state != CommitState::Unknown {
            self.read(out);
        } else {
            self.refresh.writes += 1;
            self.refresh.outstanding = 1;
            STORE.write(&*self.refresh.scratch, [self.incarnation, self.refresh.writes], Call::Freshen, out);
        }
    }

    /// Reads the other nodes' keys, and also this node's key if its value is unknown or an earlier incarnation's write
    /// may have changed it.
    fn read(&mut self, out: &mut Outbox<Self>) {
        for (index, key) in self.keys.iter().enumerate() {
            let peer = Peer::at(index);
            if peer != self.me || self.commit_state == CommitState::Unknown || !self.has_committed {
                self.refresh.outstanding += 1;
                STORE.read(&**key, Call::Read(peer), out);
            }
        }
    }

    fn on_read(&mut self, peer: Peer, response: Response<'_>, out: &mut Outbox<Self>) {
        self.refresh.outstanding -= 1;
        match kv::found::<VersionedSum>(response) {
            Ok(found) => {
                let found = found.unwrap_or_default();
                self.refresh.found_new |= self.known[peer.index()].advance(found);
                if peer == self.me && self.commit_state == CommitState::Unknown {
                    self.on_own_value(out);
                }
            }
            Err(_) => self.refresh.failed = true,
        }
        if self.refresh.outstanding == 0 {
            self.finish_refresh(out);
        }
    }

    /// Resumes committing after this node's own stored value has been read.
    fn on_own_value(&mut self, out: &mut Outbox<Self>) {
        let stored = *self.own();
        self.commit_state = CommitState::Idle;
        if self.indefinite.take() == Some(stored) {
            self.committed(stored, out);
        } else {
            self.commit(out);
        }
    }

    fn finish_refresh(&mut self, out: &mut Outbox<Self>) {
        if !self.refresh.failed {
            let total = self.total();
            for from in self.reads.take().into_iter().flatten() {
                out.reply(from, "read_ok").field("value", total).end();
            }
        }
        let refresh = &mut self.refresh;
        refresh.interval = if refresh.found_new || refresh.fresh || refresh.failed {
            refresh.min_interval
        } else {
            (2 * refresh.interval).min(MAX_INTERVAL)
        };
        refresh.next = refresh.started + refresh.interval;
        if self.commit_state == CommitState::Unknown && !refresh.failed {
            // A commit failed during this refresh.
            refresh.next = out.now();
        }
        out.arm(refresh.next.since(out.now()), ());
    }

    fn reject(from: ReplyTo, out: &mut Outbox<Self>) {
        out.reply_error(from, ErrorCode::TEMPORARILY_UNAVAILABLE, "too many requests wait for seq-kv");
    }
}

impl Node for GCounter {
    type Request<'a> = Request<'a>;
    /// Starts a refresh.
    type Timer = ();
    type Call = Call;
    type Options = ();

    /// `--data-dir` is accepted, but the node needs no local state, because acknowledged adds are in seq-kv.
    const STORES: bool = true;
    const KIND: &'static str = "g-counter";

    fn start(context: &NodeContext<'_, ()>, _: &mut Outbox<Self>) -> Self {
        let count = u32::try_from(context.nodes.len()).expect("a cluster has at most MAX_NODES nodes");
        let min_interval = (MIN_INTERVAL * count / 4).clamp(MIN_INTERVAL, MAX_INTERVAL);
        let refresh = Refresh {
            min_interval,
            interval: min_interval,
            started: Time::ZERO,
            next: Time::ZERO,
            outstanding: 0,
            scratch: format!("{}: a new value", context.nodes[context.me.index()]).into(),
            writes: 0,
            fresh: false,
            found_new: false,
            failed: false,
        };
        Self {
            me: context.me,
            incarnation: context.incarnation,
            keys: context.nodes.into(),
            known: vec![VersionedSum::default(); context.nodes.len()].into(),
            commit_state: CommitState::Unknown,
            has_committed: false,
            indefinite: None,
            adds: Vec::new(),
            committing: Vec::new(),
            reads: Some(Vec::new()),
            refresh,
        }
    }

    fn on_settled(&mut self, out: &mut Outbox<Self>) {
        self.start_refresh(out);
    }

    fn on_request(&mut self, from: ReplyTo, request: Request<'_>, out: &mut Outbox<Self>) {
        match request {
            Request::Add { delta: 0 } => out.reply(from, "add_ok").end(),
            Request::Add { .. } if self.adds.len() >= MAX_WAITING => Self::reject(from, out),
            Request::Add { delta } => {
                self.adds.push((from, delta));
                self.commit(out);
            }
            Request::Read {} => {
                let total = self.total();
                match &mut self.reads {
                    Some(reads) if reads.len() >= MAX_WAITING => Self::reject(from, out),
                    Some(reads) => reads.push(from),
                    None => out.reply(from, "read_ok").field("value", total).end(),
                }
            }
        }
    }

    fn on_response(&mut self, call: Call, response: Response<'_>, out: &mut Outbox<Self>) {
        match call {
            Call::Commit => self.on_commit(response, out),
            Call::Freshen => {
                self.refresh.outstanding = 0;
                if kv::written(response).is_ok() {
                    self.read(out);
                } else {
                    self.refresh.failed = true;
                    self.finish_refresh(out);
                }
            }
            Call::Read(peer) => self.on_read(peer, response, out),
        }
    }

    fn on_timer(&mut self, (): (), out: &mut Outbox<Self>) {
        // This timer is obsolete if a failed commit has since triggered a refresh, which rescheduled the next refresh.
        if self.refresh.next <= out.now() {
            self.start_refresh(out);
        }
    }
}
