//! The replicated log: every operation made at one node reaches every node, at nearly the least number of messages.
//!
//! State is a set of operations, each named by its origin (a node in one of its incarnations) and number. Every node
//! follows a hub, the reachable node with the lowest index. At most once per period the hub sends each follower what it
//! lacks; a follower sends its new operations just in time for that round. With n nodes a round costs at most 2n-2
//! messages, and an operation takes at most two hops and a period. Whatever a peer must learn is retransmitted until it
//! is acknowledged; acknowledgements are piggybacked. `docs/gossip.md` explains the protocol and its lower bound, and
//! in which order to read the modules.
//!
//! Without a [storage](crate::storage), an operation is lost if every process that holds it is killed. Most at risk are
//! a node's own operations of the last period and hop, which may not have left it yet.

mod follow;
#[doc(hidden)]
pub mod log;
mod message;
mod peer;
mod receive;
mod rounds;
mod send;
mod stability;

pub use crate::operation::Operation;
pub use log::Origin;

// What a node needs that is no `Application`, and tests.
#[doc(hidden)]
pub use message::Message;

use log::{Log, Position, Slot};
use peer::Link;
use receive::{Source, apply};
use rounds::{Grid, Rounds};
use stability::Stability;

use crate::deadlines::{Deadlines, Timers};
use crate::node::options::duration;
use crate::node::{Node, NodeContext, Options, Peer, ReplyTo};
use crate::operation::seal;
use crate::outbox::Outbox;
use crate::storage::Stored;
use crate::time::{Duration, Time};
use crate::wire::{REQUEST, TooLarge, write_int};

/// The state that a node derives from the operations.
pub trait View {
    /// An operation.
    type Op<'a>: Operation<'a>;

    /// Applies an operation of any origin; called exactly once for each, in any order. Returns whether it changed
    /// anything: a local operation that does not is not replicated.
    fn apply(&mut self, origin: Origin, number: u32, op: Self::Op<'_>) -> bool;

    /// Called when more operations have become causally stable: every replica holds them, and this one holds all
    /// operations concurrent with them. `is_stable` decides it for each.
    fn on_stable(&mut self, is_stable: impl Fn(Origin, u32) -> bool) {
        let _ = is_stable;
    }
}

/// The largest value of `--max-staleness`, and the longest period that a replica accepts from a hub.
#[doc(hidden)]
pub const MAX_STALENESS: Duration = Duration::from_secs(3600);

/// The trade-off between staleness and the number of messages.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Settings {
    /// `--max-staleness`: upper bound on the time until an operation reaches every node, in a cluster without faults,
    /// once the latency is measured. Below two hops and 50 ms, operations are sent to all nodes directly. If absent,
    /// the period of the rounds is derived from the latency.
    pub max_staleness: Option<Duration>,
}

impl Options for Settings {
    fn parse(arguments: &mut dyn Iterator<Item = String>) -> Result<Self, String> {
        Ok(Self { max_staleness: duration("--max-staleness", MAX_STALENESS, arguments)? })
    }
}

/// A node that has not received all operations of a peer this long after [`Node::on_settled`] assumes that this is its
/// first incarnation.
const BOOTSTRAP_TIMEOUT: Duration = Duration::from_millis(500);

/// A view on a replicated log: the replicated part of a node.
///
/// An [`Application`](crate::application::Application) has nothing to do for it. A node that also has timers or calls
/// of its own holds it as a field, and forwards three things: requests of the variant `"gossip" => Gossip(Message<'a>)`
/// to [`on_message`](Self::on_message), the timer [`Tick`] to [`on_tick`](Self::on_tick), and [`Node::on_settled`], so
/// that it starts before the first operation. Its options are [`Settings`]. The source of
/// [`Kafka`](crate::nodes::Kafka) is an example.
#[derive(Debug)]
pub struct Replicated<V> {
    replica: Replica,
    view: V,
    /// The version of the stable operations at the last [`View::on_stable`].
    stable: u64,
    /// The buffer in which operations are encoded.
    text: Vec<u8>,
    /// The position up to which operations are stored, if there is a storage.
    stored: Position,
}

