//! Compares the runtime with `serde_json` on seeded mutations of valid texts.

use std::fmt::Debug;

use serde_json::{Value, json};
use test_support::rng::Rng;

use super::data_model::{
    Adjacent, Declared, Derived, External, Fields, FlatEnum, FlatMap, Internal, Keyed, Open, PartlyUntagged,
    Positional, Scalars, Sequences, Signed, Strict, Tagged, Union, Unsigned, Untagged, Wrappers,
};
use super::mutation::mutate;
use super::{Carrier, Data, PATHS, Path, Sender, body, field, receive};

/// The number of mutations of each sample.
const SEEDS: u64 = 60;

/// Returns the samples and their mutations, and checks that both fitting and unfitting values are among them.
fn cases<T: Data>(samples: &Value) -> Vec<Value> {
    let mut cases = Vec::new();
    for sample in samples.as_array().expect("the samples are a list") {
        assert!(theirs::<T>(sample).is_some(), "the sample {sample} must fit");
        cases.push(sample.clone());
        for _ in 0..SEEDS {
            let (mut case, mut rng) = (sample.clone(), Rng::new(cases.len() as u64));
            (0..=rng.below(2)).for_each(|_| mutate(&mut case, &mut rng));
            cases.push(case);
        }
    }
    assert!(cases.iter().any(|case| theirs::<T>(case).is_none()), "some mutation of {samples} must not fit");
    cases
}

fn theirs<T: Data>(case: &Value) -> Option<T> {
    serde_json::from_str(&case.to_string()).ok()
}

/// Returns the value of a case, if that value survives a round trip through `serde_json`.
fn survivor<T: Data>(case: &Value) -> Option<T> {
    let value = theirs::<T>(case)?;
    let back: T = serde_json::from_str(&serde_json::to_string(&value).ok()?).ok()?;
    (format!("{back:?}") == format!("{value:?}")).then_some(value)
}

#[track_caller]
fn assert_same(ours: &dyn Debug, theirs: &dyn Debug, text: &str) {
    assert_eq!(format!("{ours:?}"), format!("{theirs:?}"), "{text}");
}

fn assert_arrives<T: Data>(sender: &mut Sender, value: &T) {
    for path in PATHS {
        let line = sender.post(path, value.clone());
        assert_same(&receive::<T>(&line), &Ok::<_, String>(value), &line);
    }
}

/// Checks a type as the value of a field and as the value of a key in a store.
fn check_field<T: Data>(samples: &Value) {
    let mut sender = Sender::new();
    for case in cases::<T>(samples) {
        let text = case.to_string();
        assert_same(&field::<T>(&text).ok(), &theirs::<T>(&case), &text);
        if let Some(value) = survivor::<T>(&case) {
            assert_same(&sender.store(value.clone()), &Some(&value), &text);
            assert_arrives(&mut sender, &Carrier::Carry { value });
        }
    }
}

/// Checks a type as a whole body, and as a field. `to_body` converts the form of `serde_json` to that of a body.
fn check_body<T: Data>(samples: &Value, to_body: fn(&Value) -> Option<Value>) {
    check_field::<T>(samples);
    let mut sender = Sender::new();
    for case in cases::<T>(samples) {
        let Some(bare) = to_body(&case) else { continue };
        for ids in [&[][..], &["msg_id"], &["in_reply_to"], &["msg_id", "in_reply_to"]] {
            let mut text = bare.clone();
            for id in ids {
                text[id] = json!(9);
            }
            let text = text.to_string();
            assert_same(&body::<T>(&text).ok(), &theirs::<T>(&case), &text);
        }
        if let Some(value) = survivor::<T>(&case) {
            assert_arrives(&mut sender, &value);
        }
    }
}

/// Returns a value that has a valid `type` as it is.
fn with_tag(case: &Value) -> Option<Value> {
    case.get("type")?.as_str().filter(|kind| !kind.contains('"')).map(|_| case.clone())
}

/// Turns the name of an externally tagged variant into the field `type`.
fn with_name(case: &Value) -> Option<Value> {
    if case == "Unit" {
        return Some(json!({"type": "Unit"}));
    }
    // A unit variant ignores the fields of a body, as any other variant ignores those that it does not declare.
    let (name, content) = case.as_object().filter(|entries| entries.len() == 1)?.iter().next()?;
    let mut fields = content.as_object().filter(|_| name != "Unit" && name != "type")?.clone();
    fields.insert("type".to_owned(), json!(name));
    Some(Value::Object(fields))
}

/// Returns an externally tagged sample of each shape of variant.
fn external() -> Value {
    json!([
        "Unit",
        {"Empty": {}},
        {"Named": {"a": -1, "b": [0.5, "Red"]}},
        {"a": {"a": 1}},
        {"Fields": {"b": 1, "list": [[1, true]], "maybe": "x"}},
        {"Strict": {"a": 1}},
        {"Map": {"n1": 1, "n2": 2}},
        {"Values": {"n1": {"msg_id": 1, "type": [null]}}},
        {"Flat": {"a": 1, "n1": 2}},
    ])
}

