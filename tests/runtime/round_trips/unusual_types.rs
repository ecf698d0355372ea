//! Tests the kinds of serde type that few nodes use as a body, and the errors for those that cannot be one.

use std::collections::BTreeMap;
use std::time::Duration;

use gossip_gloomers::kv::LIN_KV;
use gossip_gloomers::wire::{DecodeError, DecodeOwned as _};
use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;
use serde_json::{Value, json};
use test_support::host::line;

use super::{Carrier, Path, Sender, body, field, logged, read, receive};

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Unit;

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Newtype<T>(T);

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
enum Request {
    ReadAll,
    Pair(u8, u8),
}

/// Asserts that a body is not sent, for a reason that mentions `reason`.
#[track_caller]
fn assert_not_sent(body: impl Serialize + 'static, reason: &str) {
    let (sent, log) = logged(|| Sender::new().post(Path::Send, body));
    assert!(sent.is_empty() && log.contains(reason), "{sent}{log}");
}

#[test]
fn a_newtype_around_a_body_and_a_unit_struct_inside_it_add_nothing() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Ping {
        Ping(Unit),
    }

    let sent = Sender::new().post(Path::Send, Newtype(Ping::Ping(Unit)));
    assert!(sent.ends_with("\"body\":{\"type\":\"Ping\"}}\n"), "{sent}");
    assert_eq!(receive(&sent), Ok(Newtype(Ping::Ping(Unit))));
}

#[test]
fn a_body_is_read_as_a_map_whose_keys_are_newtypes_or_variants() {
    let by_newtype = BTreeMap::from([(Newtype("msg_id".to_owned()), 7)]);
    assert_eq!(body(r#"{"msg_id":7}"#), Ok(by_newtype));
    assert_eq!(body(r#"{"ReadAll":7}"#), Ok(BTreeMap::from([(Request::ReadAll, 7)])));
    assert!(body::<BTreeMap<Request, u8>>(r#"{"other":7}"#).is_err_and(|why| why.contains("unknown variant")));
}

#[test]
fn a_unit_variant_in_a_field_may_have_null_as_its_content() {
    assert_eq!(field(r#"{"ReadAll":null}"#), Ok(Request::ReadAll));
    assert!(field::<Request>(r#"{"ReadAll":1}"#).is_err());
}

#[test]
fn a_tuple_variant_is_not_read_from_a_body() {
    let why = body::<Request>(r#"{"type":"Pair","0":1,"1":2}"#).expect_err("a body has no positions");
    assert!(why.contains("a body needs named fields"), "{why}");
}

#[test]
fn only_an_object_is_read_as_a_body() {
    let decoded = read(&line("n1", "n0", r#"{"value":[]}"#), |message| {
        Ok(<()>::decode_owned("read", message.body.get("value").expect("the body has the field")))
    });
    assert_eq!(decoded, Ok(Err(DecodeError::Malformed("a body must be an object".to_owned()))));
    assert_eq!(body::<()>("[]"), Err("a message's body must be an object".to_owned()));
}

#[test]
fn only_a_type_that_resembles_a_variant_gets_the_hint_to_rename_it() {
    for (kind, has_hint) in [("read_all", true), ("read_any", false)] {
        let (request, log) = logged(|| body::<Request>(&format!(r#"{{"type":"{kind}"}}"#)));
        assert_eq!(request, Err("UnknownType".to_owned()));
        assert_eq!(log.contains(r#"is not "ReadAll"; is #[serde(rename_all"#), has_hint, "{log}");
    }
}

#[test]
fn a_visitor_that_reads_a_value_before_its_key_gets_an_error() {
    #[derive(Debug)]
    struct Hasty;

    impl<'a> Visitor<'a> for Hasty {
        type Value = Self;

        fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            f.write_str("a map")
        }

        fn visit_map<A: MapAccess<'a>>(self, mut map: A) -> Result<Self, A::Error> {
            map.next_value::<u8>().map(|_| Self)
        }
    }

    impl<'a> Deserialize<'a> for Hasty {
        fn deserialize<D: Deserializer<'a>>(deserializer: D) -> Result<Self, D::Error> {
            deserializer.deserialize_struct("Hasty", &[], Self)
        }
    }

    for result in [body::<Hasty>(r#"{"a":1}"#), field(r#"{"a":1}"#)] {
        assert!(result.is_err_and(|why| why.contains("a value was read before its key")));
    }
}

#[test]
fn a_raw_value_with_line_breaks_reaches_a_peer_on_one_line() {
    let value = RawValue::from_string("[1,\r\n2]".to_owned()).expect("the text is JSON");
    let sent = Sender::new().post(Path::Send, Carrier::Carry { value });
    assert_eq!(sent.lines().count(), 1, "{sent}");
    assert_eq!(receive(&sent), Ok(Carrier::<Value>::Carry { value: json!([1, 2]) }));
}

#[test]
fn a_variant_inside_another_one_is_not_sent() {
    #[derive(Serialize)]
    enum Outer<T> {
        Outer(T),
    }

    assert_not_sent(Outer::Outer(Outer::Outer(Unit)), "two types");
    assert_not_sent(Outer::Outer(Carrier::Carry { value: 1 }), "two types");
}

#[test]
fn a_body_with_a_key_that_json_cannot_represent_is_not_sent() {
    let by_pair = || BTreeMap::from([((1, 2), 3)]);
    assert_not_sent(by_pair(), "key must be a string");
    assert_not_sent(BTreeMap::from([("type", by_pair())]), "key must be a string");

    let mut sender = Sender::new();
    assert_eq!(sender.run("c1", async move |node| Ok(node.write(LIN_KV, "key", by_pair()).await?)), "");
    // A timer without delay ends a call that was not sent.
    let sent = sender.0.advance(Duration::ZERO);
    assert!(sent.len() == 1 && sent[0].dest == "c1" && sent[0].kind() == "error", "{sent:?}");
}