impl<V: View> Replicated<V> {
    /// A replica with the operations that its node has stored; `view` is the state without any.
    pub fn new<O>(context: &NodeContext<'_, O>, settings: &Settings, mut view: V) -> Self {
        let records = || context.stored.records().filter_map(read);
        let starts = records().filter(|(_, number, _)| *number == START).map(|(origin, ..)| origin);
        let own = starts.filter(|origin| origin.node == u32::from(context.me));
        // The clock may have been set back since.
        let next = own.map(|origin| origin.incarnation + 1).max().unwrap_or_default();
        let mut replica = Replica::new(context, settings, context.incarnation.max(next));
        let exists = |origin: Origin| (origin.node as usize) < context.nodes.len();
        for (origin, number, text) in records().filter(|(origin, number, _)| exists(*origin) && *number != START) {
            let slot = replica.log.slot(origin);
            replica.log.insert((slot, number), None, std::iter::once(text));
        }
        let stored = replica.log.end();
        apply(&mut replica.log, 0..stored, &mut view);
        Self { replica, view, stable: 0, text: Vec::new(), stored }
    }

    /// For [`Node::can_have_stored`].
    #[doc(hidden)]
    #[must_use]
    pub fn can_have_stored(stored: &Stored) -> bool {
        let records = stored.records().map(read);
        let mut operations = records.filter(|record| record.is_none_or(|(_, number, _)| number != START)).peekable();
        // Some are not of the view: with these, nodes join.
        let is_ours = |record: Option<(_, _, &[u8])>| record.is_some_and(|(.., text)| V::Op::decode(text).is_some());
        stored.snapshot.is_none() && (operations.peek().is_none() || operations.any(is_ours))
    }

    /// Starts to send; to be called from [`Node::on_settled`]. Otherwise it starts with the first operation or message.
    pub fn on_settled<N: Node<Timer: From<Tick>>>(&mut self, out: &mut Outbox<N>) {
        out.keep_all();
        let mut record = Vec::new();
        write(&mut record, (self.me(), START, &[]));
        out.persist(&record);
        self.replica.on_settled(out);
    }

    /// Asks a peer for everything that it holds, for a node that must not act before it knows
    /// ([`is_bootstrapped`](Self::is_bootstrapped)); to be called after [`on_settled`](Self::on_settled).
    pub fn catch_up<N: Node<Timer: From<Tick>>>(&mut self, out: &mut Outbox<N>) {
        let replica = &mut self.replica;
        if let Some(peer) = replica.parent.or_else(|| replica.peers().next()) {
            replica.ask(peer, whole_micros(out.now()));
            replica.wake(out);
        }
    }

    /// Handles a message from another replica.
    #[inline]
    pub fn on_message<N: Node<Timer: From<Tick>>>(
        &mut self,
        from: ReplyTo,
        message: &Message<'_>,
        out: &mut Outbox<N>,
    ) {
        self.start(out);
        if let Some(peer) = from.peer() {
            self.replica.on_message(peer, message, &mut self.view, out);
            self.store(out);
            self.on_progress();
        }
    }

    /// Handles the timer.
    pub fn on_tick<N: Node<Timer: From<Tick>>>(&mut self, out: &mut Outbox<N>) {
        self.replica.on_tick(out);
        self.on_progress();
    }

    #[inline]
    fn on_progress(&mut self) {
        let Self { replica: Replica { log, stability, .. }, view, .. } = self;
        if stability.version != self.stable {
            self.stable = stability.version;
            view.on_stable(|origin, number| log.find(origin).is_some_and(|slot| stability.number(slot) >= number));
        }
    }

