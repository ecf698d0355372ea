//! The interface of a node: a state machine that handles requests.
//!
//! A node does no I/O; its host does. Time and randomness come in as arguments, every message it sends goes into the
//! [`Outbox`], and no handler blocks, reads a clock or touches a file descriptor.

pub(crate) mod options;

use std::fmt;
use std::num::NonZeroU32;

use crate::outbox::Outbox;
use crate::storage::Stored;
use crate::time::Time;
use crate::wire::{Decode, ErrorCode, Json, Quote};

/// A Maelstrom node.
pub trait Node: Sized + fmt::Debug {
    /// Its requests, from clients and from peers; see [`requests!`](crate::requests).
    type Request<'a>: Decode<'a>;
    /// Identifies a timer when it fires; [`Infallible`](std::convert::Infallible) if the node sets none.
    type Timer: Copy + fmt::Debug;
    /// Identifies a call when its response arrives; [`Infallible`](std::convert::Infallible) if the node makes none.
    type Call: Copy + fmt::Debug;
    /// Its parsed command line; `()` takes no arguments.
    type Options: Options;

    /// Whether it supports `--data-dir`: it stores what must survive a restart ([`Outbox::persist`]), and continues
    /// from that ([`NodeContext::stored`]).
    const STORES: bool = false;

    /// What kind of node it is, such as `broadcast`. A directory of one kind is refused by another.
    const KIND: &'static str = "";

    /// Whether a node of this kind can have stored this. Otherwise, a directory is refused of which nobody has written
    /// down whose it is, as in earlier releases.
    #[doc(hidden)]
    #[must_use]
    fn can_have_stored(stored: &Stored) -> bool {
        let _ = stored;
        true
    }

    /// Creates the node when `init` arrives.
    fn start(context: &NodeContext<'_, Self::Options>, out: &mut Outbox<Self>) -> Self;

    /// Called once, when all peers and services are certain to be registered. Messages sent to them earlier are held
    /// back until then ([`SETTLE`](crate::engine::SETTLE)).
    fn on_settled(&mut self, out: &mut Outbox<Self>) {
        let _ = out;
    }

    /// Handles a request. Its sender waits for an [`Outbox::reply`] or [`Outbox::reply_error`], now or later.
    fn on_request(&mut self, from: ReplyTo, request: Self::Request<'_>, out: &mut Outbox<Self>);

    /// Handles the response to an [`Outbox::call`]: exactly one for each call. A node that has a
    /// [`Call`](Self::Call) does not compile without it.
    fn on_response(&mut self, call: Self::Call, response: Response<'_>, out: &mut Outbox<Self>) {
        #[expect(deprecated, reason = "nodes that were written for the former name have only that")]
        self.on_answer(call, response, out);
    }

    /// The former name of [`on_response`](Self::on_response).
    #[deprecated(note = "it is called `on_response`")]
    fn on_answer(&mut self, call: Self::Call, response: Response<'_>, out: &mut Outbox<Self>) {
        const { assert!(is_empty::<Self::Call>(), "a node that makes calls needs `fn on_response`") }
        let _ = (call, response, out);
    }

    /// Handles a timer set by [`Outbox::arm`]. A node that has a [`Timer`](Self::Timer) does not compile without it.
    fn on_timer(&mut self, timer: Self::Timer, out: &mut Outbox<Self>) {
        const { assert!(is_empty::<Self::Timer>(), "a node that sets timers needs `fn on_timer`") }
        let _ = (timer, out);
    }

    /// Called when the disk has failed: the process ends after this. Clients whose reply depended on what could not be
    /// stored get an error instead; others that still wait for one can be told here. Nothing else must be sent.
    fn on_unstored(&mut self, out: &mut Outbox<Self>) {
        let _ = out;
    }
}

/// Whether a type has no values, as `Infallible`: then its `Option` has only one, which takes no memory.
const fn is_empty<T>() -> bool {
    size_of::<Option<T>>() == 0
}

/// A node's command line.
///
/// ```
/// use gossip_gloomers::node::Options;
///
/// /// `--greeting TEXT`
/// struct Greeting(String);
///
/// impl Options for Greeting {
///     fn parse(arguments: &mut dyn Iterator<Item = String>) -> Result<Self, String> {
///         match (arguments.next().as_deref(), arguments.next()) {
///             (None, _) => Ok(Self("hello".to_owned())),
///             (Some("--greeting"), Some(text)) => Ok(Self(text)),
///             (Some(other), _) => Err(format!("{other} is not --greeting TEXT")),
///         }
///     }
/// }
///
/// let greeting = Greeting::parse(&mut ["--greeting".to_owned(), "hi".to_owned()].into_iter());
/// assert_eq!(greeting.map(|greeting| greeting.0), Ok("hi".to_owned()));
/// ```
pub trait Options: Sized {
    /// Parses the arguments after the program's name.
    ///
    /// # Errors
    /// An argument is unknown or has an invalid value; the message names it, and what is allowed.
    fn parse(arguments: &mut dyn Iterator<Item = String>) -> Result<Self, String>;
}

impl Options for () {
    fn parse(arguments: &mut dyn Iterator<Item = String>) -> Result<Self, String> {
        match arguments.next() {
            None => Ok(()),
            Some(argument) => Err(format!("unexpected argument {}: this node takes none", Quote::of(&argument))),
        }
    }
}

/// The context of a node at its start.
#[derive(Debug)]
#[non_exhaustive]
pub struct NodeContext<'a, O> {
    /// The node itself.
    pub me: Peer,
    /// The ids of all nodes, itself included, in the same order at every node; a [`Peer`] is an index into it.
    pub nodes: &'a [Box<str>],
    /// Increases with each restart of the node: the host's wall clock at the start, in microseconds.
    pub incarnation: u64,
    /// A seed for the node's random choices.
    pub seed: u64,
    /// The parsed command line.
    pub options: &'a O,
    /// What the node had stored before its last end.
    pub stored: &'a Stored,
}

impl<O> NodeContext<'_, O> {
    /// All other nodes.
    pub fn others(&self) -> impl Iterator<Item = Peer> + use<O> {
        self.me.others(self.nodes.len())
    }
}

