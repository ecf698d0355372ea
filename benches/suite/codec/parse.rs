//! The parse cases. Each contender validates a line and decodes the same fields. All but `naive` borrow their strings.
//!
//! simd-json parses in place. The contenders that use it, including ours, therefore copy the line into a buffer first,
//! which a real node does not do.

use std::borrow::Cow;
use std::hint::black_box;
use std::mem;

use gossip_gloomers::requests;
use gossip_gloomers::wire::{Decode, Message, PADDING, Reader, Serde};
use serde::Deserialize;
use serde_json::Value;
use simd_json::{Buffers, Deserializer, Tape};

use super::case::{Case, Contender};
use crate::lines::{gossip, line, list, request};

requests! {
    enum Request<'a> {
        "init" => Init { node_id: &'a str, node_ids: Vec<&'a str> },
        "echo" => Echo { echo: &'a str },
        "broadcast" => Broadcast { message: u64 },
        "gossip" => Gossip { ops: &'a str, at: u64, meta: &'a str },
        "batch" => Batch { messages: Vec<u64> },
        "read_ok" => ReadOk { messages: Vec<u64> },
    }
}

/// The same requests as a user's serde type.
#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum SerdeRequest<'a> {
    Init { node_id: &'a str, node_ids: Vec<&'a str> },
    Echo { echo: &'a str },
    Broadcast { message: u64 },
    Gossip { ops: &'a str, at: u64, meta: &'a str },
    Batch { messages: Vec<u64> },
    ReadOk { messages: Vec<u64> },
}

/// A message as the expert rivals declare it.
#[derive(Deserialize)]
struct Borrowed<'a> {
    src: &'a str,
    dest: &'a str,
    body: BorrowedBody<'a>,
}

/// The fields of all requests in one struct. With `tag` or `flatten`, serde would copy the body first.
#[derive(Deserialize)]
struct BorrowedBody<'a> {
    r#type: &'a str,
    msg_id: Option<i64>,
    in_reply_to: Option<i64>,
    node_id: Option<&'a str>,
    node_ids: Option<Vec<&'a str>>,
    #[serde(borrow, default)]
    echo: Cow<'a, str>,
    message: Option<u64>,
    ops: Option<&'a str>,
    at: Option<u64>,
    meta: Option<&'a str>,
    messages: Option<Vec<u64>>,
}

/// A summary of a parsed message, on which all contenders must agree.
#[derive(Debug, PartialEq)]
struct Summary {
    names_length: usize,
    id: Option<i64>,
    checksum: u64,
}

impl Summary {
    fn new(src: &str, dest: &str, id: Option<i64>, checksum: u64) -> Self {
        Self { names_length: src.len() + dest.len(), id, checksum }
    }
}

fn decode_requests(message: &Message<'_>) -> Option<u64> {
    Some(match Request::decode(message.kind, message.body).ok()? {
        Request::Init { node_id, node_ids } => (node_id.len() + node_ids.len()) as u64,
        Request::Echo { echo } => echo.len() as u64,
        Request::Broadcast { message } => message,
        Request::Gossip { ops, at, meta } => at + (ops.len() + meta.len()) as u64,
        Request::Batch { messages } | Request::ReadOk { messages } => messages.iter().sum(),
    })
}

fn decode_serde(message: &Message<'_>) -> Option<u64> {
    let Serde(request) = Serde::decode(message.kind, message.body).ok()?;
    Some(match request {
        SerdeRequest::Init { node_id, node_ids } => (node_id.len() + node_ids.len()) as u64,
        SerdeRequest::Echo { echo } => echo.len() as u64,
        SerdeRequest::Broadcast { message } => message,
        SerdeRequest::Gossip { ops, at, meta } => at + (ops.len() + meta.len()) as u64,
        SerdeRequest::Batch { messages } | SerdeRequest::ReadOk { messages } => messages.iter().sum(),
    })
}

/// Returns a parser that reads and decodes a line with the same two calls as the engine.
fn ours(decode: impl Fn(&Message<'_>) -> Option<u64>) -> impl FnMut(&[u8]) -> Option<Summary> {
    let mut reader = Reader::default();
    let mut buffer = Vec::new();
    move |line| {
        buffer.resize(line.len() + PADDING, 0);
        buffer[..line.len()].copy_from_slice(line);
        reader.read(&mut buffer, line.len(), |message| {
            let message = message.ok()?;
            let id = message.msg_id.or(message.in_reply_to);
            let checksum = decode(message)?;
            Some(Summary::new(message.src, message.dest, id, checksum))
        })
    }
}

fn summarize(message: &Borrowed<'_>) -> Option<Summary> {
    let body = &message.body;
    let checksum = match body.r#type {
        "init" => (body.node_id?.len() + body.node_ids.as_ref()?.len()) as u64,
        "echo" => body.echo.len() as u64,
        "broadcast" => body.message?,
        "gossip" => body.at? + (body.ops?.len() + body.meta?.len()) as u64,
        "batch" | "read_ok" => body.messages.as_ref()?.iter().sum(),
        _ => return None,
    };
    Some(Summary::new(message.src, message.dest, body.msg_id.or(body.in_reply_to), checksum))
}

