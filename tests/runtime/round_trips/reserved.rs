//! Tests the names that belong to the protocol: `type`, `msg_id` and `in_reply_to`.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::fmt;

use gossip_gloomers::node::Peer;
use serde::de::{self, MapAccess};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::data_model::Counts;
use super::{PATHS, Path, REQUEST_ID, SECOND, Sender, body, logged, receive};

fn counts() -> Counts {
    Counts::from([("n1".to_owned(), 1)])
}

#[derive(Debug, PartialEq, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
enum Tagged {
    Required {
        msg_id: u64,
    },
    Optional {
        msg_id: Option<u64>,
        in_reply_to: Option<u64>,
    },
    Narrow {
        msg_id: Option<u8>,
    },
    Both {
        #[serde(default, rename = "msg_id")]
        id: u64,
        #[serde(flatten)]
        rest: Counts,
    },
    Alias {
        #[serde(alias = "msg_id")]
        id: Option<u64>,
    },
    Merge(Counts),
}

#[test]
fn a_tagged_variant_gets_exactly_the_ids_that_it_declares() {
    #[derive(Deserialize)]
    struct Flattened {
        #[serde(flatten)]
        inner: Tagged,
    }
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum Union {
        Tagged(Tagged),
    }

    let tagged = |kind| json!({"type": kind, "in_reply_to": 8, "msg_id": 300, "n1": 1}).to_string();
    let expected = [
        ("required", Some(Tagged::Required { msg_id: 300 })),
        ("optional", Some(Tagged::Optional { msg_id: Some(300), in_reply_to: Some(8) })),
        ("narrow", None),
        ("both", Some(Tagged::Both { id: 300, rest: counts() })),
        ("alias", Some(Tagged::Alias { id: Some(300) })),
        ("merge", Some(Tagged::Merge(counts()))),
    ];

    for (kind, expected) in expected {
        assert_eq!(body::<Tagged>(&tagged(kind)).ok(), expected);
        assert_eq!(body(&tagged(kind)).ok().map(|Flattened { inner }| inner), expected);
        assert_eq!(body(&tagged(kind)).ok().map(|Union::Tagged(inner)| inner), expected);
    }
    assert_eq!(body(r#"{"type":"optional"}"#), Ok(Tagged::Optional { msg_id: None, in_reply_to: None }));
    assert!(body::<Tagged>(&tagged("narrow")).is_err_and(|why| why.contains("300")));
}

#[test]
fn an_untagged_map_does_not_fail_on_an_id_wherever_that_stands() {
    #[derive(Debug, PartialEq, Deserialize)]
    #[serde(untagged)]
    enum Union {
        Names(BTreeMap<String, String>),
        Other {},
    }

    let names = BTreeMap::from([("type", "a"), ("key", "b")].map(|(key, value)| (key.to_owned(), value.to_owned())));
    for entries in [
        r#""msg_id":9,"type":"a","key":"b""#,
        r#""type":"a","msg_id":9,"key":"b""#,
        r#""type":"a","key":"b","in_reply_to":8,"msg_id":9"#,
    ] {
        assert_eq!(body(&format!("{{{entries}}}")), Ok(Union::Names(names.clone())), "{entries}");
    }
}

#[test]
fn a_tagged_enum_is_decoded_once_even_if_it_declares_an_id_and_has_an_untagged_field() {
    thread_local!(static ATTEMPTS: Cell<u32> = const { Cell::new(0) });
    #[derive(Debug, PartialEq, Deserialize)]
    #[serde(untagged)]
    enum Scalar {
        Number(u64),
        Text(String),
    }
    #[derive(Debug, PartialEq, Deserialize)]
    #[serde(tag = "type", rename_all = "snake_case")]
    enum Request {
        Write { value: Scalar, msg_id: u64 },
    }
    struct Counted(Request);
    impl<'a> Deserialize<'a> for Counted {
        fn deserialize<D: de::Deserializer<'a>>(deserializer: D) -> Result<Self, D::Error> {
            ATTEMPTS.set(ATTEMPTS.get() + 1);
            Request::deserialize(deserializer).map(Self)
        }
    }

    let request = body(r#"{"value":"a","type":"write","msg_id":9}"#).map(|Counted(request)| request);
    assert_eq!(request, Ok(Request::Write { value: Scalar::Text("a".to_owned()), msg_id: 9 }));
    assert_eq!(ATTEMPTS.get(), 1);
}

#[test]
fn a_map_neither_hides_an_id_from_a_later_field_nor_gets_that_of_a_later_variant() {
    #[derive(Debug, PartialEq, Deserialize)]
    struct Header {
        msg_id: Option<u64>,
    }
    #[derive(Deserialize)]
    struct Flattened {
        #[serde(flatten)]
        _payload: Tagged,
        #[serde(flatten)]
        header: Header,
    }
    #[derive(Debug, PartialEq, Deserialize)]
    #[serde(untagged)]
    enum Union {
        Tagged(Tagged),
        Other(Header),
    }

    let merge = r#"{"type":"merge","msg_id":9,"n1":1}"#;
    assert_eq!(body(merge).map(|Flattened { header, .. }| header.msg_id), Ok(Some(9)));
    assert_eq!(body(merge), Ok(Union::Tagged(Tagged::Merge(counts()))));
}

#[test]
fn an_enum_with_a_catch_all_variant_still_gets_its_other_variants() {
    #[derive(Debug, PartialEq, Deserialize)]
    #[serde(rename_all = "snake_case")]
    enum Request {
        Read,
        Add {
            msg_id: Option<u64>,
        },
        Write {
            to: u64,
        },
        #[serde(untagged)]
        Other(Value),
    }

    assert_eq!(body(r#"{"type":"read"}"#), Ok(Request::Read));
    assert_eq!(body(r#"{"type":"read","msg_id":9,"key":1}"#), Ok(Request::Read));
    assert_eq!(body(r#"{"type":"add","msg_id":9}"#), Ok(Request::Add { msg_id: Some(9) }));
    assert_eq!(body(r#"{"type":"cas","msg_id":9,"to":1}"#), Ok(Request::Other(json!({"type": "cas", "to": 1}))));
    assert_eq!(body(r#"{"type":"write","msg_id":9,"to":1}"#), Ok(Request::Write { to: 1 }));
    let misfit = json!({"type": "write", "to": "x"});
    assert_eq!(body(&misfit.to_string()), Ok(Request::Other(misfit)));
}

#[test]
fn a_value_or_a_map_that_is_the_whole_request_gets_the_whole_body() {
    let whole = json!({"type": "read", "msg_id": 9, "in_reply_to": 8, "key": "k"});
    assert_eq!(body(&whole.to_string()), Ok(whole.clone()));
    assert_eq!(body::<Map<String, Value>>(&whole.to_string()).map(Value::Object), Ok(whole.clone()));
    // The IDs do not fit into a map of strings.
    let strings = body::<BTreeMap<String, String>>(&whole.to_string());
    assert_eq!(strings.map(|map| json!(map)), Ok(json!({"type": "read", "key": "k"})));
}

#[test]
fn a_visitor_that_is_not_derived_gets_the_id_that_it_requires() {
    #[derive(Deserialize)]
    #[serde(field_identifier, rename_all = "snake_case")]
    enum Key {
        Type,
        MsgId,
    }
    struct Id(Value);
    impl<'a> de::Visitor<'a> for Id {
        type Value = Self;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a body")
        }

        fn visit_map<A: MapAccess<'a>>(self, mut map: A) -> Result<Self, A::Error> {
            let mut id = None;
            while let Some((key, value)) = map.next_entry()? {
                id = if let Key::MsgId = key { Some(value) } else { id };
            }
            id.map(Self).ok_or_else(|| de::Error::missing_field("msg_id"))
        }
    }
    impl<'a> Deserialize<'a> for Id {
        fn deserialize<D: de::Deserializer<'a>>(deserializer: D) -> Result<Self, D::Error> {
            deserializer.deserialize_map(Self(Value::Null))
        }
    }

    assert_eq!(body(r#"{"type":"read","msg_id":9}"#).map(|Id(id)| id), Ok(json!(9)));
}

#[derive(Clone, Serialize)]
enum Outgoing {
    Gossip { msg_id: Option<u64> },
    Ack { in_reply_to: Option<u64> },
    Merge(Counts),
}

#[derive(Clone, Serialize)]
#[serde(tag = "type")]
enum OutgoingTagged {
    Gossip {
        msg_id: u64,
    },
    Merge(Counts),
    Flattened {
        in_reply_to: u64,
        #[serde(flatten)]
        rest: Counts,
    },
}

/// A body that a proxy has received, with a field that it adds.
#[derive(Clone, Serialize)]
struct Extended<T> {
    #[serde(flatten)]
    added: T,
    #[serde(flatten)]
    received: Value,
}

/// Asserts that a body reaches a peer on no path, and that the log or the error reply names `field`.
fn assert_refused(field: &str, body: &(impl Serialize + Clone + 'static)) {
    for path in PATHS {
        let (sent, log) = logged(|| Sender::new().post(path, body.clone()));
        assert!(sent.is_empty() || sent.contains(r#""type":"error""#), "{sent}");
        assert!(format!("{sent}{log}").contains(&format!("the runtime sets `{field}`")), "{path:?}: {sent}{log}");
    }
}

#[test]
fn a_struct_or_a_variant_with_an_id_of_its_own_is_refused() {
    #[derive(Clone, Serialize)]
    struct Header {
        msg_id: u64,
    }

    let counts = Counts::from([("msg_id".to_owned(), 5)]);
    assert_refused("msg_id", &Outgoing::Gossip { msg_id: Some(5) });
    assert_refused("msg_id", &Outgoing::Gossip { msg_id: Some(REQUEST_ID) });
    assert_refused("in_reply_to", &Outgoing::Ack { in_reply_to: Some(5) });
    assert_refused("msg_id", &Outgoing::Merge(counts.clone()));
    assert_refused("msg_id", &OutgoingTagged::Gossip { msg_id: 5 });
    assert_refused("msg_id", &OutgoingTagged::Merge(counts));
    assert_refused("in_reply_to", &OutgoingTagged::Flattened { in_reply_to: 5, rest: Counts::new() });
    assert_refused("msg_id", &Extended { added: Header { msg_id: 5 }, received: json!({"type": "read"}) });
}

#[test]
fn the_ids_of_a_received_map_are_replaced_without_a_warning() {
    #[derive(Clone, Serialize)]
    struct Hops {
        hops: u8,
    }

    #[derive(Clone, Serialize)]
    struct Typed {
        r#type: &'static str,
    }

    fn assert_replaced(body: &(impl Serialize + Clone + 'static)) {
        for path in PATHS {
            let (sent, log) = logged(|| Sender::new().post(path, body.clone()));
            let arrived: Value = receive(&sent).expect("the message is sent");
            assert!(arrived["key"] == 1 && !log.contains("msg_id") && !log.contains("in_reply_to"), "{sent}{log}");
            assert_eq!(arrived.get("msg_id").is_some_and(|id| id != 5), path == Path::Call, "{sent}");
            assert_eq!(arrived.get("in_reply_to").cloned(), (path == Path::Reply).then(|| json!(REQUEST_ID)));
        }
    }

    let received = json!({"type": "read", "msg_id": 5, "in_reply_to": 6, "key": 1});
    assert_replaced(&received);
    assert_replaced(&BTreeMap::from([("type", json!("read")), ("msg_id", json!(5)), ("key", json!(1))]));
    assert_replaced(&Extended { added: Hops { hops: 1 }, received });
    assert_replaced(&Extended { added: Typed { r#type: "read" }, received: json!({"msg_id": 5, "key": 1}) });
}

#[test]
fn a_null_id_or_the_right_in_reply_to_is_accepted() {
    for body in [Outgoing::Gossip { msg_id: None }, Outgoing::Ack { in_reply_to: Some(REQUEST_ID) }] {
        let (sent, log) = logged(|| Sender::new().post(Path::Reply, body));
        assert_eq!(log, "");
        assert!(sent.ends_with(&format!("\",\"in_reply_to\":{REQUEST_ID}}}}}\n")), "{sent}");
    }
}

#[test]
fn a_proxy_can_pass_on_a_request_and_its_reply_with_their_ids() {
    let mut proxy = Sender::new();
    let call = proxy.run("c1", async |node| {
        let request = json!({"type": "read", "msg_id": REQUEST_ID, "key": 1});
        node.reply(node.call::<Value>(Peer::at(1), SECOND, request).await?)
    });
    let id = receive::<Value>(&call).expect("the request is passed on")["msg_id"].clone();
    let reply = json!({"type": "read_ok", "in_reply_to": id, "value": 2}).to_string();
    let reply = receive(&proxy.deliver(&test_support::host::line("n1", "n0", &reply)));
    assert_eq!(reply, Ok(json!({"type": "read_ok", "in_reply_to": REQUEST_ID, "value": 2})));
}

#[test]
fn a_variant_cannot_have_a_field_or_a_key_named_type() {
    let body = Outgoing::Merge(Counts::from([("type".to_owned(), 5)]));
    let (sent, log) = logged(|| Sender::new().post(Path::Send, body));
    assert!(sent.is_empty() && log.contains("`type`"), "{log}");
}
