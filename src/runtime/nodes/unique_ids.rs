//! Challenge 2: unique IDs.
//!
//! An ID consists of the node ID, an incarnation tag and a counter. It is unique across nodes, restarts and partitions,
//! and generating it takes no messages. The tag is the wall-clock time at startup, plus sixteen random bits in case the
//! clock is set back. With durable storage, the tag is instead the previous tag plus one, so it never repeats
//! regardless of the clock.

use std::convert::Infallible;

use crate::node::{Node, NodeContext, ReplyTo};
use crate::outbox::Outbox;
use crate::requests;
use crate::storage::Stored;
use crate::wire::{write_int, write_str};

requests! {
    /// Requests to a unique-ids node.
    #[derive(Debug)]
    pub enum Request<'a> {
        /// Generate an ID.
        "generate" => Generate {},
    }
}

/// Generates IDs such as `n1-63f8a1b2c3d4e5f6-42`, or `n1-s1763838000123456-42` with durable storage.
#[derive(Debug)]
pub struct UniqueIds {
    /// The JSON text of an ID up to its counter, including the opening quote.
    prefix: Vec<u8>,
    count: u64,
}

impl Node for UniqueIds {
    type Request<'a> = Request<'a>;
    type Timer = Infallible;
    type Call = Infallible;
    type Options = ();

    const STORES: bool = true;
    const KIND: &'static str = "unique-ids";

    fn can_have_stored(stored: &Stored) -> bool {
        stored.records().next().is_none()
    }

    fn start(context: &NodeContext<'_, ()>, out: &mut Outbox<Self>) -> Self {
        let tag = if out.is_durable() {
            let earlier =
                context.stored.snapshot.as_deref().and_then(|text| std::str::from_utf8(text).ok()?.parse().ok());
            let start = earlier.map_or(context.incarnation, |earlier: u64| earlier + 1);
            out.persist_snapshot(start.to_string().into());
            format!("s{start}")
        } else {
            format!("{:x}{:04x}", context.incarnation, context.seed & 0xffff)
        };
        let mut prefix = Vec::new();
        write_str(&mut prefix, &format!("{}-{tag}-", context.nodes[context.me.index()]));
        prefix.pop();
        Self { prefix, count: 0 }
    }

    fn on_request(&mut self, from: ReplyTo, request: Request<'_>, out: &mut Outbox<Self>) {
        let Request::Generate {} = request;
        let write_id = |text: &mut Vec<u8>| {
            text.extend_from_slice(&self.prefix);
            write_int(text, self.count);
            text.push(b'"');
        };
        out.reply(from, "generate_ok").field_unchecked("id", write_id).end();
        self.count += 1;
    }
}
