//! [`ClientId`], which names a client without allocating.

use std::borrow::Cow;
use std::fmt;

use serde::de::{self, Unexpected};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::wire::{needs_escape, write_str};

/// Maximum length of a JSON-escaped client ID, in bytes. Maelstrom's IDs are `c0`, `c1` and so on. A request from a
/// client with a longer ID is dropped and logged to stderr.
pub const MAX_CLIENT_ID: usize = 30;

/// The ID of a sender outside the cluster, such as `c7`. It is displayed and serialized as that string, and can be the
/// key of a map.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClientId {
    len: u8,
    /// The JSON-escaped ID without quotes, followed by zeros.
    bytes: [u8; MAX_CLIENT_ID],
}

impl ClientId {
    /// Returns `None` if the ID is longer than [`MAX_CLIENT_ID`].
    #[inline]
    pub(crate) fn new(id: &str) -> Option<Self> {
        if id.bytes().any(needs_escape) { Self::escape(id) } else { Self::from_escaped(id.as_bytes()) }
    }

    #[cold]
    fn escape(id: &str) -> Option<Self> {
        let mut quoted = Vec::new();
        write_str(&mut quoted, id);
        let without_quotes = &quoted[1..quoted.len() - 1];
        Self::from_escaped(without_quotes)
    }

    /// Copies an ID that is already JSON-escaped. Returns `None` if it is longer than [`MAX_CLIENT_ID`].
    #[inline]
    fn from_escaped(escaped: &[u8]) -> Option<Self> {
        if escaped.len() > MAX_CLIENT_ID {
            return None;
        }
        let mut bytes = [0; MAX_CLIENT_ID];
        bytes[..escaped.len()].copy_from_slice(escaped);
        let len = u8::try_from(escaped.len()).expect("the ID is at most MAX_CLIENT_ID bytes");
        Some(Self { len, bytes })
    }

    /// Returns the JSON-escaped ID without quotes.
    #[inline]
    pub(crate) fn escaped(&self) -> &[u8] {
        &self.bytes[..usize::from(self.len)]
    }

    /// Returns the ID with its JSON escapes decoded.
    fn text(&self) -> Cow<'_, str> {
        let escaped = str::from_utf8(self.escaped()).expect("the ID was a string");
        if escaped.contains('\\') {
            Cow::Owned(serde_json::from_str(&format!("\"{escaped}\"")).expect("the ID was escaped as JSON"))
        } else {
            Cow::Borrowed(escaped)
        }
    }
}

impl fmt::Display for ClientId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.text())
    }
}

impl fmt::Debug for ClientId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.text(), f)
    }
}

impl Serialize for ClientId {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.text())
    }
}

impl<'de> Deserialize<'de> for ClientId {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_str(IdVisitor)
    }
}

struct IdVisitor;

impl de::Visitor<'_> for IdVisitor {
    type Value = ClientId;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a client's ID of at most {MAX_CLIENT_ID} bytes")
    }

    fn visit_str<E: de::Error>(self, id: &str) -> Result<ClientId, E> {
        ClientId::new(id).ok_or_else(|| E::invalid_value(Unexpected::Str(id), &self))
    }
}