    /// Applies an operation to the view, and replicates it if that changed anything. Returns whether it did. It is
    /// applied as other nodes will see it, decoded from its text; text that is no JSON becomes a string.
    ///
    /// # Errors
    /// The encoded operation exceeds [`REQUEST`]; it was not applied.
    #[expect(clippy::needless_pass_by_value, reason = "programs pass it like this")]
    pub fn append<N: Node<Timer: From<Tick>>>(&mut self, op: V::Op<'_>, out: &mut Outbox<N>) -> Result<bool, TooLarge> {
        self.encode(&op)?;
        let changed = self.apply_text();
        self.replicate(changed, out);
        Ok(changed)
    }

    /// As [`append`](Self::append), but `apply` applies it, in place of [`View::apply`], if its text is JSON.
    ///
    /// # Errors
    /// As [`append`](Self::append).
    pub fn append_with<N: Node<Timer: From<Tick>>>(
        &mut self,
        op: &V::Op<'_>,
        out: &mut Outbox<N>,
        apply: impl FnOnce(&mut V, &mut Outbox<N>) -> bool,
    ) -> Result<bool, TooLarge> {
        let changed = if self.encode(op)? { apply(&mut self.view, out) } else { self.apply_text() };
        self.replicate(changed, out);
        Ok(changed)
    }

    /// Applies the encoded operation as other nodes will see it.
    fn apply_text(&mut self) -> bool {
        let (me, number) = (self.me(), self.replica.next_number());
        V::Op::decode(&self.text).is_some_and(|op| self.view.apply(me, number, op))
    }

    /// Starts to send if the node has not said that it may.
    #[inline]
    fn start<N: Node<Timer: From<Tick>>>(&mut self, out: &mut Outbox<N>) {
        if self.replica.settled.is_none() && out.is_settled() {
            self.on_settled(out);
        }
    }

    /// Appends the encoded operation to the log, if it has changed anything.
    fn replicate<N: Node<Timer: From<Tick>>>(&mut self, changed: bool, out: &mut Outbox<N>) {
        if changed {
            self.start(out);
            self.replica.append(&self.text, out);
            self.store(out);
        }
    }

    /// Stores the operations that are new.
    fn store<N: Node>(&mut self, out: &mut Outbox<N>) {
        let end = self.replica.log.end();
        if out.is_durable() && self.stored < end {
            for operation in self.replica.log.operations(self.stored..end) {
                self.text.clear();
                write(&mut self.text, operation);
                out.persist(&self.text);
            }
            self.stored = end;
        }
    }

    /// Encodes an operation; returns whether its text is JSON.
    fn encode(&mut self, op: &V::Op<'_>) -> Result<bool, TooLarge> {
        self.text.clear();
        op.encode(&mut self.text);
        REQUEST.admit(&self.text)?;
        let is_json = seal(&mut self.text);
        REQUEST.admit(&self.text).map(|()| is_json)
    }

    /// The view.
    #[must_use]
    pub const fn view(&self) -> &V {
        &self.view
    }

    /// The log of operations.
    #[doc(hidden)]
    #[must_use]
    pub const fn log(&self) -> &Log {
        &self.replica.log
    }

    /// The origin of this replica's operations.
    #[must_use]
    pub fn me(&self) -> Origin {
        self.replica.me()
    }

    /// Whether this replica has the operations that its node had stored, or all of some peer, or has waited for half a
    /// second. Until then a restarted node does not know what its earlier incarnations did, and must not issue anything
    /// that has to be unique.
    #[must_use]
    pub fn is_bootstrapped(&self, now: Time) -> bool {
        let Replica { links, settled, .. } = &self.replica;
        self.is_restored()
            || links.len() < 2
            || settled.is_some_and(|settled| now >= settled + BOOTSTRAP_TIMEOUT)
            || links.iter().any(|link| link.inbound.is_complete())
    }

    /// Whether this replica began with operations that its node had stored. Then it has all that any earlier
    /// incarnation has acknowledged.
    #[must_use]
    pub fn is_restored(&self) -> bool {
        self.replica.log.runs(0..1).any(|(run, _)| run.from.is_none())
    }

    /// Takes part in tracking causal stability; to be called once, as soon as the next incarnation of this node is
    /// certain to know of this one. Nothing becomes stable before every node has called it.
    pub fn track_stability<N: Node<Timer: From<Tick>>>(&mut self, out: &mut Outbox<N>) {
        self.replica.track_stability(out);
        self.store(out);
    }

