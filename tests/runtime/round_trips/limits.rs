//! Tests the values that the runtime treats differently from `serde_json`, and those at the edges of JSON.

use std::collections::BTreeMap;

use gossip_gloomers::kv::LIN_KV;
use gossip_gloomers::node::{Node, NodeContext, Peer, ReplyTo, Response, Service};
use gossip_gloomers::outbox::Outbox;
use gossip_gloomers::wire::{MAX_DEPTH, Serde};
use serde::Serialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};
use test_support::host::{Host, line};

use super::data_model::{Color, External, Internal, Positional};
use super::{Carrier, PATHS, Path, SECOND, Sender, body, field, logged, receive};

/// Asserts that a body is refused on every path to a peer, for a reason that mentions `reason`.
#[track_caller]
fn assert_refused(body: &(impl Serialize + Clone + 'static), reason: &str) {
    for path in PATHS {
        let (sent, log) = logged(|| Sender::new().post(path, body.clone()));
        assert!(log.contains(reason), "{path:?}: {log}");
        assert!(if path == Path::Reply { sent.contains(r#""code":13"#) } else { sent.is_empty() }, "{sent}");
    }
}

fn nested(depth: usize) -> Value {
    (0..depth).fold(json!(1), |inner, level| if level % 2 == 0 { json!([inner]) } else { json!({"a": inner}) })
}

#[test]
fn an_integer_beyond_64_bits_is_not_sent_to_a_peer() {
    assert_refused(&Carrier::Carry { value: u128::from(u64::MAX) + 1 }, "64 bits");
    assert_refused(&Carrier::Carry { value: [i128::from(u64::MAX) + 1] }, "64 bits");
    assert_refused(&Carrier::Carry { value: BTreeMap::from([(1, i128::from(i64::MIN) - 1)]) }, "64 bits");
}

#[test]
fn nesting_beyond_the_limit_is_not_sent_to_a_peer() {
    // The envelope and the body take two levels.
    let deepest = Carrier::Carry { value: [nested(MAX_DEPTH - 3), nested(MAX_DEPTH - 3)] };
    assert_eq!(receive(&Sender::new().post(Path::Call, deepest.clone())), Ok(deepest));
    assert_refused(&Carrier::Carry { value: nested(MAX_DEPTH - 1) }, "nested");
    assert_refused(&json!({"type": "carry", "value": nested(MAX_DEPTH - 1)}), "nested");
}

#[test]
fn clients_and_services_get_integers_of_any_size() {
    let sent = Sender::new().run("c1", async |node| {
        drop(node.write(LIN_KV, u128::MAX, 1));
        node.reply(Carrier::Carry { value: u128::MAX })
    });
    assert_eq!(sent.matches(&u128::MAX.to_string()).count(), 2, "{sent}");
}

/// A node that passes the largest integer to a peer, to a service and to the sender of each request.
#[derive(Debug)]
struct Callbacks;

impl Node for Callbacks {
    type Request<'a> = Serde<()>;
    type Timer = !;
    type Call = ();
    type Options = ();

    fn start(_: &NodeContext<'_, ()>, _: &mut Outbox<Self>) -> Self {
        Self
    }

    fn on_request(&mut self, from: ReplyTo, _: Serde<()>, out: &mut Outbox<Self>) {
        let body = Carrier::Carry { value: u128::MAX };
        out.send_with(Peer::at(1), &body);
        out.call_with(Peer::at(1), SECOND, (), &body);
        out.call_with(Service::LinKv, SECOND, (), &body);
        out.reply_with(from, &body);
    }

    fn on_response(&mut self, (): (), _: Response<'_>, _: &mut Outbox<Self>) {}
}

#[test]
fn a_node_with_callbacks_has_the_same_limits() {
    for (src, reply) in [("c1", "Carry"), ("n1", "error")] {
        let sent = Host::<Callbacks>::started().deliver(&line(src, "n0", r#"{"type":"run","msg_id":1}"#));
        let sent: Vec<_> = sent.iter().map(|message| (&*message.dest, message.kind())).collect();
        assert_eq!(sent, [("lin-kv", "Carry"), (src, reply)]);
    }
}

#[test]
fn a_line_beyond_the_limits_of_the_parser_is_skipped_with_the_reason() {
    let (stored, log) = logged(|| Sender::new().store(u128::MAX));
    assert!(stored.is_none() && log.contains("64 bits"), "{log}");
    let why = field::<Value>(&nested(MAX_DEPTH - 1).to_string()).expect_err("the line is too deep");
    assert!(why.contains("nested"), "{why}");
}

#[test]
fn a_variant_without_named_fields_is_not_a_body() {
    for sample in [json!({"Tuple": [1, "x"]}), json!({"List": [1]})] {
        assert_refused(&serde_json::from_value::<Positional>(sample).expect("the sample fits"), "named fields");
    }
    assert_refused(&External::Optional(None), "named fields");
    assert_refused(&Positional::Nested(Color::Red), "two types");
}

#[test]
fn a_variant_that_holds_null_has_no_fields() {
    #[derive(Debug, PartialEq, Serialize, serde::Deserialize)]
    enum Forward {
        Forward(Value),
    }

    let sent = Sender::new().post(Path::Call, Forward::Forward(Value::Null));
    assert_eq!(receive(&sent), Ok(Forward::Forward(json!({}))));
}

#[test]
fn a_raw_value_is_not_received() {
    assert!(field::<Box<RawValue>>("[1]").is_err());
}

#[test]
fn floats_arrive_bit_for_bit() {
    let mut sender = Sender::new();
    for bits in (0..200_u64).map(|step| step.wrapping_mul(0x9e37_79b9_7f4a_7c15)).chain([1, 1 << 63]) {
        let value = (f64::from_bits(bits), f32::from_bits((bits >> 32) as u32));
        if value.0.is_finite() && value.1.is_finite() {
            let arrived = receive(&sender.post(Path::Send, Carrier::Carry { value }));
            let Carrier::<(f64, f32)>::Carry { value: (double, single) } = arrived.expect("the body fits");
            assert_eq!((double.to_bits(), single.to_bits()), (bits, value.1.to_bits()));
        }
    }
}

#[test]
fn a_float_that_is_not_finite_is_sent_as_null_and_is_not_read() {
    let sent = Sender::new().post(Path::Send, Carrier::Carry { value: f64::NAN });
    assert!(sent.contains(r#""value":null"#) && receive::<Carrier<f64>>(&sent).is_err(), "{sent}");
    assert!(field::<f64>("1e999").is_err());
}

#[test]
fn minus_zero_is_an_integer_unless_it_has_a_fraction() {
    assert_eq!(field::<i8>("-0"), Ok(0));
    assert_eq!(field::<f64>("-0.0").map(f64::to_bits), Ok((-0.0_f64).to_bits()));
}

#[test]
fn a_lone_surrogate_is_rejected() {
    for text in [r#""\ud800""#, r#""\udc00""#, r#""\ud800x""#, r#""\ud800\u0041""#, r#"{"\ud800":1}"#] {
        assert!(field::<Value>(text).is_err(), "{text}");
    }
    assert_eq!(field::<char>(r#""\ud83d\ude00""#), Ok('😀'));
}

#[test]
fn a_duplicate_key_has_its_last_value_or_is_rejected() {
    for (text, expected) in [
        (r#"{"type":"Map","n1":1,"msg_id":9,"n1":2}"#, Some(r#"Map({"n1": 2})"#)),
        (r#"{"type":"Named","a":1,"msg_id":9,"a":2}"#, None),
    ] {
        assert_eq!(body::<External>(text).ok().map(|value| format!("{value:?}")).as_deref(), expected);
        assert_eq!(body::<Internal>(text).ok().map(|value| format!("{value:?}")).as_deref(), expected);
    }
}
