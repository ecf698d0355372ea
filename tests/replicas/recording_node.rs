//! A node that records every operation it applies, and panics if an operation is applied twice.

use std::collections::BTreeMap;
use std::fmt::Debug;

use gossip_gloomers::gossip::log::Origin;
use gossip_gloomers::gossip::{Message, Replicated, Settings, Tick, View};
use gossip_gloomers::node::{Node, NodeContext, ReplyTo};
use gossip_gloomers::outbox::Outbox;
use gossip_gloomers::requests;
use gossip_gloomers::wire::{Json, Raw};

/// The ID of an operation, as (node, incarnation, sequence number).
pub(crate) type OpId = (u32, u64, u32);

requests! {
    /// Requests to the node.
    #[derive(Debug)]
    pub(crate) enum Request<'a> {
        /// Appends an operation to the log.
        "append" => Append { operation: Json<'a> },
        /// A message from another replica.
        "gossip" => Gossip(Message<'a>),
    }
}

/// A view that maps each operation's ID to its text.
#[derive(Debug, Default)]
pub(crate) struct Entries(BTreeMap<OpId, Box<[u8]>>);

impl View for Entries {
    type Op<'a> = Raw<'a>;

    fn apply(&mut self, origin: Origin, number: u32, op: Raw<'_>) -> bool {
        let id = (origin.node, origin.incarnation, number);
        let before = self.0.insert(id, op.0.into());
        assert!(before.is_none(), "{id:?} is applied twice");
        true
    }
}

/// A node that only appends operations to a replicated log.
#[derive(Debug)]
pub(crate) struct RecordingNode<V: View = Entries> {
    pub(crate) log: Replicated<V>,
}

impl RecordingNode {
    /// Returns all operations that have been applied to the view.
    pub(crate) fn entries(&self) -> &BTreeMap<OpId, Box<[u8]>> {
        &self.log.view().0
    }

    /// Returns all operations in the log, keyed by ID.
    pub(crate) fn logged(&self) -> BTreeMap<OpId, &[u8]> {
        let log = self.log.log();
        let id = |(origin, number, text): (Origin, u32, _)| ((origin.node, origin.incarnation, number), text);
        log.operations(0..log.end()).map(id).collect()
    }
}

impl<V> Node for RecordingNode<V>
where
    V: for<'a> View<Op<'a> = Raw<'a>> + Default + Debug,
{
    type Request<'a> = Request<'a>;
    type Timer = Tick;
    type Call = !;
    type Options = Settings;

    fn start(context: &NodeContext<'_, Settings>, _: &mut Outbox<Self>) -> Self {
        Self { log: Replicated::new(context, context.options, V::default()) }
    }

    fn on_settled(&mut self, out: &mut Outbox<Self>) {
        self.log.on_settled(out);
    }

    fn on_request(&mut self, from: ReplyTo, request: Request<'_>, out: &mut Outbox<Self>) {
        match request {
            Request::Append { operation } => {
                let mut text = Vec::new();
                operation.write(&mut text);
                self.log.append(Raw(&text), out).expect("the text is short");
                out.reply(from, "append_ok").end();
            }
            Request::Gossip(message) => self.log.on_message(from, &message, out),
        }
    }

    fn on_timer(&mut self, _: Tick, out: &mut Outbox<Self>) {
        self.log.on_tick(out);
    }
}