    /// Whether this replica holds all operations that were ever stable, and all surviving ones of earlier incarnations
    /// of its node.
    #[must_use]
    pub fn has_caught_up(&self) -> bool {
        self.replica.stability.has_caught_up()
    }
}

/// The number in the record of a start, which has no operation.
const START: u32 = 0;

/// Appends `node incarnation number operation`.
fn write(out: &mut Vec<u8>, (origin, number, operation): (Origin, u32, &[u8])) {
    for number in [origin.node.into(), origin.incarnation, number.into()] {
        write_int(out, number);
        out.push(b' ');
    }
    out.extend_from_slice(operation);
}

/// Reads a record; `None` if it is none of this kind.
fn read(record: &[u8]) -> Option<(Origin, u32, &[u8])> {
    let mut parts = record.splitn(4, |byte| *byte == b' ');
    let mut number = || std::str::from_utf8(parts.next()?).ok()?.parse::<u64>().ok();
    let (node, incarnation, number) = (number()?, number()?, number()?);
    let origin = Origin { node: u32::try_from(node).ok()?, incarnation };
    Some((origin, u32::try_from(number).ok()?, parts.next()?))
}

/// How long a follower without new operations holds back an acknowledgement; it is sent in the next slot.
const ACKNOWLEDGE_WITHIN: Duration = Duration::from_secs(2);

/// While operations go to all nodes directly, a follower tells after this time what has arrived.
const COMPARED_WITHIN: Duration = Duration::from_secs(4);

/// There is always a timer within this time: without any, an engine does not notice that its process was suspended.
const IDLE: Duration = Duration::from_secs(3600);

/// The timer of a replica, which its node passes to [`Replicated::on_tick`].
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Tick;

/// What a replica does at a deadline.
#[derive(Debug, Clone, Copy)]
enum Event {
    /// Send new operations to all nodes.
    Flood,
    /// Start a round.
    Round,
    /// Choose whom to follow, from the replies so far.
    Choose,
    /// Make sure that the neighbors know this replica.
    Audit,
    /// Send a message to a peer.
    Send(Peer),
    /// Assume that what was sent to a peer is lost.
    Timeout(Peer),
}

impl From<Event> for usize {
    fn from(event: Event) -> Self {
        match event {
            Event::Flood => 0,
            Event::Round => 1,
            Event::Choose => 2,
            Event::Audit => 3,
            Event::Send(peer) => 4 + 2 * peer.index(),
            Event::Timeout(peer) => 5 + 2 * peer.index(),
        }
    }
}

/// The slot of a replica's own operations.
const OWN: Slot = 0;

/// A replica of the log.
#[derive(Debug)]
struct Replica {
    me: Peer,
    log: Log,
    links: Vec<Link>,
    /// The peer that it follows, reachable or not; `None` if it is a hub.
    parent: Option<Peer>,
    /// When it sends to its parent, if that is known.
    slots: Option<Grid>,
    /// Since when operations have waited to be sent there.
    waiting: Option<Time>,
    /// As a hub, when it starts rounds.
    rounds: Rounds,
    /// The peer outside of its following that a hub contacted last, and when it may contact one again.
    contacted: (Peer, Time),
    /// Peers that hold operations which are missing here.
    sources: Vec<Source>,
    /// The first of its own operations that are to be sent to all nodes.
    fresh: Option<Position>,
    /// When a message was last lost, and until when messages repeat what is not acknowledged.
    lost: Option<Time>,
    repeats_until: Time,
    stability: Stability,
    deadlines: Deadlines<Event>,
    timers: Timers,
    /// When [`Node::on_settled`] was called; nothing is sent before.
    settled: Option<Time>,
}