/// Validates the whole line as UTF-8 first, which is faster than letting `serde_json` validate each string.
fn with_serde_json(line: &[u8]) -> Option<Summary> {
    summarize(serde_json::from_str(str::from_utf8(line).ok()?).as_ref().ok()?)
}

fn with_sonic_rs(line: &[u8]) -> Option<Summary> {
    summarize(sonic_rs::from_slice(line).as_ref().ok()?)
}

/// Returns a parser that reuses its buffers and its tape. It copies each line first, because simd-json parses in place.
fn with_simd_json() -> impl FnMut(&[u8]) -> Option<Summary> {
    let mut buffers = Buffers::default();
    let mut spare_tape = Tape(Vec::new());
    let mut copy = Vec::new();
    move |line| {
        copy.resize(line.len() + PADDING, 0);
        copy[..line.len()].copy_from_slice(line);
        let mut tape = mem::replace(&mut spare_tape, Tape(Vec::new())).reset();
        simd_json::fill_tape_padded(&mut copy, line.len(), &mut buffers, &mut tape).ok()?;

        let mut deserializer = Deserializer::from_tape(tape);
        let summary = summarize(Borrowed::deserialize(&mut deserializer).as_ref().ok()?);
        spare_tape = deserializer.into_tape().reset();
        summary
    }
}

fn naive(line: &[u8]) -> Option<Summary> {
    let message: Value = serde_json::from_slice(line).ok()?;
    let body = &message["body"];
    let text_length = |key: &str| body[key].as_str().map_or(0, str::len) as u64;
    let list_length = |list: &Value| list.as_array().map_or(0, Vec::len) as u64;
    let checksum = match body["type"].as_str()? {
        "init" => text_length("node_id") + list_length(&body["node_ids"]),
        "echo" => text_length("echo"),
        "broadcast" => body["message"].as_u64()?,
        "gossip" => body["at"].as_u64()? + text_length("ops") + text_length("meta"),
        "batch" | "read_ok" => body["messages"].as_array()?.iter().filter_map(Value::as_u64).sum(),
        _ => return None,
    };
    let id = body["msg_id"].as_i64().or(body["in_reply_to"].as_i64());
    Some(Summary::new(message["src"].as_str()?, message["dest"].as_str()?, id, checksum))
}

fn contender(name: &'static str, line: &str, mut parse: impl FnMut(&[u8]) -> Option<Summary> + 'static) -> Contender {
    let line = line.as_bytes().to_vec();
    let expected = naive(&line).expect("the line is a known request");
    assert_eq!(parse(&line), Some(expected), "{name}");
    let run = move |messages| {
        for _ in 0..messages {
            black_box(parse(black_box(&line)));
        }
    };
    Contender { name, run: Box::new(run) }
}

fn assert_takes_fast_path(line: &str) {
    let mut reader = Reader::default();
    let mut buffer = [line.as_bytes(), &[0; PADDING]].concat();
    reader.read(&mut buffer, line.len(), |_| ());
    assert!(!reader.has_left_fast_path(), "the reader does not recognize the envelope of {line}");
}

fn case(name: &str, line: &str) -> Case {
    let line = line.trim_end();
    assert_takes_fast_path(line);
    let contenders = vec![
        contender("ours_requests", line, ours(decode_requests)),
        contender("ours_serde", line, ours(decode_serde)),
        contender("serde_json", line, with_serde_json),
        contender("simd_json", line, with_simd_json()),
        contender("sonic_rs", line, with_sonic_rs),
        contender("naive", line, naive),
    ];
    Case { name: format!("parse/{name}"), line_length: line.len(), contenders }
}

pub(super) fn cases() -> Vec<Case> {
    let nodes = list((0..25).map(|node| format!("n{node}")));
    let values = list(0..1000);
    vec![
        case("echo", &request(3, r#""echo":"Please echo 101","type":"echo""#)),
        case("broadcast", &request(3, r#""type":"broadcast","message":907"#)),
        case("init_25", &request(1, format!(r#""type":"init","node_id":"n0","node_ids":{nodes}"#))),
        case("gossip_50", &gossip(10)),
        case("read_ok_1000", &line("n1", format!(r#""type":"read_ok","messages":{values},"in_reply_to":5"#))),
        case("second_list_1000", &line("n1", format!(r#""type":"batch","seen":[3,8],"messages":{values},"msg_id":7"#))),
    ]
}