fn convert(samples: &Value, convert: impl Fn(&Value) -> Option<Value>) -> Value {
    samples.as_array().into_iter().flatten().map(|sample| convert(sample).expect("the sample is valid")).collect()
}

fn internal() -> Value {
    convert(&external(), with_name)
}

fn and(mut samples: Value, sample: Value) -> Value {
    samples.as_array_mut().expect("the samples are a list").push(sample);
    samples
}

#[test]
fn scalars_mean_the_same_as_in_serde_json() {
    check_field::<Signed>(&json!([[1, 2, 3, 4, 5], [-128, -32768, i32::MIN, i64::MIN, u64::MAX]]));
    check_field::<Unsigned>(&json!([[0, 0, 0, 0, 0], [255, 65535, u32::MAX, u64::MAX, u64::MAX]]));
    check_field::<Scalars>(&json!([[true, 0.1, 0.1, "é", "text", [1, 2]], [false, 1, -0.0, "\n", "", "bytes"]]));
    check_field::<Wrappers>(&json!([[null, null, 1, 2], [null, null, -1, null]]));
}

#[test]
fn sequences_and_structs_mean_the_same_as_in_serde_json() {
    check_field::<Sequences>(&json!([[[["w", 1]], [1, 2], [["r", 2]]], [[], [0, 0], []]]));
    check_field::<Fields>(&json!([{"a": 1, "list": [[1, true]], "maybe": "x"}, {"b": 1}, [1, [], null]]));
    check_field::<Strict>(&json!([{"a": 1}, [1]]));
    check_field::<Positional>(&json!([{"Tuple": [1, "x"]}, {"List": [1]}, {"Nested": "Red"}]));
    check_field::<Untagged>(&json!([null, 1, [1, "x"], {"a": 1}, {"a": 1, "b": 2}]));
}

#[test]
fn keys_of_every_type_mean_the_same_as_in_serde_json() {
    let samples = json!([
        {"Text": {"7": 1, "\"": 2}},
        {"Small": {"-8": 1, "7": 2}},
        {"Wide": {"1763838000000": 1, u128::MAX.to_string(): 2}},
        {"SignedWide": {"7": 1, i128::MIN.to_string(): 2}},
        {"Flag": {"true": 1}},
        {"Letter": {"é": 1}},
        {"Wrapped": {"7": 1}},
        {"Color": {"Red": 1}},
        {"Optional": {"7": 1}},
    ]);
    check_body::<Keyed>(&samples, with_name);
}

#[test]
fn an_externally_tagged_body_arrives_as_it_was_sent() {
    check_body::<External>(&and(external(), json!({"Optional": {"a": 1}})), with_name);
}

#[test]
fn an_internally_tagged_body_arrives_as_it_was_sent() {
    check_body::<Internal>(&internal(), with_tag);
    check_body::<Open>(&and(internal(), json!({"type": "unknown", "a": 1})), with_tag);
}

#[test]
fn an_adjacently_tagged_body_arrives_as_it_was_sent() {
    let samples = convert(&external(), |sample| match sample.as_object() {
        Some(entries) => entries.iter().next().map(|(name, content)| json!({"type": name, "content": content})),
        None => Some(json!({"type": sample})),
    });
    check_body::<Adjacent>(&and(samples, json!({"type": "Tuple", "content": [1, "x"]})), with_tag);
}

#[test]
fn a_body_with_untagged_variants_arrives_as_it_was_sent() {
    let deny = json!({"type": "Deny", "a": 1});
    check_body::<Union>(&and(internal(), deny.clone()), with_tag);
    check_body::<PartlyUntagged>(&and(external(), deny), |case| {
        if case["type"] == "Deny" { with_tag(case) } else { with_name(case) }
    });
}

#[test]
fn a_struct_or_a_flattened_body_arrives_as_it_was_sent() {
    check_body::<Tagged>(&json!([{"type": "Tagged", "a": 1, "b": [1, 2]}]), with_tag);
    check_body::<FlatEnum>(&and(internal(), json!({"type": "Map", "sequence": 1, "n1": 2})), with_tag);
    check_body::<FlatMap>(&json!([{"type": "merge", "n1": 1, "n2": 2}]), with_tag);
}

#[test]
fn declared_requests_mean_the_same_as_derived_ones() {
    let mut sender = Sender::new();
    for case in cases::<Derived>(&json!([{"Put": {"a": [["w", 1]], "ref": 2, "by_time": {"7": "Red"}}}])) {
        let Some(text) = with_name(&case).map(|body| body.to_string()) else { continue };
        let (ours, theirs) = (body::<Declared>(&text).ok(), theirs::<Derived>(&case));
        assert_same(&ours, &theirs, &text);
        if let Some(request) = ours {
            assert_same(&receive::<Declared>(&sender.post(Path::Call, request)).ok(), &theirs, &text);
        }
    }
}