impl Replica {
    /// A replica that holds nothing. In a new cluster, everyone follows the first node.
    fn new<O>(context: &NodeContext<'_, O>, settings: &Settings, incarnation: u64) -> Self {
        let (me, nodes) = (context.me, context.nodes.len());
        let mut log = Log::default();
        assert_eq!(log.slot(Origin { node: me.into(), incarnation }), OWN, "it is the first");
        let mut links: Vec<Link> = std::iter::repeat_with(Link::unheard).take(nodes).collect();
        links[me].incarnation = incarnation;
        Self {
            me,
            log,
            links,
            parent: Some(Peer::at(0)).filter(|first| *first != me),
            slots: None,
            waiting: None,
            rounds: Rounds::new(settings.max_staleness),
            contacted: (me, Time::ZERO),
            sources: Vec::new(),
            fresh: None,
            lost: None,
            repeats_until: Time::ZERO,
            stability: Stability::default(),
            deadlines: Deadlines::default(),
            timers: Timers::default(),
            settled: None,
        }
    }

    /// The origin of this replica's own operations.
    fn me(&self) -> Origin {
        self.log.origin(OWN)
    }

    /// The number of this replica's next operation.
    fn next_number(&self) -> u32 {
        self.log.held().numbers(OWN).watermark()
    }

    /// Appends an operation, one JSON value on one line within [`REQUEST`](crate::wire::REQUEST). Returns its number.
    fn append<N: Node<Timer: From<Tick>>>(&mut self, operation: &[u8], out: &mut Outbox<N>) -> u32 {
        let (number, position, now) = (self.next_number(), self.log.end(), whole_micros(out.now()));
        self.log.insert((OWN, number), Some(self.me), std::iter::once(operation));
        if self.rounds.is_direct {
            self.fresh.get_or_insert(position);
            self.deadlines.by(Event::Flood, now);
        }
        self.on_new(position, None, now);
        self.wake(out);
        number
    }

    /// Starts to send; to be called from [`Node::on_settled`].
    fn on_settled<N: Node<Timer: From<Tick>>>(&mut self, out: &mut Outbox<N>) {
        let now = whole_micros(out.now());
        self.settled = Some(now);
        if !self.rounds.is_direct {
            let slots = self.rounds.start(now);
            self.slots = self.parent.map(|_| slots);
        }
        self.deadlines.by(Event::Audit, now + self.first_audit());
        if self.log.end() > 0 {
            self.on_new(0, None, now);
        }
        self.wake(out);
    }

    /// Handles the timer.
    fn on_tick<N: Node<Timer: From<Tick>>>(&mut self, out: &mut Outbox<N>) {
        if !self.timers.fire(out.now()) {
            return;
        }
        let now = whole_micros(out.now());
        while let Some(event) = self.deadlines.pop(now) {
            match event {
                Event::Flood => self.flood(now, out),
                Event::Round => self.start_round(now, out),
                Event::Choose => self.choose(now),
                Event::Audit => self.audit(now),
                Event::Send(peer) => self.send(peer, out),
                Event::Timeout(peer) => self.on_timeout(peer, now),
            }
        }
        self.wake(out);
    }

    /// Sets a timer for the next deadline.
    fn wake<N: Node<Timer: From<Tick>>>(&mut self, out: &mut Outbox<N>) {
        let latest = out.now() + IDLE;
        let next =
            self.deadlines.next().map_or(latest, |next| whole_micros(next + Duration::from_nanos(999)).min(latest));
        if self.settled.is_some()
            && let Some(delay) = self.timers.arm(next, out.now())
        {
            out.arm(delay, Tick.into());
        }
    }
}

/// Messages state time in microseconds, so replicas calculate in them too.
fn whole_micros(now: Time) -> Time {
    Time::from_nanos(now.as_nanos() / 1000 * 1000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_is_read_as_it_was_written() {
        let operation = (Origin { node: 3, incarnation: 1_763_838_000_000_000 }, 7, &br#""a b c""#[..]);
        let mut record = Vec::new();
        write(&mut record, operation);
        assert_eq!(read(&record), Some(operation));
        assert_eq!(read(b"3 x 7 8"), None);
        assert_eq!(read(b"3 4 7"), None);
    }
}