/// A node of the cluster, as its index in `node_ids`.
// One more is stored, so that an `Option<Peer>` is no longer: logs have many.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Peer(NonZeroU32);

impl Peer {
    /// The peer at an index.
    ///
    /// # Panics
    /// The index does not fit in 32 bits.
    #[must_use]
    pub fn at(index: usize) -> Self {
        let number = u32::try_from(index + 1).ok().and_then(NonZeroU32::new);
        Self(number.expect("a cluster has fewer than four billion nodes"))
    }

    /// Its index.
    #[must_use]
    pub const fn index(self) -> usize {
        self.0.get() as usize - 1
    }

    /// All other nodes of a cluster of `count`.
    pub(crate) fn others(self, count: usize) -> impl Iterator<Item = Self> {
        (0..count).map(Self::at).filter(move |peer| *peer != self)
    }
}

impl From<Peer> for u32 {
    fn from(peer: Peer) -> Self {
        peer.0.get() - 1
    }
}

/// One of Maelstrom's services (protocol §8).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Service {
    /// A sequentially consistent key-value store.
    SeqKv,
    /// A linearizable key-value store.
    LinKv,
    /// An eventually consistent key-value store; the last write wins.
    LwwKv,
    /// A linearizable timestamp oracle.
    LinTso,
}

/// The destination of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Target {
    /// A node.
    Peer(Peer),
    /// A service.
    Service(Service),
}

impl From<Peer> for Target {
    fn from(peer: Peer) -> Self {
        Self::Peer(peer)
    }
}

impl From<Service> for Target {
    fn from(service: Service) -> Self {
        Self::Service(service)
    }
}

/// The longest client id, in bytes of JSON text, that a [`ReplyTo`] can hold (Maelstrom's are `c0`, `c1`, ...). A
/// request from a longer id is dropped, with a message on stderr.
pub const MAX_CLIENT_ID: usize = 30;

/// The address of one reply: the sender of the request and its `msg_id`. Copy it, store it, reply later.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct ReplyTo {
    pub(crate) sender: Addressee,
    pub(crate) msg_id: Option<i64>,
    pub(crate) received: Time,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Addressee {
    Peer(Peer),
    /// Not a node: its id as JSON text without the quotes.
    Client {
        len: u8,
        id: [u8; MAX_CLIENT_ID],
    },
}

impl ReplyTo {
    /// The peer that sent the request, if it was one.
    #[must_use]
    pub const fn peer(&self) -> Option<Peer> {
        match self.sender {
            Addressee::Peer(peer) => Some(peer),
            Addressee::Client { .. } => None,
        }
    }

    /// The earliest time at which the request may have arrived: when the host last polled its input, if the node has
    /// timers, else when it read the request.
    #[must_use]
    pub const fn received(&self) -> Time {
        self.received
    }

    /// Whether a reply is expected: the request had a `msg_id`.
    #[must_use]
    pub const fn expects_reply(&self) -> bool {
        self.msg_id.is_some()
    }
}

/// The outcome of a call.
#[derive(Debug, Clone, Copy)]
pub enum Response<'a> {
    /// A reply.
    Reply {
        /// Its `type`.
        kind: &'a str,
        /// Its body.
        body: Json<'a>,
    },
    /// A reply of type `error`.
    Error {
        /// Its code.
        code: ErrorCode,
        /// Its message; often empty.
        text: &'a str,
    },
    /// No reply before the call's deadline: the request may or may not take effect. A later reply is ignored.
    Expired,
}

/// The former name of [`NodeContext`].
#[deprecated(note = "it is called `NodeContext`")]
pub type Life<'a, O> = NodeContext<'a, O>;

/// The former name of [`ReplyTo`].
#[deprecated(note = "it is called `ReplyTo`")]
pub type Sender = ReplyTo;

/// The former name of [`Response`].
#[deprecated(note = "it is called `Response`")]
pub type Answer<'a> = Response<'a>;
