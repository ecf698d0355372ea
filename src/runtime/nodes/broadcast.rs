//! Challenge 3: broadcast. Every value sent to one node eventually becomes readable on all nodes.
//!
//! This file holds only the workload's message format. The handlers are in `set.rs`, which g-set shares. They append
//! each value to the [replicated log](crate::gossip), and `docs/gossip.md` explains how that log reaches every node.

use super::set::{Protocol, Set, SetRequest};
use crate::gossip::Message;
use crate::requests;
use crate::wire::Json;

requests! {
    /// Requests to a broadcast node.
    #[derive(Debug)]
    pub enum Request<'a> {
        /// Broadcast this value.
        "broadcast" => Broadcast { message: Json<'a> },
        /// Read all values.
        "read" => Read {},
        /// Suggested neighbors, which this node ignores.
        "topology" => Topology {},
        /// A message from another replica.
        "gossip" => Gossip(Message<'a>),
    }
}

impl<'a> From<Request<'a>> for SetRequest<'a> {
    fn from(request: Request<'a>) -> Self {
        match request {
            Request::Broadcast { message } => Self::Add(message, "broadcast_ok"),
            Request::Read {} => Self::Read("messages"),
            Request::Topology {} => Self::Acknowledge("topology_ok"),
            Request::Gossip(message) => Self::Gossip(message),
        }
    }
}

/// The requests and replies of the broadcast workload.
#[derive(Debug)]
pub struct BroadcastProtocol;

impl Protocol for BroadcastProtocol {
    type Request<'a> = Request<'a>;

    const KIND: &'static str = "broadcast";
}

/// A broadcast node.
pub type Broadcast = Set<BroadcastProtocol>;
