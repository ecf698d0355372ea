//! The fields that the protocol reserves in every body: `type`, `msg_id` and `in_reply_to`.
//!
//! They are parsed once, when the network accepts a message or a stored journal is loaded. A field that is `null`
//! counts as absent, because that is how many serializers write an optional field.

use std::fmt;
use std::hash::{BuildHasher as _, Hash as _, Hasher as _};
use std::rc::Rc;

use foldhash::quality::FixedState;
use gossip_gloomers_checker::json;

use super::line::{EmbeddedList, string};

/// The value of a `msg_id` or an `in_reply_to`.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum RequestId {
    Number(u64),
    /// The text of any other JSON value. Among themselves, nodes may identify their requests as they like.
    Other(Rc<str>),
}

impl RequestId {
    fn parse(text: &str) -> Option<Self> {
        if let Ok(number) = text.parse() {
            return Some(Self::Number(number));
        }
        let value = json::tree(text).ok()?;
        if value.is_null() { None } else { Some(Self::Other(value.to_string().into())) }
    }
}

impl fmt::Display for RequestId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(number) => number.fmt(f),
            Self::Other(text) => text.fmt(f),
        }
    }
}

/// The reserved fields of a body.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Header {
    /// The `type`, if it is a string.
    pub kind: Option<Rc<str>>,
    pub msg_id: Option<RequestId>,
    pub in_reply_to: Option<RequestId>,
    /// Whether the body has any other field.
    pub has_payload: bool,
    /// A hash of the body without its two IDs, which a message shares with its retransmissions. A long list counts
    /// only with its length.
    pub fingerprint: u64,
}

impl Header {
    /// Parses the header of a body from which the long list `array` has been removed.
    ///
    /// The fingerprint covers all fields except the two IDs, so that a retransmission has the same one.
    pub fn parse(body: &str, array: Option<&EmbeddedList>) -> Self {
        let mut header = Self::default();
        let mut hasher = FixedState::default().build_hasher();
        for (key, value) in json::members(body).unwrap_or_default() {
            match &*key {
                "msg_id" => header.msg_id = RequestId::parse(value.get()),
                "in_reply_to" => header.in_reply_to = RequestId::parse(value.get()),
                "type" => header.kind = string(value).map(Rc::from),
                _ => {
                    header.has_payload = true;
                    (key, value.get()).hash(&mut hasher);
                }
            }
        }

        header.kind.hash(&mut hasher);
        // The removed list contributes only its length.
        let list_length = array.map(|array| array.list().len());
        list_length.hash(&mut hasher);
        header.fingerprint = hasher.finish();
        header
    }

    /// Returns the `type`, or an empty string if there is none.
    pub fn kind_or_empty(&self) -> &str {
        self.kind.as_deref().unwrap_or_default()
    }

    pub const fn is_reply(&self) -> bool {
        self.in_reply_to.is_some()
    }

    /// Returns whether `in_reply_to` is 0, which Go writes for an integer field that was never set.
    pub(crate) fn replies_to_zero(&self) -> bool {
        self.in_reply_to == Some(RequestId::Number(0))
    }

    /// Returns whether this message's `in_reply_to` is the `msg_id` of `request`.
    pub fn replies_to(&self, request: &Self) -> bool {
        self.is_reply() && self.in_reply_to == request.msg_id
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(body: &str) -> Header {
        Header::parse(body, None)
    }

    #[test]
    fn a_null_field_is_absent() {
        assert_eq!(parse(r#"{"type": null, "msg_id": null, "in_reply_to": null}"#), parse("{}"));
        assert!(!parse("{}").replies_to(&parse("{}")));
    }

    #[test]
    fn only_the_last_top_level_field_of_a_name_counts() {
        let header = parse(r#"{"type":"a","t\u0079pe":"b\"","inner":{"in_reply_to":1},"text":"in_reply_to"}"#);
        assert_eq!((header.kind_or_empty(), header.is_reply()), ("b\"", false));
    }

    #[test]
    fn ids_are_compared_as_json_values() {
        for (id, reply, expected) in [("1", "1", true), ("1", "\"1\"", false), ("[1, -2]", "[1,-2]", true)] {
            let request = parse(&format!(r#"{{"msg_id":{id}}}"#));
            assert_eq!(parse(&format!(r#"{{"in_reply_to":{reply}}}"#)).replies_to(&request), expected, "{reply}");
        }
    }

    #[test]
    fn a_retransmission_has_the_fingerprint_of_the_original() {
        let of = |id: u8, value: u8| parse(&format!(r#"{{"msg_id":{id},"value":{value}}}"#)).fingerprint;
        assert!(of(1, 7) == of(2, 7) && of(1, 7) != of(1, 8));
    }
}
