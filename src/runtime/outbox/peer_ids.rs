//! Converts between a [`Peer`] and its ID for serde and `Display`, whose methods have no argument for the cluster.

use std::cell::RefCell;
use std::fmt;
use std::sync::Arc;

use serde::de::{self, Unexpected};
use serde::{Deserialize, Deserializer, Serialize, Serializer, ser};

use super::names::Names;
use crate::node::Peer;

thread_local! {
    /// The IDs of the cluster whose node last ran on this thread.
    static CURRENT: RefCell<Option<Arc<Names>>> = const { RefCell::new(None) };
}

/// Selects the IDs of the node that is about to run.
#[inline]
pub(super) fn select(names: &Arc<Names>) {
    CURRENT.with_borrow_mut(|current| {
        if !current.as_ref().is_some_and(|current| Arc::ptr_eq(current, names)) {
            *current = Some(Arc::clone(names));
        }
    });
}

fn with_id<T>(peer: Peer, use_id: impl FnOnce(Option<&str>) -> T) -> T {
    CURRENT.with_borrow(|names| use_id(names.as_ref().and_then(|names| names.id(peer))))
}

/// Within a handler, a peer is displayed as its ID, such as `n1`.
impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        with_id(*self, |id| match id {
            Some(id) => f.pad(id),
            None => write!(f, "node_ids[{}]", self.index()),
        })
    }
}

/// Within a handler, a peer is serialized as its ID.
impl Serialize for Peer {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let unknown = || ser::Error::custom(format_args!("the cluster has no node with the index {}", self.index()));
        with_id(*self, |id| serializer.serialize_str(id.ok_or_else(unknown)?))
    }
}

/// In a request, a reply or a handler, a peer is deserialized from its ID.
impl<'de> Deserialize<'de> for Peer {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_str(IdVisitor)
    }
}

struct IdVisitor;

impl de::Visitor<'_> for IdVisitor {
    type Value = Peer;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the ID of a node in this cluster")
    }

    fn visit_str<E: de::Error>(self, id: &str) -> Result<Peer, E> {
        let peer = CURRENT.with_borrow(|names| names.as_ref()?.peer(id));
        peer.ok_or_else(|| E::invalid_value(Unexpected::Str(id), &self))
    }
}
