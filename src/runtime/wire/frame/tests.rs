//! Compares the fast path with a parse of the whole line.

use proptest::prelude::*;
use proptest::sample::{Index, select};

use super::*;
use crate::wire::tests::assert_same_as_whole;
use crate::wire::{MAX_DEPTH, PADDING, Reader};

const LINE: &str = r#"{"id":41,"src":"c12","dest":"n1","body":{"type":"add","list":[1,{"a":"b"}],"msg_id":3}}"#;

fn with_body(body: &str) -> String {
    format!(r#"{{"id":0,"src":"lin-kv","dest":"n1","body":{body}}}"#)
}

fn with_sorted_keys(body: &str) -> String {
    format!(r#"{{"body":{body},"dest":"n1","id":0,"src":"lin-kv"}}"#)
}

fn with_spaces(line: &str) -> String {
    line.replace(',', ", ").replace(':', ": ")
}

fn without_id(line: &str) -> String {
    line.replace(r#""id":0,"#, "").replace(r#""id": 0, "#, "")
}

/// Returns a line with this body in each form that has a frame.
fn in_all_forms(body: &str) -> [String; 4] {
    let (usual, sorted) = (with_body(body), with_sorted_keys(body));
    [with_spaces(&usual), with_spaces(&sorted), usual, sorted]
}

fn padded(line: &str) -> Vec<u8> {
    [line.as_bytes(), &[0; PADDING]].concat()
}

fn frame_of(line: &str) -> Option<Frame> {
    Frame::read(&padded(line), line.len(), &mut Copies::default())
}

#[test]
fn the_parser_gets_only_the_payload_of_a_usual_body_in_any_form() {
    for (body, expected) in [
        (r#"{"key":7,"type":"read","msg_id":3}"#, r#"{"key":7,"#),
        (r#"{"key":7,"msg_id":3,"type":"read"}"#, r#"{"key":7,"#),
        (r#"{"type":"read_ok","value":7,"in_reply_to":3}"#, r#","value":7,"#),
        (r#"{"type":"gossip","ops":[7]}"#, r#","ops":[7]}"#),
        (r#"{"type":"read","msg_id":3}"#, ""),
        (r#"{"in_reply_to":3,"type":"cas_ok"}"#, ""),
    ] {
        for line in in_all_forms(body).into_iter().flat_map(|line| [without_id(&line), line]) {
            let frame = frame_of(&line).expect("the line has a frame");
            assert_eq!(line[frame.payload].replace(' ', ""), expected, "{line}");

            let mut reader = Reader::default();
            assert!(reader.read(&mut padded(&line), line.len(), |message| message.is_ok()), "{line}");
            assert!(!reader.has_left_fast_path(), "{line}");
        }
    }
}

#[test]
fn a_long_body_has_a_frame_too() {
    assert!(frame_of(&with_body(&format!(r#"{{"text":"{}"}}"#, "x".repeat(100_000)))).is_some());
}

#[test]
fn the_longest_envelope_fits_in_the_window() {
    let name = "x".repeat(BLOCK - 1);
    let id = "9".repeat(MAX_ID_DIGITS);
    let line = with_spaces(&format!(r#"{{"id":{id},"src":"{name}","dest":"{name}","body":{{}}}}"#));
    assert!(frame_of(&line).is_some());
}

#[test]
fn a_line_with_any_byte_changed_reads_as_if_parsed_whole() {
    let bodies = [r#"{"a":1,"type":"b","msg_id":30}"#, r#"{"in_reply_to":3,"type":"a"}"#];
    let [spaced, _, _, sorted] = in_all_forms(r#"{"a":1,"msg_id":30,"type":"b"}"#);
    for line in bodies.map(with_body).into_iter().chain([LINE.to_owned(), spaced, sorted]) {
        for position in 0..line.len() {
            let (before, after) = line.as_bytes().split_at(position);
            assert_same_as_whole(before);
            assert_same_as_whole(&[before, b"}"].concat());
            assert_same_as_whole(&[before, &after[1..]].concat());
            for byte in 0..=u8::MAX {
                assert_same_as_whole(&[before, &[byte], after].concat());
                assert_same_as_whole(&[before, &[byte], &after[1..]].concat());
            }
        }
    }
}

#[test]
fn keys_after_the_body_and_odd_bodies_read_as_if_parsed_whole() {
    for body in ["{}", r#"{"type":"a\n\"b"}"#, r#"{"type":"é"}"#, "[]", "7", "true", r#""text""#, "", "{", "}"] {
        for rest in ["", " ", r#","src":"c2""#, r#","body":{"type":"last"}"#, "}", "}{", "{}", ","] {
            for line in in_all_forms(&format!("{body}{rest}")) {
                assert_same_as_whole(line.as_bytes());
            }
        }
    }
}

#[test]
fn any_four_entries_read_as_if_parsed_whole() {
    let reserved = [r#""type":"a""#, r#""type":1"#, r#""msg_id":2"#, r#""msg_id":-3"#, r#""in_reply_to":0"#];
    let others = [r#""a":"b""#, r#""a":{"type":"c""#, r#""a":""#, "", " "];
    let entries = [reserved, others].concat();
    let mut bodies = vec![String::new()];
    for _ in 0..4 {
        bodies = bodies.iter().flat_map(|body| entries.iter().map(move |entry| format!("{body},{entry}"))).collect();
        for body in &bodies {
            assert_same_as_whole(with_body(&format!("{{{}}}", &body[1..])).as_bytes());
            assert_same_as_whole(with_body(&format!("{body}}}")).as_bytes());
        }
    }
}

#[test]
fn the_limit_on_nesting_applies_as_if_parsed_whole() {
    for depth in 1..MAX_DEPTH + 2 {
        let body = format!(r#"{{"":{}{}}}"#, "[".repeat(depth), "]".repeat(depth));
        assert_same_as_whole(with_body(&body).as_bytes());
    }
}

#[test]
fn an_id_of_any_length_reads_as_if_parsed_whole() {
    for digits in 0..MAX_ID_DIGITS + 4 {
        for digit in ["0", "1", "9"] {
            let id = digit.repeat(digits);
            for line in in_all_forms(r#"{"type":"a","msg_id":7}"#) {
                assert_same_as_whole(line.replace('0', &id).as_bytes());
                assert_same_as_whole(line.replace('7', &id).as_bytes());
            }
        }
    }
}

#[test]
fn a_line_has_a_frame_only_if_its_id_is_a_number_that_always_fits_in_64_bits() {
    let has_usable_id = |id: &str| frame_of(&LINE.replace("41", id)).is_some();
    assert!(has_usable_id("0") && has_usable_id(&"9".repeat(MAX_ID_DIGITS)));
    assert!(!has_usable_id("") && !has_usable_id("01") && !has_usable_id(&"1".repeat(MAX_ID_DIGITS + 1)));
}

#[test]
fn names_of_any_length_read_as_if_parsed_whole() {
    let bodies = [r#"{"type":"add","key":"世界","msg_id":3}"#, r#"{"key":"世界","type":"add"}"#];
    for length in 0..3 * BLOCK {
        for name in ["x".repeat(length), "x".repeat(length) + "世", "é".repeat(length)] {
            for line in bodies.into_iter().flat_map(in_all_forms) {
                for part in ["lin-kv", "n1", "add", "key"] {
                    assert_same_as_whole(line.replace(part, &name).as_bytes());
                }
            }
        }
    }
}

/// Returns an entry of a body, often with a reserved key.
fn entry() -> impl Strategy<Value = String> {
    let key = prop_oneof![select(&["type", "msg_id", "in_reply_to"]).prop_map(str::to_owned), "[a-cé]{0,3}"];
    let value = prop_oneof![
        r#""[a-z_é ,:{}]{0,20}""#,
        "-?[0-9]{1,20}",
        r"\[[1-9][0-9]{0,3}(,[1-9][0-9]{0,3}){0,30}\]",
        select(&["null", "0.5", "{}", r#"{"type":"a","msg_id":1}"#, r#""\n""#]).prop_map(str::to_owned),
    ];
    (key, value).prop_map(|(key, value)| format!(r#""{key}":{value}"#))
}

proptest! {
    #[test]
    fn a_random_line_reads_as_if_parsed_whole_also_after_a_change(
        entries in prop::collection::vec(entry(), 0..6),
        changes in prop::collection::vec((any::<Index>(), 0..2_usize, select(&b"\"\\{}[]:,-01 \t\x80"[..])), 50),
    ) {
        for line in in_all_forms(&format!("{{{}}}", entries.join(","))) {
            assert_same_as_whole(line.as_bytes());
            for (place, removed, byte) in &changes {
                let (before, after) = line.as_bytes().split_at(place.index(line.len()));
                assert_same_as_whole(&[before, &[*byte], &after[*removed..]].concat());
            }
        }
    }
}
